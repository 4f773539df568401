//! Tests that damage never reaches a reader, that another log repairs it, and that a loss can be accepted.

use std::io::IoSlice;

use super::compaction_gaps::{clean, compacted};
use super::producers::{append_error, end, from_producer};
use super::*;
use crate::fs::OpenMode;

fn path(base: Offset, kind: FileKind) -> PathBuf {
    Fixture::path(&SegmentFileName::live(base, kind).text())
}

impl Fixture {
    fn bytes(&self, path: &Path) -> Vec<u8> {
        self.fs.open(path, OpenMode::Read).unwrap().read_bytes_at(0, usize::MAX).unwrap().to_vec()
    }

    fn change(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let (file, mut bytes) =
            (self.fs.open(path, OpenMode::ReadWrite).unwrap(), self.bytes(path));
        change(&mut bytes);
        file.set_len(0).unwrap();
        file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
    }
}

/// Every third record has a key of its own, so compaction leaves gaps on both sides of it.
fn filled(fixture: &Fixture, count: i64) -> PartitionLog {
    let mut log = fixture.create();
    for index in 0..count {
        log.assign_epoch(LeaderEpoch(1 + index as i32 / 7), log.log_end());
        let key = if index % 3 == 1 { value(index) } else { b"k".to_vec() };
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder
            .push(NewRecord {
                key: Some(&key),
                value: Some(&value(index)),
                ..NewRecord::at(Timestamp(index))
            })
            .unwrap();
        append(&mut log, leader_batch(builder.build().unwrap()));
    }
    log.flush_now().unwrap();
    if fixture.settings.cleanup.compacts() {
        clean(&mut log);
    }
    log.clear_tail_cache();
    log
}

fn read(log: &PartitionLog, from: Offset, to: Offset, bytes: u32) -> Result<Bytes, ReadError> {
    Ok(log.read(from, bytes, to, MinOneBatch::Yes)?.to_bytes().unwrap())
}

fn inspect(log: &mut PartitionLog, offset: Offset) -> Vec<DamagedRange> {
    let mut inspection = log.inspect(offset).unwrap();
    inspection.advance(u64::MAX).unwrap();
    log.finish_inspection(inspection).unwrap()
}

fn damaged_ranges(log: &mut PartitionLog) -> Vec<DamagedRange> {
    log.offsets_to_inspect().into_iter().flat_map(|offset| inspect(log, offset)).collect()
}

fn repair(log: &mut PartitionLog, source: &PartitionLog) {
    for mut range in damaged_ranges(log) {
        let copy = read(source, range.offsets().start, range.offsets().end, u32::MAX).unwrap();
        let CopyCheck::Matches(replacement) = range.check_copy(copy, range.offsets().end) else {
            panic!("{range:?}")
        };
        assert!(log.repair(&mut range, &replacement).unwrap() && range.is_repaired());
    }
    if let Some(reopened) = log.reopen_repaired(now(3_000)).unwrap() {
        *log = reopened;
    }
    assert!(damaged_ranges(log).is_empty() && log.known_damage().is_empty());
}

#[test]
fn no_flipped_bit_is_read_and_each_is_repaired() {
    for new in [Fixture::small_segments, compacted] {
        let (fixture, source) = (new(), filled(&new(), 30));
        let (mut log, file) = (filled(&fixture, 30), path(Offset::ZERO, FileKind::Log));
        let intact = fixture.bytes(&file);
        for (at, mask) in (0..intact.len()).flat_map(|at| [(at, 1), (at, 2 << (at % 7))]) {
            fixture.change(&file, |bytes| bytes[at] ^= mask);
            for (from, bytes) in (0..14).map(Offset).flat_map(|from| [(from, 1), (from, 500)]) {
                match read(&log, from, Offset(30), bytes) {
                    Ok(got) => {
                        let wanted = read(&source, from, Offset(30), 5_000).unwrap();
                        assert!(
                            !got.is_empty() && wanted.starts_with(&got),
                            "byte {at} ^ {mask} from {from}"
                        );
                    }
                    Err(error) => {
                        assert!(matches!(error, ReadError::Log(LogError::Damaged(_))), "{error}")
                    }
                }
            }
            let ranges = damaged_ranges(&mut log);
            assert_eq!(ranges.len(), 1, "byte {at} ^ {mask}");
            assert!(
                read(&log, ranges[0].offsets().end, Offset(30), 1).is_ok(),
                "after byte {at} ^ {mask}"
            );
            repair(&mut log, &source);
            assert!(fixture.bytes(&file) == intact, "byte {at} ^ {mask}");
        }
    }
}

