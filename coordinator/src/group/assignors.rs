//! The server-side assignors of consumer groups, under Kafka's names.
//!
//! They compute only the target assignment; members reconcile towards it step by step.
//!
//! | name | topics | when a member joins or leaves |
//! |---|---|---|
//! | `uniform` | together: members with the same topics differ by at most one partition | sticky |
//! | `range` | separately, in ranges, so that equal-sized topics are split alike | any partition may move |

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::Uuid;

use super::model::partitions::{Partitions, TopicIdPartition};

/// The limit of balancing rounds in `uniform`. Partly overlapping subscriptions converge slowly.
const ROUNDS_MAX: usize = 16;

/// An assignment strategy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    Uniform,
    Range,
}

/// A member, as input to an assignor.
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    pub(super) id: Arc<str>,
    pub(super) instance_id: Option<Arc<str>>,
    /// The subscribed topics that exist. Members with equal subscriptions share the set.
    pub(super) topics: Arc<BTreeSet<Uuid>>,
    /// The member's previous target assignment.
    pub(super) previous: Partitions,
}

/// How many partitions each topic has.
pub(super) type PartitionCounts = BTreeMap<Uuid, i32>;

impl Assignor {
    /// Looks up an assignor by Kafka's short name or class name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => {
                Some(Self::Uniform)
            }
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => {
                Some(Self::Range)
            }
            _ => None,
        }
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Computes each member's target assignment, in input order.
    pub(super) fn assign(
        self,
        members: &[Subscriber],
        counts: &PartitionCounts,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(members, counts),
            Self::Range => range(members, counts),
        }
    }
}

/// The distinct subscriptions, and which member has which.
struct Subscriptions<'a> {
    all: Vec<&'a BTreeSet<Uuid>>,
    /// For each member, the index of its subscription.
    by_member: Vec<usize>,
}

impl<'a> Subscriptions<'a> {
    fn new(members: &'a [Subscriber]) -> Self {
        let (mut all, mut positions) = (Vec::new(), BTreeMap::new());
        let position = |member: &'a Subscriber| {
            *positions.entry(Arc::as_ptr(&member.topics)).or_insert_with(|| {
                all.push(&*member.topics);
                all.len() - 1
            })
        };
        let by_member = members.iter().map(position).collect();
        Self { all, by_member }
    }

    /// For each subscription, whether it includes the topic.
    fn containing(&self, topic: &Uuid) -> Vec<bool> {
        self.all.iter().map(|topics| topics.contains(topic)).collect()
    }
}

fn range(members: &[Subscriber], counts: &PartitionCounts) -> Vec<Partitions> {
    let subscriptions = Subscriptions::new(members);
    let mut order: Vec<usize> = (0..members.len()).collect();
    // Static members first, so that they keep their positions when they rejoin with a new member id.
    order.sort_by_key(|index| {
        let Subscriber { id, instance_id, .. } = &members[*index];
        (instance_id.is_none(), instance_id, id)
    });
    let mut assigned = vec![Partitions::new(); members.len()];
    for (topic, count) in counts {
        let has = subscriptions.containing(topic);
        let subscribers: Vec<usize> =
            order.iter().copied().filter(|index| has[subscriptions.by_member[*index]]).collect();
        let Ok(member_count) = i32::try_from(subscribers.len()) else { continue };
        let mut next = 0;
        for (position, index) in (0..member_count).zip(subscribers) {
            let end = next + count / member_count + i32::from(position < count % member_count);
            let run = (next..end).map(|partition| TopicIdPartition { topic: *topic, partition });
            assigned[index].extend(run);
            next = end;
        }
    }
    assigned
}

/// Topics with the same subscribers, which `uniform` treats as one.
struct TopicClass {
    subscribers: Vec<usize>,
    topics: BTreeSet<Uuid>,
    partitions: usize,
}

