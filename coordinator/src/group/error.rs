//! The group coordinator's errors, independent of wire versions.
//!
//! The broker maps [`GroupError`] to numeric error codes in one place.

use thiserror::Error;

use crate::shard::CoordinatorError;

/// The reason why the group coordinator rejects a request. Each variant is the Kafka error code of the same
/// name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum GroupError {
    #[error("the member is not in the group; it must rejoin with an empty member id")]
    UnknownMemberId,
    #[error("the member must rejoin with the member id that it was just given")]
    MemberIdRequired,
    #[error("another consumer with the same group.instance.id has taken this one's place")]
    FencedInstanceId,
    #[error("the generation is not the group's current one; the member must rejoin")]
    IllegalGeneration,
    #[error("the group is rebalancing; the member must rejoin")]
    RebalanceInProgress,
    #[error("the member shares no protocol type and name with the rest of the group")]
    InconsistentGroupProtocol,
    #[error("the group has group.max.size members already")]
    GroupMaxSizeReached,
    #[error("the group id must not be empty")]
    InvalidGroupId,
    #[error("the session timeout is outside group.min/max.session.timeout.ms")]
    InvalidSessionTimeout,
    #[error("the group does not exist")]
    GroupIdNotFound,
    #[error("the group still has members")]
    NonEmptyGroup,
    #[error("the group still subscribes to the topic")]
    GroupSubscribedToTopic,
    #[error("the metadata of the offset exceeds offset.metadata.max.bytes")]
    OffsetMetadataTooLarge,
    #[error("a transaction that is still open is about to change the offset")]
    UnstableOffsetCommit,
    #[error("the request is inconsistent, or a name in it is too long to be stored")]
    InvalidRequest,
    #[error("the coordinator does not have this assignor")]
    UnsupportedAssignor,
    #[error("the member epoch is fenced; the member must rejoin")]
    FencedMemberEpoch,
    #[error("another member has this group.instance.id, and has not left")]
    UnreleasedInstanceId,
    #[error("the member epoch is stale; retry after the next heartbeat")]
    StaleMemberEpoch,
    #[error("the regular expression is invalid")]
    InvalidRegularExpression,
    #[error("the application's topology is invalid")]
    StreamsInvalidTopology,
    #[error("members of the consumer protocol need a newer version of this request")]
    UnsupportedVersion,
    #[error("this broker does not coordinate the group")]
    NotCoordinator,
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    #[error("the coordinator is still loading the group")]
    CoordinatorLoadInProgress,
    #[error("a newer instance of the transactional producer has taken over")]
    ProducerFenced,
    #[error("a newer transaction coordinator has taken over")]
    CoordinatorFenced,
    #[error("the group's record exceeds max.message.bytes of __consumer_offsets")]
    RecordTooLarge,
    /// `COORDINATOR_NOT_AVAILABLE`, which clients retry.
    #[error("{}", CoordinatorError::MemoryFull)]
    MemoryFull,
}

impl GroupError {
    /// The message for a response, where the code's usual one would hide the cause.
    #[must_use]
    pub fn detail(self) -> Option<String> {
        (self == Self::MemoryFull).then(|| self.to_string())
    }
}

impl From<CoordinatorError> for GroupError {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::NotCoordinator => Self::NotCoordinator,
            CoordinatorError::NotAvailable => Self::CoordinatorNotAvailable,
            // Clients retry, and then learn the outcome.
            CoordinatorError::Loading | CoordinatorError::TransactionEnded => {
                Self::CoordinatorLoadInProgress
            }
            CoordinatorError::RecordTooLarge => Self::RecordTooLarge,
            CoordinatorError::MemoryFull => Self::MemoryFull,
            CoordinatorError::ProducerFenced => Self::ProducerFenced,
            CoordinatorError::CoordinatorFenced => Self::CoordinatorFenced,
        }
    }
}

/// An error with a specific message.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{message}")]
pub struct GroupRejection {
    pub error: GroupError,
    pub message: String,
}

impl GroupRejection {
    pub(crate) fn new(error: GroupError, message: impl Into<String>) -> Self {
        Self { error, message: message.into() }
    }
}