#[test]
fn shortened_and_missing_files_are_repaired_with_or_without_a_restart() {
    for new in [Fixture::small_segments, compacted] {
        for case in 0..8 {
            let (index, deletes, restarts) = (case & 1, case & 2 > 0, case & 4 > 0);
            let (fixture, source) = (new(), filled(&new(), 50));
            let mut log = filled(&fixture, 50);
            log.close_clean(now(3_000)).unwrap();
            let (base, _) = log.segments().nth(index).unwrap();
            match deletes {
                true => fixture.fs.remove_file(&path(base, FileKind::Log)).unwrap(),
                false => fixture.change(&path(base, FileKind::Log), |bytes| bytes.truncate(130)),
            }
            if restarts {
                (log, _) =
                    fixture.open(&OpenContext { shutdown: Shutdown::Clean, ..fixture.context() });
            } else {
                inspect(&mut log, base);
            }
            assert!(!log.known_damage().is_empty(), "case {case}");
            repair(&mut log, &source);
            assert_eq!(
                read(&log, Offset::ZERO, Offset(50), 9_000).unwrap(),
                read(&source, Offset::ZERO, Offset(50), 9_000).unwrap()
            );
        }
    }
}

#[test]
fn a_copy_that_was_compacted_differently_is_refused_and_a_restart_remembers_the_damage() {
    let (fixture, uncompacted) = (compacted(), filled(&Fixture::small_segments(), 30));
    let mut log = filled(&fixture, 30);
    fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes[150] ^= 1);
    let range = inspect(&mut log, Offset::ZERO).remove(0);
    let copy = read(&uncompacted, range.offsets().start, range.offsets().end, u32::MAX).unwrap();
    assert!(matches!(range.check_copy(copy, range.offsets().end), CopyCheck::Differs));
    log.close_clean(now(3_000)).unwrap();
    assert_eq!(damaged_ranges(&mut fixture.open_clean())[0].offsets(), range.offsets());
}

#[test]
fn the_start_of_a_less_compacted_copy_is_no_match_although_it_has_the_same_size() {
    let fixture = compacted();
    let mut log = filled(&fixture, 30);
    let file = fixture.bytes(&path(Offset::ZERO, FileKind::Log));
    fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes[150] ^= 1);
    let range = inspect(&mut log, Offset::ZERO).remove(0);
    let (from, to) = (range.offsets().start, range.offsets().start.next());
    // A batch like the damaged one, at an offset that compaction has removed here.
    let batch = &file[range.from.position as usize..range.expected.end.position as usize];
    let copy = [&from.get().to_be_bytes(), &batch[8..]].concat().into();
    assert!(matches!(range.check_copy(copy, to), CopyCheck::NeedsMore), "{range:?}");
}

/// Transactions of one batch with two records. Every second one is aborted.
fn with_transactions(fixture: &Fixture) -> PartitionLog {
    let mut log = fixture.create();
    for index in 0..12 {
        try_append(&mut log, from_producer(1, 0, 2 * index, true), AppendOrigin::Replication)
            .unwrap();
        end(&mut log, 1, if index % 2 == 0 { ControlType::Abort } else { ControlType::Commit });
    }
    log.flush_now().unwrap();
    log.clear_tail_cache();
    log
}

