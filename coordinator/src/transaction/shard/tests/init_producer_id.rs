//! Tests InitProducerId: epoch bumps and fencing.

use ottla_protocol::model::ProducerId;

use super::fixture::*;
use crate::shard::TransactionResult::{Abort, Commit};
use crate::transaction::{
    EndVersion, InitRequest, Input, Reply, TransactionError, TransactionState,
};

#[test]
fn each_init_bumps_the_epoch() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.init(None), Ok(producer(1000, 0)));
    assert_eq!(fixture.init(None), Ok(producer(1000, 1)));
    assert_eq!(fixture.add(producer(1000, 0), "t", 0), Err(TransactionError::ProducerFenced));
    assert_eq!(
        fixture.add(producer(1001, 1), "t", 0),
        Err(TransactionError::InvalidProducerIdMapping)
    );
}

#[test]
fn invalid_requests_are_rejected() {
    let mut fixture = Fixture::new();
    for (id, timeout_ms, error) in [
        ("", 1, TransactionError::InvalidRequest),
        (ID, 0, TransactionError::InvalidTransactionTimeout),
        (ID, -1, TransactionError::InvalidTransactionTimeout),
        (ID, 900_001, TransactionError::InvalidTransactionTimeout),
    ] {
        let request = InitRequest {
            transactional_id: id.into(),
            timeout_ms,
            current: None,
            fresh_id: ProducerId(1),
        };
        let reply = fixture.request(|token| Input::Init(token, request));
        assert_eq!(reply, Reply::Init(Err(error)), "{id:?} {timeout_ms}");
    }
    assert!(fixture.log.is_empty());
}

#[test]
fn init_aborts_the_open_transaction() {
    let mut fixture = Fixture::new();
    let zombie = fixture.open_transaction();
    assert_eq!(fixture.init(None), Err(TransactionError::ConcurrentTransactions));
    assert_eq!(fixture.state(), TransactionState::PrepareAbort);
    assert_eq!(fixture.init(None), Err(TransactionError::ConcurrentTransactions), "markers first");
    assert_eq!(fixture.actions.len(), 1, "one abort");
    fixture.write_markers();
    assert_eq!(fixture.state(), TransactionState::CompleteAbort);
    // The abort used an epoch that no client received.
    assert_eq!(fixture.init(None), Ok(producer(1000, 2)));
    assert_eq!(fixture.end(zombie, Commit), Err(TransactionError::ProducerFenced));
    assert_eq!(fixture.add(zombie, "t", 0), Err(TransactionError::ProducerFenced));
}

#[test]
fn a_producer_recovers_from_an_error() {
    let mut fixture = Fixture::new();
    let first = fixture.init(None).unwrap();
    let second = producer(1000, 1);
    assert_eq!(fixture.init(Some(first)), Ok(second));
    assert_eq!(fixture.init(Some(first)), Ok(second), "a retry after a lost response");
    fixture.restart();
    assert_eq!(fixture.init(Some(first)), Ok(second), "a retry after a coordinator restart");
    // Another instance starts and fences the old one.
    assert_eq!(fixture.init(None), Ok(producer(1000, 2)));
    for late in [first, second] {
        assert_eq!(fixture.init(Some(late)), Err(TransactionError::ProducerFenced), "{late:?}");
    }
    assert_eq!(fixture.init(Some(producer(7, 2))), Err(TransactionError::ProducerFenced));
}

#[test]
fn a_late_init_retry_does_not_abort() {
    let mut fixture = Fixture::new();
    let first = fixture.init(None).unwrap();
    let second = fixture.init(Some(first)).unwrap();
    fixture.add(second, "t", 0).unwrap();
    assert_eq!(fixture.init(Some(first)), Ok(second));
    assert_eq!(fixture.state(), TransactionState::Ongoing);
    assert_eq!(fixture.init(Some(producer(1000, 7))), Err(TransactionError::ProducerFenced));
    assert_eq!(fixture.state(), TransactionState::Ongoing);
    assert_eq!(fixture.init(Some(second)), Err(TransactionError::ConcurrentTransactions));
    assert_eq!(fixture.state(), TransactionState::PrepareAbort);
}

#[test]
fn an_exhausted_epoch_rotates_the_producer_id() {
    let mut fixture = Fixture::new();
    let mut last = fixture.init(None).unwrap();
    while !last.is_epoch_exhausted() {
        last = fixture.end(last, Abort).unwrap();
        // Keep only the newest record, because the log is replayed after each step.
        fixture.log.drain(..fixture.log.len() - 1);
    }
    assert_eq!(last, producer(1000, 32_766));

    let mut by_init = Fixture::new();
    by_init.log.clone_from(&fixture.log);
    // Skip the first producer id, which is in use.
    by_init.fresh_id();
    by_init.restart();
    let next = by_init.init(Some(last)).unwrap();
    assert_eq!((next.id == last.id, next.epoch.get()), (false, 0));
    assert_eq!(by_init.init(Some(last)), Ok(next), "a retry after a lost response");
    by_init.restart();
    assert_eq!(by_init.init(Some(last)), Ok(next), "a retry after a coordinator restart");
    by_init.add(next, "t", 0).unwrap();

    fixture.add(last, "t", 0).unwrap();
    let next = fixture.end(last, Commit).unwrap();
    assert_eq!((next.id == last.id, next.epoch.get()), (false, 0));
    assert_eq!(fixture.end(last, Commit), Ok(next), "a retry after a lost response");
    assert_eq!(fixture.add(next, "t", 0), Err(TransactionError::ConcurrentTransactions));
    fixture.restart();
    assert_eq!(fixture.actions[0].producer, producer(1000, 32_767), "the markers fence the old id");
    fixture.write_markers();
    assert_eq!(fixture.end(last, Commit), Ok(next));
    assert_eq!(fixture.end(last, Abort), Err(TransactionError::InvalidTxnState));
    assert_eq!(fixture.add(last, "t", 0), Err(TransactionError::InvalidProducerIdMapping));
    fixture.add(next, "t", 0).unwrap();
}

#[test]
fn no_client_gets_the_maximum_epoch() {
    let mut fixture = Fixture::new();
    fixture.init(None).unwrap();
    // As if the producer had ended many transactions.
    let transaction = fixture.shard.transactions.get_mut(ID).unwrap();
    transaction.producer = producer(1000, 32_766);
    fixture.log.push(crate::transaction::record::encode(ID, &fixture.shard.transactions[ID], 2));
    let last = producer(1000, 32_766);
    fixture.add(last, "t", 0).unwrap();
    fixture.advance(std::time::Duration::from_secs(80));
    assert_eq!(fixture.actions[0].producer, producer(1000, 32_767));
    assert_eq!(fixture.end(last, Abort), Err(TransactionError::ConcurrentTransactions));
    fixture.write_markers();
    let next = fixture.end(last, Abort).unwrap();
    assert_eq!((next.id == last.id, next.epoch.get()), (false, 0));
    assert_eq!(fixture.end(last, Abort), Ok(next));
}

#[test]
fn an_old_client_is_fenced_after_its_timeout() {
    let mut fixture = Fixture::new();
    let first = fixture.open_transaction();
    fixture.advance(std::time::Duration::from_secs(80));
    fixture.write_markers();
    for result in [Commit, Abort] {
        let ended = fixture.end_as(first, result, EndVersion::SameEpoch);
        assert_eq!(ended, Err(TransactionError::ProducerFenced));
    }
}
