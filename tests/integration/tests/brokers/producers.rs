//! Tests idempotent producers in cases where Kafka's behaviour would reorder their batches.

use ottla_differential::batch::Batch;
use ottla_harness::{TestCluster, TopicBuilder};
use ottla_integration::{Client, wait_until};
use serde_json::{Value, json};

use crate::cluster::wait_until_in_sync;

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const NOT_ENOUGH_REPLICAS: i64 = 19;

/// Produces one record. With too few in-sync replicas, the topic accepts it only if `acks` is 1.
fn produce(client: &mut Client, acks: i16, sequence: i32) -> Value {
    let batch = Batch::new(1).with(|batch| batch.producer = (7_000, 0, sequence));
    let partition = json!({"Index": 0, "Records": batch.hex()});
    let body = json!({
        "TransactionalId": null, "Acks": acks, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [partition]}],
    });
    client.call(PRODUCE, 9, &body)["Responses"][0]["PartitionResponses"][0].clone()
}

/// The second batch was pipelined. Accepting it would put it before the first one, or block the first one
/// forever.
#[tokio::test]
async fn a_batch_does_not_overtake_a_rejected_one() {
    let all = |topic: TopicBuilder| topic.replicas(3).config("min.insync.replicas", "3");
    let builder = TestCluster::builder().brokers(3).topic_with("t", all);
    let mut cluster = builder.start().await.unwrap();
    wait_until_in_sync(&cluster, "t");
    let leader = cluster.leader("t", 0).await.unwrap();
    cluster.kill(leader % 3 + 1);
    let mut client = Client::open(cluster.address_of(leader));
    wait_until("the ISR to shrink", || {
        let body = json!({
            "Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false,
            "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
        });
        let response = client.call(METADATA, 8, &body);
        let in_sync = response["Topics"][0]["Partitions"][0]["IsrNodes"].as_array().unwrap().len();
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

/// As in Kafka, a partition with one replica never requires two.
#[test]
fn min_isr_is_capped_at_the_replication_factor() {
    let builder = TestCluster::builder().config("min.insync.replicas", "2").topic("t", 1);
    let cluster = builder.start_blocking().unwrap();
    let mut client = Client::open(cluster.bootstrap());
    assert_eq!(produce(&mut client, -1, 0)["ErrorCode"], 0);
}
