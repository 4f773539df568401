//! Tests a log whose older records are in tiered storage.

use super::producers::{abort_one, end, from_producer};
use super::*;
use crate::producer_state::snapshot::{self, Expiry};
use crate::settings::Retention;

const KEEP_NOTHING: Retention = Retention { age: None, bytes: Some(0) };
const END: Offset = Offset(60);

/// A log of 60 records, about ten per segment, with a local retention of zero.
fn tiered() -> (Fixture, PartitionLog) {
    let mut fixture = Fixture::small_segments();
    fixture.settings.retention_age = None;
    fixture.settings.local_retention = Some(KEEP_NOTHING);
    let mut log = fixture.create();
    log.assign_epoch(LeaderEpoch(0), Offset(0));
    fill(&mut log, 10);
    log.assign_epoch(LeaderEpoch(1), Offset(10));
    fill(&mut log, 50);
    assert!(log.segment_count() > 4);
    (fixture, log)
}

fn tier(start: i64, uploaded: i64) -> Option<TieredRange> {
    Some(TieredRange { start: Offset(start), uploaded: Offset(uploaded) })
}

/// A log whose first half is uploaded and deleted locally.
fn half_uploaded() -> (Fixture, PartitionLog) {
    let (fixture, mut log) = tiered();
    log.set_tiered_range(tier(0, 30));
    log.delete_old_segments(now(600), END).unwrap();
    (fixture, log)
}

fn first_epoch(log: &PartitionLog) -> (i32, i64) {
    let first = log.epochs().entries()[0];
    (first.epoch.get(), first.start.get())
}

#[test]
fn local_retention_deletes_only_uploaded_segments() {
    let (_, mut log) = tiered();
    assert!(log.delete_old_segments(now(600), END).unwrap().is_empty(), "nothing is copied");
    assert_eq!(log.retention_end(now(600), END).unwrap(), Offset(0));
    log.set_tiered_range(tier(0, 30));
    let end = log.retention_end(now(600), END).unwrap();
    assert!(!log.delete_old_segments(now(600), END).unwrap().is_empty());
    let start = log.log_start();
    assert!(start == end && (Offset(15)..=Offset(30)).contains(&start), "{start}, {end}");
    assert_eq!(log.tiered_start(), Offset(0));
    let read = |from| log.read(Offset(from), 1000, END, MinOneBatch::Yes);
    let elsewhere = read(5);
    let is_told = matches!(&elsewhere, Err(ReadError::Remote { from: Offset(5), local_start })
        if *local_start == start);
    assert!(is_told, "{elsewhere:?}");
    assert!(matches!(read(61), Err(ReadError::OutOfRange { start: Offset(0), .. })));
    assert_eq!(read_all(&log, start.get()), expected(start.get(), 60));
}

#[test]
fn local_retention_keeps_an_aborted_transaction_until_its_marker_is_uploaded() {
    for outcome in [ControlType::Abort, ControlType::Commit] {
        let (_, mut log) = tiered();
        append(&mut log, from_producer(1, 0, 0, true));
        fill(&mut log, 30);
        log.roll(now(600)).unwrap();
        let uploaded = log.log_end();
        end(&mut log, 1, outcome);
        log.set_tiered_range(tier(0, uploaded.get()));
        let end = log.log_end();
        log.delete_old_segments(now(600), end).unwrap();
        let start = log.log_start();
        match outcome {
            ControlType::Abort => assert!((Offset(45)..=END).contains(&start), "{start}"),
            _ => assert_eq!(start, uploaded),
        }
        assert_eq!(log.active_base(), end, "the marker's segment can be uploaded");
        log.set_tiered_range(tier(0, end.get()));
        log.delete_old_segments(now(600), end).unwrap();
        assert_eq!(log.log_start(), end);
    }
}

#[test]
fn a_new_replica_gets_the_batches_that_a_local_marker_aborts() {
    for outcome in [ControlType::Abort, ControlType::Commit] {
        let (_, mut log) = tiered();
        log.update_settings(LogSettings { replicas_skip_uploaded: true, ..log.settings().clone() });
        append(&mut log, from_producer(1, 0, 0, true));
        fill(&mut log, 30);
        log.roll(now(600)).unwrap();
        let uploaded = log.log_end();
        end(&mut log, 1, outcome);
        log.set_tiered_range(tier(0, uploaded.get()));
        let start = if outcome == ControlType::Abort { END } else { uploaded };
        assert_eq!(log.new_replica_start().unwrap(), start);
    }
}

