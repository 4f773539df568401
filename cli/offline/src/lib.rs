//! Reads log files without a broker, for `ottla log dump|stat|verify|find|export`.
//!
//! The crate classifies paths, decodes every file of an Ottla or Apache Kafka partition or data directory,
//! and detects corruption. It never writes, locks, repairs or prints.
//!
//! Invariants: no file content causes a panic, or an allocation of more than a small multiple of the bytes
//! read. Corruption is reported as an item, and the scan continues after it. A running broker may append to
//! the files during a scan.

mod batches;
mod decode;
pub mod dump;
mod indexes;
pub mod internal_topics;
pub mod object_fs;
mod paths;
pub mod records;
pub mod stat;
#[cfg(test)]
mod tests;
mod txn_outcomes;
pub mod verify;

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::model::Offset;
use ottla_protocol::records::MalformedRecord;
use ottla_protocol::records::decompress::DecompressError;
use thiserror::Error;

use ottla_storage::checkpoint::CheckpointError;
use ottla_storage::leader_epoch::EpochFileError;
use ottla_storage::producer_state::snapshot::SnapshotError;
use ottla_storage::segment::scan::FrameFault;

pub use batches::{ScanItem, SegmentBatch, SegmentScanner};
pub use indexes::read_index;
pub use paths::{PartitionFiles, PathKind, classify, partition_dirs, partition_of, total_bytes};
use paths::{data_dir_files, parent_dir};
pub use txn_outcomes::TxnOutcome;

/// The maximum decompressed size of one batch.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// An error that prevents inspecting a path at all.
#[derive(Debug, Error)]
pub enum OfflineError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{path} is not part of a log; specify a segment, an index, a snapshot, a checkpoint, a \
         partition directory or a data directory"
    )]
    Unknown { path: PathBuf },
    #[error(
        "{path} holds no records; specify a segment (.log), a partition directory or a data \
         directory"
    )]
    NoRecords { path: PathBuf },
    /// The caller stopped the scan.
    #[error("stopped")]
    Stopped,
}

impl OfflineError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { path, source }
    }
}

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Informational: nothing is wrong.
    Notice,
    /// The broker repairs this automatically, without losing an acknowledged record.
    Repairable,
    /// Also repaired automatically, but bytes have changed since they were written, which a killed process
    /// cannot cause.
    BitRot,
    /// Records are lost or cannot be trusted.
    DataLoss,
}

/// A problem or notice about one file or directory.
#[derive(Debug, Error)]
#[error("{}: {kind}", path.display())]
pub struct Finding {
    pub path: PathBuf,
    pub kind: FindingKind,
}

impl Finding {
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.kind.severity()
    }
}

