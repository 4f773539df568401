//! Tests reopening a log after a clean close or a crash.

use super::*;
use crate::fs::sim::{DiskError, Op, OpMatcher};
use crate::fs::{OpenMode, SimFileSystem, SimOptions};

#[test]
fn a_clean_restart_reads_next_to_nothing() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 100);
    log.assign_epoch(LeaderEpoch(5), Offset(100));
    fill(&mut log, 1);
    log.close_clean(now(0)).unwrap();
    let (epochs, producers) = (log.epochs().clone(), log.producers().clone());
    drop(log);
    let ctx = OpenContext {
        shutdown: Shutdown::Clean,
        recovery_point: Offset(101),
        log_start: Some(Offset(12)),
        ..fixture.context()
    };
    let (mut log, report) = fixture.open(&ctx);
    assert_eq!(report.scanned_bytes, 0);
    assert_eq!((report.damage, report.torn), (None, None));
    assert_eq!((log.log_start(), log.log_end()), (Offset(12), Offset(101)));
    assert_eq!(log.flushed(), Offset(101));
    assert_eq!(log.producers(), &producers);
    assert_eq!(log.epochs().entries()[1], epochs.entries()[1]);
    fill(&mut log, 10);
    assert_eq!(read_all(&log, 12), expected(12, 111));
}

/// The temporary epoch checkpoint is overwritten before its rename. The current checkpoint must stay valid.
#[test]
fn epochs_are_known_after_a_kill_between_two_flushes() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.flush_now().unwrap();
    let epochs = log.epochs().clone();
    for epoch in 1..=3 {
        log.assign_epoch(LeaderEpoch(epoch), Offset(50));
        log.begin_flush().unwrap();
    }
    drop(log);
    let ctx = OpenContext { recovery_point: Offset(50), ..fixture.context() };
    let (log, report) = fixture.open(&ctx);
    assert!(!report.epochs_rebuilt);
    assert_eq!(log.epochs(), &epochs);
}

#[test]
fn a_crash_loses_nothing_that_was_written() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 77);
    let point = log.recovery_point();
    drop(log);
    let (mut log, report) = fixture.open(&fixture.context());
    assert_eq!(point, Offset(0));
    assert!(report.scanned_bytes > 0);
    assert_eq!(log.flushed(), Offset(0));
    assert!(log.needs_flush());
    log.flush_now().unwrap();
    assert_eq!(log.recovery_point(), Offset(77));
    fill(&mut log, 5);
    drop(log);
    let ctx = OpenContext { recovery_point: Offset(77), ..fixture.context() };
    let (log, report) = fixture.open(&ctx);
    assert!(report.scanned_bytes < 1_000, "only past the recovery point");
    assert_eq!(read_all(&log, 0), expected(0, 82));
}

#[test]
fn a_torn_tail_is_truncated_and_synced_data_is_not() {
    let fixture = Fixture::new(LogSettings::default());
    let mut log = fixture.create();
    fill(&mut log, 5);
    let whole = log.size_bytes();
    fill(&mut log, 1);
    drop(log);
    let name = "00000000000000000000.log";
    let original = super::lookups::contents_of(&fixture, name);
    for cut in whole as usize..original.len() {
        super::lookups::write(&fixture, name, &original[..cut]);
        let ctx = OpenContext { recovery_point: Offset(5), ..fixture.context() };
        let (log, report) = fixture.open(&ctx);
        assert_eq!(report.damage, None, "cut at {cut}");
        assert_eq!(report.torn.is_some(), cut as u64 > whole);
        assert_eq!(log.log_end(), Offset(5));
        drop(log);
        assert_eq!(super::lookups::contents_of(&fixture, name).len() as u64, whole);
        // If the batch was synced, its loss is damage. First remove the record of the truncation above.
        let _ = fixture.fs.remove_file(&Fixture::path(crate::file_name::SEGMENT_SEALS));
        super::lookups::write(&fixture, name, &original[..cut]);
        let ctx = OpenContext { recovery_point: Offset(6), ..fixture.context() };
        let (log, report) = fixture.open(&ctx);
        assert!(report.damage.is_some(), "cut at {cut}");
        assert_eq!(log.log_end(), Offset(5));
        assert!(!log.is_writable());
        assert_eq!(read_all(&log, 0), expected(0, 5));
        drop(log);
        assert_eq!(super::lookups::contents_of(&fixture, name).len(), cut, "nothing is truncated");
    }
}

