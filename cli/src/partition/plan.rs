//! Plans reassignments that balance replicas and preferred leaders, for `partition rebalance` and `broker
//! remove` on clusters without a balancer.
//!
//! This module neither contacts a broker nor executes a plan.
//! Invariant: a plan keeps every partition's replication factor, and gives no broker two replicas of a
//! partition.

use std::collections::{BTreeMap, VecDeque};

use ottla_balancer::{Action, Step};
use ottla_client::metadata::{BrokerView, ClusterView, TopicView};
use ottla_client::offsets::Partition;
use ottla_client::replicas::OngoingReassignment;

/// The old and new replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reassignment {
    pub(crate) partition: Partition,
    pub(crate) from: Vec<i32>,
    pub(crate) to: Vec<i32>,
}

impl Reassignment {
    /// `None` for a step of the balancer that changes no assignment.
    pub(crate) fn from_step(step: &Step) -> Option<Self> {
        match step.action.clone() {
            Action::Move { topic, partition, from, to, .. }
            | Action::Reorder { topic, partition, from, to } => {
                Some(Self { partition: (topic, partition), from, to })
            }
            _ => None,
        }
    }

    /// During a move, `from` also has the replicas that are being added, which do not count.
    pub(crate) fn lowers_factor(&self, ongoing: &[OngoingReassignment]) -> bool {
        let moving = ongoing.iter().find(|one| one.partition == self.partition);
        let is_old = |id: &&i32| moving.is_none_or(|one| !one.adding.contains(id));
        self.to.len() < self.from.iter().filter(is_old).count()
    }
}

/// Partition sizes in bytes, where known.
pub(crate) type PartitionSizes = BTreeMap<Partition, i64>;

/// The fixed cost of a partition on a broker, in bytes, even if it is empty.
const PARTITION_COST: u64 = 1 << 20;

fn cost(sizes: &PartitionSizes, partition: &Partition) -> u64 {
    let bytes = sizes.get(partition).copied().unwrap_or_default();
    PARTITION_COST + u64::try_from(bytes).unwrap_or_default()
}

/// The load of each broker that may hold replicas, and the brokers' racks.
struct BrokerLoads {
    by_broker: BTreeMap<i32, u64>,
    racks: BTreeMap<i32, String>,
    /// The brokers that get no new replicas.
    cordoned: Vec<i32>,
}

impl BrokerLoads {
    fn new(view: &ClusterView, sizes: &PartitionSizes, excluded: &[i32], cordoned: &[i32]) -> Self {
        let usable = view.brokers.iter().filter(|broker| !excluded.contains(&broker.id));
        let mut by_broker: BTreeMap<i32, u64> = usable.map(|broker| (broker.id, 0)).collect();
        for (partition, replicas) in partitions(&view.topics) {
            for replica in replicas {
                if let Some(load) = by_broker.get_mut(&replica) {
                    *load += cost(sizes, &partition);
                }
            }
        }
        let rack = |broker: &BrokerView| Some((broker.id, broker.rack.clone()?));
        Self {
            by_broker,
            racks: view.brokers.iter().filter_map(rack).collect(),
            cordoned: cordoned.to_vec(),
        }
    }

    /// Whether `id` shares its rack with one of `others`.
    fn shares_rack(&self, id: i32, others: &[i32]) -> bool {
        let rack = self.racks.get(&id);
        rack.is_some() && others.iter().any(|other| *other != id && self.racks.get(other) == rack)
    }

    /// Picks the broker that replaces `leaving` in `replicas`. It prefers a rack that has none of the other
    /// replicas, and then the lowest load.
    fn replacement(&self, leaving: i32, replicas: &[i32]) -> Option<i32> {
        let others: Vec<i32> = replicas.iter().copied().filter(|id| *id != leaving).collect();
        let free = self
            .by_broker
            .iter()
            .filter(|(id, _)| !replicas.contains(id) && !self.cordoned.contains(id));
        free.min_by_key(|(id, load)| (self.shares_rack(**id, &others), **load, **id))
            .map(|(id, _)| *id)
    }

    fn load_of(&self, id: i32) -> u64 {
        self.by_broker.get(&id).copied().unwrap_or_default()
    }

