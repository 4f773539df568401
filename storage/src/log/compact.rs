//! The compaction steps that need the log's lock: planning a cleaning, and swapping in the cleaned segments.
//!
//! The `cleaner` module reads and writes the records without the lock.
//!
//! # The swap
//!
//! ```text
//!   .cleaned synced ─> (seal) ─> .swap, synced ─> old .deleted, synced ─> live ─> (seal)
//!   crash before: the old segments          crash after: opening finishes the swap
//! ```
//!
//! A seal that records more bytes than the file has looks like damage, while one that records fewer is merely
//! ignored. So the seal is written first if the new segment is smaller, and last if it is larger (after
//! merging segments or adding delete horizons).

use std::collections::BTreeMap;

use ottla_protocol::model::{Now, Offset, Timestamp};

use super::retention::PendingDelete;
use super::{OpenSegments, PartitionLog};
use crate::cleaner::range::{CleanableRange, ClosedSegmentInfo, CompactionSettings, RangeInput};
use crate::cleaner::{CleanError, CleanPlan, CleanedGroup, LastRecord, SourceSegment};
use crate::disk_fault::OfflineCause;
use crate::error::LogError;
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::fs::is_out_of_descriptors;
use crate::seal::CompactedBounds;
use crate::segment::{FileLengths, Segment};

/// When a cleaned segment's seal is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SealOrder {
    First,
    Last,
}

/// Why preparing a swap failed.
#[derive(Debug)]
enum PrepareError {
    /// Removing the new files restores the previous state.
    Write(std::io::Error),
    /// A sync failed, so the state on disk is unknown.
    Sync(std::io::Error),
}

impl PartitionLog {
    /// Computes the cleanable range from the cleaner checkpoint and the last stable offset. Cheap unless a
    /// compaction lag is set, which requires timestamp lookups.
    ///
    /// The range covers only flushed records, because a record that a power failure can lose must not
    /// supersede an acknowledged one. If [`closed_needs_flush`](Self::closed_needs_flush), a flush may extend
    /// the range.
    ///
    /// Records below the log start offset count as clean. The caller must checkpoint that offset before
    /// cleaning, or a power failure may bring some of them back.
    ///
    /// # Errors
    ///
    /// Segments cannot be read, or the log is damaged or offline.
    pub fn cleanable_range(
        &self,
        cleaned_up_to: Option<Offset>,
        last_stable: Offset,
        settings: &CompactionSettings,
        now: Timestamp,
    ) -> Result<CleanableRange, LogError> {
        self.check_writable()?;
        let closed: Vec<ClosedSegmentInfo> = self
            .closed_segments()
            .map(|segment| {
                let first_timestamp = match settings.lag_max {
                    Some(_) => segment.first_timestamp(&self.dir)?,
                    None => None,
                };
                let max_timestamp = match settings.lag_min.is_zero() {
                    true => None,
                    false => Some(segment.max_timestamp(&self.dir)?.timestamp),
                };
                let (base, bytes) = (segment.base(), segment.size());
                Ok(ClosedSegmentInfo { base, bytes, first_timestamp, max_timestamp })
            })
            .collect::<Result<_, LogError>>()?;
        let input = RangeInput {
            log_start: self.log_start,
            log_end: self.log_end,
            last_stable: last_stable.min(self.flushed()),
            active_base: self.active().base(),
            cleaned_up_to,
            closed: &closed,
            now,
        };
        Ok(CleanableRange::compute(input, settings))
    }

    /// Captures the inputs for cleaning this range, so that the cleaner can run without the log.
    ///
    /// # Errors
    ///
    /// Segments cannot be opened, or the log is damaged or offline.
    pub fn clean_plan(
        &self,
        range: &CleanableRange,
        settings: &CompactionSettings,
    ) -> Result<CleanPlan, LogError> {
        self.clean_plan_with(range, settings, &mut OpenSegments::default())
    }

    /// As [`Self::clean_plan`], for a caller that takes steps.
    ///
    /// # Errors
    /// The same.
    pub fn clean_plan_with(
        &self,
        range: &CleanableRange,
        settings: &CompactionSettings,
        open: &mut OpenSegments,
    ) -> Result<CleanPlan, LogError> {
        self.check_writable()?;
        let mut segments = Vec::new();
        for (index, segment) in self.closed_segments().enumerate() {
            let is_empty = range.first_uncleanable <= range.first_dirty || self.needs_txn_check();
            if is_empty || segment.base() >= range.first_uncleanable {
                break;
            }
            segments.push(self.source_segment(index, open)?);
        }
        let first = segments.first().map_or(self.log_start, |segment| segment.base);
        let end = segments.last().map_or(first, |segment| segment.next_base);
        let producers: BTreeMap<_, _> = self
            .producers
            .iter()
            .map(|(id, entry)| {
                let last_data_offset = entry.last_batch().map(|batch| batch.last_offset);
                (id, LastRecord { last_data_offset, epoch: entry.epoch })
            })
            .collect();
        Ok(CleanPlan {
            fs: std::sync::Arc::clone(&self.dir.fs),
            dir: self.dir.root.to_path_buf(),
            segments,
            truncations: self.truncations.count(),
            first_dirty: range.first_dirty,
            first_uncleanable: range.first_uncleanable,
            aborted: self.aborted_in_segments(first, end, open)?,
            producers,
            delete_retention_millis: i64::try_from(settings.delete_retention.as_millis())
                .unwrap_or(i64::MAX),
            segment_bytes: self.settings.segment_bytes.into(),
            index_bytes_max: self.settings.index_bytes_max.into(),
            index_interval_bytes: self.settings.index_interval_bytes,
        })
    }

