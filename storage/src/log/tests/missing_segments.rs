//! Tests the detection of segment files that were deleted by hand.

use std::ops::Range;

use super::compaction_gaps::{clean, compacted};
use super::*;
use crate::file_name::{ACCEPT_DATA_LOSS, SEGMENT_SEALS, start_marker_name};
use crate::log::snapshot_transfer::OutgoingPlan;
use crate::seal::{self, Seal};

/// A closed, compacted log of 100 offsets, and its segments' base offsets.
fn closed_log() -> (Fixture, Vec<Offset>) {
    let fixture = compacted();
    let mut log = fixture.create();
    fill(&mut log, 100);
    log.flush_now().unwrap();
    clean(&mut log);
    log.close_clean(now(0)).unwrap();
    let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
    assert!(bases.len() > 5, "{bases:?}");
    (fixture, bases)
}

fn log_name(base: Offset) -> String {
    SegmentFileName::live(base, FileKind::Log).text()
}

fn delete(fixture: &Fixture, name: &str) {
    fixture.fs.remove_file(&Fixture::path(name)).unwrap();
}

/// What a start finds missing. Later starts, after a crash or a clean stop, must find the same.
fn missing(fixture: &Fixture, mut ctx: OpenContext) -> Option<Range<Offset>> {
    ctx.recovery_point = Offset(100);
    let found = [Shutdown::Clean, Shutdown::Unclean, Shutdown::Clean].map(|shutdown| {
        let (mut log, report) = fixture.open(&OpenContext { shutdown, ..ctx.clone() });
        assert_eq!((report.damage, log.log_end()), (None, Offset(100)));
        log.close_clean(now(0)).unwrap();
        ctx.log_start = Some(log.log_start_to_checkpoint());
        log.missing_segments()
    });
    assert!(found.iter().all(|later| *later == found[0]), "{found:?}");
    found[0].clone()
}

#[test]
fn deleted_segments_are_reported_until_the_loss_is_accepted() {
    for deleted in [&[0][..], &[0, 1], &[2], &[1, 3], &[0, 3]] {
        let (fixture, bases) = closed_log();
        assert_eq!(missing(&fixture, fixture.context()), None);
        for index in deleted {
            delete(&fixture, &log_name(bases[*index]));
        }
        let wanted = bases[deleted[0]]..bases[deleted[deleted.len() - 1] + 1];
        assert_eq!(missing(&fixture, fixture.context()), Some(wanted), "{deleted:?}");
        fixture.open_clean().accept_missing_segments().unwrap();
        assert_eq!(missing(&fixture, fixture.context()), None, "{deleted:?}");
    }
}

#[test]
fn a_restored_first_segment_is_served_again() {
    let (fixture, bases) = closed_log();
    let name = log_name(bases[0]);
    let bytes = lookups::contents_of(&fixture, &name);
    delete(&fixture, &name);
    let log_start = Some(fixture.open_clean().log_start_to_checkpoint());
    lookups::write(&fixture, &name, &bytes);
    let (log, _) = fixture.open(&OpenContext { log_start, ..fixture.context() });
    assert_eq!((log.missing_segments(), log.log_start()), (None, Offset::ZERO));
}

#[test]
fn a_first_segment_that_is_repaired_after_a_truncation_is_served_again() {
    let (fixture, bases) = closed_log();
    let name = log_name(bases[0]);
    let bytes = lookups::contents_of(&fixture, &name);
    delete(&fixture, &name);
    let mut log = fixture.open_clean();
    log.truncate_to(bases[4], now(0)).unwrap();
    lookups::write(&fixture, &name, &bytes);
    assert_eq!(log.reopen_repaired(now(0)).unwrap().unwrap().log_start(), Offset::ZERO);
}

