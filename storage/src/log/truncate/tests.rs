//! Tests truncation on full and failing disks.

use std::path::Path;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, MonoTime, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};

use super::*;
use crate::fs::sim::{DiskError, Op, OpMatcher, SimFileSystem, SimOptions};
use crate::fs::{FileSystem, OpenMode};
use crate::log::append::is_disk_full;
use crate::log::{LogResources, MinOneBatch, OpenContext};
use crate::settings::LogSettings;

const LIVE: &str = "/data/topic-0";
const RECORDS: i64 = 20;

fn now() -> Now {
    let wall = Timestamp(1_700_000_000_000);
    Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall }
}

fn disk(seed: u64) -> SimFileSystem {
    let fs = SimFileSystem::new(seed, SimOptions::default());
    fs.create_dir_all(Path::new("/data")).unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    fs
}

fn open(fs: &SimFileSystem, recovery_point: Offset) -> PartitionLog {
    let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
    let resources = LogResources::new(16, 1 << 20);
    let context = OpenContext { recovery_point, ..OpenContext::new(now(), resources) };
    let settings = LogSettings { segment_bytes: 500, ..LogSettings::default() };
    PartitionLog::open(fs, LIVE.into(), settings, &context).unwrap().0
}

fn batch(base: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::NONE)
        .with_base_offset(Offset(base))
        .with_leader_epoch(LeaderEpoch(1))
        .with_producer(ProducerId(7), ProducerEpoch(0), base as i32);
    let value = format!("value at {base}");
    let record = NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(now().wall) };
    builder.push(record).unwrap();
    builder.build().unwrap()
}

fn append(log: &mut PartitionLog, base: i64) {
    log.append_as_follower(&batch(base), now()).unwrap();
}

/// A log of several segments, all of it durable.
fn filled(fs: &SimFileSystem) -> PartitionLog {
    let mut log = open(fs, Offset::ZERO);
    (0..RECORDS).for_each(|base| append(&mut log, base));
    log.flush_now().unwrap();
    fs.sync_dir(Path::new("/data")).unwrap();
    assert!(log.segment_count() > 3);
    log
}

fn read_all(log: &PartitionLog) -> Bytes {
    log.read(Offset::ZERO, u32::MAX, log.log_end(), MinOneBatch::Yes).unwrap().to_bytes().unwrap()
}

fn last_sequence(log: &PartitionLog) -> i32 {
    log.producers().get(ProducerId(7)).unwrap().last_sequence()
}

fn is_full_error(error: &LogError) -> bool {
    matches!(error, LogError::Io { source, .. } if is_disk_full(source))
}

#[test]
fn a_full_disk_leaves_the_log_as_it_was_and_in_service() {
    for seed in 0..20 {
        let fs = disk(seed);
        let mut log = filled(&fs);
        let before = read_all(&log);
        fs.fail_always(OpMatcher::op(Op::Write).on("segment-seals"), DiskError::NoSpace);
        let cut = log.truncate_to(Offset(5), now()).unwrap_err();
        let restarted = log.truncate_fully_and_start_at(Offset(9), now()).unwrap_err();
        assert!(is_full_error(&cut) && is_full_error(&restarted), "{cut}, {restarted}");
        assert_eq!((log.health(), read_all(&log) == before), (&LogHealth::Healthy, true));
        assert_eq!(log.truncated_at(), None);
        fs.clear_faults();
        append(&mut log, RECORDS);
        log.flush_now().unwrap();
        let point = log.recovery_point();
        assert_eq!(point, Offset(RECORDS + 1));
        drop(log);
        // The truncation did not happen, so losing those records counts as damage.
        let fs = fs.fork(seed);
        let log = open(&fs, point);
        assert_eq!((log.truncated_at(), log.log_end()), (None, point), "seed {seed}");
        drop(log);
        let mut last = fs.list(Path::new(LIVE)).unwrap().into_iter();
        let last = last.rfind(|file| file.name.ends_with(".log") && file.len > 0).unwrap();
        let path = Path::new(LIVE).join(last.name);
        fs.open(&path, OpenMode::ReadWrite).unwrap().set_len(0).unwrap();
        assert!(matches!(open(&fs, point).health(), LogHealth::Damaged(_)), "seed {seed}");
    }
}

