//! Which partitions still have to hear how a transaction ended.
//!
//! Owns: the orders to write markers that are not carried out, and who is to be told what. Never: sends, or
//! waits. Invariant: a partition of an end is in one place: unaddressed, put off, outgoing, under way or
//! done.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, ProducerId, TopicPartition};

use super::entry::Partitions;
use super::request::MarkersOrder;

/// Metadata may lag behind whoever wrote to a partition: one that is not there for so long is gone.
const GONE_AFTER: Duration = Duration::from_secs(1);

/// Letters that may be under way to one broker. With a single one a marker would wait for the sync of the
/// letter before it, and then for its own.
const LETTERS_MAX: usize = 8;

/// The shard that gave an order, and its epoch.
pub type Place = (i32, LeaderEpoch);
/// A partition that is to hear of the end of a producer's transaction.
type Marker = (ProducerId, TopicPartition);

/// Who is to be told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Whereabouts {
    LedBy(NodeId),
    Leaderless,
    Gone,
}

/// What a leader says of a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerOutcome {
    /// It is committed, or the partition has heard of a later epoch and has nothing open.
    Settled,
    /// It is to be sent again.
    Again,
    /// Another coordinator has taken over, which has given the same order and is heard.
    Superseded,
}

/// Ends of transactions on their way to the partitions of one leader, with the epoch of the coordinator.
pub type Letter = Vec<(LeaderEpoch, MarkersOrder)>;

/// A letter that is under way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LetterId {
    /// Whom it is for.
    pub node: NodeId,
    number: u64,
}

/// The orders of all shards of a broker.
#[derive(Debug, Default)]
pub struct MarkerLedger {
    /// By producer: it has one transaction at a time.
    ends: BTreeMap<ProducerId, End>,
    unaddressed: BTreeSet<Marker>,
    put_off: BTreeSet<Marker>,
    missing_since: BTreeMap<TopicPartition, MonoTime>,
    outgoing: BTreeMap<NodeId, BTreeSet<Marker>>,
    under_way: BTreeMap<LetterId, BTreeSet<Marker>>,
    letters_sent: u64,
}

#[derive(Debug)]
struct End {
    place: Place,
    order: MarkersOrder,
    left: BTreeSet<TopicPartition>,
}

impl MarkerLedger {
    /// Takes an order. One that a later coordinator gave anew takes the place of the first, and never the
    /// other way round.
    pub fn add(&mut self, place: Place, order: MarkersOrder) {
        let known = self.ends.get(&order.producer.id).map(|end| end.place);
        if known.is_some_and(|known| known.0 == place.0 && known.1 > place.1) {
            return;
        }
        let partitions = order.partitions.iter().flat_map(|(topic, indexes)| {
            indexes.iter().map(|index| TopicPartition::new(topic.clone(), *index))
        });
        let left: BTreeSet<TopicPartition> = partitions.collect();
        let id = order.producer.id;
        self.forget(id);
        self.unaddressed.extend(left.iter().map(|partition| (id, partition.clone())));
        self.ends.insert(id, End { place, order, left });
    }

    /// Finds out who is to be told.
    pub fn address(&mut self, find: impl Fn(&TopicPartition) -> Whereabouts, now: MonoTime) {
        for (id, partition) in std::mem::take(&mut self.unaddressed) {
            let found = find(&partition);
            if found != Whereabouts::Gone {
                self.missing_since.remove(&partition);
            }
            match found {
                Whereabouts::LedBy(node) => {
                    self.outgoing.entry(node).or_default().insert((id, partition));
                }
                Whereabouts::Leaderless => {
                    self.put_off.insert((id, partition));
                }
                Whereabouts::Gone => {
                    let since = *self.missing_since.entry(partition.clone()).or_insert(now);
                    if now.since(since) < GONE_AFTER {
                        self.put_off.insert((id, partition));
                    } else {
                        self.missing_since.remove(&partition);
                        self.done(id, &partition);
                    }
                }
            }
        }
    }

    /// What can be sent now: to brokers that have not too much under way.
    pub fn letters(&mut self) -> Vec<(LetterId, Letter)> {
        let has_room = |node: &NodeId| {
            self.under_way.keys().filter(|letter| letter.node == *node).count() < LETTERS_MAX
        };
        let nodes: Vec<NodeId> = self.outgoing.keys().copied().filter(has_room).collect();
        let mut letters = Vec::with_capacity(nodes.len());
        for node in nodes {
            let markers = self.outgoing.remove(&node).unwrap_or_default();
            if !markers.is_empty() {
                self.letters_sent += 1;
                let id = LetterId { node, number: self.letters_sent };
                letters.push((id, self.letter(&markers)));
                self.under_way.insert(id, markers);
            }
        }
        letters
    }

    fn letter(&self, markers: &BTreeSet<Marker>) -> Letter {
        let mut by_end: BTreeMap<ProducerId, Partitions> = BTreeMap::new();
        for (id, partition) in markers {
            let topics = by_end.entry(*id).or_default();
            let indexes = topics.entry(partition.topic.clone()).or_default();
            indexes.insert(partition.partition.get());
        }
        let end = |(id, partitions): (ProducerId, Partitions)| {
            let End { place, order, .. } = self.ends.get(&id)?;
            Some((place.1, MarkersOrder { partitions, ..order.clone() }))
        };
        by_end.into_iter().filter_map(end).collect()
    }

    /// A broker says what became of its markers. What it does not mention is sent again.
    pub fn on_answer(
        &mut self,
        letter: LetterId,
        outcomes: impl IntoIterator<Item = (ProducerId, TopicPartition, MarkerOutcome)>,
    ) {
        for (id, partition, outcome) in outcomes {
            let told = (id, partition);
            let asked = self.under_way.get_mut(&letter).filter(|_| outcome != MarkerOutcome::Again);
            // An answer to an order that was given anew since counts for nothing.
            let counts = asked.is_some_and(|asked| asked.remove(&told));
            match outcome {
                MarkerOutcome::Settled if counts => self.done(id, &told.1),
                MarkerOutcome::Superseded if counts => self.forget(id),
                _ => {}
            }
        }
        self.on_silence(letter);
    }

    /// No answer: what was asked may have been done, and bears to be repeated.
    pub fn on_silence(&mut self, letter: LetterId) {
        self.put_off.extend(self.under_way.remove(&letter).unwrap_or_default());
    }

    /// How many markers wait for [`Self::try_again`].
    pub fn put_off(&self) -> usize {
        self.put_off.len()
    }

    pub fn try_again(&mut self) {
        self.unaddressed.append(&mut self.put_off);
    }

    /// Ends that every partition has heard of.
    pub fn completed(&mut self) -> Vec<(Place, MarkersOrder)> {
        let heard = self.ends.extract_if(.., |_, end| end.left.is_empty());
        heard.map(|(_, end)| (end.place, end.order)).collect()
    }

    fn done(&mut self, id: ProducerId, partition: &TopicPartition) {
        if let Some(end) = self.ends.get_mut(&id) {
            end.left.remove(partition);
        }
    }

    fn forget(&mut self, id: ProducerId) {
        if self.ends.remove(&id).is_none() {
            return;
        }
        let others = |(of, _): &Marker| *of != id;
        self.unaddressed.retain(others);
        self.put_off.retain(others);
        let sets = self.outgoing.values_mut().chain(self.under_way.values_mut());
        sets.for_each(|markers| markers.retain(others));
    }
}

#[cfg(test)]
mod tests;
