//! Finds the partitions that a group should read, including those that are not assigned yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest,
};
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupView, PendingOffsets};
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE};
use ottla_client::{Client, text};
use ottla_coordinator::group::matching_topics;
use ottla_protocol::error_code::ErrorCode;

use super::assignments;
use super::classic::{CLASSIC, HiddenSubscriptions};

/// The partitions of the subscribed and assigned topics, or of those that an empty group has offsets for.
pub(super) async fn consumed_partitions(
    client: &Client,
    view: &GroupView,
    hidden: &HiddenSubscriptions,
) -> Result<Vec<Partition>, ClientError> {
    let mut topics: BTreeSet<String> =
        assignments(view).map(|(_, (topic, _))| topic.clone()).collect();
    if !view.members.is_empty() {
        topics.extend(subscriptions(client, view).await?);
        topics.extend(hidden.certain.iter().cloned());
    } else if view.kind == SHARE {
        let offsets = share_groups::describe_offsets(client, &view.id).await?;
        topics.extend(offsets.into_keys().map(|(topic, _)| topic));
    } else {
        let offsets = groups::committed(client, &view.id, PendingOffsets::Ignore).await?;
        topics.extend(offsets.into_keys().map(|(topic, _)| topic));
    }
    partitions_of(client, &topics).await
}

/// A topic that is newer than a classic member's list of topics, and that the group does not consume.
pub(super) async fn find_unlisted(
    client: &Client,
    hidden: &HiddenSubscriptions,
    consumed: &[Partition],
) -> Result<Option<String>, ClientError> {
    let Some(listed) = &hidden.listed else { return Ok(None) };
    let is_known =
        |name: &String| listed.contains(name) || consumed.iter().any(|(topic, _)| topic == name);
    // `_schemas` and the coordinators' topics appear on their first use.
    let mut names = client.metadata(None).await?.topics.into_iter().map(|topic| topic.name);
    Ok(names.find(|name| !name.starts_with('_') && !is_known(name)))
}

pub(super) async fn partitions_of(
    client: &Client,
    topics: &BTreeSet<String>,
) -> Result<Vec<Partition>, ClientError> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let topics = client.metadata(Some(&names)).await?.topics;
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.clone(), partition.index))
    });
    Ok(partitions.collect())
}

/// The topics that members subscribe to. A streams group is not stable while it lacks one.
async fn subscriptions(client: &Client, view: &GroupView) -> Result<Vec<String>, ClientError> {
    let (ids, node) = (|| vec![text(&view.id).into()], view.coordinator);
    let mut patterns = BTreeSet::new();
    let described = match view.kind.as_str() {
        CLASSIC => {
            let request = |_| DescribeGroupsRequest::default().with_groups(ids());
            client.send_to(node, request).await?.groups.pop().map(|group| {
                let members =
                    group.members.into_iter().filter(|_| &*group.protocol_type == "consumer");
                let topics = members.filter_map(|member| decode_topics(member.member_metadata));
                (group.error_code, topics.flatten().collect())
            })
        }
        "consumer" => {
            let request = |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids());
            client.send_to(node, request).await?.groups.pop().map(|group| {
                let regexes = group
                    .members
                    .iter()
                    .filter_map(|member| member.subscribed_topic_regex.as_deref());
                patterns.extend(regexes.filter(|regex| !regex.is_empty()).map(str::to_owned));
                let topics = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
                (group.error_code, topics.map(|name| name.to_string()).collect())
            })
        }
        SHARE => {
            let request = |_| ShareGroupDescribeRequest::default().with_group_ids(ids());
            client.send_to(node, request).await?.groups.pop().map(|group| {
                let topics = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
                (group.error_code, topics.map(|name| name.to_string()).collect())
            })
        }
        _ => None,
    };
    match described.unwrap_or_default() {
        (0, topics) if patterns.is_empty() => Ok(topics),
        (0, named) => {
            let all = client.metadata(None).await?.topics;
            let all: Vec<Arc<str>> = all.into_iter().map(|topic| topic.name.into()).collect();
            let matched = patterns.iter().flat_map(|pattern| matching_topics(pattern, all.iter()));
            Ok(matched.map(|name| name.to_string()).chain(named).collect())
        }
        (code, _) => {
            Err(ClientError::rejected(format!("group {}", view.id), ErrorCode::from_code(code)))
        }
    }
}

/// Every version of a classic subscription starts with the version and the topic names.
fn decode_topics(mut bytes: Bytes) -> Option<Vec<String>> {
    bytes.try_get_i16().ok()?;
    let count = bytes.try_get_i32().ok()?;
    let topic = |_| {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let name = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        String::from_utf8(name.to_vec()).ok()
    };
    (0..count).map(topic).collect()
}
