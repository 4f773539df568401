//! The group coordinator's requests, independent of wire versions.
//!
//! Each request has one struct, in which version differences are named options. This module does no decoding.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{TopicName, Uuid};

use super::model::partitions::Partitions;
use super::model::share::{ShareStartOffsets, ShareStateInit};
use super::model::streams_member::UserEndpoint;
use super::model::tasks::{TaskId, Tasks};
use super::model::topology::Topology;
use super::settings::DynamicSettings;
use crate::metadata::MetadataImage;
use crate::shard::{Producer, ReplyToken};

pub use super::model::consumer_member::Protocol;

/// An input, with the metadata image and the settings at that time.
#[derive(Clone, PartialEq, Debug)]
pub struct Event {
    pub image: Arc<MetadataImage>,
    /// `None` keeps the shard's settings.
    pub settings: Option<DynamicSettings>,
    pub input: Input,
}

impl From<Input> for Event {
    /// Uses an empty metadata image.
    fn from(input: Input) -> Self {
        Self { image: Arc::default(), settings: None, input }
    }
}

/// An input to a shard. Requests carry the token for their reply.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    Join(ReplyToken, JoinRequest),
    Sync(ReplyToken, SyncRequest),
    Heartbeat(ReplyToken, HeartbeatRequest),
    Leave(ReplyToken, LeaveRequest),
    CommitOffsets(ReplyToken, OffsetCommitRequest),
    /// Like [`Self::CommitOffsets`], with the same reply, but the offsets take effect when the producer's
    /// transaction commits. The step's records belong to that transaction.
    CommitInTransaction(ReplyToken, Producer, OffsetCommitRequest),
    /// Restores offsets from a lost cluster's backup, regardless of the group's members. Existing offsets are
    /// kept. The reply is that of a commit.
    RestoreOffsets(ReplyToken, OffsetCommitRequest),
    /// Copies offsets from a mirror's source, with the sender's generation of each mirror topic. The reply is
    /// that of a commit.
    MirrorOffsets(ReplyToken, OffsetCommitRequest, Vec<u64>),
    FetchOffsets(ReplyToken, FetchOffsetsRequest),
    DeleteOffsets(ReplyToken, DeleteOffsetsRequest),
    ListGroups(ReplyToken, ListGroupsRequest),
    DescribeGroups(ReplyToken, Vec<Arc<str>>),
    DeleteGroups(ReplyToken, Vec<Arc<str>>),
    ConsumerHeartbeat(ReplyToken, ConsumerHeartbeat),
    DescribeConsumerGroups(ReplyToken, Vec<Arc<str>>),
    Share(ShareInput),
    StreamsHeartbeat(ReplyToken, Box<StreamsHeartbeat>),
    DescribeStreamsGroups(ReplyToken, Vec<Arc<str>>),
    /// Deletes the offsets of these deleted topics.
    TopicsDeleted(Vec<DeletedTopic>),
}

/// The inputs for share groups.
#[derive(Clone, PartialEq, Debug)]
pub enum ShareInput {
    Heartbeat(ReplyToken, ShareHeartbeat),
    Describe(ReplyToken, Vec<Arc<str>>),
    /// Lists the group's initialized partitions.
    ListInitialized(ReplyToken, Arc<str>),
    /// Share coordinators have initialized these partitions.
    Initialized(ReplyToken, Arc<str>, ShareStateInit),
    /// An initialization was fenced: share coordinators have this later state epoch.
    BumpStateEpoch(ReplyToken, Arc<str>, ShareStateInit, i32),
    /// Resets the group to these offsets.
    AlterOffsets(ReplyToken, Arc<str>, ShareStartOffsets),
    /// Deletes the group's state for these topics, or for all.
    DeleteOffsets(ReplyToken, Arc<str>, Option<Vec<TopicName>>),
    /// Share coordinators have deleted the state of these topics.
    OffsetsDeleted(ReplyToken, Arc<str>, Vec<Uuid>),
}

/// A ShareGroupHeartbeat request. `None` means unchanged since the last heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareHeartbeat {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    /// 0 joins, -1 leaves.
    pub member_epoch: i32,
    pub rack_id: Option<Arc<str>>,
    pub topics: Option<Vec<Arc<str>>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

/// A deleted topic. A new topic may have the same name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    pub name: TopicName,
    pub id: Uuid,
}

/// The handling of a dynamic member that joins without an id (KIP-394).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberIdRule {
    /// v4 and later: the member gets an id and must rejoin with it.
    Required,
    /// v0-3: the member gets an id and joins at once.
    Assigned,
}

/// Whether a leader that comes back as a static member may be told to skip the assignment
/// (KIP-814, v9).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SkipAssignment {
    Supported,
    Unsupported,
}

#[derive(Clone, PartialEq, Debug)]
pub struct JoinRequest {
    pub group_id: Arc<str>,
    /// Empty when the member has none yet.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// As Java writes an address: `/127.0.0.1`.
    pub client_host: Arc<str>,
    pub session_timeout_ms: i32,
    /// For v0, which has no such field, the session timeout.
    pub rebalance_timeout_ms: i32,
    pub protocol_type: Arc<str>,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    pub member_id_rule: MemberIdRule,
    pub skip_assignment: SkipAssignment,
    /// The random part of the member id that is made if one is needed.
    pub fresh_uuid: Uuid,
    pub reason: Option<ClientReason>,
}

/// A client's own words for why it joins or leaves (KIP-800), made safe to log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientReason(Box<str>);

