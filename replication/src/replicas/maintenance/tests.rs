//! Tests closing many logs with shared syncs, and the removal of deleted partitions.

use ottla_protocol::model::{Offset, Uuid};
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::wal::WalSettings;

use super::*;
use crate::raft::journal::RemovalKind;
use crate::replicas::moves::tests::{append, contents, new_partition, now, open};
use crate::replicas::{History, NewPartition};

const LOGS: i32 = 40;

fn numbered(number: i32, history: History) -> NewPartition {
    NewPartition { name: TopicPartition::new("t", number), ..new_partition(1, history) }
}

/// Closes all logs and counts the sync calls.
fn count_close_syncs(sim: &SimFileSystem, replicas: &Replicas) -> usize {
    drop(sim.take_trace());
    replicas.close(now(2_000));
    let calls = sim.take_trace();
    assert!(calls.iter().any(|call| call.contains("clean")), "the trace goes to the end");
    calls.iter().filter(|call| call.contains(" Sync")).count()
}

#[test]
fn logs_share_their_syncs_when_they_are_closed() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = open(&sim);
    for number in 0..LOGS {
        let partition = replicas.open_partition(numbered(number, History::New), now(0)).unwrap();
        // Every other one stays empty.
        for sequence in 0..number % 2 * 20 {
            append(&partition, sequence);
        }
    }
    let first = count_close_syncs(&sim, &replicas);
    assert!(first < 30, "{first} syncs for {LOGS} logs");
    drop(replicas);

    sim.crash();
    let replicas = open(&sim);
    for number in 0..LOGS {
        let spec = numbered(number, History::Existing);
        let partition = replicas.open_partition(spec, now(3_000)).unwrap();
        assert_eq!(contents(&partition).len() as i32, number % 2 * 20);
        assert_eq!(partition.high_watermark(), Offset(i64::from(number % 2 * 20)));
    }
    let again = count_close_syncs(&sim, &replicas);
    assert!(again < first, "{again} instead of {first}: nothing was written since");
}

/// Opens logs whose last records only the write-ahead logs have made durable.
fn open_with_unsynced_segments(sim: &SimFileSystem) -> (Replicas, Vec<Arc<Partition>>) {
    let replicas = open(sim);
    let settings =
        WalSettings { checkpoint_interval: Duration::from_secs(20), sync_interval: Duration::ZERO };
    assert!(replicas.maintain_wals(Some(settings), now(0), || Ok(7), || false).is_empty());
    let create = |number| replicas.open_partition(numbered(number, History::New), now(0)).unwrap();
    // More than a flush batch would sync with the whole disk.
    let logs: Vec<_> = (0..LOGS * 8).map(create).collect();
    for sequence in 0..4 {
        for log in &logs {
            append(log, sequence);
        }
        replicas.directories.all().iter().for_each(|dir| dir.dir_handle().flusher.flush_all([]));
    }
    let unsynced: u64 = replicas.wal_statuses().map(|(_, status)| status.unsynced_segments).sum();
    assert_eq!(unsynced as usize, logs.len());
    drop(sim.take_trace());
    (replicas, logs)
}

#[test]
fn a_stop_or_a_deletion_shares_its_syncs_although_the_segments_depend_on_the_wal() {
    let options = SimOptions { trace_lines: 100_000, ..SimOptions::default() };
    let sim = SimFileSystem::new(1, options);
    let (replicas, logs) = open_with_unsynced_segments(&sim);
    replicas.delete_partitions(&logs[..LOGS as usize * 4], RemovalKind::TopicDeleted);
    let syncs = sim.take_trace().iter().filter(|call| call.contains(" Sync")).count();
    assert!(syncs < 10, "{syncs} syncs for a deletion");

    let sim = SimFileSystem::new(1, options);
    let (replicas, _logs) = open_with_unsynced_segments(&sim);
    let syncs = count_close_syncs(&sim, &replicas);
    assert!(syncs < 50, "{syncs} syncs for a stop");
}

