//! Tests the remote state file of an unreplicated partition across crashes and moves.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::{RemoteStateFile, Retention};

use super::{
    MOVE, advance, append, directory, name, new_partition, now, open, other_dir, prepared,
};
use crate::partition::remote::write_remote_state_file;
use crate::partition::{Partition, PartitionError, RemoteState, RemoteStateError};
use crate::replicas::{History, MoveStep, NewPartition, Replicas};

fn remote_state(generation: u64, start: i64, uploaded: i64) -> RemoteState {
    let (start, uploaded) = (Offset(start), Offset(uploaded));
    RemoteState { generation, start, uploaded, upload_state: Bytes::from_static(b"a note") }
}

fn set(partition: &Partition, state: RemoteState) -> Result<(), RemoteStateError> {
    partition.set_remote_state_unreplicated(&state).expect("one replica")
}

/// A partition with zero local retention.
fn tiered(epoch: i32) -> NewPartition {
    let mut new = new_partition(epoch, History::Existing);
    new.settings.retention_age = None;
    new.settings.local_retention = Some(Retention { age: None, bytes: Some(0) });
    new
}

fn reopened(sim: &SimFileSystem, epoch: i32) -> (Replicas, Arc<Partition>) {
    let replicas = open(sim);
    let partition = replicas.open_partition(tiered(epoch), now(0)).unwrap();
    (replicas, partition)
}

/// A disk with twenty batches, the first three of which are deleted.
fn filled(seed: u64) -> SimFileSystem {
    let sim = SimFileSystem::new(seed, SimOptions::default());
    prepared(&sim).close(now(2_000));
    sim
}

#[test]
fn a_saved_remote_state_survives_any_power_cut() {
    let base = filled(31);
    {
        let (replicas, partition) = reopened(&base, 1);
        set(&partition, remote_state(1, 3, 5)).unwrap();
        replicas.close(now(2_000));
    }
    for call in 0..1_000 {
        let sim = base.fork(call);
        let (replicas, partition) = reopened(&sim, 1);
        assert_eq!(partition.remote_state(), Some(remote_state(1, 3, 5)));
        sim.power_off_at(sim.calls() + call);
        let done = set(&partition, remote_state(2, 4, 9)).is_ok();
        drop((replicas, partition));
        sim.crash();
        let (_replicas, partition) = reopened(&sim, 2);
        let found = partition.remote_state().unwrap();
        let is_new = found == remote_state(2, 4, 9);
        assert!(is_new || found == remote_state(1, 3, 5), "call {call}: {found:?}");
        assert!(is_new || !done, "call {call}: the state was reported as durable");
        if done {
            assert!(call > 2, "writing the state takes more than two calls");
            return;
        }
    }
    panic!("the state never becomes durable");
}

#[test]
fn the_remote_state_governs_reads_and_retention_and_moves_with_its_log() {
    let sim = filled(32);
    let (replicas, partition) = reopened(&sim, 1);
    let stale = set(&partition, remote_state(2, 3, 5));
    assert!(matches!(stale, Err(RemoteStateError::Stale(None))), "{stale:?}");
    set(&partition, remote_state(1, 3, 15)).unwrap();
    partition.apply_retention(now(3_000)).unwrap();
    let marks = partition.watermarks();
    assert!(marks.log_start == Offset(3) && marks.local_start > Offset(3), "{marks:?}");
    let epochs = partition.inspect(|log, _| log.epochs().clone()).unwrap();
    assert_eq!(epochs.entries()[0].start, Offset(3));

    let to = other_dir(&directory(&replicas));
    replicas.alter_directory(&name(), to, MOVE).unwrap();
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(partition.remote_state(), Some(remote_state(1, 3, 15)));
    assert_eq!(partition.watermarks().log_start, Offset(3));
    set(&partition, remote_state(2, 3, 16)).unwrap();
    // Deleted permanently, both locally and in tiered storage.
    assert_eq!(partition.delete_records(Offset(4)).unwrap(), Offset(4));
    drop((replicas, partition));
    sim.crash();
    let (replicas, partition) = reopened(&sim, 1);
    assert_eq!(directory(&replicas), to);
    assert_eq!(partition.remote_state(), Some(remote_state(2, 4, 16)));
    let now_start = partition.watermarks();
    assert_eq!((now_start.log_start, now_start.local_start), (Offset(4), marks.local_start));
    let kept = partition.inspect(|log, _| log.epochs().epoch_at(Offset(4))).unwrap();
    assert_eq!(kept, Some(LeaderEpoch(0)), "the epochs of uploaded records are kept");
    assert_eq!(append(&partition, 20), Offset(20), "the producer state is kept");
}

#[test]
fn a_deletion_succeeds_only_once_it_is_durable() {
    let sim = filled(34);
    let (_replicas, partition) = reopened(&sim, 1);
    set(&partition, remote_state(1, 3, 15)).unwrap();
    sim.fail_always(OpMatcher::op(Op::Write).on("remote-mark"), DiskError::NoSpace);
    for attempt in 0..2 {
        let deleted = partition.delete_records(Offset(5));
        assert!(deleted.is_err(), "attempt {attempt}: {deleted:?}");
    }
    sim.clear_faults();
    assert_eq!(partition.delete_records(Offset(5)).unwrap(), Offset(5));
    let calls = sim.calls();
    assert_eq!(partition.delete_records(Offset(5)).unwrap(), Offset(5));
    assert_eq!(sim.calls(), calls, "a repeated request needs no I/O");
    sim.crash();
    let (_replicas, partition) = reopened(&sim, 2);
    assert_eq!(partition.watermarks().log_start, Offset(5));
}

#[test]
fn a_log_that_lost_uploaded_records_is_unavailable_until_it_continues_after_them() {
    let sim = filled(33);
    let dir = {
        let replicas = open(&sim);
        let partition = replicas.open_partition(tiered(1), now(0)).unwrap();
        let dir = partition.inspect(|log, _| log.dir().to_path_buf()).unwrap();
        replicas.close(now(2_000));
        // As if the end had been lost since.
        let file = RemoteStateFile::new(Arc::new(sim.clone()), &dir);
        write_remote_state_file(&file, partition.group_id(), &remote_state(1, 3, 30)).unwrap();
        dir
    };
    // Opening changes nothing, so that a restart finds the loss again.
    drop(reopened(&sim, 2));
    let (replicas, partition) = reopened(&sim, 2);
    assert_eq!(replicas.take_lost_tails().len(), 1);
    assert!(matches!(partition.inspect(|_, _| ()), Err(PartitionError::LostTail(_))));
    let next = Offset(30);
    let manifest = ottla_storage::LogManifest {
        first: next,
        log_start: next,
        next,
        producer_bytes: 0,
        epoch_bytes: 0,
        log_bytes: 0,
    };
    let log = partition.begin_incoming_log(manifest, now(0)).unwrap();
    partition.continue_after_lost_tail(log, Offset::ZERO, now(0)).unwrap();
    let marks = partition.watermarks();
    assert_eq!(
        (marks.log_start, marks.local_start, marks.log_end),
        (Offset(3), Offset(30), Offset(30))
    );
    assert_eq!(append(&partition, 20), Offset(30));
    drop((replicas, partition));

    sim.flip_bit(&dir.join("remote-mark"), 300).unwrap();
    let replicas = open(&sim);
    let rejected = replicas.open_partition(tiered(3), now(0)).unwrap_err().to_string();
    assert!(rejected.contains("which records are in tiered storage"), "{rejected}");
}
