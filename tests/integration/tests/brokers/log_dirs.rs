//! Tests a running broker with several log directories on a simulated disk with injected faults.
//!
//! Covers what clients see when a directory fails, is full, is unavailable at startup, or was written by an
//! earlier version. A single log is tested in `storage`, and the controller in the coordinator crate.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_differential::connection::{Connection, Received, decode_response};
use ottla_harness::HarnessError;
use ottla_harness::blocking::TestCluster;
use ottla_integration::wait_until;
use ottla_offline::dump::{Depth, Item, dump};
use ottla_offline::verify::verify;
use ottla_protocol::ErrorCode;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimOptions};
use ottla_storage::fs::{OsFileSystem, SimFileSystem};
use serde_json::{Value, json};

const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const CREATE_TOPICS: i16 = 19;
const ALTER_REPLICA_LOG_DIRS: i16 = 34;
const DESCRIBE_LOG_DIRS: i16 = 35;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const STORAGE_ERROR: i64 = 56;
const LEADER_NOT_AVAILABLE: i64 = 5;
const TIMEOUT: Duration = Duration::from_secs(30);

fn call(cluster: &TestCluster, key: i16, version: i16, body: &Value) -> Value {
    let mut connection = Connection::open(cluster.bootstrap()).unwrap();
    let correlation = connection.send(key, version, body).unwrap();
    match connection.receive(TIMEOUT).unwrap() {
        Received::Response(frame) => decode_response(key, version, correlation, &frame).unwrap(),
        other => panic!("key {key} v{version}: {other:?}"),
    }
}

/// The path, error code and topic names of every log directory.
fn directories(cluster: &TestCluster) -> Vec<(String, i64, Vec<String>)> {
    let response = call(cluster, DESCRIBE_LOG_DIRS, 4, &json!({"Topics": null}));
    let mut all: Vec<_> = response["Results"]
        .as_array()
        .unwrap()
        .iter()
        .map(|dir| {
            let topics = dir["Topics"].as_array().unwrap();
            let names = topics.iter().map(|topic| topic["Name"].as_str().unwrap().to_owned());
            let path = dir["LogDir"].as_str().unwrap().to_owned();
            (path, dir["ErrorCode"].as_i64().unwrap(), names.collect())
        })
        .collect();
    all.sort();
    all
}

/// Leader, error and offline replicas of the only partition of a topic.
fn leadership(cluster: &TestCluster, topic: &str) -> (i64, i64, Value) {
    let body = json!({
        "Topics": [{"Name": topic}],
        "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false,
        "IncludeTopicAuthorizedOperations": false,
    });
    let response = call(cluster, METADATA, 9, &body);
    let partition = &response["Topics"][0]["Partitions"][0];
    let number = |field: &str| partition[field].as_i64().unwrap();
    (number("LeaderId"), number("ErrorCode"), partition["OfflineReplicas"].clone())
}

/// The error codes of a ListOffsets by timestamp and of a Fetch from offset 0.
fn read_errors(cluster: &TestCluster, topic: &str) -> (i64, i64) {
    let listed = json!({
        "ReplicaId": -1, "IsolationLevel": 0,
        "Topics": [{"Name": topic, "Partitions": [
            {"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": 0}
        ]}],
    });
    let listed = call(cluster, LIST_OFFSETS, 6, &listed);
    let fetched = json!({
        "ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 1_048_576, "IsolationLevel": 0,
        "SessionId": 0, "SessionEpoch": -1, "RackId": "", "ForgottenTopicsData": [],
        "Topics": [{"Topic": topic, "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": 0, "LastFetchedEpoch": -1,
            "LogStartOffset": -1, "PartitionMaxBytes": 1_048_576,
        }]}],
    });
    let fetched = call(cluster, FETCH, 12, &fetched);
    let code = |value: &Value| value["ErrorCode"].as_i64().unwrap();
    (code(&listed["Topics"][0]["Partitions"][0]), code(&fetched["Responses"][0]["Partitions"][0]))
}

fn create(cluster: &TestCluster, topic: &str) -> i64 {
    let body = json!({
        "Topics": [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1,
                    "Assignments": [], "Configs": []}],
        "timeoutMs": 30_000, "validateOnly": false,
    });
    call(cluster, CREATE_TOPICS, 5, &body)["Topics"][0]["ErrorCode"].as_i64().unwrap()
}

