//! Tests replica moves between the directories of a simulated disk, with a crash at every call.

mod disk_failures;
mod groups;
mod mirror;
mod producer_state;
mod remote_state;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_config::topic::Durability;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, ProducerEpoch, ProducerId, Timestamp,
    TopicPartition, Uuid,
};
use ottla_protocol::records::{Batch, BatchBuilder, BatchIter, Compression, HEADER, NewRecord};
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use ottla_storage::fs::{EntryKind, FileSystem, OpenMode};
use ottla_storage::{
    AppendOrigin, CleanupPolicy, LeaderAppend, LeaderBatch, LogSettings, MinOneBatch,
};

use crate::partition::{Isolation, Partition, ReadPlan, ReplicationMode};
use crate::raft::journal::RemovalKind;
use crate::replicas::{
    AlterDirectoryError, History, MoveStep, NewPartition, NodeIdentity, Replicas,
};

const STEP: u32 = 4_096;
const MOVE: Uuid = Uuid::from_u128(0xabc);

pub(in crate::replicas) fn now(millis: i64) -> Now {
    let mono = MonoTime::from_start(Duration::from_millis(millis as u64));
    Now { mono, wall: Timestamp(millis) }
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

pub(in crate::replicas) fn new_partition(epoch: i32, history: History) -> NewPartition {
    NewPartition {
        name: name(),
        topic_id: Uuid::from_u128(7),
        settings: LogSettings {
            segment_bytes: 3_000,
            cleanup: CleanupPolicy::Delete,
            ..LogSettings::default()
        },
        durability: Durability::Fsync,
        epoch: LeaderEpoch(epoch),
        replication: ReplicationMode::Single,
        directory: Uuid::nil(),
        history,
    }
}

pub(in crate::replicas) fn open(sim: &SimFileSystem) -> Replicas {
    let fs: Arc<dyn FileSystem> = Arc::new(sim.clone());
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let mut ids = 2..;
    let new_id = || Uuid::from_u128(ids.next().unwrap() << 64);
    let paths = [PathBuf::from("/d1"), PathBuf::from("/d2")];
    Replicas::open(fs, &identity, &paths, FlushOptions::default(), new_id).unwrap()
}

/// Appends a batch of an idempotent producer; gives its base offset.
pub(in crate::replicas) fn append(partition: &Arc<Partition>, sequence: i32) -> Offset {
    let builder = BatchBuilder::new(Compression::NONE).with_producer(
        ProducerId(9),
        ProducerEpoch(0),
        sequence,
    );
    let mut builder = builder;
    let record = NewRecord {
        key: Some(b"k"),
        value: Some(&[sequence as u8; 300]),
        ..NewRecord::at(Timestamp(1_000))
    };
    builder.push(record).unwrap();
    let bytes = builder.build().unwrap();
    let header = *Batch::parse(&bytes).unwrap().header();
    let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
    let append = LeaderAppend { batches: &[batch], origin: AppendOrigin::Client, frame_bytes: 0 };
    partition.append(&append, now(1_000)).unwrap().first_offset
}

/// Waits for the flush that every append requests.
fn await_commit(partition: &Partition) {
    for _ in 0..1_000_000_000_u64 {
        if partition.high_watermark() == partition.log_end() {
            return;
        }
        assert!(!partition.is_offline(), "the flush failed");
        std::thread::yield_now();
    }
    panic!("nothing is committed");
}

/// Offset, leader epoch and checksum of every batch.
pub(in crate::replicas) fn contents(partition: &Partition) -> Vec<(i64, i32, u32)> {
    let mut all = Vec::new();
    let mut from = partition.watermarks().log_start;
    loop {
        let plan = ReadPlan {
            from,
            bytes_max: 1 << 20,
            isolation: Isolation::LogEnd,
            min_one: MinOneBatch::Yes,
        };
        let read = partition.read(plan).unwrap().read;
        if read.is_empty() {
            return all;
        }
        for batch in BatchIter::new(&read.to_bytes().unwrap()) {
            let header = *batch.unwrap().header();
            all.push((header.base_offset.get(), header.leader_epoch.0, header.crc));
        }
        from = read.next_offset;
    }
}

fn directory(replicas: &Replicas) -> PathBuf {
    let id = replicas.directory_of(&name()).unwrap();
    replicas.directories().into_iter().find(|dir| dir.id == id).unwrap().path
}

fn other_dir(path: &Path) -> &'static Path {
    Path::new(if path == Path::new("/d1") { "/d2" } else { "/d1" })
}

