//! The health report: risks, their commands, moves and its JSON.

use ottla_balancer::*;

use crate::builder::*;

fn healthy() -> Cluster {
    Cluster { voters: vec![0, 1, 2], ..cluster("abca", &[&[0, 1, 2]]) }
}

fn health(cluster: &Cluster) -> Report {
    let settings = mode(Mode::Off);
    report(cluster, &settings, &plan(cluster, &settings, NOW).blockers, NOW, &|name| {
        name != "secret"
    })
}

#[test]
fn every_risk_is_found_and_has_its_fix() {
    use RiskKind::*;
    assert_eq!(report(&healthy(), &Settings::default(), &[], NOW, &|_| true).risks, []);
    let mut kinds = Vec::new();
    let mut check = |kind, command: &str, change: fn(&mut Cluster)| {
        let mut cluster = healthy();
        change(&mut cluster);
        let found = match kind {
            BrokerDrained => report(&cluster, &Settings::default(), &[], NOW, &|_| true),
            _ => health(&cluster),
        };
        let risk = found.risks.into_iter().find(|risk| risk.kind == kind).unwrap();
        assert_eq!(risk.command, Some(format!("ottla {command}")));
        assert_ne!(risk.advice, "");
        kinds.push(kind);
    };
    let enable = "config set --broker default ottla.balance=on";
    check(BrokerAbsent, "broker remove 3 --wait", |one| one.brokers[3].liveness = Liveness::Down);
    check(Offline, "partition elect --unclean --dry-run orders", |one| first(one).leader = None);
    check(WritesRefused, "cluster health --watch", |one| {
        first(one).voters =
            Some(Quorum::of(0..3).with_problems(|id| (id > 0).then_some(VoterProblem::DiskFull)));
    });
    check(RecordsSetAside, "log export '/my data/x'", |one| {
        let log = |topic: &str, path: &str| SetAsideLog {
            topic: topic.to_owned(),
            path: path.to_owned(),
            is_accepted: false,
        };
        one.brokers[0].set_aside = vec![log("secret", "/secret"), log("orders", "/my data/x")];
    });
    check(DamagedRecords, "partition accept-loss --dry-run orders:0", |one| {
        one.brokers[0].damage = vec![lost("secret"), lost("orders")]
    });
    check(OneCurrentCopy, "partition list --watch --unhealthy orders", |one| {
        use_two_replicas(one);
        first(one).isr = Some(vec![0]);
    });
    check(UnderReplicated, "partition list --watch --unhealthy orders", |one| {
        first(one).isr = Some(vec![0, 1])
    });
    check(OneReplica, "partition move --to 3,1,2 orders", |one| first(one).replicas = vec![3]);
    check(TwoReplicas, "partition move --to 2,1,0 orders", |one| first(one).replicas = vec![2, 1]);
    check(MinInsyncReplicas, "topic set orders min.insync.replicas=2", |one| {
        one.topics[0].min_insync_replicas = 3
    });
    check(RackMajority, enable, |one| first(one).replicas = vec![0, 1, 3]);
    check(FewVoters, "cluster quorum add 1", |one| one.voters = vec![0]);
    check(VoterUnavailable, "cluster quorum --watch", |one| one.brokers[1].metadata_lagging = true);
    check(VotersDisconnected, "cluster health --watch", |one| {
        one.brokers[1].unheard_voters = vec![2]
    });
    check(VoterRackMajority, enable, |one| one.voters = vec![0, 1, 3]);
    check(WitnessNeedsVoter, "serve -c controller.properties", |one| {
        use_two_replicas(one);
        one.voters = vec![0];
    });
    check(WitnessOff, "config set --broker default ottla.witness.enable=true", |one| {
        first(one).replicas = vec![0, 1]
    });
    check(ListsOnlyItself, "serve -c server.properties", |one| {
        one.brokers[0].lists_only_itself = true
    });
    check(ReleaseTooOld, "serve -c controller.properties", |one| one.brokers[0].is_too_old = true);
    check(MissingAuthorizer, "serve -c server.properties", |one| {
        (one.brokers[0].has_authorizer, one.brokers[3].has_authorizer) = (Some(false), Some(true))
    });
    check(MissingRack, "serve -c server.properties --set broker.rack=RACK", |one| {
        one.brokers[3].rack = None
    });
    check(DiskFilling, enable, |one| {
        fill(one, 0, 81);
        first(one).size_bytes = Some(20 * GIB);
    });
    check(DiskFault, "serve -c server.properties", |one| {
        one.brokers[0].disk_fault = Some(ottla_balancer::DiskFault::Failed)
    });
    check(DiskSaturated, "client list", |one| one.brokers[0].saturated_disks = vec![saturated()]);
    check(SlowBroker, "cluster health --watch", |one| {
        one.brokers[0].fitness = Fitness::Slow { resource: "CPU".to_owned(), delay_ms: 90 }
    });
    check(OutdatedDisk, "serve -c server.properties", |one| {
        one.brokers[0].outdated_directories = vec!["/data".to_owned()]
    });
    check(DuplicateNode, "broker list", |one| one.brokers[0].has_duplicate = true);
    check(ScrubOverdue, "cluster scrub", |one| {
        one.brokers[0].scrub.get_or_insert_default().age_ms = Some(1 << 30)
    });
    check(StaleBackup, "cluster backup", |one| one.backup = Some(Backup::default()));
    check(RetentionPaused, "config unset --broker default ottla.retention.paused", |one| {
        one.is_retention_paused = true
    });
    check(UnreadableState, "log dump DIRECTORY/__cluster_metadata-0", |one| {
        one.unreadable_state = vec!["ottla-cluster/state.1".to_owned()]
    });
    check(LongMaintenance, "broker resume 1", |one| {
        one.brokers[1].state = BrokerState::Maintenance
    });
    check(BrokerDrained, "broker resume 3", |one| {
        one.brokers[3].manual_drain.replicas = Some(DrainExtent::Complete)
    });
    check(MoveStalled, "partition cancel orders", |one| {
        begin_move(first(one), &[3, 1, 2], None, 0)
    });
    let add = "serve -c server.properties --set node.id=4 --set broker.rack=RACK";
    check(BalancingBlocked, add, |one| one.brokers[1].state = BrokerState::Leaving);
    check(BalancingOff, enable, |_| ());
    check(TaskFailing, "cluster health --watch", |one| {
        one.brokers[0].failing_tasks = vec![failing(Some("orders"), "no object")];
    });
    // `ottla_mirroring_model::health` finds and tests these.
    kinds.extend(RiskKind::ALL.iter().filter(|kind| kind.name().starts_with("mirror_")));
    // And `ottla_iceberg_model::health` these.
    kinds.extend(RiskKind::ALL.iter().filter(|kind| kind.name().starts_with("table_")));
    assert_eq!(kinds, RiskKind::ALL);
}

