//! Checks a log's internal consistency, for `ottla log verify`. It changes nothing, and continues after a
//! finding.
//!
//! The checks are:
//!
//! - Every batch has a valid position, CRC, offsets and records, and leader epochs never decrease.
//! - Segments begin at the log start, are contiguous and reach the recovery point.
//! - Every offset index entry points to its batch, and no timestamp exceeds its time index entry.
//! - Every aborted transaction has a marker, and an index entry while any of its records remain.
//! - Snapshots, leader epochs, the topic id, seals and checkpoints can be decoded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Offset, ProducerId, Timestamp};

use super::decode::{Control, for_each_record, to_owned_record};
use super::dump::decode_metadata_file;
use super::paths::{is_deleted_replica, read_small_file};
use super::{
    Finding, FindingKind, OfflineError, PartitionFiles, PathKind, Progress, ScanItem, SegmentBatch,
    SegmentScanner, Severity, classify, data_dir_files, io_error_to_finding, parent_dir,
    partition_dirs, read_index, report_progress,
};
use ottla_storage::checkpoint::{CheckpointKind, read_offsets};
use ottla_storage::file_name::{FileKind, FileStage, SegmentFileName};
use ottla_storage::fs::FileSystem;
use ottla_storage::index::{AbortedTxn, OffsetEntry, TimeEntry};
use ottla_storage::log_dir::is_same_boot;
use ottla_storage::producer_state::snapshot::{self, Expiry};
use ottla_storage::seal;

/// The totals and findings of a verification.
#[derive(Debug, Default)]
pub struct VerifyReport {
    pub partitions: u64,
    pub segments: u64,
    pub batches: u64,
    pub records: u64,
    pub bytes: u64,
    pub findings: Vec<Finding>,
}

impl VerifyReport {
    /// The highest severity among the findings, or `None` if there are none.
    #[must_use]
    pub fn max_severity(&self) -> Option<Severity> {
        self.findings.iter().map(Finding::severity).max()
    }
}

/// Verifies everything at `path`.
///
/// # Errors
/// Returns an I/O error, `Unknown` if the path is not part of a log, or `Stopped`.
pub fn verify(
    fs: &dyn FileSystem,
    path: &Path,
    progress: Progress<'_>,
) -> Result<VerifyReport, OfflineError> {
    let path_kind = classify(fs, path)?;
    let root = std::path::absolute(path).map_err(OfflineError::io(path))?;
    let root = if path_kind == PathKind::Partition { parent_dir(&root) } else { &root };
    // A corrupt checkpoint is reported when that file itself is checked.
    let by_dir = |kind| {
        let offsets = read_offsets(fs, root, kind).unwrap_or_default();
        offsets.into_iter().map(|(name, at)| (root.join(name.to_string()), at)).collect()
    };
    let mut verifier = Verifier {
        fs,
        progress,
        report: VerifyReport::default(),
        open_txns: BTreeSet::new(),
        recovery_points: by_dir(CheckpointKind::RecoveryPoint),
        log_starts: by_dir(CheckpointKind::LogStart),
        no_power_cut: is_same_boot(fs, root),
    };
    match path_kind {
        PathKind::Partition => verifier.check_partition(path)?,
        PathKind::DataDirectory => {
            for (path, path_kind) in data_dir_files(fs, path)? {
                let result = verifier.check_metadata_file(&path, path_kind);
                verifier.report_io_error(result)?;
            }
            for dir in partition_dirs(fs, path)? {
                // The broker may have removed some of its files already.
                if is_deleted_replica(&dir) {
                    verifier.add_finding(&dir, FindingKind::DeletedReplica);
                    continue;
                }
                let result = verifier.check_partition(&dir);
                verifier.report_io_error(result)?;
            }
        }
        PathKind::SegmentFile(name) => verifier.check_segment_file(path, name)?,
        PathKind::CutOff(_) => drop(verifier.check_log(path)?),
        path_kind => verifier.check_metadata_file(path, path_kind)?,
    }
    Ok(verifier.report)
}

struct Verifier<'a> {
    fs: &'a dyn FileSystem,
    progress: Progress<'a>,
    report: VerifyReport,
    /// The producers that have records in an open transaction at the scan's current position.
    open_txns: BTreeSet<ProducerId>,
    /// The recovery points from the data directory's checkpoint, keyed by partition directory.
    recovery_points: BTreeMap<PathBuf, Offset>,
    /// The checkpointed log start offsets, keyed in the same way.
    log_starts: BTreeMap<PathBuf, Offset>,
    /// The machine has not rebooted since the broker ran, so even unsynced writes are present.
    no_power_cut: bool,
}

