//! One example for each of the planner's rules.

use ottla_balancer::*;

use crate::builder::*;

fn next(cluster: &Cluster) -> Plan {
    plan(cluster, &Settings::default(), NOW)
}

fn targets(plan: &Plan) -> Vec<(ReasonKind, Vec<BrokerId>)> {
    let target = |step: &Step| match &step.action {
        Action::Move { to, .. } | Action::Reorder { to, .. } => {
            Some((step.reason.kind, to.clone()))
        }
        _ => None,
    };
    plan.steps.iter().filter_map(target).collect()
}

#[track_caller]
fn assert_waits(cluster: &Cluster, kind: BlockerKind) {
    let plan = next(cluster);
    assert_eq!(targets(&plan), []);
    assert!(plan.blockers.iter().any(|blocker| blocker.kind == kind), "{plan:?}");
}

fn voter_changes(mut cluster: Cluster, voters: &[BrokerId], settings: &Settings) -> String {
    let mut changes = String::new();
    cluster.voters = voters.to_vec();
    for _ in 0..10 {
        for step in plan(&cluster, settings, NOW).steps {
            changes += &match step.action {
                Action::AddVoter { broker } => format!("+{broker}"),
                Action::RemoveVoter { broker } => format!("-{broker}"),
                _ => panic!("unexpected {step:?}"),
            };
            apply(&mut cluster, &step, NOW);
        }
    }
    changes
}

#[test]
fn voters_grow_to_three_and_five_over_racks() {
    let changes =
        |racks, voters: &[_]| voter_changes(cluster(racks, &[]), voters, &mode(Mode::Repair));
    assert_eq!(changes("--", &[0]), "");
    assert_eq!(changes("----", &[0]), "+1+2");
    assert_eq!(changes("------", &[0, 1, 2]), "+3+4");
    assert_eq!(changes("aabc", &[0, 1, 2]), "+3-1");
    assert_eq!(changes("aaabc", &[0]), "+3+4");
    assert_eq!(changes("--------", &[0, 1, 2, 3, 4, 5, 6]), "");
}

#[test]
fn a_voter_is_replaced_before_it_is_removed() {
    let mut cluster = cluster("----", &[]);
    let changes = |cluster: &Cluster, one| voter_changes(cluster.clone(), &[0, 1, 2], &mode(one));
    cluster.brokers[1].liveness = Liveness::Down;
    assert_eq!(changes(&cluster, Mode::On), "+3-1");
    assert_eq!(changes(&cluster, Mode::Off), "");
    cluster.brokers[3].never_voter = true;
    assert_eq!(changes(&cluster, Mode::On), "");
    cluster.brokers[3].never_voter = false;
    cluster.brokers[1].state = BrokerState::Leaving;
    assert_eq!(changes(&cluster, Mode::Off), "+3-1");
    cluster.brokers[2].metadata_lagging = true;
    assert_eq!(changes(&cluster, Mode::On), "");
}

#[test]
fn dedicated_controllers_keep_their_votes_and_get_no_replicas() {
    let mut cluster = cluster("---", &[&[1], &[1], &[2], &[2]]);
    cluster.brokers[0].controller_only = true;
    assert_eq!(voter_changes(cluster, &[0], &Settings::default()), "");
}

#[test]
fn one_replica_becomes_three_in_one_move_once_brokers_have_settled() {
    let mut cluster = cluster("--", &[&[0]]);
    cluster.topics[0].wanted_replicas = Some(3);
    assert_eq!(next(&cluster), Plan::default());
    cluster.brokers.push(Broker { changed_at: NOW - 29_999, ..broker(2, '-') });
    assert_waits(&cluster, BlockerKind::Settling);
    cluster.brokers[2].changed_at -= 1;
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::ReplicationFactor, vec![0, 1, 2])]);
    assert_eq!(plan(&cluster, &mode(Mode::Off), NOW), Plan::default());
}

