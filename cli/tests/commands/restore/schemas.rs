//! Tests of backing up and restoring the schema registry.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use ottla_harness::blocking::TestCluster;
use ottla_harness::{ErrorCode, HarnessError};
use ottla_schema::wire::{self, Framed};
use ottla_schema::{Format, Schema, Strictness};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{await_leader, backdate, brokers, expect_failure, files, ok, stderr_of, wait_until};

fn rest(cluster: &TestCluster, request: &str, body: &str) -> Value {
    let address = cluster.schema_registry_url().unwrap().trim_start_matches("http://");
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    let headers = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn register(cluster: &TestCluster, subject: &str, primitive: &str) -> Value {
    let body = json!({"schema": format!("\"{primitive}\"")}).to_string();
    rest(cluster, &format!("POST /subjects/{subject}/versions"), &body)["id"].clone()
}

fn create_lost_cluster(store: &Path) {
    let builder = brokers(store).topic_with("orders", |topic| {
        topic
            .config("ottla.value.schema.validation", "payload")
            .config("remote.storage.enable", "true")
            .config("internal.segment.bytes", "300")
            .config("local.retention.bytes", "1")
            .config("file.delete.delay.ms", "0")
    });
    let cluster = builder.start_blocking().unwrap();
    assert_eq!(register(&cluster, "orders-value", "string"), 1);
    let value = wire::frame(1, Format::Avro, &[], b"\x0ahello");
    for _ in 0..10 {
        cluster.produce("orders", 0, &[(b"k", &value[..])]).unwrap();
    }
    let has = |dir: &Path, part: &str| {
        files(dir).iter().any(|path| path.to_string_lossy().contains(part))
    };
    wait_until("an upload", || {
        !has(cluster.data_dir().unwrap(), "orders-0/00000000000000000000.log")
    });
    wait_until("a backup of the registry", || has(store, "/schemas-"));
    // The shutdown has to back this one up.
    assert_eq!(register(&cluster, "late", "int"), 2);
    cluster.stop();
    backdate(store);
}

#[test]
fn a_restored_cluster_decodes_its_records_and_reuses_no_schema_id() {
    let store = TempDir::new().unwrap();
    create_lost_cluster(store.path());

    let second = brokers(store.path())
        .config("ottla.schema.registry.listener", "")
        .start_blocking()
        .unwrap();
    let plan = stderr_of(second.bootstrap(), "cluster restore --dry-run");
    assert!(plan.contains("with 2 schemas") && plan.contains("registry is off"), "{plan}");
    assert_eq!(ok(second.bootstrap(), "topic list --format tsv"), "");
    ok(second.bootstrap(), "cluster restore --yes");
    await_leader(second.bootstrap());
    second.stop();
    backdate(store.path());

    let third = brokers(store.path()).start_blocking().unwrap();
    ok(third.bootstrap(), "cluster restore --yes");
    await_leader(third.bootstrap());
    let value = third.records("orders").unwrap().remove(0).value.unwrap();
    let framed = Framed::parse(&value, None).unwrap();
    let found = rest(&third, &format!("GET /schemas/ids/{}", framed.id), "");
    let schema =
        Schema::parse(Format::Avro, found["schema"].as_str().unwrap(), &[], Strictness::Stored);
    let (message, payload) = framed.split(Format::Avro).unwrap();
    assert!(format!("{:?}", schema.unwrap().decode(&message, payload).unwrap()).contains("hello"));
    assert_eq!(register(&third, "new", "long"), 300_003, "the restores skip 100,000 and 200,000");
    assert_eq!(register(&third, ":.not-in-backup:new", "long"), 300_001);
    third.produce("orders", 0, &[(b"k", &value[..])]).unwrap();
    let refused = third.produce("orders", 0, &[(b"k", b"plain")]);
    assert!(matches!(refused, Err(HarnessError::Refused { code: ErrorCode::InvalidRecord, .. })));
    third.stop();

    let used = brokers(store.path()).start_blocking().unwrap();
    assert_eq!(register(&used, "other", "float"), 1);
    let refused = expect_failure(used.bootstrap(), "cluster restore --dry-run");
    assert!(refused.contains("already has other schemas"), "{refused}");
}

#[test]
fn ids_are_skipped_even_if_no_schema_was_backed_up() {
    let store = TempDir::new().unwrap();
    create_lost_cluster(store.path());
    for path in files(store.path()) {
        if path.to_string_lossy().contains("/schemas-") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let restored = brokers(store.path()).start_blocking().unwrap();
    ok(restored.bootstrap(), "cluster restore --yes");
    assert_eq!(register(&restored, "new", "long"), 100_001);
}

#[test]
fn a_second_restore_of_one_backup_skips_the_ids_of_the_first() {
    let store = TempDir::new().unwrap();
    create_lost_cluster(store.path());
    let original = files(store.path());
    for expected in [100_003, 200_003] {
        let restored = brokers(store.path()).start_blocking().unwrap();
        ok(restored.bootstrap(), "cluster restore --yes");
        assert_eq!(register(&restored, "new", "long"), expected);
        restored.stop();
        // As if it had been lost before its first backup.
        for path in files(store.path()).iter().filter(|path| !original.contains(path)) {
            if path.to_string_lossy().contains("/backup-") {
                std::fs::remove_file(path).unwrap();
            }
        }
        backdate(store.path());
    }
}