/// The kinds of findings.
#[derive(Debug, Error)]
pub enum FindingKind {
    #[error(
        "damaged from byte {position} to {}: {fault}; offsets from {from} up to {} are lost",
        display_or_end(resumes),
        display_or_end(to)
    )]
    Frame {
        position: u64,
        fault: FrameFault,
        /// The position of the next valid batch, or `None` if there is none.
        resumes: Option<u64>,
        from: Offset,
        to: Option<Offset>,
    },
    #[error(
        "{bytes} bytes after the last complete batch, at byte {position}: {}",
        if *lost { "the remains of lost records" } else { "a write interrupted by a crash" }
    )]
    TornTail { position: u64, bytes: u64, lost: bool },
    #[error("the batch at byte {position}, offset {offset}, does not match its CRC")]
    Crc { position: u64, offset: Offset },
    #[error("the batch at byte {position}, offset {offset}, cannot be decompressed: {fault}")]
    Compression { position: u64, offset: Offset, fault: DecompressError },
    #[error("the batch at byte {position}, offset {offset}, has damaged records: {fault}")]
    Records { position: u64, offset: Offset, fault: RecordFault },
    #[error(
        "the segment has messages of format {magic}, from before Apache Kafka 0.11: this tool \
         can read them, but an Ottla broker cannot open this log"
    )]
    OldFormat { magic: i8 },
    #[error("the message at byte {position}, offset {offset}, cannot be read: {reason}")]
    OldMessage { position: u64, offset: Offset, reason: String },
    #[error("the leader epoch decreases from {before} to {found} at offset {offset}")]
    EpochOrder { offset: Offset, found: i32, before: i32 },
    #[error("offsets from {from} up to {to} are in no segment")]
    SegmentGap { from: Offset, to: Offset },
    #[error("offsets from {from} up to {to} are in no segment; they are lost on this disk")]
    SegmentsLost { from: Offset, to: Offset },
    #[error("the log ends at offset {found}, but was synced up to offset {synced}")]
    EndsEarly { synced: Offset, found: Offset },
    #[error(
        "the segment file is missing, but its indexes exist: its records are lost on this disk"
    )]
    LogLost,
    #[error(
        "the segment starts at offset {base} and overlaps the previous one, which ends at {end}"
    )]
    SegmentOverlap { base: Offset, end: Offset },
    #[error("entry {entry} (offset {offset}) does not point to its batch")]
    IndexEntry { entry: u64, offset: Offset },
    #[error("entry {entry} (offset {offset}) is past the end of the log, as after a power loss")]
    IndexPastEnd { entry: u64, offset: Offset },
    #[error(
        "entry {entry} has timestamp {claimed}, but the log reaches timestamp {found} by offset \
         {offset}"
    )]
    TimeEntry { entry: u64, claimed: i64, offset: Offset, found: i64 },
    #[error("entry {entry} is out of order")]
    IndexOrder { entry: u64 },
    #[error(
        "entry {entry} does not match an abort marker of producer {producer} at offset {offset}"
    )]
    TransactionEntry { entry: u64, producer: i64, offset: Offset },
    #[error(
        "no entry for the transaction that producer {producer} aborted at offset {offset}: \
         Apache Kafka would show it as committed; Ottla rebuilds the index at the first \
         read_committed fetch there"
    )]
    TransactionUnindexed { producer: i64, offset: Offset },
    #[error("{bytes} bytes after the last complete entry")]
    IndexTail { bytes: u64 },
    #[error("the file is missing")]
    Missing,
    #[error("{0}")]
    Snapshot(SnapshotError),
    #[error("{0}")]
    Epochs(EpochFileError),
    #[error("the file is not valid UTF-8 text")]
    NotText,
    #[error("the topic id cannot be read")]
    TopicId,
    #[error("{0}")]
    Checkpoint(CheckpointError),
    #[error("part of a deleted segment; removed after file.delete.delay.ms or at the next start")]
    AwaitingRemoval,
    #[error("a deleted replica that awaits removal; not checked unless you name this folder")]
    DeletedReplica,
    #[error("from a cleaning, swap or replacement that is in progress or was interrupted")]
    LeftOver,
    #[error("not a file that a broker writes")]
    UnknownFile,
    #[error(
        "data that recovery truncated from this log; read it with `ottla log dump` or `export`"
    )]
    CutOff,
    #[error("{0}")]
    Unreadable(io::Error),
}

impl FindingKind {
    #[must_use]
    pub fn severity(&self) -> Severity {
        match self {
            Self::IndexEntry { .. }
            | Self::TimeEntry { .. }
            | Self::IndexOrder { .. }
            | Self::TransactionEntry { .. }
            | Self::TransactionUnindexed { .. }
            | Self::Snapshot(_)
            | Self::Epochs(_)
            | Self::NotText => Severity::BitRot,
            Self::TornTail { lost: false, .. }
            | Self::IndexPastEnd { .. }
            | Self::IndexTail { .. }
            | Self::Missing => Severity::Repairable,
            // Kafka's compaction may leave a gap when it removes all records at the end of a segment.
            Self::SegmentGap { .. }
            | Self::AwaitingRemoval
            | Self::DeletedReplica
            | Self::LeftOver
            | Self::UnknownFile
            | Self::CutOff
            | Self::OldFormat { .. } => Severity::Notice,
            // This is also the default for new kinds that are not listed above.
            _ => Severity::DataLoss,
        }
    }
}

/// An error in the records inside a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RecordFault {
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    #[error("offset delta {delta} is outside 0 to {last} or does not ascend")]
    Delta { delta: i32, last: i32 },
}

fn display_or_end<T: std::fmt::Display>(value: &Option<T>) -> String {
    value.as_ref().map_or_else(|| "the end".to_owned(), ToString::to_string)
}

/// A callback that receives the number of bytes read since its last call, and may stop the scan.
pub type Progress<'a> = &'a mut dyn FnMut(u64) -> ControlFlow<()>;

pub(crate) fn report_progress(progress: Progress<'_>, bytes: u64) -> Result<(), OfflineError> {
    match progress(bytes) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(OfflineError::Stopped),
    }
}

/// Turns an I/O error inside a directory into a finding, so that the scan continues. A file that no longer
/// exists is ignored, because a running broker deletes segments.
fn io_error_to_finding(result: Result<(), OfflineError>) -> Result<Option<Finding>, OfflineError> {
    match result {
        Err(OfflineError::Io { path, source }) => {
            let is_deleted = source.kind() == io::ErrorKind::NotFound;
            Ok((!is_deleted).then_some(Finding { path, kind: FindingKind::Unreadable(source) }))
        }
        result => result.map(|()| None),
    }
}
