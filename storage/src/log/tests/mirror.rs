//! Tests the log of a mirror topic: its offset gaps last and hide no damage, and only one side appends.

use super::producers::{append_error, from_producer, marker};
use super::*;
use crate::file_name::SEGMENT_SEALS;
use crate::fs::sim::{SimFileSystem, SimOptions};
use crate::settings::MirrorRole;

/// Offsets of single records in several segments: gaps at the start, in a row, and none at the end.
const OFFSETS: [i64; 12] = [3, 4, 8, 13, 17, 18, 19, 20, 500, 501, 502, 503];

fn settings() -> LogSettings {
    LogSettings { segment_bytes: 400, mirror: MirrorRole::Active, ..LogSettings::default() }
}

fn at(offset: i64, batch: LeaderBatch) -> LeaderBatch {
    let mut header = batch.header;
    (header.base_offset, header.leader_epoch) = (Offset(offset), LeaderEpoch(0));
    LeaderBatch { header, ..batch }
}

fn record(offset: i64) -> LeaderBatch {
    at(offset, batch(offset, &[&value(offset)]))
}

fn copy(log: &mut PartitionLog, batch: LeaderBatch) -> Result<AppendInfo, AppendError> {
    let log_end = log.log_end();
    try_append(log, batch, AppendOrigin::Mirror { log_end })
}

fn copy_all(log: &mut PartitionLog, offsets: &[i64]) {
    for offset in offsets {
        assert_eq!(copy(log, record(*offset)).unwrap().first_offset, Offset(*offset));
    }
}

fn cut_over(log: &mut PartitionLog, is_failover: bool) {
    let mirror = MirrorRole::Ended { at: log.log_end(), is_failover };
    log.update_settings(LogSettings { mirror, ..settings() });
}

/// The offsets in the files from `from` on, each of which must have its own record.
fn stored(log: &PartitionLog, from: i64) -> Vec<i64> {
    log.clear_tail_cache();
    let records = read_all(log, from);
    assert!(records.iter().all(|(offset, found)| *found == value(*offset)), "{records:?}");
    records.into_iter().map(|(offset, _)| offset).collect()
}

fn disk(seed: u64) -> SimFileSystem {
    let disk = SimFileSystem::new(seed, SimOptions::default());
    disk.create_dir_all(Path::new(DIR)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk.sync_dir(Path::new("/data")).unwrap();
    disk
}

/// Opens the log after a crash. Returns `None` if the power fails again.
fn recover(disk: &SimFileSystem, recovery_point: Offset) -> Option<PartitionLog> {
    let context = OpenContext {
        recovery_point,
        unsynced_damage: UnsyncedDamage::Truncate,
        ..OpenContext::new(now(1_000), LogResources::new(64, 1 << 20))
    };
    Some(PartitionLog::open(Arc::new(disk.clone()), DIR.into(), settings(), &context).ok()?.0)
}

#[test]
fn gaps_are_read_from_any_offset_after_a_restart_and_a_cutover() {
    let mut fixture = Fixture::new(settings());
    let mut log = fixture.create();
    copy_all(&mut log, &OFFSETS);
    assert!(log.segment_count() > 2);
    log.close_clean(now(0)).unwrap();
    drop(log);
    fixture.settings.mirror = MirrorRole::Ended { at: Offset(504), is_failover: false };
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let (log, report) = fixture.open(&OpenContext { shutdown, ..fixture.context() });
        assert_eq!((report.damage, report.torn, log.gap_limit()), (None, None, Offset(500)));
        for from in (0..23).chain(498..504) {
            assert_eq!(stored(&log, from), OFFSETS[OFFSETS.partition_point(|at| *at < from)..]);
        }
    }
}

