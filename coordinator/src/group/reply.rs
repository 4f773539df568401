//! The group coordinator's replies, independent of wire versions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{TopicName, Uuid};

use super::assignors::Assignor;
use super::model::consumer_member::MemberMetadata;
use super::model::partitions::Partitions;
use super::model::share::{ShareMemberMetadata, ShareStateInit};
use super::model::state::{ConsumerGroupState, GroupState, StreamsGroupState};
use super::model::streams_member::{StreamsMetadata, TaskOffsets, UserEndpoint};
use super::model::tasks::TaskAssignment;
use super::model::topology::InternalTopic;
use super::task_assignor::TaskAssignor;

pub use super::error::{GroupError, GroupRejection};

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
    /// Whether a rebalance waits for this member's JoinGroup or, if it is the leader, its SyncGroup.
    pub blocks_rebalance: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedGroup {
    pub group_id: Arc<str>,
    pub error: Option<GroupError>,
}

/// The reply to a StreamsGroupHeartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsReply {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Zero for a leaving member.
    pub heartbeat_interval: Duration,
    pub task_offset_interval: Duration,
    /// `None` for a leaving member.
    pub acceptable_recovery_lag: Option<i64>,
    pub status: Vec<Status>,
    /// The member's full assignment; `None` if unchanged.
    pub tasks: Option<TaskAssignment>,
    pub endpoint_epoch: i32,
    /// `None` if the member has the current mapping.
    pub endpoints: Option<Vec<EndpointTasks>>,
    /// Topics that the broker must create with the client's permissions.
    pub missing_topics: Vec<InternalTopic>,
}

/// A status in a heartbeat response. The values are the wire codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

impl Status {
    pub(super) fn new(code: StatusCode, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }
}

/// One member's endpoint and its tasks' source partitions. Members of one instance have the same endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointTasks {
    pub endpoint: UserEndpoint,
    pub active: BTreeMap<Arc<str>, Vec<i32>>,
    pub standby: BTreeMap<Arc<str>, Vec<i32>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsGroup {
    pub state: StreamsGroupState,
    pub epoch: i32,
    pub target_epoch: i32,
    /// The assignor that will compute the next assignment.
    pub assignor: TaskAssignor,
    pub topology_epoch: i32,
    pub subtopologies: Vec<DescribedSubtopology>,
    pub members: Vec<DescribedStreamsMember>,
}

/// A subtopology. Internal topics show their required partition counts, once those are known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedSubtopology {
    pub id: Arc<str>,
    pub source_topics: Vec<Arc<str>>,
    pub repartition_sinks: Vec<Arc<str>>,
    pub repartition_sources: Vec<InternalTopic>,
    pub changelog_topics: Vec<InternalTopic>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsMember {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    pub metadata: StreamsMetadata,
    pub offsets: TaskOffsets,
    pub assigned: TaskAssignment,
    pub target: TaskAssignment,
}
