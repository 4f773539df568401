//! Admin requests for groups: list, describe and delete groups, and fetch, commit and delete their offsets.
//!
//! Groups of all protocols are described by one type. Joining a group is in `member`. Invariant: a request
//! about a group goes to its coordinator, and is retried while the coordinator moves.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    consumer_group_describe_response, describe_groups_response,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::BlocksRebalance;

use crate::consumer_protocol::{decode_assignment, decode_subscription};
use crate::coordinators::{batches, query_all};
use crate::error::ClientError;
use crate::group_view::{Description, is_described};
pub use crate::group_view::{GroupMemberView, GroupView, PartitionCodes, TaskView};
use crate::leaders::Responses;
use crate::metadata::{by_topic, partitions_of};
use crate::offsets::Partition;
use crate::rebalance::{classic_blockers, consumer_blockers};
use crate::transport::{Route, Transport};
use crate::{Client, CoordinatorKey, coordinator_error, share_groups, streams_groups, text};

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
    let send = async |broker| list_at(client, broker).await;
    let mut groups = query_all(client, "__consumer_offsets", send).await?;
    groups.sort_by(|left, right| left.id.cmp(&right.id));
    groups.dedup_by(|left, right| left.id == right.id);
    Ok(groups)
}

pub async fn list_at<T: Transport>(client: &T, broker: i32) -> Result<Vec<ListedGroup>, T::Error> {
    let response = client.send(Route::Broker(broker), |_| ListGroupsRequest::default()).await?;
    ClientError::check(format!("groups of broker {broker}"), response.error_code, None)?;
    let groups = response.groups.into_iter().map(|group| ListedGroup {
        id: group.group_id.to_string(),
        protocol_type: group.protocol_type.to_string(),
        state: group.group_state.to_string(),
        kind: group.group_type.to_lowercase(),
        coordinator: broker,
    });
    Ok(groups.collect())
}

/// Describes a group of any protocol. Fails with GROUP_ID_NOT_FOUND if the group does not exist.
pub async fn describe(client: &Client, group: &str) -> Result<GroupView, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| {
        for kind in ["consumer", "streams", share_groups::SHARE, "classic"] {
            match describe_at(client, group, kind, node).await {
                Ok(Some(view)) => return Ok(view),
                Ok(None) => {}
                // A broker may lack the newer protocols.
                Err(ClientError::Unsupported { .. }) if kind != "classic" => {}
                Err(error) => return Err(error),
            }
        }
        Err(ClientError::rejected(
            format!("group {group} does not exist"),
            ErrorCode::GroupIdNotFound,
        ))
    };
    Ok(sorted(client.with_coordinator(key, send).await?))
}

fn sorted(mut view: GroupView) -> GroupView {
    view.members.sort_by(|left, right| left.member_id.cmp(&right.member_id));
    if view.kind == "classic" {
        view.members.iter_mut().for_each(|member| member.partitions.sort());
    }
    view
}

/// Describes listed groups with a few requests per coordinator. A group that this fails for is left out, and
/// [`describe`] tells why.
pub async fn describe_listed(client: &Client, listed: &[ListedGroup]) -> Vec<GroupView> {
    let mut views = Vec::new();
    let ids = listed.iter().map(|group| ((group.coordinator, &*group.kind), &*group.id));
    for ((coordinator, kind), ids) in batches(ids) {
        let found = describe_each_at(client, &ids, kind, coordinator).await.unwrap_or_default();
        views.extend(found.into_iter().flatten().flatten().map(sorted));
    }
    views
}

/// Returns `None` if there is no such group of this kind, or the kind is unknown.
pub async fn describe_at<T: Transport>(
    client: &T,
    group: &str,
    kind: &str,
    coordinator: i32,
) -> Result<Option<GroupView>, T::Error> {
    let found = describe_each_at(client, &[group], kind, coordinator).await?.pop();
    Ok(found.unwrap_or(Ok(None))?)
}

/// Describes groups of one kind with one request.
pub async fn describe_each_at<T: Transport>(
    client: &T,
    groups: &[&str],
    kind: &str,
    coordinator: i32,
) -> Result<Vec<Description>, T::Error> {
    let ids = || groups.iter().map(|group| GroupId(text(group))).collect();
    match kind {
        "consumer" => {
            let build = |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids());
            let found = client.send(Route::Broker(coordinator), build).await?.groups;
            Ok(found.into_iter().map(|found| consumer_view(found, coordinator)).collect())
        }
        "streams" => streams_groups::describe(client, groups, coordinator).await,
        share_groups::SHARE => share_groups::describe_at(client, groups, coordinator).await,
        "classic" | "" => {
            let build = |version| {
                let request = DescribeGroupsRequest::default().with_groups(ids());
                if version < BlocksRebalance::FIRST_VERSION {
                    return request;
                }
                request.with_unknown_tagged_field(BlocksRebalance::TAG, Bytes::new())
            };
            let found = client.send(Route::Broker(coordinator), build).await?.groups;
            Ok(found.into_iter().map(|found| classic_view(found, coordinator)).collect())
        }
        _ => Ok(Vec::new()),
    }
}