/// A broker with the directories /d1 and /d2 of one disk, and topics a, b, c, d with a record each.
fn broker(seed: u64) -> (SimFileSystem, TestCluster) {
    let sim = SimFileSystem::new(seed, SimOptions::default());
    let cluster = TestCluster::builder()
        .file_system(Arc::new(sim.clone()), &["/d1", "/d2"])
        .seed(seed)
        .topic("a", 1)
        .topic("b", 1)
        .topic("c", 1)
        .topic("d", 1)
        .start_blocking()
        .unwrap();
    for topic in ["a", "b", "c", "d"] {
        assert_eq!(produce(&cluster, topic), Ok(0));
    }
    (sim, cluster)
}

fn produce(cluster: &TestCluster, topic: &str) -> Result<i64, ErrorCode> {
    match cluster.produce(topic, 0, &[(b"k", b"v")]) {
        Ok(offset) => Ok(offset),
        Err(HarnessError::Refused { code, .. }) => Err(code),
        Err(error) => panic!("{error}"),
    }
}

/// Topics of /d1 and of /d2.
fn topics_by_dir(cluster: &TestCluster) -> [Vec<String>; 2] {
    let found = directories(cluster);
    assert_eq!(found.iter().map(|dir| dir.1).collect::<Vec<_>>(), [0, 0], "{found:?}");
    let [first, second] = found.try_into().unwrap();
    assert!(!first.2.is_empty() && !second.2.is_empty(), "both directories have partitions");
    [first.2, second.2]
}

/// Waits until the metadata shows no leader for the topic.
fn await_leaderless(cluster: &TestCluster, topic: &str) {
    let begin = std::time::Instant::now();
    while leadership(cluster, topic).0 != -1 {
        assert!(begin.elapsed() < TIMEOUT, "the partition still has a leader");
        std::thread::yield_now();
    }
}

fn check_failure(seed: u64, fault: OpMatcher, mut trigger: impl FnMut(&TestCluster, &str) -> i64) {
    let (sim, mut cluster) = broker(seed);
    let [healthy, failing] = topics_by_dir(&cluster);
    sim.fail_always(fault, DiskError::Io);
    assert_eq!(trigger(&cluster, &failing[0]), STORAGE_ERROR);
    for topic in &failing {
        await_leaderless(&cluster, topic);
        assert_eq!(leadership(&cluster, topic), (-1, LEADER_NOT_AVAILABLE, json!([1])));
        assert_eq!(produce(&cluster, topic), Err(ErrorCode::KafkaStorageError), "{topic}");
        assert_eq!(read_errors(&cluster, topic), (STORAGE_ERROR, STORAGE_ERROR));
    }
    for topic in &healthy {
        assert_eq!(leadership(&cluster, topic), (1, 0, json!([])));
        assert_eq!(produce(&cluster, topic), Ok(1));
        assert_eq!(cluster.records(topic).unwrap().len(), 2);
    }
    let described = directories(&cluster);
    assert_eq!((described[0].1, described[1].1), (0, STORAGE_ERROR));
    for topic in ["new-1", "new-2"] {
        assert_eq!(create(&cluster, topic), 0);
        assert_eq!(produce(&cluster, topic), Ok(0), "new topics use the healthy directory");
    }

    sim.clear_faults();
    assert_eq!(
        produce(&cluster, &failing[0]),
        Err(ErrorCode::KafkaStorageError),
        "the directory stays offline until a restart"
    );
    cluster.restart().unwrap();
    for topic in &failing {
        assert_eq!(leadership(&cluster, topic), (1, 0, json!([])));
        let before = cluster.records(topic).unwrap().len();
        assert!((1..=6).contains(&before), "acknowledged records survive");
        produce(&cluster, topic).unwrap();
    }
}

fn produce_error(cluster: &TestCluster, topic: &str) -> i64 {
    produce(cluster, topic).map_or_else(|code| i64::from(code.code()), |_| 0)
}

