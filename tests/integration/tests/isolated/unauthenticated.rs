//! Tests the memory and time limits for unauthenticated connections.
//!
//! Many are opened at once, and a regular client must not be affected. The tests use a manual clock and a
//! counting allocator. The handshake messages are tested in `ottla_authentication`.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_allocations::watch;
use ottla_integration::broker::TestBroker;
use ottla_integration::{Client, http, wait_until};
use ottla_platform::clock::{ManualClock, TimeSource as _};
use serde_json::json;

const API_VERSIONS: i16 = 18;
const CLIENTS: usize = 1_000;
/// The memory limit per connection: a task, a TLS session and a receive buffer.
const BYTES_EACH_MAX: usize = 64 << 10;
/// `sasl.server.max.receive.size`
const MESSAGE_BYTES_MAX: u32 = 524_288;
/// How long a client may take to authenticate.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);

fn start_with_retries(clock: &Arc<ManualClock>) -> TestBroker {
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files/java.p12");
    assert!(Path::new(store).exists());
    let settings = [
        "listeners=CONTROL://127.0.0.1:0,SECRET://127.0.0.1:0,PASSWORD://127.0.0.1:0",
        "listener.security.protocol.map=CONTROL:PLAINTEXT,SECRET:SASL_SSL,PASSWORD:SASL_PLAINTEXT",
        "inter.broker.listener.name=CONTROL",
        &format!("ssl.keystore.location={store}"),
        "ssl.keystore.password=geheim",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
    ];
    let clock: Arc<ManualClock> = Arc::clone(clock);
    TestBroker::start(&settings.map(str::to_owned), Some(clock)).unwrap()
}

/// The bytes that an unauthenticated client sends before it stalls.
#[derive(Clone, Copy, Debug)]
enum PartialHandshake {
    Nothing,
    /// The first bytes of a TLS ClientHello that announces 512 bytes.
    TlsHello,
    /// A truncated SaslHandshake request.
    SaslRequest,
    /// The first part of a message of the maximum size.
    LargeMessage,
}

impl PartialHandshake {
    const ALL: [Self; 4] = [Self::Nothing, Self::TlsHello, Self::SaslRequest, Self::LargeMessage];

    fn listener(self) -> &'static str {
        if matches!(self, Self::TlsHello) { "SECRET" } else { "PASSWORD" }
    }

    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Nothing => Vec::new(),
            Self::TlsHello => vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3],
            Self::SaslRequest => vec![0, 0, 0, 90, 0, 17, 0, 1, 0, 0],
            Self::LargeMessage => [&MESSAGE_BYTES_MAX.to_be_bytes()[..], &[0; 1_000]].concat(),
        }
    }

    fn connect(self, broker: &TestBroker) -> TcpStream {
        let mut stream = TcpStream::connect(broker.address(self.listener())).unwrap();
        stream.write_all(&self.bytes()).unwrap();
        stream
    }
}

fn assert_served(client: &mut Client) {
    let response = client.call(API_VERSIONS, 0, &json!({}));
    assert_eq!(response["ErrorCode"], 0);
}

/// Whether the broker closes the connection within a short wait. A false result is no proof by itself.
fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
    match stream.read(&mut [0; 64]) {
        Ok(count) => count == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

/// Advances the clock until the broker has closed all connections. Each timeout started when the broker first
/// handled the connection, which may have been at any time so far.
fn advance_until_closed(clock: &ManualClock, streams: Vec<TcpStream>) {
    for mut stream in streams {
        while !is_closed(&mut stream) {
            clock.advance(Duration::from_secs(1));
            let elapsed = clock.now().mono.since_start();
            assert!(elapsed < AUTH_TIMEOUT * 100, "the connection is still open after {elapsed:?}");
        }
    }
}

#[test]
fn unauthenticated_clients_use_bounded_memory_and_block_no_others() {
    run_in_own_process!();
    let clock = Arc::new(ManualClock::default());
    let broker = start_with_retries(&clock);
    let mut control = Client::open(&broker.address("CONTROL"));
    assert_served(&mut control);
    let (mut streams, usage) = watch(|| {
        let handshakes = PartialHandshake::ALL.into_iter().cycle().take(CLIENTS);
        let streams: Vec<TcpStream> = handshakes
            .map(|handshake| {
                let stream = handshake.connect(&broker);
                assert_served(&mut control);
                stream
            })
            .collect();
        wait_until("all connections to be accepted", || {
            let text = http::get(&broker.http_address(), "/metrics");
            let open = http::metric_value(
                &text,
                "kafka_server_socket_server_metrics_connection_count{listener=\"all\"}",
            );
            (open? > CLIENTS as f64).then_some(())
        });
        streams
    });
    assert!(usage.grown < CLIENTS * BYTES_EACH_MAX, "memory grew by {} bytes", usage.grown);
    assert!(usage.largest < 1 << 20, "an allocation of {} bytes", usage.largest);
    clock.advance(AUTH_TIMEOUT - Duration::from_millis(1));
    assert_served(&mut control);
    assert!(!streams.iter_mut().take(8).any(is_closed), "connections stay open until the timeout");
    advance_until_closed(&clock, streams);
    assert_served(&mut control);
}

#[test]
fn trickling_bytes_does_not_extend_the_authentication_timeout() {
    run_in_own_process!();
    let clock = Arc::new(ManualClock::default());
    let broker = start_with_retries(&clock);
    let mut slow = PartialHandshake::SaslRequest.connect(&broker);
    // Waits until the connection is accepted, because its timeout starts then.
    let mut control = Client::open(&broker.address("CONTROL"));
    wait_until("the connection to be accepted", || {
        let text = http::get(&broker.http_address(), "/metrics");
        (http::metric_value(
            &text,
            "kafka_server_socket_server_metrics_connection_count{listener=\"all\"}",
        )? >= 2.0)
            .then_some(())
    });
    for _ in 1..AUTH_TIMEOUT.as_secs() {
        clock.advance(Duration::from_secs(1));
        slow.write_all(&[0]).unwrap();
        assert_served(&mut control);
    }
    assert!(!is_closed(&mut slow));
    advance_until_closed(&clock, vec![slow]);
}

/// The only delay is `connection.failed.authentication.delay.ms`, which hides timing information.
#[test]
fn a_message_that_is_too_large_ends_the_connection() {
    run_in_own_process!();
    let clock = Arc::new(ManualClock::default());
    let broker = start_with_retries(&clock);
    for size in [MESSAGE_BYTES_MAX + 1, i32::MAX as u32, u32::MAX] {
        let mut stream = TcpStream::connect(broker.address("PASSWORD")).unwrap();
        stream.write_all(&size.to_be_bytes()).unwrap();
        let began = clock.now().mono;
        while !is_closed(&mut stream) {
            clock.advance(Duration::from_millis(10));
        }
        let took = clock.now().mono.since(began);
        assert!(took < AUTH_TIMEOUT / 2, "the broker waited for a frame of {size} bytes: {took:?}");
    }
}
