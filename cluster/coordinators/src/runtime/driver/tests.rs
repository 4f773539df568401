//! Tests a driver over a real partition log, on a simulated disk with injected failures.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::topic::Durability;
use ottla_coordinator::group::{
    Action, CommitPartition, CommitTopic, FetchOffsetsRequest, GroupError, GroupSettings,
    GroupShard, Input, JoinRequest, MemberIdRule, MissingGroup, OffsetCommitRequest, Protocol,
    Reply, SkipAssignment, Stability,
};
use ottla_coordinator::shard::LoadIds;
use ottla_platform::clock::ManualClock;
use ottla_protocol::model::{MonoTime, NodeId, Timestamp, TopicPartition, Uuid};
use ottla_replication::partition::ReplicationMode;
use ottla_replication::replicas::{History, NewPartition, NodeIdentity, Replicas};
use ottla_storage::LogSettings;
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};
use ottla_storage::fs::{SimFileSystem, SimOptions};

use super::super::load::load;
use super::batches::BATCH_BYTES;
use super::*;

mod replicated;

pub(in crate::runtime) struct Fixture {
    fs: SimFileSystem,
    replicas: Replicas,
    pub(in crate::runtime) partition: Arc<Partition>,
    clock: Arc<ManualClock>,
}

impl Fixture {
    pub(in crate::runtime) fn new() -> Self {
        Self::with(ReplicationMode::Single)
    }

    pub(in crate::runtime) fn replicated() -> Self {
        Self::with(ReplicationMode::Raft)
    }

    fn with(replication: ReplicationMode) -> Self {
        let fs = SimFileSystem::new(1, SimOptions::default());
        let identity =
            NodeIdentity { node: NodeId(0), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
        let mut id = 10;
        let (fs_arc, data) = (Arc::new(fs.clone()), [PathBuf::from("/data")]);
        let flush = FlushOptions::default();
        let replicas = Replicas::open(fs_arc, &identity, &data, flush, || {
            id += 1;
            Uuid::from_u128(id)
        })
        .expect("a fresh disk");
        let new = NewPartition {
            name: TopicPartition::new("__consumer_offsets", 0),
            topic_id: Uuid::from_u128(5),
            settings: LogSettings::default(),
            durability: Durability::Fsync,
            epoch: LeaderEpoch::ZERO,
            replication,
            directory: Uuid::nil(),
            history: History::New,
        };
        let partition = replicas.open_partition(new, now()).expect("a new partition");
        Self { fs, replicas, partition, clock: Arc::default() }
    }

    /// A commit timeout that uses the fixture's clock.
    pub(in crate::runtime) fn commit_timeout(&self) -> CommitTimeout {
        CommitTimeout::new(Arc::<ManualClock>::clone(&self.clock), TIMEOUT)
    }

    pub(in crate::runtime) fn advance(&self, span: Duration) {
        self.clock.advance(span);
    }

    /// Makes the next write fail with a full disk.
    pub(in crate::runtime) fn fill_disk(&self) {
        let write = OpMatcher::op(Op::Write).on("__consumer_offsets");
        self.fs.fail_next(write, DiskError::NoSpace);
    }

    /// A driver whose shard is loaded from the log.
    pub(in crate::runtime) fn driver(&self) -> Driver<GroupShard> {
        let context = DriverContext {
            load: LoadIds::default().issue(0),
            partition: Arc::clone(&self.partition),
            epoch: self.partition.leader_epoch(),
            deadlines: Arc::default(),
            memory: super::CoordinatorMemory::new("t", ottla_platform::memory::Pool::unlimited()),
            commit_timeout: self.commit_timeout(),
            metrics: TopicMetrics::default(),
        };
        let sink: ActionSink<Action> = Arc::new(|issued| match issued.action {});
        let driver = Driver::new(context, &sink);
        let settings = GroupSettings {
            initial_rebalance_delay: Duration::from_secs(3),
            ..GroupSettings::default()
        };
        let shard = load(&self.partition, GroupShard::new(settings)).expect("a valid log");
        driver.activate(shard, now());
        driver
    }
}

const TIMEOUT: Duration = Duration::from_secs(5);

pub(in crate::runtime) fn now() -> Now {
    Now { mono: MonoTime::from_start(Duration::from_secs(1)), wall: Timestamp(1_000_000) }
}

fn commit(offset: i64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: "g".into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        missing_group: MissingGroup::GroupIdNotFound,
        topics: vec![CommitTopic {
            topic: "t".into(),
            topic_id: Uuid::nil(),
            partitions: vec![CommitPartition {
                partition: 0,
                offset,
                leader_epoch: -1,
                metadata: None,
            }],
        }],
    }
}

