//! Tests that upload a real log to a store in memory, and download it into another.

use std::path::PathBuf;

use ottla_broker_cluster::repair::BackupReader as _;
use ottla_config::tiered_storage::{EncryptionConfig, KeyPairConfig};
use ottla_config::topic::Durability;
use ottla_coordinator::metadata::RestorePoint;
use ottla_object_store::memory::{Faults, MemoryStore};
use ottla_platform::clock::{ManualClock, TimeSource as _};
use ottla_platform::memory::Pool;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Now, Offset, ProducerEpoch, ProducerId, TopicPartition,
};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, BatchIter, Compression, ControlType, EndTxnMarker, HEADER, NewRecord,
};
use ottla_replication::partition::{Isolation, Partition, ReadPlan, ReplicationMode};
use ottla_replication::replicas::{History, NewPartition, NodeIdentity, Replicas};
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::MemoryFileSystem;
use ottla_storage::{CleanupPolicy, LogSettings, MinOneBatch};

use super::upload::Uploader;
use super::*;

const TOPIC: Uuid = Uuid::from_u128(7);

fn now() -> Now {
    ManualClock::default().now()
}

/// A leader in this epoch whose log has these batches.
fn leader(epoch: i32, batches: &[Bytes]) -> (Arc<Partition>, Replicas) {
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let (fs, paths) = (Arc::new(MemoryFileSystem::new()), [PathBuf::from("/data")]);
    let replicas =
        Replicas::open(fs, &identity, &paths, FlushOptions::default(), || Uuid::from_u128(2 << 64))
            .unwrap();
    let new = NewPartition {
        name: TopicPartition::new("t", 0),
        topic_id: TOPIC,
        settings: LogSettings { cleanup: CleanupPolicy::Compact, ..LogSettings::default() },
        durability: Durability::Fsync,
        epoch: LeaderEpoch(epoch),
        replication: ReplicationMode::Single,
        directory: Uuid::nil(),
        history: History::New,
    };
    let partition = replicas.open_partition(new, now()).unwrap();
    let end = batches.last().map(|last| BatchHeader::parse(last).unwrap().next_offset());
    partition.restore_batches(None, batches, Offset::ZERO..end.unwrap_or_default(), now()).unwrap();
    (partition, replicas)
}

fn builder(offset: i64, bytes: usize) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::NONE)
        .with_base_offset(Offset(offset))
        .with_leader_epoch(LeaderEpoch(1));
    builder
        .push(NewRecord {
            key: Some(b"secret"),
            value: Some(&vec![7; bytes]),
            ..NewRecord::at(now().wall)
        })
        .unwrap();
    builder
}

fn batches(offsets: impl IntoIterator<Item = i64>, bytes: usize) -> Vec<Bytes> {
    offsets.into_iter().map(|offset| builder(offset, bytes).build().unwrap()).collect()
}

/// The offsets of the data batches, and the first offsets of the aborted transactions.
fn contents(partition: &Partition) -> (Vec<i64>, Vec<i64>) {
    let (marks, isolation) = (partition.watermarks(), Isolation::ReadCommitted);
    assert_eq!(marks.last_stable, marks.log_end);
    let plan = ReadPlan {
        from: marks.log_start,
        bytes_max: 64 << 20,
        isolation,
        min_one: MinOneBatch::Yes,
    };
    let found = partition.read(plan).unwrap();
    let bytes = found.read.to_bytes().unwrap();
    let headers = BatchIter::new(&bytes).map(|batch| *batch.unwrap().header());
    let data = headers.filter(|header| !header.attributes.is_control() && header.records_count > 0);
    let aborted = found.aborted.unwrap().into_iter().map(|txn| txn.first_offset.0);
    (data.map(|header| header.base_offset.0).collect(), aborted.collect())
}

struct Fixture {
    store: MemoryStore,
    random: RandomSource,
    host: Host,
    /// Every part exceeds it.
    memory: Pool,
}

impl Fixture {
    fn new() -> Self {
        let store = MemoryStore::new(Arc::new(ManualClock::default()), 1);
        Self { store, random: RandomSource::seeded(1), host: Host::System, memory: Pool::new(1) }
    }

    fn backup(&self) -> PartitionBackup<'_> {
        PartitionBackup::new(&self.store, &self.host, TOPIC, PartitionId(0))
            .with_memory(&self.memory)
    }

    async fn upload_from(&self, partition: &Arc<Partition>) -> Result<(), StoreError> {
        let uploader = Uploader {
            backup: self.backup(),
            partition,
            random: &self.random,
            tiering: None,
            now: now().wall,
        };
        uploader.update(None).await.map(drop)
    }

    async fn upload(&self, epoch: i32, batches: &[Bytes]) {
        self.upload_from(&leader(epoch, batches).0).await.unwrap();
    }

    fn parts(&self) -> Vec<String> {
        self.store.names().into_iter().filter(|name| name.contains("/part-")).collect()
    }

    async fn point(&self, gap: i64) -> RestorePoint {
        let (stored, tail, _) = self.backup().inspect(false).await.unwrap();
        RestorePoint { start: tail.start, end: tail.end.plus(gap), ..stored.begins }
    }

    async fn restore(&self, gap: i64) -> (Vec<i64>, Vec<i64>) {
        let (point, (partition, _replicas)) = (self.point(gap).await, leader(1_000, &[]));
        self.backup().download(&partition, &point, now()).await.unwrap();
        assert_eq!(partition.log_end(), point.end);
        assert_eq!(partition.inspect(|log, _| log.producers().iter().count()).unwrap(), 0);
        contents(&partition)
    }
}

