//! Tracks a log's unsynced files and directories, builds its flush jobs and computes its recovery point.
//!
//! The `FlushCoordinator` runs the syncs outside the partition's lock, between `begin_flush` and
//! `complete_flush`.
//!
//! The leader epoch checkpoint is replaced over two flushes, so that no sync runs under the lock. The first
//! job syncs a temporary file, its completion renames the file, and the second job syncs the directory. Until
//! then the recovery point stays at the start of the unsaved epoch, so that recovery finds the epoch in the
//! batches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_protocol::model::{Now, Offset};

use super::append::is_disk_full;
use super::open_context::{OpenContext, UnsyncedDamage};
use super::{LogHealth, PartitionLog};
use crate::disk_fault::OfflineCause;
use crate::disk_queue::{DiskQueue, Priority, Work};
use crate::error::LogError;
use crate::file_name::LEADER_EPOCH_CHECKPOINT;
use crate::flush::FlushJob;
use crate::fs::{File, is_out_of_descriptors};
use crate::leader_epoch::LeaderEpochCache;
use crate::wal::{Appended, PendingAppend};

/// The state of the leader epoch checkpoint file relative to memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EpochFileState {
    Saved,
    /// The file lacks the epochs from this offset on.
    Stale(Offset),
    /// The epochs are in the temporary file, which the running flush syncs.
    Written(Offset),
    /// The temporary file was renamed, but the directory is not synced yet.
    Renamed(Offset),
}

#[derive(Debug)]
pub(super) struct Durability {
    flushed: Offset,
    /// The highest recovery point that may have been checkpointed.
    max_recovery_point: Offset,
    /// Files besides the active segment's `.log` with unsynced bytes.
    dirty_files: Vec<Arc<dyn File>>,
    gap_file: Option<Weak<dyn File>>,
    dirty_dirs: Vec<PathBuf>,
    /// All changes to the active segment since the last flush began, if they were a few appended bytes.
    pub(super) appended: Option<Appended>,
    /// The last producer snapshot, if no flush covers it.
    pub(super) unsynced_snapshot: Option<Offset>,
    /// The last producer snapshot has producers that expired early, and would return at a restart.
    pub(super) has_outdated_snapshot: bool,
    in_flight: Option<FlushJob>,
    /// The log was truncated to this offset during the running job, so the job covers nothing beyond it.
    in_flight_bound: Offset,
    epoch_file: EpochFileState,
}

impl Durability {
    pub(super) const fn new(flushed: Offset) -> Self {
        Self {
            flushed,
            max_recovery_point: flushed,
            dirty_files: Vec::new(),
            gap_file: None,
            dirty_dirs: Vec::new(),
            appended: None,
            unsynced_snapshot: None,
            has_outdated_snapshot: false,
            in_flight: None,
            in_flight_bound: Offset(i64::MAX),
            epoch_file: EpochFileState::Saved,
        }
    }

    pub(super) const fn flushed(&self) -> Offset {
        self.flushed
    }

    pub(super) const fn max_recovery_point(&self) -> Offset {
        self.max_recovery_point
    }

    /// Accounts for a recovery point that may have been checkpointed, also by an earlier process.
    pub(super) fn raise_max_recovery_point(&mut self, recovery_point: Offset) {
        self.max_recovery_point = self.max_recovery_point.max(recovery_point);
    }

    /// Records a durable truncation to `end`.
    pub(super) fn on_truncate(&mut self, end: Offset) {
        self.appended = None;
        self.flushed = self.flushed.min(end);
        self.in_flight_bound = self.in_flight_bound.min(end);
    }

    /// Sets the flushed offset to `start`, and stops a running job from advancing it.
    pub(super) fn reset(&mut self, start: Offset) {
        self.on_truncate(Offset::ZERO);
        self.flushed = start;
    }

    pub(super) fn add_file(&mut self, file: Arc<dyn File>) {
        self.dirty_files.push(file);
    }

