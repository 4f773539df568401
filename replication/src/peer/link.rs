//! The outbound link to one peer: reconnects, heartbeats, calls and their deadlines.
//!
//! It does not handle the peer's requests, which arrive on connections that the peer opens.
//!
//! One task runs a link for the broker's whole life. It connects, then reads, writes and sends heartbeats
//! until the connection ends, fails all pending calls, and reconnects.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::wire::error::{LinkError, PeerError};
use crate::wire::frame::{FrameKind, OutFrame};
use crate::wire::handshake::{PeerChannel, PeerInfo};
use crate::wire::heartbeat::{Heartbeat, HeartbeatAck};
use bytes::Bytes;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{MonoTime, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::calls::{PendingCalls, ResponseReceiver};
use super::connect::{Connected, FIRST_SEQUENCE, connect, connect_via};
use super::memory::{SendMemory, SendReservation};
use super::outbound::{Held, Outbound, QueuePermit};
use super::relay;
use super::shared::{PeerContact, PeerProblem, ProblemKind, Shared};

/// About the size of an append without its batches.
const HEAD_BYTES: usize = 80;

/// An established connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) node: NodeId,
    pub(crate) info: PeerInfo,
    pub(super) channel: PeerChannel,
    /// They end with this connection, so that they follow its route and share its failure detection.
    append_links: Mutex<AppendLinks>,
    out: Outbound,
    memory: SendMemory,
    calls: PendingCalls,
    /// The correlation ids and send times of the heartbeats without a response, which come in order.
    heartbeats: Mutex<VecDeque<(u64, MonoTime)>>,
    /// The minimum over all heartbeats: the network latency, without the delay of a busy peer.
    min_round_trip: Mutex<Duration>,
}

#[derive(Debug, Default)]
struct AppendLinks(BTreeMap<usize, Arc<Link>>);

impl Drop for AppendLinks {
    fn drop(&mut self) {
        self.0.values().for_each(|link| link.end());
    }
}

impl Connection {
    /// One of the peer's links for large appends. `start` runs a new one.
    pub(super) fn append_link(&self, index: usize, start: impl FnOnce(&Arc<Link>)) -> Arc<Link> {
        Arc::clone(self.append_links.lock().0.entry(index).or_insert_with(|| {
            let link = Arc::new(Link::new(self.node, PeerChannel::Bulk));
            start(&link);
            link
        }))
    }

    /// The bytes of the requests that have no response yet.
    pub(super) fn bytes_in_flight(&self) -> usize {
        self.out.reserved()
    }

    /// Measures the round-trip time if `correlation` is that of a heartbeat.
    fn measure_round_trip(&self, correlation: u64, shared: &Shared, contact: &PeerContact) {
        let answered = self.heartbeats.lock().pop_front_if(|(beat, _)| *beat == correlation);
        if let Some((_, sent)) = answered.filter(|_| self.channel == PeerChannel::Requests) {
            let now = shared.now();
            let took = now.since(sent);
            contact.record_round_trip(took, now);
            let mut least = self.min_round_trip.lock();
            *least = took.min(*least);
        }
    }

    /// [`Duration::MAX`] until the first heartbeat response.
    pub(super) fn min_round_trip(&self) -> Duration {
        *self.min_round_trip.lock()
    }

    /// Sends a request once the queue has capacity, and returns the receiver for its response. A vote goes
    /// ahead of the queue: the election scheduler limits their number.
    ///
    /// # Errors
    /// The connection has ended, or no capacity became free within the timeout.
    pub(crate) async fn request(
        &self,
        shared: &Shared,
        kind: FrameKind,
        (head, payload): (Vec<u8>, Vec<Bytes>),
        timeout: Duration,
    ) -> Result<ResponseReceiver, PeerError> {
        if matches!(kind, FrameKind::Vote | FrameKind::PreVote) {
            let (correlation, waiting) = self.calls.begin(kind, shared.now(), timeout, None)?;
            self.out.push_urgent(OutFrame::new(kind, correlation, head, payload));
            return Ok(waiting);
        }
        let bytes = head.len() + payload.iter().map(Bytes::len).sum::<usize>();
        let permit = self.reserve(bytes, timeout).await?;
        let (correlation, waiting) = self.calls.begin(kind, shared.now(), timeout, Some(permit))?;
        self.out.push_bounded(OutFrame::new(kind, correlation, head, payload));
        Ok(waiting)
    }