#[tokio::test]
async fn new_leaders_upload_only_new_batches_into_few_parts() {
    let (fixture, mut log) = (Fixture::new(), batches(0..1, 100_000));
    fixture.upload(1, &log).await;
    let first = fixture.parts().remove(0);
    for number in 1..40 {
        log.extend(batches([number.into()], 10));
        fixture.upload(number, &log).await;
    }
    let names = fixture.store.names();
    assert!(names.contains(&first) && names.len() < 8, "{names:?}");
    fixture.upload(40, &log).await;
    assert!(fixture.upload_from(&leader(3, &log[..5]).0).await.is_err(), "a stale leader");
    assert_eq!(fixture.store.names(), names);
    assert_eq!(fixture.restore(0).await.0, Vec::from_iter(0..40));
}

#[tokio::test]
async fn a_record_stays_deleted_if_its_tombstone_was_never_uploaded() {
    for write_once in [false, true] {
        let fixture = Fixture::new();
        fixture.store.set_faults(Faults { write_once, ..Faults::default() });
        fixture.upload(1, &batches(0..3, 10)).await;
        // The tombstone at offset 3 has deleted the record at 0, and has expired.
        fixture.upload(1, &batches([1, 2, 4], 10)).await;
        assert_eq!(fixture.restore(100).await.0, [1, 2, 4]);
    }
}

#[tokio::test]
async fn old_versions_are_deleted_once_the_store_allows_it() {
    let fixture = Fixture::new();
    fixture.store.set_faults(Faults { denies_deletes: true, ..Faults::default() });
    fixture.backup().prune().await.unwrap();
    fixture.upload(1, &batches(0..10, 10)).await;
    fixture.upload(1, &batches(7..10, 10)).await;
    assert!(fixture.backup().prune().await.unwrap_err().is_rejected());
    assert_eq!(fixture.parts().len(), 2);
    fixture.store.set_faults(Faults::default());
    fixture.backup().prune().await.unwrap();
    assert_eq!((fixture.restore(100).await.0, fixture.parts().len()), (vec![7, 8, 9], 1));
}

#[tokio::test]
async fn the_backup_shrinks_with_the_log() {
    let fixture = Fixture::new();
    fixture.upload(1, &batches(0..10, 10)).await;
    let (partition, _replicas) = leader(1, &batches(7..10, 10));
    fixture.upload_from(&partition).await.unwrap();
    assert_eq!((fixture.restore(100).await.0, fixture.parts().len()), (vec![7, 8, 9], 1));
    for start in [9, 10] {
        partition.delete_records(Offset(start)).unwrap();
        fixture.upload_from(&partition).await.unwrap();
        assert_eq!(fixture.restore(100).await.0, Vec::from_iter(start..10));
    }
}

#[tokio::test]
async fn a_gap_may_exceed_the_offsets_of_a_segment() {
    let fixture = Fixture::new();
    assert!(fixture.restore(5_000_000_000).await.0.is_empty());
    fixture.upload(1, &batches(0..2, 10)).await;
    assert_eq!(fixture.restore(5_000_000_000).await.0, [0, 1]);
}

#[tokio::test]
async fn records_that_an_unclean_election_lost_are_set_aside() {
    let fixture = Fixture::new();
    fixture.upload(1, &batches(0..3, 10)).await;
    let (before, mut log) = (fixture.store.names(), batches(0..1, 10));
    for offset in [2, 3] {
        log.push(builder(offset, 10).with_leader_epoch(LeaderEpoch(2)).build().unwrap());
        fixture.upload(2, &log).await;
    }
    assert_eq!(fixture.restore(100).await.0, [0, 2, 3]);
    assert!(before.iter().all(|name| fixture.store.peek(name).is_some()));
}

#[tokio::test]
async fn transactions_keep_their_outcomes_and_open_ones_are_aborted() {
    let (fixture, epoch) = (Fixture::new(), ProducerEpoch(3));
    let data = |id| builder(id, 10).with_producer(ProducerId(id), epoch, 0).with_transactional();
    let mut log: Vec<Bytes> = (0..3).map(|id| data(id).build().unwrap()).collect();
    fixture.upload(1, &log).await;
    for (id, kind) in [(1, ControlType::Commit), (2, ControlType::Abort)] {
        let marker = EndTxnMarker { kind, coordinator_epoch: 5 }
            .batch(ProducerId(id), epoch, now().wall)
            .unwrap();
        let header = BatchHeader::parse(&marker).unwrap().encode_at(Offset(id + 2), LeaderEpoch(1));
        log.push([&header, &marker[HEADER..]].concat().into());
    }
    fixture.upload(1, &log).await;
    assert_eq!(fixture.backup().inspect(true).await.unwrap().1.open.len(), 1);
    assert_eq!(fixture.restore(1).await, (vec![0, 1, 2], vec![2, 0]));
}

