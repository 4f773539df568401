//! Finds an offset, a timestamp or the end of a read in a segment, and rebuilds its indexes from the log.
//!
//! Searches use only indexes and batch headers. They never read records or change the log file.

use std::sync::atomic::Ordering::Relaxed;

use ottla_protocol::model::{Offset, Timestamp};

use super::scan::{BatchScan, Frame, ScanError};
use super::{Indexes, Segment, Trust, is_truncated};
use crate::error::LogError;
use crate::handles::PartitionDir;
use crate::index::{OffsetEntry, TimeEntry};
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
        let start = self.scan_start(dir, target)?;
        let mut scan = self.begin_scan(dir, start)?;
        while let Some(frame) = self.next_frame(&mut scan, dir)? {
            if frame.header.last_offset() >= target {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// The position of a batch from which a forward scan reaches `target`.
    fn scan_start(&self, dir: &PartitionDir, target: Offset) -> Result<u64, LogError> {
        let hint = self.indexes.lock().hint(target);
        if let Some(position) = hint.filter(|position| *position < self.size) {
            return Ok(position);
        }
        let base = self.base;
        self.indexed_position(dir, |entry| entry.offset(base) <= target)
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
        let found = indexes.offsets.floor(dir, before).map_err(self.io_error("search", dir))?;
        match found {
            Some(entry) if self.entry_matches(dir, entry)? => Ok(u64::from(entry.position)),
            _ => Ok(0),
        }
    }

    /// The position of the last indexed batch whose entry satisfies `before`, or 0 if there is none. Rebuilds
    /// the index if it does not match the log.
    fn indexed_position(
        &self,
        dir: &PartitionDir,
        before: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<u64, LogError> {
        let mut indexes = self.indexes.lock();
        // In a damaged log, the batches before the damage can still be found.
        let rebuild = |indexes: &mut Indexes| match self.rebuild(indexes, dir) {
            Err(LogError::Damaged(_)) => Ok(()),
            done => done,
        };
        if self.needs_rebuild(&mut indexes, dir)? {
            rebuild(&mut indexes)?;
        }
        for _ in 0..2 {
            match indexes.offsets.floor(dir, &before) {
                Ok(None) => return Ok(0),
                Ok(Some(entry)) if self.entry_matches(dir, entry)? => {
                    return Ok(u64::from(entry.position));
                }
                Ok(Some(_)) => {}
                Err(error) if is_truncated(&error) => {}
                Err(error) => return Err(self.io_error("search", dir)(error)),
            }
            rebuild(&mut indexes)?;
        }
        // Reached only if the file changes concurrently, because a rebuilt index matches the log.
        Ok(0)
    }

    /// Whether the offset index is obviously wrong: empty for a large segment, or with a last entry that
    /// matches no batch, as in a preallocated or truncated file.
    fn needs_rebuild(&self, indexes: &mut Indexes, dir: &PartitionDir) -> Result<bool, LogError> {
        if indexes.trust == Trust::Trusted || indexes.end_checked {
            return Ok(false);
        }
        let is_invalid = match indexes.offsets.last(dir) {
            Ok(Some(entry)) => !self.entry_matches(dir, entry)?,
            Ok(None) => self.size > 256 * 1024,
            Err(error) if is_truncated(&error) => true,
            Err(error) => return Err(self.io_error("read the index of", dir)(error)),
        };
        indexes.end_checked = !is_invalid;
        Ok(is_invalid)
    }

    /// Whether the batch at the entry's position has the entry's last offset.
    fn entry_matches(&self, dir: &PartitionDir, entry: OffsetEntry) -> Result<bool, LogError> {
        if u64::from(entry.position) >= self.size {
            return Ok(false);
        }
        let mut scan = self.begin_scan(dir, u64::from(entry.position))?;
        match scan.advance() {
            Ok(frame) => {
                Ok(frame.is_some_and(|f| f.header.last_offset() == entry.offset(self.base)))
            }
            Err(ScanError::Fault { .. }) => Ok(false),
            Err(error) => Err(LogError::from_scan(error, self.log_path(dir), self.base)),
        }
    }

    fn begin_scan(&self, dir: &PartitionDir, position: u64) -> Result<BatchScan, LogError> {
        self.scan(dir, position).map_err(self.io_error("read", dir))
    }

    fn next_frame(
        &self,
        scan: &mut BatchScan,
        dir: &PartitionDir,
    ) -> Result<Option<Frame>, LogError> {
        let expected = scan.expected();
        scan.advance().map_err(|error| {
            let error = LogError::from_scan(error, self.log_path(dir), expected);
            if matches!(error, LogError::Damaged(_)) && !self.damage_logged.swap(true, Relaxed) {
                tracing::error!(%error, "a log is damaged");
            }
            error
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
            let near = self.indexed_position(dir, |entry| {
                u64::from(entry.position) < max_end && entry.offset(base) < limit.bound
            })?;
            let mut scan = self.begin_scan(dir, near.max(position))?;
            while let Some(frame) = self.next_frame(&mut scan, dir)? {
                if frame.end() > max_end || frame.header.last_offset() >= limit.bound {
                    // The indexed batch itself may be the one that is too long.
                    if frame.position > position {
                        range.end = range.end.max(frame.position);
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

    /// The first batch from `start` on whose latest timestamp is `timestamp` or later.
    pub(crate) fn locate_time(
        &self,
        dir: &PartitionDir,
        timestamp: Timestamp,
        start: Offset,
    ) -> Result<Option<Frame>, LogError> {
        if self.max_timestamp(dir)?.timestamp < timestamp {
            return Ok(None);
        }
        let earliest = {
            let mut indexes = self.indexes.lock();
            // No batch up to an entry's offset has a larger timestamp than the entry.
            let before = |entry: &TimeEntry| entry.timestamp < timestamp;
            let mut floor = indexes.times.floor(dir, before);
            if floor.as_ref().is_err_and(is_truncated) {
                self.rebuild(&mut indexes, dir)?;
                floor = indexes.times.floor(dir, before);
            }
            floor.map_err(self.io_error("search the time index of", dir))?
        };
        let from = earliest.map_or(self.base, |entry| entry.offset(self.base)).max(start);
        let begin = self.scan_start(dir, from)?;
        let mut scan = self.begin_scan(dir, begin)?;
        while let Some(frame) = self.next_frame(&mut scan, dir)? {
            let header = frame.header;
            if header.records_count > 0
                && header.last_offset() >= start
                && header.max_timestamp >= timestamp
            {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// The segment's largest timestamp and its offset. Verifies or rebuilds the time index first.
    pub(crate) fn max_timestamp(&self, dir: &PartitionDir) -> Result<MaxTimestamp, LogError> {
        let mut indexes = self.indexes.lock();
        indexes.check(dir).map_err(self.io_error("check the indexes of", dir))?;
        if indexes.trust == Trust::Trusted
            && let Some(max) = indexes.max_timestamp
        {
            return Ok(max);
        }
        self.rebuild(&mut indexes, dir)?;
        Ok(indexes.max_timestamp.unwrap_or(MaxTimestamp::NONE))
    }

    /// Rebuilds the offset and time indexes from the readable batch headers.
    fn rebuild(&self, indexes: &mut Indexes, dir: &PartitionDir) -> Result<(), LogError> {
        tracing::info!(file = %self.log_path(dir).display(), "rebuilding indexes");
        indexes.clear_lookup(dir).map_err(self.io_error("rebuild the indexes of", dir))?;
        indexes.trust = Trust::Trusted;
        indexes.max_timestamp = Some(MaxTimestamp::NONE);
        let result = self.index_all(indexes, dir);
        if result.is_err() {
            // The remaining timestamps are unknown, so retention must not treat the segment as expired.
            indexes.max_timestamp = None;
        }
        if let Err(error) = indexes.write(dir, self.base) {
            tracing::debug!(%error, "cannot write rebuilt index entries yet");
        }
        result
    }

    fn index_all(&self, indexes: &mut Indexes, dir: &PartitionDir) -> Result<(), LogError> {
        let mut since_entry = 0;
        let mut scan = self.begin_scan(dir, 0)?;
        while let Some(frame) = self.next_frame(&mut scan, dir)? {
            indexes.update_timestamps(self.base, frame.position, &frame.header);
            if since_entry > REBUILD_INTERVAL {
                // On a full disk the entries stay in memory, and reads go on.
                if let Err(error) = indexes.push(dir, self.base, frame.position, &frame.header) {
                    tracing::debug!(%error, "cannot write rebuilt index entries yet");
                }
                since_entry = 0;
            }
            since_entry += frame.size();
        }
        Ok(())
    }
}

/// Bytes between two entries of a rebuilt index: Kafka's default for `index.interval.bytes`.
const REBUILD_INTERVAL: u64 = 4096;