#[test]
fn two_replicas_with_a_witness_are_a_risk_only_while_one_of_them_is_behind() {
    let risks = |change: fn(&mut Cluster)| {
        let mut cluster = healthy();
        use_two_replicas(&mut cluster);
        change(&mut cluster);
        let mut risks = health(&cluster).risks;
        risks.retain(|risk| risk.topic.is_some());
        Vec::from_iter(risks.into_iter().map(|risk| risk.message)).join("\n")
    };
    assert_eq!(risks(|_| ()), "");
    assert!(risks(|one| one.topics[0].min_insync_replicas = 2).contains("with two replicas"));
    let behind = risks(|one| first(one).isr = Some(vec![0]));
    assert!(behind.contains("have only one copy (0 on broker 0)"), "{behind}");
    let offline = risks(|one| {
        one.brokers[0].liveness = Liveness::Down;
        first(one).leader = None;
        let witness = first(one).voters.as_mut().unwrap().witness.as_mut().unwrap();
        witness.holder = Some(0);
        witness.electable.clear();
    });
    assert!(offline.contains("they wait for their last leader: 0 on broker 0"), "{offline}");
}

#[test]
fn health_names_a_minimum_that_keeps_the_witness_from_helping() {
    let mut cluster = healthy();
    use_two_replicas(&mut cluster);
    cluster.topics[0].min_insync_replicas = 2;
    cluster.brokers[0].liveness = Liveness::Down;
    first(&mut cluster).leader = None;
    first(&mut cluster).voters.as_mut().unwrap().witness.as_mut().unwrap().is_usable = false;
    let risks = health(&cluster).risks;
    let offline = risks.iter().find(|risk| risk.kind == RiskKind::Offline).unwrap();
    assert_eq!(offline.command.as_deref(), Some("ottla topic set orders min.insync.replicas=1"));
}