#[test]
fn a_directory_that_cannot_be_written_goes_offline_alone() {
    check_failure(1, OpMatcher::op(Op::Write).on("/d2/"), produce_error);
}

#[test]
fn a_directory_that_cannot_be_synced_goes_offline_alone_and_is_not_synced_again() {
    check_failure(2, OpMatcher::op(Op::SyncData).on("/d2/"), |cluster, topic| {
        // The first flushes of a log may sync the whole disk at once.
        (0..5).map(|_| produce_error(cluster, topic)).find(|code| *code != 0).unwrap_or(0)
    });
}

#[test]
fn a_directory_that_cannot_be_read_goes_offline_alone() {
    check_failure(3, OpMatcher::op(Op::Read).on("/d2/"), |cluster, topic| {
        // A lookup by timestamp reads the file, whereas a fetch finds recent batches in memory.
        read_errors(cluster, topic).0
    });
}

#[test]
fn an_unreadable_block_fails_only_the_reads_of_its_records() {
    let (sim, mut cluster) = broker(3);
    let [_, topics] = topics_by_dir(&cluster);
    let file = format!("/d2/{}-0/{:020}.log", topics[0], 0);
    for _ in 0..3 {
        cluster.produce(&topics[0], 0, &[(b"k", &[b'v'; 5_000])]).unwrap();
    }
    cluster.restart().unwrap();
    sim.make_unreadable(Path::new(&file), 0).unwrap();
    assert_eq!(read_errors(&cluster, &topics[0]).1, i64::from(ErrorCode::CorruptMessage.code()));
    assert_eq!(read_errors(&cluster, &topics[1]), (0, 0));
    assert_eq!(produce(&cluster, &topics[0]), Ok(4));
}

#[test]
fn a_deleted_directory_is_detected_without_a_request() {
    let (sim, cluster) = broker(4);
    let [_, failing] = topics_by_dir(&cluster);
    ottla_storage::fs::FileSystem::remove_dir_all(&sim, "/d2".as_ref()).unwrap();
    await_leaderless(&cluster, &failing[0]);
    assert_eq!(produce(&cluster, &failing[0]), Err(ErrorCode::KafkaStorageError));
}

#[test]
fn a_broker_halts_when_the_metadata_log_directory_fails() {
    let (sim, cluster) = broker(5);
    let [failing, _] = topics_by_dir(&cluster);
    sim.fail_always(OpMatcher::op(Op::Write).on("/d1/"), DiskError::Io);
    // The broker may halt and close the connection before it responds.
    let _rejected = cluster.produce(&failing[0], 0, &[(b"k", b"v")]);
    let reason = cluster.halted().unwrap();
    assert!(reason.contains("/d1") && reason.contains("__cluster_metadata"), "{reason}");
    assert!(
        Connection::open(cluster.bootstrap()).is_err(),
        "the halted broker refuses connections"
    );
}

#[test]
fn a_broker_starts_without_a_directory_and_serves_the_others() {
    let (sim, mut cluster) = broker(6);
    let [healthy, lost] = topics_by_dir(&cluster);
    cluster.stop_for(|| sim.fail_always(OpMatcher::any().on("/d2"), DiskError::Io)).unwrap();
    for topic in &lost {
        assert_eq!(leadership(&cluster, topic), (-1, LEADER_NOT_AVAILABLE, json!([1])));
        assert_eq!(produce(&cluster, topic), Err(ErrorCode::KafkaStorageError));
        assert_eq!(read_errors(&cluster, topic), (STORAGE_ERROR, STORAGE_ERROR));
    }
    for topic in &healthy {
        assert_eq!(produce(&cluster, topic), Ok(1));
    }
    let described = directories(&cluster);
    assert_eq!((described[0].1, described[1].1), (0, STORAGE_ERROR));
    assert_eq!(create(&cluster, "new"), 0);
    assert_eq!(produce(&cluster, "new"), Ok(0));

    cluster.stop_for(|| sim.clear_faults()).unwrap();
    for topic in &lost {
        assert_eq!(leadership(&cluster, topic), (1, 0, json!([])));
        assert_eq!(produce(&cluster, topic), Ok(1), "no empty log replaced the offline one");
    }
}

