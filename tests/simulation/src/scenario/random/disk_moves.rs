//! Moves replicas between log directories, interrupts some of those moves, and cordons directories.
//!
//! A move swaps two folders on two disks within one tick, so independent faults never strike in between.

use std::io::{self, ErrorKind};
use std::path::Path;

use kafka_protocol::messages::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::ErrorCode;

use super::admin::{self, PartitionView, TIMEOUT};
use super::faults::{self, FaultKind, IN_SWAP};
use super::world::{World, sleep, wait_until};
use super::{copies, failing_calls};
use crate::client::text;

/// Long enough for a small replica to be copied.
const SWAP_TIMEOUT: u64 = 3_000;

/// Cordons one of a broker's directories, or none. Another one always remains for new replicas.
pub(super) async fn cordon(world: &World) -> io::Result<()> {
    let may_cordon = world.setup.log_dirs.len() > 1 && !world.one_in(3);
    let path = world.pick(world.setup.log_dirs).filter(|_| may_cordon).unwrap_or_default();
    admin::set_broker_configs(world, world.pick_broker(), &[("cordoned.log.dirs", path)]).await
}

/// The target may be the directory that has the replica.
pub(super) async fn start_any(world: &World, view: &PartitionView) -> io::Result<()> {
    let node = world.pick(&view.replicas).ok_or(ErrorKind::NotFound)?;
    start(world, view, node, world.pick(world.setup.log_dirs).unwrap_or_default()).await
}

async fn start(world: &World, view: &PartitionView, node: i32, path: &str) -> io::Result<()> {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(view.topic_name())
        .with_partitions(vec![view.index]);
    let dir = AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let response = admin::connect_to(node).await?.call(2, &request, TIMEOUT).await?;
    let result = response.results.iter().flat_map(|topic| &topic.partitions).next();
    let code = ErrorCode::from_code(result.ok_or(ErrorKind::UnexpectedEof)?.error_code);
    world.note(format!("move {} on n{node} to {path}: {code:?}", view.name));
    Ok(())
}

/// Starts a move, in which one kind of call fails or the power is cut. The second disk may be missing afterwards.
pub(super) async fn interrupt(world: &World) -> Option<()> {
    let view = world.pick_partition(&admin::refresh_view(world).await?.partitions)?;
    let node = world.pick(&view.replicas).filter(|node| !world.has_fault(*node, |_| true))?;
    let machine = world.machine(node);
    let (file, _) = copies::files(world, machine, &view.name).pop()?;
    let target = world.setup.log_dirs.iter().find(|dir| !file.starts_with(Path::new(dir)))?;
    if world.one_in(3) {
        failing_calls::start_any(world, &[node]);
        sleep(20).await;
        return start(world, &view, node, target).await.ok();
    }
    let stops = machine.stops.get();
    faults::start_exactly(world, FaultKind::PowerLossInCall, (node, node), IN_SWAP, SWAP_TIMEOUT);
    start(world, &view, node, target).await.ok();
    wait_until(SWAP_TIMEOUT, || machine.stops.get() > stops).await.then_some(())?;
    world.note(format!("n{node} has stopped during a move of {}", view.name));
    if world.setup.has_fault(|kind| kind == FaultKind::ReplaceSecondDisk) && world.one_in(2) {
        faults::take_second_disk(world, node, faults::draw_duration(world)).await;
    }
    Some(())
}
