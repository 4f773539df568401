//! Tests that a moved replica keeps the state that its remaining batches no longer show.

use ottla_protocol::records::{ControlType, EndTxnMarker};
use ottla_storage::PartitionLog;
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{OffsetMapOptions, Unlimited};

use super::*;

const PRODUCER: ProducerId = ProducerId(5);

fn record(key: u8, value: Option<&[u8]>, is_transactional: bool) -> bytes::Bytes {
    let mut builder = BatchBuilder::new(Compression::NONE);
    if is_transactional {
        builder = builder.with_producer(PRODUCER, ProducerEpoch(0), 0).with_transactional();
    }
    builder
        .push(NewRecord { key: Some(&[key]), value, ..NewRecord::at(Timestamp(1_000)) })
        .unwrap();
    builder.build().unwrap()
}

/// Writes a closed segment in this leader epoch, and returns its end.
fn write_segment(partition: &Partition, epoch: i32, batches: &[bytes::Bytes]) -> Offset {
    let write = |log: &mut PartitionLog, _| {
        for bytes in batches {
            let header = *Batch::parse(bytes).unwrap().header();
            let head = header.encode_at(log.log_end(), LeaderEpoch(epoch));
            log.append_as_follower(&[&head, &bytes[HEADER..]].concat().into(), now(0)).unwrap();
        }
        log.roll(now(0)).and_then(|()| log.flush_now()).unwrap();
    };
    partition.maintain(write).unwrap();
    partition.commit(Offset(i64::MAX), 0);
    partition.log_end()
}

fn compacted(replicas: &Replicas, history: History) -> Arc<Partition> {
    let mut new = new_partition(0, history);
    new.settings.cleanup = CleanupPolicy::CompactAndDelete;
    // No two segments are merged.
    new.settings.segment_bytes = 600;
    replicas.open_partition(new, now(0)).unwrap()
}

fn compact(replicas: &Replicas) {
    let settings = |_: &TopicPartition| {
        let delete_retention = Duration::ZERO;
        Some(CompactionSettings { dirty_ratio_min: 0.0, delete_retention, ..Default::default() })
    };
    let memory = OffsetMapOptions { bytes: 1 << 12, seeds: [1, 2] };
    assert!(replicas.compact_one(settings, memory, now(2_000), &mut Unlimited));
}

fn start_move(replicas: &Replicas) {
    replicas.alter_directory(&name(), other_dir(&directory(replicas)), MOVE).unwrap();
}

#[test]
fn a_transaction_stays_open_although_retention_has_deleted_its_batches() {
    let replicas = open(&SimFileSystem::new(1, SimOptions::default()));
    let partition = compacted(&replicas, History::New);
    let start = write_segment(&partition, 0, &[record(1, Some(b"open"), true)]);
    write_segment(&partition, 0, &[record(2, Some(b"plain"), false)]);
    partition.delete_records(start).unwrap();
    start_move(&replicas);
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    let first = partition.inspect(|log, _| log.producers().get(PRODUCER)?.txn_first).unwrap();
    assert_eq!(first, Some(Offset::ZERO));
}

#[test]
fn a_moved_replica_has_the_producer_snapshots_and_epochs_of_removed_batches() {
    let replicas = open(&SimFileSystem::new(1, SimOptions::default()));
    let partition = compacted(&replicas, History::New);
    let large = |key| record(key, Some(&[0; 300]), false);
    let abort = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 };
    let abort = abort.batch(PRODUCER, ProducerEpoch(1), Timestamp(1_000)).unwrap();
    write_segment(&partition, 0, &[large(1)]);
    let within = write_segment(&partition, 1, &[record(1, Some(b"aborted"), true), large(2)]);
    write_segment(&partition, 1, &[abort, large(3)]);
    compact(&replicas);
    let state = |log: &PartitionLog, _| {
        let open = log.stored_producers(within).unwrap().unwrap().open_transactions();
        (open.iter().map(|txn| txn.first_offset).collect(), log.epoch_end_offset(LeaderEpoch(0)))
    };
    let expected = (vec![Offset(1)], (LeaderEpoch(0), Offset(1)));
    assert_eq!(partition.inspect(state).unwrap(), expected);
    assert!(contents(&partition).iter().all(|(offset, ..)| *offset != 1));
    start_move(&replicas);
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(partition.inspect(state).unwrap(), expected);
}

#[test]
fn a_copy_starts_again_if_a_tombstone_has_expired_since_a_restart_interrupted_it() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = open(&sim);
    let partition = compacted(&replicas, History::New);
    let large = |key| record(key, Some(&[0; 300]), false);
    write_segment(&partition, 0, &[record(1, Some(b"deleted"), false), large(2)]);
    write_segment(&partition, 0, &[record(1, None, false), large(3)]);
    start_move(&replicas);
    assert!(matches!(replicas.advance_move(&name(), 100, now(3_000)), MoveStep::Copied(_)));
    // A cleaning that was running has ended just before the restart.
    let job = replicas.moves.running.lock().remove(&name());
    for key in [4, 5] {
        write_segment(&partition, 0, &[large(key)]);
        compact(&replicas);
    }
    let before = contents(&partition);
    drop((job, partition, replicas));
    sim.kill_process();

    let replicas = open(&sim);
    let partition = compacted(&replicas, History::Existing);
    start_move(&replicas);
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(contents(&partition), before);
}

#[test]
fn a_resumed_copy_is_compacted_again_before_its_tombstones_expire() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = open(&sim);
    let partition = compacted(&replicas, History::New);
    partition.maintain(|log, _| log.on_cleaner_scan(Offset::ZERO, Some(Offset::ZERO))).unwrap();
    let large = |key| record(key, Some(&[0; 300]), false);
    write_segment(&partition, 0, &[record(1, Some(b"deleted"), false), large(2)]);
    write_segment(&partition, 0, &[record(1, None, false), large(3)]);
    start_move(&replicas);
    assert!(matches!(replicas.advance_move(&name(), 100, now(3_000)), MoveStep::Copied(_)));
    // The move pauses, as it does while its target disk is missing.
    let job = replicas.moves.running.lock().remove(&name());
    compact(&replicas);
    drop((job, partition, replicas));
    sim.kill_process();

    let replicas = open(&sim);
    let partition = compacted(&replicas, History::Existing);
    start_move(&replicas);
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(contents(&partition)[0].0, 0, "the copy was not reused");
    write_segment(&partition, 0, &[large(4)]);
    compact(&replicas);
    assert_eq!(contents(&partition)[0].0, 1);
}

#[test]
fn many_small_segments_do_not_start_the_final_step() {
    let replicas = open(&SimFileSystem::new(1, SimOptions::default()));
    let partition = compacted(&replicas, History::New);
    for key in 0..100 {
        write_segment(&partition, 0, &[record(key, Some(b"small"), false)]);
    }
    start_move(&replicas);
    assert!(matches!(replicas.advance_move(&name(), 8_000, now(3_000)), MoveStep::Copied(4_000..)));
}
