//! Decides how to move a node's metadata vote from a lost disk to the disk that replaced it.
//!
//! The decision is pure and does not change the membership. It stores nothing outside the membership, so a
//! new controller continues where the last one stopped.
//! Invariant: the set of voting node ids never changes here, so a node that an operator removed stays an
//! observer.

use std::collections::BTreeSet;

use ottla_replication::raft::ReplicaId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// One joint-consensus change gives `new` the vote of `old`.
    Replace { old: ReplicaId, new: ReplicaId },
    /// The learner's directory no longer exists.
    RemoveLearner(ReplicaId),
}

/// The first callback returns whether a replica's node has its directory, or `None` while the node is not
/// connected.
pub(super) fn next_step(
    voters: &BTreeSet<ReplicaId>,
    learners: &[ReplicaId],
    exists: impl Fn(ReplicaId) -> Option<bool>,
    caught_up: impl Fn(ReplicaId) -> bool,
) -> Option<Step> {
    learners.iter().find_map(|&new| {
        if !exists(new)? {
            return Some(Step::RemoveLearner(new));
        }
        let old = *voters.iter().find(|voter| voter.node == new.node)?;
        (!exists(old)? && caught_up(new)).then_some(Step::Replace { old, new })
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{NodeId, Uuid};

    use super::*;

    #[test]
    fn only_a_caught_up_disk_of_a_voting_node_gets_the_vote() {
        let replica = |node, id| ReplicaId { node: NodeId(node), directory: Uuid::from_u128(id) };
        let (leader, old, new) = (replica(1, 10), replica(3, 30), replica(3, 31));
        let next = |voter, learner, caught_up| {
            next_step(
                &[leader, voter].into(),
                &[learner],
                |replica| Some(replica != old),
                |_| caught_up,
            )
        };
        assert_eq!(next(old, new, true), Some(Step::Replace { old, new }));
        assert_eq!(next(old, new, false), None);
        assert_eq!(next(replica(2, 20), new, true), None, "an operator removed node 3");
        let after_failover = next(new, old, true);
        assert_eq!(
            after_failover,
            Some(Step::RemoveLearner(old)),
            "the vote stays on the new disk"
        );
        assert_eq!(next_step(&[leader, old].into(), &[new], |_| None, |_| true), None);
    }
}
