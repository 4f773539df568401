//! Finds the partitions that a group should read, including those that are not assigned yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupView, PendingOffsets};
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE};
use ottla_coordinator::group::matching_topics;

use super::assignments;
use super::classic::HiddenSubscriptions;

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
    let members = || view.members.iter();
    let mut topics: Vec<_> = members().flat_map(|member| member.subscription.clone()).collect();
    let patterns: BTreeSet<_> = members().filter_map(|member| member.pattern.as_ref()).collect();
    if !patterns.is_empty() {
        let all = client.metadata(None).await?.topics;
        let all: Vec<Arc<str>> = all.into_iter().map(|topic| topic.name.into()).collect();
        let matched = patterns.iter().flat_map(|pattern| matching_topics(pattern, all.iter()));
        topics.extend(matched.map(|name| name.to_string()));
    }
    Ok(topics)
}
