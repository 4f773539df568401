//! The errors of remote reads, their Kafka error codes, and whether a retry may help. Callers do the
//! retrying.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use ottla_object_store::StoreError;
use ottla_platform::host::BlockingTaskFailed;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::Offset;
use ottla_replication::partition::PartitionError;
use ottla_tiering_model::FormatError;

/// Why a remote read failed. It is cloned for every reader that waits for the same download.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteReadError {
    #[error("offset {offset} is not in tiered storage, which has {start} up to {end}")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
    #[error("the read from tiered storage timed out")]
    Timeout,
    #[error(transparent)]
    Store(StoreError),
    /// Corrupted in transit, or in the store.
    #[error("the object {name} is corrupt: {what}")]
    Corrupt { name: String, what: String, is_permanent: bool },
    #[error("cannot decode the partition's upload state: {0}")]
    UploadState(FormatError),
    #[error("I/O error in the tiered storage cache: {0}")]
    Disk(Arc<io::Error>),
    #[error(transparent)]
    Partition(Arc<PartitionError>),
    #[error("the broker is stopping")]
    Stopped,
}

impl RemoteReadError {
    /// The response was corrupt; the next one may be valid.
    pub(super) fn corrupt(name: &str, what: impl Display) -> Self {
        Self::Corrupt { name: name.to_owned(), what: what.to_string(), is_permanent: false }
    }

    /// The stored object itself is corrupt.
    pub(super) fn corrupt_in_store(name: &str, what: impl Display) -> Self {
        Self::Corrupt { name: name.to_owned(), what: what.to_string(), is_permanent: true }
    }

    pub(super) fn disk(error: io::Error) -> Self {
        Self::Disk(Arc::new(error))
    }

    /// Whether records that should be readable are not.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        !matches!(self, Self::OutOfRange { .. } | Self::Partition(_) | Self::Stopped)
    }

    /// Whether a retry may succeed. An object may become visible late.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            Self::Store(error) => error.is_temporary() || error.is_not_found(),
            Self::Corrupt { is_permanent, .. } => !is_permanent,
            Self::Disk(_) => true,
            _ => false,
        }
    }
}

impl From<BlockingTaskFailed> for RemoteReadError {
    fn from(_: BlockingTaskFailed) -> Self {
        Self::Stopped
    }
}

impl From<PartitionError> for RemoteReadError {
    fn from(error: PartitionError) -> Self {
        Self::Partition(Arc::new(error))
    }
}

impl KafkaError for RemoteReadError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Timeout => ErrorCode::RequestTimedOut,
            Self::Partition(error) => error.code(),
            // Consumers retry this code. Some exit at UNKNOWN_SERVER_ERROR, which is right only for records
            // that will not come back.
            Self::Store(error) if !error.is_not_found() => ErrorCode::KafkaStorageError,
            Self::Disk(_) | Self::Stopped => ErrorCode::KafkaStorageError,
            Self::Store(_) | Self::Corrupt { .. } | Self::UploadState(_) => {
                ErrorCode::UnknownServerError
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_retry_after_a_cache_failure_or_a_shutdown() {
        let cache = RemoteReadError::disk(io::ErrorKind::UnexpectedEof.into());
        assert_eq!(cache.code(), ErrorCode::KafkaStorageError);
        assert_eq!(RemoteReadError::Stopped.code(), ErrorCode::KafkaStorageError);
    }
}