#[test]
fn a_marker_that_aborts_only_remote_records_is_uploaded_at_once() {
    for outcome in [ControlType::Abort, ControlType::Commit] {
        let (_, mut log) = tiered();
        append(&mut log, from_producer(1, 0, 0, true));
        let uploaded = log.log_end();
        log.set_tiered_range(tier(0, uploaded.get()));
        log.delete_old_segments(now(600), uploaded).unwrap();
        assert_eq!(log.log_start(), uploaded);
        end(&mut log, 1, outcome);
        let has_rolled = log.roll_for_upload(uploaded, None, now(600)).unwrap();
        assert_eq!(has_rolled, outcome == ControlType::Abort);
    }
}

#[test]
fn an_open_transaction_holds_the_last_stable_offset_in_tiered_storage_too() {
    let (_, mut log) = tiered();
    append(&mut log, from_producer(1, 0, 0, true));
    fill(&mut log, 30);
    let end = log.log_end();
    // The leader has uploaded beyond what this replica knows to be stable.
    log.set_tiered_range(tier(0, end.get()));
    log.advance_log_start(end).unwrap();
    assert_eq!(log.last_stable(end), END);
    log.set_tiered_range(tier(70, end.get()));
    assert_eq!(log.last_stable(end), Offset(70));
}

#[test]
fn epochs_are_kept_from_the_remote_start_offset() {
    let (fixture, mut log) = half_uploaded();
    assert_eq!(first_epoch(&log), (0, 0));
    assert_eq!(log.epoch_end_offset(LeaderEpoch(0)), (LeaderEpoch(0), Offset(10)));
    log.close_clean(now(1_000)).unwrap();
    let start = log.log_start();
    drop(log);
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let recovery_point = END;
        let ctx = OpenContext {
            tiered_range: tier(0, 30),
            shutdown,
            recovery_point,
            ..fixture.context()
        };
        let (log, _) = fixture.open(&ctx);
        assert_eq!((first_epoch(&log), log.log_start()), ((0, 0), start), "{shutdown:?}");
    }
    let ctx = OpenContext { tiered_range: tier(0, 30), ..fixture.context() };
    let (mut log, _) = fixture.open(&ctx);
    log.set_tiered_range(tier(12, 30));
    assert_eq!((first_epoch(&log), log.tiered_start()), ((1, 12), Offset(12)));
    // Delete records past the uploaded offset.
    log.set_tiered_range(tier(45, 30));
    log.advance_log_start(Offset(45)).unwrap();
    assert_eq!((first_epoch(&log), log.tiered_start()), ((1, 45), Offset(45)));
}

#[test]
fn remote_records_before_a_gap_are_out_of_range() {
    let (_, mut log) = tiered();
    log.advance_log_start(Offset(20)).unwrap();
    log.set_tiered_range(tier(0, 10));
    assert_eq!((log.tiered_start(), first_epoch(&log)), (Offset(20), (1, 20)));
    let gone = log.read(Offset(5), 1000, END, MinOneBatch::Yes);
    assert!(matches!(gone, Err(ReadError::OutOfRange { start: Offset(20), .. })), "{gone:?}");
}

#[test]
fn records_that_were_never_uploaded_still_expire() {
    let (_, mut log) = tiered();
    let expired = |log: &PartitionLog| log.expired_end(now(600), END).unwrap().get();
    assert_eq!(expired(&log), 0, "retention is unlimited");
    log.update_settings(LogSettings { retention_bytes: Some(2_000), ..log.settings().clone() });
    let end = expired(&log);
    assert!((20..50).contains(&end), "{end}");
    log.set_tiered_range(tier(0, 10));
    assert_eq!(expired(&log), 0, "older remote records expire first");
    log.set_tiered_range(tier(10, 10));
    assert_eq!(expired(&log), end);
    // The segments are deleted once the replicas agree on the new start offset.
    log.set_tiered_range(tier(end, 10));
    log.advance_log_start(Offset(end)).unwrap();
    log.delete_old_segments(now(600), END).unwrap();
    assert_eq!(log.segments().next().map(|(base, _)| base), Some(Offset(end)));
    let plain = LogSettings { local_retention: None, ..log.settings().clone() };
    log.update_settings(plain);
    assert_eq!(expired(&log), end, "without tiered storage retention does it by itself");
}

