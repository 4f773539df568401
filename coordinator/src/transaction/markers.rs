//! Tracks which partitions still need a transaction marker, and batches the markers by leader.
//!
//! It never sends or waits.
//!
//! Invariants: each marker is in exactly one state: unrouted, deferred, outgoing, in flight or done.
//! A missing partition counts as deleted only if the metadata was synced after its transaction was added,
//! because the previous coordinator may have known partitions that this broker does not know yet.
//!
//! A producer of `transaction.version` 0 or 1 keeps its epoch, so a partition cannot tell a late marker from
//! that of the next transaction. Two loads of a shard may share their coordinator epoch too. The tracker
//! therefore sends nothing for a replaced load, and completes a reissued action only after the requests of
//! the replaced one have ended:
//!
//! ```text
//!   load 1   marker ───────────────────────────────> written
//!   load 2             marker ──> written            complete; the next transaction may begin
//! ```

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{LeaderEpoch, NodeId, ProducerId, TopicPartition};

use super::request::MarkersAction;
use super::state::Partitions;
use crate::shard::LoadId;

/// The maximum number of in-flight batches per broker. With only one, a marker would wait for the previous
/// batch's fsync and then for its own.
const IN_FLIGHT_MAX: usize = 8;

/// A producer, and a partition that needs its marker.
type Marker = (ProducerId, TopicPartition);

/// The result of looking up a partition's leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerDestination {
    LedBy(NodeId),
    Leaderless,
    Missing,
}

/// A leader's result for one marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerOutcome {
    /// The marker is committed, or the partition has a later producer epoch and nothing open.
    Done,
    /// The marker must be resent.
    Retry,
    /// A newer coordinator has taken over and sends the same marker.
    CoordinatorFenced,
}

/// The markers for one leader's partitions, each with its coordinator epoch.
pub type MarkerBatch = Vec<(LeaderEpoch, MarkersAction)>;

/// Identifies an in-flight batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MarkerBatchId {
    /// The destination broker.
    pub node: NodeId,
    number: u64,
}

/// A request to catch up with the controller's metadata. It covers the actions that were added before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MetadataSync(u64);

/// The pending markers of all shards on a broker.
#[derive(Debug, Default)]
pub struct MarkerTracker {
    /// Keyed by producer id, because a producer has one transaction at a time.
    transactions: BTreeMap<ProducerId, PendingTransaction>,
    /// The latest load of each shard that has issued an action.
    loads: BTreeMap<i32, LoadId>,
    unrouted: BTreeSet<Marker>,
    deferred: BTreeSet<Marker>,
    outgoing: BTreeMap<NodeId, BTreeSet<Marker>>,
    in_flight: BTreeMap<MarkerBatchId, BTreeSet<Marker>>,
    batches_sent: u64,
    actions_added: u64,
    /// The local metadata is newer than the actions up to this number.
    synced: u64,
}

#[derive(Debug)]
struct PendingTransaction {
    number: u64,
    load: LoadId,
    coordinator_epoch: LeaderEpoch,
    action: MarkersAction,
    remaining: BTreeSet<TopicPartition>,
    /// The in-flight batches with markers of a replaced action, which no coordinator epoch fences.
    earlier_batches: BTreeSet<MarkerBatchId>,
}

impl MarkerTracker {
    /// Adds an action. One that a later load reissued replaces the earlier one. That of a replaced load is
    /// dropped, because its transaction may be complete by now.
    pub fn add(&mut self, load: LoadId, coordinator_epoch: LeaderEpoch, action: MarkersAction) {
        let latest = self.loads.entry(load.partition()).or_insert(load);
        if latest.replaces(load) {
            return;
        }
        *latest = load;
        let partitions = action.partitions.iter().flat_map(|(topic, indexes)| {
            indexes.iter().map(|index| TopicPartition::new(topic.clone(), *index))
        });
        let remaining: BTreeSet<TopicPartition> = partitions.collect();
        let id = action.producer.id;
        let earlier_batches = self.unfenced_batches(id, coordinator_epoch);
        self.remove(id);
        self.unrouted.extend(remaining.iter().map(|partition| (id, partition.clone())));
        self.actions_added += 1;
        let number = self.actions_added;
        let pending = PendingTransaction {
            number,
            load,
            coordinator_epoch,
            action,
            remaining,
            earlier_batches,
        };
        self.transactions.insert(id, pending);
    }

    /// The in-flight batches that have a marker of this producer and coordinator epoch.
    fn unfenced_batches(&self, id: ProducerId, epoch: LeaderEpoch) -> BTreeSet<MarkerBatchId> {
        let known = self.transactions.get(&id).filter(|txn| txn.coordinator_epoch == epoch);
        let Some(known) = known else { return BTreeSet::new() };
        let mut batches = known.earlier_batches.clone();
        for (batch, markers) in &self.in_flight {
            if markers.iter().any(|(producer, _)| *producer == id) {
                batches.insert(*batch);
            }
        }
        batches
    }

