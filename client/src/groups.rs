//! Admin requests for groups: list, describe and delete groups, and fetch, commit and delete their offsets.
//!
//! Groups of all protocols are described by one type. Joining a group is in `member`. Invariant: a request
//! about a group goes to its coordinator, and is retried while the coordinator moves.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest,
    DescribeGroupsRequest, GroupId, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::BlocksRebalance;

use crate::coordinators::query_all;
use crate::error::ClientError;
pub use crate::group_view::{GroupMemberView, GroupView, PartitionCodes, TaskView};
use crate::group_view::{is_described, sorted_members};
use crate::offsets::Partition;
use crate::rebalance::{classic_blockers, consumer_blockers};
use crate::{
    Client, ConnectionKind, CoordinatorKey, coordinator_error, share_groups, streams_groups, text,
};

#[derive(Clone, Debug)]
pub struct ListedGroup {
    pub id: String,
    pub protocol_type: String,
    pub state: String,
    pub kind: String,
    pub coordinator: i32,
}

/// Offset and metadata of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    /// The leader epoch of the record before this offset, or -1 if unknown.
    pub epoch: i32,
    pub metadata: String,
}

impl Committed {
    /// An offset without a leader epoch or metadata.
    #[must_use]
    pub const fn at(offset: i64) -> Self {
        Self { offset, epoch: -1, metadata: String::new() }
    }
}

/// How to fetch offsets while a transactional offset commit is pending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PendingOffsets {
    /// Return the offsets from before the transaction. For inspecting a group.
    Ignore,
    /// Wait for the transaction to end. For a consumer that resumes from the offsets.
    Await,
}

/// Lists the groups of all brokers, sorted by name.
pub async fn list(client: &Client) -> Result<Vec<ListedGroup>, ClientError> {
    let mut groups = Vec::new();
    let send = async |broker| list_at(client, broker).await;
    for (coordinator, response) in query_all(client, "__consumer_offsets", send).await? {
        groups.extend(response.groups.into_iter().map(|group| ListedGroup {
            id: group.group_id.0.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
            kind: group.group_type.to_string().to_lowercase(),
            coordinator,
        }));
    }
    groups.sort_by(|left, right| left.id.cmp(&right.id));
    groups.dedup_by(|left, right| left.id == right.id);
    Ok(groups)
}

/// Lists the groups of one broker, retrying while the broker loads them.
async fn list_at(client: &Client, broker: i32) -> Result<ListGroupsResponse, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let response =
            client.send_to::<ListGroupsRequest>(broker, |_| ListGroupsRequest::default()).await?;
        let code = ErrorCode::from_code(response.error_code);
        if code.is_none() {
            return Ok(response);
        }
        if !code.retriable() || !deadline.pause().await {
            return Err(ClientError::rejected(format!("groups of broker {broker}"), code));
        }
    }
}

/// Describes a group of any protocol. Fails with GROUP_ID_NOT_FOUND if the group does not exist.
pub async fn describe(client: &Client, group: &str) -> Result<GroupView, ClientError> {
    let key = CoordinatorKey::Group(group);
    client.with_coordinator(key, async |node| describe_at(client, group, node).await).await
}

async fn describe_at(
    client: &Client,
    group: &str,
    coordinator: i32,
) -> Result<GroupView, ClientError> {
    // Fall back to DescribeGroups for classic groups, and for brokers without the newer protocols.
    let if_supported = |described| match described {
        Err(ClientError::Unsupported { .. }) => Ok(None),
        described => described,
    };
    if let Some(view) = if_supported(describe_consumer(client, group, coordinator).await)? {
        return Ok(view);
    }
    if let Some(view) = if_supported(streams_groups::describe(client, group, coordinator).await)? {
        return Ok(view);
    }
    if let Some(view) = share_groups::describe_at(client, group, coordinator).await? {
        return Ok(view);
    }
    let response = client
        .send_to::<DescribeGroupsRequest>(coordinator, |version| {
            let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
            if version < BlocksRebalance::FIRST_VERSION {
                return request;
            }
            request.with_unknown_tagged_field(BlocksRebalance::TAG, Bytes::new())
        })
        .await?;
    let Some(found) = response.groups.into_iter().next() else {
        return Err(ClientError::rejected(group, ErrorCode::GroupIdNotFound));
    };
    let code = ErrorCode::from_code(found.error_code);
    if let Some(error) = coordinator_error(CoordinatorKey::Group(group), code) {
        return Err(error);
    }
    // Before version 6 a group that does not exist is described as dead.
    if code == ErrorCode::GroupIdNotFound || (code.is_none() && &*found.group_state == "Dead") {
        return Err(ClientError::rejected(
            format!("group {group} does not exist"),
            ErrorCode::GroupIdNotFound,
        ));
    }
    if !code.is_none() {
        return Err(ClientError::rejected(format!("group {group}"), code));
    }
    let blockers = classic_blockers(&found);
    let members = found.members.into_iter().map(|member| GroupMemberView {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        protocol: Some("classic"),
        partitions: assigned_partitions(member.member_assignment),
        tasks: Vec::new(),
    });
    Ok(GroupView {
        id: group.to_owned(),
        kind: "classic".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        coordinator,
        members: sorted_members(members.collect()),
        blockers,
    })
}

