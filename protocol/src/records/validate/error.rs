//! The errors of batch validation, with their error codes and messages.
//!
//! The checks themselves are in the parent module. Invariant: each error has the code that Kafka 4.3 returns.

use crate::error_code::ErrorCode;
use crate::model::{Offset, Timestamp};
use crate::records::Codec;
use crate::records::builder::BuildError;
use crate::records::decompress::DecompressError;
use crate::records::record::MalformedRecord;
use crate::records::stream::StreamError;

/// Why a batch is rejected. The display text is suitable for a response's `error_message`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValidationError {
    #[error("there is no whole record batch in the records of the partition")]
    NoBatch,
    #[error("there is more than one record batch for the partition")]
    SeveralBatches,
    #[error("message format {0} is not supported: write record batches of magic 2")]
    OldMagic(i8),
    #[error("magic {0} does not exist")]
    BadMagic(i8),
    #[error("a batch length of {0} is too small")]
    BadLength(i32),
    #[error("a batch of {0} bytes is smaller than its own header")]
    TooShort(usize),
    #[error("the batch is corrupt: its CRC is {stored:#010x}, but {computed:#010x} was computed")]
    Crc { stored: u32, computed: u32 },
    #[error("the batch has {size} bytes and max.message.bytes is {max}")]
    TooLarge { size: usize, max: usize },
    #[error("the batch decompresses to more than {max} bytes; send smaller batches")]
    DecompressedTooLarge { max: usize },
    #[error("a record of the batch has {size} bytes and max.decompressed.message.bytes is {max}")]
    RecordTooLarge { size: usize, max: usize },
    #[error("zstd needs Produce v7 or later, not v{produce_version}")]
    ZstdUnsupported { produce_version: i16 },
    #[error("the batch names a compression codec that does not exist")]
    UnknownCodec,
    #[error("the {codec} data of the batch is corrupt: {reason}")]
    Decompress { codec: Codec, reason: String },
    #[error("the records cannot be compressed for the topic: {0}")]
    Compress(String),
    #[error("the base offset of a produced batch must be 0, not {0}")]
    BaseOffset(Offset),
    #[error("a last offset delta of {last_offset_delta} does not match {count} records")]
    Count { count: i32, last_offset_delta: i32 },
    #[error("the offset deltas of a compressed batch must be 0, 1, 2 and so on")]
    OffsetDeltas,
    #[error("producers may not write control batches")]
    Control,
    #[error("a batch with a producer id needs a base sequence of at least 0, not {0}")]
    Sequence(i32),
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    /// Records that violate a rule of the topic. At most 1,024 of the `count` are listed.
    #[error("{count} of the records were rejected; the first: {}", first(issues))]
    Records { issues: Vec<RecordIssue>, count: usize },
}

/// One rejected record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordIssue {
    /// The record's index in its batch, for the response's `batch_index` (Produce v8, KIP-467).
    pub index: i32,
    pub kind: RecordIssueKind,
}

/// Why a record is rejected. The display text is suitable for `batch_index_error_message`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordIssueKind {
    #[error("the topic is compacted and the record has no key")]
    NoKey,
    #[error(
        "timestamp {timestamp} is {distance_ms} ms behind the broker's clock and \
         message.timestamp.before.max.ms is {max_ms}"
    )]
    TooOld { timestamp: Timestamp, distance_ms: u64, max_ms: i64 },
    #[error(
        "timestamp {timestamp} is {distance_ms} ms ahead of the broker's clock and \
         message.timestamp.after.max.ms is {max_ms}"
    )]
    TooNew { timestamp: Timestamp, distance_ms: u64, max_ms: i64 },
    #[error("only brokers set the timestamp type LogAppendTime")]
    AppendTimeFromClient,
}

fn first(issues: &[RecordIssue]) -> RecordIssueKind {
    // The error always has at least one issue.
    issues.first().map_or(RecordIssueKind::NoKey, |issue| issue.kind)
}

impl ValidationError {
    /// The error code for the partition in the response.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::BadMagic(_) | Self::BadLength(_) | Self::TooShort(_) | Self::Crc { .. } => {
                ErrorCode::CorruptMessage
            }
            Self::TooLarge { .. } | Self::DecompressedTooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::ZstdUnsupported { .. } => ErrorCode::UnsupportedCompressionType,
            // Kafka treats these as unexpected exceptions.
            Self::UnknownCodec | Self::Decompress { .. } | Self::Compress(_) => {
                ErrorCode::UnknownServerError
            }
            Self::Records { issues, .. }
                if issues.iter().any(|issue| issue.kind != RecordIssueKind::NoKey) =>
            {
                ErrorCode::InvalidTimestamp
            }
            Self::NoBatch
            | Self::SeveralBatches
            | Self::OldMagic(_)
            | Self::BaseOffset(_)
            | Self::Count { .. }
            | Self::OffsetDeltas
            | Self::Control
            | Self::Sequence(_)
            | Self::Malformed(_)
            | Self::RecordTooLarge { .. }
            | Self::Records { .. } => ErrorCode::InvalidRecord,
        }
    }

    /// The records to list in the response. Empty unless records violated a rule of the topic.
    #[must_use]
    pub fn issues(&self) -> &[RecordIssue] {
        match self {
            Self::Records { issues, .. } => issues,
            _ => &[],
        }
    }
}

impl From<DecompressError> for ValidationError {
    fn from(error: DecompressError) -> Self {
        match error {
            DecompressError::UnknownCodec => Self::UnknownCodec,
            DecompressError::TooLarge { bytes_max } => {
                Self::DecompressedTooLarge { max: bytes_max }
            }
            DecompressError::Corrupt { codec, reason } => Self::Decompress { codec, reason },
        }
    }
}

impl From<StreamError> for ValidationError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Decompress(error) => error.into(),
            StreamError::Malformed(error) => error.into(),
            StreamError::RecordTooLarge { size, max } => Self::RecordTooLarge { size, max },
        }
    }
}

impl From<BuildError> for ValidationError {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::TooLarge => {
                Self::TooLarge { size: i32::MAX as usize, max: i32::MAX as usize }
            }
            BuildError::Compress(reason) => Self::Compress(reason),
        }
    }
}
