//! Stopping and removing brokers.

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
    assert!(reasons(|one| one.brokers.clear()).contains("not registered"));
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