fn join(group: &str) -> JoinRequest {
    JoinRequest {
        group_id: group.into(),
        member_id: "".into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"m") }],
        member_id_rule: MemberIdRule::Assigned,
        skip_assignment: SkipAssignment::Unsupported,
        fresh_uuid: Uuid::from_u128(7),
        reason: None,
    }
}

pub(in crate::runtime) async fn committed(
    driver: &Driver<GroupShard>,
    offset: i64,
) -> Result<(), GroupError> {
    let reply = driver.submit(now(), |token| Input::CommitOffsets(token, commit(offset)).into())?;
    match reply.wait::<GroupError>().await? {
        Reply::CommitOffsets(result) => result.map(drop),
        other => panic!("unexpected commit response: {other:?}"),
    }
}

pub(in crate::runtime) async fn fetched(
    driver: &Driver<GroupShard>,
) -> Result<Vec<i64>, GroupError> {
    let (topics, stability) = (None, Stability::Any);
    let request = FetchOffsetsRequest { group_id: "g".into(), topics, stability, member: None };
    let reply = driver.submit(now(), |token| Input::FetchOffsets(token, request).into())?;
    match reply.wait::<GroupError>().await? {
        Reply::FetchOffsets(Ok(topics)) => {
            Ok(topics.iter().flat_map(|t| &t.partitions).map(|p| p.offset).collect())
        }
        other => panic!("unexpected fetch response: {other:?}"),
    }
}

#[tokio::test]
async fn a_reply_means_that_the_records_are_durable() {
    let fixture = Fixture::new();
    let driver = fixture.driver();
    for offset in 0..20 {
        committed(&driver, offset).await.expect("a healthy disk");
        assert_eq!(fixture.partition.high_watermark(), fixture.partition.log_end());
    }
    fixture.replicas.close(now());
}

#[tokio::test]
async fn a_failed_flush_fails_waiting_requests() {
    let fixture = Fixture::new();
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    let waiting =
        driver.submit(now(), |token| Input::Join(token, join("h")).into()).expect("a shard");
    // Fail every kind of sync: the flush picks one by the number of dirty files.
    for op in [Op::SyncData, Op::SyncDir, Op::SyncDisk] {
        fixture.fs.fail_next(OpMatcher::op(op), DiskError::Io);
    }
    assert_eq!(committed(&driver, 2).await, Err(GroupError::NotCoordinator));
    assert_eq!(committed(&driver, 3).await, Err(GroupError::NotCoordinator));
    match waiting.wait::<GroupError>().await {
        Ok(Reply::Join(reply)) => assert_eq!(reply.error, Some(GroupError::NotCoordinator)),
        other => panic!("unexpected response to a join that cannot complete: {other:?}"),
    }
    assert!(!driver.serves(&fixture.partition));
}

#[tokio::test]
async fn a_full_disk_loses_nothing_that_was_acknowledged() {
    let fixture = Fixture::new();
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    fixture.fill_disk();
    assert_eq!(committed(&driver, 2).await, Err(GroupError::NotCoordinator));
    assert!(!driver.serves(&fixture.partition), "its state is ahead of the log");
    let again = fixture.driver();
    assert_eq!(fetched(&again).await, Ok(vec![1]));
    committed(&again, 3).await.expect("the disk has space again");
    assert_eq!(fetched(&fixture.driver()).await, Ok(vec![3]));
}

#[test]
fn many_records_are_cut_into_batches() {
    let record = |size: usize| ShardRecord { key: Bytes::from(vec![0; size]), value: None };
    let sizes = |records: &[ShardRecord]| chunks(records).map(<[_]>::len).collect::<Vec<_>>();
    assert_eq!(sizes(&[]), Vec::<usize>::new());
    assert_eq!(sizes(&[record(10), record(10)]), [2]);
    let half = BATCH_BYTES / 2;
    assert_eq!(sizes(&[record(half), record(half), record(1)]), [2, 1]);
    assert_eq!(sizes(&[record(2 * BATCH_BYTES), record(1)]), [1, 1]);
}
