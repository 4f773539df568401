//! Maps internal errors to Kafka error codes.
//!
//! Implements [`KafkaError`] for the errors of all lower crates. API-specific messages belong to the
//! handlers.

use ottla_coordinator::group::GroupError;
use ottla_coordinator::transaction::TransactionError;
use ottla_protocol::error_code::ErrorCode;
use ottla_replication::partition::PartitionError;
use ottla_replication::replicas::AlterDirectoryError;
use ottla_storage::{AppendError, LogError, ProducerError, ReadError};

/// An error that can be returned to a client.
pub trait KafkaError {
    fn code(&self) -> ErrorCode;
}

impl KafkaError for PartitionError {
    fn code(&self) -> ErrorCode {
        match self {
            // The client refreshes its metadata on this code and learns that the topic is gone.
            Self::Deleted(_) | Self::NotLeader(_) => ErrorCode::NotLeaderOrFollower,
            Self::Offline(_) | Self::Suspended(_) | Self::Repairing(_) => {
                ErrorCode::KafkaStorageError
            }
            Self::FencedEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::Append(error) => error.code(),
            Self::Read(error) => error.code(),
            Self::Log(error) => error.code(),
        }
    }
}

impl KafkaError for AlterDirectoryError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NotALogDirectory(_) => ErrorCode::LogDirNotFound,
            Self::DirectoryOffline(_) | Self::PartitionOffline(_) => ErrorCode::KafkaStorageError,
            Self::NameTooLong => ErrorCode::InvalidTopicException,
            Self::NoReplica(_) => ErrorCode::ReplicaNotAvailable,
        }
    }
}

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
            Self::Io { .. } | Self::Damaged(_) | Self::Offline { .. } => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}

impl KafkaError for GroupError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownMemberId => ErrorCode::UnknownMemberId,
            Self::MemberIdRequired => ErrorCode::MemberIdRequired,
            Self::FencedInstanceId => ErrorCode::FencedInstanceId,
            Self::IllegalGeneration => ErrorCode::IllegalGeneration,
            Self::RebalanceInProgress => ErrorCode::RebalanceInProgress,
            Self::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
            Self::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
            Self::InvalidGroupId => ErrorCode::InvalidGroupId,
            Self::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
            Self::GroupIdNotFound => ErrorCode::GroupIdNotFound,
            Self::NonEmptyGroup => ErrorCode::NonEmptyGroup,
            Self::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
            Self::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
            Self::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
            Self::InvalidRequest => ErrorCode::InvalidRequest,
            Self::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
            Self::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
            Self::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
            Self::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
            Self::InvalidRegularExpression => ErrorCode::InvalidRegularExpression,
            Self::UnsupportedVersion => ErrorCode::UnsupportedVersion,
            Self::StreamsInvalidTopology => ErrorCode::StreamsInvalidTopology,
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
            Self::CoordinatorLoadInProgress => ErrorCode::CoordinatorLoadInProgress,
            Self::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            Self::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
            // As in Kafka: group clients understand no more specific code.
            Self::RecordTooLarge => ErrorCode::UnknownServerError,
        }
    }
}

impl KafkaError for TransactionError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidRequest => ErrorCode::InvalidRequest,
            Self::InvalidTransactionTimeout => ErrorCode::InvalidTransactionTimeout,
            Self::InvalidProducerIdMapping => ErrorCode::InvalidProducerIdMapping,
            Self::ProducerFenced => ErrorCode::ProducerFenced,
            Self::ConcurrentTransactions => ErrorCode::ConcurrentTransactions,
            Self::InvalidTxnState => ErrorCode::InvalidTxnState,
            Self::TransactionAbortable => ErrorCode::TransactionAbortable,
            Self::TransactionalIdNotFound => ErrorCode::TransactionalIdNotFound,
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
            Self::CoordinatorLoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        }
    }
}

/// The code for a client that may be too old to know PRODUCER_FENCED (KIP-588).
pub fn fenced_producer(error: TransactionError, knows_fenced: bool) -> ErrorCode {
    match error {
        TransactionError::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        error => error.code(),
    }
}
