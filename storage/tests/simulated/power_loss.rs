//! Tests that a power failure loses only the unsynced tail of a log.
//!
//! Covers failures before the first flush, right after a deletion, and during truncation at a hole, with many
//! disk seeds.

use std::path::Path;

use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Uuid};
use ottla_storage::checkpoint::CheckpointKind;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher, SimOptions};
use ottla_storage::fs::{DirEntry, FileSystem, OpenMode, SimFileSystem};
use ottla_storage::log::TornTail;
use ottla_storage::{
    CleanupPolicy, LogError, LogHealth, LogResources, LogSettings, MinOneBatch, OpenContext,
    PartitionLog, RecoveryReport, Shutdown, UnsyncedDamage,
};

use super::fixture::{Fixture, plain};
use super::model::{Record, read_all};

fn small_segments() -> LogSettings {
    LogSettings {
        segment_bytes: 600,
        index_interval_bytes: 100,
        cleanup: CleanupPolicy::Delete,
        ..LogSettings::default()
    }
}

fn append(fixture: &Fixture, log: &mut PartitionLog, round: i64) -> Record {
    let record = Record {
        timestamp: fixture.millis + round,
        key: format!("key-{round}").into_bytes(),
        value: Some(vec![b'v'; 60]),
    };
    fixture.append(log, plain(), std::slice::from_ref(&record)).expect("append");
    record
}

#[test]
fn power_loss_before_the_first_flush_never_moves_the_log_start() {
    let mut kept = 0;
    for seed in 0..300 {
        let options = SimOptions { torn_block_per_million: 0, ..SimOptions::default() };
        let fixture = Fixture::new(seed, options, small_segments());
        let mut log = fixture.create();
        let written: Vec<Record> = (0..20).map(|round| append(&fixture, &mut log, round)).collect();
        assert!(log.segment_count() >= 3);
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!(log.health(), &LogHealth::Healthy, "seed {seed}: {report:?}");
        assert_eq!(log.log_start(), Offset::ZERO, "seed {seed}: {report:?}");
        let found = read_all(&log);
        assert_eq!(log.log_end(), Offset(found.len() as i64), "seed {seed}");
        for (offset, record) in &found {
            assert_eq!(record, &written[*offset as usize], "seed {seed}");
        }
        kept += usize::from(log.segment_count() > 1);
    }
    // The test is meaningful only if some crashes keep more than one segment.
    assert!(kept > 10, "{kept}");
}

/// The roll's producer snapshot is still unflushed when the previous segment is deleted.
#[test]
fn producers_outlive_the_segment_they_wrote_to() {
    for seed in 0..100 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        let id = ProducerId(7);
        let open = plain().with_producer(id, ProducerEpoch(0), 0).with_transactional();
        let record = Record { timestamp: 1, key: b"k".to_vec(), value: None };
        fixture.append(&mut log, open, &[record]).expect("append");
        let job = log.begin_flush().expect("begin");
        log.roll(fixture.now()).expect("roll");
        job.files.iter().try_for_each(|file| file.sync_data()).expect("sync");
        job.dirs.iter().try_for_each(|dir| fixture.sim.sync_dir(dir)).expect("sync");
        log.complete_flush(job.up_to).expect("complete");
        assert_eq!(log.flushed(), Offset(1));
        log.advance_log_start(Offset(1)).expect("advance");
        let deleted = log.delete_old_segments(fixture.now(), log.flushed()).expect("delete");
        assert_eq!(deleted.len(), 1);
        let before = log.producers().get(id).cloned();
        // The transaction is open, but deleted records do not hold back the last stable offset.
        assert_eq!(log.last_stable(Offset(1)), Offset(1));
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!(log.producers().get(id).cloned(), before, "seed {seed}: {report:?}");
    }
}

