//! Tracks transactions during compaction, to find aborted batches and the markers that are still needed
//! (Kafka's `CleanedTransactionMetadata`).
//!
//! The caller passes batch headers in log order. This module does no I/O.
//!
//! Invariant: a marker is discardable only if no batch of its transaction preceded it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, ControlType};

use crate::index::AbortedTxn;

/// Whether a batch's transaction state allows the cleaner to drop its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Needed,
    /// Records of an aborted transaction, or a marker that nothing refers to.
    Discardable,
}

#[derive(Debug)]
pub(super) struct CleanedTransactions {
    /// An abort is not final for transactions that begin at or after this offset, so their batches are kept.
    decided_below: Offset,
    /// Aborted transactions not reached yet, sorted by first offset.
    upcoming: VecDeque<AbortedTxn>,
    /// Aborted transactions in progress, and whether one of their batches was seen.
    aborted: BTreeMap<ProducerId, (AbortedTxn, bool)>,
    committed: BTreeSet<ProducerId>,
    /// Entries for the index of the segment that is being written.
    kept: Vec<AbortedTxn>,
}

impl CleanedTransactions {
    pub(super) fn new(decided_below: Offset) -> Self {
        Self {
            decided_below,
            upcoming: VecDeque::new(),
            aborted: BTreeMap::new(),
            committed: BTreeSet::new(),
            kept: Vec::new(),
        }
    }

    /// Adds the aborted transactions of the segments that come next.
    pub(super) fn add_aborted(&mut self, aborted: impl IntoIterator<Item = AbortedTxn>) {
        let mut all: Vec<AbortedTxn> = std::mem::take(&mut self.upcoming).into();
        all.extend(aborted);
        all.sort_unstable_by_key(|txn| (txn.first_offset, txn.last_offset));
        // A transaction that spans several segments is listed once for each.
        all.dedup();
        self.upcoming = all.into();
    }

    fn advance_to(&mut self, offset: Offset) {
        while let Some(txn) = self.upcoming.pop_front_if(|txn| txn.first_offset <= offset) {
            self.aborted.entry(txn.producer_id).or_insert((txn, false));
        }
    }

    pub(super) fn on_batch(&mut self, header: &BatchHeader) -> Verdict {
        self.advance_to(header.last_offset());
        if !header.attributes.is_transactional() {
            return Verdict::Needed;
        }
        match self.aborted.get_mut(&header.producer_id) {
            Some((txn, has_batch)) => {
                *has_batch = true;
                match txn.first_offset < self.decided_below {
                    true => Verdict::Discardable,
                    false => Verdict::Needed,
                }
            }
            None => {
                self.committed.insert(header.producer_id);
                Verdict::Needed
            }
        }
    }

    /// `marker` is the type of the batch's control record, or `None` for an emptied batch.
    pub(super) fn on_control(
        &mut self,
        header: &BatchHeader,
        marker: Option<ControlType>,
    ) -> Verdict {
        self.advance_to(header.last_offset());
        match marker {
            None => Verdict::Discardable,
            Some(ControlType::Abort) => match self.aborted.remove(&header.producer_id) {
                Some((txn, true)) => {
                    self.kept.push(txn);
                    Verdict::Needed
                }
                _ => Verdict::Discardable,
            },
            Some(ControlType::Commit) if self.committed.remove(&header.producer_id) => {
                Verdict::Needed
            }
            Some(ControlType::Commit) => Verdict::Discardable,
            Some(_) => Verdict::Needed,
        }
    }

    /// The aborted transactions whose markers stay in the segment that was just written.
    pub(super) fn take_retained_aborts(&mut self) -> Vec<AbortedTxn> {
        std::mem::take(&mut self.kept)
    }
}
