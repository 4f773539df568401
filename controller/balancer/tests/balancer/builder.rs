//! Builds small clusters, and carries out steps on them.

use ottla_balancer::*;

pub(crate) const GIB: u64 = 1 << 30;
/// Long after time 0, at which everything in a built cluster last changed.
pub(crate) const NOW: Millis = 100_000_000;

pub(crate) fn broker(id: BrokerId, rack: char) -> Broker {
    let disk = Some(Disk { total_bytes: 1_000 * GIB, used_bytes: 0 });
    Broker { id, rack: (rack != '-').then(|| rack.to_string()), disk, ..Broker::default() }
}

pub(crate) fn partition(index: i32, replicas: &[BrokerId]) -> Partition {
    Partition {
        index,
        replicas: replicas.to_vec(),
        leader: replicas.first().copied(),
        isr: Some(replicas.to_vec()),
        size_bytes: Some(1_000),
        ..Partition::default()
    }
}

/// A broker for each letter of `racks` (`-` for none) with ids from 0, and the topic `orders`. No voters.
pub(crate) fn cluster(racks: &str, replicas: &[&[BrokerId]]) -> Cluster {
    let partitions = (0..).zip(replicas).map(|(index, one)| partition(index, one)).collect();
    Cluster {
        brokers: (0..).zip(racks.chars()).map(|(id, rack)| broker(id, rack)).collect(),
        topics: vec![Topic { name: "orders".to_owned(), partitions, ..Topic::default() }],
        ..Cluster::default()
    }
}

pub(crate) fn first(cluster: &mut Cluster) -> &mut Partition {
    &mut cluster.topics[0].partitions[0]
}

/// Puts the first partition on brokers 0 and 1, with a witness.
pub(crate) fn use_two_replicas(cluster: &mut Cluster) {
    cluster.uses_witness = true;
    let voters = Some(Quorum::of(0..2).with_witness());
    *first(cluster) = Partition { voters, ..partition(0, &[0, 1]) };
}

pub(crate) fn partitions(cluster: &Cluster) -> impl Iterator<Item = &Partition> + Clone {
    cluster.topics.iter().flat_map(|topic| &topic.partitions)
}

pub(crate) fn partitions_mut(cluster: &mut Cluster) -> impl Iterator<Item = &mut Partition> {
    cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions)
}

pub(crate) fn fill(cluster: &mut Cluster, broker: usize, percent: u64) {
    cluster.brokers[broker].disk.as_mut().unwrap().used_bytes = percent * 10 * GIB;
}

pub(crate) fn mode(mode: Mode) -> Settings {
    Settings { mode, ..Settings::default() }
}

pub(crate) fn begin_move(
    partition: &mut Partition,
    to: &[BrokerId],
    reason: Option<Reason>,
    now: Millis,
) {
    let adding = to.iter().copied().filter(|id| !partition.replicas.contains(id)).collect();
    let removing: Vec<_> =
        partition.replicas.iter().copied().filter(|id| !to.contains(id)).collect();
    partition.replicas = [to, &removing].concat();
    partition.reassignment = Some(Box::new(Reassignment {
        abandoned: Vec::new(),
        adding,
        removing,
        reason,
        copied_bytes: 0,
        progressed_at: now,
        bytes_per_second: None,
    }));
}

/// Does what the controller does with a step. A move only begins.
pub(crate) fn apply(cluster: &mut Cluster, step: &Step, now: Millis) {
    let partition = step.action.partition().map(|(name, index)| {
        let topic = cluster.topics.iter_mut().find(|topic| topic.name == name).unwrap();
        &mut topic.partitions[index as usize]
    });
    match (&step.action, partition) {
        (Action::AddVoter { broker }, _) => cluster.voters.push(*broker),
        (Action::RemoveVoter { broker }, _) => cluster.voters.retain(|id| id != broker),
        (Action::Move { to, .. }, Some(one)) => begin_move(one, to, Some(step.reason), now),
        (Action::Reorder { to, .. }, Some(one)) => {
            (one.replicas, one.moved_at) = (to.clone(), Some(now))
        }
        (Action::TransferLeader { to, .. }, Some(one)) => one.leader = Some(*to),
        (Action::Cancel { .. }, Some(one)) => {
            one.replicas = one.original().collect();
            (one.reassignment, one.moved_at) = (None, Some(now));
        }
        _ => panic!("unexpected {step:?}"),
    }
}

/// Carries out a plan to its end, and elects the preferred leaders.
pub(crate) fn complete(cluster: &mut Cluster, plan: &Plan) {
    for step in &plan.steps {
        apply(cluster, step, 0);
    }
    for one in partitions_mut(cluster) {
        one.replicas = one.target().collect();
        (one.reassignment, one.leader, one.isr) =
            (None, Some(one.replicas[0]), Some(one.replicas.clone()));
    }
}
