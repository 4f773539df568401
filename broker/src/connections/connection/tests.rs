//! Tests of one connection over real sockets, with a manual clock.
//!
//! They cover response order, buffer limits and timeouts, not the meaning of requests.

mod pools;
mod writes;

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::SupportedFeatureKey;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiVersionsResponse, FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_config::loader::{self, Sources};
use ottla_protocol::frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use super::*;
use crate::net::response::{ResponseFrame, StoredRecords};
use crate::platform::clock::ManualClock;
use crate::platform::host::Host;
use crate::platform::memory::Purpose;
use crate::{Broker, BrokerOptions, Storage};

const API_VERSIONS: i16 = 18;
const IDLE_MS: u64 = 600_000;
/// Small, so that the sockets buffer little data.
const SOCKET_BUFFER: u32 = 16 * 1024;

struct Fixture {
    broker: Broker,
    clock: Arc<ManualClock>,
    client: TcpStream,
    connection: Box<Connection>,
}

impl Fixture {
    async fn new() -> Self {
        let clock = Arc::new(ManualClock::default());
        let settings = ["listeners=PLAINTEXT://127.0.0.1:0", "ottla.http.listener="];
        let settings = settings.map(str::to_owned).to_vec();
        let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
        let broker = Broker::start(BrokerOptions {
            config,
            storage: Storage::Memory,
            seed: Some(1),
            clock: Some(clock.clone()),
            host: Host::System,
            log_filter: None,
        });
        let broker = broker.await.unwrap();

        let listener = TcpSocket::new_v4().unwrap();
        listener.set_send_buffer_size(SOCKET_BUFFER).unwrap();
        listener.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = listener.listen(1).unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(SOCKET_BUFFER).unwrap();
        let client = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, peer) = listener.accept().await.unwrap();
        server.writable().await.unwrap();
        let local = server.local_addr().unwrap();
        let info = Arc::new(ConnectionInfo {
            id: 1,
            peer,
            local,
            listener: Arc::from("PLAINTEXT"),
            client: crate::client_session::ClientSession::default(),
        });
        let connection = Connection::new(
            Stream::Tcp(server),
            Arc::clone(broker.services()),
            info,
            BytesMut::new(),
        );
        Self { broker, clock, client, connection }
    }

    /// Queues a request whose response is the output of `reply`.
    fn push_pending(&mut self, reply: impl Future<Output = Outcome> + Send + 'static) {
        let reply = Box::pin(reply);
        self.connection.pending.push_back(Pending {
            reply,
            response_bytes: 0,
            memory: HeldBytes::default(),
            timer: None,
        });
    }
}

fn request(key: i16, correlation: i32) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(10);
    frame.put_i16(key);
    frame.put_i16(0);
    frame.put_i32(correlation);
    frame.put_i16(-1);
    frame.freeze()
}

/// Enough of a frame for it to be reserved.
fn frame_start(size: u32) -> Vec<u8> {
    [&size.to_be_bytes()[..], &[7; SMALL_FRAME_MAX]].concat()
}

/// A Fetch (v4) of an empty partition, with correlation id 5.
fn fetch(topic: &'static str, wait_ms: i32) -> Bytes {
    let partition = FetchPartition::default().with_partition_max_bytes(1000);
    let topic = FetchTopic::default()
        .with_topic(TopicName(StrBytes::from_static_str(topic)))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_topics(vec![topic]);
    frame::encode_request(4, 5, None, &request).unwrap()
}

fn sized_response(correlation: i32, bytes: usize) -> Outcome {
    // Any response will do whose length can be chosen.
    let name = StrBytes::from_string("x".repeat(bytes.min(30_000)));
    let feature = SupportedFeatureKey::default().with_name(name);
    let features = vec![feature; bytes.div_ceil(30_000)];
    let response = ApiVersionsResponse::default().with_supported_features(features);
    Outcome::Write(
        ResponseFrame::encode(&response, 3, correlation, StoredRecords::default()).unwrap(),
    )
}

/// The correlation id of the next response, or `None` at the end of the stream.
async fn next_response(client: &mut TcpStream) -> Option<i32> {
    let length = match client.read_u32().await {
        Ok(length) => length as usize,
        Err(error) => {
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
            return None;
        }
    };
    let mut frame = vec![0; length];
    client.read_exact(&mut frame).await.unwrap();
    Some(i32::from_be_bytes(frame[..4].try_into().unwrap()))
}

async fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    std::future::poll_fn(|cx| Poll::Ready(Pin::new(&mut *future).poll(cx))).await
}

/// Sends the bytes and reads until the connection closes. Returns the correlation ids and the close reason.
async fn exchange(fixture: Fixture, bytes: &[&[u8]]) -> (Vec<i32>, CloseReason) {
    let Fixture { broker: _broker, clock: _clock, mut client, connection } = fixture;
    client.write_all(&bytes.concat()).await.unwrap();
    let read = async {
        let mut responses = Vec::new();
        while let Some(id) = next_response(&mut client).await {
            responses.push(id);
        }
        responses
    };
    let run = async { connection.run(std::future::pending()).await };
    tokio::join!(read, run)
}

#[tokio::test]
async fn responses_before_a_rejected_request_are_sent_before_the_close() {
    let valid = [request(API_VERSIONS, 1), request(API_VERSIONS, 2)].concat();
    let behind = request(API_VERSIONS, 3);
    for rejected in [request(9_999, 9), Bytes::from_static(&[0xff; 4])] {
        let fixture = Fixture::new().await;
        let (responses, end) = exchange(fixture, &[&valid, &rejected, &behind]).await;
        assert_eq!(responses, [1, 2]);
        assert!(matches!(end, CloseReason::Rejected(_)), "{end:?}");
    }
}

#[tokio::test]
async fn a_rejection_waits_for_a_slow_response_and_drops_later_requests() {
    let mut fixture = Fixture::new().await;
    let (sender, receiver) = oneshot::channel();
    fixture.push_pending(async { receiver.await.unwrap() });
    fixture.client.write_all(&request(9_999, 9)).await.unwrap();
    fixture.connection.stream.socket().unwrap().readable().await.unwrap();
    let Fixture { broker: _broker, mut client, connection, .. } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending(), "the response is pending");
    sender.send(sized_response(1, 10)).unwrap();
    let (end, first) = tokio::join!(run, next_response(&mut client));
    assert!(matches!(end, CloseReason::Rejected(_)), "{end:?}");
    assert_eq!(first, Some(1));
    assert_eq!(next_response(&mut client).await, None);
}

#[tokio::test]
async fn a_late_rejection_drops_later_responses_and_keeps_earlier_ones() {
    let mut fixture = Fixture::new().await;
    fixture.push_pending(async { sized_response(1, 10) });
    fixture.push_pending(async { Outcome::Disconnect("injected by test".to_owned()) });
    fixture.push_pending(async { sized_response(2, 10) });
    let (responses, end) = exchange(fixture, &[]).await;
    assert_eq!(responses, [1]);
    assert!(matches!(end, CloseReason::Rejected(reason) if reason == "injected by test"));
}

#[tokio::test]
async fn ready_responses_wait_until_the_client_reads_earlier_ones() {
    const RESPONSES: usize = 64;
    const BYTES: usize = 120_000;
    let mut fixture = Fixture::new().await;
    let taken = Arc::new(AtomicUsize::new(0));
    for id in 0..RESPONSES {
        let taken = Arc::clone(&taken);
        fixture.push_pending(async move {
            taken.fetch_add(1, Ordering::Relaxed);
            sized_response(id as i32, BYTES)
        });
    }
    let Fixture { broker: _broker, mut client, connection, .. } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    let taken = taken.load(Ordering::Relaxed);
    assert!(taken < RESPONSES / 2, "{taken} responses of {BYTES} bytes are in memory");
    // All responses arrive once the client reads.
    let read = async move {
        for id in 0..RESPONSES {
            assert_eq!(next_response(&mut client).await, Some(id as i32));
        }
    };
    let (end, ()) = tokio::join!(run, read);
    assert!(matches!(end, CloseReason::PeerClosed), "{end:?}");
}

