//! Switches a running partition to a copy of its log in another log directory.
//!
//! The switch happens under the partition's lock. This module does not make the copy.
//!
//! Invariant: the new log durably holds every record of the old one before the switch. So acknowledged
//! records are kept, and records that waited for a flush are committed.

use std::sync::Arc;

use ottla_storage::{LogError, PartitionLog};

use super::flushing::LogFlush;
use super::group::CommitRule;
use super::{Partition, PartitionError, Wakeups};
use crate::dir_handle::LogDirHandle;

/// The new log and its log directory.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub log: PartitionLog,
    pub dir_handle: LogDirHandle,
}

/// Why a log was not replaced.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RelocateError {
    /// The partition keeps using its current log.
    #[error(transparent)]
    Unchanged(LogError),
    /// The current log must no longer be used. The partition is offline until the next startup, which finds
    /// one of the two logs.
    #[error("half way: {0}")]
    Incomplete(LogError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

impl Partition {
    /// Replaces the log with the result of `make`. No group may be running on it. Appends and reads wait
    /// meanwhile.
    pub(crate) fn relocate(
        self: &Arc<Self>,
        make: impl FnOnce(&PartitionLog) -> Result<Replacement, RelocateError>,
    ) -> Result<(), RelocateError> {
        self.discard_staged();
        let _long = self.long_operation();
        // A remote state file that is being written must move with the log.
        let _guard = self.saved_remote_state.lock();
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        let unreplicated = match &state.commit_rule {
            CommitRule::Unreplicated => true,
            // The caller must have stopped the group.
            CommitRule::Group(_) if self.group.read().is_none() => false,
            CommitRule::Group(_) => return Err(PartitionError::NotLeader(self.name.clone()).into()),
        };
        let Replacement { mut log, dir_handle } = match make(&state.log) {
            Ok(replacement) => replacement,
            Err(error) => {
                drop(state);
                if matches!(error, RelocateError::Incomplete(_)) {
                    self.take_offline();
                }
                return Err(error);
            }
        };
        log.on_high_watermark(state.high_watermark);
        state.log.release_files();
        state.log = log;
        state.dir_handle = dir_handle;
        state.flush = Arc::new(LogFlush::new(Arc::downgrade(self)));
        let (end, bytes) = (state.log.log_end(), state.bytes_appended);
        let wakeups = match unreplicated {
            true => self.advance_high_watermark(&mut state, end, bytes),
            // The group decides commits, once it has restarted.
            false => Wakeups::default(),
        };
        drop(state);
        wakeups.notify();
        Ok(())
    }
}
