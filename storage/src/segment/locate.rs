//! Finds an offset, a timestamp or the end of a read in a segment.
//!
//! Searches use only indexes and batch headers. They never read records or change the log file.

use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::BatchHeader;

use super::scan::{BatchScan, Frame, Gaps, ScanError};
use super::{BatchBoundary, Indexes, Segment, Trust};
use crate::error::LogError;
use crate::handles::PartitionDir;
use crate::index::entries::is_damaged;
use crate::index::{IndexSpacing, OffsetEntry, TimeEntry};
use crate::seal::MaxTimestamp;

/// A range of contiguous, complete batches in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchRange {
    pub(crate) position: u64,
    pub(crate) end: u64,
    /// Base offset of the first batch.
    pub(crate) first_offset: Offset,
    pub(crate) next_offset: Offset,
}

/// How far a read may go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimit {
    pub(crate) bytes: u64,
    /// Only batches that end before this offset.
    pub(crate) bound: Offset,
    /// The offset after the segment's last.
    pub(crate) segment_end: Offset,
}

impl Segment {
    /// The first batch that ends at or after `target`; `None` when all end before it.
    pub(crate) fn locate(
        &self,
        dir: &PartitionDir,
        target: Offset,
    ) -> Result<Option<Frame>, LogError> {
        Ok(self.seek(dir, target)?.1)
    }

    /// As [`Self::locate`], and also where verification must start to prove the result. A skipped header may
    /// be damaged, unless the next batch continues it.
    pub(crate) fn seek(
        &self,
        dir: &PartitionDir,
        target: Offset,
    ) -> Result<(BatchBoundary, Option<Frame>), LogError> {
        let mut proven = self.scan_start(dir, target)?;
        let mut scan = self.scan(dir, proven.position)?.expecting(proven.offset, Gaps::Allowed);
        let mut expected = proven.offset;
        while let Some(frame) = self.next_frame(&mut scan, dir)? {
            if frame.header.base_offset == expected {
                proven = BatchBoundary::before(&frame);
            }
            if frame.header.last_offset() >= target {
                return Ok((proven, Some(frame)));
            }
            expected = scan.expected();
        }
        Ok((proven, None))
    }

    /// A batch from which a forward scan reaches `target`.
    fn scan_start(&self, dir: &PartitionDir, target: Offset) -> Result<BatchBoundary, LogError> {
        // A hint comes from a header that was not verified yet.
        let hint = self.indexes.lock().hint(target).filter(|_| !self.damage.is_set());
        if let Some(position) = hint.filter(|position| *position < self.size) {
            return Ok(BatchBoundary { position, offset: target });
        }
        let indexed = self.indexed_batch(dir, |entry| entry.offset(self.base) <= target)?;
        let nearer = |end: &&BatchBoundary| {
            end.offset <= target && (indexed.position..=self.size).contains(&end.position)
        };
        Ok(self.after_damage.iter().rfind(nearer).copied().unwrap_or(indexed))
    }

    /// The position of a batch from which a forward scan reaches `target`, or the end for `None`. Used during
    /// recovery, when the tail may be torn, so an invalid index is ignored instead of rebuilt.
    pub(crate) fn recovery_scan_start(
        &self,
        dir: &PartitionDir,
        target: Option<Offset>,
    ) -> Result<u64, LogError> {
        let base = self.base;
        let indexes = self.indexes.lock();
        let before = |entry: &OffsetEntry| target.is_none_or(|target| entry.offset(base) <= target);
        match indexes.offsets.floor(dir, before) {
            Ok(Some(entry)) if self.batch_of(dir, entry)?.is_some() => {
                Ok(u64::from(entry.position))
            }
            Err(error) if !is_damaged(&error) => Err(self.io_error("search", dir)(error)),
            _ => Ok(0),
        }
    }

