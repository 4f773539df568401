//! The state and default request handlers of the mock brokers: one topic `t`, and one group with one member.
//!
//! The handlers cover every request that the tests send, and inject no errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchIter, Compression, NewRecord};

use super::mock::{ReceivedRequest, Reply};

/// The API versions of roughly Kafka 2.8.
const VERSIONS: &[(ApiKey, i16)] = &[
    (ApiKey::Produce, 9),
    (ApiKey::Fetch, 12),
    (ApiKey::ListOffsets, 7),
    (ApiKey::Metadata, 9),
    (ApiKey::OffsetCommit, 8),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::JoinGroup, 7),
    (ApiKey::Heartbeat, 4),
    (ApiKey::LeaveGroup, 4),
    (ApiKey::SyncGroup, 5),
    (ApiKey::DescribeGroups, 5),
    (ApiKey::ListGroups, 4),
    (ApiKey::ApiVersions, 3),
    (ApiKey::CreateTopics, 7),
    (ApiKey::InitProducerId, 4),
    (ApiKey::OffsetForLeaderEpoch, 4),
    (ApiKey::AddPartitionsToTxn, 3),
    (ApiKey::EndTxn, 3),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::DeleteGroups, 2),
    (ApiKey::IncrementalAlterConfigs, 1),
    (ApiKey::AlterPartitionReassignments, 0),
    (ApiKey::ListPartitionReassignments, 0),
    (ApiKey::AlterUserScramCredentials, 0),
];

/// A stored record: its leader epoch and its value.
pub(crate) type StoredRecord = (i32, Vec<u8>);

pub(crate) struct MockState {
    pub(crate) brokers: Vec<SocketAddr>,
    pub(crate) controller: i32,
    /// The broker that leads every partition and coordinates the group.
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
    /// The records of each partition.
    pub(crate) logs: Vec<Vec<StoredRecord>>,
    pub(crate) committed: BTreeMap<i32, i64>,
    /// Every request, with the broker that got it.
    pub(crate) requests: Vec<(i32, ApiKey)>,
    /// The APIs that the brokers list besides [`VERSIONS`], with their highest versions.
    pub(crate) more_apis: Vec<(ApiKey, i16)>,
    generation: i32,
}

impl Default for MockState {
    fn default() -> Self {
        Self {
            brokers: Vec::new(),
            controller: 1,
            leader: 1,
            epoch: 0,
            logs: vec![Vec::new()],
            committed: BTreeMap::new(),
            requests: Vec::new(),
            more_apis: Vec::new(),
            generation: 0,
        }
    }
}

impl MockState {
    pub(crate) fn record_request(&mut self, received: &ReceivedRequest) {
        self.requests.push((received.broker, ApiKey::try_from(received.key).unwrap()));
    }

    pub(crate) fn count(&self, api: ApiKey) -> usize {
        self.requests.iter().filter(|(_, received)| *received == api).count()
    }

    pub(crate) fn append(&mut self, partition: usize, value: &[u8]) {
        self.logs[partition].push((self.epoch, value.to_vec()));
    }

    fn end_offset(&self, partition: i32) -> i64 {
        i64::try_from(self.logs[usize::try_from(partition).unwrap()].len()).unwrap()
    }

    /// One batch per record from `offset` on, up to `max_bytes` bytes but at least one batch.
    fn batches(&self, partition: i32, offset: i64, max_bytes: i32) -> Bytes {
        let log = &self.logs[usize::try_from(partition).unwrap()];
        let mut found = Vec::new();
        let from = usize::try_from(offset).unwrap();
        for ((epoch, value), offset) in log.iter().zip(0..).skip(from) {
            let builder = BatchBuilder::new(Compression::NONE);
            let mut builder =
                builder.with_base_offset(Offset(offset)).with_leader_epoch(LeaderEpoch(*epoch));
            let record = NewRecord { value: Some(value), ..NewRecord::at(Timestamp(1)) };
            builder.push(record).unwrap();
            let batch = builder.build().unwrap();
            if !found.is_empty() && found.len() + batch.len() > usize::try_from(max_bytes).unwrap()
            {
                break;
            }
            found.extend_from_slice(&batch);
        }
        found.into()
    }
}

