//! The simulation tests that CI runs: determinism of a seed, seeds of each scenario, and planted bugs that must be
//! found.
//!
//! A failing seed is printed with the command that replays it.

use std::io::Write as _;
use std::process::{Command, Output};

/// How long faults go on in one seed here, in simulated milliseconds.
const MILLIS: &str = "5000";

fn simulation(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-simulation"));
    command.args(args).args(["--millis", MILLIS]);
    command.output().expect("the simulation starts")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Asserts that every seed of a range passes, and returns the printed summary.
fn assert_seeds_pass(scenario: &str, first: u64, seeds: u64) -> String {
    let output = simulation(&["soak", scenario, &first.to_string(), &seeds.to_string()]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// The step `short-simulation`. The tests outside this module continue with the next seeds.
mod short {
    #[test]
    fn one_broker() {
        super::assert_seeds_pass("single", 1, 4);
    }

    #[test]
    fn three_brokers() {
        super::assert_seeds_pass("cluster", 1, 3);
    }

    #[test]
    fn random_actions_and_faults() {
        super::assert_seeds_pass("random", 1, 3);
    }
}

#[test]
fn random_actions_and_faults_keep_safety_progress_and_true_health() {
    let summary = assert_seeds_pass("random", 4, 40);
    assert!(summary.contains(" offset gaps"), "no mirror was checked: {summary}");
    assert!(!summary.contains(" 0 promotions"), "no promotion was checked: {summary}");
    assert!(summary.contains(" shortages"), "no work waited for memory: {summary}");
    assert!(summary.contains(" rows compared"), "no table was checked: {summary}");
    assert!(!summary.contains(" 0 given to workers"), "no share group got a record: {summary}");
}

/// Asserts that a seed of `random` passes, and that its timeline has these texts.
fn assert_seed_shows(seed: &str, expected: &[&str]) {
    let output = simulation(&["run", "random", seed, "--details"]);
    let text = text(&output);
    assert!(output.status.success(), "{text}");
    assert!(expected.iter().all(|one| text.contains(one)), "{expected:?} are not all in {text}");
}

#[test]
fn a_clone_is_rejected_and_reported() {
    assert_seed_shows("40", &["is a clone of"]);
}

#[test]
fn undeletable_backups_are_reported_until_they_are_deleted() {
    assert_seed_shows("22", &["reports the denied deletes", "reports no failing task"]);
}

#[test]
fn an_unmounted_store_loses_nothing() {
    assert_seed_shows("46", &["fault: UnmountStore"]);
}

#[test]
fn uploaded_records_are_restored_after_random_faults() {
    assert_seed_shows("54", &["are restored"]);
}

#[test]
fn bit_rot_is_repaired_while_disks_are_lost() {
    assert_seed_shows("120", &["is damaged: ", "fault: ReplaceDisks"]);
}

#[test]
fn records_and_producers_expire() {
    assert_seed_shows("62", &["have expired"]);
}

/// Few random runs damage a compacted topic, so these seeds were chosen for it.
#[test]
fn combined_damage_loses_nothing_that_the_backup_has() {
    let timelines = ["90270", "119262"].map(|seed| {
        let output = simulation(&["run", "random", seed, "--details"]);
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    });
    assert!(timelines.concat().contains("from the backup"), "no election used the backup");
}

/// Returns the timeline of a case of `commits`, which must pass.
fn commit_case(case: u64) -> String {
    let output = simulation(&["run", "commits", &case.to_string(), "--details"]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// `soak commits 0 741` interrupts every step.
#[test]
fn a_table_survives_a_pause_before_a_commit_and_a_kill_after_it() {
    let uninterrupted = commit_case(349);
    for operation in ["Append", "Replace"] {
        let note = format!("{operation} is current after step ");
        let step =
            uninterrupted.lines().find_map(|line| line.split_once(&note)?.1.parse::<u64>().ok());
        let step = step.unwrap_or_else(|| panic!("no {operation} in {uninterrupted}"));
        let (killed, paused) = (commit_case(step), commit_case(350 + step - 1));
        assert!(killed.contains(&note) && killed.contains("fault: Kill"), "{killed}");
        assert!(!paused.contains(&note) && paused.contains("fault: Pause"), "{paused}");
    }
}

#[test]
fn a_killed_table_writer_leaves_no_orphan() {
    assert!(commit_case(705).contains("fault: Kill"));
}

#[test]
fn a_day_without_the_store_delays_only_the_table() {
    commit_case(740);
}

#[test]
fn one_seed_gives_one_trace() {
    let runs = [
        ("single", "11"),
        ("cluster", "3"),
        ("random", "11"),
        ("random", "12"),
        ("repeats", "1"),
        ("absences", "2"),
    ];
    let runs = runs.into_iter().chain([("queues", "1"), ("tiers", "1")]);
    for (scenario, seed) in runs {
        let [first, second] = [0, 1].map(|_| text(&simulation(&["run", scenario, seed])));
        assert!(first.contains("trace="), "{first}");
        assert_eq!(first, second, "{scenario} {seed} is not deterministic");
    }
}

/// About half of these disks keep any subset of their unsynced blocks.
#[test]
fn one_broker_passes_all_checks() {
    assert_seeds_pass("single", 5, 14);
}

#[test]
fn three_brokers_lose_nothing_over_quick_restarts() {
    assert_seeds_pass("restarts", 1001, 6);
}

#[test]
fn three_brokers_lose_nothing() {
    assert_seeds_pass("cluster", 4, 5);
}

#[test]
fn three_brokers_lose_nothing_with_a_spare_follower() {
    assert_seeds_pass("spares", 1, 5);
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
    assert_seeds_pass("queue", 1, 6);
    assert_seeds_pass("queues", 1, 6);
}

/// Includes every kind of object store fault.
#[test]
fn tiered_storage_loses_nothing() {
    let summary = ["tier", "tiers", "archives"].map(|scenario| assert_seeds_pass(scenario, 1, 4));
    for summary in &summary[..2] {
        assert!(!summary.contains(" 0 evictions"), "no local segment was evicted: {summary}");
    }
}

/// Fetch and ShareFetch, from the disk and from the object store.
#[test]
fn topics_that_are_read_at_once_are_not_mixed_up() {
    let summary = assert_seeds_pass("topics", 1, 3);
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
    assert_seeds_pass("gone", 1, 4);
}

#[test]
fn a_corrupt_replica_is_repaired_from_the_others() {
    assert_seeds_pass("decay", 1, 6);
}

#[test]
fn no_offset_is_reused_after_corruption() {
    assert_seeds_pass("rot", 1, 6);
}

#[test]
fn replayed_requests_take_effect_once() {
    assert_seeds_pass("repeats", 1, 6);
}

/// Transactions copy each record exactly once and commit its offset, despite crashes.
#[test]
fn transactions_are_atomic_on_one_broker() {
    assert_seeds_pass("copies", 1, 6);
}

/// Coordinators and leaders move, and requests are replayed during the next transaction.
#[test]
fn transactions_are_atomic_on_three_brokers() {
    assert_seeds_pass("handovers", 1, 4);
}

/// A broker loses power right after it writes to the output topic.
#[test]
fn transactions_are_atomic_with_faults_at_their_markers() {
    assert_seeds_pass("ends", 1, 4);
    assert_seeds_pass("markers", 1, 3);
}

#[test]
fn votes_survive_power_cuts() {
    assert_seeds_pass("elections", 1, 6);
}

#[test]
fn replicas_catch_up_by_snapshot_after_long_outages() {
    let summary = assert_seeds_pass("absences", 21, 10);
    let snapshots =
        summary.split(" logs shipped").next().and_then(|before| before.rsplit(' ').next());
    let snapshots: u32 = snapshots.and_then(|count| count.parse().ok()).unwrap_or(0);
    assert!(snapshots >= 5, "{summary}");
}

/// Three seeds of a lasting fault give the controller each role in it.
#[test]
fn partitions_are_served_during_any_cut_among_brokers() {
    assert_seeds_pass("isolated", 1, 3);
    assert_seeds_pass("link", 1, 3);
    assert_seeds_pass("one-way", 1, 3);
    assert_seeds_pass("no-outbound", 1, 3);
    assert_seeds_pass("blocked-port", 1, 3);
}

#[test]
fn partitions_are_served_while_a_disk_hangs() {
    assert_seeds_pass("hanging-syncs", 1, 3);
}

#[test]
fn partitions_are_served_while_a_broker_is_paused() {
    assert_seeds_pass("paused", 1, 3);
}

#[test]
fn a_returning_replica_enters_the_isr_only_with_what_was_committed() {
    assert_seeds_pass("returning", 1, 3);
}

#[test]
fn replaced_disks_get_their_replicas_and_votes_back() {
    assert_seeds_pass("replaced-disks", 1, 3);
}

#[test]
fn a_broker_with_a_full_disk_stays_up_and_restarts() {
    assert_seeds_pass("full-disk", 1, 3);
}

#[test]
fn a_broker_outlasts_a_shortage_of_file_descriptors() {
    assert_seeds_pass("out-of-files", 1, 3);
}

/// Asserts that one of the first 200 seeds finds a planted bug, by a failed check or a panic and not by a
/// timeout.
fn assert_found(scenario: &str, bug: &str) {
    assert_found_by(scenario, bug, &["  C", "  panic", "  diverged"]);
}

/// The seeds that last found the bugs that few seeds find. The search starts there and wraps around, so a
/// stale entry only costs time.
const LAST_FOUND_BY: [(&str, &str, u64); 7] = [
    ("markers", "early-marker", 2),
    ("spares", "held-is-answered", 26),
    ("elections", "vote-not-synced", 14),
    ("cluster", "ack-before-fsync", 10),
    ("single", "wal-skips-segment-sync", 48),
    ("random", "no-dedup", 10),
    ("rot", "truncate-on-bad-checksum", 16),
];

fn assert_found_by(scenario: &str, bug: &str, prefixes: &[&str]) {
    let entry = LAST_FOUND_BY.iter().find(|entry| (entry.0, entry.1) == (scenario, bug));
    let first = entry.map_or(1, |entry| entry.2);
    for seed in (first..=200).chain(1..first) {
        let output = simulation(&["run", scenario, &seed.to_string(), "--brief", "--bug", bug]);
        assert_ne!(output.status.code(), Some(2), "{bug} is not known");
        let text = text(&output);
        if text.lines().any(|line| prefixes.iter().any(|prefix| line.starts_with(prefix))) {
            println!("seed {seed} of {scenario} finds {bug}");
            if !(first..first + 3).contains(&seed) {
                // The test runner does not capture this, so a run that passes shows it too.
                writeln!(
                    std::io::stderr(),
                    "to save time, put ({scenario:?}, {bug:?}, {seed}) in LAST_FOUND_BY"
                )
                .expect("stderr is open");
            }
            return;
        }
    }
    panic!("{bug} was not found in 200 seeds of {scenario}");
}

#[test]
fn an_acknowledgement_before_the_sync_is_found() {
    assert_found("single", "ack-before-fsync");
    assert_found("cluster", "ack-before-fsync");
}

#[test]
fn batches_that_are_appended_again_are_found() {
    assert_found("single", "no-dedup");
    assert_found("cluster", "no-dedup");
    assert_found_by("random", "no-dedup", &["  safety-duplicate"]);
}

#[test]
fn an_unreported_aborted_transaction_is_found() {
    assert_found("copies", "short-aborted-list");
}

/// This needs a leader that can respond to the coordinator but cannot reach its followers.
#[test]
fn a_marker_that_is_acknowledged_before_it_is_durable_is_found() {
    assert_found_by("markers", "early-marker", &["  C"]);
}

/// Without the epoch bump, a producer's next transaction is mistaken for the one that has ended.
#[test]
fn a_missing_epoch_bump_is_found() {
    assert_found_by("copies", "no-new-epoch", &["  progress-applications", "  C"]);
}

/// No wrong data is visible: the transaction never ends, and the clients make no progress.
#[test]
fn a_decision_that_a_coordinator_forgets_is_found() {
    assert_found_by("copies", "forget-prepared", &["  progress-applications"]);
}

#[test]
fn truncation_at_a_bad_checksum_is_found() {
    assert_found("rot", "truncate-on-bad-checksum");
}

/// A voter helps to elect two leaders in one term. Their entries are then confused, and the replicas diverge.
/// This needs the preset `elections`.
#[test]
fn a_vote_that_is_given_before_it_is_synced_is_found() {
    assert_found("elections", "vote-not-synced");
}

/// This also proves that these runs have spare followers, and that a leader dies while it has one.
#[test]
fn a_record_that_counts_while_it_waits_for_a_spare_follower_is_found() {
    assert_found_by("spares", "held-is-answered", &["  C"]);
}

#[test]
fn a_record_locked_by_two_members_is_found() {
    assert_found("queue", "lock-twice");
}

#[test]
fn redelivery_of_an_accepted_record_is_found() {
    assert_found("queues", "forget-accepted");
}

#[test]
fn a_missing_dead_letter_is_found() {
    assert_found("queue", "no-letter");
}

#[test]
fn a_forgotten_backoff_is_found() {
    assert_found_by("queue", "forget-backoff", &["  C32"]);
}

#[test]
fn a_wal_checkpoint_that_syncs_no_segment_is_found() {
    assert_found("single", "wal-skips-segment-sync");
}

#[test]
fn local_deletion_before_the_upload_is_found() {
    assert_found("tiers", "early-eviction");
}

#[test]
fn a_restore_that_delivers_aborted_records_or_reuses_offsets_is_found() {
    assert_found_by("restore", "restore-leaves-open", &["  C26"]);
    assert_found_by("restore", "restore-reuses-offsets", &["  C29"]);
}

#[test]
fn a_missing_relay_around_a_cut_link_is_found() {
    assert_found_by("link", "no-relay", &["  C30"]);
}