    /// Finds the last batch, unless it was just appended, so that both sides of a gap after it are indexed.
    pub(crate) fn prepare_gap(&mut self, dir: &PartitionDir, end: Offset) -> Result<(), LogError> {
        if self.size == 0 || self.spacing.previous_position().is_some() {
            return Ok(());
        }
        let Some(last) = self.locate(dir, end.plus(-1))? else { return Ok(()) };
        let indexed = self.indexes.lock().offsets.floor(dir, |_| true);
        let indexed = indexed.map_err(self.io_error("search", dir))?;
        if let Some(entry) = OffsetEntry::new(self.base, last.header.last_offset(), last.position) {
            self.spacing = IndexSpacing::after(entry, indexed == Some(entry));
        }
        Ok(())
    }

    /// Adds the last batch, which ends at `end`, and the next one to the gap offsets. Returns their bytes.
    pub(crate) fn add_gap_offsets(
        &mut self,
        dir: &PartitionDir,
        end: Offset,
        next: &BatchHeader,
    ) -> Result<Vec<u8>, LogError> {
        let mut entries = Vec::new();
        if let Some(position) = self.spacing.previous_position()
            && let Some(Frame { mut header, .. }) = self.frame_at(dir, position)?
        {
            header.base_offset = end.plus(-1 - i64::from(header.last_offset_delta));
            self.gap_offsets.add(self.base, position, &header, &mut entries);
        }
        self.gap_offsets.add(self.base, self.size, next, &mut entries);
        Ok(entries)
    }

