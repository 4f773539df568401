//! Reads of a store that is slow, cuts and garbles, by readers who only want their records.
//!
//! No test waits: the clock moves on when nothing else happens, and all work is done by one thread.

use std::cell::Cell;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::poll;
use ottla_config::ConfigLayers;
use ottla_config::layers::Values;
use ottla_config::remote::{EncryptionConfig, KeyPairConfig};
use ottla_objects::KeyRing;
use ottla_objects::memory::{Faults, MemoryStore};
use ottla_platform::clock::{ManualClock, TimeSource as _};
use ottla_platform::host::{Pending, SimulatedListener, SimulatedNetwork};
use ottla_platform::live_config::Configuration;
use ottla_platform::stream::ByteStream;
use ottla_protocol::model::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};
use ottla_protocol::records::{
    Batch, BatchBuilder, BatchHeader, BatchIter, Codec, Compression, NewRecord,
};
use ottla_remote::indexes::{Aborted, Indexer, join};
use ottla_remote::{List, ListId, Manifest, Note, ObjectKind, names};
use ottla_replication::partition::RemoteMark;
use ottla_storage::fs::MemoryFileSystem;
use ottla_storage::producer_state::{ProducerState, StagedBatch, snapshot};

use super::*;

const EPOCH: LeaderEpoch = LeaderEpoch(3);
const TOPIC: Uuid = Uuid::from_u128(1);
const PARTITION: PartitionId = PartitionId(0);
/// The time of a record is its offset and this.
const TIMES: i64 = 1_000_000;

#[derive(Debug)]
struct NoNetwork;

impl SimulatedNetwork for NoNetwork {
    fn bind(&self, _: std::net::SocketAddr) -> Pending<'_, Box<dyn SimulatedListener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn dial<'a>(&'a self, _: &'a str) -> Pending<'a, Box<dyn ByteStream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// A partition whose records are all in the store.
struct Library {
    clock: Arc<ManualClock>,
    store: Arc<MemoryStore>,
    parts: Arc<Parts>,
    list: List,
    /// All batches, one behind the other.
    log: Vec<u8>,
    next: Offset,
    producers: ProducerState,
}

impl Library {
    fn new(settings: &[(&str, &str)]) -> Self {
        Self::with_keys(settings, KeyRing::default())
    }

