//! Scans the records of a segment, partition or data directory in order, for `ottla log find` and `ottla log
//! export`.
//!
//! Batches that cannot match the query are skipped without decompression. Indexes are not used: they may be
//! corrupt, and the batch headers are sufficient.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_protocol::model::TopicPartition;
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{Batch, BatchHeader, ControlRecord, Record};

use super::txn_outcomes::{TxnMarkers, TxnOutcome};
use super::{
    Finding, FindingKind, OfflineError, PartitionFiles, PathKind, Progress, RecordFault, ScanItem,
    SegmentBatch, SegmentScanner, classify, io_error_to_finding, parent_dir, partition_dirs,
    partition_of, report_progress,
};
use ottla_storage::file_name::{FileKind, SegmentFileName};
use ottla_storage::fs::FileSystem;

/// The maximum decompressed size of one batch.
pub(super) const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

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

/// A copy of a record, with fields from its batch header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnedRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(String, Option<Bytes>)>,
    pub leader_epoch: LeaderEpoch,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// -1 without an idempotent producer.
    pub sequence: i32,
    pub is_transactional: bool,
    /// The content of a control record, or `None` for an application's record.
    pub control: Option<Control>,
}

/// A control record. Commit and abort markers carry the coordinator epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    Commit(i32),
    Abort(i32),
    /// Another control record, with the type from its key.
    Other(i16),
    Damaged,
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
/// Returns an I/O error, `PendingGuard` if the path is not part of a log, `NoRecords` or `RestoreError`.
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

/// Calls `each` with every record of a batch. Stops at the first problem in the batch and returns it as a
/// finding.
pub(super) fn for_each_record(
    path: &Path,
    batch: &SegmentBatch,
    mut each: impl FnMut(&Record<'_>) -> Result<(), OfflineError>,
) -> Result<Option<Finding>, OfflineError> {
    let (position, offset) = (batch.position, batch.header.base_offset);
    let finding = |kind| Ok(Some(Finding { path: path.to_owned(), kind }));
    let bytes = match batch.read() {
        Ok(bytes) => bytes,
        Err(error) => return finding(FindingKind::Unreadable(error)),
    };
    let parsed = Batch::parse(&bytes).ok().filter(|batch| batch.check_crc().is_ok());
    let Some(parsed) = parsed else { return finding(FindingKind::Crc { position, offset }) };
    let records = match parsed.records(MAX_DECOMPRESSED_BYTES) {
        Ok(records) => records,
        Err(fault) => return finding(FindingKind::Compression { position, offset, fault }),
    };
    let last = batch.header.last_offset_delta;
    let mut before = -1;
    for record in &records {
        let fault = match record {
            Ok(record) if record.offset_delta > before && record.offset_delta <= last => {
                before = record.offset_delta;
                each(&record)?;
                continue;
            }
            Ok(record) => RecordFault::Delta { delta: record.offset_delta, last },
            Err(fault) => fault.into(),
        };
        return finding(FindingKind::Records { position, offset, fault });
    }
    Ok(None)
}

pub(super) fn to_owned_record(header: &BatchHeader, record: &Record<'_>) -> OwnedRecord {
    let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let sequence = match header.base_sequence {
        none @ ..0 => none,
        first => ottla_protocol::records::increment_sequence(first, record.offset_delta),
    };
    let headers = record
        .headers()
        .filter_map(Result::ok)
        .map(|(key, value)| (String::from_utf8_lossy(key).into_owned(), value.map(copy)));
    OwnedRecord {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(copy),
        value: record.value.map(copy),
        headers: headers.collect(),
        leader_epoch: header.leader_epoch,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        sequence,
        is_transactional: header.attributes.is_transactional(),
        control: header.attributes.is_control().then(|| control(record)),
    }
}

fn control(record: &Record<'_>) -> Control {
    use ottla_protocol::records::ControlType;
    match ControlRecord::decode(record.key, record.value) {
        Ok(ControlRecord::EndTxn(marker)) => match marker.kind {
            ControlType::Commit => Control::Commit(marker.coordinator_epoch),
            _ => Control::Abort(marker.coordinator_epoch),
        },
        Ok(ControlRecord::Other(kind, _)) => Control::Other(kind as i16),
        Ok(ControlRecord::Unknown(kind)) => Control::Other(kind),
        Err(_) => Control::Damaged,
    }
}
