//! Leaves the last copy of a record in the backup, or on a replica that has lost other segments. The cluster
//! must repair itself while brokers are killed, and the ledger excuses nothing.

use std::path::PathBuf;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::{BatchHeader, HEADER};
use ottla_storage::fs::FileSystem as _;

use super::admin::PartitionView;
use super::corruption::{DURABLE_AFTER, batch_ranges, is_log};
use super::faults::{self, FaultKind};
use super::features::Feature;
use super::world::{World, now, sleep};
use super::{admin, combined_damage, copies, scrubs};

const TIMEOUT: u64 = 90_000;
/// After a change of the controller, the brokers may wait this long for their lease on the store.
const BACKUP_TIMEOUT: u64 = 20_000;

/// Returns `None` if nothing was damaged.
pub(super) async fn run(world: &World) -> Option<()> {
    sleep(DURABLE_AFTER).await;
    let durable = |view: &PartitionView| world.partition(view).filter(|one| !one.spec.page_cache);
    let is_compacted =
        |view: &PartitionView| durable(view).is_some_and(|one| one.spec.is_compacted());
    let mut all = admin::refresh_view(world).await?.partitions;
    all.retain(|view| durable(view).is_some() && view.isr.len() == view.replicas.len());
    all.retain(|view| view.replicas.iter().all(|node| logs(world, view, *node).len() > 1));
    if all.iter().any(is_compacted) {
        all.retain(is_compacted);
    }
    let view = world.pick(&all)?;
    if is_compacted(&view) {
        // A cleaning could remove the only evidence that no tombstone follows the last copy.
        let configs = [
            ("min.compaction.lag.ms", "9000000000000"),
            ("max.compaction.lag.ms", "9000000000000"),
            ("ottla.remote.copy.max.lag.ms", "10000"),
        ];
        admin::set_configs(world, Some(&view.topic), &configs).await.ok()?;
        sleep(BACKUP_TIMEOUT).await;
    }
    let current = admin::refresh_view(world).await?;
    current.find(view.target()).filter(|current| current.replicas == view.replicas)?;
    if view.replicas.len() > 1 && (world.setup.has(Feature::RepairFromBackup) || !world.one_in(3)) {
        combined_damage::run(world, &view, is_compacted(&view)).await;
        await_repair(world, &view.replicas).await;
        return Some(());
    }
    let node = world.pick(&view.replicas)?;
    let offset = pick_offset(world, &logs(world, &view, node).first()?.1)?;
    let mut damaged = view.replicas.clone();
    if !is_compacted(&view) || view.replicas.len() > 1 && world.one_in(2) {
        damaged.retain(|other| *other != node);
        damaged.first()?;
        remove_segments(world, &view, node).await;
    }
    world.note(format!("fault: offset {offset} of {} is damaged on {damaged:?}", view.name));
    for node in damaged {
        flip(world, &view, node, offset);
    }
    await_repair(world, &view.replicas).await;
    Some(())
}

fn logs(world: &World, view: &PartitionView, node: i32) -> Vec<(PathBuf, Bytes)> {
    let mut files = copies::files(world, world.machine(node), &view.name);
    files.retain(|(path, bytes)| is_log(path) && !bytes.is_empty());
    files
}

fn pick_offset(world: &World, segment: &Bytes) -> Option<Offset> {
    Some(BatchHeader::parse(&segment[world.pick(&batch_ranges(segment))?]).ok()?.base_offset)
}

/// Damages whichever version of the batch at `offset` this replica has.
fn flip(world: &World, view: &PartitionView, node: i32, offset: Offset) -> Option<()> {
    logs(world, view, node).into_iter().find_map(|(path, bytes)| {
        let mut starts = batch_ranges(&bytes).into_iter().map(|batch| batch.start);
        let at = starts.find(|at| bytes[*at..].starts_with(&offset.get().to_be_bytes()))?;
        world.machine(node).tamper().flip_bit(&path, 8 * (at + HEADER - 5) as u64).ok()
    })
}

/// Kills the broker, and removes the replica's last segments or one in the middle, and sometimes the seals.
async fn remove_segments(world: &World, view: &PartitionView, node: i32) -> Option<()> {
    faults::start(world, FaultKind::Kill, node, 1_000);
    sleep(50).await;
    let paths = logs(world, view, node).into_iter().skip(1).map(|(path, _)| path);
    let mut paths: Vec<_> = paths.collect();
    let first = world.pick(&paths)?;
    let is_tail = !world.one_in(3);
    paths.retain(|path| *path == first || is_tail && *path > first);
    paths.extend(world.one_in(2).then(|| first.with_file_name("segment-seals")));
    world.note(format!("fault: n{node} loses {paths:?}"));
    let disk = world.machine(node).tamper();
    paths.iter().try_for_each(|path| disk.remove_file(path)).ok()?;
    disk.sync_dir(first.parent()?).ok()
}

/// Fails unless a scrub finds no damage, and no truncated records are left on any broker.
async fn await_repair(world: &World, replicas: &[i32]) {
    let (deadline, mut kills, mut good_reports) = (now() + TIMEOUT, world.below(3), 0);
    while good_reports < 3 {
        faults::end(world, |fault| fault.kind != FaultKind::LoseBroker);
        scrubs::request(world, replicas).await;
        sleep(1_000 + world.below(1_500)).await;
        if let Some(node) = world.pick(replicas).filter(|_| kills > 0) {
            kills -= 1;
            faults::start(world, FaultKind::Kill, node, 0);
            continue;
        }
        scrubs::await_end(world, replicas).await;
        let report = admin::report(world).await.filter(|report| {
            let mut brokers = report.brokers.iter().filter(|one| replicas.contains(&one.id));
            brokers.all(|one| one.damaged_ranges.is_some())
        });
        let (damage, folder) = (report.map(|report| report.damage), truncated_folder(world));
        let is_good = folder.is_none() && damage.as_ref().is_some_and(Vec::is_empty);
        good_reports = if is_good { good_reports + 1 } else { 0 };
        if !is_good && now() > deadline {
            return world.fail("progress-repair", format!("{damage:?}, truncated: {folder:?}"));
        }
    }
}

/// Any folder with truncated records on a running broker.
fn truncated_folder(world: &World) -> Option<(i32, PathBuf)> {
    let mut running = world.members().into_iter().filter(|node| !world.has_fault(*node, |_| true));
    running.find_map(|node| {
        let disk = copies::fork(world.machine(node));
        let mut folders = world.setup.log_dirs.iter().map(PathBuf::from).flat_map(|dir| {
            disk.list(&dir).unwrap_or_default().into_iter().map(move |entry| dir.join(entry.name))
        });
        let is_truncated = |folder: &PathBuf| {
            disk.list(folder)
                .unwrap_or_default()
                .iter()
                .any(|file| file.name.starts_with("truncated-"))
        };
        Some((node, folders.find(is_truncated)?))
    })
}
