//! How checkpoints sync their segments, and when freed bytes leave the file.

use std::cell::RefCell;

use super::*;
use crate::fs::sim::Op;

/// How often `work` syncs a segment, and the whole disk.
fn count_syncs(fixture: &mut Fixture, work: impl FnOnce(&mut Fixture)) -> (usize, usize) {
    drop(fixture.disk.take_trace());
    work(fixture);
    let calls = fixture.disk.take_trace();
    let count = |kind: &str, name: &str| {
        calls.iter().filter(|call| call.contains(kind) && call.contains(name)).count()
    };
    (count("SyncData", ".log"), count("SyncDisk", ""))
}

fn durable_wal(fixture: &Fixture) -> Vec<u8> {
    let disk = fixture.disk.fork(0);
    disk.crash();
    disk.open(&wal_path(), OpenMode::Read).unwrap().read_bytes_at(0, usize::MAX).unwrap().into()
}

/// Appends one marker to each segment, in enough commits to fill three chunks.
fn append_markers(fixture: &mut Fixture) -> Vec<Vec<u8>> {
    let mut append = || {
        fixture.append(0..SEGMENTS, 30_000).unwrap();
        fixture.durable[0].last_chunk::<64>().unwrap().to_vec()
    };
    (0..5).map(|_| append()).collect()
}

fn has_any(fixture: &Fixture, markers: &[Vec<u8>]) -> bool {
    durable_wal(fixture).chunks(64).any(|bytes| markers.iter().any(|marker| marker == bytes))
}

#[test]
fn the_disk_is_synced_as_a_whole_once_the_urgency_asks_for_it() {
    for (segments, urgency, expected) in [
        (100, Urgency::Periodic, (100, 0)),
        (100, Urgency::Filling, (0, 1)),
        (10, Urgency::Filling, (10, 0)),
        (10, Urgency::Awaited, (0, 1)),
    ] {
        let mut fixture = Fixture::with_segments(segments);
        fixture.append(0..segments, 100).unwrap();
        fixture.urgency = urgency;
        assert_eq!(count_syncs(&mut fixture, |one| one.tick(20).unwrap()), expected, "{urgency:?}");
        assert_eq!(fixture.wal.status().unsynced_segments, 0);
        fixture.disk.crash();
        fixture.check(&fixture.disk, "without a replay");
    }
}

#[test]
fn a_slow_checkpoint_frees_space_as_it_goes_and_hurries_when_the_log_fills() {
    let mut fixture = Fixture::with_segments(300);
    (0..30).for_each(|tenth| fixture.append(tenth * 10..tenth * 10 + 10, 4_000).unwrap());
    let (before, seen) = (fixture.wal.status().live_bytes, RefCell::new(Vec::new()));
    let syncs = count_syncs(&mut fixture, |Fixture { wal, .. }| {
        let urgency = || {
            seen.borrow_mut().push(wal.status().live_bytes);
            if seen.borrow().len() > 200 { Urgency::Filling } else { Urgency::Periodic }
        };
        wal.checkpoint(&wal.checkpointed.lock(), &mut wal.active.lock(), &urgency).unwrap();
    });
    assert_eq!(syncs, (200, 1));
    assert!((1..before).contains(&seen.borrow()[150]), "{before} bytes were live");
}

#[test]
fn a_checkpoint_that_fails_halfway_has_freed_only_what_it_synced() {
    let mut fixture = Fixture::with_segments(300);
    (0..30).rev().for_each(|tenth| fixture.append(tenth * 10..tenth * 10 + 10, 100).unwrap());
    fixture.disk.fail_next(OpMatcher::op(Op::SyncData).after(140), DiskError::Io);
    fixture.tick(20).unwrap_err();
    assert_eq!(fixture.wal.status().unsynced_segments, 180);
    fixture.disk.crash();
    fixture.recover(&fixture.disk, "halfway");
}

#[test]
fn a_failed_sync_of_the_disk_frees_nothing_that_it_lost() {
    let mut fixture = Fixture::with_segments(20);
    fixture.append(0..20, 100).unwrap();
    fixture.disk.fail_next(OpMatcher::op(Op::SyncDisk), DiskError::Io);
    fixture.wal.erase().unwrap_err();
    fixture.disk.crash();
    fixture.recover(&fixture.disk, "a failed sync");
}

