//! Makes a heavy write or a background read wait until its partition's disk has room for it.
//!
//! The disk's queue decides who is next. A wait never fails: at its timeout, or when the disk hangs, the
//! write goes ahead and meets the same checks as any other.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::topic::Durability;
use ottla_storage::disk_queue::{DiskQueue, Waiter, Writer};

use super::Partition;
use crate::dir_handle::LogDirHandle;

/// A disk that is too far behind to take a write at once.
#[derive(Debug)]
pub struct BusyDisk(pub(crate) LogDirHandle);

impl Partition {
    /// The disk for which a write of `bytes` has to wait, if any. `page-cache` topics wait for no flush, so
    /// the kernel slows them down instead.
    #[inline]
    #[must_use]
    pub fn busy_disk(&self, bytes: usize) -> Option<BusyDisk> {
        let state = self.lock_unless_suspended().ok()?;
        let waiting = state.bytes_appended.saturating_sub(state.bytes_flushing);
        let must_wait = state.dir_handle.flusher.disk_queue().must_wait(waiting + bytes as u64);
        (must_wait && state.durability != Durability::PageCache)
            .then(|| BusyDisk(state.dir_handle.clone()))
    }

    /// Blocks until background work may read about `bytes` from the partition's disk.
    pub fn yield_disk(&self, bytes: u64) {
        if let Some(queue) = self.disk_queue() {
            drop(queue.begin_background(bytes));
        }
    }

    /// Runs one read of a copy that has to catch up with this partition.
    pub(crate) fn read_for_copy<T>(&self, bytes: u64, read: impl FnOnce() -> T) -> T {
        let Some(queue) = self.disk_queue() else { return read() };
        queue.leave_room_for_catch_up();
        queue.read_in_background(bytes, read)
    }

    fn disk_queue(&self) -> Option<Arc<DiskQueue>> {
        let state = self.lock_unless_suspended().ok()?;
        Some(Arc::clone(state.dir_handle.flusher.disk_queue()))
    }
}

impl BusyDisk {
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.0.flusher.disk_queue(), other.0.flusher.disk_queue())
    }

    /// Waits for room for `bytes`, for at most `timeout`.
    pub async fn wait(self, writer: Writer, bytes: usize, timeout: Duration) {
        let mut waiter = self.0.flusher.disk_queue().enqueue(writer, bytes as u64);
        let mut left = timeout;
        while !left.is_zero() && !self.0.health.activity().hangs() {
            let admitted = poll_fn(|cx| waiter.poll_admitted(cx));
            if tokio::time::timeout(Waiter::RECHECK_INTERVAL, admitted).await.is_ok() {
                return;
            }
            waiter.recheck();
            left = left.saturating_sub(Waiter::RECHECK_INTERVAL);
        }
    }
}
