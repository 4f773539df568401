//! Tests of client files and of the cache of clients, on a mock network.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::{fs, io};

use bytes::BytesMut;
use futures_util::FutureExt as _;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, MetadataResponse};
use kafka_protocol::protocol::{Encodable as _, Message as _};
use ottla_platform::clock::ManualClock;
use ottla_platform::host::{NetworkFuture, SimulatedListener, SimulatedNetwork};
use ottla_platform::stream::ByteStream;

use super::*;

/// `up:1` responds to a new client, `silent:1` drops packets, and all others refuse connections.
#[derive(Debug, Default)]
struct MockNetwork {
    dialed: Mutex<Vec<String>>,
}

impl SimulatedNetwork for MockNetwork {
    fn bind(&self, _: SocketAddr) -> NetworkFuture<'_, Box<dyn SimulatedListener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn dial<'a>(&'a self, to: &'a str) -> NetworkFuture<'a, Box<dyn ByteStream>> {
        self.dialed.lock().push(to.to_owned());
        Box::pin(async move {
            match to {
                "up:1" => {
                    let responses = io::Cursor::new(first_responses());
                    Ok(Box::new(tokio::io::join(responses, tokio::io::sink()))
                        as Box<dyn ByteStream>)
                }
                "silent:1" => std::future::pending().await,
                _ => Err(io::ErrorKind::ConnectionRefused.into()),
            }
        })
    }
}

fn first_responses() -> Vec<u8> {
    let (mut versions, mut metadata) = (BytesMut::new(), BytesMut::new());
    ApiVersionsResponse::default()
        .with_api_keys(vec![ApiVersion::default().with_api_key(3).with_max_version(4)])
        .encode(&mut versions, ApiVersionsResponse::VERSIONS.max)
        .unwrap();
    MetadataResponse::default().encode(&mut metadata, 4).unwrap();
    let frame =
        |id: u8, body: &[u8]| [&[0, 0, 0, body.len() as u8 + 4, 0, 0, 0, id], body].concat();
    [frame(1, &versions), frame(2, &metadata)].concat()
}

struct Fixture {
    dir: tempfile::TempDir,
    clock: Arc<ManualClock>,
    network: Arc<MockNetwork>,
    sources: Sources,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (clock, network) = (Arc::<ManualClock>::default(), Arc::<MockNetwork>::default());
        let sources = Sources {
            me: NodeId(7),
            dir: Some(dir.path().to_owned()),
            clock: clock.clone(),
            host: Host::Simulated(network.clone()),
            by_mirror: Mutex::default(),
        };
        Self { dir, clock, network, sources }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).unwrap();
    }

    /// The client of the mirror `a`, once its file is due to be read again.
    async fn reload(&self) -> Outcome {
        self.clock.advance(CHECK_INTERVAL);
        self.sources.client("a", None).await
    }
}

#[tokio::test]
async fn a_client_is_replaced_only_when_its_files_change() {
    let fixture = Fixture::new();
    fixture.write("data", "\u{feff}metadata.broker.list=up:1\r\nssl.ca.location=ca.pem\r\n");
    fixture.write("ca.pem", "old");
    symlink("data", fixture.dir.path().join("a.properties")).unwrap();
    let first = fixture.reload().await.unwrap();
    assert_eq!(first.options().client_id, "ottla-mirror-a");
    assert!(Arc::ptr_eq(&first, &fixture.reload().await.unwrap()));

    fixture.write("ca.pem", "renewed");
    assert!(Arc::ptr_eq(&first, &fixture.sources.client("a", None).await.unwrap()), "not yet due");
    assert!(!Arc::ptr_eq(&first, &fixture.reload().await.unwrap()));

    fixture.write("data", "bootstrap.servers=up:1\nclient.id=other");
    let last = fixture.reload().await.unwrap();
    assert_eq!(last.options().client_id, "other");
    fixture.sources.retain(|_| false);
    assert_eq!(Arc::strong_count(&last), 1);
}

#[tokio::test]
async fn a_client_that_has_reached_another_cluster_is_replaced() {
    let fixture = Fixture::new();
    fixture.write("a.properties", "bootstrap.servers=up:1");
    let first = fixture.reload().await.unwrap();
    fixture.clock.advance(CHECK_INTERVAL);
    assert!(!Arc::ptr_eq(&first, &fixture.sources.client("a", Some("source")).await.unwrap()));
}

#[tokio::test]
async fn callers_share_attempts_and_a_silent_source_delays_no_other() {
    let fixture = Fixture::new();
    let sources = &fixture.sources;
    for name in ["silent", "down", "up"] {
        fixture.write(&format!("{name}.properties"), &format!("bootstrap.servers={name}:1"));
        assert!(sources.client(name, None).now_or_never().is_none());
    }
    let (first, second) = tokio::join!(sources.client("down", None), sources.client("down", None));
    assert_eq!(first.unwrap_err(), second.unwrap_err());
    sources.client("up", None).await.unwrap();
    assert!(sources.client("silent", None).now_or_never().is_none());
    assert_eq!(*fixture.network.dialed.lock(), ["silent:1", "down:1", "up:1"]);
}

#[tokio::test]
async fn a_missing_file_is_explained_and_names_stay_in_the_directory() {
    let mut fixture = Fixture::new();
    for name in ["", "..", "../a", "/a", "a/b", "a\0", &"a".repeat(201)] {
        let problem = fixture.sources.client(name, None).await.unwrap_err();
        assert_eq!(problem.cause, "the mirror's name is invalid");
    }
    let fix = fixture.reload().await.unwrap_err().fix;
    assert!(fix.contains("node 7") && fix.contains("/a.properties with the line"), "{fix}");
    fixture.sources.dir = None;
    assert!(fixture.reload().await.unwrap_err().fix.contains("set ottla.mirror.config.dir=DIR"));
}

#[tokio::test]
async fn a_malformed_file_reveals_no_secret() {
    let fixture = Fixture::new();
    let start = "bootstrap.servers=down:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
    for (lines, expected) in [
        ("sasl.username=ann\nsasl.password=geheim", "refuses connections"),
        ("geheim", "line 4 has no effect"),
        ("sasl.pasword=geheim", "did you mean sasl.password?"),
        ("sasl.password=\\ugeheim", "line 4 is not"),
        ("client.id=a # geheim", "no comment"),
        ("bootstrap.servers=up:1 sasl.password=geheim", "several settings"),
        ("bootstrap.servers=ann:geheim@up:1", "malformed"),
        ("security.protocol=SSL\\\npassword=geheim", "several settings"),
        ("ssl.ca.location=a\\\nssl.key.password: geheim", "several settings"),
        ("ssl.key.location=-----BEGIN PRIVATE KEY-----geheim", "malformed"),
        ("sasl.jaas.config=x.Module required password=\"geheim", "quote is not closed"),
    ] {
        fixture.write("a.properties", &format!("{start}\n{lines}"));
        let problem = fixture.reload().await.unwrap_err();
        assert!(problem.cause.contains(expected), "{lines}: {problem:?}");
        let shown = format!("{problem:?} {:?}", fixture.sources).to_lowercase();
        assert!(!shown.contains("geheim"), "{shown}");
    }
}
