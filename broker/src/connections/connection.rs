//! One client connection: a single task that reads frames, runs handlers and writes responses.
//!
//! Limits the requests in flight and enforces the idle timeout. It does not interpret
//! requests.
//! Invariants: responses are sent in request order. A request is dispatched only after its frame's bytes are
//! reserved and its body has passed the guard. A rejected request closes the connection only after all
//! earlier responses are sent, as in Kafka, which reads a request only after sending the previous response.

mod memory;

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_replication::{inline_scope, movable, workers};
use tokio::io::AsyncWrite as _;

use self::memory::{ReadAhead, RequestSize};
use crate::api::dispatch::{self, ClientIdCache, RequestMemory, RequestTimer};
use crate::api::handler::{Dispatched, Outcome};
use crate::client_session::ConnectionInfo;
use crate::net::client_state::activity::SentError;
use crate::net::inbound::{Inbound, NextFrame, READ_BYTES, SMALL_FRAME_MAX};
use crate::net::outbound::Outbound;
use crate::net::response_memory::{ConnectionMemory, HeldBytes};
use crate::platform::clock::Sleep;
use crate::platform::interruptible::Interruptible;
use crate::platform::memory::Reservation;
use crate::platform::stream::Stream;
use crate::services::Services;

/// The maximum number of requests in flight on one connection.
const PIPELINE_MAX: usize = 1024;
/// After a throttle, so many requests wait until all earlier responses are written. The client may have
/// timed out and resent its backlog on another connection, and only the second write to a closed socket
/// fails. Requests with `acks=0` have no response, so they all run.
const UNPIPELINED_AFTER_THROTTLE: u8 = 3;
/// How many bytes may wait in the kernel for a client that does not read.
const UNSENT_MAX: u32 = 128 * 1024;
/// The connection stops reading requests while this many response bytes wait for the socket.
const OUTBOUND_MAX: usize = 256 * 1024;
/// How many bytes a closing connection reads and discards to avoid a TCP reset, which could overtake the
/// responses.
const DISCARD_MAX: usize = 1024 * 1024;
/// The number of requests that one wake-up serves before yielding to other connections.
const POLL_REQUESTS_MAX: usize = 128;
/// The time after which a wake-up yields, for expensive requests.
const POLL_TIME_MAX: Duration = Duration::from_millis(10);
/// A longer frame of any API is decoded and handled outside the runtime's workers.
const WORKER_FRAME_MAX: usize = 4 << 20;
/// The extra time that a stalled client gets once the socket wakes for every byte.
const FINAL_READ_GRACE: Duration = Duration::from_secs(1);

/// Why a connection closed. Logged at debug level, rejections at warn.
#[derive(Debug)]
pub(crate) enum CloseReason {
    PeerClosed,
    Idle,
    ShuttingDown,
    Redirected,
    /// Other clients need the memory that it holds.
    Evicted,
    Rejected(String),
    Io(io::Error),
}

type OutcomeFuture = Pin<Box<dyn Future<Output = Outcome> + Send>>;
type HeldFuture = Pin<Box<dyn Future<Output = Dispatched> + Send>>;

/// A request whose response has not been written.
struct Pending {
    reply: OutcomeFuture,
    /// The length of the response if it is already complete, otherwise zero.
    response_bytes: usize,
    memory: HeldBytes,
    /// `None` if the response is already complete.
    timer: Option<RequestTimer>,
}

/// A request that has not taken effect yet.
struct Held {
    effect: HeldFuture,
    reservation: Option<Arc<Reservation>>,
    size: RequestSize,
    timer: Option<RequestTimer>,
}

