//! What a group did in the last hour, read where it stands anyway.
//!
//! Owns: commits out of `__consumer_offsets`, where partitions ended at earlier moments, and the age of a
//! record. Never: watches: nobody has to have looked for the past to be there. Whoever asks has been told the
//! group's offsets by the broker before; the log itself the broker reads on its own behalf.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest, TopicName};
use ottla_coordinator::group::{OffsetValue, RecordKey};
use ottla_coordinator::shard::partition_for;
use ottla_protocol::model::MonoTime;
use ottla_protocol::records::BatchIter;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::ask::{ONLOOKER, User, text};
use crate::offsets::offsets_at;
use crate::problem::{self, Problem};
use crate::room::Room;
use crate::sample::{OFFSETS, Partition, Place, Topic};
use crate::turns::Turns;

/// Of that log, for one question.
const BYTES_MAX: usize = 32 * 1024 * 1024;
const ROUND_BYTES: i32 = 4 * 1024 * 1024;
const BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Of a commit.
type TimeAndOffset = (i64, i64);
/// What was committed, in its order.
pub(crate) type Commits = BTreeMap<Place, Vec<TimeAndOffset>>;

/// How long an answer is good, and how much of the time reading may take.
const KEPT: Duration = Duration::from_secs(10);
const SHARE: u32 = 20;
/// So many groups are read about at once, and kept.
const READERS: usize = 4;
const KNOWN_MAX: usize = 64;

/// How far back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// An hour and a little more, to know where it began.
    Hour,
    /// To the start of the log, which has the last commit of each partition.
    All,
}

impl Reach {
    const fn since(self, now: i64) -> i64 {
        match self {
            Self::Hour => now - 75 * 60_000,
            Self::All => -2,
        }
    }
}

/// What was read a moment ago, for pages that ask again and again.
#[derive(Debug)]
pub(crate) struct Pasts {
    known: Mutex<BTreeMap<(String, Reach), Known>>,
    /// Whoever reads about a group: others who want the same wait, and find it.
    turns: Turns<(String, Reach)>,
    readers: Semaphore,
}

/// Commits, and until when they are good.
type Known = (MonoTime, Arc<Commits>);

impl Default for Pasts {
    fn default() -> Self {
        let (known, turns) = Default::default();
        Self { known, turns, readers: Semaphore::new(READERS) }
    }
}

impl Pasts {
    pub(crate) async fn commits(
        &self,
        (itself, room): (&User, &Room),
        group: &str,
        reach: Reach,
    ) -> Result<Arc<Commits>, Problem> {
        let key = (group.to_owned(), reach);
        if let Some(commits) = self.known(&key, itself) {
            return Ok(commits);
        }
        let _turn = self.turns.take(key.clone()).await;
        if let Some(commits) = self.known(&key, itself) {
            return Ok(commits);
        }
        let _reader = self.readers.acquire().await;
        let began = itself.clock().now();
        let since = reach.since(began.wall.get());
        let found = Arc::new(commits((itself, room), group, since).await?);
        let now = itself.clock().now().mono;
        let until = now.plus(KEPT.max(now.since(began.mono) * SHARE));
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            let oldest = known.iter().min_by_key(|(_, (until, _))| *until);
            let oldest = oldest.map(|(key, _)| key.clone());
            oldest.and_then(|key| known.remove(&key));
        }
        known.insert(key, (until, Arc::clone(&found)));
        Ok(found)
    }

    fn known(&self, key: &(String, Reach), itself: &User) -> Option<Arc<Commits>> {
        let now = itself.clock().now().mono;
        let mut held = self.known.lock();
        held.retain(|_, (until, _)| *until > now);
        held.get(key).map(|(_, commits)| Arc::clone(commits))
    }
}