/// A power failure can restore a deleted segment. A truncation inside it then needs the earlier producer
/// state.
#[test]
fn a_segment_restored_by_a_crash_has_its_producer_snapshot() {
    let mut back = 0;
    for seed in 0..100 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        let id = ProducerId(7);
        let record = Record { timestamp: 1, key: b"k".to_vec(), value: None };
        let by = plain().with_producer(id, ProducerEpoch(0), 0);
        fixture.append(&mut log, by, &[record]).expect("append");
        let known = log.producers().get(id).cloned();
        for round in 1..3 {
            log.roll(fixture.now()).expect("roll");
            append(&fixture, &mut log, round);
        }
        log.flush_now().expect("flush");
        for start in [1, 2] {
            log.advance_log_start(Offset(start)).expect("advance");
            log.delete_old_segments(fixture.now(), log.flushed()).expect("delete");
            if start == 1 {
                log.flush_now().expect("flush");
            }
        }
        drop(log);
        fixture.sim.crash();
        let (mut log, report) = fixture.open(Shutdown::Unclean).expect("open");
        if log.log_start() == Offset(1) {
            back += 1;
            log.truncate_to(Offset(1), fixture.now()).expect("truncate");
            assert_eq!(log.producers().get(id).cloned(), known, "seed {seed}: {report:?}");
        }
    }
    assert!(back > 10, "{back}");
}

/// Until the epoch checkpoint's rename is durable, recovery must start at the new epoch and find it in the
/// batches. Otherwise recovery would have to scan the whole log.
#[test]
fn the_recovery_point_waits_for_the_epochs() {
    for seed in 0..50 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        (0..5).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.flush_now().expect("flush");
        log.assign_epoch(LeaderEpoch(1), Offset(5));
        (5..8).for_each(|round| drop(append(&fixture, &mut log, round)));
        let job = log.begin_flush().expect("begin");
        job.files.iter().try_for_each(|file| file.sync_data()).expect("sync");
        job.dirs.iter().try_for_each(|dir| fixture.sim.sync_dir(dir)).expect("sync");
        log.complete_flush(job.up_to).expect("complete");
        assert_eq!(log.flushed(), Offset(8));
        let epochs = log.epochs().clone();
        fixture
            .checkpoint(CheckpointKind::RecoveryPoint, log.recovery_point())
            .expect("checkpoint");
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert!(!report.epochs_rebuilt, "seed {seed}: {report:?}");
        assert_eq!((log.log_end(), log.epochs()), (Offset(8), &epochs), "seed {seed}");
    }
}

/// An interrupted truncation of several segments leaves a shorter log, never a gap.
#[test]
fn a_truncation_takes_segments_from_the_end() {
    let mut shorter = 0;
    for seed in 0..200 {
        let mut fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        fixture.unsynced_damage = UnsyncedDamage::Report;
        let mut log = fixture.create();
        (0..30).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.flush_now().expect("flush");
        let before = read_all(&log);
        fixture.sim.power_off_at(fixture.sim.calls() + seed % 40);
        let _ = log.truncate_to(Offset(3), fixture.now());
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!((log.health(), report.damage), (&LogHealth::Healthy, None), "seed {seed}");
        let end = log.log_end();
        assert!((3..=30).contains(&end.get()), "seed {seed}: {end}");
        assert!(read_all(&log).into_iter().eq(before.into_iter().take(end.get() as usize)));
        shorter += usize::from((4..30).contains(&end.get()));
    }
    assert!(shorter > 10, "{shorter}");
}

/// A flush that was begun and never ended is part of the next one.
#[test]
fn a_new_flush_includes_an_unfinished_one() {
    for seed in 0..50 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        (0..10).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.begin_flush().expect("begin");
        (10..12).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.flush_now().expect("flush");
        assert_eq!(log.flushed(), Offset(12));
        let before = read_all(&log);
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!((log.log_end(), read_all(&log)), (Offset(12), before), "{seed}: {report:?}");
    }
}

