//! The two ways in which a leader stops serving without a successor: it pauses, or it resigns.
//!
//! Either way it accepts no batches and renews no lease, and the driver withdraws its claim. None of that
//! waits for the Raft core, which a disk may block. A paused leader keeps its term; a resigned one never
//! leads in it again.
//!
//! Invariant: a paused leader resumes only when its whole log is committed, so every batch whose outcome it
//! reported as unknown is decided. `docs/design/leadership.md` has the argument.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::LeaderEpoch;

use super::role::{ResignCause, RoleEvent, abstention};
use super::{CommittedLeaderId, Group, LogId, Vote};

/// How long an impaired replica leaves the election to its followers. They cannot elect another leader if one
/// of them is down and the other lacks entries.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

impl Group {
    /// Makes a leader with a lower epoch resign, so that the group continues at `epoch` or above.
    pub fn raise_epoch(&self, epoch: LeaderEpoch) {
        let current = self.leadership().epoch;
        if current < epoch && self.log.holds_term() {
            self.set_handover(true);
            self.resign(current, ResignCause::EpochTooLow(epoch));
        }
    }

    /// Stops serving clients if this replica leads in `epoch`.
    pub(super) fn pause(&self, epoch: LeaderEpoch) {
        let Ok(term) = u64::try_from(epoch.get()) else { return };
        if self.log.transition(RoleEvent::Paused(term)) {
            let partition = Arc::clone(self.partition());
            // No end of the term follows, which would release them.
            self.runtime.spawn(preemptible(async move { partition.release_remaining_waiters() }));
        }
    }

    /// Serves clients again if this replica paused in `epoch`, and its whole log is committed.
    pub(super) fn resume(&self, epoch: LeaderEpoch) {
        let Ok(term) = u64::try_from(epoch.get()) else { return };
        let last = self.log.with_map(|map| map.last()).map(|point| point.index);
        let applied = self.log.applied.lock().last.map(|point| point.index);
        // An entry counts as applied a moment before the high watermark covers it.
        if applied >= last && self.partition().high_watermark() >= self.partition().log_end() {
            self.log.transition(RoleEvent::Resumed(term));
        }
    }

    /// Resigns at once if this replica leads in `epoch`. It may campaign again once the term has ended.
    pub(super) fn resign(&self, epoch: LeaderEpoch, cause: ResignCause) {
        let Ok(term) = u64::try_from(epoch.get()) else { return };
        if !self.log.transition(RoleEvent::Resigned(term)) {
            return;
        }
        if !matches!(cause, ResignCause::EpochTooLow(_)) {
            self.set_handover(false);
        }
        let (raft, id) = (self.raft.clone(), self.id());
        tracing::debug!(group = %id, %epoch, ?cause, "the leader resigned");
        let next = match cause {
            ResignCause::EpochTooLow(epoch) => epoch.get().unsigned_abs().into(),
            _ => term + 1,
        };
        // openraft has no call that ends a term, but a vote in a later one has that effect.
        let request = VoteRequest {
            vote: abstention(next),
            last_log_id: Some(LogId::new(CommittedLeaderId::new(next), u64::MAX)),
            // Bypasses the lease, which this replica holds itself.
            leadership_transfer_from: Some(Vote::new_committed(term, self.replica())),
        };
        self.runtime.spawn(preemptible(async move {
            if cause == ResignCause::Impaired {
                tokio::time::sleep(SUCCESSOR_TIMEOUT).await;
            }
            if let Err(error) = raft.vote(request).await {
                tracing::debug!(group = %id, %error, "the replica stopped before its term ended");
            }
        }));
    }
}
