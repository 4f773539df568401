//! Derives the outcomes of a compacted log's transactions from its batches alone, and compares them with its
//! transaction indexes and producer state. It runs without the log's lock.
//!
//! A replica that 0.5.0 gave a wrong producer state has batches whose abort marker ended nothing:
//!
//! ```text
//!   offset   4             9                      12
//!            batch of p    state: nothing open    abort of p, which no index lists
//! ```
//!
//! Consumers and the cleaner would take the batch at 4 for committed. The check finds the aborted transaction
//! from 4 to 12.

use std::collections::BTreeMap;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchHeader, ControlType};

use super::filter::control_type;
use super::reader::BatchReader;
use super::{CleanError, CleanThrottle, SourceSegment};
use crate::index::AbortedTxn;

/// The input of one check, captured under the log's lock.
#[derive(Debug)]
pub struct TxnCheck {
    pub(crate) segments: Vec<SourceSegment>,
    /// Transactions that begin at or after this offset were indexed as they were appended.
    pub(crate) compacted_end: Offset,
    /// The first offset of each indexed transaction, by the offset of its abort marker.
    pub(crate) aborted: BTreeMap<Offset, Offset>,
    /// The first offset of each transaction that the producer state has open.
    pub(crate) open: BTreeMap<ProducerId, Offset>,
    pub(crate) truncations: u64,
}

/// Where a log's batches contradict its indexes or producer state.
#[derive(Debug, Default)]
pub struct TxnFindings {
    /// Aborted transactions that the indexes lack, wholly or in part.
    pub(crate) unindexed: Vec<AbortedTxn>,
    /// The last batch of each transaction that has no marker, and is not open either.
    pub(crate) unended: Vec<Offset>,
    pub(crate) truncations: u64,
}

/// The base offsets of a transaction's first and last batch so far.
#[derive(Clone, Copy, Debug)]
struct Batches {
    first: Offset,
    last: Offset,
}

impl TxnCheck {
    /// Reads the compacted part of the log, and the markers of its transactions.
    ///
    /// # Errors
    /// An I/O error, a damaged batch, or cancellation by the throttle.
    pub fn run(self, throttle: &mut dyn CleanThrottle) -> Result<TxnFindings, CleanError> {
        let mut findings = TxnFindings { truncations: self.truncations, ..TxnFindings::default() };
        let mut open = BTreeMap::new();
        for segment in &self.segments {
            if segment.base >= self.compacted_end && open.is_empty() {
                break;
            }
            let mut reader = BatchReader::new(segment);
            while let Some(bytes) = reader.next(throttle)? {
                let damaged = |fault| reader.last_batch_error(&bytes, fault);
                let batch = Batch::parse(&bytes).map_err(|fault| damaged(fault.into()))?;
                let header = batch.header();
                if header.attributes.is_control() {
                    let marker = control_type(&batch).map_err(damaged)?;
                    findings.unindexed.extend(self.on_marker(header, marker, &mut open));
                } else if header.attributes.is_transactional() {
                    self.on_batch(header, &mut open);
                }
            }
        }
        open.retain(|id, batches| self.open.get(id).is_none_or(|first| *first > batches.first));
        findings.unended.extend(open.into_values().map(|batches| batches.last));
        Ok(findings)
    }

    fn on_batch(&self, header: &BatchHeader, open: &mut BTreeMap<ProducerId, Batches>) {
        let offset = header.base_offset;
        if let Some(batches) = open.get_mut(&header.producer_id) {
            batches.last = offset;
        } else if offset < self.compacted_end {
            open.insert(header.producer_id, Batches { first: offset, last: offset });
        }
    }

    /// Returns the transaction that this marker aborts, unless the index covers all its batches.
    fn on_marker(
        &self,
        header: &BatchHeader,
        marker: Option<ControlType>,
        open: &mut BTreeMap<ProducerId, Batches>,
    ) -> Option<AbortedTxn> {
        let marker =
            marker.filter(|kind| matches!(kind, ControlType::Abort | ControlType::Commit))?;
        let first_offset = open.remove(&header.producer_id)?.first;
        let last_offset = header.base_offset;
        let is_indexed = self.aborted.get(&last_offset).is_some_and(|first| *first <= first_offset);
        (marker == ControlType::Abort && !is_indexed).then_some(AbortedTxn {
            producer_id: header.producer_id,
            first_offset,
            last_offset,
            // A lower bound only makes a search of the index go on.
            last_stable: first_offset,
        })
    }
}