impl Verifier<'_> {
    fn add_finding(&mut self, path: &Path, kind: FindingKind) {
        self.report.findings.push(Finding { path: path.to_owned(), kind });
    }

    /// Records an I/O error on one directory entry as a finding, so that verification continues.
    fn report_io_error(&mut self, result: Result<(), OfflineError>) -> Result<(), OfflineError> {
        self.report.findings.extend(io_error_to_finding(result)?);
        Ok(())
    }

    /// Checks a single file. A `.log` file is checked with its indexes, and an index against its `.log` file.
    fn check_segment_file(
        &mut self,
        path: &Path,
        name: SegmentFileName,
    ) -> Result<(), OfflineError> {
        if name.kind == FileKind::ProducerSnapshot {
            return self.check_snapshot(path, name.base);
        }
        let dir = parent_dir(path);
        let files = PartitionFiles::list(self.fs, dir)?;
        if name == SegmentFileName::live(name.base, FileKind::Log)
            && let Some(kinds) = files.segments.get(&name.base)
        {
            return self.check_segment(&files, name.base, kinds).map(drop);
        }
        let log = SegmentFileName { kind: FileKind::Log, ..name };
        let summary = self.check_log(&dir.join(log.text()))?;
        self.check_index(path, name.base, name.kind, &summary)
    }

    fn check_partition(&mut self, dir: &Path) -> Result<(), OfflineError> {
        use FindingKind::{IndexPastEnd, TornTail};
        self.report.partitions += 1;
        self.open_txns.clear();
        let mut files = PartitionFiles::list(self.fs, dir)?;
        let LogGuarantees { synced, gapless_to, compacted_to } = self.guarantees(&files);
        self.check_first_segment(&files)?;
        self.report.findings.append(&mut files.others);
        for (path, path_kind) in &files.metadata_files {
            let result = self.check_metadata_file(path, *path_kind);
            self.report_io_error(result)?;
        }
        let last = files.logs().next_back().map(|(base, _)| base);
        let (mut end, mut is_short) = (last.is_none().then_some(Offset::ZERO), false);
        for (&base, kinds) in &files.segments {
            let (log, known) = (files.path(base, FileKind::Log), self.report.findings.len());
            let mut next = None;
            let result = self.check_segment(&files, base, kinds).map(|end| next = end);
            self.report_io_error(result)?;
            if !kinds.contains_key(&FileKind::Log) {
                let kind = classify_missing_log(self.fs, dir, (base, kinds), gapless_to)?;
                self.report.findings.extend(kind.map(|kind| Finding { path: log, kind }));
                continue;
            }
            let kind = match end {
                Some(end) if end > base => Some(FindingKind::SegmentOverlap { base, end }),
                Some(from)
                    if from < base && (from >= gapless_to || base <= compacted_to && !is_short) =>
                {
                    Some(FindingKind::SegmentGap { from, to: base })
                }
                Some(from) if from < base => Some(FindingKind::SegmentsLost { from, to: base }),
                _ => None,
            };
            // Compaction leaves neither a torn tail nor index entries past the end, so it cannot explain a
            // gap after such a segment.
            is_short = false;
            for finding in &mut self.report.findings[known..] {
                is_short |= matches!(finding.kind, TornTail { .. } | IndexPastEnd { .. });
                if let TornTail { lost, .. } = &mut finding.kind {
                    *lost = next < Some(if last == Some(base) { synced } else { gapless_to });
                }
            }
            self.report.findings.extend(kind.map(|kind| Finding { path: log, kind }));
            end = next;
        }
        // Re-read the seals: a running broker may have truncated the log meanwhile, and records that first.
        let synced = self.guarantees(&files).synced;
        if let Some(found) = end.filter(|end| *end < synced) {
            self.add_finding(dir, FindingKind::EndsEarly { synced, found });
        }
        Ok(())
    }

    /// Reports segments that are missing before the first one.
    fn check_first_segment(&mut self, files: &PartitionFiles) -> Result<(), OfflineError> {
        let dir = std::path::absolute(&files.dir).unwrap_or_default();
        let log_start = self.log_starts.get(&dir).copied().unwrap_or(Offset::ZERO);
        let missing = |files: &PartitionFiles| {
            let (from, (to, _)) = (files.start_marker?.max(log_start), files.logs().next()?);
            (from < to && !is_swapping(files)).then_some((from, to))
        };
        // List again, because a running broker may have renamed files during the first listing.
        if let Some((from, to)) = missing(files)
            && missing(&PartitionFiles::list(self.fs, &files.dir)?) == Some((from, to))
        {
            let path = files.path(to, FileKind::Log);
            self.add_finding(&path, FindingKind::SegmentsLost { from, to });
        }
        Ok(())
    }

    fn guarantees(&self, files: &PartitionFiles) -> LogGuarantees {
        let file =
            files.metadata_files.iter().find(|(_, path_kind)| *path_kind == PathKind::SegmentSeals);
        let seals =
            file.map(|(path, _)| seal::parse(&read_small_file(self.fs, path).unwrap_or_default()));
        let dir = std::path::absolute(&files.dir).unwrap_or_default();
        // A recovery point from before a deliberate truncation is too high.
        let cut = seals.as_ref().and_then(|seals| seals.truncated_at).unwrap_or(MAX_OFFSET);
        let synced = self.recovery_points.get(&dir).map(|synced| cut.min(*synced));
        // As in the broker: a log with a start marker is not Kafka's, and has only lost its seals.
        let between = seals.map(|seals| seals.compacted.between).or(files.start_marker);
        LogGuarantees {
            synced: synced.unwrap_or(Offset::ZERO),
            gapless_to: synced.filter(|_| !self.no_power_cut).unwrap_or(MAX_OFFSET),
            compacted_to: between.filter(|_| !is_swapping(files)).unwrap_or(MAX_OFFSET),
        }
    }

    /// Checks a segment's files. Returns its end offset, or `None` if it has no `.log` file.
    fn check_segment(
        &mut self,
        files: &PartitionFiles,
        base: Offset,
        kinds: &BTreeMap<FileKind, u64>,
    ) -> Result<Option<Offset>, OfflineError> {
        if kinds.contains_key(&FileKind::ProducerSnapshot) {
            let result = self.check_snapshot(&files.path(base, FileKind::ProducerSnapshot), base);
            self.report_io_error(result)?;
        }
        if !kinds.contains_key(&FileKind::Log) {
            return Ok(None);
        }
        let summary = self.check_log(&files.path(base, FileKind::Log))?;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            if !kinds.contains_key(&kind) {
                self.add_finding(&files.path(base, kind), FindingKind::Missing);
            }
        }
        if !kinds.contains_key(&FileKind::TransactionIndex)
            && let Some(kind) = summary.first_unindexed_abort(&BTreeSet::new())
        {
            self.add_finding(&files.path(base, FileKind::TransactionIndex), kind);
        }
        for kind in kinds.keys() {
            let result = self.check_index(&files.path(base, *kind), base, *kind, &summary);
            self.report_io_error(result)?;
        }
        Ok(Some(summary.next_offset))
    }

    fn check_metadata_file(
        &mut self,
        path: &Path,
        path_kind: PathKind,
    ) -> Result<(), OfflineError> {
        if let Err(kind) = decode_metadata_file(self.fs, path, path_kind)? {
            self.add_finding(path, kind);
        }
        Ok(())
    }

    fn check_snapshot(&mut self, path: &Path, base: Offset) -> Result<(), OfflineError> {
        if let Err(error) = snapshot::decode(&read_small_file(self.fs, path)?, base, Expiry::Never)
        {
            self.add_finding(path, FindingKind::Snapshot(error));
        }
        Ok(())
    }

    fn check_log(&mut self, path: &Path) -> Result<LogSummary, OfflineError> {
        let scanner = SegmentScanner::open(self.fs, path)?;
        let mut summary = LogSummary { next_offset: scanner.base(), ..LogSummary::default() };
        let (mut epoch, mut max_timestamp) = (i32::MIN, Timestamp::NONE);
        self.report.segments += 1;
        for scanned in scanner {
            let batch = match scanned {
                ScanItem::Batch(batch) => batch,
                ScanItem::Finding(finding) => {
                    self.report.findings.push(finding);
                    continue;
                }
            };
            let header = batch.header;
            report_progress(self.progress, batch.stored_bytes)?;
            self.report.batches += 1;
            self.report.bytes += batch.stored_bytes;
            let found = header.leader_epoch.0;
            if found < epoch {
                let (offset, before) = (header.base_offset, epoch);
                self.add_finding(path, FindingKind::EpochOrder { offset, found, before });
            }
            // Report each decrease once, not for every later batch.
            epoch = found;
            if header.records_count > 0 {
                max_timestamp = max_timestamp.max(header.max_timestamp);
            }
            summary.batches.push(BatchSummary {
                position: batch.position,
                first: header.base_offset,
                last: header.last_offset(),
                max_timestamp,
            });
            summary.next_offset = header.next_offset();
            self.check_records(path, &batch, &mut summary)?;
        }
        Ok(summary)
    }

    fn check_records(
        &mut self,
        path: &Path,
        batch: &SegmentBatch,
        summary: &mut LogSummary,
    ) -> Result<(), OfflineError> {
        let (attributes, producer) = (batch.header.attributes, batch.header.producer_id);
        let finding = for_each_record(path, batch, |record| {
            self.report.records += 1;
            if attributes.is_control() {
                let has_records = self.open_txns.remove(&producer);
                if let Some(Control::Abort { .. }) = to_owned_record(&batch.header, record).control
                {
                    summary.aborts.insert(record.offset, (producer, has_records));
                }
            } else if attributes.is_transactional() {
                self.open_txns.insert(producer);
            }
            Ok(())
        })?;
        self.report.findings.extend(finding);
        Ok(())
    }

    fn check_index(
        &mut self,
        path: &Path,
        base: Offset,
        kind: FileKind,
        summary: &LogSummary,
    ) -> Result<(), OfflineError> {
        let mut index = IndexCheck { fs: self.fs, path, base, summary, errors: Vec::new() };
        let tail = match kind {
            FileKind::Log | FileKind::ProducerSnapshot => return Ok(()),
            FileKind::OffsetIndex => check_offset_index(&mut index)?,
            FileKind::TimeIndex => check_time_index(&mut index)?,
            FileKind::TransactionIndex => check_txn_index(&mut index)?,
        };
        // A corrupt index can have thousands of wrong entries. Report only the first of the highest severity.
        if let Some(kind) = index.errors.into_iter().min_by_key(|kind| Reverse(kind.severity())) {
            self.add_finding(path, kind);
        }
        self.report.findings.extend(tail);
        Ok(())
    }
}

