//! Tests opening logs with offset gaps from compaction, even when the cleanup policy has changed.

use super::*;
use crate::cleaner::range::CompactionSettings;
use crate::cleaner::{CleanRun, OffsetMapOptions, Unlimited};
use crate::file_name::SEGMENT_SEALS;

const POLICIES: [CleanupPolicy; 2] = [CleanupPolicy::Compact, CleanupPolicy::Delete];

pub(super) fn compacted() -> Fixture {
    let small = Fixture::small_segments();
    Fixture::new(LogSettings { cleanup: CleanupPolicy::Compact, ..small.settings })
}

/// Compacts the log. All batches have the same key, so superseded batches in closed segments are removed.
pub(super) fn clean(log: &mut PartitionLog) {
    let settings = CompactionSettings::default();
    let range = log.cleanable_range(None, log.log_end(), &settings, Timestamp(5_000)).unwrap();
    let plan = log.clean_plan(&range, &settings).unwrap();
    let memory = OffsetMapOptions { bytes: 1 << 10, seeds: [1, 2] };
    let mut run = CleanRun::start(plan, memory, Timestamp(5_000), &mut Unlimited).unwrap();
    while let Some(group) = run.next_group(&mut Unlimited).unwrap() {
        log.swap_in(group, now(5_000)).unwrap();
    }
}

