//! Tracks the outcome of a batch that was submitted to a partition, and notifies its producer.
//!
//! The outcome advances in steps, which the partition and its group decide.
//!
//! Invariant: a batch is `Committed` only if the leader that appended it saw it commit. If the
//! leadership ends first, the batch stays `Unknown`, whatever the log holds later.

use std::sync::Arc;

use ottla_platform::memory::Reservation;
use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_storage::{AppendInfo, AppendOrigin, LeaderBatch};
use parking_lot::Mutex;

use super::PartitionError;
use crate::executor::wait::Countdown;

/// A batch that a producer submitted to the leader.
#[derive(Debug)]
pub struct Proposal {
    pub batch: LeaderBatch,
    pub origin: AppendOrigin,
    /// How many bytes of memory the payload keeps alive: the request frame's length.
    pub frame_bytes: usize,
    pub now: Now,
    /// The only epoch in which it may be appended, if there is one.
    pub epoch: Option<LeaderEpoch>,
    /// Receives the outcome.
    pub submission: Arc<Submission>,
}

impl Drop for Proposal {
    /// A proposal that is dropped while pending never reached the log.
    fn drop(&mut self) {
        self.submission.mark_not_leader();
    }
}

/// The stage that a batch must reach before its producer is notified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AckLevel {
    /// In the leader's log (acks=1).
    Appended,
    /// On a majority, with the topic's durability (acks=all).
    Committed,
}

/// The outcome of a batch.
#[derive(Debug)]
pub enum Outcome {
    /// The batch has not been processed yet.
    Pending,
    /// The batch is in the leader's log but not committed yet.
    Appended(AppendInfo),
    Committed(AppendInfo),
    /// Nothing was appended.
    Rejected(PartitionError),
    /// This node does not lead; nothing was appended.
    NotLeader,
    /// The batch was appended, and then the leader changed or paused, or the log became unusable. It may or
    /// may not be committed eventually. The producer must retry.
    Unknown(AppendInfo),
}

impl Outcome {
    fn keeps_waiting(&self, ack_level: AckLevel) -> bool {
        match self {
            Self::Pending => true,
            Self::Appended(_) => ack_level == AckLevel::Committed,
            _ => false,
        }
    }
}

/// The reservations of a batch that waits for its append.
#[derive(Debug, Default)]
pub struct QueuedMemory {
    /// Shared by the batches of one request.
    pub frame: Option<Arc<Reservation>>,
    /// For a batch that was recompressed.
    pub rebuilt: Option<Reservation>,
}

/// The progress of one submitted batch.
#[derive(Debug)]
pub struct Submission {
    ack_level: AckLevel,
    is_replicated: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    outcome: Outcome,
    wait: Option<Arc<Countdown>>,
    is_error_taken: bool,
    memory: QueuedMemory,
}

impl State {
    #[inline]
    fn new(ack_level: AckLevel, outcome: Outcome, wait: Option<&Arc<Countdown>>) -> Self {
        let wait = wait.filter(|_| outcome.keeps_waiting(ack_level)).inspect(|wait| wait.add());
        Self {
            outcome,
            wait: wait.cloned(),
            is_error_taken: false,
            memory: QueuedMemory::default(),
        }
    }
}

impl Submission {
    /// Adds one count to `wait`, and releases it once the batch reaches `ack_level` or fails.
    #[must_use]
    pub fn new(ack_level: AckLevel, wait: Option<&Arc<Countdown>>) -> Arc<Self> {
        let state = Mutex::new(State::new(ack_level, Outcome::Pending, wait));
        Arc::new(Self { ack_level, is_replicated: true, state })
    }

    /// As [`Self::new`], for a batch that was appended or rejected without a Raft group.
    #[inline]
    pub(super) fn unreplicated(
        ack_level: AckLevel,
        outcome: Outcome,
        wait: Option<&Arc<Countdown>>,
    ) -> Arc<Self> {
        let state = Mutex::new(State::new(ack_level, outcome, wait));
        Arc::new(Self { ack_level, is_replicated: false, state })
    }

    /// Keeps `memory` until the batch is appended or refused, whether or not its producer waits.
    pub fn hold(&self, mut memory: QueuedMemory) {
        let mut state = self.state.lock();
        if matches!(state.outcome, Outcome::Pending) {
            std::mem::swap(&mut state.memory, &mut memory);
        }
    }