/// What a group has committed since `since`, in milliseconds since 1970; -2 is the start of the log.
async fn commits(
    (itself, room): (&User, &Room),
    group: &str,
    since: i64,
) -> Result<Commits, Problem> {
    let name = TopicName(text(OFFSETS));
    let asked = MetadataRequestTopic::default().with_name(Some(name.clone()));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![asked]))
        .with_allow_auto_topic_creation(false);
    let topic = itself.ask(12, &request).await?.topics.into_iter().next();
    let partitions = topic.map(|topic| topic.partitions).unwrap_or_default();
    let count = u32::try_from(partitions.len()).ok().and_then(NonZeroU32::new);
    let Some(count) = count else { return Ok(Commits::new()) };
    let index = partition_for(group, count).get();
    let leader = partitions.iter().find(|of| of.partition_index == index);
    let leader = leader.map_or(-1, |of| of.leader_id.0);
    let topic = Topic { partitions: vec![led(index, leader)], ..Topic::default() };
    let begin = offsets_at(itself, OFFSETS, &topic, &[index], since).await?;
    let Some(mut next) = begin.get(&index).copied() else { return Ok(Commits::new()) };
    let (mut found, mut bytes) = (Commits::new(), 0);
    while bytes < BYTES_MAX {
        let partition = FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(next)
            .with_partition_max_bytes(ROUND_BYTES);
        let topic = FetchTopic::default().with_topic(name.clone()).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(ONLOOKER.into())
            .with_max_bytes(ROUND_BYTES)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let answer = itself.ask_node(leader, 12, &request).await?;
        let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let Some(data) = data else { break };
        problem::check(data.error_code, None)?;
        let records = data.records.unwrap_or_default();
        if records.is_empty() {
            break;
        }
        bytes += records.len();
        let name = group.to_owned();
        let read = room.work(move || commits_in(&records, &name)).await;
        let (end, commits) =
            read.ok_or_else(|| Problem::silent("the group's commits are unreadable"))?;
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

/// The offset after these batches, and what the group committed in them.
fn commits_in(bytes: &[u8], group: &str) -> (i64, Vec<(Place, TimeAndOffset)>) {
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
            if let Ok(RecordKey::Offset { group: of, topic, partition }) = RecordKey::decode(key)
                && *of == *group
                && let Ok(value) = OffsetValue::decode(value)
            {
                found.push(((topic, partition), (value.commit_timestamp.get(), value.offset)));
            }
        }
    }
    (end, found)
}

/// Just enough of a partition to ask its leader.
fn led(index: i32, leader: i32) -> Partition {
    let (replicas, in_sync) = (Vec::new(), Vec::new());
    Partition { index, leader, replicas, in_sync, start: None, end: None, bytes: 0 }
}

/// What waits at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waits {
    /// A record that was written then, in milliseconds since 1970.
    Since(i64),
    /// Nothing but marks where transactions ended.
    Nothing,
    Unknown,
}

/// Marks that are passed over to find a record.
const MARKS_MAX: usize = 16;

/// What the first record at or after an offset is like.
pub(crate) async fn waits_at(
    (itself, room): (&User, &Room),
    place: &Place,
    leader: i32,
    offset: i64,
) -> Waits {
    let mut next = offset;
    for _ in 0..MARKS_MAX {
        let Some((bytes, end)) = batch_at(itself, place, leader, next).await else { break };
        let Some(Ok(batch)) = BatchIter::new(&bytes).next() else { break };
        let header = batch.header();
        if !header.attributes.is_control() {
            let time = time_in(room, bytes, next).await;
            return time.filter(|time| *time > 0).map_or(Waits::Unknown, Waits::Since);
        }
        next = header.base_offset.get() + i64::from(header.last_offset_delta) + 1;
        if next >= end {
            return Waits::Nothing;
        }
    }
    Waits::Unknown
}

/// The batch with an offset, and where its partition ends.
async fn batch_at(
    itself: &User,
    (topic, partition): &Place,
    leader: i32,
    offset: i64,
) -> Option<(Bytes, i64)> {
    let wanted = FetchPartition::default()
        .with_partition(*partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1);
    let wanted =
        FetchTopic::default().with_topic(TopicName(text(topic))).with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_replica_id(ONLOOKER.into())
        .with_max_bytes(1)
        .with_session_epoch(-1)
        .with_topics(vec![wanted]);
    let answer = itself.ask_node(leader, 12, &request).await.ok()?;
    let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next()?;
    let end = data.high_watermark;
    data.records.filter(|_| data.error_code == 0).map(|bytes| (bytes, end))
}