/// Bases and ends of all batches.
fn bounds(log: &PartitionLog) -> Vec<(i64, i64)> {
    let mut found = Vec::new();
    log.for_each_header(log.log_start(), |header| {
        found.push((header.base_offset.get(), header.next_offset().get()));
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    found
}

/// The recovery point checkpoint is old or lost, so recovery scans compacted segments.
#[test]
fn a_topic_that_is_not_compacted_any_more_loses_nothing_in_a_crash() {
    for policy in POLICIES {
        for unsynced_damage in [UnsyncedDamage::Report, UnsyncedDamage::Truncate] {
            let mut fixture = compacted();
            let mut log = fixture.create();
            fill(&mut log, 50);
            log.flush_now().unwrap();
            clean(&mut log);
            fill(&mut log, 3);
            let wanted = bounds(&log);
            assert!(wanted.len() < 30, "it was cleaned: {wanted:?}");
            drop(log);
            fixture.settings.cleanup = policy;
            let ctx = OpenContext { unsynced_damage, ..fixture.context() };
            for _ in 0..2 {
                let (log, report) = fixture.open(&ctx);
                assert_eq!((report.damage, report.torn), (None, None), "{policy:?}");
                assert_eq!((log.log_end(), bounds(&log)), (Offset(53), wanted.clone()));
            }
        }
    }
}

/// Otherwise every start would scan all segments for the epochs.
#[test]
fn epochs_are_known_though_the_first_batches_are_gone() {
    let fixture = compacted();
    let mut log = fixture.create();
    fill(&mut log, 50);
    log.flush_now().unwrap();
    clean(&mut log);
    let first = bounds(&log)[0].0;
    assert!(first > 0, "it was cleaned");
    drop(log);
    // Recovery derives the epochs from the batches alone.
    let (mut log, _) = fixture.open(&fixture.context());
    log.close_clean(now(0)).unwrap();
    assert_eq!((log.log_start(), log.epochs().entries()[0].start), (Offset(0), Offset(first)));
    let epochs = log.epochs().clone();
    drop(log);
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let ctx = OpenContext { shutdown, recovery_point: Offset(50), ..fixture.context() };
        let (log, report) = fixture.open(&ctx);
        assert!(!report.epochs_rebuilt, "{shutdown:?}");
        assert_eq!(log.epochs(), &epochs);
    }
}

/// Apache Kafka's cleaner does not keep the last batch of a segment, and its segments have no seals.
#[test]
fn segment_ends_removed_by_kafkas_cleaner_are_not_damage() {
    for policy in POLICIES {
        let mut fixture = compacted();
        let mut log = fixture.create();
        fill(&mut log, 50);
        let segments: Vec<(Offset, u64)> = log.segments().collect();
        let batch_bytes = log.size_bytes() / 50;
        drop(log);
        let (base, bytes) = segments[1];
        let name = SegmentFileName::live(base, FileKind::Log).text();
        let whole = lookups::contents_of(&fixture, &name);
        let shorter = &whole[..(bytes - 2 * batch_bytes) as usize];
        let removed = segments[2].0.get() - 2..segments[2].0.get();
        lookups::write(&fixture, &name, shorter);
        // In an Ottla log, such a gap means data lost in a power failure.
        let (log, report) = fixture.open(&fixture.context());
        assert_eq!(report.damage.map(|damage| damage.from), Some(Offset(removed.start)));
        drop(log);

        // Kafka writes neither seals nor a start marker.
        for name in fixture.names() {
            let is_marker = crate::file_name::parse_start_marker_name(&name).is_some();
            if name == SEGMENT_SEALS || is_marker || name.ends_with("index") {
                fixture.fs.remove_file(&Fixture::path(&name)).unwrap();
            }
        }
        fixture.settings.cleanup = policy;
        let (mut log, report) = fixture.open(&fixture.context());
        assert_eq!((report.damage, report.torn), (None, None), "{policy:?}");
        assert_eq!(log.log_end(), Offset(50));
        let mut wanted = expected(0, 50);
        wanted.retain(|(offset, _)| !removed.contains(offset));
        assert_eq!(read_all(&log, 0), wanted);
        // Ottla has now adopted the directory. The process is killed before the next checkpoint.
        fill(&mut log, 30);
        log.flush_now().unwrap();
        drop(log);
        let (log, report) = fixture.open(&fixture.context());
        assert_eq!((report.damage, report.torn), (None, None), "{policy:?}");
        wanted.extend(expected(50, 80));
        assert_eq!(read_all(&log, 0), wanted);
    }
}

#[test]
fn seals_of_deleted_segments_do_not_pile_up() {
    let fixture = Fixture::new(LogSettings {
        segment_bytes: 100,
        retention_bytes: Some(300),
        file_delete_delay: Duration::ZERO,
        ..LogSettings::default()
    });
    let mut log = fixture.create();
    let mut largest = 0;
    for _ in 0..3_000 {
        fill(&mut log, 1);
        log.flush_now().unwrap();
        log.delete_old_segments(now(2_000), log.log_end()).unwrap();
        log.remove_deleted(now(2_000).mono).unwrap();
        let file = fixture.fs.open(&Fixture::path(SEGMENT_SEALS), crate::fs::OpenMode::Read);
        largest = largest.max(file.unwrap().len().unwrap());
    }
    assert!((60_000..70_000).contains(&largest), "{largest}: a record is 68 bytes");
    assert!(log.segment_count() < 10);
    let (start, end, epochs) = (log.log_start(), log.log_end(), log.epochs().clone());
    drop(log);
    let ctx = OpenContext { recovery_point: end, ..fixture.context() };
    let (log, report) = fixture.open(&ctx);
    assert!(!report.epochs_rebuilt, "the epoch checkpoint is still valid");
    assert_eq!((report.damage, log.epochs()), (None, &epochs));
    assert_eq!(read_all(&log, start.get()), expected(start.get(), end.get()));
}

/// A batch that compaction emptied keeps a timestamp that no record has.
#[test]
fn the_time_of_an_emptied_batch_counts_for_retention_only() {
    let mut fixture = compacted();
    let mut log = fixture.create();
    for time in (100..150).rev() {
        append(&mut log, batch(time, &[b"a"]));
    }
    log.flush_now().unwrap();
    clean(&mut log);
    let mut kept = Vec::new();
    log.for_each_header(Offset(0), |header| {
        kept.extend((header.records_count > 0).then_some(header.max_timestamp));
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    assert!(kept.len() < 30, "it was cleaned: {kept:?}");
    let latest =
        |log: &PartitionLog| log.offset_of_max_timestamp().unwrap().map(|found| found.timestamp);
    assert_eq!(latest(&log), kept.iter().max().copied());
    log.close_clean(now(0)).unwrap();
    drop(log);
    fixture.settings.cleanup = CleanupPolicy::CompactAndDelete;
    fixture.settings.retention_age = Some(Duration::from_secs(1));
    let ctx = OpenContext { now: now(1_000), shutdown: Shutdown::Clean, ..fixture.context() };
    let (mut log, _) = fixture.open(&ctx);
    assert_eq!(latest(&log), kept.iter().max().copied());
    log.delete_old_segments(now(1_200), log.log_end()).unwrap();
    assert_eq!(log.segment_count(), 1, "{log:?}");
}
