//! Tracks transactions whose first batch awaits verification by the coordinator (Kafka's
//! `VerificationStateEntry`, KIP-890).
//!
//! This module issues verification guards and checks whether a batch may begin a transaction. The caller
//! sends the request. The state is in memory only, so verification is repeated after a restart.
//!
//! Invariant: a marker invalidates the guard, so a late response cannot open a hanging transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, NO_SEQUENCE};

use super::{ProducerEntry, ProducerError};

/// Identifies one verification of a partition with the transaction coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerificationGuard(u64);

impl VerificationGuard {
    /// No verification was made, so the batch's transaction must already be open.
    pub const NONE: Self = Self(0);
}

/// The request to the transaction coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerificationMode {
    /// Check that the producer has added the partition.
    Verify,
    /// Add the partition, as in `transaction.version` 2. There each transaction has its own epoch, so its
    /// first sequence is 0.
    Add,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    guard: VerificationGuard,
    mode: VerificationMode,
    epoch: ProducerEpoch,
    /// Later sequences are rejected until this one is appended, because its batch may be retried.
    lowest_sequence: i32,
    since: Timestamp,
}

/// The pending verifications.
#[derive(Debug, Default)]
pub struct Verifications {
    entries: BTreeMap<ProducerId, Entry>,
    last_guard: u64,
}

impl Verifications {
    /// Returns the guard for verifying the transaction that `header` would begin.
    pub fn begin(
        &mut self,
        header: &BatchHeader,
        mode: VerificationMode,
        now: Timestamp,
    ) -> VerificationGuard {
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        let last = &mut self.last_guard;
        let entry = self.entries.entry(header.producer_id).or_insert_with(|| {
            // Start from the clock, so that a log that replaces this one does not reuse guards.
            *last = (*last + 1).max(now.0.unsigned_abs());
            let guard = VerificationGuard(*last);
            Entry { guard, mode, epoch, lowest_sequence: sequence, since: now }
        });
        if epoch > entry.epoch || (epoch == entry.epoch && sequence < entry.lowest_sequence) {
            (entry.epoch, entry.lowest_sequence) = (epoch, sequence);
        }
        entry.mode = mode;
        entry.guard
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn contains(&self, id: ProducerId) -> bool {
        self.entries.contains_key(&id)
    }

    /// Whether a batch may begin a transaction with this guard.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
        guard: VerificationGuard,
        known: Option<&ProducerEntry>,
    ) -> Result<(), ProducerError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        let entry = self.entries.get(&producer_id).filter(|entry| entry.guard == guard);
        let Some(entry) = entry else { return Err(ProducerError::Unverified { producer_id }) };
        let lowest = match entry.mode {
            VerificationMode::Add if known.is_none_or(|known| known.last_batch().is_none()) => 0,
            _ => entry.lowest_sequence,
        };
        if sequence != NO_SEQUENCE && sequence > lowest {
            let expected_after = lowest.saturating_sub(1);
            return Err(ProducerError::OutOfOrderSequence {
                producer_id,
                sequence,
                expected_after,
            });
        }
        Ok(())
    }

    /// Clears the producer's verification once a batch begins or ends its transaction.
    pub(crate) fn on_append(&mut self, header: &BatchHeader) {
        if !self.entries.is_empty() && header.attributes.is_transactional() {
            self.entries.remove(&header.producer_id);
        }
    }

    /// Drops verifications whose batches were never appended.
    pub(crate) fn expire(&mut self, now: Timestamp, expiration: Duration) {
        let limit = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        self.entries.retain(|_, entry| now.millis_since(entry.since) < limit);
    }
}
