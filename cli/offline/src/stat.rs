//! Computes partition statistics, for `ottla log stat`.
//!
//! Every counted batch either matches its CRC or is reported as a finding. Records are never decompressed,
//! because the batch headers have the counts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Offset, ProducerId, Timestamp, TopicPartition, Uuid};
use ottla_protocol::records::{BatchHeader, HEADER};

use super::dump::{Depth, Item, decode_metadata_file, dump};
use super::{
    Finding, FindingKind, OfflineError, PartitionFiles, PathKind, Progress, ScanItem, SegmentBatch,
    SegmentScanner, classify, io_error_to_finding, partition_dirs, partition_of, report_progress,
};
use ottla_storage::file_name::{FileKind, SegmentFileName};
use ottla_storage::fs::FileSystem;

/// Totals for the batches of one compression codec.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CodecStat {
    pub batches: u64,
    pub records: u64,
    /// Bytes of records as they are stored.
    pub payload_bytes: u64,
}

/// Statistics of a partition, or of one of its files.
#[derive(Debug, Default)]
pub struct PartitionStat {
    pub path: PathBuf,
    pub partition: Option<TopicPartition>,
    pub topic_id: Option<Uuid>,
    pub segments: u64,
    pub log_bytes: u64,
    pub index_bytes: u64,
    /// The base offset of the first batch, or `None` if there are no batches.
    pub first_offset: Option<Offset>,
    /// The offset after the last batch.
    pub next_offset: Offset,
    pub batches: u64,
    pub records: u64,
    pub control_batches: u64,
    pub transactional_batches: u64,
    /// Batches that compaction emptied.
    pub empty_batches: u64,
    pub largest_batch_bytes: u64,
    pub min_timestamp: Option<Timestamp>,
    pub max_timestamp: Option<Timestamp>,
    pub min_leader_epoch: Option<i32>,
    pub max_leader_epoch: Option<i32>,
    pub producers: BTreeSet<ProducerId>,
    /// Keyed by codec name, with `unknown` for invalid codec ids.
    pub codecs: BTreeMap<&'static str, CodecStat>,
    pub findings: Vec<Finding>,
}

impl PartitionStat {
    fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), partition: partition_of(path), ..Self::default() }
    }

    fn add_batch(&mut self, header: &BatchHeader) {
        let size = header.size() as u64;
        let records = u64::try_from(header.records_count).unwrap_or(0);
        self.first_offset.get_or_insert(header.base_offset);
        self.next_offset = header.next_offset();
        self.batches += 1;
        self.largest_batch_bytes = self.largest_batch_bytes.max(size);
        self.empty_batches += u64::from(records == 0);
        self.transactional_batches += u64::from(header.attributes.is_transactional());
        if header.attributes.is_control() {
            self.control_batches += 1;
        } else {
            self.records += records;
        }
        if header.has_producer_id() {
            self.producers.insert(header.producer_id);
        }
        let epoch = header.leader_epoch.0;
        self.min_leader_epoch = Some(self.min_leader_epoch.map_or(epoch, |min| min.min(epoch)));
        self.max_leader_epoch = Some(self.max_leader_epoch.map_or(epoch, |max| max.max(epoch)));
        // If the batch has a delete horizon, the base timestamp holds that instead of a record's timestamp.
        if header.delete_horizon().is_none() && header.base_timestamp > Timestamp::NONE {
            let first = header.base_timestamp;
            self.min_timestamp = Some(self.min_timestamp.map_or(first, |min| min.min(first)));
        }
        self.max_timestamp = self.max_timestamp.max(Some(header.max_timestamp));
        let name = header.attributes.codec().map_or("unknown", |codec| codec.name());
        let codec = self.codecs.entry(name).or_default();
        codec.batches += 1;
        codec.records += records;
        codec.payload_bytes += size.saturating_sub(HEADER as u64);
    }

    /// Extends the offset range to include the offsets of an index entry.
    fn include_offsets(&mut self, first: Offset, last: Offset) {
        self.first_offset = Some(self.first_offset.map_or(first, |known| known.min(first)));
        self.next_offset = self.next_offset.max(last.next());
    }

    fn partition(
        &mut self,
        fs: &dyn FileSystem,
        progress: Progress<'_>,
    ) -> Result<(), OfflineError> {
        let files = PartitionFiles::list(fs, &self.path)?;
        for (path, path_kind) in files.metadata_files.iter().cloned() {
            match decode_metadata_file(fs, &path, path_kind)? {
                Ok(items) => {
                    let id = |item| if let Item::TopicId(id) = item { Some(id) } else { None };
                    self.topic_id = self.topic_id.or_else(|| items.into_iter().find_map(id));
                }
                Err(kind) => self.findings.push(Finding { path, kind }),
            }
        }
        for (base, kinds) in &files.segments {
            for (kind, bytes) in kinds {
                if *kind == FileKind::Log {
                    let result = self.scan_segment(fs, &files.path(*base, *kind), progress);
                    self.findings.extend(io_error_to_finding(result)?);
                } else {
                    self.index_bytes += bytes;
                }
            }
        }
        Ok(())
    }

    fn scan_segment(
        &mut self,
        fs: &dyn FileSystem,
        path: &Path,
        progress: Progress<'_>,
    ) -> Result<(), OfflineError> {
        self.segments += 1;
        for scanned in SegmentScanner::open(fs, path)? {
            match scanned {
                ScanItem::Batch(batch) => {
                    report_progress(progress, batch.stored_bytes)?;
                    let bytes = batch.read().map_err(OfflineError::io(path))?;
                    if !SegmentBatch::crc_matches(&bytes) {
                        let (position, offset) = (batch.position, batch.header.base_offset);
                        let kind = FindingKind::Crc { position, offset };
                        self.findings.push(Finding { path: path.to_owned(), kind });
                    }
                    self.log_bytes += batch.stored_bytes;
                    self.add_batch(&batch.header);
                }
                ScanItem::Finding(finding) => self.findings.push(finding),
            }
        }
        Ok(())
    }
}

