//! The storage side of a snapshot transfer, which ends by replacing a replica's log.
//!
//! `outgoing` streams a log's prefix, and `incoming` receives it into a separate directory. With an `offer`,
//! `continuation` keeps what the receiver has already. The caller provides the transport.
//!
//! Batches are sent as they are stored. The receiver verifies each one and builds its own indexes. Producer
//! state and leader epochs are sent too, because a compacted log's batches are not enough to rebuild them.
//!
//! # Replacing the log
//!
//! ```text
//!   topic-0.<id>-future complete, synced ─> topic-0 becomes topic-0.<id>-delete, synced
//!     ─> topic-0.<id>-future becomes topic-0, synced
//!   crash before the first rename: the old log      after it: startup finishes the replacement
//! ```

mod continuation;
mod incoming;
mod links;
mod offer;
mod outgoing;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::model::{Now, Offset};
use thiserror::Error;

pub use self::continuation::OwnPrefix;
pub(super) use self::incoming::empty_batch;
pub use self::incoming::{IncomingLog, IncomingLogError, StagingContext};
pub use self::offer::{LogManifest, SnapshotOffer};
pub use self::outgoing::{OutgoingLog, OutgoingPlan};
use super::open_context::{OpenContext, Shutdown};
use super::{LogResources, PartitionLog};
use crate::disk_fault::is_disk_fault;
use crate::error::LogError;
use crate::file_name::{MOVED_REPLICA, SNAPSHOT_MARKER_FILE};
use crate::fs::FileSystem;

const MARKER_BYTES_MAX: u64 = 1 << 20;
/// The marker `moving-ID` with an id that no move has, so it protects no `-delete` folder.
const MOVE_SOURCE: &str = "moving-00000000000000000000000000000000";
const MOVE_STATE_BYTES_MAX: u64 = 64 << 20;
/// Why a log could not be replaced.
#[derive(Debug, Error)]
pub enum ReplaceLogError {
    /// The old log is still in use.
    #[error(transparent)]
    Unchanged(LogError),
    /// The log is offline. Reopening it finds the new log.
    #[error("half way: {0}")]
    Interrupted(LogError),
}

/// The directory of a replaced log. Startup also removes it.
#[derive(Debug)]
#[must_use]
pub struct ReplacedDir {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
}

impl ReplacedDir {
    /// Removes the directory. Readers with open files can continue.
    pub fn remove(self) {
        if let Err(error) = self.fs.remove_dir_all(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove an unused incoming log; the next start will retry");
        }
    }
}