#[test]
fn a_broker_without_its_metadata_does_not_start_and_forgets_nothing() {
    let (sim, mut cluster) = broker(7);
    let error = cluster
        .stop_for(|| sim.fail_always(OpMatcher::any().on("/d1"), DiskError::Io))
        .unwrap_err()
        .to_string();
    assert!(error.contains("__cluster_metadata") && error.contains("/d1"), "{error}");
    cluster.stop_for(|| sim.clear_faults()).unwrap();
    for topic in ["a", "b", "c", "d"] {
        assert_eq!(produce(&cluster, topic), Ok(1));
    }
}

#[test]
fn a_full_disk_rejects_appends_serves_reads_and_recovers() {
    let sim = SimFileSystem::new(8, SimOptions::default());
    let mut cluster = TestCluster::builder()
        .file_system(Arc::new(sim.clone()), &["/d1"])
        .topic_with("t", |topic| topic.config("segment.bytes", "1048576"))
        .start_blocking()
        .unwrap();
    assert_eq!(produce(&cluster, "t"), Ok(0));
    sim.set_capacity(1);
    for _ in 0..5 {
        assert_eq!(produce(&cluster, "t"), Err(ErrorCode::KafkaStorageError));
    }
    assert_eq!(cluster.records("t").unwrap().len(), 1);
    assert_eq!(leadership(&cluster, "t"), (1, 0, json!([])), "the directory is not offline");
    sim.set_capacity(u64::MAX);
    assert_eq!(produce(&cluster, "t"), Ok(1));
    cluster.restart().unwrap();
    assert_eq!(cluster.records("t").unwrap().len(), 2);
}

/// There is space for the topic's metadata record, but not for its log.
#[test]
fn a_topic_created_on_a_full_disk_is_served_once_space_is_free() {
    let sim = SimFileSystem::new(10, SimOptions::default());
    let mut cluster = TestCluster::builder()
        .file_system(Arc::new(sim.clone()), &["/d1", "/d2"])
        .start_blocking()
        .unwrap();
    sim.fail_always(OpMatcher::op(Op::Write).on("/late-0/"), DiskError::NoSpace);
    assert_eq!(create(&cluster, "late"), 0);
    assert_eq!(
        produce(&cluster, "late"),
        Err(ErrorCode::KafkaStorageError),
        "the error is retriable"
    );
    assert_eq!(leadership(&cluster, "late"), (1, 0, json!([])));
    sim.clear_faults();
    wait_until("the log", || produce(&cluster, "late").ok());
    cluster.restart().unwrap();
    assert!(!cluster.records("late").unwrap().is_empty());
}

fn alter(cluster: &TestCluster, path: &str, topic: &str) -> i64 {
    let body = json!({"Dirs": [{"Path": path, "Topics": [{"Name": topic, "Partitions": [0]}]}]});
    let response = call(cluster, ALTER_REPLICA_LOG_DIRS, 2, &body);
    response["Results"][0]["Partitions"][0]["ErrorCode"].as_i64().unwrap()
}

#[test]
fn a_cordoned_directory_gets_no_new_replica_also_after_a_restart() {
    const INVALID_REPLICA_ASSIGNMENT: i64 = 39;
    const INVALID_REQUEST: i64 = 42;
    let (_sim, mut cluster) = broker(11);
    let cordon = |cluster: &TestCluster, value: &str| {
        let configs = json!([{"Name": "cordoned.log.dirs", "ConfigOperation": 0, "Value": value}]);
        let resources = json!([{"ResourceType": 4, "ResourceName": "1", "Configs": configs}]);
        let request = json!({"Resources": resources, "ValidateOnly": false});
        call(cluster, INCREMENTAL_ALTER_CONFIGS, 1, &request)["Responses"][0]["ErrorCode"].clone()
    };
    let [first, second] = topics_by_dir(&cluster);
    assert_eq!(cordon(&cluster, "/d3"), INVALID_REQUEST);
    assert_eq!(cordon(&cluster, "/d1"), 0);
    cluster.restart().unwrap();
    for topic in ["e", "f", "g"] {
        assert_eq!(create(&cluster, topic), 0);
    }
    assert_eq!(topics_by_dir(&cluster)[0], first);
    assert_eq!(alter(&cluster, "/d1", &second[0]), INVALID_REPLICA_ASSIGNMENT);
    let described = call(&cluster, DESCRIBE_LOG_DIRS, 5, &json!({"Topics": null}));
    for dir in described["Results"].as_array().unwrap() {
        assert_eq!(dir["IsCordoned"], dir["LogDir"] == "/d1", "{dir}");
    }
    assert_eq!(cordon(&cluster, ""), 0);
    assert_eq!(alter(&cluster, "/d1", &second[0]), 0);
}