impl ClientReason {
    /// Java's client cuts its reasons at this length too.
    const CHARS_MAX: usize = 255;

    /// Cuts the text, and escapes what is not printable. `None` if it is empty.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let mut safe = String::new();
        for character in text.chars().take(Self::CHARS_MAX) {
            match character {
                '\'' | '"' => safe.push(character),
                _ => safe.extend(character.escape_debug()),
            }
        }
        (!safe.is_empty()).then(|| Self(safe.into()))
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncRequest {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub generation: i32,
    /// Checked when given (KIP-559).
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    /// Empty unless the sender is the leader.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatRequest {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub generation: i32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveRequest {
    pub group_id: Arc<str>,
    pub members: Vec<LeavingMember>,
}

/// A member by its id, or a static one by its instance id alone (then the id is empty).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeavingMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub reason: Option<ClientReason>,
}

/// The error for a commit with a generation to a group that does not exist. Clients that support the newer
/// error also support the consumer protocol's other errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MissingGroup {
    /// OffsetCommit before v9, TxnOffsetCommit before v6.
    IllegalGeneration,
    /// Later versions (KIP-848, KIP-1319).
    GroupIdNotFound,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetCommitRequest {
    pub group_id: Arc<str>,
    /// Empty, with generation -1, when the consumer has no membership.
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub generation: i32,
    /// `RetentionTimeMs` of v2-4, which fixes when the offset expires.
    pub retention_ms: Option<i64>,
    pub missing_group: MissingGroup,
    pub topics: Vec<CommitTopic>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitTopic {
    pub topic: TopicName,
    /// Nil when it is not known.
    pub topic_id: Uuid,
    pub partitions: Vec<CommitPartition>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitPartition {
    pub partition: i32,
    pub offset: i64,
    /// -1 when it is not known.
    pub leader_epoch: i32,
    pub metadata: Option<Arc<str>>,
}

/// Determines which topics a client is authorized to see.
pub trait TopicVisibility: Send + Sync {
    fn is_visible(&self, name: &str) -> bool;
}

/// A ConsumerGroupHeartbeat request. `None` means unchanged since the last heartbeat.
#[derive(Clone)]
pub struct ConsumerHeartbeat {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    /// 0 joins, -1 leaves, and -2 is a static member's temporary leave.
    pub member_epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    /// -1 if it has not changed.
    pub rebalance_timeout_ms: i32,
    pub topics: Option<Vec<Arc<str>>>,
    pub regex: Option<Arc<str>>,
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member owns.
    pub owned: Option<Partitions>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The id for a member that joins without one (v0). Later versions require a member id.
    pub fresh_uuid: Option<Uuid>,
    /// `None` if all topics are visible.
    pub visibility: Option<Arc<dyn TopicVisibility>>,
}

impl fmt::Debug for ConsumerHeartbeat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerHeartbeat")
            .field("group_id", &self.group_id)
            .field("member_id", &self.member_id)
            .field("member_epoch", &self.member_epoch)
            .field("topics", &self.topics)
            .field("owned", &self.owned)
            .finish_non_exhaustive()
    }
}

impl PartialEq for ConsumerHeartbeat {
    /// Compares the group and member ids, the epoch, the topics and the owned partitions.
    fn eq(&self, other: &Self) -> bool {
        let fields =
            |request: &Self| (request.member_epoch, request.topics.clone(), request.owned.clone());
        (&self.group_id, &self.member_id) == (&other.group_id, &other.member_id)
            && fields(self) == fields(other)
    }
}

/// Whether offsets that an open transaction is about to replace may be read (KIP-447).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stability {
    Any,
    Required,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchOffsetsRequest {
    pub group_id: Arc<str>,
    /// `None` requests all of the group's committed offsets.
    pub topics: Option<Vec<FetchTopic>>,
    pub stability: Stability,
    /// The requesting member's id and epoch, if given (v9).
    pub member: Option<(Arc<str>, i32)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchTopic {
    pub topic: TopicName,
    /// Nil before v10, in which case offsets match by topic name alone.
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteOffsetsRequest {
    pub group_id: Arc<str>,
    pub topics: Vec<DeleteTopic>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteTopic {
    pub topic: TopicName,
    pub partitions: Vec<i32>,
}

/// Empty filters match everything.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListGroupsRequest {
    pub states: Vec<Arc<str>>,
    pub types: Vec<Arc<str>>,
}

/// A StreamsGroupHeartbeat request. `None` means unchanged since the last heartbeat.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StreamsHeartbeat {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    /// 0 joins, -1 leaves, and -2 is a static member's temporary leave.
    pub member_epoch: i32,
    /// The epoch of the endpoint mapping that the member last received.
    pub endpoint_epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    /// -1 if it has not changed.
    pub rebalance_timeout_ms: i32,
    pub topology: Option<Arc<Topology>>,
    /// The member's tasks. Either all three lists are set, or none.
    pub active: Option<Tasks>,
    pub standby: Option<Tasks>,
    pub warmup: Option<Tasks>,
    pub process_id: Option<Arc<str>>,
    pub user_endpoint: Option<UserEndpoint>,
    pub client_tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// The current offsets and end offsets of the tasks' state.
    pub offsets: Option<Vec<(TaskId, i64)>>,
    pub end_offsets: Option<Vec<(TaskId, i64)>>,
    /// Requests the shutdown of the whole application.
    pub shutdown_application: bool,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Whether the client understands the status for missing tags (v1).
    pub supports_missing_tags: bool,
}