#[tokio::test]
async fn ready_responses_behind_a_pending_one_stop_reading() {
    let mut fixture = Fixture::new().await;
    fixture.push_pending(std::future::pending());
    fixture.connection.ready_bytes = OUTBOUND_MAX;
    fixture.client.write_all(&request(API_VERSIONS, 1)).await.unwrap();
    fixture.connection.stream.socket().unwrap().readable().await.unwrap();
    let mut cx = Context::from_waker(std::task::Waker::noop());
    assert!(fixture.connection.poll(&mut cx, false).is_continue());
    assert_eq!(fixture.connection.pending.len(), 1);
    fixture.connection.ready_bytes = OUTBOUND_MAX - 1;
    assert!(fixture.connection.poll(&mut cx, false).is_continue());
    assert_eq!(fixture.connection.pending.len(), 2);
}

#[tokio::test]
async fn a_silent_connection_stays_open_until_the_idle_timeout() {
    let Fixture { broker: _broker, clock, mut client, connection } = Fixture::new().await;
    client.write_all(&request(API_VERSIONS, 1)[..6]).await.unwrap();
    connection.stream.socket().unwrap().readable().await.unwrap();
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_millis(IDLE_MS - 1));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_millis(1));
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
    assert_eq!(next_response(&mut client).await, None);
}

#[tokio::test]
async fn the_idle_timeout_counts_from_the_last_request() {
    let Fixture { broker: _broker, clock, mut client, connection } = Fixture::new().await;
    let mut run = Box::pin(connection.run(std::future::pending()));
    for id in 0..3 {
        client.write_all(&request(API_VERSIONS, id)).await.unwrap();
        tokio::select! {
            end = &mut run => panic!("{end:?}"),
            answer = next_response(&mut client) => assert_eq!(answer, Some(id)),
        }
        clock.advance(Duration::from_millis(IDLE_MS - 1));
        assert!(poll_once(&mut run).await.is_pending());
    }
    clock.advance(Duration::from_millis(1));
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
}

#[tokio::test]
async fn a_client_that_waits_for_a_response_is_not_idle() {
    let mut fixture = Fixture::new().await;
    let (sender, receiver) = oneshot::channel();
    fixture.push_pending(async { receiver.await.unwrap() });
    let Fixture { broker: _broker, clock, mut client, connection } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    for _ in 0..5 {
        clock.advance(Duration::from_millis(IDLE_MS));
        assert!(poll_once(&mut run).await.is_pending());
    }
    sender.send(sized_response(7, 10)).unwrap();
    tokio::select! {
        end = &mut run => panic!("{end:?}"),
        answer = next_response(&mut client) => assert_eq!(answer, Some(7)),
    }
    clock.advance(Duration::from_millis(IDLE_MS - 1));
    assert!(poll_once(&mut run).await.is_pending(), "the response counts as activity");
    clock.advance(Duration::from_millis(1));
    assert!(poll_once(&mut run).await.is_ready());
}

#[tokio::test]
async fn a_waiting_fetch_completes_when_the_broker_stops() {
    let mut fixture = Fixture::new().await;
    let services = Arc::clone(fixture.broker.services());
    assert!(services.commands.create_missing(vec!["t".to_owned()]).await.is_empty());
    fixture.client.write_all(&fetch("t", 600_000)).await.unwrap();
    fixture.connection.stream.socket().unwrap().readable().await.unwrap();
    let Fixture { broker, mut client, connection, .. } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    broker.shutdown().await;
    tokio::select! {
        end = &mut run => panic!("{end:?}"),
        answer = next_response(&mut client) => assert_eq!(answer, Some(5)),
    }
}

#[tokio::test]
async fn a_request_is_timed_until_its_response_is_ready() {
    let mut fixture = Fixture::new().await;
    let services = Arc::clone(fixture.broker.services());
    assert!(services.commands.create_missing(vec!["t".to_owned()]).await.is_empty());
    let requests = [fetch("t", 2_000), request(API_VERSIONS, 6)].concat();
    fixture.client.write_all(&requests).await.unwrap();
    fixture.connection.stream.socket().unwrap().readable().await.unwrap();
    let Fixture { broker: _broker, clock, mut client, connection } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_secs(2));
    tokio::select! {
        end = &mut run => panic!("{end:?}"),
        answer = next_response(&mut client) => assert_eq!(answer, Some(5)),
    }
    let used = services.metrics.request_durations.iter().filter_map(|api| api.snapshot());
    let totals: Vec<_> = used.map(|api| (api.count, api.sum_seconds)).collect();
    assert_eq!(totals, [(1, 2.0), (1, 0.0)], "Fetch and ApiVersions");
}