    /// Looks up the leader for each unrouted marker. If a partition is missing and the local metadata may be
    /// lagging, returns a sync for the caller to run and pass to [`Self::on_metadata_synced`].
    pub fn route(
        &mut self,
        find: impl Fn(&TopicPartition) -> MarkerDestination,
    ) -> Option<MetadataSync> {
        let mut sync = None;
        for (id, partition) in std::mem::take(&mut self.unrouted) {
            match find(&partition) {
                MarkerDestination::LedBy(node) => {
                    self.outgoing.entry(node).or_default().insert((id, partition));
                }
                MarkerDestination::Leaderless => {
                    self.deferred.insert((id, partition));
                }
                MarkerDestination::Missing => {
                    if self.transactions.get(&id).is_none_or(|txn| txn.number <= self.synced) {
                        self.mark_done(id, &partition);
                    } else {
                        sync = Some(MetadataSync(self.actions_added));
                        self.deferred.insert((id, partition));
                    }
                }
            }
        }
        sync
    }

    /// Notes that the local metadata has everything that was committed when `sync` was returned.
    pub fn on_metadata_synced(&mut self, sync: MetadataSync) {
        self.synced = self.synced.max(sync.0);
    }

    /// Takes the batches for the brokers that are below the in-flight limit.
    pub fn take_batches(&mut self) -> Vec<(MarkerBatchId, MarkerBatch)> {
        let has_capacity = |node: &NodeId| {
            self.in_flight.keys().filter(|batch| batch.node == *node).count() < IN_FLIGHT_MAX
        };
        let nodes: Vec<NodeId> = self.outgoing.keys().copied().filter(has_capacity).collect();
        let mut batches = Vec::with_capacity(nodes.len());
        for node in nodes {
            let markers = self.outgoing.remove(&node).unwrap_or_default();
            if !markers.is_empty() {
                self.batches_sent += 1;
                let id = MarkerBatchId { node, number: self.batches_sent };
                batches.push((id, self.build_batch(&markers)));
                self.in_flight.insert(id, markers);
            }
        }
        batches
    }

    fn build_batch(&self, markers: &BTreeSet<Marker>) -> MarkerBatch {
        let mut by_producer: BTreeMap<ProducerId, Partitions> = BTreeMap::new();
        for (id, partition) in markers {
            let topics = by_producer.entry(*id).or_default();
            let indexes = topics.entry(partition.topic.clone()).or_default();
            indexes.insert(partition.partition.get());
        }
        let txn = |(id, partitions): (ProducerId, Partitions)| {
            let PendingTransaction { coordinator_epoch, action, .. } =
                self.transactions.get(&id)?;
            Some((*coordinator_epoch, MarkersAction { partitions, ..action.clone() }))
        };
        by_producer.into_iter().filter_map(txn).collect()
    }

    /// Applies a broker's response. Markers that it omits are retried.
    pub fn on_response(
        &mut self,
        batch: MarkerBatchId,
        outcomes: impl IntoIterator<Item = (ProducerId, TopicPartition, MarkerOutcome)>,
    ) {
        for (id, partition, outcome) in outcomes {
            let marker = (id, partition);
            let sent = self.in_flight.get_mut(&batch).filter(|_| outcome != MarkerOutcome::Retry);
            // Ignore the result if the action has been reissued since.
            let is_current = sent.is_some_and(|sent| sent.remove(&marker));
            match outcome {
                MarkerOutcome::Done if is_current => self.mark_done(id, &marker.1),
                MarkerOutcome::CoordinatorFenced if is_current => self.remove(id),
                _ => {}
            }
        }
        self.on_failure(batch);
    }

    /// Handles a batch without a response. Its markers may have been written, but are safe to resend.
    pub fn on_failure(&mut self, batch: MarkerBatchId) {
        self.deferred.extend(self.in_flight.remove(&batch).unwrap_or_default());
        for txn in self.transactions.values_mut() {
            txn.earlier_batches.remove(&batch);
        }
    }

    /// How many markers wait for [`Self::retry_deferred`].
    pub fn deferred(&self) -> usize {
        self.deferred.len()
    }

    pub fn retry_deferred(&mut self) {
        self.unrouted.append(&mut self.deferred);
    }

    /// Takes the transactions whose markers are all written, each with the load that waits for it.
    pub fn take_completed(&mut self) -> Vec<(LoadId, MarkersAction)> {
        let completed = self
            .transactions
            .extract_if(.., |_, txn| txn.remaining.is_empty() && txn.earlier_batches.is_empty());
        completed.map(|(_, txn)| (txn.load, txn.action)).collect()
    }

    fn mark_done(&mut self, id: ProducerId, partition: &TopicPartition) {
        if let Some(txn) = self.transactions.get_mut(&id) {
            txn.remaining.remove(partition);
        }
    }

    fn remove(&mut self, id: ProducerId) {
        if self.transactions.remove(&id).is_none() {
            return;
        }
        let others = |(producer, _): &Marker| *producer != id;
        self.unrouted.retain(others);
        self.deferred.retain(others);
        let sets = self.outgoing.values_mut().chain(self.in_flight.values_mut());
        sets.for_each(|markers| markers.retain(others));
    }
}

#[cfg(test)]
mod tests;
