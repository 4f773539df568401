//! Each feature of the scenario `random` passes, and does what it is for.

mod witness;

use ottla_simulation::scenario::random::Feature;

use self::Evidence::{Counter, Line};
use crate::{counter, search};

/// What a run prints if a feature has had its effect.
#[derive(Debug)]
enum Evidence {
    Line(&'static str),
    /// A counter that is not 0.
    Counter(&'static str),
}

/// Asserts that one run with these features has all the evidence.
fn assert_shown(features: &[Feature], evidence: &[Evidence]) {
    let names = Vec::from_iter(features.iter().map(|feature| feature.name())).join(",");
    search(&["random", "--features", &names], &format!("{evidence:?}"), |run| {
        evidence.iter().all(|one| match one {
            Line(part) => run.contains(part),
            Counter(name) => counter(run, name) > 0,
        })
    });
}

/// Defines a test for each feature. A feature without one does not compile.
macro_rules! tests {
    ($($test:ident: $feature:ident $(+ $other:ident)? => $evidence:expr,)*) => {
        const _: fn(Feature) = |feature| match feature {
            $(Feature::$feature => {})*
        };
        $(
            #[test]
            fn $test() {
                assert_shown(&[Feature::$feature, $(Feature::$other)?], &$evidence);
            }
        )*
    };
}

tests! {
    dedicated_controllers_serve_the_brokers: DedicatedControllers => [Line("dedicated controllers")],
    added_controllers_elect_a_leader: NewControllers => [Line("add voter n")],
    an_emptied_broker_stays_empty: ManualDrains => [Line("has stayed empty")],
    half_of_the_replicas_serve_with_the_witness: EvenFactors => [Line("works with half of its replicas")],
    a_stale_replica_is_elected: StaleElections => [Line("Unclean election of t0-")],
    a_clone_is_rejected_and_reported: Clone => [Line("is a clone of")],
    a_lost_majority_is_recovered: LostMajority => [Line("has taken a broker's newer metadata")],
    an_interrupted_move_loses_nothing: InterruptedMoves => [Line("has stopped during a move")],
    logs_of_an_earlier_release_are_served_alike: EarlierLogs => [Line("is of an earlier release")],
    an_accepted_loss_takes_only_its_batch: AcceptedLoss => [Line(" is accepted")],
    bit_rot_is_repaired_while_disks_are_lost:
        BitRotAndLostDisks => [Line("is damaged: "), Line("fault: ReplaceDisks")],
    combined_damage_loses_nothing_that_the_backup_has: RepairFromBackup => [Line("from the backup")],
    undeletable_backups_are_reported_until_they_are_deleted:
        DeniedDeletes => [Line("reports the denied deletes"), Line("reports no failing task")],
    a_store_without_conditional_writes_is_reported:
        NoConditionalWrites => [Line("has no conditional writes"), Line("ignores the condition")],
    a_power_loss_after_a_compaction_loses_nothing:
        InterruptedCompactions => [Line("has compacted a segment")],
    an_interrupted_transfer_is_resumed: InterruptedTransfers => [Line("copies were resumed")],
    vanished_objects_are_reported: VanishedObjects => [Line(" vanishes")],
    an_unmounted_store_loses_nothing: UnmountedStore => [Line("fault: UnmountStore")],
    uploaded_records_are_restored_after_random_faults: Restore => [Line("are restored")],
    an_old_copy_of_one_broker_loses_nothing: OldCopyOfOne => [Line("goes back to its copy")],
    old_copies_of_all_nodes_keep_the_uploads: OldCopiesOfAll => [Line("go back to their copies")],
    records_and_producers_expire: Expiry => [Line("have expired")],
    a_conflicting_default_stops_no_topic: ConflictingDefaults => [Line("000000\")] for all brokers")],
    a_frozen_broker_loses_nothing: Freezes => [Line("fault: Freeze")],
    the_cluster_is_calm_after_a_fault_of_all_nodes: SlowMachines => [Line("is calm after")],
    a_mirror_keeps_gaps_and_is_promoted: Mirror => [Counter("gaps="), Counter("promotions=")],
    a_table_has_each_record_once: Tables => [Counter("rows=")],
    a_share_group_gets_records: Applications => [Counter("taken=")],
    a_rotating_secret_keeps_clients_out:
        Secret + ControllerClients => [Line("responds SaslAuthenticationFailed")],
    a_controller_listener_serves_admin_clients:
        ControllerClients + DedicatedControllers => [Line("set [(\"max.connections.per.ip\"")],
    a_grown_internal_topic_loses_no_offset:
        Mistakes + Applications => [Line("grow __consumer_offsets: Some(None)"), Counter("commits=")],
    what_http_acknowledges_lasts: RestApi => [Line("is served over HTTP")],
    initial_users_are_created_once: InitialUsers => [Line("has the users [\"kept\"]")],
    only_idle_producers_expire_early: EarlyExpiry => [Line("producers expired early")],
    // The ordinary clients alone do not fill a pool.
    work_waits_for_memory: SmallMemory + Mirror => [Counter("shortages="), Line("fault: BorrowedMemory")],
}

#[test]
fn a_mirror_tables_and_applications_share_a_cluster_with_dedicated_controllers() {
    assert_shown(
        &[Feature::DedicatedControllers, Feature::Mirror, Feature::Tables, Feature::Applications],
        &[Counter("gaps="), Counter("rows="), Counter("polled=")],
    );
}

#[test]
fn a_table_has_each_record_once_after_a_restored_log_catches_up_with_the_store() {
    assert_shown(
        &[Feature::OldCopiesOfAll, Feature::Tables],
        &[Line("continues after the records in tiered storage"), Counter("rows=")],
    );
}

#[test]
fn groups_of_each_protocol_commit_and_converge() {
    let mut missing = vec!["Some(Consumer", "Some(Migrating", "Some(Streams"];
    search(&["random", "--features", "applications"], "each group protocol", |run| {
        if run.contains("the applications finish") && counter(run, "commits=") > 0 {
            missing.retain(|protocol| !run.contains(&format!("group_protocol: {protocol}")));
        }
        missing.is_empty()
    });
}

#[test]
fn backpressure_loses_and_reorders_nothing() {
    assert_shown(&[Feature::SlowMachines], &[Line("producers have waited for a disk")]);
}
