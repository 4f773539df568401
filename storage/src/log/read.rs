//! Reads complete batches from an offset, as tail cache slices or file ranges.
//!
//! This module locates the batches, which needs the log's lock. `located` verifies them, which does not.

use ottla_protocol::model::Offset;

use super::{LocatedRead, LogHealth, LogRead, MinOneBatch, PartitionLog, Verification};
use crate::error::{LogError, ReadError};
use crate::index::OffsetEntry;
use crate::index::entries::EntryCursor;
use crate::segment::scan::Gaps;
use crate::segment::{
    BatchBoundary, BatchRange, Expected, ReadLimit, Segment, SegmentReader, Trust,
};

impl PartitionLog {
    /// Returns up to `max_bytes` of complete batches, starting with the one that contains `from`. All end
    /// below `bound`: the high watermark, last stable offset or log end offset. With [`MinOneBatch::Yes`] the
    /// first batch is returned regardless of its size.
    ///
    /// # Errors
    ///
    /// `from` is out of range or only in tiered storage, or the files are damaged or unreadable.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LogRead, ReadError> {
        Ok(self.locate(from, max_bytes, bound, min_one)?.verify(Verification::Check)?)
    }

    /// The first half of [`Self::read`], for a caller that releases a lock before the second.
    ///
    /// # Errors
    /// The same as [`Self::read`].
    pub fn locate(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LocatedRead, ReadError> {
        self.read_from(self.log_start, from, max_bytes, (bound, min_one))
    }

    /// Like [`Self::locate`], but also reads below the log start offset in segments that still exist. A
    /// lagging replica needs these batches to have an identical log.
    ///
    /// # Errors
    /// The same as [`Self::read`].
    pub fn locate_stored(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LocatedRead, ReadError> {
        let first = self.segments.first().map_or(self.log_start, |first| first.base());
        self.read_from(first.min(self.log_start), from, max_bytes, (bound, min_one))
    }

    /// The offset at which a read from `from` should stop, if it holds the partition's lock. A limit in bytes
    /// does not bound its calls, because rolls by time can leave any number of small segments.
    #[must_use]
    #[inline]
    pub fn locked_read_end(&self, from: Offset) -> Offset {
        const SEGMENTS_MAX: usize = 32;
        // Most reads are near the end, and need no search.
        match self.segments.len().checked_sub(SEGMENTS_MAX) {
            Some(first @ 1..) if from < self.segments[first].base() => {
                self.segments[self.segment_index(from) + SEGMENTS_MAX].base()
            }
            _ => Offset(i64::MAX),
        }
    }

    /// Locates a read again, in the files, if it has more than `cached_max` bytes from the tail cache.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn limit_cached(
        &self,
        located: LocatedRead,
        cached_max: usize,
    ) -> Result<LocatedRead, ReadError> {
        let LogRead { first_offset, next_offset, bytes, .. } = located.read;
        if bytes as usize <= cached_max {
            return Ok(located);
        }
        Ok(self.locate_in_files(first_offset, bytes.into(), next_offset, MinOneBatch::Yes)?)
    }

    fn read_from(
        &self,
        start: Offset,
        from: Offset,
        max_bytes: u32,
        (bound, min_one): (Offset, MinOneBatch),
    ) -> Result<LocatedRead, ReadError> {
        if from < start || from > self.log_end {
            let (oldest, end) = (self.tiered_start().min(start), self.log_end);
            if (oldest..start).contains(&from) {
                return Err(ReadError::Remote { from, local_start: start });
            }
            return Err(ReadError::OutOfRange { offset: from, start: oldest, end });
        }
        let bound = bound.min(self.readable_end());
        if from >= bound {
            return Ok(LogRead::empty(from).into());
        }
        if let Some(read) = self.tail.read(from, max_bytes, bound, min_one) {
            return Ok(read.into());
        }
        Ok(self.locate_in_files(from, max_bytes.into(), bound, min_one)?)
    }

    /// The upper bound of all reads. An offline log does not serve data past `flushed`, which may not be on
    /// disk.
    fn readable_end(&self) -> Offset {
        match self.health {
            LogHealth::Offline(_) | LogHealth::Full => self.flushed(),
            LogHealth::Healthy | LogHealth::Damaged(_) => self.log_end,
        }
    }

    pub(super) fn locate_in_files(
        &self,
        from: Offset,
        max_bytes: u64,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LocatedRead, LogError> {
        let (mut located, mut bytes) = (LocatedRead::from(LogRead::empty(from)), 0);
        for (index, segment) in self.segments.iter().enumerate().skip(self.segment_index(from)) {
            let (target, left) = (from.max(segment.base()), max_bytes.saturating_sub(bytes));
            if target >= bound || (left == 0 && (bytes > 0 || min_one == MinOneBatch::No)) {
                break;
            }
            let limit = ReadLimit { bytes: left, bound, segment_end: self.segment_end(index) };
            let (range, reader) = match self.locate_in_segment(index, target, limit) {
                Err(LogError::Damaged(_)) if bytes > 0 => break,
                found => found?,
            };
            let len = range.end - range.position;
            if len > left && !(bytes == 0 && min_one == MinOneBatch::Yes) {
                break;
            }
            located.ranges.push((range, reader));
            bytes += len;
            if range.end < segment.size() {
                break;
            }
        }
        Ok(located)
    }

    /// The range is empty if the rest of the segment was compacted away, or the bound lies in its first
    /// batch.
    fn locate_in_segment(
        &self,
        index: usize,
        target: Offset,
        limit: ReadLimit,
    ) -> Result<(BatchRange, SegmentReader), LogError> {
        let segment = &self.segments[index];
        let (proven, first) = segment.seek(&self.dir, target)?;
        let reader = self.reader(index, proven)?;
        let empty = |position| BatchRange {
            position,
            end: position,
            first_offset: target,
            next_offset: target,
        };
        let range = match first {
            None => empty(segment.size()),
            Some(first) => match segment.batch_range(&self.dir, first, limit)? {
                Some(range) => range,
                None => {
                    // A damaged offset would otherwise make the reader wait here forever.
                    reader.clone().stopping_at(first.end()).verify_up_to(first.end())?;
                    empty(first.position)
                }
            },
        };
        Ok((range, reader.stopping_at(range.end)))
    }

    /// A reader for a segment's batches that end at or after `from`.
    pub(super) fn reader_from(
        &self,
        index: usize,
        from: Offset,
    ) -> Result<SegmentReader, LogError> {
        let segment = &self.segments[index];
        if from <= segment.base() {
            return self.reader(index, BatchBoundary { position: 0, offset: segment.base() });
        }
        let (proven, first) = segment.seek(&self.dir, from)?;
        let mut reader = self.reader(index, proven)?;
        reader.verify_up_to(first.map_or_else(|| segment.size(), |first| first.position))?;
        Ok(reader)
    }

    /// Verifies a segment's batches that end at or after `from`, and that no records are missing after them.
    pub(super) fn verify_segment_from(&self, index: usize, from: Offset) -> Result<(), LogError> {
        self.reader_from(index, from)?.verify_up_to(u64::MAX)
    }

    fn reader(&self, index: usize, at: BatchBoundary) -> Result<SegmentReader, LogError> {
        let segment = &self.segments[index];
        let (file, damage) = (segment.readable_file(&self.dir)?, segment.damage.clone());
        let reader = SegmentReader::new(file, self.dir.clone(), damage, self.expected(index));
        Ok(reader.starting_at(at, self.gap_index(segment, at.position)))
    }

    pub(super) fn expected(&self, index: usize) -> Expected {
        let segment = &self.segments[index];
        let (base, gaps) = (segment.base(), self.gaps_in(segment));
        let end = BatchBoundary { position: segment.size(), offset: self.segment_end(index) };
        // Opening has checked the end of a sealed segment, and of the last one. Compaction keeps the last
        // batch of a segment.
        let may_end_early = segment.seal().is_some()
            || index + 1 == self.segments.len()
            || self.allows_gap_before(end.offset);
        let gap_at_end = if may_end_early { Gaps::Allowed } else { Gaps::Rejected };
        let (epochs, gap_offsets) =
            (self.epochs.covering(base, end.offset), segment.gap_offsets.clone());
        Expected { base, end, gaps, gap_at_end, epochs, gap_offsets }
    }

    /// The offset index from `position` on, if the segment was compacted and the index is intact.
    pub(super) fn gap_index(
        &self,
        segment: &Segment,
        position: u64,
    ) -> Option<EntryCursor<OffsetEntry>> {
        if segment.base() < self.gap_limit() && self.is_writable() && !segment.damage.is_set() {
            // A mirror's active segment has gaps too. This rebuilds its index after a crash or a truncation.
            segment.max_timestamp(&self.dir).ok()?;
        }
        let mut indexes =
            (segment.base() < self.seals.compacted.within).then(|| segment.indexes())?;
        indexes.check_lookup(&self.dir).ok().filter(|()| indexes.trust == Trust::Trusted)?;
        indexes.offsets.cursor(&self.dir, |entry| u64::from(entry.position) < position)
    }
}