    fn record_move(&mut self, from: i32, to: i32, cost: u64) {
        if let Some(load) = self.by_broker.get_mut(&from) {
            *load = load.saturating_sub(cost);
        }
        *self.by_broker.entry(to).or_default() += cost;
    }
}

fn partitions(topics: &[TopicView]) -> impl Iterator<Item = (Partition, Vec<i32>)> {
    topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| ((topic.name.clone(), partition.index), partition.replicas.clone()))
    })
}

/// Moves every replica off `leaving`, then balances load and preferred leaders. At most `max_moves`
/// partitions change. No plan puts more replicas of a partition into one rack than there were, or a new
/// replica on a `cordoned` broker.
pub(crate) fn rebalance(
    view: &ClusterView,
    sizes: &PartitionSizes,
    leaving: &[i32],
    cordoned: &[i32],
    max_moves: usize,
) -> Vec<Reassignment> {
    let mut load = BrokerLoads::new(view, sizes, leaving, cordoned);
    let mut steps: BTreeMap<Partition, Reassignment> = BTreeMap::new();
    for (partition, replicas) in partitions(&view.topics) {
        if steps.len() >= max_moves {
            break;
        }
        let mut to = replicas.clone();
        for index in 0..to.len() {
            if !leaving.contains(&to[index]) {
                continue;
            }
            let Some(target) = load.replacement(to[index], &to) else { continue };
            load.record_move(to[index], target, cost(sizes, &partition));
            to[index] = target;
        }
        if to != replicas {
            steps.insert(partition.clone(), Reassignment { partition, from: replicas, to });
        }
    }
    balance_replicas(view, sizes, &mut load, (&mut steps, max_moves));
    balance_leaders(view, &load, (&mut steps, max_moves));
    steps.into_values().filter(|step| step.from != step.to).collect()
}

/// Reorders replicas until no broker is the preferred leader of two more partitions than a broker that could
/// take one over. This copies no data.
fn balance_leaders(
    view: &ClusterView,
    load: &BrokerLoads,
    (steps, max_moves): (&mut BTreeMap<Partition, Reassignment>, usize),
) {
    let mut all: Vec<Reassignment> = partitions(&view.topics)
        .map(|(partition, from)| {
            let known = steps.get(&partition).cloned();
            known.unwrap_or_else(|| Reassignment { partition, to: from.clone(), from })
        })
        .collect();
    while let Some(path) = find_leader_path(&all, load) {
        let new =
            path.iter().filter(|(index, _)| !steps.contains_key(&all[*index].partition)).count();
        if steps.len() + new > max_moves {
            return;
        }
        for (index, target) in path {
            let step = &mut all[index];
            if let Some(position) = step.to.iter().position(|id| *id == target) {
                step.to.swap(0, position);
            }
            steps.insert(step.partition.clone(), step.clone());
        }
    }
}

/// Finds the shortest path that moves one preferred leadership to a broker with at least two fewer. Returns
/// the partitions, each with its new preferred leader. If the two brokers share no partition, the path goes
/// through intermediate brokers.
fn find_leader_path(all: &[Reassignment], load: &BrokerLoads) -> Option<Vec<(usize, i32)>> {
    let mut leader_counts: BTreeMap<i32, usize> =
        load.by_broker.keys().map(|id| (*id, 0)).collect();
    // Maps each broker to the brokers that could lead one of its partitions, preferring partitions that the
    // plan already changes.
    let mut candidates: BTreeMap<i32, BTreeMap<i32, usize>> = BTreeMap::new();
    let (touched, others): (Vec<_>, Vec<_>) =
        all.iter().enumerate().partition(|(_, step)| step.from != step.to);
    for (index, step) in touched.into_iter().chain(others) {
        let Some((first, rest)) = step.to.split_first() else { continue };
        leader_counts.entry(*first).and_modify(|count| *count += 1);
        for target in rest.iter().filter(|id| load.by_broker.contains_key(id)) {
            candidates.entry(*first).or_default().entry(*target).or_insert(index);
        }
    }
    let paths = leader_counts.iter().filter_map(|(from, source_count)| {
        let mut reached: BTreeMap<i32, Vec<(usize, i32)>> = BTreeMap::from([(*from, Vec::new())]);
        let mut queue = VecDeque::from([*from]);
        while let Some(broker) = queue.pop_front() {
            let path = reached.get(&broker).cloned().unwrap_or_default();
            if leader_counts.get(&broker).is_some_and(|count| count + 2 <= *source_count) {
                return Some(path);
            }
            for (target, index) in candidates.get(&broker).into_iter().flatten() {
                if !reached.contains_key(target) {
                    reached.insert(*target, [path.as_slice(), &[(*index, *target)]].concat());
                    queue.push_back(*target);
                }
            }
        }
        None
    });
    paths.min_by_key(Vec::len)
}

