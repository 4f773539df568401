//! Loads, appends to and rewrites a log's `segment-seals` file.
//!
//! Callers decide which segments to seal. Losing the file only causes index rebuilds on next use, so its
//! errors are not fatal.

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_protocol::model::Offset;

use crate::file_name::SEGMENT_SEALS;
use crate::fs::{File, OpenMode};
use crate::handles::PartitionDir;
use crate::seal::{self, CleanerState, CompactedBounds, Seal};

#[derive(Debug, Default)]
pub(super) struct SealFile {
    /// Whether the file exists, valid or not. A log written by Apache Kafka has none.
    pub(super) exists: bool,
    /// This process created the file, and its directory entry may not be durable.
    pub(super) is_new: bool,
    /// The position of the next record, or 0 if there is no valid file.
    end: u64,
    truncation: Option<Truncation>,
    pub(super) compacted: CompactedBounds,
    /// The bounds that the file is known to cover. `compacted` may be ahead of them.
    compacted_written: CompactedBounds,
    /// It is written with the bounds.
    pub(super) cleaner: CleanerState,
    cleaner_written: CleanerState,
    /// The highest gap limit of a mirror that this process has made durable.
    pub(super) synced_gap_limit: Offset,
    /// The file was missing or had an invalid record, so records may be lost.
    pub(super) was_invalid: bool,
    /// The checksums of the current epoch checkpoint and of its pending replacement.
    pub(super) epoch_crcs: [Option<u32>; 2],
    epochs_from: Option<Offset>,
    /// The length of the temporary file that will replace this one.
    tmp_len: Option<u64>,
}

/// A deliberate truncation after which the log is not yet durable up to its old recovery point.
#[derive(Clone, Copy, Debug)]
struct Truncation {
    at: Offset,
    /// Until the log is durable up to this offset, a recovery point from before the truncation is too high.
    old_recovery_point: Offset,
}

/// The temporary file for a rewrite.
const TMP_FILE: &str = "segment-seals.tmp";
/// The size limit for reading, enough for a million segments.
const BYTES_MAX: u64 = 68 << 20;
/// A file up to this size is not rewritten to drop obsolete records.
const BLOATED_FROM: u64 = 64 << 10;

impl SealFile {
    /// Reads the file, if it exists, and truncates it at the first invalid record. Otherwise the next append
    /// would overwrite that record and revive the stale records after it.
    ///
    /// With `stays_invalid`, one byte remains until the next append, so that a crash cannot hide the loss.
    pub(super) fn load(dir: &PartitionDir, stays_invalid: bool) -> io::Result<(Self, seal::Seals)> {
        let path = dir.root.join(SEGMENT_SEALS);
        let found = dir.read_small(&path, BYTES_MAX)?;
        let exists = found.is_some();
        let bytes = found.unwrap_or_default();
        let seals = seal::parse(&bytes);
        let end = seal::valid_bytes(&bytes);
        if end < bytes.len() {
            let file = dir.fs.open(&path, OpenMode::ReadWrite)?;
            file.set_len(end as u64 + u64::from(stays_invalid))?;
            // The truncation must be durable before the next append.
            file.sync_data()?;
        }
        // A log that was never compacted has nothing to check.
        let has_checked_txns =
            seals.cleaner.has_checked_txns || seals.compacted.within == Offset::ZERO;
        let cleaner = CleanerState { has_checked_txns, ..seals.cleaner };
        let file = Self {
            exists,
            end: end as u64,
            was_invalid: end < bytes.len() || end == 0,
            compacted: seals.compacted,
            compacted_written: seals.compacted,
            cleaner,
            cleaner_written: cleaner,
            epoch_crcs: seals.epoch_crcs,
            epochs_from: seals.epochs_from,
            ..Self::default()
        };
        Ok((file, seals))
    }

    /// The seals in the file, including those of missing segments.
    pub(super) fn read(&self, dir: &PartitionDir) -> io::Result<seal::Seals> {
        Ok(seal::parse(
            &dir.read_small(&dir.root.join(SEGMENT_SEALS), self.end)?.unwrap_or_default(),
        ))
    }

    /// Creates the file if it is missing. The caller syncs it.
    pub(super) fn ensure_exists(
        &mut self,
        dir: &PartitionDir,
    ) -> io::Result<Option<Arc<dyn File>>> {
        if self.exists { Ok(None) } else { self.append(dir, &[]).map(Some) }
    }

    /// Records an offset gap before a replicated batch. The next seal persists it.
    pub(super) fn record_gap(&mut self, before: Offset) {
        self.compacted.within = self.compacted.within.max(before);
    }

