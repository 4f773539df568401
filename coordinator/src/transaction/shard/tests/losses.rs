//! Transactions whose partitions have an unclean election.

use std::sync::Arc;

use super::fixture::*;
use crate::shard::TransactionResult::{Abort, Commit};
use crate::transaction::{EndVersion, TransactionError, TransactionState};

fn elect(fixture: &mut Fixture, partition: i32) {
    let elections = Arc::make_mut(&mut fixture.settings.lossy_elections);
    *elections.entry(("t".into(), partition)).or_default() += 1;
}

#[test]
fn a_running_transaction_cannot_commit_even_if_its_coordinator_missed_the_election() {
    for learn in [Fixture::apply_settings, Fixture::restart] {
        for version in [EndVersion::SameEpoch, EndVersion::NewEpoch] {
            let mut fixture = Fixture::new();
            let writer = fixture.open_transaction();
            fixture.add(writer, "u", 0).unwrap();
            elect(&mut fixture, 0);
            learn(&mut fixture);
            let [action] = &fixture.actions[..] else { panic!("{:?}", fixture.actions) };
            assert_eq!((action.result, action.partitions.len()), (Abort, 2));
            let ended = fixture.end_as(writer, Commit, version);
            assert_eq!(ended, Err(TransactionError::ProducerFenced));
        }
    }
}

#[test]
fn an_election_of_a_partition_that_is_added_later_has_no_effect() {
    let mut fixture = Fixture::new();
    let writer = fixture.open_transaction();
    elect(&mut fixture, 1);
    fixture.apply_settings();
    fixture.add(writer, "t", 1).unwrap();
    fixture.restart();
    assert_eq!(fixture.state(), TransactionState::Ongoing);
    fixture.end(writer, Commit).unwrap();
    elect(&mut fixture, 1);
    fixture.apply_settings();
    assert_eq!(fixture.state(), TransactionState::PrepareCommit, "a decision never changes");
}