#[test]
fn an_index_that_is_damaged_after_its_first_use_changes_no_result() {
    let fixture = Fixture::small_segments();
    let (log, file) = (with_transactions(&fixture), path(Offset::ZERO, FileKind::TransactionIndex));
    let aborted = log.aborted_transactions(Offset::ZERO, log.log_end()).unwrap();
    for at in 0..fixture.bytes(&file).len() {
        fixture.change(&file, |bytes| bytes[at] ^= 1);
        assert_eq!(
            log.aborted_transactions(Offset::ZERO, log.log_end()).unwrap(),
            aborted,
            "byte {at}"
        );
    }
}

#[test]
fn a_transaction_keeps_its_outcome_when_its_marker_is_given_up() {
    for marker in [2, 5, 8, 35].map(Offset) {
        let fixture = Fixture::small_segments();
        let mut log = with_transactions(&fixture);
        let aborted = log.aborted_transactions(Offset::ZERO, Offset(36)).unwrap();
        let segment = &log.segments[log.segment_index(marker)];
        let last = segment.locate(&log.dir, marker).unwrap().unwrap().end() as usize - 1;
        fixture.change(&path(segment.base(), FileKind::Log), |bytes| bytes[last] ^= 1);
        let range = inspect(&mut log, marker).remove(0);
        assert_eq!(range.offsets(), marker..marker.next());
        let batches = log.batches_for_loss(&range, now(3_000)).unwrap();
        let mut log = log.replace_range(&range, &batches, now(3_000)).unwrap();
        assert!(damaged_ranges(&mut log).is_empty());
        assert_eq!(
            log.aborted_transactions(Offset::ZERO, Offset(36)).unwrap(),
            aborted,
            "at {marker}"
        );
        assert_eq!(
            (log.last_stable(Offset(36)), log.first_damage(Offset::ZERO).unwrap()),
            (Offset(36), None)
        );
    }
}

/// Nothing else tells the producer that its transaction lacks records.
#[test]
fn a_producer_cannot_continue_after_its_latest_batch_was_given_up() {
    let fixture = Fixture::new(LogSettings::default());
    let mut log = fixture.create();
    for sequence in [0, 2] {
        append(&mut log, from_producer(1, 0, sequence, true));
    }
    append(&mut log, batch(0, &[b"later"]));
    log.flush_now().unwrap();
    log.clear_tail_cache();
    let last = log.segments[0].locate(&log.dir, Offset(2)).unwrap().unwrap().end() as usize - 1;
    fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes[last] ^= 1);
    let range = inspect(&mut log, Offset(2)).remove(0);
    let batches = log.batches_for_loss(&range, now(3_000)).unwrap();
    let mut log = log.replace_range(&range, &batches, now(3_000)).unwrap();
    let error = append_error(&mut log, from_producer(1, 0, 4, true), AppendOrigin::Client);
    assert!(
        matches!(error, ProducerError::OutOfOrderSequence { expected_after: 1, .. }),
        "{error}"
    );
    append(&mut log, from_producer(1, 1, 0, true));
}

#[test]
fn a_second_range_in_a_segment_keeps_the_outcomes_too() {
    let fixture = Fixture::small_segments();
    let mut log = with_transactions(&fixture);
    let aborted = log.aborted_transactions(Offset(3), Offset(36)).unwrap();
    for offset in [0, 5].map(Offset) {
        let last = log.segments[0].locate(&log.dir, offset).unwrap().unwrap().end() as usize - 1;
        fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes[last] ^= 1);
    }
    while let Some(range) = inspect(&mut log, Offset::ZERO).first() {
        let batches = log.batches_for_loss(range, now(3_000)).unwrap();
        log = log.replace_range(range, &batches, now(3_000)).unwrap();
    }
    assert_eq!(log.aborted_transactions(Offset(3), Offset(36)).unwrap(), aborted);
}

#[test]
fn bytes_after_a_closed_segment_are_removed_and_a_compacted_log_can_stop_at_a_missing_one() {
    let fixture = compacted();
    let mut log = filled(&fixture, 50);
    log.close_clean(now(3_000)).unwrap();
    let (second, _) = log.segments().nth(1).unwrap();
    fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes.extend([0; 400]));
    assert_eq!(fixture.open_clean().first_damage(Offset::ZERO).unwrap(), None);
    fixture.fs.remove_file(&path(second, FileKind::Log)).unwrap();
    let mut log = fixture.open_clean();
    log.stop_at_missing_segments().unwrap();
    assert_eq!((log.log_end(), log.is_writable()), (second, false));
}

