//! The operator actions that compact a partition now, change defaults and finalize an upgrade.
//!
//! The ledger and the comparison of replicas find a compaction that removed too much.

use std::io::{self, ErrorKind};

use ottla_balancer::admin::{ClusterRequest, Compaction, Response};

use super::admin::PartitionView;
use super::features::Feature;
use super::world::{World, retry};
use super::{actions, admin};

/// Does not wait, so that later faults meet the running compactions.
pub(super) async fn compact(world: &World) -> io::Result<()> {
    let mut all = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?.partitions;
    all.retain(|view| world.partition(view).is_some_and(|one| one.spec.is_compacted()));
    let Some(view) = world.pick_partition(&all) else { return Ok(()) };
    let Some(partition) = world.partition(&view) else { return Ok(()) };
    let (id, end) = (world.below(1 << 32), partition.last_offset.get() + 1);
    for &broker in &view.replicas {
        let (topic, ends) = (view.topic.clone(), vec![(view.index, end)]);
        actions::administer(
            world,
            &ClusterRequest::Compact(Compaction { id, broker, topic, ends }),
        )
        .await?;
    }
    Ok(())
}

/// Overrides a config of a topic, and then sets a default of all brokers that may contradict it.
pub(super) async fn change_defaults(world: &World, view: &PartitionView) -> io::Result<()> {
    // Both exceed the age of every record, so nothing expires.
    const SHORT: &str = "3000000000000";
    const LONG: &str = "4000000000000";
    let Some(partition) = world.partition(view) else { return Ok(()) };
    let (of_topic, key, conflicting, harmless) = match partition.spec.is_tiered() {
        true => (("local.retention.ms", LONG), "log.retention.ms", SHORT, "-1"),
        false => (("max.compaction.lag.ms", SHORT), "log.cleaner.min.compaction.lag.ms", LONG, "0"),
    };
    // This is refused while the default conflicts.
    let is_refused = admin::set_configs(world, Some(&view.topic), &[of_topic]).await.is_err();
    let value = if is_refused && world.one_in(3) { harmless } else { conflicting };
    admin::set_configs(world, None, &[(key, value)]).await
}

/// Ends the conflicts of [`change_defaults`], during which every change of those topics' configs is refused.
pub(super) async fn reset_defaults(world: &World) {
    if world.setup.has(Feature::ConflictingDefaults) {
        let defaults = [("log.retention.ms", "-1"), ("log.cleaner.min.compaction.lag.ms", "0")];
        let reset = retry(20_000, async || admin::set_configs(world, None, &defaults).await);
        if let Err(error) = reset.await {
            world.fail("progress-configs", format!("the defaults cannot be reset: {error}"));
        }
    }
}

/// A simulated cluster starts finalized, and no fault may undo that.
pub(super) async fn finalize_upgrade(world: &World) -> io::Result<()> {
    let request = ClusterRequest::FinalizeUpgrade { dry_run: world.one_in(2) };
    if let Response::Finalized { from, to } = actions::administer(world, &request).await?
        && from != to
    {
        world.fail("finalized-release", format!("the cluster fell back from {to} to {from}"));
    }
    Ok(())
}

/// Turns the write-ahead logs off, which syncs their segments and removes them, and mostly on again.
pub(super) async fn switch_wal(world: &World) -> io::Result<()> {
    admin::set_configs(world, None, &[("ottla.wal.enable", "false")]).await?;
    if world.one_in(3) {
        return Ok(());
    }
    super::world::sleep(world.below(2_000)).await;
    admin::set_configs(world, None, &[("ottla.wal.enable", "true")]).await
}

/// Turns the witnesses off, which removes them from the voters, and mostly on again.
pub(super) async fn switch_witnesses(world: &World) -> io::Result<()> {
    admin::set_configs(world, None, &[("ottla.witness.enable", "false")]).await?;
    if world.one_in(4) {
        return Ok(());
    }
    super::world::sleep(world.below(3_000)).await;
    admin::set_configs(world, None, &[("ottla.witness.enable", "true")]).await
}
