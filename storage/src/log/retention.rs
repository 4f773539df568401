//! Rolls segments and applies retention, by Kafka's rules (`LogSegment.shouldRoll`,
//! `UnifiedLog.deleteOldSegments`).
//!
//! Both use record timestamps where they exist. There is no timer: the caller triggers retention.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, Offset, Timestamp};
use ottla_protocol::records::BatchHeader;

use super::PartitionLog;
use super::append::is_disk_full;
use crate::error::{AppendError, LogError};
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::index::offset::relative;
use crate::lock_budget::{self, CALL_COST};
use crate::segment::Segment;
use crate::settings::Retention;

/// Why a segment was deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeletionReason {
    /// All its records lie below the log start.
    LogStart,
    /// `retention.bytes`
    Size,
    /// `retention.ms`
    Age,
}

/// A segment that is no longer part of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletedSegment {
    pub base: Offset,
    pub bytes: u64,
    pub reason: DeletionReason,
}

/// Files that wait for `file.delete.delay.ms`.
#[derive(Debug)]
pub(super) struct PendingDelete {
    due: MonoTime,
    paths: Vec<PathBuf>,
}

impl PendingDelete {
    pub(super) const fn new(due: MonoTime) -> Self {
        Self { due, paths: Vec::new() }
    }

    pub(super) fn add(&mut self, path: PathBuf) {
        self.paths.push(path);
    }
}

impl PartitionLog {
    /// Begins a new segment at the log's end, unless the active one is empty.
    ///
    /// # Errors
    ///
    /// The new segment's files cannot be created; the active one stays.
    pub fn roll(&mut self, now: Now) -> Result<(), LogError> {
        self.check_writable()?;
        if self.active().size() == 0 {
            return Ok(());
        }
        let dir = self.dir.root.to_path_buf();
        let base = self.log_end;
        self.ensure_seal_file()?;
        self.sync_dir_before_roll()?;
        if self.segments.len() == 1 && self.missing_segments().is_none() {
            self.set_start_marker(self.segments[0].base())?;
        }
        // The snapshot preserves the open transactions after older segments are deleted.
        self.take_producer_snapshot()?;
        let segment = match Segment::create(&self.dir, base, now.wall) {
            Ok(segment) => segment,
            Err(source) => {
                self.remove_partial_segment(base);
                return Err(LogError::io("create a segment in", &dir)(source));
            }
        };
        self.seal_active();
        self.segments.push(segment);
        self.durability.appended = None;
        self.charge_memory();
        self.durability.add_dir(dir);
        self.check_writable()
    }

    /// Creates the seal file before the second segment, so that its directory entry is as durable as the
    /// first segment's. Opening uses it to distinguish an Ottla log from a Kafka log, whose segments may lack
    /// their last batches.
    fn ensure_seal_file(&mut self) -> Result<(), LogError> {
        let created = self.seals.ensure_exists(&self.dir);
        let created = created.map_err(LogError::io("write the seals of", &self.dir.root))?;
        created.into_iter().for_each(|file| self.durability.add_file(file));
        Ok(())
    }

    /// Syncs the directory if no flush has done so since the active segment was created. Otherwise a power
    /// failure could keep the next segment and lose this one, which would move the log start offset.
    fn sync_dir_before_roll(&mut self) -> Result<(), LogError> {
        if !self.durability.is_dir_dirty(&self.dir.root) && !self.seals.is_new {
            return Ok(());
        }
        self.sync_dir()?;
        self.seals.is_new = false;
        Ok(())
    }

