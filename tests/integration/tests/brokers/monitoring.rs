//! Checks that brokers export every series that the dashboards and alert rules in `docker/monitoring` use.
//!
//! It also checks that a certificate's expiry is current. It does not run Prometheus.

use std::collections::BTreeSet;
use std::path::Path;

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::{Client, ClientOptions};
use ottla_differential::batch::Batch;
use ottla_harness::{TestCluster, TopicBuilder};
use ottla_integration::group::{self, Member};
use ottla_integration::http::{get, metric_value};
use ottla_integration::wait_until;
use ottla_mirroring_model::admin::{Request, Response, Settings, TAG};
use serde_json::json;

use crate::security::key_store_path;

/// The name prefixes of the series that a broker exports.
const PREFIXES: [&str; 3] = ["kafka_", "ottla_", "process_"];

fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let ours = words.filter(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)));
    ours.map(str::to_owned).collect()
}

/// Names of series that some broker has a value for.
fn exported_series(cluster: &TestCluster) -> BTreeSet<String> {
    let scrapes = cluster.running().into_iter().map(|node| {
        let scrape = get(cluster.http_address_of(node).unwrap(), "/metrics");
        let series = scrape.lines().filter(|line| !line.starts_with('#'));
        series.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned).collect()
    });
    scrapes.reduce(|all: BTreeSet<String>, one| all.union(&one).cloned().collect()).unwrap()
}

/// Produces a batch that is rejected because its timestamp is a day in the future.
fn produce_invalid_batch(cluster: &TestCluster) {
    let batch = Batch::new(1).with(|batch| batch.records[0].timestamp_delta = 90_000_000);
    let partition = json!({"Index": 0, "Records": batch.hex()});
    let body = json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": 10_000,
        "TopicData": [{"Name": "t", "PartitionData": [partition]}],
    });
    for node in cluster.running() {
        let _response = ottla_integration::assert_served(cluster.address_of(node), 0, 8, &body);
    }
}

async fn start_with_tls(key_store: &Path) -> TestCluster {
    TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0")
        .config("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL")
        .config("listener.name.ssl.ssl.keystore.type", "PEM")
        .config("listener.name.ssl.ssl.keystore.location", key_store.to_str().unwrap())
        .config("ottla.http.listener", "127.0.0.1:0")
        .start()
        .await
        .unwrap()
}

