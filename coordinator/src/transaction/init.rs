//! Handles InitProducerId for transactional ids.
//!
//! Two instances of a producer are never active at the same time.

use std::sync::Arc;

use ottla_protocol::model::{Now, ProducerEpoch};

use super::reply::TransactionError;
use super::request::InitRequest;
use super::settings::TransactionSettings;
use super::shard::{TransactionEffects, TransactionShard};
use super::state::{Transaction, TransactionState};
use crate::shard::Producer;

impl InitRequest {
    fn check(&self, settings: &TransactionSettings) -> Result<(), TransactionError> {
        if self.transactional_id.is_empty() {
            return Err(TransactionError::InvalidRequest);
        }
        match u128::try_from(self.timeout_ms) {
            Ok(timeout) if timeout > 0 && timeout <= settings.max_timeout.as_millis() => Ok(()),
            _ => Err(TransactionError::InvalidTransactionTimeout),
        }
    }
}

impl TransactionShard {
    pub(super) fn on_init(
        &mut self,
        now: Now,
        request: &InitRequest,
        effects: &mut TransactionEffects,
    ) -> Result<Producer, TransactionError> {
        request.check(&self.settings)?;
        let id = &request.transactional_id;
        let Some(transaction) = self.transactions.get_mut(id) else {
            // This includes a producer that sends an id and epoch: its transactional id has expired.
            let created = Transaction::new(request.fresh_id, request.timeout_ms, now);
            let producer = created.producer;
            self.transactions.insert(Arc::clone(id), created);
            self.store(id, effects);
            return Ok(producer);
        };
        match transaction.state {
            // The client retries until the markers are written.
            state if state.is_prepared() => return Err(TransactionError::ConcurrentTransactions),
            TransactionState::Ongoing => {
                if transaction.is_init_retry(request)? {
                    return Ok(transaction.producer);
                }
                // The abort's epoch goes to no client; the client retries to get its own.
                self.abort(now, id, effects);
                return Err(TransactionError::ConcurrentTransactions);
            }
            _ => transaction.init_producer(now, request)?,
        }
        let producer = transaction.producer;
        self.store(id, effects);
        Ok(producer)
    }
}

impl Transaction {
    /// Gives the producer a new epoch, unless the request is a retry.
    fn init_producer(&mut self, now: Now, request: &InitRequest) -> Result<(), TransactionError> {
        let repeated = self.is_init_retry(request)?;
        let fenced = self.producer.epoch == ProducerEpoch(i16::MAX);
        if !repeated || fenced {
            let last = request.current.map_or(ProducerEpoch::NONE, |current| current.epoch);
            self.bump_epoch(now, request.fresh_id, last);
        }
        self.timeout_ms = request.timeout_ms;
        self.state = TransactionState::Empty;
        self.started = ottla_protocol::model::Timestamp::NONE;
        self.version = super::EndVersion::SameEpoch;
        self.updated = now.wall;
        Ok(())
    }

    /// Whether the producer has missed its current epoch. A request without an epoch is from a new instance.
    ///
    /// # Errors
    /// Another instance has fenced the request's epoch.
    fn is_init_retry(&self, request: &InitRequest) -> Result<bool, TransactionError> {
        let Some(current) = request.current else { return Ok(false) };
        if current == self.producer {
            return Ok(false);
        }
        // The previous id is valid only with its last epoch, after which it was replaced.
        let same = current.id == self.producer.id
            || (current.id == self.previous_id && current.is_epoch_exhausted());
        if same && current.epoch == self.last_epoch {
            Ok(true)
        } else {
            Err(TransactionError::ProducerFenced)
        }
    }
}
