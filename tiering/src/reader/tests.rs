//! Tests of remote reads against a store that is slow, and that truncates and corrupts responses.
//!
//! No test sleeps: the clock advances when all tasks are idle, and all work runs on one thread.

mod damage;
mod memory;

use std::cell::Cell;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::poll;
use ottla_config::ConfigLayers;
use ottla_config::layers::Values;
use ottla_config::tiered_storage::{EncryptionConfig, KeyPairConfig};
use ottla_object_store::KeyRing;
use ottla_object_store::memory::{Faults, MemoryStore};
use ottla_platform::clock::{ManualClock, TimeSource as _};
use ottla_platform::host::{NetworkFuture, SimulatedListener, SimulatedNetwork};
use ottla_platform::live_config::Configuration;
use ottla_platform::memory::Pool;
use ottla_platform::stream::ByteStream;
use ottla_protocol::model::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};
use ottla_protocol::records::{
    Batch, BatchBuilder, BatchHeader, BatchIter, Codec, Compression, NewRecord,
};
use ottla_replication::partition::RemoteState;
use ottla_storage::fs::MemoryFileSystem;
use ottla_storage::producer_state::{ProducerState, StagedBatch, snapshot};
use ottla_tiering_model::indexes::{Indexer, concat_indexes};
use ottla_tiering_model::{ListId, Manifest, ObjectKind, SegmentList, UploadState, names};

use super::*;

const EPOCH: LeaderEpoch = LeaderEpoch(3);
const TOPIC: Uuid = Uuid::from_u128(1);
const PARTITION: PartitionId = PartitionId(0);
/// A record's timestamp is this value plus its offset.
const BASE_TIMESTAMP: i64 = 1_000_000;

#[derive(Debug)]
struct NoNetwork;

impl SimulatedNetwork for NoNetwork {
    fn bind(&self, _: std::net::SocketAddr) -> NetworkFuture<'_, Box<dyn SimulatedListener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn dial<'a>(&'a self, _: &'a str) -> NetworkFuture<'a, Box<dyn ByteStream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// A partition whose records are all in the store.
struct Fixture {
    clock: Arc<ManualClock>,
    store: Arc<MemoryStore>,
    inner: Arc<ReaderInner>,
    files: Arc<dyn FileSystem>,
    list: SegmentList,
    /// All batches, concatenated.
    log: Vec<u8>,
    next: Offset,
    producers: ProducerState,
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Self {
        Self::with_keys(settings, KeyRing::default())
    }

    fn with_keys(settings: &[(&str, &str)], keys: KeyRing) -> Self {
        let clock = Arc::new(ManualClock::default());
        let store = MemoryStore::new(Arc::clone(&clock) as Clock, 11).with_keys(Arc::new(keys));
        let store = Arc::new(store);
        let defaults =
            [("remote.log.storage.system.enable", "true"), ("ottla.remote.store", "file:///none")];
        let values: Values = defaults
            .iter()
            .chain(settings)
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        let config = Configuration::from_layers(ConfigLayers::from_static(values)).unwrap();
        let files: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::new());
        let reader = RemoteReader::new(RemoteReaderParts {
            store: Arc::clone(&store) as Arc<dyn ObjectStore>,
            clock: Arc::clone(&clock) as Clock,
            host: Host::Simulated(Arc::new(NoNetwork)),
            config: Arc::new(LiveConfig::new(config)),
            files: Arc::clone(&files),
            memory: Default::default(),
            cache_dir: "/cache".into(),
        });
        Self {
            clock,
            store,
            inner: reader.unwrap().0,
            files,
            list: SegmentList::default(),
            log: Vec::new(),
            next: Offset::ZERO,
            producers: ProducerState::starting_at(Offset::ZERO),
        }
    }

