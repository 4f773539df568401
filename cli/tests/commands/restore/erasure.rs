//! Erases a marker in each way that the manual describes, and searches all files of the brokers for it.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use super::{await_uploads_of, brokers, files, ok, run, wait_until};

const MARKER: &str = "the-private-value";

fn holders(dir: &Path) -> Vec<PathBuf> {
    let has_marker = |bytes: Vec<u8>| {
        bytes.split(|byte| *byte == 0).any(|part| String::from_utf8_lossy(part).contains(MARKER))
    };
    files(dir).into_iter().filter(|path| fs::read(path).is_ok_and(has_marker)).collect()
}

fn start(builder: Builder) -> TestCluster {
    let builder = builder.config("log.segment.delete.delay.ms", "0");
    builder.config("log.cleaner.backoff.ms", "100").start_blocking().unwrap()
}

/// Writes the marker until every write-ahead log has it too. Other file systems than ext4 and XFS have none.
fn write_marker(cluster: &TestCluster, topic: &str) {
    let data = cluster.data_dir().unwrap();
    let wals = |all: Vec<PathBuf>| all.iter().filter(|path| path.ends_with("ottla-wal")).count();
    wait_until("the marker in the write-ahead logs", || {
        cluster.produce(topic, 0, &[(b"ann", MARKER.as_bytes())]).unwrap();
        wals(holders(data)) == wals(files(data))
    });
    assert!(!holders(data).is_empty());
}

fn write_tombstone(cluster: &TestCluster, topic: &str) {
    let command = format!("produce {topic} --key ann --null NULL");
    assert!(run(cluster.bootstrap(), &command, "NULL\n").status.success());
}

#[test]
fn no_replica_has_an_erased_value_once_topic_compact_returns() {
    let store = TempDir::new().unwrap();
    let cluster = start(brokers(store.path()).brokers(3));
    ok(
        cluster.bootstrap(),
        "topic create users --replication-factor 3 --config cleanup.policy=compact",
    );
    write_marker(&cluster, "users");
    write_tombstone(&cluster, "users");
    ok(cluster.bootstrap(), "topic set users delete.retention.ms=0");
    ok(cluster.bootstrap(), "topic compact users");
    assert_eq!(holders(cluster.data_dir().unwrap()), [] as [PathBuf; 0]);
}

#[test]
fn deletion_trimming_retention_and_the_cleaner_leave_no_copy() {
    let store = TempDir::new().unwrap();
    // It also shortens the time between the write-ahead log's checkpoints.
    let cluster =
        start(brokers(store.path()).config("log.flush.offset.checkpoint.interval.ms", "2000"));
    let compacted = "--config cleanup.policy=compact";
    for (topic, options, erase) in [
        ("deleted", "", "topic delete deleted --yes"),
        ("trimmed", "", "topic trim trimmed --before end --yes"),
        ("expired", "", "topic set expired retention.ms=1"),
        ("cleaned", compacted, "topic set cleaned max.compaction.lag.ms=1"),
    ] {
        ok(cluster.bootstrap(), format!("topic create {topic} {options}").trim_end());
        write_marker(&cluster, topic);
        if options == compacted {
            write_tombstone(&cluster, topic);
        }
        ok(cluster.bootstrap(), erase);
    }
    wait_until("the erasure", || {
        // As in Kafka, only a later record closes the segment that the cleaner needs.
        cluster.produce("cleaned", 0, &[(b"bob", b"other")]).unwrap();
        holders(cluster.data_dir().unwrap()).is_empty()
    });
}

#[test]
fn trimmed_records_leave_the_object_store_and_its_cache() {
    let store = TempDir::new().unwrap();
    let builder = brokers(store.path()).config("log.flush.offset.checkpoint.interval.ms", "1000");
    let cluster = start(builder.topic_with("orders", |topic| {
        let topic = topic.config("remote.storage.enable", "true");
        topic.config("internal.segment.bytes", "3000").config("local.retention.bytes", "1")
    }));
    let data = cluster.data_dir().unwrap();
    write_marker(&cluster, "orders");
    for _ in 0..3 {
        cluster.produce("orders", 0, &[(b"bob", &[b'x'; 2_000])]).unwrap();
    }
    await_uploads_of(data, 1);
    wait_until("the local copies to go", || holders(data).is_empty());
    assert!(ok(cluster.bootstrap(), "consume orders -e").contains(MARKER));
    assert!(!holders(data).is_empty(), "the cache has it");
    ok(cluster.bootstrap(), "topic trim orders --before end --yes");
    wait_until("the erasure", || holders(data).is_empty() && holders(store.path()).is_empty());
}
