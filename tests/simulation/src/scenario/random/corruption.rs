//! Damages files, and checks at the end that every replica is intact again.
//!
//! Invariant: a batch is damaged only while another in-sync replica has the same bytes or, in a
//! compacted topic, an undamaged log. Only [`damage_sole_replica`] is exempt.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_balancer::admin::ClusterRequest;
use ottla_protocol::records::BatchIter;
use ottla_storage::fs::FileSystem as _;
use ottla_storage::fs::bad_blocks::{self, BLOCK_BYTES};

use super::faults::{self, FaultKind};
use super::machine::Machine;
use super::world::{World, now, sleep};
use super::{actions, admin, copies};
use crate::applications::TOPIC;

/// Until a broker has recorded that a batch is durable, zeros in it look like a torn write.
pub(super) const DURABLE_AFTER: u64 = 3_000;
const REPAIR_TIMEOUT: u64 = 40_000;
pub(super) const METADATA: &str = "__cluster_metadata-0";
/// A broker does not start if one of these and its second copy are damaged.
const IDENTITY_FILES: [&str; 3] = ["replica-journal", "meta.properties", "ottla-quorum.json"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Flip,
    /// A flip just before a kill, so that no checkpoint covers the batch.
    RecentFlip,
    Zeros,
    Shortened,
    Unreadable,
}

/// What a fault did to a segment.
#[derive(Debug)]
pub(super) struct Corruption {
    node: i32,
    path: PathBuf,
    kind: Kind,
    position: usize,
    bytes: Vec<u8>,
    /// The batches that a repair needs.
    needed: Bytes,
}

impl Corruption {
    fn remains(&self, machine: &Machine) -> bool {
        let Some(file) = copies::read(machine, &self.path) else {
            return machine.disk.exists(&self.path).unwrap_or(false);
        };
        let rest = file.get(self.position..).unwrap_or_default();
        match self.kind {
            Kind::Unreadable => false,
            Kind::Shortened => rest == self.bytes,
            _ => rest.starts_with(&self.bytes),
        }
    }
}

pub(super) fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

pub(super) fn batch_ranges(bytes: &Bytes) -> Vec<Range<usize>> {
    let ranges = BatchIter::new(bytes).map_while(Result::ok).scan(0, |at, batch| {
        *at += batch.bytes().len();
        Some(*at - batch.bytes().len()..*at)
    });
    ranges.collect()
}

fn damaged(world: &World, intact: &[u8], kind: Kind) -> Vec<u8> {
    let mut bytes = intact.to_vec();
    // A third of the damage is in the fields that no CRC covers.
    let at = world.below(if world.one_in(3) { bytes.len().min(17) } else { bytes.len() } as u64)
        as usize;
    bytes[at] ^= 1 << world.below(8);
    match kind {
        Kind::Zeros => bytes[at + 1..].fill(0),
        Kind::Shortened => bytes.truncate(at + 1),
        _ => {}
    }
    bytes
}

/// The nodes that are known to have the folder's records.
async fn in_sync(world: &World, folder: &str) -> Option<Vec<i32>> {
    let view = admin::refresh_view(world).await?;
    match folder {
        METADATA => Some(view.unfenced),
        _ => Some(view.partitions.into_iter().find(|one| one.name == folder)?.isr),
    }
}

async fn pick_folder(world: &World) -> Option<String> {
    // A damaged voter and a destroyed one could be the majority.
    if world.one_in(5) && !world.setup.has_fault(FaultKind::destroys) {
        return Some(METADATA.to_owned());
    }
    let view = world.pick_partition(&admin::refresh_view(world).await?.partitions)?;
    // These would take the other replica's copy.
    let drops_unsynced = |kind| kind == FaultKind::PowerLoss || FaultKind::fails_disk_calls(kind);
    let is_at_risk = world.partition(&view).is_some_and(|one| one.spec.page_cache)
        && world.setup.has_fault(drops_unsynced);
    (!is_at_risk).then_some(view.name)
}

/// Whether one of these nodes can repair the batches `needed`.
fn has_copy(
    world: &World,
    folder: &str,
    mut nodes: impl Iterator<Item = i32>,
    needed: &[u8],
) -> bool {
    let is_compacted =
        world.partitions().iter().any(|one| one.name == folder && one.spec.is_compacted());
    let end = |bytes: &[u8]| {
        BatchIter::new(bytes).map_while(Result::ok).last().map(|batch| batch.header().next_offset())
    };
    nodes.any(|node| {
        let (machine, corruptions) = (world.machine(node), world.corruptions.borrow());
        let mut logs =
            copies::files(world, machine, folder).into_iter().filter(|(path, _)| is_log(path));
        if !is_compacted {
            return logs.any(|(_, bytes)| bytes.windows(needed.len()).any(|some| some == needed));
        }
        let is_here = |one: &&Corruption| {
            one.node == node && one.path.parent().is_some_and(|dir| dir.ends_with(folder))
        };
        !corruptions.iter().filter(is_here).any(|one| one.remains(machine))
            && logs.any(|(_, bytes)| end(&bytes) >= end(needed))
    })
}

