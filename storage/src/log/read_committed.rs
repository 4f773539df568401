//! Locates a read-committed read, and finds the aborted transactions in it.
//!
//! The transaction indexes list them. If damage keeps an index from being rebuilt, the markers are read
//! instead, so that the records on both sides of the damage stay readable. The same holds for a compacted
//! log whose transactions are not checked yet.
//!
//! Invariant: a read ends before the first transaction whose outcome is unknown.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, HEADER};

use super::append::parse_end_marker;
use super::located::LocatedRead;
use super::{MinOneBatch, PartitionLog};
use crate::error::{LogError, ReadError};
use crate::index::AbortedTxn;
use crate::lock_budget;
use crate::producer_state::TxnOutcome;
use crate::segment::Trust;

/// Follows the transactions that have records in `offsets`.
struct MarkerScan {
    offsets: Range<Offset>,
    /// The base offset of the first batch.
    first: Option<Offset>,
    next: Offset,
    open: BTreeMap<ProducerId, Offset>,
    /// The end of each producer's latest batch.
    ends: BTreeMap<ProducerId, Offset>,
    aborted: Vec<AbortedTxn>,
}

impl MarkerScan {
    /// All outcomes below this offset are known.
    fn last_stable(&self) -> Offset {
        self.open.values().copied().min().unwrap_or(self.next)
    }

    fn is_done(&self) -> bool {
        self.next >= self.offsets.end && self.open.is_empty()
    }

    fn add(&mut self, header: &BatchHeader, payload: &[u8]) {
        let (producer_id, offset) = (header.producer_id, header.base_offset);
        self.first.get_or_insert(offset);
        self.next = header.next_offset();
        if let Some(marker) = parse_end_marker(header, payload) {
            if let Some(first_offset) = self.open.remove(&producer_id)
                && marker.outcome == TxnOutcome::Aborted
            {
                let (last_offset, last_stable) = (offset, self.last_stable());
                self.aborted.push(AbortedTxn {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable,
                });
            }
        } else if header.attributes.is_transactional() && header.records_count > 0 {
            self.ends.insert(producer_id, self.next);
            if offset < self.offsets.end {
                self.open.entry(producer_id).or_insert(offset);
            }
        }
    }
}

impl PartitionLog {
    /// As [`Self::locate`], up to the last stable offset.
    ///
    /// # Errors
    /// The same as [`Self::read`].
    pub fn locate_committed(
        &self,
        from: Offset,
        max_bytes: u32,
        last_stable: Offset,
        min_one: MinOneBatch,
    ) -> Result<(LocatedRead, Vec<AbortedTxn>), ReadError> {
        let located = self.locate(from, max_bytes, last_stable, min_one)?;
        let next = located.next_offset();
        let by_index = || self.aborted_transactions(from, next).map(|aborted| (next, aborted));
        // The scan keeps no progress, so appends wait while it reads this fetch's records and their markers.
        let by_markers = || lock_budget::unbounded(|| self.scan_markers(from..next));
        // Otherwise every fetch would read the damaged segment, in another attempt to rebuild its index.
        let lacks_index = self.segments[self.segment_index(from)..].iter().any(|segment| {
            segment.damage.is_set() && segment.indexes().transaction_trust == Trust::Untrusted
        });
        let is_unchecked = self.needs_txn_check() && from < self.compacted_end();
        let first = if lacks_index || is_unchecked { by_markers() } else { by_index() };
        let (end, aborted) = match first {
            Err(error) if is_unchecked => return Err(error.into()),
            Err(LogError::Damaged(_)) if lacks_index => by_index()?,
            Err(LogError::Damaged(_)) => by_markers()?,
            found => found?,
        };
        if end < next {
            return Ok((self.locate(from, max_bytes, end, min_one)?, aborted));
        }
        Ok((located, aborted))
    }

    /// The offset up to which the outcomes in `offsets` are known, and the aborted transactions.
    fn scan_markers(&self, offsets: Range<Offset>) -> Result<(Offset, Vec<AbortedTxn>), LogError> {
        let Range { start, end } = offsets;
        let mut scan = MarkerScan {
            offsets,
            first: None,
            next: start,
            open: BTreeMap::new(),
            ends: BTreeMap::new(),
            aborted: Vec::new(),
        };
        let mut indexes = self.segment_index(start)..self.segments.len();
        match indexes.try_for_each(|index| self.scan_segment_markers(index, &mut scan)) {
            Ok(()) => {
                // As in the check: if a marker may have expired, waiting for it could take for ever.
                let waits = |id: &ProducerId| {
                    !self.needs_txn_check() || self.has_deletions_from(scan.ends[id])
                };
                let open = scan.open.iter().filter(|(id, _)| waits(id));
                Ok((open.map(|(_, first)| *first).fold(end, Offset::min), scan.aborted))
            }
            Err(LogError::Damaged(_)) if scan.last_stable() > scan.first.unwrap_or(start) => {
                Ok((scan.last_stable(), scan.aborted))
            }
            Err(error) => Err(error),
        }
    }

    fn scan_segment_markers(&self, index: usize, scan: &mut MarkerScan) -> Result<(), LogError> {
        if scan.is_done() {
            return Ok(());
        }
        let mut reader = self.reader_from(index, scan.next.max(self.segments[index].base()))?;
        while !scan.is_done()
            && let Some((frame, bytes)) = reader.next_batch()?
        {
            scan.add(&frame.header, &bytes[HEADER..]);
        }
        Ok(())
    }
}
