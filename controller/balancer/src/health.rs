//! Builds the health [`Report`] from a snapshot.

mod cluster_risks;
mod context;
mod fixes;
mod integrity_risks;
mod load_risks;
mod moves;
mod task_risks;
mod topic_risks;
mod witness_risks;

use std::collections::BTreeMap;

use context::Context;

use crate::cluster::{Broker, BrokerId, Cluster, Millis};
use crate::plan::Blocker;
use crate::report::{BrokerReport, Report};
use crate::settings::Settings;

/// Describes the cluster. `blockers` are those of the latest plan. Topics that `visible` rejects are counted
/// but never named.
#[must_use]
pub fn report(
    cluster: &Cluster,
    settings: &Settings,
    blockers: &[Blocker],
    now: Millis,
    visible: &dyn Fn(&str) -> bool,
) -> Report {
    let context = Context::new(cluster, settings, now, visible);
    let mut report = Report {
        lacks_controller: cluster.controller.is_none(),
        uses_witness: cluster.uses_witness,
        mode: settings.mode,
        disk_limit_percent: settings.disk_percent,
        brokers: brokers(&context),
        blockers: blockers.to_vec(),
        damage: cluster
            .brokers
            .iter()
            .flat_map(|broker| &broker.damage)
            .filter(|range| visible(&range.topic))
            .cloned()
            .collect(),
        ..Report::default()
    };
    moves::describe(&context, &mut report);
    report.risks = cluster_risks::find(&context, &report);
    report.risks.extend(topic_risks::find(&context));
    report.risks.extend(witness_risks::find(&context));
    report.risks.extend(cluster.brokers.iter().flat_map(|one| task_risks::find(&context, one)));
    report.risks.sort_by_key(|risk| (risk.severity, risk.kind));
    report
}

fn brokers(context: &Context<'_>) -> Vec<BrokerReport> {
    let cluster = context.cluster;
    let row = |broker: &Broker| BrokerReport {
        id: broker.id,
        rack: broker.rack.clone(),
        state: broker.state,
        liveness: broker.liveness,
        version: broker.version.clone(),
        voter: cluster.voters.contains(&broker.id),
        controller: cluster.controller == Some(broker.id),
        controller_only: broker.controller_only,
        cordoned: broker.cordoned,
        disk: broker.disk,
        scrub: broker.scrub,
        damaged_ranges: broker.scrub.map(|_| broker.damage.len() as u64),
        bytes_in_per_second: broker.bytes_in_per_second,
        bytes_out_per_second: broker.bytes_out_per_second,
        ..BrokerReport::default()
    };
    let mut rows: BTreeMap<BrokerId, _> =
        cluster.brokers.iter().map(|one| (one.id, row(one))).collect();
    for (_, partition) in cluster.partitions() {
        for &id in &partition.replicas {
            let Some(row) = rows.get_mut(&id) else { continue };
            row.replicas += 1;
            let missing = if partition.adding().contains(&id) { partition.bytes_left() } else { 0 };
            row.replica_bytes =
                row.replica_bytes.saturating_add(partition.size_bytes.unwrap_or(0) - missing);
            if partition.leader == Some(id) {
                let can_lead = |other| {
                    other != id && context.broker(other).is_some_and(Broker::is_active_and_up)
                };
                row.leaders += 1;
                row.transferable_leaders += u64::from(partition.original().any(can_lead));
            }
        }
    }
    rows.into_values().collect()
}
