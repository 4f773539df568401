//! Writes and prunes producer snapshots, and closes a log cleanly so that the next open needs no recovery.
//!
//! The snapshot format is in `producer_state`.

use std::sync::Arc;

use ottla_protocol::model::{Now, Offset};

use super::PartitionLog;
use crate::error::LogError;
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::fs::{File, OpenMode};
use crate::producer_state::snapshot::{self, Expiry};
use crate::segment::Segment;

/// The number of snapshots kept in addition to those at segment base offsets.
const EXTRA_SNAPSHOTS: usize = 2;
/// How many surplus snapshots one call removes.
const REMOVALS_MAX: usize = 32;
/// Replaying fewer offsets once costs less than a new file for the partition at every checkpoint.
const SNAPSHOT_AFTER: i64 = 16;

impl PartitionLog {
    /// Whether enough was appended since the last producer snapshot for another to pay off.
    #[must_use]
    pub fn producer_snapshot_due(&self) -> bool {
        let last = self.snapshots.last().copied().unwrap_or_else(|| self.segments[0].base());
        self.log_end.since(last) >= SNAPSHOT_AFTER
    }

    /// Writes a producer snapshot if one is due, to bound the replay after a restart. No flush waits for it:
    /// if a power loss damages it, recovery starts from an older one.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn checkpoint_producers(&mut self) -> Result<(), LogError> {
        let is_outdated = self.durability.has_outdated_snapshot;
        if is_outdated && self.log_end == self.active().base() {
            self.replace_base_snapshot()?;
        } else if is_outdated || self.producer_snapshot_due() {
            self.write_producer_snapshot()?;
            self.durability.unsynced_snapshot = Some(self.log_end);
        }
        Ok(())
    }

    /// The snapshot at a segment's base may be the only record of what came before, so a power loss must
    /// leave the old one or the new one. This waits until no flush has the old one's handle.
    fn replace_base_snapshot(&mut self) -> Result<(), LogError> {
        if self.needs_flush() || self.durability.is_flushing() {
            return Ok(());
        }
        let name = SegmentFileName::live(self.log_end, FileKind::ProducerSnapshot);
        let (path, staged) =
            (self.dir.path(name), self.dir.path(name.with_stage(FileStage::Cleaned)));
        let written = self.dir.write_small(&staged, &snapshot::encode(&self.producers));
        written
            .and_then(|file| file.sync_data())
            .and_then(|()| self.dir.fs.rename(&staged, &path))
            .map_err(LogError::io("replace", &path))?;
        self.snapshots.insert(self.log_end);
        self.durability.has_outdated_snapshot = false;
        Ok(())
    }

    /// Writes a producer snapshot at the log end offset. The next flush makes it durable. Every roll calls
    /// this.
    ///
    /// # Errors
    ///
    /// The file cannot be written. No data is lost, but recovery replays more.
    pub fn take_producer_snapshot(&mut self) -> Result<(), LogError> {
        if self.durability.unsynced_snapshot.take_if(|at| *at == self.log_end).is_some()
            || !self.snapshots.contains(&self.log_end)
        {
            let file = self.write_producer_snapshot()?;
            self.durability.add_file(file);
            self.durability.add_dir(self.dir.root.to_path_buf());
        }
        Ok(())
    }

    fn write_producer_snapshot(&mut self) -> Result<Arc<dyn File>, LogError> {
        let offset = self.log_end;
        let path = self.dir.path(SegmentFileName::live(offset, FileKind::ProducerSnapshot));
        let file =
            self.dir.write_small(&path, &snapshot::encode(&self.producers)).map_err(|error| {
                // Best effort: the CRC would also reveal a partial snapshot.
                let _ = self.dir.remove(&path);
                self.durability.unsynced_snapshot = Some(offset);
                LogError::io("write", &path)(error)
            })?;
        self.snapshots.insert(offset);
        self.extra_snapshots.insert(offset);
        self.durability.has_outdated_snapshot = false;
        self.prune_snapshots();
        Ok(file)
    }

    /// Makes the producer snapshot at the base of segment `index` durable, before earlier batches are
    /// removed. After a power failure it is the only record of transactions open at that offset, and of the
    /// last batches of producers that have been idle since. Also syncs the directory.
    pub(super) fn sync_producer_snapshot(&mut self, index: usize) -> Result<(), LogError> {
        let next = self.segments[index].base();
        let path = self.dir.path(SegmentFileName::live(next, FileKind::ProducerSnapshot));
        let open = |mode| self.dir.fs.open(&path, mode).map_err(LogError::io("open", &path));
        // Rebuild the snapshot if a power failure lost or damaged it.
        let file = match self.read_snapshot(next, Expiry::Never)? {
            Some(_) => open(OpenMode::ReadWrite)?,
            None => {
                let state = match self.producers_at(next, index) {
                    Ok(state) => state,
                    // Damage must not prevent the segment's removal forever.
                    Err(LogError::Damaged(damage)) => {
                        tracing::warn!(%damage, "removing an unreadable segment without a producer snapshot");
                        return self.sync_dir();
                    }
                    Err(error) => return Err(error),
                };
                self.dir
                    .write_small(&path, &snapshot::encode(&state))
                    .map_err(LogError::io("write", &path))?
            }
        };
        self.snapshots.insert(next);
        if let Err(error) = file.sync_data() {
            self.fail_flush(&error);
            return Err(LogError::io("sync", &path)(error));
        }
        self.sync_dir()
    }

    /// Keeps the snapshots at segment base offsets, from which a single segment's state can be rebuilt, and
    /// the newest of the others. The next segment deletion removes the snapshots of deleted segments.
    fn prune_snapshots(&mut self) {
        self.retain_extra_snapshots();
        let extra: Vec<Offset> = self.extra_snapshots.iter().copied().collect();
        // A cleaning may have merged hundreds of segments, and appends wait. Later rolls remove the rest.
        let surplus = extra.len().saturating_sub(EXTRA_SNAPSHOTS).min(REMOVALS_MAX);
        for offset in &extra[..surplus] {
            let name = SegmentFileName::live(*offset, FileKind::ProducerSnapshot);
            if self.dir.remove(&self.dir.path(name)).is_ok() {
                self.snapshots.remove(offset);
            }
        }
    }

    /// Reduces `extra_snapshots` to the snapshots that exist and lie within a segment.
    pub(super) fn retain_extra_snapshots(&mut self) {
        let Self { segments, snapshots, extra_snapshots, .. } = self;
        extra_snapshots.retain(|offset| {
            snapshots.contains(offset)
                && matches!(segments.binary_search_by_key(offset, Segment::base), Err(1..))
        });
    }

    /// Flushes the log and seals every segment, so that opening with
    /// [`Shutdown::Clean`](super::Shutdown::Clean) reads almost nothing. The log may still be used
    /// afterwards, but the shutdown is then no longer clean.
    ///
    /// # Errors
    ///
    /// A write or sync failed, or the log is damaged or offline. The next open must treat the shutdown as
    /// unclean.
    pub fn close_clean(&mut self, now: Now) -> Result<(), LogError> {
        CloseStep::ALL.into_iter().try_for_each(|step| self.close_step(step, now))
    }

    /// Runs one step of [`Self::close_clean`], so that a caller can close many logs and flush them together
    /// between steps. Flushes here if the previous step is not yet durable.
    ///
    /// # Errors
    ///
    /// The same as for a clean close. The caller must not run further steps.
    pub fn close_step(&mut self, step: CloseStep, now: Now) -> Result<(), LogError> {
        self.check_writable()?;
        let unflushed = self.needs_flush() || self.durability.is_flushing();
        if step != CloseStep::WriteState && unflushed {
            self.flush_now()?;
        }
        let dir = self.dir.root.to_path_buf();
        match step {
            CloseStep::WriteState => {
                self.producers.expire(now.wall, self.settings.producer_id_expiration);
                let has_records = self.segments.iter().any(|segment| segment.size() > 0);
                if has_records || !self.producers.is_empty() {
                    self.take_producer_snapshot()?;
                }
                // A segment that still has its seal was not written since it was sealed.
                if self.active().size() > 0 && self.active().seal().is_none() {
                    // A roll would give up after one step. It reports the error.
                    drop(self.ensure_indexes(self.segments.len() - 1));
                    self.seal_active();
                }
            }
            CloseStep::WriteSeals => {
                self.seals.commit_epochs(&self.epochs.to_text());
                let seals = self.segments.iter().filter_map(Segment::seal);
                let written = self.seals.write_tmp(&self.dir, seals);
                if let Some(file) = written.map_err(LogError::io("write the seals of", &dir))? {
                    self.durability.add_file(file);
                }
            }
            CloseStep::RenameSeals => {
                let renamed = self.seals.rename_tmp(&self.dir);
                if renamed.map_err(LogError::io("replace the seals of", &dir))? {
                    self.durability.add_dir(dir);
                }
            }
            CloseStep::End => {}
        }
        Ok(())
    }
}

/// The steps of a clean close. Each runs once the previous one is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseStep {
    /// Writes the state that is only in memory.
    WriteState,
    /// Writes the seals of all segments to a temporary file.
    WriteSeals,
    /// Renames the temporary file into place.
    RenameSeals,
    /// Nothing is left to do.
    End,
}

impl CloseStep {
    pub const ALL: [Self; 4] = [Self::WriteState, Self::WriteSeals, Self::RenameSeals, Self::End];
}
