//! Members of a share group before one partition's log: who is woken, and what is looked at.

use std::path::PathBuf;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_config::BrokerConfig;
use ottla_config::topic::Durability;
use ottla_coordinator::metadata::{MetadataImage, MetadataRecord, ResourceType};
use ottla_platform::clock::SystemClock;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Now, Offset, ProducerEpoch, ProducerId, Timestamp, TopicPartition, Uuid,
};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, Compression, ControlType, EndTxnMarker, HEADER, NewRecord,
};
use ottla_replication::partition::{Copies, PartitionRead, ReadPlan, RemoteMark};
use ottla_replication::replicas::{History, NewPartition, NodeIdentity, Replicas};
use ottla_replication::wait::{Waiting, Watch};
use ottla_share::partition::{Acquired, Want};
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::{SimFileSystem, SimOptions};
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch, LogRead, LogSettings, LogSlice};
use tokio::sync::watch;

use super::*;

fn now() -> Now {
    Now { mono: MonoTime::from_start(Duration::from_secs(1)), wall: Timestamp(1_000_000) }
}

struct Bench {
    _replicas: Replicas,
    partition: Arc<Partition>,
    shared: Arc<Shared>,
    rules: GroupRules,
}

impl Bench {
    fn new() -> Self {
        let identity =
            NodeIdentity { node: NodeId(0), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
        let fs = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        let data = [PathBuf::from("/data")];
        let replicas =
            Replicas::open(fs, &identity, &data, FlushOptions::default(), || Uuid::from_u128(10));
        let replicas = replicas.expect("a fresh disk");
        let new = NewPartition {
            name: TopicPartition::new("t", 0),
            topic_id: Uuid::from_u128(5),
            settings: LogSettings::default(),
            durability: Durability::PageCache,
            epoch: LeaderEpoch::ZERO,
            copies: Copies::One,
            directory: Uuid::nil(),
            history: History::New,
        };
        let partition = replicas.open_partition(new, now()).expect("a new partition");
        let key = SharePartitionKey { group: "g".into(), topic: Uuid::from_u128(5), partition: 0 };
        let epochs = (partition.leader_epoch(), 0);
        let queue = SharePartition::new(0, &[]);
        let shared = Shared::new(key, Arc::clone(&partition), epochs, queue);
        let committed = MetadataRecord::Config {
            resource: ResourceType::Group,
            name: "g".to_owned(),
            key: "share.isolation.level".to_owned(),
            value: Some("read_committed".to_owned()),
        };
        let mut image = MetadataImage::default();
        image.apply_all(&[committed]).expect("a sound record");
        let rules = GroupRules::of("g", &BrokerConfig::default().shares, &image);
        Self { _replicas: replicas, partition, shared, rules }
    }

    fn append(&self, bytes: &Bytes, origin: AppendOrigin) {
        let header = BatchHeader::parse(bytes).expect("a sound batch");
        let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        let append = LeaderAppend { batches: &[batch], origin, frame_bytes: bytes.len() };
        self.partition.append(&append, now(), None).expect("a sound disk");
    }

    fn produce(&self, value: &[u8], producer: Option<(ProducerId, i32)>) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        if let Some((id, sequence)) = producer {
            builder = builder.with_producer(id, ProducerEpoch(0), sequence).with_transactional();
        }
        self.append(&batch(builder, value), AppendOrigin::Client);
    }

    /// What a member gets that wants one record, and its place in the line where there is none.
    fn take(&self, member: &str, watch: &Arc<Watch>) -> Fetched {
        self.shared.acquire(&wish(member, watch), &self.rules).expect("this broker leads")
    }
}

fn wish(member: &str, watch: &Arc<Watch>) -> Wish {
    Wish {
        member: member.into(),
        want: Want { records_max: 1, batch_size: 1, strictly: true },
        bytes_max: 1 << 20,
        now: now().mono,
        watch: Arc::clone(watch),
    }
}

fn batch(builder: BatchBuilder, value: &[u8]) -> Bytes {
    let mut builder = builder;
    let record = NewRecord { value: Some(value), ..NewRecord::at(now().wall) };
    builder.push(record).expect("a small record");
    builder.build().expect("a small batch")
}

/// A second tier with one record, which is there once a test says so.
#[derive(Debug)]
struct SlowTier(watch::Sender<bool>);

impl OlderRecords for SlowTier {
    fn read<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        plan: ReadPlan,
        until: MonoTime,
    ) -> BoxFuture<'a, Result<PartitionRead, ErrorCode>> {
        Box::pin(async move {
            let mut is_there = self.0.subscribe();
            if until > now().mono {
                is_there.wait_for(|is_there| *is_there).await.expect("the test goes on");
            }
            let bytes = match *is_there.borrow() {
                true => batch(BatchBuilder::new(Compression::NONE), b"old"),
                false => Bytes::new(),
            };
            let read = LogRead {
                bytes: u32::try_from(bytes.len()).expect("a small batch"),
                slices: vec![LogSlice::Memory(bytes)],
                first_offset: plan.from,
                next_offset: plan.from.plus(1),
            };
            Ok(PartitionRead { marks: partition.watermarks(), read, aborted: None, home: None })
        })
    }

    fn first_since<'a>(
        &'a self,
        _partition: &'a Arc<Partition>,
        _time: Timestamp,
    ) -> BoxFuture<'a, Result<Option<Offset>, ErrorCode>> {
        Box::pin(async { Ok(None) })
    }
}