/// Advances the move to its end.
fn advance(replicas: &Replicas) -> MoveStep {
    for _ in 0..10_000 {
        match replicas.advance_move(&name(), STEP, now(3_000)) {
            MoveStep::Copied(_) => {}
            step => return step,
        }
    }
    panic!("the move never ends");
}

fn partition_dirs(sim: &SimFileSystem) -> Vec<String> {
    let dirs = ["/d1", "/d2"].map(|dir| sim.list(Path::new(dir)).unwrap());
    let entries = dirs.into_iter().flatten().filter(|entry| entry.kind == EntryKind::Directory);
    entries.map(|entry| entry.name).collect()
}

/// A partition with twenty batches, the first three of which are deleted.
fn prepared(sim: &SimFileSystem) -> Replicas {
    let replicas = open(sim);
    let partition = replicas.open_partition(new_partition(0, History::New), now(0)).unwrap();
    for sequence in 0..20 {
        assert_eq!(append(&partition, sequence), Offset(i64::from(sequence)));
    }
    await_commit(&partition);
    partition.delete_records(Offset(3)).unwrap();
    replicas
}

#[test]
fn a_moved_replica_has_its_records_its_producers_and_its_start() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = prepared(&sim);
    let partition = replicas.partition(&name()).unwrap();
    let before = contents(&partition);
    let from = directory(&replicas);
    let to = other_dir(&from);
    replicas.alter_directory(&name(), to, MOVE).unwrap();
    replicas.alter_directory(&name(), to, Uuid::from_u128(5)).unwrap();
    assert_eq!(replicas.next_move(), Some(name()));
    assert!(matches!(replicas.advance_move(&name(), 500, now(3_000)), MoveStep::Copied(_)));
    let futures: Vec<_> =
        replicas.directories().into_iter().filter(|dir| !dir.futures.is_empty()).collect();
    assert_eq!(futures.len(), 1);
    assert_eq!(futures[0].path, to);
    let future = &futures[0].futures[0];
    assert!(future.lag > 0 && future.lag < 20 && future.bytes > 0, "{future:?}");
    append(&partition, 20);
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));

    assert_eq!(directory(&replicas), to);
    assert_eq!(partition.high_watermark(), Offset(21), "what waited for a flush is committed");
    assert_eq!(partition.watermarks().log_start, Offset(3));
    assert!(contents(&partition).starts_with(&before));
    assert_eq!(append(&partition, 20), Offset(20), "a duplicate is detected");
    assert_eq!(append(&partition, 21), Offset(21));
    await_commit(&partition);
    replicas.remove_deleted_partitions(now(100_000), Duration::ZERO);
    assert_eq!(partition_dirs(&sim), ["t-0"]);

    replicas.close(now(4_000));
    drop(replicas);
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(1, History::Existing), now(0)).unwrap();
    assert_eq!(directory(&replicas), to);
    assert_eq!(partition.watermarks().log_start, Offset(3));
    assert_eq!(append(&partition, 22), Offset(22));
}

#[test]
fn a_log_without_an_assigned_directory_avoids_a_cordoned_one() {
    for cordoned in [0, 1] {
        let replicas = open(&SimFileSystem::new(1, SimOptions::default()));
        let ids = Vec::from_iter(replicas.directory_paths().map(|(id, _)| id));
        replicas.set_cordons(|id| id == ids[cordoned]);
        replicas.open_partition(new_partition(0, History::New), now(0)).unwrap();
        assert_eq!(replicas.directory_of(&name()), Some(ids[1 - cordoned]));
    }
}