async fn describe_consumer(
    client: &Client,
    group: &str,
    coordinator: i32,
) -> Result<Option<GroupView>, ClientError> {
    let response = client
        .send_to::<ConsumerGroupDescribeRequest>(coordinator, |_| {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group))])
        })
        .await?;
    let Some(found) = response.groups.into_iter().next() else { return Ok(None) };
    if !is_described(group, found.error_code, found.error_message.as_ref())? {
        return Ok(None);
    }
    let blockers = Some(consumer_blockers(&found));
    let members = found.members.into_iter().map(|member| GroupMemberView {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        protocol: member_protocol(member.member_type),
        partitions: member
            .assignment
            .topic_partitions
            .into_iter()
            .flat_map(|topic| {
                let name = topic.topic_name.0.to_string();
                topic.partitions.into_iter().map(move |index| (name.clone(), index))
            })
            .collect(),
        tasks: Vec::new(),
    });
    Ok(Some(GroupView {
        id: group.to_owned(),
        kind: "consumer".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        coordinator,
        members: sorted_members(members.collect()),
        blockers,
    }))
}

/// The protocol for a `member_type` of `ConsumerGroupDescribe`, which is -1 before version 1.
const fn member_protocol(member_type: i8) -> Option<&'static str> {
    match member_type {
        0 => Some("classic"),
        1 => Some("consumer"),
        _ => None,
    }
}

/// Decodes the partitions of a classic consumer's assignment. Returns none for another protocol type.
pub fn assigned_partitions(mut assignment: Bytes) -> Vec<Partition> {
    if assignment.len() < 2 {
        return Vec::new();
    }
    let version = assignment.get_i16().clamp(0, 3);
    let Ok(decoded) = ConsumerProtocolAssignment::decode(&mut assignment, version) else {
        return Vec::new();
    };
    let mut partitions: Vec<Partition> = decoded
        .assigned_partitions
        .into_iter()
        .flat_map(|topic| {
            let name = topic.topic.0.to_string();
            topic.partitions.into_iter().map(move |index| (name.clone(), index))
        })
        .collect();
    partitions.sort();
    partitions
}

/// Every committed offset of a group.
pub async fn committed(
    client: &Client,
    group: &str,
    pending: PendingOffsets,
) -> Result<BTreeMap<Partition, Committed>, ClientError> {
    let key = CoordinatorKey::Group(group);
    client
        .with_coordinator(key, async |node| committed_at(client, group, node, pending).await)
        .await
}

async fn committed_at(
    client: &Client,
    group: &str,
    coordinator: i32,
    pending: PendingOffsets,
) -> Result<BTreeMap<Partition, Committed>, ClientError> {
    let response = client
        .send_to::<OffsetFetchRequest>(coordinator, |version| {
            let request = OffsetFetchRequest::default()
                .with_require_stable(version >= 7 && pending == PendingOffsets::Await);
            if version >= 8 {
                let asked = OffsetFetchRequestGroup::default()
                    .with_group_id(GroupId(text(group)))
                    .with_topics(None);
                request.with_groups(vec![asked])
            } else {
                request.with_group_id(GroupId(text(group))).with_topics(None)
            }
        })
        .await?;
    let mut offsets = BTreeMap::new();
    let mut codes = vec![response.error_code];
    let mut keep =
        |topic: &str, index: i32, offset: i64, epoch: i32, raw_metadata: Option<StrBytes>| {
            if offset >= 0 {
                let metadata = raw_metadata.map(|text| text.to_string()).unwrap_or_default();
                offsets.insert((topic.to_owned(), index), Committed { offset, epoch, metadata });
            }
        };
    for topic in response.topics {
        for found in topic.partitions {
            let (offset, epoch) = (found.committed_offset, found.committed_leader_epoch);
            keep(&topic.name.0, found.partition_index, offset, epoch, found.metadata);
            codes.push(found.error_code);
        }
    }
    for entry in response.groups {
        codes.push(entry.error_code);
        for topic in entry.topics {
            for found in topic.partitions {
                let (offset, epoch) = (found.committed_offset, found.committed_leader_epoch);
                keep(&topic.name.0, found.partition_index, offset, epoch, found.metadata);
                codes.push(found.error_code);
            }
        }
    }
    match codes.into_iter().map(ErrorCode::from_code).find(|code| !code.is_none()) {
        // The error is retriable if the coordinator is moving or a transactional commit is pending.
        Some(code) => Err(ClientError::rejected(format!("offsets of group {group}"), code)),
        None => Ok(offsets),
    }
}

