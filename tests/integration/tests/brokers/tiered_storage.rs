//! Tests tiered storage as clients see it, with a directory as the object store.
//!
//! Covers reads, offsets and configs of topics whose older records are only in the store. The object formats
//! are tested in `tiering/model`, and store failures in `tiering`.

mod backup_age;
mod consumer;
mod dynamic_config;
mod lost_tail;
mod share_consumer;
mod upload_bound;

use std::path::Path;

use ottla_differential::batch::{self, Batch};
use ottla_harness::{Builder, HarnessError, TestCluster};
use ottla_integration::{assert_served, init_logging, payload, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::consumer::{Isolation, fetch, offset_at, read, visible_offsets};

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const FIND_COORDINATOR: i16 = 10;
const DELETE_TOPICS: i16 = 20;
const DELETE_RECORDS: i16 = 21;
const INIT_PRODUCER_ID: i16 = 22;
const END_TXN: i16 = 26;
const DESCRIBE_LOG_DIRS: i16 = 35;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const ALTER_REASSIGNMENTS: i16 = 45;

const NONE: i64 = 0;
const OFFSET_OUT_OF_RANGE: i64 = 1;
const INVALID_CONFIG: i64 = 40;
const CONCURRENT_TRANSACTIONS: i64 = 51;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// A cluster with tiered storage and short intervals for its periodic tasks.
fn tiered(store: &Path) -> Builder {
    init_logging();
    TestCluster::builder()
        .disk()
        .config("remote.log.storage.system.enable", "true")
        .config("ottla.remote.store", &format!("file://{}", store.display()))
        .config("remote.log.manager.task.interval.ms", "50")
        .config("log.initial.task.delay.ms", "50")
        .config("log.retention.check.interval.ms", "100")
}

/// Adds a topic with small segments, which are deleted locally once they are uploaded.
fn with_topic(builder: Builder, replicas: i16) -> Builder {
    builder.topic_with("t", |topic| {
        topic
            .replicas(replicas)
            .config("internal.segment.bytes", "3000")
            .config("retention.ms", "-1")
            .config("local.retention.bytes", "1")
            .config("file.delete.delay.ms", "0")
            .config("remote.storage.enable", "true")
    })
}

fn produce(address: &str, batch: &Batch, transaction: Option<&str>) -> i64 {
    let body = json!({
        "TransactionalId": transaction, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    });
    wait_until("a produce", || {
        let response =
            assert_served(address, PRODUCE, 12, &body)["Responses"][0]["PartitionResponses"][0]
                .clone();
        match response["ErrorCode"].as_i64()? {
            NONE => response["BaseOffset"].as_i64(),
            CONCURRENT_TRANSACTIONS => None,
            code => panic!("error {code}"),
        }
    })
}

/// Fills some segments with batches whose timestamps are a minute apart.
fn fill(address: &str, batches: i64) {
    for minute in 0..batches {
        let times = |header: &mut Batch| header.base_timestamp = batch::time() + minute * 60_000;
        produce(address, &payload::batch("t", 0, 10).with(times), None);
    }
}

/// Waits until a new leader has loaded the topic and knows its high watermark.
fn wait_until_serving(address: &str) {
    offset_at(address, LATEST);
}

/// Waits until the leader has deleted all closed segments locally, and returns the local start offset.
fn wait_for_eviction(address: &str) -> i64 {
    wait_until("a local log without closed segments", || {
        // Checked first, because the offsets move until then.
        let is_evicted = local_segments(address) == 1;
        let local = offset_at(address, EARLIEST_LOCAL);
        let pending = offset_at(address, EARLIEST_PENDING_UPLOAD);
        (local > 0 && local == pending && is_evicted).then_some(local)
    })
}

/// The number of local segments, estimated from the partition's size.
fn local_segments(address: &str) -> usize {
    let request = json!({"Topics": [{"Topic": "t", "Partitions": [0]}]});
    let response = assert_served(address, DESCRIBE_LOG_DIRS, 4, &request);
    let sizes = response["Results"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|dir| dir["Topics"][0]["Partitions"][0]["PartitionSize"].as_i64());
    usize::try_from(sizes.sum::<i64>() / 3_500 + 1).unwrap()
}

/// The upload lag that `topic describe` shows, or `None` if the partition has no tiered storage status.
fn reported_lag(address: &str) -> Option<i64> {
    let request = json!({"Topics": [{"Topic": "t", "Partitions": [0]}]});
    let response = assert_served(address, DESCRIBE_LOG_DIRS, 4, &request);
    let hex = response["Results"][0]["Topics"][0]["Partitions"][0]["_tags"]["10000"].as_str()?;
    // The fifth 64-bit number of `TieredPartitionStatus`.
    Some(i64::from_str_radix(&hex[64..80], 16).unwrap())
}

fn set_configs(address: &str, changes: &[(&str, &str)]) -> Value {
    let changes: Vec<Value> = changes
        .iter()
        .map(|(name, value)| json!({"Name": name, "ConfigOperation": 0, "Value": value}))
        .collect();
    let body = json!({
        "Resources": [{"ResourceType": 2, "ResourceName": "t", "Configs": changes}],
        "ValidateOnly": false,
    });
    assert_served(address, INCREMENTAL_ALTER_CONFIGS, 1, &body)["Responses"][0].clone()
}

/// Every object in the store that belongs to a topic.
fn objects(store: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut dirs = vec![store.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            // Skips the cluster backup.
            if entry.path().ends_with("ottla/cluster") {
                continue;
            }
            if entry.path().is_dir() {
                dirs.push(entry.path());
            } else {
                found.push(entry.path().display().to_string());
            }
        }
    }
    found
}