    pub(super) fn source_segment(
        &self,
        index: usize,
        open: &mut OpenSegments,
    ) -> Result<SourceSegment, LogError> {
        let log = self.open_segment(index, open)?;
        let segment = &self.segments[index];
        let indexes = segment.indexes();
        Ok(SourceSegment {
            base: segment.base(),
            next_base: self.segment_end(index),
            log,
            log_bytes: segment.size(),
            offset_index_bytes: indexes.offsets.bytes(),
            time_index_bytes: indexes.times.bytes(),
        })
    }

    /// Replaces the source segments with the cleaned segment. Reads in progress finish on the old files,
    /// which are removed after `file.delete.delay.ms`.
    ///
    /// # Errors
    ///
    /// `Changed` if the source segments changed or the log was truncated anywhere (Kafka also aborts a
    /// cleaning then). The group is discarded. After `Io` the log is unchanged, or offline if its state is
    /// unknown.
    pub fn swap_in(&mut self, group: CleanedGroup, now: Now) -> Result<(), CleanError> {
        let base = group.base();
        let Some(first) = self.find_replaced(&group) else {
            group.discard(&*self.dir.fs);
            return Err(CleanError::Changed);
        };
        let count = group.replaced.len();
        self.swaps += 1;
        // The compacted batches are not enough to rebuild producer state.
        if let Err(error) = self.sync_producer_snapshot(first + count) {
            group.discard(&*self.dir.fs);
            return Err(CleanError::Io { base, source: error.into_io() });
        }
        let shrinks = group.seal.log_bytes < self.segments[first].size();
        let order = if shrinks { SealOrder::First } else { SealOrder::Last };
        match self.prepare_swap(&group, order) {
            Ok(()) => {}
            Err(PrepareError::Write(source)) if self.undo_swap(&group) => {
                return Err(CleanError::Io { base, source });
            }
            Err(PrepareError::Write(source) | PrepareError::Sync(source)) => {
                self.abort_change(
                    is_out_of_descriptors(&source),
                    OfflineCause::of("swapping in a cleaned segment failed", &source),
                );
                return Err(CleanError::Io { base, source });
            }
        }
        if let Err(source) = self.swap_files(&group, first, now) {
            // The in-memory state cannot represent a partial swap. Reopening finishes it from the files.
            self.abort_change(
                is_out_of_descriptors(&source),
                OfflineCause::of("swapping in a cleaned segment failed", &source),
            );
            return Err(CleanError::Io { base, source });
        }
        self.on_markers_cleaned(base..self.segment_end(first + count - 1));
        let lengths = file_lengths(&group);
        let cleaned = Segment::load(&self.dir, base, lengths, Some(group.seal), now.wall);
        for mut old in self.segments.splice(first..first + count, [cleaned]) {
            self.extra_snapshots.insert(old.base());
            old.close_handles(&self.dir);
        }
        if order == SealOrder::Last {
            // Without the seal, the indexes are rebuilt on first use after a restart.
            match self.seals.append(&self.dir, &crate::seal::encode(&group.seal)) {
                Ok(file) => self.durability.add_file(file),
                Err(error) => tracing::warn!(%error, "cannot write the seal of a cleaned segment"),
            }
        }
        // The tail cache must return the same batches as the files.
        self.tail.clear();
        let dir = self.dir.root.to_path_buf();
        self.durability.add_dir(dir);
        self.finish_change();
        Ok(())
    }

    /// Records where the cleaner's checkpoint is. With `intact_from`, below which alone records may have been
    /// compacted, the log begins to remember which tombstones and markers expire. An earlier release would
    /// not keep that current, so the upgrade must be finalized.
    pub fn on_cleaner_scan(&mut self, cleaned_end: Offset, intact_from: Option<Offset>) {
        self.cleaned_end = cleaned_end;
        self.seals.cleaner.deletions_from = self.seals.cleaner.deletions_from.or(intact_from);
    }

    /// For a log whose epochs are rebuilt from compacted batches. They may then end too late, so a follower
    /// must not keep its own records on their evidence.
    pub(super) fn forbid_partial_copies(&mut self) -> Result<(), LogError> {
        let bounds = self.seals.compacted;
        let Some(from) = &mut self.seals.cleaner.deletions_from else { return Ok(()) };
        if *from >= bounds.within {
            return Ok(());
        }
        *from = bounds.within;
        match self.seals.write_bounds(&self.dir, bounds).and_then(|file| file.sync_data()) {
            // The next write of the bounds includes it.
            Err(error) if super::append::is_disk_full(&error) => Ok(()),
            written => written.map_err(LogError::io("write the seals of", &self.dir.root)),
        }
    }

