//! Collects a consumer group's status in each partition.
//!
//! A [`PartitionStatus`] combines offsets, commit times, open transactions and the fetch pattern. `why`
//! interprets it.

use std::collections::BTreeMap;

use ottla_security::acl::ResourceKind;

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::history::{self, Commits, Lookback, Pending};
use crate::members::Member;
use crate::offsets::stable_offsets;
use crate::refetch::{self, FetchPattern};
use crate::sample::{Group, Sample, TopicPartition};
use crate::transactions::{self, OpenTxn};

/// The most partitions for which the age of the oldest unread record and the fetch pattern are queried.
const INSPECTED_MAX: usize = 100;

/// The group's status in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionStatus {
    pub(crate) partition: TopicPartition,
    /// `None` until the group commits an offset for the partition.
    pub(crate) committed: Option<i64>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// The last stable offset: `read_committed` consumers see nothing from here on.
    pub(crate) stable: Option<i64>,
    /// The time of the group's last commit; `None` if unknown.
    pub(crate) last_commit: Option<i64>,
    /// When the group first committed its current offset.
    pub(crate) last_progress: Option<i64>,
    /// The timestamp of the first unread record.
    pub(crate) pending_since: Option<i64>,
    /// The client id and host of the member to which the partition is assigned.
    pub(crate) reader: Option<String>,
    pub(crate) pattern: FetchPattern,
    /// The transaction that blocks `read_committed` consumers, if the user may see it.
    pub(crate) blocking_txn: Option<OpenTxn>,
}

/// A topic that members subscribe to but that does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MissingTopic {
    pub(crate) topic: String,
    /// A member that subscribes to the topic.
    pub(crate) reader: String,
    /// The time of the group's last commit for the topic, which shows that it once existed.
    pub(crate) last_commit: Option<i64>,
}

impl PartitionStatus {
    /// The next offset to consume. A group without a commit is assumed to be at the log start.
    pub(crate) fn position(&self) -> i64 {
        self.committed.unwrap_or(self.start)
    }
}

/// A member's display name, quoted so that it stands out in a sentence.
pub(crate) fn reader_name(member: &Member) -> String {
    format!("“{}” on {}", member.instance.as_ref().unwrap_or(&member.client), member.host)
}

/// Returns the status of each of the group's partitions, highest lag first, and its missing topics.
pub(crate) async fn collect(
    context: &QueryContext,
    sample: &Sample,
    (name, group): (&str, &Group),
    members: &[Member],
) -> Result<(Vec<PartitionStatus>, Vec<MissingTopic>), ConsoleError> {
    let uncommitted = sample.uncommitted(group);
    let mut partitions: BTreeMap<&TopicPartition, Option<i64>> =
        group.commits.iter().map(|(key, offset)| (key, Some(*offset))).collect();
    let assigned = members.iter().flat_map(|member| &member.partitions);
    assigned.chain(&uncommitted).for_each(|key| {
        partitions.entry(key).or_default();
    });
    let commits = recent_commits(context, name, group).await?;
    let keys = Vec::from_iter(partitions.keys().copied().cloned());
    let stable = stable_offsets(&context.internal, sample, &keys).await;
    let mut all: Vec<PartitionStatus> = partitions
        .into_iter()
        .filter_map(|(key, committed)| {
            let partition = sample.topics.get(&key.0)?.partition(key.1)?;
            let (start, end) = partition.start.zip(partition.end)?;
            let reader = members.iter().find(|member| member.partitions.contains(key));
            let commits = commits.get(key).map(Vec::as_slice).unwrap_or_default();
            Some(PartitionStatus {
                partition: key.clone(),
                committed,
                start,
                end,
                stable: stable.get(key).copied(),
                last_commit: commits.last().map(|(time, _)| *time),
                last_progress: last_progress(commits, committed, sample.time),
                pending_since: None,
                reader: reader.map(reader_name),
                pattern: FetchPattern::Unknown,
                blocking_txn: None,
            })
        })
        .collect();
    all.sort_by(|one, other| {
        (other.end - other.position())
            .cmp(&(one.end - one.position()))
            .then_with(|| one.partition.cmp(&other.partition))
    });
    inspect_lagging(context, sample, &mut all).await;
    Ok((all, missing_topics(context, sample, members, &commits)))
}

