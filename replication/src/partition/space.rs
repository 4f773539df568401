//! A partition's writes against the free space of its disk.
//!
//! Owns: finding the directory's guard. Never: a limit (`ottla_storage::log_dir::SpaceGuard` has them).

use std::sync::Arc;

use ottla_storage::AppendError;
use ottla_storage::log_dir::Writer;

use super::{Partition, PartitionError};

impl Partition {
    /// Accounts for a producer's batch. It comes before Raft, where even a refused batch takes an entry.
    ///
    /// # Errors
    /// The disk is full, or hangs.
    pub fn admit_produce(&self, bytes: usize) -> Result<(), PartitionError> {
        let admitted =
            self.lock_unless_suspended()?.home.health.space().admit(Writer::Producer, bytes);
        admitted.map_err(|error| AppendError::DiskFull(error).into())
    }

    /// Uses the disk's reserve if these bytes of metadata would not fit; returns whether they do.
    pub fn make_room(&self, bytes: usize) -> bool {
        let health = Arc::clone(&self.state.lock().home.health);
        health.space().make_room(bytes)
    }
}
