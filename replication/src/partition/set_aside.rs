//! Empties or truncates a partition's log, and keeps its records in another folder. The callers decide when.

use ottla_protocol::model::{Now, Offset};
use ottla_storage::LogError;
use ottla_storage::log::TruncatedReplica;
use ottla_storage::log_dir::SetAsideCause;

use super::{Partition, PartitionError};

impl Partition {
    /// As [`ottla_storage::PartitionLog::set_aside`]. No group may be running on the log.
    ///
    /// # Errors
    /// The partition is offline, or its disk fails.
    pub fn set_log_aside(
        &self,
        from: Offset,
        cause: SetAsideCause,
        now: Now,
    ) -> Result<(), PartitionError> {
        let end = self.log_end();
        let _long = self.long_operation();
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        state.dir_handle.health.on_stray_dir();
        let path = match state.log.set_aside(&self.name, from, cause, now) {
            Ok(path) => path,
            Err(error) => return Err(self.handle_error(state, error.into())),
        };
        self.on_log_emptied(&mut state);
        if let Some(path) = path {
            tracing::error!(partition = %self.name, path = %path.display(), %end, ?cause,
                "set aside records that the partition's leader lacks; save them with `ottla log export`, \
                 then delete the folder");
        }
        Ok(())
    }

    /// As [`ottla_storage::PartitionLog::truncate_into_folder`], before a group runs on the log.
    pub(crate) fn truncate_into_folder(
        &self,
        offset: Option<Offset>,
        replica: TruncatedReplica,
        now: Now,
    ) -> Result<(), LogError> {
        self.state.lock().dir_handle.health.on_stray_dir();
        let kept =
            self.truncate_with(|log| log.truncate_into_folder(&self.name, offset, replica, now))?;
        if let Some(path) = kept {
            tracing::warn!(partition = %self.name, path = %path.display(),
                "keeping the truncated records until the replica has caught up");
        }
        Ok(())
    }
}