#[test]
fn truncation_succeeds_once_space_is_available() {
    let fs = disk(1);
    let mut log = filled(&fs);
    fs.fail_next(OpMatcher::op(Op::Write).on("segment-seals"), DiskError::NoSpace);
    assert!(is_full_error(&log.truncate_to(Offset(5), now()).unwrap_err()));
    assert_eq!(log.truncate_to(Offset(5), now()).unwrap(), Offset(5));
    assert_eq!((log.truncated_at(), last_sequence(&log)), (Some(Offset(5)), 4));
    fs.crash();
    let log = open(&fs, Offset(RECORDS));
    assert_eq!((log.health(), log.log_end()), (&LogHealth::Healthy, Offset(5)));
}

#[test]
fn a_partial_truncation_takes_the_log_offline() {
    for op in [Op::RemoveFile, Op::SyncDir, Op::SetLen] {
        let fs = disk(2);
        let mut log = filled(&fs);
        fs.fail_next(OpMatcher::op(op), DiskError::NoSpace);
        log.truncate_to(Offset(5), now()).unwrap_err();
        assert!(matches!(log.health(), LogHealth::Offline(_)), "{op:?}");
    }
}

#[test]
fn a_damaged_log_is_healthy_only_once_its_producers_are_known() {
    let fs = disk(3);
    let mut log = filled(&fs);
    log.close_clean(now()).unwrap();
    drop(log);
    let mut last = fs.list(Path::new(LIVE)).unwrap().into_iter();
    let last = last.rfind(|file| file.name.ends_with(".log") && file.len > 0).unwrap();
    fs.flip_bit(&Path::new(LIVE).join(last.name), (last.len - 3) * 8).unwrap();
    let mut log = open(&fs, Offset(RECORDS));
    let LogHealth::Damaged(damage) = log.health().clone() else { panic!("{:?}", log.health()) };
    fs.fail_always(OpMatcher::op(Op::Open).on(".snapshot"), DiskError::Io);
    log.truncate_to(damage.from, now()).unwrap_err();
    assert_ne!(log.health(), &LogHealth::Healthy, "a healthy log would accept duplicates");
    fs.clear_faults();
    assert_eq!(log.truncate_to(damage.from, now()).unwrap(), damage.from);
    assert_eq!(log.health(), &LogHealth::Healthy);
    assert_eq!(last_sequence(&log), damage.from.get() as i32 - 1);
}

#[test]
fn appends_fail_if_producers_cannot_be_reloaded_after_a_truncation() {
    let fs = disk(4);
    let mut log = filled(&fs);
    fs.fail_always(OpMatcher::op(Op::Open).on(".snapshot"), DiskError::Io);
    log.truncate_to(Offset(RECORDS - 1), now()).unwrap_err();
    let stale = log.append_as_follower(&batch(RECORDS - 1), now());
    assert!(stale.is_err(), "the producer state is ahead of the log: {stale:?}");
}

#[test]
fn running_out_of_descriptors_at_any_call_is_no_disk_fault() {
    let work = |log: &mut PartitionLog| -> Result<(), crate::AppendError> {
        log.truncate_to(Offset(5), now())?;
        for base in 5..RECORDS {
            log.append_as_follower(&batch(base), now())?;
        }
        Ok(log.flush_now()?)
    };
    let mut failures = 0;
    // A handle whose descriptor was evicted can get this error in any call.
    for op in [Op::Open, Op::Write, Op::SyncDir] {
        for call in 0..30 {
            let fs = disk(call);
            let mut log = filled(&fs);
            let before = read_all(&log);
            fs.fail_always(OpMatcher::op(op).after(call), DiskError::TooManyFiles);
            failures += u32::from(work(&mut log).is_err());
            assert!(!matches!(log.health(), LogHealth::Offline(_)), "{op:?} {call}: {log:?}");
            fs.clear_faults();
            if *log.health() == LogHealth::Full {
                log = log.reopen(now()).unwrap();
            }
            work(&mut log).unwrap();
            assert_eq!(read_all(&log), before, "{op:?} {call}");
        }
    }
    assert!(failures > 30);
}