pub(crate) struct Connection {
    stream: Interruptible,
    services: Arc<Services>,
    info: Arc<ConnectionInfo>,
    inbound: Inbound,
    outbound: Outbound,
    pending: VecDeque<Pending>,
    /// A request that has not taken effect yet, ordered after all pending ones. No other request is
    /// dispatched until it has.
    held: Option<Held>,
    /// The bytes of complete responses in `pending` that wait behind an earlier request.
    ready_bytes: usize,
    /// The reason to close once the earlier responses are sent. While it is set, nothing is read.
    rejection: Option<String>,
    client_ids: ClientIdCache,
    /// The sum over `pending`.
    pending_memory: HeldBytes,
    memory: ConnectionMemory,
    progress_check: Option<Sleep>,
    read_ahead: ReadAhead,
    /// Whether the rest of a frame that is not small has yet to arrive.
    is_in_frame: bool,
    /// Whether the last pass ended with a frame that waits for memory.
    is_queued: bool,
    last_active: MonoTime,
    /// When the first request of this wake-up was dispatched.
    poll_started: MonoTime,
    idle_timer: Sleep,
    /// Set while the client is throttled for exceeding its quota.
    throttle: Option<(MonoTime, Sleep)>,
    /// Counts down from [`UNPIPELINED_AFTER_THROTTLE`].
    unpipelined_left: u8,
    peer_closed: bool,
}

impl Connection {
    /// `buffered` holds the bytes already read from the stream.
    pub(crate) fn new(
        stream: Stream,
        services: Arc<Services>,
        info: Arc<ConnectionInfo>,
        buffered: BytesMut,
    ) -> Box<Self> {
        let now = services.clock.now().mono;
        let limits = &services.limits;
        stream.limit_unsent(UNSENT_MAX);
        // Boxed, because each future that it moves through would keep space for it.
        Box::new(Self {
            inbound: Inbound::new(&buffered, limits.frames.clone(), limits.frame_bytes_max),
            outbound: Outbound::new(Arc::clone(&limits.responses)),
            pending: VecDeque::new(),
            held: None,
            ready_bytes: 0,
            rejection: None,
            client_ids: ClientIdCache::default(),
            pending_memory: HeldBytes::default(),
            memory: ConnectionMemory::new(&limits.responses, info.id),
            progress_check: None,
            read_ahead: ReadAhead::default(),
            is_in_frame: false,
            is_queued: false,
            last_active: now,
            poll_started: now,
            idle_timer: services.clock.sleep_until(now.plus(limits.idle_max)),
            throttle: None,
            unpipelined_left: 0,
            peer_closed: false,
            stream: Interruptible::new(stream),
            services,
            info,
        })
    }

    /// Runs until the peer closes, a request is rejected, or `shutdown` completes and all responses are sent.
    pub(crate) async fn run(
        mut self: Box<Self>,
        shutdown: impl Future<Output = ()>,
    ) -> CloseReason {
        let mut shutdown = std::pin::pin!(shutdown);
        let mut draining = false;
        let (interrupt, peer) = (self.stream.interrupter(), self.info.peer);
        movable::on_blocked(move || {
            tracing::warn!(%peer, "closing a connection whose request waits for a hanging disk");
            interrupt();
        });
        let end = std::future::poll_fn(|cx| {
            if !draining && shutdown.as_mut().poll(cx).is_ready() {
                draining = true;
            }
            // Replica tasks that the requests wake run inline on this thread where possible.
            match inline_scope::run(|| self.poll(cx, draining)) {
                ControlFlow::Break(end) => Poll::Ready(end),
                ControlFlow::Continue(()) => Poll::Pending,
            }
        })
        .await;
        self.services.share_partitions.disconnected(self.info.id);
        if self.stream.socket().is_none() {
            // TLS distinguishes a clean close from truncation. Send the notification, but do not wait for the
            // peer to read it.
            std::future::poll_fn(|cx| {
                let _shutdown = Pin::new(&mut *self.stream).poll_shutdown(cx);
                Poll::Ready(())
            })
            .await;
        }
        end
    }