#[test]
fn a_log_is_read_from_its_first_record_whichever_tier_has_it() {
    let store = TempDir::new().unwrap();
    let cluster = with_topic(tiered(store.path()), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(set_configs(address, &[("local.retention.bytes", "-2")])["ErrorCode"], NONE);
    fill(address, 40);
    let before = read(address, 0, Isolation::Uncommitted);
    assert_eq!(before.next, 400);
    assert_eq!(set_configs(address, &[("local.retention.bytes", "1")])["ErrorCode"], NONE);
    let local = wait_for_eviction(address);
    assert!(local > 300, "the active segment begins at {local}");

    let after = read(address, 0, Isolation::Uncommitted);
    assert_eq!(after.next, 400);
    assert!(after.batches == before.batches, "the same bytes");
    let middle = read(address, 205, Isolation::Uncommitted);
    assert!(before.batches.ends_with(&middle.batches), "whole batches from the middle on");

    assert_eq!(offset_at(address, EARLIEST), 0);
    assert_eq!(offset_at(address, LATEST_TIERED), local - 1);
    for (minute, offset) in [(0, 0), (7, 70), (39, 390)] {
        assert_eq!(offset_at(address, batch::time() + minute * 60_000), offset, "minute {minute}");
    }
    assert_eq!(offset_at(address, batch::time() + 1), 1, "within a batch");
}

#[test]
fn readers_of_committed_records_see_no_aborted_one_in_either_tier() {
    let store = TempDir::new().unwrap();
    let cluster = with_topic(tiered(store.path()), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(set_configs(address, &[("local.retention.bytes", "-2")])["ErrorCode"], NONE);
    let mut committed = Vec::new();
    for round in 0..6 {
        let is_committed = round % 2 == 1;
        committed
            .extend(transaction(address, 12, is_committed).into_iter().filter(|_| is_committed));
    }
    let before = read(address, 0, Isolation::Committed);
    assert_eq!(visible_offsets(&before), committed, "before any local segment is deleted");
    assert_eq!(set_configs(address, &[("local.retention.bytes", "1")])["ErrorCode"], NONE);
    wait_for_eviction(address);
    let after = read(address, 0, Isolation::Committed);
    assert_eq!(visible_offsets(&after), committed);
}

#[test]
fn a_share_group_gets_each_record_of_both_tiers_once() {
    let store = TempDir::new().unwrap();
    let cluster = with_topic(tiered(store.path()), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    fill(address, 40);
    assert!(wait_for_eviction(address) > 300);
    assert_eq!(share_consumer::consume_all(address, "all", &[], 400), (0..400).collect::<Vec<_>>());

    transaction(address, 12, false);
    let committed = transaction(address, 12, true);
    fill(address, 2);
    wait_for_eviction(address);
    let end = committed[committed.len() - 1] + 22;
    let settings = [("share.isolation.level", "read_committed")];
    let taken = share_consumer::consume_all(address, "committed", &settings, end);
    let after = end - 20..end;
    let wanted: Vec<i64> = (0..400).chain(committed).chain(after).collect();
    assert_eq!(taken, wanted);
}

/// Runs a transaction that spans segments, and returns the offsets of its records.
fn transaction(address: &str, batches: i32, is_committed: bool) -> Vec<i64> {
    let (producer, offsets) = open_transaction(address, batches);
    end_transaction(address, producer, is_committed);
    // EndTxn responds before the marker is written.
    let marker = offsets[offsets.len() - 1] + 1;
    wait_until("the marker", || {
        let stable = fetch(address, marker, Isolation::Committed)["LastStableOffset"].as_i64()?;
        (stable > marker).then_some(())
    });
    offsets
}

/// Writes batches in a transaction that stays open. Returns the producer id and epoch, and the records'
/// offsets.
fn open_transaction(address: &str, batches: i32) -> ((i64, i16), Vec<i64>) {
    let request = json!({
        "TransactionalId": "x", "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1,
    });
    wait_until("a coordinator", || {
        let body = json!({"KeyType": 1, "CoordinatorKeys": ["x"]});
        (assert_served(address, FIND_COORDINATOR, 4, &body)["Coordinators"][0]["ErrorCode"] == NONE)
            .then_some(())
    });
    let (id, epoch) = wait_until("a producer id", || {
        let response = assert_served(address, INIT_PRODUCER_ID, 4, &request);
        let epoch = i16::try_from(response["ProducerEpoch"].as_i64()?).unwrap();
        (response["ErrorCode"] == NONE).then_some((response["ProducerId"].as_i64()?, epoch))
    });
    let mut offsets = Vec::new();
    for batch in 0..batches {
        let batch = payload::batch("t", 0, 10).with(|header| {
            header.producer = (id, epoch, batch * 10);
            header.attributes = 0x10;
        });
        let first = produce(address, &batch, Some("x"));
        offsets.extend(first..first + 10);
    }
    ((id, epoch), offsets)
}

fn end_transaction(address: &str, (id, epoch): (i64, i16), is_committed: bool) {
    let end = json!({
        "TransactionalId": "x", "ProducerId": id, "ProducerEpoch": epoch, "Committed": is_committed,
    });
    assert_eq!(assert_served(address, END_TXN, 4, &end)["ErrorCode"], NONE);
}

#[tokio::test]
async fn a_new_leader_resumes_uploads_and_a_new_replica_skips_remote_data() {
    let store = TempDir::new().unwrap();
    let mut cluster = with_topic(tiered(store.path()).brokers(3), 2).start().await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    wait_until_serving(cluster.address_of(leader));
    fill(cluster.address_of(leader), 30);
    let uploaded = wait_for_eviction(cluster.address_of(leader));
    let before = read(cluster.address_of(leader), 0, Isolation::Uncommitted);

    let body = json!({"Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false});
    let metadata = assert_served(cluster.address_of(leader), METADATA, 7, &body);
    let old_replicas = metadata["Topics"][0]["Partitions"][0]["ReplicaNodes"].as_array().unwrap();
    let replicas: Vec<i32> = (1..=3).collect();
    let body = json!({"TimeoutMs": 30_000, "Topics": [{"Name": "t", "Partitions": [
        {"PartitionIndex": 0, "Replicas": replicas},
    ]}]});
    let response = assert_served(cluster.address_of(leader), ALTER_REASSIGNMENTS, 0, &body);
    assert_eq!(response["ErrorCode"], NONE, "{response}");
    for next in 1..=3 {
        wait_until("a replica on every broker", || {
            let request = json!({"Topics": [{"Topic": "t", "Partitions": [0]}]});
            let response = assert_served(cluster.address_of(next), DESCRIBE_LOG_DIRS, 4, &request);
            response["Results"][0]["Topics"][0]["Partitions"][0]["PartitionSize"].as_i64()
        });
    }
    for next in [leader % 3 + 1, (leader + 1) % 3 + 1] {
        cluster.lead("t", 0, next).await.unwrap();
        let address = cluster.address_of(next).to_owned();
        wait_until_serving(&address);
        if old_replicas.contains(&json!(next)) {
            wait_until("local retention on the old follower", || {
                (offset_at(&address, EARLIEST_LOCAL) >= uploaded).then_some(())
            });
        }
        assert!(
            offset_at(&address, EARLIEST_LOCAL) >= uploaded,
            "broker {next} keeps only records that are not uploaded"
        );
        let read = read(&address, 0, Isolation::Uncommitted);
        assert!(read.batches.starts_with(&before.batches), "from broker {next}");
        fill(&address, 10);
        wait_until("more segments to be uploaded", || {
            (offset_at(&address, EARLIEST_PENDING_UPLOAD) > uploaded).then_some(())
        });
    }
    cluster.kill(leader);
    let next = cluster.leader("t", 0).await.unwrap();
    let read = read(cluster.address_of(next), 0, Isolation::Uncommitted);
    assert_eq!(read.next, 500);
    assert!(read.batches.starts_with(&before.batches));
}

#[test]
fn deleted_records_are_removed_from_the_object_store() {
    let store = TempDir::new().unwrap();
    let cluster = with_topic(tiered(store.path()), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    fill(address, 40);
    wait_for_eviction(address);
    let all = objects(store.path()).len();
    let body = json!({"TimeoutMs": 20_000, "Topics": [{"Name": "t", "Partitions": [
        {"PartitionIndex": 0, "Offset": 205},
    ]}]});
    let response =
        assert_served(address, DELETE_RECORDS, 2, &body)["Topics"][0]["Partitions"][0].clone();
    assert_eq!(
        (&response["ErrorCode"], &response["LowWatermark"]),
        (&json!(0), &json!(205)),
        "{response}"
    );
    assert_eq!(offset_at(address, EARLIEST), 205);
    assert_eq!(fetch(address, 204, Isolation::Uncommitted)["ErrorCode"], OFFSET_OUT_OF_RANGE);
    assert_eq!(read(address, 205, Isolation::Uncommitted).next, 400);
    wait_until("fewer objects", || (objects(store.path()).len() < all).then_some(()));

    let kept = set_configs(address, &[("remote.storage.enable", "false")]);
    assert_eq!(kept["ErrorCode"], INVALID_CONFIG, "{kept}");
    let delete = json!({"TopicNames": ["t"], "TimeoutMs": 20_000});
    let response = assert_served(address, DELETE_TOPICS, 5, &delete);
    assert_eq!(response["Responses"][0]["ErrorCode"], NONE, "{response}");
    wait_until("an empty store", || objects(store.path()).is_empty().then_some(()));
}

#[test]
fn disabling_tiered_storage_moves_the_start_to_the_local_log() {
    let store = TempDir::new().unwrap();
    let cluster = with_topic(tiered(store.path()), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    fill(address, 30);
    let local = wait_for_eviction(address);
    let changes = [("remote.log.delete.on.disable", "true"), ("remote.storage.enable", "false")];
    assert_eq!(set_configs(address, &changes)["ErrorCode"], NONE);
    wait_until("the start of the local log", || {
        (offset_at(address, EARLIEST) == local).then_some(())
    });
    assert_eq!(read(address, local, Isolation::Uncommitted).next, 300);
    wait_until("an empty store", || objects(store.path()).is_empty().then_some(()));
    wait_until("no tiered storage status", || reported_lag(address).is_none().then_some(()));
}

#[test]
fn a_topic_with_uploads_disabled_reports_no_lag() {
    let disk = TempDir::new().unwrap();
    let cluster = with_topic(tiered(&disk.path().join("unmounted")), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    fill(address, 30);
    wait_until("upload lag", || reported_lag(address).filter(|lag| *lag > 0));
    let changes = [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")];
    assert_eq!(set_configs(address, &changes)["ErrorCode"], NONE);
    wait_until("no upload lag", || reported_lag(address).filter(|lag| *lag == 0));
}

#[test]
fn a_broker_serves_local_data_while_the_store_is_unavailable() {
    let disk = TempDir::new().unwrap();
    let mounted = disk.path().join("mounted");
    let cluster = with_topic(tiered(&mounted), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    fill(address, 40);
    assert_eq!(read(address, 0, Isolation::Uncommitted).next, 400);
    assert_eq!((offset_at(address, EARLIEST_LOCAL), offset_at(address, LATEST_TIERED)), (0, -1));
    std::fs::create_dir(&mounted).unwrap();
    assert!(wait_for_eviction(address) > 300, "uploads resume without a restart");
    assert_eq!(read(address, 0, Isolation::Uncommitted).next, 400);
}

#[test]
fn a_broker_with_tiered_topics_does_not_start_without_tiered_storage() {
    let (store, data) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let builder = || with_topic(tiered(store.path()).data_dir(data.path()), 1);
    drop(builder().start_blocking().unwrap());
    let off = builder().config("remote.log.storage.system.enable", "false");
    let Err(HarnessError::Start(error)) = off.start_blocking().map(drop) else {
        panic!("it started");
    };
    let text = error.to_string();
    assert!(text.starts_with("You have to delete all topics with the property"), "{text}");
}
