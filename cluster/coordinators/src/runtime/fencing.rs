//! Rejects fenced transactional producers before their batches reach the log.
//!
//! Tracks the producer state that in-flight batches and markers will create. The log defines the fencing rule
//! (`storage::producer_state`).
//!
//! Invariant: the log accepts every batch that passes this check. A rejected batch would unload the shard,
//! and a fenced client must not be able to cause that.

use std::collections::HashMap;

use ottla_coordinator::shard::{CoordinatorError, Producer};
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_replication::partition::Partition;

/// The producer state of batches that may not be in the log yet.
#[derive(Debug, Default)]
pub(super) struct ProducerFences(HashMap<ProducerId, Fence>);

/// The latest state of one producer.
#[derive(Clone, Copy, Debug)]
struct Fence {
    epoch: ProducerEpoch,
    /// The coordinator epoch of the last marker; -1 before the first.
    coordinator_epoch: i32,
    /// Whether the producer has written since its last marker.
    is_open: bool,
}

/// A marker that is to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct MarkerInfo {
    pub(super) coordinator_epoch: i32,
    /// The marker's epoch is above that of its transaction, so it must not end a later transaction.
    pub(super) epoch_bumped: bool,
}

impl ProducerFences {
    /// Clears the state. Call this when no batch is in flight.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Checks that the log will accept a batch of this producer, or a marker of this transaction coordinator.
    ///
    /// # Errors
    /// The producer or the coordinator is fenced.
    pub(super) fn check(
        &self,
        log: &Partition,
        producer: Producer,
        marker: Option<MarkerInfo>,
    ) -> Result<(), CoordinatorError> {
        let Some(known) = self.lookup(log, producer.id) else { return Ok(()) };
        let is_late = marker.is_some_and(|marker| marker.epoch_bumped)
            && known.is_open
            && producer.epoch == known.epoch;
        if producer.epoch < known.epoch || is_late {
            return Err(CoordinatorError::ProducerFenced);
        }
        if marker.is_some_and(|marker| marker.coordinator_epoch < known.coordinator_epoch) {
            return Err(CoordinatorError::CoordinatorFenced);
        }
        Ok(())
    }

    /// Records a batch or marker that is in flight.
    pub(super) fn record(
        &mut self,
        log: &Partition,
        producer: Producer,
        marker: Option<MarkerInfo>,
    ) {
        let known = || self.lookup(log, producer.id).map_or(-1, |known| known.coordinator_epoch);
        let coordinator_epoch = marker.map_or_else(known, |marker| marker.coordinator_epoch);
        let fence = Fence { epoch: producer.epoch, coordinator_epoch, is_open: marker.is_none() };
        self.0.insert(producer.id, fence);
    }

    fn lookup(&self, log: &Partition, producer: ProducerId) -> Option<Fence> {
        if let Some(known) = self.0.get(&producer) {
            return Some(*known);
        }
        let in_log = log.inspect(|log, _| {
            let entry = log.producers().get(producer)?;
            let is_open = entry.txn_first.is_some();
            Some(Fence { epoch: entry.epoch, coordinator_epoch: entry.coordinator_epoch, is_open })
        });
        in_log.ok().flatten()
    }
}
