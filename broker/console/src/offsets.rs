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
) -> Result<Responses<OffsetAt>, ConsoleError> {
    let mut by_leader = Queries::new();
    for index in partitions {
        if let Some(state) = topic.partition(*index).filter(|state| state.leader >= 0) {
            by_leader.entry(state.leader).or_default().insert((name.to_owned(), *index), time);
        }
    }
    let mut results = Responses::new();
    for (leader, times) in by_leader {
        results.extend(offsets::list_at(user, leader, times, Isolation::ReadUncommitted).await?);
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
    let results = list_at_leaders(user, name, topic, partitions, time).await?;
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

/// Looks up one time in partitions of any topics, with one request per leader. Partitions without a leader
/// are left out, and the offset is -1 where no record is that late.
pub(crate) async fn list_across_topics(
    user: &KafkaClient,
    sample: &Sample,
    partitions: &[TopicPartition],
    time: i64,
    isolation: Isolation,
) -> BTreeMap<TopicPartition, Result<i64, ConsoleError>> {
    let mut by_leader = Queries::new();
    for key @ (name, index) in partitions {
        if let leader @ 0.. = sample.leader(key) {
            by_leader.entry(leader).or_default().insert((name.to_string(), *index), time);
        }
    }
    let requests = by_leader
        .iter()
        .map(|(node, times)| offsets::list_at(user, *node, times.clone(), isolation));
    let responses = join_all(requests).await;
    let mut found = BTreeMap::new();
    for (times, response) in by_leader.values().zip(responses) {
        for partition @ (name, index) in times.keys() {
            let result = match &response {
                Ok(results) => results[partition].map(|at| at.offset).map_err(ConsoleError::from),
                Err(error) => Err(error.clone()),
            };
            found.insert((Arc::from(&**name), *index), result);
        }
    }
    found
}

/// The last stable offset of each partition that reports one.
pub(crate) async fn stable_offsets(
    user: &KafkaClient,
    sample: &Sample,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, i64> {
    let found =
        list_across_topics(user, sample, partitions, LATEST, Isolation::ReadCommitted).await;
    found.into_iter().filter_map(|(key, offset)| Some((key, offset.ok()?))).collect()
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
    positions: &[(TopicPartition, i64)],
) -> BTreeMap<TopicPartition, RefetchStats> {
    let has_racks = sample.brokers.iter().any(|broker| broker.rack.is_some());
    let mut by_node = Queries::new();
    for ((name, index), since) in positions {
        let state = sample.topics.get(name).and_then(|topic| topic.partition(*index));
        let Some(state) = state.filter(|state| state.leader >= 0) else {
            continue;
        };
        let followers = state.in_sync.iter().filter(|node| has_racks && **node != state.leader);
        for node in followers.chain([&state.leader]) {
            let time = REFETCH_QUERY.saturating_add(*since);
            by_node.entry(*node).or_default().insert((name.to_string(), *index), time);
        }
    }
    let requests = by_node.iter().map(|(node, times)| {
        offsets::list_at(internal, *node, times.clone(), Isolation::ReadUncommitted)
    });
    let mut known: BTreeMap<TopicPartition, RefetchStats> = BTreeMap::new();
    for (times, results) in by_node.values().zip(join_all(requests).await) {
        // A broker of another version may not support the query.
        let results = results.unwrap_or_default();
        for partition @ (name, index) in times.keys() {
            let reported = results.get(partition).and_then(|result| result.ok());
            let seen = reported.map_or(RefetchStats::UNKNOWN, |result| RefetchStats {
                offset: result.offset,
                count: result.timestamp,
                watched_seconds: result.epoch,
            });
            let key = (Arc::from(&**name), *index);
            known.entry(key).and_modify(|all| *all = all.merge(seen)).or_insert(seen);
        }
    }
    known
}