/// The guarantees that the recovery point and the seals give about a log before it is read.
struct LogGuarantees {
    /// The log reaches at least this offset.
    synced: Offset,
    /// The log has no gaps below this offset. Above it, a power loss may have dropped unsynced data in any
    /// order. Without a recovery point, a power loss explains no gap.
    gapless_to: Offset,
    /// Up to this offset, compaction may have removed the ends of segments. Apache Kafka's log cleaner does
    /// that, and Ottla's does not. Gaps also occur during a segment swap, when the replaced segments are
    /// already deleted.
    compacted_to: Offset,
}

const MAX_OFFSET: Offset = Offset(i64::MAX);

/// Classifies indexes whose `.log` file is missing. The segment is lost unless it was deleted or replaced. A
/// running broker may have done that since the first listing, so the directory is listed again.
fn classify_missing_log(
    fs: &dyn FileSystem,
    dir: &Path,
    (base, kinds): (Offset, &BTreeMap<FileKind, u64>),
    gapless_to: Offset,
) -> Result<Option<FindingKind>, OfflineError> {
    let indexes = kinds.iter().filter(|(kind, _)| **kind != FileKind::ProducerSnapshot);
    let Some(max_len) = indexes.map(|(_, len)| *len).max() else { return Ok(None) };
    let explains = |name: SegmentFileName| match name.stage {
        FileStage::Deleted => name.base == base,
        FileStage::Live => name == SegmentFileName::live(base, FileKind::Log),
        stage => stage == FileStage::Swap && name.kind == FileKind::Log,
    };
    let mut names = fs.list(dir).map_err(OfflineError::io(dir))?.into_iter();
    let is_explained = names.any(|entry| SegmentFileName::parse(&entry.name).is_some_and(explains));
    let is_lost = max_len > 0 && base < gapless_to && !is_explained;
    Ok(Some(if is_lost { FindingKind::LogLost } else { FindingKind::Missing }))
}