#[test]
fn an_upload_consists_of_whole_batches_of_closed_segments() {
    let (_, mut log) = tiered();
    for from in [0, 3] {
        let ranges = log.closed_ranges(Offset(from), END).unwrap();
        assert!(ranges.len() > 3);
        let mut next = Offset(from);
        for range in &ranges {
            assert_eq!(range.from, next);
            assert_eq!(range.max_timestamp, Timestamp((range.to.get() - 1) * 10));
            let files = log
                .file_ranges(range.from, range.to)
                .unwrap()
                .verify_all(crate::Verification::Check)
                .unwrap()
                .slices;
            let bytes: Vec<u8> =
                files.iter().flat_map(|file| file.to_bytes().unwrap().to_vec()).collect();
            assert_eq!(bytes.len() as u64, range.bytes);
            let found: Vec<i64> = BatchIter::new(&bytes)
                .map(|batch| batch.unwrap().header().base_offset.get())
                .collect();
            assert_eq!(found, (range.from.get()..range.to.get()).collect::<Vec<_>>());
            next = range.to;
        }
        assert_eq!(Some(next), log.segments().last().map(|(active, _)| active));
        let all = log.closed_ranges(Offset(from), next.plus(-1)).unwrap();
        assert_eq!(all.len(), ranges.len() - 1, "the last one is not below the bound");
        let bytes = log.bytes_from(Offset(from)).unwrap();
        let active = log.segments().last().unwrap().1;
        assert_eq!(bytes, active + ranges.iter().map(|range| range.bytes).sum::<u64>());
    }
    log.roll(now(600)).unwrap();
    assert!(log.closed_ranges(END, END).unwrap().is_empty());
}

#[test]
fn records_without_timestamps_use_the_segment_creation_time() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    for _ in 0..30 {
        append(&mut log, batch(Timestamp::NONE.get(), &[b"value"]));
    }
    let ranges = log.closed_ranges(Offset(0), END).unwrap();
    assert!(ranges.len() > 1);
    // The first segment was created before the appends that created the others.
    let times: Vec<i64> = ranges.iter().map(|range| range.max_timestamp.get()).collect();
    assert!(times[1..].iter().all(|time| *time == 2_000) && times[0] >= 0, "{times:?}");
}

#[test]
fn an_upload_has_the_producers_and_aborted_transactions_of_its_range() {
    let (_, mut log) = tiered();
    abort_one(&mut log);
    let end = log.log_end();
    append(&mut log, from_producer(2, 0, 0, false));
    log.roll(now(600)).unwrap();
    let aborted = |from: Offset, to: Offset| log.aborted_within(from, to).unwrap().len();
    assert_eq!(aborted(Offset(0), end), 1);
    assert_eq!(aborted(Offset(0), end.plus(-1)), 0, "the marker is past the range");
    assert_eq!(aborted(end, log.log_end()), 0);
    let producers = |at: Offset| {
        let bytes = log.producer_snapshot(at, &mut crate::OpenSegments::default()).unwrap();
        snapshot::decode(&bytes, at, Expiry::Never).unwrap().iter().count()
    };
    assert_eq!([END, end, log.log_end()].map(producers), [0, 1, 2]);
}

#[test]
fn a_snapshot_skips_uploaded_records_only_if_configured() {
    let (_, mut log) = tiered();
    log.set_tiered_range(tier(0, 30));
    let first = |log: &PartitionLog, next| {
        let manifest = log.outgoing(Offset(next)).unwrap().manifest();
        (manifest.first.get(), manifest.log_start.get())
    };
    assert_eq!(first(&log, 60), (0, 0));
    let lean = LogSettings { replicas_skip_uploaded: true, ..log.settings().clone() };
    log.update_settings(lean);
    let (base, start) = first(&log, 60);
    assert!(start == 30 && (15..=30).contains(&base), "{base}");
    assert_eq!(first(&log, 20), (20, 20), "all below is there");
    log.set_tiered_range(None);
    assert_eq!(first(&log, 60), (0, 0));
}

