//! Picks the next step that moves a Raft group's membership towards the assignment in the metadata.
//!
//! [`next_step`] is pure and does not execute the step.
//! Invariants: a replica becomes a voter only once it has caught up. A leader that is being removed leads
//! until all remaining replicas are voters, and then transfers leadership to one of them.

use std::collections::BTreeSet;

use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::model::NodeId;
use ottla_replication::raft::ReplicaId;

/// A group as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Members {
    /// The leader.
    pub(super) me: ReplicaId,
    pub(super) voters: BTreeSet<ReplicaId>,
    /// Whether the group is in joint consensus: the voters include both sides of an unfinished change.
    pub(super) changing: bool,
    /// Voters and learners.
    pub(super) known: BTreeSet<ReplicaId>,
    /// Followers that were recently caught up.
    pub(super) caught_up: BTreeSet<ReplicaId>,
    /// Voters whose brokers are starting or stopping. They may replicate, but must not get the leadership.
    pub(super) inactive: BTreeSet<ReplicaId>,
}

/// The next step of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Finishes a voter change that a leader change or a timeout interrupted.
    FinishChange,
    AddLearner(ReplicaId),
    /// New replicas have not caught up yet.
    Wait,
    SetVoters(BTreeSet<ReplicaId>),
    /// This replica is being removed, so another leader has to do the last step.
    TransferLeadership(ReplicaId),
    Report,
}

/// The partition's target replicas; `None` while a directory is unknown.
fn target(me: ReplicaId, state: &PartitionImage) -> Option<BTreeSet<ReplicaId>> {
    let stays = state.replicas.iter().filter(|node| !state.removing.contains(node));
    stays
        .map(|node| {
            if *node == me.node {
                return Some(me);
            }
            Some(ReplicaId { node: *node, directory: state.key_of(*node)? })
        })
        .collect()
}

/// Whether nothing is left to do for a group.
pub(super) fn is_reconciled(
    me: ReplicaId,
    voters: &BTreeSet<ReplicaId>,
    state: &PartitionImage,
) -> bool {
    !state.is_reassigning() && target(me, state).is_some_and(|target| target == *voters)
}

/// The next step; `None` if the group has its target members, or cannot get them yet.
pub(super) fn next_step(members: &Members, state: &PartitionImage) -> Option<Step> {
    let Members { me, voters, changing, known, caught_up, inactive } = members;
    if *changing {
        return Some(Step::FinishChange);
    }
    let target = target(*me, state)?;
    // A removed leader keeps leading for a moment, but makes no more changes.
    if voters.is_empty() || !known.contains(me) {
        return None;
    }
    if *voters == target {
        return state.is_reassigning().then_some(Step::Report);
    }
    if let Some(new) = target.iter().find(|replica| !known.contains(replica)) {
        return Some(Step::AddLearner(*new));
    }
    let is_caught_up = |replica: &ReplicaId| replica == me || caught_up.contains(replica);
    if !target.difference(voters).all(is_caught_up) {
        let ready: BTreeSet<ReplicaId> = target
            .iter()
            .filter(|replica| voters.contains(replica) || is_caught_up(replica))
            .copied()
            .collect();
        // After an unclean election, the other replicas may not return for a long time.
        return Some(
            match !state.is_reassigning() && ready.is_superset(voters) && ready != *voters {
                true => Step::SetVoters(ready),
                false => Step::Wait,
            },
        );
    }
    if target.contains(me) {
        return Some(Step::SetVoters(target));
    }
    let with_me: BTreeSet<ReplicaId> = target.iter().copied().chain([*me]).collect();
    if *voters != with_me {
        return Some(Step::SetVoters(with_me));
    }
    let order = |node: NodeId| state.replicas.iter().position(|replica| *replica == node);
    let next_leader = target
        .iter()
        .copied()
        .filter(|replica| is_caught_up(replica) && !inactive.contains(replica))
        .min_by_key(|replica| order(replica.node));
    Some(next_leader.map_or(Step::Wait, Step::TransferLeadership))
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
            changing: false,
            known,
            caught_up: replicas(caught_up),
            inactive: BTreeSet::new(),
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
    fn no_step_starts_while_a_directory_is_unknown() {
        let mut wanted = state(&[0, 1, 2], &[1, 2], &[]);
        wanted.directories[2] = Uuid::nil();
        assert_eq!(next_step(&members(&[0], &[0], &[]), &wanted), None);
    }
}
