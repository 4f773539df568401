//! Cleans up the files that a crash left in a partition directory (Kafka's `LogLoader`).
//!
//! Finishes or undoes compaction swaps, removes deleted and orphaned files, and lists the rest. It reads a
//! segment only to find the end offset of a `.swap` file, or of a segment that precedes an empty one.
//!
//! Invariant: the cleanup gives the same result if it is repeated after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::model::Offset;

use super::inspection::UNKNOWN_END;
use super::missing_segments::SegmentCheck;
use super::recovery::RecoveryReport;
use super::{PartitionLog, sealed_segments};
use crate::error::LogError;
use crate::file_name::{
    ACCEPT_DATA_LOSS, FileKind, FileStage, SegmentFileName, parse_damage_marker_name,
    parse_start_marker_name,
};
use crate::fs::{EntryKind, OpenMode};
use crate::handles::PartitionDir;
use crate::seal::Seals;
use crate::segment::scan::{BatchScan, ScanError};
use crate::segment::{FileLengths, Segment};

/// The directory's segments, producer snapshots and markers.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) segments: BTreeMap<Offset, FileLengths>,
    pub(super) snapshots: BTreeSet<Offset>,
    pub(super) segment_check: SegmentCheck,
    /// The segments that are listed at their sealed size, although their files are shorter or missing.
    pub(super) incomplete: Vec<Offset>,
}

/// Cleans up the directory and lists the remaining files. For `trusted`, see [`sealed_segments::incomplete`].
pub(super) fn clean_up(
    dir: &PartitionDir,
    seals: &Seals,
    trusted: Option<Range<Offset>>,
    report: &mut RecoveryReport,
) -> Result<Listing, LogError> {
    let (mut files, segment_check) = list(dir)?;
    let cleaned = |file: &SegmentFileName| file.stage == FileStage::Cleaned;
    // If a group was still being cleaned, swaps at or after its base offset are also incomplete.
    let unfinished = files.keys().filter(|file| cleaned(file)).map(|file| file.base).min();
    let mut to_remove = Vec::new();
    for file in files.keys() {
        let incomplete = file.stage == FileStage::Swap
            && unfinished.is_some_and(|unfinished| file.base >= unfinished);
        if matches!(file.stage, FileStage::Deleted | FileStage::Cleaned) || incomplete {
            to_remove.push(*file);
        }
    }
    remove(dir, &mut files, &to_remove, report)?;
    finish_swaps(dir, &mut files, report)?;
    let logs = files.iter().filter(|(file, _)| file.kind == FileKind::Log);
    let sizes = logs.map(|(file, len)| (file.base, *len)).collect();
    let mut incomplete = Vec::new();
    if let Some(trusted) = trusted.filter(|_| segment_check.accepted.is_none()) {
        for seal in sealed_segments::incomplete(&sizes, &segment_check.damaged, seals, &trusted) {
            files.insert(SegmentFileName::live(seal.base, FileKind::Log), seal.log_bytes);
            incomplete.push(seal.base);
        }
    }
    let orphans: Vec<SegmentFileName> = files
        .keys()
        .filter(|file| !matches!(file.kind, FileKind::Log | FileKind::ProducerSnapshot))
        .filter(|file| !files.contains_key(&SegmentFileName::live(file.base, FileKind::Log)))
        .copied()
        .collect();
    remove(dir, &mut files, &orphans, report)?;
    Ok(Listing { segment_check, incomplete, ..listing(&files) })
}

impl PartitionLog {
    /// Removes closed empty segments that the previous segment overlaps. They result from a failed roll after
    /// which appends continued in the old segment, and would make that segment look damaged.
    ///
    /// Other empty segments stay. Kafka's cleaner leaves a segment empty if it keeps no record, and the log
    /// still starts at the first segment. A power failure may also have lost a segment's batches.
    pub(super) fn remove_failed_rolls(
        &mut self,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        let is_empty = |segment: &Segment| segment.size() == 0;
        for index in (1..self.segments.len() - 1).rev() {
            let before = self.segments[..index].iter().rposition(|segment| !is_empty(segment));
            let Some(before) = before.filter(|_| is_empty(&self.segments[index])) else { continue };
            if self.find_segment_end(before)? > self.segments[index].base() {
                let mut segment = self.segments.remove(index);
                self.remove_files(&mut segment)?;
                report.removed.push(segment.name(FileKind::Log).text());
            }
        }
        Ok(())
    }
}

type Files = BTreeMap<SegmentFileName, u64>;