#[test]
fn a_replica_moves_between_directories_while_it_is_used() {
    let (sim, mut cluster) = broker(9);
    let [here, _] = topics_by_dir(&cluster);
    let topic = &here[0];
    assert_eq!(alter(&cluster, "/nowhere", topic), 57, "LOG_DIR_NOT_FOUND");
    assert_eq!(alter(&cluster, "/d2", "unknown"), 3, "UNKNOWN_TOPIC_OR_PARTITION");
    assert_eq!(alter(&cluster, "/d2", "__cluster_metadata"), 3);
    assert_eq!(alter(&cluster, "/d1", topic), 0, "the replica is already in that directory");
    assert_eq!(alter(&cluster, "/d2", topic), 0);
    let begin = std::time::Instant::now();
    let mut next = 1;
    while !directories(&cluster)[1].2.contains(topic) || directories(&cluster)[0].2.contains(topic)
    {
        assert!(begin.elapsed() < TIMEOUT, "the replica did not move");
        assert_eq!(produce(&cluster, topic), Ok(next), "produce succeeds during the move");
        next += 1;
    }
    assert_eq!(produce(&cluster, topic), Ok(next));
    assert_eq!(cluster.records(topic).unwrap().len() as i64, next + 1);
    assert_eq!(leadership(&cluster, topic), (1, 0, json!([])));

    // The controller knows the new directory: without /d2 the partition has no leader.
    cluster.stop_for(|| sim.fail_always(OpMatcher::any().on("/d2"), DiskError::Io)).unwrap();
    assert_eq!(leadership(&cluster, topic), (-1, LEADER_NOT_AVAILABLE, json!([1])));
    assert_eq!(alter(&cluster, "/d1", topic), STORAGE_ERROR, "the source directory is offline");
    assert_eq!(alter(&cluster, "/d2", topic), STORAGE_ERROR);
    cluster.stop_for(|| sim.clear_faults()).unwrap();
    assert_eq!(cluster.records(topic).unwrap().len() as i64, next + 1);
}

#[test]
fn a_held_move_resumes_when_its_rate_is_raised() {
    let (_sim, cluster) = broker(10);
    let [here, _] = topics_by_dir(&cluster);
    let topic = &here[0];
    for _ in 0..8 {
        cluster.produce(topic, 0, &[(b"k", &vec![0; 50_000])]).unwrap();
    }
    let set_rate = |rate: &str| {
        let name = "replica.alter.log.dirs.io.max.bytes.per.second";
        let configs = json!([{"Name": name, "ConfigOperation": 0, "Value": rate}]);
        let resources = json!([{"ResourceType": 4, "ResourceName": "1", "Configs": configs}]);
        let request = json!({"Resources": resources, "ValidateOnly": false});
        let response = call(&cluster, INCREMENTAL_ALTER_CONFIGS, 1, &request);
        assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
    };
    set_rate("1");
    assert_eq!(alter(&cluster, "/d2", topic), 0);
    wait_until("the first step", || {
        let request = json!({"Topics": [{"Topic": topic, "Partitions": [0]}]});
        let response = call(&cluster, DESCRIBE_LOG_DIRS, 4, &request);
        let dirs = response["Results"].as_array().unwrap().iter();
        dirs.map(|dir| &dir["Topics"][0]["Partitions"][0])
            .any(|one| one["IsFutureKey"] == true && one["PartitionSize"].as_i64() > Some(0))
            .then_some(())
    });
    set_rate("100000000");
    wait_until("the move", || (!directories(&cluster)[0].2.contains(topic)).then_some(()));
}

