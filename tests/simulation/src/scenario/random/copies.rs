//! Reads the replicas' records from the disks, to tell which records a fault has left without any copy.
//!
//! It reads a fork of each disk, so it neither triggers faults nor changes the trace. A copy counts if it is
//! in a partition's own directory, before any torn batch.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_storage::fs::{FileSystem as _, OpenMode, SimFileSystem};
use ottla_storage::wal;

use super::admin::PartitionView;
use super::faults::FaultKind;
use super::features::Feature;
use super::machine::{Machine, Process};
use super::mirroring;
use super::topics::Partition;
use super::world::World;
use crate::client::{Target, decode_records};

/// What a fault may destroy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// This excuses nothing in an `fsync` topic.
    Unsynced,
    Disk,
}

pub(super) fn fork(machine: &Machine) -> SimFileSystem {
    let fork = machine.disk.sim().fork(0);
    fork.clear_faults();
    fork.power_off_at(u64::MAX);
    if !machine.disk.has_power() {
        fork.crash();
    }
    fork
}

pub(super) fn read_from(disk: &SimFileSystem, path: &Path) -> Option<Bytes> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    file.read_bytes_at(0, usize::try_from(file.len().ok()?).ok()?).ok()
}

pub(super) fn read(machine: &Machine, path: &Path) -> Option<Bytes> {
    read_from(&fork(machine), path)
}

/// The path and contents of each readable file in a folder of the log directories, in order.
pub(super) fn files(world: &World, machine: &Machine, folder: &str) -> Vec<(PathBuf, Bytes)> {
    let disk = fork(machine);
    let mut found = Vec::new();
    for log_dir in world.setup.log_dirs {
        let dir = Path::new(log_dir).join(folder);
        let entries = disk.list(&dir).unwrap_or_default();
        let paths = entries.iter().map(|entry| dir.join(&entry.name));
        found.extend(paths.filter_map(|path| read_from(&disk, &path).map(|bytes| (path, bytes))));
    }
    found
}

/// The offset and value of each record of one replica.
pub(super) fn records(world: &World, machine: &Machine, target: Target<'_>) -> Vec<(i64, u64)> {
    let mut specs = world.setup.topics.iter();
    let has_gaps = specs.any(|one| one.name == target.topic && one.is_compacted())
        || world.mirror_topic(target.topic).is_some();
    let (mut all, mut end) = (Vec::new(), None);
    let is_log = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
    let folder = format!("{}-{}", target.topic, target.partition);
    for (path, bytes) in files(world, machine, &folder).into_iter().filter(|(path, _)| is_log(path))
    {
        let base = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0);
        if !has_gaps && end.is_some_and(|end| end < base) {
            break;
        }
        let Ok((records, next)) = decode_records(target, &bytes, base, VecDeque::new()) else {
            break;
        };
        all.extend(records);
        end = Some(next);
    }
    all
}

/// Runs `destroy`, and excuses the records whose last copy it destroyed. A record that was already gone is
/// not excused.
pub(super) fn track(world: &World, victim: &Machine, loss: Loss, destroy: impl FnOnce()) {
    let values = |machine, partition: &Partition| -> BTreeSet<u64> {
        records(world, machine, partition.target()).into_iter().map(|(_, value)| value).collect()
    };
    let mut partitions = world.partitions();
    partitions.retain(|partition| loss == Loss::Disk || partition.spec.page_cache);
    let held = partitions.iter().map(|partition| match victim.disk.has_power() {
        true => values(victim, partition),
        // Its page cache can no longer be read.
        false => partition.ledger.borrow().values(),
    });
    let held: Vec<_> = held.collect();
    match loss {
        Loss::Disk => track_mirror(world, destroy),
        Loss::Unsynced => destroy(),
    }
    for (partition, mut gone) in partitions.iter().zip(held) {
        for machine in std::iter::once(victim).chain(&world.machines) {
            if !gone.is_empty() {
                gone = &gone - &values(machine, partition);
            }
        }
        if !gone.is_empty() {
            world.note(format!("{} records of {} have no copy left", gone.len(), partition.name));
            partition.ledger.borrow_mut().excuse(&gone);
        }
    }
}

/// Runs `destroy`, and tells the mirror topics that have lost the last copy of a record.
fn track_mirror(world: &World, destroy: impl FnOnce()) {
    let stored = |topic: &mirroring::Topic| -> BTreeSet<(i64, u64)> {
        let of = |target| world.machines.iter().flat_map(move |one| records(world, one, target));
        topic.targets().into_iter().flat_map(of).collect()
    };
    let held: Vec<_> = world.mirror_topics().iter().map(stored).collect();
    destroy();
    for (topic, held) in world.mirror_topics().iter().zip(held) {
        if !held.is_subset(&stored(topic)) {
            world.note(format!("records of {} have no copy left", topic.name));
            topic.accept_loss(true);
        }
    }
}

/// Each live entry of a running broker's write-ahead log must equal its segment, or a replay would damage that. The
/// other replicas would repair the damage, and so hide it from the ledger.
pub(super) fn check_wal(world: &World, machine: &Machine) {
    let may_be_damaged = machine.had_disk_fault.get()
        || world.setup.has_fault(|kind| kind == FaultKind::BitRot)
        || world.setup.has(Feature::RepairFromBackup);
    if may_be_damaged || machine.process.get() != Process::Serving {
        return;
    }
    let disk = fork(machine);
    for dir in world.setup.log_dirs {
        let stale = wal::pending_segments(&disk, Path::new(dir));
        if !stale.as_ref().is_ok_and(BTreeSet::is_empty) {
            world.fail("safety-wal", format!("a replay on n{} would change {stale:?}", machine.id));
        }
    }
}

/// The offsets that each broker has of a partition.
pub(super) fn describe(world: &World, view: &PartitionView) -> String {
    let ranges = world.machines.iter().filter_map(|machine| {
        let records = records(world, machine, view.target());
        Some(format!("n{} {}..={}", machine.id, records.first()?.0, records.last()?.0))
    });
    ranges.collect::<Vec<_>>().join(", ")
}