fn classic_view(found: describe_groups_response::DescribedGroup, coordinator: i32) -> Description {
    let group = &*found.group_id.to_string();
    let code = ErrorCode::from_code(found.error_code);
    if let Some(error) = coordinator_error(CoordinatorKey::Group(group), code) {
        return Err(error);
    }
    // Before version 6 a group that does not exist is described as dead.
    if code == ErrorCode::GroupIdNotFound || (code.is_none() && &*found.group_state == "Dead") {
        return Ok(None);
    }
    ClientError::check(format!("group {group}"), found.error_code, None)?;
    // Other members, such as Kafka Connect's workers, have their own formats.
    let of_consumer =
        |bytes| if &*found.protocol_type == "consumer" { bytes } else { Bytes::new() };
    let blockers = classic_blockers(&found);
    let members = found.members.into_iter().map(|member| GroupMemberView {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        protocol: Some("classic"),
        partitions: decode_assignment(of_consumer(member.member_assignment)).unwrap_or_default(),
        subscription: decode_subscription(of_consumer(member.member_metadata)).unwrap_or_default(),
        ..GroupMemberView::default()
    });
    Ok(Some(GroupView {
        id: group.to_owned(),
        kind: "classic".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        coordinator,
        members: members.collect(),
        blockers,
    }))
}

