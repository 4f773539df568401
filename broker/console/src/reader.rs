//! Reads offset ranges of a topic's partitions in short rounds of Fetch requests, and feeds them to a
//! `merge`.
//!
//! This module does not decode batches. It keeps no state between requests: the page sends the cursors back.
//!
//! Invariants: a request ends after a fraction of a second or a few MB, so that a search can be stopped at
//! any time. A user runs one search at a time, and a search sleeps after each round for as long as the round
//! took, so that clients have priority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, TopicName};
use ottla_client::offsets::DEBUG_REPLICA_ID;
use ottla_client::text;
use ottla_platform::background::BackgroundThread;
use ottla_protocol::error_code::ErrorCode;

use crate::budget::RecordBudget;
use crate::client::KafkaClient;
use crate::cursor::{Cursor, Span, UNBOUNDED};
use crate::decoder::Decoder;
use crate::error::{self, ConsoleError};
use crate::filter::{ScanResult, SearchFilter, has_records, partitions_with_records};
use crate::merge::{Merge, Merged};
use crate::offsets::offsets_at;
use crate::sample::Topic;
use crate::schema_loader::SchemaLoader;
use crate::search::SearchTerm;

/// The time and byte limits of one request from the page.
const TIME_MAX: Duration = Duration::from_millis(300);
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// The total fetch size of a round, and the minimum per partition. A search fetches more: locating a range
/// occupies a thread that serves clients, and takes as long for a short range as for a long one.
const ROUND_BYTES: i32 = 1024 * 1024;
const SEARCH_ROUND_BYTES: i32 = 8 * 1024 * 1024;
const PARTITION_BYTES: i32 = 64 * 1024;
/// The narrowest window of offsets that is read for "newest first".
const WINDOW_MIN: i64 = 4;
const SEARCH_WINDOW_MIN: i64 = 250;

const COMMITTED: i8 = 1;
const UNCOMMITTED: i8 = 0;

/// The parameters of one read.
#[derive(Debug)]
pub(crate) struct RecordReader<'a> {
    pub(crate) user: &'a KafkaClient,
    pub(crate) budget: &'a RecordBudget,
    pub(crate) name: &'a str,
    pub(crate) topic: &'a Topic,
    pub(crate) find: &'a SearchTerm,
    /// Newest records first.
    pub(crate) backwards: bool,
    pub(crate) limit: usize,
    /// How long to wait for the first record, in milliseconds.
    pub(crate) wait_ms: i32,
}

/// How much one request has scanned.
#[derive(Debug, Default)]
pub(crate) struct ScanStats {
    /// The number of records scanned, and their bytes.
    pub(crate) records: u64,
    pub(crate) bytes: usize,
    /// A reason why the search could not decode a record.
    pub(crate) undecoded: Option<String>,
}

/// The state of one request.
struct Progress {
    merge: Merge,
    stats: ScanStats,
    schemas: SchemaLoader,
    /// Last stable offsets that reading has run into. Beyond them only `read_uncommitted` returns records.
    stable: BTreeMap<i32, i64>,
}

/// One partition's part of a Fetch response.
struct FetchedPartition {
    span: Span,
    data: PartitionData,
    filter: Arc<SearchFilter>,
    /// Partitions that share the limits of the same response.
    sharing: usize,
}

