//! Reconstructs a group's commit and lag history from the logs.
//!
//! Reads commits from `__consumer_offsets`, partitions' end offsets at earlier times, and record timestamps.
//! Nothing is recorded in the background, and the history is available even if no page was open.
//!
//! The broker reads the log on its own behalf. The viewer has already been allowed to see the group's
//! offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_client::admin;
use ottla_client::first_batches::{self, FirstBatch, Position};
use ottla_client::offsets::{DEBUG_REPLICA_ID, Isolation};
use ottla_coordinator::group::{OffsetValue, RecordKey};
use ottla_coordinator::shard::partition_for;
use ottla_platform::keyed_lock::KeyedLock;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_protocol::records::BatchIter;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::budget::RecordBudget;
use crate::client::KafkaClient;
use crate::error::ConsoleError;
use crate::offsets::{list_across_topics, offsets_at};
use crate::sample::{OFFSETS_TOPIC, Partition, Sample, Topic, TopicPartition};

/// The most that one query reads from `__consumer_offsets`.
const BYTES_MAX: usize = 32 * 1024 * 1024;
const ROUND_BYTES: i32 = 4 * 1024 * 1024;
const BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The timestamp and offset of a commit.
type TimeAndOffset = (i64, i64);
/// Each partition's commits, in log order.
pub(crate) type Commits = BTreeMap<TopicPartition, Vec<TimeAndOffset>>;

/// A result is cached for this long, or for `CACHE_TTL_FACTOR` times as long as reading it took if that is
/// longer.
const CACHE_TTL_MIN: Duration = Duration::from_secs(10);
const CACHE_TTL_FACTOR: u32 = 20;
/// How many histories are read concurrently, and how many are cached.
const READERS_MAX: usize = 4;
const CACHE_ENTRIES_MAX: usize = 64;
/// The most commits in the cached histories, apart from the newest one: 8 MiB.
const CACHE_COMMITS_MAX: usize = 1 << 19;

/// How far back to read commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookback {
    /// A little more than an hour, to include the offset at the start of the hour.
    Hour,
    /// To the start of the log, which has the last commit of each partition.
    All,
}

impl Lookback {
    const fn since(self, now: i64) -> i64 {
        match self {
            Self::Hour => now - 75 * 60_000,
            Self::All => -2,
        }
    }
}

/// Reads commits, and caches them for pages that repeat their query.
#[derive(Debug)]
pub(crate) struct CommitHistory {
    cached: Mutex<BTreeMap<(String, Lookback), CacheEntry>>,
    /// Held while a history is read. Other queries for the same history wait, then find it in the cache.
    locks: KeyedLock<(String, Lookback)>,
    readers: Semaphore,
}

/// The expiry time and the cached commits.
type CacheEntry = (MonoTime, Arc<Commits>);

impl Default for CommitHistory {
    fn default() -> Self {
        let (cached, locks) = Default::default();
        Self { cached, locks, readers: Semaphore::new(READERS_MAX) }
    }
}

impl CommitHistory {
    pub(crate) async fn commits(
        &self,
        (internal, budget): (&KafkaClient, &RecordBudget),
        group: &str,
        lookback: Lookback,
    ) -> Result<Arc<Commits>, ConsoleError> {
        let key = (group.to_owned(), lookback);
        if let Some(commits) = self.cached(&key, internal) {
            return Ok(commits);
        }
        let _guard = self.locks.lock(key.clone()).await;
        if let Some(commits) = self.cached(&key, internal) {
            return Ok(commits);
        }
        let _reader = self.readers.acquire().await;
        let began = internal.clock().now();
        let since = lookback.since(began.wall.get());
        let found = Arc::new(commits((internal, budget), group, since).await?);
        let now = internal.clock().now().mono;
        let expiry = now.plus(CACHE_TTL_MIN.max(now.since(began.mono) * CACHE_TTL_FACTOR));
        let mut cached = self.cached.lock();
        let count = |(_, commits): &CacheEntry| commits.values().map(Vec::capacity).sum::<usize>();
        while cached.len() >= CACHE_ENTRIES_MAX
            || cached.values().map(count).sum::<usize>() > CACHE_COMMITS_MAX
        {
            let oldest = cached.iter().min_by_key(|(_, (expiry, _))| *expiry);
            let oldest = oldest.map(|(key, _)| key.clone());
            oldest.and_then(|key| cached.remove(&key));
        }
        cached.insert(key, (expiry, Arc::clone(&found)));
        Ok(found)
    }

    fn cached(&self, key: &(String, Lookback), internal: &KafkaClient) -> Option<Arc<Commits>> {
        let now = internal.clock().now().mono;
        let mut cached = self.cached.lock();
        cached.retain(|_, (expiry, _)| *expiry > now);
        cached.get(key).map(|(_, commits)| Arc::clone(commits))
    }
}

