//! Tiered storage as clients see it, with a folder as the object store.
//!
//! Owns: reads, offsets and settings of topics whose older records are on no broker's disk any more. Never:
//! what the objects look like (`storage/remote`), or a store that fails (`broker/tiering`).

mod reading;
mod sharing;
mod switches;
mod upload_bound;

use std::path::Path;

use ottla_differential::batch::{self, Batch};
use ottla_harness::{Builder, HarnessError, TestCluster};
use ottla_integration::{ask, logged, payload, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::reading::{Reading, fetch, offset_at, read, visible};

const PRODUCE: i16 = 0;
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

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Nobody waits long for what is due now and then.
fn tiered(store: &Path) -> Builder {
    logged();
    TestCluster::builder()
        .disk()
        .config("remote.log.storage.system.enable", "true")
        .config("ottla.remote.store", &format!("file://{}", store.display()))
        .config("remote.log.manager.task.interval.ms", "50")
        .config("log.initial.task.delay.ms", "50")
        .config("log.retention.check.interval.ms", "100")
}

/// A topic of small segments, of which the disk keeps none that the store has.
fn topic(builder: Builder, replicas: i16) -> Builder {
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

fn produce(at: &str, batch: &Batch, transaction: Option<&str>) -> i64 {
    let body = json!({
        "TransactionalId": transaction, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    });
    until("a produce", || {
        let told = ask(at, PRODUCE, 12, &body)["Responses"][0]["PartitionResponses"][0].clone();
        match told["ErrorCode"].as_i64()? {
            NONE => told["BaseOffset"].as_i64(),
            CONCURRENT_TRANSACTIONS => None,
            code => panic!("error {code}"),
        }
    })
}

/// Fills some segments, with a minute between two batches.
fn fill(at: &str, batches: i64) {
    for minute in 0..batches {
        let times = |of: &mut Batch| of.base_timestamp = batch::time() + minute * 60_000;
        produce(at, &payload::batch("t", 0, 10).with(times), None);
    }
}

/// Waits until the disk of the leader has no closed segment any more.
fn settle(at: &str) -> i64 {
    until("a local log without closed segments", || {
        let local = offset_at(at, EARLIEST_LOCAL);
        let pending = offset_at(at, EARLIEST_PENDING_UPLOAD);
        (local > 0 && local == pending && segments(at) == 1).then_some(local)
    })
}

/// Segments that are on the disk, as their sizes tell.
fn segments(at: &str) -> usize {
    let asked = json!({"Topics": [{"Topic": "t", "Partitions": [0]}]});
    let told = ask(at, DESCRIBE_LOG_DIRS, 4, &asked);
    let sizes = told["Results"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|dir| dir["Topics"][0]["Partitions"][0]["PartitionSize"].as_i64());
    usize::try_from(sizes.sum::<i64>() / 3_500 + 1).unwrap()
}

fn set(at: &str, changes: &[(&str, &str)]) -> Value {
    let changes: Vec<Value> = changes
        .iter()
        .map(|(name, value)| json!({"Name": name, "ConfigOperation": 0, "Value": value}))
        .collect();
    let body = json!({
        "Resources": [{"ResourceType": 2, "ResourceName": "t", "Configs": changes}],
        "ValidateOnly": false,
    });
    ask(at, INCREMENTAL_ALTER_CONFIGS, 1, &body)["Responses"][0].clone()
}

/// Every object in the store that belongs to a topic.
fn objects(store: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut folders = vec![store.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            // That is the cluster's own backup.
            if entry.path().ends_with("ottla/cluster") {
                continue;
            }
            if entry.path().is_dir() {
                folders.push(entry.path());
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
    let cluster = topic(tiered(store.path()), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    assert_eq!(set(at, &[("local.retention.bytes", "-2")])["ErrorCode"], NONE);
    fill(at, 40);
    let before = read(at, 0, Reading::Uncommitted);
    assert_eq!(before.next, 400);
    assert_eq!(set(at, &[("local.retention.bytes", "1")])["ErrorCode"], NONE);
    let local = settle(at);
    assert!(local > 300, "the active segment begins at {local}");

    let after = read(at, 0, Reading::Uncommitted);
    assert_eq!(after.next, 400);
    assert!(after.batches == before.batches, "the same bytes");
    let middle = read(at, 205, Reading::Uncommitted);
    assert!(before.batches.ends_with(&middle.batches), "whole batches from the middle on");

    assert_eq!(offset_at(at, EARLIEST), 0);
    assert_eq!(offset_at(at, LATEST_TIERED), local - 1);
    for (minute, offset) in [(0, 0), (7, 70), (39, 390)] {
        assert_eq!(offset_at(at, batch::time() + minute * 60_000), offset, "minute {minute}");
    }
    assert_eq!(offset_at(at, batch::time() + 1), 1, "within a batch");
}

#[test]
fn readers_of_committed_records_see_no_aborted_one_in_either_tier() {
    let store = TempDir::new().unwrap();
    let cluster = topic(tiered(store.path()), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    assert_eq!(set(at, &[("local.retention.bytes", "-2")])["ErrorCode"], NONE);
    let mut committed = Vec::new();
    for round in 0..6 {
        let is_committed = round % 2 == 1;
        committed.extend(transaction(at, 12, is_committed).into_iter().filter(|_| is_committed));
    }
    let before = read(at, 0, Reading::Committed);
    assert_eq!(visible(&before), committed, "while all is on the disk");
    assert_eq!(set(at, &[("local.retention.bytes", "1")])["ErrorCode"], NONE);
    settle(at);
    let after = read(at, 0, Reading::Committed);
    assert_eq!(visible(&after), committed);
}

#[test]
fn a_share_group_gets_each_record_of_both_tiers_once() {
    let store = TempDir::new().unwrap();
    let cluster = topic(tiered(store.path()), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    fill(at, 40);
    assert!(settle(at) > 300);
    assert_eq!(sharing::take_all(at, "all", &[], 400), (0..400).collect::<Vec<_>>());

    transaction(at, 12, false);
    let committed = transaction(at, 12, true);
    fill(at, 2);
    settle(at);
    let end = committed[committed.len() - 1] + 22;
    let settings = [("share.isolation.level", "read_committed")];
    let taken = sharing::take_all(at, "committed", &settings, end);
    let after = end - 20..end;
    let wanted: Vec<i64> = (0..400).chain(committed).chain(after).collect();
    assert_eq!(taken, wanted);
}

/// A transaction of so many batches, which spans segments; gives its records' offsets.
fn transaction(at: &str, batches: i32, is_committed: bool) -> Vec<i64> {
    let (producer, offsets) = open_transaction(at, batches);
    end_transaction(at, producer, is_committed);
    offsets
}

/// Writes so many batches in a transaction; returns its producer id and epoch, and its records' offsets.
fn open_transaction(at: &str, batches: i32) -> ((i64, i16), Vec<i64>) {
    let asked = json!({
        "TransactionalId": "x", "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1,
    });
    until("a coordinator", || {
        let body = json!({"KeyType": 1, "CoordinatorKeys": ["x"]});
        (ask(at, FIND_COORDINATOR, 4, &body)["Coordinators"][0]["ErrorCode"] == NONE).then_some(())
    });
    let (id, epoch) = until("a producer id", || {
        let told = ask(at, INIT_PRODUCER_ID, 4, &asked);
        let epoch = i16::try_from(told["ProducerEpoch"].as_i64()?).unwrap();
        (told["ErrorCode"] == NONE).then_some((told["ProducerId"].as_i64()?, epoch))
    });
    let mut offsets = Vec::new();
    for batch in 0..batches {
        let batch = payload::batch("t", 0, 10).with(|of| {
            of.producer = (id, epoch, batch * 10);
            of.attributes = 0x10;
        });
        let first = produce(at, &batch, Some("x"));
        offsets.extend(first..first + 10);
    }
    ((id, epoch), offsets)
}

fn end_transaction(at: &str, (id, epoch): (i64, i16), is_committed: bool) {
    let end = json!({
        "TransactionalId": "x", "ProducerId": id, "ProducerEpoch": epoch, "Committed": is_committed,
    });
    assert_eq!(ask(at, END_TXN, 4, &end)["ErrorCode"], NONE);
}

#[tokio::test]
async fn another_leader_goes_on_and_a_new_replica_needs_no_history() {
    let store = TempDir::new().unwrap();
    let mut cluster = topic(tiered(store.path()).brokers(3), 2).start().await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    fill(cluster.address_of(leader), 30);
    let copied = settle(cluster.address_of(leader));
    let before = read(cluster.address_of(leader), 0, Reading::Uncommitted);

    let replicas: Vec<i32> = (1..=3).collect();
    let body = json!({"TimeoutMs": 30_000, "Topics": [{"Name": "t", "Partitions": [
        {"PartitionIndex": 0, "Replicas": replicas},
    ]}]});
    let told = ask(cluster.address_of(leader), ALTER_REASSIGNMENTS, 0, &body);
    assert_eq!(told["ErrorCode"], NONE, "{told}");
    for next in 1..=3 {
        until("a replica on every broker", || {
            let asked = json!({"Topics": [{"Topic": "t", "Partitions": [0]}]});
            let told = ask(cluster.address_of(next), DESCRIBE_LOG_DIRS, 4, &asked);
            told["Results"][0]["Topics"][0]["Partitions"][0]["PartitionSize"].as_i64()
        });
    }
    for next in [leader % 3 + 1, (leader + 1) % 3 + 1] {
        cluster.lead("t", 0, next).await.unwrap();
        let at = cluster.address_of(next).to_owned();
        assert!(offset_at(&at, EARLIEST_LOCAL) >= copied, "broker {next} has what the store lacks");
        let read = read(&at, 0, Reading::Uncommitted);
        assert!(read.batches.starts_with(&before.batches), "from broker {next}");
        fill(&at, 10);
        until("more to be copied", || {
            (offset_at(&at, EARLIEST_PENDING_UPLOAD) > copied).then_some(())
        });
    }
    cluster.kill(leader);
    let next = cluster.leader("t", 0).await.unwrap();
    let read = read(cluster.address_of(next), 0, Reading::Uncommitted);
    assert_eq!(read.next, 500);
    assert!(read.batches.starts_with(&before.batches));
}

#[test]
fn what_is_deleted_is_gone_from_the_store() {
    let store = TempDir::new().unwrap();
    let cluster = topic(tiered(store.path()), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    fill(at, 40);
    settle(at);
    let all = objects(store.path()).len();
    let body = json!({"TimeoutMs": 20_000, "Topics": [{"Name": "t", "Partitions": [
        {"PartitionIndex": 0, "Offset": 205},
    ]}]});
    let told = ask(at, DELETE_RECORDS, 2, &body)["Topics"][0]["Partitions"][0].clone();
    assert_eq!((&told["ErrorCode"], &told["LowWatermark"]), (&json!(0), &json!(205)), "{told}");
    assert_eq!(offset_at(at, EARLIEST), 205);
    assert_eq!(fetch(at, 204, Reading::Uncommitted)["ErrorCode"], OFFSET_OUT_OF_RANGE);
    assert_eq!(read(at, 205, Reading::Uncommitted).next, 400);
    until("fewer objects", || (objects(store.path()).len() < all).then_some(()));

    let kept = set(at, &[("remote.storage.enable", "false")]);
    assert_eq!(kept["ErrorCode"], INVALID_CONFIG, "{kept}");
    let delete = json!({"TopicNames": ["t"], "TimeoutMs": 20_000});
    let told = ask(at, DELETE_TOPICS, 5, &delete);
    assert_eq!(told["Responses"][0]["ErrorCode"], NONE, "{told}");
    until("an empty store", || objects(store.path()).is_empty().then_some(()));
}

#[test]
fn a_topic_that_gives_its_second_tier_up_begins_at_its_local_log() {
    let store = TempDir::new().unwrap();
    let cluster = topic(tiered(store.path()), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    fill(at, 30);
    let local = settle(at);
    let changes = [("remote.log.delete.on.disable", "true"), ("remote.storage.enable", "false")];
    assert_eq!(set(at, &changes)["ErrorCode"], NONE);
    until("the start of the local log", || (offset_at(at, EARLIEST) == local).then_some(()));
    assert_eq!(read(at, local, Reading::Uncommitted).next, 300);
    until("an empty store", || objects(store.path()).is_empty().then_some(()));
}

#[test]
fn a_broker_serves_its_own_disk_while_the_store_is_not_there_yet() {
    let disk = TempDir::new().unwrap();
    let mounted = disk.path().join("mounted");
    let cluster = topic(tiered(&mounted), 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    fill(at, 40);
    assert_eq!(read(at, 0, Reading::Uncommitted).next, 400);
    assert_eq!((offset_at(at, EARLIEST_LOCAL), offset_at(at, LATEST_TIERED)), (0, -1));
    std::fs::create_dir(&mounted).unwrap();
    assert!(settle(at) > 300, "it goes on by itself");
    assert_eq!(read(at, 0, Reading::Uncommitted).next, 400);
}

#[test]
fn a_broker_does_not_start_without_the_tier_that_its_topics_need() {
    let (store, data) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let builder = || topic(tiered(store.path()).data_dir(data.path()), 1);
    drop(builder().start_blocking().unwrap());
    let off = builder().config("remote.log.storage.system.enable", "false");
    let Err(HarnessError::Start(error)) = off.start_blocking().map(drop) else {
        panic!("it started");
    };
    let text = error.to_string();
    assert!(text.starts_with("You have to delete all topics with the property"), "{text}");
}
