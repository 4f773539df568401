//! Faults that strike all nodes at once, and the check that the cluster is calm again soon after one.
//!
//! Each is one ordinary fault per node, which `hosts` applies.

use super::admin::{self, PartitionView, View};
use super::faults::{self, FOREVER, FaultKind};
use super::features::Feature;
use super::world::{World, sleep};
use super::{clients, truth};

pub(super) const KINDS: [FaultKind; 4] = [
    FaultKind::OutageOfAll,
    FaultKind::StallOfAll,
    FaultKind::SlowSyncsOfAll,
    FaultKind::SlowNetworkOfAll,
];
/// From about the shortest timeout to longer than the longest.
pub(super) const DURATIONS: [u64; 4] = [2_000, 3_500, 7_000, 12_000];
/// Within this time of the fault's end, writes resume and elections stop.
const RECOVERY_BOUND: u64 = 10_000;
const OBSERVATION: u64 = 8_000;

/// The fault that each node has in a shared one.
pub(super) const fn of_each_node(kind: FaultKind) -> Option<FaultKind> {
    match kind {
        FaultKind::OutageOfAll => Some(FaultKind::NoOutbound),
        FaultKind::StallOfAll => Some(FaultKind::HangingSyncs),
        FaultKind::SlowSyncsOfAll => Some(FaultKind::SlowSyncs),
        FaultKind::SlowNetworkOfAll => Some(FaultKind::SlowNetwork),
        _ => None,
    }
}

pub(super) fn start(world: &World, kind: FaultKind, level: usize, millis: u64) {
    let Some(kind) = of_each_node(kind) else { return };
    for node in world.nodes() {
        faults::start_exactly(world, kind, (node, node), level, millis);
    }
}

/// Strikes a healthy cluster once more.
pub(super) async fn check_recovery(world: &World) -> Option<()> {
    world.setup.has(Feature::SlowMachines).then_some(())?;
    let (kind, millis) = (world.pick(&KINDS)?, world.pick(&DURATIONS)?);
    start(world, kind, 2, FOREVER);
    sleep(millis).await;
    faults::end(world, |fault| Some(fault.kind) == of_each_node(kind));
    let (stuck, ()) = tokio::join!(clients::probe(world, RECOVERY_BOUND), sleep(RECOVERY_BOUND));
    for partition in stuck {
        let outage = truth::describe_outage(world, &partition);
        world.fail("progress-writes", format!("{RECOVERY_BOUND} ms after {kind:?}, {outage}"));
    }
    let before = admin::refresh_view(world).await?;
    sleep(OBSERVATION).await;
    for partition in &admin::refresh_view(world).await?.partitions {
        if had_election(&before, partition) {
            world.fail("elections", format!("{partition} still holds elections after {kind:?}"));
        }
    }
    world.note(format!("the cluster is calm after {kind:?}"));
    Some(())
}

/// A move or a transfer to the preferred leader is the balancer's doing.
fn had_election(before: &View, now: &PartitionView) -> bool {
    before.find(now.target()).is_some_and(|old| {
        let has_returned = old.leader != now.leader && now.replicas.first() == Some(&now.leader);
        old.epoch != now.epoch && old.replicas == now.replicas && !has_returned
    })
}
