//! The transaction coordinator's shard: the transactional ids of one partition of `__transaction_state`.
//!
//! Holds the ids, scans them for timeouts, losses and expiry, and provides the entry points `step` and
//! `replay`. It never appends or sends.
//!
//! Invariant: `replay` rebuilds the state that `step` had when it wrote the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Now, Timestamp};

use super::deferred::DeferredAdds;
use super::record;
use super::reply::{Reply, TransactionError};
use super::request::{Action, Input};
use super::settings::TransactionSettings;
use super::state::{Transaction, TransactionState};
use crate::fields::RecordError;
use crate::heap_size::{HeapSize as _, Sizes, slot_bytes};
use crate::shard::{Effects, MemoryDemand, ReplayRecord, Shard, TransactionMarker};

pub(super) type TransactionEffects = Effects<Reply, Action>;

/// See the [module](super) for the state machine, and [`Shard`] for the runtime's guarantees.
#[derive(Clone, Debug)]
pub struct TransactionShard {
    pub(super) settings: TransactionSettings,
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    /// The ids with an ongoing transaction, which can time out.
    ongoing: BTreeSet<Arc<str>>,
    sizes: Sizes<Arc<str>>,
    pub(super) deferred: DeferredAdds,
    /// `None` while records are replayed.
    next_timeout_check: Option<MonoTime>,
    next_expiration_check: Option<MonoTime>,
}

impl TransactionShard {
    /// A shard without ids. Replay the partition's records, then call [`Shard::finish_load`].
    #[must_use]
    pub fn new(settings: TransactionSettings) -> Self {
        Self {
            settings,
            transactions: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            sizes: Sizes::EMPTY,
            deferred: DeferredAdds::default(),
            next_timeout_check: None,
            next_expiration_check: None,
        }
    }

    /// How many ids are in a state, for metrics.
    #[must_use]
    pub fn count_in(&self, state: TransactionState) -> usize {
        self.transactions.values().filter(|transaction| transaction.state == state).count()
    }

    /// The number of transactional ids.
    #[must_use]
    pub fn id_count(&self) -> usize {
        self.transactions.len()
    }

    /// When the oldest commit whose markers are not all written was decided.
    #[must_use]
    pub fn oldest_unmarked_commit(&self) -> Option<Timestamp> {
        let all = self.transactions.values();
        all.filter(|txn| txn.state == TransactionState::PrepareCommit).map(|txn| txn.updated).min()
    }

    /// Checks the invariants. Scans all state, so use it only in tests and debug builds.
    ///
    /// # Errors
    /// A description of the violation, with the transactional id.
    pub fn validate(&self) -> Result<(), String> {
        for (id, transaction) in &self.transactions {
            transaction.validate().map_err(|what| format!("transactional id {id}: {what}"))?;
            let ongoing = transaction.state == TransactionState::Ongoing;
            if ongoing != self.ongoing.contains(id) {
                return Err(format!("transactional id {id}: its timeout is not watched"));
            }
        }
        let is_prepared =
            |id: &Arc<str>| self.transactions.get(id).is_some_and(|txn| txn.state.is_prepared());
        if let Some(id) = self.deferred.ids().find(|id| !is_prepared(id)) {
            return Err(format!(
                "transactional id {id}: a request is deferred, but no transaction is prepared"
            ));
        }
        match self.ongoing.iter().find(|id| !self.transactions.contains_key(*id)) {
            Some(id) => Err(format!("transactional id {id} is watched and does not exist")),
            None => Ok(()),
        }
    }

    /// Emits the record with an id's current state.
    pub(super) fn store(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        if let Some(transaction) = self.transactions.get(id) {
            effects.records.push(record::encode(id, transaction, self.settings.version));
        }
        self.track(id);
    }

    /// Updates the size of an id that has changed, and whether it can time out.
    fn track(&mut self, id: &Arc<str>) {
        let transaction = self.transactions.get(id);
        self.sizes.set(id, transaction.map(|txn| id_bytes(id) + txn.partitions.heap_bytes()));
        let state = transaction.map(|transaction| transaction.state);
        if state == Some(TransactionState::Ongoing) {
            self.ongoing.insert(Arc::clone(id));
        } else {
            self.ongoing.remove(id);
        }
    }

    /// An unclean election may have lost a transaction's records, or aborted them in its partition. The
    /// producer need not write there again, so only its coordinator can keep it from committing the rest.
    fn abort_after_losses(&mut self, now: Now, effects: &mut TransactionEffects) {
        let has_loss = |id: &&Arc<str>| {
            let transaction = &self.transactions[*id];
            self.settings.lossy_elections_of(&transaction.partitions) > transaction.lossy_elections
        };
        let affected: Vec<Arc<str>> = self.ongoing.iter().filter(has_loss).cloned().collect();
        for id in affected {
            tracing::warn!(transactional_id = %id,
                "aborted a transaction, because one of its partitions had an unclean election");
            self.abort(now, &id, effects);
        }
    }