/// Reads a group's commits since `since`, in milliseconds since 1970; -2 means the start of the log.
async fn commits(
    (internal, budget): (&KafkaClient, &RecordBudget),
    group: &str,
    since: i64,
) -> Result<Commits, ConsoleError> {
    let topic = admin::cluster_view(internal, Some(&[OFFSETS_TOPIC])).await?.topics.pop();
    let topic = topic.unwrap_or_default();
    let Some(count) = topic.partitions_with_keys() else { return Ok(Commits::new()) };
    let index = partition_for(group, count).get();
    let leader = topic.partitions.iter().find(|state| state.index == index);
    let leader = leader.map_or(-1, |state| state.leader);
    let topic =
        Topic { partitions: vec![partition_with_leader(index, leader)], ..Topic::default() };
    let begin = offsets_at(internal, OFFSETS_TOPIC, &topic, &[index], since).await?;
    let Some(mut next) = begin.get(&index).copied() else { return Ok(Commits::new()) };
    let (mut found, mut bytes) = (Commits::new(), 0);
    while bytes < BYTES_MAX {
        let data = internal.fetch(leader, OFFSETS_TOPIC, index, next, ROUND_BYTES).await?;
        let records = data.records.unwrap_or_default();
        if records.is_empty() {
            break;
        }
        bytes += records.len();
        let name = group.to_owned();
        let read = budget.run(move || decode_commits(&records, &name)).await;
        let (end, commits) =
            read.ok_or_else(|| ConsoleError::unavailable("cannot read the group's commits"))?;
        for (place, commit) in commits {
            found.entry(place).or_default().push(commit);
        }
        if end <= next {
            break;
        }
        next = end;
    }
    Ok(found)
}

/// Returns the offset after these batches, and the group's commits in them.
fn decode_commits(bytes: &[u8], group: &str) -> (i64, Vec<(TopicPartition, TimeAndOffset)>) {
    let (mut end, mut found) = (0, Vec::new());
    for batch in BatchIter::new(bytes).map_while(Result::ok) {
        let header = batch.header();
        end = header.base_offset.get() + i64::from(header.last_offset_delta) + 1;
        if header.attributes.is_control() {
            continue;
        }
        let Ok(records) = batch.records(BATCH_BYTES_MAX) else { continue };
        for record in records.iter().map_while(Result::ok) {
            let Some((key, value)) = record.key.zip(record.value) else { continue };
            if let Ok(RecordKey::Offset { group: owner, topic, partition }) = RecordKey::decode(key)
                && *owner == *group
                && let Ok(value) = OffsetValue::decode(value)
            {
                found.push(((topic, partition), (value.commit_timestamp.get(), value.offset)));
            }
        }
    }
    (end, found)
}

/// A partition with only the fields needed to send a request to its leader.
fn partition_with_leader(index: i32, leader: i32) -> Partition {
    let (replicas, in_sync) = (Vec::new(), Vec::new());
    Partition { index, leader, replicas, in_sync, start: None, end: None, bytes: None }
}

/// The unread data at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    /// A record with this timestamp, in milliseconds since 1970.
    Since(i64),
    /// Only transaction markers.
    OnlyMarkers,
    Unknown,
}

/// The most transaction markers that are skipped to find a record.
const MARKERS_MAX: usize = 16;

/// Looks up the first record at or after each offset. The results are in the order of `positions`.
pub(crate) async fn pending_at(
    (internal, budget): (&KafkaClient, &RecordBudget),
    sample: &Sample,
    positions: &[(TopicPartition, i64)],
) -> Vec<Pending> {
    let mut found = vec![Pending::Unknown; positions.len()];
    let mut open: Vec<(usize, Position)> = Vec::new();
    for (slot, ((topic, index), offset)) in positions.iter().enumerate() {
        open.push((slot, ((topic.to_string(), *index), *offset)));
    }
    for _ in 0..MARKERS_MAX {
        let mut by_leader: BTreeMap<i32, BTreeSet<Position>> = BTreeMap::new();
        for (slot, position) in &open {
            if let leader @ 0.. = sample.leader(&positions[*slot].0) {
                by_leader.entry(leader).or_default().insert(position.clone());
            }
        }
        let keep = |_: &Position, batch: Result<FirstBatch, ErrorCode>| batch;
        let batches = first_batches::read(internal, DEBUG_REPLICA_ID, by_leader, &keep).await;
        let (mut slots, mut times) = (Vec::new(), Vec::new());
        for (slot, position) in std::mem::take(&mut open) {
            let Some(Ok(first)) = batches.get(&position) else { continue };
            let Some(Ok(batch)) = BatchIter::new(&first.bytes).next() else { continue };
            let header = batch.header();
            let next = header.base_offset.get() + i64::from(header.last_offset_delta) + 1;
            if !header.attributes.is_control() {
                slots.push(slot);
                times.push(record_timestamp(budget, first.bytes.clone(), position.1));
            } else if next >= first.high_watermark {
                found[slot] = Pending::OnlyMarkers;
            } else {
                open.push((slot, (position.0, next)));
            }
        }
        for (slot, time) in slots.into_iter().zip(join_all(times).await) {
            found[slot] = time.filter(|time| *time > 0).map_or(Pending::Unknown, Pending::Since);
        }
        if open.is_empty() {
            break;
        }
    }
    found
}

