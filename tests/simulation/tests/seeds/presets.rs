//! A few seeds of each preset. `cargo xtask simulation soak PRESET FIRST COUNT` runs more.

use crate::{assert_seeds_pass, counter, search, simulation, text};

/// About half of these disks keep any subset of their unsynced blocks.
#[test]
fn one_broker_passes_all_checks() {
    assert_seeds_pass("single", 5, 4);
}

#[test]
fn three_brokers_lose_nothing_over_quick_restarts() {
    assert_seeds_pass("restarts", 1, 1);
}

#[test]
fn three_brokers_lose_nothing() {
    assert_seeds_pass("cluster", 4, 1);
}

#[test]
fn three_brokers_lose_nothing_with_a_spare_follower() {
    assert_seeds_pass("spares", 1, 1);
}

#[test]
fn two_and_four_replicas_lose_nothing() {
    assert_seeds_pass("cluster-rf2", 1, 2);
    assert_seeds_pass("cluster-rf4", 1, 1);
    assert_seeds_pass("handovers-rf2", 1, 1);
    assert_seeds_pass("deposed-rf2", 1, 1);
}

#[test]
fn two_replicas_are_served_while_one_is_cut_off_hangs_or_is_replaced() {
    assert_seeds_pass("isolated-rf2", 1, 2);
    assert_seeds_pass("hanging-syncs-rf2", 1, 1);
    assert_seeds_pass("replaced-disks-rf2", 1, 1);
}

/// With seed 1 the cluster grows to five brokers. With seed 2 it grows to four and loses one.
#[test]
fn the_balancer_converges_after_faults_and_then_moves_nothing() {
    assert_seeds_pass("balancing", 1, 1);
    let [first, second] = [0, 1].map(|_| simulation(&["run", "balancing", "2"]));
    assert!(first.status.success(), "{}", text(&first));
    assert_eq!(text(&first), text(&second), "balancing 2 is not deterministic");
}

#[test]
fn a_share_group_delivers_each_record_until_it_is_finished() {
    assert_seeds_pass("queue", 1, 2);
    assert_seeds_pass("queues", 1, 1);
}

/// The faults include those of the object store.
#[test]
fn tiered_storage_loses_nothing() {
    let summary = ["tier", "tiers", "archives"].map(|scenario| assert_seeds_pass(scenario, 1, 2));
    for summary in &summary[..2] {
        assert!(!summary.contains(" 0 evictions"), "no local segment was evicted: {summary}");
    }
}

/// Fetch and ShareFetch, from the disk and from the object store.
#[test]
fn topics_that_are_read_at_once_are_not_mixed_up() {
    let summary = assert_seeds_pass("topics", 1, 2);
    assert!(!summary.contains(" 0 given to workers"), "no share consumer got a record: {summary}");
}

/// With transactions running at the loss, and with the old cluster coming back.
#[test]
fn a_restore_yields_a_prefix_of_what_was_committed() {
    assert_seeds_pass("restore", 1, 2);
    assert_seeds_pass("restores", 1, 1);
    assert_seeds_pass("cut-off", 1, 1);
}

/// A change of replicas or voters that depends on the lost node would cause a permanent outage.
#[test]
fn three_brokers_continue_after_the_fourth_is_lost() {
    assert_seeds_pass("gone", 1, 1);
}

#[test]
fn a_corrupt_replica_is_repaired_from_the_others() {
    assert_seeds_pass("decay", 1, 2);
}

#[test]
fn no_offset_is_reused_after_corruption() {
    assert_seeds_pass("rot", 1, 2);
}

#[test]
fn replayed_requests_take_effect_once() {
    assert_seeds_pass("repeats", 1, 1);
}

/// Transactions copy each record exactly once and commit its offset, despite crashes.
#[test]
fn transactions_are_atomic_on_one_broker() {
    assert_seeds_pass("copies", 1, 2);
}