    /// Extends the recorded range in which compaction may remove batches. The caller syncs the file before
    /// relying on it.
    pub(super) fn record_compaction(
        &mut self,
        dir: &PartitionDir,
        bounds: CompactedBounds,
    ) -> io::Result<Option<Arc<dyn File>>> {
        let is_new =
            self.extended(bounds) != self.compacted_written || self.cleaner != self.cleaner_written;
        is_new.then(|| self.write_bounds(dir, bounds)).transpose()
    }

    fn extended(&self, bounds: CompactedBounds) -> CompactedBounds {
        CompactedBounds {
            within: self.compacted.within.max(bounds.within),
            between: self.compacted.between.max(bounds.between),
        }
    }

    /// As [`Self::record_compaction`], also if the file has these bounds, which may not be durable.
    pub(super) fn write_bounds(
        &mut self,
        dir: &PartitionDir,
        bounds: CompactedBounds,
    ) -> io::Result<Arc<dyn File>> {
        let all = self.extended(bounds);
        let file = self.append(dir, &seal::encode_compacted(all, self.cleaner))?;
        self.cleaner_written = self.cleaner;
        self.compacted = all;
        self.compacted_written = all;
        Ok(file)
    }

    /// Records the checksum of a new epoch checkpoint, which differs from the current one from offset `from`
    /// on.
    pub(super) fn record_epochs(
        &mut self,
        dir: &PartitionDir,
        text: &str,
        from: Offset,
    ) -> io::Result<Arc<dyn File>> {
        let crcs = [self.epoch_crcs[0], Some(crc32c::crc32c(text.as_bytes()))];
        let file = self.append(dir, &seal::encode_epochs(crcs, from))?;
        self.epoch_crcs = crcs;
        self.epochs_from = Some(from);
        Ok(file)
    }

    /// Whether most of the file describes deleted segments.
    pub(super) fn is_bloated(&self, segments: usize) -> bool {
        self.end > BLOATED_FROM.max(4 * (segments * seal::RECORD_BYTES) as u64)
    }

    /// Appends records, all or none; the caller syncs the file.
    pub(super) fn append(
        &mut self,
        dir: &PartitionDir,
        record: &[u8],
    ) -> io::Result<Arc<dyn File>> {
        let file = dir.fs.open(&dir.root.join(SEGMENT_SEALS), OpenMode::Create)?;
        self.is_new |= !self.exists;
        self.exists = true;
        let head = seal::file_header();
        let parts: &[&[u8]] = if self.end == 0 { &[&head, record] } else { &[record] };
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        if let Err(error) = file.write_all_at(&slices, self.end) {
            // Remove a partial write, whose complete records would be read as valid.
            file.set_len(self.end)?;
            return Err(error);
        }
        self.end += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        Ok(file)
    }

    /// Records an upcoming truncation to `at`, which invalidates the seals of the segments in `bases`. The
    /// last argument is the highest recovery point that may have been checkpointed. Nothing is recorded on
    /// error. Returns the file for the caller to sync, or `None` if `bases` is empty.
    pub(super) fn write_truncation(
        &mut self,
        dir: &PartitionDir,
        bases: &[Offset],
        at: Offset,
        recovery_point: Offset,
    ) -> io::Result<Option<Arc<dyn File>>> {
        let records: Vec<u8> =
            bases.iter().flat_map(|base| seal::encode_truncation(*base, at)).collect();
        let file = (!records.is_empty()).then(|| self.append(dir, &records)).transpose()?;
        self.compacted.truncate(at);
        self.compacted_written.truncate(at);
        self.synced_gap_limit = self.synced_gap_limit.min(at);
        self.track_truncation(at, recovery_point);
        Ok(file)
    }

    /// Like [`Self::write_truncation`], but durable on return.
    pub(super) fn sync_truncation(
        &mut self,
        dir: &PartitionDir,
        bases: &[Offset],
        at: Offset,
        recovery_point: Offset,
    ) -> io::Result<()> {
        self.write_truncation(dir, bases, at, recovery_point)?
            .map_or(Ok(()), |file| file.sync_data())
    }

    /// Durably invalidates the seals of the segments in `bases`, and records no truncation. One would excuse
    /// the absence of synced records at the next start.
    pub(super) fn invalidate(&mut self, dir: &PartitionDir, bases: &[Offset]) -> io::Result<()> {
        let records: Vec<u8> = bases
            .iter()
            .flat_map(|base| seal::encode_truncation(*base, Offset(i64::MAX)))
            .collect();
        self.append(dir, &records)?.sync_data()
    }

    pub(super) fn truncated_at(&self) -> Option<Offset> {
        self.truncation.map(|truncation| truncation.at)
    }