    /// No record from this offset on was removed here, or before it was received.
    #[must_use]
    pub const fn compacted_end(&self) -> Offset {
        self.seals.compacted.within
    }

    /// Whether the cleaner's checkpoint may describe the log that this one has replaced.
    #[must_use]
    pub const fn is_replacement(&self) -> bool {
        self.seals.cleaner.is_replacement
    }

    /// The cleaner's checkpoint was durably reset.
    pub const fn on_cleaner_reset(&mut self) {
        self.seals.cleaner.is_replacement = false;
    }

    /// Whether compaction may have changed any of the log's records, regardless of the current policy.
    #[must_use]
    pub fn was_compacted(&self) -> bool {
        self.log_start < self.seals.compacted.within
    }

    /// All but the active segment.
    fn closed_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments[..self.segments.len() - 1].iter()
    }

    /// The index of the first segment that the group replaces, or `None` if the segments have changed.
    fn find_replaced(&self, group: &CleanedGroup) -> Option<usize> {
        self.check_writable().ok()?;
        if group.truncations != self.truncations.count() {
            // The truncation may have removed the records that superseded the dropped ones.
            return None;
        }
        let first = self.closed_segments().position(|segment| segment.base() == group.base())?;
        let same = self
            .closed_segments()
            .skip(first)
            .map(|segment| (segment.base(), segment.size()))
            .take(group.replaced.len())
            .eq(group.replaced.iter().copied());
        same.then_some(first)
    }

    /// Once this succeeds, recovery after a crash completes the swap.
    fn prepare_swap(&mut self, group: &CleanedGroup, order: SealOrder) -> Result<(), PrepareError> {
        // Record that gaps are expected, because the cleanup policy may change before the next recovery.
        let bounds = CompactedBounds { within: self.active().base(), between: Offset::ZERO };
        let deletions_from = &mut self.seals.cleaner.deletions_from;
        *deletions_from = deletions_from.map(|from| from.max(group.deletions_from));
        // Always synced, because an earlier record of these bounds may not be durable.
        let file = self.seals.write_bounds(&self.dir, bounds).map_err(PrepareError::Write)?;
        if order == SealOrder::First {
            let record = crate::seal::encode(&group.seal);
            self.seals.append(&self.dir, &record).map_err(PrepareError::Write)?;
        }
        file.sync_data().map_err(PrepareError::Sync)?;
        for kind in &group.kinds {
            self.rename(group.base(), *kind, FileStage::Cleaned, FileStage::Swap)
                .map_err(PrepareError::Write)?;
        }
        self.dir.fs.sync_dir(&self.dir.root).map_err(PrepareError::Sync)
    }

    /// Undoes `prepare_swap`. Returns false if that may have failed.
    fn undo_swap(&self, group: &CleanedGroup) -> bool {
        let removed = group.kinds.iter().all(|kind| {
            [FileStage::Swap, FileStage::Cleaned].into_iter().all(|stage| {
                let name = SegmentFileName { base: group.base(), kind: *kind, stage };
                self.dir.remove(&self.dir.path(name)).is_ok()
            })
        });
        removed && self.dir.fs.sync_dir(&self.dir.root).is_ok()
    }

    fn swap_files(&mut self, group: &CleanedGroup, first: usize, now: Now) -> std::io::Result<()> {
        let mut pending = PendingDelete::new(now.mono.plus(self.settings.file_delete_delay));
        for index in first..first + group.replaced.len() {
            let base = self.segments[index].base();
            for kind in [
                FileKind::Log,
                FileKind::OffsetIndex,
                FileKind::TimeIndex,
                FileKind::TransactionIndex,
            ] {
                match self.rename(base, kind, FileStage::Live, FileStage::Deleted) {
                    Ok(path) => pending.add(path),
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        // Sync first. If an old segment reappears after a crash, recovery removes it next to a `.swap` file,
        // but not next to the final segment.
        self.dir.fs.sync_dir(&self.dir.root)?;
        // Rename the indexes first, so that a live `.log` file always has its indexes.
        for kind in group.kinds.iter().rev() {
            self.rename(group.base(), *kind, FileStage::Swap, FileStage::Live)?;
        }
        self.pending_deletes.push(pending);
        Ok(())
    }

    fn rename(
        &self,
        base: Offset,
        kind: FileKind,
        from: FileStage,
        to: FileStage,
    ) -> std::io::Result<std::path::PathBuf> {
        let name = |stage| self.dir.path(SegmentFileName { base, kind, stage });
        let to = name(to);
        self.dir.fs.rename(&name(from), &to)?;
        Ok(to)
    }
}

fn file_lengths(group: &CleanedGroup) -> FileLengths {
    let seal = &group.seal;
    let transactions = u64::from(seal.transaction_index.entries) * 34;
    FileLengths {
        log: Some(seal.log_bytes),
        offset_index: Some(u64::from(seal.offset_index.entries) * 8),
        time_index: Some(u64::from(seal.time_index.entries) * 12),
        transaction_index: (transactions > 0).then_some(transactions),
    }
}
