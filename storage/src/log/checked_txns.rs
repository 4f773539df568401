//! Tracks whether a compacted log's transactions are known to agree with its batches, and corrects the list
//! of aborted ones where they do not. `cleaner::txn_check` does the reading.
//!
//! A log that an earlier release compacted or copied is unchecked. It is not cleaned, and `read_committed`
//! reads of its compacted part follow the markers instead of the indexes.
//!
//! The corrections are kept in memory until a cleaning has rewritten their segments. `segment-seals` records
//! only a check that found nothing, so a restart repeats any other.

use ottla_protocol::model::Offset;

use super::{OpenSegments, PartitionLog};
use crate::cleaner::{TxnCheck, TxnFindings};
use crate::error::LogError;
use crate::index::AbortedTxn;

/// The result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnCheckOutcome {
    Consistent,
    /// The transaction with a batch at this offset counted as committed, and a cleaning may have removed the
    /// records that it seemed to replace.
    Contradicted(Offset),
    /// The batch at this offset waits for its marker. The log stays unchecked.
    Undecided(Offset),
    /// The log was truncated or replaced meanwhile, and stays unchecked.
    Outdated,
}

impl PartitionLog {
    /// Whether [`Self::plan_txn_check`] must come before the next cleaning.
    #[must_use]
    pub fn needs_txn_check(&self) -> bool {
        !self.seals.cleaner.has_checked_txns
            && self.unindexed_aborts.is_none()
            && self.settings.cleanup.compacts()
    }

    /// Captures the inputs of a check, so that it can run without the log.
    ///
    /// # Errors
    /// Segments cannot be opened, or the log is damaged or offline.
    pub fn plan_txn_check(&self, open: &mut OpenSegments) -> Result<TxnCheck, LogError> {
        self.check_writable()?;
        let segments = (0..self.segments.len()).map(|index| self.source_segment(index, open));
        let segments = segments.collect::<Result<_, _>>()?;
        let aborted = self.aborted_in_segments(self.segments[0].base(), self.log_end, open)?;
        let open = self.producers.open_transactions();
        Ok(TxnCheck {
            segments,
            compacted_end: self.seals.compacted.within,
            aborted: aborted.iter().map(|txn| (txn.last_offset, txn.first_offset)).collect(),
            open: open.iter().map(|txn| (txn.producer_id, txn.first_offset)).collect(),
            truncations: self.truncations.count(),
        })
    }

    /// Applies what a check has found.
    pub fn finish_txn_check(&mut self, findings: TxnFindings) -> TxnCheckOutcome {
        let TxnFindings { unindexed, unended, truncations } = findings;
        if truncations != self.truncations.count() {
            return TxnCheckOutcome::Outdated;
        }
        // If a marker may have expired, waiting for it could block consumers for ever.
        if let Some(last) = unended.iter().find(|last| self.has_deletions_from(last.next())) {
            return TxnCheckOutcome::Undecided(*last);
        }
        let contradicted = unindexed.iter().map(|txn| txn.first_offset).chain(unended).min();
        self.unindexed_aborts = Some(unindexed);
        if let Some(offset) = contradicted {
            self.contradicted_txn = Some(offset);
            return TxnCheckOutcome::Contradicted(offset);
        }
        self.seals.cleaner.has_checked_txns = true;
        if let Err(error) = self.seals.write_bounds(&self.dir, self.seals.compacted) {
            tracing::debug!(%error, "cannot record a check of transactions; the next start repeats it");
        }
        TxnCheckOutcome::Consistent
    }

    /// The offset of the last [`TxnCheckOutcome::Contradicted`] since the log was opened.
    #[must_use]
    pub const fn contradicted_transaction(&self) -> Option<Offset> {
        self.contradicted_txn
    }

    /// Corrects the indexes' list of the aborted transactions in `from..upto`.
    pub(super) fn add_unindexed_aborts(
        &self,
        from: Offset,
        upto: Offset,
        mut indexed: Vec<AbortedTxn>,
    ) -> Vec<AbortedTxn> {
        for txn in self.unindexed_aborts.iter().flatten() {
            if txn.last_offset >= from && txn.first_offset < upto {
                // librdkafka would take a second entry for the producer's next transaction.
                indexed.retain(|other| other.last_offset != txn.last_offset);
                let position = indexed.partition_point(|other| other.last_offset < txn.last_offset);
                indexed.insert(position, *txn);
            }
        }
        indexed
    }

    /// The cleaner has written the index of the markers in this range, or has removed them.
    pub(super) fn on_markers_cleaned(&mut self, offsets: std::ops::Range<Offset>) {
        for unindexed in self.unindexed_aborts.iter_mut() {
            unindexed.retain(|txn| !offsets.contains(&txn.last_offset));
        }
    }

    /// A correction whose marker is truncated is found again by the next check.
    pub(super) fn on_markers_truncated(&mut self, end: Offset) {
        self.unindexed_aborts.take_if(|all| all.iter().any(|txn| txn.last_offset >= end));
    }
}