    async fn reserve(&self, bytes: usize, timeout: Duration) -> Result<QueuePermit, PeerError> {
        tokio::time::timeout(timeout, self.out.reserve(bytes))
            .await
            .map_err(|_| PeerError::Timeout(timeout))?
            .map_err(|_| PeerError::NotConnected(self.node))
    }

    /// Waits until `bytes` of batches may be read from a log and sent.
    async fn reserve_batches(
        &self,
        bytes: usize,
    ) -> Result<(SendReservation, QueuePermit), PeerError> {
        let memory = self.memory.reserve(bytes).await;
        let permit = self.out.reserve(HEAD_BYTES + bytes).await;
        Ok((memory, permit.map_err(|_| PeerError::NotConnected(self.node))?))
    }

    /// As [`Self::request`], for an append that follows the one with the correlation id `after`. Also returns
    /// its own id. `encode` reads `bytes` of batches, once there is room for them.
    pub(super) async fn append(
        &self,
        shared: &Shared,
        after: u64,
        bytes: usize,
        encode: impl FnOnce() -> Result<(Vec<u8>, Vec<Bytes>), PeerError>,
    ) -> Result<(u64, ResponseReceiver), PeerError> {
        let (kind, timeout) = (FrameKind::Append, shared.settings.append_timeout);
        let reserved = tokio::time::timeout(timeout, self.reserve_batches(bytes)).await;
        let (memory, permit) = reserved.map_err(|_| PeerError::Timeout(timeout))??;
        let (head, payload) = encode()?;
        let held = Held { _permit: None, _memory: Some(memory) };
        let build = |tag| {
            let call = self.calls.begin_as(tag, kind, shared.now(), timeout, Some(permit));
            call.map(|call| (OutFrame::new(kind, call.0, head, payload), call))
        };
        if self.channel != PeerChannel::Requests {
            return self.out.push_fair(after, HEAD_BYTES + bytes, held, |tag| build(Some(tag)));
        }
        let (frame, call) = build(None)?;
        self.out.push(frame, held);
        Ok(call)
    }

    /// Sends a further frame of request `correlation`. The frame gets no response of its own.
    pub(crate) async fn send_continuation(
        &self,
        kind: FrameKind,
        correlation: u64,
        payload: Bytes,
    ) -> Result<(), PeerError> {
        let (memory, permit) = self.reserve_batches(payload.len()).await?;
        let frame = OutFrame::new(kind, correlation, OutFrame::buffer(), vec![payload]);
        self.out.push(frame, Held { _permit: Some(permit), _memory: Some(memory) });
        Ok(())
    }

    /// As [`Self::request`], with the correlation id for [`Self::send_continuation`].
    pub(crate) async fn begin(
        &self,
        shared: &Shared,
        kind: FrameKind,
        head: Vec<u8>,
        timeout: Duration,
    ) -> Result<(u64, ResponseReceiver), PeerError> {
        let closed = |_| PeerError::NotConnected(self.node);
        let permit = self.out.reserve(head.len()).await.map_err(closed)?;
        let (correlation, waiting) = self.calls.begin(kind, shared.now(), timeout, None)?;
        self.out.push(
            OutFrame::new(kind, correlation, head, Vec::new()),
            Held { _permit: Some(permit), _memory: None },
        );
        Ok((correlation, waiting))
    }
}

impl Connection {
    /// Cancels request `correlation` before all its frames were sent.
    pub(crate) fn cancel(&self, kind: FrameKind, correlation: u64) {
        let frame = OutFrame::new(kind, correlation, OutFrame::buffer(), Vec::new());
        self.out.push_bounded(frame);
    }

    /// Stops waiting for the response to request `correlation`.
    pub(crate) fn forget(&self, correlation: u64) {
        self.calls.forget(correlation);
    }
}

/// Waits for the response to a request.
///
/// # Errors
/// The peer returned an error, or no response arrived.
pub(crate) async fn await_response(waiting: ResponseReceiver) -> Result<Bytes, PeerError> {
    // The sender always sends before it is dropped, except during runtime shutdown.
    waiting.await.unwrap_or(Err(PeerError::Stopping))
}