#[test]
fn health_offers_the_witnesses_before_an_unclean_election() {
    let mut cluster = healthy();
    use_two_replicas(&mut cluster);
    cluster.uses_witness = false;
    cluster.topics[0].min_insync_replicas = 1;
    cluster.brokers[0].liveness = Liveness::Down;
    first(&mut cluster).leader = None;
    first(&mut cluster).voters.as_mut().unwrap().witness.as_mut().unwrap().is_usable = false;
    let risks = health(&cluster).risks;
    let offline = risks.iter().find(|risk| risk.kind == RiskKind::Offline).unwrap();
    assert!(offline.command.as_ref().unwrap().ends_with("ottla.witness.enable=true"));
}

#[test]
fn a_move_to_replicas_without_a_majority_is_stalled_at_once() {
    let mut cluster = cluster("----", &[&[2, 3, 0, 1]]);
    cluster.uses_witness = true;
    (0..2).for_each(|at| cluster.brokers[at].liveness = Liveness::Down);
    first(&mut cluster).voters = Some(Quorum::of(0..4).with_witness());
    begin_move(first(&mut cluster), &[2, 0, 1], None, NOW);
    let stalled = health(&cluster).moves[0].stalled.clone();
    assert_eq!(stalled.as_deref(), Some("its target has no majority without brokers 0, 1"));
}

fn saturated() -> SaturatedDisk {
    let topics = ["secret", "orders"].map(str::to_owned).to_vec();
    SaturatedDisk { path: "/data".to_owned(), bytes_per_second: 25_000_000, topics }
}

#[test]
fn a_saturated_disk_is_a_warning_that_names_only_visible_topics() {
    let mut cluster = healthy();
    cluster.brokers[0].saturated_disks = vec![saturated()];
    let risks = health(&cluster).risks;
    let risk = risks.iter().find(|risk| risk.kind == RiskKind::DiskSaturated).unwrap();
    assert_eq!(risk.message, "log directory /data is saturated at 25 MB/s, mostly by orders");
    assert!(!risk.is_failure());
}

fn failing(topic: Option<&str>, cause: &str) -> ottla_balancer::FailingTask {
    ottla_balancer::FailingTask {
        task: "remote_read".to_owned(),
        action: "read".to_owned(),
        is_error: true,
        topic: topic.map(str::to_owned),
        partitions: 1,
        cause: cause.to_owned(),
        advice: "fix it".to_owned(),
        command: None,
        failing_ms: 0,
    }
}

#[test]
fn a_failing_task_is_a_failure_that_names_only_visible_topics() {
    let mut cluster = healthy();
    cluster.topics.push(cluster.topics[0].clone());
    cluster.topics[1].name = "secret".to_owned();
    cluster.brokers[0].failing_tasks = vec![
        failing(None, "cannot get secret-1/0.log"),
        failing(Some("orders"), "no object"),
        failing(Some("secret"), "no object secret-1/0.log"),
    ];
    let mut risks = health(&cluster).risks;
    risks.retain(|risk| risk.kind == RiskKind::TaskFailing);
    assert!(!format!("{risks:?}").contains("secret"), "{risks:?}");
    let subjects: Vec<_> = risks.iter().map(|risk| risk.subject.as_str()).collect();
    assert_eq!(subjects, ["broker 0", "topic orders", "1 other topic"]);
    assert_eq!(risks[1].message, "broker 0 cannot read: no object");
    assert!(risks.iter().all(ottla_balancer::Risk::is_failure));
}

fn lost(topic: &str) -> ottla_balancer::DamagedRange {
    let status = ottla_balancer::RepairStatus::NoIntactCopy;
    ottla_balancer::DamagedRange { topic: topic.to_owned(), status, ..Default::default() }
}

#[test]
fn a_replica_that_failed_to_start_is_named() {
    for (kind, leader) in [(RiskKind::UnderReplicated, Some(0)), (RiskKind::Offline, None)] {
        let mut cluster = healthy();
        let partition = first(&mut cluster);
        partition.leader = leader;
        partition.isr = Some(vec![0, 1]);
        partition.failed_to_start = vec![2];
        let risk = health(&cluster).risks.into_iter().find(|risk| risk.kind == kind).unwrap();
        assert!(risk.advice.starts_with("a replica failed to start on broker 2:"), "{risk:?}");
    }
}

