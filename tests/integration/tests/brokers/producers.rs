//! Producers with an id over the wire, where Kafka's own answers would cost them their order.

use ottla_differential::batch::Batch;
use ottla_harness::{TestCluster, TopicBuilder};
use ottla_integration::{Client, until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const NOT_ENOUGH_REPLICAS: i64 = 19;

/// A batch of one record; the topic takes it only where `acks` is 1.
fn produce(client: &mut Client, acks: i16, sequence: i32) -> Value {
    let batch = Batch::of(1).with(|batch| batch.producer = (7_000, 0, sequence));
    let partition = json!({"Index": 0, "Records": batch.hex()});
    let body = json!({
        "TransactionalId": null, "Acks": acks, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [partition]}],
    });
    client.ask(PRODUCE, 9, &body)["Responses"][0]["PartitionResponses"][0].clone()
}

/// It was sent ahead. Taken, it would stand before the first one, or that one could never be written.
#[tokio::test]
async fn what_follows_a_refused_batch_is_not_written_before_it() {
    let all = |topic: TopicBuilder| topic.replicas(3).config("min.insync.replicas", "3");
    let builder = TestCluster::builder().brokers(3).topic_with("t", all);
    let mut cluster = builder.start().await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    cluster.kill(leader % 3 + 1);
    let mut client = Client::open(cluster.address_of(leader));
    until("a replica less", || {
        let body = json!({
            "Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false,
            "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
        });
        let told = client.ask(METADATA, 8, &body);
        let in_sync = told["Topics"][0]["Partitions"][0]["IsrNodes"].as_array().unwrap().len();
        (in_sync == 2).then_some(())
    });
    assert_eq!(produce(&mut client, -1, 0)["ErrorCode"], NOT_ENOUGH_REPLICAS);
    let ahead = produce(&mut client, 1, 1);
    assert_eq!(ahead["ErrorCode"], NOT_ENOUGH_REPLICAS, "{ahead}");
    for sequence in 0..2 {
        let taken = produce(&mut client, 1, sequence);
        assert_eq!((&taken["ErrorCode"], &taken["BaseOffset"]), (&json!(0), &json!(sequence)));
    }
}

/// As on Kafka: of one replica nobody can ask for two.
#[test]
fn no_more_replicas_are_asked_for_than_there_are() {
    let builder = TestCluster::builder().config("min.insync.replicas", "2").topic("t", 1);
    let cluster = builder.start_blocking().unwrap();
    let mut client = Client::open(cluster.bootstrap());
    assert_eq!(produce(&mut client, -1, 0)["ErrorCode"], 0);
}
