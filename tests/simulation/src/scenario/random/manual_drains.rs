//! Empties a broker by reassignments, as Kafka's tools do, and checks that the balancer leaves it empty.

use std::io;

use ottla_balancer::{BrokerState, Report, Risk, RiskKind};

use super::admin::{self, PartitionView};
use super::features::Feature;
use super::world::{World, now, retry, sleep};
use super::{START_TIMEOUT, actions, moves};

/// Longer than the balancer waits after a broker or the controller has changed.
const WATCH_MILLIS: u64 = 6_000;

/// Moves each replica to a broker that has none of its partition. Returns false if there is no such broker.
async fn move_replicas(world: &World, broker: i32) -> io::Result<bool> {
    let view = admin::view(&mut admin::connect(world).await?).await?;
    for partition in view.partitions.iter().filter(|one| one.replicas.contains(&broker)) {
        let mut spare = view.unfenced.clone();
        spare.retain(|id| !partition.replicas.contains(id));
        let Some(to) = world.pick(&spare) else { return Ok(false) };
        let replace = |id: &i32| if *id == broker { to } else { *id };
        let target = Vec::from_iter(partition.replicas.iter().map(replace));
        moves::reassign(world, partition, Some(&target)).await?;
        sleep(world.below(400)).await;
    }
    Ok(true)
}

/// The action of a burst, which faults and other actions interrupt.
pub(super) async fn start(world: &World) -> io::Result<()> {
    // The replicas of a running move would all count towards the new replication factor.
    if moves::list(&mut admin::connect(world).await?).await?.is_empty() {
        move_replicas(world, world.pick_broker()).await?;
    }
    Ok(())
}

async fn replica_on(world: &World, broker: i32) -> Option<PartitionView> {
    let partitions = admin::refresh_view(world).await?.partitions;
    partitions.into_iter().find(|one| one.replicas.contains(&broker))
}

/// A broker that is in maintenance or leaving gets no replicas anyway, so health shows only that state.
fn explains_empty_broker(report: &Report, broker: i32) -> bool {
    let is_drained = |one: &Risk| one.kind == RiskKind::BrokerDrained && one.broker == Some(broker);
    report.risks.iter().any(is_drained)
        || report.brokers.iter().any(|one| one.id == broker && one.state != BrokerState::Active)
}

/// Runs in a healthy cluster.
pub(super) async fn check(world: &World) -> Option<()> {
    (world.setup.has(Feature::ManualDrains) && world.faults.borrow().is_empty()).then_some(())?;
    retry(START_TIMEOUT, async || actions::throttle(world, actions::UNTHROTTLED).await)
        .await
        .ok()?;
    let broker = world.pick(&world.reachable())?;
    replica_on(world, broker).await?;
    (admin::report(world).await?.moves_total == 0).then_some(())?;
    move_replicas(world, broker).await.ok()?.then_some(())?;
    world.balancer_may_move.set(true);
    admin::set_configs(world, None, &[("ottla.balance", "on")]).await.ok()?;
    // A request may have failed, or the balancer may have been faster than the first one.
    let deadline = now() + START_TIMEOUT;
    while replica_on(world, broker).await.is_some() {
        (now() < deadline).then_some(())?;
        sleep(200).await;
    }
    sleep(WATCH_MILLIS).await;
    if let Some(partition) = replica_on(world, broker).await {
        world.fail("safety-drain", format!("the emptied n{broker} has got {partition}"));
    }
    if !explains_empty_broker(&admin::report(world).await?, broker) {
        world.fail("truth-drain", format!("health does not show that n{broker} was emptied"));
    }
    world.note(format!("the emptied n{broker} has stayed empty"));
    Some(())
}
