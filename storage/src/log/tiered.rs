//! The local log's support for tiered storage: which leader epochs to keep, how far local retention may
//! delete, and which data to upload.
//!
//! This module does not access the object store or decide when to upload.
//!
//! ```text
//!   in tiered storage     [ start ─────────────── uploaded )
//!   on this disk                    [ log start ───────────────── log end )
//! ```
//!
//! Invariant: with `local.retention.*`, no readable record at or above the uploaded offset is deleted. A
//! local log can still start above that offset if records were deleted before tiering was enabled. It then
//! has a gap, and consumers start at the local log start offset.
//!
//! Local retention also keeps an aborted transaction until its marker is uploaded. For example, a
//! transaction begins at offset 25, the uploads end at 30, and its marker is at 32. The log then stays from
//! 25 on. Otherwise only the producer snapshot at 30 would say what the marker aborts, and after damage to
//! that one file a `read_committed` consumer would get the uploaded records of the transaction. A new
//! replica starts at 25 too. A log that is restored from the store has to start at 30, so it is rolled for
//! its upload as soon as it has the marker.

use std::sync::Arc;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{Now, Offset, Timestamp};

use super::{LocatedRead, MinOneBatch, PartitionLog};
use crate::error::LogError;
use crate::index::AbortedTxn;
use crate::remote_state_file::RemoteStateFile;
use crate::segment::Segment;

/// The offsets of a log that are in tiered storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TieredRange {
    /// Records below this offset are deleted, both locally and remotely.
    pub start: Offset,
    /// All records from `start` up to this offset are uploaded.
    pub uploaded: Offset,
}

/// Immutable batches: a closed segment, or a suffix of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClosedRange {
    /// The base offset of the first batch.
    pub from: Offset,
    /// Where the next segment begins.
    pub to: Offset,
    pub bytes: u64,
    /// The largest timestamp of the whole segment, or its creation time if its records have none.
    pub max_timestamp: Timestamp,
}

impl PartitionLog {
    /// The log's range in tiered storage, as last set by the caller.
    #[must_use]
    pub const fn tiered_range(&self) -> Option<TieredRange> {
        self.tiered_range
    }

    /// Sets the log's range in tiered storage. Leader epochs are kept from its start.
    pub fn set_tiered_range(&mut self, range: Option<TieredRange>) {
        self.tiered_range = range;
        self.drop_old_epochs();
    }

    /// The log start offset including tiered storage. [`Self::log_start`] is the local one.
    #[must_use]
    pub fn tiered_start(&self) -> Offset {
        match self.tiered_range {
            Some(TieredRange { start, uploaded }) if uploaded >= self.log_start => {
                start.min(self.log_start)
            }
            _ => self.log_start,
        }
    }

    /// The remote state file in this log's directory.
    #[must_use]
    pub fn remote_state_file(&self) -> RemoteStateFile {
        RemoteStateFile::new(Arc::clone(&self.dir.fs), &self.dir.root)
    }

    /// Drops the leader epochs that have no local or remote records left.
    pub(super) fn drop_old_epochs(&mut self) {
        let start = self.tiered_start();
        self.change_epochs(self.log_start, |epochs| epochs.truncate_from_start(start));
    }

    /// The offset up to which `local.retention.*` may delete, at most `bound`.
    pub(super) fn local_delete_bound(&self, bound: Offset) -> Result<Offset, LogError> {
        if self.settings.local_retention.is_none() || PlantedBug::EarlyEviction.is_active() {
            return Ok(bound);
        }
        Ok(bound.min(self.first_needed_offset()?.max(self.log_start)))
    }

    /// The uploaded offset, or the start of the first transaction that a later marker aborts.
    fn first_needed_offset(&self) -> Result<Offset, LogError> {
        let uploaded = self.tiered_range.map_or(Offset::ZERO, |range| range.uploaded);
        if uploaded <= self.log_start || uploaded >= self.log_end {
            return Ok(uploaded);
        }
        match self.aborted_transactions(uploaded, uploaded) {
            Ok(aborted) => {
                Ok(aborted.iter().map(|txn| txn.first_offset).fold(uploaded, Offset::min))
            }
            // The damage may hide a marker.
            Err(LogError::Damaged(_)) => Ok(self.log_start),
            Err(error) => Err(error),
        }
    }

    /// Whether local retention can only go on once the active segment is rolled and uploaded.
    pub(super) fn awaits_upload_of_active_segment(&self) -> Result<bool, LogError> {
        if self.settings.local_retention.is_none() {
            return Ok(false);
        }
        let base = self.active_base();
        let is_rest_uploaded = self.tiered_range.is_some_and(|range| base <= range.uploaded);
        Ok(self.segments.len() == 1 || (is_rest_uploaded && self.first_needed_offset()? < base))
    }

    /// The offset at which an empty replica starts. Earlier records are in tiered storage or deleted.
    ///
    /// # Errors
    ///
    /// A transaction index cannot be read.
    pub fn new_replica_start(&self) -> Result<Offset, LogError> {
        match self.settings.replicas_skip_uploaded {
            true => Ok(self.first_needed_offset()?.max(self.log_start)),
            false => Ok(self.log_start),
        }
    }

