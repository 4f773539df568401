//! A segment's three indexes, and whether they can be trusted.
//!
//! This module adds entries on append, truncates and seals the indexes, and verifies them against their seal.
//! It does not read the log file.

use std::io;
use std::sync::Arc;

use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::BatchHeader;

use super::FileLengths;
use super::reader::BatchBoundary;
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::File;
use crate::handles::PartitionDir;
use crate::index::entries::{CHECK_BYTES, IndexEntry, is_damaged};
use crate::index::offset::relative;
use crate::index::{AbortedTxn, IndexFile, IndexSpacing, OffsetEntry, TimeEntry};
use crate::lock_budget::{self, CALL_COST};
use crate::seal::{IndexSeal, MaxTimestamp, Seal};

/// The verification state of an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trust {
    /// The index has a seal, but has not been verified against it yet.
    Unchecked,
    /// This process wrote the index, or it matches its seal.
    Trusted,
    /// The index must be rebuilt before a result depends on it.
    Untrusted,
}

/// The result of closing a segment's indexes.
#[derive(Debug)]
pub(crate) struct ClosedIndexes {
    /// The files for the caller to sync.
    pub(crate) files: Vec<Arc<dyn File>>,
    /// `None` if the indexes are untrusted or the segment is empty.
    pub(crate) seal: Option<Seal>,
}

/// The new offset and time entries of an unfinished rebuild. The old ones stay in use until it ends.
#[derive(Debug)]
pub(super) struct LookupRebuild {
    /// The entries of this part are kept.
    pub(super) sealed: Option<Seal>,
    pub(super) at: BatchBoundary,
    pub(super) spacing: IndexSpacing,
    pub(super) max_timestamp: MaxTimestamp,
    pub(super) offsets: Vec<OffsetEntry>,
    pub(super) times: Vec<TimeEntry>,
}

/// How far a segment's indexes are restored. Only a crash, a truncation or damage makes that necessary.
#[derive(Debug, Default)]
pub(super) struct RebuildState {
    pub(super) unfinished: Option<Box<LookupRebuild>>,
    /// Where the last rebuild has met damage.
    pub(super) failed_at: Option<BatchBoundary>,
    /// How many rebuilds have begun since the last truncation.
    pub(super) count: u8,
}

/// The number of cached positions where reads ended. A read that continues at one needs no index search.
const HINTS: usize = 4;

#[derive(Debug)]
pub(crate) struct Indexes {
    base: Offset,
    pub(crate) offsets: IndexFile<OffsetEntry>,
    pub(crate) times: IndexFile<TimeEntry>,
    pub(crate) transactions: IndexFile<AbortedTxn>,
    /// Applies to the offset and time indexes.
    pub(crate) trust: Trust,
    pub(crate) transaction_trust: Trust,
    /// Whether the last entry of an untrusted offset index was checked against the log.
    pub(crate) end_checked: bool,
    pub(crate) max_timestamp: Option<MaxTimestamp>,
    pub(crate) first_timestamp: Option<Timestamp>,
    /// What the offset, time and transaction index must begin with while they are `Unchecked`.
    expected: [IndexSeal; 3],
    /// An unfinished check has reached the time index.
    are_offsets_checked: bool,
    /// The seal of the segment's first part, which a rebuild need not read.
    pub(crate) sealed: Option<Seal>,
    /// A later one, whose batches are not durable yet.
    pub(crate) unsaved_seal: Option<Box<Seal>>,
    pub(super) rebuild: RebuildState,
    /// An index was rebuilt since the indexes were last closed.
    pub(crate) is_rebuilt: bool,
    hints: [(Offset, u64); HINTS],
    next_hint: usize,
}

impl Indexes {
    pub(super) fn new(dir: &PartitionDir, base: Offset, lengths: FileLengths) -> Self {
        let name = |kind| SegmentFileName::live(base, kind);
        Self {
            base,
            offsets: IndexFile::new(dir, name(FileKind::OffsetIndex), lengths.offset_index),
            times: IndexFile::new(dir, name(FileKind::TimeIndex), lengths.time_index),
            transactions: IndexFile::new(
                dir,
                name(FileKind::TransactionIndex),
                lengths.transaction_index,
            ),
            trust: Trust::Untrusted,
            transaction_trust: Trust::Untrusted,
            end_checked: false,
            max_timestamp: None,
            first_timestamp: None,
            expected: Default::default(),
            are_offsets_checked: false,
            sealed: None,
            unsaved_seal: None,
            rebuild: RebuildState::default(),
            is_rebuilt: false,
            hints: [(Offset::NONE, 0); HINTS],
            next_hint: 0,
        }
    }

    pub(crate) fn trust_all(&mut self, max_timestamp: MaxTimestamp) {
        self.trust = Trust::Trusted;
        self.transaction_trust = Trust::Trusted;
        self.max_timestamp = Some(max_timestamp);
    }