#[test]
fn only_a_broker_that_is_down_for_long_is_replaced() {
    let mut lost = cluster("-----", &[&[0, 1, 2]]);
    first(&mut lost).pinned = true;
    lost.brokers[1].liveness = Liveness::Down;
    assert_eq!(targets(&next(&lost)), [(ReasonKind::BrokerLost, vec![0, 3, 2])]);
    let waits = |kind, change: fn(&mut Cluster)| {
        let mut cluster = lost.clone();
        change(&mut cluster);
        assert_waits(&cluster, kind);
    };
    waits(BlockerKind::BrokerAway, |one| one.brokers[1].changed_at = NOW - 899_999);
    waits(BlockerKind::BrokerAway, |one| one.brokers[1].liveness = Liveness::Unreachable);
    waits(BlockerKind::BrokerAway, |one| one.brokers[4].changed_at = NOW - 60_000);
    waits(BlockerKind::Maintenance, |one| one.brokers[1].state = BrokerState::Maintenance);
    waits(BlockerKind::Outage, |one| one.brokers[4].liveness = Liveness::Down);
    waits(BlockerKind::Settling, |one| one.observed_since = NOW);
    waits(BlockerKind::MissingData, |one| first(one).isr = None);
    waits(BlockerKind::MissingData, |one| first(one).size_bytes = None);
    waits(BlockerKind::NoMajority, |one| first(one).replicas = vec![0, 1]);
    waits(BlockerKind::ManualReassignment, |one| begin_move(first(one), &[0, 1, 3], None, 0));
    waits(BlockerKind::TooFewBrokers, |one| (3..5).for_each(|at| one.brokers[at].cordoned = true));
    waits(BlockerKind::NoRoom, |one| (3..5).for_each(|at| one.brokers[at].max_replicas = Some(0)));
    waits(BlockerKind::NoRoom, |one| (3..5).for_each(|at| fill(one, at, 90)));
}

#[test]
fn a_lost_rack_starts_nothing() {
    let mut cluster = cluster("aabbc", &[&[0, 2, 4]]);
    cluster.brokers[4].liveness = Liveness::Down;
    assert_waits(&cluster, BlockerKind::Outage);
}

#[test]
fn replicas_spread_over_racks_once_every_broker_has_one() {
    assert_waits(&cluster("aab-", &[&[0, 1, 2]]), BlockerKind::PartialRacks);
    assert_eq!(next(&cluster("aabb", &[&[0, 1, 2]])), Plan::default());
    let mut cluster = cluster("aabc", &[&[0, 1, 2]]);
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::Rack, vec![0, 3, 2])]);
    first(&mut cluster).pinned = true;
    assert_eq!(next(&cluster), Plan::default());
}

#[test]
fn a_full_disk_gives_up_no_more_than_needed_and_only_to_a_disk_with_room() {
    let mut cluster = cluster("--", &[&[0], &[0], &[1], &[1]]);
    partitions_mut(&mut cluster).for_each(|one| one.size_bytes = Some(100 * GIB));
    fill(&mut cluster, 0, 80);
    assert_eq!(next(&cluster), Plan::default());
    fill(&mut cluster, 0, 81);
    let plan = next(&cluster);
    assert_eq!(targets(&plan), [(ReasonKind::DiskFull, vec![1])]);
    apply(&mut cluster, &plan.steps[0], NOW);
    assert_waits(&cluster, BlockerKind::NearDiskLimit);

    let mut stale = cluster.clone();
    complete(&mut stale, &Plan::default());
    first(&mut stale).moved_at = Some(NOW);
    assert_eq!(next(&stale).steps, []);

    fill(&mut cluster, 0, 95);
    fill(&mut cluster, 1, 60);
    assert_waits(&cluster, BlockerKind::NoRoom);
}

#[test]
fn balancing_leaves_room_for_replicas_to_grow() {
    let mut cluster = cluster("--", &[&[1], &[0], &[0], &[0]]);
    fill(&mut cluster, 1, 65);
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::ReplicaCount, vec![1])]);
    first(&mut cluster).size_bytes = Some(650 * GIB);
    assert_waits(&cluster, BlockerKind::NearDiskLimit);
}