#[test]
fn a_new_replica_knows_where_a_transaction_began_in_tiered_storage() {
    let (_, mut log) = tiered();
    (1..=3).for_each(|id| _ = append(&mut log, from_producer(id, 0, 0, true)));
    let first = log.log_end();
    // The sender starts inside the transactions too, as after a restore.
    log.set_tiered_range(tier(0, first.get()));
    log.delete_old_segments(now(600), first).unwrap();
    append(&mut log, from_producer(1, 0, 2, true));
    for (id, kind) in [(1, ControlType::Abort), (2, ControlType::Abort), (3, ControlType::Commit)] {
        end(&mut log, id, kind);
    }
    let outgoing = log.outgoing(log.log_end()).unwrap();
    assert_eq!(outgoing.manifest().first, first);

    let mut incoming = log.incoming("/new".into(), outgoing.manifest(), now(600)).unwrap();
    let mut at = 0;
    while at < outgoing.bytes() {
        let bytes = outgoing.read(at, 50).unwrap();
        at += bytes.len() as u64;
        incoming.write(bytes, now(600)).unwrap();
    }
    let (replica, expected) =
        (incoming.log.as_ref().unwrap(), log.aborted_transactions(first, first).unwrap());
    assert_eq!(Vec::from_iter(expected.iter().map(|txn| txn.first_offset)), [END, END.plus(2)]);
    assert_eq!(replica.aborted_transactions(first, first).unwrap(), expected);
    assert_eq!(replica.producers_below(first).unwrap().open_transactions().len(), 3);
    incoming.finish(b"mark", now(600)).unwrap();
}

#[test]
fn a_log_restarted_at_the_uploaded_offset_keeps_its_epochs() {
    let (_, mut log) = half_uploaded();
    log.set_tiered_range(tier(5, 80));
    log.truncate_fully_and_start_at(Offset(80), now(600)).unwrap();
    assert_eq!((log.tiered_start(), log.log_start()), (Offset(5), Offset(80)));
    assert_eq!(first_epoch(&log), (0, 5));
    log.assign_epoch(LeaderEpoch(7), Offset(80));
    fill(&mut log, 3);
    assert_eq!(log.epoch_end_offset(LeaderEpoch(1)), (LeaderEpoch(1), Offset(80)));
    log.truncate_fully_and_start_at(Offset(100), now(600)).unwrap();
    assert!(log.epochs().entries().is_empty(), "a full truncation clears the epochs");
}

#[test]
fn an_active_segment_past_local_retention_is_rolled_and_stays_until_it_is_uploaded() {
    let mut fixture = Fixture::small_segments();
    fixture.settings.local_retention =
        Some(Retention { age: Some(Duration::from_secs(2)), bytes: None });
    let mut log = fixture.create();
    fill(&mut log, 3);
    let end = log.log_end();
    log.delete_old_segments(now(1_000), end).unwrap();
    assert!(
        log.closed_ranges(Offset(0), end).unwrap().is_empty(),
        "the segment is too new to roll"
    );
    assert!(log.delete_old_segments(now(9_000), end).unwrap().is_empty());
    assert_eq!(log.closed_ranges(Offset(0), end).unwrap().len(), 1);
    log.set_tiered_range(tier(0, end.get()));
    assert_eq!(log.delete_old_segments(now(9_000), end).unwrap().len(), 1);
}

#[test]
fn a_quiet_log_is_rolled_for_its_upload_by_the_clock() {
    let mut fixture = Fixture::small_segments();
    fixture.settings.segment_age = Duration::from_secs(60);
    let mut log = fixture.create();
    let (start, age) = (Offset(0), Some(Duration::from_secs(10)));
    assert!(!log.roll_for_upload(start, age, now(20_000)).unwrap(), "the segment is empty");
    fill(&mut log, 3);
    let end = log.log_end();
    assert!(!log.roll_for_upload(start, age, now(9_000)).unwrap());
    assert!(
        !log.roll_for_upload(end, age, now(20_000)).unwrap(),
        "every record is already uploaded"
    );
    assert!(log.roll_for_upload(start, age, now(20_000)).unwrap());
    assert_eq!(log.age_at(start, now(30_000)).unwrap(), Some(Duration::from_secs(28)));
    assert_eq!(log.age_at(end, now(30_000)).unwrap(), None);

    fill(&mut log, 3);
    assert!(!log.roll_for_upload(start, None, now(50_000)).unwrap());
    assert!(log.roll_for_upload(start, None, now(70_000)).unwrap(), "segment.ms");
}