/// After a failed sync the cached data is not on disk, and a later sync does not write it. A new process on
/// the same machine must not treat it as part of the log.
#[test]
fn the_next_process_ignores_cached_pages_of_a_failed_sync() {
    let mut lost = 0;
    for seed in 0..40 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        let synced = 1 + seed as i64 % 5;
        (0..synced).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.flush_now().expect("flush");
        (synced..12).for_each(|round| drop(append(&fixture, &mut log, round)));
        fixture.sim.fail_always(OpMatcher::op(Op::SyncData).on(".log"), DiskError::Io);
        log.flush_now().expect_err("the sync fails");
        assert!(matches!(log.health(), LogHealth::Offline(_)));
        assert_eq!(log.flushed(), Offset(synced));
        drop(log);
        fixture.sim.clear_faults();
        fixture.sim.kill_process();
        let (mut log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert!(log.log_end() >= Offset(synced), "seed {seed}: {report:?}");
        lost += i64::from(log.log_end() < Offset(12));
        // After this flush, a power failure must not lose any recovered record.
        log.flush_now().expect("flush");
        let (end, before) = (log.log_end(), read_all(&log));
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!((log.log_end(), read_all(&log)), (end, before), "seed {seed}: {report:?}");
    }
    assert!(lost > 0, "no seed lost data, so the test proves nothing");
}

/// After a deletion, the snapshot at the first remaining segment is the only record of earlier producers. If
/// its sync failed, it exists only in the page cache, even after a clean shutdown.
#[test]
fn a_snapshot_whose_sync_failed_is_rewritten() {
    for seed in 0..20 {
        let fixture = Fixture::new(seed, SimOptions::default(), small_segments());
        let mut log = fixture.create();
        let id = ProducerId(7);
        let record = Record { timestamp: 1, key: b"k".to_vec(), value: None };
        let by = plain().with_producer(id, ProducerEpoch(0), 0);
        fixture.append(&mut log, by, &[record]).expect("append");
        let known = log.producers().get(id).cloned();
        for round in 1..3 {
            log.roll(fixture.now()).expect("roll");
            append(&fixture, &mut log, round);
        }
        fixture.sim.fail_always(OpMatcher::op(Op::SyncData).on("1.snapshot"), DiskError::Io);
        log.flush_now().expect_err("the sync fails");
        drop(log);
        fixture.sim.clear_faults();
        fixture.sim.kill_process();
        let (mut log, _) = fixture.open(Shutdown::Unclean).expect("open");
        log.close_clean(fixture.now()).expect("close");
        drop(log);
        let (mut log, _) = fixture.open(Shutdown::Clean).expect("open");
        log.advance_log_start(Offset(1)).expect("advance");
        log.delete_old_segments(fixture.now(), log.flushed()).expect("delete");
        log.truncate_to(Offset(1), fixture.now()).expect("truncate");
        log.flush_now().expect("flush");
        drop(log);
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!(log.producers().get(id).cloned(), known, "seed {seed}: {report:?}");
    }
}

#[test]
fn a_torn_snapshot_before_an_intact_one_is_removed() {
    let fixture = Fixture::new(1, SimOptions::default(), LogSettings::default());
    let mut log = fixture.create();
    let mut snapshots = Vec::new();
    for round in 1..3 {
        append(&fixture, &mut log, round);
        log.take_producer_snapshot().expect("snapshot");
        snapshots.push(log.dir().join(format!("{:020}.snapshot", log.log_end().0)));
    }
    log.flush_now().expect("flush");
    drop(log);
    fixture.sim.crash();
    fixture.sim.damage(&snapshots[0], Vec::clear).expect("damage");
    fixture.open(Shutdown::Unclean).expect("open");
    let exist =
        Vec::from_iter(snapshots.iter().map(|path| fixture.sim.exists(path).expect("stat")));
    assert_eq!(exist, [false, true]);
}

/// The next record overwrites the invalid one, which would make the stale records after it valid again.
#[test]
fn seals_after_an_invalid_one_stay_invalid() {
    const HEAD: usize = 8;
    const RECORD: usize = 68;
    let fixture = Fixture::new(1, SimOptions::default(), small_segments());
    let mut log = fixture.create();
    for round in 0..4 {
        append(&fixture, &mut log, round);
        log.roll(fixture.now()).expect("roll");
    }
    log.flush_now().expect("flush");
    drop(log);
    let path = Fixture::dir().join("segment-seals");
    let before = contents(&fixture.sim, &path);
    let stale = &before[before.len() - RECORD..];
    fixture.sim.damage(&path, |bytes| bytes[HEAD + RECORD] ^= 1).expect("damage");
    fixture.sim.kill_process();
    drop(fixture.open(Shutdown::Unclean).expect("open"));
    let after = contents(&fixture.sim, &path);
    assert!(after.starts_with(&before[..HEAD + RECORD]), "the good one stays");
    assert!(!after.ends_with(stale), "{} bytes of {}", after.len(), before.len());
}