#[test]
fn concurrency_is_bounded_by_count_and_by_bytes() {
    for (size, started) in [(1_000, 64), (2 * GIB, 1)] {
        let mut cluster = cluster("--", &[&[0][..]; 400]);
        partitions_mut(&mut cluster).for_each(|one| one.size_bytes = Some(size));
        assert_eq!(plan(&cluster, &mode(Mode::Repair), NOW), Plan::default());
        let plan = next(&cluster);
        assert_eq!(
            (plan.steps.len() as u64, plan.blockers[0].partitions),
            (started, 200 - started)
        );
        plan.steps.iter().for_each(|step| apply(&mut cluster, step, NOW));
        assert_waits(&cluster, BlockerKind::Queued);
    }
}

#[test]
fn a_repair_does_not_wait_for_balancing() {
    let mut cluster = cluster("----", &[&[0], &[0, 1, 2]]);
    first(&mut cluster).size_bytes = Some(100 * GIB);
    begin_move(
        first(&mut cluster),
        &[3],
        Some(Reason { kind: ReasonKind::ReplicaCount, broker: None }),
        NOW,
    );
    cluster.brokers[2].liveness = Liveness::Down;
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![0, 1, 3])]);
}

#[test]
fn only_own_moves_that_cannot_finish_are_cancelled() {
    let cancels = |change: fn(&mut Cluster)| {
        [Some(Reason::default()), None].map(|reason| {
            let mut cluster = cluster("----", &[&[0, 1, 2]]);
            begin_move(first(&mut cluster), &[0, 1, 3], reason, NOW);
            change(&mut cluster);
            next(&cluster).steps.first().map(|step| step.reason.kind)
        })
    };
    let unavailable = [Some(ReasonKind::TargetUnavailable), None];
    assert_eq!(cancels(|one| one.brokers[3].liveness = Liveness::Unreachable), [None, None]);
    assert_eq!(cancels(|one| one.brokers[3].liveness = Liveness::Down), unavailable);
    assert_eq!(cancels(|one| one.brokers[3].state = BrokerState::Leaving), unavailable);
    assert_eq!(cancels(|one| fill(one, 3, 96)), [Some(ReasonKind::TargetFull), None]);
    let stalled = cancels(|one| first(one).reassignment.as_mut().unwrap().progressed_at = 0);
    assert_eq!(stalled, [Some(ReasonKind::Stalled), None]);
}

#[test]
fn bytes_are_evened_out_by_swaps_beyond_a_margin_and_after_a_rest() {
    let swaps = |sizes: [u64; 4], moved_at| {
        let mut cluster = cluster("--", &[&[0], &[0], &[1], &[1]]);
        for (one, size) in partitions_mut(&mut cluster).zip(sizes) {
            (one.size_bytes, one.moved_at) = (Some(size * GIB), moved_at);
        }
        targets(&next(&cluster))
    };
    let kind = ReasonKind::ReplicaBytes;
    assert_eq!(swaps([10, 10, 1, 1], None), [(kind, vec![1]), (kind, vec![0])]);
    assert_eq!(swaps([10, 10, 1, 1], Some(NOW - 60_000)), []);
    assert_eq!(swaps([50, 5, 45, 1], None), []);
}

#[test]
fn leadership_passes_along_a_chain_of_brokers() {
    let plan = next(&cluster("---", &[&[0, 1], &[0], &[1, 2]]));
    let kind = ReasonKind::LeaderCount;
    assert_eq!(targets(&plan), [(kind, vec![2, 1]), (kind, vec![1, 0])]);
}

#[test]
fn coordinators_are_spread_among_themselves() {
    let steps = |leaders: [(bool, &[BrokerId]); 3]| {
        let mut cluster = cluster("---", &[]);
        let topic = |(name, (hosts_coordinators, replicas)): (char, (bool, &[BrokerId]))| Topic {
            name: name.to_string(),
            hosts_coordinators,
            partitions: vec![partition(0, replicas)],
            ..Topic::default()
        };
        cluster.topics = ('a'..).zip(leaders).map(topic).collect();
        let steps = next(&cluster).steps;
        steps.iter().map(|step| step.action.partition().unwrap().0).collect::<String>()
    };
    let (first, second): (&[BrokerId], &[BrokerId]) = (&[0, 1, 2], &[1, 2, 0]);
    assert_eq!(steps([(true, first), (false, first), (false, second)]), "");
    assert_eq!(steps([(true, first), (false, first), (false, first)]), "b");
    assert_eq!(steps([(false, second), (true, first), (true, first)]), "b");
}

