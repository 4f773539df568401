//! Stops half of a partition's replicas, and injects a second fault while the others commit with the witness.
//!
//! Independent faults seldom come in this order. This module has no check of its own: `witnesses` finds a stale
//! replica that could be elected, and the ledger a lost record.

use std::io;
use std::path::Path;
use std::rc::Rc;

use ottla_protocol::records::BatchIter;
use ottla_storage::fs::FileSystem as _;

use super::admin::{self, PartitionView};
use super::copies::{self, Loss};
use super::corruption::{DURABLE_AFTER, is_log};
use super::faults::{self, ActiveFault, FOREVER, FaultKind};
use super::features::Feature;
use super::machine::Process;
use super::topics::Partition;
use super::world::{World, sleep, wait_until};
use super::{clients, witnesses};

/// The level that marks this module's faults. Those kinds have no levels.
const OWN: usize = 9;
/// For the ISR to shrink, and the grant to open.
const GRANT_TIMEOUT: u64 = 5_000;
const WRITE_TIMEOUT: u64 = 1_500;

#[derive(Clone, Copy, Debug)]
enum SecondFault {
    /// The stale replicas return first.
    HolderStops,
    /// The holder restarts without its last records, or without the partition's folder.
    HolderLosesEntries,
    ControllersStop,
    LateCommands,
    /// Only the burst's other events strike.
    None,
}

pub(super) async fn run(world: &World) -> Option<()> {
    let mut views = admin::refresh_view(world).await?.partitions;
    views.retain(|view| {
        let half = view.replicas.len() / 2;
        let allows_witness = |one: Rc<Partition>| one.spec.min_isr as usize <= half;
        view.isr.len() == 2 * half && world.partition(view).is_some_and(allows_witness)
    });
    let view = world.pick_partition(&views)?;
    // Two of these at once would end each other's faults.
    (!world.faults.borrow().iter().any(is_own)).then_some(())?;
    let mut stale = view.replicas.clone();
    stale.sort_by_cached_key(|_| world.below(1_000));
    stale.truncate(view.replicas.len() / 2);
    let kind = world.pick(&[FaultKind::Kill, FaultKind::PowerLoss, FaultKind::Isolate])?;
    stale.iter().for_each(|node| start(world, kind, *node));
    inject_second(world, &view, &stale).await;
    faults::end(world, is_own);
    Some(())
}

fn is_own(fault: &ActiveFault) -> bool {
    fault.level == OWN
}

fn start(world: &World, kind: FaultKind, node: i32) {
    faults::start_exactly(world, kind, (node, node), OWN, FOREVER);
}

async fn is_served(world: &World, partition: &Rc<Partition>) -> bool {
    clients::probe_these(world, vec![Rc::clone(partition)], WRITE_TIMEOUT).await.is_empty()
}

async fn inject_second(world: &World, view: &PartitionView, stale: &[i32]) -> Option<()> {
    use SecondFault::*;
    let holder = || world.witnesses.borrow().holder(view).filter(|node| !stale.contains(node));
    wait_until(GRANT_TIMEOUT, || holder().is_some()).await;
    let holder = holder()?;
    let partition = world.partition(view)?;
    // With one entry, the stale replica's first entry as a leader would hide the loss from `witnesses`.
    for _ in 0..3 {
        is_served(world, &partition).await.then_some(())?;
    }
    let all =
        [HolderStops, HolderLosesEntries, HolderLosesEntries, ControllersStop, LateCommands, None];
    let second = world.pick(&all)?;
    world.note(format!("n{holder} commits {} without {stale:?}; next: {second:?}", view.name));
    match second {
        HolderStops => {
            start(world, world.pick(&[FaultKind::Kill, FaultKind::PowerLoss])?, holder);
            faults::end(world, |fault| is_own(fault) && fault.node != holder);
            sleep(3_000 + world.below(2_000)).await;
            if !is_served(world, &partition).await {
                world.note(format!("{} waits for its holder", view.name));
            }
        }
        HolderLosesEntries => lose_entries(world, view, holder).await?,
        ControllersStop => {
            let controllers = Some(world.controllers()).filter(|all| !all.is_empty())?;
            controllers.iter().for_each(|node| start(world, FaultKind::Kill, *node));
            sleep(2_000 + world.below(2_000)).await;
            if is_served(world, &partition).await {
                world.note(format!("{} keeps its grant without controllers", view.name));
            }
        }
        LateCommands => {
            witnesses::repeat_commands(world).await;
            is_served(world, &partition).await;
        }
        None => sleep(world.below(4_000)).await,
    }
    Some(())
}

async fn lose_entries(world: &World, view: &PartitionView, holder: i32) -> Option<()> {
    // The holder may have the only intact copy of a damaged batch.
    let has_damage = world.setup.has_fault(|kind| kind == FaultKind::BitRot)
        || world.setup.has(Feature::RepairFromBackup);
    (!has_damage).then_some(())?;
    let machine = world.machine(holder);
    let last_log =
        || copies::files(world, machine, &view.name).into_iter().rfind(|one| is_log(&one.0));
    let (path, bytes) = last_log()?;
    let last_batch = BatchIter::new(&bytes).map_while(Result::ok).last();
    let cut = last_batch.map(|batch| bytes.len() - batch.bytes().len());
    let stops = machine.stops.get();
    sleep(DURABLE_AFTER).await;
    // Only then does the holder know that the batch was durable.
    let has_run = machine.stops.get() == stops && !world.has_fault(holder, |_| true);
    has_run.then_some(())?;
    start(world, FaultKind::Kill, holder);
    sleep(20).await;
    (machine.process.get() == Process::Down).then_some(())?;
    let (newest, current) = last_log()?;
    let cut = cut.filter(|_| newest == path && current.starts_with(&bytes) && world.one_in(2));
    machine.was_erased.set(true);
    let mut result = Ok(());
    copies::track(world, machine, Loss::Disk, || result = destroy(world, holder, &newest, cut));
    world.note(format!(
        "fault: n{holder} loses entries of {}, from byte {cut:?}: {result:?}",
        view.name
    ));
    Some(())
}

/// Shortens the segment to `cut` bytes, or removes its folder.
fn destroy(world: &World, node: i32, segment: &Path, cut: Option<usize>) -> io::Result<()> {
    let disk = world.machine(node).tamper();
    let folder = segment.parent().unwrap_or(segment);
    match cut {
        Some(length) => disk.damage(segment, |bytes| bytes.truncate(length)),
        None => disk
            .remove_dir_all(folder)
            .and_then(|()| disk.sync_dir(folder.parent().unwrap_or(folder))),
    }
}