/// A seal that reached the disk before its segment's tail records too many bytes. If the rewritten segment
/// gets no new seal, it would look damaged.
#[test]
fn a_seal_that_was_durable_before_its_segment_is_invalidated() {
    let mut fixture = Fixture::new(1, SimOptions::default(), small_segments());
    let mut log = fixture.create();
    (0..20).for_each(|round| drop(append(&fixture, &mut log, round)));
    let (_, bytes) = log.segments().next().expect("a segment");
    let first = log.read(Offset::ZERO, 1, Offset(1), MinOneBatch::Yes).expect("read").bytes;
    drop(log);
    // Simulate a power failure that keeps only a prefix of the first segment.
    let keeps = ["00000000000000000000.log", "segment-seals"];
    for entry in fixture.sim.list(&Fixture::dir()).expect("list") {
        if !keeps.contains(&&*entry.name) {
            fixture.sim.remove_file(&Fixture::dir().join(entry.name)).expect("remove");
        }
    }
    let log_file = Fixture::dir().join(keeps[0]);
    let shorter = bytes as usize - 2 * first as usize;
    fixture.sim.damage(&log_file, |bytes| bytes.truncate(shorter)).expect("cut");
    fixture.sim.kill_process();

    let (mut log, report) = fixture.open(Shutdown::Unclean).expect("open");
    assert_eq!((report.damage, report.torn), (None, None));
    log.flush_now().expect("flush");
    let full = OpMatcher::op(Op::Write).on("segment-seals");
    fixture.sim.fail_always(full, DiskError::NoSpace);
    log.roll(fixture.now()).expect("a roll succeeds without a seal");
    fixture.sim.clear_faults();
    fixture.millis += 1_000;
    (0..3).for_each(|round| drop(append(&fixture, &mut log, round)));
    log.flush_now().expect("flush");
    let point = log.recovery_point();
    assert_eq!(point, log.log_end());
    fixture.checkpoint(CheckpointKind::RecoveryPoint, point).expect("checkpoint");
    drop(log);
    fixture.sim.kill_process();
    let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
    assert_eq!((report.damage, log.log_end()), (None, point));
}

/// A partly created log would block the retry.
#[test]
fn creating_a_log_can_be_retried_after_a_full_disk() {
    let fixture = Fixture::new(1, SimOptions::default(), small_segments());
    let create = || {
        let resources = LogResources::new(16, 0);
        let topic_id = Uuid::from_u128(7);
        let ctx = OpenContext { topic_id, ..OpenContext::new(fixture.now(), resources) };
        PartitionLog::create(fixture.fs(), Fixture::dir(), fixture.settings.clone(), &ctx)
    };
    let mut calls = 0;
    loop {
        fixture.sim.fail_next(OpMatcher::any().after(calls), DiskError::NoSpace);
        let created = create();
        fixture.sim.clear_faults();
        if created.is_ok() {
            break;
        }
        create().unwrap_or_else(|error| panic!("after call {calls}: {error}"));
        fixture.sim.remove_dir_all(&Fixture::dir()).expect("remove");
        calls += 1;
    }
    assert!(calls > 5, "{calls}");
}

fn contents(sim: &SimFileSystem, path: &Path) -> Vec<u8> {
    let Ok(file) = sim.open(path, OpenMode::Read) else { return Vec::new() };
    file.read_bytes_at(0, 1 << 20).expect("read").to_vec()
}