/// The series of a mirror with a topic that it copies, and one that the source has recreated.
async fn mirror_series() -> BTreeSet<String> {
    let source = TestCluster::builder().topic_with("kept", |topic| topic);
    let source = source.topic_with("recreated", |topic| topic).start().await.unwrap();
    source.produce("recreated", 0, &[(b"k", b"v")]).await.unwrap();
    let dir = tempfile::TempDir::new().unwrap();
    let file = format!("bootstrap.servers={}", source.address_of(1));
    std::fs::write(dir.path().join("old.properties"), file).unwrap();
    let cluster = TestCluster::builder()
        .config("ottla.mirror.config.dir", dir.path().to_str().unwrap())
        .config("ottla.mirror.sync.interval.ms", "200")
        .config("ottla.http.listener", "127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let create =
        Request::Create { mirror: "old".into(), settings: Settings::default(), dry_run: false };
    let request = DescribeClusterRequest::default()
        .with_unknown_tagged_field(TAG, serde_json::to_vec(&create).unwrap().into());
    let client = Client::connect(ClientOptions::to([cluster.address_of(1)])).await.unwrap();
    let response = client.send_any(|_| request.clone()).await.unwrap();
    let response: Response = serde_json::from_slice(&response.unknown_tagged_fields[&TAG]).unwrap();
    assert!(matches!(response, Response::Plan(_)), "{response:?}");
    let wait_for = |series: &str| {
        let scrape = || get(cluster.http_address_of(1).unwrap(), "/metrics");
        wait_until(series, || scrape().contains(series).then_some(()));
    };
    wait_for(r#"ottla_mirror_lag_records{mirror="old",topic="recreated",partition="0"} 0"#);
    let copying = exported_series(&cluster);

    let delete = json!({"TopicNames": ["recreated"], "TimeoutMs": 10_000});
    let _deleted = ottla_integration::assert_served(source.address_of(1), 20, 4, &delete);
    let topic = json!({
        "Name": "recreated", "NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
    });
    let create = json!({"Topics": [topic], "timeoutMs": 10_000, "validateOnly": false});
    let _created = ottla_integration::assert_served(source.address_of(1), 19, 4, &create);
    wait_for(
        r#"ottla_mirror_partition_failed{mirror="old",topic="recreated",partition="0",cause="#,
    );
    &copying | &exported_series(&cluster)
}

/// The series of a broker whose table has caught up.
async fn table_series() -> BTreeSet<String> {
    let store = tempfile::TempDir::new().unwrap();
    let cluster = TestCluster::builder()
        .config("ottla.iceberg.store", &format!("file://{}", store.path().display()))
        .config("ottla.http.listener", "127.0.0.1:0")
        .topic_with("t", |topic| topic.config("ottla.iceberg.mode", "raw"))
        .start()
        .await
        .unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let scrape = || get(cluster.http_address_of(1).unwrap(), "/metrics");
    wait_until("a row", || scrape().contains(r#"ottla_iceberg_rows{topic="t"} 1"#).then_some(()));
    exported_series(&cluster)
}

#[tokio::test]
async fn a_replaced_certificate_is_reported_without_a_tls_connection() {
    let dir = tempfile::TempDir::new().unwrap();
    let path = dir.path().join("broker.pem");
    std::fs::copy(key_store_path("plain.pem"), &path).unwrap();
    let cluster = start_with_tls(&path).await;
    let expiry = || {
        let scrape = get(cluster.http_address_of(1).unwrap(), "/metrics");
        metric_value(&scrape, "ottla_certificate_end_seconds{listener=\"SSL\"}").unwrap()
    };
    let before = expiry();
    std::fs::copy(key_store_path("neighbour.pem"), &path).unwrap();
    wait_until("the later expiry", || (expiry() > before).then_some(()));
}

#[tokio::test]
async fn every_series_in_dashboards_and_alerts_is_exported() {
    let store = tempfile::TempDir::new().unwrap();
    let small = |topic: TopicBuilder| {
        topic.config("remote.storage.enable", "true").config("internal.segment.bytes", "100")
    };
    let cluster = TestCluster::builder()
        .brokers(3)
        .disk()
        .config("remote.log.storage.system.enable", "true")
        .config("ottla.remote.store", &format!("file://{}", store.path().display()))
        .config("remote.log.manager.task.interval.ms", "100")
        .topic_with("tiered", small)
        .config("ottla.http.listener", "127.0.0.1:0")
        .topic_with("t", |topic| topic.replicas(3))
        .start()
        .await
        .unwrap();
    cluster.produce("t", 0, &[(b"k", b"v"), (b"k", b"w")]).await.unwrap();
    for _ in 0..3 {
        cluster.produce("tiered", 0, &[(b"k", b"v")]).await.unwrap();
    }
    produce_invalid_batch(&cluster);
    let coordinator = wait_until("a coordinator", || {
        let (_, address) = group::coordinator_of(cluster.address_of(1))?;
        let unknown_member = json!({"GenerationId": 1, "MemberId": "nobody"});
        let code = Member::open(&address).heartbeat(&unknown_member);
        (code == group::UNKNOWN_MEMBER_ID).then_some(address)
    });
    let [(mut member, joined), _] = group::two_members(&coordinator);
    assert_eq!(member.commit(&joined, 1), 0);

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docker/monitoring");
    let wanted: BTreeSet<String> = ["alerts.yaml", "cluster.json", "topics.json"]
        .into_iter()
        .flat_map(|file| names(&std::fs::read_to_string(folder.join(file)).unwrap()))
        .collect();
    assert!(wanted.len() > 30, "{wanted:?}");
    // The series of the process come from /proc, which macOS lacks.
    let has_proc = Path::new("/proc/self/stat").exists();
    let needs_proc = |name: &str| name.starts_with("process_") || name.contains("_linux_");
    let is_available = |name: &String| has_proc || !needs_proc(name);
    let wanted = BTreeSet::from_iter(wanted.into_iter().filter(is_available));
    let wanted = &wanted - &Box::pin(mirror_series()).await;
    let wanted = &wanted - &Box::pin(table_series()).await;
    let with_tls = start_with_tls(&key_store_path("plain.pem")).await;
    let missing = |wanted: &BTreeSet<String>| -> Vec<String> {
        let exported = &exported_series(&cluster) | &exported_series(&with_tls);
        wanted.difference(&exported).cloned().collect()
    };
    wait_until("every series", || missing(&wanted).is_empty().then_some(()));
}
