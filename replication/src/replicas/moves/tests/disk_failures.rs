//! Fails a disk at each call of a move, and restarts with that disk repaired, replaced or returning later.

use super::groups::{
    block_on, disk_with_replica, group, local_of, run_move, start_replica, stored_vote, vote,
};
use super::*;
use crate::raft::Vote;
use crate::raft::journal::Record;
use crate::replicas::OpenError;

const SOURCE: &str = "/d1";
const TARGET: &str = "/d2";
const UNMOUNTED: &str = "/unmounted";
const SOURCE_ID: Uuid = Uuid::from_u128(2 << 64);
const TARGET_ID: Uuid = Uuid::from_u128(3 << 64);

type Contents = Vec<(i64, i32, u32)>;

/// Starts the broker. `assigned` is the directory that the metadata names.
fn start(sim: &SimFileSystem, assigned: Uuid) -> (Replicas, Result<Arc<Partition>, OpenError>) {
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
    let (paths, new_id) = ([SOURCE, TARGET].map(PathBuf::from), || Uuid::from_u128(9 << 64));
    let fs = Arc::new(sim.clone());
    let replicas = Replicas::open(fs, &identity, &paths, FlushOptions::default(), new_id).unwrap();
    let new = NewPartition { directory: assigned, ..new_partition(9, History::Existing) };
    let opened = replicas.open_partition(new, now(0));
    replicas.resume_moves();
    replicas.remove_deleted_partitions(now(100_000), Duration::ZERO);
    (replicas, opened)
}

fn rename_disk(sim: &SimFileSystem, from: &str, to: &str) {
    sim.kill_process();
    let _absent = sim.remove_dir_all(Path::new(to));
    sim.rename(Path::new(from), Path::new(to)).unwrap();
}

fn stopped_broker(seed: u64) -> (SimFileSystem, Contents) {
    let sim = SimFileSystem::new(seed, SimOptions::default());
    let replicas = prepared(&sim);
    assert_eq!(replicas.directory_of(&name()), Some(SOURCE_ID));
    let before = contents(&replicas.partition(&name()).unwrap());
    replicas.close(now(2_000));
    (sim, before)
}

/// Calls `check` after each move in which `disk` failed, with the directory that the replica was then in.
fn fail_each_call(base: &SimFileSystem, disk: &str, mut check: impl FnMut(&SimFileSystem, Uuid)) {
    for call in 0..10_000 {
        let sim = base.fork(call);
        let (replicas, partition) = start(&sim, SOURCE_ID);
        let partition = partition.unwrap();
        if partition.is_replicated() {
            start_replica(&local_of(&replicas, &partition), None).unwrap();
        }
        sim.fail_always(OpMatcher::any().on(disk).after(call), DiskError::Io);
        replicas.alter_directory(&name(), Path::new(TARGET), MOVE).unwrap();
        let has_moved = match partition.is_replicated() {
            true => run_move(&replicas),
            false => matches!(advance(&replicas), MoveStep::Moved { .. }),
        };
        if has_moved && replicas.offline_directories().is_empty() {
            return assert!(call > 10, "a move has more calls");
        }
        replicas.remove_deleted_partitions(now(100_000), Duration::ZERO);
        drop((partition, replicas));
        sim.clear_faults();
        sim.crash();
        println!("{disk} failed at call {call}: {:?}", partition_dirs(&sim));
        check(&sim, if has_moved { TARGET_ID } else { SOURCE_ID });
    }
    panic!("the move never ends");
}

fn set_aside_bytes(sim: &SimFileSystem, replicas: &Replicas) -> u64 {
    let files = replicas.set_aside_logs().into_iter().flat_map(|log| sim.list(&log.path).unwrap());
    files.filter(|file| file.name.ends_with(".log")).map(|file| file.len).sum()
}

/// The log start may have gone back, because a failed disk takes no checkpoint.
fn assert_repaired_disk_has(sim: &SimFileSystem, assigned: Uuid, records: &Contents) {
    let (replicas, partition) = start(sim, assigned);
    let partition = partition.unwrap();
    assert!(contents(&partition).ends_with(records));
    if replicas.next_move().is_some() {
        assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
        assert!(contents(&partition).ends_with(records));
    }
}

#[test]
fn no_record_is_lost_if_the_target_fails_at_any_call() {
    let (base, before) = stopped_broker(31);
    let mut restored = 0;
    fail_each_call(&base, TARGET, |sim, assigned| {
        assert_repaired_disk_has(&sim.fork(0), assigned, &before);

        restored += u32::from(!sim.exists(Path::new("/d1/t-0")).unwrap() && assigned == SOURCE_ID);
        rename_disk(sim, TARGET, UNMOUNTED);
        let (replicas, opened) = start(sim, assigned);
        let mut records = before.clone();
        if assigned == TARGET_ID {
            assert!(matches!(opened, Err(OpenError::Offline { .. })), "{opened:?}");
            assert!(set_aside_bytes(sim, &replicas) > 20 * 300);
        } else {
            let partition = opened.unwrap();
            assert_eq!(contents(&partition), before);
            assert_eq!(append(&partition, 20), Offset(20));
            await_commit(&partition);
            records = contents(&partition);
        }
        drop(replicas);

        rename_disk(sim, UNMOUNTED, TARGET);
        assert_repaired_disk_has(sim, assigned, &records);
    });
    assert!(restored > 0, "some failures fall after the source's rename");
}

