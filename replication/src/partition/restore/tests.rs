//! Tests restoring replicated and unreplicated logs from tiered storage, with a power cut at every disk call.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::topic::Durability;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, Timestamp, TopicPartition, Uuid,
};
use ottla_storage::LogSettings;
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::leader_epoch::EpochEntry;

use crate::partition::{Partition, PartitionError, RemoteState, ReplicationMode};
use crate::replicas::{History, NewPartition, NodeIdentity, Replicas};

const END: Offset = Offset(1_000);

fn now() -> Now {
    Now { mono: MonoTime::from_start(Duration::ZERO), wall: Timestamp(1_700_000_000_000) }
}

fn remote_state() -> RemoteState {
    let upload_state = Bytes::from_static(b"a list");
    RemoteState { generation: 7, start: Offset(10), uploaded: END, upload_state }
}

fn epochs() -> [EpochEntry; 2] {
    [(2, 10), (5, 400)]
        .map(|(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start: Offset(start) })
}

fn open(sim: &SimFileSystem, replication: ReplicationMode) -> Option<(Replicas, Arc<Partition>)> {
    let fs: Arc<dyn FileSystem> = Arc::new(sim.clone());
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let paths = [PathBuf::from("/data")];
    let flush = FlushOptions::default();
    let replicas =
        Replicas::open(fs, &identity, &paths, flush, || Uuid::from_u128(2 << 64)).ok()?;
    let new = NewPartition {
        name: TopicPartition::new("t", 0),
        topic_id: Uuid::from_u128(7),
        settings: LogSettings::default(),
        durability: Durability::Fsync,
        epoch: LeaderEpoch(1_005),
        replication,
        directory: Uuid::nil(),
        history: History::New,
    };
    let partition = replicas.open_partition(new, now()).ok()?;
    Some((replicas, partition))
}

fn check(partition: &Partition, at: &str) {
    let marks = partition.watermarks();
    let found = (marks.log_start, marks.local_start, marks.high_watermark, marks.log_end);
    assert_eq!(found, (Offset(10), END, END, END), "{at}");
    assert_eq!(partition.remote_state(), Some(remote_state()), "{at}");
    let epochs = partition.inspect(|log, _| log.epochs().entries().to_vec()).unwrap();
    let found: Vec<(i32, i64)> =
        epochs.iter().map(|entry| (entry.epoch.0, entry.start.0)).collect();
    assert_eq!(found, [(2, 10), (5, 400), (1_005, 1_000)], "{at}");
}

/// An Iceberg table asks the same question before it takes a shorter log for lost records.
#[test]
fn no_replica_takes_writes_before_the_startup_check_has_ended() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let (replicas, partition) = open(&sim, ReplicationMode::Single).unwrap();
    replicas.startup_check().begin();
    assert!(matches!(partition.admit_produce(0), Err(PartitionError::AwaitsStore(_))));
    assert_eq!(partition.awaits_store(), None, "a follower must not end its wait for this leader");
    replicas.startup_check().end();
    assert!(partition.admit_produce(0).is_ok());
    assert_eq!(partition.awaits_store(), Some(false));
}

#[test]
fn a_power_cut_at_any_call_leaves_a_restored_or_restorable_log() {
    for replication in [ReplicationMode::Single, ReplicationMode::Raft] {
        let cut_at = |call: u64, seed: u64| {
            let sim = SimFileSystem::new(seed ^ call << 8, SimOptions::default());
            let (replicas, partition) = open(&sim, replication).unwrap();
            let before = sim.calls();
            sim.power_off_at(before + call);
            let begun = partition.restore_from_remote(remote_state(), &epochs(), now());
            let calls = sim.calls() - before;
            drop((partition, replicas));
            sim.crash();
            let at = format!("{replication:?}, call {call}, seed {seed}");
            let (_replicas, partition) = open(&sim, replication).unwrap_or_else(|| panic!("{at}"));
            if begun.is_ok() {
                assert_eq!(
                    partition.remote_state(),
                    Some(remote_state()),
                    "{at}: the state was reported as durable"
                );
            }
            partition.restore_from_remote(remote_state(), &epochs(), now()).unwrap();
            check(&partition, &at);
            (begun.is_ok(), calls)
        };
        let (whole, calls) = cut_at(1_000, 0);
        assert!(whole && (3..100).contains(&calls), "{calls} calls");
        for call in 0..calls {
            for seed in 0..6 {
                cut_at(call, seed);
            }
        }
    }
}

#[test]
fn a_log_with_records_or_remote_state_is_unchanged() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let (_replicas, partition) = open(&sim, ReplicationMode::Single).unwrap();
    partition.restore_from_remote(remote_state(), &epochs(), now()).unwrap();
    let other = RemoteState { generation: 9, uploaded: Offset(5), ..remote_state() };
    partition.restore_from_remote(other, &[], now()).unwrap();
    check(&partition, "a second time");
}