    fn with_keys(settings: &[(&str, &str)], keys: KeyRing) -> Self {
        let clock = Arc::new(ManualClock::default());
        let store = MemoryStore::new(Arc::clone(&clock) as Clock, 11).with_keys(Arc::new(keys));
        let store = Arc::new(store);
        let own =
            [("remote.log.storage.system.enable", "true"), ("ottla.remote.store", "file:///none")];
        let values: Values =
            own.iter().chain(settings).map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let config = Configuration::of(ConfigLayers::from_static(values)).unwrap();
        let reader = Reader::new(ReaderParts {
            store: Arc::clone(&store) as Arc<dyn ObjectStore>,
            clock: Arc::clone(&clock) as Clock,
            host: Host::Simulated(Arc::new(NoNetwork)),
            config: Arc::new(LiveConfig::new(config)),
            files: Arc::new(MemoryFileSystem::new()),
            folder: "/cache".into(),
        });
        Self {
            clock,
            store,
            parts: reader.unwrap().0,
            list: List::default(),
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
            let record = NewRecord::at(Timestamp(TIMES + offset));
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
    async fn shelve(&mut self, batches: &[Bytes], aborted: &[Aborted]) {
        self.shelve_with(batches, b"", aborted).await;
    }

    async fn shelve_with(&mut self, batches: &[Bytes], epochs: &[u8], aborted: &[Aborted]) {
        let id = Uuid::from_u128(100 + self.list.newest.len() as u128);
        let base = BatchHeader::parse(&batches[0]).unwrap().base_offset;
        let mut indexer = Indexer::new(base);
        batches.iter().for_each(|batch| indexer.pass(batch).unwrap());
        let indexed = indexer.finish().unwrap();
        self.producers.set_end(self.next);
        let producers = snapshot::encode(&self.producers);
        let (all, indexes) = join(&indexed, &producers, epochs, aborted).unwrap();
        let segment = Segment {
            id,
            folder: names::segments_folder("t", TOPIC, PARTITION).into(),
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
            self.shelve(&batches, &[]).await;
        }
    }

    /// Stores the list and gives what a mark would say.
    async fn shelf(&self) -> Shelf {
        let id = ListId { generation: 1, id: Uuid::from_u128(7) };
        let name = names::list(TOPIC, PARTITION, id);
        self.store.put_small(&name, self.list.encode()).await.unwrap();
        let note = Note { list: Some(id), ..Note::default() }.encode();
        let mark = RemoteMark { generation: 1, start: Offset::ZERO, copied: self.next, note };
        Shelf::new(TOPIC, PARTITION, Some(&mark)).unwrap()
    }

    /// Runs `work` to its end; time goes on while it waits.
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

    /// One fetch that waits for half a second, as `remote.fetch.max.wait.ms` has it.
    async fn fetch(&self, shelf: &Shelf, from: Offset, bytes_max: u32) -> Option<LogRead> {
        let plan = plan(from, bytes_max);
        let until = self.clock.now().mono.plus(Duration::from_millis(500));
        let fetch = async {
            tokio::select! {
                biased;
                read = self.parts.read(shelf, &plan) => Some(read.unwrap()),
                () = self.clock.sleep_until(until) => None,
            }
        };
        self.drive(fetch).await
    }

    /// Reads everything as a consumer does, and says how many fetches were in vain.
    async fn read_all(&self, shelf: &Shelf, bytes_max: u32) -> (Vec<u8>, usize) {
        let (mut all, mut at, mut late) = (Vec::new(), Offset::ZERO, 0);
        while at < self.next {
            match self.fetch(shelf, at, bytes_max).await {
                None => late += 1,
                Some(read) => {
                    assert_eq!(read.first_offset, at);
                    assert!(read.next_offset > at);
                    all.extend_from_slice(&read.to_bytes().unwrap());
                    at = read.next_offset;
                }
            }
            assert!(late < 10_000, "the reader does not get on");
        }
        (all, late)
    }
}

fn plan(from: Offset, bytes_max: u32) -> ReadPlan {
    let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
    ReadPlan { from, bytes_max, isolation, min_one }
}

#[tokio::test]
async fn a_history_is_read_in_order_and_fetched_once() {
    let mut library = Library::new(&[]);
    library.fill(5, 40, 400).await;
    library.fill(1, 300, 12_000).await;
    let shelf = library.shelf().await;
    let (all, _) = library.read_all(&shelf, 1 << 20).await;
    assert!(all == library.log);
    let asked = library.store.asked();
    assert!(asked.bytes < library.log.len() as u64 * 101 / 100, "{asked:?}");
    // Others find it on the disk.
    let (all, late) = library.read_all(&shelf, 100_000).await;
    assert!(all == library.log && late == 0);
    assert_eq!(library.store.asked().bytes, asked.bytes);
}

#[tokio::test]
async fn a_read_begins_with_the_batch_of_its_offset() {
    let mut library = Library::new(&[]);
    library.fill(2, 40, 4_000).await;
    let shelf = library.shelf().await;
    // The second record of a batch in the second segment.
    let read = library.fetch(&shelf, Offset(124), 1).await.unwrap();
    assert_eq!((read.first_offset, read.next_offset), (Offset(123), Offset(126)));
    let plan = ReadPlan { min_one: MinOneBatch::No, ..plan(Offset(124), 1) };
    assert!(library.drive(library.parts.read(&shelf, &plan)).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_reader_gets_on_though_each_piece_takes_two_seconds() {
    let mut library = Library::new(&[]);
    library.fill(30, 40, 400).await;
    let shelf = library.shelf().await;
    let takes = Duration::from_secs(2);
    library.store.set_faults(Faults { takes: takes..takes, ..Faults::default() });
    let begun = library.clock.now().mono;
    let (all, late) = library.read_all(&shelf, 1 << 20).await;
    assert!(all == library.log && late > 0);
    let asked = library.store.asked();
    assert!(asked.bytes < library.log.len() as u64 * 11 / 10, "{asked:?}");
    // One after the other they would take two minutes.
    let took = library.clock.now().mono.since(begun);
    assert!(took < Duration::from_secs(60), "{took:?}");
}

#[tokio::test]
async fn a_reader_in_order_is_no_slower_than_a_download() {
    const TAKES: Duration = Duration::from_millis(100);
    let mut library = Library::new(&[]);
    library.fill(3, 250, 48_000).await;
    let shelf = library.shelf().await;
    library.store.set_faults(Faults { takes: TAKES..TAKES, ..Faults::default() });
    let begun = library.clock.now().mono;
    let (all, late) = library.read_all(&shelf, 1 << 20).await;
    let took = library.clock.now().mono.since(begun);
    assert!(all == library.log && late == 0);
    // One request after the other, each for twice as much as a piece has.
    let download = TAKES * u32::try_from(all.len().div_ceil(8 << 20)).unwrap();
    assert!(took <= download, "{took:?}, and a download takes {download:?}");
    // What it does not wait for comes in long pieces, and once.
    let asked = library.store.asked();
    assert!(asked.gets <= 24 && asked.bytes < all.len() as u64 * 101 / 100, "{asked:?}");
}

/// Reads two segments of 36 MB, and says how many requests each took.
async fn requests_for_long_segments(settings: &[(&str, &str)], faults: Faults) -> Vec<u64> {
    let mut library = Library::new(settings);
    library.fill(2, 250, 48_000).await;
    let shelf = library.shelf().await;
    library.store.set_faults(faults);
    assert!(library.read_all(&shelf, 1 << 20).await.0 == library.log);
    let names = library.list.newest.iter().map(|segment| segment.name(ObjectKind::Log));
    names.map(|name| library.store.gets_of(&name)).collect()
}

#[tokio::test]
async fn a_quick_store_is_asked_once_for_a_segment() {
    assert_eq!(requests_for_long_segments(&[], Faults::default()).await, [1, 1]);
}

#[tokio::test]
async fn a_slow_store_is_asked_for_each_piece() {
    let takes = Duration::from_millis(100);
    let faults = Faults { takes: takes..takes, ..Faults::default() };
    let requests = requests_for_long_segments(&[], faults).await;
    assert!(requests.iter().all(|count| *count >= 3), "{requests:?}");
}

#[tokio::test]
async fn a_limit_on_bytes_is_kept_piece_by_piece() {
    let limit = [("remote.log.manager.fetch.max.bytes.per.second", "1000000000000")];
    let requests = requests_for_long_segments(&limit, Faults::default()).await;
    assert!(requests.iter().all(|count| *count >= 3), "{requests:?}");
}

#[tokio::test]
async fn a_long_answer_that_goes_wrong_leaves_its_pieces_to_other_requests() {
    let (cut, garbled) = (1_000, 1_000);
    for faults in [Faults { cut, ..Faults::default() }, Faults { garbled, ..Faults::default() }] {
        let mut library = Library::new(&[]);
        library.fill(1, 250, 48_000).await;
        let (shelf, segment) = (library.shelf().await, library.list.newest[0].clone());
        let name = segment.name(ObjectKind::Log);
        library.drive(library.parts.segment(&shelf, Offset::ZERO)).await.unwrap();
        library.drive(library.parts.layout(segment)).await.unwrap();
        library.store.set_faults(faults);
        library.fetch(&shelf, Offset::ZERO, 1 << 20).await;
        library.store.set_faults(Faults::default());
        assert!(library.read_all(&shelf, 1 << 20).await.0 == library.log);
        assert!(library.store.gets_of(&name) > 1, "nothing went wrong");
    }
}

#[tokio::test]
async fn a_reader_who_leaves_takes_no_more_and_frees_the_request() {
    let mut library = Library::new(&[]);
    library.fill(1, 250, 48_000).await;
    let shelf = library.shelf().await;
    library.fetch(&shelf, Offset::ZERO, 1 << 20).await.unwrap();
    let pass = |millis| {
        let until = library.clock.now().mono.plus(Duration::from_millis(millis));
        library.drive(library.clock.sleep_until(until))
    };
    pass(500).await;
    assert_eq!(library.parts.source.asked(), 1, "it may come back");
    pass(1_000).await;
    assert_eq!(library.parts.source.asked(), 0);
    assert!(library.store.asked().bytes < 20 << 20, "{:?}", library.store.asked());
}

#[tokio::test]
async fn what_comes_cut_or_garbled_is_fetched_again() {
    let mut library = Library::new(&[]);
    library.fill(20, 40, 400).await;
    let shelf = library.shelf().await;
    let faults = Faults { cut: 200, garbled: 200, busy: 100, ..Faults::default() };
    library.store.set_faults(faults);
    let (all, _) = library.read_all(&shelf, 1 << 20).await;
    assert!(all == library.log);
}

#[tokio::test]
async fn what_the_store_has_damaged_is_named() {
    let mut library = Library::new(&[]);
    library.fill(1, 40, 400).await;
    let shelf = library.shelf().await;
    let name = library.list.newest[0].name(ObjectKind::Log);
    let mut wrong = library.store.held(&name).unwrap().to_vec();
    wrong[500] ^= 1;
    library.store.put_small(&name, wrong.into()).await.unwrap();
    let plan = plan(Offset(0), 1 << 20);
    let failure = library.drive(library.parts.read(&shelf, &plan)).await.unwrap_err();
    assert!(failure.to_string().contains(&name), "{failure}");
}

#[tokio::test]
async fn a_store_that_is_away_fails_the_read_and_not_the_next_one() {
    let mut library = Library::new(&[]);
    library.fill(1, 40, 400).await;
    let shelf = library.shelf().await;
    library.store.set_faults(Faults { away: true, ..Faults::default() });
    let plan = plan(Offset(0), 1 << 20);
    let failure = library.drive(library.parts.read(&shelf, &plan)).await.unwrap_err();
    assert!(matches!(failure, ReadFailure::Store(_)), "{failure}");
    let code = ottla_platform::error::KafkaError::code(&failure);
    assert_eq!(
        code,
        ottla_protocol::error_code::ErrorCode::KafkaStorageError,
        "consumers retry it"
    );
    library.clock.advance(Duration::from_secs(86_400));
    library.store.set_faults(Faults::default());
    assert!(library.read_all(&shelf, 1 << 20).await.0 == library.log);
}

#[tokio::test]
async fn readers_who_take_turns_do_not_throw_out_what_the_next_one_needs() {
    let mut library = Library::new(&[("ottla.remote.cache.bytes", "67108864")]);
    library.fill(1, 700, 48_000).await;
    let shelf = library.shelf().await;
    assert!(library.log.len() > 67_108_864 * 5 / 4);
    // Each begins elsewhere and reads an eighth, a little at a time.
    let share = library.next.get() / 8;
    let mut readers: Vec<i64> = (0..8).map(|reader| reader * share).collect();
    let ends: Vec<i64> = readers.iter().map(|start| start + share).collect();
    while readers.iter().zip(&ends).any(|(at, end)| at < end) {
        for (at, _) in readers.iter_mut().zip(&ends).filter(|(at, end)| **at < **end) {
            if let Some(read) = library.fetch(&shelf, Offset(*at), 300_000).await {
                *at = read.next_offset.get();
            }
        }
    }
    let asked = library.store.asked();
    assert!(asked.bytes < library.log.len() as u64 * 5 / 4, "{asked:?}");
}

#[tokio::test]
async fn aborted_transactions_are_found_where_they_end() {
    let mut library = Library::new(&[]);
    let open = [library.batch(3, 10, Some(5)), library.batch(3, 10, None)];
    library.shelve(&open, &[]).await;
    library.fill(1, 2, 10).await;
    // Its marker is in the third segment.
    library.producers = ProducerState::starting_at(library.next);
    let last = [library.batch(3, 10, None)];
    let last_offset = library.next.plus(-1);
    let (producer_id, first_offset) = (ProducerId(5), Offset::ZERO);
    let aborted = Aborted { producer_id, first_offset, last_offset, last_stable: library.next };
    library.shelve(&last, &[aborted]).await;
    library.fill(1, 2, 10).await;
    let shelf = library.shelf().await;
    let find = |from, upto| {
        let on_disk = |_, _| panic!("nothing is open there");
        library.parts.aborted(shelf, Offset(from)..Offset(upto), on_disk, || panic!("no other"))
    };
    let found = library.drive(find(0, 6)).await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].producer_id, found[0].first_offset), (producer_id, first_offset));
    let gets = library.store.asked().gets;
    assert_eq!(library.drive(find(1, 5)).await.unwrap().len(), 1);
    assert_eq!(library.store.asked().gets, gets);
    assert!(library.drive(find(15, 18)).await.unwrap().is_empty());

    // The marker was on the disk when the read began, and has left it.
    let mut before = shelf;
    before.copied = Offset(6);
    let left = |_, _| Ok((library.next, Vec::new()));
    let range = Offset(0)..Offset(6);
    let found = library.parts.aborted(before, range, left, || Ok(shelf));
    assert_eq!(library.drive(found).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_time_is_found_though_records_leave_the_disk_meanwhile() {
    let mut library = Library::new(&[]);
    library.fill(2, 40, 400).await;
    let shelf = library.shelf().await;
    // Whenever somebody has looked at the disk, retention takes all that the store has.
    let local_start = Cell::new(Offset(120));
    let find = |offset: i64| {
        let (local_start, next) = (&local_start, library.next);
        let disk = move || {
            let start = local_start.replace(next);
            let (offset, timestamp) = (start.max(Offset(offset)), Timestamp(TIMES + offset));
            let found = TimestampedOffset { offset, timestamp, leader_epoch: EPOCH };
            Ok((start, (offset < next).then_some(found)))
        };
        library.parts.first_since(Timestamp(TIMES + offset), disk, || Ok(shelf))
    };
    for offset in [130, 131, 7] {
        let found = library.drive(find(offset)).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(Offset(offset)));
    }
}

#[tokio::test]
async fn indexes_may_be_longer_than_one_request_brings() {
    let mut library = Library::new(&[]);
    let batches = [library.batch(3, 10, None)];
    let epochs = vec![b'0'; 34 << 20];
    library.shelve_with(&batches, &epochs, &[ABORTED]).await;
    let shelf = library.shelf().await;
    assert!(library.read_all(&shelf, 1 << 20).await.0 == library.log);
}

const ABORTED: Aborted = Aborted {
    producer_id: ProducerId(5),
    first_offset: Offset(0),
    last_offset: Offset(1),
    last_stable: Offset(2),
};

#[tokio::test]
async fn a_time_is_found_in_the_first_batch_that_has_it() {
    let mut library = Library::new(&[]);
    library.fill(3, 200, 1_000).await;
    let shelf = library.shelf().await;
    let find = |time, local_start| library.parts.record_at(&shelf, Timestamp(time), local_start);
    for offset in [0, 1, 599, 600, 1_234, 1_799] {
        let found = library.drive(find(TIMES + offset, library.next)).await.unwrap().unwrap();
        assert_eq!((found.offset, found.timestamp), (Offset(offset), Timestamp(TIMES + offset)));
        assert_eq!(found.leader_epoch, EPOCH);
    }
    assert!(library.drive(find(TIMES + 1_800, library.next)).await.unwrap().is_none());
    // The disk has it, too.
    assert!(library.drive(find(TIMES + 1_234, Offset(1_200))).await.unwrap().is_none());
}

/// What a Kafka with Aiven's plugin wrote, with its pair of keys: `tests/compat/plugin --keep` makes it.
const OF_PLUGIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../objects/fixtures/plugin/");
const ENCRYPTED: &str =
    "old-eo1iLL5FQLygv8l2HrVfCg/0/00000000000000002695-SFB75XSBQFWKXO0tq3580w.rsm-manifest";

#[tokio::test]
async fn a_segment_that_kafkas_plugin_has_encrypted_is_read() {
    let key = |name: &str| PathBuf::from(format!("{OF_PLUGIN}{name}"));
    let pair = KeyPairConfig {
        name: "test".to_owned(),
        public_key: Some(key("pair.pub")),
        private_key: key("pair.key"),
    };
    let config = EncryptionConfig { active: None, pairs: vec![pair] };
    let manifest = names::SegmentName::parse(ENCRYPTED).unwrap();
    for keys in [KeyRing::read(&config).unwrap(), KeyRing::default()] {
        let has_keys = format!("{keys:?}").contains("test");
        let mut library = Library::with_keys(&[], keys);
        for kind in [ObjectKind::Log, ObjectKind::Indexes, ObjectKind::Manifest] {
            let name = names::SegmentName { kind, ..manifest.clone() }.to_string();
            let bytes = std::fs::read(format!("{OF_PLUGIN}{name}")).unwrap();
            library.store.put_small(&name, bytes.into()).await.unwrap();
        }
        let text = library.store.held(ENCRYPTED).unwrap();
        let segment = Segment::found(&manifest, &Manifest::decode(&text).unwrap()).unwrap();
        let (from, to) = (segment.from, segment.to);
        library.list.push(segment, Uuid::from_u128(9)).unwrap();
        let mut shelf = library.shelf().await;
        (shelf.start, shelf.copied) = (from, to);
        let plan = plan(from, 1 << 20);
        let read = library.drive(library.parts.read(&shelf, &plan)).await;
        if !has_keys {
            let error = read.unwrap_err().to_string();
            assert!(error.contains("needs the pair of RSA keys `test`"), "{error}");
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
    let mut library = Library::new(&[]);
    let batch = library.batch(3, 10, Some(1));
    assert!(Batch::parse(&batch).unwrap().check_crc().is_ok());
}
