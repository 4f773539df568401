//! What must hold for every plan, and for every converged cluster. It shares no code with the planner.

use std::collections::{BTreeMap, BTreeSet};

use ottla_balancer::*;

use crate::builder::partitions;

fn broker(cluster: &Cluster, id: BrokerId) -> &Broker {
    &cluster.brokers[id as usize]
}

pub(crate) fn active(cluster: &Cluster) -> Vec<BrokerId> {
    let up = cluster.brokers.iter().filter(|one| one.liveness == Liveness::Up);
    up.filter(|one| one.state == BrokerState::Active).map(|one| one.id).collect()
}

pub(crate) fn has_majority(cluster: &Cluster, group: &[BrokerId]) -> bool {
    group.iter().filter(|id| broker(cluster, **id).liveness == Liveness::Up).count() * 2
        > group.len()
}

fn survives_any_rack(cluster: &Cluster, group: &[BrokerId]) -> bool {
    let rack = |id: &BrokerId| &broker(cluster, *id).rack;
    group
        .iter()
        .all(|id| group.iter().filter(|other| rack(other) == rack(id)).count() * 2 < group.len())
}

pub(crate) fn check_plan(cluster: &Cluster, plan: &Plan, now: Millis) {
    let (mut subjects, mut incoming) = (BTreeSet::new(), BTreeMap::<BrokerId, u64>::new());
    for one in partitions(cluster) {
        let Some(moving) = &one.reassignment else { continue };
        for id in &moving.adding {
            *incoming.entry(*id).or_default() +=
                one.size_bytes.unwrap_or(0).saturating_sub(moving.copied_bytes);
        }
    }
    for step in &plan.steps {
        assert!(subjects.insert(step.action.partition()), "a second step: {step:?}");
        let Some((name, index)) = step.action.partition() else {
            check_voter_change(cluster, step);
            continue;
        };
        let topic = cluster.topics.iter().find(|topic| topic.name == name).unwrap();
        let partition = &topic.partitions[index as usize];
        match &step.action {
            Action::Move { from, to, .. } | Action::Reorder { from, to, .. } => {
                assert_eq!((from, &None), (&partition.replicas, &partition.reassignment));
                check_assignment(cluster, partition, to, now);
                for id in to.iter().filter(|id| !from.contains(id)) {
                    let bytes = incoming.entry(*id).or_default();
                    *bytes += partition.size_bytes.unwrap();
                    check_target(cluster, *id, *bytes, step);
                }
            }
            Action::TransferLeader { to, .. } => {
                assert!(
                    active(cluster).contains(to) && partition.isr.as_ref().unwrap().contains(to)
                );
            }
            _ => assert!(partition.reassignment.as_ref().unwrap().reason.is_some(), "{step:?}"),
        }
    }
}

fn check_target(cluster: &Cluster, id: BrokerId, incoming: u64, step: &Step) {
    assert!(active(cluster).contains(&id) && !broker(cluster, id).cordoned, "{step:?}");
    let missing =
        matches!(step.reason.kind, ReasonKind::BrokerLost | ReasonKind::ReplicationFactor);
    let (disk, limit) = (broker(cluster, id).disk.unwrap(), if missing { 90 } else { 80 });
    assert!((disk.used_bytes + incoming) * 100 <= disk.total_bytes * limit, "no room: {step:?}");
}

fn check_voter_change(cluster: &Cluster, step: &Step) {
    let mut after = cluster.voters.clone();
    match step.action {
        Action::AddVoter { broker } => {
            assert!(!after.contains(&broker) && active(cluster).contains(&broker));
            after.push(broker);
        }
        Action::RemoveVoter { broker: id } => {
            after.retain(|voter| *voter != id);
            assert!(after.len() >= 3 || broker(cluster, id).state == BrokerState::Leaving);
        }
        _ => panic!("unexpected {step:?}"),
    }
    assert!(has_majority(cluster, &after), "{step:?}");
}

fn check_assignment(cluster: &Cluster, partition: &Partition, to: &[BrokerId], now: Millis) {
    let (from, case) = (&partition.replicas, format!("{partition:?} to {to:?}"));
    assert_eq!(BTreeSet::from_iter(to).len(), to.len(), "{case}");
    assert!(to.len() == from.len() || from.len() < 3 && to.len() == 3, "{case}");
    assert!(
        partition.isr.is_some() && has_majority(cluster, from) && has_majority(cluster, to),
        "{case}"
    );
    let removed: Vec<_> =
        from.iter().filter(|id| !to.contains(id)).map(|id| broker(cluster, *id)).collect();
    assert!(removed.len() <= 1 && (!partition.pinned || removed.len() == 1), "{case}");
    for old in removed {
        let lost =
            old.liveness == Liveness::Down && now - old.changed_at >= Settings::default().absent_ms;
        let optional = old.liveness == Liveness::Up && !partition.pinned;
        assert!(
            old.state == BrokerState::Leaving
                || old.state == BrokerState::Active && (lost || optional),
            "{case}"
        );
        if old.liveness == Liveness::Up && survives_any_rack(cluster, from) {
            assert!(survives_any_rack(cluster, to), "{case}");
        }
    }
}

/// For a cluster whose staying brokers are all up and have room.
pub(crate) fn check_converged(cluster: &Cluster) {
    let brokers = active(cluster);
    let racks: BTreeSet<_> = brokers.iter().map(|id| &broker(cluster, *id).rack).collect();
    if brokers.len() >= 3 {
        let voters = &cluster.voters;
        assert!([3, 5].contains(&voters.len()), "{voters:?}");
        assert!(racks.len() > 2 || brokers.len() < 5 || voters.len() == 5, "{voters:?}");
        assert!(racks.len() < 3 || survives_any_rack(cluster, voters), "{voters:?}");
    }
    for topic in &cluster.topics {
        for one in topic.partitions.iter().filter(|one| !one.pinned) {
            assert!(
                brokers.len() < 3 || Some(one.replicas.len()) >= topic.wanted_replicas,
                "{one:?}"
            );
            assert!(
                racks.len() < 3
                    || one.replicas.len() != 3
                    || survives_any_rack(cluster, &one.replicas),
                "{one:?}"
            );
        }
    }
    if partitions(cluster).any(|one| one.pinned) {
        return;
    }
    let scopes = cluster.topics.iter().map(|topic| Vec::from_iter(&topic.partitions));
    let pools = [false, true].map(|hosts_coordinators| {
        let topics =
            cluster.topics.iter().filter(|one| one.hosts_coordinators == hosts_coordinators);
        Vec::from_iter(topics.flat_map(|topic| &topic.partitions))
    });
    for scope in scopes.chain(pools) {
        for rack in &racks {
            let in_rack = brokers.iter().filter(|id| broker(cluster, **id).rack == **rack);
            within_one(
                "replicas",
                in_rack.map(|id| scope.iter().filter(|one| one.replicas.contains(id)).count()),
            );
        }
        // With mixed replication factors, the replicas may allow no even choice of leaders.
        if racks.len() == 1 && scope.iter().all(|one| one.replicas.len() == scope[0].replicas.len())
        {
            within_one(
                "leaders",
                brokers.iter().map(|id| scope.iter().filter(|one| one.leader == Some(*id)).count()),
            );
        }
    }
}

fn within_one(what: &str, counts: impl Iterator<Item = usize>) {
    let counts: Vec<usize> = counts.collect();
    assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{what}: {counts:?}");
}