    fn batch(&mut self, records: usize, value: usize, producer: Option<i64>) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::new(Codec::None, None))
            .with_base_offset(self.next)
            .with_leader_epoch(EPOCH);
        if let Some(id) = producer {
            let epoch = ProducerEpoch(0);
            builder = builder.with_producer(ProducerId(id), epoch, 0).with_transactional();
        }
        for number in 0..records {
            let offset = self.next.get() + number as i64;
            let value = vec![offset as u8; value];
            let record = NewRecord::at(Timestamp(BASE_TIMESTAMP + offset));
            builder.push(NewRecord { value: Some(&value), ..record }).unwrap();
        }
        let bytes = builder.build().unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        self.next = header.next_offset();
        if header.has_producer_id() {
            let first_offset = header.base_offset;
            self.producers.replay(StagedBatch { header: &header, first_offset, marker: None });
        }
        bytes
    }

    /// Puts batches into the store as one segment.
    async fn upload(&mut self, batches: &[Bytes], aborted: &[AbortedTxn]) {
        self.upload_with(batches, b"", aborted).await;
    }

    async fn upload_with(&mut self, batches: &[Bytes], epochs: &[u8], aborted: &[AbortedTxn]) {
        let id = Uuid::from_u128(100 + self.list.newest.len() as u128);
        let base = BatchHeader::parse(&batches[0]).unwrap().base_offset;
        let mut indexer = Indexer::new(base);
        batches.iter().for_each(|batch| indexer.feed(batch).unwrap());
        let indexed = indexer.finish().unwrap();
        self.producers.set_end(self.next);
        let producers = snapshot::encode(&self.producers);
        let (mut all, indexes) = concat_indexes(&indexed, &producers, epochs, aborted).unwrap();
        indexed.checksums.append_to(&mut all);
        let segment = Segment {
            id,
            dir: names::segments_dir("t", TOPIC, PARTITION).into(),
            base,
            from: base,
            to: indexed.next,
            bytes: indexed.bytes,
            max_timestamp: indexed.max_timestamp,
            first_epoch: EPOCH,
            last_epoch: EPOCH,
            indexes,
            transformed: false,
        };
        let log = batches.concat();
        self.log.extend_from_slice(&log);
        self.store.put_small(&segment.name(ObjectKind::Indexes), all.into()).await.unwrap();
        self.store.put_small(&segment.name(ObjectKind::Log), log.into()).await.unwrap();
        self.list.push(segment, Uuid::from_u128(9)).unwrap();
    }

    /// `count` segments of `batches` batches, each with three records.
    async fn fill(&mut self, count: usize, batches: usize, value: usize) {
        for _ in 0..count {
            let batches: Vec<Bytes> = (0..batches).map(|_| self.batch(3, value, None)).collect();
            self.upload(&batches, &[]).await;
        }
    }

    /// Stores the segment list, and returns the reader's view of the remote state.
    async fn remote_log(&self) -> RemoteLog {
        let id = ListId { generation: 1, id: Uuid::from_u128(7) };
        let name = names::list(TOPIC, PARTITION, id);
        self.store.put_small(&name, self.list.encode()).await.unwrap();
        let upload_state = UploadState { list: Some(id), ..UploadState::default() }.encode();
        let state =
            RemoteState { generation: 1, start: Offset::ZERO, uploaded: self.next, upload_state };
        RemoteLog::new(TOPIC, PARTITION, Some(&state)).unwrap()
    }

    /// Runs `work` to completion, advancing the clock while it waits.
    async fn drive<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            for _ in 0..50 {
                if let Poll::Ready(done) = poll!(&mut work) {
                    return done;
                }
                tokio::task::yield_now().await;
            }
            self.clock.advance(Duration::from_millis(20));
        }
    }

    /// One fetch with a timeout of half a second, the default of `remote.fetch.max.wait.ms`.
    async fn fetch(&self, remote: &RemoteLog, from: Offset, bytes_max: u32) -> Option<LogRead> {
        let plan = plan(from, bytes_max);
        let until = self.clock.now().mono.plus(Duration::from_millis(500));
        let fetch = async {
            tokio::select! {
                biased;
                read = self.inner.read(remote, &plan, ReadEnd::NONE) => Some(read.unwrap()),
                () = self.clock.sleep_until(until) => None,
            }
        };
        self.drive(fetch).await
    }

    /// Reads everything like a consumer. Also returns the number of fetches that timed out.
    async fn read_all(&self, remote: &RemoteLog, bytes_max: u32) -> (Vec<u8>, usize) {
        let (mut all, mut at, mut timeouts) = (Vec::new(), Offset::ZERO, 0);
        while at < self.next {
            match self.fetch(remote, at, bytes_max).await {
                None => timeouts += 1,
                Some(read) => {
                    assert_eq!(read.first_offset, at);
                    assert!(read.next_offset > at);
                    all.extend_from_slice(&read.to_bytes().unwrap());
                    at = read.next_offset;
                }
            }
            assert!(timeouts < 10_000, "the reader makes no progress");
        }
        (all, timeouts)
    }
}

