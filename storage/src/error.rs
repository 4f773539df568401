//! The log's error types.
//!
//! Each variant carries the data needed to respond to a client, and documents its Kafka error code. The
//! broker does the mapping to codes.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::BatchError;
use thiserror::Error;

use crate::disk_fault::{DiskFault, OfflineCause, reword};
use crate::producer_state::ProducerError;

/// A position in a log where a valid batch is missing. The log is not truncated there automatically.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{}", format_damage(file, (*position, *from, *to), fault))]
pub struct Damage {
    pub file: PathBuf,
    pub position: u64,
    /// The first offset that cannot be read.
    pub from: Offset,
    /// The first readable offset after the damage, if one was found.
    pub to: Option<Offset>,
    pub fault: DamageFault,
}

fn format_damage(
    file: &Path,
    (position, from, to): (u64, Offset, Option<Offset>),
    fault: &DamageFault,
) -> String {
    let file = file.display();
    if let DamageFault::OldFormat(_) = fault {
        return format!("{file} cannot be read from offset {from} on: {fault}");
    }
    let to = to.map(|to| format!(" up to {to}")).unwrap_or_default();
    format!(
        "{file} is damaged at byte {position}: {fault}; offsets from {from}{to} are lost on this disk"
    )
}

/// The check that detected the damage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DamageFault {
    #[error(transparent)]
    Frame(#[from] FrameFault),
    #[error("the file has {found} bytes and had {sealed} when it was closed")]
    Shortened { sealed: u64, found: u64 },
    #[error("the segments end at offset {found}, but were synced up to {synced}")]
    EndsEarly { synced: Offset, found: Offset },
    #[error("the file is missing")]
    Missing,
    #[error("it was damaged before the restart")]
    Recorded,
    /// No data is lost: other programs can read this message format.
    #[error(
        "its messages are of format {0}, from before Apache Kafka 0.11; copy the topic from a \
         running Kafka, or read the directory with `ottla log export`"
    )]
    OldFormat(i8),
}

/// Why the files of a log could not be used.
#[derive(Debug, Error)]
pub enum LogError {
    /// `KAFKA_STORAGE_ERROR` (56).
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// `KAFKA_STORAGE_ERROR` (56), or `CORRUPT_MESSAGE` (2) to a reader.
    #[error(transparent)]
    Damaged(#[from] Box<Damage>),
    /// `KAFKA_STORAGE_ERROR` (56).
    #[error("{} is offline: {reason}", dir.display())]
    Offline { dir: PathBuf, reason: OfflineCause },
    /// `INCONSISTENT_TOPIC_ID` (103).
    #[error(
        "{} belongs to topic id {found}, expected {expected}: move it out of the log directory",
        dir.display()
    )]
    TopicId { dir: PathBuf, found: Uuid, expected: Uuid },
    /// No caller of [`crate::lock_budget::step`] gets this.
    #[error("the operation continues in the next step")]
    Unfinished,
}

impl From<crate::lock_budget::Unfinished> for LogError {
    fn from(_: crate::lock_budget::Unfinished) -> Self {
        Self::Unfinished
    }
}

impl LogError {
    /// Whether the log's disk failed, so that nothing in its directory can be relied on.
    #[must_use]
    pub fn is_disk_fault(&self) -> bool {
        self.disk_fault().is_some()
    }

    #[must_use]
    pub fn disk_fault(&self) -> Option<DiskFault> {
        match self {
            Self::Io { source, .. } => DiskFault::of(&reword(source, self.to_string())),
            Self::Offline { reason, .. } => reason.disk_fault().cloned(),
            Self::Damaged(_) | Self::TopicId { .. } | Self::Unfinished => None,
        }
    }

    /// Why a log is offline after this error has stopped an `operation` halfway.
    pub(crate) fn offline_cause(&self, operation: &str) -> OfflineCause {
        match self {
            Self::Io { source, .. } => {
                OfflineCause::of(operation, &reword(source, self.to_string()))
            }
            Self::Offline { reason, .. } => reason.clone(),
            _ => OfflineCause::Internal(format!("{operation}: {self}").into()),
        }
    }