#[test]
fn files_that_the_log_itself_was_deleting_at_a_crash_hide_no_missing_segment() {
    for cleanup in [CleanupPolicy::Delete, CleanupPolicy::CompactAndDelete] {
        let mut fixture = compacted();
        fixture.settings.cleanup = cleanup;
        let mut log = fixture.create();
        fill(&mut log, 100);
        log.flush_now().unwrap();
        if cleanup.compacts() {
            clean(&mut log);
        }
        let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
        log.advance_log_start(bases[1]).unwrap();
        log.delete_old_segments(now(0), log.log_end()).unwrap();
        drop(log);
        delete(&fixture, &log_name(bases[1]));
        let (log, _) = fixture.open(&fixture.context());
        assert_eq!(log.missing_segments(), Some(bases[1]..bases[2]), "{cleanup:?}");
    }
}

#[test]
fn the_logs_own_deletions_are_not_missing_though_the_checkpoint_is_stale() {
    let (fixture, bases) = closed_log();
    let mut log = fixture.open_clean();
    log.advance_log_start(bases[2]).unwrap();
    assert_eq!(log.delete_old_segments(now(0), log.log_end()).unwrap().len(), 2);
    drop(log);
    assert_eq!(missing(&fixture, fixture.context()), None);
    delete(&fixture, &log_name(bases[2]));
    assert_eq!(missing(&fixture, fixture.context()), Some(bases[2]..bases[3]));
    let mut log = fixture.open_clean();
    log.truncate_fully_and_start_at(Offset(100), now(0)).unwrap();
    assert_eq!(log.missing_segments(), None);
    drop(log);
    assert_eq!(missing(&fixture, fixture.context()), None);
}

#[test]
fn segments_below_the_checkpoint_or_in_tiered_storage_are_not_missing() {
    let (fixture, bases) = closed_log();
    delete(&fixture, &log_name(bases[0]));
    let after_downgrade = OpenContext { log_start: Some(bases[1]), ..fixture.context() };
    assert_eq!(missing(&fixture, after_downgrade), None);
    delete(&fixture, &log_name(bases[1]));
    let tiered_range = Some(TieredRange { start: Offset::ZERO, uploaded: bases[2] });
    assert_eq!(missing(&fixture, OpenContext { tiered_range, ..fixture.context() }), None);
}

#[test]
fn a_log_of_an_earlier_release_opens_as_it_is_and_is_checked_from_then_on() {
    let (fixture, bases) = closed_log();
    for name in [start_marker_name(Offset::ZERO), log_name(bases[0]), log_name(bases[2])] {
        delete(&fixture, &name);
    }
    assert_eq!(missing(&fixture, fixture.context()), None);
    delete(&fixture, &log_name(bases[4]));
    assert_eq!(missing(&fixture, fixture.context()), Some(bases[4]..bases[5]));
}

#[test]
fn a_stale_seal_of_the_same_size_is_not_a_gap() {
    let (fixture, bases) = closed_log();
    let mut bytes = lookups::contents_of(&fixture, SEGMENT_SEALS);
    let current = seal::parse(&bytes).by_base[&bases[1]];
    bytes.extend(seal::encode(&Seal { next_offset: bases[1].next(), ..current }));
    lookups::write(&fixture, SEGMENT_SEALS, &bytes);
    assert_eq!(missing(&fixture, fixture.context()), None);
}

#[test]
fn consent_to_a_loss_is_used_up_even_if_nothing_is_missing() {
    let (fixture, _) = closed_log();
    lookups::write(&fixture, ACCEPT_DATA_LOSS, &[]);
    let mut log = fixture.open_clean();
    assert!(log.is_loss_accepted(Offset::ZERO));
    log.accept_missing_segments().unwrap();
    assert!(
        !log.is_loss_accepted(Offset::ZERO) && !fixture.open_clean().is_loss_accepted(Offset::ZERO)
    );
}