#[test]
fn a_flip_anywhere_is_reported_or_was_never_synced() {
    let fixture = Fixture::new(LogSettings::default());
    let mut log = fixture.create();
    fill(&mut log, 4);
    drop(log);
    let name = "00000000000000000000.log";
    let original = super::lookups::contents_of(&fixture, name);
    let last = original.len() / 4 * 3;
    for at in 0..original.len() {
        // The leader epoch is the only batch field that no check covers.
        let in_batch = at % (original.len() / 4);
        if (12..16).contains(&in_batch) {
            continue;
        }
        for recovery_point in [0, 4] {
            let mut damaged = original.clone();
            damaged[at] ^= 1 << (at % 8);
            super::lookups::write(&fixture, name, &damaged);
            let ctx = OpenContext { recovery_point: Offset(recovery_point), ..fixture.context() };
            let (log, report) = fixture.open(&ctx);
            let end = log.log_end().get();
            assert_eq!(read_all(&log, 0), expected(0, end));
            assert!(end < 4 || report.damage.is_some() || recovery_point == 4);
            if report.damage.is_none() && recovery_point == 0 {
                assert!(at >= last, "flipped at {at}: good batches follow");
                assert_eq!(end, 3);
            }
        }
    }
}

#[test]
fn damage_is_repaired_by_truncating_below_it() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.flush_now().unwrap();
    drop(log);
    let name = "00000000000000000012.log";
    assert!(fixture.names().iter().any(|known| known == name), "{:?}", fixture.names());
    let mut bytes = super::lookups::contents_of(&fixture, name);
    let at = bytes.len() / 2;
    bytes[at] ^= 1;
    super::lookups::write(&fixture, name, &bytes);
    let (mut log, report) = fixture.open(&fixture.context());
    let damage = report.damage.unwrap();
    assert!(damage.file.ends_with(name));
    assert!(damage.from >= Offset(12) && damage.to == Some(damage.from.next()));
    assert_eq!(log.log_end(), damage.from);
    assert!(matches!(
        try_append(&mut log, batch(0, &[b"x"]), AppendOrigin::Client),
        Err(AppendError::Log(LogError::Damaged(_)))
    ));
    let files = fixture.names();
    assert!(files.contains(&"00000000000000000036.log".to_owned()), "nothing is removed");
    let end = log.truncate_to(damage.from, now(0)).unwrap();
    assert_eq!(end, damage.from);
    fill(&mut log, 5);
    assert_eq!(read_all(&log, 0), expected(0, end.get() + 5));
}

#[test]
fn a_recovery_point_from_before_a_truncation_is_capped() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.flush_now().unwrap();
    log.truncate_to(Offset(20), now(0)).unwrap();
    fill(&mut log, 5);
    drop(log);
    // The recovery point checkpoint predates the truncation.
    let ctx = OpenContext { recovery_point: Offset(50), ..fixture.context() };
    let (mut log, report) = fixture.open(&ctx);
    assert_eq!(report.damage, None);
    assert_eq!(log.flushed(), Offset(20));
    assert_eq!(read_all(&log, 0), expected(0, 25));
    log.flush_now().unwrap();
    assert!(log.close_clean(now(0)).is_ok());
    drop(log);
    let (log, report) = fixture.open(&ctx);
    assert_eq!(report.damage, None, "a clean close does not change that");
    assert_eq!(log.log_end(), Offset(25));
    drop(log);
    let (mut log, _) = fixture.open(&ctx);
    fill(&mut log, 30);
    log.flush_now().unwrap();
    drop(log);
    let (log, report) = fixture.open(&ctx);
    assert_eq!(report.damage, None);
    assert_eq!(log.flushed(), Offset(50), "the recovery point is trusted again");
}

#[test]
fn unsynced_damage_is_truncated_on_request() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 30);
    drop(log);
    let name = "00000000000000000012.log";
    let mut bytes = super::lookups::contents_of(&fixture, name);
    bytes[100] ^= 1;
    super::lookups::write(&fixture, name, &bytes);
    let ctx = OpenContext { unsynced_damage: UnsyncedDamage::Truncate, ..fixture.context() };
    let (log, report) = fixture.open(&ctx);
    assert_eq!(report.damage, None);
    let torn = report.torn.unwrap();
    assert_eq!(torn.end, log.log_end());
    assert_eq!(read_all(&log, 0), expected(0, log.log_end().get()));
    assert!(log.is_writable());
    let position = usize::try_from(torn.position).unwrap();
    let aside = super::lookups::contents_of(&fixture, &format!("{:020}.aside", torn.end.get()));
    assert_eq!(
        aside[..bytes.len() - position],
        bytes[position..],
        "the truncated bytes are preserved"
    );
    assert!(aside.len() > bytes.len() - position, "the later segments are preserved");
}