    /// The underlying I/O error. Damage becomes `InvalidData`, which is no disk fault.
    #[must_use]
    pub fn into_io(self) -> io::Error {
        match self {
            Self::Io { source, .. } => source,
            Self::Damaged(damage) => io::Error::new(io::ErrorKind::InvalidData, *damage),
            Self::Offline { reason, .. } => reason.into(),
            other => io::Error::other(other),
        }
    }

    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        matches!(self, Self::Io { source, .. } if crate::fs::is_out_of_descriptors(source))
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_path_buf();
        move |source| Self::Io { action, path, source }
    }

    pub(crate) fn from_scan(error: ScanError, file: PathBuf, from: Offset) -> Self {
        match error {
            ScanError::Io(source) => Self::Io { action: "read", path: file, source },
            ScanError::Fault { position, fault } => Self::Damaged(Box::new(Damage {
                file,
                position,
                from,
                to: None,
                fault: fault.into(),
            })),
        }
    }
}

/// Why an append was rejected. Nothing was appended.
#[derive(Debug, Error)]
pub enum AppendError {
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// `MESSAGE_TOO_LARGE` (10).
    #[error("a batch of {bytes} bytes is above max.message.bytes = {max}")]
    BatchTooLarge { bytes: usize, max: u32 },
    /// `RECORD_LIST_TOO_LARGE` (18).
    #[error("{bytes} bytes in one append are above segment.bytes = {max}")]
    AppendTooLarge { bytes: u64, max: u32 },
    /// `FENCED_LEADER_EPOCH` (74).
    #[error("leader epoch {epoch} is below {latest}, the latest in this log")]
    FencedEpoch { epoch: LeaderEpoch, latest: LeaderEpoch },
    /// `POLICY_VIOLATION` (44).
    #[error("the partition belongs to a mirror, and is read-only until it is promoted")]
    ReadOnly,
    /// Replicated batches do not continue at the log end offset.
    #[error("the batches begin at offset {first}, but the log ends at {end}")]
    OffsetMismatch { first: Offset, end: Offset },
    /// Replicated bytes are not complete, valid batches. `CORRUPT_MESSAGE` (2).
    #[error("the batches to append are damaged at byte {position}: {fault}")]
    Malformed { position: u64, fault: FrameFault },
    /// `KAFKA_STORAGE_ERROR` (56), retriable. The partial write was undone and reads still work. Appends
    /// resume once there is free space.
    #[error("the disk is full: free space, or lower retention; {0}")]
    DiskFull(io::Error),
    /// `NOT_ENOUGH_REPLICAS` (19), which every client retries, knowing that nothing was written.
    #[error(
        "the broker's memory for producer state is full: raise ottla.memory.bytes, or lower \
         producer.id.expiration.ms"
    )]
    ProducerMemoryFull,
    #[error(transparent)]
    Log(#[from] LogError),
}

impl AppendError {
    /// Whether the same append may succeed later, on this broker.
    #[must_use]
    pub const fn retriable(&self) -> bool {
        matches!(
            self,
            Self::DiskFull(_)
                | Self::ProducerMemoryFull
                | Self::Log(LogError::Io { .. } | LogError::Offline { .. })
        )
    }
}

/// Why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// `OFFSET_OUT_OF_RANGE` (1).
    #[error("offset {offset} is out of range: the log has offsets {start} to {end}")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
    /// `OFFSET_MOVED_TO_TIERED_STORAGE` (109) for callers that read only the local log.
    #[error("offset {from} is in tiered storage; the local log starts at {local_start}")]
    Remote { from: Offset, local_start: Offset },
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why the bytes at a position are not a valid batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FrameFault {
    #[error(transparent)]
    Header(#[from] BatchError),
    #[error("the batch has a length of {needed} bytes, but the file ends after {available}")]
    Cut { needed: u64, available: u64 },
    #[error("base offset {base} follows a batch that ends before {expected}")]
    OffsetOrder { base: Offset, expected: Offset },
    #[error("the last offset delta {0} is negative")]
    OffsetDelta(i32),
    #[error("offset {0} is too far from the segment's base")]
    OffsetRange(Offset),
    #[error("the batch has leader epoch {found}, but was written in epoch {expected}")]
    Epoch { found: LeaderEpoch, expected: LeaderEpoch },
    #[error("the batch ends with offset {found}, but was indexed with {indexed}")]
    Indexed { found: Offset, indexed: Offset },
}

/// Why a scan stopped before the end.
#[derive(Debug, Error)]
pub enum ScanError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("at position {position}: {fault}")]
    Fault { position: u64, fault: FrameFault },
}