#[test]
fn no_copy_is_deleted_if_the_source_fails_at_any_call() {
    let (base, before) = stopped_broker(32);
    fail_each_call(&base, SOURCE, |sim, assigned| {
        assert_repaired_disk_has(&sim.fork(0), assigned, &before);

        let copy = PathBuf::from(format!("{TARGET}/t-0.{}-future", MOVE.simple()));
        let copied: u64 = sim
            .list(&copy)
            .unwrap_or_default()
            .iter()
            .filter(|file| file.name.ends_with(".log"))
            .map(|file| file.len)
            .sum();
        rename_disk(sim, SOURCE, UNMOUNTED);
        match start(sim, assigned) {
            (_, Ok(partition)) => assert!(contents(&partition).ends_with(&before)),
            (replicas, Err(_)) => assert!(set_aside_bytes(sim, &replicas) >= copied),
        }
    });
}

#[test]
fn a_voter_keeps_its_latest_vote_if_the_target_fails_at_any_call() {
    let (base, key) = disk_with_replica(33);
    let later = Vote::new(10, vote().leader_id.voted_for);
    fail_each_call(&base, TARGET, |sim, assigned| {
        let restart = |sim: &SimFileSystem, wanted: Vote| {
            let (replicas, partition) = start(sim, assigned);
            let local = local_of(&replicas, &partition.unwrap());
            assert_eq!(start_replica(&local, None).unwrap().0.directory, key);
            assert_eq!(local.partition.log_end(), Offset(20));
            assert_eq!(stored_vote(&local.journal), Some(wanted));
            block_on(local.journal.commit(&[Record::Vote(group(), later)])).unwrap();
        };
        restart(&sim.fork(0), vote());
        if assigned == SOURCE_ID {
            rename_disk(sim, TARGET, UNMOUNTED);
            restart(sim, vote());
            rename_disk(sim, UNMOUNTED, TARGET);
            restart(sim, later);
        }
    });
}

/// The process ends before it has told the controller, and the target may have later records.
#[test]
fn an_unreported_move_to_a_disk_that_is_then_lost_starts_no_empty_log() {
    let (sim, _) = stopped_broker(34);
    let (replicas, partition) = start(&sim, SOURCE_ID);
    replicas.alter_directory(&name(), Path::new(TARGET), MOVE).unwrap();
    assert!(matches!(advance(&replicas), MoveStep::Moved { .. }));
    drop((replicas, partition));
    rename_disk(&sim, TARGET, UNMOUNTED);
    let (replicas, opened) = start(&sim, SOURCE_ID);
    assert!(matches!(opened, Err(OpenError::Offline { .. })), "{opened:?}");
    assert!(set_aside_bytes(&sim, &replicas) > 20 * 300);
}

#[test]
fn a_source_is_not_used_again_once_the_target_was_used_without_it() {
    let (sim, _) = stopped_broker(35);
    let (replicas, partition) = start(&sim, SOURCE_ID);
    replicas.alter_directory(&name(), Path::new(TARGET), MOVE).unwrap();
    sim.fail_always(OpMatcher::op(Op::RemoveFile).on("/moving-"), DiskError::Io);
    assert_eq!(advance(&replicas), MoveStep::Ended);
    drop((replicas, partition));
    sim.clear_faults();
    rename_disk(&sim, TARGET, UNMOUNTED);
    let (replicas, opened) = start(&sim, TARGET_ID);
    assert!(matches!(opened, Err(OpenError::Offline { .. })), "{opened:?}");
    assert!(set_aside_bytes(&sim, &replicas) > 20 * 300);
}

#[test]
fn the_source_goes_on_without_a_restart_if_the_last_rename_fails() {
    let (sim, before) = stopped_broker(36);
    let (replicas, partition) = start(&sim, SOURCE_ID);
    let partition = partition.unwrap();
    replicas.alter_directory(&name(), Path::new(TARGET), MOVE).unwrap();
    sim.create_dir_all(Path::new("/d2/t-0/obstacle")).unwrap();
    assert_eq!(advance(&replicas), MoveStep::Ended);
    assert_eq!(replicas.offline_directories(), [Path::new(TARGET)]);
    assert_eq!(append(&partition, 20), Offset(20));
    await_commit(&partition);
    assert!(contents(&partition).starts_with(&before));
}
