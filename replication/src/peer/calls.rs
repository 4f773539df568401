//! Tracks the calls on one connection that wait for a response.
//!
//! Assigns correlation ids, enforces deadlines and delivers results. It does no I/O.
//! Invariant: an append does not time out while the appends before it are being answered. It would still be
//! sent, and on a slow link its retries would queue up behind it, so that none is ever answered in time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::wire::error::{Fault, LinkError, PeerError};
use crate::wire::frame::{Frame, FrameKind};
use crate::wire::primitives::WireReader;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::outbound::QueuePermit;

/// The result of a call: the response's head, since responses have no payload.
pub(crate) type CallResult = Result<bytes::Bytes, PeerError>;

/// Receives the result of one call.
pub(crate) type ResponseReceiver = oneshot::Receiver<CallResult>;

#[derive(Debug)]
struct Call {
    kind: FrameKind,
    sender: oneshot::Sender<CallResult>,
    deadline: MonoTime,
    timeout: Duration,
    /// The call's share of the connection's byte budget, held until the call ends.
    _permit: Option<QueuePermit>,
}

#[derive(Debug, Default)]
struct State {
    last_correlation: u64,
    waiting: BTreeMap<u64, Call>,
    /// The earliest append that was answered since the deadlines were last checked.
    answered_append: Option<u64>,
    /// When a check of the deadlines last found an answered append.
    progress_at: MonoTime,
    broken: Option<Arc<LinkError>>,
}

/// The in-flight calls of a connection.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls(Mutex<State>);

impl PendingCalls {
    /// Registers a call and returns its correlation id.
    ///
    /// # Errors
    /// The connection is broken.
    pub(crate) fn begin(
        &self,
        kind: FrameKind,
        now: MonoTime,
        timeout: Duration,
        permit: Option<QueuePermit>,
    ) -> Result<(u64, ResponseReceiver), PeerError> {
        self.begin_as(None, kind, now, timeout, permit)
    }

    /// As [`Self::begin`], with the id that the fair queue chose, if any.
    pub(crate) fn begin_as(
        &self,
        correlation: Option<u64>,
        kind: FrameKind,
        now: MonoTime,
        timeout: Duration,
        permit: Option<QueuePermit>,
    ) -> Result<(u64, ResponseReceiver), PeerError> {
        let mut state = self.0.lock();
        if let Some(error) = &state.broken {
            return Err(PeerError::Broken(Arc::clone(error)));
        }
        let (sender, waiting) = oneshot::channel();
        state.last_correlation += 1;
        let correlation = correlation.unwrap_or(state.last_correlation);
        let call = Call { kind, sender, deadline: now.plus(timeout), timeout, _permit: permit };
        state.waiting.insert(correlation, call);
        Ok((correlation, waiting))
    }

    /// Delivers a response to its caller, if that is still waiting.
    ///
    /// # Errors
    /// The frame is not a response.
    pub(crate) fn complete(&self, frame: Frame) -> Result<(), LinkError> {
        let result = match frame.kind {
            FrameKind::Response => Ok(frame.head),
            FrameKind::Fault => Err(Fault::read(&mut WireReader::new(frame.head))?.into()),
            _ => return Err(LinkError::UnexpectedFrame),
        };
        let (mut state, correlation) = (self.0.lock(), frame.correlation);
        let call = state.waiting.remove(&correlation);
        // A call that has timed out was ahead in the queue, too.
        if call.as_ref().is_none_or(|call| call.kind == FrameKind::Append) {
            let earliest = state.answered_append.unwrap_or(correlation).min(correlation);
            state.answered_append = Some(earliest);
        }
        drop(state);
        if let Some(call) = call {
            // The caller may have stopped waiting.
            let _ignored = call.sender.send(result);
        }
        Ok(())
    }

    /// The number of calls that wait for a response.
    pub(crate) fn waiting(&self) -> usize {
        self.0.lock().waiting.len()
    }

    /// About how long no append has been answered.
    pub(crate) fn since_progress(&self, now: MonoTime) -> Duration {
        now.since(self.0.lock().progress_at)
    }

    /// Drops a call whose caller has stopped waiting.
    pub(crate) fn forget(&self, correlation: u64) {
        self.0.lock().waiting.remove(&correlation);
    }

