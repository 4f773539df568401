//! Maps the errors of groups and transactions to Kafka's error codes. API-specific messages belong to the
//! handlers.

use ottla_protocol::error_code::{ErrorCode, KafkaError};

use crate::group::GroupError;
use crate::transaction::TransactionError;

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
            Self::CoordinatorNotAvailable | Self::MemoryFull => ErrorCode::CoordinatorNotAvailable,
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