#[test]
fn a_lost_sealed_segment_is_reported() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.close_clean(now(0)).unwrap();
    drop(log);
    let name = "00000000000000000012.log";
    let bytes = super::lookups::contents_of(&fixture, name);
    super::lookups::write(&fixture, name, &bytes[..bytes.len() / 2]);
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let ctx = OpenContext { shutdown, recovery_point: Offset(50), ..fixture.context() };
        let (log, _) = fixture.open(&ctx);
        assert!(log.known_damage()[0].file.ends_with(name));
        assert_eq!(read_all(&log, 24), expected(24, 50));
    }
    // Without the leader epochs, opening needs every segment.
    fixture.fs.remove_file(&Fixture::path("leader-epoch-checkpoint")).unwrap();
    fixture.fs.remove_file(&Fixture::path(name)).unwrap();
    let ctx = OpenContext { recovery_point: Offset(50), ..fixture.context() };
    let (log, report) = fixture.open(&ctx);
    assert!(report.damage.is_some());
    assert_eq!(log.log_end(), Offset(12));
}

#[test]
fn epochs_are_rebuilt_from_the_batches() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    for epoch in [0, 3, 4] {
        log.assign_epoch(LeaderEpoch(epoch), log.log_end());
        fill(&mut log, 20);
    }
    let epochs = log.epochs().clone();
    log.close_clean(now(0)).unwrap();
    drop(log);
    for text in [None, Some("0\n1\n0 "), Some("garbage")] {
        let name = crate::file_name::LEADER_EPOCH_CHECKPOINT;
        match text {
            Some(text) => super::lookups::write(&fixture, name, text.as_bytes()),
            None => fixture.fs.remove_file(&Fixture::path(name)).unwrap(),
        }
        let mut log = fixture.open_clean();
        assert_eq!(log.epochs(), &epochs);
        log.flush_now().unwrap();
        let saved = super::lookups::contents_of(&fixture, name);
        assert_eq!(String::from_utf8(saved).unwrap(), epochs.to_text());
    }
}

#[test]
fn leftovers_of_deletion_and_compaction_are_cleaned_up() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.close_clean(now(0)).unwrap();
    let kept = super::lookups::contents_of(&fixture, "00000000000000000012.log");
    drop(log);
    for name in [
        "00000000000000000900.log.deleted",
        "00000000000000000900.index.deleted",
        "00000000000000000033.log.cleaned",
        "00000000000000000033.log.swap",
        "00000000000000000777.timeindex",
        "unknown.file",
    ] {
        super::lookups::write(&fixture, name, b"rubbish");
    }
    // A swap below the unfinished one is complete, and replaces the segments it covers.
    super::lookups::write(&fixture, "00000000000000000012.log.swap", &kept);
    let (log, report) = fixture.open(&fixture.context());
    assert_eq!(report.swapped, ["00000000000000000012.log"]);
    assert_eq!(report.removed.len(), 5 + 3);
    assert_eq!(read_all(&log, 0), expected(0, 50));
    assert!(fixture.names().contains(&"unknown.file".to_owned()));
    let stages = [".deleted", ".cleaned", ".swap"];
    assert!(!fixture.names().iter().any(|name| stages.iter().any(|s| name.ends_with(s))));
}

/// The handle cache bounds the open files, even right after recovery scanned every partition.
#[cfg(target_os = "linux")]
#[test]
fn an_unclean_start_leaves_no_more_files_open_than_the_cache_holds() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let fs: Arc<dyn FileSystem> = Arc::new(crate::fs::os::OsFileSystem::new());
    let open_here = || {
        let all = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        all.filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to.starts_with(&root))).count()
    };
    const CACHED: usize = 8;
    let resources = LogResources::new(CACHED, 1 << 20);
    let ctx = OpenContext::new(now(1_000), resources);
    let settings = LogSettings { segment_bytes: 1_000, ..LogSettings::default() };
    let mut logs = Vec::new();
    for number in 0..16 {
        let dir = root.join(format!("topic-{number}"));
        let mut log = PartitionLog::create(Arc::clone(&fs), dir, settings.clone(), &ctx).unwrap();
        fill(&mut log, 20);
        log.flush_now().unwrap();
        logs.push(log);
    }
    assert!(open_here() <= CACHED, "{} files are open", open_here());
    drop(logs);
    let mut logs = Vec::new();
    for number in 0..16 {
        let dir = root.join(format!("topic-{number}"));
        let (mut log, report) =
            PartitionLog::open(Arc::clone(&fs), dir, settings.clone(), &ctx).unwrap();
        assert!(report.scanned_bytes > 0);
        log.flush_now().unwrap();
        logs.push(log);
    }
    assert!(open_here() <= CACHED, "{} files are open after an unclean start", open_here());
    assert!(open_here() > 0);
}

