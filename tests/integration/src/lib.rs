//! Support code for the integration tests: a client that sends requests, written as JSON, to a running
//! broker.
//!
//! The client panics on a timeout or an unexpected disconnect. It never retries, and uses only the wire
//! protocol.

pub mod broker;
pub mod group;
pub mod http;
pub mod log_capture;
pub mod payload;
pub mod registry;
pub mod typed;

use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ottla_differential::connection::{Connection, Received, decode_response};
use ottla_harness::TestCluster;
use serde_json::Value;
use tokio::net::TcpSocket;

/// Longer than any correct response takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A loopback address for a listener that others must know in advance.
///
/// On Linux it stays bound without listening, so that no other socket gets its port before the broker does.
///
/// # Panics
/// There is no free port.
#[must_use]
pub fn free_address() -> String {
    static RESERVED: Mutex<Vec<TcpSocket>> = Mutex::new(Vec::new());
    let socket = TcpSocket::new_v4().expect("a socket");
    let any_port = (Ipv4Addr::LOCALHOST, 0).into();
    socket.set_reuseaddr(true).and_then(|()| socket.bind(any_port)).expect("a free port");
    let address = socket.local_addr().expect("a bound socket").to_string();
    if cfg!(target_os = "linux") {
        RESERVED.lock().expect("no panic under the lock").push(socket);
    }
    address
}

#[derive(Debug)]
pub struct Client {
    connection: Connection,
    address: String,
}

impl Client {
    /// Connects to `host:port`.
    ///
    /// # Panics
    /// The connection fails. All methods here panic if the test cannot continue.
    #[must_use]
    pub fn open(address: &str) -> Self {
        let connection = Connection::open(address).expect("the broker accepts connections");
        Self { connection, address: address.to_owned() }
    }

    /// Sends a request and returns its correlation id.
    pub fn send(&mut self, key: i16, version: i16, body: &Value) -> i32 {
        self.connection.send(key, version, body).expect("the request matches its schema")
    }

    /// Returns the next response frame, or the reason why there is none.
    pub fn receive_frame(&mut self) -> Received {
        self.connection.receive(TIMEOUT).expect("the frame length is valid")
    }

    /// Returns the response with this correlation id. Fetched [`payload`]s are checked.
    pub fn receive(&mut self, key: i16, version: i16, correlation: i32) -> Value {
        match self.receive_frame() {
            Received::Response(frame) => {
                let response = decode_response(key, version, correlation, &frame);
                let response = response.expect("the response matches its schema");
                payload::check_response(&self.address, key, &response);
                response
            }
            other => panic!("key {key} v{version}: {other:?}"),
        }
    }

    pub fn call(&mut self, key: i16, version: i16, body: &Value) -> Value {
        let correlation = self.send(key, version, body);
        self.receive(key, version, correlation)
    }
}

/// Longer than a cluster needs to converge, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends one request on a new connection and returns the response.
///
/// # Panics
/// There is no response.
#[must_use]
pub fn assert_served(address: &str, key: i16, version: i16, body: &Value) -> Value {
    Client::open(address).call(key, version, body)
}

/// Polls until the closure returns a value.
///
/// # Panics
/// On timeout.
pub fn wait_until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "timed out after {WAIT_TIMEOUT:?} waiting for {what}"
        );
        // Paces a poll of the cluster.
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Starts a node, and retries while a new controller still considers its previous process alive.
///
/// # Panics
/// All attempts fail.
pub async fn start_with_retries(cluster: &mut TestCluster, node: i32) {
    for _ in 1..10 {
        if cluster.start_node(node).await.is_ok() {
            return;
        }
    }
    if let Err(error) = cluster.start_node(node).await {
        panic!("node {node} does not start: {error}");
    }
}

/// Prints the brokers' logs if `OTTLA_LOG` is set.
pub fn init_logging() {
    let levels = std::env::var("OTTLA_LOG").unwrap_or_default();
    if !levels.is_empty() {
        let out = tracing_subscriber::fmt()
            .with_max_level(tracing_subscriber::filter::LevelFilter::DEBUG);
        let _set_before = out.with_test_writer().try_init();
    }
}