fn list(dir: &PartitionDir) -> Result<(Files, SegmentCheck), LogError> {
    let exists = dir.fs.exists(&dir.root).map_err(LogError::io("find", &dir.root))?;
    if !exists {
        dir.fs.create_dir_all(&dir.root).map_err(LogError::io("create", &dir.root))?;
    }
    let entries = dir.fs.list(&dir.root).map_err(LogError::io("list", &dir.root))?;
    let (mut files, mut check) = (Files::new(), SegmentCheck::default());
    for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::File) {
        files.extend(SegmentFileName::parse(&entry.name).map(|name| (name, entry.len)));
        check.marker = check.marker.max(parse_start_marker_name(&entry.name));
        check.damaged.extend(parse_damage_marker_name(&entry.name));
        if entry.name == ACCEPT_DATA_LOSS {
            check.accepted = Some(..=UNKNOWN_END);
        }
    }
    let deleted =
        files.keys().filter(|file| (file.kind, file.stage) == (FileKind::Log, FileStage::Deleted));
    let covered = deleted.map(|file| file.base).filter(|base| Some(*base) >= check.marker);
    check.first_deleted = covered.min();
    Ok((files, check))
}

fn remove(
    dir: &PartitionDir,
    files: &mut Files,
    names: &[SegmentFileName],
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    for name in names {
        let path = dir.path(*name);
        dir.remove(&path).map_err(LogError::io("remove", &path))?;
        files.remove(name);
        report.removed.push(name.text());
    }
    Ok(())
}

/// Swaps that are complete replace the segments in their range.
fn finish_swaps(
    dir: &PartitionDir,
    files: &mut Files,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let swaps: Vec<SegmentFileName> =
        files.keys().filter(|file| file.stage == FileStage::Swap).copied().collect();
    let mut replaced = BTreeSet::new();
    for swap in swaps.iter().filter(|swap| swap.kind == FileKind::Log) {
        let end = end_offset(dir, *swap, files.get(swap).copied().unwrap_or(0))?;
        // Always replace the first segment of the range, even if none of its records were kept.
        let range = swap.base..end.max(swap.base.next());
        let old = files.keys().filter(|file| {
            file.stage == FileStage::Live
                && file.kind != FileKind::ProducerSnapshot
                && range.contains(&file.base)
        });
        replaced.extend(old.copied());
    }
    let replaced: Vec<SegmentFileName> = replaced.into_iter().collect();
    remove(dir, files, &replaced, report)?;
    if !replaced.is_empty() {
        // Recovery would not recognise an old segment that reappeared next to the final one.
        dir.fs.sync_dir(&dir.root).map_err(LogError::io("sync", &dir.root))?;
    }
    // Rename the indexes first, so that a live `.log` file always has its indexes.
    let (logs, others): (Vec<_>, Vec<_>) =
        swaps.into_iter().partition(|swap| swap.kind == FileKind::Log);
    for swap in others.into_iter().chain(logs) {
        let live = swap.with_stage(FileStage::Live);
        let (from, to) = (dir.path(swap), dir.path(live));
        dir.fs.rename(&from, &to).map_err(LogError::io("rename", &from))?;
        if let Some(len) = files.remove(&swap) {
            files.insert(live, len);
        }
        report.swapped.push(live.text());
    }
    Ok(())
}

/// The offset after the last valid batch of a file.
fn end_offset(dir: &PartitionDir, name: SegmentFileName, len: u64) -> Result<Offset, LogError> {
    let path = dir.path(name);
    let file = dir.fs.open(&path, OpenMode::Read).map_err(LogError::io("open", &path))?;
    let mut scan = BatchScan::new(file, 0..len, name.base);
    loop {
        match scan.advance() {
            Ok(Some(_)) => {}
            Ok(None) | Err(ScanError::Fault { .. }) => return Ok(scan.expected()),
            // Do not treat a read error as the end, or only part of the old segments would be replaced.
            Err(ScanError::Io(source)) => return Err(LogError::io("read", &path)(source)),
        }
    }
}

fn listing(files: &Files) -> Listing {
    let mut listing = Listing::default();
    for (name, len) in files {
        if name.kind == FileKind::ProducerSnapshot {
            listing.snapshots.insert(name.base);
            continue;
        }
        let lengths = listing.segments.entry(name.base).or_default();
        match name.kind {
            FileKind::Log => lengths.log = Some(*len),
            FileKind::OffsetIndex => lengths.offset_index = Some(*len),
            FileKind::TimeIndex => lengths.time_index = Some(*len),
            FileKind::TransactionIndex => lengths.transaction_index = Some(*len),
            FileKind::ProducerSnapshot => {}
        }
    }
    listing
}
