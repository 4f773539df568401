//! Fetches the offsets from which lag follows, for one group or for many with the same few requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::groups::{self, GroupView, ListedGroup};
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST};
use ottla_client::share_groups::{self, SHARE};
use ottla_protocol::error_code::ErrorCode;

use super::{GroupOffsets, GroupPositions, fetch_positions, find_group};
use crate::failure::Failure;

/// Fetches a group, its committed offsets and the end offsets of its partitions.
pub(super) async fn fetch_offsets(
    client: &Arc<Client>,
    group: &str,
) -> Result<GroupOffsets, Failure> {
    let view = find_group(client, group).await?;
    let positions = fetch_positions(client, &view).await?;
    let mut offsets = without_ends(view, positions);
    add_ends(client, std::slice::from_mut(&mut offsets)).await?;
    Ok(offsets)
}

/// The groups that could be fetched together.
#[derive(Default)]
pub(super) struct FetchedGroups(BTreeMap<String, GroupOffsets>);

impl FetchedGroups {
    pub(super) async fn fetch(client: &Arc<Client>, listed: &[ListedGroup]) -> Self {
        let views = groups::describe_listed(client, listed).await;
        let mut committed = groups::committed_of_all(client, &views).await;
        let mut shares = share_groups::offsets_of_all(client, &views).await;
        let mut all = Vec::from_iter(views.into_iter().filter_map(|view| {
            let positions = match committed.remove(&view.id) {
                Some(committed) => GroupPositions { committed, ..GroupPositions::default() },
                None => GroupPositions::of_share_group(shares.remove(&view.id)?),
            };
            Some(without_ends(view, positions))
        }));
        if all.is_empty() || add_ends(client, &mut all).await.is_err() {
            return Self::default();
        }
        Self(all.into_iter().map(|group| (group.view.id.clone(), group)).collect())
    }

    /// Any other group is fetched alone, which follows a moving coordinator and explains a failure.
    pub(super) async fn take(
        &mut self,
        client: &Arc<Client>,
        group: &str,
    ) -> Result<GroupOffsets, Failure> {
        match self.0.remove(group) {
            Some(offsets) => Ok(offsets),
            None => Box::pin(fetch_offsets(client, group)).await,
        }
    }
}

fn without_ends(view: GroupView, positions: GroupPositions) -> GroupOffsets {
    let GroupPositions { committed, share_lag, share_stats } = positions;
    let (uncommitted, starts, ends, unavailable) = Default::default();
    GroupOffsets { view, committed, uncommitted, starts, ends, unavailable, share_lag, share_stats }
}

/// The topics in which the group may have partitions without a commit.
fn consumed_topics(group: &GroupOffsets) -> BTreeSet<String> {
    // A share group gets its start offset with the first fetch, whatever happens to the record.
    let partitions = if group.view.kind == SHARE { Vec::new() } else { group.partitions() };
    partitions.into_iter().map(|(topic, _)| topic).collect()
}

async fn add_uncommitted(client: &Client, groups: &mut [GroupOffsets]) -> Result<(), Failure> {
    let names: BTreeSet<String> = groups.iter().flat_map(consumed_topics).collect();
    if names.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let topics = client.metadata(Some(&names)).await?.topics;
    let topics: BTreeMap<_, _> = topics.iter().map(|topic| (&topic.name, topic)).collect();
    for group in groups {
        for topic in consumed_topics(group).iter().filter_map(|name| topics.get(name)) {
            let all =
                topic.partitions.iter().map(|partition| (topic.name.clone(), partition.index));
            group
                .uncommitted
                .extend(all.filter(|partition| !group.committed.contains_key(partition)));
        }
    }
    Ok(())
}

/// Adds the end offsets, and the partitions that have records but no commit.
async fn add_ends(client: &Arc<Client>, groups: &mut [GroupOffsets]) -> Result<(), Failure> {
    add_uncommitted(client, groups).await?;
    let partitions = groups.iter().flat_map(GroupOffsets::partitions);
    let queries = partitions.map(|partition| (partition, LATEST)).collect();
    let ends = offsets::list_detailed(client, &queries, Isolation::ReadUncommitted).await?;
    let mut queries = BTreeMap::new();
    for group in &mut *groups {
        for partition in group.partitions() {
            match ends.get(&partition) {
                Some(Ok(end)) => {
                    group.ends.insert(partition, end.offset);
                }
                Some(Err(error)) if error.code != ErrorCode::UnknownTopicOrPartition => {
                    group.unavailable.insert(partition, error.clone());
                }
                _ => {}
            }
        }
        group.uncommitted.retain(|partition| group.ends.get(partition) != Some(&0));
        let available =
            group.uncommitted.iter().filter(|partition| group.ends.contains_key(*partition));
        queries.extend(available.map(|partition| (partition.clone(), EARLIEST)));
    }
    if queries.is_empty() {
        return Ok(());
    }
    let found = offsets::list(client, &queries, Isolation::ReadUncommitted).await?;
    for GroupOffsets { uncommitted, starts, ends, .. } in groups {
        uncommitted.retain(|partition| {
            let start = found.get(partition).and_then(|start| start.as_ref().ok());
            start.zip(ends.get(partition)).is_none_or(|(start, end)| start.offset < *end)
        });
        for partition in uncommitted.iter().filter(|partition| ends.contains_key(*partition)) {
            let start = found.get(partition).and_then(|start| start.as_ref().ok());
            starts.extend(start.map(|start| (partition.clone(), start.offset)));
        }
    }
    Ok(())
}