/// The broker must start, so that an operator can delete topics to free space.
#[test]
fn a_log_opens_and_is_durable_on_a_full_disk_after_a_kill() {
    let fs = SimFileSystem::new(5, SimOptions::default());
    fs.create_dir_all(Path::new(DIR)).unwrap();
    let disk: Arc<dyn FileSystem> = Arc::new(fs.clone());
    let settings = Fixture::small_segments().settings;
    let context = OpenContext::new(now(1_000), LogResources::new(8, 1 << 20));
    let open = PartitionLog::open;
    let (mut log, _) = open(disk.clone(), DIR.into(), settings.clone(), &context).unwrap();
    fill(&mut log, 77);
    drop(log);
    fs.kill_process();
    fs.set_capacity(0);
    let (mut log, _) = open(disk, DIR.into(), settings, &context).unwrap();
    // As a new leader does.
    log.assign_epoch(LeaderEpoch(6), Offset(77));
    log.flush_now().unwrap();
    assert_eq!((log.flushed(), read_all(&log, 0)), (Offset(77), expected(0, 77)));
    fs.set_capacity(u64::MAX);
    log.flush_now().unwrap();
    assert_eq!(log.recovery_point(), Offset(77), "the epochs are saved as well");
}

/// Truncating it as a torn tail would lose the data.
#[test]
fn a_log_from_before_kafka_0_11_is_reported_and_kept() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/old-formats/upgraded-0");
    let fixture = Fixture::new(LogSettings::default());
    fixture.fs.create_dir_all(Path::new(DIR)).unwrap();
    let names = [0, 12].map(|base| SegmentFileName::live(Offset(base), FileKind::Log).text());
    for name in &names {
        let bytes = std::fs::read(dir.join(name)).unwrap();
        let file = fixture.fs.open(&Fixture::path(name), OpenMode::CreateNew).unwrap();
        file.write_all_at(&[std::io::IoSlice::new(&bytes)], 0).unwrap();
    }
    for unsynced_damage in [UnsyncedDamage::Report, UnsyncedDamage::Truncate] {
        let context = OpenContext { unsynced_damage, ..fixture.context() };
        let (log, report) = fixture.open(&context);
        let message = report.damage.unwrap().to_string();
        assert!(message.contains("format 1, from before Apache Kafka 0.11"), "{message}");
        assert!(matches!(log.health(), LogHealth::Damaged(_)));
        drop(log);
        let file = fixture.fs.open(&Fixture::path(&names[0]), OpenMode::Read).unwrap();
        assert_eq!(file.len().unwrap(), 516, "nothing is truncated");
    }
}

/// As after a copy by another user. The error must not blame the disk or the `.log` file.
#[test]
fn a_permission_error_names_the_file() {
    let fs = SimFileSystem::new(6, SimOptions::default());
    fs.create_dir_all(Path::new(DIR)).unwrap();
    let context = OpenContext::new(now(1_000), LogResources::new(8, 1 << 20));
    let open = || {
        let disk: Arc<dyn FileSystem> = Arc::new(fs.clone());
        PartitionLog::open(disk, DIR.into(), Fixture::small_segments().settings, &context)
    };
    fill(&mut open().unwrap().0, 20);
    fs.fail_always(OpMatcher::op(Op::Open).on(".index"), DiskError::Denied);
    let error = open().unwrap_err().to_string();
    let index = format!("{DIR}/00000000000000000000.index: ");
    assert!(error.contains(&index) && error.contains("user that runs the broker"), "{error}");
}

/// Both folders have a log, as it appears where they are the same one.
#[test]
fn a_folder_whose_name_differs_only_in_case_is_named() {
    let fixture = Fixture::small_segments();
    let create = |dir: &str| {
        let settings = LogSettings::default();
        PartitionLog::create(fixture.fs.clone(), dir.into(), settings, &fixture.context()).map(drop)
    };
    create("/data/orders-0").unwrap();
    assert!(!create("/data/orders-0").unwrap_err().to_string().contains("ignores case"));
    create("/data/Orders-0").unwrap();
    let error = create("/data/orders-0").unwrap_err().to_string();
    assert!(error.contains("ignores case, and has the folder Orders-0"), "{error}");
}