/// Whether compaction is replacing segments, or was when the broker stopped.
fn is_swapping(files: &PartitionFiles) -> bool {
    files.others.iter().any(|other| other.path.to_string_lossy().ends_with(".log.swap"))
}

/// The properties of a batch that indexes refer to.
#[derive(Clone, Copy, Debug)]
struct BatchSummary {
    position: u64,
    first: Offset,
    last: Offset,
    /// The highest timestamp up to and including this batch.
    max_timestamp: Timestamp,
}

/// A summary of a `.log` file to check its indexes against. It takes 32 bytes per batch.
#[derive(Debug, Default)]
struct LogSummary {
    batches: Vec<BatchSummary>,
    /// The abort markers by offset: the producer, and whether any records of the transaction remain. If
    /// compaction removed them all, Kafka's log cleaner removes the index entry before the marker.
    aborts: BTreeMap<Offset, (ProducerId, bool)>,
    next_offset: Offset,
}

impl LogSummary {
    /// The index of the first batch that ends at or after `offset`.
    fn batch_index(&self, offset: Offset) -> usize {
        self.batches.partition_point(|batch| batch.last < offset)
    }

    /// A finding for the first aborted transaction that needs an index entry but has none.
    fn first_unindexed_abort(&self, indexed: &BTreeSet<Offset>) -> Option<FindingKind> {
        let mut aborts = self.aborts.iter();
        let (offset, (producer, _)) =
            aborts.find(|(offset, (_, has_records))| *has_records && !indexed.contains(offset))?;
        Some(FindingKind::TransactionUnindexed { producer: producer.0, offset: *offset })
    }
}

