//! Starts the log of a restored partition after the records that exist only in tiered storage.
//!
//! The caller supplies the remote state. A compacted partition gets its batches back instead.
//!
//! Invariant: the remote state is written last and is durable on return. If a restart does not find it, the
//! restore is repeated.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::model::{Now, Offset, Timestamp};
use ottla_storage::leader_epoch::EpochEntry;

use super::remote::write_remote_state_file;
use super::{Partition, PartitionError, RemoteState};

impl Partition {
    /// Starts a log that never had a record at the remote state's uploaded offset, with the leader epochs of
    /// the earlier records. Does nothing to any other log. Call it before a group runs on the log and before
    /// clients see it. A group that adopts the log takes over the remote state.
    ///
    /// # Errors
    /// A disk error, or the partition is offline or deleted.
    pub fn restore_from_remote(
        &self,
        remote: RemoteState,
        epochs: &[EpochEntry],
        now: Now,
    ) -> Result<(), PartitionError> {
        let file = {
            let mut state = self.state.lock();
            self.check_writable(&state)?;
            if state.remote.is_some() || state.log.log_start() != state.log.log_end() {
                return Ok(());
            }
            let (start, epoch) = (remote.uploaded, state.epoch);
            if let Err(error) = state.log.truncate_fully_and_start_at(start, now) {
                return Err(self.handle_error(state, error.into()));
            }
            // Epochs are kept from the remote start offset on.
            state.log.set_tiered_range(Some(remote.tier()));
            for entry in epochs {
                state.log.assign_epoch(entry.epoch, entry.start);
            }
            state.log.assign_epoch(epoch, start);
            state.high_watermark = start;
            state.log.on_high_watermark(start);
            self.publish_watermarks(&state);
            // The remote state goes into the log's directory, which may not be durable yet.
            if let Err(error) = state.log.flush_now() {
                return Err(self.handle_error(state, error.into()));
            }
            state.log.remote_state_file()
        };
        write_remote_state_file(&file, self.group_id(), &remote).map_err(|error| {
            self.report_log_error(&error);
            PartitionError::Log(error)
        })?;
        self.install_remote_state(Some(remote));
        Ok(())
    }

    /// Appends batches from the backup of a compacted partition, after emptying the log if `restart_at`
    /// is set. The call that reaches the end of `offsets` makes the log durable and ready to be served,
    /// and later calls do nothing.
    ///
    /// # Errors
    /// A disk error, an invalid batch, or the partition is offline or deleted.
    pub fn restore_batches(
        &self,
        restart_at: Option<Offset>,
        batches: &[Bytes],
        offsets: Range<Offset>,
        now: Now,
    ) -> Result<(), PartitionError> {
        // The partition takes no appends until it is restored.
        let _long = self.long_operation();
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        if state.log.log_end() >= offsets.end {
            return Ok(());
        }
        let mut append = || -> Result<(), PartitionError> {
            if let Some(start) = restart_at {
                state.log.truncate_fully_and_start_at(start, now)?;
                state.high_watermark = start;
            }
            for batch in batches {
                state.log.append_as_follower(batch, now)?;
            }
            let (end, epoch) = (state.log.log_end(), state.epoch);
            if end >= offsets.end {
                state.high_watermark = end;
                state.log.on_high_watermark(end);
                state.log.advance_log_start(offsets.start)?;
                state.log.assign_epoch(epoch, end);
                // Running producers are ahead of the restored sequence numbers, and would be rejected.
                state.log.expire_producers(Timestamp(i64::MAX));
                state.log.roll(now)?;
            }
            state.log.flush_now()?;
            Ok(())
        };
        if let Err(error) = append() {
            return Err(self.handle_error(state, error));
        }
        self.publish_watermarks(&state);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
