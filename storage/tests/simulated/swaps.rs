//! Tests compaction with a power failure at every disk call. Either the old segments or the new one must
//! survive.

use ottla_protocol::model::Offset;
use ottla_storage::checkpoint::CheckpointKind;
use ottla_storage::fs::sim::SimOptions;
use ottla_storage::{CleanupPolicy, LogHealth, LogSettings, PartitionLog, Shutdown};

use super::fixture::{Fixture, plain};
use super::model::{Model, Record, read_all};

fn compacted() -> LogSettings {
    LogSettings {
        segment_bytes: 600,
        index_interval_bytes: 100,
        cleanup: CleanupPolicy::Compact,
        ..LogSettings::default()
    }
}

/// A log with five segments of twelve keys, flushed, the recovery point at its end.
fn filled(seed: u64) -> (Fixture, PartitionLog, Model) {
    let mut fixture = Fixture::new(seed, SimOptions::default(), compacted());
    let mut log = fixture.create();
    let mut model = Model::default();
    for round in 0..40i64 {
        let record = Record {
            timestamp: fixture.millis,
            key: format!("key-{}", round * 7 % 12).into_bytes(),
            value: (round % 9 != 4).then(|| format!("value-{round}").into_bytes()),
        };
        let info =
            fixture.append(&mut log, plain(), std::slice::from_ref(&record)).expect("append");
        model.append(info.first_offset.0, vec![record]);
        fixture.millis += 10;
    }
    log.flush_now().expect("flush");
    fixture.checkpoint(CheckpointKind::RecoveryPoint, log.recovery_point()).expect("checkpoint");
    model.durable = model.end;
    // Two of the old segments fit a new one.
    fixture.settings.segment_bytes = 1300;
    log.update_settings(fixture.settings.clone());
    (fixture, log, model)
}

#[test]
fn a_cleaned_log_reads_and_reopens_the_same() {
    let (fixture, mut log, mut model) = filled(1);
    let before = (log.size_bytes(), log.segment_count());
    let cleaned = fixture.clean(&mut log, Offset::ZERO).expect("clean").expect("dirty");
    assert!(log.size_bytes() < before.0 && log.segment_count() < before.1);
    model.cleaned = cleaned.0;
    model.check(&log);
    // The tail cache serves batches as they were appended, so check the files too.
    log.clear_tail_cache();
    model.check(&log);
    let found = read_all(&log);
    let superseded = found.iter().filter(|(offset, record)| {
        let later = **offset + 1..cleaned.0.max(**offset + 1);
        model.records.range(later).any(|(_, later)| later.key == record.key)
    });
    assert_eq!(superseded.count(), 0, "compaction did its work");
    log.flush_now().expect("flush");
    for shutdown in [Shutdown::Unclean, Shutdown::Clean] {
        if shutdown == Shutdown::Clean {
            log.close_clean(fixture.now()).expect("close");
        }
        drop(log);
        fixture.sim.crash();
        let (reopened, report) = fixture.open(shutdown).expect("open");
        assert_eq!(report.damage, None);
        assert_eq!(read_all(&reopened), found);
        log = reopened;
    }
}

#[test]
fn power_loss_at_any_call_of_a_cleaning_loses_nothing() {
    let (fixture, mut log, _) = filled(2);
    let first = fixture.sim.calls();
    fixture.clean(&mut log, Offset::ZERO).expect("clean");
    let calls = fixture.sim.calls() - first;
    assert!(calls > 30, "{calls}");
    for call in 0..=calls {
        let seed = call + 1000;
        let (fixture, mut log, mut model) = filled(seed);
        fixture.sim.power_off_at(fixture.sim.calls() + call);
        let cleaned = fixture.clean(&mut log, Offset::ZERO);
        drop(log);
        fixture.sim.crash();
        let (mut log, report) = fixture.open(Shutdown::Unclean).expect("open");
        let context = format!("seed {seed}, call {call} of {calls}: {report:?}");
        assert_eq!(report.damage, None, "{context}");
        assert_eq!(log.health(), &LogHealth::Healthy, "{context}");
        model.cleaned = log.log_end().0;
        model.check(&log);
        // The log can be cleaned again, regardless of leftover files.
        let again = fixture.clean(&mut log, Offset::ZERO).expect("clean");
        assert!(again.is_some() || cleaned.is_ok(), "{context}");
        model.check(&log);
        log.flush_now().expect("flush");
        fixture.sim.crash();
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!(report.damage, None, "{context}");
        model.check(&log);
    }
}

