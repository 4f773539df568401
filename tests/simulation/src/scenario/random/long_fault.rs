//! One broker has a fault for longer than its leaders wait for it, while the others write and compact.
//!
//! Most faults of a burst end before any timeout does. This phase has no check of its own: it lets those of every
//! run see a follower that has fallen behind for good, and then its return.

use super::faults::{self, FOREVER, FaultKind};
use super::tuning::{self, JOB_MILLIS_MAX};
use super::world::{World, now, sleep};
use super::{admin, clients, operator, settling};

/// Each with its level. The broker is down, or silent, or responds and cannot work.
const FAULTS: [(FaultKind, usize); 6] = [
    (FaultKind::Kill, 0),
    (FaultKind::Isolate, 0),
    (FaultKind::HangingSyncs, 0),
    (FaultKind::OutOfFiles, 0),
    (FaultKind::FullDisk, 1),
    (FaultKind::FullDisk, 2),
];
/// How long the fault outlasts `replica.lag.time.max.ms`.
const EXCESS_MILLIS: u64 = 2 * JOB_MILLIS_MAX + 1_000;
/// A longer wait for a follower would double the run's time.
const LAG_MILLIS_MAX: u64 = 5_000;

/// Needs a healthy cluster, and leaves one.
pub(super) async fn run(world: &World) -> Option<()> {
    (world.setup.lag_millis <= LAG_MILLIS_MAX).then_some(())?;
    let view = admin::refresh_view(world).await?;
    let mut partitions = world.partitions();
    partitions.retain(|one| {
        one.spec.is_compacted() && one.find_in(&view).is_some_and(|found| found.isr.len() >= 3)
    });
    let node = world.pick(&world.pick(&partitions)?.find_in(&view)?.isr)?;
    settling::hurry_compaction(world, &partitions).await;
    let (kind, level) = world.pick(&FAULTS)?;
    let write_for = async |millis| {
        let end = now() + millis;
        while now() < end {
            clients::probe_these(world, partitions.clone(), 300).await;
            sleep(100).await;
        }
    };
    // The broker's background work is in any state when the fault begins and ends.
    tuning::set_burst(true);
    write_for(1_000).await;
    faults::start_exactly(world, kind, (node, node), level, FOREVER);
    tuning::set_burst(false);
    write_for(world.setup.lag_millis + EXCESS_MILLIS).await;
    tuning::set_burst(true);
    faults::end(world, |fault| fault.node == node);
    write_for(JOB_MILLIS_MAX).await;
    tuning::set_burst(false);
    operator::restore_health(world).await.then_some(())
}
