//! Looks up partition offsets with ListOffsets: start, end, last stable offset, and offset by timestamp.
//!
//! Requests go to each partition's leader, or to its replicas for refetch counts. This module reads no
//! records.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::leaders::Responses;
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST, OffsetAt, Partition};
use ottla_protocol::extensions::REFETCH_QUERY;

use crate::client::KafkaClient;
use crate::error::ConsoleError;
use crate::sample::{Sample, Topic, TopicPartition};

/// The timestamps to look up, by broker.
type Queries = BTreeMap<i32, BTreeMap<Partition, i64>>;

/// Groups partitions by topic. Partitions without a leader are left out.
pub(crate) fn group_by_topic<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
    sample: &'a Sample,
) -> BTreeMap<Arc<str>, (&'a Topic, Vec<i32>)> {
    let mut topics: BTreeMap<Arc<str>, (&Topic, Vec<i32>)> = BTreeMap::new();
    for (name, partition) in partitions {
        if let Some(topic) = sample.topics.get(name)
            && topic.partition(*partition).is_some_and(|state| state.leader >= 0)
        {
            let entry = topics.entry(Arc::clone(name)).or_insert_with(|| (topic, Vec::new()));
            entry.1.push(*partition);
        }
    }
    topics
}

/// Queries the partitions' current start and end offsets. A sample may be older than a record that was just
/// produced.
pub(crate) async fn bounds(
    user: &KafkaClient,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, (i64, i64)>, ConsoleError> {
    let starts = offsets_at(user, name, topic, partitions, EARLIEST).await?;
    let ends = offsets_at(user, name, topic, partitions, LATEST).await?;
    let both =
        starts.into_iter().filter_map(|(index, start)| Some((index, (start, *ends.get(&index)?))));
    Ok(both.collect())
}

/// Asks the leaders that the sample names. Partitions without a leader are left out.
async fn list_at_leaders(
    user: &KafkaClient,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
    time: i64,
    isolation: Isolation,
) -> Result<Responses<OffsetAt>, ConsoleError> {
    let mut by_leader = Queries::new();
    for index in partitions {
        if let Some(state) = topic.partition(*index).filter(|state| state.leader >= 0) {
            by_leader.entry(state.leader).or_default().insert((name.to_owned(), *index), time);
        }
    }
    let mut results = Responses::new();
    for (leader, times) in by_leader {
        results.extend(offsets::list_at(user, leader, times, isolation).await?);
    }
    Ok(results)
}

/// The first offset at or after a time, of each partition that has one; -1 and -2 are the end and the start.
pub(crate) async fn offsets_at(
    user: &KafkaClient,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
    time: i64,
) -> Result<BTreeMap<i32, i64>, ConsoleError> {
    let results =
        list_at_leaders(user, name, topic, partitions, time, Isolation::ReadUncommitted).await?;
    if results.is_empty() && !partitions.is_empty() {
        return Err(ConsoleError::unavailable(format!("no partition of {name} has a leader now")));
    }
    let mut found = BTreeMap::new();
    for ((_, index), result) in results {
        if let offset @ 0.. = result?.offset {
            found.insert(index, offset);
        }
    }
    Ok(found)
}

/// The last stable offset of each partition that reports one.
pub(crate) async fn stable_offsets(
    user: &KafkaClient,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, ConsoleError> {
    let results =
        list_at_leaders(user, name, topic, partitions, LATEST, Isolation::ReadCommitted).await?;
    let known = results.into_iter().filter_map(|((_, index), at)| Some((index, at.ok()?.offset)));
    Ok(known.collect())
}

/// The last stable offsets of partitions of several topics.
pub(crate) async fn stable_offsets_across_topics<'a>(
    user: &KafkaClient,
    sample: &'a Sample,
    places: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeMap<TopicPartition, i64> {
    let mut stable = BTreeMap::new();
    for (name, (topic, partitions)) in group_by_topic(places, sample) {
        let found = stable_offsets(user, &name, topic, &partitions).await;
        for (partition, offset) in found.unwrap_or_default() {
            stable.insert((Arc::clone(&name), partition), offset);
        }
    }
    stable
}

/// The response to a `REFETCH_QUERY` query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RefetchStats {
    /// -1 if no consumer has refetched.
    pub(crate) offset: i64,
    pub(crate) count: i64,
    pub(crate) watched_seconds: i32,
}

impl RefetchStats {
    const UNKNOWN: Self = Self { offset: -1, count: 0, watched_seconds: 0 };

    /// Combines the counts of two replicas. The absence of refetches is known only for the time that both
    /// observed.
    fn merge(self, other: Self) -> Self {
        let watched_seconds = self.watched_seconds.min(other.watched_seconds);
        Self { watched_seconds, ..if other.count > self.count { other } else { self } }
    }
}

/// Queries each partition's refetch counts from an offset on: see [`REFETCH_QUERY`]. If brokers have racks,
/// consumers may fetch from any in-sync replica, so all of them are queried.
pub(crate) async fn refetches_since(
    internal: &KafkaClient,
    sample: &Sample,
    name: &str,
    positions: &[(i32, i64)],
) -> Result<BTreeMap<i32, RefetchStats>, ConsoleError> {
    let (_, topic) = sample.topic(name)?;
    let has_racks = sample.brokers.iter().any(|broker| broker.rack.is_some());
    let mut by_node = Queries::new();
    for (index, since) in positions {
        let Some(state) = topic.partition(*index).filter(|state| state.leader >= 0) else {
            continue;
        };
        let followers = state.in_sync.iter().filter(|node| has_racks && **node != state.leader);
        for node in followers.chain([&state.leader]) {
            let time = REFETCH_QUERY.saturating_add(*since);
            by_node.entry(*node).or_default().insert((name.to_owned(), *index), time);
        }
    }
    let requests = by_node.iter().map(|(node, times)| {
        offsets::list_at(internal, *node, times.clone(), Isolation::ReadUncommitted)
    });
    let mut known: BTreeMap<i32, RefetchStats> = BTreeMap::new();
    for (times, results) in by_node.values().zip(join_all(requests).await) {
        // A broker of another version may not support the query.
        let results = results.unwrap_or_default();
        for partition @ (_, index) in times.keys() {
            let reported = results.get(partition).and_then(|result| result.ok());
            let seen = reported.map_or(RefetchStats::UNKNOWN, |result| RefetchStats {
                offset: result.offset,
                count: result.timestamp,
                watched_seconds: result.epoch,
            });
            known.entry(*index).and_modify(|all| *all = all.merge(seen)).or_insert(seen);
        }
    }
    Ok(known)
}
