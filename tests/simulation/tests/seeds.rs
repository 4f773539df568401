//! What CI runs of the simulation: the same seed twice, hundreds of seeds, and known bugs put back.
//!
//! A failing seed is printed with the command that replays it.

use std::io::Write as _;
use std::process::{Command, Output};

/// How long faults go on in one seed here, in simulated milliseconds.
const MILLIS: &str = "5000";

fn simulation(words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-simulation"));
    command.args(words).args(["--millis", MILLIS]);
    command.output().expect("the simulation starts")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Every seed of a range passes; gives what was told of them.
fn passes(scenario: &str, first: u64, seeds: u64) -> String {
    let output = simulation(&["soak", scenario, &first.to_string(), &seeds.to_string()]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// What `cargo xtask test` runs. The tests outside this module continue with the next seeds.
mod short {
    #[test]
    fn one_broker() {
        super::passes("single", 1, 4);
    }

    #[test]
    fn three_brokers() {
        super::passes("cluster", 1, 3);
    }
}

#[test]
fn one_seed_gives_one_trace() {
    let runs =
        [("single", "11"), ("cluster", "3"), ("members", "2"), ("repeats", "1"), ("absences", "2")];
    let runs = runs.into_iter().chain([("queues", "1"), ("tiers", "1")]);
    for (scenario, seed) in runs {
        let [first, second] = [0, 1].map(|_| text(&simulation(&["run", scenario, seed])));
        assert!(first.contains("trace="), "{first}");
        assert_eq!(first, second, "{scenario} {seed}: two processes, two histories");
    }
}

#[test]
fn one_broker_keeps_its_promises() {
    passes("single", 5, 16);
}

#[test]
fn no_order_of_lost_blocks_matters() {
    passes("holes", 1, 12);
}

#[test]
fn three_brokers_forget_nothing_over_quick_restarts() {
    passes("restarts", 1001, 20);
}

#[test]
fn three_brokers_forget_nothing() {
    passes("cluster", 4, 17);
}

#[test]
fn three_brokers_forget_nothing_on_disks_that_lose_blocks_out_of_order() {
    passes("torn", 1, 12);
}

#[test]
fn three_brokers_forget_nothing_where_one_is_spared() {
    passes("spares", 1, 10);
}

#[test]
fn replicas_come_and_go() {
    passes("churn", 1, 12);
}

#[test]
fn replicas_and_the_voters_on_the_metadata_come_and_go() {
    passes("members", 1, 12);
}

#[test]
fn a_work_queue_gives_every_record_until_it_is_done_with_and_not_again() {
    passes("queue", 1, 12);
    passes("queues", 1, 12);
}

/// With disks that are lost, and a store that fails in every way that stores have.
#[test]
fn two_tiers_are_one_log() {
    let told = ["tier", "tiers", "losses", "archives"].map(|scenario| passes(scenario, 1, 8));
    for told in &told[..3] {
        assert!(!told.contains(" 0 evictions"), "nothing left a disk: {told}");
    }
}

/// Fetch and ShareFetch, from the disk and from the object store.
#[test]
fn topics_that_are_read_at_once_are_not_mixed_up() {
    let told = passes("topics", 1, 3);
    assert!(!told.contains(" 0 given to workers"), "no share consumer got a record: {told}");
}

/// With transactions running at the loss, and with the old cluster coming back.
#[test]
fn a_restore_yields_a_prefix_of_what_was_committed() {
    passes("restore", 1, 2);
    passes("restores", 1, 1);
    passes("cut-off", 1, 1);
}

/// A change of replicas or voters that needs the one who went would end service for good.
#[test]
fn three_go_on_where_the_fourth_never_comes_back() {
    passes("gone", 1, 12);
}

#[test]
fn rot_of_one_copy_is_got_back_from_the_others() {
    passes("decay", 1, 12);
}

#[test]
fn no_offset_behind_rot_becomes_another_records() {
    passes("rot", 1, 12);
}

#[test]
fn what_comes_twice_is_done_once() {
    passes("repeats", 1, 12);
}

/// Each record of a log is copied once by transactions, with its offset, whoever dies meanwhile.
#[test]
fn transactions_are_whole_on_one_broker() {
    passes("copies", 1, 12);
}

/// The same where coordinators and leaders move, and requests come again in the next transaction.
#[test]
fn transactions_are_whole_on_three() {
    passes("handovers", 1, 8);
}

/// The same where whoever writes to a log of copies loses its power at once.
#[test]
fn transactions_are_whole_where_their_ends_were_just_written() {
    passes("ends", 1, 8);
    passes("markers", 1, 3);
}

#[test]
fn voters_forget_nothing_in_elections() {
    passes("elections", 1, 12);
}

#[test]
fn replicas_that_were_away_for_long_get_the_log_that_the_others_have() {
    let told = passes("absences", 21, 20);
    let shipped = told.split(" logs shipped").next().and_then(|before| before.rsplit(' ').next());
    let shipped: u32 = shipped.and_then(|count| count.parse().ok()).unwrap_or(0);
    assert!(shipped >= 10, "{told}");
}

/// Three seeds of a lasting fault give the controller each role in it.
#[test]
fn partitions_are_served_during_any_cut_among_brokers() {
    passes("isolated", 1, 3);
    passes("link", 1, 3);
    passes("one-way", 1, 3);
    passes("no-outbound", 1, 3);
    passes("blocked-port", 1, 3);
}

#[test]
fn partitions_are_served_while_a_disk_hangs() {
    passes("hanging-syncs", 1, 3);
}

#[test]
fn partitions_are_served_while_a_broker_is_paused() {
    passes("paused", 1, 3);
}

#[test]
fn a_returning_replica_enters_the_isr_only_with_what_was_committed() {
    passes("returning", 1, 3);
}

#[test]
fn replaced_disks_get_their_replicas_and_votes_back() {
    passes("replaced-disks", 1, 3);
}

#[test]
fn a_broker_with_a_full_disk_stays_up_and_restarts() {
    passes("full-disk", 1, 3);
}

#[test]
fn a_broker_outlasts_a_shortage_of_file_descriptors() {
    passes("out-of-files", 1, 3);
}

/// A bug that is put back is found by one of the first 200 seeds: by what clients or replicas hold, not
/// by slowness.
fn is_found(scenario: &str, bug: &str) {
    is_found_by(scenario, bug, &["  C", "  panic"]);
}

/// The seeds that last found those bugs which few seeds find. A search begins there and goes round, so one
/// that is out of date costs time and nothing else.
const LAST_FOUND_BY: [(&str, u64); 4] = [
    ("early-marker", 4),
    ("held-is-answered", 6),
    ("leader-restore", 42),
    ("truncate-on-bad-checksum", 16),
];

fn is_found_by(scenario: &str, bug: &str, signs: &[&str]) {
    let first = LAST_FOUND_BY.iter().find(|(name, _)| *name == bug).map_or(1, |(_, seed)| *seed);
    for seed in (first..=200).chain(1..first) {
        let output = simulation(&["run", scenario, &seed.to_string(), "--bug", bug]);
        assert_ne!(output.status.code(), Some(2), "{bug} is not known");
        let text = text(&output);
        if text.lines().any(|line| signs.iter().any(|sign| line.starts_with(sign))) {
            println!("seed {seed} of {scenario} finds {bug}");
            if !(first..first + 3).contains(&seed) {
                // The test runner does not capture this, so a run that passes shows it too.
                writeln!(
                    std::io::stderr(),
                    "to save time in {scenario}, put ({bug:?}, {seed}) in LAST_FOUND_BY"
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
    is_found("single", "ack-before-fsync");
    is_found("cluster", "ack-before-fsync");
}

#[test]
fn batches_that_are_appended_again_are_found() {
    is_found("single", "no-dedup");
    is_found("cluster", "no-dedup");
}

#[test]
fn an_aborted_transaction_that_readers_are_not_told_of_is_found() {
    is_found("copies", "short-aborted-list");
}

/// It takes a leader that can answer the coordinator and cannot reach its followers.
#[test]
fn a_marker_that_is_acknowledged_before_it_is_durable_is_found() {
    is_found_by("markers", "early-marker", &["  C"]);
}

/// Whoever goes on after an end is taken for somebody whose transaction is over.
#[test]
fn an_end_without_a_new_epoch_is_found() {
    is_found_by("copies", "no-new-epoch", &["  liveness", "  C"]);
}

/// Nothing that is wrong is shown: the transaction never ends, and nobody gets on.
#[test]
fn a_decision_that_a_coordinator_forgets_is_found() {
    is_found_by("copies", "forget-prepared", &["  liveness"]);
}

#[test]
fn damage_that_is_cut_off_is_found() {
    is_found("rot", "truncate-on-bad-checksum");
}

/// A voter helps to elect two leaders of one term, and entries of one are then taken for those of the other:
/// replicas differ. It takes an election like those of `elections`.
#[test]
fn a_vote_that_is_given_before_it_is_synced_is_found() {
    is_found("elections", "vote-not-synced");
}

#[test]
fn a_leader_that_goes_on_in_its_term_after_a_restart_is_found() {
    is_found("restarts", "leader-restore");
}

/// So followers are spared in these runs, and a leader dies while one is.
#[test]
fn a_record_that_counts_while_it_waits_for_a_spare_follower_is_found() {
    is_found_by("spares", "held-is-answered", &["  C"]);
}

#[test]
fn a_record_that_two_members_have_is_found() {
    is_found("queue", "lock-twice");
}

#[test]
fn an_accepted_record_that_comes_again_is_found() {
    is_found("queues", "forget-accepted");
}

#[test]
fn a_record_that_is_given_up_without_a_letter_is_found() {
    is_found("queue", "no-letter");
}

#[test]
fn a_disk_that_lets_go_of_what_the_store_lacks_is_found() {
    is_found("tiers", "early-eviction");
}

#[test]
fn a_restore_that_delivers_aborted_records_or_reuses_offsets_is_found() {
    is_found_by("restore", "restore-leaves-open", &["  C26"]);
    is_found_by("restore", "restore-reuses-offsets", &["  C29"]);
}

#[test]
fn a_cut_link_that_nobody_relays_is_found() {
    is_found_by("link", "no-relay", &["  C30"]);
}