pub(crate) fn string(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic() -> TopicName {
    TopicName(string("t"))
}

/// How long a fetch waits for records; `None` if records are available or the request is not a fetch.
pub(crate) fn fetch_wait(state: &MockState, received: &ReceivedRequest) -> Option<Duration> {
    if !received.is::<FetchRequest>() {
        return None;
    }
    let request: FetchRequest = received.decode();
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let has_records =
        partitions.any(|wanted| state.end_offset(wanted.partition) > wanted.fetch_offset);
    let max_wait = u64::try_from(request.max_wait_ms).unwrap();
    (!has_records).then(|| Duration::from_millis(max_wait))
}

pub(crate) fn reply(state: &mut MockState, received: &ReceivedRequest) -> Reply {
    match ApiKey::try_from(received.key).unwrap() {
        ApiKey::ApiVersions => api_versions(state, received),
        ApiKey::Metadata => received.respond::<MetadataRequest>(&metadata(state)),
        ApiKey::FindCoordinator => {
            let response = FindCoordinatorResponse::default().with_node_id(state.leader.into());
            received.respond::<FindCoordinatorRequest>(&response)
        }
        ApiKey::InitProducerId => {
            let response = InitProducerIdResponse::default().with_producer_id(7.into());
            received.respond::<InitProducerIdRequest>(&response)
        }
        ApiKey::DescribeConfigs => {
            received.respond::<DescribeConfigsRequest>(&DescribeConfigsResponse::default())
        }
        ApiKey::AlterPartitionReassignments => {
            let response = AlterPartitionReassignmentsResponse::default();
            received.respond::<AlterPartitionReassignmentsRequest>(&response)
        }
        ApiKey::ListPartitionReassignments => {
            let response = ListPartitionReassignmentsResponse::default();
            received.respond::<ListPartitionReassignmentsRequest>(&response)
        }
        ApiKey::ListOffsets => list_offsets(state, received),
        ApiKey::Fetch => fetch(state, received),
        ApiKey::Produce => produce(state, received),
        ApiKey::JoinGroup => join(state, received),
        ApiKey::SyncGroup => {
            let request: SyncGroupRequest = received.decode();
            let assignment = request.assignments[0].assignment.clone();
            let response = SyncGroupResponse::default().with_assignment(assignment);
            received.respond::<SyncGroupRequest>(&response)
        }
        ApiKey::Heartbeat => received.respond::<HeartbeatRequest>(&HeartbeatResponse::default()),
        ApiKey::LeaveGroup => received.respond::<LeaveGroupRequest>(&LeaveGroupResponse::default()),
        ApiKey::OffsetCommit => commit(state, received),
        ApiKey::OffsetFetch => committed(state, received),
        ApiKey::OffsetForLeaderEpoch => offset_for_leader_epoch(state, received),
        ApiKey::DescribeGroups => {
            let group = DescribedGroup::default()
                .with_group_id(string("g").into())
                .with_group_state(string("Empty"));
            let response = DescribeGroupsResponse::default().with_groups(vec![group]);
            received.respond::<DescribeGroupsRequest>(&response)
        }
        other => panic!("no default handler for {other:?}"),
    }
}

/// Rejects a newer version as KIP-511 specifies: with a version 0 response that lists only this API.
fn api_versions(state: &MockState, received: &ReceivedRequest) -> Reply {
    let api = |(key, max): &(ApiKey, i16)| {
        ApiVersion::default().with_api_key(*key as i16).with_max_version(*max)
    };
    if received.version > 3 {
        let response = ApiVersionsResponse::default()
            .with_error_code(35)
            .with_api_keys(vec![api(&(ApiKey::ApiVersions, 3))]);
        return received.respond_with_version::<ApiVersionsRequest>(0, &response);
    }
    let apis = VERSIONS.iter().chain(&state.more_apis).map(api).collect();
    let response = ApiVersionsResponse::default().with_api_keys(apis);
    received.respond::<ApiVersionsRequest>(&response)
}

pub(crate) fn metadata(state: &MockState) -> MetadataResponse {
    let brokers = state.brokers.iter().zip(1..).map(|(address, id): (_, i32)| {
        MetadataResponseBroker::default()
            .with_node_id(id.into())
            .with_host(string(&address.ip().to_string()))
            .with_port(address.port().into())
    });
    let partitions = (0..).zip(&state.logs).map(|(index, _)| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(state.leader.into())
            .with_leader_epoch(state.epoch)
            .with_replica_nodes(vec![state.leader.into()])
            .with_isr_nodes(vec![state.leader.into()])
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic()))
        .with_partitions(partitions.collect());
    MetadataResponse::default()
        .with_controller_id(state.controller.into())
        .with_brokers(brokers.collect())
        .with_topics(vec![topic])
}

fn list_offsets(state: &MockState, received: &ReceivedRequest) -> Reply {
    let request: ListOffsetsRequest = received.decode();
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions).map(|wanted| {
        let offset =
            if wanted.timestamp == -1 { state.end_offset(wanted.partition_index) } else { 0 };
        ListOffsetsPartitionResponse::default()
            .with_partition_index(wanted.partition_index)
            .with_offset(offset)
    });
    let topic = ListOffsetsTopicResponse::default().with_name(topic());
    let topic = topic.with_partitions(partitions.collect());
    received.respond::<ListOffsetsRequest>(&ListOffsetsResponse::default().with_topics(vec![topic]))
}