#[test]
fn a_move_survives_a_power_cut_at_every_call() {
    let base = SimFileSystem::new(2, SimOptions::default());
    let replicas = prepared(&base);
    let partition = replicas.partition(&name()).unwrap();
    let from = directory(&replicas);
    let to = other_dir(&from);
    // Everything is durable, so that every fork begins alike.
    replicas.close(now(2_000));
    let before = contents(&partition);
    drop((partition, replicas));

    let mut moved_in = 0;
    for call in 0..10_000 {
        let sim = base.fork(call);
        let replicas = open(&sim);
        let partition =
            replicas.open_partition(new_partition(1, History::Existing), now(0)).unwrap();
        replicas.resume_moves();
        sim.power_off_at(sim.calls() + call);
        let result = replicas.alter_directory(&name(), to, MOVE);
        assert_eq!(result, Ok(()));
        let done = matches!(advance(&replicas), MoveStep::Moved { .. });
        drop((partition, replicas));
        sim.crash();

        let replicas = open(&sim);
        let partition =
            replicas.open_partition(new_partition(2, History::Existing), now(0)).unwrap();
        replicas.resume_moves();
        let context = format!("power off at call {call}, done {done}: {:?}", partition_dirs(&sim));
        assert_eq!(contents(&partition), before, "{context}");
        assert_eq!(append(&partition, 19), Offset(19), "{context}");
        assert_eq!(append(&partition, 20), Offset(20), "{context}");
        await_commit(&partition);
        moved_in += u64::from(!done && directory(&replicas) == to);
        if replicas.next_move().is_some() {
            assert!(matches!(advance(&replicas), MoveStep::Moved { .. }), "{context}");
            assert_eq!(directory(&replicas), to, "{context}");
        }
        assert!(contents(&partition).starts_with(&before), "{context}");
        assert_eq!(append(&partition, 20), Offset(20), "{context}");
        replicas.remove_deleted_partitions(now(100_000), Duration::ZERO);
        assert_eq!(partition_dirs(&sim), ["t-0"], "{context}");
        if done {
            assert_eq!(directory(&replicas), to, "{context}");
            assert!(call > 30, "a move has more calls");
            assert!(moved_in > 0, "some power cuts fall between the renames");
            return;
        }
    }
    panic!("the move never ends");
}

#[test]
fn a_diverged_copy_is_truncated_to_the_common_prefix() {
    let sim = SimFileSystem::new(3, SimOptions::default());
    let replicas = prepared(&sim);
    let to = other_dir(&directory(&replicas));
    replicas.alter_directory(&name(), to, MOVE).unwrap();
    assert!(matches!(replicas.advance_move(&name(), 2_000, now(3_000)), MoveStep::Copied(_)));
    drop(replicas);
    // The process dies. The source log loses its tail, and gets a different one in the next epoch.
    sim.kill_process();
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(1, History::Existing), now(0)).unwrap();
    partition.maintain(|log, _| log.truncate_to(Offset(5), now(0))).unwrap().unwrap();
    partition.maintain(|log, _| log.assign_epoch(LeaderEpoch(2), Offset(5))).unwrap();
    drop(partition);
    drop(replicas);
    sim.kill_process();
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(3, History::Existing), now(0)).unwrap();
    for sequence in 5..30 {
        append(&partition, sequence);
    }
    await_commit(&partition);
    let before = contents(&partition);
    replicas.resume_moves();
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(contents(&partition), before);
}

