//! Decides which brokers get nothing from the balancer, because an operator has drained them by reassignments.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Broker, BrokerId, Cluster, ManualDrain, Millis};
use crate::settings::Settings;

/// The drained brokers, each with the time until its drain ends by itself, if that is known.
pub(crate) fn in_effect(
    cluster: &Cluster,
    settings: &Settings,
) -> BTreeMap<BrokerId, Option<Millis>> {
    let moves = cluster.partitions().filter_map(|(_, partition)| partition.reassignment.as_ref());
    let manual = moves.filter(|moving| moving.reason.is_none());
    let losing: BTreeSet<BrokerId> =
        manual.flat_map(|moving| moving.removing.iter().copied()).collect();
    let drain = |broker: &Broker| match broker.manual_drain? {
        ManualDrain::Partial { age_ms } if !losing.contains(&broker.id) => {
            let left = settings.absent_ms.saturating_sub(age_ms);
            (left > 0).then_some((broker.id, Some(left)))
        }
        _ => Some((broker.id, None)),
    };
    cluster.brokers.iter().filter_map(drain).collect()
}
