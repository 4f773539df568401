//! A model of a partition's transaction state at its leader.

use std::collections::BTreeMap;

use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::{Transaction, Write};
use crate::shard::{Producer, TransactionResult};
use crate::transaction::{Reply, TransactionError};

#[derive(Default)]
pub(super) struct Partition {
    epochs: BTreeMap<ProducerId, ProducerEpoch>,
    open: BTreeMap<ProducerId, (ProducerEpoch, Vec<Transaction>)>,
    /// The number of markers received. A marker invalidates earlier verifications.
    pub(super) markers: u32,
    pub(super) ended: BTreeMap<Transaction, TransactionResult>,
}

impl Partition {
    pub(super) fn fences(&self, producer: Producer) -> bool {
        self.epochs.get(&producer.id).is_some_and(|epoch| producer.epoch < *epoch)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Handles the coordinator's reply for a write.
    pub(super) fn on_verified(
        &mut self,
        write: Write,
        markers: u32,
        reply: &Reply,
    ) -> Result<(), TransactionError> {
        match reply {
            Reply::AddPartitions(result) => (*result)?,
            other => panic!("answered {other:?}"),
        }
        if markers != self.markers || self.fences(write.producer) {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let Producer { id, epoch } = write.producer;
        self.epochs.insert(id, epoch);
        let (_, written) = self.open.entry(id).or_insert((epoch, Vec::new()));
        // A duplicate write is detected by its sequence number.
        if !written.contains(&write.transaction) && !self.ended.contains_key(&write.transaction) {
            written.push(write.transaction);
        }
        Ok(())
    }

    pub(super) fn end(
        &mut self,
        producer: Producer,
        result: TransactionResult,
    ) -> Result<(), String> {
        self.markers += 1;
        if self.fences(producer) {
            return Ok(());
        }
        self.epochs.insert(producer.id, producer.epoch);
        let Some((_, written)) = self.open.remove(&producer.id) else { return Ok(()) };
        for transaction in written {
            if self.ended.insert(transaction, result).is_some() {
                return Err(format!("{transaction:?} ended twice"));
            }
        }
        Ok(())
    }
}