    /// Removes the files of a segment whose creation failed. Opening the log removes any that remain.
    fn remove_partial_segment(&self, base: Offset) {
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
            let path = self.dir.path(SegmentFileName::live(base, kind));
            if let Err(error) = self.dir.remove(&path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove a file after a failed roll");
            }
        }
    }

    /// Finishes the active segment's indexes and writes its seal. An error only causes a later index rebuild.
    pub(super) fn seal_active(&mut self) {
        let last = self.segments.len() - 1;
        match lock_budget::step(|| self.ensure_indexes(last)) {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::warn!(%error, "closing a segment without its indexes"),
            // An append may be waiting for this roll.
            None => drop(self.incomplete_indexes.insert(self.active().base(), true)),
        }
        let segment = &mut self.segments[last];
        if let Some(file) = segment.pinned() {
            self.durability.add_file(std::sync::Arc::clone(file));
        }
        segment.unpin();
        self.seal_segment(last, self.log_end);
    }

    pub(super) fn seal_segment(&mut self, index: usize, next_offset: Offset) {
        let dir = self.dir.clone();
        // Gaps that were appended would look like damage after a crash and a change of the cleanup policy.
        match self.seals.record_compaction(&dir, self.seals.compacted) {
            Ok(file) => file.into_iter().for_each(|file| self.durability.add_file(file)),
            Err(error) => tracing::warn!(%error, "cannot record a segment's offset gaps"),
        }
        match self.segments[index].close_indexes(&dir, next_offset) {
            Ok(closed) => {
                closed.files.into_iter().for_each(|file| self.durability.add_file(file));
                if let Some(seal) = closed.seal {
                    match self.seals.append(&dir, &crate::seal::encode(&seal)) {
                        Ok(file) => self.durability.add_file(file),
                        Err(error) => tracing::warn!(%error, "cannot write a segment's seal"),
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "cannot write a segment's indexes"),
        }
        if self.seals.is_bloated(self.segments.len()) {
            self.drop_old_seals();
        }
    }

    /// Rewrites the seal file with only the existing segments.
    pub(super) fn drop_old_seals(&mut self) {
        let seals = self.segments.iter().filter_map(Segment::seal);
        match self.seals.rewrite(&self.dir, seals) {
            // A failure takes the log offline, which the caller checks.
            Ok(()) => drop(self.sync_dir()),
            Err(error) => tracing::warn!(%error, "cannot remove the seals of deleted segments"),
        }
    }

    /// Rolls if these batches need a new segment.
    pub(super) fn maybe_roll<'a>(
        &mut self,
        headers: impl Iterator<Item = &'a BatchHeader>,
        bytes: u64,
        now: Now,
    ) -> Result<(), AppendError> {
        let (mut latest, mut last) = (Timestamp::NONE, Offset::ZERO);
        for header in headers {
            latest = latest.max(header.max_timestamp);
            last = last.max(header.last_offset());
        }
        if !self.should_roll(latest, last, bytes, now) {
            return Ok(());
        }
        match self.roll(now) {
            Err(LogError::Io { source, .. }) if is_disk_full(&source) => {
                Err(AppendError::DiskFull(source))
            }
            result => Ok(result?),
        }
    }

    /// Whether the active segment is non-empty and takes these batches without a roll.
    pub(super) fn fits_active_segment<'a>(
        &mut self,
        headers: impl Iterator<Item = &'a BatchHeader>,
        now: Now,
    ) -> bool {
        let (mut latest, mut last, mut bytes) = (Timestamp::NONE, Offset::ZERO, 0);
        for header in headers {
            (latest, last) = (latest.max(header.max_timestamp), last.max(header.last_offset()));
            bytes += header.size() as u64;
        }
        self.active().size() > 0 && !self.should_roll(latest, last, bytes, now)
    }

    fn should_roll(&mut self, latest: Timestamp, last: Offset, bytes: u64, now: Now) -> bool {
        let size = self.active().size();
        let (max, index_max) = (self.settings.segment_bytes, self.settings.index_bytes_max);
        if size == 0 {
            return false;
        }
        let base = self.active().base();
        size + bytes > u64::from(max)
            || self.active_age_millis(latest, now) > self.roll_age_millis(base)
            || relative(base, last).is_none()
            || self.active_mut().index_full(index_max)
    }

    /// The active segment's age by record timestamps, or by the clock if the records have none.
    fn active_age_millis(&self, latest: Timestamp, now: Now) -> i64 {
        match self.active().first_timestamp(&self.dir) {
            Ok(Some(first)) if first >= Timestamp(0) => latest.millis_since(first),
            _ => now.wall.millis_since(self.active().created()),
        }
    }

    /// `segment.ms` minus a share of `segment.jitter.ms` derived from the segment's path, so that topics
    /// created together do not roll together.
    fn roll_age_millis(&self, base: Offset) -> i64 {
        let millis = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let age = millis(self.settings.segment_age);
        let jitter = millis(self.settings.segment_jitter.min(self.settings.segment_age));
        if jitter == 0 {
            return age;
        }
        let mut hasher = DefaultHasher::new();
        (&*self.dir.root, base).hash(&mut hasher);
        age - (hasher.finish() % jitter.unsigned_abs()) as i64
    }

    /// Deletes segments that are below the log start offset or exceed `retention.bytes` or `retention.ms`, if
    /// they end at or below `bound`, the high watermark.
    ///
    /// With tiered storage, `local.retention.*` applies instead, and segments that are not uploaded stay. An
    /// active segment past local retention is rolled, so that it can be uploaded and then deleted.
    ///
    /// The files are renamed, so that reads in progress can finish. [`remove_deleted`](Self::remove_deleted)
    /// removes them later.
    ///
    /// # Errors
    ///
    /// A segment's timestamps cannot be read, or its files cannot be renamed. Earlier deletions are not
    /// undone.
    pub fn delete_old_segments(
        &mut self,
        now: Now,
        bound: Offset,
    ) -> Result<Vec<DeletedSegment>, LogError> {
        let mut deleted = Vec::new();
        self.delete_old_segments_into(now, bound, &mut deleted).map(|()| deleted)
    }

    /// As [`Self::delete_old_segments`], for a caller that takes steps.
    ///
    /// # Errors
    /// The same.
    pub fn delete_old_segments_into(
        &mut self,
        now: Now,
        bound: Offset,
        deleted: &mut Vec<DeletedSegment>,
    ) -> Result<(), LogError> {
        self.check_writable()?;
        let deletable = self.local_delete_bound(bound)?;
        let (mut left, retention) = (self.size_bytes(), self.settings.disk_retention());
        while let Some(reason) = self.deletion_reason((0, left), now, deletable, retention)? {
            lock_budget::spend(CALL_COST)?;
            if self.segments.len() == 1 {
                self.roll(now)?;
            }
            let bytes = self.segments[0].size();
            let base = self.segments[0].base();
            self.delete_first(now)?;
            left -= bytes;
            deleted.push(DeletedSegment { base, bytes, reason });
            // That took two syncs, so the step deletes no other segment.
            lock_budget::spend(u64::MAX)?;
        }
        let waits_for_upload = self.awaits_upload_of_active_segment()?;
        if waits_for_upload && self.first_deletion_reason(now, self.log_end)?.is_some() {
            self.roll(now)?;
        }
        self.finish_change();
        Ok(())
    }

    /// The offset up to which [`delete_old_segments`](Self::delete_old_segments) would delete now, or the log
    /// start offset if nothing has expired.
    ///
    /// # Errors
    ///
    /// A segment's timestamps cannot be read.
    pub fn retention_end(&self, now: Now, bound: Offset) -> Result<Offset, LogError> {
        self.deletable_end(now, self.local_delete_bound(bound)?, self.settings.disk_retention())
    }

    /// The offset up to which `retention.*` deletes a tiered log that has no remote records, so that failing
    /// uploads cannot fill the disk. Returns the log start offset if nothing has expired, if older remote
    /// records must be deleted first, or if the topic is not tiered.
    ///
    /// # Errors
    ///
    /// A segment's timestamps cannot be read.
    pub fn expired_end(&self, now: Now, bound: Offset) -> Result<Offset, LogError> {
        let has_remote = self.tiered_range.is_some_and(|tier| tier.start < tier.uploaded);
        if self.settings.local_retention.is_none() || has_remote {
            return Ok(self.log_start);
        }
        self.deletable_end(now, bound, self.settings.retention())
    }

    fn deletable_end(
        &self,
        now: Now,
        bound: Offset,
        retention: Retention,
    ) -> Result<Offset, LogError> {
        let mut end = self.log_start;
        let mut left = self.size_bytes();
        for index in 0..self.segments.len() {
            if self.deletion_reason((index, left), now, bound, retention)?.is_none() {
                break;
            }
            left = left.saturating_sub(self.segments[index].size());
            end = end.max(self.segment_end(index));
        }
        Ok(end)
    }

    fn first_deletion_reason(
        &self,
        now: Now,
        bound: Offset,
    ) -> Result<Option<DeletionReason>, LogError> {
        self.deletion_reason((0, self.size_bytes()), now, bound, self.settings.disk_retention())
    }

    /// The reason to delete a segment, if any, assuming that all earlier segments are deleted. `total` is the
    /// size of this and all later segments.
    fn deletion_reason(
        &self,
        (index, total): (usize, u64),
        now: Now,
        bound: Offset,
        retention: Retention,
    ) -> Result<Option<DeletionReason>, LogError> {
        let first = &self.segments[index];
        let is_last = self.segments.len() == index + 1;
        let end = self.segment_end(index);
        if end > bound || (is_last && first.size() == 0) {
            return Ok(None);
        }
        // Unlike in Kafka, this includes the active segment, so that purging a topic frees its space.
        if end <= self.log_start {
            return Ok(Some(DeletionReason::LogStart));
        }
        if !self.settings.cleanup.deletes() {
            return Ok(None);
        }
        if let Some(limit) = retention.bytes
            && total.saturating_sub(first.size()) >= limit
            && first.size() > 0
        {
            return Ok(Some(DeletionReason::Size));
        }
        let Some(limit) = retention.age else { return Ok(None) };
        let limit = i64::try_from(limit.as_millis()).unwrap_or(i64::MAX);
        // Fast path: a recent cached timestamp keeps the segment without an index check.
        let known = first.indexes().max_timestamp.map(|max| max.timestamp);
        if known.is_some_and(|known| now.wall.millis_since(known) <= limit) {
            return Ok(None);
        }
        let latest = self.retention_timestamp(first)?;
        Ok((now.wall.millis_since(latest) > limit).then_some(DeletionReason::Age))
    }

    /// The timestamp of a segment's newest record, for retention.
    pub(super) fn retention_timestamp(&self, segment: &Segment) -> Result<Timestamp, LogError> {
        Ok(match segment.max_timestamp(&self.dir)?.timestamp {
            // No record has a timestamp. Batches that compaction emptied still have one.
            Timestamp::NONE => segment
                .first_timestamp(&self.dir)?
                .filter(|first| *first > Timestamp::NONE)
                .unwrap_or_else(|| segment.created()),
            latest => latest,
        })
    }

    /// Removes the producer snapshots of segments whose deletion is durable. Until then a power failure may
    /// restore the segment, which needs its snapshot.
    fn remove_snapshots_of_deleted(&mut self) {
        let kept = self.snapshots.split_off(&self.segments[0].base());
        for offset in std::mem::replace(&mut self.snapshots, kept) {
            let path = self.dir.path(SegmentFileName::live(offset, FileKind::ProducerSnapshot));
            if let Err(error) = self.dir.remove(&path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove a producer snapshot");
            }
        }
    }

    /// Deletes the first segment. The log must have at least two.
    fn delete_first(&mut self, now: Now) -> Result<(), LogError> {
        let next = self.segments[1].base();
        self.raise_start_marker(next)?;
        // This also syncs the directory, so deletions become durable in order. Otherwise a crash could
        // restore the previous segment but not this one, leaving a gap.
        self.sync_producer_snapshot(1)?;
        self.remove_snapshots_of_deleted();
        let mut pending =
            PendingDelete { due: now.mono.plus(self.settings.file_delete_delay), paths: vec![] };
        // Rename the `.log` file first. Without it the indexes count as orphans.
        for kind in
            [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex]
        {
            let name = self.segments[0].name(kind);
            let (from, to) =
                (self.dir.path(name), self.dir.path(name.with_stage(FileStage::Deleted)));
            match self.dir.fs.rename(&from, &to) {
                Ok(()) => pending.paths.push(to),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) if kind == FileKind::Log => {
                    return Err(LogError::io("rename", &from)(error));
                }
                // An orphan; the next opening removes it.
                Err(error) => {
                    tracing::warn!(file = %from.display(), %error, "cannot rename a file")
                }
            }
        }
        let mut segment = self.segments.remove(0);
        segment.close_handles(&self.dir);
        self.pending_deletes.push(pending);
        if self.log_start < next {
            self.log_start = next;
            self.drop_old_epochs();
            self.producers.on_log_start(next);
        }
        let dir = self.dir.root.to_path_buf();
        self.durability.add_dir(dir);
        Ok(())
    }

    /// Closes the files of a deleted or moved log. The disk gets their space back only then, and the shared
    /// handle cache would keep them open until it is full.
    pub fn release_files(&mut self) {
        self.segments.iter_mut().for_each(|segment| segment.close_handles(&self.dir));
    }

    /// The files that [`Self::remove_deleted`] would remove, by segment. Removing a large file takes long, so
    /// the caller can do that first, without the log.
    #[must_use]
    pub fn due_deletions(&self, now: MonoTime) -> Vec<Vec<PathBuf>> {
        let due = self.pending_deletes.iter().take_while(|pending| pending.due <= now);
        due.map(|pending| pending.paths.clone()).collect()
    }

    /// Removes the files of deleted segments whose `file.delete.delay.ms` is over. Answers when
    /// the next ones are due.
    ///
    /// # Errors
    ///
    /// A file cannot be removed; it is tried again with the next call.
    pub fn remove_deleted(&mut self, now: MonoTime) -> Result<Option<MonoTime>, LogError> {
        while let Some(pending) = self.pending_deletes.first_mut() {
            if pending.due > now {
                return Ok(Some(pending.due));
            }
            while let Some(path) = pending.paths.last() {
                lock_budget::spend(CALL_COST)?;
                self.dir.remove(path).map_err(LogError::io("remove", path))?;
                pending.paths.pop();
            }
            self.pending_deletes.remove(0);
        }
        Ok(None)
    }
}
