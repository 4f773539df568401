//! Where partitions begin, end, and were at a time.
//!
//! Owns: ListOffsets to each leader, or replica. Never: records.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{ListOffsetsRequest, TopicName};

use crate::ask::{User, text};
use crate::problem::{self, Problem};
use crate::sample::{Place, Sample, Topic};

const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;
const READ_FROM_END: i64 = -1;

/// The topics of some places, with their partitions, as far as somebody leads them.
pub(crate) fn topics_of<'a>(
    places: impl Iterator<Item = &'a Place>,
    sample: &'a Sample,
) -> BTreeMap<Arc<str>, (&'a Topic, Vec<i32>)> {
    let mut topics: BTreeMap<Arc<str>, (&Topic, Vec<i32>)> = BTreeMap::new();
    for (name, partition) in places {
        if let Some(topic) = sample.topics.get(name)
            && topic.partition(*partition).is_some_and(|of| of.leader >= 0)
        {
            let entry = topics.entry(Arc::clone(name)).or_insert_with(|| (topic, Vec::new()));
            entry.1.push(*partition);
        }
    }
    topics
}

/// Where partitions begin and end now: a sample may be older than the record that somebody just sent.
pub(crate) async fn bounds(
    user: &User,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, (i64, i64)>, Problem> {
    let starts = offsets_at(user, name, topic, partitions, -2).await?;
    let ends = offsets_at(user, name, topic, partitions, -1).await?;
    let both = starts.into_iter().filter_map(|(of, start)| Some((of, (start, *ends.get(&of)?))));
    Ok(both.collect())
}

/// What their leaders say of these partitions, each at its time. Those without a leader are left out.
async fn listed(
    user: &User,
    (name, topic): (&str, &Topic),
    times: impl Iterator<Item = (i32, i64)>,
    isolation: i8,
) -> Result<Vec<ListOffsetsPartitionResponse>, Problem> {
    let mut by_leader: BTreeMap<i32, Vec<(i32, i64)>> = BTreeMap::new();
    for (partition, time) in times {
        if let Some(of) = topic.partition(partition).filter(|of| of.leader >= 0) {
            by_leader.entry(of.leader).or_default().push((partition, time));
        }
    }
    let mut said = Vec::new();
    for (leader, times) in by_leader {
        said.extend(listed_by(user, leader, name, &times, isolation).await?);
    }
    Ok(said)
}

/// What one broker says of partitions, each at its time.
async fn listed_by(
    user: &User,
    node: i32,
    name: &str,
    times: &[(i32, i64)],
    isolation: i8,
) -> Result<Vec<ListOffsetsPartitionResponse>, Problem> {
    let partitions = times.iter().map(|(index, time)| {
        ListOffsetsPartition::default().with_partition_index(*index).with_timestamp(*time)
    });
    let asked = ListOffsetsTopic::default()
        .with_name(TopicName(text(name)))
        .with_partitions(partitions.collect());
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(isolation)
        .with_topics(vec![asked]);
    let answer = user.ask_node(node, 7, &request).await?;
    Ok(answer.topics.into_iter().flat_map(|topic| topic.partitions).collect())
}

/// The first offset at or after a time, of each partition that has one; -1 and -2 are the end and the start.
pub(crate) async fn offsets_at(
    user: &User,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
    time: i64,
) -> Result<BTreeMap<i32, i64>, Problem> {
    let times = partitions.iter().map(|partition| (*partition, time));
    let said = listed(user, (name, topic), times, UNCOMMITTED).await?;
    if said.is_empty() && !partitions.is_empty() {
        return Err(Problem::silent(format!("no partition of {name} has a leader now")));
    }
    let mut found = BTreeMap::new();
    for of in said {
        problem::check(of.error_code, None)?;
        if of.offset >= 0 {
            found.insert(of.partition_index, of.offset);
        }
    }
    Ok(found)
}

/// Up to where readers of committed records see anything, of each partition that says so.
pub(crate) async fn stable_offsets(
    user: &User,
    name: &str,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, Problem> {
    let times = partitions.iter().map(|partition| (*partition, READ_FROM_END));
    let said = listed(user, (name, topic), times, COMMITTED).await?;
    let known = said.into_iter().filter(|of| of.error_code == 0);
    Ok(known.map(|of| (of.partition_index, of.offset)).collect())
}

/// The same for places of many topics.
pub(crate) async fn stable_places<'a>(
    user: &User,
    sample: &'a Sample,
    places: impl Iterator<Item = &'a Place>,
) -> BTreeMap<Place, i64> {
    let mut stable = BTreeMap::new();
    for (name, (topic, partitions)) in topics_of(places, sample) {
        let found = stable_offsets(user, &name, topic, &partitions).await;
        for (partition, offset) in found.unwrap_or_default() {
            stable.insert((Arc::clone(&name), partition), offset);
        }
    }
    stable
}

/// A time of ListOffsets that is none, between brokers. An offset above it asks where consumers began to read
/// anew since that offset. The answer has the place as its offset, how often in a row as its time, and as its
/// epoch for how many seconds the broker has counted.
pub const RETURNS: i64 = i64::MIN;

/// Such an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Returns {
    /// -1 where nobody came back.
    pub(crate) offset: i64,
    pub(crate) times: i64,
    pub(crate) watched_seconds: i32,
}

impl Returns {
    const UNTOLD: Self = Self { offset: -1, times: 0, watched_seconds: 0 };

    /// What two replicas have seen together: that nobody came back holds only for as long as both looked.
    fn with(self, other: Self) -> Self {
        let watched_seconds = self.watched_seconds.min(other.watched_seconds);
        Self { watched_seconds, ..if other.times > self.times { other } else { self } }
    }
}

/// What is known of an offset of each partition: see [`RETURNS`]. Where brokers have racks, consumers may
/// read from any replica in sync.
pub(crate) async fn returns_since(
    itself: &User,
    sample: &Sample,
    name: &str,
    places: &[(i32, i64)],
) -> Result<BTreeMap<i32, Returns>, Problem> {
    let (_, topic) = sample.topic(name)?;
    let has_racks = sample.brokers.iter().any(|broker| broker.rack.is_some());
    let mut by_node: BTreeMap<i32, Vec<(i32, i64)>> = BTreeMap::new();
    for (index, since) in places {
        let Some(of) = topic.partition(*index).filter(|of| of.leader >= 0) else { continue };
        let followers = of.in_sync.iter().filter(|node| has_racks && **node != of.leader);
        for node in followers.chain([&of.leader]) {
            by_node.entry(*node).or_default().push((*index, RETURNS.saturating_add(*since)));
        }
    }
    let asked =
        by_node.iter().map(|(node, times)| listed_by(itself, *node, name, times, UNCOMMITTED));
    let mut known: BTreeMap<i32, Returns> = BTreeMap::new();
    for (times, said) in by_node.values().zip(join_all(asked).await) {
        // A broker of another version may not tell it.
        let said = said.unwrap_or_default();
        for (index, _) in times {
            let told = said.iter().find(|of| of.partition_index == *index && of.error_code == 0);
            let seen = told.map_or(Returns::UNTOLD, |of| Returns {
                offset: of.offset,
                times: of.timestamp,
                watched_seconds: of.leader_epoch,
            });
            known.entry(*index).and_modify(|all| *all = all.with(seen)).or_insert(seen);
        }
    }
    Ok(known)
}
