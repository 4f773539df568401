//! Reading spans of a topic's partitions, a little at a time.
//!
//! Owns: the rounds of Fetch requests for a `merge`. Never: looks into a batch, or keeps
//! anything between two requests of the page: how far it is stands in what the page sends back. Invariants: a
//! request ends after a share of a second or some MB, so that a search can be stopped at any time; one user
//! searches once at a time, and rests as long as a round took: clients go first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, TopicName};
use ottla_platform::lane::Lane;
use ottla_protocol::error_code::ErrorCode;

use crate::ask::{ONLOOKER, User, text};
use crate::find::Find;
use crate::merge::{Merge, Merged};
use crate::offsets::offsets_at;
use crate::problem::{self, Problem};
use crate::room::Room;
use crate::sample::Topic;
use crate::sieve::{FETCH_VERSION, Sieve, Sifted, has_records, partitions_with_records};
use crate::span::{Cursor, FOREVER, Span};

/// What one request of the page may take.
const TIME_MAX: Duration = Duration::from_millis(300);
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// What one round asks for in all, and of each partition at least. A search asks for more: to find a range
/// keeps a thread from clients, as long for a short one as for a long one.
const ROUND_BYTES: i32 = 1024 * 1024;
const SEARCH_ROUND_BYTES: i32 = 8 * 1024 * 1024;
const PARTITION_BYTES: i32 = 64 * 1024;
/// The narrowest window of offsets that is read for "newest first".
const WINDOW_MIN: i64 = 4;
const SEARCH_WINDOW_MIN: i64 = 250;

const COMMITTED: i8 = 1;
const UNCOMMITTED: i8 = 0;

/// What is to be read.
#[derive(Debug)]
pub(crate) struct Reading<'a> {
    pub(crate) user: &'a User,
    pub(crate) room: &'a Room,
    pub(crate) name: &'a str,
    pub(crate) topic: &'a Topic,
    pub(crate) find: &'a Find,
    /// From the newest on.
    pub(crate) backwards: bool,
    pub(crate) limit: usize,
    /// How long to wait for the first record, in milliseconds.
    pub(crate) wait_ms: i32,
}

/// What one request has read.
#[derive(Debug, Default)]
pub(crate) struct Cost {
    /// Records looked at, and their bytes.
    pub(crate) seen: u64,
    pub(crate) bytes: usize,
}

/// The state of one request.
struct Progress {
    merge: Merge,
    cost: Cost,
    /// Last stable offsets that reading has run into. Beyond them only `read_uncommitted` returns records.
    stable: BTreeMap<i32, i64>,
}

/// What a Fetch gave of one partition.
struct Piece {
    span: Span,
    data: PartitionData,
    sieve: Arc<Sieve>,
    /// Partitions that share the limits of the same response.
    sharing: usize,
}

