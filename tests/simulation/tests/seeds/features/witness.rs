//! Each case in which the witness meets a fault or another feature occurs in some seed, which passes.
//!
//! Mixed releases need two binaries, so `tests/faults/even-replicas` has that case.

use ottla_simulation::scenario::random::Feature::{
    DedicatedControllers, EvenFactors, LostMajority, OldCopyOfOne, Restore,
};

use super::Evidence::Line;
use super::assert_shown;
use crate::{assert_seeds_pass, search};

#[test]
fn the_link_between_two_replicas_is_cut() {
    assert_seeds_pass("link-rf2", 1, 3);
    assert_seeds_pass("one-way-rf2", 1, 3);
}

#[test]
fn the_holder_fails_and_the_stale_replica_returns() {
    assert_shown(&[EvenFactors], &[Line("waits for its holder")]);
}

#[test]
fn the_controllers_fail_during_a_grant() {
    assert_shown(
        &[DedicatedControllers, EvenFactors],
        &[Line("keeps its grant without controllers")],
    );
}

#[test]
fn the_disk_of_one_replica_is_replaced() {
    assert_seeds_pass("replaced-disks-rf2", 2, 2);
}

#[test]
fn the_holder_loses_entries_and_the_operator_elects_a_replica() {
    assert_shown(&[EvenFactors], &[Line("loses entries of t"), Line("Unclean election of t")]);
}

#[test]
fn a_disk_is_restored() {
    assert_shown(&[EvenFactors, OldCopyOfOne], &[Line("goes back to its copy")]);
}

#[test]
fn a_move_is_cancelled() {
    let is_cancelled = |line: &str| line.contains("cancel the move of") && line.ends_with(": None");
    search(&["random", "--features", EvenFactors.name()], "a cancelled move", |run| {
        run.lines().any(is_cancelled)
    });
}

#[test]
fn the_controllers_are_recovered_or_the_cluster_is_restored() {
    assert_shown(&[EvenFactors, LostMajority], &[Line("are lost; recover from")]);
    assert_shown(&[EvenFactors, Restore], &[Line("are restored")]);
}

#[test]
fn a_replica_of_a_tiered_or_compacted_topic_returns() {
    assert_seeds_pass("tiers-rf2", 1, 2);
    assert_seeds_pass("absences-rf2", 1, 2);
    assert_shown(&[EvenFactors], &[Line("works with half of its replicas"), Line("partial=1")]);
}

#[test]
fn the_coordinators_topics_have_even_factors() {
    assert_seeds_pass("handovers-rf4", 1, 1);
    assert_seeds_pass("queues-rf2", 1, 2);
}
