//! Detects segment files that were deleted by something other than this log. The caller decides whether the
//! log is used without them.
//!
//! The offsets alone do not show it: a missing first segment looks like retention, and a later one like
//! compaction. So a log with closed segments has a marker, the empty file `segments-from-N`, which states
//! that every segment from offset N on exists. The offset is in the name, so that it cannot be torn and needs
//! no sync of its own.
//!
//! Invariant: the marker is durably moved before the log deletes a segment that it covers, so a crash causes
//! no false alarm.

use std::io::ErrorKind;
use std::ops::{Range, RangeToInclusive};

use ottla_protocol::model::Offset;

use super::append::is_disk_full;
use super::open_context::{OpenContext, Shutdown};
use super::{LogHealth, PartitionLog, RecoveryReport};
use crate::error::LogError;
use crate::file_name::{ACCEPT_DATA_LOSS, start_marker_name};
use crate::fs::OpenMode;
use crate::seal::CompactedBounds;

/// The state of a log's check for missing segments.
#[derive(Debug, Default)]
pub(super) struct SegmentCheck {
    /// The marker's offset. If files that were copied back include an older marker, the highest counts.
    pub(super) marker: Option<Offset>,
    /// The lowest base offset of the `.log.deleted` files that the marker covers.
    pub(super) first_deleted: Option<Offset>,
    /// The offsets at which a loss may begin, if the log was opened with the file [`ACCEPT_DATA_LOSS`]. The
    /// range ends where the log did, so it covers no loss after that.
    pub(super) accepted: Option<RangeToInclusive<Offset>>,
    /// The segments that have a damage marker.
    pub(super) damaged: std::collections::BTreeSet<Offset>,
    missing: Option<Range<Offset>>,
}

impl SegmentCheck {
    /// Forgets missing segments that a truncation to `end` would have removed.
    pub(super) fn on_truncate(&mut self, end: Offset) {
        self.missing.take_if(|missing| missing.start >= end);
    }
}

impl PartitionLog {
    /// The offsets from the first to the last segment that was missing when the log was opened.
    #[must_use]
    pub fn missing_segments(&self) -> Option<Range<Offset>> {
        self.segment_check.missing.clone()
    }

    /// The log start offset to open the log with again. It stays before missing segments, so that the next
    /// start finds them missing too, or serves them if their files were restored.
    #[must_use]
    pub fn log_start_to_checkpoint(&self) -> Offset {
        self.missing_segments().map_or(self.log_start, |missing| missing.start.min(self.log_start))
    }

    /// Whether a loss that begins at `from` was accepted with the file [`ACCEPT_DATA_LOSS`].
    #[must_use]
    pub fn is_loss_accepted(&self, from: Offset) -> bool {
        self.segment_check.accepted.is_some_and(|range| range.contains(&from))
    }

    /// Whether a segment may end before the next one begins at `next`. Kafka's cleaner leaves such gaps.
    /// Ottla's keeps each segment's last batch.
    pub(super) fn allows_gap_before(&self, next: Offset) -> bool {
        next <= self.seals.compacted.between || self.is_loss_accepted(next)
    }

    /// Treats missing segments as damage: the log takes no appends, and ends before a gap.
    ///
    /// # Errors
    /// The disk fails.
    pub fn stop_at_missing_segments(&mut self) -> Result<(), LogError> {
        let (Some(missing), Some(ctx)) = (self.missing_segments(), self.opened_with.clone()) else {
            return Ok(());
        };
        if !self.is_writable() {
            return Ok(());
        }
        for index in 0..self.segments.len() - 1 {
            if let Some(gap) = self
                .gap_after(index)?
                .filter(|gap| gap.end > missing.start && gap.start >= self.log_start)
            {
                self.mark_damaged(
                    index,
                    self.segments[index].size(),
                    self.missing_file(gap.start, gap.end),
                );
                self.trim_epochs();
                return self.load_producers(&ctx, &mut RecoveryReport::default());
            }
        }
        self.health = LogHealth::Damaged(Box::new(self.missing_file(missing.start, missing.end)));
        Ok(())
    }

    /// Continues without the missing segments, if there are any. Also removes the file [`ACCEPT_DATA_LOSS`],
    /// which must not apply to a later loss. Durable on return.
    ///
    /// # Errors
    ///
    /// The directory cannot be changed.
    pub fn accept_missing_segments(&mut self) -> Result<(), LogError> {
        match self.missing_segments() {
            Some(missing) if self.is_loss_accepted(missing.start) => {
                self.allow_gaps(missing.end)?;
                self.raise_start_marker(self.segments[0].base())?;
            }
            // Without consent the gap stays visible to `ottla log verify`.
            Some(missing) => self.raise_start_marker(missing.end)?,
            None if self.segment_check.accepted.is_some() => {}
            None => return Ok(()),
        }
        let path = self.path_of(ACCEPT_DATA_LOSS);
        self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        self.sync_dir()?;
        self.segment_check.missing = None;
        self.segment_check.accepted = None;
        Ok(())
    }

