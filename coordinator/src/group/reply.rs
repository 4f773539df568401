//! The group coordinator's replies and errors, independent of wire versions.
//!
//! The broker maps [`GroupError`] to numeric error codes in one place.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{TopicName, Uuid};
use thiserror::Error;

use super::classic::GroupState;
use super::consumer::{Assignor, ConsumerGroupState, MemberMetadata, Partitions};
use super::share::{ShareMemberMetadata, ShareStateInit};
use super::streams::{DescribedStreamsGroup, StreamsReply};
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
            CoordinatorError::ProducerFenced => Self::ProducerFenced,
            CoordinatorError::CoordinatorFenced => Self::CoordinatorFenced,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    Join(JoinReply),
    Sync(SyncReply),
    Heartbeat(Result<(), GroupError>),
    /// One result per member of the request, in its order.
    Leave(Vec<LeftMember>),
    CommitOffsets(Result<Vec<TopicOutcome>, GroupError>),
    /// A group that does not exist has no offsets, which is no error.
    FetchOffsets(Result<Vec<FetchedTopic>, GroupError>),
    DeleteOffsets(Result<Vec<TopicOutcome>, GroupError>),
    ListGroups(Vec<ListedGroup>),
    DescribeGroups(Vec<DescribedGroup>),
    DeleteGroups(Vec<DeletedGroup>),
    ConsumerHeartbeat(Result<ConsumerReply, GroupRejection>),
    /// One result per requested group.
    DescribeConsumerGroups(Vec<Result<DescribedConsumerGroup, GroupRejection>>),
    ShareHeartbeat(Result<ShareReply, GroupRejection>),
    /// One result per requested group.
    DescribeShareGroups(Vec<Result<DescribedShareGroup, GroupRejection>>),
    /// The share partitions that the request affects.
    SharePartitions(Result<ShareStateInit, GroupError>),
    StreamsHeartbeat(Result<Box<StreamsReply>, GroupRejection>),
    /// One result per requested group.
    DescribeStreamsGroups(Vec<Result<DescribedStreamsGroup, GroupRejection>>),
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

/// The reply to a ConsumerGroupHeartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerReply {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Zero for a leaving member.
    pub heartbeat_interval: Duration,
    /// The member's full assignment; `None` if unchanged.
    pub assignment: Option<Partitions>,
}

/// The reply to a ShareGroupHeartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareReply {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Zero for a leaving member.
    pub heartbeat_interval: Duration,
    /// The member's full assignment; `None` if unchanged.
    pub assignment: Option<Partitions>,
    /// Partitions whose state must be initialized before they can be assigned.
    pub to_initialize: Option<ShareStateInit>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedShareGroup {
    /// As it is written on the wire.
    pub state: &'static str,
    pub epoch: i32,
    pub target_epoch: i32,
    pub members: Vec<DescribedShareMember>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedShareMember {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    pub metadata: ShareMemberMetadata,
    pub assigned: Vec<DescribedPartitions>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumerGroup {
    pub state: ConsumerGroupState,
    pub epoch: i32,
    pub target_epoch: i32,
    pub assignor: Assignor,
    pub members: Vec<DescribedConsumer>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumer {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    pub metadata: MemberMetadata,
    /// The member's partitions, including those pending revocation.
    pub assigned: Vec<DescribedPartitions>,
    pub target: Vec<DescribedPartitions>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedPartitions {
    pub id: Uuid,
    pub name: TopicName,
    pub partitions: Vec<i32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinReply {
    pub error: Option<GroupError>,
    /// -1 with an error.
    pub generation: i32,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    /// Empty with an error.
    pub leader: Arc<str>,
    pub skip_assignment: bool,
    pub member_id: Arc<str>,
    /// All members in the leader's reply; empty in other replies.
    pub members: Vec<JoinedMember>,
}

impl JoinReply {
    pub(crate) fn rejected(member_id: Arc<str>, error: GroupError) -> Self {
        Self {
            error: Some(error),
            generation: -1,
            protocol_type: None,
            protocol_name: None,
            leader: "".into(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub metadata: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncReply {
    pub error: Option<GroupError>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    pub assignment: Bytes,
}

impl SyncReply {
    pub(crate) fn rejected(error: GroupError) -> Self {
        Self {
            error: Some(error),
            protocol_type: None,
            protocol_name: None,
            assignment: Bytes::new(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeftMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub error: Option<GroupError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicOutcome {
    pub topic: TopicName,
    pub topic_id: Uuid,
    pub partitions: Vec<PartitionOutcome>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionOutcome {
    pub partition: i32,
    pub error: Option<GroupError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedTopic {
    pub topic: TopicName,
    /// As in the request; nil if all topics were requested.
    pub topic_id: Uuid,
    pub partitions: Vec<FetchedOffset>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedOffset {
    pub partition: i32,
    /// -1 where nothing is committed.
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
    pub error: Option<GroupError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    pub group_id: Arc<str>,
    /// Empty for groups that only hold offsets.
    pub protocol_type: Arc<str>,
    /// As it is written on the wire.
    pub state: &'static str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedGroup {
    pub group_id: Arc<str>,
    /// `None` if the group does not exist (Kafka returns `Dead`, and GROUP_ID_NOT_FOUND since v6).
    pub state: Option<GroupState>,
    /// The group exists but uses another protocol.
    pub is_other_kind: bool,
    pub protocol_type: Arc<str>,
    /// The protocol's name, in a stable group; empty otherwise.
    pub protocol_name: Arc<str>,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedGroup {
    pub group_id: Arc<str>,
    pub error: Option<GroupError>,
}