#[test]
fn busy_leaders_are_spread() {
    let mut cluster = cluster("--", &[&[0, 1], &[0, 1], &[1, 0], &[1, 0]]);
    partitions_mut(&mut cluster).take(2).for_each(|one| one.written_bytes_per_second = 10 << 20);
    let kind = ReasonKind::LeaderTraffic;
    assert_eq!(targets(&next(&cluster)), [(kind, vec![1, 0]), (kind, vec![0, 1])]);
}

#[test]
fn maintenance_moves_only_leadership_and_it_returns_afterwards() {
    let mut cluster = cluster("----", &[&[0, 1, 2]]);
    let transfer = |to| Action::TransferLeader { topic: "orders".to_owned(), partition: 0, to };
    cluster.brokers[0].state = BrokerState::Maintenance;
    first(&mut cluster).isr = Some(vec![0, 2]);
    let steps = plan(&cluster, &mode(Mode::Off), NOW).steps;
    assert_eq!(steps[0].action, transfer(2));
    apply(&mut cluster, &steps[0], NOW);
    assert_eq!(next(&cluster).steps, []);
    cluster.brokers[0].state = BrokerState::Active;
    assert_eq!(next(&cluster).steps[0].action, transfer(0));
}

#[test]
fn starting_brokers_delay_repairs_but_are_no_outage() {
    let mut cluster = cluster("------", &[&[0, 1, 2]]);
    cluster.brokers[2].liveness = Liveness::Down;
    cluster.brokers[5].liveness = Liveness::Unreachable;
    assert_waits(&cluster, BlockerKind::Outage);
    for (liveness, time) in [(Liveness::Down, 1_000), (Liveness::Unreachable, 60_000)] {
        (cluster.brokers[5].liveness, cluster.brokers[5].changed_at) = (liveness, NOW - time);
        assert_waits(&cluster, BlockerKind::BrokerAway);
        assert!(next(&cluster).blockers.iter().all(|blocker| !blocker.kind.needs_operator()));
    }
}

fn break_disk(broker: &mut Broker, fault: DiskFault, since: Millis) {
    (broker.disk_fault, broker.disk_fault_since, broker.cordoned) = (Some(fault), since, true);
}

#[test]
fn only_the_replicas_of_a_failed_directory_are_replaced_after_the_wait() {
    let mut cluster = cluster("----", &[&[0, 1, 2], &[0, 1, 2]]);
    partitions_mut(&mut cluster).for_each(|one| one.pinned = true);
    first(&mut cluster).failed_replicas = vec![1];
    break_disk(&mut cluster.brokers[1], DiskFault::Failed, NOW - 899_999);
    assert_waits(&cluster, BlockerKind::BrokerAway);
    cluster.brokers[1].disk_fault_since -= 1;
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![0, 3, 2])]);
}

#[test]
fn a_broker_whose_disk_hangs_is_replaced_once_it_leads_nothing() {
    let mut cluster = cluster("----", &[&[0, 1, 2]]);
    break_disk(&mut cluster.brokers[0], DiskFault::Hanging, NOW - 899_999);
    assert_waits(&cluster, BlockerKind::BrokerAway);
    cluster.brokers[0].disk_fault_since -= 1;
    assert_waits(&cluster, BlockerKind::DiskHangs);
    let transfer = next(&cluster).steps.remove(0);
    apply(&mut cluster, &transfer, NOW);
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![3, 1, 2])]);
    cluster.controller = Some(0);
    assert_eq!(voter_changes(cluster.clone(), &[0, 1, 2], &Settings::default()), "+3-0");
    break_disk(&mut cluster.brokers[3], DiskFault::Hanging, 0);
    assert_waits(&cluster, BlockerKind::Outage);
}