/// Coordinators and leaders move, and requests are replayed during the next transaction.
#[test]
fn transactions_are_atomic_on_three_brokers() {
    assert_seeds_pass("handovers", 1, 1);
}

/// A broker loses power right after it writes to the output topic.
#[test]
fn transactions_are_atomic_with_faults_at_their_markers() {
    assert_seeds_pass("ends", 1, 1);
    assert_seeds_pass("markers", 1, 1);
}

#[test]
fn votes_survive_power_cuts() {
    assert_seeds_pass("elections", 1, 1);
}

#[test]
fn replicas_catch_up_by_snapshot_after_long_outages() {
    let mut snapshots = 0;
    search(&["absences"], "five snapshots", |run| {
        snapshots += counter(run, "shipped=");
        snapshots >= 5
    });
}

#[test]
fn compacted_replicas_catch_up_by_partial_and_whole_copies() {
    let mut missing = vec!["partial=", "whole="];
    search(&["random"], "each kind of copy", |run| {
        let copies = run.lines().find(|line| line.contains("copies: ")).unwrap();
        missing.retain(|kind| copies.split(' ').any(|word| word.strip_prefix(*kind) == Some("0")));
        missing.is_empty()
    });
}

/// Seeds 1 to 3 of a lasting fault give the controller each role in it, so the faults take turns with them.
#[test]
fn partitions_are_served_during_any_cut_among_brokers() {
    assert_seeds_pass("isolated", 1, 3);
    assert_seeds_pass("link", 1, 1);
    assert_seeds_pass("one-way", 2, 1);
    assert_seeds_pass("no-outbound", 3, 1);
    assert_seeds_pass("blocked-port", 1, 1);
}

#[test]
fn partitions_are_served_while_a_disk_hangs() {
    assert_seeds_pass("hanging-syncs", 2, 1);
}

#[test]
fn partitions_are_served_while_a_broker_is_paused() {
    assert_seeds_pass("paused", 3, 1);
}

#[test]
fn a_returning_replica_enters_the_isr_only_with_what_was_committed() {
    assert_seeds_pass("returning", 1, 1);
}

#[test]
fn a_deposed_leader_reports_no_stale_end_offset() {
    assert_seeds_pass("deposed", 2, 1);
}

#[test]
fn a_replaced_leader_does_not_resume() {
    assert_seeds_pass("replaced", 3, 1);
}

#[test]
fn planned_changes_never_show_a_partition_without_a_leader() {
    assert_seeds_pass("planned", 1, 1);
    assert_seeds_pass("planned-slow", 2, 1);
}

/// Two seeds have both kinds of disk.
#[test]
fn background_work_keeps_up_with_producers_that_fill_the_disks() {
    assert_seeds_pass("catch-up", 1, 2);
    assert_seeds_pass("busy-table", 1, 1);
}

#[test]
fn neither_a_slow_follower_nor_a_hot_partition_holds_up_the_others() {
    assert_seeds_pass("slow-follower", 1, 1);
    assert_seeds_pass("hot-partition", 1, 1);
}

#[test]
fn no_leader_moves_when_all_brokers_suffer_alike() {
    assert_seeds_pass("all-outage", 1, 1);
    assert_seeds_pass("all-stall", 1, 1);
    assert_seeds_pass("all-slow", 1, 1);
}

#[test]
fn a_slow_broker_gives_up_its_leaders_and_gets_them_back() {
    assert_seeds_pass("slow-disk", 1, 1);
    assert_seeds_pass("slow-disk-rf2", 1, 1);
    assert_seeds_pass("slow-network", 3, 1);
}

#[test]
fn replaced_disks_get_their_replicas_and_votes_back() {
    assert_seeds_pass("replaced-disks", 3, 1);
}

#[test]
fn a_broker_with_a_full_disk_stays_up_and_restarts() {
    assert_seeds_pass("full-disk", 1, 1);
}

#[test]
fn a_broker_outlasts_a_shortage_of_file_descriptors() {
    assert_seeds_pass("out-of-files", 2, 1);
}
