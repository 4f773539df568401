//! Destroys metadata, and follows the manual to `ottla cluster recover` on one node.
//!
//! Either every copy of the last change is damaged, which is a config, so every record must survive. Or most
//! voters lose their disks, and the ledger excuses what it does for any destroyed disk.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::host::Host;
use ottla_broker::recovery::{MetadataLoss, RecoveryError, SurvivingNode};
use ottla_protocol::model::{MonoTime, NodeId, Now, Timestamp};
use ottla_storage::fs::SimFileSystem;

use super::corruption::{DURABLE_AFTER, METADATA, batch_ranges, is_log};
use super::faults::{self, FOREVER, FaultKind};
use super::features::Feature;
use super::machine;
use super::world::{World, retry, sleep};
use super::{START_TIMEOUT, actions, admin, copies, new_controllers};
use crate::clock::{ClockSkew, HostClock};
use crate::network::TurmoilNetwork;

/// A throttle that limits nothing, and whose digits identify its batch.
const RATE: &str = "987654321987";
const MISSED_RATE: &str = "987654321789";
const NOW: Now = Now { mono: MonoTime::from_start(Duration::ZERO), wall: Timestamp(0) };

/// Returns `None` if no broker was stopped.
pub(super) async fn run(world: &World) -> Option<()> {
    actions::throttle(world, RATE).await.ok()?;
    sleep(DURABLE_AFTER).await;
    // The manual stops all nodes. A dedicated controller that ran on would keep its own quorum.
    let nodes = [world.reachable(), world.controllers()].concat();
    let report = admin::report(world).await?;
    let voters = report.brokers.iter().filter(|one| one.voter).map(|one| one.id);
    // The others find the survivor through `controller.quorum.bootstrap.servers`.
    let is_listed = |id: &i32| {
        !world.setup.has_dedicated_controllers || new_controllers::initial(world).contains(id)
    };
    let survivor = world
        .pick(&voters.filter(is_listed).collect::<Vec<_>>())
        .filter(|id| nodes.contains(id))?;
    nodes.iter().for_each(|node| faults::start(world, FaultKind::Kill, *node, FOREVER));
    sleep(20).await;
    let found: Option<Vec<_>> = nodes.iter().map(|node| find_change(world, *node)).collect();
    if let Some(Err(error)) = found.map(|changes| lose(world, &changes, survivor)) {
        world.fail("progress-accept-loss", format!("of metadata: {error}"));
    }
    for node in nodes {
        faults::end(world, |fault| fault.node == node && fault.kind == FaultKind::Kill);
        sleep(world.below(1_000)).await;
        if world.one_in(4) {
            faults::start(world, FaultKind::Kill, node, 0);
        }
    }
    Some(())
}

/// Returns `None` if no broker was stopped.
pub(super) async fn lose_majority(world: &World) -> Option<()> {
    world.setup.has(Feature::LostMajority).then_some(())?;
    let (nodes, report) = (world.reachable(), admin::report(world).await?);
    let mut lost: Vec<_> =
        report.brokers.iter().filter(|one| one.voter).map(|one| one.id).collect();
    lost.sort_by_cached_key(|_| world.below(1_000));
    let survivor = lost.split_off(lost.len() / 2 + 1).pop().filter(|id| nodes.contains(id))?;
    // The command would have to log in.
    let asks_brokers = !world.setup.has(Feature::Secret) && !world.one_in(3);
    let others = nodes.iter().copied().filter(|id| *id != survivor && !lost.contains(id));
    let running = Vec::from_iter(others.filter(|_| asks_brokers));
    let is_behind = !running.is_empty() && miss_change(world, survivor).await;
    for node in nodes.iter().filter(|node| !running.contains(node)) {
        let kind = if lost.contains(node) { FaultKind::LoseBroker } else { FaultKind::Kill };
        faults::start(world, kind, *node, FOREVER);
    }
    sleep(20).await;
    world.note(format!("fault: the voters {lost:?} are lost; recover from n{survivor}"));
    if let Err(error) = recover_with_brokers(world, survivor, &lost).await {
        world.fail("progress-recover", error.to_string());
    }
    faults::end(world, |fault| fault.kind == FaultKind::Kill);
    if is_behind {
        check_change(world, survivor).await;
    }
    Some(())
}

/// Stops the survivor, and returns whether the other nodes have applied a later change.
async fn miss_change(world: &World, survivor: i32) -> bool {
    faults::start(world, FaultKind::Kill, survivor, FOREVER);
    sleep(20).await;
    let is_changed =
        retry(10_000, async || actions::throttle(world, MISSED_RATE).await).await.is_ok();
    sleep(2_000).await;
    is_changed
}

/// The brokers that still run may have newer metadata than the survivor.
async fn recover_with_brokers(
    world: &World,
    survivor: i32,
    lost: &[i32],
) -> Result<(), Box<dyn Error>> {
    let mut node = open(world, survivor)?;
    let config = machine::config(world, world.machine(survivor))?.broker_config()?;
    let dial = Arc::new(Host::Simulated(Arc::new(TurmoilNetwork::default())));
    let clock = Arc::new(HostClock::new(ClockSkew::default()));
    node.take_newest_metadata(&config, dial, clock, lost).await?;
    Ok(recover(world, node, lost)?)
}

async fn check_change(world: &World, survivor: i32) {
    let rate = retry(START_TIMEOUT, async || {
        let broker = &mut admin::connect_to(survivor).await?;
        admin::config(broker, None, "leader.replication.throttled.rate").await
    });
    match rate.await {
        Ok(rate) if rate == MISSED_RATE => {
            world.note(format!("n{survivor} has taken a broker's newer metadata"));
        }
        other => world.fail("safety-metadata", format!("n{survivor} has the rate {other:?}")),
    }
}

/// The file and position of [`RATE`], unless another change follows it.
fn find_change(world: &World, node: i32) -> Option<(i32, PathBuf, usize)> {
    let files = copies::files(world, world.machine(node), METADATA);
    let (path, bytes) = files.into_iter().rfind(|(path, _)| is_log(path))?;
    let last = batch_ranges(&bytes).pop()?;
    let at = bytes[last.start..].windows(RATE.len()).position(|some| some == RATE.as_bytes())?;
    Some((node, path, last.start + at))
}

fn lose(
    world: &World,
    changes: &[(i32, PathBuf, usize)],
    survivor: i32,
) -> Result<(), RecoveryError> {
    world.note(format!("fault: the metadata is damaged on all nodes; recover from n{survivor}"));
    for (node, path, at) in changes {
        let disk = disk(world, *node);
        disk.flip_bit(path, 8 * *at as u64)?;
        MetadataLoss::preview(disk, &log_dirs(world), NodeId(*node), NOW)?.accept()?;
    }
    recover(world, open(world, survivor)?, &[])
}

fn open(world: &World, survivor: i32) -> Result<SurvivingNode, RecoveryError> {
    SurvivingNode::open(disk(world, survivor), log_dirs(world), NodeId(survivor), NOW)
}

/// Without names, all other voters count as lost.
fn recover(world: &World, node: SurvivingNode, lost: &[i32]) -> Result<(), RecoveryError> {
    let lost = node.lost(lost)?;
    world.was_recovered.set(true);
    world.witnesses.borrow_mut().on_recovery();
    node.recover(&lost)
}

fn disk(world: &World, node: i32) -> Arc<SimFileSystem> {
    Arc::new(world.machine(node).disk.sim().clone())
}

fn log_dirs(world: &World) -> Vec<PathBuf> {
    world.setup.log_dirs.iter().map(PathBuf::from).collect()
}