    /// Durably records that gaps below `end` are no damage, as if Kafka's cleaner had left them.
    fn allow_gaps(&mut self, end: Offset) -> Result<(), LogError> {
        let bounds = CompactedBounds { within: end, between: end };
        let written = self.seals.record_compaction(&self.dir, bounds);
        let synced = written.and_then(|file| file.map_or(Ok(()), |file| file.sync_data()));
        synced.map_err(LogError::io("write the seals of", &self.dir.root))
    }

    /// Compares the segments with the marker. A log without one keeps its gaps, and gets a marker.
    pub(super) fn find_missing_segments(&mut self, ctx: &OpenContext) -> Result<(), LogError> {
        let (first, marker) = (self.segments[0].base(), self.segment_check.marker);
        self.segment_check.accepted = self.segment_check.accepted.and(Some(..=self.log_end));
        let (expected, is_accepted) = (self.expected_start(ctx), self.is_loss_accepted(first));
        let mut missing = (expected < first).then_some(expected..first);
        let from = marker.max(ctx.log_start).unwrap_or(first);
        for index in 0..self.segments.len() - 1 {
            let gap = self.gap_after(index)?;
            if let Some(gap) = gap.filter(|gap| gap.end > from || is_accepted) {
                let start = missing.map_or_else(|| gap.start.max(from), |earlier| earlier.start);
                missing = Some(start.min(gap.end)..gap.end);
            }
        }
        let is_checked = marker.is_some() || expected < first || is_accepted;
        if is_checked && missing.is_some() {
            self.segment_check.missing = missing;
        } else if marker.is_some() || self.segments.len() > 1 {
            self.raise_start_marker(missing.map_or(first, |missing| missing.end))?;
        }
        Ok(())
    }

    /// The offset at or before which the first segment must start.
    fn expected_start(&self, ctx: &OpenContext) -> Offset {
        let SegmentCheck { marker, first_deleted, .. } = self.segment_check;
        let (first, has_retention) = (self.segments[0].base(), self.settings.cleanup.deletes());
        // Kafka and earlier releases do not move the marker. They checkpoint the log start, and until then
        // the renamed files show what retention deleted, unless compaction leaves such files too.
        let was_deleting = ctx.shutdown == Shutdown::Unclean
            && !self.settings.cleanup.compacts()
            && first_deleted.is_some_and(|base| base < first);
        if has_retention && (marker.is_none() || was_deleting) {
            return first;
        }
        // Without retention the checkpoint is enough, in case the marker was deleted too.
        let recorded = marker.max(ctx.log_start).unwrap_or(first);
        self.tiered_range.map_or(recorded, |tier| recorded.max(tier.uploaded))
    }

    /// The offsets between a closed segment and the next. Only Kafka's cleaner leaves such a gap.
    pub(super) fn gap_after(&self, index: usize) -> Result<Option<Range<Offset>>, LogError> {
        let next = self.segments[index + 1].base();
        let ends_early = self.segments[index].seal().is_some_and(|seal| seal.next_offset < next);
        // With consent, recovery has also let the gaps after unsealed segments pass.
        if !(ends_early || self.is_loss_accepted(next)) || next <= self.seals.compacted.between {
            return Ok(None);
        }
        // After a crash, a merged segment may still have the seal of a predecessor of the same size.
        let end = self.read_segment_end(index)?;
        Ok((end < next).then_some(end..next))
    }

    /// Makes the marker cover nothing below `start`. The caller syncs the directory before it deletes a
    /// segment. A missing marker stays missing on a full disk, where opening and retention must work.
    pub(super) fn raise_start_marker(&mut self, start: Offset) -> Result<(), LogError> {
        match self.set_start_marker(self.segment_check.marker.map_or(start, |old| old.max(start))) {
            Err(LogError::Io { source, .. })
                if is_disk_full(&source) && self.segment_check.marker.is_none() =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Renames or creates the marker. To lower it, a segment at `start` must be durable.
    pub(super) fn set_start_marker(&mut self, start: Offset) -> Result<(), LogError> {
        let path = self.path_of(&start_marker_name(start));
        let renamed = match self.segment_check.marker {
            Some(old) if old == start => return Ok(()),
            Some(old) => self.dir.fs.rename(&self.path_of(&start_marker_name(old)), &path),
            None => Err(ErrorKind::NotFound.into()),
        };
        if renamed.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            self.segment_check.marker = None;
            self.dir.fs.open(&path, OpenMode::Create).map_err(LogError::io("create", &path))?;
        } else {
            renamed.map_err(LogError::io("rename a file to", &path))?;
        }
        self.segment_check.marker = Some(start);
        Ok(())
    }
}