fn plan(from: Offset, bytes_max: u32) -> ReadPlan {
    let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
    ReadPlan { from, bytes_max, isolation, min_one }
}

#[tokio::test]
async fn a_history_is_read_in_order_and_fetched_once() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(5, 40, 400).await;
    fixture.fill(1, 300, 12_000).await;
    let remote = fixture.remote_log().await;
    let (all, _) = fixture.read_all(&remote, 1 << 20).await;
    assert!(all == fixture.log);
    let counts = fixture.store.request_counts();
    assert!(counts.bytes < fixture.log.len() as u64 * 101 / 100, "{counts:?}");
    // Later readers are served from the disk cache.
    let (all, timeouts) = fixture.read_all(&remote, 100_000).await;
    assert!(all == fixture.log && timeouts == 0);
    assert_eq!(fixture.store.request_counts().bytes, counts.bytes);
}

#[tokio::test]
async fn a_read_begins_with_the_batch_of_its_offset() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(2, 40, 4_000).await;
    let remote = fixture.remote_log().await;
    // The second record of a batch in the second segment.
    let read = fixture.fetch(&remote, Offset(124), 1).await.unwrap();
    assert_eq!((read.first_offset, read.next_offset), (Offset(123), Offset(126)));
    let plan = ReadPlan { min_one: MinOneBatch::No, ..plan(Offset(124), 1) };
    assert!(
        fixture.drive(fixture.inner.read(&remote, &plan, ReadEnd::NONE)).await.unwrap().is_empty()
    );
}

#[tokio::test]
async fn a_read_ends_at_its_bound_even_within_a_segment() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(2, 40, 100).await;
    let remote = fixture.remote_log().await;
    let end = ReadEnd { bound: Offset(9), ..ReadEnd::NONE };
    for (from, next) in [(0, 9), (9, 9), (12, 12)] {
        let plan = plan(Offset(from), 1 << 20);
        let read = fixture.drive(fixture.inner.read(&remote, &plan, end)).await.unwrap();
        assert_eq!((read.next_offset, read.is_empty()), (Offset(next), from == next));
    }
}

#[tokio::test]
async fn a_reader_makes_progress_when_each_block_takes_two_seconds() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(30, 40, 400).await;
    let remote = fixture.remote_log().await;
    let latency = Duration::from_secs(2);
    fixture.store.set_faults(Faults { latency: latency..latency, ..Faults::default() });
    let started = fixture.clock.now().mono;
    let (all, timeouts) = fixture.read_all(&remote, 1 << 20).await;
    assert!(all == fixture.log && timeouts > 0);
    let counts = fixture.store.request_counts();
    assert!(counts.bytes < fixture.log.len() as u64 * 11 / 10, "{counts:?}");
    // Sequential requests would take two minutes.
    let took = fixture.clock.now().mono.since(started);
    assert!(took < Duration::from_secs(60), "{took:?}");
}