    /// Makes all progress that can be made now. Returns with wake-ups registered.
    fn poll(&mut self, cx: &mut Context<'_>, draining: bool) -> ControlFlow<CloseReason> {
        self.check_eviction()?;
        self.poll_requests(cx, draining)?;
        self.account_memory(cx);
        ControlFlow::Continue(())
    }

    fn poll_requests(&mut self, cx: &mut Context<'_>, draining: bool) -> ControlFlow<CloseReason> {
        let mut requests_left = POLL_REQUESTS_MAX;
        loop {
            let took_effect = self.poll_held(cx);
            let responded = self.poll_responses(cx) || took_effect;
            let full = self.is_full();
            self.poll_write(cx)?;
            // The write freed capacity for waiting responses, and no other wake-up would poll them.
            let drained = full && !self.is_full();
            let mut read = false;
            self.is_queued = false;
            if self.rejection.is_none() && !draining {
                read = self.poll_read(cx, &mut requests_left)?;
            }
            if let ControlFlow::Break(end) = self.check_finished(draining) {
                return ControlFlow::Break(end);
            }
            if requests_left == 0 {
                cx.waker().wake_by_ref();
                return ControlFlow::Continue(());
            }
            if !responded && !read && !drained {
                return self.poll_idle(cx);
            }
        }
    }

    /// Breaks once no more requests will come and all responses are written.
    fn check_finished(&mut self, draining: bool) -> ControlFlow<CloseReason> {
        if !self.pending.is_empty() || self.held.is_some() || !self.outbound.is_empty() {
            return ControlFlow::Continue(());
        }
        if let Some(reason) = self.rejection.take() {
            self.stream.discard(DISCARD_MAX);
            return ControlFlow::Break(CloseReason::Rejected(reason));
        }
        if self.info.client.is_redirected() {
            self.stream.discard(DISCARD_MAX);
            return ControlFlow::Break(CloseReason::Redirected);
        }
        if draining {
            return ControlFlow::Break(CloseReason::ShuttingDown);
        }
        if self.peer_closed {
            return ControlFlow::Break(CloseReason::PeerClosed);
        }
        ControlFlow::Continue(())
    }

    /// While a client does not read its responses, no more are queued and its requests are not read.
    fn is_full(&self) -> bool {
        self.outbound.len() >= OUTBOUND_MAX
    }

    /// True once the request that held up the others has had its effect.
    fn poll_held(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(held) = &mut self.held else { return false };
        let Poll::Ready(dispatched) = held.effect.as_mut().poll(cx) else { return false };
        if let Some(Held { reservation, size, timer, .. }) = self.held.take() {
            self.progress_check = None;
            self.enqueue(dispatched, reservation, size, timer);
        }
        true
    }

    /// Moves ready responses from the head of the queue to the outbound buffer, until that is full.
    fn poll_responses(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        while !self.is_full() {
            let Some(head) = self.pending.front_mut() else { break };
            let Poll::Ready(outcome) = head.reply.as_mut().poll(cx) else { break };
            self.ready_bytes = self.ready_bytes.saturating_sub(head.response_bytes);
            self.pending_memory -= head.memory;
            // Responses that complete together share one clock reading.
            if !any {
                self.last_active = self.services.clock.mono();
            }
            if let Some(timer) = head.timer {
                timer.stop(&self.services, &outcome, self.last_active);
            }
            self.pending.pop_front();
            any = true;
            self.finish(outcome);
        }
        any
    }