/// When the first record of a batch at or after an offset was written.
async fn time_in(room: &Room, bytes: Bytes, offset: i64) -> Option<i64> {
    let batch = BatchIter::new(&bytes).next()?.ok()?;
    let header = batch.header();
    // All of a batch is seldom older than its first record by much; expanding MB for it is not worth it.
    let is_first = header.base_offset.get() >= offset;
    let is_large = bytes.len() > 256 * 1024;
    if is_first || is_large {
        return Some(header.base_timestamp.get());
    }
    // A list asks for a hundred of them, and expanding is no work for the threads that serve clients.
    let find = move || {
        let batch = BatchIter::new(&bytes).next()?.ok()?;
        let records = batch.records(BATCH_BYTES_MAX).ok()?;
        let mut records = records.iter().map_while(Result::ok);
        records.find(|record| record.offset.get() >= offset).map(|record| record.timestamp.get())
    };
    room.work(find).await.flatten()
}

/// How far a group was behind at moments of the past. Before its first commit it stood there, or further
/// back.
pub(crate) fn lag_at(
    moments: &[i64],
    commits: &Commits,
    now: &BTreeMap<Place, i64>,
    ends: &[BTreeMap<Place, i64>],
) -> Vec<i64> {
    let behind = |moment: i64, ends: &BTreeMap<Place, i64>| {
        let of_place = |(place, committed): (&Place, &i64)| {
            let history = commits.get(place).map(Vec::as_slice).unwrap_or_default();
            let before = history.iter().take_while(|(time, _)| *time <= moment).last();
            let at = before.or_else(|| history.first()).map_or(*committed, |(_, offset)| *offset);
            (ends.get(place).copied().unwrap_or(at) - at).max(0)
        };
        now.iter().map(of_place).sum()
    };
    moments.iter().zip(ends).map(|(moment, ends)| behind(*moment, ends)).collect()
}

/// Where partitions ended at a moment: before the first record that came later.
pub(crate) async fn ends_at(
    itself: &User,
    topics: &BTreeMap<Arc<str>, (&Topic, Vec<i32>)>,
    moment: i64,
) -> BTreeMap<Place, i64> {
    let mut ends = BTreeMap::new();
    for (name, (topic, partitions)) in topics {
        let later = offsets_at(itself, name, topic, partitions, moment + 1).await;
        let later = later.unwrap_or_default();
        for partition in partitions {
            let now = topic.partition(*partition).and_then(|of| of.end);
            if let Some(end) = later.get(partition).copied().or(now) {
                ends.insert((Arc::clone(name), *partition), end);
            }
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pretended::Cluster;
    use ottla_platform::clock::{Clock, ManualClock};

    #[tokio::test]
    async fn a_group_does_not_wait_for_what_is_read_about_another() {
        let clock: Clock = Arc::new(ManualClock::default());
        let (slow, quick) = (Arc::new(Cluster::default()), Arc::new(Cluster::default()));
        slow.hold(true);
        let (pasts, room) = (Pasts::default(), Room::default());
        let [slow_user, user] = [&slow, &quick].map(|of| User::new(Arc::clone(of) as _, &clock));
        let mut first = std::pin::pin!(pasts.commits((&slow_user, &room), "slow", Reach::Hour));
        assert!(futures_util::poll!(&mut first).is_pending());
        {
            let other = pasts.commits((&user, &room), "quick", Reach::Hour);
            let mut other = std::pin::pin!(other);
            assert!(futures_util::poll!(&mut other).is_ready());
        }
        // Who wants the same does not have it read twice.
        let mut same = std::pin::pin!(pasts.commits((&user, &room), "slow", Reach::Hour));
        assert!(futures_util::poll!(&mut same).is_pending());
        slow.hold(false);
        let (first, same) = tokio::join!(first, same);
        assert!(Arc::ptr_eq(&first.unwrap(), &same.unwrap()));
        assert_eq!((slow.looks(), quick.looks()), (1, 1));
    }

    #[test]
    fn the_past_is_told_by_commits_and_ends() {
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
        assert_eq!(lag, [0, 3, 37, 22]);
    }
}
