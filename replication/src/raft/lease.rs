//! The leader's lease: confirms leadership, and lets an idle leader append without renewing it first.
//!
//! openraft takes no write without a lease, so a record after a pause would need two round trips. Raft's
//! safety does not depend on that check: an entry commits only once a majority has it. So for batches whose
//! only success is that commit, the leader answers its own heartbeats, and openraft *assumes* a lease.
//!
//! Invariants (`docs/design/leadership.md` has the argument):
//! - An assumed lease confirms nothing. It becomes real once a majority responds to a later request.
//! - No heartbeat is answered locally while a caller waits for the followers' own responses.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::alias::InstantOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::type_config::TypeConfigExt as _;
use ottla_planted_bugs::PlantedBug;
use parking_lot::Mutex;

use super::{Raft, TypeConfig};

/// Why there is no lease.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeaseError {
    #[error("a majority does not respond")]
    TimedOut,
    #[error(transparent)]
    Raft(#[from] RaftError<TypeConfig, LinearizableReadError<TypeConfig>>),
}

impl LeaseError {
    /// Whether too few voters have responded. Otherwise this replica no longer leads.
    pub(super) const fn is_unanswered(&self) -> bool {
        use LinearizableReadError::QuorumNotEnough;
        matches!(self, Self::TimedOut | Self::Raft(RaftError::APIError(QuorumNotEnough(_))))
    }
}

pub(super) struct Lease {
    raft: Raft,
    duration: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The callers of [`Lease::assume`], and the holders of [`RealResponses`].
    assuming: usize,
    confirming: usize,
    /// When a heartbeat was last answered locally, unless a majority is known to have responded since.
    assumed_at: Option<InstantOf<TypeConfig>>,
    /// See [`Lease::last_real_response`].
    responded_at: Option<InstantOf<TypeConfig>>,
    /// See [`Lease::unanswered_since`].
    unanswered_since: Option<InstantOf<TypeConfig>>,
}

/// While this exists, every response to a heartbeat comes from its follower.
#[must_use]
pub(super) struct RealResponses<'a>(&'a Mutex<State>);

impl Drop for RealResponses<'_> {
    fn drop(&mut self) {
        self.0.lock().confirming -= 1;
    }
}

struct Assuming<'a>(&'a Mutex<State>);

impl Drop for Assuming<'_> {
    fn drop(&mut self) {
        self.0.lock().assuming -= 1;
    }
}

impl Lease {
    pub(super) fn new(raft: Raft, duration: Duration) -> Self {
        Self { raft, duration, state: Mutex::default() }
    }

    /// Whether a majority has promised not to elect another leader yet.
    pub(super) async fn is_held(&self) -> bool {
        let _real = self.require_real_responses();
        let is_trusted = !self.is_assumed() || PlantedBug::TrustAssumedLease.is_active();
        is_trusted && self.raft.get_read_log_id(ReadPolicy::LeaseRead).await.is_ok()
    }

    /// Completes once a majority has responded to a new heartbeat.
    pub(super) async fn renew(&self) -> Result<(), LeaseError> {
        let _real = self.require_real_responses();
        self.send_heartbeats().await
    }

    /// Makes openraft accept writes, with no round trip if the followers are caught up.
    pub(super) async fn assume(&self) -> Result<(), LeaseError> {
        // Local answers are about to replace it in openraft's metrics.
        self.last_real_response();
        self.state.lock().assuming += 1;
        let _assuming = Assuming(&self.state);
        self.send_heartbeats().await
    }

    /// Whether openraft's lease may rest on local answers.
    pub(super) fn is_assumed(&self) -> bool {
        let Some(assumed_at) = self.state.lock().assumed_at else { return false };
        // openraft dates a response by its request, so no local answer is later than `assumed_at`.
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked;
        let mut state = self.state.lock();
        state.assumed_at.take_if(|at| *at == assumed_at && acked.is_some_and(|acked| *acked > *at));
        state.assumed_at.is_some()
    }

    /// Whether the followers themselves gave a majority to a request that was sent within `span`.
    pub(super) fn has_responses_within(&self, span: Duration) -> bool {
        self.last_real_response().is_some_and(|at| TypeConfig::now() - at <= span)
    }

    /// When the last request was sent that a majority is known to have responded to.
    fn last_real_response(&self) -> Option<InstantOf<TypeConfig>> {
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked;
        if !self.is_assumed() {
            self.state.lock().responded_at = acked.map(|acked| *acked);
        }
        self.state.lock().responded_at
    }

    /// When the last renewal began that has failed. A follower that works has responded since.
    pub(super) fn unanswered_since(&self) -> Option<InstantOf<TypeConfig>> {
        self.state.lock().unanswered_since
    }

    /// Decides whether a heartbeat that is about to be sent is answered locally instead.
    pub(super) fn answer_locally(&self, is_caught_up: impl FnOnce() -> bool) -> bool {
        let is_wanted = |state: &State| state.assuming > 0 && state.confirming == 0;
        if !is_wanted(&self.state.lock()) || !is_caught_up() {
            return false;
        }
        let mut state = self.state.lock();
        let answers = is_wanted(&state);
        if answers {
            state.assumed_at = Some(TypeConfig::now());
        }
        answers
    }

    pub(super) fn require_real_responses(&self) -> RealResponses<'_> {
        self.state.lock().confirming += 1;
        RealResponses(&self.state)
    }

    async fn send_heartbeats(&self) -> Result<(), LeaseError> {
        let began = TypeConfig::now();
        let read = self.raft.get_read_log_id(ReadPolicy::ReadIndex);
        let result = tokio::time::timeout(self.duration, read).await;
        if !matches!(result, Ok(Ok(_))) {
            self.state.lock().unanswered_since = Some(began);
        }
        result.map_err(|_| LeaseError::TimedOut)??;
        Ok(())
    }
}
