//! Mock brokers that respond as a test's script says, and otherwise with default handlers.
//!
//! They listen on free ports of 127.0.0.1, and keep a log per partition, the offsets of one group, and the
//! request history. The tests validate requests; the mock does not.
//! Invariant: a test waits for the mock's state, never for time to pass.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use super::default_handlers::{self, MockState};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A request that a mock broker received.
pub(crate) struct ReceivedRequest {
    /// The id of the broker that received the request.
    pub(crate) broker: i32,
    pub(crate) key: i16,
    pub(crate) version: i16,
    pub(crate) received_at: Instant,
    correlation_id: i32,
    body: Bytes,
}

pub(crate) enum Reply {
    Frame(Bytes),
    /// Send no response, and keep the connection open.
    NoResponse,
}

impl ReceivedRequest {
    fn parse(broker: i32, mut frame: Bytes) -> Self {
        let (key, version) = (frame.clone().get_i16(), frame.slice(2..).get_i16());
        let api = ApiKey::try_from(key).unwrap();
        let header = RequestHeader::decode(&mut frame, api.request_header_version(version));
        let correlation_id = header.unwrap().correlation_id;
        Self { broker, key, version, received_at: Instant::now(), correlation_id, body: frame }
    }

    pub(crate) fn is<R: Request>(&self) -> bool {
        self.key == R::KEY
    }

    pub(crate) fn decode<R: Request>(&self) -> R {
        R::decode(&mut self.body.clone(), self.version).unwrap()
    }

    pub(crate) fn respond<R: Request>(&self, response: &R::Response) -> Reply {
        self.respond_with_version::<R>(self.version, response)
    }

    pub(crate) fn respond_with_version<R: Request>(
        &self,
        version: i16,
        response: &R::Response,
    ) -> Reply {
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        ResponseHeader::default()
            .with_correlation_id(self.correlation_id)
            .encode(&mut frame, R::Response::header_version(version))
            .unwrap();
        response.encode(&mut frame, version).unwrap();
        let length = u32::try_from(frame.len() - 4).unwrap();
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Reply::Frame(frame.freeze())
    }
}

/// A test's request handler. Returning `None` leaves the request to the default handlers.
type Script = Box<dyn FnMut(&mut MockState, &ReceivedRequest) -> Option<Reply> + Send>;

struct Shared {
    state: Mutex<(MockState, Script)>,
    changed: Condvar,
}

struct MockBroker {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
    streams: Arc<Mutex<Vec<TcpStream>>>,
    accept_thread: Option<std::thread::JoinHandle<()>>,
}

/// Brokers with the ids 1, 2 and so on.
pub(crate) struct MockCluster {
    shared: Arc<Shared>,
    brokers: Vec<MockBroker>,
}

impl MockCluster {
    pub(crate) fn start(
        brokers: i32,
        script: impl FnMut(&mut MockState, &ReceivedRequest) -> Option<Reply> + Send + 'static,
    ) -> Self {
        let state = Mutex::new((MockState::default(), Box::new(script) as Script));
        let shared = Arc::new(Shared { state, changed: Condvar::new() });
        let brokers: Vec<MockBroker> =
            (1..=brokers).map(|id| MockBroker::start(id, &shared)).collect();
        let mock = Self { shared, brokers };
        let addresses = mock.brokers.iter().map(|broker| broker.address).collect();
        mock.with_state(|state| state.brokers = addresses);
        mock
    }

    pub(crate) fn address(&self, id: usize) -> String {
        self.brokers[id - 1].address.to_string()
    }

    pub(crate) fn with_state<T>(&self, change: impl FnOnce(&mut MockState) -> T) -> T {
        let changed = change(&mut self.shared.lock().0);
        self.shared.changed.notify_all();
        changed
    }

    /// Waits until the mock's state satisfies `wanted`.
    pub(crate) fn wait_until(&self, what: &str, mut wanted: impl FnMut(&MockState) -> bool) {
        let waiting = |guard: &mut (MockState, Script)| !wanted(&guard.0);
        let guard = self.shared.changed.wait_timeout_while(self.shared.lock(), TIMEOUT, waiting);
        let (guard, waited) = guard.unwrap();
        assert!(!waited.timed_out(), "{what}; asked: {:?}", guard.0.requests);
    }

    /// Stops a broker, closing its listener and connections.
    pub(crate) fn stop(&mut self, id: usize) {
        self.brokers[id - 1].stop();
    }
}

impl Drop for MockCluster {
    fn drop(&mut self) {
        self.brokers.iter_mut().for_each(MockBroker::stop);
    }
}

impl MockBroker {
    fn start(id: i32, shared: &Arc<Shared>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (stopped, streams) = (Arc::new(AtomicBool::new(false)), Arc::default());
        let accepting = {
            let (shared, stopped) = (Arc::clone(shared), Arc::clone(&stopped));
            let streams: Arc<Mutex<Vec<TcpStream>>> = Arc::clone(&streams);
            std::thread::spawn(move || {
                for stream in listener.incoming() {
                    if stopped.load(Ordering::Acquire) {
                        return;
                    }
                    let stream = stream.unwrap();
                    streams.lock().unwrap().push(stream.try_clone().unwrap());
                    let shared = Arc::clone(&shared);
                    // The thread exits when the connection closes.
                    std::thread::spawn(move || serve(id, stream, &shared));
                }
            })
        };
        Self { address, stopped, streams, accept_thread: Some(accepting) }
    }

    fn stop(&mut self) {
        let Some(accepting) = self.accept_thread.take() else { return };
        self.stopped.store(true, Ordering::Release);
        // Wake the accept thread.
        drop(TcpStream::connect(self.address));
        accepting.join().unwrap();
        for stream in self.streams.lock().unwrap().drain(..) {
            // The client may have closed the connection already.
            stream.shutdown(Shutdown::Both).ok();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, (MockState, Script)> {
        self.state.lock().unwrap()
    }

    fn reply(&self, received: &ReceivedRequest) -> Reply {
        let mut guard = self.lock();
        guard.0.record_request(received);
        self.changed.notify_all();
        let (state, script) = &mut *guard;
        if let Some(reply) = script(state, received) {
            return reply;
        }
        // A fetch at the end of the log waits for records, up to its maximum wait time.
        if let Some(max_wait) = default_handlers::fetch_wait(state, received) {
            let waiting = |guard: &mut (MockState, Script)| {
                default_handlers::fetch_wait(&guard.0, received).is_some()
            };
            guard = self.changed.wait_timeout_while(guard, max_wait, waiting).unwrap().0;
        }
        let reply = default_handlers::reply(&mut guard.0, received);
        self.changed.notify_all();
        reply
    }
}

fn serve(id: i32, mut stream: TcpStream, shared: &Shared) {
    loop {
        let mut length = [0; 4];
        if stream.read_exact(&mut length).is_err() {
            return;
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        if stream.read_exact(&mut frame).is_err() {
            return;
        }
        if let Reply::Frame(response) = shared.reply(&ReceivedRequest::parse(id, frame.into()))
            && stream.write_all(&response).is_err()
        {
            return;
        }
    }
}
