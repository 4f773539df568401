//! Tests a share partition over a real log: which members are woken, and how much is scanned.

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
use ottla_replication::partition::{PartitionRead, ReadPlan, RemoteState, ReplicationMode};
use ottla_replication::replicas::{History, NewPartition, NodeIdentity, Replicas};
use ottla_replication::wait::{Waiting, Watch};
use ottla_share::partition::{AcquireOptions, Acquired};
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::{SimFileSystem, SimOptions};
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch, LogRead, LogSettings, LogSlice};
use tokio::sync::watch;

use super::*;

fn now() -> Now {
    Now { mono: MonoTime::from_start(Duration::from_secs(1)), wall: Timestamp(1_000_000) }
}

struct Fixture {
    _replicas: Replicas,
    partition: Arc<Partition>,
    handle: Arc<ShareHandle>,
    config: ShareGroupConfig,
}

impl Fixture {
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
            replication: ReplicationMode::Single,
            directory: Uuid::nil(),
            history: History::New,
        };
        let partition = replicas.open_partition(new, now()).expect("a new partition");
        let key = SharePartitionKey { group: "g".into(), topic: Uuid::from_u128(5), partition: 0 };
        let epochs = (partition.leader_epoch(), 0);
        let queue = SharePartition::restore(0, &[], now());
        let handle = ShareHandle::new(
            key,
            Arc::clone(&partition),
            epochs,
            queue,
            &ottla_platform::memory::Pool::unlimited(),
        );
        let committed = MetadataRecord::Config {
            resource: ResourceType::Group,
            name: "g".to_owned(),
            key: "share.isolation.level".to_owned(),
            value: Some("read_committed".to_owned()),
        };
        let mut image = MetadataImage::default();
        image.apply_all(&[committed]).expect("a valid record");
        let config = ShareGroupConfig::resolve("g", &BrokerConfig::default().shares, &image);
        Self { _replicas: replicas, partition, handle, config }
    }

    fn append(&self, bytes: &Bytes, origin: AppendOrigin) {
        let header = BatchHeader::parse(bytes).expect("a valid batch");
        let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        let append = LeaderAppend { batches: &[batch], origin, frame_bytes: bytes.len() };
        self.partition.append(&append, now()).expect("a healthy disk");
    }

    fn produce(&self, value: &[u8], producer: Option<(ProducerId, i32)>) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        if let Some((id, sequence)) = producer {
            builder = builder.with_producer(id, ProducerEpoch(0), sequence).with_transactional();
        }
        self.append(&batch(builder, value), AppendOrigin::Client);
    }

    /// Acquires one record for a member, or joins the wait queue if none is available.
    fn acquire(&self, member: &str, watch: &Arc<Watch>) -> AcquireResult {
        self.handle
            .acquire(&acquire_request(member, watch), &self.config)
            .expect("this broker leads")
    }
}

fn acquire_request(member: &str, watch: &Arc<Watch>) -> AcquireRequest {
    AcquireRequest {
        member: member.into(),
        options: AcquireOptions { records_max: 1, batch_size: 1, strict: true },
        bytes_max: 1 << 20,
        now: now(),
        watch: Arc::clone(watch),
    }
}

fn batch(builder: BatchBuilder, value: &[u8]) -> Bytes {
    let mut builder = builder;
    let record = NewRecord { value: Some(value), ..NewRecord::at(now().wall) };
    builder.push(record).expect("a small record");
    builder.build().expect("a small batch")
}

/// Mock tiered storage with one record, which arrives when the test releases it.
#[derive(Debug)]
struct SlowRemote(watch::Sender<bool>);

impl RemoteRecords for SlowRemote {
    fn read<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        plan: ReadPlan,
        until: MonoTime,
    ) -> BoxFuture<'a, Result<PartitionRead, ErrorCode>> {
        Box::pin(async move {
            let mut is_ready = self.0.subscribe();
            if until > now().mono {
                is_ready.wait_for(|is_ready| *is_ready).await.expect("the sender is open");
            }
            let bytes = match *is_ready.borrow() {
                true => batch(BatchBuilder::new(Compression::NONE), b"old"),
                false => Bytes::new(),
            };
            let read = LogRead {
                bytes: u32::try_from(bytes.len()).expect("a small batch"),
                slices: vec![LogSlice::Memory(bytes)],
                first_offset: plan.from,
                next_offset: plan.from.plus(1),
            };
            Ok(PartitionRead {
                watermarks: partition.watermarks(),
                read,
                aborted: None,
                dir_handle: None,
            })
        })
    }

    fn offset_for_time<'a>(
        &'a self,
        _partition: &'a Arc<Partition>,
        _time: Timestamp,
    ) -> BoxFuture<'a, Result<Option<Offset>, ErrorCode>> {
        Box::pin(async { Ok(None) })
    }
}

fn offsets(fetched: &AcquireResult) -> Vec<i64> {
    let offsets = |range: &Acquired| range.first..=range.last;
    fetched.acquired.iter().flat_map(offsets).collect()
}

