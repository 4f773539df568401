//! Collects the readers of many segments over several steps, for a cleaning or a snapshot.
//!
//! Invariant: a segment that has changed is opened again, so the last step sees one version of the log.

use std::collections::BTreeMap;

use ottla_protocol::model::Offset;

use super::PartitionLog;
use crate::error::LogError;
use crate::index::AbortedTxn;
use crate::lock_budget::{self, CALL_COST};
use crate::segment::{SegmentReader, SharedDamage};

/// Opening a file, and searching its index.
pub(super) const OPEN_COST: u64 = 4 * CALL_COST;

/// What the earlier steps of one call have read.
#[derive(Debug, Default)]
pub struct OpenSegments {
    readers: BTreeMap<Offset, (SharedDamage, SegmentReader)>,
    aborted: BTreeMap<Offset, (SharedDamage, Vec<AbortedTxn>)>,
}

impl PartitionLog {
    /// A reader for a whole segment.
    pub(super) fn open_segment(
        &self,
        index: usize,
        open: &mut OpenSegments,
    ) -> Result<SegmentReader, LogError> {
        let segment = &self.segments[index];
        let is_closed = index + 1 < self.segments.len();
        if let Some((version, reader)) = open.readers.get(&segment.base())
            && version.is_same(&segment.damage)
        {
            return Ok(reader.clone());
        }
        let reader = self.reader_from(index, segment.base())?;
        if is_closed {
            // A reader lacks its index if the step has ended.
            lock_budget::check_finished()?;
            // Kept before it is paid for. An index that cannot be loaded could use up every step.
            open.readers.insert(segment.base(), (segment.damage.clone(), reader.clone()));
            lock_budget::spend(OPEN_COST)?;
        }
        Ok(reader)
    }

    /// As [`Self::aborted_transactions`], for a range that begins with a segment.
    pub(super) fn aborted_in_segments(
        &self,
        from: Offset,
        upto: Offset,
        open: &mut OpenSegments,
    ) -> Result<Vec<AbortedTxn>, LogError> {
        let mut found = Vec::new();
        for (index, segment) in self.segments.iter().enumerate().skip(self.segment_index(from)) {
            let known = open
                .aborted
                .get(&segment.base())
                .filter(|(version, _)| version.is_same(&segment.damage));
            let entries = match known {
                Some((_, entries)) => entries.clone(),
                None => {
                    let entries = self.aborted_entries(index, from)?;
                    if !entries.is_empty() && index + 1 < self.segments.len() {
                        open.aborted
                            .insert(segment.base(), (segment.damage.clone(), entries.clone()));
                        lock_budget::spend(OPEN_COST + size_of_val(&entries[..]) as u64)?;
                    }
                    entries
                }
            };
            for txn in entries {
                found.extend((txn.first_offset < upto).then_some(txn));
                if txn.last_stable >= upto {
                    return Ok(self.add_unindexed_aborts(from, upto, found));
                }
            }
        }
        Ok(self.add_unindexed_aborts(from, upto, found))
    }
}
