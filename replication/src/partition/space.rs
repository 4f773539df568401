//! Checks a partition's writes against the free space of its disk, and the memory for its state.
//!
//! The limits are in the directory's `ottla_storage::log_dir::SpaceGuard`.

use std::sync::Arc;

use ottla_platform::memory::Reservation;
use ottla_protocol::model::ProducerId;
use ottla_storage::AppendError;
use ottla_storage::log_dir::WriterKind;

use super::{Partition, PartitionError};

impl Partition {
    /// Accounts for a producer's batch. This runs before Raft, where even a rejected batch takes an entry.
    ///
    /// # Errors
    /// The disk is full or hangs, or tiered storage may be ahead of the partition.
    pub fn admit_produce(&self, bytes: usize) -> Result<(), PartitionError> {
        self.admit_produce_from(None, bytes)
    }

    /// As [`Self::admit_produce`], for a batch that may have a producer id.
    ///
    /// # Errors
    /// Also if there is no memory for a producer that is new to this partition.
    pub fn admit_produce_from(
        &self,
        producer: Option<ProducerId>,
        bytes: usize,
    ) -> Result<(), PartitionError> {
        let state = self.lock_unless_suspended()?;
        if let Some(producer) = producer {
            state.log.admit_producer(producer)?;
        }
        if state.newer_list().is_some() || state.missing_own_uploads().is_some() {
            return Err(PartitionError::BehindStore(self.name.clone()));
        }
        if state.awaits_store || self.awaits_startup_check() {
            return Err(PartitionError::AwaitsStore(self.name.clone()));
        }
        let admitted = state.dir_handle.health.space().admit(WriterKind::Producer, bytes);
        admitted.map_err(|error| AppendError::DiskFull(error).into())
    }

    /// Charges memory of this replica that its log does not count.
    pub(crate) fn charge_memory(&self, bytes: usize) -> Reservation {
        self.state.lock().log.state_pools().replicas.charge(bytes)
    }

    /// Uses the disk's reserve if these bytes of metadata would not fit; returns whether they do.
    pub fn ensure_space(&self, bytes: usize) -> bool {
        let health = Arc::clone(&self.state.lock().dir_handle.health);
        health.space().ensure_space(bytes)
    }
}
