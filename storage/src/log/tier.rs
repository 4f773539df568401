//! A log whose older records are in another tier.
//!
//! Owns: what follows from that for this log: which epochs are kept, how far the disk may let go, what a
//! copy is made of. Never: knows what the other tier is, or decides what goes there.
//!
//! ```text
//!   in the other tier     [ start ───────────────── copied )
//!   on this disk                    [ log start ───────────────── log end )
//! ```
//!
//! Invariant: with `local.retention.*` nothing leaves the disk at or above `copied`, but what may not be read
//! any more. A log that begins behind `copied` all the same (it was shorter before it had a second tier) has
//! a gap there, so that its readers begin at the log start.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{Now, Offset, Timestamp};

use super::{LogSlice, PartitionLog};
use crate::error::LogError;
use crate::index::AbortedTxn;
use crate::known_bugs::KnownBug;
use crate::producer_state::snapshot;
use crate::segment::Segment;
use crate::tier_file::TierFile;

/// What another tier has of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tier {
    /// Nothing below may be read any more, in either tier.
    pub start: Offset,
    /// All records from `start` up to here are there.
    pub copied: Offset,
}

/// Batches that nobody adds to any more: a closed segment, or the rest of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClosedRange {
    /// The base offset of the first batch.
    pub from: Offset,
    /// Where the next segment begins.
    pub to: Offset,
    pub bytes: u64,
    /// When the whole segment's newest record was written: by the clock where its records have no time.
    pub max_timestamp: Timestamp,
}

impl PartitionLog {
    /// What another tier has of this log, as its owner said last.
    #[must_use]
    pub const fn tier(&self) -> Option<Tier> {
        self.tier
    }

    /// Says what another tier has of this log. Epochs are kept from its start on.
    pub fn set_tier(&mut self, tier: Option<Tier>) {
        self.tier = tier;
        self.forget_old_epochs();
    }

    /// The first offset that can be read in either tier. [`Self::log_start`] is that of this disk.
    #[must_use]
    pub fn tiered_start(&self) -> Offset {
        match self.tier {
            Some(Tier { start, copied }) if copied >= self.log_start => start.min(self.log_start),
            _ => self.log_start,
        }
    }

    /// What the log's owner has to remember of another tier.
    #[must_use]
    pub fn tier_file(&self) -> TierFile {
        TierFile::new(Arc::clone(&self.folder.fs), &self.folder.dir)
    }

    /// Takes over the tier and the epochs of the log that this one is a copy of: the batches on the disk do
    /// not tell those of older records.
    pub fn inherit(&mut self, of: &Self) {
        self.tier = of.tier;
        let epochs = of.epochs.clone();
        self.change_epochs(self.log_start, |known| {
            let news = *known != epochs;
            *known = epochs;
            news
        });
    }

    /// Lets go of the epochs that no record is of any more, in any tier.
    pub(super) fn forget_old_epochs(&mut self) {
        let start = self.tiered_start();
        self.change_epochs(self.log_start, |epochs| epochs.truncate_from_start(start));
    }

    /// Up to where `local.retention.*` may delete, of what lies below `bound`.
    pub(super) fn disposable(&self, bound: Offset) -> Offset {
        if self.settings.local_retention.is_none() || KnownBug::EarlyEviction.is_back() {
            return bound;
        }
        let copied = self.tier.map_or(Offset::ZERO, |tier| tier.copied);
        bound.min(copied.max(self.log_start))
    }

    /// Where a replica begins that lacks everything: what lies below, another tier has or nobody.
    #[must_use]
    pub fn start_for_others(&self) -> Offset {
        let copied = self.tier.filter(|_| self.settings.replicas_begin_copied);
        copied.map_or(self.log_start, |tier| tier.copied.max(self.log_start))
    }

    /// Whether a log that begins anew at `start` has what is below in the other tier.
    pub(super) fn is_continued_at(&self, start: Offset) -> bool {
        self.tier.is_some_and(|tier| tier.start < start && start <= tier.copied)
    }

    /// An upper bound on how long the record at `offset` has been in this log: the age of its segment's first
    /// record. `None` at the log's end.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn age_at(&self, offset: Offset, now: Now) -> Result<Option<Duration>, LogError> {
        let segment = &self.segments[self.segment_index(offset)];
        (offset < self.log_end).then(|| segment.age(&self.folder, now)).transpose()
    }

    /// Rolls the active segment if it has records from `from` on and is as old as `age` or `segment.ms`.
    /// Only closed segments are uploaded, and a quiet partition has no append that would close this one.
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
        let is_due = waited.is_some_and(|waited| waited >= limit);
        if is_due {
            self.roll(now)?;
            self.check_step();
        }
        Ok(is_due)
    }

    /// What is closed and ends at or below `bound`, from the batch with `from` on, oldest first.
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
            if to <= from || segment.size() == 0 {
                continue;
            }
            let (base, position) = self.batch_at(segment, from)?;
            ranges.push(ClosedRange {
                from: base,
                to,
                bytes: segment.size() - position,
                max_timestamp: self.time_of(segment)?,
            });
        }
        Ok(ranges)
    }

    /// The batches from the one with `from` on up to `to`, at which one begins, as ranges of the segments'
    /// files. They stay readable, whatever becomes of the log.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn file_ranges(&self, from: Offset, to: Offset) -> Result<Vec<LogSlice>, LogError> {
        let mut slices = Vec::new();
        for index in self.segment_index(from)..self.segments.len() {
            let segment = &self.segments[index];
            if segment.base() >= to {
                break;
            }
            let (_, position) = self.batch_at(segment, from)?;
            let end = match self.segment_end(index) <= to {
                true => segment.size(),
                false => self.batch_at(segment, to)?.1,
            };
            if position < end {
                let file = segment.file(&self.folder).map_err(segment.io("open", &self.folder))?;
                let len = u32::try_from(end - position).unwrap_or(u32::MAX);
                slices.push(LogSlice::File { file, position, len });
            }
        }
        Ok(slices)
    }

    /// Bytes of batches from the one with `from` on.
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
        let frame = segment.locate(&self.folder, offset)?;
        let end = (offset, segment.size());
        Ok(frame.map_or(end, |it| (it.header.base_offset, it.position)))
    }

    /// The aborted transactions whose markers lie in `from..to`: what the transaction index of a segment with
    /// these offsets has.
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

    /// The bytes of a producer snapshot as of `offset`, at which a batch begins.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn producer_snapshot(&self, offset: Offset) -> Result<Bytes, LogError> {
        Ok(snapshot::encode(&self.producers_below(offset)?).into())
    }
}