    /// Adopts the seal of an unchanged segment. The indexes are verified on first use.
    pub(super) fn trust_until_checked(&mut self, seal: &Seal) {
        self.trust = Trust::Unchecked;
        self.transaction_trust = Trust::Unchecked;
        self.max_timestamp = Some(seal.max_timestamp);
        self.offsets.limit(u64::from(seal.offset_index.entries));
        self.times.limit(u64::from(seal.time_index.entries));
        self.transactions.limit(u64::from(seal.transaction_index.entries));
        self.expected = [seal.offset_index, seal.time_index, seal.transaction_index];
        self.sealed = Some(*seal);
    }

    /// Empties the offset and time index files, and creates them where they are missing.
    pub(super) fn clear_lookup(&mut self, dir: &PartitionDir) -> io::Result<()> {
        self.offsets.truncate(dir, 0)?;
        self.times.truncate(dir, 0)?;
        self.offsets.trim_file(dir)?;
        self.times.trim_file(dir)?;
        self.hints = [(Offset::NONE, 0); HINTS];
        Ok(())
    }

    /// Updates the first and largest timestamps for the batch at `position`.
    pub(super) fn update_timestamps(&mut self, base: Offset, position: u64, header: &BatchHeader) {
        debug_assert!(header.base_offset >= base);
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        // An unknown maximum stays unknown, because earlier batches may have a larger timestamp.
        self.max_timestamp.iter_mut().for_each(|max| max.include(header));
    }

    /// Adds an entry to the offset index, and one to the time index if it is due.
    pub(super) fn push(
        &mut self,
        dir: &PartitionDir,
        base: Offset,
        entry: OffsetEntry,
    ) -> io::Result<()> {
        let offsets = self.offsets.push(dir, entry);
        self.push_time(dir, base).and(offsets)
    }

    /// Replaces the entries with those of a rebuild. If it has kept some, they must be checked afterwards.
    pub(super) fn install(
        &mut self,
        dir: &PartitionDir,
        rebuild: &LookupRebuild,
    ) -> io::Result<()> {
        let kept = rebuild
            .sealed
            .map_or_else(Default::default, |seal| [seal.offset_index, seal.time_index]);
        self.distrust_lookup();
        self.offsets.replace_after(dir, kept[0].entries.into(), &rebuild.offsets)?;
        self.times.replace_after(dir, kept[1].entries.into(), &rebuild.times)?;
        self.expected[..2].copy_from_slice(&kept);
        self.trust = if rebuild.sealed.is_some() { Trust::Unchecked } else { Trust::Trusted };
        (self.max_timestamp, self.is_rebuilt) = (Some(rebuild.max_timestamp), true);
        // On a full disk the entries stay in memory, and reads go on.
        if let Err(error) = self.write_lookup(dir) {
            tracing::debug!(%error, "cannot write rebuilt index entries yet");
        }
        Ok(())
    }

    /// Writes the pending offset and time entries.
    pub(super) fn write_lookup(&mut self, dir: &PartitionDir) -> io::Result<()> {
        self.offsets.write(dir)?;
        self.times.write(dir)
    }

    /// Adds the largest timestamp so far, if the index does not have it.
    fn push_time(&mut self, dir: &PartitionDir, base: Offset) -> io::Result<()> {
        let Some(max) = self.max_timestamp else { return Ok(()) };
        let known = self.times.last(dir)?.map_or(Timestamp::NONE, |entry| entry.timestamp);
        match relative(base, max.offset) {
            Some(relative_offset) if max.timestamp > known => {
                self.times.push(dir, TimeEntry { timestamp: max.timestamp, relative_offset })
            }
            _ => Ok(()),
        }
    }

    /// Drops the offset and time entries from `position` on, the start of the batch at `offset`.
    pub(super) fn truncate(
        &mut self,
        dir: &PartitionDir,
        position: u64,
        offset: Offset,
    ) -> io::Result<()> {
        self.hints = [(Offset::NONE, 0); HINTS];
        self.forget_from(position);
        if position == 0 {
            self.clear_lookup(dir)?;
            self.trust_all(MaxTimestamp::NONE);
            self.first_timestamp = None;
            return Ok(());
        }
        self.offsets.retain(dir, |entry| u64::from(entry.position) < position)?;
        self.times.retain(dir, |entry| entry.offset(self.base) < offset)?;
        // The new largest timestamp is unknown until the remaining batches are scanned.
        self.distrust();
        Ok(())
    }

    /// Forgets what is known of the batches from `position` on.
    pub(crate) fn forget_from(&mut self, position: u64) {
        self.sealed.take_if(|seal| seal.log_bytes > position);
        (self.unsaved_seal, self.rebuild) = (None, RebuildState::default());
    }

    /// Marks all indexes as untrusted and clears the cached values.
    pub(super) fn distrust(&mut self) {
        self.transaction_trust = Trust::Untrusted;
        self.distrust_lookup();
    }

    pub(crate) fn distrust_lookup(&mut self) {
        self.trust = Trust::Untrusted;
        (self.end_checked, self.are_offsets_checked) = (false, false);
        self.max_timestamp = None;
        self.hints = [(Offset::NONE, 0); HINTS];
    }

