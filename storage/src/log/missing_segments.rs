//! Detects segment files that were deleted by something other than this log. The caller decides whether the
//! log is used without them.
//!
//! The offsets alone do not show it: a missing first segment looks like retention, and a later one like
//! compaction. So a log with closed segments has a marker, the empty file `segments-from-N`, which states
//! that every segment from offset N on exists. The offset is in the name, so that it cannot be torn and needs
//! no sync of its own.
//!
//! Invariant: a marker is durably removed before the log deletes a segment that it covers. Without a marker
//! nothing is reported, so neither a crash nor a full disk causes a false alarm.

use std::ops::Range;

use ottla_protocol::model::Offset;

use super::PartitionLog;
use super::open_context::OpenContext;
use crate::error::LogError;
use crate::file_name::{ACCEPT_DATA_LOSS, start_marker_name};
use crate::fs::OpenMode;

/// The state of a log's check for missing segments.
#[derive(Debug, Default)]
pub(super) struct SegmentCheck {
    /// The offsets of the markers that may exist. A crash can leave several, and the highest counts.
    pub(super) markers: Vec<Offset>,
    /// Whether the file [`ACCEPT_DATA_LOSS`] exists.
    pub(super) may_accept_loss: bool,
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

    /// The log start offset to checkpoint. It stays before missing segments, so that the next start finds
    /// them missing too, or serves them if their files were restored.
    #[must_use]
    pub fn log_start_to_checkpoint(&self) -> Offset {
        self.missing_segments().map_or(self.log_start, |missing| missing.start.min(self.log_start))
    }

    /// Whether an operator created the file [`ACCEPT_DATA_LOSS`] before the log was opened.
    #[must_use]
    pub const fn may_accept_loss(&self) -> bool {
        self.segment_check.may_accept_loss
    }

    /// Continues without the missing segments, if there are any. Also removes the file [`ACCEPT_DATA_LOSS`],
    /// which must not apply to a later loss. Durable on return.
    ///
    /// # Errors
    ///
    /// The directory cannot be changed.
    pub fn accept_missing_segments(&mut self) -> Result<(), LogError> {
        match self.missing_segments() {
            Some(missing) => self.raise_start_marker(missing.end)?,
            None if self.may_accept_loss() => {}
            None => return Ok(()),
        }
        let path = self.path_of(ACCEPT_DATA_LOSS);
        self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        self.sync_dir()?;
        self.segment_check.missing = None;
        self.segment_check.may_accept_loss = false;
        Ok(())
    }

    /// Compares the segments with the marker. A log without one is taken as it is, and gets one.
    pub(super) fn find_missing_segments(&mut self, ctx: &OpenContext) -> Result<(), LogError> {
        let first = self.segments[0].base();
        let marker = self.segment_check.markers.iter().max().copied();
        // Kafka and earlier releases do not move the marker, but they checkpoint the log start.
        let from = marker.unwrap_or(first).max(ctx.log_start.unwrap_or(Offset::ZERO));
        let local_from = self.tiered_range.map_or(from, |tier| from.max(tier.uploaded));
        let mut missing = (local_from < first).then_some(local_from..first);
        for index in 0..self.segments.len() - 1 {
            if let Some(gap) = self.gap_after(index)?.filter(|gap| gap.end > from) {
                let start = missing.map_or_else(|| gap.start.max(from), |earlier| earlier.start);
                missing = Some(start..gap.end);
            }
        }
        if marker.is_some() {
            self.segment_check.missing = missing;
        } else if self.segments.len() > 1 {
            self.raise_start_marker(missing.map_or(first, |missing| missing.end))?;
        }
        Ok(())
    }

    /// The offsets between a closed segment and the next. Only Kafka's cleaner leaves such a gap.
    fn gap_after(&self, index: usize) -> Result<Option<Range<Offset>>, LogError> {
        let next = self.segments[index + 1].base();
        let ends_early = self.segments[index].seal().is_some_and(|seal| seal.next_offset < next);
        if !ends_early || next <= self.seals.compacted.between {
            return Ok(None);
        }
        // After a crash, a merged segment may still have the seal of a predecessor of the same size.
        let end = self.read_segment_end(index)?;
        Ok((end < next).then_some(end..next))
    }

    /// Makes the marker cover nothing below `start`. The caller syncs the directory before it deletes a
    /// segment.
    pub(super) fn raise_start_marker(&mut self, start: Offset) -> Result<(), LogError> {
        let start = self.segment_check.markers.iter().copied().fold(start, Offset::max);
        if self.segment_check.markers == [start] {
            return Ok(());
        }
        self.remove_start_markers()?;
        self.segment_check.markers.push(start);
        let path = self.path_of(&start_marker_name(start));
        // Retention must work on a full disk.
        if let Err(error) = self.dir.fs.open(&path, OpenMode::Create) {
            tracing::warn!(file = %path.display(), %error,
                "cannot create a file; the next start does not check this log for missing segments");
        }
        Ok(())
    }

    /// Removes the markers, the lowest first. The caller syncs the directory.
    pub(super) fn remove_start_markers(&mut self) -> Result<(), LogError> {
        self.segment_check.markers.sort_unstable();
        while let Some(&start) = self.segment_check.markers.first() {
            let path = self.path_of(&start_marker_name(start));
            self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
            self.segment_check.markers.remove(0);
        }
        Ok(())
    }
}
