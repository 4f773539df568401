//! The steps of a rebuild that need the partition's lock. The broker's repair task calls them in order.
//!
//! Unlike a snapshot, a rebuilt log may end with records that are not committed, so the swap commits nothing.

use std::sync::Arc;

use ottla_protocol::model::{Now, Offset};
use ottla_storage::log_dir::WriterKind;
use ottla_storage::{
    IncomingLog, IntactRead, IntactRequest, Rebuild, RebuildError, RebuildOptions, ReplaceLogError,
};

use super::{Partition, PartitionError, StateGuard};

impl Partition {
    /// Reads for the rebuild of this replica or another.
    ///
    /// # Errors
    /// The partition is out of service, or the disk fails.
    pub fn read_intact(&self, request: &IntactRequest) -> Result<IntactRead, PartitionError> {
        let located = self.try_inspect(|log, _| log.locate_intact(request))?;
        let read = located.and_then(|located| located.read());
        let mut read = read.inspect_err(|error| self.report_log_error(error))?;
        // Only the start of a group shows that the first segments were deleted on purpose.
        if self.running_group().is_none() {
            read.deleted_below = Offset::ZERO;
        }
        Ok(read)
    }

    /// Accounts for a write to the new log.
    ///
    /// # Errors
    /// The disk is full or hangs.
    pub fn admit_rebuild(&self, bytes: usize) -> Result<(), PartitionError> {
        let health = Arc::clone(&self.lock_unless_suspended()?.dir_handle.health);
        let admitted = health.space().admit(WriterKind::replica_of(&self.name.topic), bytes);
        admitted.map_err(|error| ottla_storage::AppendError::DiskFull(error).into())
    }

    /// # Errors
    /// The partition is out of service, or its disk has no room for a second log.
    pub fn begin_rebuild(
        &self,
        options: RebuildOptions,
        now: Now,
    ) -> Result<Result<Rebuild, RebuildError>, PartitionError> {
        self.admit_rebuild(self.try_inspect(|log, _| log.stored_bytes())? as usize)?;
        self.maintain(|log, _| log.begin_rebuild(self.staging_dir(log)?, options, now))
    }

    /// The group must be stopped and must have purged the entries that changed, and the cleaner's checkpoint
    /// must be reset. Durable on return.
    ///
    /// # Errors
    /// The partition is out of service, or the disk fails.
    pub fn install_rebuilt(
        self: &Arc<Self>,
        new: IncomingLog,
        now: Now,
    ) -> Result<(), PartitionError> {
        let _long = self.long_operation();
        let state = self.lock_unless_suspended()?;
        self.check_writable(&state)?;
        self.swap_rebuilt(state, new, now)
    }

    /// Without a group to stop, the lock keeps appends out from the last batches until the swap. The
    /// cleaner's checkpoint must be reset. Durable on return.
    ///
    /// # Errors
    /// The partition is out of service or has got a group, or the disk fails.
    pub fn finish_unreplicated_rebuild(
        self: &Arc<Self>,
        rebuild: Rebuild,
        now: Now,
    ) -> Result<Result<(), RebuildError>, PartitionError> {
        let _long = self.long_operation();
        let state = self.lock_unless_suspended()?;
        self.check_writable(&state)?;
        self.check_unreplicated(&state)?;
        match state.log.finish_rebuild(rebuild, now) {
            Ok(new) => self.swap_rebuilt(state, new, now).map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    fn swap_rebuilt(
        self: &Arc<Self>,
        mut state: StateGuard<'_>,
        new: IncomingLog,
        now: Now,
    ) -> Result<(), PartitionError> {
        match Self::swap_dirs(&mut state.log, new, now) {
            Ok(old_dir) => {
                self.on_reopened(state);
                self.on_repaired();
                old_dir.remove();
                Ok(())
            }
            Err(ReplaceLogError::Unchanged(error) | ReplaceLogError::Interrupted(error)) => {
                self.handle_log_error(state, &error);
                Err(error.into())
            }
        }
    }
}
