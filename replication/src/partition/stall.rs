//! Suspends a partition whose disk hangs, and provides accessors that do not wait for that disk.
//!
//! `replicas/stalls` detects the hang.
//!
//! Invariant: suspending and resuming wait for no lock that is held across a file operation, and change
//! nothing on the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use ottla_config::topic::Durability;
use ottla_leaders::health::HealthEvent;
use ottla_storage::PartitionLog;
use ottla_storage::activity::DiskActivity;

use super::{Partition, PartitionError, StateGuard, Watermarks};

/// A lock that is taken at this many samples in a row is held by a thread that waits for the disk.
const LOCKED_SAMPLES: u8 = 4;

#[derive(Debug, Default)]
pub(super) struct Stall {
    locked_samples: AtomicU8,
    /// The other replicas go on without this one.
    is_replaced: AtomicBool,
}

impl Partition {
    /// As [`Self::inspect`], but gives up when the replica is suspended.
    ///
    /// # Errors
    /// The partition is suspended, offline or deleted.
    pub fn try_inspect<T>(
        &self,
        read: impl FnOnce(&PartitionLog, Watermarks) -> T,
    ) -> Result<T, PartitionError> {
        let state = self.lock_unless_suspended()?;
        self.check_readable(&state)?;
        Ok(read(&state.log, state.watermarks()))
    }

    /// Waits until the partition's lock is free; false if the replica is suspended instead.
    #[must_use]
    pub fn is_responsive(&self) -> bool {
        !self.is_suspended() && self.lock_unless_suspended().is_ok()
    }

    pub(super) fn lock_unless_suspended(&self) -> Result<StateGuard<'_>, PartitionError> {
        self.state.lock_unless(|| self.is_suspended()).ok_or_else(|| match self.running_group() {
            Some(_) => PartitionError::NotLeader(self.name.clone()),
            None => PartitionError::Suspended(self.name.clone()),
        })
    }

    pub(crate) fn disk(&self) -> Arc<DiskActivity> {
        Arc::clone(self.state.lock().dir_handle.health.activity())
    }

    /// The bytes appended since the log was opened; `None` while the lock is taken.
    pub(crate) fn appended_bytes(&self) -> Option<u64> {
        Some(self.state.try_lock()?.bytes_appended)
    }

    /// The log's local size, and the bytes appended since it was opened; `None` if it cannot be read.
    #[must_use]
    pub fn size_and_appended_bytes(&self) -> Option<(u64, u64)> {
        let state = self.lock_unless_suspended().ok()?;
        self.check_readable(&state).ok()?;
        Some((state.log.size_bytes(), state.bytes_appended))
    }

    /// Whether commits wait for syncs; `None` while the lock is taken.
    pub(crate) fn needs_syncs(&self) -> Option<bool> {
        Some(self.state.try_lock()?.durability != Durability::PageCache)
    }

    /// Whether a hanging disk keeps this replica from committing.
    pub(crate) fn needs_disk(&self) -> bool {
        self.is_suspended() || self.needs_syncs() == Some(true)
    }

    /// Records whether the other replicas go on without this one, whose disk hangs.
    pub(crate) fn set_replaced(&self, is_replaced: bool) {
        self.stall.is_replaced.store(is_replaced, Ordering::Relaxed);
    }

    /// Called at each sample while the disk hangs. With `only_syncs`, a replica keeps running unless the
    /// others go on without it.
    pub(crate) fn on_disk_hang(&self, only_syncs: bool) {
        let samples = &self.stall.locked_samples;
        let before = samples.load(Ordering::Relaxed);
        let locked = if self.needs_syncs().is_none() { before.saturating_add(1) } else { 0 };
        samples.store(locked, Ordering::Relaxed);
        let is_replaced = self.stall.is_replaced.load(Ordering::Relaxed);
        if only_syncs && locked < LOCKED_SAMPLES && !is_replaced {
            return;
        }
        self.change_health(HealthEvent::DiskHangs);
        // No further proposals come, and producers for other disks need the pool.
        if let Some(group) = self.running_group() {
            group.release_proposal_memory();
        }
    }

    /// Resumes the replica once the disk responds again.
    pub(crate) fn resume(&self) {
        self.stall.locked_samples.store(0, Ordering::Relaxed);
        self.set_replaced(false);
        self.change_health(HealthEvent::DiskResponds);
    }

    /// This replica no longer leads. If the lock is taken, waiting requests find that out by themselves.
    pub(crate) fn forget_leader(&self) {
        if self.change_leader(|leader| leader.take_if(|leader| *leader == self.node)).is_some()
            && let Some(state) = self.state.try_lock()
        {
            self.release_waiters(state);
        }
    }

    /// Releases the requests that [`Self::forget_leader`] had to leave waiting. It waits for the lock.
    pub(crate) fn release_remaining_waiters(&self) {
        if let Ok(state) = self.lock_unless_suspended() {
            self.release_waiters(state);
        }
    }

    /// This replica leads again, in the same epoch.
    pub(crate) fn restore_leader(&self) {
        self.change_leader(|leader| *leader = Some(self.node));
    }
}
