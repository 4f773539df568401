//! Admin requests for share groups: describe the members, and describe, alter and delete the offsets.
//!
//! The results use the types of `group_view`. This module never joins a group. Invariant: a request about a
//! group goes to its coordinator, and is retried while the coordinator moves.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, GroupId, ShareGroupDescribeRequest, TopicName,
};
use ottla_protocol::error_code::ErrorCode;
pub use ottla_protocol::messages::ShareDeliveryStats;

use crate::coordinators::batches;
use crate::error::ClientError;
use crate::group_view::{Description, GroupMemberView, GroupView, PartitionCodes, is_described};
use crate::leaders::Responses;
use crate::metadata::{by_topic, partitions_of};
use crate::offsets::Partition;
use crate::rebalance::Blockers;
use crate::transport::{Route, Transport};
use crate::{Client, CoordinatorKey, coordinator_error, text};

/// The group type name of share groups.
pub const SHARE: &str = "share";

/// A share group's progress in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareOffset {
    /// The start offset: the first record whose delivery is not complete.
    pub start: i64,
    /// The number of records whose delivery is not complete, or `None` if unknown.
    pub lag: Option<i64>,
    /// Statistics of the in-flight records. Apache Kafka does not report them.
    pub in_flight: Option<ShareDeliveryStats>,
}

/// Describes share groups.
pub(crate) async fn describe_at<T: Transport>(
    client: &T,
    groups: &[&str],
    coordinator: i32,
) -> Result<Vec<Description>, T::Error> {
    let ids = || groups.iter().map(|group| GroupId(text(group))).collect();
    let build = |_| ShareGroupDescribeRequest::default().with_group_ids(ids());
    let found = client.send(Route::Broker(coordinator), build).await?.groups;
    Ok(found.into_iter().map(|found| view(found, coordinator)).collect())
}

fn view(found: DescribedGroup, coordinator: i32) -> Description {
    let group = &*found.group_id.to_string();
    if !is_described(group, found.error_code, found.error_message.as_ref())? {
        return Ok(None);
    }
    let members = found.members.into_iter().map(|member| GroupMemberView {
        member_id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        protocol: Some(SHARE),
        partitions: member
            .assignment
            .topic_partitions
            .into_iter()
            .flat_map(|topic| partitions_of(topic.topic_name, topic.partitions))
            .collect(),
        subscription: member.subscribed_topic_names.iter().map(|name| name.to_string()).collect(),
        ..GroupMemberView::default()
    });
    Ok(Some(GroupView {
        id: group.to_owned(),
        kind: SHARE.to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        coordinator,
        members: members.collect(),
        // Members share their partitions, so none waits for another.
        blockers: Some(Blockers::new()),
    }))
}

/// A share group's offsets in every partition that it has started to consume.
pub async fn describe_offsets(
    client: &Client,
    group: &str,
) -> Result<BTreeMap<Partition, ShareOffset>, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| describe_offsets_at(client, group, node).await;
    Ok(without_errors(client.with_coordinator(key, send).await?.unwrap_or_default()))
}

fn without_errors(results: Responses<ShareOffset>) -> BTreeMap<Partition, ShareOffset> {
    results.into_iter().filter_map(|(partition, result)| Some((partition, result.ok()?))).collect()
}

/// The offsets of the share groups among `views`, from a few requests per coordinator. A group that this
/// fails for is left out, and [`describe_offsets`] tells why.
pub async fn offsets_of_all(
    client: &Client,
    views: &[GroupView],
) -> BTreeMap<String, BTreeMap<Partition, ShareOffset>> {
    let mut all = BTreeMap::new();
    let shares = views.iter().filter(|view| view.kind == SHARE);
    for (coordinator, ids) in batches(shares.map(|view| (view.coordinator, &*view.id))) {
        let found = offsets_of_each_at(client, &ids, coordinator).await.into_iter().flatten();
        all.extend(found.filter_map(|(id, offsets)| Some((id, without_errors(offsets.ok()?)))));
    }
    all
}