    /// Fails the calls whose deadline has passed.
    pub(crate) fn expire(&self, now: MonoTime) {
        let mut state = self.0.lock();
        if let Some(answered) = state.answered_append.take() {
            state.progress_at = now;
            let later = state.waiting.range_mut(answered..).map(|(_, call)| call);
            for call in later.filter(|call| call.kind == FrameKind::Append) {
                call.deadline = now.plus(call.timeout);
            }
        }
        if state.waiting.values().all(|call| call.deadline > now) {
            return;
        }
        let (expired, waiting) = std::mem::take(&mut state.waiting)
            .into_iter()
            .partition(|(_, call)| call.deadline <= now);
        state.waiting = waiting;
        drop(state);
        fail_calls(expired, |call| PeerError::Timeout(call.timeout));
    }

    /// Fails all current and future calls because the connection is broken.
    pub(crate) fn fail_all(&self, error: &Arc<LinkError>) {
        let mut state = self.0.lock();
        state.broken = Some(Arc::clone(error));
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        fail_calls(waiting, |_| PeerError::Broken(Arc::clone(error)));
    }
}

fn fail_calls(calls: BTreeMap<u64, Call>, error: impl Fn(&Call) -> PeerError) {
    for call in calls.into_values() {
        let error = error(&call);
        let _ignored = call.sender.send(Err(error));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    fn response_frame(correlation: u64, text: &'static [u8]) -> Frame {
        let (head, payload) = (Bytes::from_static(text), Bytes::new());
        Frame { correlation, kind: FrameKind::Response, head, payload }
    }

    #[test]
    fn responses_match_their_calls_in_any_order() {
        let calls = PendingCalls::default();
        let (a, mut first) =
            calls.begin(FrameKind::Append, at(0), Duration::from_secs(1), None).unwrap();
        let (b, mut second) =
            calls.begin(FrameKind::Append, at(0), Duration::from_secs(1), None).unwrap();
        calls.complete(response_frame(b, b"b")).unwrap();
        calls.complete(response_frame(a, b"a")).unwrap();
        // A response with an unknown correlation id is dropped.
        calls.complete(response_frame(77, b"?")).unwrap();
        assert_eq!(first.try_recv().unwrap().unwrap(), "a");
        assert_eq!(second.try_recv().unwrap().unwrap(), "b");
    }

    #[test]
    fn only_an_earlier_append_restarts_the_timeout_of_an_append() {
        let calls = PendingCalls::default();
        let begin = |kind| calls.begin(kind, at(0), Duration::from_millis(100), None).unwrap();
        let (heartbeat, _) = begin(FrameKind::Heartbeat);
        let (_, mut overtaken) = begin(FrameKind::Append);
        let (ahead, _) = begin(FrameKind::Append);
        let (_, mut queued) = begin(FrameKind::Append);
        let (_, mut other) = begin(FrameKind::Heartbeat);
        calls.complete(response_frame(heartbeat, b"")).unwrap();
        calls.complete(response_frame(ahead, b"")).unwrap();
        calls.expire(at(90));
        calls.expire(at(189));
        assert!(matches!(overtaken.try_recv(), Ok(Err(PeerError::Timeout(_)))));
        assert!(matches!(other.try_recv(), Ok(Err(PeerError::Timeout(_)))));
        assert!(queued.try_recv().is_err());
        calls.expire(at(190));
        assert!(matches!(queued.try_recv(), Ok(Err(PeerError::Timeout(_)))));
    }

    #[test]
    fn calls_end_at_their_deadline_or_with_the_connection() {
        let calls = PendingCalls::default();
        let (_, mut short) =
            calls.begin(FrameKind::Append, at(0), Duration::from_millis(10), None).unwrap();
        let (_, mut long) =
            calls.begin(FrameKind::Append, at(0), Duration::from_millis(100), None).unwrap();
        calls.expire(at(10));
        assert!(matches!(short.try_recv(), Ok(Err(PeerError::Timeout(_)))));
        assert!(long.try_recv().is_err());
        calls.fail_all(&Arc::new(LinkError::Closed));
        assert!(matches!(long.try_recv(), Ok(Err(PeerError::Broken(_)))));
        assert!(matches!(
            calls.begin(FrameKind::Append, at(0), Duration::ZERO, None),
            Err(PeerError::Broken(_))
        ));
    }
}