fn classes(members: &[Subscriber], counts: &PartitionCounts) -> Vec<TopicClass> {
    let subscriptions = Subscriptions::new(members);
    let mut topics: BTreeMap<Vec<bool>, BTreeSet<Uuid>> = BTreeMap::new();
    for topic in counts.keys() {
        topics.entry(subscriptions.containing(topic)).or_default().insert(*topic);
    }
    let class = |(has, topics): (Vec<bool>, BTreeSet<Uuid>)| TopicClass {
        partitions: topics.iter().map(|topic| counts[topic].max(0) as usize).sum(),
        subscribers: (0..members.len())
            .filter(|index| has[subscriptions.by_member[*index]])
            .collect(),
        topics,
    };
    let mut classes: Vec<TopicClass> = topics.into_iter().map(class).collect();
    classes.retain(|class| !class.subscribers.is_empty());
    // Assign the most constrained classes first; later ones can even out the load.
    classes.sort_by_key(|class| {
        (class.subscribers.len(), Reverse(class.partitions / class.subscribers.len()))
    });
    classes
}

fn uniform(members: &[Subscriber], counts: &PartitionCounts) -> Vec<Partitions> {
    let exists = |entry: &TopicIdPartition| {
        counts.get(&entry.topic).is_some_and(|count| (0..*count).contains(&entry.partition))
    };
    let mut assigned: Vec<Partitions> = Vec::with_capacity(members.len());
    let mut taken = Partitions::new();
    for member in members {
        let stays =
            |entry: &&TopicIdPartition| member.topics.contains(&entry.topic) && exists(entry);
        // Two members have the same partition only if the log is corrupt.
        let kept = member.previous.iter().filter(stays).filter(|entry| taken.insert(**entry));
        assigned.push(kept.copied().collect());
    }
    let classes = classes(members, counts);
    for class in &classes {
        let all = class.topics.iter().flat_map(|topic| {
            (0..counts[topic]).map(|partition| TopicIdPartition { topic: *topic, partition })
        });
        let free: Vec<TopicIdPartition> = all.filter(|entry| !taken.contains(entry)).collect();
        assign_unowned(&free, &class.subscribers, &mut assigned);
    }
    for _ in 0..ROUNDS_MAX {
        let mut moved = false;
        for class in &classes {
            moved |= balance(class, &mut assigned);
        }
        if !moved || classes.len() == 1 {
            break;
        }
    }
    assigned
}

/// Assigns unowned partitions to the least loaded members, a contiguous run to each.
fn assign_unowned(free: &[TopicIdPartition], to: &[usize], assigned: &mut [Partitions]) {
    let mut loads: BTreeSet<(usize, usize)> =
        to.iter().map(|index| (assigned[*index].len(), *index)).collect();
    let mut shares: BTreeMap<usize, usize> = BTreeMap::new();
    for _ in free {
        let Some((load, index)) = loads.pop_first() else { return };
        *shares.entry(index).or_default() += 1;
        loads.insert((load + 1, index));
    }
    let mut rest = free.iter().copied();
    for (index, share) in shares {
        assigned[index].extend(rest.by_ref().take(share));
    }
}

/// Moves a class's partitions from the most to the least loaded members until the loads differ by at most
/// one. Returns true if any moved.
fn balance(class: &TopicClass, assigned: &mut [Partitions]) -> bool {
    let mut loads: BTreeSet<(usize, usize)> =
        class.subscribers.iter().map(|index| (assigned[*index].len(), *index)).collect();
    let mut moved = false;
    // Members without a partition of this class drop out as donors.
    let mut donors = loads.clone();
    while let (Some(&(least, to)), Some(&(most, from))) = (loads.first(), donors.last()) {
        if most <= least + 1 {
            break;
        }
        let last = |entry: &&TopicIdPartition| class.topics.contains(&entry.topic);
        let Some(partition) = assigned[from].iter().rfind(last).copied() else {
            donors.remove(&(most, from));
            continue;
        };
        assigned[from].remove(&partition);
        assigned[to].insert(partition);
        for entry in [&mut loads, &mut donors] {
            entry.remove(&(most, from));
            entry.insert((most - 1, from));
        }
        loads.remove(&(least, to));
        loads.insert((least + 1, to));
        donors.remove(&(least, to));
        donors.insert((least + 1, to));
        moved = true;
    }
    moved
}

#[cfg(test)]
mod tests;
