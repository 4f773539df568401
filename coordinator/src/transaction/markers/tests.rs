//! Tests the routing, batching and retrying of markers.

use ottla_protocol::model::ProducerEpoch;

use super::*;
use crate::shard::{LoadIds, Producer, TransactionResult};
use crate::transaction::EndVersion;

const EPOCH: LeaderEpoch = LeaderEpoch(7);
const LATER_EPOCH: LeaderEpoch = LeaderEpoch(9);
const NODE_A: NodeId = NodeId(1);
const NODE_B: NodeId = NodeId(2);

/// The nth load of one shard, counted from 1.
fn load(nth: usize) -> LoadId {
    let mut ids = LoadIds::default();
    std::iter::repeat_with(|| ids.issue(3)).nth(nth - 1).unwrap()
}

fn action(id: i64, partitions: &[i32]) -> MarkersAction {
    MarkersAction {
        transactional_id: "id".into(),
        producer: Producer { id: ProducerId(id), epoch: ProducerEpoch(1) },
        result: TransactionResult::Commit,
        partitions: [("t".into(), partitions.iter().copied().collect())].into(),
        version: EndVersion::NewEpoch,
    }
}

fn by_index(partition: &TopicPartition) -> MarkerDestination {
    match partition.partition.get() {
        0 => MarkerDestination::LedBy(NODE_A),
        1 => MarkerDestination::LedBy(NODE_B),
        2 => MarkerDestination::Leaderless,
        _ => MarkerDestination::Missing,
    }
}

fn response(
    id: i64,
    at: i32,
    outcome: MarkerOutcome,
) -> [(ProducerId, TopicPartition, MarkerOutcome); 1] {
    [(ProducerId(id), TopicPartition::new("t", at), outcome)]
}

/// The id of the nth batch, counted from 1.
const fn nth(number: u64, node: NodeId) -> MarkerBatchId {
    MarkerBatchId { node, number }
}

#[test]
fn a_transaction_completes_once_all_markers_are_written() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(1), EPOCH, action(5, &[0, 1]));
    tracker.route(by_index);
    let first = vec![(EPOCH, action(5, &[0]))];
    let second = vec![(EPOCH, action(5, &[1]))];
    assert_eq!(tracker.take_batches(), [(nth(1, NODE_A), first), (nth(2, NODE_B), second)]);
    tracker.on_response(nth(1, NODE_A), response(5, 0, MarkerOutcome::Done));
    assert!(tracker.take_completed().is_empty());
    tracker.on_response(nth(2, NODE_B), response(5, 1, MarkerOutcome::Done));
    assert_eq!(tracker.take_completed(), [(load(1), action(5, &[0, 1]))]);
    assert!(tracker.deferred() == 0 && tracker.take_completed().is_empty());
}

#[test]
fn markers_beyond_the_in_flight_limit_share_one_batch() {
    let mut tracker = MarkerTracker::default();
    let mut send = |id| {
        tracker.add(load(1), EPOCH, action(id, &[0]));
        tracker.route(by_index);
        tracker.take_batches().len()
    };
    assert_eq!((1..=10).map(&mut send).collect::<Vec<_>>(), [1, 1, 1, 1, 1, 1, 1, 1, 0, 0]);
    // A response does not affect other batches.
    tracker.on_response(nth(3, NODE_A), response(3, 0, MarkerOutcome::Done));
    assert_eq!(
        (tracker.take_completed(), tracker.deferred()),
        (vec![(load(1), action(3, &[0]))], 0)
    );
    let rest = vec![(EPOCH, action(9, &[0])), (EPOCH, action(10, &[0]))];
    assert_eq!(tracker.take_batches(), [(nth(9, NODE_A), rest)]);
}

#[test]
fn failed_markers_are_retried() {
    for silent in [true, false] {
        let mut tracker = MarkerTracker::default();
        tracker.add(load(1), EPOCH, action(5, &[0]));
        tracker.route(by_index);
        let (id, sent) = tracker.take_batches().remove(0);
        match silent {
            true => tracker.on_failure(id),
            false => tracker.on_response(id, response(5, 0, MarkerOutcome::Retry)),
        }
        assert!(tracker.deferred() == 1 && tracker.take_completed().is_empty());
        tracker.retry_deferred();
        tracker.route(by_index);
        assert_eq!(tracker.take_batches(), [(nth(2, NODE_A), sent)]);
    }
}

#[test]
fn partitions_without_a_leader_are_waited_for_and_deleted_ones_are_not() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(1), EPOCH, action(5, &[2]));
    tracker.add(load(1), EPOCH, action(6, &[3]));
    let sync = tracker.route(by_index).unwrap();
    assert!(tracker.take_batches().is_empty() && tracker.take_completed().is_empty());
    tracker.on_metadata_synced(sync);
    tracker.retry_deferred();
    tracker.route(by_index);
    assert_eq!(tracker.take_completed(), [(load(1), action(6, &[3]))]);
    assert_eq!(tracker.deferred(), 1, "one marker waits for a leader");
}