#[tokio::test]
async fn a_read_of_cached_segments_ends_with_what_it_has_once_it_is_late() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(3, 2, 100).await;
    let remote = fixture.remote_log().await;
    fixture.read_all(&remote, 1 << 20).await;
    let plan = plan(Offset::ZERO, 1 << 20);
    for (enough_at, end) in [(None, fixture.next), (Some(fixture.clock.now().mono), Offset(6))] {
        let read = fixture
            .drive(fixture.inner.read(&remote, &plan, ReadEnd { enough_at, ..ReadEnd::NONE }))
            .await;
        assert_eq!(read.unwrap().next_offset, end);
    }
}

#[tokio::test]
async fn a_sequential_reader_is_no_slower_than_a_download() {
    const LATENCY: Duration = Duration::from_millis(100);
    let mut fixture = Fixture::new(&[]);
    fixture.fill(3, 250, 48_000).await;
    let remote = fixture.remote_log().await;
    fixture.store.set_faults(Faults { latency: LATENCY..LATENCY, ..Faults::default() });
    let started = fixture.clock.now().mono;
    let (all, timeouts) = fixture.read_all(&remote, 1 << 20).await;
    let took = fixture.clock.now().mono.since(started);
    assert!(all == fixture.log && timeouts == 0);
    // The baseline: sequential requests of twice the block size.
    let download = LATENCY * u32::try_from(all.len().div_ceil(8 << 20)).unwrap();
    assert!(took <= download, "{took:?}, and a download takes {download:?}");
    // Prefetched data is downloaded once, in large blocks.
    let counts = fixture.store.request_counts();
    assert!(counts.gets <= 24 && counts.bytes < all.len() as u64 * 101 / 100, "{counts:?}");
}

/// Reads two segments of 36 MB, and returns the number of requests for each.
async fn requests_for_long_segments(settings: &[(&str, &str)], faults: Faults) -> Vec<u64> {
    let mut fixture = Fixture::new(settings);
    fixture.fill(2, 250, 48_000).await;
    let remote = fixture.remote_log().await;
    fixture.store.set_faults(faults);
    assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
    let names = fixture.list.newest.iter().map(|segment| segment.name(ObjectKind::Log));
    names.map(|name| fixture.store.get_count(&name)).collect()
}

#[tokio::test]
async fn a_fast_store_gets_one_request_per_segment() {
    assert_eq!(requests_for_long_segments(&[], Faults::default()).await, [1, 1]);
}

#[tokio::test]
async fn a_slow_store_gets_one_request_per_block() {
    let latency = Duration::from_millis(100);
    let faults = Faults { latency: latency..latency, ..Faults::default() };
    let requests = requests_for_long_segments(&[], faults).await;
    assert!(requests.iter().all(|count| *count >= 3), "{requests:?}");
}

#[tokio::test]
async fn a_rate_limit_is_applied_per_block() {
    let limit = [("remote.log.manager.fetch.max.bytes.per.second", "1000000000000")];
    let requests = requests_for_long_segments(&limit, Faults::default()).await;
    assert!(requests.iter().all(|count| *count >= 3), "{requests:?}");
}

#[tokio::test]
async fn a_failed_stream_falls_back_to_block_requests() {
    let (truncated, corrupted) = (1_000, 1_000);
    for faults in
        [Faults { truncated, ..Faults::default() }, Faults { corrupted, ..Faults::default() }]
    {
        let mut fixture = Fixture::new(&[]);
        fixture.fill(1, 250, 48_000).await;
        let (remote, segment) = (fixture.remote_log().await, fixture.list.newest[0].clone());
        let name = segment.name(ObjectKind::Log);
        fixture.drive(fixture.inner.segment(&remote, Offset::ZERO)).await.unwrap();
        fixture.drive(fixture.inner.layout(segment)).await.unwrap();
        fixture.store.set_faults(faults);
        fixture.fetch(&remote, Offset::ZERO, 1 << 20).await;
        fixture.store.set_faults(Faults::default());
        assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
        assert!(fixture.store.get_count(&name) > 1, "no download was retried");
    }
}