/// Copies, truncates, and copies again as a follower. `durable` is the end of what must last.
fn copy_and_truncate(disk: &SimFileSystem, durable: &mut Offset) -> Option<()> {
    let mut log = recover(disk, Offset::ZERO)?;
    for offsets in OFFSETS.chunks(3) {
        offsets.iter().try_for_each(|offset| copy(&mut log, record(*offset)).map(drop)).ok()?;
        log.flush_now().ok()?;
        *durable = log.log_end();
    }
    *durable = Offset(5);
    assert_eq!(log.truncate_to(Offset(5), now(0)).ok()?, Offset(5));
    let (batches, mut next) = (OFFSETS.map(record), 2);
    while next < batches.len() {
        next += log.append_checked(&batches[next..], now(0)).ok()?;
    }
    log.flush_now().ok()?;
    *durable = log.log_end();
    Some(())
}

#[test]
fn a_power_loss_at_any_call_leaves_an_intact_prefix() {
    for call in 0..5_000 {
        let (disk, mut durable) = (disk(call), Offset::ZERO);
        disk.power_off_at(disk.calls() + call);
        let is_done = copy_and_truncate(&disk, &mut durable).is_some();
        disk.crash();
        let mut log = recover(&disk, Offset::ZERO).unwrap();
        assert_eq!(log.health(), &LogHealth::Healthy, "call {call}");
        assert!(log.log_end() >= durable, "call {call}: {} of {durable}", log.log_end());
        let kept = stored(&log, 0).len();
        copy_all(&mut log, &OFFSETS[kept..]);
        assert_eq!(stored(&log, 0), OFFSETS, "call {call}");
        if is_done {
            return;
        }
    }
    panic!("the copy never ends");
}

#[test]
fn the_gap_limit_is_rebuilt_after_damage_to_the_seals() {
    let (intact, seals) = (disk(1), Fixture::path(SEGMENT_SEALS));
    let mut log = recover(&intact, Offset::ZERO).unwrap();
    copy_all(&mut log, &OFFSETS);
    log.flush_now().unwrap();
    drop(log);
    // The file's header, its first record, a later one, or all of it.
    for byte in [Some(0), Some(30), Some(200), None] {
        let has_started = |call| {
            let disk = intact.fork(call);
            match byte {
                Some(byte) => disk.flip_bit(&seals, 8 * byte).unwrap(),
                None => {
                    disk.remove_file(&seals).and_then(|()| disk.sync_dir(Path::new(DIR))).unwrap()
                }
            }
            disk.power_off_at(disk.calls() + call);
            let has_started = recover(&disk, Offset(504)).is_some();
            disk.crash();
            let log = recover(&disk, Offset(504)).unwrap();
            assert_eq!(log.health(), &LogHealth::Healthy, "byte {byte:?}, call {call}");
            assert!((500..=504).contains(&log.gap_limit().get()), "byte {byte:?}, call {call}");
            assert_eq!(stored(&log, 0), OFFSETS);
            has_started
        };
        assert!((0..1_000).any(has_started));
    }
}

/// Damages the batch at `offset` in a log of one segment.
fn set_base_offset(fixture: &Fixture, offset: i64, base: i64) {
    let name = SegmentFileName::live(Offset::ZERO, FileKind::Log).text();
    let mut bytes = lookups::contents_of(fixture, &name);
    let position = OFFSETS.binary_search(&offset).unwrap() * record(0).header.size();
    bytes[position..position + 8].copy_from_slice(&base.to_be_bytes());
    lookups::write(fixture, &name, &bytes);
}

fn one_segment() -> Fixture {
    Fixture::new(LogSettings { segment_bytes: 1 << 20, ..settings() })
}

/// What happens between the two sides of a gap.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    None,
    Restart,
    Truncation,
}

