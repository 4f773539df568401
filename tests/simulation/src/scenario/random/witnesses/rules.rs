//! The invariants of a Raft group with a witness, as pure checks of what its replicas and the controller know.
//!
//! They fail as soon as a loss has become possible. The loss itself needs further faults in the right order, which
//! few seeds have. For example, a grant that is closed too early loses nothing until the holder fails while the
//! other replica lags, but [`electable_without`] names that replica as soon as it lags.

use std::collections::BTreeSet;

use ottla_quorum::witness::{self, EntryId, WitnessCommand, WitnessReply, WitnessState};
use ottla_replication::raft::ReplicaId;

/// What decides a replica's vote.
#[derive(Clone, Debug)]
pub(super) struct Voter {
    pub id: ReplicaId,
    pub last: EntryId,
    pub may_vote: bool,
    /// The voters according to its own log, with the witness: two sets during a change, and none if unknown.
    pub voter_sets: Vec<BTreeSet<ReplicaId>>,
}

/// A replica that lacks the committed entry, and that a quorum would elect nevertheless.
pub(super) fn electable_without<'a>(
    committed: EntryId,
    voters: &[&'a Voter],
    witness: Option<WitnessState>,
) -> Option<&'a Voter> {
    let would_win = |candidate: &Voter| {
        let request = WitnessCommand::PreVote { term: u64::MAX, last: candidate.last };
        let has_witness = witness::apply(&mut witness.clone(), request) == WitnessReply::Accepted;
        let would_vote = |id: &&ReplicaId| match id.is_witness() {
            true => has_witness,
            false => voters
                .iter()
                .any(|one| one.id == **id && one.may_vote && one.last <= candidate.last),
        };
        let sets = &candidate.voter_sets;
        sets.iter().any(|set| set.contains(&candidate.id))
            && sets.iter().all(|set| 2 * set.iter().filter(would_vote).count() > set.len())
    };
    voters.iter().copied().find(|one| one.may_vote && one.last < committed && would_win(one))
}

/// The command that has led from one state to the other, if that is an `Open` or a `Close`.
pub(super) fn command_between(before: WitnessState, after: WitnessState) -> Option<WitnessCommand> {
    match after.holder {
        Some(holder) if after.grant != before.grant => {
            Some(WitnessCommand::Open { term: after.floor.0, holder })
        }
        None if before.holder.is_some() && after.grant == before.grant => {
            Some(WitnessCommand::Close { grant: after.grant, floor: after.floor })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{NodeId, Uuid};
    use ottla_quorum::witness::{Holder, end_of_term};

    use super::*;

    fn id(node: usize) -> ReplicaId {
        ReplicaId { node: NodeId(node as i32), directory: Uuid::from_u128(1) }
    }

    /// The first replica that could be elected without entry 9, given each replica's last index.
    fn electable(indexes: &[u64], floor: Option<EntryId>) -> Option<i32> {
        let set = BTreeSet::from_iter((0..indexes.len()).map(id).chain([ReplicaId::WITNESS]));
        let voter = |(node, index): (usize, &u64)| Voter {
            id: id(node),
            last: (1, *index),
            may_vote: true,
            voter_sets: vec![set.clone()],
        };
        let voters = Vec::from_iter(indexes.iter().enumerate().map(voter));
        let witness = floor.map(|floor| WitnessState { floor, ..WitnessState::default() });
        electable_without((1, 9), &Vec::from_iter(&voters), witness).map(|one| one.id.node.0)
    }

    #[test]
    fn a_stale_replica_is_found_only_if_a_quorum_would_elect_it() {
        assert_eq!(electable(&[9, 5], Some((1, 5))), Some(1));
        assert_eq!(electable(&[9, 5], Some(end_of_term(1))), None);
        assert_eq!(electable(&[9, 5], None), None, "a witness without a state gives no vote");
        assert_eq!(electable(&[9, 9], Some((1, 5))), None);
        assert_eq!(electable(&[9, 9, 9, 5], Some((1, 5))), None);
        assert_eq!(electable(&[9, 9, 4, 5], Some((1, 5))), Some(3));
    }

    #[test]
    fn the_commands_are_recovered_from_the_states() {
        let open = WitnessCommand::Open { term: 2, holder: Holder { broker: 1, key: (0, 1) } };
        let close = WitnessCommand::Close { grant: 1, floor: (2, 7) };
        let vote = WitnessCommand::Vote { term: 3, last: (2, 7) };
        let mut state = Some(WitnessState::default());
        for (command, expected) in [(open, Some(open)), (close, Some(close)), (vote, None)] {
            let before = state.unwrap();
            witness::apply(&mut state, command);
            assert_eq!(command_between(before, state.unwrap()), expected);
        }
    }
}