#[test]
fn a_move_is_cancelled_by_a_move_back_or_a_topic_deletion() {
    let sim = SimFileSystem::new(4, SimOptions::default());
    let replicas = prepared(&sim);
    let from = directory(&replicas);
    let to = other_dir(&from);
    for end in ["back", "deleted"] {
        replicas.alter_directory(&name(), to, MOVE).unwrap();
        assert!(matches!(replicas.advance_move(&name(), 500, now(3_000)), MoveStep::Copied(_)));
        assert!(partition_dirs(&sim).iter().any(|name| name.ends_with("-future")));
        match end {
            "back" => replicas.alter_directory(&name(), &from, MOVE).unwrap(),
            _ => replicas
                .delete_partition(&replicas.partition(&name()).unwrap(), RemovalKind::ReplicaOnly),
        }
        assert_eq!(replicas.advance_move(&name(), STEP, now(3_000)), MoveStep::Ended);
        assert_eq!(replicas.next_move(), None);
        replicas.remove_deleted_partitions(now(100_000), Duration::ZERO);
        let left: &[&str] = if end == "back" { &["t-0"] } else { &[] };
        assert_eq!(partition_dirs(&sim), left);
    }
}

/// Each process numbers its renamed directories from one.
#[test]
fn a_deleted_replica_frees_its_name_despite_leftover_directories() {
    let sim = SimFileSystem::new(8, SimOptions::default());
    for run in 0..3 {
        let replicas = open(&sim);
        let partition = replicas.open_partition(new_partition(run, History::New), now(0)).unwrap();
        append(&partition, 0);
        await_commit(&partition);
        replicas.delete_partition(&partition, RemovalKind::ReplicaOnly);
        assert!(
            !partition_dirs(&sim).iter().any(|name| name == "t-0"),
            "{:?}",
            partition_dirs(&sim)
        );
        // It dies before it has removed the files.
        drop((partition, replicas));
        sim.kill_process();
    }
}

/// A topic is deleted and recreated, and the process dies before the next checkpoint.
#[test]
fn a_recreated_partition_does_not_inherit_old_checkpoints() {
    let sim = SimFileSystem::new(9, SimOptions::default());
    let mut batches = 3;
    for run in 0..3 {
        let replicas = open(&sim);
        let history = if run == 0 { History::New } else { History::Existing };
        let partition = replicas.open_partition(new_partition(0, history), now(0)).unwrap();
        if run > 0 {
            let end = partition.log_end();
            assert!(!partition.is_offline() && end == Offset(1), "{end} in life {run}");
        }
        for sequence in 1..batches {
            append(&partition, sequence);
        }
        await_commit(&partition);
        replicas.checkpoint_recovery_points();
        replicas.delete_partition(&partition, RemovalKind::ReplicaOnly);
        let namesake = replicas.open_partition(new_partition(0, History::New), now(0)).unwrap();
        append(&namesake, 0);
        await_commit(&namesake);
        batches += 2;
        drop((partition, namesake, replicas));
        sim.kill_process();
    }
}

/// If startup ends before all logs are open, the checkpoints of the others are preserved.
#[test]
fn a_log_that_was_not_opened_keeps_its_recovery_point_and_its_start() {
    let sim = SimFileSystem::new(10, SimOptions::default());
    let replicas = prepared(&sim);
    replicas.checkpoint_recovery_points();
    replicas.checkpoint_log_starts();
    drop(replicas);
    let other =
        || NewPartition { name: TopicPartition::new("u", 0), ..new_partition(0, History::New) };
    for _ in 0..2 {
        sim.kill_process();
        let replicas = open(&sim);
        replicas.open_partition(other(), now(0)).unwrap();
        replicas.checkpoint_recovery_points();
        replicas.checkpoint_log_starts();
    }
    sim.kill_process();
    let files = ["/d1", "/d2"].map(|dir| sim.list(Path::new(dir).join("t-0").as_path()));
    let (dir, entries) = match files {
        [Ok(found), _] => ("/d1", found),
        [_, found] => ("/d2", found.unwrap()),
    };
    // Corrupt the first remaining batch. That must count as damage, not as a torn tail.
    let first = entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|e| &e.name).min();
    let path = Path::new(dir).join("t-0").join(first.unwrap());
    sim.flip_bit(&path, 8 * 1_500).unwrap();
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(0, History::Existing), now(0)).unwrap();
    let marks = partition.watermarks();
    assert_eq!((marks.log_start, marks.log_end), (Offset(3), Offset(20)));
}

