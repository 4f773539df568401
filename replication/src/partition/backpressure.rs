//! Makes a heavy write or a background read wait until its partition's disk has room for it, and tells
//! that disk's queue what the partition adds to the backlogs of background work.
//!
//! The disk's queue decides who is next. A wait never fails: at its timeout, or when the disk hangs, the
//! write goes ahead and meets the same checks as any other.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_storage::cleaner::CleanReport;
use ottla_storage::disk_queue::{DiskQueue, Waiter, Work, Writer};

use super::{Partition, State};
use crate::dir_handle::LogDirHandle;

/// A disk that is too far behind to take a write at once.
#[derive(Debug)]
pub struct BusyDisk(pub(crate) LogDirHandle);

/// Clients have given up by then. A shorter wait would let all heavy producers pass together, and their
/// backlog would stall everyone else.
const PRODUCER_WAIT_MAX: Duration = Duration::from_secs(120);

/// A Produce request's part for one disk.
#[derive(Debug)]
struct DiskWrite {
    disk: BusyDisk,
    bytes: usize,
    compacted_bytes: usize,
}

/// A Produce request that has to wait, with its part for each busy disk.
#[derive(Debug)]
pub struct Backpressure(Vec<DiskWrite>);

impl Backpressure {
    /// Takes a request's partitions, and the size of each one's batches. `None` if it may go ahead.
    #[inline]
    pub fn of<'a>(
        writes: impl Iterator<Item = (&'a Arc<Partition>, usize)> + Clone,
    ) -> Option<Self> {
        // Small batches for many partitions are as heavy as one large batch.
        let total = writes.clone().map(|(_, bytes)| bytes).sum();
        let mut disks: Vec<DiskWrite> = Vec::new();
        for write in writes.filter_map(|(partition, bytes)| partition.offer_write(bytes, total)) {
            match disks.iter_mut().find(|known| known.disk.is_same(&write.disk)) {
                Some(known) => {
                    known.bytes += write.bytes;
                    known.compacted_bytes += write.compacted_bytes;
                }
                None => disks.push(write),
            }
        }
        (!disks.is_empty()).then_some(Self(disks))
    }

    /// Waits for each of the disks.
    pub async fn wait(self) {
        let waits = async {
            for DiskWrite { disk, bytes, compacted_bytes } in self.0 {
                let writer = Writer::Producer { compacted_bytes: compacted_bytes as u64 };
                disk.wait(writer, bytes, PRODUCER_WAIT_MAX).await;
            }
        };
        let _timed_out = tokio::time::timeout(PRODUCER_WAIT_MAX, waits).await;
    }
}

impl State {
    /// A write of `bytes`, together with what this log has waiting for a flush.
    const fn weight(&self, bytes: usize) -> u64 {
        self.bytes_appended.saturating_sub(self.bytes_flushing) + bytes as u64
    }

    fn busy_disk(&self, bytes: usize) -> Option<BusyDisk> {
        let must_wait = self.dir_handle.flusher.disk_queue().must_wait(self.weight(bytes));
        (must_wait && self.is_paced()).then(|| BusyDisk(self.dir_handle.clone()))
    }
}

impl Partition {
    /// Counts a producer's `bytes` in a request of `total` bytes, and returns them if they have to wait.
    #[inline]
    fn offer_write(&self, bytes: usize, total: usize) -> Option<DiskWrite> {
        let state = self.lock_unless_suspended().ok()?;
        let queue = state.dir_handle.flusher.disk_queue();
        if !queue.is_heavy(state.weight(total)) {
            return None;
        }
        let is_compacted = state.log.settings().cleanup.compacts();
        queue.count_heavy_write(bytes as u64, is_compacted);
        let compacted_bytes = if is_compacted { bytes } else { 0 };
        Some(DiskWrite { disk: state.busy_disk(total)?, bytes, compacted_bytes })
    }

    /// Adds the `bytes` of a flush to the backlogs that they will cause.
    pub(super) fn count_backlog(&self, state: &State, bytes: u64) {
        let queue = state.dir_handle.flusher.disk_queue();
        if state.log.settings().cleanup.compacts() {
            let percent = u64::from(self.garbage_percent.load(Ordering::Relaxed));
            queue.add_backlog(Work::Compaction, bytes * percent / 100);
        }
        let active = state.log.active_base().get();
        if self.counted_segment.swap(active, Ordering::Relaxed) != active {
            queue.count_segment();
        }
    }

    /// Learns how much of what is appended here compaction removes. A log of new keys is no backlog.
    pub(crate) fn on_cleaned(&self, report: &CleanReport) {
        let removed = report.bytes_read.saturating_sub(report.bytes_kept);
        if let Some(percent) = (100 * removed).checked_div(report.bytes_mapped) {
            self.garbage_percent.store(percent.min(100) as u8, Ordering::Relaxed);
        }
    }

    /// The disk for which a write of `bytes` has to wait, if any.
    #[inline]
    #[must_use]
    pub fn busy_disk(&self, bytes: usize) -> Option<BusyDisk> {
        self.lock_unless_suspended().ok()?.busy_disk(bytes)
    }

    /// Whether a `page-cache` replica should acknowledge its appends only after their flush. A follower's
    /// small appends wait nowhere else, so its unsynced bytes would have no bound.
    pub(crate) fn waits_for_flush(&self) -> bool {
        !self.flush_is_free && self.busy_disk(0).is_some()
    }

    /// Runs a read of about `bytes` when the partition's disk has time for background work.
    pub fn read_in_background<T>(&self, bytes: u64, read: impl FnOnce() -> T) -> T {
        match self.disk_queue() {
            Some(queue) => queue.run_in_background(Work::Other, bytes, read),
            None => read(),
        }
    }

    /// Runs one step of a copy that has to catch up with this partition. The step returns its bytes.
    pub(crate) fn read_for_copy<E>(
        &self,
        bytes_max: u64,
        step: impl FnOnce() -> Result<u64, E>,
    ) -> Result<u64, E> {
        let Some(queue) = self.disk_queue() else { return step() };
        let copied = queue.run_in_background(Work::Copy, bytes_max, step)?;
        if let Some(appended) = self.appended_bytes() {
            let before = self.appended_at_copy.swap(appended, Ordering::Relaxed);
            // The first step has nothing to compare with.
            queue.add_backlog(
                Work::Copy,
                if before == 0 { 0 } else { appended.saturating_sub(before) },
            );
        }
        queue.report_progress(Work::Copy, copied);
        Ok(copied)
    }

    /// The average size of a record in the local log; `None` if it has none, or cannot be read.
    pub(crate) fn bytes_per_offset(&self) -> Option<f64> {
        let average = self.try_inspect(|log, _| {
            let (first, _) = log.segments().next()?;
            let offsets = Some(log.log_end().since(first)).filter(|count| *count > 0)?;
            Some(log.size_bytes() as f64 / offsets as f64)
        });
        average.ok()?
    }

    pub(crate) fn disk_queue(&self) -> Option<Arc<DiskQueue>> {
        let state = self.lock_unless_suspended().ok()?;
        Some(Arc::clone(state.dir_handle.flusher.disk_queue()))
    }
}

impl BusyDisk {
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.0.flusher.disk_queue(), other.0.flusher.disk_queue())
    }

    /// Waits for room for `bytes`, for at most `timeout`.
    pub async fn wait(self, writer: Writer, bytes: usize, timeout: Duration) {
        if writer == Writer::CatchUp {
            // A new replica's leader does not see that this disk's own producers leave it too little.
            self.0.flusher.disk_queue().report_progress(Work::Copy, bytes as u64);
        }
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