#[test]
fn a_replica_in_a_failed_directory_needs_a_restart() {
    for (kind, leader) in [(RiskKind::UnderReplicated, Some(0)), (RiskKind::Offline, None)] {
        let mut cluster = healthy();
        let partition = first(&mut cluster);
        partition.leader = leader;
        partition.isr = Some(vec![0, 1]);
        partition.failed_replicas = vec![2];
        let risk = health(&cluster).risks.into_iter().find(|risk| risk.kind == kind).unwrap();
        assert!(risk.advice.contains("log directory and restart broker 2;"), "{risk:?}");
    }
}

#[test]
fn topics_are_summed_up_hidden_and_quoted() {
    let mut cluster = cluster("---", &[&[0]]);
    cluster.topics = vec![cluster.topics[0].clone(); 30];
    cluster.topics[0].name = "secret".to_owned();
    cluster.topics[1].name = "-it's".to_owned();
    begin_move(first(&mut cluster), &[1], None, NOW);
    let report = health(&cluster);
    assert!(!format!("{report:?}").contains("secret"));
    assert_eq!(report.moves_total, 1);
    assert_eq!(
        report.risks[0].command.as_deref(),
        Some(r"ottla partition move --to 0,1,2 -- '-it'\''s'")
    );
    assert_eq!((&*report.risks[10].subject, report.risks[10].partitions), ("20 other topics", 20));
    assert_eq!(report.risks[10].other_topics, ["orders"; 19]);
}

#[test]
fn moves_into_one_broker_share_its_rate() {
    let mut cluster = cluster("--", &[&[0], &[0]]);
    for (one, mib) in partitions_mut(&mut cluster).zip([100, 400]) {
        one.size_bytes = Some(mib << 20);
        begin_move(
            one,
            &[1],
            Some(Reason { kind: ReasonKind::BrokerLeaving, broker: Some(0) }),
            NOW,
        );
    }
    let report = health(&cluster);
    assert_eq!((report.moves[0].time_left_ms, report.time_left_ms), (Some(4_000), Some(10_000)));
    assert_eq!(report.moves[0].reason, "broker 0 is being removed");
    let rows =
        report.brokers.iter().map(|one| (one.replicas, one.leaders, one.replica_bytes >> 20));
    assert_eq!(Vec::from_iter(rows), [(2, 2, 500), (2, 0, 0)]);
    cluster.brokers[1].liveness = Liveness::Down;
    let report = health(&cluster);
    assert_eq!((report.moves_stalled, report.time_left_ms), (2, None));
}

#[test]
fn json_of_a_later_release_is_readable() {
    let report = health(&healthy());
    assert_eq!(
        serde_json::from_str::<Report>(&serde_json::to_string(&report).unwrap()).unwrap(),
        report
    );
    let later = r#"{"mode":"new","new":1,"risks":[{"kind":"new","severity":"new","new":[]}]}"#;
    assert_eq!(serde_json::from_str::<Report>(later).unwrap().risks, [Risk::default()]);
    let later = r#"{"steps":[{"action":{"type":"new","new":1},"reason":{"kind":"new"}}]}"#;
    assert_eq!(serde_json::from_str::<Plan>(later).unwrap().steps[0].action, Action::Unknown);
}

#[test]
fn a_disk_just_over_the_limit_has_reached_it() {
    let mut cluster = healthy();
    cluster.brokers[0].disk = Some(Disk { total_bytes: 1_000 * GIB, used_bytes: 801 * GIB });
    let risks = format!("{:?}", health(&cluster).risks);
    assert!(risks.contains("80 % full and has reached the limit of 80 %"), "{risks}");
}

#[test]
fn a_moving_partition_needs_its_old_or_its_new_replicas_in_sync() {
    for (isr, expected) in [(vec![0, 1, 2], false), (vec![1, 2, 3], false), (vec![1, 2], true)] {
        let mut cluster = healthy();
        begin_move(first(&mut cluster), &[3, 1, 2], None, NOW);
        first(&mut cluster).isr = Some(isr);
        let risks = health(&cluster).risks;
        assert_eq!(risks.iter().any(|risk| risk.kind == RiskKind::UnderReplicated), expected);
    }
}

