//! Tests the migration from plaintext to TLS and SASL in two rolling restarts, as docs/security.md describes
//! it.
//!
//! Producers write throughout, and no record may be lost.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_authentication::{ClientSecurity, Stream};
use ottla_client::fetcher::{Event, FetchRange, FetchSettings, Fetcher, OutOfRange};
use ottla_client::handshake::{AsyncStream, Handshake, HandshakeFuture};
use ottla_client::offsets::Isolation;
use ottla_client::producer::{Producer, ProducerSettings, Target};
use ottla_client::records::Step;
use ottla_client::{Client, ClientOptions};
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_harness::TestCluster;
use ottla_integration::payload;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::NewRecord;
use ottla_security::cluster_secret;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;
use ottla_security::sasl::scram::ScramHash;
use tokio::net::TcpStream;

const PARTITIONS: i32 = 3;

/// Returns all acknowledged values when joined.
type WriterHandle = std::thread::JoinHandle<Vec<String>>;

fn key_store_path(name: &str) -> PathBuf {
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files");
    Path::new(files).join(name)
}

/// The TLS config and credentials of user ann for the secured listener.
#[derive(Debug)]
struct SecureLogin(ClientSecurity);

impl SecureLogin {
    fn new() -> Self {
        let (path, format, password) = (key_store_path("ca.pem"), KeyStoreFormat::Pem, None);
        let config = TlsConfig {
            key_store: None,
            key_password: None,
            trust_store: Some(KeyStoreConfig::File { path, format, password }),
            client_auth: ClientAuth::None,
            protocols: vec!["TLSv1.3".to_owned()],
            cipher_suites: Vec::new(),
            trusts_chain: false,
            mapping_rules: "DEFAULT".to_owned(),
        };
        let mechanism = Mechanism::Scram(ScramHash::Sha512);
        let (user, secret) = ("ann".to_owned(), "geheim".to_owned());
        let login = Login { mechanism, user, secret, is_delegated: false };
        let tls = TlsClient::new(&config, HostCheck::Strict).unwrap();
        Self(ClientSecurity { tls: Some(tls), login: Some(login.into()) })
    }
}

impl Handshake for SecureLogin {
    fn perform<'a>(&'a self, host: &'a str, stream: TcpStream) -> HandshakeFuture<'a> {
        Box::pin(async move {
            let stream = self.0.handshake(host, Stream::Tcp(stream)).await?;
            io::Result::Ok(Box::new(stream) as Box<dyn AsyncStream>)
        })
    }
}

/// Produces one record at a time until `stop` is set, and returns the acknowledged values.
async fn write(options: ClientOptions, stop: Arc<AtomicBool>) -> Vec<String> {
    let client = Client::connect(options).await.unwrap();
    let mut producer = Producer::open(client, ProducerSettings::default()).await.unwrap();
    producer.add_topic("orders", PARTITIONS);
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let partition = i32::try_from(written.len()).unwrap() % PARTITIONS;
        let value = payload::value("orders", partition, payload::SMALL);
        let record = NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(Timestamp(1)) };
        producer.push("orders", Target::Partition(partition), record).await.unwrap();
        producer.flush().await.unwrap();
        written.push(value);
    }
    producer.finish().await.1.unwrap();
    written
}

/// Runs the writer on a new thread.
fn spawn_writer(options: ClientOptions, stop: &Arc<AtomicBool>) -> WriterHandle {
    let stop = Arc::clone(stop);
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(write(options, stop))
    })
}