#[tokio::test]
async fn an_abandoned_stream_stops_and_releases_its_request() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 250, 48_000).await;
    let remote = fixture.remote_log().await;
    fixture.fetch(&remote, Offset::ZERO, 1 << 20).await.unwrap();
    let pass = |millis| {
        let until = fixture.clock.now().mono.plus(Duration::from_millis(millis));
        fixture.drive(fixture.clock.sleep_until(until))
    };
    pass(500).await;
    assert_eq!(fixture.inner.downloader.requests(), 1, "kept for the next fetch");
    pass(1_000).await;
    assert_eq!(fixture.inner.downloader.requests(), 0);
    assert!(
        fixture.store.request_counts().bytes < 20 << 20,
        "{:?}",
        fixture.store.request_counts()
    );
}

#[tokio::test]
async fn truncated_or_corrupt_downloads_are_retried() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(20, 40, 400).await;
    let remote = fixture.remote_log().await;
    let faults = Faults { truncated: 200, corrupted: 200, busy: 100, ..Faults::default() };
    fixture.store.set_faults(faults);
    let (all, _) = fixture.read_all(&remote, 1 << 20).await;
    assert!(all == fixture.log);
}

#[tokio::test]
async fn a_corrupt_object_is_reported_by_name() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 40, 400).await;
    let remote = fixture.remote_log().await;
    let name = fixture.list.newest[0].name(ObjectKind::Log);
    let mut wrong = fixture.store.peek(&name).unwrap().to_vec();
    wrong[500] ^= 1;
    fixture.store.put_small(&name, wrong.into()).await.unwrap();
    let plan = plan(Offset(0), 1 << 20);
    let failure =
        fixture.drive(fixture.inner.read(&remote, &plan, ReadEnd::NONE)).await.unwrap_err();
    assert!(failure.to_string().contains(&name), "{failure}");
}

#[tokio::test]
async fn an_outage_fails_the_read_but_not_the_next_one() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 40, 400).await;
    let remote = fixture.remote_log().await;
    fixture.store.set_faults(Faults { unavailable: true, ..Faults::default() });
    let plan = plan(Offset(0), 1 << 20);
    let failure =
        fixture.drive(fixture.inner.read(&remote, &plan, ReadEnd::NONE)).await.unwrap_err();
    assert!(matches!(failure, RemoteReadError::Store(_)), "{failure}");
    let code = ottla_protocol::error_code::KafkaError::code(&failure);
    assert_eq!(
        code,
        ottla_protocol::error_code::ErrorCode::KafkaStorageError,
        "consumers retry it"
    );
    fixture.clock.advance(Duration::from_secs(86_400));
    fixture.store.set_faults(Faults::default());
    assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
}

#[tokio::test]
async fn interleaved_readers_do_not_evict_each_others_blocks() {
    let mut fixture = Fixture::new(&[("ottla.remote.cache.bytes", "67108864")]);
    fixture.fill(1, 700, 48_000).await;
    let remote = fixture.remote_log().await;
    assert!(fixture.log.len() > 67_108_864 * 5 / 4);
    // Each reader starts at a different offset and reads an eighth, in small fetches.
    let share = fixture.next.get() / 8;
    let mut readers: Vec<i64> = (0..8).map(|reader| reader * share).collect();
    let ends: Vec<i64> = readers.iter().map(|start| start + share).collect();
    while readers.iter().zip(&ends).any(|(at, end)| at < end) {
        for (at, _) in readers.iter_mut().zip(&ends).filter(|(at, end)| **at < **end) {
            if let Some(read) = fixture.fetch(&remote, Offset(*at), 300_000).await {
                *at = read.next_offset.get();
            }
        }
    }
    let counts = fixture.store.request_counts();
    assert!(counts.bytes < fixture.log.len() as u64 * 5 / 4, "{counts:?}");
}

