//! Tests the expiry of transactional ids, verification and admin queries.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::ProducerId;

use super::fixture::*;
use crate::shard::TransactionResult::Commit;
use crate::transaction::{
    Input, ListRequest, Reply, TransactionError, TransactionState, VerifyRequest, unknown_states,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn ids_expire_unless_a_transaction_is_open() {
    let mut fixture = Fixture::new();
    let writer = fixture.open_transaction();
    fixture.end(writer, Commit).unwrap();
    fixture.advance(DAY * 8);
    assert_eq!(
        fixture.state(),
        TransactionState::PrepareCommit,
        "a prepared transaction does not expire"
    );
    fixture.write_markers();
    fixture.advance(DAY * 6);
    assert_eq!(fixture.state(), TransactionState::CompleteCommit);
    fixture.advance(DAY * 2);
    assert!(fixture.shard.transactions.is_empty());
    assert_eq!(crate::shard::Shard::memory_bytes(&fixture.shard), 0);
    assert_eq!(fixture.log.last().unwrap().value, None);
    // The producer is still running, and continues with a new producer id.
    let next = producer(1000, 1);
    assert_eq!(fixture.add(next, "t", 0), Err(TransactionError::InvalidProducerIdMapping));
    assert_eq!(fixture.init(Some(next)), Ok(producer(1001, 0)));
}

#[test]
fn leaders_verify_that_a_partition_is_in_the_transaction() {
    let mut fixture = Fixture::new();
    let writer = fixture.open_transaction();
    let verify = |fixture: &mut Fixture, producer| {
        let request = VerifyRequest {
            transactional_id: ID.into(),
            producer,
            partitions: partitions(&[("t", &[0, 1])]),
        };
        match fixture.request(|token| Input::Verify(token, request)) {
            Reply::Verify(Ok(grants)) => Ok(grants.iter().map(|g| g.error).collect::<Vec<_>>()),
            Reply::Verify(Err(error)) => Err(error),
            other => panic!("answered {other:?}"),
        }
    };
    let abortable = Some(TransactionError::TransactionAbortable);
    assert_eq!(verify(&mut fixture, writer), Ok(vec![None, abortable]));
    assert_eq!(verify(&mut fixture, producer(1000, 4)), Err(TransactionError::ProducerFenced));
    fixture.end(writer, Commit).unwrap();
    assert_eq!(verify(&mut fixture, writer), Err(TransactionError::ConcurrentTransactions));
    fixture.write_markers();
    assert_eq!(verify(&mut fixture, writer), Err(TransactionError::ProducerFenced));
    assert_eq!(verify(&mut fixture, producer(1000, 1)), Ok(vec![abortable, abortable]));
}

#[test]
fn lists_and_descriptions() {
    let mut fixture = Fixture::new();
    fixture.open_transaction();
    fixture.advance(Duration::from_secs(5));
    let list = |fixture: &mut Fixture, request| match fixture
        .request(|token| Input::List(token, request))
    {
        Reply::List(listed) => listed,
        other => panic!("answered {other:?}"),
    };
    let states =
        |names: &[&str]| -> Vec<Arc<str>> { names.iter().map(|name| Arc::from(*name)).collect() };
    let named = states(&["Ongoing", "Odd", "Dead"]);
    assert_eq!(unknown_states(&named), states(&["Odd"]));
    for (count, request) in [
        (1, ListRequest::default()),
        (1, ListRequest { states: named, ..Default::default() }),
        (0, ListRequest { states: states(&["Odd"]), ..Default::default() }),
        (0, ListRequest { states: states(&["Empty"]), ..Default::default() }),
        (1, ListRequest { producer_ids: vec![ProducerId(1000)], ..Default::default() }),
        (0, ListRequest { producer_ids: vec![ProducerId(1)], ..Default::default() }),
        (1, ListRequest { longer_than: Some(Duration::from_secs(4)), ..Default::default() }),
        (0, ListRequest { longer_than: Some(Duration::from_secs(5)), ..Default::default() }),
    ] {
        assert_eq!(list(&mut fixture, request.clone()).len(), count, "{request:?}");
    }
    let asked = vec![ID.into(), "other".into(), "".into()];
    let Reply::Describe(described) = fixture.request(|token| Input::Describe(token, asked)) else {
        panic!("no description");
    };
    let details = described[0].found.as_ref().unwrap();
    assert_eq!((details.state, details.timeout_ms), (TransactionState::Ongoing, TIMEOUT_MS));
    assert_eq!(details.partitions, partitions(&[("t", &[0])]));
    assert_eq!(described[1].found, Err(TransactionError::TransactionalIdNotFound));
    assert_eq!(described[2].found, Err(TransactionError::InvalidRequest));
}