/// A transient read error must not be mistaken for the end of a `.swap` segment.
#[test]
fn a_read_error_on_a_swap_file_fails_the_open() {
    use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};
    let (mut swaps, mut rejected) = (0, 0);
    for call in 0..120 {
        let (fixture, mut log, mut model) = filled(call);
        fixture.sim.power_off_at(fixture.sim.calls() + call);
        let _ = fixture.clean(&mut log, Offset::ZERO);
        drop(log);
        fixture.sim.crash();
        let names =
            ottla_storage::fs::FileSystem::list(&fixture.sim, &Fixture::dir()).expect("list");
        if !names.iter().any(|entry| entry.name.ends_with(".log.swap")) {
            continue;
        }
        swaps += 1;
        for read in 0..3 {
            let matcher = OpMatcher::op(Op::Read).on(".log.swap").after(read);
            fixture.sim.fail_next(matcher, DiskError::Io);
            rejected += usize::from(fixture.open(Shutdown::Unclean).is_err());
            fixture.sim.clear_faults();
        }
        let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
        assert_eq!(report.damage, None, "call {call}");
        assert_eq!(log.log_end(), Offset(model.end), "call {call}");
        model.cleaned = model.end;
        model.check(&log);
        let bases: Vec<Offset> = log.segments().map(|(base, _)| base).collect();
        let mut end = Offset::ZERO;
        log.for_each_header(Offset::ZERO, |header| {
            assert!(header.base_offset >= end, "call {call}: duplicate offsets in {bases:?}");
            end = header.next_offset();
            std::ops::ControlFlow::Continue(())
        })
        .expect("readable");
    }
    assert!(swaps > 2 && rejected > 2, "{swaps} {rejected}");
}

#[test]
fn an_error_at_any_call_of_a_cleaning_loses_nothing() {
    use ottla_storage::fs::sim::{DiskError, OpMatcher};
    for call in 0..120 {
        for error in [DiskError::Io, DiskError::NoSpace] {
            let (fixture, mut log, mut model) = filled(3);
            fixture.sim.fail_next(OpMatcher::any().after(call), error);
            let failed = fixture.clean(&mut log, Offset::ZERO).is_err();
            fixture.sim.clear_faults();
            model.cleaned = log.log_end().0;
            if log.health() == &LogHealth::Healthy {
                model.check(&log);
                let flushed = log.flush_now();
                assert!(flushed.is_ok(), "call {call} {error:?}: {flushed:?}");
            } else {
                assert!(failed, "call {call} {error:?}");
            }
            drop(log);
            fixture.sim.kill_process();
            let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
            assert_eq!(report.damage, None, "call {call} {error:?}");
            model.check(&log);
        }
    }
}

/// The truncation hits either the source segments, or only the records that superseded theirs.
#[test]
fn a_log_truncated_during_a_cleaning_rejects_the_swap() {
    [5, 30].into_iter().for_each(assert_swap_rejected_after_truncation);
}

fn assert_swap_rejected_after_truncation(cut: i64) {
    use ottla_storage::cleaner::{CleanError, CleanRun, OffsetMapOptions, Unlimited};
    let (fixture, mut log, mut model) = filled(4);
    let now = fixture.now();
    let range =
        log.cleanable_range(None, log.log_end(), &fixture.compaction, now.wall).expect("range");
    let plan = log.clean_plan(&range, &fixture.compaction).expect("plan");
    let memory = OffsetMapOptions { bytes: 1 << 12, seeds: [1, 2] };
    let mut run = CleanRun::start(plan, memory, now.wall, &mut Unlimited).expect("start");
    let group = run.next_group(&mut Unlimited).expect("clean").expect("a group");
    let end = log.truncate_to(Offset(cut), now).expect("truncate");
    model.truncate(end.0);
    assert!(matches!(log.swap_in(group, now), Err(CleanError::Changed)));
    model.check(&log);
    let names = ottla_storage::fs::FileSystem::list(&fixture.sim, &Fixture::dir()).expect("list");
    assert!(names.iter().all(|entry| !entry.name.ends_with(".cleaned")), "{names:?}");
}