#[test]
fn a_damaged_base_offset_is_found_on_both_sides_of_the_gap_limit() {
    for interruption in [Interruption::None, Interruption::Restart, Interruption::Truncation] {
        for (offset, shift) in OFFSETS.into_iter().flat_map(|at| [(at, -1), (at, 1), (at, 64)]) {
            let fixture = one_segment();
            let mut log = fixture.create();
            copy_all(&mut log, &OFFSETS[..8]);
            match interruption {
                Interruption::None => {}
                Interruption::Restart => {
                    log.close_clean(now(0)).unwrap();
                    log = fixture.open_clean();
                }
                Interruption::Truncation => {
                    copy_all(&mut log, &[21]);
                    log.truncate_to(Offset(21), now(0)).unwrap();
                }
            }
            copy_all(&mut log, &OFFSETS[8..]);
            assert_eq!(log.first_damage(Offset::ZERO).unwrap(), None);
            set_base_offset(&fixture, offset, offset + shift);
            let found = log.first_damage(Offset::ZERO).unwrap();
            let is_found = found.is_some_and(|from| from <= Offset(offset));
            assert!(is_found, "{interruption:?}: {offset} moved by {shift}, found {found:?}");
        }
    }
}

#[test]
fn a_batch_that_moved_into_a_gap_is_found_although_the_index_is_rebuilt() {
    // Crashes with these recovery points, and a truncation.
    for recovery_point in [Some(0), Some(504), None] {
        for (offset, base) in
            [(3, 2), (3, 0), (4, 5), (8, 5), (8, 12), (17, 16), (20, 84), (500, 244)]
        {
            let fixture =
                Fixture::new(LogSettings { index_interval_bytes: 0, ..one_segment().settings });
            let mut log = fixture.create();
            copy_all(&mut log, &OFFSETS);
            log.close_clean(now(0)).unwrap();
            set_base_offset(&fixture, offset, base);
            let open = || match recovery_point.map(Offset) {
                Some(recovery_point) => {
                    let unsynced_damage = UnsyncedDamage::Report;
                    fixture
                        .open(&OpenContext { recovery_point, unsynced_damage, ..fixture.context() })
                        .0
                }
                None => {
                    let mut log = fixture.open_clean();
                    let _may_find_the_damage = log.truncate_to(Offset(503), now(0));
                    log
                }
            };
            let log = open();
            let known = log.known_damage().first().map(|damage| damage.from);
            let found = known.or_else(|| log.first_damage(Offset::ZERO).unwrap());
            let case = format!("{offset} at {base}, recovery point {recovery_point:?}");
            assert!(found.is_some_and(|from| from <= Offset(offset)), "{case}: {found:?}");
            drop(log);
            set_base_offset(&fixture, offset, offset);
            assert_eq!(
                stored(&fixture.open(&fixture.context()).0, 0)[..11],
                OFFSETS[..11],
                "{case}"
            );
        }
    }
}

#[test]
fn damage_to_the_gap_offsets_does_no_harm() {
    let intact = disk(1);
    let mut log = recover(&intact, Offset::ZERO).unwrap();
    copy_all(&mut log, &OFFSETS[..3]);
    log.flush_now().unwrap();
    for bit in 0..3 * 16 * 8 {
        let disk = intact.fork(bit);
        disk.crash();
        disk.flip_bit(&Fixture::path(crate::file_name::GAP_OFFSETS), bit).unwrap();
        assert_eq!(stored(&recover(&disk, Offset(9)).unwrap(), 0), OFFSETS[..3], "bit {bit}");
    }
}

/// Neither the index nor a next batch contradicts it.
#[test]
fn recovery_finds_a_last_batch_that_moved_above_the_gap_limit() {
    for count in [9, 12] {
        let (fixture, last) = (one_segment(), OFFSETS[count - 1]);
        copy_all(&mut fixture.create(), &OFFSETS[..count]);
        set_base_offset(&fixture, last, last + 1);
        let context = OpenContext { unsynced_damage: UnsyncedDamage::Report, ..fixture.context() };
        let (_, report) = fixture.open(&context);
        assert_eq!(report.damage.map(|damage| damage.from), Some(Offset(OFFSETS[count - 2] + 1)));
    }
}