#[test]
fn a_stop_is_clean_only_once_the_logs_of_a_crash_are_recovered() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    append(&open(&sim).open_partition(numbered(0, History::New), now(0)).unwrap(), 0);
    let was_clean = |node: &Replicas| node.directories.all().iter().all(|dir| dir.was_clean());
    open(&sim).close(now(1));
    let replicas = open(&sim);
    assert!(!was_clean(&replicas));
    replicas.open_partition(numbered(0, History::Existing), now(2)).unwrap();
    replicas.close(now(3));
    drop(replicas);
    assert!(was_clean(&open(&sim)));
}

/// Deletes a partition whose `file.delete.delay.ms` is 60 seconds.
fn with_deleted(sim: &SimFileSystem, kind: RemovalKind) -> Replicas {
    let replicas = open(sim);
    let partition = replicas.open_partition(numbered(0, History::New), now(0)).unwrap();
    replicas.delete_partition(&partition, kind);
    replicas
}

/// Runs the removal with a broker default of 5 seconds, and returns whether a partition directory remains.
fn is_kept_at(replicas: &Replicas, millis: i64) -> bool {
    replicas.remove_deleted_partitions(now(millis), Duration::from_secs(5));
    let all = replicas.directories.all();
    all.iter().any(|dir| !dir.log_dir().scan().unwrap().partition_dirs.is_empty())
}

#[test]
fn a_deleted_topic_is_kept_for_its_delay() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = with_deleted(&sim, RemovalKind::TopicDeleted);
    assert_eq!([0, 59_999, 60_000].map(|at| is_kept_at(&replicas, at)), [true, true, false]);
}

#[test]
fn after_a_restart_a_deleted_topic_is_kept_for_the_brokers_delay() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    drop(with_deleted(&sim, RemovalKind::TopicDeleted));
    sim.crash();
    let replicas = open(&sim);
    assert_eq!([0, 4_999, 5_000].map(|at| is_kept_at(&replicas, at)), [true, true, false]);
}

#[test]
fn no_log_is_created_while_a_checkpoint_of_its_predecessor_remains() {
    for error in [DiskError::Io, DiskError::NoSpace] {
        let sim = SimFileSystem::new(1, SimOptions::default());
        let replicas = open(&sim);
        let old = replicas.open_partition(numbered(0, History::New), now(0)).unwrap();
        append(&old, 0);
        replicas.close(now(1_000));
        drop((old, replicas));

        let replicas = open(&sim);
        let directory = replicas.directory_with_log(&TopicPartition::new("t", 0)).unwrap();
        let successor = || NewPartition {
            topic_id: Uuid::from_u128(8),
            directory,
            ..numbered(0, History::New)
        };
        sim.fail_always(OpMatcher::op(Op::Write).on("recovery-point"), error);
        assert!(replicas.open_partition(successor(), now(2_000)).is_err(), "{error:?}");
        sim.clear_faults();
        drop(replicas);

        let new = open(&sim).open_partition(successor(), now(3_000)).unwrap();
        assert!(new.inspect(|log, _| *log.health() == LogHealth::Healthy).unwrap(), "{error:?}");
    }
}

#[test]
fn a_log_is_created_although_its_predecessor_is_still_open() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = open(&sim);
    let old = replicas.open_partition(numbered(0, History::New), now(0)).unwrap();
    append(&old, 0);
    assert!(replicas.checkpoint_recovery_points().is_empty());
    let successor = NewPartition { topic_id: Uuid::from_u128(8), ..numbered(0, History::New) };
    let new = replicas.open_partition(successor, now(1_000)).unwrap();
    assert_eq!(new.log_end(), Offset::ZERO);
    assert!(old.is_offline(), "it would write into its successor's folder");
}

#[test]
fn a_reassigned_replica_is_not_kept() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    assert!(!is_kept_at(&with_deleted(&sim, RemovalKind::ReplicaOnly), 0));
}

#[test]
fn a_shortage_of_space_ends_the_delay() {
    for (min_free, is_full) in [(600_000, false), (1_000_000, true)] {
        let sim = SimFileSystem::new(1, SimOptions::default());
        let replicas = with_deleted(&sim, RemovalKind::TopicDeleted);
        assert!(is_kept_at(&replicas, 0));
        sim.set_capacity(1_000_000);
        replicas.set_min_free(Some(min_free));
        replicas.refresh_space();
        assert_eq!((replicas.is_short_of_space(), replicas.has_full_disk()), (true, is_full));
        assert!(!is_kept_at(&replicas, 1));
    }
}
