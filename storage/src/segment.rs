//! A log segment: a `.log` file of batches and its indexes.
//!
//! A segment appends, finds offsets and timestamps, truncates, and rebuilds its indexes. It knows nothing of
//! producer state or other segments, and does not decide when to roll.
//!
//! Invariant: an index only gives the start of a scan. Each entry is checked against its batch before use, so
//! a damaged index costs time but never changes a result.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, Offset, Timestamp};
use ottla_protocol::records::BatchHeader;
use parking_lot::Mutex;

use crate::error::{Damage, DamageFault, LogError};
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::{File, OpenMode};
use crate::handles::{HandleKey, PartitionDir};
use crate::index::{AbortedTxn, IndexSpacing};
use crate::seal::{MaxTimestamp, Seal};

mod damage;
pub(crate) mod gap_offsets;
mod indexes;
mod locate;
pub mod old_format;
mod reader;
mod rebuild;
pub mod scan;
pub(crate) mod torn_write;
#[cfg(test)]
pub(crate) mod visits;

pub(crate) use damage::SharedDamage;
use indexes::Indexes;
pub(crate) use indexes::{ClosedIndexes, Trust};
pub(crate) use locate::{BatchRange, ReadLimit};
pub(crate) use reader::Expected;
pub use reader::{BatchBoundary, SegmentReader};
use scan::{BatchScan, Frame};

/// The sizes of a segment's files in the directory listing. `None` for a missing file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileLengths {
    pub(crate) log: Option<u64>,
    pub(crate) offset_index: Option<u64>,
    pub(crate) time_index: Option<u64>,
    pub(crate) transaction_index: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Segment {
    base: Offset,
    /// The size of the valid batches in the `.log` file.
    size: u64,
    key: HandleKey,
    /// Kept open while the file has unsynced bytes, because a new handle might miss a write-back error.
    pinned: Option<Arc<dyn File>>,
    /// The last pinned handle, which the write-ahead log holds until the file is synced.
    unpinned: Option<Weak<dyn File>>,
    created: Timestamp,
    /// When the first batch was appended; `None` where an earlier process appended it.
    first_append: Option<MonoTime>,
    spacing: IndexSpacing,
    pub(crate) gap_offsets: gap_offsets::GapOffsets,
    seal: Option<Seal>,
    indexes: Mutex<Indexes>,
    pub(crate) damage: SharedDamage,
    /// The ends of the damaged ranges, which a scan of the headers cannot reach.
    pub(crate) after_damage: Vec<BatchBoundary>,
}

impl Segment {
    /// Creates an empty segment on disk. The caller syncs the directory.
    pub(crate) fn create(dir: &PartitionDir, base: Offset, now: Timestamp) -> io::Result<Self> {
        let mut segment = Self::new(dir, base, FileLengths::default(), now);
        segment.indexes.get_mut().trust_all(MaxTimestamp::NONE);
        let name = segment.name(FileKind::Log);
        let file = dir.open(segment.key, name, OpenMode::Create)?;
        // An existing file can only be left from a removal that a crash interrupted.
        file.set_len(0)?;
        segment.pinned = Some(file);
        segment.indexes.get_mut().clear_lookup(dir)?;
        Ok(segment)
    }

    /// A segment that was found on disk. Nothing is read.
    pub(crate) fn load(
        dir: &PartitionDir,
        base: Offset,
        lengths: FileLengths,
        seal: Option<Seal>,
        now: Timestamp,
    ) -> Self {
        let mut segment = Self::new(dir, base, lengths, now);
        // Without a matching seal, the indexes are rebuilt before a result depends on them.
        if let Some(seal) = seal.filter(|seal| seal.log_bytes == segment.size && segment.size > 0) {
            segment.indexes.get_mut().trust_until_checked(&seal);
            segment.seal = Some(seal);
        }
        segment
    }

    fn new(dir: &PartitionDir, base: Offset, lengths: FileLengths, now: Timestamp) -> Self {
        Self {
            base,
            size: lengths.log.unwrap_or(0),
            key: dir.handles.new_key(),
            pinned: None,
            unpinned: None,
            created: now,
            first_append: None,
            spacing: IndexSpacing::default(),
            gap_offsets: gap_offsets::GapOffsets::default(),
            seal: None,
            indexes: Mutex::new(Indexes::new(dir, base, lengths)),
            damage: SharedDamage::default(),
            after_damage: Vec::new(),
        }
    }

    pub(crate) fn base(&self) -> Offset {
        #[cfg(test)]
        visits::count();
        self.base
    }

    pub(crate) fn size(&self) -> u64 {
        #[cfg(test)]
        visits::count();
        self.size
    }

    pub(crate) const fn created(&self) -> Timestamp {
        self.created
    }

    /// Records the time of an append that is about to happen, if it is the segment's first.
    pub(crate) const fn record_append_time(&mut self, now: MonoTime) {
        if self.size == 0 {
            self.first_append = Some(now);
        }
    }

