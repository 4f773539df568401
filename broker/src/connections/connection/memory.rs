//! Accounts for what a connection holds while its task waits.
//!
//! While memory is short, a request keeps its reservation only as long as it makes progress. All else counts
//! towards the response pool, where a stalled connection can be closed.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use super::{CloseReason, Connection};
use crate::api::handler::Outcome;
use crate::net::inbound::{REQUEST_OVERHEAD, SMALL_FRAME_MAX};
use crate::net::response_memory::{HeldBytes, Progress, STALLED_AFTER, UNCOUNTED_MAX};
use crate::platform::clock::Sleep;
use crate::platform::memory::Reservation;
use crate::platform::stream::Stream;

/// How often a request that holds a reservation is checked for progress.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// A connection reads between one and two times this many bytes ahead of its appends.
pub(super) const READ_AHEAD_BYTES: usize = 8 << 20;
const READ_AHEAD_POLL: Duration = Duration::from_millis(2);
/// A connection reads no request while its pending ones hold this much.
const PENDING_BYTES_MAX: usize = 4 << 20;
/// An empty queue keeps the space for this many requests.
const IDLE_PENDING_MAX: usize = 8;
/// What TLS has read ahead of a connection that stops reading.
const TLS_READ_BYTES: usize = 64 * 1024;

/// Keeps one producer that is faster than the disks from borrowing the whole budget.
#[derive(Default)]
pub(super) struct ReadAhead {
    bytes: usize,
    /// The frames with which `bytes` last reached [`READ_AHEAD_BYTES`], and the time before.
    newer: Weak<Reservation>,
    older: Weak<Reservation>,
    /// With `acks=0` nothing else wakes the connection after an append.
    timer: Option<Sleep>,
}

impl ReadAhead {
    pub(super) fn record(&mut self, frame: &Arc<Reservation>) {
        self.bytes += frame.bytes();
        if self.bytes >= READ_AHEAD_BYTES {
            self.bytes = 0;
            self.older = std::mem::replace(&mut self.newer, Arc::downgrade(frame));
        }
    }

    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.older.strong_count() > 0 {
            let start = || Box::pin(tokio::time::sleep(READ_AHEAD_POLL)) as Sleep;
            std::task::ready!(self.timer.get_or_insert_with(start).as_mut().poll(cx));
            self.timer = None;
        }
        Poll::Ready(())
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestSize {
    pub(super) frame: usize,
    pub(super) decoded: usize,
    is_produce: bool,
}

impl RequestSize {
    pub(super) fn of_frame(frame: &[u8]) -> Self {
        let is_produce = frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes());
        Self { frame: frame.len(), decoded: 0, is_produce }
    }

    /// An estimate for a request that waits for its response. Produce drops a frame that is not small.
    pub(super) fn while_pending(self) -> HeldBytes {
        let frame = if self.is_produce && self.frame > SMALL_FRAME_MAX { 0 } else { self.frame };
        HeldBytes { total: REQUEST_OVERHEAD + frame + 2 * self.decoded, cached: 0 }
    }
}

pub(super) fn of_outcome(outcome: &Outcome) -> HeldBytes {
    let mut memory = HeldBytes { total: REQUEST_OVERHEAD, cached: 0 };
    if let Outcome::Write(frame) = outcome {
        memory += frame.memory();
    }
    memory
}

impl Connection {
    pub(super) fn has_memory_to_pipeline(&self) -> bool {
        let bytes = self.pending_memory.total;
        bytes <= UNCOUNTED_MAX / 2
            || bytes < PENDING_BYTES_MAX && !self.services.limits.responses.is_low()
    }

    pub(super) fn check_eviction(&self) -> ControlFlow<CloseReason> {
        const CAUSE: &str =
            "closing a stalled connection: others need its part of ottla.memory.bytes";
        if !self.memory.is_evicted() {
            return ControlFlow::Continue(());
        }
        if let Some(suppressed) =
            self.services.log_limiter.record(CAUSE, self.services.clock.mono())
        {
            tracing::warn!(peer = %self.info.peer, suppressed, "{CAUSE}");
        }
        ControlFlow::Break(CloseReason::Evicted)
    }

    /// Runs at the end of every wake-up.
    pub(super) fn account_memory(&mut self, cx: &mut Context<'_>) {
        if !self.is_queued {
            self.inbound.stop_waiting();
        }
        self.check_progress(cx);
        if self.pending.is_empty() {
            self.pending.shrink_to(IDLE_PENDING_MAX);
        }
        let mut held = self.outbound.trim();
        held += self.pending_memory;
        held.total += self.inbound.trim();
        if let Some(request) = &self.held {
            held.total += request.size.decoded
                + request.reservation.as_ref().map_or(request.size.frame, |_| 0);
        }
        if self.is_queued && matches!(*self.stream, Stream::Wrapped(_)) {
            held.total += TLS_READ_BYTES;
        }
        let waits_for_client = self.is_in_frame || !self.outbound.is_empty();
        self.memory.report(held, Progress { at: self.last_active, waits_for_client }, cx.waker());
    }

    /// Releases the reservation of a request that has stalled while memory is short. One that arrives at all
    /// keeps it, because the halves of many frames would leave no memory to complete any.
    fn check_progress(&mut self, cx: &mut Context<'_>) {
        let held = self.held.as_ref().and_then(|held| held.reservation.as_deref());
        let Some(reservation) = held.or_else(|| Some(self.inbound.reservation()?.0)) else {
            self.progress_check = None;
            return;
        };
        let clock = &self.services.clock;
        let start = || clock.sleep_until(clock.mono().plus(PROGRESS_INTERVAL));
        if self.progress_check.get_or_insert_with(start).as_mut().poll(cx).is_pending() {
            return;
        }
        let is_stalled = clock.mono().since(self.last_active) >= STALLED_AFTER;
        if is_stalled && reservation.pool().budget().is_short() {
            if let Some(held) = &mut self.held {
                held.reservation = None;
            } else if !self.inbound.reset_wake_threshold(&self.stream) {
                // Every byte would have woken this task, so none has arrived.
                self.inbound.release_memory();
            }
        }
        // The next wake-up starts a new timer, or lowers the socket's wake threshold.
        self.progress_check = None;
        cx.waker().wake_by_ref();
    }
}
