//! The messages of streams groups (KIP-1071, KIP-1331), which kafka-protocol lacks.
//!
//! This module declares all versions of StreamsGroupHeartbeat, StreamsGroupDescribe and
//! StreamsGroupTopologyDescriptionUpdate. It defines only their wire format, not their effect on a group.

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::flexible::{Field, Structure, is_in, messages, structures};
use super::primitives::{Tags, get_tags, put_tags};

messages!(
    88,
    VersionRange { min: 0, max: 1 },
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse
);
messages!(
    89,
    VersionRange { min: 0, max: 1 },
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse
);
messages!(
    93,
    VersionRange { min: 0, max: 0 },
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse
);

structures! {
    /// A member's heartbeat. A null field is unchanged since the previous heartbeat.
    pub struct StreamsGroupHeartbeatRequest {
        pub group_id: StrBytes,
        pub member_id: StrBytes,
        /// 0 to join, -1 to leave, -2 for a static member that leaves and will rejoin.
        pub member_epoch: i32,
        /// The epoch of the endpoint information that the member last received.
        pub endpoint_information_epoch: i32,
        pub instance_id: Option<StrBytes>,
        pub rack_id: Option<StrBytes>,
        /// -1 if it has not changed.
        pub rebalance_timeout_ms: i32,
        pub topology: Option<StreamsTopology>,
        pub active_tasks: Option<Vec<StreamsTaskIds>>,
        pub standby_tasks: Option<Vec<StreamsTaskIds>>,
        pub warmup_tasks: Option<Vec<StreamsTaskIds>>,
        pub process_id: Option<StrBytes>,
        pub user_endpoint: Option<StreamsEndpoint>,
        pub client_tags: Option<Vec<StreamsKeyValue>>,
        pub task_offsets: Option<Vec<StreamsTaskOffset>>,
        pub task_end_offsets: Option<Vec<StreamsTaskOffset>>,
        pub shutdown_application: bool,
    }

    /// The topology of a streams application.
    pub struct StreamsTopology {
        pub epoch: i32,
        pub subtopologies: Vec<StreamsSubtopology>,
    }

    pub struct StreamsSubtopology {
        pub subtopology_id: StrBytes,
        pub source_topics: Vec<StrBytes>,
        pub source_topic_regex: Vec<StrBytes>,
        pub state_changelog_topics: Vec<StreamsTopicInfo>,
        pub repartition_sink_topics: Vec<StrBytes>,
        pub repartition_source_topics: Vec<StreamsTopicInfo>,
        pub copartition_groups: Vec<StreamsCopartitionGroup>,
    }

    /// Copartitioned topics, as indexes into the subtopology's lists.
    pub struct StreamsCopartitionGroup {
        pub source_topics: Vec<i16>,
        pub source_topic_regex: Vec<i16>,
        pub repartition_source_topics: Vec<i16>,
    }

    pub struct StreamsTopicInfo {
        pub name: StrBytes,
        /// 0 if the partition count is derived from other topics.
        pub partitions: i32,
        /// 0 is the broker's default.
        pub replication_factor: i16,
        pub topic_configs: Vec<StreamsKeyValue>,
    }

    pub struct StreamsKeyValue {
        pub key: StrBytes,
        pub value: StrBytes,
    }

    pub struct StreamsTaskIds {
        pub subtopology_id: StrBytes,
        pub partitions: Vec<i32>,
    }

    pub struct StreamsTaskOffset {
        pub subtopology_id: StrBytes,
        pub partition: i32,
        pub offset: i64,
    }

    pub struct StreamsEndpoint {
        pub host: StrBytes,
        pub port: u16,
    }

    /// The response to a heartbeat. Tasks and endpoints are null if unchanged.
    pub struct StreamsGroupHeartbeatResponse {
        pub throttle_time_ms: i32,
        pub error_code: i16,
        pub error_message: Option<StrBytes>,
        pub member_id: StrBytes,
        pub member_epoch: i32,
        pub heartbeat_interval_ms: i32,
        pub acceptable_recovery_lag_legacy: i32 = 0..=0,
        pub task_offset_interval_ms: i32,
        pub acceptable_recovery_lag: i64 = 1..,
        pub status: Option<Vec<StreamsStatus>>,
        pub active_tasks: Option<Vec<StreamsTaskIds>>,
        pub standby_tasks: Option<Vec<StreamsTaskIds>>,
        pub warmup_tasks: Option<Vec<StreamsTaskIds>>,
        pub topology_description_required: bool = 1..,
        pub endpoint_information_epoch: i32,
        pub partitions_by_user_endpoint: Option<Vec<StreamsEndpointPartitions>>,
    }

    pub struct StreamsStatus {
        pub status_code: i8,
        pub status_detail: StrBytes,
    }

    pub struct StreamsEndpointPartitions {
        pub user_endpoint: StreamsEndpoint,
        pub active_partitions: Vec<StreamsTopicPartitions>,
        pub standby_partitions: Vec<StreamsTopicPartitions>,
    }

    pub struct StreamsTopicPartitions {
        pub topic: StrBytes,
        pub partitions: Vec<i32>,
    }

    pub struct StreamsGroupDescribeRequest {
        pub group_ids: Vec<StrBytes>,
        pub include_authorized_operations: bool,
        pub include_topology_description: bool = 1..,
    }

    pub struct StreamsGroupDescribeResponse {
        pub throttle_time_ms: i32,
        pub groups: Vec<DescribedStreamsGroup>,
    }

    pub struct DescribedStreamsGroup {
        pub error_code: i16,
        pub error_message: Option<StrBytes>,
        pub group_id: StrBytes,
        pub group_state: StrBytes,
        pub group_epoch: i32,
        pub assignment_epoch: i32,
        pub topology: Option<DescribedStreamsTopology>,
        pub members: Vec<DescribedStreamsMember>,
        pub authorized_operations: i32,
        pub topology_description: Option<StreamsTopologyDescription> = 1..,
        /// 0 = not requested, 1 = not stored, 2 = error, 3 = available.
        pub topology_description_status: i8 = 1..,
        pub assignor_name: Option<StrBytes> = 1..,
    }

    pub struct DescribedStreamsTopology {
        pub epoch: i32,
        pub subtopologies: Option<Vec<DescribedStreamsSubtopology>>,
    }

    pub struct DescribedStreamsSubtopology {
        pub subtopology_id: StrBytes,
        pub source_topics: Vec<StrBytes>,
        pub repartition_sink_topics: Vec<StrBytes>,
        pub state_changelog_topics: Vec<StreamsTopicInfo>,
        pub repartition_source_topics: Vec<StreamsTopicInfo>,
    }

    pub struct DescribedStreamsMember {
        pub member_id: StrBytes,
        pub member_epoch: i32,
        pub instance_id: Option<StrBytes>,
        pub rack_id: Option<StrBytes>,
        pub client_id: StrBytes,
        pub client_host: StrBytes,
        pub topology_epoch: i32,
        pub process_id: StrBytes,
        pub user_endpoint: Option<StreamsEndpoint>,
        pub client_tags: Vec<StreamsKeyValue>,
        pub task_offsets: Vec<StreamsTaskOffset>,
        pub task_end_offsets: Vec<StreamsTaskOffset>,
        pub assignment: StreamsAssignment,
        pub target_assignment: StreamsAssignment,
        pub is_classic: bool,
    }

    pub struct StreamsAssignment {
        pub active_tasks: Vec<StreamsTaskIds>,
        pub standby_tasks: Vec<StreamsTaskIds>,
        pub warmup_tasks: Vec<StreamsTaskIds>,
    }

    /// A human-readable description of every node of a topology.
    pub struct StreamsTopologyDescription {
        pub subtopologies: Vec<StreamsSubtopologyDescription>,
        pub global_stores: Vec<StreamsGlobalStore>,
    }

    pub struct StreamsSubtopologyDescription {
        pub subtopology_id: StrBytes,
        pub nodes: Vec<StreamsNode>,
    }

    pub struct StreamsNode {
        pub name: StrBytes,
        /// 1 = source, 2 = processor, 3 = sink.
        pub node_type: i8,
        pub source_topics: Vec<StrBytes>,
        pub sink_topic: Option<StrBytes>,
        pub stores: Vec<StrBytes>,
        pub successors: Vec<StrBytes>,
    }

    pub struct StreamsGlobalStore {
        pub source: StreamsNode,
        pub processor: StreamsNode,
    }

    pub struct StreamsGroupTopologyDescriptionUpdateRequest {
        pub group_id: StrBytes,
        pub member_id: StrBytes,
        pub topology_epoch: i32,
        pub topology_description: StreamsTopologyDescription,
    }

    pub struct StreamsGroupTopologyDescriptionUpdateResponse {
        pub throttle_time_ms: i32,
        pub error_code: i16,
        pub error_message: Option<StrBytes>,
    }
}
