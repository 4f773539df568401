//! Groups of all protocols as a pure state machine.
//!
//! Owns: membership, rebalances, committed offsets and their expiry for the groups of one partition
//! of `__consumer_offsets` ([`GroupShard`]), in Kafka's record formats. The behaviour is that of
//! Kafka's `GroupMetadataManager`, `OffsetMetadataManager` and `ClassicGroup`.
//! Never: appends, waits, sends, or looks at a clock.
//!
//! [`crate::shard`] has the contract with the broker.

mod classic;
mod cleanup;
mod consumer;
mod effects;
mod events;
mod join;
mod kind;
mod members;
mod offsets;
mod pace;
mod queries;
mod rebalance;
mod rebalances;
mod record;
mod reply;
mod request;
mod session;
mod settings;
mod shard;
mod share;
mod streams;
mod subscription;
mod sync;
mod timers;

pub use classic::GroupState;
pub use consumer::{
    Assignor, Change, ClassicSide, ConsumerGroupState, ConsumerKey, CurrentAssignment, GroupEpoch,
    Held, Matched, MemberMetadata, MemberState, MigrationPolicy, Partitions, TargetEpoch,
    TopicIdPartition, by_topic,
};
pub use effects::{Effects, Order};
pub use offsets::CommittedOffset;
pub use rebalances::Rebalances;
pub use record::{GroupValue, MemberValue, OffsetValue, RecordError, RecordKey};
pub use reply::{
    ConsumerBeat, DeletedGroup, DescribedConsumer, DescribedConsumerGroup, DescribedGroup,
    DescribedMember, DescribedPartitions, DescribedShareGroup, DescribedShareMember, FetchedOffset,
    FetchedTopic, GroupError, JoinReply, JoinedMember, LeftMember, ListedGroup, PartitionOutcome,
    Refusal, Reply, ShareBeat, SyncReply, TopicOutcome,
};
pub use request::{
    CommitPartition, CommitTopic, ConsumerHeartbeat, DeleteOffsetsRequest, DeleteTopic,
    DeletedTopic, Event, FetchOffsetsRequest, FetchTopic, HeartbeatRequest, Input, JoinRequest,
    LeaveRequest, LeavingMember, ListGroupsRequest, MemberIdRule, MissingGroup,
    OffsetCommitRequest, Protocol, ShareHeartbeat, ShareInput, Sight, SkipAssignment, Stability,
    SyncRequest,
};
pub use settings::{BATCH_OVERHEAD, ConsumerSettings, ConsumerTimes, GroupSettings, ShareSettings};
pub use shard::GroupShard;
pub use share::{
    ShareAssignment, ShareBeginning, ShareChange, ShareKey, ShareMemberMetadata, SharePartitions,
    StartTopics, StatePartitions, StateTopics,
};
pub use streams::{
    CopartitionGroup, CurrentTasks, DescribedStreamsGroup, DescribedStreamsMember,
    DescribedSubtopology, EndpointTasks, HeldTasks, InternalTopic, Status, StatusCode, StreamsBeat,
    StreamsChange, StreamsEpoch, StreamsGroupSettings, StreamsGroupState, StreamsHeartbeat,
    StreamsKey, StreamsMemberState, StreamsMetadata, StreamsSettings, Subtopology, TaskAssignment,
    TaskAssignor, TaskId, TaskOffsets, Tasks, Topology, UserEndpoint, by_subtopology,
};