    fn finish(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Write(frame) => {
                let (activity, (api, code)) = (&self.info.client.activity, frame.error);
                activity.record_response(frame.len());
                if code != 0 {
                    let error = SentError::Response(api, ErrorCode::from_code(code));
                    activity.record_error(error, self.last_active);
                }
                self.outbound.push(frame);
                if let Some(reason) = self.info.client.session().failure() {
                    self.rejection = Some(format!("failed re-authentication: {reason}"));
                }
            }
            Outcome::NoResponse => {}
            Outcome::Disconnect(reason) => {
                // Requests after the rejected one get no response.
                self.pending.clear();
                self.pending_memory = HeldBytes::default();
                self.held = None;
                self.rejection = Some(reason);
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> ControlFlow<CloseReason> {
        let before = self.outbound.len();
        match self.outbound.poll_write(cx, &mut self.stream) {
            Poll::Ready(Err(error)) => return ControlFlow::Break(CloseReason::Io(error)),
            Poll::Pending if self.outbound.len() < before => {
                self.last_active = self.services.clock.now().mono;
            }
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        ControlFlow::Continue(())
    }

    /// Dispatches what is in the buffer, then reads more. True when a request was dispatched.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        requests_left: &mut usize,
    ) -> ControlFlow<CloseReason, bool> {
        let (mut dispatched, mut has_read) = (false, false);
        while self.rejection.is_none()
            && self.may_accept()
            && !self.is_throttled(cx)
            && self.read_ahead.poll_room(cx).is_ready()
        {
            match self.inbound.next_frame(cx) {
                Err(error) => {
                    self.rejection = Some(error.to_string());
                    break;
                }
                Ok(NextFrame::Complete(frame, reservation)) => {
                    self.dispatch(frame, reservation);
                    dispatched = true;
                    if *requests_left == POLL_REQUESTS_MAX {
                        self.poll_started = self.last_active;
                    }
                    let is_late = self.last_active.since(self.poll_started) > POLL_TIME_MAX;
                    *requests_left = if is_late { 0 } else { *requests_left - 1 };
                    if *requests_left == 0 {
                        break;
                    }
                    continue;
                }
                Ok(NextFrame::NeedsMemory) => {
                    (self.is_in_frame, self.is_queued) = (false, true);
                    break;
                }
                Ok(NextFrame::NeedsBytes) => self.expect_progress(has_read),
            }
            if self.peer_closed || !self.fill(cx)? {
                break;
            }
            has_read = true;
        }
        ControlFlow::Continue(dispatched)
    }

    fn may_accept(&self) -> bool {
        self.held.is_none()
            && (self.unpipelined_left == 0 || self.pending.is_empty() && self.outbound.is_empty())
            && self.pending.len() < PIPELINE_MAX
            && !self.is_full()
            && self.ready_bytes < OUTBOUND_MAX
            && self.has_memory_to_pipeline()
    }

    /// Whether the client is throttled for exceeding its quota. Its requests are not read meanwhile.
    fn is_throttled(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(until) = self.info.client.throttled_until() else { return false };
        let now = self.services.clock.now().mono;
        if until.since(now).is_zero() {
            self.throttle = None;
            return false;
        }
        self.unpipelined_left = UNPIPELINED_AFTER_THROTTLE;
        let timer = match &mut self.throttle {
            Some((deadline, timer)) if *deadline == until => timer,
            throttle => {
                let counted = throttle.as_ref().map_or(now, |(deadline, _)| now.max(*deadline));
                self.info.client.activity.record_throttle(until.since(counted));
                &mut throttle.insert((until, self.services.clock.sleep_until(until))).1
            }
        };
        timer.as_mut().poll(cx).is_pending()
    }

    /// Reads once; false when there is nothing to read now.
    fn fill(&mut self, cx: &mut Context<'_>) -> ControlFlow<CloseReason, bool> {
        let bytes =
            if self.services.limits.responses.is_low() { SMALL_FRAME_MAX } else { READ_BYTES };
        match self.inbound.poll_read(cx, &mut self.stream, bytes) {
            Poll::Pending => ControlFlow::Continue(false),
            Poll::Ready(Ok(0)) => {
                self.peer_closed = true;
                ControlFlow::Continue(false)
            }
            Poll::Ready(Ok(_)) => ControlFlow::Continue(true),
            Poll::Ready(Err(error)) => ControlFlow::Break(CloseReason::Io(error)),
        }
    }

    /// Counts part of a frame as activity.
    fn expect_progress(&mut self, has_read: bool) {
        let Ok(Some(size)) = self.inbound.next_size() else { return };
        let begins = size > SMALL_FRAME_MAX && !std::mem::replace(&mut self.is_in_frame, true);
        if has_read || begins {
            self.last_active = self.services.clock.mono();
        }
    }

    fn dispatch(&mut self, frame: Bytes, reservation: Arc<Reservation>) {
        (self.is_in_frame, self.progress_check) = (false, None);
        let mut size = RequestSize::of_frame(&frame);
        let mut memory = RequestMemory { frame: Arc::downgrade(&reservation), decoded_bytes: 0 };
        self.read_ahead.record(&reservation);
        let now = self.services.clock.now();
        self.last_active = now.mono;
        self.unpipelined_left = self.unpipelined_left.saturating_sub(1);
        self.info.client.record_request(now.mono);
        self.info.client.activity.record_request(frame.len());
        let timer = RequestTimer::start(&frame, now.mono);
        let handle = || {
            dispatch::client_request(
                &self.services,
                &self.info,
                &mut self.client_ids,
                frame,
                now,
                &mut memory,
            )
        };
        let dispatched =
            if size.frame > WORKER_FRAME_MAX { workers::blocking(handle) } else { handle() };
        size.decoded = memory.decoded_bytes;
        self.enqueue(dispatched, Some(reservation), size, timer);
    }

    /// Queues a dispatched request behind the pending ones.
    fn enqueue(
        &mut self,
        dispatched: Dispatched,
        reservation: Option<Arc<Reservation>>,
        size: RequestSize,
        timer: Option<RequestTimer>,
    ) {
        if let (Dispatched::Now(outcome), Some(timer)) = (&dispatched, timer) {
            timer.stop(&self.services, outcome, self.services.clock.mono());
        }
        match dispatched {
            Dispatched::Now(outcome) if self.pending.is_empty() => self.finish(outcome),
            Dispatched::Now(Outcome::Disconnect(reason)) => self.rejection = Some(reason),
            Dispatched::Now(outcome) => {
                let response_bytes = outcome.len();
                self.ready_bytes += response_bytes;
                let memory = memory::of_outcome(&outcome);
                self.pending_memory += memory;
                let reply = Box::pin(std::future::ready(outcome));
                self.pending.push_back(Pending { reply, response_bytes, memory, timer: None });
            }
            Dispatched::Later(reply) => {
                let memory = size.while_pending();
                self.pending_memory += memory;
                self.pending.push_back(Pending { reply, response_bytes: 0, memory, timer });
            }
            Dispatched::Held(effect) => self.held = Some(Held { effect, reservation, size, timer }),
        }
    }

    /// Closes a connection that is idle or does not read its responses; otherwise rearms the timer. A client
    /// that waits for a response or for memory is not idle.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> ControlFlow<CloseReason> {
        while self.idle_timer.as_mut().poll(cx).is_ready() {
            let now = self.services.clock.now().mono;
            let stalled = self.is_in_frame && self.may_accept();
            // A client that has closed its side can send nothing more, so it is not exempt.
            let waits = (self.is_queued || !self.pending.is_empty() || self.held.is_some())
                && self.outbound.is_empty();
            let exempt = waits && !stalled && !self.peer_closed;
            let since = if exempt { now } else { self.last_active };
            let deadline = since.plus(self.services.limits.idle_max);
            if deadline > now {
                self.idle_timer = self.services.clock.sleep_until(deadline);
            } else if self.inbound.reset_wake_threshold(&self.stream) {
                // A slow client's bytes may have arrived without waking this task.
                self.idle_timer = self.services.clock.sleep_until(now.plus(FINAL_READ_GRACE));
            } else {
                return ControlFlow::Break(CloseReason::Idle);
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests;
