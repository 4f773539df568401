//! Tests of `ottla doctor --bundle`. The system's `tar` unpacks the archives.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use ottla_client::{Client, ClientOptions, text};
use ottla_harness::blocking::TestCluster;
use serde_json::Value;

/// Every secret and every part of a record contains this.
const MARKER: &str = "zzmarkerzz";

fn ottla(dir: &Path, line: &str, input: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).env_clear().current_dir(dir);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// The text of each file in `b.tar.gz`.
fn unpack(dir: &Path) -> BTreeMap<String, String> {
    let tar = |option| {
        let output =
            Command::new("tar").args([option, "b.tar.gz"]).current_dir(dir).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    tar("-xzf");
    let read = |path: &str| {
        let name = path.strip_prefix("ottla-bundle/").unwrap().to_owned();
        (name, std::fs::read_to_string(dir.join(path)).unwrap())
    };
    tar("-tzf").lines().map(read).collect()
}

/// Commits an offset of the group `-app`, whose name looks like an option, with the marker as its metadata.
#[tokio::main(flavor = "current_thread")]
async fn commit_with_metadata(address: &str) {
    let client = Client::connect(ClientOptions::to([address])).await.unwrap();
    let partition =
        OffsetCommitRequestPartition::default().with_committed_metadata(Some(text(MARKER)));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text("orders")))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("-app")))
        .with_topics(vec![topic]);
    let node = client.coordinator(ottla_client::CoordinatorKey::Group("-app")).await.unwrap();
    let response = client.send_to(node, |_| request.clone()).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

#[test]
fn a_bundle_has_the_clusters_state_but_no_secret_and_no_record() {
    let dir = tempfile::tempdir().unwrap();
    let jaas = format!("x.PlainLoginModule required user_ann=\"{MARKER}\";");
    let cluster = TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .config("ottla.http.listener", "127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config("listener.name.sasl_plaintext.plain.sasl.jaas.config", &jaas)
        .config("ssl.key.password", MARKER)
        .config("sasl.oauthbearer.token.endpoint.url", &format!("http://a:{MARKER}@127.0.0.1:1/"))
        .topic("orders", 1)
        .start_blocking()
        .unwrap();
    let login = format!(
        "-b {} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=ann \
         -X sasl.password={MARKER} -X sasl.oauthbearer.extensions=key={MARKER}",
        cluster.listener_of(1, "SASL_PLAINTEXT").unwrap()
    );
    let run = |line: &str, input: &str| {
        let (code, printed) = ottla(dir.path(), &format!("{line} {login}"), input);
        assert_eq!(code, Some(0), "{line}: {printed}");
        printed
    };
    run(&format!("produce orders -k : -H {MARKER}={MARKER}"), &format!("{MARKER}:{MARKER}\n"));
    run("user set bob", MARKER);
    run(&format!("config set --broker default plugin.token={MARKER}"), "");
    assert!(run("consume orders -g readers -o start -n 1", "").contains(MARKER));
    commit_with_metadata(cluster.listener_of(1, "PLAINTEXT").unwrap());
    let describe = format!("group describe {login} --format json -- -app");
    assert!(ottla(dir.path(), &describe, "").1.contains(MARKER));

    let http = cluster.http_address().unwrap().trim_start_matches("http://");
    let printed = run(&format!("doctor --bundle b.tar.gz --metrics-url http://{http}"), "");
    assert!(printed.contains("wrote b.tar.gz") && !printed.contains(MARKER), "{printed}");
    assert_eq!(dir.path().join("b.tar.gz").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let files = unpack(dir.path());
    for (name, part) in [
        ("manifest.json", env!("CARGO_PKG_VERSION")),
        ("doctor.json", "clients can work"),
        ("cluster.json", cluster.cluster_id()),
        ("brokers.json", env!("CARGO_PKG_VERSION")),
        ("health.json", "\"healthy\""),
        ("configs/broker-1.json", "ssl.key.password"),
        ("metrics/url-1.txt", "topic=\"orders\""),
        ("topics.json", "orders"),
        ("partitions.json", "in_sync"),
        ("groups.json", "readers"),
        ("group-details.json", "\"-app\""),
    ] {
        assert!(files[name].contains(part), "{name}: {}", files[name]);
    }
    let encoded = BASE64.encode(&MARKER[..9]);
    for (name, contents) in &files {
        assert!(!contents.contains(MARKER) && !contents.contains(&encoded), "{name}: {contents}");
    }
}

#[test]
fn a_bundle_says_what_it_lacks_while_brokers_are_down() {
    let mut cluster =
        TestCluster::builder().brokers(3).topic("orders", 3).start_blocking().unwrap();
    let line = format!("doctor --bundle b.tar.gz --timeout 5s -b {}", cluster.bootstrap());
    // First one broker is down, then the majority of the controllers, then all.
    for (node, included, missing) in [
        (3, "configs/broker-1.json", "configs/broker-3.json"),
        (2, "configs/broker-1.json", "configs/broker-2.json"),
        (1, "doctor.json", "cluster.json"),
    ] {
        cluster.kill(node);
        let dir = tempfile::tempdir().unwrap();
        let (code, printed) = ottla(dir.path(), &line, "");
        assert_eq!(code, Some(3), "{printed}");
        assert!(
            printed
                .lines()
                .any(|line| line.starts_with("warning: missing ") && line.contains(missing)),
            "{printed}"
        );
        let files = unpack(dir.path());
        assert!(files.contains_key(included) && !files.contains_key(missing), "{:?}", files.keys());
        if node > 1 {
            assert!(files["partitions.json"].contains("orders"), "{printed}");
            assert!(files.contains_key("group-details.json"), "{printed}");
        }
        let manifest: Value = serde_json::from_str(&files["manifest.json"]).unwrap();
        let entry = manifest["files"].as_array().unwrap().iter().find(|one| one["name"] == missing);
        assert!(entry.is_some_and(|one| one["problems"][0].is_string()), "{manifest}");
    }
}

#[test]
fn a_bundle_never_replaces_a_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("server.properties"), "kept").unwrap();
    let (code, printed) = ottla(dir.path(), "doctor -b 127.0.0.1:1 --bundle server.properties", "");
    assert!(code == Some(2) && printed.contains("exists already"), "{printed}");
    assert_eq!(std::fs::read_to_string(dir.path().join("server.properties")).unwrap(), "kept");
    let (code, printed) = ottla(dir.path(), "doctor -b 127.0.0.1:1 --bundle no/b.tar.gz", "");
    assert!(code == Some(1) && !printed.contains("wrote"), "{printed}");
}
