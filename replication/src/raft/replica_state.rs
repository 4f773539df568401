//! The state of one Raft instance, from which follows whether the replica may vote or campaign.
//!
//! This is pure code. It combines the [`role`](super::role) with what the replica has forgotten: entries that
//! it acknowledged, and a lease that it granted before a restart.
//!
//! Invariant: a replica that may have lost acknowledged entries never helps to elect a log that is older than
//! one that survives on a voter.

use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_protocol::model::MonoTime;
use ottla_quorum::witness::EntryId;

use super::journal::{EntryPosition, GroupRecords};
use super::role::{Role, RoleState};
use super::{ReplicaId, TypeConfig, Vote};

/// How long a restarted replica leaves the election to a later log, which may be unable to win it.
const DEFERRAL_MAX: Duration = Duration::from_secs(3);

/// Whether a log has every entry that its replica acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Completeness {
    Complete,
    /// Damage or a power loss may have taken entries of terms up to this one.
    Lost {
        term: u64,
    },
    /// The same, but a log that reaches `best` has all of them that survive.
    Compared {
        term: u64,
        best: EntryId,
    },
}

/// The state of one Raft instance.
#[derive(Debug)]
pub(super) struct ReplicaState {
    pub(super) role: RoleState,
    /// The last durable vote. The role changes before its vote is durable.
    pub(super) saved_vote: Option<Vote>,
    completeness: Completeness,
    /// How far the log reached before recovery shortened it, if that is known.
    pub(super) acknowledged_at_start: Option<EntryPosition>,
    /// The replica had acknowledged entries up to here when it was removed from the group. Comparing logs
    /// does not replace them, because the voters that it knows may have been removed too.
    removed_at: Option<EntryPosition>,
    /// openraft honours a whole lease after a restart, so an earlier election would fail.
    restarted_as_follower_at: Option<MonoTime>,
    first_campaign_at: Option<MonoTime>,
}

impl ReplicaState {
    pub(super) fn recovered(me: ReplicaId, records: &GroupRecords, now: MonoTime) -> Self {
        let role = RoleState::recovered(me, records.vote);
        Self {
            restarted_as_follower_at: matches!(role.role(), Role::Follower(_)).then_some(now),
            first_campaign_at: None,
            acknowledged_at_start: None,
            role,
            saved_vote: records.vote,
            completeness: records
                .lost_term
                .map_or(Completeness::Complete, |term| Completeness::Lost { term }),
            removed_at: records.removed_at,
        }
    }

    pub(super) const fn lost_term(&self) -> Option<u64> {
        match self.completeness {
            Completeness::Complete => None,
            Completeness::Lost { term } | Completeness::Compared { term, .. } => Some(term),
        }
    }

    /// The voters' logs were compared after this instance started, and the latest ends at `best`.
    pub(super) const fn on_compared(&mut self, best: EntryId) {
        if let Some(term) = self.lost_term() {
            self.completeness = Completeness::Compared { term, best };
        }
    }

    /// The log has caught up with the leader of the lost term.
    pub(super) const fn on_caught_up(&mut self) {
        self.completeness = Completeness::Complete;
    }

    /// Whether a log that ends at `last` has every entry that this replica acknowledged.
    pub(super) fn is_complete(&self, last: Option<EntryPosition>) -> bool {
        self.supports(last, None)
    }

    /// Whether the missing entries allow a vote for a log that ends at `candidate`.
    fn supports(&self, last: Option<EntryPosition>, candidate: Option<EntryId>) -> bool {
        // An entry of a later term follows all committed entries of earlier terms.
        let is_past = |term| last.is_some_and(|last| last.term > term);
        let has_reached = |left: EntryPosition| {
            last.is_some_and(|last| {
                last.term == left.term && last.index >= left.index && last.end >= left.end
            })
        };
        self.removed_at.is_none_or(|left| is_past(left.term) || has_reached(left))
            && match self.completeness {
                Completeness::Complete => true,
                Completeness::Lost { term } => is_past(term),
                Completeness::Compared { term, best } => is_past(term) || candidate >= Some(best),
            }
    }

    /// How much longer a leader may hold a lease that this replica granted before its restart.
    pub(super) fn restart_lease_left(&self, lease: Duration, now: MonoTime) -> Duration {
        self.restarted_as_follower_at.map_or(Duration::ZERO, |at| at.plus(lease).since(now))
    }

    /// Records an attempt to campaign, and returns whether a later log should go first.
    pub(super) fn defers_campaign(&mut self, now: MonoTime) -> bool {
        now.since(*self.first_campaign_at.get_or_insert(now)) < DEFERRAL_MAX
    }

    /// Whether Raft may consider a vote request.
    pub(super) fn may_vote(
        &self,
        last: Option<EntryPosition>,
        request: &VoteRequest<TypeConfig>,
    ) -> bool {
        let candidate_last = request.last_log_id.map(|id| (id.leader_id.term, id.index));
        !self.role.is_stopped() && self.supports(last, candidate_last)
    }

    /// Whether this replica may start an election without a leadership transfer.
    pub(super) fn may_campaign(
        &self,
        last: Option<EntryPosition>,
        lease: Duration,
        now: MonoTime,
    ) -> bool {
        self.restart_lease_left(lease, now).is_zero()
            && !self.role.is_stopped()
            && self.supports(last, last.map(|last| (last.term, last.index)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Offset;

    use super::*;

    fn at(term: u64, index: u64) -> Option<EntryPosition> {
        Some(EntryPosition { index, term, end: Offset::ZERO })
    }

    fn state(removed_at: Option<EntryPosition>) -> ReplicaState {
        let records = GroupRecords { lost_term: Some(3), removed_at, ..GroupRecords::default() };
        ReplicaState::recovered(ReplicaId::default(), &records, MonoTime::default())
    }

    #[test]
    fn after_a_loss_only_the_best_surviving_log_gets_a_vote() {
        let mut state = state(None);
        assert!(!state.supports(at(3, 10), Some((3, 110))) && state.is_complete(at(4, 11)));
        state.on_compared((3, 110));
        assert!(
            state.supports(at(3, 10), Some((3, 110))) && !state.supports(at(3, 10), Some((3, 109)))
        );
        let campaigns = |last| state.may_campaign(last, Duration::ZERO, MonoTime::default());
        assert!(campaigns(at(3, 110)) && !campaigns(at(3, 10)) && !state.is_complete(at(3, 110)));
    }

    #[test]
    fn a_comparison_does_not_let_a_removed_replica_vote() {
        let mut state = state(at(3, 50));
        state.on_compared((3, 10));
        assert!(!state.supports(None, Some((3, 10))) && state.supports(at(3, 50), Some((3, 50))));
    }
}