/// Counts how often each value occurs in the topic.
async fn read(options: ClientOptions, count: usize) -> BTreeMap<String, usize> {
    let client = Client::connect(options).await.unwrap();
    let settings = FetchSettings {
        isolation: Isolation::ReadUncommitted,
        max_bytes: 8 << 20,
        partition_max_bytes: 1 << 20,
        min_bytes: 1,
        max_wait: Duration::from_millis(500),
        on_out_of_range: OutOfRange::Fail,
    };
    let all = FetchRange { from: 0, until: None };
    let spans = (0..PARTITIONS).map(|index| (("orders".to_owned(), index), all)).collect();
    let mut fetcher = Fetcher::start(client, settings, spans);
    let (mut found, mut seen) = (BTreeMap::new(), 0);
    while seen < count {
        let next = tokio::time::timeout(Duration::from_secs(30), fetcher.next()).await;
        let next = next.unwrap_or_else(|_| panic!("{seen} of {count} records are there"));
        if let Event::Records(chunk) = next.unwrap().unwrap() {
            chunk
                .visit(|record| {
                    payload::check(record.topic, record.partition, record.value.unwrap());
                    let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                    *found.entry(value).or_default() += 1;
                    seen += 1;
                    Step::Next
                })
                .unwrap();
        }
    }
    found
}

/// Restarts one broker after the other with these settings.
async fn rolling_restart(
    cluster: &mut TestCluster,
    settings: &[(&str, &str)],
    listeners: fn(&str) -> String,
) {
    for node in 1..=3 {
        cluster.stop_node(node);
        let before = cluster.config_of(node, "listeners").unwrap();
        cluster.configure(node, "listeners", &listeners(&before));
        for (key, value) in settings {
            cluster.configure(node, key, value);
        }
        cluster.start_node(node).await.unwrap();
    }
}

#[tokio::test]
async fn a_cluster_moves_to_tls_and_passwords_while_clients_write() {
    let mut cluster = TestCluster::builder()
        .brokers(3)
        // The records are dated 1970: retention would delete them in a slow run.
        .topic_with("orders", |topic| {
            topic.partitions(PARTITIONS).replicas(3).config("retention.ms", "-1")
        })
        .start()
        .await
        .unwrap();
    let (plain_stop, stop) = (Arc::new(AtomicBool::default()), Arc::new(AtomicBool::default()));
    let plain = ClientOptions::to(cluster.bootstrap().split(','));
    let plain = spawn_writer(plain, &plain_stop);

    // First restart: accept both plaintext and secured connections, from clients and brokers.
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, cluster_secret::format_line([1; 4], &[7; 32])).unwrap();
    let (key, trust) = (key_store_path("java.p12"), key_store_path("trust.jks"));
    let both = [
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:SSL"),
        ("ssl.keystore.location", key.to_str().unwrap()),
        ("ssl.keystore.password", "geheim"),
        ("ssl.truststore.location", trust.to_str().unwrap()),
        ("ssl.truststore.password", "geheim"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        (
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config",
            "x.ScramLoginModule required user_ann=\"geheim\";",
        ),
        ("ottla.cluster.secret.file", secret.to_str().unwrap()),
        ("ottla.cluster.secret.required", "false"),
    ];
    rolling_restart(&mut cluster, &both, |before| format!("{before},SASL_SSL://127.0.0.1:0")).await;

    // Clients switch to the secured listener one by one.
    let secured = (1..=3).map(|node| cluster.listener_of(node, "SASL_SSL").unwrap().to_owned());
    let mut options = ClientOptions::to(secured);
    options.handshake = Some(Arc::new(SecureLogin::new()));
    let secured = spawn_writer(options.clone(), &stop);
    plain_stop.store(true, Ordering::Relaxed);
    let mut written = plain.join().unwrap();

    // Second restart: accept only secured connections.
    let only =
        [("security.inter.broker.protocol", "SASL_SSL"), ("ottla.cluster.secret.required", "true")];
    let without_plain = |before: &str| {
        let kept = before.split(',').filter(|listener| !listener.starts_with("PLAINTEXT:"));
        kept.collect::<Vec<_>>().join(",")
    };
    rolling_restart(&mut cluster, &only, without_plain).await;
    stop.store(true, Ordering::Relaxed);
    written.extend(secured.join().unwrap());
    assert!(cluster.listener_of(1, "PLAINTEXT").is_none());

    let found = read(options, written.len()).await;
    let wrong: Vec<_> = written.iter().filter(|value| found.get(*value) != Some(&1)).collect();
    assert!(wrong.is_empty(), "lost or duplicated, of {}: {wrong:?}", written.len());
}