fn offsets(fetched: &Fetched) -> Vec<i64> {
    let of = |of: &Acquired| of.first..=of.last;
    fetched.acquired.iter().flat_map(of).collect()
}

#[tokio::test]
async fn a_record_wakes_one_member_and_what_is_left_the_next() {
    let bench = Bench::new();
    let watches: Vec<_> = (0..4).map(|_| Watch::for_bytes(1)).collect();
    let woken = || watches.iter().map(|watch| watch.has_fired()).collect::<Vec<_>>();
    let mut waiting: Vec<_> = watches.iter().map(|watch| bench.take("m", watch).turn).collect();
    assert!(waiting.iter().all(Option::is_some));
    bench.produce(b"1", None);
    assert_eq!(woken(), [true, false, false, false]);
    assert_eq!(offsets(&bench.take("first", &watches[0])), [0]);
    // Another one comes before the first has left the line.
    bench.produce(b"2", None);
    assert_eq!(woken(), [true, false, false, false], "whoever was woken tells the next");
    waiting[0] = None;
    assert_eq!(woken(), [true, true, false, false]);
    // The second one's connection is gone by now.
    waiting[1] = None;
    assert_eq!(woken(), [true, true, true, false]);
    assert_eq!(offsets(&bench.take("third", &watches[2])), [1]);
    waiting[2] = None;
    assert_eq!(woken(), [true, true, true, false], "there is nothing more");
    bench.shared.part_with("first", &bench.rules.limits);
    assert_eq!(woken(), [true; 4], "somebody has let go of a record");
}

#[tokio::test]
async fn a_slow_second_tier_holds_nobody_up_and_wakes_whoever_waits() {
    let bench = Bench::new();
    let mark =
        RemoteMark { generation: 1, start: Offset(0), copied: Offset(1), note: Bytes::new() };
    bench.partition.begin_behind(mark, &[], now()).expect("a fresh log");
    let tier = Arc::new(SlowTier(watch::Sender::new(false)));
    let older: Arc<dyn OlderRecords> = Arc::<SlowTier>::clone(&tier);
    let (clock, woken) = (SystemClock::shared(), Watch::for_bytes(1));
    let (until, aside_until) = (now().mono, now().mono.plus(Duration::from_secs(1)));
    let look = async || {
        let (wish, waits) = (wish("m", &woken), Waits { until, aside_until });
        let found = older::acquire((&older, &clock), &bench.shared, &wish, &bench.rules, waits);
        offsets(&found.await.expect("this broker leads"))
    };
    assert!(look().await.is_empty(), "it is on its way, and others have their turn");
    assert!(!woken.has_fired());
    tier.0.send_replace(true);
    let told = tokio::time::timeout(Duration::from_secs(20), Waiting(Arc::clone(&woken)));
    told.await.expect("the member is told");
    assert_eq!(look().await, [0]);
}

#[tokio::test]
async fn an_aborted_transaction_is_passed_over_piece_by_piece() {
    let bench = Bench::new();
    let producer = ProducerId(7);
    let value = vec![b'v'; 700_000];
    for sequence in 0..4 {
        bench.produce(&value, Some((producer, sequence)));
    }
    let marker = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 };
    let marker = marker.batch(producer, ProducerEpoch(0), now().wall).expect("a marker");
    bench.append(&marker, AppendOrigin::Coordinator);
    bench.produce(b"good", None);
    let watch = Watch::for_bytes(1);
    let mut looks = 0;
    let found = loop {
        let fetched = bench.take("m", &watch);
        looks += 1;
        if !fetched.goes_on || !fetched.acquired.is_empty() {
            break fetched;
        }
    };
    assert_eq!(offsets(&found), [5]);
    assert!(looks > 2, "others have their turn in between: {looks}");
}

#[tokio::test]
async fn nothing_is_delivered_while_a_state_write_is_overdue() {
    let bench = Bench::new();
    bench.produce(b"1", None);
    let (watch, limits) = (Watch::for_bytes(1), bench.rules.limits);
    let later = now().mono.plus(WRITE_OVERDUE);
    let fetch =
        || bench.shared.acquire(&Wish { now: later, ..wish("m", &watch) }, &bench.rules).unwrap();
    let delivery = Delivery::of(&bench.shared, &"m".into(), fetch()).unwrap();
    bench.shared.revalidate(now().mono).unwrap();
    let update = bench.shared.next_update(now().mono).unwrap();
    assert_eq!(delivery.confirm().await.unwrap().send(later, &limits).acquired, []);
    bench.shared.wrote(&update, Err(ErrorCode::CoordinatorNotAvailable));
    let retry = bench.shared.next_update(later).unwrap();
    let waiting = fetch();
    assert!(waiting.acquired.is_empty() && !watch.has_fired());
    bench.shared.wrote(&retry, Ok(()));
    assert!(watch.has_fired());
    assert_eq!(fetch().acquired, [Acquired { first: 0, last: 0, deliveries: 1 }]);
}