#[test]
fn consent_covers_only_the_offsets_that_the_log_was_opened_with() {
    let (fixture, _) = closed_log();
    lookups::write(&fixture, ACCEPT_DATA_LOSS, &[]);
    let log = fixture.open_clean();
    assert_eq!([0, 100, 101].map(|from| log.is_loss_accepted(Offset(from))), [true, true, false]);
}

#[test]
fn a_compacted_log_is_checked_against_the_checkpoint_if_its_marker_was_deleted_too() {
    let (fixture, bases) = closed_log();
    for name in [start_marker_name(Offset::ZERO), SEGMENT_SEALS.to_owned(), log_name(bases[0])] {
        delete(&fixture, &name);
    }
    let ctx = OpenContext { log_start: Some(Offset::ZERO), ..fixture.context() };
    assert_eq!(missing(&fixture, ctx), Some(bases[0]..bases[1]));
}

#[test]
fn retention_by_an_earlier_release_just_before_a_crash_is_no_loss() {
    let fixture = Fixture::small_segments();
    fill(&mut fixture.create(), 100);
    let name = log_name(Offset::ZERO);
    fixture.fs.rename(&Fixture::path(&name), &Fixture::path(&format!("{name}.deleted"))).unwrap();
    for _ in 0..2 {
        assert_eq!(fixture.open(&fixture.context()).0.missing_segments(), None);
    }
}

#[test]
fn with_consent_a_gap_in_a_log_without_compaction_is_no_damage() {
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let fixture = Fixture::small_segments();
        let mut log = fixture.create();
        fill(&mut log, 100);
        log.close_clean(now(0)).unwrap();
        let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
        drop(log);
        delete(&fixture, &log_name(bases[2]));
        let ctx = OpenContext { shutdown, ..fixture.context() };
        assert!(!fixture.open(&ctx).0.known_damage().is_empty());
        lookups::write(&fixture, ACCEPT_DATA_LOSS, &[]);
        let rest = [expected(0, bases[2].get()), expected(bases[3].get(), 100)].concat();
        for wanted in [Some(bases[2]..bases[3]), None] {
            let (mut log, report) = fixture.open(&ctx);
            assert_eq!((report.damage, log.missing_segments()), (None, wanted), "{shutdown:?}");
            log.accept_missing_segments().unwrap();
            assert_eq!(read_all(&log, 0), rest);
        }
    }
}

#[test]
fn a_log_that_ran_with_a_gap_is_whole_again_once_the_file_is_restored() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    fill(&mut log, 100);
    log.assign_epoch(LeaderEpoch(7), Offset(100));
    log.close_clean(now(0)).unwrap();
    let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
    drop(log);
    let name = log_name(bases[2]);
    let bytes = lookups::contents_of(&fixture, &name);
    delete(&fixture, &name);
    // Recovery has to scan the missing segment, so the log ends there.
    let ctx = OpenContext { recovery_point: bases[2].next(), ..fixture.context() };
    let (mut log, _) = fixture.open(&ctx);
    assert_eq!(log.after_damage(log.log_end()), AfterDamage::SegmentsFrom(bases[3]));
    log.flush_now().unwrap();
    assert!(!log.needs_flush());
    drop(log);

    lookups::write(&fixture, &name, &bytes);
    let (log, report) = fixture.open(&ctx);
    assert_eq!(read_all(&log, 0), expected(0, 100));
    assert_eq!((log.latest_epoch(), report.snapshot), (Some(LeaderEpoch(7)), Some(Offset(100))));
}