#[tokio::test]
async fn a_client_that_never_reads_its_responses_is_closed() {
    let mut fixture = Fixture::new().await;
    for id in 0..8 {
        fixture.push_pending(async move { sized_response(id, 240_000) });
    }
    let Fixture { broker: _broker, clock, client: _client, connection } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_millis(IDLE_MS));
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
}

#[tokio::test]
async fn a_client_that_stops_within_a_large_frame_does_not_keep_the_budget() {
    let fixture = Fixture::new().await;
    let services = Arc::clone(fixture.broker.services());
    let all_is_free = || services.pool(Purpose::Requests).usage().used == 0;
    assert!(all_is_free());
    let Fixture { broker: _broker, clock, mut client, connection } = fixture;
    client.write_all(&frame_start(64 << 10)).await.unwrap();
    connection.stream.socket().unwrap().readable().await.unwrap();
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    assert!(!all_is_free(), "the frame's 64 KiB are reserved");
    clock.advance(Duration::from_millis(IDLE_MS - 1));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_millis(1));
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
    drop(run);
    assert!(all_is_free());
}

#[tokio::test]
async fn a_slow_client_in_a_large_frame_gets_a_grace_period() {
    let fixture = Fixture::new().await;
    let Fixture { broker: _broker, clock, mut client, connection } = fixture;
    client.write_all(&frame_start(512 << 10)).await.unwrap();
    connection.stream.socket().unwrap().readable().await.unwrap();
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(Duration::from_millis(IDLE_MS));
    assert!(poll_once(&mut run).await.is_pending());
    clock.advance(FINAL_READ_GRACE);
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
}

#[tokio::test]
async fn a_client_that_has_closed_does_not_wait_for_ever() {
    let mut fixture = Fixture::new().await;
    fixture.push_pending(std::future::pending());
    let Fixture { broker: _broker, clock, mut client, connection } = fixture;
    client.shutdown().await.unwrap();
    connection.stream.socket().unwrap().readable().await.unwrap();
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending(), "the last response is pending");
    clock.advance(Duration::from_millis(IDLE_MS));
    assert!(matches!(poll_once(&mut run).await, Poll::Ready(CloseReason::Idle)));
}

#[tokio::test]
async fn no_request_is_dispatched_while_an_earlier_one_is_held() {
    let mut fixture = Fixture::new().await;
    let (sender, receiver) = oneshot::channel();
    let held = Box::pin(async { Dispatched::Now(receiver.await.unwrap()) });
    fixture.connection.held =
        Some(Held { effect: held, reservation: None, size: RequestSize::default(), timer: None });
    fixture.client.write_all(&request(API_VERSIONS, 8)).await.unwrap();
    fixture.connection.stream.socket().unwrap().readable().await.unwrap();
    let Fixture { broker: _broker, mut client, connection, .. } = fixture;
    let mut run = Box::pin(connection.run(std::future::pending()));
    assert!(poll_once(&mut run).await.is_pending());
    sender.send(sized_response(7, 10)).unwrap();
    for id in [7, 8] {
        tokio::select! {
            end = &mut run => panic!("{end:?}"),
            answer = next_response(&mut client) => assert_eq!(answer, Some(id)),
        }
    }
}

#[tokio::test]
async fn the_backlog_of_a_client_that_left_while_throttled_is_dropped() {
    let Fixture { broker, clock, mut connection, .. } = Fixture::new().await;
    let (near, mut far) = tokio::io::duplex(4096);
    connection.stream = Interruptible::new(Stream::Custom(Box::new(near)));
    let throttle = Duration::from_secs(1);
    connection.info.client.throttle_until(connection.last_active.plus(throttle));
    far.write_all(&request(API_VERSIONS, 1).repeat(10)).await.unwrap();
    let mut cx = Context::from_waker(std::task::Waker::noop());
    assert!(connection.poll(&mut cx, false).is_continue());
    drop(far);
    clock.advance(throttle);
    assert!(matches!(connection.poll(&mut cx, false), ControlFlow::Break(CloseReason::Io(_))));
    assert_eq!(connection.inbound.next_size(), Ok(Some(10)));
    broker.shutdown().await;
}