    /// Whether tiered storage has the records just below a log that restarts at `start`.
    pub(super) fn continues_remote_at(&self, start: Offset) -> bool {
        self.tiered_range.is_some_and(|range| range.start < start && start <= range.uploaded)
    }

    /// An upper bound on how long the record at `offset` has been in this log: the age of its segment's first
    /// record. `None` at the log's end.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn age_at(&self, offset: Offset, now: Now) -> Result<Option<Duration>, LogError> {
        let segment = &self.segments[self.segment_index(offset)];
        (offset < self.log_end).then(|| segment.age(&self.dir, now)).transpose()
    }

    /// Rolls the active segment if it has records from `from` on and is as old as `age` or `segment.ms`.
    /// Only closed segments are uploaded, and a quiet partition has no append that would close this one.
    /// It rolls at any age if it aborts a transaction that began before this log.
    /// Returns whether it rolled.
    ///
    /// # Errors
    ///
    /// As [`Self::roll`].
    pub fn roll_for_upload(
        &mut self,
        from: Offset,
        age: Option<Duration>,
        now: Now,
    ) -> Result<bool, LogError> {
        let limit = age.unwrap_or(Duration::MAX).min(self.settings.segment_age);
        let waited = self.age_at(from.max(self.active().base()), now)?;
        let is_due = match waited {
            Some(waited) => waited >= limit || self.aborts_remote_transaction(from)?,
            None => false,
        };
        if is_due {
            self.roll(now)?;
            self.finish_change();
        }
        Ok(is_due)
    }

    /// Whether a marker from `from` on in the active segment aborts records that only the store has.
    fn aborts_remote_transaction(&self, from: Offset) -> Result<bool, LogError> {
        if self.tiered_start() >= self.log_start {
            return Ok(false);
        }
        let aborted = self.aborted_entries(self.segments.len() - 1, from)?;
        Ok(aborted.iter().any(|txn| txn.first_offset < self.log_start))
    }

    /// The closed ranges that end at or below `bound`, oldest first, starting with the batch that contains
    /// `from`.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn closed_ranges(&self, from: Offset, bound: Offset) -> Result<Vec<ClosedRange>, LogError> {
        let mut ranges = Vec::new();
        for index in self.segment_index(from)..self.segments.len() - 1 {
            let (segment, to) = (&self.segments[index], self.segment_end(index));
            if to > bound {
                break;
            }
            if to <= from {
                continue;
            }
            if segment.size() == 0 {
                // No upload reads this file, which may have lost its batches.
                self.verify_segment_from(index, from)?;
                continue;
            }
            let (base, position) = self.batch_at(segment, from)?;
            ranges.push(ClosedRange {
                from: base,
                to,
                bytes: segment.size() - position,
                max_timestamp: self.retention_timestamp(segment)?,
            });
        }
        Ok(ranges)
    }

    /// The file ranges from the batch that contains `from` up to the batch boundary `to`. They stay readable
    /// even if the segments are deleted.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn file_ranges(&self, from: Offset, to: Offset) -> Result<LocatedRead, LogError> {
        let located = self.locate_in_files(from, u64::MAX, to, MinOneBatch::Yes)?;
        if located.next_offset() < to {
            // Locating ends before a damaged header. Starting there returns the error.
            let rest = self.locate_in_files(located.next_offset(), 0, to, MinOneBatch::Yes)?;
            if !rest.verify_all(super::Verification::Check)?.is_empty() {
                return Err(LogError::io("read all batches of", self.dir())(
                    std::io::ErrorKind::InvalidData.into(),
                ));
            }
        }
        Ok(located)
    }

    /// The size of the log from the batch that contains `from` to the end.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn bytes_from(&self, from: Offset) -> Result<u64, LogError> {
        let first = self.segment_index(from);
        let (_, before) = self.batch_at(&self.segments[first], from)?;
        Ok(self.segments[first..].iter().map(Segment::size).sum::<u64>() - before)
    }

    /// The first batch of a segment that ends at or after `offset`: its base offset and position, or the
    /// segment's end.
    fn batch_at(&self, segment: &Segment, offset: Offset) -> Result<(Offset, u64), LogError> {
        if offset <= segment.base() {
            return Ok((segment.base(), 0));
        }
        let frame = segment.locate(&self.dir, offset)?;
        let end = (offset, segment.size());
        Ok(frame.map_or(end, |frame| (frame.header.base_offset, frame.position)))
    }

    /// The aborted transactions whose markers are in `from..to`. They form the transaction index of a segment
    /// with these offsets.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn aborted_within(&self, from: Offset, to: Offset) -> Result<Vec<AbortedTxn>, LogError> {
        let mut found = Vec::new();
        for index in self.segment_index(from)..self.segments.len() {
            if self.segments[index].base() >= to {
                break;
            }
            let aborted = self.aborted_entries(index, from)?;
            found.extend(aborted.into_iter().filter(|txn| txn.last_offset < to));
        }
        Ok(found)
    }
}
