//! Picks the next step that moves a Raft group's membership towards the assignment in the metadata.
//!
//! [`next_step`] is pure and does not execute the step.
//! Invariants: a replica becomes a voter only once it has caught up. A leader that may be behind the object
//! store adds and promotes none. A leader that is being removed leads until the remaining replicas are
//! voters, and then transfers leadership to one of them. A reassignment is reported as complete only when no
//! replica that it removes is a voter.

use std::collections::BTreeSet;

use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;
use ottla_replication::raft::ReplicaId;

/// A group as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Members {
    /// The leader.
    pub(super) me: ReplicaId,
    /// The replicas that vote.
    pub(super) voters: BTreeSet<ReplicaId>,
    pub(super) witness: WitnessFacts,
    /// Whether the group is in joint consensus: the voters include both sides of an unfinished change.
    pub(super) changing: bool,
    /// Voters and learners.
    pub(super) known: BTreeSet<ReplicaId>,
    /// Followers that were recently caught up.
    pub(super) caught_up: BTreeSet<ReplicaId>,
    /// Voters whose brokers are starting or stopping. They may replicate, but must not get the leadership.
    pub(super) inactive: BTreeSet<ReplicaId>,
    /// The assigned brokers that are fenced, or whose replica is in a failed log directory.
    pub(super) offline: Vec<NodeId>,
    /// Whether the leader may lack records that the partition has uploaded, as after a restore of its disk.
    /// A new replica would not know that. Once elected, it would give out the uploaded offsets again.
    pub(super) may_be_behind_store: bool,
}

/// What decides whether the witness is a voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WitnessFacts {
    /// The cluster uses witnesses.
    pub(super) is_enabled: bool,
    /// The metadata has its state.
    pub(super) is_registered: bool,
    pub(super) is_voter: bool,
}

impl WitnessFacts {
    /// A partition with three replicas gets none for the moment in which a move gives it four voters.
    fn is_wanted(self, state: &PartitionImage) -> bool {
        let is_even = |replicas| QuorumRule::majority_of(replicas).is_even();
        self.is_enabled && (is_even(state.target().count()) || is_even(state.replication_factor()))
    }

    fn needs_registration(self, state: &PartitionImage) -> bool {
        self.is_wanted(state) && !self.is_registered
    }

    /// Whether it belongs in a set with this many replicas.
    fn votes_with(self, replicas: usize, state: &PartitionImage) -> bool {
        self.is_wanted(state) && QuorumRule::majority_of(replicas).is_even()
    }

    pub(super) fn is_reconciled(self, replicas: usize, state: &PartitionImage) -> bool {
        !self.needs_registration(state) && self.is_voter == self.votes_with(replicas, state)
    }
}

/// The next step of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Finishes a voter change that a leader change or a timeout interrupted.
    FinishChange,
    AddLearner(ReplicaId),
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Replicas have not caught up yet.
    Wait,
    RegisterWitness,
    /// They may include the witness.
    SetVoters(BTreeSet<ReplicaId>),
    /// This replica is being removed, so another leader has to do the last step.
    TransferLeadership(ReplicaId),
    Report,
}

/// The replica that the metadata assigns to a broker; `None` while its directory is unknown.
fn assigned(me: ReplicaId, state: &PartitionImage, node: NodeId) -> Option<ReplicaId> {
    if node == me.node {
        return Some(me);
    }
    Some(ReplicaId { node, directory: state.key_of(node)? })
}

/// Whether these are the target voters, and no reassignment waits for a report.
pub(super) fn is_reconciled(
    me: ReplicaId,
    voters: &BTreeSet<ReplicaId>,
    state: &PartitionImage,
) -> bool {
    let target: Option<BTreeSet<_>> =
        state.target().map(|node| assigned(me, state, node)).collect();
    !state.is_reassigning() && target.as_ref() == Some(voters)
}

/// The voters that the group can have now; `None` if a reassignment has to wait for a replica.
fn next_voters(members: &Members, state: &PartitionImage) -> Option<BTreeSet<ReplicaId>> {
    let Members { me, voters, caught_up, offline, may_be_behind_store, .. } = members;
    let may_promote = |learner: &ReplicaId| caught_up.contains(learner) && !may_be_behind_store;
    let (mut next, mut missing) = (BTreeSet::new(), Vec::new());
    for node in state.target() {
        match assigned(*me, state, node) {
            Some(one) if one == *me || voters.contains(&one) || may_promote(&one) => {
                next.insert(one);
            }
            _ => {
                missing.push(node);
                // A lost disk keeps its vote until its successor takes it, so the majority does not shrink.
                next.extend(voters.iter().filter(|voter| voter.node == node));
            }
        }
    }
    if missing.is_empty() || !state.is_reassigning() {
        return Some(next);
    }
    // An old replica that is offline may never return, as after an unclean election. The reassignment ends
    // without it, unless that would delete more working copies than it keeps.
    let is_excused = |node: &NodeId| offline.contains(node) && !state.adding.contains(node);
    let works = |replica: &&ReplicaId| !offline.contains(&replica.node);
    let (kept, deleted) = (next.iter().filter(works), voters.difference(&next).filter(works));
    (missing.iter().all(is_excused) && kept.count() >= deleted.count().max(1)).then_some(next)
}