fn consumer_view(
    found: consumer_group_describe_response::DescribedGroup,
    coordinator: i32,
) -> Description {
    let group = &*found.group_id.to_string();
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
            .flat_map(|topic| partitions_of(topic.topic_name, topic.partitions))
            .collect(),
        subscription: member.subscribed_topic_names.iter().map(|name| name.to_string()).collect(),
        pattern: member
            .subscribed_topic_regex
            .filter(|regex| !regex.is_empty())
            .map(|regex| regex.to_string()),
        tasks: Vec::new(),
    });
    Ok(Some(GroupView {
        id: group.to_owned(),
        kind: "consumer".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        coordinator,
        members: members.collect(),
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
pub fn assigned_partitions(assignment: Bytes) -> Vec<Partition> {
    let mut partitions = decode_assignment(assignment).unwrap_or_default();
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
    let send = async |node| {
        let found = committed_at(client, &[group], node, pending).await?.pop();
        // The error is retriable if the coordinator is moving or a transactional commit is pending.
        found
            .map_or(Err(ErrorCode::UnknownServerError), |(_, offsets)| offsets)
            .map_err(|code| ClientError::rejected(format!("offsets of group {group}"), code))
    };
    client.with_coordinator(key, send).await
}

/// The committed offsets of described groups, without waiting for transactions, from a few requests per
/// coordinator. A group that this fails for is left out, and [`committed`] tells why.
pub async fn committed_of_all(
    client: &Client,
    views: &[GroupView],
) -> BTreeMap<String, BTreeMap<Partition, Committed>> {
    let mut all = BTreeMap::new();
    let consumers = views.iter().filter(|view| view.kind != share_groups::SHARE);
    for (coordinator, ids) in batches(consumers.map(|view| (view.coordinator, &*view.id))) {
        let found = committed_at(client, &ids, coordinator, PendingOffsets::Ignore).await;
        all.extend(
            found.into_iter().flatten().filter_map(|(id, offsets)| Some((id, offsets.ok()?))),
        );
    }
    all
}

/// A group's name, and all of its committed offsets or the first error.
pub type GroupOffsets = (String, Result<BTreeMap<Partition, Committed>, ErrorCode>);

/// Reads one group's offsets. Version 8 of OffsetFetch has the same fields as earlier ones, in other types.
macro_rules! group_offsets {
    ($group:expr) => {{
        let mut offsets = Responses::new();
        for topic in $group.topics {
            for found in topic.partitions {
                let (offset, epoch) = (found.committed_offset, found.committed_leader_epoch);
                let metadata = found.metadata.unwrap_or_default().to_string();
                let result = match ErrorCode::from_code(found.error_code) {
                    ErrorCode::None if offset < 0 => continue,
                    ErrorCode::None => Ok(Committed { offset, epoch, metadata }),
                    code => Err(code),
                };
                offsets.insert((topic.name.to_string(), found.partition_index), result);
            }
        }
        let code = ErrorCode::from_code($group.error_code);
        if code.is_none() { Ok(offsets) } else { Err(code) }
    }};
}

/// A broker without version 8 of OffsetFetch reports only the first group.
pub async fn committed_at<T: Transport>(
    client: &T,
    groups: &[&str],
    coordinator: i32,
    pending: PendingOffsets,
) -> Result<Vec<GroupOffsets>, T::Error> {
    let groups = committed_by_partition_at(client, groups, coordinator, pending).await?;
    let all = |offsets: Responses<Committed>| {
        offsets.into_iter().map(|(partition, result)| Ok((partition, result?))).collect()
    };
    Ok(groups.into_iter().map(|(group, offsets)| (group, offsets.and_then(all))).collect())
}

/// Like [`committed_at`], but one partition's error does not hide the other offsets.
pub async fn committed_by_partition_at<T: Transport>(
    client: &T,
    groups: &[&str],
    coordinator: i32,
    pending: PendingOffsets,
) -> Result<Vec<(String, Result<Responses<Committed>, ErrorCode>)>, T::Error> {
    let Some(&first) = groups.first() else { return Ok(Vec::new()) };
    let build = |version| {
        let request = OffsetFetchRequest::default()
            .with_require_stable(version >= 7 && pending == PendingOffsets::Await);
        if version < 8 {
            return request.with_group_id(GroupId(text(first))).with_topics(None);
        }
        let entry = || OffsetFetchRequestGroup::default().with_topics(None);
        let entries = groups.iter().map(|id| entry().with_group_id(GroupId(text(id))));
        request.with_groups(entries.collect())
    };
    let response = client.send(Route::Broker(coordinator), build).await?;
    if response.groups.is_empty() {
        return Ok(vec![(first.to_owned(), group_offsets!(response))]);
    }
    let groups = response.groups.into_iter();
    Ok(groups.map(|group| (group.group_id.to_string(), group_offsets!(group))).collect())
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
    let send = |node| commit_at(client, group, node, committer, offsets);
    client.with_coordinator(key, send).await
}

pub async fn commit_at<T: Transport>(
    client: &T,
    group: &str,
    coordinator: i32,
    committer: &Committer,
    offsets: &BTreeMap<Partition, Committed>,
) -> Result<PartitionCodes, T::Error> {
    use OffsetCommitRequestTopic as Topic;
    let build = |version| {
        let entries = offsets.iter().map(|((topic, index), committed)| {
            let entry = OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(committed.offset)
                .with_committed_leader_epoch(committed.epoch);
            (topic, entry.with_committed_metadata(Some(text(&committed.metadata))))
        });
        OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_generation_id_or_member_epoch(committer.generation)
            .with_member_id(text(&committer.member_id))
            .with_group_instance_id(
                committer.instance.as_deref().filter(|_| version >= 7).map(text),
            )
            .with_topics(by_topic(entries, Topic::with_name, Topic::with_partitions))
    };
    let response = client.send(Route::GroupCoordinator(coordinator), build).await?;
    let mut codes = PartitionCodes::new();
    for topic in response.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            if let Some(error) = coordinator_error(CoordinatorKey::Group(group), code) {
                return Err(error.into());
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
        let code = delete_at(client, group, node).await?;
        coordinator_error(key, code).map_or(Ok(code), Err)
    };
    client.with_coordinator(key, send).await
}

pub async fn delete_at<T: Transport>(
    client: &T,
    group: &str,
    coordinator: i32,
) -> Result<ErrorCode, T::Error> {
    let build = |_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
    let response = client.send(Route::Broker(coordinator), build).await?;
    Ok(ErrorCode::from_code(response.results.first().map_or(-1, |result| result.error_code)))
}

/// Deletes a group's offsets of the given partitions.
pub async fn delete_offsets(
    client: &Client,
    group: &str,
    partitions: &[Partition],
) -> Result<PartitionCodes, ClientError> {
    let key = CoordinatorKey::Group(group);
    let build = |_| {
        use OffsetDeleteRequestTopic as Topic;
        let entry = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
        let entries = partitions.iter().map(|(topic, index)| (topic, entry(*index)));
        let topics = by_topic(entries, Topic::with_name, Topic::with_partitions);
        OffsetDeleteRequest::default().with_group_id(GroupId(text(group))).with_topics(topics)
    };
    let send = async |node| {
        let response = client.send_to(node, build).await?;
        ClientError::check(format!("group {group}"), response.error_code, None)?;
        Ok(response)
    };
    let response = client.with_coordinator(key, send).await?;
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
