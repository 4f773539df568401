//! Scans the records of a segment, partition or data directory in order, for `ottla log find` and `ottla log
//! export`.
//!
//! Batches that cannot match the query are skipped without decompression. Indexes are not used: they may be
//! corrupt, and the batch headers are sufficient.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Offset, ProducerId, Timestamp, TopicPartition};
use ottla_protocol::records::{BatchHeader, Record};

pub use super::decode::{Control, OwnedRecord};
use super::decode::{for_each_record, to_owned_record};
use super::txn_outcomes::{TxnMarkers, TxnOutcome};
use super::{
    Finding, OfflineError, PartitionFiles, PathKind, Progress, ScanItem, SegmentScanner, classify,
    io_error_to_finding, parent_dir, partition_dirs, partition_of, report_progress,
};
use ottla_storage::file_name::{FileKind, SegmentFileName};
use ottla_storage::fs::FileSystem;

/// A record filter. Every condition that is set must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Query {
    /// The inclusive start offset.
    pub from: Option<Offset>,
    /// The exclusive end offset.
    pub to: Option<Offset>,
    pub from_time: Option<Timestamp>,
    /// The exclusive end timestamp.
    pub to_time: Option<Timestamp>,
    pub key: Option<Vec<u8>>,
    pub producer: Option<ProducerId>,
}

impl Query {
    fn may_match(&self, header: &BatchHeader) -> bool {
        self.from.is_none_or(|from| header.last_offset() >= from)
            && self.to.is_none_or(|to| header.base_offset < to)
            && self.from_time.is_none_or(|from| header.max_timestamp >= from)
            && self.producer.is_none_or(|producer| header.producer_id == producer)
    }

    fn matches(&self, record: &Record<'_>) -> bool {
        self.from.is_none_or(|from| record.offset >= from)
            && self.to.is_none_or(|to| record.offset < to)
            && self.from_time.is_none_or(|from| record.timestamp >= from)
            && self.to_time.is_none_or(|to| record.timestamp < to)
            && self.key.as_ref().is_none_or(|key| record.key == Some(key))
    }
}

/// One item of a record scan.
#[derive(Debug)]
pub enum RecordItem {
    /// The following items belong to this partition. `None` if the directory is not named after a partition.
    Partition(Option<TopicPartition>),
    Record(OwnedRecord, TxnOutcome),
    Finding(Finding),
}

/// A callback that receives the items, and may stop the scan.
pub type RecordSink<'a> = &'a mut dyn FnMut(RecordItem) -> ControlFlow<()>;

/// Passes the records at `path` that match the query to `sink`.
///
/// # Errors
/// Returns an I/O error, `Unknown` if the path is not part of a log, `NoRecords` or `Stopped`.
pub fn scan_records(
    fs: &dyn FileSystem,
    path: &Path,
    query: &Query,
    sink: RecordSink<'_>,
    progress: Progress<'_>,
) -> Result<(), OfflineError> {
    let mut scanner = RecordScanner { fs, query: query.clone(), sink, progress, markers: None };
    match classify(fs, path)? {
        PathKind::SegmentFile(name) if name.kind == FileKind::ProducerSnapshot => {
            // A producer snapshot covers the records before its offset, so scan those.
            scanner.query.to = Some(query.to.map_or(name.base, |to| to.min(name.base)));
            scanner.scan_partition(parent_dir(path))
        }
        PathKind::SegmentFile(name) => {
            // For an index, scan the segment that it belongs to.
            let log = SegmentFileName { kind: FileKind::Log, ..name }.text();
            scanner.scan_segment(&path.with_file_name(log))
        }
        PathKind::CutOff(_) => scanner.scan_segment(path),
        PathKind::Partition => scanner.scan_partition(path),
        PathKind::DataDirectory => partition_dirs(fs, path)?.iter().try_for_each(|dir| {
            let result = scanner.scan_partition(dir);
            scanner.emit_finding(io_error_to_finding(result)?)
        }),
        _ => Err(OfflineError::NoRecords { path: path.to_owned() }),
    }
}

struct RecordScanner<'a> {
    fs: &'a dyn FileSystem,
    query: Query,
    sink: RecordSink<'a>,
    progress: Progress<'a>,
    /// A partition directory and its transaction markers, loaded at the first transactional record.
    markers: Option<(PathBuf, TxnMarkers)>,
}

impl RecordScanner<'_> {
    fn emit(&mut self, item: RecordItem) -> Result<(), OfflineError> {
        match (self.sink)(item) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(OfflineError::Stopped),
        }
    }

    fn emit_finding(&mut self, finding: Option<Finding>) -> Result<(), OfflineError> {
        finding.map_or(Ok(()), |finding| self.emit(RecordItem::Finding(finding)))
    }

    fn txn_outcome(
        &mut self,
        path: &Path,
        record: &OwnedRecord,
    ) -> Result<TxnOutcome, OfflineError> {
        if !record.is_transactional || record.control.is_some() {
            return Ok(TxnOutcome::Committed);
        }
        let dir = parent_dir(path);
        let markers = match &mut self.markers {
            Some((cached_dir, markers)) if *cached_dir == *dir => markers,
            slot => &mut slot.insert((dir.to_owned(), TxnMarkers::read(self.fs, dir)?)).1,
        };
        Ok(markers.outcome(record.producer_id, record.offset))
    }

    fn scan_partition(&mut self, dir: &Path) -> Result<(), OfflineError> {
        let files = PartitionFiles::list(self.fs, dir)?;
        let logs: Vec<(Offset, u64)> = files.logs().collect();
        for (index, (base, bytes)) in logs.iter().enumerate() {
            let next = logs.get(index + 1).map(|next| next.0);
            let before = self.query.from.is_some_and(|from| next.is_some_and(|next| next <= from));
            if before || self.query.to.is_some_and(|to| *base >= to) {
                report_progress(self.progress, *bytes)?;
                continue;
            }
            let result = self.scan_segment(&files.path(*base, FileKind::Log));
            self.emit_finding(io_error_to_finding(result)?)?;
        }
        Ok(())
    }

    fn scan_segment(&mut self, path: &Path) -> Result<(), OfflineError> {
        self.emit(RecordItem::Partition(partition_of(path)))?;
        for scanned in SegmentScanner::open(self.fs, path)? {
            let batch = match scanned {
                ScanItem::Batch(batch) => batch,
                ScanItem::Finding(finding) => {
                    self.emit_finding(Some(finding))?;
                    continue;
                }
            };
            report_progress(self.progress, batch.stored_bytes)?;
            if !self.query.may_match(&batch.header) {
                continue;
            }
            let finding = for_each_record(path, &batch, |record| {
                if !self.query.matches(record) {
                    return Ok(());
                }
                let record = to_owned_record(&batch.header, record);
                let outcome = self.txn_outcome(path, &record)?;
                self.emit(RecordItem::Record(record, outcome))
            })?;
            self.emit_finding(finding)?;
        }
        Ok(())
    }
}