#[test]
fn a_fix_is_one_that_this_cluster_can_carry_out() {
    let mut cluster = cluster("---", &[&[0, 1, 2]]);
    fill(&mut cluster, 0, 81);
    cluster.brokers[2].liveness = Liveness::Down;
    let risks = health(&cluster).risks;
    let command = |kind| risks.iter().find(|risk| risk.kind == kind).unwrap().command.as_deref();
    // No broker is left to take the replicas, so neither a removal nor the balancer helps.
    let start = "ottla serve -c server.properties";
    assert_eq!(command(RiskKind::BrokerAbsent), Some(start));
    assert_eq!(command(RiskKind::UnderReplicated), Some(start));
    assert_eq!(command(RiskKind::DiskFilling), Some(&*format!("{start} --set node.id=3")));
}

#[test]
fn a_move_that_waits_behind_another_is_not_stalled() {
    let mut cluster = cluster("--", &[&[0], &[0]]);
    partitions_mut(&mut cluster).for_each(|one| begin_move(one, &[1], None, 0));
    assert_eq!(health(&cluster).moves_stalled, 2);
    let moving = first(&mut cluster).reassignment.as_mut().unwrap();
    (moving.copied_bytes, moving.progressed_at) = (1, NOW);
    assert_eq!(health(&cluster).moves_stalled, 0);
}

#[test]
fn a_dedicated_quorum_is_advised_to_grow_by_controllers() {
    let mut cluster = Cluster { voters: vec![3], ..healthy() };
    cluster.brokers[3].controller_only = true;
    cluster.brokers.iter_mut().take(3).for_each(|one| one.never_voter = true);
    let command = |cluster: &Cluster| {
        let mut risks = health(cluster).risks.into_iter();
        risks.find(|risk| risk.kind == RiskKind::FewVoters).unwrap().command.unwrap()
    };
    assert_eq!(command(&cluster), "ottla serve -c controller.properties");
    cluster.observer_controllers = vec![104];
    assert_eq!(command(&cluster), "ottla cluster quorum add 104");
}

#[test]
fn the_time_left_of_a_manual_move_is_measured() {
    let mut cluster = cluster("--", &[&[0]]);
    first(&mut cluster).size_bytes = Some(30 << 20);
    begin_move(first(&mut cluster), &[1], None, NOW);
    for (rate, time) in [(None, None), (Some(0), None), (Some(1 << 20), Some(30_000))] {
        first(&mut cluster).reassignment.as_mut().unwrap().bytes_per_second = rate;
        let report = health(&cluster);
        assert_eq!((report.moves[0].time_left_ms, report.time_left_ms), (time, time));
    }
}

#[test]
fn a_full_disk_is_left_to_the_balancer_only_if_unpinned_replicas_free_enough() {
    let mut cluster = cluster("---", &[&[0], &[0]]);
    fill(&mut cluster, 0, 90);
    for (pinned, gib, advice, command) in [
        (true, 200, "let the balancer move its 1 pinned partition", "partition unpin --all"),
        (true, 50, "enlarge the disk", "partition unpin --all"),
        (false, 200, "the balancer fixes this", "health --watch"),
        (false, 50, "enlarge the disk", "node.id=3"),
    ] {
        first(&mut cluster).pinned = pinned;
        first(&mut cluster).size_bytes = Some(gib * GIB);
        let risks = report(&cluster, &mode(Mode::On), &[], NOW, &|_| true).risks;
        let risk = risks.iter().find(|risk| risk.kind == RiskKind::DiskFilling).unwrap();
        assert!(risk.advice.starts_with(advice), "{risk:?}");
        assert!(risk.command.as_ref().unwrap().ends_with(command), "{risk:?}");
    }
}

#[test]
fn an_offline_partition_needs_its_broker_before_more_replicas() {
    for (kind, replicas) in [(RiskKind::OneReplica, vec![2]), (RiskKind::TwoReplicas, vec![1, 2])] {
        let mut cluster = cluster("----", &[replicas.as_slice()]);
        cluster.brokers[2].liveness = Liveness::Down;
        let risk = health(&cluster).risks.into_iter().find(|risk| risk.kind == kind).unwrap();
        assert_eq!(risk.advice, "start or restart broker 2 on its machine");
    }
}