/// When the group first committed its current offset; `None` if unknown. `recent_commits` may lack the latest
/// commits, because it is cached or was cut off at the size limit.
fn last_progress(commits: &[(i64, i64)], committed: Option<i64>, now: i64) -> Option<i64> {
    let (_, last) = commits.last()?;
    if committed.is_some_and(|offset| offset > *last) {
        return Some(now);
    }
    commits.iter().rev().take_while(|(_, offset)| offset == last).last().map(|(time, _)| *time)
}

/// The commits of the last hour, or of the whole log if a partition's last commit is older.
async fn recent_commits(
    context: &QueryContext,
    name: &str,
    group: &Group,
) -> Result<std::sync::Arc<Commits>, ConsoleError> {
    let reader = (&context.internal, &context.budget);
    let commits = context.history.commits(reader, name, Lookback::Hour).await?;
    let has_older_commits = group.commits.iter().any(|(key, _)| !commits.contains_key(key));
    if !has_older_commits {
        return Ok(commits);
    }
    // A committed offset is older than an hour. The log still has the last commit of each partition.
    context.history.commits(reader, name, Lookback::All).await
}

/// Adds the details that need further requests, for partitions with lag.
async fn inspect_lagging(context: &QueryContext, sample: &Sample, all: &mut [PartitionStatus]) {
    let behind = all.iter().take(INSPECTED_MAX).filter(|status| status.end > status.position());
    let behind: Vec<(TopicPartition, i64)> =
        behind.map(|status| (status.partition.clone(), status.position())).collect();
    if behind.is_empty() {
        return;
    }
    let (pending, patterns) = tokio::join!(
        history::pending_at((&context.internal, &context.budget), sample, &behind),
        refetch::fetch_patterns(&context.internal, sample, &behind)
    );
    let is_blocked = |status: &PartitionStatus| {
        status.stable.is_some_and(|offset| status.position() >= offset && offset < status.end)
    };
    // A user without permission to describe transactions learns only that one is open.
    let open = match all.iter().any(is_blocked) {
        true => transactions::list_open(context, sample).await.unwrap_or_default(),
        false => Vec::new(),
    };
    for (status, pending) in all.iter_mut().zip(pending) {
        match pending {
            Pending::Since(time) => status.pending_since = Some(time),
            // Only transaction markers are left, which applications never receive.
            Pending::OnlyMarkers => status.end = status.position(),
            Pending::Unknown => {}
        }
        status.pattern = patterns.get(&status.partition).copied().unwrap_or_default();
        if is_blocked(status) {
            let txn = open.iter().find(|(partitions, _)| partitions.contains(&status.partition));
            status.blocking_txn = txn.map(|(_, txn)| txn.clone());
        }
    }
}

/// Subscribed topics that do not exist. A topic's existence is not revealed to a user who may not describe
/// it.
fn missing_topics(
    context: &QueryContext,
    sample: &Sample,
    members: &[Member],
    commits: &Commits,
) -> Vec<MissingTopic> {
    let visibility = context.user.visibility();
    let is_missing = |name: &str| {
        !sample.topics.contains_key(name)
            && visibility
                .as_ref()
                .is_none_or(|may_describe| may_describe(ResourceKind::Topic, name))
    };
    let mut missing: BTreeMap<&str, MissingTopic> = BTreeMap::new();
    for member in members {
        for topic in member.subscription.iter().filter(|name| is_missing(name)) {
            let here = commits.iter().filter(|((name, _), _)| **name == **topic);
            let last_commit = here.filter_map(|(_, all)| Some(all.last()?.0)).max();
            missing.entry(topic).or_insert_with(|| MissingTopic {
                topic: topic.clone(),
                reader: reader_name(member),
                last_commit,
            });
        }
    }
    missing.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_beyond_the_known_commits_counts_as_progress() {
        let commits = [(10, 5), (20, 7), (30, 7), (40, 7)];
        assert_eq!(last_progress(&commits, Some(7), 99), Some(20));
        assert_eq!(last_progress(&commits, Some(8), 99), Some(99));
        assert_eq!(last_progress(&commits, Some(5), 99), Some(20), "aborted with more");
        assert_eq!(
            (last_progress(&commits, None, 99), last_progress(&[], Some(7), 99)),
            (Some(20), None)
        );
    }
}
