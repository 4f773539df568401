//! Tests a transaction that starts while the previous one is completing.

use super::fixture::*;
use crate::shard::TransactionResult::Commit;
use crate::shard::{Producer, Shard as _};
use crate::transaction::{Reply, TransactionError, TransactionState};

const ADDED: Reply = Reply::AddPartitions(Ok(()));
const CONCURRENT: Reply = Reply::AddPartitions(Err(TransactionError::ConcurrentTransactions));

/// Commits a transaction without writing its markers. Returns the producer before and after the epoch bump.
fn prepare_commit(fixture: &mut Fixture) -> (Producer, Producer) {
    let writer = fixture.open_transaction();
    (writer, fixture.end(writer, Commit).unwrap())
}

#[test]
fn the_next_transaction_begins_in_the_step_that_completes_the_last() {
    let mut fixture = Fixture::new();
    let (_, next) = prepare_commit(&mut fixture);
    let ((first, at_once), (second, _)) =
        (fixture.add_with_wait(next, 1), fixture.add_with_wait(next, 2));
    assert_eq!((at_once, fixture.state()), (None, TransactionState::PrepareCommit));
    fixture.write_markers();
    assert_eq!(fixture.late, [(first, ADDED), (second, ADDED)]);
    assert_eq!(fixture.state(), TransactionState::Ongoing);
    assert_eq!(fixture.shard.transactions[ID].partitions, partitions(&[("t", &[1, 2])]));
    fixture.advance(MAX_WAIT);
    assert_eq!(fixture.late.len(), 2, "no request is answered twice");
}

#[test]
fn markers_that_take_long_are_not_waited_for() {
    let mut fixture = Fixture::new();
    let (_, next) = prepare_commit(&mut fixture);
    let (first, _) = fixture.add_with_wait(next, 1);
    fixture.advance(MAX_WAIT / 2);
    let (second, _) = fixture.add_with_wait(next, 2);
    fixture.advance(MAX_WAIT / 2);
    assert_eq!(fixture.late, [(first, CONCURRENT)]);
    fixture.write_markers();
    assert_eq!(fixture.late[1..], [(second, ADDED)]);
    assert_eq!(fixture.shard.transactions[ID].partitions, partitions(&[("t", &[2])]));
}

#[test]
fn only_next_epoch_requests_are_deferred_up_to_a_limit() {
    let mut fixture = Fixture::new();
    let (last, next) = prepare_commit(&mut fixture);
    assert_eq!(fixture.add_with_wait(last, 1).1, Some(CONCURRENT));
    let waiting = (0..1000).take_while(|_| fixture.add_with_wait(next, 1).1.is_none()).count();
    assert_eq!(waiting, 256);
    let replies = fixture.shard.unload().replies;
    let moved = Reply::AddPartitions(Err(TransactionError::NotCoordinator));
    assert_eq!(replies.iter().filter(|(_, reply)| *reply == moved).count(), waiting);
}
