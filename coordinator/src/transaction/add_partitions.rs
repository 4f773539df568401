//! Handles AddPartitionsToTxn, both adding and verify-only, and AddOffsetsToTxn.
//!
//! AddOffsetsToTxn adds a partition of `__consumer_offsets`. A partition is never confirmed for a transaction
//! of another epoch.

use std::sync::Arc;

use ottla_protocol::model::Now;

use super::reply::{Reply, TransactionError, VerifiedPartition};
use super::request::{AddPartitionsRequest, VerifyRequest};
use super::shard::{TransactionEffects, TransactionShard};
use super::state::{Transaction, TransactionState};
use crate::shard::{Producer, ReplyToken};

impl TransactionShard {
    /// Replies at once, unless the producer's previous transaction must complete first.
    pub(super) fn on_add_partitions(
        &mut self,
        now: Now,
        (token, request): (ReplyToken, AddPartitionsRequest),
        effects: &mut TransactionEffects,
    ) {
        let id = &request.transactional_id;
        let is_next = |last: &Transaction| {
            last.state.is_prepared() && last.next_producer() == request.producer
        };
        let may_wait = !request.max_wait.is_zero() && self.deferred.has_capacity(id);
        if may_wait && self.transactions.get(id).is_some_and(is_next) {
            return self.deferred.add(now.mono, token, request);
        }
        let result = self.add_partitions(now, request, effects);
        effects.reply(token, Reply::AddPartitions(result));
    }

    fn add_partitions(
        &mut self,
        now: Now,
        request: AddPartitionsRequest,
        effects: &mut TransactionEffects,
    ) -> Result<(), TransactionError> {
        let id = request.transactional_id;
        let transaction =
            self.transactions.get_mut(&id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        transaction.check_writer(request.producer)?;
        let requested =
            request.partitions.iter().flat_map(|(t, ps)| ps.iter().map(move |p| (t, *p)));
        let known =
            requested.into_iter().all(|(topic, partition)| transaction.contains(topic, partition));
        if transaction.state == TransactionState::Ongoing && known {
            return Ok(());
        }
        if request.partitions.values().all(std::collections::BTreeSet::is_empty) {
            return Ok(());
        }
        transaction.add_partitions(now, request.partitions, request.version);
        transaction.lossy_elections = self.settings.lossy_elections_of(&transaction.partitions);
        self.store(&id, effects);
        Ok(())
    }

    pub(super) fn on_verify(
        &self,
        request: &VerifyRequest,
    ) -> Result<Vec<VerifiedPartition>, TransactionError> {
        let transaction = self
            .transactions
            .get(&request.transactional_id)
            .ok_or(TransactionError::InvalidProducerIdMapping)?;
        transaction.check_writer(request.producer)?;
        let verify = |topic: &Arc<str>, partition: i32| {
            let missing = !transaction.contains(topic, partition);
            let error = missing.then_some(TransactionError::TransactionAbortable);
            VerifiedPartition { topic: Arc::clone(topic), partition, error }
        };
        let partitions = request.partitions.iter();
        Ok(partitions.flat_map(|(topic, ps)| ps.iter().map(move |p| verify(topic, *p))).collect())
    }
}

impl Transaction {
    /// Whether the producer may write into its transaction, or begin one.
    fn check_writer(&self, producer: Producer) -> Result<(), TransactionError> {
        if self.state.is_prepared() {
            // Checked first, because the producer may have a new id that is not in effect yet.
            Err(TransactionError::ConcurrentTransactions)
        } else if producer.id != self.producer.id {
            Err(TransactionError::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch {
            Err(TransactionError::ProducerFenced)
        } else {
            Ok(())
        }
    }
}