#[tokio::test]
async fn waiting_members_are_woken_one_at_a_time() {
    let fixture = Fixture::new();
    let watches: Vec<_> = (0..4).map(|_| Watch::for_bytes(1)).collect();
    let woken = || watches.iter().map(|watch| watch.has_fired()).collect::<Vec<_>>();
    let mut waiting: Vec<_> =
        watches.iter().map(|watch| fixture.acquire("m", watch).wait_guard).collect();
    assert!(waiting.iter().all(Option::is_some));
    fixture.produce(b"1", None);
    assert_eq!(woken(), [true, false, false, false]);
    assert_eq!(offsets(&fixture.acquire("first", &watches[0])), [0]);
    // Another record arrives before the first member has left the wait queue.
    fixture.produce(b"2", None);
    assert_eq!(woken(), [true, false, false, false], "a woken member wakes the next");
    waiting[0] = None;
    assert_eq!(woken(), [true, true, false, false]);
    // The second member disconnects.
    waiting[1] = None;
    assert_eq!(woken(), [true, true, true, false]);
    assert_eq!(offsets(&fixture.acquire("third", &watches[2])), [1]);
    waiting[2] = None;
    assert_eq!(woken(), [true, true, true, false], "no records remain");
    fixture.handle.release_member(now().mono, "first", Departure::Lost, &fixture.config.limits);
    assert_eq!(woken(), [true; 4], "a member released a record");
}

#[tokio::test]
async fn a_slow_remote_read_does_not_block_and_wakes_the_member() {
    let fixture = Fixture::new();
    let mark = RemoteState {
        generation: 1,
        start: Offset(0),
        uploaded: Offset(1),
        upload_state: Bytes::new(),
    };
    fixture.partition.restore_from_remote(mark, &[], now()).expect("a fresh log");
    let tier = Arc::new(SlowRemote(watch::Sender::new(false)));
    let older: Arc<dyn RemoteRecords> = Arc::<SlowRemote>::clone(&tier);
    let (clock, woken) = (SystemClock::shared(), Watch::for_bytes(1));
    let (inline, background) = (now().mono, now().mono.plus(Duration::from_secs(1)));
    let look = async || {
        let (request, waits) =
            (acquire_request("m", &woken), RemoteDeadlines { inline, background });
        let found =
            remote::acquire((&older, &clock), &fixture.handle, &request, &fixture.config, waits);
        offsets(&found.await.expect("this broker leads"))
    };
    assert!(look().await.is_empty(), "the pending read must not block other tasks");
    assert!(!woken.has_fired());
    tier.0.send_replace(true);
    let wakeup = tokio::time::timeout(Duration::from_secs(20), Waiting(Arc::clone(&woken)));
    wakeup.await.expect("the member is woken");
    assert_eq!(look().await, [0]);
}

#[tokio::test]
async fn an_aborted_transaction_is_skipped_in_bounded_reads() {
    let fixture = Fixture::new();
    let producer = ProducerId(7);
    let value = vec![b'v'; 700_000];
    for sequence in 0..4 {
        fixture.produce(&value, Some((producer, sequence)));
    }
    let marker = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 };
    let marker = marker.batch(producer, ProducerEpoch(0), now().wall).expect("a marker");
    fixture.append(&marker, AppendOrigin::Coordinator);
    fixture.produce(b"good", None);
    let watch = Watch::for_bytes(1);
    let mut looks = 0;
    let found = loop {
        let fetched = fixture.acquire("m", &watch);
        looks += 1;
        if !fetched.has_more || !fetched.acquired.is_empty() {
            break fetched;
        }
    };
    assert_eq!(offsets(&found), [5]);
    assert!(looks > 2, "other tasks must run in between: {looks}");
}

#[tokio::test]
async fn nothing_is_delivered_while_a_state_write_is_overdue() {
    let fixture = Fixture::new();
    fixture.produce(b"1", None);
    let (watch, limits) = (Watch::for_bytes(1), fixture.config.limits);
    let later = now().mono.plus(WRITE_OVERDUE);
    let fetch = || {
        fixture
            .handle
            .acquire(
                &AcquireRequest {
                    now: Now { mono: later, ..now() },
                    ..acquire_request("m", &watch)
                },
                &fixture.config,
            )
            .unwrap()
    };
    let delivery = Delivery::from_acquired(&fixture.handle, &"m".into(), fetch()).unwrap();
    fixture.handle.revalidate(now().mono).unwrap();
    let update = fixture.handle.next_update(now()).unwrap();
    assert_eq!(delivery.confirm().await.unwrap().send(later, &limits).acquired, []);
    fixture.handle.complete_write(&update, Err(ErrorCode::CoordinatorNotAvailable));
    let retry = fixture.handle.next_update(Now { mono: later, ..now() }).unwrap();
    let waiting = fetch();
    assert!(waiting.acquired.is_empty() && !watch.has_fired());
    assert_eq!(fixture.handle.write_errors().state, Some(ErrorCode::CoordinatorNotAvailable));
    fixture.handle.complete_write(&retry, Ok(()));
    assert_eq!(fixture.handle.write_errors().state, None);
    assert!(watch.has_fired());
    assert_eq!(fetch().acquired, [Acquired { first: 0, last: 0, deliveries: 1 }]);
}
