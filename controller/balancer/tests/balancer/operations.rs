//! Stopping and removing brokers, and rebalancing by hand.

use ottla_balancer::*;

use crate::builder::*;

#[test]
fn a_broker_may_stop_only_if_the_others_are_a_majority_in_sync() {
    let reasons = |change: fn(&mut Cluster)| {
        let mut cluster = Cluster { voters: vec![0, 3, 4], ..cluster("-----", &[&[0, 1, 2]]) };
        change(&mut cluster);
        let verdict = may_stop(&cluster, 0, &|_| true);
        assert_eq!(verdict.may_stop, verdict.reasons.is_empty());
        assert!(!format!("{:?}", may_stop(&cluster, 0, &|_| false)).contains("orders"));
        verdict.reasons.concat()
    };
    let wait =
        "1 partition of orders would have no majority; wait for broker 2 to be up and in sync";
    assert_eq!(reasons(|one| first(one).isr = Some(vec![1, 2])), "");
    assert_eq!(reasons(|one| first(one).isr = Some(vec![0, 1])), wait);
    assert_eq!(reasons(|one| one.brokers[2].liveness = Liveness::Down), wait);
    assert_eq!(reasons(|one| begin_move(first(one), &[0, 1, 3], None, 0)), "");
    assert!(reasons(|one| first(one).isr = None).contains("no leader has reported"));
    assert!(reasons(|one| one.brokers[3].metadata_lagging = true).contains("metadata voters"));
    assert!(reasons(|one| one.brokers[3].is_too_old = true).contains("metadata voters"));
    assert!(
        reasons(|one| one.brokers[0].relays_for = vec![1, 2]).contains("cut link of brokers 1, 2")
    );
    assert!(reasons(|one| one.brokers.clear()).contains("not registered"));
}

#[test]
fn one_of_two_replicas_may_stop_only_while_the_other_is_in_sync() {
    let verdicts = |isr: &[BrokerId]| {
        let mut cluster = Cluster { voters: vec![0, 1, 2], ..cluster("---", &[&[0, 1]]) };
        use_two_replicas(&mut cluster);
        first(&mut cluster).isr = Some(isr.to_vec());
        let verdict = |broker| may_stop(&cluster, broker, &|_| true);
        [0, 1].map(verdict).map(|one| (one.may_stop, one.warnings.len()))
    };
    assert_eq!(verdicts(&[0, 1]), [(true, 0); 2]);
    assert_eq!(verdicts(&[0]), [(false, 0), (true, 0)]);
}

#[test]
fn a_stopped_broker_with_the_only_current_copy_is_awaited_too() {
    let mut cluster = Cluster { voters: vec![2, 3, 4], ..cluster("-----", &[&[0, 1]]) };
    use_two_replicas(&mut cluster);
    cluster.brokers[0].liveness = Liveness::Down;
    let mut voters = Quorum::of([0, 1]).with_witness();
    let witness = voters.witness.as_mut().unwrap();
    witness.holder = Some(0);
    witness.electable.clear();
    first(&mut cluster).isr = Some(vec![0]);
    first(&mut cluster).voters = Some(voters);
    first(&mut cluster).leader = None;
    let reasons = may_stop(&cluster, 0, &|_| true).reasons;
    let advice = "wait for brokers 0, 1 to be up and in sync, or follow `ottla cluster health`";
    assert!(reasons[0].contains(advice), "{reasons:?}");
}

#[test]
fn no_broker_may_stop_without_a_majority_of_controllers() {
    let mut cluster = Cluster { voters: vec![3, 4, 5], ..cluster("------", &[&[0, 1, 2]]) };
    cluster.brokers[3].liveness = Liveness::Down;
    assert!(may_stop(&cluster, 0, &|_| true).may_stop);
    cluster.brokers[4].liveness = Liveness::Down;
    let expected =
        "the metadata voters have no majority; wait for brokers 3, 4 to be up and in sync";
    assert_eq!(may_stop(&cluster, 0, &|_| true).reasons, [expected]);
}

#[test]
fn voters_that_cannot_reach_each_other_are_no_majority() {
    let mut cluster = Cluster { voters: vec![0, 1, 2], ..cluster("----", &[]) };
    cluster.brokers[2].unheard_voters = vec![1];
    let expected = "the other metadata voters could elect no controller: there is no connection \
                    between nodes 1 and 2";
    assert_eq!(may_stop(&cluster, 0, &|_| true).reasons, [expected]);
    assert_eq!([1, 2, 3].map(|id| may_stop(&cluster, id, &|_| true).may_stop), [true; 3]);
}

