//! A transaction that begins while the one before it ends.

use super::bench::*;
use crate::shard::TransactionResult::Commit;
use crate::shard::{Producer, Shard as _};
use crate::transaction::{Reply, TransactionError, TransactionState};

const ADDED: Reply = Reply::AddPartitions(Ok(()));
const STILL_ENDS: Reply = Reply::AddPartitions(Err(TransactionError::ConcurrentTransactions));

/// The producer of a transaction whose markers are under way, as it was and as it is now.
fn ending(bench: &mut Bench) -> (Producer, Producer) {
    let writer = bench.writing();
    (writer, bench.end(writer, Commit).unwrap())
}

#[test]
fn the_next_transaction_begins_in_the_step_that_completes_the_last() {
    let mut bench = Bench::new();
    let (_, next) = ending(&mut bench);
    let ((first, at_once), (second, _)) =
        (bench.add_patiently(next, 1), bench.add_patiently(next, 2));
    assert_eq!((at_once, bench.state()), (None, TransactionState::PrepareCommit));
    bench.write_markers();
    assert_eq!(bench.late, [(first, ADDED), (second, ADDED)]);
    assert_eq!(bench.state(), TransactionState::Ongoing);
    assert_eq!(bench.shard.transactions[ID].partitions, partitions(&[("t", &[1, 2])]));
    bench.pass(PATIENCE);
    assert_eq!(bench.late.len(), 2, "nobody is answered twice");
}

#[test]
fn markers_that_take_long_are_not_waited_for() {
    let mut bench = Bench::new();
    let (_, next) = ending(&mut bench);
    let (first, _) = bench.add_patiently(next, 1);
    bench.pass(PATIENCE / 2);
    let (second, _) = bench.add_patiently(next, 2);
    bench.pass(PATIENCE / 2);
    assert_eq!(bench.late, [(first, STILL_ENDS)]);
    bench.write_markers();
    assert_eq!(bench.late[1..], [(second, ADDED)]);
    assert_eq!(bench.shard.transactions[ID].partitions, partitions(&[("t", &[2])]));
}

#[test]
fn only_the_next_producer_waits_and_not_without_a_bound() {
    let mut bench = Bench::new();
    let (last, next) = ending(&mut bench);
    assert_eq!(bench.add_patiently(last, 1).1, Some(STILL_ENDS));
    let waiting = (0..1000).take_while(|_| bench.add_patiently(next, 1).1.is_none()).count();
    assert_eq!(waiting, 256);
    let told = bench.shard.unload().replies;
    let moved = Reply::AddPartitions(Err(TransactionError::NotCoordinator));
    assert_eq!(told.iter().filter(|(_, reply)| *reply == moved).count(), waiting);
}