/// Otherwise a broker that is killed soon after each start has more to check every time.
#[test]
fn the_recovery_point_is_checkpointed_soon_after_startup() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::builder()
        .topic("t", 1)
        .config("log.flush.offset.checkpoint.interval.ms", "3600000")
        .data_dir(directory.path())
        .start_blocking()
        .unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).unwrap();
    let node = 1;
    cluster.kill(node);
    cluster.start_node(node).unwrap();
    let points = directory.path().join("recovery-point-offset-checkpoint");
    wait_until("the recovery point", || {
        let text = std::fs::read_to_string(&points).unwrap_or_default();
        text.lines().any(|line| line == "t 0 1").then_some(())
    });
}

const OFFSET_FETCH: i16 = 9;

/// Asserts that a data directory is not corrupt, and counts its records and producers.
fn verify_and_count(path: &Path) -> (u64, usize) {
    let mut silent = |_| ControlFlow::Continue(());
    let report = verify(&OsFileSystem::new(), path, &mut silent).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
    let mut producers = BTreeSet::new();
    let mut sink = |item| {
        if let Item::Producer { id, .. } = item {
            producers.insert(id);
        }
        ControlFlow::Continue(())
    };
    dump(&OsFileSystem::new(), path, Depth::Batches, &mut sink, &mut silent).unwrap();
    (report.records, producers.len())
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(|entry| entry.unwrap()) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn data_of_an_earlier_version_is_fully_readable() {
    for clean in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(&Path::new(env!("CARGO_MANIFEST_DIR")).join("earlier/format-1"), dir.path());
        assert_eq!(verify_and_count(dir.path()), (53, 3));
        if !clean {
            std::fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
        }
        let cluster = TestCluster::builder()
            .data_dir(dir.path())
            // The test data keeps ageing, so retention must not delete it.
            .config("log.retention.ms", "-1")
            .config("offsets.retention.minutes", "2000000000")
            .start_blocking()
            .unwrap();
        let values = |topic: &str| -> Vec<(i32, String)> {
            let records = cluster.records(topic).unwrap().into_iter();
            let text = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap()).unwrap();
            records.map(|record| (record.partition, text(record.value))).collect()
        };
        let records = |partition: i32, numbers: &[i32]| -> Vec<(i32, String)> {
            numbers.iter().map(|number| (partition, format!("value {number}"))).collect()
        };
        let orders = [
            records(0, &[3, 4, 5, 7, 8, 9, 10, 11, 13, 15, 19]),
            records(1, &[0, 1, 2, 6, 12, 14, 16, 17, 18]),
        ];
        assert_eq!(values("orders"), orders.concat(), "clean: {clean}");
        let customers: Vec<_> = (0..6).map(|number| (0, format!("name {number}"))).collect();
        assert_eq!(values("customers"), customers, "clean: {clean}");
        let request = json!({
            "GroupId": "billing",
            "Topics": [{"Name": "orders", "PartitionIndexes": [0]}],
            "RequireStable": true,
        });
        let response = call(&cluster, OFFSET_FETCH, 7, &request);
        let committed = &response["Topics"][0]["Partitions"][0]["CommittedOffset"];
        assert_eq!(*committed, 7, "clean: {clean}, {response}");
        cluster.produce("orders", 0, &[(b"k", b"more")]).unwrap();
        cluster.stop();
        assert!(verify_and_count(dir.path()).0 > 53, "clean: {clean}");
    }
}

#[test]
fn a_relative_log_directory_has_an_absolute_path_for_clients() {
    let (temporary, here) = (tempfile::tempdir().unwrap(), std::env::current_dir().unwrap());
    let root = "../".repeat(here.iter().count()) + &temporary.path().to_string_lossy()[1..];
    let builder = TestCluster::builder().disk().config("log.dirs", &format!("{root}/a,{root}/b"));
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let holder = || directories(&cluster).into_iter().filter(|dir| dir.2 == ["t"]);
    let other = if holder().all(|dir| dir.0.ends_with("/a")) { "b" } else { "a" };
    let target = here.join(&root).join(other).display().to_string();
    assert_eq!(alter(&cluster, &target, "t"), 0);
    wait_until("the move", || holder().map(|dir| dir.0).eq([target.clone()]).then_some(()));
}