/// The bytes from a torn position on: the rest of its segment and all later segments.
fn bytes_after(sim: &SimFileSystem, torn: &TornTail) -> Vec<u8> {
    let logs = sim.list(&Fixture::dir()).expect("list").into_iter();
    let logs = logs.map(|entry| Fixture::dir().join(entry.name));
    let read = |path: &Path| contents(sim, path);
    let from = usize::try_from(torn.position).expect("small");
    let mut all = read(&torn.file).get(from..).unwrap_or_default().to_vec();
    let later = logs.filter(|path| path.extension().is_some_and(|ext| ext == "log"));
    later.filter(|path| *path > torn.file).for_each(|path| all.extend(read(&path)));
    all
}

/// Whether an `.aside` file has exactly these bytes.
fn has_aside_file(sim: &SimFileSystem, bytes: &[u8]) -> bool {
    let entries = sim.list(&Fixture::dir()).expect("list").into_iter();
    entries
        .filter(|entry| entry.name.ends_with(".aside"))
        .any(|entry| contents(sim, &Fixture::dir().join(entry.name)) == bytes)
}

fn open_and_truncate(
    fixture: &Fixture,
    sim: &SimFileSystem,
    synced: Offset,
) -> Result<(PartitionLog, RecoveryReport), LogError> {
    let ctx = OpenContext {
        recovery_point: synced,
        shutdown: Shutdown::Unclean,
        unsynced_damage: UnsyncedDamage::Truncate,
        ..OpenContext::new(fixture.now(), LogResources::new(16, 1 << 16))
    };
    let fs = std::sync::Arc::new(sim.clone());
    PartitionLog::open(fs, Fixture::dir(), fixture.settings.clone(), &ctx)
}

/// Unflushed blocks survive in any order, so recovery truncates valid batches after a hole. They must be
/// durable in an `.aside` file before they leave the log.
#[test]
fn data_truncated_at_a_hole_is_saved_despite_power_loss_at_any_call() {
    let (mut holes, mut kept_early) = (0, 0);
    for seed in 0..40 {
        let options = SimOptions { torn_block_per_million: 0, ..SimOptions::default() };
        let settings = LogSettings { segment_bytes: 8 << 10, ..small_segments() };
        let fixture = Fixture::new(seed, options, settings);
        let mut log = fixture.create();
        (0..4).for_each(|round| drop(append(&fixture, &mut log, round)));
        log.flush_now().expect("flush");
        (4..120).for_each(|round| drop(append(&fixture, &mut log, round)));
        drop(log);
        fixture.sim.crash();

        let whole = fixture.sim.fork(seed);
        let (log, report) = open_and_truncate(&fixture, &whole, Offset(4)).expect("open");
        assert_eq!((log.health(), report.damage), (&LogHealth::Healthy, None), "seed {seed}");
        assert!(log.log_end() >= Offset(4), "seed {seed}: synced records survive");
        let Some(torn) = report.torn else { continue };
        let bytes = bytes_after(&fixture.sim, &torn);
        let name = |entry: DirEntry| entry.name.ends_with(".aside");
        if !whole.list(&Fixture::dir()).expect("list").into_iter().any(name) {
            continue;
        }
        holes += 1;
        assert!(has_aside_file(&whole, &bytes), "seed {seed}");
        for call in 0..10_000 {
            let sim = fixture.sim.fork(call);
            sim.power_off_at(sim.calls() + call);
            let done = open_and_truncate(&fixture, &sim, Offset(4)).is_ok();
            sim.crash();
            let kept = has_aside_file(&sim, &bytes);
            let context = format!("seed {seed}, power off at call {call}, done {done}");
            assert!(kept || !done && bytes_after(&sim, &torn) == bytes, "{context}");
            kept_early += usize::from(kept && !done);
            drop(open_and_truncate(&fixture, &sim, Offset(4)).expect("open"));
            assert!(has_aside_file(&sim, &bytes), "{context}: the next start leaves it as it is");
            if done {
                break;
            }
        }
    }
    // The test is meaningful only with some holes, and some power failures between saving and truncating.
    assert!(holes > 3 && kept_early > 3, "{holes} {kept_early}");
}