#[test]
fn a_partition_that_lagging_metadata_lacks_gets_its_marker() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(1), EPOCH, action(5, &[3]));
    let sync = tracker.route(by_index).unwrap();
    // This transaction's partition may have been created after the sync began.
    tracker.add(load(1), EPOCH, action(6, &[0]));
    tracker.on_metadata_synced(sync);
    tracker.retry_deferred();
    assert!(tracker.route(|_| MarkerDestination::Missing).is_some());
    assert_eq!(tracker.take_completed(), [(load(1), action(5, &[3]))]);
    tracker.retry_deferred();
    assert_eq!(tracker.route(by_index), None);
    assert_eq!(tracker.take_batches(), [(nth(1, NODE_A), vec![(EPOCH, action(6, &[0]))])]);
}

#[test]
fn a_later_coordinator_takes_over() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(1), EPOCH, action(5, &[0]));
    tracker.route(by_index);
    tracker.take_batches();
    tracker.on_response(nth(1, NODE_A), response(5, 0, MarkerOutcome::CoordinatorFenced));
    assert!(tracker.take_completed().is_empty() && tracker.deferred() == 0);
    // This broker becomes the coordinator again while its last batch is in flight.
    tracker.add(load(1), EPOCH, action(5, &[0]));
    tracker.route(by_index);
    assert_eq!(tracker.take_batches().len(), 1);
    tracker.add(load(2), LATER_EPOCH, action(5, &[0]));
    tracker.on_response(nth(2, NODE_A), response(5, 0, MarkerOutcome::Done));
    assert!(tracker.take_completed().is_empty(), "the response belongs to the earlier request");
    tracker.route(by_index);
    assert_eq!(tracker.take_batches(), [(nth(3, NODE_A), vec![(LATER_EPOCH, action(5, &[0]))])]);
}

#[test]
fn a_response_for_an_earlier_epoch_is_ignored() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(1), EPOCH, action(5, &[0]));
    tracker.route(by_index);
    assert_eq!(tracker.take_batches().len(), 1);
    // Another broker was the coordinator meanwhile, and now this one is again.
    tracker.add(load(2), LATER_EPOCH, action(5, &[0]));
    tracker.on_response(nth(1, NODE_A), response(5, 0, MarkerOutcome::CoordinatorFenced));
    tracker.route(by_index);
    let present = |number| [(nth(number, NODE_A), vec![(LATER_EPOCH, action(5, &[0]))])];
    assert_eq!(tracker.take_batches(), present(2));
    // A late action of the earlier epoch does not replace the current one.
    tracker.add(load(1), EPOCH, action(5, &[0]));
    tracker.on_failure(nth(2, NODE_A));
    tracker.retry_deferred();
    tracker.route(by_index);
    assert_eq!(tracker.take_batches(), present(3));
}

#[test]
fn a_reissued_action_waits_for_the_requests_of_earlier_loads_in_its_epoch() {
    for (epoch, waits) in [(EPOCH, true), (LATER_EPOCH, false)] {
        let mut tracker = MarkerTracker::default();
        for (load, epoch) in [(load(1), EPOCH), (load(2), epoch), (load(3), epoch)] {
            tracker.add(load, epoch, action(5, &[0]));
            tracker.route(by_index);
            assert_eq!(tracker.take_batches().len(), 1);
        }
        tracker.on_response(nth(3, NODE_A), response(5, 0, MarkerOutcome::Done));
        assert!(tracker.take_completed().is_empty(), "the second load's marker is in flight");
        tracker.on_response(nth(2, NODE_A), response(5, 0, MarkerOutcome::Done));
        if waits {
            assert!(tracker.take_completed().is_empty(), "the first load's marker is in flight");
            tracker.on_response(nth(1, NODE_A), response(5, 0, MarkerOutcome::Done));
        }
        assert_eq!(tracker.take_completed(), [(load(3), action(5, &[0]))]);
    }
}

#[test]
fn a_late_action_of_a_replaced_load_sends_no_marker() {
    let mut tracker = MarkerTracker::default();
    tracker.add(load(2), EPOCH, action(5, &[0]));
    tracker.route(by_index);
    tracker.take_batches();
    tracker.on_response(nth(1, NODE_A), response(5, 0, MarkerOutcome::Done));
    assert_eq!(tracker.take_completed(), [(load(2), action(5, &[0]))]);
    // The producer's next transaction may have begun.
    tracker.add(load(1), EPOCH, action(5, &[0]));
    tracker.route(by_index);
    assert!(tracker.take_batches().is_empty());
}