    /// How long the first batch has been in the segment. Producers choose their timestamps, so those count
    /// only for a segment that was found on disk, and only where they are older than its opening.
    pub(crate) fn age(&self, dir: &PartitionDir, now: Now) -> Result<Duration, LogError> {
        if let Some(first) = self.first_append {
            return Ok(now.mono.since(first));
        }
        let first = self.first_timestamp(dir)?.filter(|first| *first >= Timestamp(0));
        let since = first.map_or(self.created, |first| first.min(self.created));
        Ok(Duration::from_millis(now.wall.millis_since(since).max(0).unsigned_abs()))
    }

    pub(crate) const fn seal(&self) -> Option<&Seal> {
        self.seal.as_ref()
    }

    pub(crate) const fn name(&self, kind: FileKind) -> SegmentFileName {
        SegmentFileName::live(self.base, kind)
    }

    pub(crate) fn log_path(&self, dir: &PartitionDir) -> PathBuf {
        dir.path(self.name(FileKind::Log))
    }

    pub(crate) fn file(&self, dir: &PartitionDir) -> io::Result<Arc<dyn File>> {
        match &self.pinned {
            Some(file) => Ok(Arc::clone(file)),
            None => dir.open(self.key, self.name(FileKind::Log), OpenMode::ReadWrite),
        }
    }

    /// The file, for reading. A sealed segment that is missing from an existing directory is damaged.
    pub(crate) fn readable_file(&self, dir: &PartitionDir) -> Result<Arc<dyn File>, LogError> {
        self.file(dir).map_err(|error| {
            let is_missing = error.kind() == io::ErrorKind::NotFound
                && dir.fs.exists(&dir.root).unwrap_or(false);
            let Some(seal) = self.seal.filter(|_| is_missing) else {
                return self.io_error("open", dir)(error);
            };
            let (file, to) = (self.log_path(dir), Some(seal.next_offset));
            let damage =
                Damage { file, position: 0, from: self.base, to, fault: DamageFault::Missing };
            self.damage.record(dir, Box::new(damage).into())
        })
    }

    pub(crate) fn pinned(&self) -> Option<&Arc<dyn File>> {
        self.pinned.as_ref()
    }

    /// Releases the pinned handle once everything is durable.
    pub(crate) fn unpin(&mut self) {
        if let Some(file) = self.pinned.take() {
            self.unpinned = Some(Arc::downgrade(&file));
        }
    }