#[test]
fn a_log_that_opens_with_short_and_missing_segments_serves_the_others() {
    let fixture = Fixture::small_segments();
    let mut log = filled(&fixture, 90);
    log.close_clean(now(3_000)).unwrap();
    let bases: Vec<_> = log.segments().map(|(base, _)| base).collect();
    fixture.change(&path(bases[1], FileKind::Log), Vec::clear);
    for base in &bases[3..5] {
        fixture.fs.remove_file(&path(*base, FileKind::Log)).unwrap();
    }
    let mut log = fixture.open_clean();
    append(&mut log, batch(0, &[b"later"]));
    let readable = |log: &PartitionLog| {
        [0, 1, 2, 3, 4, 5].map(|index| read(log, bases[index], Offset(91), 1).is_ok())
    };
    assert_eq!(readable(&log), [true, false, true, false, false, true]);
    for index in [1, 3, 4] {
        let range = damaged_ranges(&mut log).remove(0);
        assert_eq!(range.offsets(), bases[index]..bases[index + 1]);
        let batches = log.batches_for_loss(&range, now(3_000)).unwrap();
        log = log.replace_range(&range, &batches, now(3_000)).unwrap();
    }
    assert!(damaged_ranges(&mut log).is_empty());
    assert_eq!((readable(&log), log.log_end()), ([true; 6], Offset(91)));
}

#[test]
fn a_damaged_topic_id_is_rewritten() {
    let (fixture, file) = (Fixture::small_segments(), Fixture::path("partition.metadata"));
    let topic_id = Uuid::from_u128(0x3f9a_71c4_e25b_4d08_96b7_5ac3_10ef_d842);
    let context = OpenContext { topic_id, ..fixture.context() };
    drop(filled(&fixture, 3));
    drop(fixture.open(&context));
    for bit in 0..8 * fixture.bytes(&file).len() {
        fixture.change(&file, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        assert_eq!(fixture.open(&context).0.log_end(), Offset(3));
        assert_eq!(crate::partition_metadata::read(&*fixture.fs, Path::new(DIR)), Some(topic_id));
    }
}

/// The cleaner has removed an aborted batch, which an older copy still has.
#[test]
fn a_salvaged_batch_is_given_up_unless_its_transaction_ends_in_the_range() {
    let fill = |fixture: &Fixture| {
        let mut log = fixture.create();
        append(&mut log, batch(0, &[b"first"]));
        append(&mut log, from_producer(1, 0, 0, true));
        end(&mut log, 1, ControlType::Commit);
        append(&mut log, from_producer(1, 0, 2, true));
        log.roll(now(3_000)).unwrap();
        end(&mut log, 1, ControlType::Abort);
        log.roll(now(3_000)).unwrap();
        log.flush_now().unwrap();
        log
    };
    let settings = LogSettings { cleanup: CleanupPolicy::Compact, ..LogSettings::default() };
    let older = fill(&Fixture::new(settings.clone()));
    let fixture = Fixture::new(settings);
    let mut log = fill(&fixture);
    clean(&mut log);
    log.clear_tail_cache();
    fixture.change(&path(Offset::ZERO, FileKind::Log), |bytes| bytes.fill(0));
    let mut range = inspect(&mut log, Offset::ZERO).remove(0);
    assert!(range.salvage(&read(&older, Offset::ZERO, Offset(6), u32::MAX).unwrap()));
    assert_eq!(range.lost_offsets().start, Offset(6));
    range.drop_unended_transactions();
    assert_eq!(range.lost_offsets().start, Offset(4));
    assert_eq!(range.salvaged(), read(&older, Offset::ZERO, Offset(4), u32::MAX).unwrap());
}
