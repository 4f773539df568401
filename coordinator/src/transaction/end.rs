//! Ends transactions: on EndTxn of either version, on timeout, after a loss, or when a new producer
//! instance starts.
//!
//! A transaction has one outcome, which never changes once it is decided.

use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{Now, ProducerEpoch, ProducerId};

use super::reply::TransactionError;
use super::request::{Action, EndRequest, MarkersAction};
use super::shard::{TransactionEffects, TransactionShard};
use super::state::{EndVersion, Transaction, TransactionState};
use crate::shard::{Producer, TransactionResult};

/// The effect of an EndTxn request.
enum EndDecision {
    /// The open transaction ends.
    End,
    /// No transaction is open, but the abort still bumps the producer's epoch.
    AbortEmpty,
    /// A retry of a request that already took effect.
    Retry,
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
        let decision = match request.version {
            EndVersion::SameEpoch => transaction.check_end_v1(request)?,
            EndVersion::NewEpoch => transaction.check_end_v2(request)?,
        };
        // The maximum epoch is reserved for fencing; no client may get it.
        let is_reserved = transaction.next_producer().epoch == ProducerEpoch(i16::MAX);
        match decision {
            EndDecision::Retry if !is_reserved => return Ok(transaction.next_producer()),
            EndDecision::Retry if transaction.state.is_prepared() => {
                return Err(TransactionError::ConcurrentTransactions);
            }
            _ => {}
        }
        let next_id = match request.version {
            EndVersion::NewEpoch if transaction.producer.is_epoch_exhausted() => {
                // The broker supplies a new producer id with every request whose epoch is exhausted.
                request.fresh_id.ok_or(TransactionError::CoordinatorNotAvailable)?
            }
            _ => ProducerId::NONE,
        };
        if !matches!(decision, EndDecision::End) {
            transaction.abort_empty(now, request, next_id);
            let producer = transaction.producer;
            self.store(id, effects);
            return Ok(producer);
        }
        transaction.prepare(now, request.result, request.version, next_id);
        let producer = transaction.next_producer();
        self.store(id, effects);
        self.request_markers(id, effects);
        Ok(producer)
    }

    /// Aborts an open transaction on the coordinator's initiative, and fences its producer. With
    /// `transaction.version` 2 the producer can continue after requesting its new epoch.
    pub(super) fn abort(&mut self, now: Now, id: &Arc<str>, effects: &mut TransactionEffects) {
        let lenient = self.settings.version >= 2;
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        transaction.prepare(now, TransactionResult::Abort, EndVersion::NewEpoch, ProducerId::NONE);
        if !lenient {
            transaction.last_epoch = ProducerEpoch::NONE;
            transaction.version = EndVersion::SameEpoch;
        }
        self.store(id, effects);
        self.request_markers(id, effects);
    }

    /// Completes a transaction after all partitions have its marker.
    pub(super) fn on_markers_written(
        &mut self,
        now: Now,
        id: &Arc<str>,
        producer: Producer,
        effects: &mut TransactionEffects,
    ) {
        match self.transactions.get_mut(id) {
            Some(transaction)
                if transaction.state.is_prepared() && transaction.producer == producer =>
            {
                transaction.complete(now);
                self.store(id, effects);
                for next in self.deferred.take(id) {
                    self.on_add_partitions(now, next, effects);
                }
            }
            // A duplicate completion of an action that was issued twice.
            _ => {}
        }
    }

    /// After a load, resends the markers of prepared transactions, since some may not have been written.
    pub(super) fn resume(&mut self, now: Now, effects: &mut TransactionEffects) {
        if PlantedBug::ForgetPrepared.is_active() {
            return;
        }
        let ending = self.transactions.iter().filter(|(_, t)| t.state.is_prepared());
        let ending: Vec<Arc<str>> = ending.map(|(id, _)| Arc::clone(id)).collect();
        for id in ending {
            self.request_markers(&id, effects);
            if let Some(transaction) = self.transactions.get_mut(&id)
                && transaction.partitions.is_empty()
            {
                // Kafka writes such records when it aborts an empty transaction.
                transaction.complete(now);
                self.store(&id, effects);
            }
        }
    }

    fn request_markers(&self, id: &Arc<str>, effects: &mut TransactionEffects) {
        let Some(transaction) = self.transactions.get(id) else { return };
        let Some(result) = transaction.state.outcome() else { return };
        if transaction.partitions.is_empty() {
            return;
        }
        effects.actions.push(Action::WriteMarkers(MarkersAction {
            transactional_id: Arc::clone(id),
            producer: transaction.producer,
            result,
            partitions: transaction.partitions.clone(),
            version: transaction.version,
        }));
    }
}

impl Transaction {
    /// Aborts without an open transaction, which still bumps the producer's epoch.
    fn abort_empty(&mut self, now: Now, request: &EndRequest, next_id: ProducerId) {
        self.bump_epoch(now, next_id, request.producer.epoch);
        self.state = TransactionState::CompleteAbort;
        self.started = now.wall;
        self.version = request.version;
    }

    /// Version 1: the epoch does not change, so a retry for the previous transaction is indistinguishable
    /// from the first request for the next.
    fn check_end_v1(&self, request: &EndRequest) -> Result<EndDecision, TransactionError> {
        if request.producer.id != self.producer.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if request.producer.epoch != self.producer.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        match self.state.outcome() {
            None if self.state == TransactionState::Ongoing => Ok(EndDecision::End),
            Some(outcome) if outcome == request.result => Ok(EndDecision::Retry),
            _ => Err(TransactionError::InvalidTxnState),
        }
    }

    /// Version 2: the epoch identifies the transaction.
    fn check_end_v2(&self, request: &EndRequest) -> Result<EndDecision, TransactionError> {
        let (sender, current) = (request.producer, self.producer);
        if let Some(outcome) = self.state.outcome()
            && self.is_previous_epoch(sender)
        {
            return match (outcome, request.result) {
                (TransactionResult::Abort, TransactionResult::Commit) => {
                    // The coordinator aborted the transaction that the producer tries to commit
                    // (KAFKA-20785). INVALID_TXN_STATE would be fatal to the client; this error is
                    // recoverable.
                    Err(TransactionError::ProducerFenced)
                }
                (TransactionResult::Commit, TransactionResult::Abort) => {
                    Err(TransactionError::InvalidTxnState)
                }
                _ => Ok(EndDecision::Retry),
            };
        }
        if self.state.is_prepared() {
            // The request is for the next transaction, or is late. These can be distinguished once this one
            // completes.
            return Err(TransactionError::ConcurrentTransactions);
        }
        if sender.id != current.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if sender.epoch != current.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        match (self.state, request.result) {
            (TransactionState::Ongoing, _) => Ok(EndDecision::End),
            (_, TransactionResult::Abort) => Ok(EndDecision::AbortEmpty),
            (_, TransactionResult::Commit) => Err(TransactionError::InvalidTxnState),
        }
    }

    /// Whether the producer had this id and epoch before its last transaction ended.
    fn is_previous_epoch(&self, sender: Producer) -> bool {
        let current = self.producer;
        let next = i32::from(sender.epoch.get()) + 1 == i32::from(current.epoch.get());
        (sender.id == current.id && next)
            || (sender.id == self.previous_id
                && sender.id != current.id
                && sender.is_epoch_exhausted()
                && current.epoch == ProducerEpoch(0))
    }
}
