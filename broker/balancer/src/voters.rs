//! Merges the nodes' reports into a partition's Raft voters and their problems.
//!
//! `ottla_balancer::Quorum` draws the conclusions.

use std::collections::BTreeMap;

use ottla_balancer::{Quorum, VoterProblem, Witness};
use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::model::NodeId;
use ottla_quorum::witness::WitnessState;
use ottla_replication::raft::GroupId;

use crate::status::{NodeStatus, ReplicaStatus};

/// The problem that a node reports for its replica.
pub(crate) fn problem(
    node: Option<&NodeStatus>,
    id: GroupId,
    is_directory_online: bool,
) -> Option<VoterProblem> {
    let Some(node) = node else { return Some(VoterProblem::Unreported) };
    match node.replica(id) {
        Some(replica) if replica.failed_to_start => Some(VoterProblem::NotRunning),
        Some(replica) => {
            replica.problem.max(replica.lacks_vote.then_some(VoterProblem::Recovering))
        }
        None if !is_directory_online && node.failed_directories > 0 => {
            Some(VoterProblem::DiskFailed)
        }
        None if !is_directory_online => Some(VoterProblem::LogLost),
        None if node.hanging_directories > 0 => Some(VoterProblem::DiskHangs),
        None if node.is_measured() => Some(VoterProblem::NotRunning),
        None => (!node.is_outdated).then_some(VoterProblem::Unreported),
    }
}

/// The voters according to the leader, or else to the replica with the latest entry.
pub(crate) fn reported(
    statuses: &BTreeMap<NodeId, NodeStatus>,
    id: GroupId,
    state: &PartitionImage,
    leader: Option<NodeId>,
    witness: Option<WitnessState>,
) -> Quorum {
    let replica = |node: NodeId| statuses.get(&node)?.replica(id);
    let latest =
        || state.replicas.iter().filter_map(|node| replica(*node)).max_by_key(|one| one.last);
    let best = leader.and_then(replica).or_else(latest);
    let known = best.and_then(|one| one.voters.clone());
    let has_voters = |quorum: &Quorum| quorum.voters().next().is_some();
    let quorum = known.filter(has_voters).unwrap_or_else(|| {
        Quorum::of(state.original().map(|node| node.0)).with_problems(|broker| {
            let own = replica(NodeId(broker))?.voters.as_ref()?;
            (!has_voters(own)).then_some(VoterProblem::LogLost)
        })
    });
    // A holder that has left never closes its grant, which a later leader's first entry makes harmless.
    let last = best.and_then(|best| best.last).unwrap_or_default();
    let holder = witness.filter(|witness| !witness.supports(last));
    let holder = holder.and_then(|witness| Some(witness.holder?.broker));
    let is_electable = |node: &NodeId| {
        let has_records = |(witness, own): (WitnessState, &ReplicaStatus)| {
            witness.supports(own.last.unwrap_or_default())
                || (holder == Some(node.0) && !own.lacks_vote)
        };
        leader == Some(*node) || witness.zip(replica(*node)).is_some_and(has_records)
    };
    let witness = best.filter(|best| !best.witness_sets.is_empty()).map(|best| Witness {
        sets: best.witness_sets.clone(),
        is_usable: best.has_usable_witness,
        electable: state
            .replicas
            .iter()
            .filter(|node| is_electable(node))
            .map(|node| node.0)
            .collect(),
        holder,
    });
    Quorum { witness, ..quorum }
}
