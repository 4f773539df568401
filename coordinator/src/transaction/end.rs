//! Transactions end: by their producer, by time, or because the next producer starts.
//!
//! Owns: the decision and its one outcome, for both versions of EndTxn. Never: takes a decision back.

use std::sync::Arc;

use ottla_protocol::model::{Now, ProducerEpoch, ProducerId};

use super::defects::Defect;
use super::entry::{Transaction, TransactionState};
use super::reply::TransactionError;
use super::request::{EndRequest, EndVersion, MarkersOrder, Order};
use super::shard::{TransactionEffects, TransactionShard};
use crate::shard::{Producer, TransactionResult};

/// What an EndTxn means for a transaction.
enum Verdict {
    /// The open transaction ends.
    End,
    /// Nothing was written; an abort gives the producer its new epoch all the same.
    EndNothing,
    /// It has been answered before.
    Repeated,
}

impl TransactionShard {
    pub(super) fn on_end(
        &mut self,
        now: Now,
        request: &EndRequest,
        effects: &mut TransactionEffects,
    ) -> Result<Producer, TransactionError> {
        let id = &request.transactional_id;
        let transaction =
            self.transactions.get_mut(id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        let verdict = match request.version {
            EndVersion::SameEpoch => transaction.judge_same_epoch(request)?,
            EndVersion::NewEpoch => transaction.judge_new_epoch(request)?,
        };
        // The last epoch only fences: no client may have it.
        let nobodys = transaction.producer_after().epoch == ProducerEpoch(i16::MAX);
        match verdict {
            Verdict::Repeated if !nobodys => return Ok(transaction.producer_after()),
            Verdict::Repeated if transaction.state.is_ending() => {
                return Err(TransactionError::ConcurrentTransactions);
            }
            _ => {}
        }
        let next_id = match request.version {
            EndVersion::NewEpoch if transaction.producer.epochs_are_used_up() => {
                // The broker gives one to whoever names such an epoch.
                request.fresh_id.ok_or(TransactionError::CoordinatorNotAvailable)?
            }
            _ => ProducerId::NONE,
        };
        if !matches!(verdict, Verdict::End) {
            transaction.end_nothing(now, request, next_id);
            let producer = transaction.producer;
            self.store(id, effects);
            return Ok(producer);
        }
        transaction.decide(now, request.result, request.version, next_id);
        let producer = transaction.producer_after();
        self.store(id, effects);
        self.order_markers(id, effects);
        Ok(producer)
    }

    /// Ends an open transaction that its producer does not end, and fences that producer. With
    /// `transaction.version` 2 it may go on when it asks for its new epoch.
    pub(super) fn abort(&mut self, now: Now, id: &Arc<str>, effects: &mut TransactionEffects) {
        let lenient = self.settings.version >= 2;
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        transaction.decide(now, TransactionResult::Abort, EndVersion::NewEpoch, ProducerId::NONE);
        if !lenient {
            transaction.last_epoch = ProducerEpoch::NONE;
            transaction.version = EndVersion::SameEpoch;
        }
        self.store(id, effects);
        self.order_markers(id, effects);
    }

    /// Every partition has heard of the end.
    pub(super) fn on_markers_written(
        &mut self,
        now: Now,
        id: &Arc<str>,
        producer: Producer,
        effects: &mut TransactionEffects,
    ) {
        match self.transactions.get_mut(id) {
            Some(transaction)
                if transaction.state.is_ending() && transaction.producer == producer =>
            {
                transaction.complete(now);
                self.store(id, effects);
                for next in self.successors.take(id) {
                    self.on_add_partitions(now, next, effects);
                }
            }
            // An order that was given twice was carried out twice.
            _ => {}
        }
    }

    /// What a failover has to finish: the decision is in the log, the last marker may not be.
    pub(super) fn resume(&mut self, now: Now, effects: &mut TransactionEffects) {
        if Defect::ForgetPrepared.is_active() {
            return;
        }
        let ending = self.transactions.iter().filter(|(_, t)| t.state.is_ending());
        let ending: Vec<Arc<str>> = ending.map(|(id, _)| Arc::clone(id)).collect();
        for id in ending {
            self.order_markers(&id, effects);
            if let Some(transaction) = self.transactions.get_mut(&id)
                && transaction.partitions.is_empty()
            {
                // Apache Kafka writes such records for the end of nothing.
                transaction.complete(now);
                self.store(&id, effects);
            }
        }
    }

    fn order_markers(&self, id: &Arc<str>, effects: &mut TransactionEffects) {
        let Some(transaction) = self.transactions.get(id) else { return };
        let Some(result) = transaction.state.outcome() else { return };
        if transaction.partitions.is_empty() {
            return;
        }
        effects.orders.push(Order::WriteMarkers(MarkersOrder {
            transactional_id: Arc::clone(id),
            producer: transaction.producer,
            result,
            partitions: transaction.partitions.clone(),
            version: transaction.version,
        }));
    }
}

impl Transaction {
    /// An abort without a transaction: the producer gets its new epoch all the same.
    fn end_nothing(&mut self, now: Now, request: &EndRequest, next_id: ProducerId) {
        self.renew(now, next_id, request.producer.epoch);
        self.state = TransactionState::CompleteAbort;
        self.started = now.wall;
        self.version = request.version;
    }

    /// Version 1: the epoch stays, so that a repeated request of the last transaction and the first one
    /// of the next look alike.
    fn judge_same_epoch(&self, request: &EndRequest) -> Result<Verdict, TransactionError> {
        if request.producer.id != self.producer.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if request.producer.epoch != self.producer.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        match self.state.outcome() {
            None if self.state == TransactionState::Ongoing => Ok(Verdict::End),
            Some(outcome) if outcome == request.result => Ok(Verdict::Repeated),
            _ => Err(TransactionError::InvalidTxnState),
        }
    }

    /// Version 2: the epoch says which transaction is meant.
    fn judge_new_epoch(&self, request: &EndRequest) -> Result<Verdict, TransactionError> {
        let (asks, has) = (request.producer, self.producer);
        if let Some(outcome) = self.state.outcome()
            && self.is_epoch_before(asks)
        {
            return match (outcome, request.result) {
                (TransactionResult::Abort, TransactionResult::Commit) => {
                    // Only the coordinator aborts what its producer commits (KAFKA-20785). An
                    // invalid state would end the client, which can recover from this.
                    Err(TransactionError::ProducerFenced)
                }
                (TransactionResult::Commit, TransactionResult::Abort) => {
                    Err(TransactionError::InvalidTxnState)
                }
                _ => Ok(Verdict::Repeated),
            };
        }
        if self.state.is_ending() {
            // The next transaction's end, or a late one: told apart once this one is complete.
            return Err(TransactionError::ConcurrentTransactions);
        }
        if asks.id != has.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if asks.epoch != has.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        match (self.state, request.result) {
            (TransactionState::Ongoing, _) => Ok(Verdict::End),
            (_, TransactionResult::Abort) => Ok(Verdict::EndNothing),
            (_, TransactionResult::Commit) => Err(TransactionError::InvalidTxnState),
        }
    }

    /// Whether this is the producer as it was before the last end.
    fn is_epoch_before(&self, asks: Producer) -> bool {
        let has = self.producer;
        let next = i32::from(asks.epoch.get()) + 1 == i32::from(has.epoch.get());
        (asks.id == has.id && next)
            || (asks.id == self.previous_id
                && asks.id != has.id
                && asks.epochs_are_used_up()
                && has.epoch == ProducerEpoch(0))
    }
}