    /// Writes `parts`, the concatenated batches of `headers`. An index write error does not fail the append:
    /// the entries stay in memory.
    ///
    /// # Errors
    ///
    /// The log file could not be written. The caller must remove any bytes past `size` with
    /// [`undo_append`](Self::undo_append).
    pub(crate) fn append(
        &mut self,
        dir: &PartitionDir,
        headers: &[BatchHeader],
        parts: &[IoSlice<'_>],
        index_interval: u32,
    ) -> io::Result<()> {
        if self.pinned.is_none() {
            let last = self.unpinned.take().and_then(|file| file.upgrade());
            self.pinned = Some(last.map_or_else(|| self.file(dir), Ok)?);
        }
        let Some(file) = &self.pinned else { return Err(io::ErrorKind::NotFound.into()) };
        file.write_all_at(parts, self.size)?;
        self.seal = None;
        for header in headers {
            self.index_batch(dir, header, index_interval);
        }
        Ok(())
    }

    /// Updates the size and indexes for a batch at the end of the segment.
    pub(crate) fn index_batch(
        &mut self,
        dir: &PartitionDir,
        header: &BatchHeader,
        index_interval: u32,
    ) {
        let indexes = self.indexes.get_mut();
        indexes.update_timestamps(self.base, self.size, header);
        for entry in self.spacing.entries(self.base, self.size, header, index_interval.into()) {
            if let Err(error) = indexes.push(dir, self.base, entry) {
                tracing::debug!(%error, base = %self.base, "cannot write index entries yet");
            }
        }
        self.size += header.size() as u64;
    }

    /// Truncates the bytes that a failed write left after the last complete batch.
    pub(crate) fn undo_append(&self, dir: &PartitionDir) -> io::Result<()> {
        self.file(dir)?.set_len(self.size)
    }

    /// Scans the batches from `position` to the end.
    pub(crate) fn scan(&self, dir: &PartitionDir, position: u64) -> Result<BatchScan, LogError> {
        Ok(BatchScan::new(self.readable_file(dir)?, position..self.size, self.base))
    }

    /// The first batch's latest timestamp, from which `segment.ms` counts.
    pub(crate) fn first_timestamp(
        &self,
        dir: &PartitionDir,
    ) -> Result<Option<Timestamp>, LogError> {
        if self.size == 0 {
            return Ok(None);
        }
        if let Some(first) = self.indexes.lock().first_timestamp {
            return Ok(Some(first));
        }
        crate::lock_budget::spend(2 * crate::lock_budget::CALL_COST)?;
        let first = self.frame_at(dir, 0)?.map(|frame| frame.header.max_timestamp);
        self.indexes.lock().first_timestamp = first;
        Ok(first)
    }

    pub(crate) fn frame_at(
        &self,
        dir: &PartitionDir,
        position: u64,
    ) -> Result<Option<Frame>, LogError> {
        self.next_frame(&mut self.scan(dir, position)?, dir)
    }

    /// Returns an error mapper. Every read calls this, so the path is built only on error.
    pub(crate) fn io_error<'f>(
        &self,
        action: &'static str,
        dir: &'f PartitionDir,
    ) -> impl FnOnce(io::Error) -> LogError + use<'f> {
        let name = self.name(FileKind::Log);
        move |source| LogError::Io { action, path: dir.path(name), source }
    }

    /// Truncates the log file and indexes at `position`, the start of the batch at `offset`. Durable on
    /// return, so that the removed bytes cannot reappear among later writes.
    pub(crate) fn truncate(
        &mut self,
        dir: &PartitionDir,
        position: u64,
        offset: Offset,
    ) -> io::Result<()> {
        self.damage = self.damage.before(position);
        self.after_damage.retain(|end| end.position < position);
        // The reason for the truncation may be that the file is missing.
        let file = match position {
            0 => dir.fs.open(&self.log_path(dir), OpenMode::Create)?,
            _ => self.file(dir)?,
        };
        dir.handles.evict(self.key);
        self.unpinned = None;
        file.set_len(position)?;
        file.sync_data()?;
        self.truncate_txn_index(dir, offset)?;
        self.rewind(dir, position, offset)
    }

    /// Drops the entries of aborted transactions whose marker is at or after `end`, the log end offset.
    pub(crate) fn truncate_txn_index(&mut self, dir: &PartitionDir, end: Offset) -> io::Result<()> {
        let transactions = &mut self.indexes.get_mut().transactions;
        transactions.retain(dir, |txn| txn.last_offset < end)
    }

    pub(crate) fn indexes(&self) -> parking_lot::MutexGuard<'_, Indexes> {
        self.indexes.lock()
    }

    /// Indexes an aborted transaction whose marker was appended to this segment.
    pub(crate) fn push_aborted(&mut self, dir: &PartitionDir, entry: AbortedTxn) {
        let transactions = &mut self.indexes.get_mut().transactions;
        // Write immediately, as Kafka does: a reader of a killed broker's files treats a transaction without
        // an entry as committed. If the write fails, the entry stays in memory.
        let pushed = transactions.push(dir, entry).and_then(|()| transactions.write(dir));
        if let Err(error) = pushed {
            tracing::debug!(%error, base = %self.base, "cannot write a transaction index entry yet");
        }
    }

    /// Resets the size and the offset and time indexes to `position`, the start of the batch at `offset`, so
    /// that recovery can rescan the rest. The log file and the transaction index are not changed.
    pub(crate) fn rewind(
        &mut self,
        dir: &PartitionDir,
        position: u64,
        offset: Offset,
    ) -> io::Result<()> {
        self.size = position;
        self.spacing = IndexSpacing::default();
        self.seal = None;
        let indexes = self.indexes.get_mut();
        indexes.truncate(dir, position, offset)?;
        // Only a replay of producer state can find the aborted transactions.
        indexes.transaction_trust = Trust::Untrusted;
        Ok(())
    }

    /// Ends the segment at `position`, where damage begins. No file is touched.
    pub(crate) fn end_at_damage(&mut self, position: u64) {
        self.size = position;
        self.seal = None;
        self.indexes.get_mut().forget_from(position);
        self.indexes.get_mut().distrust();
    }

    /// Includes batches that a repair added to a shortened file.
    pub(crate) fn extend_to(&mut self, size: u64) {
        self.size = self.size.max(size);
    }

    /// Whether the offset index, the time index or the gap offsets are full.
    pub(crate) fn index_full(&mut self, index_bytes_max: u32) -> bool {
        self.indexes.get_mut().is_full(index_bytes_max) || self.gap_offsets.is_full()
    }

    /// Writes the indexes at their exact length, as Kafka does when it rolls or closes a segment.
    pub(crate) fn close_indexes(
        &mut self,
        dir: &PartitionDir,
        next_offset: Offset,
    ) -> Result<ClosedIndexes, LogError> {
        let (base, size) = (self.base, self.size);
        let fail = self.io_error("write the indexes of", dir);
        let closed = self.indexes.get_mut().close(dir, base, size, next_offset).map_err(fail)?;
        self.seal = closed.seal;
        Ok(closed)
    }

    /// Writes the pending index entries, and returns a seal for the batches so far, unless the indexes are
    /// untrusted.
    pub(crate) fn seal_so_far(
        &self,
        dir: &PartitionDir,
        next_offset: Offset,
    ) -> Result<Option<Seal>, LogError> {
        let indexes = &mut *self.indexes.lock();
        let written = indexes.write_lookup(dir).and_then(|()| indexes.transactions.write(dir));
        written.map_err(self.io_error("write the indexes of", dir))?;
        Ok(indexes.seal(self.size, next_offset))
    }

    /// Drops all cached handles, before the files are removed or replaced.
    pub(crate) fn close_handles(&mut self, dir: &PartitionDir) {
        dir.handles.evict(self.key);
        self.indexes.get_mut().close_handles(dir);
        (self.pinned, self.unpinned) = (None, None);
    }
}