/// The timestamp of the batch's first record at or after an offset.
async fn record_timestamp(budget: &RecordBudget, bytes: Bytes, offset: i64) -> Option<i64> {
    let batch = BatchIter::new(&bytes).next()?.ok()?;
    let header = batch.header();
    // Timestamps in a batch are usually close to the first one, so decompressing megabytes is not worth it.
    let is_first = header.base_offset.get() >= offset;
    let is_large = bytes.len() > 256 * 1024;
    if is_first || is_large {
        return Some(header.base_timestamp.get());
    }
    // A list needs a hundred of these, so decompression must stay off the threads that serve clients.
    let find = move || {
        let batch = BatchIter::new(&bytes).next()?.ok()?;
        let records = batch.records(BATCH_BYTES_MAX).ok()?;
        let mut records = records.iter().map_while(Result::ok);
        records.find(|record| record.offset.get() >= offset).map(|record| record.timestamp.get())
    };
    budget.run(find).await.flatten()
}

/// Computes a group's lag at past times. Before its first known commit the group is assumed to be at that
/// offset, though it may have been further behind. The lag is `None` where an end offset is unknown.
pub(crate) fn lag_at(
    moments: &[i64],
    commits: &Commits,
    now: &BTreeMap<TopicPartition, i64>,
    ends: &[BTreeMap<TopicPartition, i64>],
) -> Vec<Option<i64>> {
    let behind = |moment: i64, ends: &BTreeMap<TopicPartition, i64>| {
        let partition_lag = |(partition, committed): (&TopicPartition, &i64)| {
            let history = commits.get(partition).map(Vec::as_slice).unwrap_or_default();
            let before = history.iter().take_while(|(time, _)| *time <= moment).last();
            let at = before.or_else(|| history.first()).map_or(*committed, |(_, offset)| *offset);
            Some((ends.get(partition)? - at).max(0))
        };
        now.iter().map(partition_lag).sum()
    };
    moments.iter().zip(ends).map(|(moment, ends)| behind(*moment, ends)).collect()
}

/// Returns the partitions' end offsets at a past time: the offset of the first later record.
pub(crate) async fn end_offsets_at(
    internal: &KafkaClient,
    sample: &Sample,
    partitions: &[TopicPartition],
    moment: i64,
) -> BTreeMap<TopicPartition, i64> {
    let isolation = Isolation::ReadUncommitted;
    let later = list_across_topics(internal, sample, partitions, moment + 1, isolation).await;
    let ends = later.into_iter().filter_map(|(key, later)| {
        let end = Some(later.ok()?).filter(|offset| *offset >= 0).or_else(|| sample.end(&key))?;
        Some((key, end))
    });
    ends.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockCluster;
    use ottla_platform::clock::{Clock, ManualClock};

    #[tokio::test]
    async fn reading_one_groups_history_does_not_block_another() {
        let clock: Clock = Arc::new(ManualClock::default());
        let (slow, quick) = (Arc::new(MockCluster::default()), Arc::new(MockCluster::default()));
        slow.hold_responses(true);
        let (history, budget) = (CommitHistory::default(), RecordBudget::default());
        let [slow_user, user] =
            [&slow, &quick].map(|host| KafkaClient::new(Arc::clone(host) as _, &clock));
        let mut first =
            std::pin::pin!(history.commits((&slow_user, &budget), "slow", Lookback::Hour));
        assert!(futures_util::poll!(&mut first).is_pending());
        {
            let other = history.commits((&user, &budget), "quick", Lookback::Hour);
            let mut other = std::pin::pin!(other);
            assert!(futures_util::poll!(&mut other).is_ready());
        }
        // A second query for the same group does not read the log again.
        let mut same = std::pin::pin!(history.commits((&user, &budget), "slow", Lookback::Hour));
        assert!(futures_util::poll!(&mut same).is_pending());
        slow.hold_responses(false);
        let (first, same) = tokio::join!(first, same);
        assert!(Arc::ptr_eq(&first.unwrap(), &same.unwrap()));
        assert_eq!((slow.metadata_requests(), quick.metadata_requests()), (1, 1));
    }

    #[test]
    fn past_lag_is_computed_from_commits_and_end_offsets() {
        let place = |index| (Arc::<str>::from("t"), index);
        let commits = Commits::from([(place(0), vec![(10, 5), (30, 20)])]);
        let now = BTreeMap::from([(place(0), 20), (place(1), 7)]);
        let ends = |a, b| BTreeMap::from([(place(0), a), (place(1), b)]);
        let lag = lag_at(
            &[5, 10, 29, 30],
            &commits,
            &now,
            &[ends(5, 7), ends(8, 7), ends(40, 9), ends(40, 9)],
        );
        assert_eq!(lag, [0, 3, 37, 22].map(Some));
        assert_eq!(lag_at(&[30], &commits, &now, &[BTreeMap::from([(place(0), 20)])]), [None]);
    }
}
