//! Markers on their way, step by step.

use ottla_protocol::model::ProducerEpoch;

use super::*;
use crate::shard::{Producer, TransactionResult};
use crate::transaction::EndVersion;

const PLACE: Place = (3, LeaderEpoch(7));
const HERE: NodeId = NodeId(1);
const THERE: NodeId = NodeId(2);

fn order(id: i64, partitions: &[i32]) -> MarkersOrder {
    MarkersOrder {
        transactional_id: "id".into(),
        producer: Producer { id: ProducerId(id), epoch: ProducerEpoch(1) },
        result: TransactionResult::Commit,
        partitions: [("t".into(), partitions.iter().copied().collect())].into(),
        version: EndVersion::NewEpoch,
    }
}

fn by_index(partition: &TopicPartition) -> Whereabouts {
    match partition.partition.get() {
        0 => Whereabouts::LedBy(HERE),
        1 => Whereabouts::LedBy(THERE),
        2 => Whereabouts::Leaderless,
        _ => Whereabouts::Gone,
    }
}

fn answer(
    id: i64,
    at: i32,
    outcome: MarkerOutcome,
) -> [(ProducerId, TopicPartition, MarkerOutcome); 1] {
    [(ProducerId(id), TopicPartition::new("t", at), outcome)]
}

/// The letter of this number, counted from 1.
const fn nth(number: u64, node: NodeId) -> LetterId {
    LetterId { node, number }
}

#[test]
fn an_end_is_complete_once_all_partitions_have_heard() {
    let mut ledger = MarkerLedger::default();
    let now = MonoTime::default();
    ledger.add(PLACE, order(5, &[0, 1]));
    ledger.address(by_index, now);
    let first = vec![(PLACE.1, order(5, &[0]))];
    let second = vec![(PLACE.1, order(5, &[1]))];
    assert_eq!(ledger.letters(), [(nth(1, HERE), first), (nth(2, THERE), second)]);
    ledger.on_answer(nth(1, HERE), answer(5, 0, MarkerOutcome::Settled));
    assert!(ledger.completed().is_empty());
    ledger.on_answer(nth(2, THERE), answer(5, 1, MarkerOutcome::Settled));
    assert_eq!(ledger.completed(), [(PLACE, order(5, &[0, 1]))]);
    assert!(ledger.put_off() == 0 && ledger.completed().is_empty());
}

#[test]
fn a_broker_has_a_few_letters_at_once_and_then_gets_the_rest_in_one() {
    let mut ledger = MarkerLedger::default();
    let mut send = |id| {
        ledger.add(PLACE, order(id, &[0]));
        ledger.address(by_index, MonoTime::default());
        ledger.letters().len()
    };
    assert_eq!((1..=10).map(&mut send).collect::<Vec<_>>(), [1, 1, 1, 1, 1, 1, 1, 1, 0, 0]);
    // An answer says nothing of what other letters have.
    ledger.on_answer(nth(3, HERE), answer(3, 0, MarkerOutcome::Settled));
    assert_eq!((ledger.completed(), ledger.put_off()), (vec![(PLACE, order(3, &[0]))], 0));
    let rest = vec![(PLACE.1, order(9, &[0])), (PLACE.1, order(10, &[0]))];
    assert_eq!(ledger.letters(), [(nth(9, HERE), rest)]);
}

#[test]
fn what_failed_is_tried_again() {
    for silent in [true, false] {
        let mut ledger = MarkerLedger::default();
        ledger.add(PLACE, order(5, &[0]));
        ledger.address(by_index, MonoTime::default());
        let (id, sent) = ledger.letters().remove(0);
        match silent {
            true => ledger.on_silence(id),
            false => ledger.on_answer(id, answer(5, 0, MarkerOutcome::Again)),
        }
        assert!(ledger.put_off() == 1 && ledger.completed().is_empty());
        ledger.try_again();
        ledger.address(by_index, MonoTime::default());
        assert_eq!(ledger.letters(), [(nth(2, HERE), sent)]);
    }
}

#[test]
fn partitions_without_a_leader_are_waited_for_and_deleted_ones_are_not() {
    let mut ledger = MarkerLedger::default();
    let now = MonoTime::default();
    ledger.add(PLACE, order(5, &[2]));
    ledger.add(PLACE, order(6, &[3]));
    ledger.address(by_index, now);
    assert!(ledger.letters().is_empty() && ledger.completed().is_empty());
    ledger.try_again();
    ledger.address(by_index, now.plus(GONE_AFTER));
    assert_eq!(ledger.completed(), [(PLACE, order(6, &[3]))]);
    assert_eq!(ledger.put_off(), 1, "for a leader");
}

#[test]
fn a_later_coordinator_takes_over() {
    let mut ledger = MarkerLedger::default();
    ledger.add(PLACE, order(5, &[0]));
    ledger.address(by_index, MonoTime::default());
    ledger.letters();
    ledger.on_answer(nth(1, HERE), answer(5, 0, MarkerOutcome::Superseded));
    assert!(ledger.completed().is_empty() && ledger.put_off() == 0);
    // This broker is it, once more, while the last letter is still under way.
    ledger.add(PLACE, order(5, &[0]));
    ledger.address(by_index, MonoTime::default());
    assert_eq!(ledger.letters().len(), 1);
    let later = (3, LeaderEpoch(9));
    ledger.add(later, order(5, &[0]));
    ledger.on_answer(nth(2, HERE), answer(5, 0, MarkerOutcome::Settled));
    assert!(ledger.completed().is_empty(), "the answer was to the first order");
    ledger.address(by_index, MonoTime::default());
    assert_eq!(ledger.letters(), [(nth(3, HERE), vec![(later.1, order(5, &[0]))])]);
}

#[test]
fn an_answer_to_an_earlier_term_ends_nothing_of_the_present_one() {
    let mut ledger = MarkerLedger::default();
    let now = MonoTime::default();
    ledger.add(PLACE, order(5, &[0]));
    ledger.address(by_index, now);
    assert_eq!(ledger.letters().len(), 1);
    // Another broker coordinated meanwhile, and this one does once more.
    let later = (PLACE.0, LeaderEpoch(9));
    ledger.add(later, order(5, &[0]));
    ledger.on_answer(nth(1, HERE), answer(5, 0, MarkerOutcome::Superseded));
    ledger.address(by_index, now);
    let present = |number| [(nth(number, HERE), vec![(later.1, order(5, &[0]))])];
    assert_eq!(ledger.letters(), present(2));
    // An order of the earlier term that comes late does not take its place.
    ledger.add(PLACE, order(5, &[0]));
    ledger.on_silence(nth(2, HERE));
    ledger.try_again();
    ledger.address(by_index, now);
    assert_eq!(ledger.letters(), present(3));
}
