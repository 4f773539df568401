//! Where partitions begin, end, and were at a time.
//!
//! Owns: ListOffsets to each leader, or replica. Never: records.

use std::collections::BTreeMap;
use std::sync::Arc;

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
    let led = times.filter_map(|(partition, time)| {
        let of = topic.partition(partition).filter(|of| of.leader >= 0)?;
        Some((of.leader, partition, time))
    });
    listed_by(user, name, led.collect(), isolation).await
}

/// What brokers say, each of a partition at a time.
async fn listed_by(
    user: &User,
    name: &str,
    questions: Vec<(i32, i32, i64)>,
    isolation: i8,
) -> Result<Vec<ListOffsetsPartitionResponse>, Problem> {
    let mut by_node: BTreeMap<i32, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (node, partition, time) in questions {
        let asked = ListOffsetsPartition::default().with_partition_index(partition);
        by_node.entry(node).or_default().push(asked.with_timestamp(time));
    }
    let mut said = Vec::new();
    for (node, partitions) in by_node {
        let asked = ListOffsetsTopic::default()
            .with_name(TopicName(text(name)))
            .with_partitions(partitions);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(isolation)
            .with_topics(vec![asked]);
        let answer = user.ask_node(node, 7, &request).await?;
        said.extend(answer.topics.into_iter().flat_map(|topic| topic.partitions));
    }
    Ok(said)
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
    let mut questions = Vec::new();
    for (index, since) in places {
        let Some(of) = topic.partition(*index).filter(|of| of.leader >= 0) else { continue };
        let followers = of.in_sync.iter().filter(|node| has_racks && **node != of.leader);
        let nodes = followers.chain([&of.leader]);
        questions.extend(nodes.map(|node| (*node, *index, RETURNS.saturating_add(*since))));
    }
    let mut known: BTreeMap<i32, Returns> = BTreeMap::new();
    for of in listed_by(itself, name, questions, UNCOMMITTED).await? {
        if of.error_code == 0 {
            let (offset, times, watched_seconds) = (of.offset, of.timestamp, of.leader_epoch);
            let seen = Returns { offset, times, watched_seconds };
            known.entry(of.partition_index).and_modify(|all| *all = all.with(seen)).or_insert(seen);
        }
    }
    Ok(known)
}