/// Computes the statistics of every partition at `path`, and calls `each` as each partition completes.
///
/// # Errors
/// Returns an I/O error, `Unknown` if the path is not part of a log, `NoRecords` if the file describes
/// no records, or `Stopped`.
pub fn stat(
    fs: &dyn FileSystem,
    path: &Path,
    each: &mut dyn FnMut(PartitionStat),
    progress: Progress<'_>,
) -> Result<(), OfflineError> {
    match classify(fs, path)? {
        PathKind::SegmentFile(SegmentFileName { kind: FileKind::Log, .. })
        | PathKind::CutOff(_) => {
            let mut stat = PartitionStat::new(path);
            stat.scan_segment(fs, path, progress)?;
            each(stat);
        }
        PathKind::Partition => {
            let mut stat = PartitionStat::new(path);
            stat.partition(fs, progress)?;
            each(stat);
        }
        PathKind::DataDirectory => {
            for dir in partition_dirs(fs, path)? {
                let mut stat = PartitionStat::new(&dir);
                let result = stat.partition(fs, progress);
                stat.findings.extend(io_error_to_finding(result)?);
                each(stat);
            }
        }
        PathKind::SegmentFile(name) => each(stat_index_or_snapshot(fs, path, name.kind, progress)?),
        _ => return Err(OfflineError::NoRecords { path: path.to_owned() }),
    }
    Ok(())
}

/// Computes the statistics of an index or producer snapshot: the offsets and producers in its entries.
fn stat_index_or_snapshot(
    fs: &dyn FileSystem,
    path: &Path,
    kind: FileKind,
    progress: Progress<'_>,
) -> Result<PartitionStat, OfflineError> {
    let mut stat = PartitionStat::new(path);
    if kind != FileKind::ProducerSnapshot {
        stat.index_bytes = super::total_bytes(fs, path)?;
    }
    let mut sink = |item: Item| {
        match item {
            Item::OffsetEntry { offset, .. } => stat.include_offsets(offset, offset),
            Item::TimeEntry { timestamp, offset } => {
                stat.include_offsets(offset, offset);
                stat.min_timestamp.get_or_insert(timestamp);
                stat.max_timestamp = stat.max_timestamp.max(Some(timestamp));
            }
            Item::AbortedTransaction(aborted) => {
                stat.include_offsets(aborted.first_offset, aborted.last_offset);
                stat.producers.insert(aborted.producer_id);
            }
            Item::Producer { id, .. } => {
                stat.producers.insert(id);
            }
            Item::Finding(finding) => stat.findings.push(finding),
            _ => {}
        }
        ControlFlow::Continue(())
    };
    dump(fs, path, Depth::Batches, &mut sink, progress)?;
    Ok(stat)
}
