//! One broker has a fault for longer than its leaders wait for it, while the others go on.
//!
//! Most faults of a burst end before any timeout does. This phase has no check of its own: it lets the others see
//! a follower that has fallen behind for good, and then its return.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::faults::{self, FOREVER, FaultKind};
use super::features::Feature;
use super::world::{World, now, retry, sleep};
use super::{admin, clients, model, operator, settling, transactional, tuning};
use crate::delays::{self, JOB_MILLIS_MAX};

/// Each with its level, and as often as its weight. The broker is down, silent, or responds and cannot work.
const FAULTS: [(FaultKind, usize); 10] = [
    (FaultKind::Kill, 0),
    (FaultKind::PowerLoss, 0),
    (FaultKind::CleanStop, 0),
    (FaultKind::Isolate, 0),
    (FaultKind::Isolate, 0),
    (FaultKind::Isolate, 0),
    (FaultKind::HangingSyncs, 0),
    (FaultKind::OutOfFiles, 0),
    (FaultKind::FullDisk, 1),
    (FaultKind::FullDisk, 2),
];
/// The fault outlasts twice `replica.lag.time.max.ms` by at least this. Kept tombstones are then a violation.
const EXCESS_MILLIS: u64 = 2 * JOB_MILLIS_MAX + 1_000;
/// A longer wait for a follower would double the run's time.
const LAG_MILLIS_MAX: u64 = 5_000;
const CONFIG_TIMEOUT: u64 = 30_000;

/// Takes the place of a burst. The topics keep their configs, and their clients their pace.
pub(super) async fn run_among_clients(world: &World) -> Option<()> {
    let node = pick_replica(world, |_| true).await?;
    world.quiet.set(false);
    run(world, node, sleep).await
}

/// Needs a healthy cluster, and leaves one. The compacted topics roll and compact at every write, and have their
/// transactions again. In about half of them, tombstones and markers expire at once.
pub(super) async fn run_among_compactions(world: &Rc<World>) -> Option<()> {
    let mut partitions = world.partitions();
    partitions.retain(|one| one.spec.is_compacted());
    let node = pick_replica(world, |name| partitions.iter().any(|one| one.name == name)).await?;
    settling::hurry_compaction(world, &partitions).await;
    for topic in BTreeSet::from_iter(partitions.iter().map(|one| &one.spec.name)) {
        if world.one_in(2) {
            admin::set_configs(world, Some(topic), &[("delete.retention.ms", "0")]).await.ok()?;
        }
    }
    let write_for = async |millis| {
        let end = now() + millis;
        while now() < end {
            clients::probe_these(world, partitions.clone(), 300).await;
            sleep(100).await;
        }
    };
    let fault = async {
        // The balancer would mostly replace the follower before its return. The rounds have that case.
        set_balancer(world, "off").await;
        run(world, node, write_for).await?;
        set_balancer(world, world.setup.balance).await;
        operator::restore_health(world).await.then_some(())
    };
    model::compare_new_copies_during(world, transactional::run_during(world, &partitions, fault))
        .await
}

async fn set_balancer(world: &World, mode: &str) {
    let set = async || admin::set_configs(world, None, &[("ottla.balance", mode)]).await;
    world.require("progress-configs", 2 * CONFIG_TIMEOUT, retry(CONFIG_TIMEOUT, set)).await;
}

/// A broker without which one of these partitions keeps its quorum.
async fn pick_replica(world: &World, is_wanted: impl Fn(&str) -> bool) -> Option<i32> {
    (world.setup.lag_millis <= LAG_MILLIS_MAX).then_some(())?;
    let mut partitions = admin::refresh_view(world).await?.partitions;
    let isr_min = if world.setup.has(Feature::EvenFactors) { 2 } else { 3 };
    partitions.retain(|one| one.isr.len() >= isr_min && is_wanted(&one.name));
    world.pick(&world.pick(&partitions)?.isr).filter(|node| !world.has_fault(*node, |_| true))
}

async fn run(world: &World, node: i32, pass_time: impl AsyncFn(u64)) -> Option<()> {
    let (kind, level) = world.pick(&FAULTS)?;
    // The broker's background work is in any state when the fault begins and ends.
    tuning::set_burst(true);
    pass_time(1_000 + world.below(JOB_MILLIS_MAX)).await;
    faults::start_exactly(world, kind, (node, node), level, FOREVER);
    tuning::set_burst(false);
    let millis = 2 * world.setup.lag_millis + EXCESS_MILLIS + world.below(EXCESS_MILLIS);
    // Otherwise the broker would be idle by the time that it recovers. But only a job notices a full disk.
    let jobs_wait = kind != FaultKind::FullDisk && !world.one_in(3);
    if let Some(broker) = world.machine(node).runtime.get().filter(|_| jobs_wait) {
        world.note(format!("the jobs of n{node} wait for threads"));
        delays::starve(broker, Duration::from_millis(millis));
    }
    pass_time(millis).await;
    tuning::set_burst(true);
    faults::end(world, |fault| fault.node == node && fault.kind != FaultKind::LoseBroker);
    pass_time(JOB_MILLIS_MAX).await;
    tuning::set_burst(false);
    Some(())
}