    /// The handle of the gap offsets that the next flush syncs. There is one, however many gaps it covers.
    pub(super) fn gap_file(
        &mut self,
        open: impl FnOnce() -> std::io::Result<Arc<dyn File>>,
    ) -> std::io::Result<Arc<dyn File>> {
        let known = self.gap_file.as_ref().and_then(Weak::upgrade);
        if let Some(file) =
            known.filter(|known| self.dirty_files.iter().any(|file| Arc::ptr_eq(file, known)))
        {
            return Ok(file);
        }
        let file = open()?;
        self.gap_file = Some(Arc::downgrade(&file));
        self.add_file(Arc::clone(&file));
        Ok(file)
    }

    pub(super) fn add_dir(&mut self, dir: PathBuf) {
        if !self.dirty_dirs.contains(&dir) {
            self.dirty_dirs.push(dir);
        }
    }

    /// Whether a flush job has begun and its result is still unknown.
    pub(super) const fn is_flushing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the directory may have unsynced entries.
    pub(super) fn is_dir_dirty(&self, dir: &Path) -> bool {
        let in_flight = self.in_flight.iter().flat_map(|job| &job.dirs);
        self.dirty_dirs.iter().chain(in_flight).any(|dirty| dirty == dir)
    }

    /// Records that the in-memory epochs changed from `start` on.
    pub(super) fn epochs_changed(&mut self, start: Offset) {
        self.epoch_file = EpochFileState::Stale(match self.epoch_file {
            EpochFileState::Saved => start,
            EpochFileState::Stale(older)
            | EpochFileState::Written(older)
            | EpochFileState::Renamed(older) => older.min(start),
        });
    }
}

