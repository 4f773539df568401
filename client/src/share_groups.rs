//! Admin requests for share groups: describe the members, and describe, alter and delete the offsets.
//!
//! The results use the types of `groups`. This module never joins a group. Invariant: a request about a group
//! goes to its coordinator, and is retried while the coordinator moves.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest as Described, GroupId, ShareGroupDescribeRequest, TopicName,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DescribeShareGroupOffsetsRequest;
pub use ottla_protocol::messages::ShareDeliveryStats;

use crate::error::ClientError;
use crate::group_view::is_described;
use crate::groups::{GroupMemberView, GroupView, PartitionCodes};
use crate::offsets::Partition;
use crate::rebalance::Blockers;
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

/// Describes a share group. Returns `None` if this broker has no share group of that name.
pub(crate) async fn describe_at(
    client: &Client,
    group: &str,
    coordinator: i32,
) -> Result<Option<GroupView>, ClientError> {
    let build = |_| ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group))]);
    let response = match client.send_to::<ShareGroupDescribeRequest>(coordinator, build).await {
        Ok(response) => response,
        // Brokers without KIP-932.
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let Some(found) = response.groups.into_iter().next() else { return Ok(None) };
    if !is_described(group, found.error_code, found.error_message.as_ref())? {
        return Ok(None);
    }
    let members = found.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        let partitions = topics.flat_map(|topic| {
            let name = topic.topic_name.0.to_string();
            topic.partitions.into_iter().map(move |index| (name.clone(), index))
        });
        GroupMemberView {
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            protocol: Some("share"),
            partitions: partitions.collect(),
            tasks: Vec::new(),
        }
    });
    let mut members: Vec<GroupMemberView> = members.collect();
    members.sort_by(|left, right| left.member_id.cmp(&right.member_id));
    Ok(Some(GroupView {
        id: group.to_owned(),
        kind: SHARE.to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        coordinator,
        members,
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
    let send = async |node| {
        let build = |_| {
            let entry = DescribeShareGroupOffsetsRequestGroup::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(None);
            DescribeShareGroupOffsetsRequest(Described::default().with_groups(vec![entry]))
        };
        let response = client.send_to::<DescribeShareGroupOffsetsRequest>(node, build).await?;
        let mut lags = response.lags.into_iter();
        let mut offsets = BTreeMap::new();
        for found in response.fields.groups {
            let code = ErrorCode::from_code(found.error_code);
            if let Some(error) = coordinator_error(key, code) {
                return Err(error);
            }
            if !code.is_none() {
                return Err(ClientError::rejected(format!("offsets of group {group}"), code));
            }
            for topic in found.topics {
                for partition in topic.partitions {
                    let lag = lags.next().filter(|lag| *lag >= 0);
                    if partition.error_code == 0 && partition.start_offset >= 0 {
                        let in_flight = ShareDeliveryStats::read(&partition);
                        let offset = ShareOffset { start: partition.start_offset, lag, in_flight };
                        let name = topic.topic_name.0.to_string();
                        offsets.insert((name, partition.partition_index), offset);
                    }
                }
            }
        }
        Ok(offsets)
    };
    client.with_coordinator(key, send).await
}

/// Sets the start offsets of an empty share group, and returns each partition's error code.
pub async fn alter_offsets(
    client: &Client,
    group: &str,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<PartitionCodes, ClientError> {
    let key = CoordinatorKey::Group(group);
    let send = async |node| {
        let build = |_| {
            let mut topics: BTreeMap<&str, Vec<AlterShareGroupOffsetsRequestPartition>> =
                BTreeMap::new();
            for ((topic, index), offset) in offsets {
                let partition = AlterShareGroupOffsetsRequestPartition::default()
                    .with_partition_index(*index)
                    .with_start_offset(*offset);
                topics.entry(topic).or_default().push(partition);
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                AlterShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            AlterShareGroupOffsetsRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(topics.collect())
        };
        let response = client.send_to::<AlterShareGroupOffsetsRequest>(node, build).await?;
        let code = ErrorCode::from_code(response.error_code);
        if let Some(error) = coordinator_error(key, code) {
            return Err(error);
        }
        if !code.is_none() {
            return Err(ClientError::rejected(format!("group {group}"), code));
        }
        let results = response.responses.into_iter().flat_map(|topic| {
            let name = topic.topic_name.0.to_string();
            topic.partitions.into_iter().map(move |result| {
                ((name.clone(), result.partition_index), ErrorCode::from_code(result.error_code))
            })
        });
        Ok(results.collect())
    };
    client.with_coordinator(key, send).await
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
        let code = ErrorCode::from_code(response.error_code);
        if let Some(error) = coordinator_error(key, code) {
            return Err(error);
        }
        if !code.is_none() {
            return Err(ClientError::rejected(format!("group {group}"), code));
        }
        let results = response.responses.into_iter();
        let results = results
            .map(|topic| (topic.topic_name.0.to_string(), ErrorCode::from_code(topic.error_code)));
        Ok(results.collect())
    };
    client.with_coordinator(key, send).await
}