/// Returns `None` if the response does not name the group, as an old coordinator's to another broker.
pub async fn describe_offsets_at<T: Transport>(
    client: &T,
    group: &str,
    coordinator: i32,
) -> Result<Option<Responses<ShareOffset>>, T::Error> {
    let found = offsets_of_each_at(client, &[group], coordinator).await?.pop();
    let Some((id, offsets)) = found else { return Ok(None) };
    let offsets = offsets
        .or_else(|code| check("offsets of group", group, code.code()).map(|()| Responses::new()))?;
    Ok((id == group).then_some(offsets))
}

/// The groups that the response names, each with its offsets.
pub async fn offsets_of_each_at<T: Transport>(
    client: &T,
    groups: &[&str],
    coordinator: i32,
) -> Result<Vec<(String, Result<Responses<ShareOffset>, ErrorCode>)>, T::Error> {
    let build = |_| {
        let entry = || DescribeShareGroupOffsetsRequestGroup::default().with_topics(None);
        let entries = groups.iter().map(|id| entry().with_group_id(GroupId(text(id))));
        DescribeShareGroupOffsetsRequest::default().with_groups(entries.collect())
    };
    let response = client.send(Route::Broker(coordinator), build).await?;
    let groups = response.groups.into_iter();
    Ok(groups.map(|found| (found.group_id.to_string(), read_offsets(found))).collect())
}

fn read_offsets(
    found: DescribeShareGroupOffsetsResponseGroup,
) -> Result<Responses<ShareOffset>, ErrorCode> {
    let mut offsets = Responses::new();
    for topic in found.topics {
        for partition in topic.partitions {
            let start = partition.start_offset;
            let lag = Some(partition.lag).filter(|lag| *lag >= 0);
            let in_flight = ShareDeliveryStats::read(&partition);
            let result = match ErrorCode::from_code(partition.error_code) {
                ErrorCode::None if start < 0 => continue,
                ErrorCode::None => Ok(ShareOffset { start, lag, in_flight }),
                code => Err(code),
            };
            offsets.insert((topic.topic_name.to_string(), partition.partition_index), result);
        }
    }
    let code = ErrorCode::from_code(found.error_code);
    if code.is_none() { Ok(offsets) } else { Err(code) }
}

fn check(subject: &str, group: &str, code: i16) -> Result<(), ClientError> {
    coordinator_error(CoordinatorKey::Group(group), ErrorCode::from_code(code))
        .map_or_else(|| ClientError::check(format!("{subject} {group}"), code, None), Err)
}

/// Sets the start offsets of an empty share group, and returns each partition's error code.
pub async fn alter_offsets(
    client: &Client,
    group: &str,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<PartitionCodes, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| alter_offsets_at(client, group, node, offsets).await;
    client.with_coordinator(key, send).await
}

pub async fn alter_offsets_at<T: Transport>(
    client: &T,
    group: &str,
    coordinator: i32,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<PartitionCodes, T::Error> {
    let build = |_| {
        use AlterShareGroupOffsetsRequestTopic as Topic;
        let entries = offsets.iter().map(|((topic, index), offset)| {
            let entry = AlterShareGroupOffsetsRequestPartition::default();
            (topic, entry.with_partition_index(*index).with_start_offset(*offset))
        });
        AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(by_topic(entries, Topic::with_topic_name, Topic::with_partitions))
    };
    let response = client.send(Route::Broker(coordinator), build).await?;
    check("group", group, response.error_code)?;
    let results = response.responses.into_iter().flat_map(|topic| {
        let name = topic.topic_name.0.to_string();
        topic.partitions.into_iter().map(move |result| {
            ((name.clone(), result.partition_index), ErrorCode::from_code(result.error_code))
        })
    });
    Ok(results.collect())
}

/// Deletes an empty share group's offsets for whole topics, and returns each topic's error code.
pub async fn delete_offsets(
    client: &Client,
    group: &str,
    topics: &[String],
) -> Result<BTreeMap<String, ErrorCode>, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| {
        let build = |_| {
            let topics = topics.iter().map(|name| {
                DeleteShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(TopicName(text(name)))
            });
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(topics.collect())
        };
        let response = client.send_to::<DeleteShareGroupOffsetsRequest>(node, build).await?;
        check("group", group, response.error_code)?;
        let results = response.responses.into_iter();
        let results = results
            .map(|topic| (topic.topic_name.0.to_string(), ErrorCode::from_code(topic.error_code)));
        Ok(results.collect())
    };
    client.with_coordinator(key, send).await
}