impl Reading<'_> {
    /// Reads on from the cursors.
    pub(crate) async fn go_on(
        &self,
        cursors: BTreeMap<i32, Cursor>,
    ) -> Result<(Merged, Cost), Problem> {
        let clock = self.user.clock();
        let partitions: Vec<i32> = cursors.keys().copied().collect();
        let mut merge = Merge::new(cursors, self.backwards, self.limit);
        if self.backwards {
            let starts = offsets_at(self.user, self.name, self.topic, &partitions, -2).await?;
            for (partition, start) in starts {
                merge.set_log_start(partition, start);
            }
        }
        let began = clock.now().mono;
        let mut progress = Progress { merge, cost: Cost::default(), stable: BTreeMap::new() };
        let window_min = if self.find.is_search() { SEARCH_WINDOW_MIN } else { WINDOW_MIN };
        let mut due = progress.merge.next_spans(window_min);
        while !due.is_empty() {
            let (round, stable_before) = (clock.now().mono, progress.stable.len());
            let is_idle = progress.cost.seen == 0 && progress.stable.is_empty();
            let wait_ms = if is_idle { self.wait_ms } else { 0 };
            let mut has_moved = false;
            for piece in self.fetch(&due, &progress.stable, wait_ms).await? {
                has_moved |= self.take(piece, &mut progress).await?;
            }
            let now = clock.now().mono;
            let is_spent = now.since(began) >= TIME_MAX || progress.cost.bytes >= BYTES_MAX;
            // The next request would not know about an open transaction that this round has found.
            let may_end = progress.stable.len() == stable_before;
            if may_end && (is_spent || progress.merge.follows() && !has_moved) {
                break;
            }
            due = progress.merge.next_spans(window_min);
            if self.find.is_search() && !due.is_empty() {
                clock.sleep_until(now.plus(now.since(round))).await;
            }
        }
        Ok((progress.merge.finish(), progress.cost))
    }

    const fn round_bytes(&self) -> i32 {
        if self.find.is_search() { SEARCH_ROUND_BYTES } else { ROUND_BYTES }
    }

    /// What is asked for of one of so many partitions: more than a page does only as far as the span has it.
    fn bytes_for(&self, index: i32, span: Span, partitions: usize) -> i32 {
        let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
        let least = (ROUND_BYTES / count).max(PARTITION_BYTES);
        let Some(of) = self.topic.partition(index) else { return least };
        let records = of.start.zip(of.end).map_or(0, |(start, end)| end - start);
        let each = of.bytes.checked_div(records).unwrap_or(0);
        let left = (span.high - span.next).saturating_mul(each + each / 4);
        i32::try_from(left).unwrap_or(i32::MAX).min(self.round_bytes() / count).max(least)
    }

    const fn lane(&self) -> &Lane {
        self.room.lane(self.find.is_search())
    }

    async fn fetch(
        &self,
        due: &[(i32, Span)],
        stable: &BTreeMap<i32, i64>,
        wait_ms: i32,
    ) -> Result<Vec<Piece>, Problem> {
        let spans: &BTreeMap<i32, Span> = &due.iter().copied().collect();
        let mut asked: BTreeMap<(i32, i8), Vec<FetchPartition>> = BTreeMap::new();
        for (index, span) in due {
            let leader = self.topic.partition(*index).map_or(-1, |of| of.leader);
            if leader < 0 {
                return Err(Problem::silent(format!("partition {index} has no leader now")));
            }
            let is_open = stable.get(index).is_some_and(|stable| span.next >= *stable);
            let isolation = if is_open { UNCOMMITTED } else { COMMITTED };
            let partition = FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(span.next)
                .with_partition_max_bytes(self.bytes_for(*index, *span, due.len()));
            asked.entry((leader, isolation)).or_default().push(partition);
        }
        let answers = asked.into_iter().map(|((leader, isolation), partitions)| async move {
            let sieve = self.sieve(spans, &partitions, isolation);
            let user = self.user.in_lane(self.lane(), self.find.is_search().then(|| sieve.clone()));
            let topic = FetchTopic::default()
                .with_topic(TopicName(text(self.name)))
                .with_partitions(partitions);
            let request = FetchRequest::default()
                .with_replica_id(ONLOOKER.into())
                .with_max_wait_ms(wait_ms)
                .with_min_bytes(i32::from(wait_ms > 0))
                .with_max_bytes(self.round_bytes())
                .with_isolation_level(isolation)
                .with_session_epoch(-1)
                .with_topics(vec![topic]);
            (Arc::new(sieve), user.ask_node(leader, FETCH_VERSION, &request).await)
        });
        // A search keeps one broker busy at a time, whatever they share; who waits does so at all of them.
        let at_once = if self.find.is_search() && wait_ms == 0 { 1 } else { usize::MAX };
        let answers: Vec<_> =
            stream::iter(answers.collect::<Vec<_>>()).buffered(at_once).collect().await;
        let mut pieces = Vec::new();
        for (sieve, answer) in answers {
            let answer = answer?;
            problem::check(answer.error_code, None)?;
            let sharing = partitions_with_records(&answer);
            for data in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
                let Some(span) = spans.get(&data.partition_index).copied() else { continue };
                pieces.push(Piece { span, data, sieve: Arc::clone(&sieve), sharing });
            }
        }
        Ok(pieces)
    }

    fn sieve(&self, spans: &BTreeMap<i32, Span>, asked: &[FetchPartition], isolation: i8) -> Sieve {
        let spans = asked.iter().filter_map(|of| Some((of.partition, *spans.get(&of.partition)?)));
        let (find, is_open) = (self.find.clone(), isolation == UNCOMMITTED);
        Sieve {
            find,
            limit: self.limit,
            backwards: self.backwards,
            is_open,
            spans: spans.collect(),
        }
    }

    /// Adds one partition's response to the merge; returns whether its cursor has moved.
    async fn take(&self, piece: Piece, progress: &mut Progress) -> Result<bool, Problem> {
        let (partition, span) = (piece.data.partition_index, piece.span);
        let skip_to = |next| Sifted { next, ..Sifted::default() };
        let found = if piece.data.error_code == ErrorCode::OffsetOutOfRange.code() {
            // Retention was faster.
            let start = offsets_at(self.user, self.name, self.topic, &[partition], -2).await?;
            let start = start.get(&partition).copied().unwrap_or(span.high);
            progress.merge.set_log_start(partition, start);
            skip_to(if start > span.next { start.min(span.high) } else { span.high })
        } else if has_records(&piece.data) {
            let sifted = self.lane().work(move || piece.sieve.sifted(&piece.data, piece.sharing));
            sifted.await.ok_or_else(|| Problem::silent("reading failed"))?.map_err(|error| {
                Problem::silent(format!("partition {partition} is unreadable here: {error}"))
            })?
        } else {
            problem::check(piece.data.error_code, None)?;
            let (stable, end) = (piece.data.last_stable_offset, piece.data.high_watermark);
            if !piece.sieve.is_open && (stable..end).contains(&span.next) {
                progress.stable.insert(partition, stable);
            }
            if span.next < end || span.high == FOREVER {
                return Ok(false);
            }
            skip_to(span.high)
        };
        let has_moved = found.next != span.next;
        progress.cost.seen += found.seen;
        progress.cost.bytes += found.bytes;
        progress.merge.add(partition, span, found);
        Ok(has_moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{Caller, Question, Sight};
    use crate::pretended::framed;
    use crate::sample::Partition;
    use bytes::Bytes;
    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
    use kafka_protocol::protocol::Decodable as _;
    use ottla_platform::clock::{Clock, Sleep, SystemClock, TimeSource};
    use ottla_protocol::model::{MonoTime, Now, Timestamp};
    use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};
    use ottla_security::Principal;
    use parking_lot::Mutex;
    use std::net::IpAddr;

    /// Work takes time, and so does rest; nobody waits for either.
    #[derive(Clone, Debug, Default)]
    struct Times(Arc<Mutex<(Duration, Duration)>>);

    impl TimeSource for Times {
        fn now(&self) -> Now {
            let (worked, rested) = *self.0.lock();
            Now { mono: MonoTime::from_start(worked + rested), wall: Timestamp(1) }
        }

        fn sleep_until(&self, deadline: MonoTime) -> Sleep {
            let times = self.clone();
            Box::pin(async move {
                let rest = deadline.since(times.now().mono);
                times.0.lock().1 += rest;
            })
        }
    }

    /// A log without an end: each fetch takes 50 ms and gives a batch of 1000 records.
    #[derive(Debug, Default)]
    struct Log {
        times: Times,
        is_silent: bool,
    }

    impl Caller for Log {
        fn principal(&self) -> Principal {
            Principal::user("ann")
        }

        fn address(&self) -> IpAddr {
            [127, 0, 0, 1].into()
        }

        fn is_known(&self) -> bool {
            true
        }

        fn sight(&self) -> Option<Sight> {
            None
        }

        fn call(&self, mut asked: Question) -> BoxFuture<'static, Result<Bytes, String>> {
            let request = FetchRequest::decode(&mut asked.body, asked.api_version).unwrap();
            let from = request.topics[0].partitions[0].fetch_offset;
            self.times.0.lock().0 += Duration::from_millis(50);
            if self.is_silent {
                return Box::pin(std::future::pending());
            }
            let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
            for _ in 0..1000 {
                let (key, value) = (None, Some(&[b'x'; 100][..]));
                batch
                    .push(NewRecord { timestamp: Timestamp(1), key, value, headers: &[] })
                    .unwrap();
            }
            let mut batch = batch.build().unwrap().to_vec();
            // A batch begins with its offset.
            batch[..8].copy_from_slice(&from.to_be_bytes());
            let data = PartitionData::default()
                .with_high_watermark(1 << 40)
                .with_last_stable_offset(1 << 40)
                .with_records(Some(batch.into()));
            let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
            let answer = FetchResponse::default().with_responses(vec![topic]);
            Box::pin(std::future::ready(Ok(framed(&answer, asked.api_version))))
        }
    }

    /// Reads one slice; gives how many records that was, and how long it worked and rested.
    async fn slice(text: &str) -> (u64, Duration, Duration) {
        let times = Times::default();
        let clock: Clock = Arc::new(times.clone());
        let log = Log { times: times.clone(), is_silent: false };
        let (user, room) = (User::new(Arc::new(log), &clock), Room::default());
        let (replicas, in_sync, start, end) = Default::default();
        let led = Partition { index: 0, leader: 1, replicas, in_sync, start, end, bytes: 0 };
        let topic = Topic { partitions: vec![led], ..Topic::default() };
        let find = Find { text: text.to_owned(), ..Find::default() };
        let reading = Reading {
            user: &user,
            room: &room,
            name: "t",
            topic: &topic,
            find: &find,
            backwards: false,
            limit: 100,
            wait_ms: 0,
        };
        let spans = BTreeMap::from([(0, Span { low: 0, next: 0, high: 1 << 30 }.into())]);
        let (_, read) = reading.go_on(spans).await.unwrap();
        let (worked, rested) = *times.0.lock();
        (read.seen, worked, rested)
    }

    #[test]
    fn a_search_asks_for_more_as_far_as_it_looks() {
        let clock: Clock = Arc::new(Times::default());
        let (user, room) = (User::new(Arc::new(Log::default()), &clock), Room::default());
        let (start, end, bytes) = (Some(0), Some(1_000_000), 1_000_000_000);
        let led = |leader| {
            let (replicas, in_sync) = Default::default();
            Partition { index: leader, leader, replicas, in_sync, start, end, bytes }
        };
        let topic = Topic { partitions: vec![led(1)], ..Topic::default() };
        let find = &Find { text: "x".to_owned(), ..Find::default() };
        let (user, room, topic, name) = (&user, &room, &topic, "t");
        let (backwards, limit, wait_ms) = (false, 100, 0);
        let search = Reading { user, room, name, topic, find, backwards, limit, wait_ms };
        let asked = |index, high| search.bytes_for(index, Span { low: 0, next: 0, high }, 1);
        assert_eq!(asked(1, FOREVER), SEARCH_ROUND_BYTES);
        assert_eq!((asked(1, 2000), asked(1, 10)), (2_500_000, ROUND_BYTES));
    }

    /// How many of three leaders are asked before the first has answered.
    async fn asked_at_once(text: &str, wait_ms: i32) -> u32 {
        let times = Times::default();
        let clock = SystemClock::shared();
        let log = Log { times: times.clone(), is_silent: true };
        let (user, room) = (User::new(Arc::new(log), &clock), Room::default());
        let led = |index| {
            let (replicas, in_sync, start, end) = Default::default();
            Partition { index, leader: index, replicas, in_sync, start, end, bytes: 0 }
        };
        let topic = Topic { partitions: (0..3).map(led).collect(), ..Topic::default() };
        let find = &Find { text: text.to_owned(), ..Find::default() };
        let (user, room, topic, name) = (&user, &room, &topic, "t");
        let reading =
            Reading { user, room, name, topic, find, backwards: false, limit: 9, wait_ms };
        let spans = (0..3).map(|index| (index, Span { low: 0, next: 0, high: 9 }.into())).collect();
        assert!(reading.go_on(spans).now_or_never().is_none());
        (times.0.lock().0.as_millis() / 50) as u32
    }

    #[tokio::test]
    async fn a_search_asks_one_leader_at_a_time_unless_it_waits_for_records() {
        assert_eq!(asked_at_once("x", 0).await, 1);
        assert_eq!((asked_at_once("x", 500).await, asked_at_once("", 0).await), (3, 3));
    }

    #[tokio::test]
    async fn a_search_ends_soon_and_rests_as_long_as_it_works() {
        let (seen, worked, rested) = slice("nobody has this").await;
        assert!(worked + rested <= TIME_MAX + Duration::from_millis(100), "{worked:?} {rested:?}");
        assert!(rested * 5 >= worked * 3, "{worked:?} of work, {rested:?} of rest");
        assert!((1000..=4000).contains(&seen), "{seen} records");
        // A page of records is there at once.
        let (seen, worked, rested) = slice("").await;
        assert_eq!((seen, worked, rested), (100, Duration::from_millis(50), Duration::ZERO));
    }
}