#[test]
fn a_partition_that_stays_without_a_leader_is_named_and_holds_up_no_other() {
    let (mut cluster, settings) = (cluster("---", &[&[0, 1], &[0]]), Settings::default());
    first(&mut cluster).leader = None;
    assert_waits(&cluster, BlockerKind::MissingData);
    first(&mut cluster).leaderless_ms = 30_000;
    let mut plan = next(&cluster);
    assert_eq!(targets(&plan), [(ReasonKind::ReplicaCount, vec![2])]);
    let command = "`ottla partition elect --unclean orders:0`";
    for is_visible in [false, true] {
        add_leaderless_names(&mut plan.blockers, &cluster, &settings, &|_| is_visible);
        assert_eq!(plan.blockers[0].message.contains(command), is_visible, "{plan:?}");
    }
    let refusal = check_removal(&cluster, &settings, &[1], &|_| true).unwrap_err().to_string();
    assert!(refusal.contains(command), "{refusal}");
}

#[test]
fn a_move_that_waits_behind_another_is_not_cancelled() {
    let mut cluster = cluster("--", &[&[0], &[0]]);
    partitions_mut(&mut cluster).for_each(|one| begin_move(one, &[1], Some(Reason::default()), 0));
    assert_eq!(next(&cluster).steps.len(), 2);
    let moving = first(&mut cluster).reassignment.as_mut().unwrap();
    (moving.copied_bytes, moving.progressed_at) = (1, NOW);
    assert_eq!(next(&cluster).steps, []);
}

#[test]
fn a_replica_on_an_unregistered_broker_is_replaced() {
    assert_waits(&cluster("--", &[&[0, 9, 1]]), BlockerKind::TooFewBrokers);
    assert_waits(&cluster("--", &[&[9]]), BlockerKind::NoMajority);
    let plan = next(&cluster("---", &[&[0, 9, 1]]));
    assert_eq!(targets(&plan), [(ReasonKind::ReplicationFactor, vec![0, 1, 2])]);
}

#[test]
fn a_broker_that_keeps_restarting_delays_a_replacement_only_once() {
    let mut cluster = cluster("-----", &[&[0, 1, 2]]);
    cluster.brokers[1].liveness = Liveness::Down;
    cluster.brokers[4].changed_at = NOW - 1_000;
    cluster.brokers[4].restarting_since = Some(NOW - 119_999);
    assert_waits(&cluster, BlockerKind::BrokerAway);
    cluster.brokers[4].restarting_since = Some(NOW - 120_000);
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![0, 3, 2])]);
}

#[test]
fn leaders_return_only_to_a_fit_broker() {
    let mut cluster = cluster("---", &[&[0, 1, 2], &[1, 2, 0], &[2, 0, 1]]);
    first(&mut cluster).leader = Some(1);
    assert!(matches!(next(&cluster).steps[0].action, Action::TransferLeader { to: 0, .. }));
    for (fitness, remaining_ms) in [
        (Fitness::Recovering { left_ms: Some(90_000), relapses: 2 }, Some(90_000)),
        (Fitness::Overloaded, None),
        (Fitness::Slow { resource: "disk".to_owned(), delay_ms: 200 }, None),
    ] {
        cluster.brokers[0].fitness = fitness;
        let Plan { steps, blockers } = next(&cluster);
        let waits =
            Vec::from_iter(blockers.iter().map(|it| (it.kind, it.partitions, it.remaining_ms)));
        assert_eq!((steps, waits), (vec![], vec![(BlockerKind::UnfitLeader, 1, remaining_ms)]));
    }
}

#[test]
fn leaders_return_only_if_their_election_needs_no_overloaded_broker() {
    let mut cluster = cluster("---", &[&[0, 1, 2], &[1, 2, 0], &[2, 0, 1]]);
    first(&mut cluster).leader = Some(1);
    cluster.brokers[1].fitness = Fitness::Overloaded;
    assert!(matches!(next(&cluster).steps[0].action, Action::TransferLeader { to: 0, .. }));
    cluster.brokers[2].fitness = Fitness::Overloaded;
    let Plan { steps, blockers } = next(&cluster);
    assert_eq!((steps, blockers[0].kind), (vec![], BlockerKind::Overloaded));
}