#[test]
fn the_last_replica_that_takes_writes_may_not_stop() {
    let may = |awaiting_store: &[BrokerId]| {
        let mut cluster = cluster("---", &[&[0, 1, 2]]);
        first(&mut cluster).awaiting_store = awaiting_store.to_vec();
        [0, 1, 2].map(|broker| may_stop(&cluster, broker, &|_| true).may_stop)
    };
    assert_eq!(may(&[1]), [true; 3]);
    assert_eq!(may(&[1, 2]), [false, true, true]);
    assert_eq!(may(&[0, 1, 2]), [true; 3], "the partition takes no writes anyway");
}

#[test]
fn groups_that_can_never_spare_a_broker_are_named_and_do_not_block() {
    let mut cluster = Cluster { voters: vec![0], ..cluster("---", &[&[0], &[0, 1], &[0, 1, 2]]) };
    cluster.topics[0].min_insync_replicas = 3;
    let verdict = may_stop(&cluster, 0, &|_| true);
    assert_eq!((verdict.may_stop, verdict.warnings.len()), (true, 3));
}

#[test]
fn a_removal_that_cannot_finish_is_refused_with_the_reason() {
    let refusal = |ids: &[BrokerId], change: fn(&mut Cluster)| {
        let mut cluster = Cluster { voters: vec![0, 1, 2], ..cluster("abca", &[&[0, 1, 2]]) };
        change(&mut cluster);
        let result = check_removal(&cluster, &Settings::default(), ids, &|_| false);
        result.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert_eq!(refusal(&[0], |one| one.brokers[0].liveness = Liveness::Down), "");
    assert_eq!(refusal(&[1], |one| one.brokers[1].liveness = Liveness::Down), "");
    assert_eq!(refusal(&[1], |one| one.brokers[1].state = BrokerState::Leaving), "");
    for (text, expected) in [
        (refusal(&[9], |_| ()), "broker 9 is not registered"),
        (refusal(&[0, 1, 2, 3], |_| ()), "no broker would remain"),
        (refusal(&[0, 3], |_| ()), "a topic has 3 replicas, but only 2 brokers"),
        (refusal(&[0], |one| one.brokers[3].state = BrokerState::Leaving), "only 2 brokers"),
        (refusal(&[1], |_| ()), "one rack would hold a majority"),
        (refusal(&[0], |one| fill(one, 3, 80)), "disk space"),
        (refusal(&[0], |one| one.brokers[3].liveness = Liveness::Down), "add or start a broker"),
        (
            refusal(&[0], |one| (0..2).for_each(|at| one.brokers[at].liveness = Liveness::Down)),
            "majority",
        ),
    ] {
        assert!(text.contains(expected), "{text:?} lacks {expected:?}");
    }
}

#[test]
fn a_lost_broker_with_one_of_two_replicas_can_be_removed_unless_the_other_is_stale() {
    for is_current in [true, false] {
        let mut cluster = Cluster { voters: vec![2, 3, 4], ..cluster("-----", &[&[0, 1]]) };
        use_two_replicas(&mut cluster);
        cluster.brokers[0].liveness = Liveness::Down;
        let partition = first(&mut cluster);
        partition.leader = is_current.then_some(1);
        partition.isr = Some(vec![i32::from(is_current)]);
        let witness = partition.voters.as_mut().unwrap().witness.as_mut().unwrap();
        witness.electable.retain(|id| is_current && *id == 1);
        let result = check_removal(&cluster, &Settings::default(), &[0], &|_| true);
        assert_eq!(result.is_ok(), is_current, "{result:?}");
    }
}

#[test]
fn two_lost_brokers_of_four_replicas_can_be_removed() {
    let mut cluster = Cluster { voters: vec![2, 3, 4], ..cluster("------", &[&[0, 1, 2, 3]]) };
    cluster.uses_witness = true;
    (0..2).for_each(|at| cluster.brokers[at].liveness = Liveness::Down);
    let partition = first(&mut cluster);
    partition.leader = Some(2);
    partition.isr = Some(vec![2, 3]);
    partition.voters = Some(Quorum::of(0..4).with_witness());
    assert_eq!(check_removal(&cluster, &Settings::default(), &[0, 1], &|_| true), Ok(()));
}

#[test]
fn a_removal_does_not_count_on_a_witness_that_a_stuck_move_has_dropped() {
    let mut cluster = Cluster { voters: vec![1, 3, 4], ..cluster("-----", &[&[0, 1]]) };
    use_two_replicas(&mut cluster);
    [0, 2].into_iter().for_each(|at| cluster.brokers[at].liveness = Liveness::Down);
    let partition = first(&mut cluster);
    begin_move(partition, &[2, 1], None, NOW);
    partition.leader = None;
    partition.voters = Some(Quorum::of(0..3));
    let result = check_removal(&cluster, &Settings::default(), &[0], &|_| true);
    assert!(result.is_err_and(|error| error.to_string().contains("no majority")));
}

#[test]
fn a_leader_is_only_transferred_with_more_than_half_of_the_replicas_in_sync() {
    let transfers = |isr: &[BrokerId]| {
        let mut cluster = cluster("----", &[&[0, 1, 2, 3]]);
        cluster.brokers[0].state = BrokerState::Maintenance;
        first(&mut cluster).isr = Some(isr.to_vec());
        let steps = plan(&cluster, &mode(Mode::Off), NOW).steps;
        steps.iter().any(|step| matches!(step.action, Action::TransferLeader { .. }))
    };
    assert_eq!([transfers(&[0, 1]), transfers(&[0, 1, 2])], [false, true]);
}

#[test]
fn the_dead_target_of_a_move_can_be_removed_but_not_its_only_source() {
    for (dead, leader) in [(1, Some(0)), (0, None)] {
        let mut cluster = cluster("---", &[&[0]]);
        let reason = Reason { kind: ReasonKind::ReplicaCount, broker: Some(0) };
        begin_move(first(&mut cluster), &[1], Some(reason), NOW);
        first(&mut cluster).leader = leader;
        cluster.brokers[dead].liveness = Liveness::Down;
        let ids = [cluster.brokers[dead].id];
        let result = check_removal(&cluster, &Settings::default(), &ids, &|_| true);
        assert_eq!(result.is_ok(), leader.is_some(), "{result:?}");
    }
}

/// How many moves a rebalance plans, and how many of them it leaves for later.
fn planned_and_deferred(cluster: &Cluster, settings: &Settings) -> (usize, usize) {
    let mut plan = preview(cluster, settings, NOW);
    let planned = plan.steps.len();
    retain_startable(&mut plan, cluster, settings);
    let deferred = planned - plan.steps.len();
    assert_eq!(plan.blockers.iter().any(|one| one.kind == BlockerKind::Queued), deferred > 0);
    (planned, deferred)
}

#[test]
fn a_rebalance_starts_no_more_moves_than_the_rate_allows() {
    let cluster = cluster("--", &[&[0][..]; 20]);
    let slow = Settings { bytes_per_second: 64 << 10, ..Settings::default() };
    assert_eq!(planned_and_deferred(&cluster, &Settings::default()), (10, 0));
    assert_eq!(planned_and_deferred(&cluster, &slow), (10, 6));
}

#[test]
fn a_rebalance_does_not_count_on_space_that_is_not_free_yet() {
    let mut cluster = cluster("---", &[&[1], &[0]]);
    partitions_mut(&mut cluster).for_each(|one| one.size_bytes = Some(600 * GIB));
    (0..2).for_each(|broker| fill(&mut cluster, broker, 60));
    begin_move(first(&mut cluster), &[2], None, NOW);
    cluster.brokers[0].state = BrokerState::Leaving;
    assert_eq!(planned_and_deferred(&cluster, &Settings::default()), (1, 1));
}

#[test]
fn after_an_unclean_election_the_lost_brokers_can_be_removed_and_the_survivor_must_not_stop() {
    let mut cluster = cluster("-----", &[&[0, 3, 4]]);
    (3..5).for_each(|at| cluster.brokers[at].liveness = Liveness::Down);
    first(&mut cluster).isr = Some(vec![0]);
    let remove =
        |cluster: &Cluster| check_removal(cluster, &Settings::default(), &[3, 4], &|_| true);
    assert!(remove(&cluster).is_err());
    first(&mut cluster).voters = Some(Quorum::of([0]));
    assert_eq!(remove(&cluster), Ok(()));
    assert!(!may_stop(&cluster, 0, &|_| true).may_stop);
}

#[test]
fn a_move_back_to_a_lost_broker_gets_another_target() {
    let mut cluster = cluster("--", &[&[0, 1]]);
    cluster.brokers[0].liveness = Liveness::Down;
    let partition = first(&mut cluster);
    let back = Reassignment { removing: vec![1], abandoned: vec![1], ..Reassignment::default() };
    (partition.reassignment, partition.leader, partition.voters) =
        (Some(Box::new(back)), Some(1), Some(Quorum::of([1])));
    assert_eq!(check_removal(&cluster, &Settings::default(), &[0], &|_| true), Ok(()));
    let steps = plan(&cluster, &Settings::default(), NOW).steps;
    assert!(matches!(&steps[0].action, Action::Move { to, .. } if *to == [1]), "{steps:?}");
}
