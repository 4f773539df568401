//! EndTxn of both versions, in every state.

use std::time::Duration;

use super::fixture::*;
use crate::shard::TransactionResult::{self, Abort, Commit};
use crate::transaction::{EndVersion, TransactionError, TransactionSettings, TransactionState};

#[test]
fn a_transaction_ends_once_its_markers_are_written() {
    for (result, ending, ended) in [
        (Commit, TransactionState::PrepareCommit, TransactionState::CompleteCommit),
        (Abort, TransactionState::PrepareAbort, TransactionState::CompleteAbort),
    ] {
        let mut fixture = Fixture::new();
        let first = fixture.open_transaction();
        fixture.add(first, "t", 1).unwrap();
        fixture.add(first, "u", 0).unwrap();
        let next = producer(1000, 1);
        assert_eq!(fixture.end(first, result), Ok(next));
        assert_eq!(fixture.state(), ending);
        let action = &fixture.actions[0];
        assert_eq!((action.producer, action.result), (next, result), "markers carry the new epoch");
        assert_eq!(action.partitions, partitions(&[("t", &[0, 1]), ("u", &[0])]));
        assert_eq!(fixture.add(next, "t", 0), Err(TransactionError::ConcurrentTransactions));
        fixture.write_markers();
        assert_eq!(fixture.state(), ended);
        fixture.add(next, "t", 0).unwrap();
        assert_eq!(fixture.end(first, result), Err(TransactionError::ProducerFenced), "late");
        assert_eq!(fixture.state(), TransactionState::Ongoing);
    }
}

/// The reply to a second EndTxn, with the old or new epoch, before and after the markers.
#[test]
fn a_second_end_txn_depends_on_epoch_and_state() {
    use TransactionError::{ConcurrentTransactions, InvalidTxnState, ProducerFenced};
    type Case = (TransactionResult, i16, TransactionResult, EndTxnResult, EndTxnResult);
    type EndTxnResult = Result<i16, TransactionError>;
    let cases: &[Case] = &[
        (Commit, 0, Commit, Ok(1), Ok(1)),
        (Abort, 0, Abort, Ok(1), Ok(1)),
        (Commit, 0, Abort, Err(InvalidTxnState), Err(InvalidTxnState)),
        (Abort, 0, Commit, Err(ProducerFenced), Err(ProducerFenced)),
        (Commit, 1, Commit, Err(ConcurrentTransactions), Err(InvalidTxnState)),
        (Abort, 1, Commit, Err(ConcurrentTransactions), Err(InvalidTxnState)),
        // An abort without a transaction also bumps the epoch.
        (Commit, 1, Abort, Err(ConcurrentTransactions), Ok(2)),
        (Abort, 1, Abort, Err(ConcurrentTransactions), Ok(2)),
        (Commit, 2, Commit, Err(ConcurrentTransactions), Err(ProducerFenced)),
    ];
    for (first, epoch, second, before, after) in cases {
        let what = format!("{first:?}, then {second:?} with epoch {epoch}");
        let mut fixture = Fixture::new();
        let writer = fixture.open_transaction();
        fixture.end(writer, *first).unwrap();
        let sender = producer(1000, *epoch);
        let epoch_of = |result: Result<crate::shard::Producer, _>| result.map(|p| p.epoch.get());
        assert_eq!(epoch_of(fixture.end(sender, *second)), *before, "{what}, before the markers");
        fixture.write_markers();
        assert_eq!(epoch_of(fixture.end(sender, *second)), *after, "{what}, after the markers");
    }
}

#[test]
fn an_end_without_a_transaction() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.end(producer(1, 0), Abort), Err(TransactionError::InvalidProducerIdMapping));
    let first = fixture.init(None).unwrap();
    assert_eq!(fixture.end(first, Commit), Err(TransactionError::InvalidTxnState));
    for result in [Commit, Abort] {
        let ended = fixture.end_as(first, result, EndVersion::SameEpoch);
        assert_eq!(ended, Err(TransactionError::InvalidTxnState));
    }
    assert_eq!(fixture.end(first, Abort), Ok(producer(1000, 1)));
    assert!(fixture.actions.is_empty());
    assert_eq!(fixture.end(first, Abort), Ok(producer(1000, 1)), "a retry after a lost response");
}

#[test]
fn old_clients_keep_their_epoch() {
    for result in [Commit, Abort] {
        let mut fixture = Fixture::new();
        let writer = fixture.open_transaction();
        let other = if result == Commit { Abort } else { Commit };
        assert_eq!(fixture.end_as(writer, result, EndVersion::SameEpoch), Ok(writer));
        assert_eq!(fixture.end_as(writer, result, EndVersion::SameEpoch), Ok(writer));
        assert_eq!(
            fixture.end_as(writer, other, EndVersion::SameEpoch),
            Err(TransactionError::InvalidTxnState)
        );
        fixture.write_markers();
        assert_eq!(fixture.end_as(writer, result, EndVersion::SameEpoch), Ok(writer));
        assert_eq!(
            fixture.end_as(writer, other, EndVersion::SameEpoch),
            Err(TransactionError::InvalidTxnState)
        );
        fixture.add(writer, "t", 0).unwrap();
    }
}

/// The coordinator's abort races with the client's commit. The first wins, and the client can continue.
#[test]
fn a_timeout_and_a_commit_have_one_outcome() {
    let mut fixture = Fixture::new();
    let writer = fixture.open_transaction();
    fixture.advance(Duration::from_secs(59));
    assert_eq!(fixture.state(), TransactionState::Ongoing);
    fixture.advance(Duration::from_secs(11));
    assert_eq!(fixture.state(), TransactionState::PrepareAbort);
    assert_eq!(fixture.end(writer, Commit), Err(TransactionError::ProducerFenced));
    fixture.write_markers();
    assert_eq!(fixture.end(writer, Commit), Err(TransactionError::ProducerFenced));
    let next = producer(1000, 1);
    assert_eq!(fixture.end(writer, Abort), Ok(next), "an abort may follow");
    assert_eq!(fixture.init(Some(writer)), Ok(next), "InitProducerId may follow");
    fixture.add(next, "t", 0).unwrap();

    let mut fixture = Fixture::new();
    let writer = fixture.open_transaction();
    fixture.end(writer, Commit).unwrap();
    fixture.advance(Duration::from_secs(200));
    assert_eq!(
        fixture.state(),
        TransactionState::PrepareCommit,
        "a prepared commit does not time out"
    );
}

#[test]
fn a_timeout_fences_where_version_2_is_not_finalized() {
    let mut fixture = Fixture::with(TransactionSettings { version: 1, ..Default::default() });
    let writer = fixture.open_transaction();
    fixture.advance(Duration::from_secs(80));
    fixture.write_markers();
    assert_eq!(fixture.init(Some(writer)), Err(TransactionError::ProducerFenced));
    assert_eq!(fixture.init(None), Ok(producer(1000, 2)));
}

#[test]
fn a_new_coordinator_completes_prepared_transactions() {
    for result in [Commit, Abort] {
        let mut fixture = Fixture::new();
        let writer = fixture.open_transaction();
        fixture.end(writer, result).unwrap();
        let action = fixture.actions.clone();
        fixture.restart();
        assert_eq!(fixture.actions, action);
        fixture.write_markers();
        assert_eq!(fixture.end(writer, result), Ok(producer(1000, 1)));
        fixture.restart();
        assert!(fixture.actions.is_empty(), "a complete transaction needs no markers");
        assert_eq!(fixture.end(writer, result), Ok(producer(1000, 1)));
    }
}
