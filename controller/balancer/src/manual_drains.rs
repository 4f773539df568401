//! Decides what the balancer must not give a broker, because an operator has drained it by reassignments.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Broker, BrokerId, Cluster, DrainExtent, ManualDrain, Millis};
use crate::settings::Settings;

/// A drain that is in effect. The broker gets no leaderships.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drain {
    pub(crate) refuses_replicas: bool,
    pub(crate) is_complete: bool,
    /// The time until a partial drain ends by itself, unless its moves are still running.
    pub(crate) left_ms: Option<Millis>,
}

pub(crate) fn in_effect(cluster: &Cluster, settings: &Settings) -> BTreeMap<BrokerId, Drain> {
    let moves = cluster.partitions().filter_map(|(_, partition)| partition.reassignment.as_ref());
    let manual = moves.filter(|moving| moving.reason.is_none());
    let losing: BTreeSet<BrokerId> =
        manual.flat_map(|moving| moving.removing.iter().copied()).collect();
    let left = |extent| match extent {
        None => 0,
        Some(DrainExtent::Partial { age_ms }) => settings.absent_ms.saturating_sub(age_ms),
        Some(DrainExtent::Complete) => Millis::MAX,
    };
    let drain = |broker: &Broker| {
        let ManualDrain { leaders, replicas } = broker.manual_drain;
        let is_moving = replicas.is_some() && losing.contains(&broker.id);
        let longest = left(leaders).max(left(replicas));
        let drain = Drain {
            refuses_replicas: is_moving || left(replicas) > 0,
            is_complete: longest == Millis::MAX,
            left_ms: (!is_moving).then_some(longest),
        };
        (is_moving || longest > 0).then_some((broker.id, drain))
    };
    cluster.brokers.iter().filter_map(drain).collect()
}