/// The link to a peer, whether or not it is connected.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) node: NodeId,
    pub(crate) channel: PeerChannel,
    current: watch::Sender<Option<Arc<Connection>>>,
    /// Triggers a connection attempt: the address changed, the peer connected to this node, or there is data
    /// to send.
    wake: Notify,
    /// Signals that the peer has left the cluster.
    end: Notify,
    last_used: Mutex<MonoTime>,
    /// Since when [`Self::demand`] has found no connection.
    wanted_since: Mutex<Option<MonoTime>>,
    /// The last announcement that the peer acknowledged on the latest connection.
    pub(super) acked_sequence: Mutex<u64>,
}

impl Link {
    pub(crate) fn new(node: NodeId, channel: PeerChannel) -> Self {
        Self {
            node,
            channel,
            current: watch::Sender::new(None),
            wake: Notify::new(),
            end: Notify::new(),
            last_used: Mutex::default(),
            wanted_since: Mutex::default(),
            acked_sequence: Mutex::default(),
        }
    }

    /// The current connection.
    ///
    /// # Errors
    /// `NotConnected`.
    pub(crate) fn current(&self) -> Result<Arc<Connection>, PeerError> {
        self.current.borrow().clone().ok_or(PeerError::NotConnected(self.node))
    }

    /// The current connection, for immediate use.
    ///
    /// # Errors
    /// For how long one has been wanted. The link then tries to connect.
    pub(super) fn demand(&self, now: MonoTime) -> Result<Arc<Connection>, Duration> {
        self.touch(now);
        self.current().map_err(|_| {
            self.wake();
            now.since(*self.wanted_since.lock().get_or_insert(now))
        })
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.current.borrow().is_some()
    }

    /// Connects if need be, and waits for it.
    ///
    /// # Errors
    /// `NotConnected` after `timeout`.
    pub(crate) async fn connected(&self, timeout: Duration) -> Result<Arc<Connection>, PeerError> {
        let mut current = self.current.subscribe();
        if current.borrow().is_none() {
            self.wake();
        }
        let found = tokio::time::timeout(timeout, current.wait_for(Option::is_some)).await;
        let connection = found.ok().and_then(|found| found.ok()?.clone());
        connection.ok_or(PeerError::NotConnected(self.node))
    }

    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(crate) fn end(&self) {
        self.end.notify_one();
    }

    /// Records activity, which postpones the idle timeout.
    pub(crate) fn touch(&self, now: MonoTime) {
        *self.last_used.lock() = now;
    }

    /// Runs the link until the broker stops or the peer leaves the cluster.
    pub(crate) async fn run(self: Arc<Self>, shared: Arc<Shared>) {
        tokio::select! {
            biased;
            () = shared.stopped() => {}
            () = self.end.notified() => {}
            () = self.maintain_route(&shared) => {}
        }
        self.drop_connection(&Arc::new(LinkError::Stopping));
    }

    /// Keeps a connection on the direct route, or through a relay while only that works.
    async fn maintain_route(&self, shared: &Shared) {
        let (node, contact) = (self.node, shared.contact(self.node));
        let mut direct = None;
        loop {
            let finding = Box::pin(relay::find(shared, node, &contact));
            let (relay, connected) = tokio::select! {
                biased;
                () = self.reconnect(shared, direct.take()) => return,
                found = finding, if self.channel == PeerChannel::Requests => found,
            };
            self.drop_connection(&Arc::new(LinkError::NoRoute));
            contact.set_relay(Some(relay));
            shared.report(node, ProblemKind::Outbound, PeerProblem::Relayed { node, relay });
            direct = tokio::select! {
                biased;
                _ended = self.run_connection(shared, connected, &contact) => None,
                healed = Box::pin(relay::wait_for_direct_route(shared, node)) => Some(healed),
            };
            self.drop_connection(&Arc::new(LinkError::NoRoute));
            contact.set_relay(None);
        }
    }

