//! Destroys every copy of the last metadata change, and follows the manual: `ottla cluster accept-loss` on
//! each node, then `ottla cluster recover` on one.
//!
//! The lost change is a config, so every record of a topic must survive.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_broker::recovery::{MetadataLoss, RecoveryError, SurvivingNode};
use ottla_protocol::model::{MonoTime, NodeId, Now, Timestamp};

use super::corruption::{DURABLE_AFTER, METADATA, batch_ranges, is_log};
use super::faults::{self, FOREVER, FaultKind};
use super::world::{World, sleep};
use super::{actions, admin, copies};

/// A throttle that limits nothing, and whose digits identify its batch.
const RATE: &str = "987654321987";

/// Returns `None` if no broker was stopped.
pub(super) async fn run(world: &World) -> Option<()> {
    actions::throttle(world, RATE).await.ok()?;
    sleep(DURABLE_AFTER).await;
    let (nodes, report) = (world.reachable(), admin::report(world).await?);
    let voters = report.brokers.iter().filter(|one| one.voter).map(|one| one.id);
    let survivor = world.pick(&voters.collect::<Vec<_>>()).filter(|id| nodes.contains(id))?;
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
    let dirs: Vec<_> = world.setup.log_dirs.iter().map(PathBuf::from).collect();
    let now = Now { mono: MonoTime::default(), wall: Timestamp(0) };
    let disk = |node| Arc::new(world.machine(node).disk.sim().clone());
    for (node, path, at) in changes {
        disk(*node).flip_bit(path, 8 * *at as u64)?;
        MetadataLoss::preview(disk(*node), &dirs, NodeId(*node), now)?.accept()?;
    }
    let node = SurvivingNode::open(disk(survivor), dirs, NodeId(survivor), now)?;
    let lost = node.lost(&[])?;
    node.recover(&lost)
}
