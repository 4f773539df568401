//! Tests transactions at the partition level: markers, and what `read_committed` consumers see.
//!
//! The tests write the markers over sockets. No coordinator is involved, and partition verification is
//! disabled.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_differential::batch::Batch;
use ottla_harness::{Builder, TestCluster};
use ottla_integration::http::{get, metric_value};
use ottla_integration::{Client, assert_served, init_logging, wait_until};
use ottla_storage::fs::SimFileSystem;
use ottla_storage::fs::sim::SimOptions;
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const DELETE_RECORDS: i16 = 21;
const WRITE_TXN_MARKERS: i16 = 27;
const ALTER_REPLICA_LOG_DIRS: i16 = 34;
const DESCRIBE_LOG_DIRS: i16 = 35;
const ALTER_REASSIGNMENTS: i16 = 45;
const DESCRIBE_PRODUCERS: i16 = 61;

const NONE: i64 = 0;
const UNKNOWN_TOPIC_OR_PARTITION: i64 = 3;
const NOT_LEADER_OR_FOLLOWER: i64 = 6;
const INVALID_PRODUCER_EPOCH: i64 = 47;
const TRANSACTION_COORDINATOR_FENCED: i64 = 52;
const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i64 = 53;

const TRANSACTIONAL: i16 = 0x10;
const COMMITTED: i8 = 1;

fn unverified() -> Builder {
    TestCluster::builder().config("transaction.partition.verification.enable", "false")
}

/// Two records of a producer within a transaction.
fn produce(address: &str, id: Option<&str>, (producer, epoch, sequence): (i64, i16, i32)) -> i64 {
    let batch = Batch::new(2).with(|batch| {
        batch.producer = (producer, epoch, sequence);
        batch.attributes = TRANSACTIONAL;
    });
    let body = json!({
        "TransactionalId": id, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    });
    let response = assert_served(address, PRODUCE, 9, &body);
    response["Responses"][0]["PartitionResponses"][0]["ErrorCode"].as_i64().unwrap()
}

#[derive(Clone, Copy)]
struct Marker {
    producer: i64,
    epoch: i16,
    commit: bool,
    coordinator_epoch: i32,
    version: i8,
}

impl Marker {
    const fn commit(producer: i64, epoch: i16) -> Self {
        Self { producer, epoch, commit: true, coordinator_epoch: 3, version: 0 }
    }

    const fn abort(producer: i64, epoch: i16) -> Self {
        Self { commit: false, ..Self::commit(producer, epoch) }
    }

    fn write_to(self, address: &str, topic: &str) -> i64 {
        let version = if self.version > 0 { 2 } else { 1 };
        let mut marker = json!({
            "ProducerId": self.producer, "ProducerEpoch": self.epoch,
            "TransactionResult": self.commit, "CoordinatorEpoch": self.coordinator_epoch,
            "Topics": [{"Name": topic, "PartitionIndexes": [0]}],
        });
        if version == 2 {
            marker["TransactionVersion"] = json!(self.version);
        }
        let response =
            assert_served(address, WRITE_TXN_MARKERS, version, &json!({"Markers": [marker]}));
        let result = &response["Markers"][0];
        assert_eq!(result["ProducerId"], self.producer);
        result["Topics"][0]["Partitions"][0]["ErrorCode"].as_i64().unwrap()
    }

    fn write(self, address: &str) -> i64 {
        self.write_to(address, "t")
    }
}

/// The last stable offset.
fn last_stable(address: &str) -> i64 {
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": COMMITTED,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1,
        }]}],
    });
    let response = assert_served(address, LIST_OFFSETS, 5, &body);
    response["Topics"][0]["Partitions"][0]["Offset"].as_i64().unwrap()
}

fn fetch(address: &str, from: i64) -> Value {
    let response = assert_served(address, FETCH, 10, &fetch_body(from, 0, 1));
    response["Responses"][0]["Partitions"][0].clone()
}

fn fetch_body(from: i64, wait_ms: i32, bytes_min: i32) -> Value {
    json!({
        "ReplicaId": -1, "MaxWaitMs": wait_ms, "MinBytes": bytes_min, "MaxBytes": 1_000_000,
        "IsolationLevel": COMMITTED, "SessionId": 0, "SessionEpoch": -1,
        "ForgottenTopicsData": [],
        "Topics": [{"Topic": "t", "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": from, "LogStartOffset": -1,
            "PartitionMaxBytes": 1_000_000,
        }]}],
    })
}

/// The producer id and first offset of each aborted transaction in a Fetch response from offset `from`.
fn aborted(address: &str, from: i64) -> Vec<(i64, i64)> {
    let result = fetch(address, from);
    let list = result["AbortedTransactions"].as_array().cloned().unwrap_or_default();
    let number = |object: &Value, field: &str| object[field].as_i64().unwrap();
    list.iter().map(|txn| (number(txn, "ProducerId"), number(txn, "FirstOffset"))).collect()
}

