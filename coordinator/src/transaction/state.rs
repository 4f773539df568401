//! The state of one transactional id: its producer, transaction state and partitions.
//!
//! Implements the state transitions. The request handlers check whether a transition is allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{Now, ProducerEpoch, ProducerId, Timestamp};

use crate::shard::{Producer, TransactionResult};

/// Partitions by topic.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// Whether ending a transaction bumps the producer's epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EndVersion {
    /// The producer keeps its epoch (EndTxn v0-4).
    SameEpoch,
    /// The producer gets a new epoch (EndTxn v5, KIP-890).
    NewEpoch,
}

/// The persisted states of a transactional id, with Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TransactionState {
    /// A producer has the id, but has not started a transaction.
    Empty,
    Ongoing,
    /// The commit is decided, but some partitions do not have the marker yet.
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The name in DescribeTransactions and ListTransactions.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// How the transaction ends, once that is decided.
    pub(crate) const fn outcome(self) -> Option<TransactionResult> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(TransactionResult::Commit),
            Self::PrepareAbort | Self::CompleteAbort => Some(TransactionResult::Abort),
        }
    }

    /// Whether the outcome is decided and markers are still being written.
    pub(crate) const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The stored state of a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Transaction {
    pub(crate) producer: Producer,
    /// The producer id before the last initialization or completion. It differs only after epoch exhaustion.
    pub(crate) previous_id: ProducerId,
    /// The producer id to use once the prepared transaction completes, if the epoch is exhausted.
    pub(crate) next_id: ProducerId,
    /// A request with this epoch comes from the same producer, which missed the last bump. None if another
    /// instance may have started since.
    pub(crate) last_epoch: ProducerEpoch,
    pub(crate) timeout_ms: i32,
    pub(crate) state: TransactionState,
    pub(crate) partitions: Partitions,
    pub(crate) updated: Timestamp,
    pub(crate) started: Timestamp,
    pub(crate) version: EndVersion,
    /// Of an ongoing transaction: the lossy elections that its partitions had when they were added.
    pub(crate) lossy_elections: u64,
}

impl Producer {
    /// The last epoch that a client gets is one below the largest, so that it can always be fenced.
    const EPOCH_MAX: i16 = i16::MAX - 1;

    /// Whether the next epoch bump needs a new producer id.
    #[must_use]
    pub const fn is_epoch_exhausted(self) -> bool {
        self.epoch.get() >= Self::EPOCH_MAX
    }
}

impl Transaction {
    pub(crate) fn new(producer_id: ProducerId, timeout_ms: i32, now: Now) -> Self {
        Self {
            producer: Producer { id: producer_id, epoch: ProducerEpoch(0) },
            previous_id: producer_id,
            next_id: ProducerId::NONE,
            last_epoch: ProducerEpoch::NONE,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            updated: now.wall,
            started: Timestamp::NONE,
            version: EndVersion::SameEpoch,
            lossy_elections: 0,
        }
    }

    /// Bumps the producer's epoch, or switches to the new id if the epoch is exhausted.
    pub(crate) fn bump_epoch(&mut self, now: Now, fresh_id: ProducerId, last_epoch: ProducerEpoch) {
        self.previous_id = self.producer.id;
        self.last_epoch = last_epoch;
        self.producer = if self.producer.is_epoch_exhausted() {
            Producer { id: fresh_id, epoch: ProducerEpoch(0) }
        } else {
            Producer { id: self.producer.id, epoch: ProducerEpoch(self.producer.epoch.get() + 1) }
        };
        self.updated = now.wall;
    }

    /// Adds partitions, and starts a transaction if none is open.
    pub(crate) fn add_partitions(&mut self, now: Now, partitions: Partitions, version: EndVersion) {
        if self.state != TransactionState::Ongoing {
            self.started = now.wall;
            self.partitions.clear();
        }
        self.state = TransactionState::Ongoing;
        self.updated = now.wall;
        self.version = version;
        for (topic, indexes) in partitions {
            self.partitions.entry(topic).or_default().extend(indexes);
        }
    }

    /// Fixes the open transaction's outcome. If the epoch is bumped, the markers fence the old one.
    pub(crate) fn prepare(
        &mut self,
        now: Now,
        result: TransactionResult,
        version: EndVersion,
        next_id: ProducerId,
    ) {
        self.state = match result {
            TransactionResult::Commit => TransactionState::PrepareCommit,
            TransactionResult::Abort => TransactionState::PrepareAbort,
        };
        self.updated = now.wall;
        self.version = version;
        self.lossy_elections = 0;
        if version == EndVersion::NewEpoch && !PlantedBug::NoNewEpoch.is_active() {
            self.last_epoch = self.producer.epoch;
            self.producer.epoch = ProducerEpoch(self.producer.epoch.get().saturating_add(1));
            self.next_id = next_id;
        }
    }

    /// Completes the transaction after all markers are written.
    pub(crate) fn complete(&mut self, now: Now) {
        self.state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };
        self.updated = now.wall;
        self.partitions.clear();
        self.previous_id = self.producer.id;
        self.producer = self.next_producer();
        self.next_id = ProducerId::NONE;
    }

    /// The producer's id and epoch once the prepared transaction completes.
    pub(crate) fn next_producer(&self) -> Producer {
        if self.next_id == ProducerId::NONE {
            self.producer
        } else {
            Producer { id: self.next_id, epoch: ProducerEpoch(0) }
        }
    }

    pub(crate) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.partitions.get(topic).is_some_and(|indexes| indexes.contains(&partition))
    }

    pub(crate) fn is_timed_out(&self, now: Now) -> bool {
        self.state == TransactionState::Ongoing
            && now.wall.millis_since(self.started) > i64::from(self.timeout_ms)
    }

    pub(crate) fn is_expired(&self, now: Now, expiration: Duration) -> bool {
        let idle = !self.state.is_prepared() && self.state != TransactionState::Ongoing;
        let span = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        idle && now.wall.millis_since(self.updated) >= span
    }

    /// Checks the invariants, and describes the first violation.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let open = self.state.is_prepared() || self.state == TransactionState::Ongoing;
        if self.producer.id < ProducerId(0) || self.producer.epoch < ProducerEpoch(0) {
            return Err("the producer id or epoch is negative".to_owned());
        }
        if open == self.partitions.is_empty() {
            return Err(format!("{} with {} topics", self.state.name(), self.partitions.len()));
        }
        if open && self.started == Timestamp::NONE {
            return Err("an open transaction has no start time".to_owned());
        }
        if self.next_id != ProducerId::NONE && !self.state.is_prepared() {
            return Err("a next producer id is set outside a prepare state".to_owned());
        }
        Ok(())
    }
}