#[test]
fn errors_match_kafka() {
    let sim = SimFileSystem::new(5, SimOptions::default());
    let replicas = prepared(&sim);
    let to = other_dir(&directory(&replicas));
    let nowhere = Path::new("/nowhere");
    let alter = |name: &TopicPartition, path: &Path| replicas.alter_directory(name, path, MOVE);
    assert_eq!(
        alter(&name(), nowhere),
        Err(AlterDirectoryError::NotALogDirectory(nowhere.to_owned()))
    );
    let unknown = TopicPartition::new("new", 0);
    assert_eq!(alter(&unknown, to), Err(AlterDirectoryError::NoReplica(unknown.clone())));
    let there = NewPartition { name: unknown.clone(), ..new_partition(0, History::New) };
    replicas.open_partition(there, now(0)).unwrap();
    let at = replicas.directory_of(&unknown).unwrap();
    let wanted = replicas.directories().into_iter().find(|dir| dir.path == to).unwrap().id;
    assert_eq!(at, wanted, "the preferred directory is used");
    let long = TopicPartition::new("x".repeat(230).as_str(), 0);
    assert_eq!(alter(&long, to), Err(AlterDirectoryError::NameTooLong));
}

#[test]
fn a_destination_that_fails_leaves_the_replica_where_it_was() {
    let sim = SimFileSystem::new(6, SimOptions::default());
    let replicas = prepared(&sim);
    let partition = replicas.partition(&name()).unwrap();
    let from = directory(&replicas);
    let to = other_dir(&from);
    replicas.alter_directory(&name(), to, MOVE).unwrap();
    assert!(matches!(replicas.advance_move(&name(), 500, now(3_000)), MoveStep::Copied(_)));
    let part = format!("{}/", to.display());
    sim.fail_always(OpMatcher::op(Op::Write).on(part), DiskError::Io);
    assert_eq!(advance(&replicas), MoveStep::Ended);
    assert_eq!(directory(&replicas), from);
    assert_eq!(replicas.offline_directories(), [to]);
    assert_eq!(append(&partition, 20), Offset(20));
    await_commit(&partition);
    assert_eq!(
        replicas.alter_directory(&name(), to, MOVE),
        Err(AlterDirectoryError::DirectoryOffline(to.to_owned()))
    );
}

#[test]
fn a_log_without_its_last_records_keeps_its_end() {
    let sim = SimFileSystem::new(7, SimOptions::default());
    let replicas = open(&sim);
    let partition = replicas.open_partition(new_partition(0, History::New), now(0)).unwrap();
    for sequence in 0..3 {
        append(&partition, sequence);
    }
    await_commit(&partition);
    replicas.close(now(0));
    let from = directory(&replicas);
    drop((partition, replicas));
    // As Kafka's cleaner leaves a log whose last segment it emptied.
    let segment = from.join("t-0/00000000000000000010.log");
    sim.open(&segment, OpenMode::CreateNew).unwrap();
    let replicas = open(&sim);
    let compacted = || NewPartition {
        settings: LogSettings {
            cleanup: CleanupPolicy::Compact,
            ..new_partition(0, History::New).settings
        },
        ..new_partition(1, History::Existing)
    };
    let partition = replicas.open_partition(compacted(), now(0)).unwrap();
    assert_eq!(partition.log_end(), Offset(10));
    replicas.alter_directory(&name(), other_dir(&from), MOVE).unwrap();
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(partition.log_end(), Offset(10));
    assert_eq!(append(&partition, 3), Offset(10));
    await_commit(&partition);
    drop((partition, replicas));
    sim.kill_process();
    let replicas = open(&sim);
    let partition = replicas.open_partition(compacted(), now(0)).unwrap();
    let offsets: Vec<i64> = contents(&partition).into_iter().map(|batch| batch.0).collect();
    assert_eq!(offsets, [0, 1, 2, 3, 10], "the fourth batch is empty");
}