#[test]
fn the_first_replay_succeeds_although_nobody_has_read_the_errors_of_a_failed_write_back() {
    let mut fixture = Fixture::with_segments(20);
    fixture.append(0..20, 100).unwrap();
    fixture.disk.fail_next(OpMatcher::op(Op::SyncDisk), DiskError::Io);
    fixture.disk.sync_disk(Path::new(DIR)).unwrap_err();
    fixture.disk.kill_process();
    fixture.recover(&fixture.disk, "old errors");
}

#[test]
fn many_folders_are_removed_with_one_sync() {
    let mut fixture = Fixture::with_segments(20);
    fixture.append(0..20, 100).unwrap();
    let syncs = count_syncs(&mut fixture, |Fixture { wal, fs, .. }| {
        let names: BTreeSet<String> = (0..10).map(|index| format!("topic-{index}")).collect();
        wal.prepare_removal(&names).unwrap();
        names.iter().for_each(|name| fs.remove_dir_all(&Path::new(DIR).join(name)).unwrap());
    });
    assert_eq!(syncs, (0, 1));
}

#[test]
fn a_prepared_rename_needs_no_sync() {
    let mut fixture = Fixture::with_segments(3);
    fixture.append(0..3, 100).unwrap();
    fixture.wal.prepare_renames([path(0), path(1)].into_iter()).unwrap();
    let syncs = [0, 1, 2].map(|segment| {
        let renamed = path(segment).with_extension("log.deleted");
        count_syncs(&mut fixture, |Fixture { fs, .. }| fs.rename(&path(segment), &renamed).unwrap())
    });
    assert!(syncs[..2] == [(0, 0); 2] && syncs[2] != (0, 0), "{syncs:?}");
}

#[test]
fn no_bytes_outlast_two_checkpoints_or_an_erasure() {
    for small_appends in [0, 1, 70] {
        let mut fixture = Fixture::started(u64::MAX);
        let markers = append_markers(&mut fixture);
        fixture.tick(20).unwrap();
        assert!(has_any(&fixture, &markers), "new frames get a chance to overwrite them");
        // They reuse the first chunk in part, or all of it and a part of the second.
        (0..small_appends).for_each(|_| fixture.append(0..1, 10).unwrap());
        fixture.tick(20).unwrap();
        assert!(!has_any(&fixture, &markers), "after {small_appends} appends");

        let markers = append_markers(&mut fixture);
        fixture.wal.erase().unwrap();
        assert!(!has_any(&fixture, &markers));
        fixture.append(0..SEGMENTS, 10).unwrap();
        fixture.disk.crash();
        fixture.recover(&fixture.disk, "after clearing");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_segment_says_when_its_sync_would_sync_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let os = Arc::new(crate::fs::OsFileSystem::with_descriptors(4));
    // Without a reliable `syncfs`, the pool syncs each file before it closes it.
    let syncs_disks = os.sync_disk(dir.path()).is_ok();
    let fs = WalFileSystem::new(os, &[dir.path().to_owned()], |step| step());
    let write = |index: usize| {
        let path = dir.path().join(format!("{index:020}.log"));
        let file = fs.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(&[IoSlice::new(b"batch")], 0).unwrap();
        file
    };
    let files: Vec<_> = (0..20).map(write).collect();
    assert_eq!([files[0].needs_disk_sync(), files[19].needs_disk_sync()], [syncs_disks, false]);
    files[0].sync_data().unwrap();
    assert!(!files.iter().any(|file| file.needs_disk_sync()));
}

#[test]
fn the_commit_that_fills_half_of_the_log_asks_for_a_checkpoint() {
    let mut fixture = Fixture::started(64 << 20);
    let cx = std::task::Context::from_waker(std::task::Waker::noop());
    while !fixture.wal.status().is_filling() {
        assert!(fixture.wal.poll_filling(&cx).is_pending());
        fixture.append(0..SEGMENTS, 30_000).unwrap();
    }
    assert!(fixture.wal.poll_filling(&cx).is_ready());
    assert!(fixture.wal.poll_filling(&cx).is_pending(), "only a commit asks again");
}
