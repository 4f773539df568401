//! Tests which partitions a session reads and reports. Its watches are on real partitions.

use std::path::PathBuf;

use ottla_config::topic::Durability;
use ottla_platform::memory::Pool;
use ottla_protocol::model::{MonoTime, NodeId, Now, Timestamp, TopicPartition};
use ottla_replication::partition::{Partition, ReplicationMode, SessionEntry};
use ottla_replication::replicas::{History, NewPartition, NodeIdentity, Replicas};
use ottla_storage::LogSettings;
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::{SimFileSystem, SimOptions};

use super::*;

pub(crate) fn requested_partition(partition: i32, offset: i64) -> RequestedPartition {
    RequestedPartition {
        key: PartitionKey { topic_id: Uuid::from_u128(7), topic: Arc::from(""), partition },
        offset: Offset(offset),
        bytes_max: 100,
        leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    }
}

fn partition_update(high_watermark: i64, bytes: u64) -> PartitionUpdate {
    PartitionUpdate {
        high_watermark: Offset(high_watermark),
        log_start: Offset(0),
        bytes,
        must_send: false,
        is_at_end: bytes == 0,
    }
}

fn session(partitions: i32) -> FetchSession {
    let all = (0..partitions).map(|partition| requested_partition(partition, 0));
    FetchSession::new(1, true, all.collect(), Pool::unlimited().charge(0))
}

fn view(topic_changes: u64) -> SessionView {
    SessionView {
        peer: SocketAddr::from(([127, 0, 0, 1], 1)),
        permissions: None,
        topic_changes,
        isolation: Isolation::ReadUncommitted,
        version: 12,
        replica_id: -1,
        period: 0,
    }
}

fn empty_partitions(count: i32) -> (Replicas, Vec<Arc<Partition>>) {
    let identity =
        NodeIdentity { node: NodeId(0), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let fs = Arc::new(SimFileSystem::new(1, SimOptions::default()));
    let data = [PathBuf::from("/data")];
    let replicas =
        Replicas::open(fs, &identity, &data, FlushOptions::default(), || Uuid::from_u128(10));
    let replicas = replicas.unwrap();
    let open = |partition| {
        let new = NewPartition {
            name: TopicPartition::new("t", partition),
            topic_id: Uuid::from_u128(7),
            settings: LogSettings::default(),
            durability: Durability::PageCache,
            epoch: LeaderEpoch::ZERO,
            replication: ReplicationMode::Single,
            directory: Uuid::nil(),
            history: History::New,
        };
        replicas.open_partition(new, Now { mono: MonoTime::default(), wall: Timestamp(0) }).unwrap()
    };
    let partitions = (0..count).map(open).collect();
    (replicas, partitions)
}

/// Responds that the due partitions are empty, and returns them.
fn fetch(
    session: &mut FetchSession,
    all: &[Arc<Partition>],
    view: Option<SessionView>,
) -> Vec<i32> {
    let due = session.due_partitions(view);
    for RequestedPartition { key, .. } in &due {
        let partition = &all[usize::try_from(key.partition).unwrap()];
        session.record_response(key, partition_update(0, 0));
        let (watch, position) = session.position(key).unwrap();
        let entry = Some(SessionEntry { position, seen: partition.change_count() });
        let guard =
            partition.watch_in_session(&watch, Isolation::ReadUncommitted, Offset(0), entry);
        session.keep_watching(position, partition_update(0, 0), guard);
    }
    due.iter().map(|requested| requested.key.partition).collect()
}

#[test]
fn only_changed_partitions_are_read() {
    let ((_replicas, all), mut session) = (empty_partitions(5), session(5));
    let due = |session: &mut FetchSession| fetch(session, &all, Some(view(0)));
    let raise_epoch = |partition: &Arc<Partition>| {
        let epoch = LeaderEpoch(partition.leader_epoch().0 + 1);
        partition.reconfigure(LogSettings::default(), Durability::PageCache, epoch);
    };
    assert_eq!(due(&mut session), [0, 1, 2, 3, 4]);
    assert_eq!(due(&mut session), [0; 0]);
    raise_epoch(&all[3]);
    session.update(vec![requested_partition(2, 0)], &[]);
    assert_eq!(due(&mut session), [2, 3]);

    session.update(Vec::new(), &[requested_partition(1, 0).key]);
    assert_eq!(due(&mut session), [4], "it has moved");
    [1, 4].into_iter().for_each(|partition| raise_epoch(&all[partition]));
    assert_eq!(due(&mut session), [4]);

    all[0].require_group();
    assert_eq!(due(&mut session), [0], "it has lost its leader");
    assert_eq!(fetch(&mut session, &all, Some(view(1))), [0, 4, 2, 3]);
    assert_eq!(fetch(&mut session, &all, None), [0, 4, 2, 3]);
    assert_eq!(fetch(&mut session, &all, None), [0, 4, 2, 3]);
}

#[test]
fn a_partition_stays_due_until_its_offsets_are_sent() {
    let ((_replicas, all), mut session) = (empty_partitions(1), session(1));
    session.due_partitions(Some(view(0)));
    let guard = all[0].watch(session.watch(), Isolation::ReadUncommitted, Offset(0));
    session.keep_watching(0, partition_update(0, 0), guard);
    assert_eq!(fetch(&mut session, &all, Some(view(0))), [0]);
}

#[test]
fn only_changed_partitions_are_sent() {
    let mut session = session(2);
    let key = requested_partition(0, 0).key;
    assert!(session.record_response(&key, partition_update(5, 0)), "the first response");
    assert!(!session.record_response(&key, partition_update(5, 0)), "nothing new");
    assert!(session.record_response(&key, partition_update(6, 0)), "the high watermark moved");
    assert!(
        session
            .record_response(&key, PartitionUpdate { must_send: true, ..partition_update(6, 0) }),
        "an error"
    );
    assert!(session.record_response(&key, partition_update(6, 0)), "resent after an error");
}

#[test]
fn a_partition_that_had_data_goes_to_the_end() {
    let mut session = session(3);
    session.record_response(&requested_partition(0, 0).key, partition_update(5, 10));
    let order: Vec<_> = session.due_partitions(None).iter().map(|w| w.key.partition).collect();
    assert_eq!(order, [1, 2, 0]);
}

#[test]
fn the_sums_follow_the_partitions() {
    let mut session = session(3);
    let larger = RequestedPartition { bytes_max: 500, ..requested_partition(1, 0) };
    session.update(vec![larger, requested_partition(3, 0)], &[requested_partition(0, 0).key]);
    assert_eq!((session.bytes_max(), session.size()), (700, (3, 3 * ENTRY_BYTES)));
}

#[test]
fn a_pipelined_request_ends_the_wait_of_the_previous_one() {
    let ((_replicas, all), mut session) = (empty_partitions(2), session(2));
    fetch(&mut session, &all, Some(view(0)));
    let waiting = Arc::clone(session.watch());
    session.advance(1, true).unwrap();
    assert_eq!(fetch(&mut session, &all, Some(view(0))), [0, 1]);
    assert!(waiting.has_fired());

    session.watch().fire();
    session.advance(2, true).unwrap();
    assert_eq!(fetch(&mut session, &all, Some(view(0))), [0; 0], "the previous fetch had ended");
}