impl PartitionLog {
    /// Returns the job that makes the log durable up to `log_end`. The job stays open until
    /// [`complete_flush`](Self::complete_flush) or [`fail_flush`](Self::fail_flush). A job begun before then
    /// includes the open one.
    ///
    /// # Errors
    ///
    /// The log is offline, or the epoch checkpoint could not be written.
    pub fn begin_flush(&mut self) -> Result<FlushJob, LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        match self.write_epochs() {
            // The recovery point stays at the first unsaved epoch, so recovery finds it in the batches.
            Err(LogError::Io { source, .. })
                if is_disk_full(&source) || is_out_of_descriptors(&source) =>
            {
                tracing::debug!(dir = %self.dir.root.display(), "leader epoch checkpoint postponed: out of disk space or descriptors");
            }
            written => written?,
        }
        let mut job = match self.durability.in_flight.take() {
            Some(job) => job,
            None => {
                self.durability.in_flight_bound = Offset(i64::MAX);
                FlushJob::default()
            }
        };
        job.up_to = self.log_end;
        job.files.append(&mut self.durability.dirty_files);
        job.dirs.append(&mut self.durability.dirty_dirs);
        let (appended, size) = (self.durability.appended.take(), self.active().size());
        let mut loggable = None;
        match self.active().pinned().filter(|_| self.durability.flushed < self.log_end).cloned() {
            Some(file) => {
                let id = file.wal_id();
                loggable = id.zip(appended.filter(|range| job.is_empty() && range.end() == size));
                self.durability.appended = id.map(|_| Appended::at(size));
                job.files.push(file);
            }
            None => {
                self.durability.appended = appended.filter(|range| *range == Appended::at(size))
            }
        }
        // A roll adds the closed segment's files, so only the active segment is checked here.
        self.durability.in_flight = Some(job.clone());
        job.appended = loggable.map(|(file, range)| PendingAppend {
            file,
            range,
            cached: self.tail.last_bytes(range.bytes()),
        });
        Ok(job)
    }

    /// Records that the job for `up_to` is durable.
    ///
    /// # Errors
    ///
    /// The epoch checkpoint could not be renamed. The flushed offset advances anyway.
    pub fn complete_flush(&mut self, up_to: Offset) -> Result<(), LogError> {
        if self.health.needs_reopen() {
            return Ok(());
        }
        if self.durability.in_flight.as_ref().is_some_and(|job| job.up_to <= up_to) {
            self.durability.in_flight = None;
        }
        let durable = up_to.min(self.log_end).min(self.durability.in_flight_bound);
        self.durability.flushed = self.durability.flushed.max(durable);
        self.durability.raise_max_recovery_point(self.durability.flushed);
        if self.durability.flushed == self.log_end {
            self.active_mut().unpin();
        }
        match self.durability.epoch_file {
            EpochFileState::Written(start) => {
                let path = self.path_of(LEADER_EPOCH_CHECKPOINT);
                let tmp = self.path_of(EPOCHS_TMP_FILE);
                self.dir.fs.rename(&tmp, &path).map_err(LogError::io("replace", &path))?;
                self.seals.epoch_crcs[0] = self.seals.epoch_crcs[1];
                self.durability.epoch_file = EpochFileState::Renamed(start);
                self.durability.add_dir(self.dir.root.to_path_buf());
            }
            EpochFileState::Renamed(_) if self.durability.dirty_dirs.is_empty() => {
                self.durability.epoch_file = EpochFileState::Saved;
            }
            _ => {}
        }
        // Use the recovery point, which waits for the epochs: their file may predate a truncation.
        match self.seals.on_flushed(&self.dir, self.recovery_point()) {
            Ok(None) => {}
            Ok(Some(file)) => self.durability.add_file(file),
            Err(error) => {
                tracing::debug!(%error, "cannot update the seal file; recovery will scan more")
            }
        }
        Ok(())
    }

    /// Records a failed sync. The data past `flushed` is unknown, both on disk and in the page cache. The log
    /// must be reopened.
    pub fn fail_flush(&mut self, error: &io::Error) {
        self.durability.in_flight = None;
        if is_disk_full(error) && !self.health.needs_reopen() {
            tracing::warn!(dir = %self.dir.root.display(), %error,
                "fsync failed on a full disk; the log will reopen when space is available");
            self.health = LogHealth::Full;
            self.tail.clear();
        } else {
            self.abort_change(
                is_out_of_descriptors(error),
                OfflineCause::of("a sync failed", error),
            );
        }
    }

    /// Recovers a replacement for a log in [`LogHealth::Full`], as at startup. The new log has all durable
    /// records, and the later ones that reached the disk.
    ///
    /// # Errors
    ///
    /// The disk is still full, or has failed.
    pub fn reopen(&self, now: Now) -> Result<Self, LogError> {
        let folder = &self.dir;
        let context = OpenContext {
            recovery_point: self.recovery_point(),
            log_start: Some(self.log_start_to_checkpoint()),
            tiered_range: self.tiered_range,
            topic_id: self.topic_id,
            // A failed sync loses blocks in any order, as a power cut does.
            unsynced_damage: UnsyncedDamage::Truncate,
            ..OpenContext::new(now, self.resources())
        };
        let (fs, dir) = (Arc::clone(&folder.fs), folder.root.to_path_buf());
        Self::open(fs, dir, self.settings.clone(), &context).map(|(log, _)| log)
    }

    /// Whether the log has unsynced changes.
    #[must_use]
    pub fn needs_flush(&self) -> bool {
        self.durability.flushed < self.log_end
            || !self.durability.dirty_files.is_empty()
            || !self.durability.dirty_dirs.is_empty()
            || self.durability.epoch_file != EpochFileState::Saved && self.may_write_epochs()
    }

    /// A damaged log has dropped the epochs after the damage. The file keeps them, in case the damaged
    /// segment is restored.
    const fn may_write_epochs(&self) -> bool {
        !matches!(self.health, LogHealth::Damaged(_))
    }

    /// Whether only new files await a flush, as in a new log without appends. They stay open until the flush.
    #[must_use]
    pub fn holds_new_files(&self) -> bool {
        let holds = !self.durability.dirty_files.is_empty() || self.active().pinned().is_some();
        holds && self.durability.flushed == self.log_end
    }

    /// Whether a closed segment is unflushed. Such a segment is not compacted, and recovery scans it. A
    /// caller that does not otherwise flush (`page-cache`) flushes then, as Kafka does after each roll
    /// (`UnifiedLog.roll`).
    #[must_use]
    pub fn closed_needs_flush(&self) -> bool {
        self.durability.flushed < self.active().base()
    }

    /// The offset for `recovery-point-offset-checkpoint`, where recovery starts. At most
    /// [`flushed`](Self::flushed).
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        match self.durability.epoch_file {
            EpochFileState::Saved => self.durability.flushed,
            EpochFileState::Stale(start)
            | EpochFileState::Written(start)
            | EpochFileState::Renamed(start) => self.durability.flushed.min(start),
        }
    }

    /// The highest offset up to which the log is known to have been durable, even if it now ends earlier.
    #[must_use]
    pub const fn max_recovery_point(&self) -> Offset {
        self.durability.max_recovery_point()
    }

    /// Whether `flush.messages` or `flush.ms` requires a flush, given the time since the last one.
    #[must_use]
    pub fn flush_due(&self, since_last: std::time::Duration) -> bool {
        let unflushed = self.log_end.since(self.durability.flushed);
        let by_count = self
            .settings
            .flush_messages
            .is_some_and(|limit| u64::try_from(unflushed).is_ok_and(|count| count >= limit));
        let by_age = self.settings.flush_age.is_some_and(|limit| since_last >= limit);
        unflushed > 0 && (by_count || by_age)
    }

    /// Writes the appends of a copy to the disk in background steps, so that its flush delays no commit. It
    /// blocks, so the log must not be one that clients use.
    pub fn write_back(&self, queue: &DiskQueue) {
        let files = self.durability.dirty_files.iter().chain(self.active().pinned());
        queue.write_back(
            Priority::Background(Work::Copy),
            &Vec::from_iter(files.map(|file| &**file)),
        );
    }

    /// Flushes on the caller's thread; for opening, closing and tests.
    ///
    /// # Errors
    ///
    /// A sync failed: the log is offline.
    pub fn flush_now(&mut self) -> Result<(), LogError> {
        // At most two rounds. The second makes the epoch checkpoint's rename durable.
        for _ in 0..2 {
            let job = self.begin_flush()?;
            let synced = job
                .files
                .iter()
                .try_for_each(|file| file.sync_data())
                .and_then(|()| job.dirs.iter().try_for_each(|dir| self.dir.fs.sync_dir(dir)));
            if let Err(error) = synced {
                self.fail_flush(&error);
                return Err(LogError::io("sync", &self.dir.root)(error));
            }
            self.complete_flush(job.up_to)?;
            if !self.needs_flush() {
                break;
            }
        }
        Ok(())
    }

    /// Writes the epochs to the temporary checkpoint file, if they changed.
    fn write_epochs(&mut self) -> Result<(), LogError> {
        if !self.may_write_epochs() {
            return Ok(());
        }
        let start = match self.durability.epoch_file {
            EpochFileState::Stale(start) => start,
            EpochFileState::Written(start) => {
                // The previous job was not completed, so the file joins the new job.
                self.durability.epoch_file = EpochFileState::Stale(start);
                start
            }
            EpochFileState::Saved | EpochFileState::Renamed(_) => return Ok(()),
        };
        let path = self.path_of(EPOCHS_TMP_FILE);
        let text = self.epochs.to_text();
        let file =
            self.dir.write_small(&path, text.as_bytes()).map_err(LogError::io("write", &path))?;
        self.durability.add_file(file);
        let seals = self
            .seals
            .record_epochs(&self.dir, &text, start)
            .map_err(LogError::io("write the seals of", &self.dir.root))?;
        self.durability.add_file(seals);
        self.durability.epoch_file = EpochFileState::Written(start);
        Ok(())
    }

    /// Changes the epochs. `from` is the first offset whose epoch may change.
    pub(super) fn change_epochs(
        &mut self,
        from: Offset,
        change: impl FnOnce(&mut LeaderEpochCache) -> bool,
    ) {
        if change(&mut self.epochs) {
            self.durability.epochs_changed(from);
        }
    }
}

/// The temporary epoch checkpoint, with the suffix that Kafka uses.
pub(super) const EPOCHS_TMP_FILE: &str = "leader-epoch-checkpoint.tmp";
