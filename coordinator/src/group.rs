//! The group coordinator's pure state machine, for all group protocols.
//!
//! [`GroupShard`] handles membership, rebalances, committed offsets and their expiry for one partition of
//! `__consumer_offsets`, in Kafka's record formats. It follows Kafka's `GroupMetadataManager`,
//! `OffsetMetadataManager` and `ClassicGroup`. It never appends, waits, sends or reads a clock.
//!
//! [`crate::shard`] defines the contract with the broker.

mod assignors;
mod classic;
mod consumer;
mod consumer_protocol;
mod effects;
mod error;
mod events;
mod expiry;
mod heartbeat_interval;
mod join;
mod kind;
mod members;
mod mirrored;
mod model;
mod offsets;
mod oversized;
mod queries;
mod rebalance;
mod rebalance_counters;
mod record;
mod record_key;
mod reply;
mod request;
mod session;
mod settings;
mod shard;
mod share;
mod streams;
mod sync;
mod task_assignor;
mod timers;

pub use classic::GroupState;
pub use consumer::{
    Assignor, ClassicMetadata, ConsumerChange, ConsumerGroupState, ConsumerKey, CurrentAssignment,
    GroupEpoch, MemberMetadata, MemberState, MigrationPolicy, OwnedPartitions, Partitions,
    ResolvedRegex, TargetEpoch, TopicIdPartition, by_topic, matching_topics,
};
pub use effects::{Action, Effects};
pub use mirrored::{may_be_copied, may_copy_offset};
pub use offsets::{CommittedOffset, ConsumedTopic};
pub use rebalance_counters::RebalanceCounters;
pub use record::{GroupValue, MemberValue, OffsetValue, RecordError};
pub use record_key::RecordKey;
pub use reply::{
    ConsumerReply, DeletedGroup, DescribedConsumer, DescribedConsumerGroup, DescribedGroup,
    DescribedMember, DescribedPartitions, DescribedShareGroup, DescribedShareMember, FetchedOffset,
    FetchedTopic, GroupError, GroupRejection, JoinReply, JoinedMember, LeftMember, ListedGroup,
    PartitionOutcome, Reply, ShareReply, SyncReply, TopicOutcome,
};
pub use request::{
    ClientReason, CommitPartition, CommitTopic, ConsumerHeartbeat, DeleteOffsetsRequest,
    DeleteTopic, DeletedTopic, Event, FetchOffsetsRequest, FetchTopic, HeartbeatRequest, Input,
    JoinRequest, LeaveRequest, LeavingMember, ListGroupsRequest, MemberIdRule, MissingGroup,
    OffsetCommitRequest, Protocol, ShareHeartbeat, ShareInput, SkipAssignment, Stability,
    SyncRequest, TopicVisibility,
};
pub use settings::{
    BATCH_OVERHEAD, ConsumerSettings, DynamicSettings, GroupSettings, GroupTimings, ShareSettings,
};
pub use shard::GroupShard;
pub use share::{
    InitializedTopics, InitializingTopics, ShareAssignment, ShareChange, ShareKey,
    ShareMemberMetadata, ShareStartOffsets, ShareStateInit, StatePartitions,
};
pub use streams::{
    CopartitionGroup, CurrentTasks, DescribedStreamsGroup, DescribedStreamsMember,
    DescribedSubtopology, EndpointTasks, HeldTasks, InternalTopic, Status, StatusCode,
    StreamsChange, StreamsEpoch, StreamsGroupSettings, StreamsGroupState, StreamsHeartbeat,
    StreamsKey, StreamsMemberState, StreamsMetadata, StreamsReply, StreamsSettings, Subtopology,
    TaskAssignment, TaskAssignor, TaskId, TaskOffsets, Tasks, Topology, UserEndpoint,
    by_subtopology,
};
