//! Tests that a response with several topics returns each record under the right topic and partition.
//!
//! Covers Fetch and ShareFetch from memory, files and tiered storage, with batches that have equal sizes and
//! are too large to be copied into the response. Share acknowledgements are not tested here.

use std::collections::BTreeMap;

use ottla_harness::{Builder, TestCluster};
use ottla_integration::group::coordinator_of;
use ottla_integration::payload::{self, FetchedPayload};
use ottla_integration::{Client, assert_served, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const ALTER_CONFIGS: i16 = 44;
const SHARE_HEARTBEAT: i16 = 76;
const SHARE_FETCH: i16 = 78;
const EARLIEST_LOCAL: i64 = -4;

/// Names of one length, so that their batches have one length too.
const TOPICS: [&str; 3] = ["red", "tan", "sky"];
const PARTITIONS: [i32; 2] = [0, 1];
/// Above the 1 KiB up to which a batch is copied into the response.
const VALUE_BYTES: usize = 2_000;
/// Each round writes one batch of one record to every partition.
const ROUNDS: usize = 4;

/// The payloads read from each partition.
type Reads = BTreeMap<(&'static str, i64), Vec<FetchedPayload>>;

async fn start_with_records(builder: Builder, settings: &[(&str, &str)]) -> TestCluster {
    let builder = TOPICS.into_iter().fold(builder, |builder, name| {
        builder.topic_with(name, |topic| {
            settings
                .iter()
                .fold(topic.partitions(2), |topic, (key, value)| topic.config(key, value))
        })
    });
    let cluster = builder.start().await.unwrap();
    for _ in 0..ROUNDS {
        for topic in TOPICS {
            for partition in PARTITIONS {
                payload::produce_sized(&cluster, topic, partition, 1, VALUE_BYTES).await;
            }
        }
    }
    cluster
}

/// The topics with their ids, in descending order of id: the opposite of a ShareFetch response's order.
fn topics(address: &str) -> Vec<(&'static str, Value)> {
    let id = |name| {
        let response = assert_served(address, METADATA, 12, &json!({"Topics": [{"Name": name}]}));
        (name, response["Topics"][0]["TopicId"].clone())
    };
    let mut topics = TOPICS.map(id).to_vec();
    topics.sort_by_key(|(_, id)| std::cmp::Reverse(id.to_string()));
    topics
}

/// Sends requests until every record has come, and checks that each came once and in order.
fn read_all(
    topics: &[(&'static str, Value)],
    payloads: fn(&str, &Value) -> Vec<FetchedPayload>,
    mut fetch: impl FnMut(&Reads) -> Value,
) {
    let mut reads = Reads::new();
    wait_until("all records", || {
        let response = fetch(&reads);
        assert_eq!(response["ErrorCode"], 0, "{response}");
        for topic in response["Responses"].as_array().unwrap() {
            let matches =
                |(name, id): &&(&str, Value)| topic["Topic"] == *name || topic["TopicId"] == *id;
            let (name, _) = topics.iter().find(matches).unwrap();
            for partition in topic["Partitions"].as_array().unwrap() {
                let index = partition["PartitionIndex"].as_i64().unwrap();
                reads.entry((name, index)).or_default().extend(payloads(name, partition));
            }
        }
        let count: usize = reads.values().map(Vec::len).sum();
        (count >= ROUNDS * TOPICS.len() * PARTITIONS.len()).then_some(())
    });
    for (partition, read) in &reads {
        assert_eq!(read.len(), ROUNDS, "{partition:?}");
        payload::assert_in_order(read);
    }
}

fn read_with_fetch(address: &str, version: i16) {
    let topics = topics(address);
    read_all(&topics, payload::fetched, |reads| {
        let requested = topics.iter().map(|(name, id)| {
            let partitions = PARTITIONS.map(|index| {
                let offset = reads.get(&(*name, i64::from(index))).map_or(0, Vec::len);
                json!({
                    "Partition": index, "CurrentLeaderEpoch": -1, "FetchOffset": offset,
                    "LastFetchedEpoch": -1, "LogStartOffset": -1, "PartitionMaxBytes": 1_000_000,
                })
            });
            json!({"Topic": name, "TopicId": id, "Partitions": partitions})
        });
        let request = json!({
            "ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000,
            "SessionEpoch": -1, "Topics": requested.collect::<Vec<_>>(),
        });
        assert_served(address, FETCH, version, &request)
    });
}

fn read_with_share_fetch(address: &str) {
    let config =
        json!({"Name": "share.auto.offset.reset", "ConfigOperation": 0, "Value": "earliest"});
    let resource = json!({"ResourceType": 32, "ResourceName": "g", "Configs": [config]});
    let altered = assert_served(address, ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
    wait_until("an assignment of all topics", || {
        let join = json!({"GroupId": "g", "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": TOPICS});
        let response = assert_served(&coordinator_of(address)?.1, SHARE_HEARTBEAT, 1, &join);
        (response["Assignment"]["TopicPartitions"].as_array()?.len() == TOPICS.len()).then_some(())
    });
    let topics = topics(address);
    let partitions = PARTITIONS.map(|index| json!({"PartitionIndex": index}));
    let requested: Vec<Value> =
        topics.iter().map(|(_, id)| json!({"TopicId": id, "Partitions": partitions})).collect();
    let (mut client, mut epoch) = (Client::open(address), 0);
    read_all(&topics, payload::acquired, |_| {
        // Few records at a time: the session starts each response at another partition.
        let request = json!({
            "GroupId": "g", "MemberId": "m", "ShareSessionEpoch": epoch, "MaxWaitMs": 500,
            "MinBytes": 1, "MaxBytes": 1_000_000, "MaxRecords": 12, "BatchSize": 12, "Topics": requested,
        });
        epoch += 1;
        client.call(SHARE_FETCH, 1, &request)
    });
}

fn read_in_every_way(address: &str) {
    // By topic name, and by topic id.
    read_with_fetch(address, 12);
    read_with_fetch(address, 13);
    read_with_share_fetch(address);
}

#[tokio::test]
async fn records_from_memory_keep_their_topic() {
    let cluster = start_with_records(TestCluster::builder(), &[]).await;
    read_in_every_way(cluster.bootstrap());
}

#[tokio::test]
async fn records_from_files_keep_their_topic() {
    let mut cluster = start_with_records(TestCluster::builder().disk(), &[]).await;
    // Empties the cache of recent batches.
    cluster.restart().await.unwrap();
    read_in_every_way(cluster.bootstrap());
}

#[tokio::test]
async fn records_from_tiered_storage_keep_their_topic() {
    let store = TempDir::new().unwrap();
    let builder = TestCluster::builder()
        .disk()
        .config("remote.log.storage.system.enable", "true")
        .config("ottla.remote.store", &format!("file://{}", store.path().display()))
        .config("remote.log.manager.task.interval.ms", "50")
        .config("log.initial.task.delay.ms", "50")
        .config("log.retention.check.interval.ms", "100");
    let settings = [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "3000"),
        ("local.retention.bytes", "1"),
    ];
    let cluster = start_with_records(builder, &settings).await;
    let address = cluster.bootstrap();
    for (topic, index) in
        TOPICS.into_iter().flat_map(|topic| PARTITIONS.map(|index| (topic, index)))
    {
        let partition =
            json!({"PartitionIndex": index, "CurrentLeaderEpoch": -1, "Timestamp": EARLIEST_LOCAL});
        let request = json!({
            "ReplicaId": -1, "TimeoutMs": 20_000, "Topics": [{"Name": topic, "Partitions": [partition]}],
        });
        wait_until("the first records to leave the disk", || {
            let response = assert_served(address, LIST_OFFSETS, 11, &request);
            (response["Topics"][0]["Partitions"][0]["Offset"].as_i64()? >= 2).then_some(())
        });
    }
    read_in_every_way(address);
}
