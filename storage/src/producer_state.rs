//! The state of a log's idempotent and transactional producers (Kafka's `ProducerStateManager`, KIP-98,
//! KIP-360).
//!
//! Tracks each producer's last five batches, epoch and open transaction, validates sequences, and expires
//! idle producers. This module does no I/O and does not maintain the transaction index. The snapshot format
//! is in [`snapshot`].
//!
//! Invariant: replaying batches in order reproduces the state, unless compaction has removed some.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, NO_SEQUENCE, OpenTransaction, decrement_sequence};
use thiserror::Error;

pub mod snapshot;
mod stage;
mod verification;

pub use stage::StagedChanges;
pub use verification::{VerificationGuard, VerificationMode, Verifications};

/// The number of batches per producer that are kept for duplicate detection (KIP-98).
pub const RECENT_BATCHES: usize = 5;

/// The source of an append, which determines the checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// A produce request: epochs and sequences are checked.
    Client,
    /// A produce request in a verified transaction. The transaction must be open in this log, or begin with
    /// this guard (KIP-890).
    Transaction(VerificationGuard),
    /// A group or transaction coordinator of this broker: epochs are checked, sequences are not.
    Coordinator,
    /// A group coordinator's write in a verified transaction.
    CoordinatorTransaction(VerificationGuard),
    /// A marker of `transaction.version` 2. Its epoch is higher than that of the transaction it ends, so a
    /// late marker cannot end a later transaction (KIP-1228).
    BumpedEpochMarker,
    /// Replication, or replay at startup. The batches were already validated and are not checked.
    Replication,
    /// One batch of a mirror's source. It keeps its offsets, and is appended only if the log ends here.
    Mirror { log_end: Offset },
}

impl AppendOrigin {
    /// Whether a producer sent the batch, so that sequence numbers apply.
    const fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::Transaction(_))
    }

    const fn guard(self) -> Option<VerificationGuard> {
        match self {
            Self::Transaction(guard) | Self::CoordinatorTransaction(guard) => Some(guard),
            _ => None,
        }
    }
}

/// One batch that a producer appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecentBatch {
    pub last_sequence: i32,
    pub last_offset: Offset,
    /// Last offset minus first.
    pub offset_delta: i32,
    pub timestamp: Timestamp,
}

impl RecentBatch {
    #[must_use]
    pub const fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    #[must_use]
    pub const fn first_offset(&self) -> Offset {
        self.last_offset.plus(-(self.offset_delta as i64))
    }
}

/// The state of one producer id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProducerEntry {
    pub epoch: ProducerEpoch,
    /// The coordinator epoch of the last marker, -1 before the first.
    pub coordinator_epoch: i32,
    pub last_timestamp: Timestamp,
    /// The first offset of the open transaction.
    pub txn_first: Option<Offset>,
    batches: [Option<RecentBatch>; RECENT_BATCHES],
}

impl ProducerEntry {
    const UNKNOWN: Self = Self {
        epoch: ProducerEpoch::NONE,
        coordinator_epoch: -1,
        last_timestamp: Timestamp::NONE,
        txn_first: None,
        batches: [None; RECENT_BATCHES],
    };

    /// The most recent batches, oldest first.
    pub fn batches(&self) -> impl DoubleEndedIterator<Item = &RecentBatch> {
        self.batches.iter().flatten()
    }

    #[must_use]
    pub fn last_batch(&self) -> Option<&RecentBatch> {
        self.batches().next_back()
    }

    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Whether the producer has a transaction open, or has ended one.
    pub(crate) const fn is_transactional(&self) -> bool {
        self.txn_first.is_some() || self.coordinator_epoch >= 0
    }

    fn enter_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = [None; RECENT_BATCHES];
        }
    }

    fn push_batch(&mut self, batch: RecentBatch) {
        if self.batches[RECENT_BATCHES - 1].is_some() {
            self.batches.rotate_left(1);
            self.batches[RECENT_BATCHES - 1] = Some(batch);
        } else if let Some(free) = self.batches.iter_mut().find(|slot| slot.is_none()) {
            *free = Some(batch);
        }
    }

    fn find_duplicate(&self, header: &BatchHeader) -> Option<RecentBatch> {
        if header.producer_epoch != self.epoch {
            return None;
        }
        let (first, last) = (header.base_sequence, header.last_sequence());
        self.batches()
            .find(|batch| batch.first_sequence() == first && batch.last_sequence == last)
            .copied()
    }
}

/// A transaction whose marker is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompletedTxn {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// The marker's offset.
    pub last_offset: Offset,
    pub outcome: TxnOutcome,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnOutcome {
    Committed,
    Aborted,
}

/// The content of a commit or abort marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndMarker {
    pub outcome: TxnOutcome,
    pub coordinator_epoch: i32,
    pub timestamp: Timestamp,
}