/// The state for checking one index against its log.
struct IndexCheck<'a> {
    fs: &'a dyn FileSystem,
    path: &'a Path,
    base: Offset,
    summary: &'a LogSummary,
    errors: Vec<FindingKind>,
}

fn check_txn_index(check: &mut IndexCheck<'_>) -> Result<Option<Finding>, OfflineError> {
    let IndexCheck { fs, path, summary, errors, .. } = check;
    let mut indexed = BTreeSet::new();
    let tail = read_index(*fs, path, |number, entry: AbortedTxn| {
        // Transactions that were open at the abort began before the marker, which bounds the last stable
        // offset. A reader searches no further than that offset.
        let ascends = entry.first_offset <= entry.last_offset
            && entry.last_stable <= entry.last_offset.next();
        let (producer, offset) = (entry.producer_id, entry.last_offset);
        if ascends && entry.last_stable > summary.next_offset {
            errors.push(FindingKind::IndexPastEnd { entry: number, offset });
        } else if !ascends
            || summary.aborts.get(&offset).is_none_or(|(owner, _)| *owner != producer)
        {
            let producer = producer.0;
            errors.push(FindingKind::TransactionEntry { entry: number, producer, offset });
        }
        indexed.insert(offset);
        Ok(())
    })?;
    errors.extend(summary.first_unindexed_abort(&indexed));
    Ok(tail)
}

fn check_offset_index(check: &mut IndexCheck<'_>) -> Result<Option<Finding>, OfflineError> {
    let IndexCheck { fs, path, base, summary, errors } = check;
    let mut before: Option<OffsetEntry> = None;
    read_index(*fs, path, |number, entry: OffsetEntry| {
        let ascends = before.is_none_or(|before| {
            entry.relative_offset > before.relative_offset && entry.position > before.position
        });
        if !ascends {
            errors.push(FindingKind::IndexOrder { entry: number });
        }
        before = Some(entry);
        // A read of this or a later offset starts at the entry's position. A batch must start there, with a
        // base offset no higher than the entry's, and all earlier batches must end below that offset.
        let offset = entry.offset(*base);
        let index =
            summary.batches.partition_point(|batch| batch.position < u64::from(entry.position));
        let points_to_batch = summary.batches.get(index).is_some_and(|batch| {
            batch.position == u64::from(entry.position) && batch.first <= offset
        });
        let skips_none =
            index.checked_sub(1).is_none_or(|before| summary.batches[before].last < offset);
        if index == summary.batches.len() && offset >= summary.next_offset {
            errors.push(FindingKind::IndexPastEnd { entry: number, offset });
        } else if !points_to_batch || !skips_none {
            errors.push(FindingKind::IndexEntry { entry: number, offset });
        }
        Ok(())
    })
}

fn check_time_index(check: &mut IndexCheck<'_>) -> Result<Option<Finding>, OfflineError> {
    let IndexCheck { fs, path, base, summary, errors } = check;
    let mut before: Option<TimeEntry> = None;
    read_index(*fs, path, |number, entry: TimeEntry| {
        let ascends = before.is_none_or(|before| {
            entry.relative_offset >= before.relative_offset && entry.timestamp > before.timestamp
        });
        if !ascends {
            errors.push(FindingKind::IndexOrder { entry: number });
        }
        before = Some(entry);
        let offset = entry.offset(*base);
        let found =
            summary.batches.get(summary.batch_index(offset)).map(|batch| batch.max_timestamp);
        // Kafka writes an entry (-1, base) for a segment without timestamps.
        if let Some(found) = found
            && found > entry.timestamp
            && entry.timestamp > Timestamp::NONE
        {
            let (claimed, found) = (entry.timestamp.0, found.0);
            errors.push(FindingKind::TimeEntry { entry: number, claimed, offset, found });
        }
        Ok(())
    })
}