/// Moves replicas, largest first, from more loaded to less loaded brokers, as long as a move lowers the
/// higher of the two loads.
fn balance_replicas(
    view: &ClusterView,
    sizes: &PartitionSizes,
    load: &mut BrokerLoads,
    (steps, max_moves): (&mut BTreeMap<Partition, Reassignment>, usize),
) {
    let mut all: Vec<(Partition, Vec<i32>)> = partitions(&view.topics).collect();
    all.sort_by_key(|(partition, _)| std::cmp::Reverse(cost(sizes, partition)));
    for (partition, replicas) in all {
        let known = steps.get(&partition).map(|step| step.to.clone());
        if known.is_none() && steps.len() >= max_moves {
            continue;
        }
        let mut to = known.unwrap_or_else(|| replicas.clone());
        let Some(heaviest) = to.iter().copied().max_by_key(|id| load.load_of(*id)) else {
            continue;
        };
        let Some(target) = load.replacement(heaviest, &to) else { continue };
        let cost = cost(sizes, &partition);
        let adds_rack_conflict = load.shares_rack(target, &to) && !load.shares_rack(heaviest, &to);
        let adds_rack_conflict =
            adds_rack_conflict && load.racks.get(&target) != load.racks.get(&heaviest);
        if adds_rack_conflict || load.load_of(target) + cost >= load.load_of(heaviest) {
            continue;
        }
        load.record_move(heaviest, target, cost);
        to.iter_mut().filter(|id| **id == heaviest).for_each(|id| *id = target);
        steps.insert(partition.clone(), Reassignment { partition, from: replicas, to });
    }
}

/// The bytes that a reassignment copies to new replicas, if the size is known.
pub(crate) fn bytes_to_copy(step: &Reassignment, sizes: &PartitionSizes) -> Option<i64> {
    let new = step.to.iter().filter(|id| !step.from.contains(id)).count();
    let bytes = if new == 0 { Some(&0) } else { sizes.get(&step.partition) };
    bytes.map(|bytes| bytes.saturating_mul(i64::try_from(new).unwrap_or(i64::MAX)))
}

/// A broker's part of the cluster's data and preferred leaderships.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BrokerUsage {
    pub(crate) bytes: i64,
    /// The number of partitions whose preferred leader is this broker.
    pub(crate) preferred_leaders: usize,
}

/// Each broker's usage before and after a plan.
pub(crate) fn broker_usage(
    view: &ClusterView,
    sizes: &PartitionSizes,
    steps: &[Reassignment],
) -> BTreeMap<i32, (BrokerUsage, BrokerUsage)> {
    let mut usages: BTreeMap<i32, (BrokerUsage, BrokerUsage)> =
        view.brokers.iter().map(|broker| (broker.id, Default::default())).collect();
    let steps: BTreeMap<&Partition, &Reassignment> =
        steps.iter().map(|step| (&step.partition, step)).collect();
    for (partition, replicas) in partitions(&view.topics) {
        let bytes = sizes.get(&partition).copied().unwrap_or_default();
        let add = |usage: &mut BrokerUsage, position: usize| {
            usage.bytes += bytes;
            usage.preferred_leaders += usize::from(position == 0);
        };
        for (position, id) in replicas.iter().enumerate() {
            add(&mut usages.entry(*id).or_default().0, position);
        }
        let after = steps.get(&partition).map_or(&replicas, |step| &step.to);
        for (position, id) in after.iter().enumerate() {
            add(&mut usages.entry(*id).or_default().1, position);
        }
    }
    usages
}

