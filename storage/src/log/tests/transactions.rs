//! Tests transaction verification, markers and the last stable offset.

use super::producers::{append_error, end, from_producer, marker};
use super::*;
use crate::producer_state::{VerificationGuard, VerificationMode};

fn begin_verification(
    log: &mut PartitionLog,
    batch: &LeaderBatch,
    mode: VerificationMode,
) -> VerificationGuard {
    log.verify_transaction(&batch.header, mode, Timestamp(2_000)).unwrap()
}

#[test]
fn a_transaction_begins_only_with_its_verification_guard() {
    let mut log = Fixture::small_segments().create();
    let first = from_producer(1, 0, 0, true);
    let unverified = AppendOrigin::Transaction(VerificationGuard::NONE);
    let rejected = append_error(&mut log, first.clone(), unverified);
    assert!(matches!(rejected, ProducerError::Unverified { .. }));
    let guard = begin_verification(&mut log, &first, VerificationMode::Verify);
    try_append(&mut log, first.clone(), AppendOrigin::Transaction(guard)).unwrap();
    assert_eq!(log.verify_transaction(&first.header, VerificationMode::Verify, Timestamp(0)), None);
    try_append(&mut log, from_producer(1, 0, 2, true), unverified).unwrap();
    assert!(
        try_append(&mut log, first, unverified).unwrap().duplicate,
        "a duplicate needs no verification"
    );
}

#[test]
fn a_marker_invalidates_an_earlier_verification() {
    let mut log = Fixture::small_segments().create();
    let first = from_producer(1, 0, 0, true);
    let guard = begin_verification(&mut log, &first, VerificationMode::Verify);
    end(&mut log, 1, ControlType::Abort);
    let late = append_error(&mut log, first.clone(), AppendOrigin::Transaction(guard));
    assert!(matches!(late, ProducerError::Unverified { .. }));
    let again = begin_verification(&mut log, &first, VerificationMode::Verify);
    assert_ne!(again, guard);
    let late = append_error(&mut log, first.clone(), AppendOrigin::Transaction(guard));
    assert!(
        matches!(late, ProducerError::Unverified { .. }),
        "the guard belongs to an earlier transaction"
    );
    try_append(&mut log, first, AppendOrigin::Transaction(again)).unwrap();
}

#[test]
fn only_the_lowest_sequence_begins_a_transaction() {
    let mut log = Fixture::small_segments().create();
    let (first, second) = (from_producer(1, 0, 4, true), from_producer(1, 0, 6, true));
    begin_verification(&mut log, &first, VerificationMode::Verify);
    let guard = begin_verification(&mut log, &second, VerificationMode::Verify);
    let origin = AppendOrigin::Transaction(guard);
    let ahead = append_error(&mut log, second.clone(), origin);
    assert!(matches!(ahead, ProducerError::OutOfOrderSequence { sequence: 6, .. }));
    try_append(&mut log, first, origin).unwrap();
    try_append(&mut log, second, AppendOrigin::Transaction(VerificationGuard::NONE)).unwrap();
    // Where each transaction has its own epoch, its first batch has sequence 0.
    let late = from_producer(2, 0, 4, true);
    let guard = begin_verification(&mut log, &late, VerificationMode::Add);
    let gap = append_error(&mut log, late, AppendOrigin::Transaction(guard));
    assert!(matches!(gap, ProducerError::OutOfOrderSequence { sequence: 4, .. }));
}

#[test]
fn a_marker_with_a_bumped_epoch_ends_no_later_transaction() {
    let mut log = Fixture::small_segments().create();
    let put = |log: &mut PartitionLog, epoch, kind| {
        try_append(log, marker(1, epoch, kind, 0), AppendOrigin::BumpedEpochMarker)
    };
    append(&mut log, from_producer(1, 3, 0, true));
    put(&mut log, 4, ControlType::Commit).unwrap();
    put(&mut log, 4, ControlType::Commit).expect("a marker may be repeated");
    append(&mut log, from_producer(1, 4, 0, true));
    let late = put(&mut log, 4, ControlType::Commit);
    assert!(matches!(late, Err(AppendError::Producer(ProducerError::InvalidEpoch { .. }))));
    assert!(log.producers().is_open(ProducerId(1), ProducerEpoch(4)));
    put(&mut log, 5, ControlType::Abort).unwrap();
    assert_eq!(log.last_stable(log.log_end()), log.log_end());
}

#[test]
fn deleted_records_do_not_hold_back_the_last_stable_offset() {
    let mut log = Fixture::small_segments().create();
    append(&mut log, from_producer(1, 0, 0, true));
    fill(&mut log, 8);
    log.advance_log_start(Offset(6)).unwrap();
    assert_eq!(
        log.last_stable(log.log_end()),
        Offset(6),
        "the last stable offset is the log start"
    );
    end(&mut log, 1, ControlType::Abort);
    assert_eq!(log.last_stable(log.log_end()), log.log_end());
}

/// A log with a transaction at offsets 0 and 1, its marker at 2, and more than a segment after it.
fn ended_long_ago(fixture: &Fixture) -> PartitionLog {
    let mut log = fixture.create();
    append(&mut log, from_producer(1, 0, 0, true));
    end(&mut log, 1, ControlType::Commit);
    fill(&mut log, 40);
    assert!(log.segment_count() > 2);
    log
}

#[test]
fn a_truncation_forgets_no_transaction_whose_end_is_not_committed() {
    let mut log = ended_long_ago(&Fixture::small_segments());
    let cut = log.log_end().plus(-1);
    log.truncate_to(cut, now(2_000)).unwrap();
    assert_eq!(log.last_stable(Offset(2)), Offset(0), "the marker is not committed");
    assert_eq!(log.last_stable(Offset(3)), Offset(3));
}

#[test]
fn a_reopened_log_reloads_unreplicated_transactions() {
    let fixture = Fixture::small_segments();
    let mut log = ended_long_ago(&fixture);
    log.close_clean(now(2_000)).unwrap();
    drop(log);
    let mut log = fixture.open_clean();
    log.reload_unreplicated_txns(Offset(2)).unwrap();
    assert_eq!(log.last_stable(Offset(2)), Offset(0), "the marker is not committed");
    assert_eq!(log.last_stable(Offset(3)), Offset(3));
    log.on_high_watermark(log.log_end());
    assert_eq!(log.last_stable(log.log_end()), log.log_end());
}