    fn fire_timers(&mut self, now: Now, effects: &mut TransactionEffects) {
        for token in self.deferred.take_expired(now.mono) {
            let concurrent = Err(TransactionError::ConcurrentTransactions);
            effects.reply(token, Reply::AddPartitions(concurrent));
        }
        let due = |at: Option<MonoTime>| at.is_some_and(|at| at <= now.mono);
        if due(self.next_timeout_check) {
            self.next_timeout_check = Some(now.mono.plus(self.settings.timeout_check_interval));
            let timed_out = |id: &&Arc<str>| self.transactions[*id].is_timed_out(now);
            let timed_out: Vec<Arc<str>> = self.ongoing.iter().filter(timed_out).cloned().collect();
            for id in timed_out {
                tracing::info!(transactional_id = %id, "aborted a transaction that timed out");
                self.abort(now, &id, effects);
            }
        }
        if due(self.next_expiration_check) {
            self.next_expiration_check =
                Some(now.mono.plus(self.settings.expiration_check_interval));
            let expiration = self.settings.id_expiration;
            self.transactions.retain(|id, transaction| {
                let expired = transaction.is_expired(now, expiration);
                if expired {
                    self.sizes.set(id, None);
                    effects.records.push(record::tombstone(id));
                }
                !expired
            });
        }
    }

    fn handle(&mut self, now: Now, input: Input, effects: &mut TransactionEffects) {
        match input {
            Input::Init(token, request) => {
                let result = self.on_init(now, &request, effects);
                effects.reply(token, Reply::Init(result));
            }
            Input::AddPartitions(token, request) => {
                self.on_add_partitions(now, (token, request), effects);
            }
            Input::Verify(token, request) => {
                effects.reply(token, Reply::Verify(self.on_verify(&request)));
            }
            Input::End(token, request) => {
                let result = self.on_end(now, &request, effects);
                effects.reply(token, Reply::End(result));
            }
            Input::Describe(token, ids) => {
                let described = ids.into_iter().map(|id| self.describe(id)).collect();
                effects.reply(token, Reply::Describe(described));
            }
            Input::List(token, request) => {
                effects.reply(token, Reply::List(self.list(now, &request)));
            }
            Input::MarkersWritten { transactional_id, producer } => {
                self.on_markers_written(now, &transactional_id, producer, effects);
            }
            Input::Settings(settings) => {
                self.settings = settings;
                self.abort_after_losses(now, effects);
            }
        }
    }
}

fn id_bytes(id: &Arc<str>) -> usize {
    slot_bytes::<Arc<str>, Transaction>() + id.heap_bytes()
}

impl Shard for TransactionShard {
    type Input = Input;
    type Reply = Reply;
    type Action = Action;
    type DecodeError = RecordError;

    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), RecordError> {
        let Some(id) = record::decode_key(record.key)? else { return Ok(()) };
        match record.value {
            Some(value) => {
                self.transactions.insert(Arc::clone(&id), record::decode(value)?);
            }
            None => {
                self.transactions.remove(&id);
            }
        }
        self.track(&id);
        Ok(())
    }

    /// `__transaction_state` is never written transactionally.
    fn replay_marker(&mut self, _: TransactionMarker) {}

    fn finish_load(&mut self, now: Now) -> TransactionEffects {
        let mut effects = TransactionEffects::default();
        self.next_timeout_check = Some(now.mono.plus(self.settings.timeout_check_interval));
        self.next_expiration_check = Some(now.mono.plus(self.settings.expiration_check_interval));
        self.resume(now, &mut effects);
        self.abort_after_losses(now, &mut effects);
        effects
    }

    fn step(&mut self, now: Now, input: Input) -> TransactionEffects {
        let mut effects = self.tick(now);
        self.handle(now, input, &mut effects);
        effects
    }

    fn tick(&mut self, now: Now) -> TransactionEffects {
        let mut effects = TransactionEffects::default();
        self.fire_timers(now, &mut effects);
        effects
    }

    fn deadline(&self) -> Option<MonoTime> {
        let timeout = self.next_timeout_check.filter(|_| !self.ongoing.is_empty());
        let expiration = self.next_expiration_check.filter(|_| !self.transactions.is_empty());
        [timeout, expiration, self.deferred.deadline()].into_iter().flatten().min()
    }

    fn unload(self) -> TransactionEffects {
        let mut effects = TransactionEffects::default();
        for token in self.deferred.into_tokens() {
            effects.reply(token, Reply::AddPartitions(Err(TransactionError::NotCoordinator)));
        }
        effects
    }

    fn memory_bytes(&self) -> usize {
        self.sizes.total()
    }

    /// A transaction's partitions are never refused: they are freed when it ends.
    fn memory_demand(&self, input: &Input) -> MemoryDemand {
        match input {
            Input::Init(_, init) if !self.transactions.contains_key(&init.transactional_id) => {
                MemoryDemand::New(id_bytes(&init.transactional_id))
            }
            _ => MemoryDemand::None,
        }
    }

    fn needs_leader_check(input: &Input) -> bool {
        matches!(input, Input::Verify(..) | Input::Describe(..) | Input::List(..))
    }
}

impl From<crate::shard::CoordinatorError> for TransactionError {
    fn from(reason: crate::shard::CoordinatorError) -> Self {
        use crate::shard::CoordinatorError;
        match reason {
            CoordinatorError::NotCoordinator | CoordinatorError::CoordinatorFenced => {
                Self::NotCoordinator
            }
            CoordinatorError::Loading | CoordinatorError::TransactionEnded => {
                Self::CoordinatorLoadInProgress
            }
            CoordinatorError::NotAvailable
            | CoordinatorError::RecordTooLarge
            | CoordinatorError::MemoryFull => Self::CoordinatorNotAvailable,
            CoordinatorError::ProducerFenced => Self::ProducerFenced,
        }
    }
}

#[cfg(test)]
mod tests;