    pub(super) fn is_full(&self, index_bytes_max: u32) -> bool {
        let max = u64::from(index_bytes_max);
        // The last slot of the time index is reserved for the entry that closing adds.
        self.offsets.bytes() + OffsetEntry::WIDTH as u64 > max
            || self.times.bytes() + 2 * TimeEntry::WIDTH as u64 > max
    }

    pub(super) fn close(
        &mut self,
        dir: &PartitionDir,
        base: Offset,
        size: u64,
        next_offset: Offset,
    ) -> io::Result<ClosedIndexes> {
        if self.trust == Trust::Trusted {
            self.push_time(dir, base)?;
        }
        let mut files = vec![self.offsets.finish(dir)?, self.times.finish(dir)?];
        if self.transactions.len() > 0 {
            files.push(self.transactions.finish(dir)?);
        }
        self.is_rebuilt = false;
        Ok(ClosedIndexes { files, seal: self.seal(size, next_offset) })
    }

    /// The seal of a segment with `size` bytes. `None` if the indexes are untrusted or it is empty.
    pub(super) fn seal(&self, size: u64, next_offset: Offset) -> Option<Seal> {
        let trusted = self.trust == Trust::Trusted && self.transaction_trust == Trust::Trusted;
        Some(Seal {
            base: self.base,
            next_offset,
            log_bytes: size,
            max_timestamp: self.max_timestamp.filter(|_| trusted && size > 0)?,
            offset_index: self.offsets.seal()?,
            time_index: self.times.seal()?,
            transaction_index: self.transactions.seal()?,
        })
    }

    /// Verifies the offset and time indexes against their seal, once. If one differs, both become untrusted.
    pub(crate) fn check_lookup(&mut self, dir: &PartitionDir) -> Result<(), LogError> {
        if self.trust != Trust::Unchecked {
            return Ok(());
        }
        let [offsets, times, _] = self.expected;
        let is_intact = self.are_offsets_checked || matches_seal(&mut self.offsets, dir, offsets)?;
        self.are_offsets_checked = is_intact;
        let is_intact = is_intact && matches_seal(&mut self.times, dir, times)?;
        self.are_offsets_checked = false;
        self.trust = self.trust_after_check(is_intact);
        Ok(())
    }

    /// The same for the transaction index.
    pub(crate) fn check_transactions(&mut self, dir: &PartitionDir) -> Result<(), LogError> {
        if self.transaction_trust == Trust::Unchecked {
            let is_intact = matches_seal(&mut self.transactions, dir, self.expected[2])?;
            self.transaction_trust = self.trust_after_check(is_intact);
        }
        Ok(())
    }

    const fn trust_after_check(&mut self, is_intact: bool) -> Trust {
        if is_intact {
            return Trust::Trusted;
        }
        self.sealed = None;
        Trust::Untrusted
    }

    /// Has the next use read the trusted files again.
    pub(crate) fn require_check(&mut self, dir: &PartitionDir) {
        // An open handle outlives a deleted file.
        self.close_handles(dir);
        if let (Trust::Trusted, Some(offsets), Some(times)) =
            (self.trust, self.offsets.seal(), self.times.seal())
        {
            (self.trust, self.expected[0], self.expected[1]) = (Trust::Unchecked, offsets, times);
        }
        if let (Trust::Trusted, Some(seal)) = (self.transaction_trust, self.transactions.seal()) {
            (self.transaction_trust, self.expected[2]) = (Trust::Unchecked, seal);
        }
    }

    pub(crate) fn hint(&self, offset: Offset) -> Option<u64> {
        self.hints.iter().find(|(at, _)| *at == offset).map(|(_, position)| *position)
    }

    pub(crate) fn add_hint(&mut self, offset: Offset, position: u64) {
        if self.hint(offset).is_none() {
            self.hints[self.next_hint] = (offset, position);
            self.next_hint = (self.next_hint + 1) % HINTS;
        }
    }

    pub(super) fn close_handles(&self, dir: &PartitionDir) {
        for key in [self.offsets.key(), self.times.key(), self.transactions.key()] {
            dir.handles.evict(key);
        }
    }
}

/// Whether the sealed prefix of the index has the right checksum. Entries appended later are kept.
fn matches_seal<E: IndexEntry>(
    index: &mut IndexFile<E>,
    dir: &PartitionDir,
    seal: IndexSeal,
) -> Result<bool, LogError> {
    loop {
        if index.file_bytes() > 0 {
            lock_budget::spend(index.file_bytes().clamp(2 * CALL_COST, CHECK_BYTES))?;
        }
        match index.continue_check(dir, seal) {
            Ok(None) => {}
            Ok(Some(is_intact)) => return Ok(is_intact),
            Err(error) if is_damaged(&error) => return Ok(false),
            Err(error) => return Err(LogError::io("check the indexes of", &dir.root)(error)),
        }
    }
}
