//! The test that finds each planted bug. A bug without one does not compile.

use std::path::Path;

use ottla_planted_bugs::PlantedBug;

use self::Finder::{Scenario, UnitTest};
use crate::{SEARCH_SEEDS_MAX, simulation, text};

/// The checks of the history, and those that a broker makes itself. A timeout is not among them.
const SAFETY: &[&str] = &["C", "panic", "diverged"];
const WITNESS_TESTS: &str = "replication/src/raft/tests/witness.rs";
const EVEN_FACTORS: Finder = Scenario("random --features even-factors", &["safety"]);

enum Finder {
    /// A seed of this scenario must violate a check whose name has one of these prefixes.
    Scenario(&'static str, &'static [&'static str]),
    /// A test in this file activates the bug, because it needs an exact order of events.
    UnitTest(&'static str),
}

fn assert_found(bug: PlantedBug, finder: &Finder) {
    match finder {
        Scenario(scenario, checks) => {
            let is_found = (1..=SEARCH_SEEDS_MAX).any(|seed| violates(bug, scenario, seed, checks));
            assert!(is_found, "no seed of {scenario} finds {bug:?}");
        }
        UnitTest(file) => {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
            let call = format!("PlantedBug::{bug:?}.activate()");
            assert!(std::fs::read_to_string(path).unwrap().contains(&call), "{file} lacks {call}");
        }
    }
}

fn violates(bug: PlantedBug, scenario: &str, seed: u64, checks: &[&str]) -> bool {
    let line = format!("run {scenario} {seed} --brief");
    let args = Vec::from_iter(line.split(' '));
    let output = simulation(&[&args[..], &["--bug", bug.name()]].concat());
    let text = text(&output);
    assert_ne!(output.status.code(), Some(2), "{text}");
    let mut violations = text.lines().filter_map(|line| line.strip_prefix("  "));
    let is_found =
        violations.any(|violation| checks.iter().any(|check| violation.starts_with(check)));
    assert!(!is_found || simulation(&args).status.success(), "`{line}` fails without the bug too");
    is_found
}

macro_rules! tests {
    ($($test:ident: $bug:ident => $finders:expr,)*) => {
        const _: fn(PlantedBug) = |bug| match bug {
            $(PlantedBug::$bug => {})*
        };
        $(
            #[test]
            fn $test() {
                $finders.iter().for_each(|finder| assert_found(PlantedBug::$bug, finder));
            }
        )*
    };
}

tests! {
    an_acknowledgement_before_the_sync:
        AckBeforeFsync => [Scenario("single", SAFETY), Scenario("cluster", SAFETY)],
    batches_that_are_appended_again: NoDedup => [
        Scenario("single", SAFETY),
        Scenario("cluster", SAFETY),
        Scenario("random", &["safety-duplicate"]),
    ],
    truncation_at_a_bad_checksum: TruncateOnBadChecksum => [Scenario("rot", SAFETY)],
    a_wal_checkpoint_that_syncs_no_segment: WalSkipsSegmentSync => [Scenario("single", SAFETY)],
    a_replay_of_stale_wal_entries:
        WalKeepsStaleEntries => [Scenario("random --features interrupted-compactions", &["safety"])],

    // A voter helps to elect two leaders in one term, whose entries are then confused.
    a_vote_that_is_given_before_it_is_synced: VoteNotSynced => [Scenario("elections", SAFETY)],
    a_vote_that_overtakes_entries:
        VoteOvertakes => [UnitTest("replication/src/raft/tests/crashes.rs")],
    a_recordless_entry_that_is_not_waited_for:
        RecordlessNotSynced => [UnitTest("replication/src/raft/tests/crashes.rs")],
    // This also proves that these runs have spare followers, and that a leader dies while it has one.
    a_record_that_counts_while_it_waits_for_a_spare_follower:
        AckDeferredEntries => [Scenario("spares", &["C"])],
    a_read_under_an_assumed_lease: TrustAssumedLease => [Scenario("deposed", &["safety-stale"])],
    a_leader_that_resumes_without_asking_its_voters:
        TrustResumedLeader => [Scenario("replaced", &["safety-stale"])],
    leaders_that_leave_a_stall_of_all_disks:
        ResignWithoutComparing => [Scenario("all-stall", &["elections"])],
    producers_that_wait_for_a_slow_follower:
        SlowFollowerHoldsWrites => [Scenario("slow-follower", &["progress-producers"])],
    a_fixed_share_for_compaction: FixedCompactionShare => [Scenario("busy-table", &["progress-compaction"])],
    a_follower_that_never_gains: NoLimitForCatchUp => [Scenario("catch-up", &["progress-catch-up"])],
    leaders_that_follow_their_load: LeadersFollowLoad => [Scenario("hot-partition", &["progress-leaders"])],
    a_missing_relay_around_a_cut_link: NoRelay => [Scenario("link", &["C30"])],
    a_change_that_a_fetch_session_misses:
        SessionMissesChange => [Scenario("cluster", &["answer"]), Scenario("random", &["answer"])],

    a_witness_that_elects_a_stale_replica: VoteIgnoresGrant => [UnitTest(WITNESS_TESTS), EVEN_FACTORS],
    a_grant_for_a_deposed_leader: OpenIgnoresTerm => [UnitTest("lib/quorum/src/witness/tests.rs"), EVEN_FACTORS],
    a_late_close_of_a_grant: CloseIgnoresNumber => [UnitTest("lib/quorum/src/witness/tests.rs"), EVEN_FACTORS],
    a_commit_under_a_closed_grant: AnswerAfterClose => [UnitTest(WITNESS_TESTS), EVEN_FACTORS],
    a_lease_that_outlasts_its_grant: CloseDuringLease => [UnitTest(WITNESS_TESTS), EVEN_FACTORS],
    a_witness_that_is_ahead_of_the_holders_disk: AnswerBeforeSync => [UnitTest(WITNESS_TESTS), EVEN_FACTORS],
    a_grant_that_a_damaged_holder_closes: DamagedHolderCloses => [UnitTest(WITNESS_TESTS), EVEN_FACTORS],
    a_comparison_of_logs_without_the_witness:
        ComparisonIgnoresWitness => [UnitTest("cluster/src/groups/lost_entries.rs"), EVEN_FACTORS],
    a_witness_that_a_recovery_empties:
        RecoveryLeavesEmptyRecord => [UnitTest("controller/src/witnesses/tests.rs"), EVEN_FACTORS],
    a_witness_that_a_move_resets:
        MoveResetsRecord => [UnitTest("controller/src/witnesses/tests.rs"), EVEN_FACTORS],

    // This needs a leader that can respond to the coordinator but cannot reach its followers.
    a_marker_that_is_acknowledged_before_it_is_durable: EarlyMarker => [Scenario("markers", &["C"])],
    an_unreported_aborted_transaction: ShortAbortedList => [Scenario("copies", SAFETY)],
    // A producer's next transaction is mistaken for the one that has ended.
    a_missing_epoch_bump: NoNewEpoch => [Scenario("copies", &["progress-applications", "C"])],
    // No wrong data is visible: the transaction never ends, and the clients make no progress.
    a_decision_that_a_coordinator_forgets:
        ForgetPrepared => [Scenario("copies", &["progress-applications"])],

    a_partition_assigned_before_its_revocation:
        AssignUnrevokedPartition => [Scenario("random --features applications", &["C9"])],
    a_commit_of_a_removed_member: CommitOfRemovedMember => [Scenario("random --features applications", &["C12"])],
    a_task_assigned_before_its_revocation: AssignUnrevokedTask => [Scenario("random --features applications", &["C9"])],

    a_record_locked_by_two_members: LockTwice => [Scenario("queue", SAFETY)],
    redelivery_of_an_accepted_record: ForgetAccepted => [Scenario("queues", SAFETY)],
    a_forgotten_backoff: ForgetBackoff => [Scenario("queue", &["C32"])],
    a_missing_dead_letter: NoDeadLetter => [Scenario("queue", SAFETY)],

    a_partial_copy_that_misses_deletions:
        CopyMissesDeletions => [Scenario("random", &["safety-replica"])],
    producer_state_from_a_compacted_log: StateFromCompactedLog => [Scenario("random", &["safety"])],
    a_refusal_that_fails_a_disk: RefusalFailsDisk => [Scenario("random", &["cause-exit", "cause-directory"])],
    a_swap_that_stops_compaction: SwapStopsCompaction => [Scenario("random", &["cause-uncleanable"])],
    a_response_that_counts_as_progress: ResponseIsProgress => [Scenario("random", &["progress-tombstones"])],
    local_deletion_before_the_upload: EarlyEviction => [Scenario("tiers", SAFETY)],
    a_restore_that_delivers_aborted_records: RestoreLeavesOpen => [Scenario("restore", &["C26"])],
    a_restore_that_reuses_offsets: RestoreReusesOffsets => [Scenario("restore", &["C29"])],
}
