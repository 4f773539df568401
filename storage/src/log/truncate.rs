//! Truncates a log at its end, advances its start offset, or empties it.
//!
//! Files are removed in such an order that a crash leaves either the old log or a shorter one. Callers decide
//! when to truncate.

use std::sync::Arc;

use ottla_protocol::model::{Now, Offset};

use super::append::is_disk_full;
use super::{LogHealth, PartitionLog};
use crate::disk_fault::OfflineCause;
use crate::error::{LogError, ReadError};
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::is_out_of_descriptors;
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::Expiry;
use crate::segment::Segment;

/// What a truncation does if it meets damage before the requested offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EarlierDamage {
    /// The log ends at the damage.
    Truncate,
    Fail,
}

impl PartitionLog {
    /// Removes all records from `offset` on, including the whole batch that contains it, and returns the new
    /// log end offset. Durable on return. A damaged log becomes healthy.
    ///
    /// # Errors
    ///
    /// The log is offline, or its files cannot be changed. A full disk leaves the log unchanged.
    pub fn truncate_to(&mut self, offset: Offset, now: Now) -> Result<Offset, LogError> {
        self.truncate(offset, EarlierDamage::Truncate, now)
    }

    /// As [`Self::truncate_to`], for a caller that relies on the records before `offset`.
    ///
    /// # Errors
    ///
    /// Also if it meets damage before `offset`. The log is then unchanged.
    pub fn truncate_intact_to(&mut self, offset: Offset, now: Now) -> Result<Offset, LogError> {
        self.truncate(offset, EarlierDamage::Fail, now)
    }

