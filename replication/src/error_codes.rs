//! Maps the errors of replicas to Kafka's error codes. API-specific messages belong to the handlers.

use ottla_protocol::error_code::{ErrorCode, KafkaError};

use crate::partition::PartitionError;
use crate::replicas::AlterDirectoryError;

impl KafkaError for PartitionError {
    fn code(&self) -> ErrorCode {
        match self {
            // The client refreshes its metadata on this code and learns that the topic is gone.
            Self::Deleted(_) | Self::NotLeader(_) => ErrorCode::NotLeaderOrFollower,
            Self::Offline(_)
            | Self::Suspended(_)
            | Self::Repairing(_)
            | Self::BehindStore(_)
            | Self::LostTail(_)
            | Self::AwaitsStore(_) => ErrorCode::KafkaStorageError,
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