#[tokio::test]
async fn a_damaged_part_stops_a_download_which_then_starts_over() {
    let fixture = Fixture::new();
    fixture.upload(1, &batches(0..5, 1_000_000)).await;
    let (point, (partition, _replicas)) = (fixture.point(100).await, leader(1_000, &[]));
    for name in fixture.parts() {
        let intact = fixture.store.peek(&name).unwrap();
        let mut damaged = intact.to_vec();
        damaged[20] ^= 1;
        fixture.store.put_small(&name, damaged.into()).await.unwrap();
        assert!(fixture.backup().inspect(false).await.unwrap_err().cause.contains(&name));
        fixture.backup().download(&partition, &point, now()).await.unwrap_err();
        fixture.store.put_small(&name, intact).await.unwrap();
    }
    assert_eq!(partition.log_end(), Offset(4));
    fixture.backup().download(&partition, &point, now()).await.unwrap();
    assert_eq!(contents(&partition).0, [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_failed_upload_leaves_a_version_to_restore() {
    let (fixture, mut stored) = (Fixture::new(), 0);
    fixture.upload(1, &batches(0..1, 10)).await;
    for end in 2..60 {
        fixture.store.set_faults(Faults { busy: 50, lost: 50, torn: 100, ..Faults::default() });
        if fixture.upload_from(&leader(1, &batches(0..end, 10)).0).await.is_ok() {
            stored = end;
        }
        fixture.store.set_faults(Faults::default());
        let restored = fixture.restore(100).await.0;
        assert!(restored.starts_with(&Vec::from_iter(0..stored)), "{restored:?}");
    }
    assert!(stored > 0);
}

#[tokio::test]
async fn encrypted_parts_need_their_key() {
    let private_key =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../object-store/fixtures/plugin/pair.key");
    let pair = KeyPairConfig {
        name: "test".to_owned(),
        public_key: None,
        private_key: private_key.into(),
    };
    let keys =
        KeyRing::read(&EncryptionConfig { active: Some("test".to_owned()), pairs: vec![pair] });
    let plain = Fixture::new();
    let fixture = Fixture {
        store: plain.store.new_client(2).with_keys(Arc::new(keys.unwrap())),
        ..Fixture::new()
    };
    fixture.upload(1, &batches(0..2, 10)).await;
    let part = fixture.store.peek(&fixture.parts()[0]).unwrap();
    assert!(!part.windows(6).any(|bytes| bytes == b"secret"));
    assert_eq!(fixture.restore(100).await.0, [0, 1]);
    assert!(plain.backup().inspect(false).await.unwrap_err().cause.contains("key pair `test`"));
}

#[tokio::test]
async fn a_repair_tells_compacted_offsets_from_those_that_the_backup_lacks() {
    let fixture = Fixture::new();
    assert!(fixture.backup().reader().await.unwrap().is_none());
    let log = batches([2, 3, 6, 7, 8, 9], 1_000_000);
    fixture.upload(1, &log).await;
    let mut reader = fixture.backup().reader().await.unwrap().unwrap();
    for (from, to, expected) in
        [(3, 9, Some(1..5)), (4, 6, Some(0..0)), (9, 12, Some(5..6)), (10, 12, None)]
    {
        let found = reader.read_range(Offset(from)..Offset(to)).await.unwrap();
        assert!(found == expected.map(|some| log[some].concat().into()), "{from}..{to}");
    }
    // The batch at offset 8 spans two parts.
    for (from, to, expected) in [(0, 8, 0..4), (8, 10, 4..6), (10, 10, 0..0)] {
        let read = reader.read_intact(Offset(from)..Offset(20)).await.unwrap();
        assert_eq!(read.offsets, Offset(from)..Offset(to));
        assert!(read.batches == log[expected].concat(), "from {from}");
    }
}

#[tokio::test]
async fn uploads_and_restores_wait_for_memory_part_by_part() {
    let fixture = Fixture::new();
    let (log, taken) = (batches(0..6, 1_000_000), fixture.memory.charge(1));
    let release = async {
        while fixture.memory.usage().waiters == 0 && fixture.parts().is_empty() {
            tokio::task::yield_now().await;
        }
        assert!(fixture.parts().is_empty());
        drop(taken);
        let _turn = fixture.memory.reserve(1).await;
        assert_eq!(fixture.parts().len(), 1, "other work runs between two parts");
    };
    tokio::join!(fixture.upload(1, &log), release);
    let (one, other) = tokio::join!(fixture.restore(0), fixture.restore(0));
    assert_eq!((one.0.len(), other.0.len(), fixture.memory.usage().used), (6, 6, 0));
}