#[tokio::test]
async fn aborted_transactions_are_found_where_they_end() {
    let mut fixture = Fixture::new(&[]);
    let open = [fixture.batch(3, 10, Some(5)), fixture.batch(3, 10, None)];
    fixture.upload(&open, &[]).await;
    fixture.fill(1, 2, 10).await;
    // Its marker is in the third segment.
    fixture.producers = ProducerState::starting_at(fixture.next);
    let last = [fixture.batch(3, 10, None)];
    let last_offset = fixture.next.plus(-1);
    let (producer_id, first_offset) = (ProducerId(5), Offset::ZERO);
    let aborted = AbortedTxn { producer_id, first_offset, last_offset, last_stable: fixture.next };
    fixture.upload(&last, &[aborted]).await;
    fixture.fill(1, 2, 10).await;
    let remote = fixture.remote_log().await;
    let find = |from, upto| {
        let on_disk = |_, _| panic!("unexpected lookup on disk");
        fixture.inner.aborted(remote, Offset(from)..Offset(upto), on_disk, || panic!("no other"))
    };
    let found = fixture.drive(find(0, 6)).await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].producer_id, found[0].first_offset), (producer_id, first_offset));
    let gets = fixture.store.request_counts().gets;
    assert_eq!(fixture.drive(find(1, 5)).await.unwrap().len(), 1);
    assert_eq!(fixture.store.request_counts().gets, gets);
    assert!(fixture.drive(find(15, 18)).await.unwrap().is_empty());

    // The marker was on local disk when the read began, and has since been deleted there.
    let mut before = remote;
    before.uploaded = Offset(6);
    let left = |_, _| Ok((fixture.next, Vec::new()));
    let range = Offset(0)..Offset(6);
    let found = fixture.inner.aborted(before, range, left, || Ok(remote));
    assert_eq!(fixture.drive(found).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_time_is_found_though_records_leave_the_disk_meanwhile() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(2, 40, 400).await;
    let remote = fixture.remote_log().await;
    // After each local lookup, retention deletes all uploaded records from the disk.
    let local_start = Cell::new(Offset(120));
    let pool = Pool::unlimited();
    let find = |offset: i64| {
        let (local_start, next) = (&local_start, fixture.next);
        let disk = async move {
            let start = local_start.replace(next);
            let (offset, timestamp) =
                (start.max(Offset(offset)), Timestamp(BASE_TIMESTAMP + offset));
            let found = TimestampedOffset { offset, timestamp, leader_epoch: EPOCH };
            Ok((start, (offset < next).then_some(found)))
        };
        fixture
            .inner
            .offset_for_time(Timestamp(BASE_TIMESTAMP + offset), &pool, disk, || Ok(remote))
    };
    for offset in [130, 131, 7] {
        let found = fixture.drive(find(offset)).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(Offset(offset)));
    }
}

#[tokio::test]
async fn indexes_may_be_larger_than_one_request() {
    let mut fixture = Fixture::new(&[]);
    let batches = [fixture.batch(3, 10, None)];
    let epochs = vec![b'0'; 34 << 20];
    fixture.upload_with(&batches, &epochs, &[ABORTED]).await;
    let remote = fixture.remote_log().await;
    assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
}

const ABORTED: AbortedTxn = AbortedTxn {
    producer_id: ProducerId(5),
    first_offset: Offset(0),
    last_offset: Offset(1),
    last_stable: Offset(2),
};