    /// Runs one connection after another, beginning with `first`; never returns.
    async fn reconnect(&self, shared: &Shared, mut first: Option<Connected>) {
        let contact = shared.contact(self.node);
        let initial = Backoff::new(shared.settings.reconnect_min, shared.settings.reconnect_max);
        let mut backoff = initial;
        loop {
            // A caller wakes the link only once, and then waits until an attempt succeeds.
            if self.channel == PeerChannel::Bulk && self.current.receiver_count() == 0 {
                self.wake.notified().await;
            }
            match shared.addresses.address(self.node) {
                None => {
                    self.wake.notified().await;
                    continue;
                }
                Some(address) => {
                    let began = Instant::now();
                    let connected = match (first.take(), contact.relay()) {
                        (Some(connected), _) => Ok(connected),
                        // Snapshots take the route that requests take.
                        (None, Some(relay)) => {
                            connect_via(shared, relay, self.node, self.channel).await
                        }
                        (None, None) => {
                            connect(shared, &address, Some(self.node), self.channel).await
                        }
                    };
                    contact.set_rejected(connected.as_ref().is_err_and(LinkError::is_rejection));
                    let error = match connected {
                        Ok(connected) => self.run_connection(shared, connected, &contact).await,
                        Err(error) => error,
                    };
                    if !matches!(error, LinkError::Closed) || began.elapsed() < backoff.delay() {
                        self.report_failure(shared, &address, &contact, &error);
                    }
                    if began.elapsed() > shared.settings.reconnect_max {
                        backoff = initial;
                    }
                }
            }
            // A wake-up shortens the backoff, but never to zero: two peers that wake each other and fail
            // would loop forever.
            let whole = shared.jittered(backoff.advance());
            let part = whole.min(shared.settings.reconnect_min / 2);
            tokio::time::sleep(part).await;
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = tokio::time::sleep(whole - part) => {}
            }
        }
    }

    fn report_failure(
        &self,
        shared: &Shared,
        address: &str,
        contact: &PeerContact,
        error: &LinkError,
    ) {
        tracing::debug!(node = %self.node, address, %error, "the link to a peer ended");
        if error.is_connection_refused() {
            shared.record_connection_refused(contact);
        }
        shared.report_link(self.node, address, error);
    }

    /// Runs one connection until it ends.
    async fn run_connection(
        &self,
        shared: &Shared,
        connected: Connected,
        contact: &Arc<PeerContact>,
    ) -> LinkError {
        shared.record_response(contact);
        shared.on_handshake(&connected.info);
        if contact.relay().is_none() {
            shared.clear_problem(self.node, ProblemKind::Outbound);
        }
        tracing::debug!(node = %self.node, lane = ?self.channel, "connected to a peer");
        let Connected { info, read, write, frames } = connected;
        let connection = Arc::new(Connection {
            node: self.node,
            info,
            channel: self.channel,
            append_links: Mutex::default(),
            out: Outbound::new(shared.settings.queue_bytes_max).with_counters(&shared.traffic),
            memory: SendMemory::new(shared.send_memory.join()),
            calls: PendingCalls::default(),
            heartbeats: Mutex::default(),
            min_round_trip: Mutex::new(Duration::MAX),
        });
        self.touch(shared.now());
        self.current.send_replace(Some(Arc::clone(&connection)));
        if self.channel == PeerChannel::Requests {
            shared.notify_peer_up(self.node);
        }
        let (mut read, mut write, mut frames) = (read, write, frames);
        let on_read = || shared.record_response(contact);
        let reading = async {
            loop {
                let result = frames.next(&mut read, on_read).await.and_then(|frame| {
                    shared.traffic.record_response(frame.size());
                    connection.measure_round_trip(frame.correlation, shared, contact);
                    connection.calls.complete(frame)
                });
                match result {
                    Ok(()) => {}
                    Err(error) => return error,
                }
            }
        };
        let unanswered = || connection.calls.waiting();
        let error = tokio::select! {
            biased;
            error = reading => error,
            end = connection.out.write(&mut write, FIRST_SEQUENCE, unanswered) => {
                end.err().map_or(LinkError::Closed, LinkError::Io)
            }
            error = self.run_heartbeats(shared, &connection) => error,
        };
        let error = Arc::new(error);
        self.drop_connection(&error);
        Arc::try_unwrap(error).unwrap_or(LinkError::Closed)
    }

    fn drop_connection(&self, error: &Arc<LinkError>) {
        let connection = self.current.send_replace(None);
        if let Some(connection) = connection {
            *self.wanted_since.lock() = None;
            *connection.append_links.lock() = AppendLinks::default();
            connection.out.close();
            connection.calls.fail_all(error);
        }
    }

    /// Sends heartbeats and enforces timeouts.
    async fn run_heartbeats(&self, shared: &Shared, connection: &Connection) -> LinkError {
        let settings = &shared.settings;
        let mut next = Instant::now();
        let mut changes = shared.table.local_changes();
        let mut heartbeats = Heartbeats::default();
        loop {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(next) => {
                    next = shared.next_tick(settings.heartbeat_interval);
                }
                // Leadership changes are announced promptly, but in batches.
                Ok(()) = changes.changed(), if self.channel == PeerChannel::Requests => {
                    tokio::time::sleep(ANNOUNCE_LINGER).await;
                    changes.mark_unchanged();
                }
            }
            let now = shared.now();
            connection.calls.expire(now);
            connection.memory.resize();
            let silence = heartbeats.collect(shared, self.node, now).unwrap_or_default();
            *self.acked_sequence.lock() = heartbeats.acked_sequence;
            // A follower reads large appends only as fast as its disk takes them, and heartbeats wait behind.
            let is_slowed = self.channel == PeerChannel::Bulk
                && connection.calls.since_progress(now) < settings.silence_timeout;
            if silence > settings.silence_timeout && !is_slowed {
                return LinkError::Silent(silence);
            }
            // Heartbeats also run while a snapshot awaits its response, to detect a dead peer.
            if self.channel == PeerChannel::Requests
                || connection.calls.waiting() > heartbeats.in_flight.len()
            {
                heartbeats.send(shared, connection, now);
            } else if now.since(*self.last_used.lock()) > settings.bulk_idle_timeout {
                return LinkError::Closed;
            }
        }
    }
}