    fn truncate(
        &mut self,
        offset: Offset,
        earlier: EarlierDamage,
        now: Now,
    ) -> Result<Offset, LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        let damaged = self.health != LogHealth::Healthy;
        if offset >= self.log_end && !damaged {
            return Ok(self.log_end);
        }
        let first = self.segments.first().map_or(Offset::ZERO, Segment::base);
        if offset < first {
            self.truncate_fully_and_start_at(offset, now)?;
            return Ok(offset);
        }
        let (index, position, end) = self.truncation_point(offset, earlier)?;
        self.truncate_at(index, position, end)?;
        self.reload_producers(now).inspect_err(|error| self.on_reload_error(error))?;
        self.health = LogHealth::Healthy;
        self.finish_change();
        Ok(end)
    }

    /// The segment, the position in it and the offset at which a truncation to `offset` ends the log.
    pub(super) fn truncation_point(
        &self,
        offset: Offset,
        earlier: EarlierDamage,
    ) -> Result<(usize, u64, Offset), LogError> {
        let offset = offset.min(self.log_end);
        let index = self.segment_index(offset);
        let segment = &self.segments[index];
        let located = segment.locate(&self.dir, offset).and_then(|frame| {
            // Once the segment is the last, nothing would show that it has lost its end.
            if frame.is_none() && index + 1 < self.segments.len() {
                self.verify_segment_from(index, offset)?;
            }
            Ok(frame)
        });
        let (position, end) = match located {
            Ok(Some(frame)) => (frame.position, frame.header.base_offset.min(offset)),
            Ok(None) => (segment.size(), offset),
            // The caller truncates at damage that was found after the log was opened.
            Err(LogError::Damaged(damage))
                if damage.from == offset
                    || (damage.from < offset && earlier == EarlierDamage::Truncate) =>
            {
                (damage.position, damage.from)
            }
            Err(error) => return Err(error),
        };
        Ok((index, position, end))
    }

    /// Removes all records and restarts the log at `start`.
    ///
    /// # Errors
    ///
    /// The same as [`Self::truncate_to`].
    pub fn truncate_fully_and_start_at(&mut self, start: Offset, now: Now) -> Result<(), LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        self.restart_at(start, now)?;
        self.health = LogHealth::Healthy;
        self.finish_change();
        Ok(())
    }

    /// Makes the records below `offset` unreadable (DeleteRecords, KIP-107), and returns the log start
    /// offset. The next [`delete_old_segments`](Self::delete_old_segments) deletes their segments.
    ///
    /// # Errors
    ///
    /// `offset` is past the log end offset.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<Offset, ReadError> {
        if offset > self.log_end {
            let (start, end) = (self.log_start, self.log_end);
            return Err(ReadError::OutOfRange { offset, start, end });
        }
        if offset > self.log_start {
            self.log_start = offset;
            self.drop_old_epochs();
            self.producers.on_log_start(offset);
            self.finish_change();
        }
        Ok(self.log_start)
    }

    /// The offset of a deliberate truncation, until the log is again durable up to its old recovery point. A
    /// caller that recorded a higher durable offset must not treat the difference as data loss.
    #[must_use]
    pub fn truncated_at(&self) -> Option<Offset> {
        self.seals.truncated_at()
    }

    /// Truncates the log at `position` in a segment, which corresponds to offset `end`. A failure partway
    /// takes the log offline.
    pub(super) fn truncate_at(
        &mut self,
        index: usize,
        position: u64,
        end: Offset,
    ) -> Result<(), LogError> {
        let changed = self.segments[index..].iter().map(Segment::base);
        let bases: Vec<Offset> = changed.chain(self.detached.iter().map(Segment::base)).collect();
        self.record_truncation(&bases, end)?;
        self.truncate_files(index, position, end).inspect_err(|error| {
            self.abort_change(
                error.is_out_of_descriptors(),
                error.offline_cause("a truncation failed"),
            )
        })
    }

    /// Durably records that the segments in `bases` are about to be truncated to `at`. They are still
    /// unchanged, so the caller can retry if the disk is full.
    pub(super) fn record_truncation(
        &mut self,
        bases: &[Offset],
        at: Offset,
    ) -> Result<(), LogError> {
        let max_point = self.durability.max_recovery_point();
        let recorded = match self.seals.write_truncation(&self.dir, bases, at, max_point) {
            Err(error) if is_disk_full(&error) => {
                return Err(LogError::io("record a truncation in", &self.dir.root)(error));
            }
            Ok(Some(file)) => file.sync_data(),
            result => result.map(|_| ()),
        };
        self.truncations.record(at);
        self.on_markers_truncated(at);
        self.cleaned_end = self.cleaned_end.min(at);
        recorded.map_err(|error| {
            self.abort_change(
                is_out_of_descriptors(&error),
                OfflineCause::of("cannot record a truncation", &error),
            );
            LogError::io("record a truncation in", &self.dir.root)(error)
        })
    }

    fn truncate_files(&mut self, index: usize, position: u64, end: Offset) -> Result<(), LogError> {
        // Remove the last segment first, so that a crash leaves no gap.
        let mut obsolete: Vec<Segment> = self.segments.drain(index + 1..).collect();
        obsolete.append(&mut self.detached);
        obsolete.sort_by_key(|segment| std::cmp::Reverse(segment.base()));
        for segment in &mut obsolete {
            self.remove_files(segment)?;
        }
        let dir = self.dir.clone();
        let segment = &mut self.segments[index];
        let fail = segment.io_error("truncate", &dir);
        segment.truncate(&dir, position, end).map_err(fail)?;
        self.tail.clear();
        self.log_end = end;
        self.log_start = self.log_start.min(end);
        self.durability.on_truncate(end);
        self.segment_check.on_truncate(end);
        self.change_epochs(end, |epochs| epochs.truncate_from_end(end));
        self.drop_snapshots_beyond(end)
    }

    pub(super) fn restart_at(&mut self, start: Offset, now: Now) -> Result<(), LogError> {
        let bases: Vec<Offset> = self.segments.iter().map(Segment::base).collect();
        // All segments are removed first. A crash before the new one exists must not look like data loss.
        let first = bases.first().map_or(start, |first| start.min(*first));
        if start > self.segment_check.marker.unwrap_or(Offset::ZERO) {
            self.set_start_marker(start)?;
        }
        self.record_truncation(&bases, first)?;
        let dir = self.dir.root.to_path_buf();
        let mut obsolete: Vec<Segment> = self.segments.drain(..).collect();
        obsolete.append(&mut self.detached);
        obsolete.sort_by_key(|segment| std::cmp::Reverse(segment.base()));
        let removed = obsolete.iter_mut().try_for_each(|segment| self.remove_files(segment));
        // Remove the snapshots first, or a stale one at the new base offset would be loaded.
        let cleared = removed.and_then(|()| self.drop_snapshots_beyond(Offset::NONE));
        let created = cleared.and_then(|()| {
            Segment::create(&self.dir, start, now.wall)
                .map_err(LogError::io("create a segment in", &dir))
        });
        match created {
            Ok(segment) => self.segments.push(segment),
            Err(error) => {
                // The log is unusable without its segments.
                obsolete.sort_by_key(Segment::base);
                *self.segments = obsolete;
                self.abort_change(
                    error.is_out_of_descriptors(),
                    error.offline_cause("cannot replace the log's segments"),
                );
                return Err(error);
            }
        }
        self.tail.clear();
        self.log_start = start;
        self.log_end = start;
        self.durability.reset(start);
        self.segment_check.on_truncate(Offset::ZERO);
        self.durability.add_dir(dir);
        let continued = self.continues_remote_at(start);
        self.change_epochs(Offset::ZERO, |epochs| {
            if continued {
                epochs.truncate_from_end(start);
            } else {
                epochs.clear();
            }
            true
        });
        self.producers = ProducerState::starting_at(start);
        Ok(())
    }

    /// Removes a segment's files immediately and durably. Otherwise a crash could restore this segment but
    /// not the previous one, leaving a gap. Readers with open files can continue.
    pub(super) fn remove_files(&mut self, segment: &mut Segment) -> Result<(), LogError> {
        segment.close_handles(&self.dir);
        // The log last: indexes without a log are orphans, a log without indexes is readable.
        for kind in
            [FileKind::TransactionIndex, FileKind::TimeIndex, FileKind::OffsetIndex, FileKind::Log]
        {
            let path = self.dir.path(segment.name(kind));
            self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        }
        self.sync_dir()
    }

    /// Syncs the partition directory. A failure takes the log offline.
    pub(super) fn sync_dir(&mut self) -> Result<(), LogError> {
        let dir = Arc::clone(&self.dir.root);
        self.dir.fs.sync_dir(&dir).map_err(|error| {
            self.fail_flush(&error);
            LogError::io("sync", &dir)(error)
        })
    }

    /// Stops appends after producer state could not be reloaded. The state still describes the longer log, so
    /// no batch may be validated against it.
    fn on_reload_error(&mut self, error: &LogError) {
        match (error, &self.health) {
            (LogError::Damaged(damage), _) => self.health = LogHealth::Damaged(damage.clone()),
            (_, LogHealth::Damaged(_)) => {}
            _ => self.abort_change(
                error.is_out_of_descriptors(),
                error.offline_cause("cannot reload producer state"),
            ),
        }
    }

    /// Rebuilds producer state at the log end offset, from a snapshot and the batches after it.
    fn reload_producers(&mut self, now: Now) -> Result<(), LogError> {
        let expiry = Expiry::At(now.wall, self.settings.producer_id_expiration);
        let (mut state, at, _) = self.load_snapshot(self.log_end, expiry)?;
        for index in self.segment_index(at)..self.segments.len() {
            let from = at.max(self.segments[index].base());
            self.replay(index, from, &mut state, |_| {})?;
        }
        state.set_end(self.log_end);
        // The replay misses unreplicated transactions that ended before the snapshot.
        state.merge_unreplicated(&self.producers);
        state.on_log_start(self.log_start);
        self.producers = state;
        Ok(())
    }

    /// Durably removes the snapshots above `end`, because one that reappeared after a crash would be loaded.
    pub(super) fn drop_snapshots_beyond(&mut self, end: Offset) -> Result<(), LogError> {
        let obsolete = self.snapshots.split_off(&end.next());
        // The segment that began here may be gone.
        self.extra_snapshots.insert(end);
        for offset in &obsolete {
            let name = SegmentFileName::live(*offset, FileKind::ProducerSnapshot);
            let path = self.dir.path(name);
            self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        }
        if obsolete.is_empty() {
            return Ok(());
        }
        self.sync_dir()
    }
}

#[cfg(test)]
mod tests;