/// A Fetch response with the error `code` for every partition. With code 0 it has the available records.
pub(crate) fn fetch_response(
    state: &MockState,
    received: &ReceivedRequest,
    code: i16,
) -> FetchResponse {
    let request: FetchRequest = received.decode();
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions).map(|wanted| {
        let (index, max_bytes) = (wanted.partition, wanted.partition_max_bytes);
        let records = match code {
            0 => state.batches(index, wanted.fetch_offset, max_bytes),
            _ => Bytes::new(),
        };
        PartitionData::default()
            .with_partition_index(index)
            .with_error_code(code)
            .with_high_watermark(state.end_offset(index))
            .with_records(Some(records))
    });
    let topic =
        FetchableTopicResponse::default().with_topic(topic()).with_partitions(partitions.collect());
    FetchResponse::default().with_responses(vec![topic])
}

fn fetch(state: &MockState, received: &ReceivedRequest) -> Reply {
    received.respond::<FetchRequest>(&fetch_response(state, received, 0))
}

fn offset_for_leader_epoch(state: &MockState, received: &ReceivedRequest) -> Reply {
    let request: OffsetForLeaderEpochRequest = received.decode();
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions).map(|wanted| {
        let log = &state.logs[usize::try_from(wanted.partition).unwrap()];
        let end = log.iter().filter(|(epoch, _)| *epoch <= wanted.leader_epoch).count();
        EpochEndOffset::default()
            .with_partition(wanted.partition)
            .with_leader_epoch(wanted.leader_epoch)
            .with_end_offset(i64::try_from(end).unwrap())
    });
    let topic = OffsetForLeaderTopicResult::default().with_topic(topic());
    let topic = topic.with_partitions(partitions.collect());
    let response = OffsetForLeaderEpochResponse::default().with_topics(vec![topic]);
    received.respond::<OffsetForLeaderEpochRequest>(&response)
}

fn produce(state: &mut MockState, received: &ReceivedRequest) -> Reply {
    let request: ProduceRequest = received.decode();
    let data = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut partitions = Vec::new();
    for data in data {
        let response = PartitionProduceResponse::default()
            .with_index(data.index)
            .with_base_offset(state.end_offset(data.index));
        partitions.push(response);
        for batch in BatchIter::new(data.records.as_ref().unwrap()) {
            for record in &batch.unwrap().records(1 << 30).unwrap() {
                let value = record.unwrap().value.unwrap_or_default();
                state.append(usize::try_from(data.index).unwrap(), value);
            }
        }
    }
    let topic = TopicProduceResponse::default().with_name(topic());
    let topic = topic.with_partition_responses(partitions);
    received.respond::<ProduceRequest>(&ProduceResponse::default().with_responses(vec![topic]))
}

fn join(state: &mut MockState, received: &ReceivedRequest) -> Reply {
    let request: JoinGroupRequest = received.decode();
    let response = JoinGroupResponse::default().with_member_id(string("m"));
    if request.member_id.is_empty() {
        return received.respond::<JoinGroupRequest>(&response.with_error_code(79));
    }
    state.generation += 1;
    let member = JoinGroupResponseMember::default()
        .with_member_id(string("m"))
        .with_metadata(request.protocols[0].metadata.clone());
    let response = response
        .with_generation_id(state.generation)
        .with_protocol_name(Some(string("range")))
        .with_leader(string("m"))
        .with_members(vec![member]);
    received.respond::<JoinGroupRequest>(&response)
}

fn commit(state: &mut MockState, received: &ReceivedRequest) -> Reply {
    let request: OffsetCommitRequest = received.decode();
    let mut partitions = Vec::new();
    for partition in request.topics.iter().flat_map(|topic| &topic.partitions) {
        state.committed.insert(partition.partition_index, partition.committed_offset);
        let response = OffsetCommitResponsePartition::default();
        partitions.push(response.with_partition_index(partition.partition_index));
    }
    let topic = OffsetCommitResponseTopic::default().with_name(topic()).with_partitions(partitions);
    received
        .respond::<OffsetCommitRequest>(&OffsetCommitResponse::default().with_topics(vec![topic]))
}

fn committed(state: &MockState, received: &ReceivedRequest) -> Reply {
    let partitions = state.committed.iter().map(|(index, offset)| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(*index)
            .with_committed_offset(*offset)
            .with_metadata(Some(string("")))
    });
    let topic = OffsetFetchResponseTopic::default().with_name(topic());
    let topic = topic.with_partitions(partitions.collect());
    received.respond::<OffsetFetchRequest>(&OffsetFetchResponse::default().with_topics(vec![topic]))
}
