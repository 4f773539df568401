//! Tests of an Iceberg table's status in `topic describe` and `cluster health`.

use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client::{Client, ClientOptions, admin};
use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use serde_json::Value;
use tempfile::TempDir;

/// The exit code, and stdout followed by stderr.
fn run(bootstrap: &str, line: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    let line = format!("{line} -b {bootstrap} --timeout 60s");
    let output = command.args(line.split(' ')).env_clear().output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// Repeats a command until it has the exit code, and its output has the part.
#[track_caller]
pub(crate) fn wait_for(bootstrap: &str, line: &str, code: i32, part: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        let (found, text) = run(bootstrap, line);
        if found == code && text.contains(part) {
            return text;
        }
        assert!(Instant::now() < deadline, "{line}: exit code {found}\n{text}");
        // Paces a poll of another process.
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn table(bootstrap: &str, topic: &str) -> Value {
    let (_, text) = run(bootstrap, &format!("topic describe {topic} --format json"));
    let document = serde_json::Deserializer::from_str(&text).into_iter::<Value>().next();
    document.unwrap().unwrap()["items"][0]["iceberg"].take()
}

/// A broker whose topic `orders` has a table with one good and one bad record.
fn start(builder: Builder) -> (TempDir, TestCluster) {
    let store = tempfile::tempdir().unwrap();
    let cluster = builder
        .config("ottla.iceberg.store", &format!("file://{}", store.path().display()))
        .config("ottla.iceberg.catalog.listener", "127.0.0.1:0")
        .topic("orders", 1)
        .topic("plain", 1)
        .start_blocking()
        .unwrap();
    cluster.produce("orders", 0, &[(b"k", b"{}"), (b"k", b"{!")]).unwrap();
    let at = cluster.listener_of(1, "PLAINTEXT").unwrap();
    wait_for(at, "topic set orders ottla.iceberg.mode=json ottla.iceberg.lag.ms=500", 0, "");
    wait_for(at, "cluster health", 0, "note: Iceberg table of orders: rows with _kafka_error: 1");
    (store, cluster)
}

#[test]
fn describe_shows_a_table_and_a_failing_one_makes_the_cluster_unhealthy() {
    let (_store, cluster) = start(TestCluster::builder());
    let at = cluster.bootstrap();
    let text = wait_for(at, "topic describe orders", 0, "orders  json  current");
    let orders = table(at, "orders");
    assert_eq!(orders["contents"]["rows"], 2);
    assert_eq!(orders["queries"].as_array().unwrap().len(), 5);
    assert!(text.contains(orders["queries"][0]["text"].as_str().unwrap()), "{text}");
    assert_eq!(table(at, "plain"), Value::Null);
    assert!(!wait_for(at, "topic describe plain", 0, "plain").contains("Iceberg"));

    let location = orders["contents"]["location"].as_str().unwrap();
    let data = format!("{}/data", location.strip_prefix("file://").unwrap());
    std::fs::rename(&data, format!("{data}.moved")).unwrap();
    std::fs::write(&data, "not a directory").unwrap();
    cluster.produce("orders", 0, &[(b"k", b"{}")]).unwrap();
    wait_for(at, "topic describe orders --section iceberg", 0, "Iceberg problems of orders");
    wait_for(at, "cluster health --format json", 3, "table_failing");
}

#[test]
fn the_status_needs_describe_on_the_cluster_and_on_the_topic() {
    let login =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="a";"#;
    let builder = TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config("listener.name.sasl_plaintext.plain.sasl.jaas.config", login)
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true")
        .config("super.users", "User:admin");
    let (_store, cluster) = start(builder);
    let [at, sasl] =
        ["PLAINTEXT", "SASL_PLAINTEXT"].map(|name| cluster.listener_of(1, name).unwrap());
    let root = format!(
        "{sasl} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN \
         -X sasl.username=admin -X sasl.password=a"
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime.block_on(Client::connect(ClientOptions::to([at]))).unwrap();
    let is_listed = |topic| {
        let body = runtime.block_on(admin::table_status(&client, topic)).unwrap().unwrap();
        String::from_utf8_lossy(&body).contains("orders")
    };
    // The first ACL of a resource shuts out everyone else.
    wait_for(&root, "acl grant ann describe cluster", 0, "");
    wait_for(at, "topic describe orders", 0, "status needs the Describe permission");
    assert_eq!(table(at, "orders")["state"], "unknown");

    wait_for(&root, "acl grant ANONYMOUS describe cluster", 0, "");
    wait_for(at, "topic describe orders", 0, "current");
    assert_eq!([None, Some("orders"), Some("plain")].map(is_listed), [true, true, false]);
    wait_for(&root, "acl grant ann read orders", 0, "");
    wait_for(at, "topic describe orders", 1, "");
    assert_eq!([None, Some("orders")].map(is_listed), [false, false]);
    assert!(!run(at, "cluster health").1.contains("orders"));
}

#[test]
fn records_that_reuse_offsets_after_a_restore_of_the_disks_reach_the_table() {
    let (disks, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [data, backup] = ["data", "backup"].map(|name| disks.path().join(name));
    // The table is off during the writes, so it does not see the restored log while that is shorter.
    let write = |builder: Builder, value: &[u8], records: usize, rows: usize| {
        let address = format!("file://{}", store.path().display());
        let cluster = builder.config("ottla.iceberg.store", &address).start_blocking().unwrap();
        cluster.produce("orders", 0, &vec![(&b"k"[..], value); records]).unwrap();
        let at = cluster.bootstrap();
        wait_for(at, "topic set orders ottla.iceberg.mode=raw ottla.iceberg.lag.ms=500", 0, "");
        wait_for(at, "topic describe orders --format json", 0, &format!("\"rows\": {rows},"));
        let contents = table(at, "orders")["contents"].take();
        wait_for(at, "topic set orders ottla.iceberg.mode=off", 0, "");
        contents
    };
    write(TestCluster::builder().data_dir(&data).topic("orders", 1), b"kept", 2, 2);
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    write(TestCluster::builder().data_dir(&data), b"lost", 3, 5);
    let contents = write(TestCluster::builder().data_dir(&backup), b"new", 5, 10);
    let gap = &contents["gaps"][0];
    assert!(gap["cause"] == "truncated" && gap["from"] == 2 && gap["to"] == 5, "{contents}");
}
