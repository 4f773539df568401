//! Connects a partition to its Raft group. `partition` is the lower module and knows only [`RunningGroup`].

use std::any::Any;
use std::sync::Arc;

use ottla_protocol::model::Offset;

use super::Group;
use super::role::ResignCause;
use crate::partition::group::{ClosedSegments, PurgeUrgency, RemoteStateProposal, RunningGroup};
use crate::partition::{Partition, Proposal, RemoteState, RemoteStateError};

impl Partition {
    /// The group of this partition, unless it has one replica.
    #[must_use]
    pub fn group(&self) -> Option<Arc<Group>> {
        let group: Arc<dyn Any + Send + Sync> = self.running_group()?;
        group.downcast().ok()
    }
}

impl RunningGroup for Group {
    fn propose(&self, proposal: Arc<Proposal>) {
        Self::propose(self, proposal);
    }

    fn release_proposal_memory(&self) {
        self.proposer.release_memory();
    }

    fn propose_remote_state(&self, state: RemoteState) -> RemoteStateProposal<'_> {
        Box::pin(async move {
            let accepted = Self::propose_remote_state(self, state).await;
            accepted.map_err(|error| RemoteStateError::Group(error.into()))
        })
    }

    fn awaits_first_commit(&self) -> bool {
        let leadership = self.leadership();
        leadership.leader == Some(self.replica()) && !leadership.leads_here
    }

    fn is_replaceable(&self) -> bool {
        Self::is_replaceable(self)
    }

    fn is_sole_voter(&self) -> bool {
        self.other_voter_count() == 0
    }

    fn give_up_leadership(&self) {
        self.resign(self.leadership().epoch, ResignCause::Impaired);
    }

    fn delete_expired(self: Arc<Self>, offset: Offset) {
        self.expire(offset);
    }

    fn purge_for_retention(self: Arc<Self>, offset: Offset) {
        self.purge_below(offset);
    }

    fn purge_for_compaction(self: Arc<Self>, closed: &ClosedSegments, urgency: PurgeUrgency) {
        self.purge_closed(closed, urgency);
    }

    fn has_copying_follower(&self) -> bool {
        self.is_copied_by_a_lagging_follower()
    }
}