/// Why a producer's batch is rejected. Each variant maps to one Kafka error code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ProducerError {
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER` (45), also for duplicates older than five batches.
    #[error(
        "producer {producer_id} sent sequence {sequence} after {expected_after}: a batch before it \
         was lost or the batch is an old duplicate"
    )]
    OutOfOrderSequence { producer_id: ProducerId, sequence: i32, expected_after: i32 },
    /// `INVALID_PRODUCER_EPOCH` (47).
    #[error(
        "producer {producer_id} has epoch {epoch} and this partition has seen {current}: a newer \
         instance has taken over"
    )]
    InvalidEpoch { producer_id: ProducerId, epoch: ProducerEpoch, current: ProducerEpoch },
    /// `TRANSACTION_COORDINATOR_FENCED` (52).
    #[error(
        "a marker for producer {producer_id} has coordinator epoch {epoch}, below the current \
         {current}"
    )]
    CoordinatorFenced { producer_id: ProducerId, epoch: i32, current: i32 },
    /// `INVALID_TXN_STATE` (48).
    #[error("producer {producer_id} wrote outside its open transaction")]
    NotTransactional { producer_id: ProducerId },
    /// `INVALID_TXN_STATE` (48), too.
    #[error(
        "producer {producer_id} has no transaction on this partition: it ended before the batch \
         arrived"
    )]
    Unverified { producer_id: ProducerId },
}

/// The producers of one log, as of `end`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProducerState {
    /// Boxed, because ascending ids leave the tree's nodes half empty.
    producers: BTreeMap<ProducerId, Box<ProducerEntry>>,
    /// Open transactions by first offset.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Completed transactions whose marker may still be at or above the high watermark, by first offset.
    unreplicated: BTreeMap<Offset, CompletedTxn>,
    end: Offset,
}

impl ProducerState {
    #[must_use]
    pub fn starting_at(end: Offset) -> Self {
        Self { end, ..Self::default() }
    }

    /// The offset up to which the state reflects the log.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.end
    }

    /// Sets the end offset without changing any producer.
    pub fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Every producer, by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(id, entry)| (*id, &**entry))
    }

    #[must_use]
    pub fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.producers.get(&id).map(Box::as_ref)
    }

    /// The producer whose transaction holds the last stable offset back.
    #[must_use]
    pub fn oldest_open(&self) -> Option<(ProducerId, &ProducerEntry)> {
        let id = self.ongoing.values().next()?;
        self.producers.get_key_value(id).map(|(id, entry)| (*id, &**entry))
    }

    /// The open transactions, by producer id.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        let open = self.ongoing.values().filter_map(|id| {
            let entry = self.get(*id)?;
            let txn = OpenTransaction::new(*id, entry.epoch, entry.txn_first?);
            Some(OpenTransaction { coordinator_epoch: entry.coordinator_epoch, ..txn })
        });
        let mut open: Vec<_> = open.collect();
        open.sort_unstable_by_key(|txn| txn.producer_id);
        open
    }

    /// The first offset of each open transaction that `other` does not have open from there or earlier.
    pub(crate) fn not_open_in(&self, other: &Self) -> impl Iterator<Item = Offset> {
        self.ongoing.iter().filter_map(|(first, id)| {
            let first_in_other = other.get(*id).and_then(|entry| entry.txn_first);
            first_in_other.is_none_or(|at| at > *first).then_some(*first)
        })
    }

    /// Closes a transaction whose marker is gone.
    pub(crate) fn forget_transaction(&mut self, id: ProducerId) {
        if let Some(first) = self.producers.get_mut(&id).and_then(|entry| entry.txn_first.take()) {
            self.ongoing.remove(&first);
        }
    }

    /// Whether a producer has a transaction open in this epoch.
    #[must_use]
    pub fn is_open(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        self.get(id).is_some_and(|entry| entry.txn_first.is_some() && entry.epoch == epoch)
    }

    /// Validates one batch and stages its changes. The state is unchanged until [`commit`](Self::commit).
    ///
    /// # Errors
    ///
    /// The batch violates a rule. The caller must discard the staged changes.
    pub fn stage(
        &self,
        staged: &mut StagedChanges,
        batch: StagedBatch<'_>,
        origin: AppendOrigin,
        verifications: &Verifications,
    ) -> Result<Verdict, ProducerError> {
        let header = batch.header;
        if !header.has_producer_id() {
            return Ok(Verdict::Append);
        }
        let known = self.get(header.producer_id);
        if PlantedBug::NoDedup.is_active() {
            let known = known.unwrap_or(&ProducerEntry::UNKNOWN);
            staged.append(known, batch, AppendOrigin::Replication)?;
            return Ok(Verdict::Append);
        }
        if origin.is_client()
            && !header.attributes.is_control()
            && let Some(duplicate) = known.and_then(|entry| entry.find_duplicate(header))
        {
            return Ok(Verdict::Duplicate(duplicate));
        }
        if let Some(guard) = origin.guard()
            && header.attributes.is_transactional()
            && !self.is_open(header.producer_id, header.producer_epoch)
        {
            verifications.check(header, guard, known)?;
        }
        staged.append(known.unwrap_or(&ProducerEntry::UNKNOWN), batch, origin)?;
        Ok(Verdict::Append)
    }

    /// Applies a batch from the log without validation. Returns the transactions that it completed.
    pub fn replay(&mut self, batch: StagedBatch<'_>) -> Vec<(CompletedTxn, Offset)> {
        let mut staged = StagedChanges::default();
        let end = batch.last_offset().next();
        // Batches with this origin are never rejected.
        match self.stage(&mut staged, batch, AppendOrigin::Replication, &Verifications::default()) {
            Ok(_) => self.commit(staged, end),
            Err(_) => Vec::new(),
        }
    }

    /// Applies the staged changes once the batches are in the log, which now ends at `end`. Returns each
    /// completed transaction with the last stable offset after it.
    pub fn commit(&mut self, staged: StagedChanges, end: Offset) -> Vec<(CompletedTxn, Offset)> {
        let StagedChanges { producers, started, completed } = staged;
        for (id, entry) in producers {
            **self.producers.entry(id).or_insert_with(|| Box::new(ProducerEntry::UNKNOWN)) = entry;
        }
        for (first, id) in started {
            self.ongoing.insert(first, id);
        }
        self.end = end;
        completed.into_iter().map(|txn| (txn, self.complete(txn))).collect()
    }

    fn complete(&mut self, txn: CompletedTxn) -> Offset {
        self.ongoing.remove(&txn.first_offset);
        self.unreplicated.insert(txn.first_offset, txn);
        // As in Kafka, only open transactions count here, not completed but unreplicated ones.
        self.ongoing.keys().next().copied().unwrap_or_else(|| txn.last_offset.next())
    }

    /// The first offset that a read-committed reader may not see yet, at most `high_watermark`.
    #[must_use]
    pub fn last_stable(&self, high_watermark: Offset) -> Offset {
        let open = self.ongoing.keys().next().copied();
        let unreplicated = self
            .unreplicated
            .values()
            .find(|txn| txn.last_offset >= high_watermark)
            .map(|txn| txn.first_offset);
        [open, unreplicated].into_iter().flatten().fold(high_watermark, Offset::min)
    }

    /// Whether any known producer has used a transaction.
    pub(crate) fn has_transactions(&self) -> bool {
        self.producers.values().any(|entry| entry.is_transactional())
    }

    /// Copies the completed but possibly unreplicated transactions from another state of the same log.
    pub(crate) fn merge_unreplicated(&mut self, other: &Self) {
        let end = self.end;
        let within = other.unreplicated.iter().filter(|(_, txn)| txn.last_offset < end);
        self.unreplicated.extend(within.map(|(first, txn)| (*first, *txn)));
    }

    /// Forgets completed transactions whose marker lies below the high watermark.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, txn| txn.last_offset >= high_watermark);
        }
    }

    /// Applies a new log start offset.
    pub fn on_log_start(&mut self, start: Offset) {
        self.unreplicated.retain(|_, txn| txn.last_offset >= start);
        self.end = self.end.max(start);
    }

    /// Forgets producers that wrote nothing for `expiration` and have no open transaction.
    pub fn expire(&mut self, now: Timestamp, expiration: Duration) {
        self.remove(|entry| is_expired(entry, now, expiration));
    }

    /// Forgets the selected producers, unless they have an open transaction.
    pub(crate) fn remove(&mut self, is_selected: impl Fn(&ProducerEntry) -> bool) {
        self.producers.retain(|_, entry| entry.txn_first.is_some() || !is_selected(entry));
    }

    fn load(&mut self, id: ProducerId, entry: ProducerEntry) {
        if let Some(first) = entry.txn_first {
            self.ongoing.insert(first, id);
        }
        self.producers.insert(id, Box::new(entry));
    }
}

pub(crate) fn is_expired(entry: &ProducerEntry, now: Timestamp, expiration: Duration) -> bool {
    let limit = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
    entry.txn_first.is_none() && now.millis_since(entry.last_timestamp) >= limit
}

/// A batch to be staged.
#[derive(Clone, Copy, Debug)]
pub struct StagedBatch<'a> {
    pub header: &'a BatchHeader,
    /// The assigned base offset. The header may still have the producer's value.
    pub first_offset: Offset,
    /// The marker of a control batch. `None` if the cleaner emptied the batch or it does not end a
    /// transaction.
    pub marker: Option<EndMarker>,
}

impl StagedBatch<'_> {
    fn last_offset(&self) -> Offset {
        self.first_offset.plus(i64::from(self.header.last_offset_delta))
    }
}

/// Whether a batch is new.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Append,
    /// The batch is already in the log, at these offsets.
    Duplicate(RecentBatch),
}
