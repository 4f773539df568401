//! Truncates or empties a log, and keeps the removed records in a new folder next to it.
//!
//! Invariant: after a crash, each durable record is in the log or in that folder.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Now, Offset, TopicPartition};

use super::truncate::EarlierDamage;
use super::truncated_folder::TruncatedReplica;
use super::{AfterDamage, PartitionLog};
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::OpenMode;
use crate::log_dir::{SetAsideCause, create_set_aside_dir};
use crate::segment::Segment;

impl PartitionLog {
    /// Restarts the log at offset 0. The segments with offsets from `from` on move to a new folder next to
    /// the log, which is returned; `None` if they hold nothing. This copies no data.
    ///
    /// # Errors
    ///
    /// The same as [`Self::truncate_to`].
    pub fn set_aside(
        &mut self,
        partition: &TopicPartition,
        from: Offset,
        cause: SetAsideCause,
        now: Now,
    ) -> Result<Option<PathBuf>, LogError> {
        self.empty_into_folder(partition, from, cause.marker(), now)
    }

    /// As [`Self::truncate_to`], and keeps the removed records in a
    /// [`TruncatedFolder`](super::TruncatedFolder). Returns its path; `None` if there are none.
    /// Without an offset, the log restarts at 0. This copies at most one segment.
    ///
    /// # Errors
    ///
    /// The same as [`Self::truncate_to`].
    pub fn truncate_into_folder(
        &mut self,
        partition: &TopicPartition,
        offset: Option<Offset>,
        replica: TruncatedReplica,
        now: Now,
    ) -> Result<Option<PathBuf>, LogError> {
        let (dir, marker) = (self.dir.clone(), replica.marker());
        let folder = match offset.filter(|offset| *offset >= self.segments[0].base()) {
            None => self.empty_into_folder(partition, Offset::ZERO, &marker, now),
            Some(offset) if self.after_damage(offset) == AfterDamage::Nothing => {
                self.truncate_to(offset, now).map(|_| None)
            }
            Some(offset) => self.move_tail(partition, offset, &marker, now).map(Some),
        };
        // The repair task then looks for the folder.
        dir.handles.count_damage();
        folder
    }

    fn empty_into_folder(
        &mut self,
        partition: &TopicPartition,
        from: Offset,
        marker: &str,
        now: Now,
    ) -> Result<Option<PathBuf>, LogError> {
        let first = self.segment_index(from);
        if self.segments[first..].iter().chain(&self.detached).all(|segment| segment.size() == 0) {
            return self.truncate_fully_and_start_at(Offset::ZERO, now).map(|()| None);
        }
        let target = self.create_folder(partition, marker)?;
        self.move_segments(first, self.segments[first].base(), &target, |log| {
            log.truncate_fully_and_start_at(Offset::ZERO, now)
        })?;
        Ok(Some(target))
    }

    fn move_tail(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
        marker: &str,
        now: Now,
    ) -> Result<PathBuf, LogError> {
        let target = self.create_folder(partition, marker)?;
        let (index, position, end) = self.truncation_point(offset, EarlierDamage::Truncate)?;
        let path = target.join(SegmentFileName::live(end, FileKind::Log).text());
        let copy = || {
            let segment = self.segments[index].log_path(&self.dir);
            let source = self.dir.fs.open(&segment, OpenMode::Read)?;
            let rest = self.dir.write_small(&path, &[])?;
            super::loss::copy(&*source, position..u64::MAX, &*rest, 0)?;
            rest.sync_data()?;
            self.dir.fs.sync_dir(&target)
        };
        unless_missing(copy())
            .inspect_err(|_| drop(self.dir.remove(&path)))
            .map_err(LogError::io("copy truncated records to", &path))?;
        self.move_segments(index + 1, end, &target, |log| log.truncate_to(offset, now).map(drop))?;
        Ok(target)
    }

    fn create_folder(
        &mut self,
        partition: &TopicPartition,
        marker: &str,
    ) -> Result<PathBuf, LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        self.flush_now()?;
        create_set_aside_dir(&*self.dir.fs, &self.dir.root, partition, marker)
            .map_err(LogError::io("create a folder next to", &self.dir.root))
    }

    /// Moves the files of the segments from index `first` on. The log is unusable until `truncate` has ended
    /// it at or before `end`.
    fn move_segments(
        &mut self,
        first: usize,
        end: Offset,
        target: &Path,
        truncate: impl FnOnce(&mut Self) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let moving = self.segments[first..].iter().chain(&self.detached);
        let (mut bases, dir) = (moving.map(Segment::base).collect::<Vec<_>>(), self.dir.clone());
        bases.sort_unstable();
        self.record_truncation(&bases, end)?;
        // The last segment first, so that a crash leaves no gap.
        let moved = bases.iter().rev().try_for_each(|base| {
            // The index verifies the offsets next to a gap.
            for kind in [FileKind::Log, FileKind::OffsetIndex] {
                let name = SegmentFileName::live(*base, kind);
                unless_missing(dir.fs.rename(&dir.path(name), &target.join(name.text())))?;
            }
            // An operator who deletes the folder by now gives up its records, and no disk has failed.
            unless_missing(dir.fs.sync_dir(target))?;
            dir.fs.sync_dir(&dir.root)
        });
        let moved = moved.map_err(LogError::io("move segments to", target));
        moved.and_then(|()| truncate(self)).inspect_err(|error| {
            // Earlier damage is found after the truncation, and leaves the log usable for a repair.
            if !matches!(error, LogError::Damaged(_)) {
                let cause = error.offline_cause("cannot set records aside");
                self.abort_change(!error.is_disk_fault(), cause);
            }
        })
    }
}

/// A damaged log may list segments whose files are missing.
fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