/// Moves `broker` to the end of each replica list that it heads, so that another replica is the preferred
/// leader: an in-sync one, if there is any.
pub(crate) fn demote(view: &ClusterView, broker: i32) -> Vec<Reassignment> {
    let mut steps = Vec::new();
    for topic in &view.topics {
        for partition in &topic.partitions {
            let from = partition.replicas.clone();
            if from.first() != Some(&broker) || from.len() == 1 {
                continue;
            }
            let mut to = from.clone();
            to.sort_by_key(|id| (*id == broker, !partition.in_sync.contains(id)));
            steps.push(Reassignment { partition: (topic.name.clone(), partition.index), from, to });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::metadata::PartitionView;

    fn view(brokers: &[i32], replicas: &[&[i32]]) -> ClusterView {
        let partitions = (0..).zip(replicas).map(|(index, replicas)| PartitionView {
            index,
            leader: replicas[0],
            replicas: replicas.to_vec(),
            in_sync: replicas.to_vec(),
            ..PartitionView::default()
        });
        let partitions = partitions.collect();
        let topic = TopicView { name: "t".to_owned(), partitions, ..TopicView::default() };
        let broker = |id: &i32| BrokerView { id: *id, host: String::new(), port: 0, rack: None };
        ClusterView {
            brokers: brokers.iter().map(broker).collect(),
            topics: vec![topic],
            ..ClusterView::default()
        }
    }

    fn targets(steps: &[Reassignment]) -> Vec<(i32, Vec<i32>)> {
        steps.iter().map(|step| (step.partition.1, step.to.clone())).collect()
    }

    #[test]
    fn a_cordoned_broker_gets_no_replicas() {
        let view = view(&[1, 2, 3], &[&[1], &[1], &[1]]);
        let steps = rebalance(&view, &PartitionSizes::new(), &[], &[2], usize::MAX);
        assert_eq!(targets(&steps), [(0, vec![3])]);
    }

    #[test]
    fn a_new_broker_gets_its_share() {
        let view = view(&[1, 2, 3, 4], &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]]);
        let steps = rebalance(&view, &PartitionSizes::new(), &[], &[], usize::MAX);
        assert_eq!(steps.len(), 3, "{steps:?}");
        assert!(steps.iter().all(|step| step.to.contains(&4)));
        assert_eq!(rebalance(&view, &PartitionSizes::new(), &[], &[], 1).len(), 1);
    }

    #[test]
    fn bytes_count_more_than_replicas() {
        let mut view = view(&[1, 2], &[&[1], &[1], &[2], &[2]]);
        let sizes: PartitionSizes = [(0, 900 << 20), (1, 500 << 20), (2, 1 << 20), (3, 1 << 20)]
            .map(|(index, bytes)| (("t".to_owned(), index), bytes))
            .into();
        let steps = rebalance(&view, &sizes, &[], &[], usize::MAX);
        assert_eq!(targets(&steps)[0], (0, vec![2]), "the largest, {steps:?}");
        assert_eq!(bytes_to_copy(&steps[0], &sizes), Some(900 << 20));
        assert_eq!(bytes_to_copy(&steps[0], &PartitionSizes::new()), None);
        let usages = broker_usage(&view, &sizes, &steps);
        assert_eq!(usages[&1].0, BrokerUsage { bytes: 1400 << 20, preferred_leaders: 2 });
        assert!(usages[&1].1.bytes.abs_diff(usages[&2].1.bytes) < 500 << 20, "{usages:?}");
        view.topics.clear();
        assert_eq!(rebalance(&view, &sizes, &[], &[], usize::MAX), []);
    }

    #[test]
    fn a_rack_gets_no_second_replica_while_another_has_none() {
        let mut view = view(&[1, 2, 3, 4], &[&[1, 3], &[1, 3], &[1, 3]]);
        for (broker, rack) in view.brokers.iter_mut().zip(["a", "a", "b", "b"]) {
            broker.rack = Some(rack.to_owned());
        }
        let steps = rebalance(&view, &PartitionSizes::new(), &[], &[], usize::MAX);
        assert!(!steps.is_empty());
        for step in &steps {
            let of_a = step.to.iter().filter(|id| **id <= 2).count();
            assert_eq!(of_a, 1, "{steps:?}");
        }
        let steps = rebalance(&view, &PartitionSizes::new(), &[3], &[], usize::MAX);
        assert!(steps.iter().all(|step| step.to.contains(&4)), "the same rack: {steps:?}");
    }

    #[test]
    fn a_balanced_cluster_is_unchanged() {
        let view = view(&[1, 2, 3], &[&[1, 2], &[2, 3], &[3, 1]]);
        assert_eq!(rebalance(&view, &PartitionSizes::new(), &[], &[], usize::MAX), []);
    }

    #[test]
    fn an_excluded_broker_keeps_no_replicas() {
        let view = view(&[1, 2, 3], &[&[1, 2], &[2, 3], &[3, 1]]);
        let steps = rebalance(&view, &PartitionSizes::new(), &[3], &[], usize::MAX);
        assert_eq!(targets(&steps), [(1, vec![2, 1]), (2, vec![2, 1])]);
        let full = self::view(&[1, 2], &[&[1, 2]]);
        assert_eq!(
            rebalance(&full, &PartitionSizes::new(), &[2], &[], usize::MAX),
            [],
            "no broker can take it"
        );
    }

    #[test]
    fn a_drained_broker_gets_its_share_back_and_nothing_is_copied() {
        let even = view(&[1, 2, 3], &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
        let drained = view(&[1, 2, 3], &[&[2, 3, 1], &[2, 3, 1], &[3, 1, 2]]);
        assert_eq!(targets(&demote(&even, 1)), [(0, vec![2, 3, 1])]);
        let steps = rebalance(&drained, &PartitionSizes::new(), &[], &[], usize::MAX);
        assert_eq!(targets(&steps), [(0, vec![1, 3, 2])]);
        assert_eq!(bytes_to_copy(&steps[0], &PartitionSizes::new()), Some(0));
        assert_eq!(rebalance(&drained, &PartitionSizes::new(), &[], &[], 0), []);
    }

    #[test]
    fn leadership_moves_through_intermediate_brokers() {
        let relief = |replicas: &[&[i32]]| {
            let view = view(&[1, 2, 3], replicas);
            let stay = |(partition, from): (Partition, Vec<i32>)| Reassignment {
                partition,
                to: from.clone(),
                from,
            };
            let all: Vec<Reassignment> = partitions(&view.topics).map(stay).collect();
            super::find_leader_path(
                &all,
                &BrokerLoads::new(&view, &PartitionSizes::new(), &[], &[]),
            )
        };
        assert_eq!(relief(&[&[1, 2], &[1, 2], &[2, 3]]), Some(vec![(0, 2), (2, 3)]));
        assert_eq!(relief(&[&[1, 2], &[1, 2], &[2, 3], &[2, 3]]), Some(vec![(2, 3)]), "shorter");
        assert_eq!(relief(&[&[1, 2], &[1, 2], &[2, 3], &[3, 2]]), None, "2, 1 and 1 is even");
        assert_eq!(relief(&[&[1], &[1], &[1]]), None, "no other broker has them");
    }

    #[test]
    fn a_drained_broker_is_not_a_preferred_leader() {
        let view = view(&[1, 2], &[&[1, 2], &[2, 1], &[1]]);
        assert_eq!(targets(&demote(&view, 1)), [(0, vec![2, 1])]);
    }

    #[test]
    fn repeating_a_running_move_does_not_lower_the_factor() {
        let partition = ("t".to_owned(), 0);
        let step = |to: &[i32]| Reassignment {
            partition: partition.clone(),
            from: vec![1, 3, 2],
            to: to.to_vec(),
        };
        let ongoing = [OngoingReassignment {
            partition: partition.clone(),
            replicas: vec![1, 3, 2],
            adding: vec![3],
            removing: vec![2],
        }];
        assert!(!step(&[1, 3]).lowers_factor(&ongoing));
        assert!(step(&[1]).lowers_factor(&ongoing));
        assert!(step(&[1, 3]).lowers_factor(&[]));
    }
}