#[test]
fn only_the_mirror_appends_before_the_cutover_and_only_others_after_it() {
    let mut log = Fixture::new(settings()).create();
    copy_all(&mut log, &[3]);
    let abort = marker(1, 0, ControlType::Abort, 0);
    for (batch, origin) in [(record(4), AppendOrigin::Client), (abort, AppendOrigin::Coordinator)] {
        assert!(matches!(try_append(&mut log, batch, origin), Err(AppendError::ReadOnly)));
    }
    cut_over(&mut log, false);
    assert!(matches!(copy(&mut log, record(4)), Err(AppendError::OffsetMismatch { .. })));
    append(&mut log, record(4));
    assert_eq!(stored(&log, 0), [3, 4]);
    let ordinary = copy(&mut Fixture::small_segments().create(), record(0));
    assert!(matches!(ordinary, Err(AppendError::OffsetMismatch { .. })));
}

#[test]
fn a_loss_aborts_open_transactions_only_after_the_cutover() {
    let mut log = Fixture::new(settings()).create();
    copy(&mut log, at(3, from_producer(1, 0, 0, true))).unwrap();
    log.abort_open_transactions(LeaderEpoch(1), now(3_000)).unwrap();
    assert_eq!(log.log_end(), Offset(5), "the next offset is the source's");
    cut_over(&mut log, false);
    log.abort_open_transactions(LeaderEpoch(1), now(3_000)).unwrap();
    assert_eq!((log.log_end(), log.last_stable(Offset(6))), (Offset(6), Offset(6)));
}

#[test]
fn a_mirrored_batch_must_continue_the_log_that_it_was_fetched_for() {
    let mut log = Fixture::new(settings()).create();
    copy_all(&mut log, &[3]);
    // After a lost batch, for an older log end, overlapping, and too far for a segment.
    for (offset, log_end) in [(9, 6), (9, 0), (3, 4), (1 << 32, 4)] {
        let origin = AppendOrigin::Mirror { log_end: Offset(log_end) };
        let refused = try_append(&mut log, record(offset), origin);
        assert!(matches!(refused, Err(AppendError::OffsetMismatch { .. })), "{offset} {log_end}");
    }
    assert_eq!((log.log_end(), log.gap_limit()), (Offset(4), Offset(3)));
}

/// A log with sequences 0 to 15 of producer 1.
fn with_producer(is_failover: bool) -> PartitionLog {
    let mut log = Fixture::new(settings()).create();
    for index in 0..8 {
        copy(&mut log, at((3 * index).into(), from_producer(1, 0, 2 * index, false))).unwrap();
    }
    cut_over(&mut log, is_failover);
    let retry = append(&mut log, from_producer(1, 0, 14, false));
    assert_eq!((retry.duplicate, retry.first_offset), (true, Offset(21)));
    log
}

fn assert_out_of_order(log: &mut PartitionLog, sequence: i32) {
    let error = append_error(log, from_producer(1, 0, sequence, false), AppendOrigin::Client);
    assert!(matches!(error, ProducerError::OutOfOrderSequence { .. }), "{sequence}: {error}");
}

#[test]
fn after_a_promotion_a_producer_continues_its_sequence() {
    let mut log = with_producer(false);
    assert_out_of_order(&mut log, 30);
    assert_eq!(append(&mut log, from_producer(1, 0, 16, false)).first_offset, Offset(23));
}

#[test]
fn after_a_failover_a_producer_may_skip_sequences_once() {
    let mut log = with_producer(true);
    // The copy has this batch, but no longer remembers it as a duplicate.
    assert_out_of_order(&mut log, 0);
    assert_eq!(append(&mut log, from_producer(1, 0, 30, false)).first_offset, Offset(23));
    assert!(append(&mut log, from_producer(1, 0, 30, false)).duplicate);
    assert_out_of_order(&mut log, 40);
    assert_eq!(append(&mut log, from_producer(1, 0, 32, false)).first_offset, Offset(25));
}