#[tokio::test]
async fn a_time_is_found_in_the_first_batch_that_has_it() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(3, 200, 1_000).await;
    let remote = fixture.remote_log().await;
    // Every search first lacks memory, and is repeated.
    let pool = Pool::new(1);
    let find = |time, local_start| {
        fixture.inner.remote_offset_for_time(&remote, Timestamp(time), local_start, &pool)
    };
    for offset in [0, 1, 599, 600, 1_234, 1_799] {
        let found =
            fixture.drive(find(BASE_TIMESTAMP + offset, fixture.next)).await.unwrap().unwrap();
        assert_eq!(
            (found.offset, found.timestamp),
            (Offset(offset), Timestamp(BASE_TIMESTAMP + offset))
        );
        assert_eq!(found.leader_epoch, EPOCH);
    }
    assert!(fixture.drive(find(BASE_TIMESTAMP + 1_800, fixture.next)).await.unwrap().is_none());
    // The record is also on local disk.
    assert!(fixture.drive(find(BASE_TIMESTAMP + 1_234, Offset(1_200))).await.unwrap().is_none());
}

/// Objects written by Kafka with Aiven's plugin, and their key pair. `tests/compat/plugin --keep` generates
/// them.
const PLUGIN_FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/object-store/fixtures/plugin/");
const ENCRYPTED: &str =
    "old-eo1iLL5FQLygv8l2HrVfCg/0/00000000000000002695-SFB75XSBQFWKXO0tq3580w.rsm-manifest";

#[tokio::test]
async fn a_segment_that_kafkas_plugin_has_encrypted_is_read() {
    let key = |name: &str| PathBuf::from(format!("{PLUGIN_FIXTURES}{name}"));
    let pair = KeyPairConfig {
        name: "test".to_owned(),
        public_key: Some(key("pair.pub")),
        private_key: key("pair.key"),
    };
    let config = EncryptionConfig { active: None, pairs: vec![pair] };
    let manifest = names::SegmentName::parse(ENCRYPTED).unwrap();
    for keys in [KeyRing::read(&config).unwrap(), KeyRing::default()] {
        let has_keys = format!("{keys:?}").contains("test");
        let mut fixture = Fixture::with_keys(&[], keys);
        for kind in [ObjectKind::Log, ObjectKind::Indexes, ObjectKind::Manifest] {
            let name = names::SegmentName { kind, ..manifest.clone() }.to_string();
            let bytes = std::fs::read(format!("{PLUGIN_FIXTURES}{name}")).unwrap();
            fixture.store.put_small(&name, bytes.into()).await.unwrap();
        }
        let text = fixture.store.peek(ENCRYPTED).unwrap();
        let segment = Segment::from_manifest(&manifest, &Manifest::decode(&text).unwrap()).unwrap();
        let (from, to) = (segment.from, segment.to);
        fixture.list.push(segment, Uuid::from_u128(9)).unwrap();
        let mut remote = fixture.remote_log().await;
        (remote.start, remote.uploaded) = (from, to);
        let plan = plan(from, 1 << 20);
        let read = fixture.drive(fixture.inner.read(&remote, &plan, ReadEnd::NONE)).await;
        if !has_keys {
            let error = read.unwrap_err().to_string();
            assert!(error.contains("needs the RSA key pair `test`"), "{error}");
            continue;
        }
        let batches = read.unwrap().to_bytes().unwrap();
        let mut next = from.get();
        for batch in BatchIter::new(&batches) {
            for record in batch.unwrap().records(1 << 20).unwrap().iter() {
                let text = record.unwrap().value.map(<[u8]>::to_vec).unwrap();
                let start = format!("{next} {} ", next * next);
                assert!(text.starts_with(start.as_bytes()), "record {next}");
                next += 1;
            }
        }
        assert_eq!(next, to.get());
    }
}

#[test]
fn records_of_a_test_are_batches() {
    let mut fixture = Fixture::new(&[]);
    let batch = fixture.batch(3, 10, Some(1));
    assert!(Batch::parse(&batch).unwrap().check_crc().is_ok());
}
