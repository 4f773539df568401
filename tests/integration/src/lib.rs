//! A client of the tests: one request at a time as JSON, over the wire of a running broker.
//!
//! Owns: the patience of a wait, and what an unexpected end looks like. Never: retries, or a back door
//! into the broker.

pub mod broker;
pub mod group;
pub mod http;
pub mod logbook;
pub mod payload;
pub mod typed;

use std::time::{Duration, Instant};

use ottla_differential::connection::{Connection, Reply, open_response};
use ottla_harness::TestCluster;
use serde_json::Value;

/// Longer than any sound answer takes, however busy the machine is.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub struct Client {
    connection: Connection,
    address: String,
}

impl Client {
    /// Connects to `host:port`.
    ///
    /// # Panics
    /// When nobody listens there, as every method here does where a test cannot go on.
    #[must_use]
    pub fn open(address: &str) -> Self {
        let connection = Connection::open(address).expect("the broker accepts");
        Self { connection, address: address.to_owned() }
    }

    /// Sends a request and gives its correlation id.
    pub fn send(&mut self, key: i16, version: i16, body: &Value) -> i32 {
        self.connection.send(key, version, body).expect("a body of the schema")
    }

    /// The next answer, or how it did not come.
    pub fn reply(&mut self) -> Reply {
        self.connection.receive(PATIENCE).expect("a frame of a sound length")
    }

    /// The answer to the request with this correlation id. Fetched [`payload`]s are checked.
    pub fn receive(&mut self, key: i16, version: i16, correlation: i32) -> Value {
        match self.reply() {
            Reply::Answer(frame) => {
                let response = open_response(key, version, correlation, &frame);
                let response = response.expect("an answer of the schema");
                payload::check_response(&self.address, key, &response);
                response
            }
            other => panic!("key {key} v{version}: {other:?}"),
        }
    }

    pub fn ask(&mut self, key: i16, version: i16, body: &Value) -> Value {
        let correlation = self.send(key, version, body);
        self.receive(key, version, correlation)
    }
}

/// Longer than a cluster needs to come to rest, however busy the machine is.
const REST: Duration = Duration::from_secs(60);

/// One request on a connection of its own.
///
/// # Panics
/// Without an answer.
#[must_use]
pub fn ask(address: &str, key: i16, version: i16, body: &Value) -> Value {
    Client::open(address).ask(key, version, body)
}

/// Asks until the answer is as wanted.
///
/// # Panics
/// It never is.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(began.elapsed() < REST, "{what}: not within {REST:?}");
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Starts a node, once a new controller believes that its former process is gone.
///
/// # Panics
/// It never does.
pub async fn start(cluster: &mut TestCluster, node: i32) {
    for _ in 0..10 {
        if cluster.start_node(node).await.is_ok() {
            return;
        }
    }
    panic!("node {node} does not start");
}

/// Shows what brokers log, where `OTTLA_LOG` is set.
pub fn logged() {
    let levels = std::env::var("OTTLA_LOG").unwrap_or_default();
    if !levels.is_empty() {
        let out = tracing_subscriber::fmt()
            .with_max_level(tracing_subscriber::filter::LevelFilter::DEBUG);
        let _set_before = out.with_test_writer().try_init();
    }
}