/// The producer epoch, the coordinator epoch and the first offset of the open transaction.
fn describe_producer(address: &str, producer: i64) -> (i64, i64, i64) {
    let body = json!({"Topics": [{"Name": "t", "PartitionIndexes": [0]}]});
    let response = assert_served(address, DESCRIBE_PRODUCERS, 0, &body);
    let producers = &response["Topics"][0]["Partitions"][0]["ActiveProducers"];
    let found = producers.as_array().unwrap().iter().find(|entry| entry["ProducerId"] == producer);
    let number = |field: &str| found.unwrap()[field].as_i64().unwrap();
    (number("ProducerEpoch"), number("CoordinatorEpoch"), number("CurrentTxnStartOffset"))
}

#[test]
fn markers_end_transactions_and_show_them() {
    let cluster = unverified().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(produce(address, None, (7, 0, 0)), TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(produce(address, Some("x"), (7, 0, 0)), NONE);
    assert_eq!((last_stable(address), fetch(address, 0)["Records"].clone()), (0, json!("")));
    assert_eq!(describe_producer(address, 7), (0, -1, 0));
    assert_eq!(Marker::commit(7, 0).write(address), NONE);
    assert_eq!((last_stable(address), aborted(address, 0)), (3, vec![]));
    assert_eq!(describe_producer(address, 7), (0, 3, -1));
    // A second transaction, which is aborted.
    assert_eq!(produce(address, Some("x"), (7, 0, 2)), NONE);
    assert_eq!(Marker::abort(7, 0).write(address), NONE);
    assert_eq!((last_stable(address), aborted(address, 0)), (6, vec![(7, 3)]));
    assert_eq!(Marker::abort(7, 0).write(address), NONE, "a repeated marker is accepted");
    assert_eq!((last_stable(address), aborted(address, 0)), (7, vec![(7, 3)]));
}

/// A marker has only 78 bytes, but makes more bytes readable.
#[test]
fn a_marker_wakes_a_fetch_that_waits_for_more_than_its_size() {
    let cluster = unverified().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let mut reader = Client::open(address);
    let began = Instant::now();
    let correlation = reader.send(FETCH, 10, &fetch_body(0, 15_000, 100));
    assert_eq!(produce(address, Some("x"), (7, 0, 0)), NONE);
    assert_eq!(Marker::commit(7, 0).write(address), NONE);
    let response = reader.receive(FETCH, 10, correlation);
    assert_ne!(response["Responses"][0]["Partitions"][0]["Records"], json!(""));
    assert!(began.elapsed() < Duration::from_secs(14), "{:?}", began.elapsed());
}

#[test]
fn a_fenced_marker_ends_no_transaction() {
    let cluster = unverified().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(Marker::commit(7, 0).write_to(address, "none"), UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(produce(address, Some("x"), (7, 2, 0)), NONE);
    assert_eq!(Marker::commit(7, 1).write(address), INVALID_PRODUCER_EPOCH);
    let own = |epoch| Marker { version: 2, ..Marker::commit(7, epoch) };
    assert_eq!(
        own(2).write(address),
        INVALID_PRODUCER_EPOCH,
        "a marker of the previous transaction is fenced"
    );
    assert_eq!(last_stable(address), 0);
    assert_eq!((own(3).write(address), own(3).write(address)), (NONE, NONE));
    assert_eq!(produce(address, Some("x"), (7, 3, 0)), NONE);
    let old = Marker { coordinator_epoch: 2, ..Marker::abort(7, 3) };
    assert_eq!(old.write(address), TRANSACTION_COORDINATOR_FENCED);
    assert_eq!(last_stable(address), 4);
}

#[test]
fn a_partly_deleted_transaction_still_holds_back_the_stable_offset() {
    let cluster = unverified().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(produce(address, Some("x"), (7, 0, 0)), NONE);
    assert_eq!(produce(address, Some("x"), (7, 0, 2)), NONE);
    let body = json!({"TimeoutMs": 20_000, "Topics": [{"Name": "t", "Partitions": [
        {"PartitionIndex": 0, "Offset": 2},
    ]}]});
    assert_eq!(
        assert_served(address, DELETE_RECORDS, 2, &body)["Topics"][0]["Partitions"][0]["ErrorCode"],
        NONE
    );
    assert_eq!(last_stable(address), 2, "the last stable offset is not below the log start");
    assert_eq!(Marker::abort(7, 0).write(address), NONE);
    assert_eq!((last_stable(address), aborted(address, 2)), (5, vec![(7, 0)]));
}

#[tokio::test]
async fn transaction_state_survives_a_leader_election() {
    init_logging();
    let builder = unverified().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let mut cluster = builder.start().await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    let address = cluster.address_of(leader).to_owned();
    write_two_transactions(&address);
    let follower = cluster.address_of(leader % 3 + 1).to_owned();
    let code = wait_until("the follower to know the topic", || {
        Some(Marker::abort(8, 0).write(&follower))
            .filter(|code| *code != UNKNOWN_TOPIC_OR_PARTITION)
    });
    assert_eq!(code, NOT_LEADER_OR_FOLLOWER);
    cluster.kill(leader);
    // The other brokers may briefly still report the dead leader.
    let next = loop {
        match cluster.leader("t", 0).await.unwrap() {
            same if same == leader => {}
            next => break next,
        }
    };
    let address = cluster.address_of(next).to_owned();
    let seen =
        wait_until("a new leader", || Some(last_stable(&address)).filter(|offset| *offset >= 0));
    assert_eq!(seen, 3, "the transaction is still open");
    assert_eq!((describe_producer(&address, 8), aborted(&address, 0)), ((0, -1, 3), vec![(7, 0)]));
    wait_until("the abort marker to commit", || {
        (Marker::abort(8, 0).write(&address) == NONE).then_some(())
    });
    assert!(last_stable(&address) >= 6);
    assert_eq!(aborted(&address, 0), [(7, 0), (8, 3)]);
}

/// An aborted transaction at 0, and an open one at 3.
fn write_two_transactions(address: &str) {
    // Another broker may name the leader before that has loaded the topic.
    wait_until("the leader serves", || (last_stable(address) >= 0).then_some(()));
    assert_eq!(produce(address, Some("x"), (7, 0, 0)), NONE);
    assert_eq!(Marker::abort(7, 0).write(address), NONE);
    assert_eq!(produce(address, Some("y"), (8, 0, 0)), NONE);
}

/// Checks that both transactions are unchanged, and that the open one can be ended.
fn check_two_transactions(address: &str) {
    assert_eq!((last_stable(address), aborted(address, 0)), (3, vec![(7, 0)]));
    assert_eq!(describe_producer(address, 8), (0, -1, 3));
    assert_eq!(Marker::abort(8, 0).write(address), NONE);
    assert_eq!((last_stable(address), aborted(address, 0)), (6, vec![(7, 0), (8, 3)]));
}

#[test]
fn a_move_between_directories_takes_transactions_along() {
    let sim = SimFileSystem::new(5, SimOptions::default());
    let builder = unverified().file_system(Arc::new(sim), &["/d1", "/d2"]);
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    write_two_transactions(address);
    // The directory of the current replica, ignoring the future replica.
    let current_dir = || {
        let all = assert_served(address, DESCRIBE_LOG_DIRS, 4, &json!({"Topics": null}));
        let holds = |dir: &&Value| {
            let topics = dir["Topics"].as_array().unwrap().iter();
            topics
                .filter(|topic| topic["Name"] == "t")
                .any(|topic| topic["Partitions"][0]["IsFutureKey"] == false)
        };
        let found = all["Results"].as_array().unwrap().iter().find(holds).unwrap();
        found["LogDir"].as_str().unwrap().to_owned()
    };
    let target = if current_dir() == "/d1" { "/d2" } else { "/d1" };
    let body = json!({"Dirs": [{"Path": target, "Topics": [{"Name": "t", "Partitions": [0]}]}]});
    let response = assert_served(address, ALTER_REPLICA_LOG_DIRS, 2, &body);
    assert_eq!(response["Results"][0]["Partitions"][0]["ErrorCode"], NONE);
    wait_until("the end of the move", || (current_dir() == target).then_some(()));
    check_two_transactions(address);
}

/// The new replica gets a snapshot, because the partition had only one replica.
#[tokio::test]
async fn a_new_replica_gets_the_state_of_earlier_transactions() {
    init_logging();
    let builder = unverified().brokers(3).topic_with("t", |topic| topic.replicas(1));
    let cluster = builder.start().await.unwrap();
    let first = cluster.leader("t", 0).await.unwrap();
    write_two_transactions(cluster.address_of(first));
    let next = first % 3 + 1;
    let address = cluster.address_of(next).to_owned();
    let body = json!({"TimeoutMs": 30_000, "Topics": [{
        "Name": "t", "Partitions": [{"PartitionIndex": 0, "Replicas": [next]}],
    }]});
    let response = assert_served(&address, ALTER_REASSIGNMENTS, 0, &body);
    assert_eq!(response["Responses"][0]["Partitions"][0]["ErrorCode"], NONE, "{response}");
    wait_until("the new replica leads", || (last_stable(&address) >= 0).then_some(()));
    check_two_transactions(&address);
}

/// The test records are an hour old, which exceeds the maximum transaction timeout.
#[test]
fn a_late_transaction_is_counted() {
    let builder = unverified().config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.topic("t", 2).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let late = || {
        let text = get(cluster.http_address().unwrap(), "/metrics");
        metric_value(&text, "kafka_server_replicamanager_partitionswithlatetransactionscount")
    };
    assert_eq!(late(), Some(0.0));
    assert_eq!(produce(address, Some("x"), (7, 0, 0)), NONE);
    assert_eq!(late(), Some(1.0));
    assert_eq!(Marker::abort(7, 0).write(address), NONE);
    assert_eq!(late(), Some(0.0));
}