    /// Whether a Raft group decides the outcome, and not the local disk alone.
    #[must_use]
    pub const fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    /// The error of a batch that was rejected within the call that submitted it. It is returned only once.
    #[must_use]
    #[inline]
    pub fn take_immediate_rejection(&self) -> Option<PartitionError> {
        if self.is_replicated {
            return None;
        }
        match self.outcome() {
            Outcome::Rejected(error) => Some(error),
            _ => None,
        }
    }

    #[must_use]
    pub const fn ack_level(&self) -> AckLevel {
        self.ack_level
    }

    /// Returns the current outcome. An error is returned only once.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let mut state = self.state.lock();
        debug_assert!(!state.is_error_taken, "an earlier call has taken the producer's error");
        state.is_error_taken = matches!(state.outcome, Outcome::Rejected(_));
        match &state.outcome {
            Outcome::Pending => Outcome::Pending,
            Outcome::Appended(info) => Outcome::Appended(*info),
            Outcome::Committed(info) => Outcome::Committed(*info),
            Outcome::Unknown(info) => Outcome::Unknown(*info),
            Outcome::NotLeader => Outcome::NotLeader,
            Outcome::Rejected(_) => std::mem::replace(&mut state.outcome, Outcome::NotLeader),
        }
    }

    /// The offset after the batch, once it has been appended.
    #[must_use]
    pub fn committed_at(&self) -> Option<Offset> {
        match &self.state.lock().outcome {
            Outcome::Appended(info) | Outcome::Committed(info) => Some(info.last_offset.next()),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_committed(&self) -> bool {
        matches!(self.state.lock().outcome, Outcome::Committed(_))
    }

    /// Whether the log has refused the batch.
    #[must_use]
    pub fn is_rejected(&self) -> bool {
        matches!(self.state.lock().outcome, Outcome::Rejected(_))
    }

    /// Whether nothing was decided yet.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        matches!(self.state.lock().outcome, Outcome::Pending)
    }

    /// Whether the batch failed because this replica does not lead its group, or no longer does.
    #[must_use]
    pub fn lost_leader(&self) -> bool {
        self.is_replicated
            && matches!(self.state.lock().outcome, Outcome::NotLeader | Outcome::Unknown(_))
    }

    pub(crate) fn mark_appended(&self, info: AppendInfo) {
        self.transition(|outcome| match outcome {
            Outcome::Pending => Some(Outcome::Appended(info)),
            _ => None,
        });
    }

    pub(crate) fn mark_committed(&self) {
        self.transition(|outcome| match outcome {
            Outcome::Appended(info) => Some(Outcome::Committed(*info)),
            _ => None,
        });
    }

    pub(crate) fn reject(&self, error: PartitionError) {
        let mut error = Some(error);
        self.transition(|outcome| match outcome {
            Outcome::Pending => error.take().map(Outcome::Rejected),
            _ => None,
        });
    }

    pub(crate) fn mark_not_leader(&self) {
        self.transition(|outcome| match outcome {
            Outcome::Pending => Some(Outcome::NotLeader),
            _ => None,
        });
    }

    /// Ends the producer's wait, if it still waits, because the replica no longer leads.
    pub fn abandon(&self) {
        if self.state.lock().wait.is_some() {
            self.mark_leader_lost();
        }
    }

    /// Releases the producer's countdown without changing the outcome, because its timeout has passed.
    pub fn stop_waiting(&self) {
        let wait = self.state.lock().wait.take();
        if let Some(wait) = wait {
            wait.done();
        }
    }

    /// Records that the batch's leader has lost its leadership.
    pub(crate) fn mark_leader_lost(&self) {
        self.transition(|outcome| match outcome {
            Outcome::Pending => Some(Outcome::NotLeader),
            Outcome::Appended(info) => Some(Outcome::Unknown(*info)),
            _ => None,
        });
    }

    fn transition(&self, next: impl FnOnce(&Outcome) -> Option<Outcome>) {
        let mut state = self.state.lock();
        let Some(outcome) = next(&state.outcome) else { return };
        let keeps_waiting = outcome.keeps_waiting(self.ack_level);
        state.outcome = outcome;
        let _released = std::mem::take(&mut state.memory);
        let wait = if keeps_waiting { None } else { state.wait.take() };
        drop(state);
        if let Some(wait) = wait {
            wait.done();
        }
    }
}
