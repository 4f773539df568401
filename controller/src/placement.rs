//! Rack-aware replica placement for new partitions.
//!
//! [`place`] has the goals of Kafka's `StripedReplicaPlacer`: a partition's replicas spread over racks, and
//! fenced brokers come last and never lead. It also has the balancer's, so that nothing moves afterwards:
//! each broker gets its share of the topic's leaders and replicas, and the remainder goes to those that have
//! the fewest in all. Ties are broken at random. It does not read the image.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;

use super::random::Random;

/// A choice can leave the later partitions no even one. Small topics are placed again then.
const ATTEMPTS: usize = 32;
const REPEATED_PARTITIONS_MAX: usize = 256;

/// A broker that replicas can be put on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    pub id: NodeId,
    pub rack: Option<String>,
    pub fenced: bool,
}

/// Why no placement is possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error("Invalid replication factor {0}: the replication factor must be positive.")]
    FactorNotPositive(i16),
    #[error("All brokers are currently fenced, or have all their log directories cordoned.")]
    AllFenced,
    #[error(
        "The target replication factor of {factor} cannot be reached because only {brokers} broker(s) are registered or some brokers have all their log directories cordoned."
    )]
    TooFewBrokers { factor: i16, brokers: usize },
}

/// The partitions that a broker has, of one topic or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCount {
    pub replicas: usize,
    /// Those for which it is the preferred leader.
    pub leaders: usize,
}

/// Counts by broker. A missing broker has none.
pub type ReplicaCounts = BTreeMap<NodeId, ReplicaCount>;

pub(super) fn count_partition(counts: &mut ReplicaCounts, replicas: &[NodeId]) {
    for (index, node) in replicas.iter().enumerate() {
        let count = counts.entry(*node).or_default();
        count.replicas += 1;
        count.leaders += usize::from(index == 0);
    }
}

/// Places `partitions` new partitions with `factor` replicas each. The first of each list is the preferred
/// leader and never fenced. `topic` counts the topic's earlier partitions, and `total` includes them.
///
/// # Errors
/// When the brokers can't hold that many replicas.
pub fn place(
    brokers: impl IntoIterator<Item = UsableBroker>,
    (partitions, factor): (usize, i16),
    (topic, total): (&ReplicaCounts, &ReplicaCounts),
    random: &mut Random,
) -> Result<Vec<Vec<NodeId>>, PlacementError> {
    let mut racks = BTreeMap::new();
    let candidates =
        Vec::from_iter(brokers.into_iter().map(|UsableBroker { id, rack, fenced }| {
            let (next, count) =
                (racks.len(), |all: &ReplicaCounts| all.get(&id).copied().unwrap_or_default());
            let rack = *racks.entry(rack).or_insert(next);
            Candidate { id, rack, fenced, topic: count(topic), total: count(total) }
        }));
    let replicas = match usize::try_from(factor) {
        Ok(replicas) if replicas > 0 => replicas,
        _ => return Err(PlacementError::FactorNotPositive(factor)),
    };
    if candidates.iter().all(|one| one.fenced) {
        return Err(PlacementError::AllFenced);
    }
    if replicas > candidates.len() {
        return Err(PlacementError::TooFewBrokers { factor, brokers: candidates.len() });
    }
    let attempts = if partitions <= REPEATED_PARTITIONS_MAX { ATTEMPTS } else { 1 };
    let mut best = None;
    for attempt in 0..attempts {
        let mut placer = Placer::new(candidates.clone(), replicas, attempt % 2 == 0);
        let placed = Vec::from_iter((0..partitions).map(|_| placer.next(random)));
        let imbalance = placer.imbalance();
        if imbalance == [0; 5] {
            return Ok(placed);
        }
        if best.as_ref().is_none_or(|(least, _)| imbalance < *least) {
            best = Some((imbalance, placed));
        }
    }
    Ok(best.map(|(_, placed)| placed).unwrap_or_default())
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    rack: usize,
    fenced: bool,
    topic: ReplicaCount,
    total: ReplicaCount,
}

struct Placer {
    candidates: Vec<Candidate>,
    replicas: usize,
    /// How many of a partition's replicas may be on fenced brokers.
    fenced_max: usize,
    /// Whether ties are broken for the sake of the next partition. That is usually best, but it excludes some
    /// even placements.
    looks_ahead: bool,
}

impl Placer {
    fn new(candidates: Vec<Candidate>, replicas: usize, looks_ahead: bool) -> Self {
        let mut live_racks =
            Vec::from_iter(candidates.iter().filter(|one| !one.fenced).map(|one| one.rack));
        // A fenced broker may stand in for its rack, but the partition needs a live majority to work at all.
        let fenced_max =
            replicas - QuorumRule::majority_of(replicas).required().min(live_racks.len());
        live_racks.sort_unstable();
        live_racks.dedup();
        let fenced_max = if live_racks.len() >= replicas { 0 } else { fenced_max };
        Self { candidates, replicas, fenced_max, looks_ahead }
    }

    /// The replicas of the next partition.
    fn next(&mut self, random: &mut Random) -> Vec<NodeId> {
        random.shuffle(&mut self.candidates);
        let live = self.candidates.iter().filter(|one| !one.fenced);
        let leader = live.min_by_key(|Candidate { topic, total, .. }| {
            // A sole replica is the leader, and replicas cost more to move than leaders.
            let sole = if self.replicas == 1 { total.replicas } else { 0 };
            let replicas = self.looks_ahead.then_some((topic.replicas, total.replicas));
            (topic.leaders, sole, total.leaders, replicas)
        });
        let mut chosen = Vec::from_iter(leader.copied());
        while let Some(follower) = self.follower(&chosen).filter(|_| chosen.len() < self.replicas) {
            chosen.push(follower);
        }
        let nodes = Vec::from_iter(chosen.iter().map(|one| one.id));
        for one in self.candidates.iter_mut().filter(|one| nodes.contains(&one.id)) {
            for count in [&mut one.topic, &mut one.total] {
                count.replicas += 1;
                count.leaders += usize::from(nodes[0] == one.id);
            }
        }
        nodes
    }

    fn follower(&self, chosen: &[Candidate]) -> Option<Candidate> {
        let may_be_fenced = chosen.iter().filter(|one| one.fenced).count() < self.fenced_max;
        let free = self.candidates.iter().filter(|one| {
            (may_be_fenced || !one.fenced) && chosen.iter().all(|other| other.id != one.id)
        });
        let best = free.min_by_key(|Candidate { rack, fenced, topic, total, .. }| {
            let in_rack = chosen.iter().filter(|other| other.rack == *rack).count();
            // Those with few leaders are left for the next partitions, which they will lead.
            let leaders = self.looks_ahead.then_some(Reverse((topic.leaders, total.leaders)));
            (in_rack, *fenced, topic.replicas, total.replicas, leaders)
        });
        best.copied()
    }

    /// By how much the live brokers' counts differ beyond one, with those that cost most to correct first.
    fn imbalance(&self) -> [usize; 5] {
        let counts: [fn(&Candidate) -> usize; 5] = [
            |one| one.topic.replicas,
            |one| one.total.replicas,
            |one| one.topic.leaders,
            |one| one.total.leaders,
            // With even followers, a later partition with one replica can keep both totals even.
            |one| one.total.replicas - one.total.leaders,
        ];
        counts.map(|count| {
            let live = self.candidates.iter().filter(|one| !one.fenced).map(count);
            (live.clone().max().unwrap_or(0) - live.min().unwrap_or(0)).saturating_sub(1)
        })
    }
}

#[cfg(test)]
mod tests;