#[test]
fn advice_to_start_a_broker_without_a_replica_says_why() {
    for (kind, replicas) in [(RiskKind::OneReplica, vec![0]), (RiskKind::TwoReplicas, vec![0, 1])] {
        let mut cluster = cluster("---", &[replicas.as_slice()]);
        cluster.topics[0].wanted_replicas = None;
        cluster.brokers[2].liveness = Liveness::Down;
        let risk = health(&cluster).risks.into_iter().find(|risk| risk.kind == kind).unwrap();
        assert_eq!(
            risk.advice,
            "3 replicas need 3 available brokers, so start or restart broker 2 on its machine"
        );
    }
}

#[test]
fn an_absence_that_was_only_just_noticed_has_no_duration() {
    for (elapsed, expected) in [(0, "down"), (5_000, "down for at least 5 s")] {
        let mut cluster = healthy();
        cluster.brokers[3].liveness = Liveness::Down;
        cluster.brokers[3].changed_at = NOW - elapsed;
        assert_eq!(health(&cluster).risks[0].message, expected);
    }
}

#[test]
fn a_replacement_is_promised_only_if_it_can_happen() {
    const PROMISE: &str = "replaced unless it returns";
    for (racks, balance, expected) in
        [("----", Mode::On, true), ("---", Mode::On, false), ("----", Mode::Off, false)]
    {
        let mut cluster = cluster(racks, &[&[0, 1, 2]]);
        cluster.brokers[2].liveness = Liveness::Down;
        cluster.brokers[2].changed_at = NOW;
        let planned = format!("{:?}", plan(&cluster, &mode(balance), NOW).blockers);
        assert_eq!(planned.contains(PROMISE), expected, "{planned}");
        assert_eq!(planned.contains("no spare broker"), racks.len() == 3, "{planned}");
        let previewed = format!("{:?}", preview(&cluster, &mode(balance), NOW).blockers);
        assert!(!previewed.contains(PROMISE), "{previewed}");
    }
}

#[test]
fn a_move_to_fewer_replicas_does_not_hide_refused_writes() {
    let mut cluster = healthy();
    cluster.topics[0].min_insync_replicas = 3;
    cluster.brokers[2].liveness = Liveness::Down;
    let moving = Reassignment { removing: vec![2], ..Reassignment::default() };
    first(&mut cluster).reassignment = Some(Box::new(moving));
    assert!(health(&cluster).risks.iter().any(|risk| risk.kind == RiskKind::WritesRefused));
}

#[test]
fn a_missing_report_is_not_described_as_refused_writes() {
    let refusal = |problem| {
        let mut cluster = healthy();
        let voters = Quorum::of(0..3).with_problems(|id| (id > 0).then_some(problem));
        first(&mut cluster).voters = Some(voters);
        let mut risks = health(&cluster).risks.into_iter();
        risks.find(|risk| risk.kind == RiskKind::WritesRefused).unwrap()
    };
    let unknown = refusal(VoterProblem::Unreported);
    assert!(unknown.message.contains("it is unknown whether"), "{}", unknown.message);
    assert!(
        unknown.advice.contains("overloaded") && unknown.is_unconfirmed && unknown.is_failure(),
        "{unknown:?}"
    );
    assert!(refusal(VoterProblem::Behind).message.contains("too few working replicas"));
}

#[test]
fn a_node_before_the_finalized_release_makes_the_cluster_unhealthy() {
    let mut cluster = healthy();
    cluster.brokers[0].is_too_old = true;
    let failures = health(&cluster).risks.into_iter().filter(ottla_balancer::Risk::is_failure);
    assert_eq!(Vec::from_iter(failures.map(|risk| risk.kind)), [RiskKind::ReleaseTooOld]);
}

#[test]
fn a_voter_that_relays_for_two_others_is_a_risk() {
    let is_reported = |relays_for| {
        let mut cluster = healthy();
        cluster.brokers[0].relays_for = relays_for;
        health(&cluster).risks.iter().any(|risk| risk.kind == RiskKind::VotersDisconnected)
    };
    assert_eq!([is_reported(vec![1, 2]), is_reported(vec![1, 3])], [true, false]);
}