/// The next step; `None` if the group has its target members, or this replica must not change them.
pub(super) fn next_step(members: &Members, state: &PartitionImage) -> Option<Step> {
    let Members { me, voters, witness, changing, known, caught_up, inactive, .. } = members;
    if *changing {
        return Some(Step::FinishChange);
    }
    // A removed leader keeps leading for a moment, but makes no more changes.
    if voters.is_empty() || !known.contains(me) {
        return None;
    }
    let target: Vec<_> = state.target().filter_map(|node| assigned(*me, state, node)).collect();
    let mut obsolete = known - voters;
    obsolete.retain(|learner| !target.contains(learner));
    if !obsolete.is_empty() {
        return Some(Step::RemoveLearners(obsolete));
    }
    if let Some(new) = target.iter().find(|replica| !known.contains(replica)) {
        // Even a learner must not copy a log that is behind the store: an unclean election can choose it.
        return Some(if members.may_be_behind_store { Step::Wait } else { Step::AddLearner(*new) });
    }
    if witness.needs_registration(state) {
        return Some(Step::RegisterWitness);
    }
    let Some(mut next) = next_voters(members, state) else { return Some(Step::Wait) };
    let is_leaving = next.insert(*me);
    let has_witness = witness.votes_with(next.len(), state);
    if next != *voters || has_witness != witness.is_voter {
        next.extend(has_witness.then_some(ReplicaId::WITNESS));
        return Some(Step::SetVoters(next));
    }
    if is_leaving {
        let successor =
            target.iter().find(|one| caught_up.contains(one) && !inactive.contains(one));
        return Some(successor.copied().map_or(Step::Wait, Step::TransferLeadership));
    }
    if state.is_reassigning() {
        return Some(Step::Report);
    }
    (!is_reconciled(*me, voters, state)).then_some(Step::Wait)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::model::{LeaderEpoch, Uuid};

    fn replica(node: i32) -> ReplicaId {
        ReplicaId {
            node: NodeId(node),
            directory: Uuid::from_u128(100 + u128::from(node.unsigned_abs())),
        }
    }

    fn replicas(nodes: &[i32]) -> BTreeSet<ReplicaId> {
        nodes.iter().copied().map(replica).collect()
    }

    /// A partition with these replicas, some of which are being added or removed.
    fn state(replicas: &[i32], adding: &[i32], removing: &[i32]) -> PartitionImage {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        PartitionImage {
            replicas: nodes(replicas),
            directories: replicas.iter().map(|node| replica(*node).directory).collect(),
            initial_replicas: Vec::new(),
            keys: Vec::new(),
            formation: None,
            isr: nodes(replicas),
            adding: nodes(adding),
            removing: nodes(removing),
            leader: NodeId(replicas[0]),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
        }
    }

    fn members(voters: &[i32], known: &[i32], caught_up: &[i32]) -> Members {
        let (voters, known) = (replicas(voters), replicas(known));
        Members {
            me: replica(0),
            voters,
            witness: WitnessFacts::default(),
            changing: false,
            known,
            caught_up: replicas(caught_up),
            inactive: BTreeSet::new(),
            offline: Vec::new(),
            may_be_behind_store: false,
        }
    }

    #[test]
    fn growing_adds_learners_waits_promotes_and_reports() {
        let wanted = state(&[0, 1, 2], &[1, 2], &[]);
        let next = |voters: &[i32], known: &[i32], caught_up: &[i32]| {
            next_step(&members(voters, known, caught_up), &wanted)
        };
        assert_eq!(next(&[0], &[0], &[]), Some(Step::AddLearner(replica(1))));
        assert_eq!(next(&[0], &[0, 1], &[]), Some(Step::AddLearner(replica(2))));
        assert_eq!(next(&[0], &[0, 1, 2], &[1]), Some(Step::Wait), "2 lags");
        let all = replicas(&[0, 1, 2]);
        assert_eq!(next(&[0], &[0, 1, 2], &[1, 2]), Some(Step::SetVoters(all)));
        assert_eq!(next(&[0, 1, 2], &[0, 1, 2], &[]), Some(Step::Report));
    }

    #[test]
    fn the_witness_is_registered_first_and_then_follows_the_parity_of_the_voters() {
        let next = |state: &PartitionImage, voters: &[i32], is_registered, is_voter| {
            let witness = WitnessFacts { is_enabled: true, is_registered, is_voter };
            let all = Vec::from_iter(state.replicas.iter().map(|node| node.0));
            next_step(&Members { witness, ..members(voters, &all, &all) }, state)
        };
        let with_witness = |nodes| Step::SetVoters(&replicas(nodes) | &[ReplicaId::WITNESS].into());
        let two = state(&[0, 1], &[], &[]);
        assert_eq!(next(&two, &[0, 1], false, false), Some(Step::RegisterWitness));
        assert_eq!(next(&two, &[0, 1], true, false), Some(with_witness(&[0, 1])));
        assert_eq!(next(&two, &[0, 1], true, true), None);
        let growing = state(&[0, 1, 2], &[2], &[]);
        assert_eq!(
            next(&growing, &[0, 1], true, true),
            Some(Step::SetVoters(replicas(&[0, 1, 2])))
        );
        let moving = state(&[1, 2, 3, 0], &[3], &[0]);
        let four = replicas(&[0, 1, 2, 3]);
        assert_eq!(next(&moving, &[0, 1, 2], false, false), Some(Step::SetVoters(four)));
    }

    #[test]
    fn a_witness_that_is_switched_off_stops_being_a_voter() {
        let witness = WitnessFacts { is_enabled: false, is_registered: true, is_voter: true };
        let members = Members { witness, ..members(&[0, 1], &[0, 1], &[1]) };
        let step = next_step(&members, &state(&[0, 1], &[], &[]));
        assert_eq!(step, Some(Step::SetVoters(replicas(&[0, 1]))));
    }

    /// Otherwise dead voters of the old configuration could leave the group without a leader forever.
    #[test]
    fn an_interrupted_voter_change_is_finished_first() {
        let half = Members { changing: true, ..members(&[0, 1, 2], &[0, 1, 2], &[1, 2]) };
        assert_eq!(next_step(&half, &state(&[0, 1, 2], &[], &[])), Some(Step::FinishChange));
        assert_eq!(next_step(&half, &state(&[0, 1], &[], &[2])), Some(Step::FinishChange));
    }

    #[test]
    fn a_reconciled_group_needs_no_step() {
        let quiet = state(&[0, 1, 2], &[], &[]);
        let settled = |voters: &[i32], state| is_reconciled(replica(0), &replicas(voters), state);
        assert!(settled(&[0, 1, 2], &quiet) && !settled(&[0, 1], &quiet));
        assert!(!settled(&[0, 1, 2], &state(&[0, 1, 2], &[2], &[])), "completion is unreported");
        assert_eq!(next_step(&members(&[0, 1, 2], &[0, 1, 2], &[]), &quiet), None);
        assert_eq!(next_step(&members(&[], &[], &[]), &quiet), None, "the membership is unknown");
    }

    #[test]
    fn a_departing_leader_transfers_to_the_first_caught_up_replica() {
        let wanted = state(&[1, 2, 0], &[1, 2], &[0]);
        let next = |voters: &[i32], caught_up: &[i32]| {
            next_step(&members(voters, &[0, 1, 2], caught_up), &wanted)
        };
        assert_eq!(
            next(&[0], &[1, 2]),
            Some(Step::SetVoters(replicas(&[0, 1, 2]))),
            "the leader stays a voter for now"
        );
        assert_eq!(next(&[0, 1, 2], &[1, 2]), Some(Step::TransferLeadership(replica(1))));
        assert_eq!(next(&[0, 1, 2], &[2]), Some(Step::TransferLeadership(replica(2))));
        assert_eq!(next(&[0, 1, 2], &[]), Some(Step::Wait));
        let starting =
            Members { inactive: replicas(&[1]), ..members(&[0, 1, 2], &[0, 1, 2], &[1, 2]) };
        assert_eq!(next_step(&starting, &wanted), Some(Step::TransferLeadership(replica(2))));
        let other = Members { me: replica(1), ..members(&[0, 1, 2], &[0, 1, 2], &[]) };
        assert_eq!(
            next_step(&other, &wanted),
            Some(Step::SetVoters(replicas(&[1, 2]))),
            "the new leader completes the change"
        );
    }

    #[test]
    fn a_leader_that_was_removed_leaves_the_rest_to_the_next() {
        let wanted = state(&[0, 1, 2], &[], &[]);
        let removed = members(&[1, 2], &[1, 2], &[1, 2]);
        assert_eq!(next_step(&removed, &wanted), None);
        let next = Members { me: replica(1), ..removed };
        assert_eq!(next_step(&next, &wanted), Some(Step::AddLearner(replica(0))));
    }

    #[test]
    fn a_replaced_disk_is_another_replica() {
        let mut wanted = state(&[0, 1, 2], &[], &[]);
        let fresh = ReplicaId { directory: Uuid::from_u128(7), ..replica(2) };
        wanted.directories[2] = fresh.directory;
        let mut now = members(&[0, 1, 2], &[0, 1, 2], &[1]);
        assert_eq!(next_step(&now, &wanted), Some(Step::AddLearner(fresh)));
        now.known.insert(fresh);
        assert_eq!(next_step(&now, &wanted), Some(Step::Wait));
        now.caught_up.insert(fresh);
        let voters = BTreeSet::from([replica(0), replica(1), fresh]);
        assert_eq!(next_step(&now, &wanted), Some(Step::SetVoters(voters)));
    }

    #[test]
    fn after_an_unclean_election_each_replica_is_promoted_once_caught_up() {
        let restarted = state(&[0, 1, 2], &[], &[]);
        let next = |caught_up: &[i32]| next_step(&members(&[0], &[0, 1, 2], caught_up), &restarted);
        assert_eq!(next(&[]), Some(Step::Wait));
        assert_eq!(next(&[1]), Some(Step::SetVoters(replicas(&[0, 1]))));
        let growing = state(&[0, 1, 2], &[1, 2], &[]);
        let waits = next_step(&members(&[0], &[0, 1, 2], &[1]), &growing);
        assert_eq!(waits, Some(Step::Wait), "a reassignment is one step");
    }

    #[test]
    fn a_leader_that_may_be_behind_the_store_adds_and_promotes_no_learner() {
        let wanted = state(&[1, 0], &[1], &[0]);
        let next = |voters: &[i32], known: &[i32]| {
            let behind = Members { may_be_behind_store: true, ..members(voters, known, &[1]) };
            next_step(&behind, &wanted)
        };
        assert_eq!(next(&[0], &[0]), Some(Step::Wait));
        assert_eq!(next(&[0], &[0, 1]), Some(Step::Wait));
        assert_eq!(next(&[0, 1], &[0, 1]), Some(Step::TransferLeadership(replica(1))));
    }

    #[test]
    fn a_reassignment_waits_for_a_replica_whose_directory_is_unknown() {
        let mut wanted = state(&[0, 1, 2], &[1, 2], &[]);
        wanted.directories[2] = Uuid::nil();
        assert_eq!(next_step(&members(&[0], &[0, 1], &[1]), &wanted), Some(Step::Wait));
    }

    #[test]
    fn an_early_cancellation_only_removes_the_learners() {
        let cancelled = state(&[0, 1], &[1], &[1]);
        let next = |known: &[i32]| next_step(&members(&[0], known, &[1]), &cancelled);
        assert_eq!(next(&[0, 1]), Some(Step::RemoveLearners(replicas(&[1]))));
        assert_eq!(next(&[0]), Some(Step::Report));
    }

    #[test]
    fn a_late_cancellation_moves_the_votes_back() {
        let cancelled = state(&[1, 0], &[0], &[0]);
        let next = |voters: &[i32], known: &[i32], caught_up: &[i32]| {
            next_step(&members(voters, known, caught_up), &cancelled).unwrap()
        };
        assert_eq!(next(&[0], &[0], &[]), Step::AddLearner(replica(1)));
        assert_eq!(next(&[0], &[0, 1], &[]), Step::Wait);
        assert_eq!(next(&[0], &[0, 1], &[1]), Step::SetVoters(replicas(&[0, 1])));
        assert_eq!(next(&[0, 1], &[0, 1], &[1]), Step::TransferLeadership(replica(1)));
    }

    #[test]
    fn a_repair_after_an_unclean_election_does_not_wait_for_the_other_lost_replica() {
        let repair = state(&[0, 1, 4, 3], &[1], &[3]);
        let next = |voters: &[i32], offline| {
            next_step(&Members { offline, ..members(voters, &[0, 1, 4], &[1]) }, &repair).unwrap()
        };
        assert_eq!(next(&[0], vec![NodeId(3)]), Step::Wait, "4 is catching up");
        assert_eq!(next(&[0], vec![NodeId(3), NodeId(4)]), Step::SetVoters(replicas(&[0, 1])));
        assert_eq!(next(&[0, 1], vec![NodeId(3), NodeId(4)]), Step::Report);
    }

    #[test]
    fn a_move_back_to_offline_brokers_keeps_the_working_copies() {
        let cancelled = state(&[3, 4, 5, 0, 1, 2], &[0, 1, 2], &[0, 1, 2]);
        let mut now = members(&[0, 1, 2], &[0, 1, 2, 3, 4, 5], &[1, 2, 3]);
        now.offline = vec![NodeId(4), NodeId(5)];
        assert_eq!(next_step(&now, &cancelled), Some(Step::Wait));
    }
}