impl RecordReader<'_> {
    /// Continues reading from the cursors.
    pub(crate) async fn read_from(
        &self,
        cursors: BTreeMap<i32, Cursor>,
    ) -> Result<(Merged, ScanStats), ConsoleError> {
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
        let schemas = SchemaLoader::new(self.user.registry(), self.name);
        let mut progress =
            Progress { merge, schemas, stats: ScanStats::default(), stable: BTreeMap::new() };
        let window_min = if self.find.is_search() { SEARCH_WINDOW_MIN } else { WINDOW_MIN };
        let mut due = progress.merge.next_spans(window_min);
        while !due.is_empty() {
            let (round, stable_before) = (clock.now().mono, progress.stable.len());
            let is_idle = progress.stats.records == 0 && progress.stable.is_empty();
            let wait_ms = if is_idle { self.wait_ms } else { 0 };
            let mut has_moved = false;
            for fetched in self.fetch(&due, &progress.stable, wait_ms).await? {
                has_moved |= self.add_to_merge(fetched, &mut progress).await?;
            }
            let now = clock.now().mono;
            let is_over_budget = now.since(began) >= TIME_MAX || progress.stats.bytes >= BYTES_MAX;
            // The next request would not know about an open transaction that this round has found.
            let may_end = progress.stable.len() == stable_before;
            if may_end && (is_over_budget || progress.merge.follows() && !has_moved) {
                break;
            }
            due = progress.merge.next_spans(window_min);
            if self.find.is_search() && !due.is_empty() {
                clock.sleep_until(now.plus(now.since(round))).await;
            }
        }
        Ok((progress.merge.finish(), progress.stats))
    }

    const fn round_bytes(&self) -> i32 {
        if self.find.is_search() { SEARCH_ROUND_BYTES } else { ROUND_BYTES }
    }

    /// The fetch size for one of `partitions` partitions. It exceeds the size used for browsing only up to
    /// the estimated size of the span.
    fn bytes_for(&self, index: i32, span: Span, partitions: usize) -> i32 {
        let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
        let min_bytes = (ROUND_BYTES / count).max(PARTITION_BYTES);
        let Some(partition) = self.topic.partition(index) else { return min_bytes };
        let records = partition.start.zip(partition.end).map_or(0, |(start, end)| end - start);
        let record_bytes =
            partition.bytes.and_then(|bytes| bytes.checked_div(records)).unwrap_or(0);
        let left = (span.high - span.next).saturating_mul(record_bytes + record_bytes / 4);
        i32::try_from(left).unwrap_or(i32::MAX).min(self.round_bytes() / count).max(min_bytes)
    }

    const fn thread(&self) -> &BackgroundThread {
        self.budget.thread(self.find.is_search())
    }

    async fn fetch(
        &self,
        due: &[(i32, Span)],
        stable: &BTreeMap<i32, i64>,
        wait_ms: i32,
    ) -> Result<Vec<FetchedPartition>, ConsoleError> {
        let spans: &BTreeMap<i32, Span> = &due.iter().copied().collect();
        let mut requested: BTreeMap<(i32, i8), Vec<FetchPartition>> = BTreeMap::new();
        for (index, span) in due {
            let leader = self.topic.partition(*index).map_or(-1, |state| state.leader);
            if leader < 0 {
                return Err(ConsoleError::unavailable(format!(
                    "partition {index} has no leader now"
                )));
            }
            let is_open = stable.get(index).is_some_and(|stable| span.next >= *stable);
            let isolation = if is_open { UNCOMMITTED } else { COMMITTED };
            let partition = FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(span.next)
                .with_partition_max_bytes(self.bytes_for(*index, *span, due.len()));
            requested.entry((leader, isolation)).or_default().push(partition);
        }
        let responses = requested.into_iter().map(|((leader, isolation), partitions)| async move {
            let filter = self.filter_for(spans, &partitions, isolation);
            let user = self
                .user
                .in_background(self.thread(), self.find.is_search().then(|| filter.clone()));
            let topic = FetchTopic::default()
                .with_topic(TopicName(text(self.name)))
                .with_partitions(partitions);
            let request = FetchRequest::default()
                .with_replica_id(DEBUG_REPLICA_ID.into())
                .with_max_wait_ms(wait_ms)
                .with_min_bytes(i32::from(wait_ms > 0))
                .with_max_bytes(self.round_bytes())
                .with_isolation_level(isolation)
                .with_session_epoch(-1)
                .with_topics(vec![topic]);
            (Arc::new(filter), user.call(Some(leader), request).await)
        });
        // A search loads one broker at a time, since brokers may share hardware. A long poll waits at all of
        // them at once.
        let concurrency = if self.find.is_search() && wait_ms == 0 { 1 } else { usize::MAX };
        let responses: Vec<_> =
            stream::iter(responses.collect::<Vec<_>>()).buffered(concurrency).collect().await;
        let mut fetched = Vec::new();
        for (filter, response) in responses {
            let response = response?;
            error::check(response.error_code, None)?;
            let sharing = partitions_with_records(&response);
            for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                let Some(span) = spans.get(&data.partition_index).copied() else { continue };
                fetched.push(FetchedPartition { span, data, filter: Arc::clone(&filter), sharing });
            }
        }
        Ok(fetched)
    }

    fn filter_for(
        &self,
        spans: &BTreeMap<i32, Span>,
        requested: &[FetchPartition],
        isolation: i8,
    ) -> SearchFilter {
        let spans = requested
            .iter()
            .filter_map(|request| Some((request.partition, *spans.get(&request.partition)?)));
        let (find, is_open) = (self.find.clone(), isolation == UNCOMMITTED);
        SearchFilter {
            find,
            limit: self.limit,
            backwards: self.backwards,
            is_open,
            spans: spans.collect(),
            uses_schemas: self.user.registry().is_some(),
        }
    }

    /// Adds one partition's response to the merge; returns whether its cursor has moved.
    async fn add_to_merge(
        &self,
        fetched: FetchedPartition,
        progress: &mut Progress,
    ) -> Result<bool, ConsoleError> {
        let (partition, span) = (fetched.data.partition_index, fetched.span);
        let skip_to = |next| ScanResult { next, ..ScanResult::default() };
        let found = if fetched.data.error_code == ErrorCode::OffsetOutOfRange.code() {
            // Retention deleted the records before they were read.
            let start = offsets_at(self.user, self.name, self.topic, &[partition], -2).await?;
            let start = start.get(&partition).copied().unwrap_or(span.high);
            progress.merge.set_log_start(partition, start);
            skip_to(if start > span.next { start.min(span.high) } else { span.high })
        } else if has_records(&fetched.data) {
            let filtered = progress.schemas.run(self.thread(), move |decoder: &mut Decoder| {
                fetched.filter.scan_result(&fetched.data, fetched.sharing, decoder)
            });
            filtered.await.ok_or_else(|| ConsoleError::unavailable("reading failed"))?.map_err(
                |error| {
                    ConsoleError::unavailable(format!(
                        "cannot read the records of partition {partition}: {error}"
                    ))
                },
            )?
        } else {
            error::check(fetched.data.error_code, None)?;
            let (stable, end) = (fetched.data.last_stable_offset, fetched.data.high_watermark);
            if !fetched.filter.is_open && (stable..end).contains(&span.next) {
                progress.stable.insert(partition, stable);
            }
            if span.next < end || span.high == UNBOUNDED {
                return Ok(false);
            }
            skip_to(span.high)
        };
        let has_moved = found.next != span.next;
        progress.stats.records += found.seen;
        progress.stats.bytes += found.bytes;
        if found.undecoded.is_some() {
            progress.stats.undecoded.clone_from(&found.undecoded);
        }
        progress.merge.add(partition, span, found);
        Ok(has_moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{Caller, ConsoleRequest, Visibility};
    use crate::mock::response_frame;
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

    /// A clock that adds up working time and sleeping time without really waiting.
    #[derive(Clone, Debug, Default)]
    struct MockClock(Arc<Mutex<(Duration, Duration)>>);

    impl TimeSource for MockClock {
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

    /// An endless log: each fetch takes 50 ms and returns a batch of 1000 records.
    #[derive(Debug, Default)]
    struct MockLog {
        times: MockClock,
        hangs: bool,
    }

    impl Caller for MockLog {
        fn principal(&self) -> Principal {
            Principal::user("ann")
        }

        fn address(&self) -> IpAddr {
            [127, 0, 0, 1].into()
        }

        fn is_authenticated(&self) -> bool {
            true
        }

        fn visibility(&self) -> Option<Visibility> {
            None
        }

        fn call(&self, mut requested: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
            let request = FetchRequest::decode(&mut requested.body, requested.api_version).unwrap();
            let from = request.topics[0].partitions[0].fetch_offset;
            self.times.0.lock().0 += Duration::from_millis(50);
            if self.hangs {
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
            let response = FetchResponse::default().with_responses(vec![topic]);
            Box::pin(std::future::ready(Ok(response_frame(&response, requested.api_version))))
        }
    }

    /// Runs one request. Returns the number of records scanned, the time worked and the time slept.
    async fn read_once(text: &str) -> (u64, Duration, Duration) {
        let times = MockClock::default();
        let clock: Clock = Arc::new(times.clone());
        let log = MockLog { times: times.clone(), hangs: false };
        let (user, budget) = (KafkaClient::new(Arc::new(log), &clock), RecordBudget::default());
        let (replicas, in_sync, start, end) = Default::default();
        let led = Partition { index: 0, leader: 1, replicas, in_sync, start, end, bytes: None };
        let topic = Topic { partitions: vec![led], ..Topic::default() };
        let find = SearchTerm { text: text.to_owned(), ..SearchTerm::default() };
        let reader = RecordReader {
            user: &user,
            budget: &budget,
            name: "t",
            topic: &topic,
            find: &find,
            backwards: false,
            limit: 100,
            wait_ms: 0,
        };
        let spans = BTreeMap::from([(0, Span { low: 0, next: 0, high: 1 << 30 }.into())]);
        let (_, read) = reader.read_from(spans).await.unwrap();
        let (worked, rested) = *times.0.lock();
        (read.records, worked, rested)
    }

    #[test]
    fn a_search_fetches_more_up_to_the_size_of_its_span() {
        let clock: Clock = Arc::new(MockClock::default());
        let (user, budget) =
            (KafkaClient::new(Arc::new(MockLog::default()), &clock), RecordBudget::default());
        let (start, end, bytes) = (Some(0), Some(1_000_000), Some(1_000_000_000));
        let led = |leader| {
            let (replicas, in_sync) = Default::default();
            Partition { index: leader, leader, replicas, in_sync, start, end, bytes }
        };
        let topic = Topic { partitions: vec![led(1)], ..Topic::default() };
        let find = &SearchTerm { text: "x".to_owned(), ..SearchTerm::default() };
        let (user, budget, topic, name) = (&user, &budget, &topic, "t");
        let (backwards, limit, wait_ms) = (false, 100, 0);
        let search = RecordReader { user, budget, name, topic, find, backwards, limit, wait_ms };
        let requested = |index, high| search.bytes_for(index, Span { low: 0, next: 0, high }, 1);
        assert_eq!(requested(1, UNBOUNDED), SEARCH_ROUND_BYTES);
        assert_eq!((requested(1, 2000), requested(1, 10)), (2_500_000, ROUND_BYTES));
    }

    /// How many of three leaders get a request before the first one responds.
    async fn concurrent_fetches(text: &str, wait_ms: i32) -> u32 {
        let times = MockClock::default();
        let clock = SystemClock::shared();
        let log = MockLog { times: times.clone(), hangs: true };
        let (user, budget) = (KafkaClient::new(Arc::new(log), &clock), RecordBudget::default());
        let led = |index| {
            let (replicas, in_sync, start, end) = Default::default();
            Partition { index, leader: index, replicas, in_sync, start, end, bytes: None }
        };
        let topic = Topic { partitions: (0..3).map(led).collect(), ..Topic::default() };
        let find = &SearchTerm { text: text.to_owned(), ..SearchTerm::default() };
        let (user, budget, topic, name) = (&user, &budget, &topic, "t");
        let reader =
            RecordReader { user, budget, name, topic, find, backwards: false, limit: 9, wait_ms };
        let spans = (0..3).map(|index| (index, Span { low: 0, next: 0, high: 9 }.into())).collect();
        assert!(reader.read_from(spans).now_or_never().is_none());
        (times.0.lock().0.as_millis() / 50) as u32
    }

    #[tokio::test]
    async fn a_search_fetches_from_one_leader_at_a_time_unless_it_waits_for_records() {
        assert_eq!(concurrent_fetches("x", 0).await, 1);
        assert_eq!((concurrent_fetches("x", 500).await, concurrent_fetches("", 0).await), (3, 3));
    }

    #[tokio::test]
    async fn a_search_request_ends_soon_and_sleeps_as_long_as_it_works() {
        let (seen, worked, rested) = read_once("no record has this").await;
        assert!(worked + rested <= TIME_MAX + Duration::from_millis(100), "{worked:?} {rested:?}");
        assert!(rested * 5 >= worked * 3, "{worked:?} of work, {rested:?} of rest");
        assert!((1000..=4000).contains(&seen), "{seen} records");
        // Browsing without a search never sleeps.
        let (seen, worked, rested) = read_once("").await;
        assert_eq!((seen, worked, rested), (100, Duration::from_millis(50), Duration::ZERO));
    }
}