    /// The last indexed batch whose entry satisfies `before`, an earlier one if its header is damaged, or the
    /// segment's start. Rebuilds the index if that is damaged.
    fn indexed_batch(
        &self,
        dir: &PartitionDir,
        before: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<BatchBoundary, LogError> {
        let mut indexes = self.indexes.lock();
        // In a damaged log, the batches before the damage can still be found.
        let rebuild = |indexes: &mut Indexes| match self.rebuild(indexes, dir) {
            Err(LogError::Damaged(_)) => Ok(()),
            done => done,
        };
        if self.needs_rebuild(&mut indexes, dir)? {
            rebuild(&mut indexes)?;
        }
        let (mut below, mut step, mut is_rebuilt) = (u32::MAX, 0, false);
        loop {
            match indexes.offsets.floor(dir, |entry| entry.position < below && before(entry)) {
                Ok(None) => break,
                Ok(Some(entry)) => {
                    if let Some(frame) = self.batch_of(dir, entry)? {
                        return Ok(BatchBoundary::before(&frame));
                    }
                    indexes.check_lookup(dir)?;
                    if indexes.trust == Trust::Trusted {
                        // The steps grow, because most of the file may be damaged.
                        below = entry.position.saturating_sub(step);
                        step = step.saturating_mul(2).max(4096);
                        continue;
                    }
                }
                Err(error) if is_damaged(&error) => {}
                Err(error) => return Err(self.io_error("search", dir)(error)),
            }
            if std::mem::replace(&mut is_rebuilt, true) {
                break;
            }
            rebuild(&mut indexes)?;
        }
        Ok(BatchBoundary { position: 0, offset: self.base })
    }

    /// Whether the offset index is obviously wrong: empty for a large segment, or with a last entry that
    /// matches no batch, as in a preallocated or truncated file.
    fn needs_rebuild(&self, indexes: &mut Indexes, dir: &PartitionDir) -> Result<bool, LogError> {
        if indexes.trust == Trust::Trusted || indexes.end_checked {
            return Ok(false);
        }
        let is_invalid = match indexes.offsets.last(dir) {
            Ok(Some(entry)) => self.batch_of(dir, entry)?.is_none(),
            Ok(None) => self.size > 256 * 1024,
            Err(error) if is_damaged(&error) => true,
            Err(error) => return Err(self.io_error("read the index of", dir)(error)),
        };
        indexes.end_checked = !is_invalid;
        if is_invalid {
            // If the index matches its seal, it is the batch that is wrong.
            indexes.check_lookup(dir)?;
        }
        Ok(is_invalid && indexes.trust != Trust::Trusted)
    }

    /// The batch at the entry's position, if it has the entry's last offset.
    fn batch_of(&self, dir: &PartitionDir, entry: OffsetEntry) -> Result<Option<Frame>, LogError> {
        match self.scan(dir, u64::from(entry.position))?.advance() {
            Ok(frame) => {
                Ok(frame.filter(|frame| frame.header.last_offset() == entry.offset(self.base)))
            }
            Err(ScanError::Fault { .. }) => Ok(None),
            Err(error) => Err(LogError::from_scan(error, self.log_path(dir), self.base)),
        }
    }

    pub(crate) fn next_frame(
        &self,
        scan: &mut BatchScan,
        dir: &PartitionDir,
    ) -> Result<Option<Frame>, LogError> {
        let expected = scan.expected();
        scan.advance().map_err(|error| {
            self.damage.record(dir, LogError::from_scan(error, self.log_path(dir), expected))
        })
    }

    /// The complete batches from `first` on that fit `limit`. Always includes `first`, unless it ends past
    /// the offset bound.
    pub(crate) fn batch_range(
        &self,
        dir: &PartitionDir,
        first: Frame,
        limit: ReadLimit,
    ) -> Result<Option<BatchRange>, LogError> {
        if first.header.last_offset() >= limit.bound {
            return Ok(None);
        }
        let first_offset = first.header.base_offset;
        let position = first.position;
        let max_end = position.saturating_add(limit.bytes).min(self.size);
        if max_end == self.size && limit.bound >= limit.segment_end {
            let next_offset = limit.segment_end;
            return Ok(Some(BatchRange { position, end: self.size, first_offset, next_offset }));
        }
        let mut range = BatchRange {
            position,
            end: first.end(),
            first_offset,
            next_offset: first.header.next_offset(),
        };
        if first.end() < max_end {
            let base = self.base;
            let near = self.indexed_batch(dir, |entry| {
                u64::from(entry.position) < max_end && entry.offset(base) < limit.bound
            })?;
            let start = if near.position > position { near } else { BatchBoundary::before(&first) };
            let mut scan = self.scan(dir, start.position)?.expecting(start.offset, Gaps::Allowed);
            // The batches before a damaged header are still read.
            let until_damage =
                |error| if matches!(error, LogError::Damaged(_)) { Ok(None) } else { Err(error) };
            while let Some(frame) = self.next_frame(&mut scan, dir).or_else(until_damage)? {
                if frame.end() > max_end || frame.header.last_offset() >= limit.bound {
                    // The indexed batch itself may be the one that is too long.
                    if frame.position > range.end {
                        range.end = frame.position;
                        range.next_offset = frame.header.base_offset;
                    }
                    break;
                }
                range.end = frame.end();
                range.next_offset = frame.header.next_offset();
            }
        }
        self.indexes.lock().add_hint(range.next_offset, range.end);
        Ok(Some(range))
    }

    /// An offset below which all records are older than `timestamp`; `None` if all are.
    pub(crate) fn time_search_start(
        &self,
        dir: &PartitionDir,
        timestamp: Timestamp,
    ) -> Result<Option<Offset>, LogError> {
        if self.max_timestamp(dir)?.timestamp < timestamp {
            return Ok(None);
        }
        let earliest = {
            let mut indexes = self.indexes.lock();
            // No batch up to an entry's offset has a larger timestamp than the entry.
            let before = |entry: &TimeEntry| entry.timestamp < timestamp;
            let mut floor = indexes.times.floor(dir, before);
            if floor.as_ref().is_err_and(is_damaged) {
                self.rebuild(&mut indexes, dir)?;
                floor = indexes.times.floor(dir, before);
            }
            floor.map_err(self.io_error("search the time index of", dir))?
        };
        Ok(Some(earliest.map_or(self.base, |entry| entry.offset(self.base))))
    }

    /// The segment's largest timestamp and its offset. Verifies or rebuilds the time index first.
    pub(crate) fn max_timestamp(&self, dir: &PartitionDir) -> Result<MaxTimestamp, LogError> {
        let mut indexes = self.indexes.lock();
        indexes.check_lookup(dir)?;
        if indexes.trust == Trust::Trusted
            && let Some(max) = indexes.max_timestamp
        {
            return Ok(max);
        }
        self.rebuild(&mut indexes, dir)?;
        Ok(indexes.max_timestamp.unwrap_or(MaxTimestamp::NONE))
    }
}
