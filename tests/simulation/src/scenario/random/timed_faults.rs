//! Faults that strike just after a certain write, which independent faults almost never do.
//!
//! Each waits for its write, and then starts ordinary faults. Nothing happens if the write does not come.

use super::faults::{self, ALWAYS_SLOW, FaultKind};
use super::world::{World, now, sleep};
use super::{TICK, admin};
use crate::applications::OUTPUT_TOPIC;
use crate::client::Target;

const WRITE_TIMEOUT: u64 = 1_500;
const TRANSFER_TIMEOUT: u64 = 5_000;

/// Waits for a write to a file whose path contains `part`.
async fn await_write(world: &World, node: i32, part: &str) -> Option<()> {
    let (has_written, deadline) =
        (world.machine(node).disk.watch_for_write(part), now() + WRITE_TIMEOUT);
    while !has_written() && now() < deadline {
        sleep(1).await;
    }
    has_written().then_some(())
}

/// The node loses power just after it writes a transaction's marker or records. One peer misses that write, so
/// that the node can be elected again.
pub(super) async fn cut_power_after_write(world: &World, node: i32, millis: u64) -> Option<()> {
    await_write(world, node, OUTPUT_TOPIC).await?;
    faults::start(world, FaultKind::CutLink, node, 0);
    faults::start(world, FaultKind::PowerLoss, node, millis);
    Some(())
}

/// A replica loses power just after a compaction has replaced segments that the write-ahead log had entries of.
pub(super) async fn cut_power_after_compaction(world: &World) -> Option<()> {
    let mut all = admin::refresh_view(world).await?.partitions;
    all.retain(|view| world.partition(view).is_some_and(|one| one.spec.is_compacted()));
    let node = world.pick(&world.pick(&all)?.replicas)?;
    await_write(world, node, ".cleaned").await?;
    sleep(world.below(40)).await;
    world.note(format!("n{node} has compacted a segment"));
    faults::start(world, FaultKind::PowerLoss, node, world.below(300));
    Some(())
}

/// The receiver or the sender of the next snapshot transfer stops, or is cut off.
pub(super) async fn interrupt_transfer(world: &World, millis: u64) -> Option<()> {
    let transfers = || {
        let of = |node| {
            world.machine(node).disk.staged_partitions().into_iter().map(move |one| (node, one))
        };
        Vec::from_iter(world.members().into_iter().flat_map(of))
    };
    let earlier = transfers();
    let deadline = now() + TRANSFER_TIMEOUT;
    let (receiver, partition) = loop {
        sleep(TICK).await;
        if let Some(begun) = transfers().into_iter().find(|one| !earlier.contains(one)) {
            break begun;
        }
        (now() < deadline).then_some(())?;
    };
    sleep(world.below(40)).await;
    let target = Target { topic: &partition.topic, partition: partition.partition.0 };
    let sender = world.view.borrow().find(target).map(|view| view.leader);
    let node = sender.filter(|id| *id > 0 && world.one_in(3)).unwrap_or(receiver);
    let mut kinds = vec![FaultKind::Kill];
    // The run's other checks are prepared only for the faults that it has drawn.
    let others = [FaultKind::PowerLoss, FaultKind::PowerLossInCall, FaultKind::Isolate];
    kinds.extend(others.into_iter().filter(|kind| world.setup.has_fault(|one| one == *kind)));
    faults::start(world, world.pick(&kinds)?, node, millis);
    sleep(2 * TICK).await;
    world.machine(receiver).disk.mark_transfers_interrupted();
    Some(())
}

/// A leader's outgoing connections are blocked as a transaction ends: it still gets the marker, and cannot
/// replicate it.
pub(super) async fn block_before_marker(world: &World) -> Option<()> {
    let mut outputs = admin::refresh_view(world).await?.partitions;
    outputs.retain(|one| one.topic == OUTPUT_TOPIC && one.leader > 0);
    let node = world.pick(&outputs)?.leader;
    // A copier commits its offsets last.
    for part in [OUTPUT_TOPIC, "__consumer_offsets", "__transaction_state"] {
        await_write(world, node, part).await?;
    }
    let is_only_fault = world.faults.borrow().is_empty();
    is_only_fault.then(|| faults::start(world, FaultKind::NoOutbound, node, 3_000))
}

/// All nodes restart on slow disks. The voter loses power before its vote is synced. It restarts at once, and
/// reaches only the other candidate, which does not know of the first.
pub(super) async fn cut_power_after_vote(world: &World, voter: i32) -> Option<()> {
    let nodes = world.nodes();
    let others: Vec<_> = nodes.iter().copied().filter(|node| *node != voter).collect();
    let &[one, other] = others.first_chunk().filter(|_| world.faults.borrow().is_empty())?;
    let down = 10 + world.below(50);
    nodes.iter().for_each(|node| faults::start(world, FaultKind::PowerLoss, *node, down));
    faults::start_exactly(world, FaultKind::CutLink, (one, other), 0, 3_200);
    sleep(400).await;
    for node in nodes {
        faults::start_exactly(world, FaultKind::SlowSyncs, (node, node), ALWAYS_SLOW, 2_600);
    }
    sleep(300 + world.below(360)).await;
    await_write(world, voter, "replica-journal").await?;
    // The candidate receives the vote, and sends its first appends.
    sleep(25 + world.below(90)).await;
    let link = (world.pick(&[one, other])?, voter);
    faults::start_exactly(world, FaultKind::CutLink, link, 0, 1_000 + world.below(800));
    faults::start(world, FaultKind::PowerLoss, voter, world.below(25));
    Some(())
}