impl PartitionLog {
    /// After the log was opened, finds the transactions whose markers are at or above the high watermark. A
    /// read-committed consumer must not see their records until the markers are committed.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn reload_unreplicated_txns(&mut self, high_watermark: Offset) -> Result<(), LogError> {
        if high_watermark >= self.log_end || !self.producers.has_transactions() {
            return Ok(());
        }
        let mut state = self.producers_below(high_watermark)?;
        for index in self.segment_index(high_watermark)..self.segments.len() {
            let from = high_watermark.max(self.segments[index].base());
            self.replay(index, from, &mut state, |_| {})?;
        }
        self.producers.merge_unreplicated(&state);
        Ok(())
    }

    /// Whether an entry with this name exists next to the partition directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn sibling_exists(&self, name: &str) -> Result<bool, LogError> {
        let path = self.dir().with_file_name(name);
        self.dir.fs.exists(&path).map_err(LogError::io("look for", &path))
    }

    pub(super) fn resources(&self) -> Arc<LogResources> {
        let handles = Arc::clone(&self.dir.handles);
        Arc::new(LogResources {
            handles,
            tail: Arc::clone(self.tail.budget()),
            state: self.state_pools(),
        })
    }

    /// Replaces this log with a completely received one from a sibling directory, and renames the old
    /// directory to the given path. Durable on return.
    ///
    /// # Errors
    /// See [`ReplaceLogError`].
    pub fn replace_with(
        &mut self,
        mut incoming: IncomingLog,
        old_dir: &Path,
        now: Now,
    ) -> Result<ReplacedDir, ReplaceLogError> {
        if self.health.needs_reopen() {
            self.check_writable().map_err(ReplaceLogError::Unchanged)?;
        }
        let live = self.dir.root.to_path_buf();
        let refusal = |reason: &str| {
            ReplaceLogError::Unchanged(LogError::io("take in", &live)(io::Error::other(reason)))
        };
        if !incoming.fits(self) {
            return Err(refusal("the log was truncated while the new one shared its files"));
        }
        let is_ready = incoming.complete && incoming.dir.parent() == live.parent();
        let unready = || refusal("the new log is incomplete, or in another log directory");
        let mut log = incoming.log.take_if(|_| is_ready).ok_or_else(unready)?;
        let max_point = self.durability.max_recovery_point();
        let end = if incoming.ends_early { max_point } else { log.log_end };
        let was_cleaned =
            incoming.shared.as_ref().is_some_and(|(_, version)| version.was_cleaned(self));
        log.outdate_checkpoints(was_cleaned, end, max_point)
            .map_err(|error| ReplaceLogError::Unchanged(LogError::io("write", log.dir())(error)))?;
        log.segments.iter_mut().for_each(|segment| segment.close_handles(&log.dir));
        let root = live.parent().unwrap_or(&live).to_path_buf();
        let fs = Arc::clone(&self.dir.fs);
        let interrupted = |log: &mut Self, error: LogError| {
            log.go_offline(error.offline_cause("cannot replace the log's directory"));
            ReplaceLogError::Interrupted(error)
        };
        let moved = match fs.rename(&live, old_dir) {
            // The rename had no effect.
            Err(error) if !is_disk_fault(&error) => {
                return Err(ReplaceLogError::Unchanged(LogError::io("rename", &live)(error)));
            }
            moved => moved.and_then(|()| fs.sync_dir(&root)),
        };
        // From here on, a failure leaves the directory for startup to keep or remove.
        let new_dir = std::mem::take(&mut incoming.dir);
        moved.map_err(|error| interrupted(self, LogError::io("rename", &live)(error)))?;
        let renamed = fs.rename(&new_dir, &live).and_then(|()| fs.sync_dir(&root));
        let reopened = renamed.map_err(LogError::io("rename", &new_dir)).and_then(|()| {
            let context = OpenContext {
                recovery_point: end,
                log_start: Some(log.log_start),
                tiered_range: log.tiered_range,
                shutdown: Shutdown::Clean,
                topic_id: self.topic_id,
                ..OpenContext::new(now, self.resources())
            };
            Self::open(Arc::clone(&fs), live.clone(), self.settings.clone(), &context)
        });
        let (new_log, _) = reopened.map_err(|error| interrupted(self, error))?;
        for segment in self.segments.iter_mut() {
            segment.close_handles(&self.dir);
        }
        let truncations = std::mem::take(&mut self.truncations);
        *self = new_log;
        if max_point > end {
            self.durability.raise_max_recovery_point(max_point);
            self.seals.track_truncation(end, max_point);
        }
        // Invalidate any cleaning in progress.
        self.truncations = truncations;
        self.truncations.record(Offset::ZERO);
        self.finish_change();
        Ok(ReplacedDir { fs, dir: old_dir.to_path_buf() })
    }

    /// Durably records which checkpoints of the log that this one replaces do not apply to it.
    fn outdate_checkpoints(
        &mut self,
        was_cleaned: bool,
        end: Offset,
        max_point: Offset,
    ) -> io::Result<()> {
        if was_cleaned {
            // The cleaner's checkpoint has moved on since the segments were linked.
            self.seals.cleaner.is_replacement = true;
            self.seals.write_bounds(&self.dir, self.seals.compacted)?.sync_data()?;
        }
        if max_point > end {
            // A checkpointed recovery point may be past the end of the new log.
            let base = self.active().base();
            self.seals.sync_truncation(&self.dir, &[base], end, max_point)?;
        }
        Ok(())
    }

    /// The marker passed to [`IncomingLog::finish`], if this log arrived by snapshot transfer and
    /// [`Self::remove_snapshot_marker`] was not called since.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn snapshot_marker(&self) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.path_of(SNAPSHOT_MARKER_FILE);
        self.dir.read_small(&path, MARKER_BYTES_MAX).map_err(LogError::io("read", &path))
    }

    /// Removes the snapshot marker. It may reappear after a crash.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_snapshot_marker(&self) -> Result<(), LogError> {
        let path = self.path_of(SNAPSHOT_MARKER_FILE);
        self.dir.remove(&path).map_err(LogError::io("remove", &path))
    }

    /// Stores the replica state that moves with this log to another log directory. Durable on return.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_move_state(&self, state: &[u8]) -> Result<(), LogError> {
        let path = self.path_of(MOVED_REPLICA);
        let written = self.dir.write_small(&path, state).and_then(|file| file.sync_data());
        written.map_err(LogError::io("write", &path))?;
        self.dir.fs.sync_dir(self.dir()).map_err(LogError::io("sync", self.dir()))
    }

    /// Lets [`Self::is_move_source`] tell this folder from one that is created later. Durable on return.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn mark_as_move_source(&self) -> Result<(), LogError> {
        let path = self.path_of(MOVE_SOURCE);
        let written = self.dir.write_small(&path, &[]).and_then(|file| file.sync_data());
        let synced = written.and_then(|()| self.dir.fs.sync_dir(self.dir()));
        synced.map_err(LogError::io("create", &path))
    }

    /// # Errors
    /// The folder cannot be read.
    pub fn is_move_source(&self) -> Result<bool, LogError> {
        let path = self.path_of(MOVE_SOURCE);
        self.dir.fs.exists(&path).map_err(LogError::io("find", &path))
    }

    /// The state stored by [`Self::write_move_state`], until [`Self::remove_move_state`] removes it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_move_state(&self) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.path_of(MOVED_REPLICA);
        self.dir.read_small(&path, MOVE_STATE_BYTES_MAX).map_err(LogError::io("read", &path))
    }

    /// Removes the move state. Durable on return, because the state becomes stale.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_move_state(&self) -> Result<(), LogError> {
        let path = self.path_of(MOVED_REPLICA);
        let removed = self.dir.remove(&path).and_then(|()| self.dir.fs.sync_dir(self.dir()));
        removed.map_err(LogError::io("remove", &path))
    }
}

#[cfg(test)]
mod tests;