/// While a broker is lost, the other copy may be on a new replica, which a cancelled move removes.
async fn may_lose_last_copy(world: &World, folder: &str) -> bool {
    if !world.members().into_iter().any(|node| world.is_lost(node)) {
        return false;
    }
    admin::report(world).await.is_none_or(|report| {
        report.moves.iter().any(|one| format!("{}-{}", one.topic, one.partition) == folder)
    })
}

/// Whether all remaining damage has an intact copy on another node than this.
pub(super) fn is_repairable_without(world: &World, node: i32) -> bool {
    let corruptions = world.corruptions.borrow();
    let mut remaining = corruptions.iter().filter(|one| one.remains(world.machine(one.node)));
    remaining.all(|one| {
        let folder = one.path.parent().and_then(Path::file_name).unwrap_or_default();
        let others = world.members().into_iter().filter(|id| ![node, one.node].contains(id));
        has_copy(world, &folder.to_string_lossy(), others, &one.needed)
    })
}

/// Restarts the only broker with a flipped bit in a durable batch of the applications, which must be resting.
/// They may be blocked afterwards, but no offset may be used again.
pub(super) async fn damage_sole_replica(world: &World) -> Option<()> {
    const CRC_AT: usize = 17;
    sleep(2 * DURABLE_AFTER).await;
    let mut batches = Vec::new();
    for (path, bytes) in copies::files(world, world.machine(1), &format!("{TOPIC}-0")) {
        let ranges = batch_ranges(&bytes).into_iter().filter(|_| is_log(&path));
        batches.extend(ranges.map(|range| (path.clone(), range)));
    }
    // Of the durable batches, startup reads only the last ones.
    let (path, range) = if world.one_in(3) { world.pick(&batches) } else { batches.pop() }?;
    world.quiet.set(false);
    sleep(world.below(300)).await;
    faults::start(world, world.pick(&[FaultKind::Kill, FaultKind::PowerLoss])?, 1, 100);
    sleep(20).await;
    let bit = 8 * (range.start + CRC_AT) as u64 + world.below(8 * (range.len() - CRC_AT) as u64);
    world.note(format!("fault: bit {bit} of {} is flipped", path.display()));
    world.history.mark_corrupt(TOPIC, 0);
    world.machine(1).tamper().flip_bit(&path, bit).ok()
}

/// Damages a file of one replica, whose broker may be killed first.
pub(super) async fn inject(world: &World) -> Option<()> {
    if world.one_in(6) {
        let node = world.pick_broker();
        faults::start(world, FaultKind::Kill, node, 50 + faults::draw_duration(world));
        sleep(20).await;
        return damage_directory_file(world, node, false);
    }
    let folder = pick_folder(world).await?;
    let node = world
        .pick(&in_sync(world, &folder).await?)
        .filter(|node| !world.has_fault(*node, |_| true))?;
    let (machine, files) =
        (world.machine(node), |node| copies::files(world, world.machine(node), &folder));
    let kind = world.pick(&[
        Kind::Flip,
        Kind::Flip,
        Kind::RecentFlip,
        Kind::Zeros,
        Kind::Shortened,
        Kind::Unreadable,
    ])?;
    let (wants_log, mut candidates) = (kind == Kind::RecentFlip || !world.one_in(4), files(node));
    let active = candidates.iter().rfind(|(path, _)| is_log(path))?.0.clone();
    candidates.retain(|(path, bytes)| {
        let fits = match kind {
            Kind::RecentFlip => *path == active && machine.disk.zeroes_lost_writes(path),
            // An append to such a block fails, and so does the log directory.
            Kind::Unreadable => {
                path.file_stem() != active.file_stem() && bad_blocks::is_repairable(path)
            }
            Kind::Shortened => *path != active,
            Kind::Flip | Kind::Zeros => true,
        };
        fits && is_log(path) == wants_log && !bytes.is_empty()
    });
    let (path, bytes) = world.pick(&candidates)?;
    let (mut batches, faults_before) = (batch_ranges(&bytes), machine.faults.get());
    let skipped = if kind == Kind::RecentFlip { batches.len().saturating_sub(3) } else { 0 };
    let range = if wants_log { world.pick(&batches[skipped..])? } else { 0..bytes.len() };
    sleep(if kind == Kind::RecentFlip { 0 } else { DURABLE_AFTER }).await;
    let isr = in_sync(world, &folder)
        .await
        .filter(|isr| isr.len() > 1 && machine.faults.get() == faults_before)?;
    if kind == Kind::RecentFlip || world.one_in(3) {
        faults::start(world, FaultKind::Kill, node, 50 + faults::draw_duration(world));
        sleep(20).await;
    }
    let block = range.start - range.start % BLOCK_BYTES as usize;
    let lost = match kind {
        Kind::Unreadable => block..bytes.len().min(block + BLOCK_BYTES as usize),
        Kind::Shortened => range.start..bytes.len(),
        _ => range.clone(),
    };
    batches.retain(|batch| batch.start < lost.end && lost.start < batch.end);
    let mut needed = Bytes::new();
    if wants_log {
        needed = bytes.slice(batches.first()?.start..batches.last()?.end.max(lost.end));
        let others = isr.into_iter().filter(|other| *other != node && !world.is_lost(*other));
        has_copy(world, &folder, others, &needed).then_some(())?;
        (!may_lose_last_copy(world, &folder).await).then_some(())?;
    }
    copies::read(machine, &path).filter(|current| current.starts_with(&bytes))?;
    let changed = damaged(world, &bytes[range.clone()], kind);
    apply(world, Corruption { node, path, kind, position: range.start, bytes: changed, needed })?;
    if world.one_in(2) {
        actions::administer(world, &ClusterRequest::Scrub { broker: node }).await.ok()?;
    }
    Some(())
}