/// A partition with committed records, whose move has been requested and not begun.
fn queued_move(sim: &SimFileSystem) -> (Replicas, PathBuf) {
    let replicas = open(sim);
    let partition = replicas.open_partition(new_partition(0, History::New), now(0)).unwrap();
    append(&partition, 0);
    await_commit(&partition);
    let from = directory(&replicas);
    replicas.alter_directory(&name(), other_dir(&from), MOVE).unwrap();
    (replicas, from)
}

#[test]
fn a_queued_move_survives_a_power_loss() {
    let sim =
        SimFileSystem::new(1, SimOptions { keep_name_per_million: 0, ..SimOptions::default() });
    let (replicas, from) = queued_move(&sim);
    drop(replicas);
    sim.crash();
    let replicas = open(&sim);
    replicas.open_partition(new_partition(1, History::Existing), now(0)).unwrap();
    replicas.resume_moves();
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    assert_eq!(directory(&replicas), other_dir(&from));
}

#[test]
fn a_cancelled_move_stays_cancelled_after_a_power_loss() {
    let sim =
        SimFileSystem::new(1, SimOptions { keep_name_per_million: 0, ..SimOptions::default() });
    let (replicas, from) = queued_move(&sim);
    replicas.alter_directory(&name(), &from, MOVE).unwrap();
    drop(replicas);
    sim.crash();
    let replicas = open(&sim);
    replicas.open_partition(new_partition(1, History::Existing), now(0)).unwrap();
    replicas.resume_moves();
    assert_eq!(replicas.next_move(), None);
}

#[test]
fn a_failed_move_is_reported_until_it_is_cancelled() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let (replicas, from) = queued_move(&sim);
    sim.fail_always(OpMatcher::op(Op::Write).on("-future"), DiskError::NoSpace);
    assert_eq!(advance(&replicas), MoveStep::Ended);
    assert!(matches!(&replicas.failed_moves()[..], [(_, cause)] if cause.contains("No space")));
    replicas.alter_directory(&name(), &from, MOVE).unwrap();
    assert_eq!(replicas.failed_moves(), []);
}

/// A leader sends its offer while the broker is still starting.
#[test]
fn an_interrupted_snapshot_resumes_as_soon_as_its_partition_is_open() {
    let leader = prepared(&SimFileSystem::new(1, SimOptions::default()));
    let sender = leader.open_partition(new_partition(0, History::New), now(0)).unwrap();
    let offer = sender.inspect(|log, _| log.offer(Offset(20))).unwrap().unwrap();
    let sim = SimFileSystem::new(2, SimOptions::default());
    let first = open(&sim);
    let partition = first.open_partition(new_partition(0, History::New), now(0)).unwrap();
    assert_eq!(partition.accept_offer(&offer, now(0)).unwrap(), Offset::ZERO);
    let staged = partition.begin_offered(offer.checksum(), offer.manifest()).unwrap();
    for offset in 0..12 {
        let mut builder = BatchBuilder::new(Compression::NONE)
            .with_base_offset(Offset(offset))
            .with_leader_epoch(LeaderEpoch(0));
        let record = NewRecord { value: Some(&[0; 1_000]), ..NewRecord::at(Timestamp(1_000)) };
        builder.push(record).unwrap();
        staged.lock().as_mut().unwrap().append(builder.build().unwrap(), now(0)).unwrap();
    }
    staged.lock().take().unwrap().leave();
    drop((first, partition));
    let second = open(&sim);
    let partition = second.open_partition(new_partition(0, History::New), now(1)).unwrap();
    assert_eq!(partition.accept_offer(&offer, now(1)).unwrap(), Offset(12));
}