#[test]
fn an_overloaded_cluster_is_balanced_only_onto_a_broker_with_capacity() {
    let mut cluster = cluster("----", &[&[0, 1, 2][..]; 8]);
    cluster.brokers.iter_mut().for_each(|broker| broker.fitness = Fitness::Overloaded);
    assert_waits(&cluster, BlockerKind::Overloaded);
    cluster.brokers[3].fitness = Fitness::Good;
    assert!(targets(&next(&cluster)).iter().any(|(_, to)| to.contains(&3)));
}

#[test]
fn a_drained_broker_gets_no_replica_and_no_leader() {
    let mut cluster = cluster("---", &[&[0, 1][..]; 6]);
    assert!(targets(&next(&cluster)).iter().any(|(_, to)| to.contains(&2)));
    cluster.brokers[2].manual_drain.replicas = Some(DrainExtent::Complete);
    cluster.brokers[1].manual_drain.leaders = Some(DrainExtent::Complete);
    assert_eq!(next(&cluster), Plan::default());
    fill(&mut cluster, 0, 81);
    assert_waits(&cluster, BlockerKind::ManualDrain);
}

#[test]
fn a_partial_drain_lasts_until_some_time_after_its_last_move() {
    let mut cluster = cluster("--", &[&[0][..], &[0], &[0], &[0], &[0], &[1]]);
    let absent_ms = Settings::default().absent_ms;
    cluster.brokers[1].manual_drain.replicas = Some(DrainExtent::Partial { age_ms: absent_ms - 1 });
    assert_waits(&cluster, BlockerKind::ManualDrain);
    cluster.brokers[1].manual_drain.replicas = Some(DrainExtent::Partial { age_ms: absent_ms });
    assert_ne!(targets(&next(&cluster)), []);
    begin_move(&mut cluster.topics[0].partitions[5], &[0], None, NOW);
    assert_waits(&cluster, BlockerKind::ManualDrain);
}

#[test]
fn a_lost_replica_goes_to_a_drained_broker_only_if_there_is_no_other() {
    let mut cluster = cluster("-----", &[&[0, 1, 2]]);
    cluster.brokers[2].liveness = Liveness::Down;
    cluster.brokers[3].manual_drain.replicas = Some(DrainExtent::Complete);
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![0, 1, 4])]);
    cluster.brokers[4].cordoned = true;
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::BrokerLost, vec![0, 1, 3])]);
}

#[test]
fn the_balancer_cancels_its_move_to_a_broker_that_is_being_drained() {
    let mut cluster = cluster("--", &[&[0]]);
    let reason = Reason { kind: ReasonKind::ReplicaCount, broker: Some(0) };
    begin_move(first(&mut cluster), &[1], Some(reason), NOW);
    assert_eq!(next(&cluster).steps, []);
    cluster.brokers[1].manual_drain.replicas = Some(DrainExtent::Partial { age_ms: 0 });
    assert!(matches!(next(&cluster).steps[0].action, Action::Cancel { .. }));
}

#[test]
fn a_demoted_broker_shares_replicas_but_inherits_no_leadership() {
    let mut cluster = cluster("----", &[&[0, 1, 2][..]; 4]);
    cluster.brokers[3].manual_drain.leaders = Some(DrainExtent::Complete);
    let moves = targets(&next(&cluster));
    assert_eq!(moves.len(), 3);
    assert!(moves.iter().all(|(_, to)| to[1..].contains(&3)), "{moves:?}");
    cluster.brokers[0].state = BrokerState::Leaving;
    assert_eq!(targets(&next(&cluster))[0], (ReasonKind::BrokerLeaving, vec![1, 3, 2]));
}

#[test]
fn a_partly_drained_broker_still_gives_replicas_to_a_new_one() {
    let mut cluster = cluster("--", &[&[0][..]; 2]);
    cluster.brokers[0].manual_drain.replicas = Some(DrainExtent::Partial { age_ms: 0 });
    assert_eq!(targets(&next(&cluster)), [(ReasonKind::ReplicaCount, vec![1])]);
}
