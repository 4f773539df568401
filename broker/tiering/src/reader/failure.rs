//! Why the second tier gives no answer, and what a client is told then.
//!
//! Owns: Kafka's codes for it, and whether asking again may help. Never: asks.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use ottla_objects::StoreError;
use ottla_platform::error::KafkaError;
use ottla_platform::host::Unfinished;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;
use ottla_remote::FormatError;
use ottla_replication::partition::PartitionError;

/// What went wrong. Many may wait for one thing, and all hear it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadFailure {
    #[error("offset {offset} is not in the second tier, which has {start} up to {end}")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
    #[error("the second tier does not answer in time")]
    Late,
    #[error(transparent)]
    Store(StoreError),
    /// On its way, or in the store.
    #[error("the object {name} is not as it was written: {what}")]
    Damaged { name: String, what: String, is_lasting: bool },
    #[error("what the replicas know of the second tier cannot be used: {0}")]
    Note(FormatError),
    #[error("what was read of the second tier cannot be kept: {0}")]
    Disk(Arc<io::Error>),
    #[error(transparent)]
    Partition(Arc<PartitionError>),
    #[error("the broker stops")]
    Stopped,
}

impl ReadFailure {
    /// It came damaged: the next answer may be whole.
    pub(super) fn damaged(name: &str, what: impl Display) -> Self {
        Self::Damaged { name: name.to_owned(), what: what.to_string(), is_lasting: false }
    }

    /// The store has it so.
    pub(super) fn damaged_there(name: &str, what: impl Display) -> Self {
        Self::Damaged { name: name.to_owned(), what: what.to_string(), is_lasting: true }
    }

    pub(super) fn disk(error: io::Error) -> Self {
        Self::Disk(Arc::new(error))
    }

    /// Whether the same request may bring something else. A store may show an object late.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Store(error) => error.is_temporary() || error.is_absent(),
            Self::Damaged { is_lasting, .. } => !is_lasting,
            Self::Disk(_) => true,
            _ => false,
        }
    }
}

impl From<Unfinished> for ReadFailure {
    fn from(_: Unfinished) -> Self {
        Self::Stopped
    }
}

impl From<PartitionError> for ReadFailure {
    fn from(error: PartitionError) -> Self {
        Self::Partition(Arc::new(error))
    }
}

impl KafkaError for ReadFailure {
    fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Late => ErrorCode::RequestTimedOut,
            Self::Partition(error) => error.code(),
            // Consumers retry this code. Some exit at UNKNOWN_SERVER_ERROR, which is right only for records
            // that will not come back.
            Self::Store(error) if !error.is_absent() => ErrorCode::KafkaStorageError,
            Self::Store(_)
            | Self::Damaged { .. }
            | Self::Note(_)
            | Self::Disk(_)
            | Self::Stopped => ErrorCode::UnknownServerError,
        }
    }
}
