//! Finds the risks that concern the witnesses of partitions with an even number of replicas.

use std::collections::BTreeSet;

use ottla_quorum::QuorumRule;

use super::context::Context;
use super::fixes::{Fix, Problem, SWITCH_ON_WITNESSES};
use crate::cluster::BrokerId;
use crate::report::{Risk, RiskKind, Severity};
use crate::text;

pub(super) fn find(context: &Context<'_>) -> Option<Risk> {
    let replica_sets = context.cluster.partitions().filter_map(|(topic, partition)| {
        let rule = QuorumRule::majority_of(partition.original().count());
        rule.allows_witness(topic.min_insync_replicas).then(|| Vec::from_iter(partition.original()))
    });
    match context.cluster.uses_witness {
        true => shared_failure(context, replica_sets),
        false => switched_off(replica_sets.count() as u64),
    }
}

fn switched_off(partitions: u64) -> Option<Risk> {
    let message = format!(
        "{} with an even number of replicas cannot lose half of them, because witnesses are off",
        text::count(partitions, "partition")
    );
    let fix = Fix::new(
        "if half of the replicas may acknowledge writes, finalize any upgrade and switch them on",
        SWITCH_ON_WITNESSES,
    );
    let risk = Problem::warning(RiskKind::WitnessOff, "cluster", message).with(fix);
    (partitions > 0).then_some(Risk { severity: Severity::Info, partitions, ..risk })
}

/// A witness is of no use if the controllers lose their majority together with half of the replicas.
fn shared_failure(
    context: &Context<'_>,
    replica_sets: impl Iterator<Item = Vec<BrokerId>>,
) -> Option<Risk> {
    let voters = &context.cluster.voters;
    let rule = QuorumRule::majority_of(voters.len());
    let racks = BTreeSet::from_iter(voters.iter().filter_map(|id| context.rack(*id)));
    let in_rack = |rack| {
        let brokers = context.cluster.brokers.iter().map(|broker| broker.id);
        Vec::from_iter(brokers.filter(|id| context.rack(*id) == Some(rack)))
    };
    let racks = racks.into_iter().filter(|_| context.racks > 1);
    let mut places = Vec::from_iter(voters.iter().map(|id| (format!("broker {id}"), vec![*id])));
    places.extend(racks.map(|rack| (format!("rack {rack}"), in_rack(rack))));
    places.retain(|(_, nodes)| {
        !rule.is_met_by(voters.iter().filter(|id| !nodes.contains(id)).count())
    });
    if places.is_empty() {
        return None;
    }
    let mut first = None;
    let mut partitions = 0;
    for replicas in replica_sets {
        let has_half = |nodes: &[BrokerId]| {
            let count = replicas.iter().filter(|id| nodes.contains(id)).count();
            QuorumRule::majority_of(replicas.len()).is_half(count)
        };
        if let Some((place, _)) = places.iter().find(|(_, nodes)| has_half(nodes)) {
            first.get_or_insert(place);
            partitions += 1;
        }
    }
    let message = format!(
        "{} would be offline without {}, or another place like it: it has half of the replicas, \
         and the controllers have no majority without it",
        text::count(partitions, "partition"),
        first?
    );
    let fix = Fix::new(
        "start a node with process.roles=controller in a third place, then add it as a voter",
        "ottla serve -c controller.properties",
    );
    let risk = Problem::warning(RiskKind::WitnessNeedsVoter, "controller", message).with(fix);
    Some(Risk { partitions, ..risk })
}
