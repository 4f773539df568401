//! Maps the errors of logs to Kafka's error codes. API-specific messages belong to the handlers.

use ottla_protocol::error_code::{ErrorCode, KafkaError};

use crate::{AppendError, LogError, ProducerError, ReadError};

impl KafkaError for ProducerError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::InvalidEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::NotTransactional { .. } | Self::Unverified { .. } => ErrorCode::InvalidTxnState,
        }
    }
}

impl KafkaError for AppendError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Producer(error) => error.code(),
            Self::BatchTooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::ReadOnly => ErrorCode::PolicyViolation,
            Self::AppendTooLarge { .. } => ErrorCode::RecordListTooLarge,
            Self::FencedEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::OffsetMismatch { .. } => ErrorCode::UnknownServerError,
            Self::Malformed { .. } => ErrorCode::CorruptMessage,
            Self::ProducerMemoryFull => ErrorCode::NotEnoughReplicas,
            Self::DiskFull(_) => ErrorCode::KafkaStorageError,
            Self::Log(error) => error.code(),
        }
    }
}

impl KafkaError for ReadError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Remote { .. } => ErrorCode::OffsetMovedToTieredStorage,
            // Corrupt data cannot be read from this broker. Clients report this code as corruption.
            Self::Log(LogError::Damaged(_)) => ErrorCode::CorruptMessage,
            Self::Log(error) => error.code(),
        }
    }
}

impl KafkaError for LogError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::TopicId { .. } => ErrorCode::InconsistentTopicId,
            Self::Io { .. } | Self::Damaged(_) | Self::Offline { .. } | Self::Unfinished => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}