/// How long leadership changes are batched before they are sent.
const ANNOUNCE_LINGER: Duration = Duration::from_millis(3);

/// The heartbeats of one connection.
#[derive(Debug, Default)]
struct Heartbeats {
    /// The last of this node's announcements that the peer is known to have.
    acked_sequence: u64,
    in_flight: VecDeque<(MonoTime, u64, ResponseReceiver)>,
}

impl Heartbeats {
    /// Processes responses, and returns how long the oldest heartbeat has been waiting for one.
    fn collect(&mut self, shared: &Shared, node: NodeId, now: MonoTime) -> Option<Duration> {
        while let Some((_, upto, waiting)) = self.in_flight.front_mut() {
            let Ok(response) = waiting.try_recv() else { break };
            let read = response.and_then(|head| Ok(HeartbeatAck::read(head)?));
            if let Ok(read) = read {
                self.acked_sequence = self.acked_sequence.max(read.upto.min(*upto));
                shared.check_clock(node, read.wall);
            }
            self.in_flight.pop_front();
        }
        self.in_flight.front().map(|(sent, ..)| now.since(*sent))
    }

    fn send(&mut self, shared: &Shared, connection: &Connection, now: MonoTime) {
        // Announcements in flight are not resent. The response soon shows whether they arrived.
        let after = self.in_flight.back().map_or(self.acked_sequence, |(_, upto, _)| *upto);
        let is_ordered = connection.channel == PeerChannel::Requests;
        let count = if is_ordered { shared.settings.announcements_max } else { 0 };
        let announcements = shared.table.announcements(after, count);
        let upto = announcements.upto;
        let mut head = OutFrame::buffer();
        let (wall, resumed_groups) = (shared.wall(), shared.groups.resumed_count());
        let inbound_silence_ms = shared.inbound_silence_ms(connection.node);
        let condition = shared.fitness.lock().condition(shared.me);
        Heartbeat { wall, announcements, resumed_groups, inbound_silence_ms, condition }
            .put(&mut head);
        // Longer than the silence timeout, so that the connection ends before this deadline.
        let timeout = shared.settings.silence_timeout * 2;
        let call = connection.calls.begin(FrameKind::Heartbeat, now, timeout, None);
        let Ok((correlation, waiting)) = call else { return };
        connection.heartbeats.lock().push_back((correlation, now));
        let frame = OutFrame::new(FrameKind::Heartbeat, correlation, head, Vec::new());
        connection.out.push_urgent(frame);
        self.in_flight.push_back((now, upto, waiting));
    }
}