fn apply(world: &World, corruption: Corruption) -> Option<()> {
    let Corruption { node, path, kind, position, bytes, .. } = &corruption;
    let (disk, range) = (world.machine(*node).tamper(), *position..position + bytes.len());
    world.note(format!("fault: {range:?} in {} on n{node} is damaged: {kind:?}", path.display()));
    let change = |file: &mut Vec<u8>| {
        if let Some(old) = file.get_mut(range.clone()) {
            old.copy_from_slice(bytes);
            file.truncate(if *kind == Kind::Shortened { range.end } else { usize::MAX });
        }
    };
    match kind {
        Kind::Unreadable => disk.make_unreadable(path, *position as u64).ok()?,
        _ => disk.damage(path, change).ok()?,
    }
    is_log(path).then(|| world.corruptions.borrow_mut().push(corruption))
}

/// Damages a file beside the partitions. If `is_fatal`, damages both copies of one without which the log
/// directory must be replaced.
pub(super) fn damage_directory_file(world: &World, node: i32, is_fatal: bool) -> Option<()> {
    let original = |path: &Path| path.to_string_lossy().trim_end_matches(".tmp").to_owned();
    let is_identity =
        |path: &Path| IDENTITY_FILES.iter().any(|name| original(path).ends_with(name));
    let mut files = copies::files(world, world.machine(node), "");
    files.retain(|(path, bytes)| !bytes.is_empty() && (is_identity(path) || !is_fatal));
    let picked = world.pick(&files)?;
    files.retain(|(path, _)| original(path) == original(&picked.0));
    if !is_fatal {
        // A small file's copy ends with a line that holds its checksum.
        let is_intact = |file: &Bytes, copy: &Bytes| {
            let trailer = format!("\n#crc32c {:08x}\n", crc32c::crc32c(file));
            copy == file || *copy == [file, trailer.as_bytes()].concat()
        };
        if is_identity(&picked.0)
            && !matches!(&files[..], [(_, file), (_, copy)] if is_intact(file, copy))
        {
            return None;
        }
        files = vec![picked];
    }
    for (path, bytes) in files {
        let (mut kind, mut bytes) =
            (world.pick(&[Kind::Flip, Kind::Zeros, Kind::Shortened])?, bytes);
        if path.ends_with(ottla_storage::file_name::WAL_FILE) {
            // Its end is unused, and the loss of several pages stops the log directory.
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0)? + 1);
            kind = Kind::Flip;
        }
        let (bytes, needed) = (damaged(world, &bytes, kind), Bytes::new());
        apply(world, Corruption { node, path, kind, position: 0, bytes, needed });
    }
    Some(())
}

/// Scrubs the brokers that still have damaged bytes, until none has.
pub(super) async fn check_repaired(world: &World) {
    let (mut left, deadline) = (world.corruptions.take(), now() + REPAIR_TIMEOUT);
    loop {
        left.retain(|one| {
            world.members().contains(&one.node) && one.remains(world.machine(one.node))
        });
        let Some(first) = left.first() else { return };
        if now() > deadline {
            return world.fail(
                "progress-repair",
                format!("{} on n{} stays damaged", first.path.display(), first.node),
            );
        }
        let _repeated =
            actions::administer(world, &ClusterRequest::Scrub { broker: first.node }).await;
        sleep(2_500).await;
    }
}
