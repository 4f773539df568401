//! The only way in which a leader gives up its term without a successor.
//!
//! A resigned leader accepts no batches and renews no lease, the driver withdraws its claim, and the
//! followers elect. None of that waits for the Raft core, which a disk may block.

use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_protocol::model::{LeaderEpoch, NodeId, Uuid};

use super::role::RoleEvent;
use super::{CommittedLeaderId, Group, LogId, ReplicaId, Vote};

/// How long a replica with a stalled disk leaves the election to its followers. They cannot elect another
/// leader if one of them is down and the other lacks entries.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a leader resigns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ResignCause {
    NoMajority,
    TransferFailed,
    DiskStalled,
    /// The next leader needs this epoch or a later one.
    EpochTooLow(LeaderEpoch),
}

/// A vote for a nonexistent replica. It is always safe: the others can still elect a leader in that term.
pub(super) fn abstention(term: u64) -> Vote {
    Vote::new(term, ReplicaId { node: NodeId(-1), directory: Uuid::nil() })
}

impl Group {
    /// Makes a leader with a lower epoch resign, so that the group continues at `epoch` or above.
    pub fn raise_epoch(&self, epoch: LeaderEpoch) {
        let current = self.leadership().epoch;
        if current < epoch {
            self.resign(current, ResignCause::EpochTooLow(epoch));
        }
    }

    /// Resigns at once if this replica leads in `epoch`. It may campaign again once the term has ended.
    pub(super) fn resign(&self, epoch: LeaderEpoch, cause: ResignCause) {
        let Ok(term) = u64::try_from(epoch.get()) else { return };
        if !self.log.transition(RoleEvent::Resigned(term)) {
            return;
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
        self.runtime.spawn(async move {
            if cause == ResignCause::DiskStalled {
                tokio::time::sleep(SUCCESSOR_TIMEOUT).await;
            }
            if let Err(error) = raft.vote(request).await {
                tracing::debug!(group = %id, %error, "the replica stopped before its term ended");
            }
        });
    }
}