/// The sender of an offset commit: a group member, or an administrator if the group is empty.
#[derive(Clone, Debug)]
pub struct Committer {
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance: Option<String>,
    pub generation: i32,
}

impl Committer {
    pub fn administrator() -> Self {
        Self { member_id: String::new(), instance: None, generation: -1 }
    }
}

/// Commits offsets, and returns each partition's error code.
pub async fn commit(
    client: &Client,
    group: &str,
    committer: &Committer,
    offsets: &BTreeMap<Partition, Committed>,
) -> Result<PartitionCodes, ClientError> {
    let key = CoordinatorKey::Group(group);
    client
        .with_coordinator(key, async |node| {
            commit_at(client, (group, node), committer, offsets).await
        })
        .await
}

async fn commit_at(
    client: &Client,
    (group, coordinator): (&str, i32),
    committer: &Committer,
    offsets: &BTreeMap<Partition, Committed>,
) -> Result<PartitionCodes, ClientError> {
    let response = client
        .send_on::<OffsetCommitRequest>(
            ConnectionKind::Group,
            coordinator,
            |version| {
                let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
                for ((topic, index), committed) in offsets {
                    topics.entry(topic).or_default().push(
                        OffsetCommitRequestPartition::default()
                            .with_partition_index(*index)
                            .with_committed_offset(committed.offset)
                            .with_committed_leader_epoch(committed.epoch)
                            .with_committed_metadata(Some(text(&committed.metadata))),
                    );
                }
                let topics = topics.into_iter().map(|(name, partitions)| {
                    OffsetCommitRequestTopic::default()
                        .with_name(TopicName(text(name)))
                        .with_partitions(partitions)
                });
                let mut request = OffsetCommitRequest::default()
                    .with_group_id(GroupId(text(group)))
                    .with_generation_id_or_member_epoch(committer.generation)
                    .with_member_id(text(&committer.member_id))
                    .with_topics(topics.collect());
                if version >= 7 {
                    request.group_instance_id = committer.instance.as_deref().map(text);
                }
                request
            },
            client.options().request_timeout,
        )
        .await?;
    let mut codes = PartitionCodes::new();
    for topic in response.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            if let Some(error) = coordinator_error(CoordinatorKey::Group(group), code) {
                return Err(error);
            }
            codes.insert((topic.name.0.to_string(), found.partition_index), code);
        }
    }
    Ok(codes)
}

/// Deletes a group with its offsets.
pub async fn delete(client: &Client, group: &str) -> Result<ErrorCode, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| {
        let build =
            |_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
        let response = client.send_to::<DeleteGroupsRequest>(node, build).await?;
        let code = response.results.first().map_or(-1, |result| result.error_code);
        let code = ErrorCode::from_code(code);
        coordinator_error(key, code).map_or(Ok(code), Err)
    };
    client.with_coordinator(key, send).await
}

/// Deletes a group's offsets of the given partitions.
pub async fn delete_offsets(
    client: &Client,
    group: &str,
    partitions: &[Partition],
) -> Result<PartitionCodes, ClientError> {
    let key = CoordinatorKey::Group(group);
    client
        .with_coordinator(key, async |node| {
            delete_offsets_at(client, group, node, partitions).await
        })
        .await
}

async fn delete_offsets_at(
    client: &Client,
    group: &str,
    coordinator: i32,
    partitions: &[Partition],
) -> Result<PartitionCodes, ClientError> {
    let response = client
        .send_to::<OffsetDeleteRequest>(coordinator, |_| {
            let mut topics: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
            for (topic, index) in partitions {
                topics
                    .entry(topic)
                    .or_default()
                    .push(OffsetDeleteRequestPartition::default().with_partition_index(*index));
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                OffsetDeleteRequestTopic::default()
                    .with_name(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            OffsetDeleteRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(topics.collect())
        })
        .await?;
    let code = ErrorCode::from_code(response.error_code);
    if !code.is_none() {
        return Err(ClientError::rejected(format!("group {group}"), code));
    }
    let mut codes = PartitionCodes::new();
    for topic in response.topics {
        for found in topic.partitions {
            let partition = (topic.name.0.to_string(), found.partition_index);
            codes.insert(partition, ErrorCode::from_code(found.error_code));
        }
    }
    Ok(codes)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::consumer_group_describe_response::Member;

    use super::member_protocol;

    #[test]
    fn a_member_has_a_protocol_only_if_the_broker_reports_its_type() {
        let types = [Member::default().member_type, 0, 1];
        assert_eq!(types.map(member_protocol), [None, Some("classic"), Some("consumer")]);
    }
}