    /// Tracks a truncation to `at` in memory, with the highest recovery point that may have been
    /// checkpointed.
    pub(super) fn track_truncation(&mut self, at: Offset, recovery_point: Offset) {
        self.truncation = Some(match self.truncation {
            Some(truncation) => Truncation {
                at: truncation.at.min(at),
                old_recovery_point: truncation.old_recovery_point.max(recovery_point),
            },
            None => Truncation { at, old_recovery_point: recovery_point },
        });
    }

    /// Ends a tracked truncation once `flushed` reaches the old recovery point. Returns the file to sync if a
    /// record was written.
    pub(super) fn on_flushed(
        &mut self,
        dir: &PartitionDir,
        flushed: Offset,
    ) -> io::Result<Option<Arc<dyn File>>> {
        match self.truncation {
            Some(truncation) if flushed >= truncation.old_recovery_point => {
                self.truncation = None;
                self.append(dir, &seal::encode_truncation_end()).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Records that the epoch checkpoint is durable with this text. Earlier versions become invalid.
    pub(super) fn commit_epochs(&mut self, text: &str) {
        self.epoch_crcs = [Some(crc32c::crc32c(text.as_bytes())); 2];
        self.epochs_from = None;
    }

    /// Rewrites the file with only these seals and the log-wide records. The content is durable on return.
    /// The caller must sync the directory before it records a truncation.
    pub(super) fn rewrite<'a>(
        &mut self,
        dir: &PartitionDir,
        seals: impl Iterator<Item = &'a Seal>,
    ) -> io::Result<()> {
        if let Some(file) = self.write_tmp(dir, seals)? {
            file.sync_data()?;
        }
        self.rename_tmp(dir).map(drop)
    }

    /// Writes the temporary file, which the caller syncs before [`Self::rename_tmp`]. Returns `None` if the
    /// content is unchanged or there is nothing to record.
    pub(super) fn write_tmp<'a>(
        &mut self,
        dir: &PartitionDir,
        seals: impl Iterator<Item = &'a Seal>,
    ) -> io::Result<Option<Arc<dyn File>>> {
        self.tmp_len = None;
        let mut seals = seals.peekable();
        let no_log_records =
            self.truncation.is_none() && self.compacted == CompactedBounds::default();
        if !self.exists && no_log_records && seals.peek().is_none() {
            return Ok(None);
        }
        let mut bytes = seal::file_header().to_vec();
        if let Some(truncation) = self.truncation {
            bytes.extend(seal::encode_truncation(seal::TAG_TRUNCATION, truncation.at));
        }
        let cleaner = CleanerState { has_checked_txns: false, ..self.cleaner };
        if (self.compacted, cleaner) != Default::default() {
            bytes.extend(seal::encode_compacted(self.compacted, self.cleaner));
        }
        let from = self.epochs_from.unwrap_or(Offset::NONE);
        bytes.extend(seal::encode_epochs(self.epoch_crcs, from));
        bytes.extend(seals.flat_map(seal::encode));
        let path = dir.root.join(SEGMENT_SEALS);
        if !self.is_new && dir.read_small(&path, BYTES_MAX)?.is_some_and(|now| now == bytes) {
            return Ok(None);
        }
        let file = dir.write_small(&dir.root.join(TMP_FILE), &bytes)?;
        self.tmp_len = Some(bytes.len() as u64);
        Ok(Some(file))
    }

    /// Renames the temporary file into place, and returns whether there was one. The caller syncs the
    /// directory.
    pub(super) fn rename_tmp(&mut self, dir: &PartitionDir) -> io::Result<bool> {
        let Some(end) = self.tmp_len.take() else { return Ok(false) };
        dir.fs.rename(&dir.root.join(TMP_FILE), &dir.root.join(SEGMENT_SEALS))?;
        (self.end, self.exists) = (end, true);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::OsFileSystem;
    use crate::handles::{HandleCache, PageCacheTrust};

    #[test]
    fn compaction_writes_bounds_that_a_gap_raised_in_memory() {
        let root = tempfile::tempdir().unwrap();
        let dir = PartitionDir {
            cache: PageCacheTrust::Trusted,
            fs: Arc::new(OsFileSystem::new()),
            root: root.path().into(),
            handles: Arc::new(HandleCache::new(8)),
        };
        let mut file = SealFile::default();
        file.record_gap(Offset(20));
        let bounds = CompactedBounds { within: Offset(10), between: Offset::ZERO };
        assert!(file.record_compaction(&dir, bounds).unwrap().is_some());
        assert_eq!(SealFile::load(&dir, false).unwrap().0.compacted.within, Offset(20));
        assert!(file.record_compaction(&dir, bounds).unwrap().is_none(), "written once");
    }
}