#[test]
fn no_read_passes_over_a_missing_segment_whose_seals_are_lost_too() {
    for (is_compacted, has_seal_file) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let fixture = if is_compacted { compacted() } else { Fixture::small_segments() };
        let mut log = fixture.create();
        fill(&mut log, 100);
        log.flush_now().unwrap();
        if is_compacted {
            clean(&mut log);
        }
        log.close_clean(now(0)).unwrap();
        let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
        drop(log);
        delete(&fixture, &log_name(bases[2]));
        delete(&fixture, SEGMENT_SEALS);
        if has_seal_file {
            lookups::write(&fixture, SEGMENT_SEALS, &[0; 100]);
        }
        for shutdown in [Shutdown::Clean, Shutdown::Unclean, Shutdown::Clean] {
            let ctx = OpenContext { shutdown, recovery_point: Offset(100), ..fixture.context() };
            let (mut log, _) = fixture.open(&ctx);
            let read = |from| log.read(from, u32::MAX, Offset(100), MinOneBatch::Yes);
            let ends = [0, 2, 3].map(|index| read(bases[index]).ok().map(|read| read.next_offset));
            assert_eq!(
                ends,
                [Some(bases[2]), None, Some(Offset(100))],
                "{is_compacted} {has_seal_file}"
            );
            let mut inspection = log.inspect(log.offsets_to_inspect()[0]).unwrap();
            inspection.advance(u64::MAX).unwrap();
            assert_eq!(log.finish_inspection(inspection).unwrap()[0].offsets(), bases[2]..bases[3]);
            log.close_clean(now(0)).unwrap();
        }
    }
}

/// Logs that have lost their seals and the batches of their third segment, whose file is gone or empty.
fn logs_with_an_unnoticed_loss() -> [(Fixture, Vec<Offset>); 2] {
    [false, true].map(|is_emptied| {
        let (fixture, bases) = closed_log();
        delete(&fixture, SEGMENT_SEALS);
        delete(&fixture, &log_name(bases[2]));
        if is_emptied {
            lookups::write(&fixture, &log_name(bases[2]), &[]);
        }
        (fixture, bases)
    })
}

/// The receiver of a transfer would take the gap for one that compaction has left.
#[test]
fn no_transfer_passes_over_an_unnoticed_loss() {
    let transfer = |log: &PartitionLog, from: Offset| -> std::io::Result<()> {
        let plan = log.plan_outgoing(from, Offset(100), &mut OpenSegments::default());
        let outgoing = plan.and_then(OutgoingPlan::finish).map_err(LogError::into_io)?;
        let mut at = 0;
        while at < outgoing.bytes() {
            at += outgoing.read(at, 1 << 20)?.len() as u64;
        }
        Ok(())
    };
    for (fixture, bases) in logs_with_an_unnoticed_loss() {
        for from in [Offset::ZERO, bases[2], bases[2].next()] {
            let log = fixture.open_clean();
            assert!(transfer(&log, from).is_err(), "from {from}: {:?}", fixture.names());
            assert!(!log.known_damage().is_empty(), "a repair must follow");
            transfer(&log, bases[3]).unwrap();
        }
    }
}

/// All replicas would delete their copies of the records that an upload has passed.
#[test]
fn no_upload_passes_over_an_unnoticed_loss() {
    let upload = |log: &PartitionLog, from: Offset| -> Result<(), LogError> {
        for range in log.closed_ranges(from, Offset(100))? {
            log.file_ranges(range.from, range.to)?.verify_all(Verification::Check)?;
        }
        Ok(())
    };
    for (fixture, bases) in logs_with_an_unnoticed_loss() {
        for from in [Offset::ZERO, bases[2], bases[2].next()] {
            let log = fixture.open_clean();
            assert!(upload(&log, from).is_err(), "from {from}: {:?}", fixture.names());
            assert!(!log.known_damage().is_empty(), "a repair must follow");
            upload(&log, bases[3]).unwrap();
        }
    }
}

/// The next append would otherwise follow a gap that compaction could have left.
#[test]
fn a_truncation_into_an_unnoticed_loss_ends_the_log_before_it() {
    for (fixture, bases) in logs_with_an_unnoticed_loss() {
        let end = fixture.open_clean().truncate_to(bases[2].next(), now(0)).unwrap();
        assert_eq!(end, bases[2], "{:?}", fixture.names());
    }
}
