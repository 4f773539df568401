//! Group commit for all logs of one disk: queues flush requests, syncs them as one batch, and completes them
//! together.
//!
//! This module contains the queue, the choice between `fdatasync` and `syncfs`, and the flush thread. It does
//! not interpret offsets, retry a sync, or read any clock but the optional one passed in.
//!
//! # Flow
//!
//! ```text
//!   append ─ request(log) ─┐                             ┌─ write-ahead log (small appends) ─┐
//!   append ─ request(log) ─┼─> queue ─> batch ─ begin() ─┼─ fdatasync each (few files) ──────┼─> complete()
//!   append ─ request(log) ─┘                             └─ one syncfs (many files) ─────────┘
//! ```
//!
//! The queue fills while the previous batch is synced, so a busier disk gets larger batches. `begin` is
//! called as late as possible, so the job covers all appends up to that moment.
//!
//! A second thread syncs the logs with large appends, and those that `routing` keeps out of the write-ahead
//! log, so that small appends do not wait for them. The [`DiskQueue`] paces its large batches.
//!
//! The appending thread may run the flush inline ([`DeferredFlush`]), because on an idle broker two thread
//! switches cost more than the fsync of a fast disk. If the disk stalls during an inline flush, the flush
//! thread detects it and has other threads take over the blocked thread's work ([`FlushOptions::on_stall`]).
//!
//! Invariants:
//! - A log is in at most one batch at a time, and in the queue at most once.
//! - A request made before `begin` is covered by that job or is queued again.
//! - Every started job is completed exactly once.
//! - This module never syncs a handle again after its sync failed.

mod batch;
mod disk_sync;
mod logged;
mod queue;
mod routing;
mod strategy;
#[cfg(test)]
mod tests;
mod thread;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_protocol::model::Offset;
use parking_lot::Mutex;

use self::routing::Backlog;
use crate::disk_queue::DiskQueue;
use crate::fs::{File, FileSystem, FlushScheduler, PendingFlushes};
use crate::wal::{APPEND_BYTES_MAX, PendingAppend, Wal};

pub use batch::{AroundCompletions, SyncReport};
pub use disk_sync::DiskSync;
pub use queue::FlushQueue;
pub use strategy::SyncPolicy;
pub use thread::{FlushOptions, FlushThread};

/// A log that can be flushed.
pub trait FlushTarget: Send + Sync + fmt::Debug {
    /// The flag that shows whether this log is already queued. Each log has exactly one.
    fn ticket(&self) -> &FlushTicket;
    /// Returns the files and directories to sync. The flushing thread calls this once per batch that includes
    /// the log. A log with nothing to sync returns an empty job and is completed at once.
    fn begin(&self) -> FlushJob;
    /// Reports the job's result. After a failed sync, the data past the last flushed offset is unknown and
    /// the log must not be written.
    fn complete(&self, job: FlushJob, result: io::Result<()>);
}

/// Whether a log waits in a queue, and with how many bytes.
#[derive(Debug, Default)]
pub struct FlushTicket {
    is_queued: AtomicBool,
    bytes: AtomicU64,
    /// The part of `bytes` that the disk's queue counts as unsynced.
    counted: AtomicU64,
    /// The queued flush bypasses the write-ahead log, although it is small enough for it.
    syncs_segment: AtomicBool,
    backlog: Mutex<Backlog>,
}

impl FlushTicket {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the amount appended since the log's last flush began. Without it, a flush counts as small.
    pub fn set_bytes(&self, bytes: u64) {
        // Only the start of a flush lowers it, or a log that was left to the second thread could be missed.
        self.bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    fn is_large(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > APPEND_BYTES_MAX
            || self.syncs_segment.load(Ordering::Relaxed)
    }

    /// Marks the log as queued, and counts its bytes. Returns false if it already was queued.
    fn try_acquire(&self, queue: &DiskQueue) -> bool {
        let bytes = self.bytes.load(Ordering::Relaxed);
        queue.on_flush_requested(
            bytes.saturating_sub(self.counted.fetch_max(bytes, Ordering::SeqCst)),
        );
        !self.is_queued.swap(true, Ordering::SeqCst)
    }

    /// Lets the next request queue the log again. Returns whether this flush bypasses the write-ahead log by
    /// choice, and the counted bytes that it covers.
    fn release(&self) -> (bool, u64) {
        let bytes = self.bytes.swap(0, Ordering::Relaxed);
        let syncs_segment = self.syncs_segment.swap(false, Ordering::Relaxed);
        let mut backlog = self.backlog.lock();
        backlog.bytes = match syncs_segment || bytes > APPEND_BYTES_MAX {
            true => 0,
            false => backlog.bytes.saturating_add(bytes),
        };
        drop(backlog);
        self.is_queued.store(false, Ordering::SeqCst);
        // Last, so that bytes which are counted later belong to a request that queues the log again.
        (syncs_segment, self.counted.swap(0, Ordering::SeqCst))
    }
}

/// The files and directories to sync for one log.
#[derive(Clone, Debug, Default)]
pub struct FlushJob {
    /// Everything below this offset is durable once the job is.
    pub up_to: Offset,
    /// Files with unsynced bytes, through the handles they were written with.
    pub files: Vec<Arc<dyn File>>,
    /// Directories with unsynced entries: new segments, renames and removals.
    pub dirs: Vec<PathBuf>,
    /// Set if the job has one file, of which only these bytes are not durable.
    pub appended: Option<PendingAppend>,
}

impl FlushJob {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.dirs.is_empty()
    }
}

/// The number and total duration of a disk's flush batches, without the empty and the failed ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FlushTotals {
    pub count: u64,
    pub time: Duration,
}

/// A queue entry that is dropped once all earlier jobs are complete. The drop closes its channel.
#[derive(Debug)]
struct Barrier {
    ticket: FlushTicket,
    _reached: mpsc::Sender<()>,
}

impl FlushTarget for Barrier {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        FlushJob::default()
    }

    fn complete(&self, _: FlushJob, _: io::Result<()>) {}
}

/// A queued flush that the caller must trigger, because the flush thread was not woken.
#[derive(Debug)]
#[must_use = "it flushes when it is dropped"]
pub struct DeferredFlush {
    shared: Arc<thread::Shared>,
    may_block: bool,
}

impl DeferredFlush {
    /// Flushes on the caller's thread if only one log is queued, the flush is small, and the disk is fast and
    /// idle. Otherwise wakes the flush thread.
    pub fn flush(self) {
        drop(self);
    }

    /// Passes the flush to the flush thread.
    pub fn hand_off(mut self) {
        self.may_block = false;
    }
}

impl Drop for DeferredFlush {
    /// Triggers the flush however the caller ends, because no other thread would.
    fn drop(&mut self) {
        self.shared.flush_deferred(self.may_block);
    }
}

/// Accepts the flush requests for one disk. Clones share the same queue.
///
/// `request` may call the log's `begin` and `complete` before it returns (see [`FlushCoordinator::inline`]),
/// so the caller must not hold a lock that they take.
#[derive(Clone, Debug)]
pub struct FlushCoordinator {
    mode: Mode,
}

#[derive(Clone, Debug)]
enum Mode {
    Inline(Arc<queue::InlineRunner>),
    Manual(Arc<queue::InlineRunner>),
    Thread(Arc<thread::Shared>),
}

impl FlushCoordinator {
    /// Flushes on the caller's thread, inside `request`. For file systems with free syncs, and for
    /// simulations, which need a deterministic order of calls.
    #[must_use]
    pub fn inline(fs: Arc<dyn FileSystem>, disk: PathBuf) -> Self {
        let runner = queue::InlineRunner::new(fs, disk, SyncPolicy::default());
        Self { mode: Mode::Inline(Arc::new(runner)) }
    }

    /// Flushes only in [`Self::flush_pending`], for tests that choose the moment.
    #[must_use]
    pub fn manual(fs: Arc<dyn FileSystem>, disk: PathBuf, policy: SyncPolicy) -> Self {
        Self { mode: Mode::Manual(Arc::new(queue::InlineRunner::new(fs, disk, policy))) }
    }

    /// Flushes when the file system decides to.
    #[must_use]
    pub fn scheduled(fs: &Arc<dyn FlushScheduler>, disk: PathBuf, wals: Vec<Arc<Wal>>) -> Self {
        let mut runner = queue::InlineRunner::new(fs.clone(), disk, SyncPolicy::default());
        runner.disk.queue = DiskQueue::new(Some(fs.clock()));
        wals.iter().for_each(|wal| wal.set_disk_queue(&runner.disk.queue));
        runner.disk.wals = wals;
        let coordinator = Self { mode: Mode::Manual(Arc::new(runner)) };
        fs.schedule(Box::new(coordinator.clone()));
        coordinator
    }

    fn threaded(shared: Arc<thread::Shared>) -> Self {
        Self { mode: Mode::Thread(shared) }
    }

    /// The queue of the disk.
    #[inline]
    #[must_use]
    pub fn disk_queue(&self) -> &Arc<DiskQueue> {
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => &runner.disk.queue,
            Mode::Thread(shared) => &shared.disk.queue,
        }
    }

    /// Requests a flush of everything appended to the log so far. Cheap if the log is already queued.
    pub fn request(&self, target: &Arc<dyn FlushTarget>) {
        if !target.ticket().try_acquire(self.disk_queue()) {
            return;
        }
        match &self.mode {
            Mode::Inline(runner) => {
                runner.enqueue(Arc::clone(target));
                runner.run();
            }
            Mode::Manual(runner) => runner.enqueue(Arc::clone(target)),
            Mode::Thread(shared) => shared.enqueue(Arc::clone(target)),
        }
    }

    /// Like [`Self::request`], but may return the flush for the caller to trigger soon, after its more urgent
    /// work. `bytes` is the amount appended since the log's last flush began.
    pub fn request_deferred(
        &self,
        target: &Arc<dyn FlushTarget>,
        bytes: u64,
    ) -> Option<DeferredFlush> {
        let Mode::Thread(shared) = &self.mode else {
            self.request(target);
            return None;
        };
        let deferred = target.ticket().try_acquire(self.disk_queue())
            && shared.enqueue_deferred(Arc::clone(target));
        deferred.then(|| DeferredFlush {
            shared: Arc::clone(shared),
            may_block: bytes <= APPEND_BYTES_MAX && !target.ticket().is_large(),
        })
    }

    /// Flushes these logs in few batches, and blocks until the queue is empty.
    pub fn flush_all(&self, targets: impl IntoIterator<Item = Arc<dyn FlushTarget>>) {
        // Collect before taking any lock, because the iterator may access logs.
        let mut targets: Vec<Arc<dyn FlushTarget>> = targets.into_iter().collect();
        targets.retain(|target| target.ticket().try_acquire(self.disk_queue()));
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => {
                targets.into_iter().for_each(|target| runner.enqueue(target));
                runner.run();
            }
            Mode::Thread(shared) => shared.flush_all(targets),
        }
    }

    /// Flushes these logs in few batches. Unlike [`Self::flush_all`] it does not wait for later requests, so
    /// it also returns on a busy disk.
    pub fn flush_together(&self, targets: Vec<Arc<dyn FlushTarget>>) {
        let Mode::Thread(shared) = &self.mode else { return self.flush_all(targets) };
        shared.in_order(|| {
            targets.iter().for_each(|target| self.request(target));
            let (reached, wait) = mpsc::channel();
            shared.enqueue(Arc::new(Barrier { ticket: FlushTicket::new(), _reached: reached }));
            shared.flush_inline();
            let _dropped = wait.recv();
        });
    }

    /// Flushes the queued logs on the caller's thread, unless another thread is flushing. Returns whether
    /// this call flushed anything. For callers that may block and want to avoid a thread switch.
    pub fn flush_pending(&self) -> bool {
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => runner.run(),
            Mode::Thread(shared) => shared.flush_inline(),
        }
    }

    /// In manual mode, the number of the batch that logs are waiting for. A simulation makes a sync hang by
    /// not running it, so the sync never counts as in flight.
    #[must_use]
    pub fn pending_batch(&self) -> Option<u64> {
        let Mode::Manual(runner) = &self.mode else { return None };
        runner.pending_batch()
    }

    /// Makes the flush thread take over deferred flushes.
    pub fn wake(&self) {
        if let Mode::Thread(shared) = &self.mode {
            shared.flush_deferred(false);
        }
    }

    /// Whether both are clones of one coordinator.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (&self.mode, &other.mode) {
            (Mode::Thread(a), Mode::Thread(b)) => Arc::ptr_eq(a, b),
            (Mode::Inline(a), Mode::Inline(b)) | (Mode::Manual(a), Mode::Manual(b)) => {
                Arc::ptr_eq(a, b)
            }
            _ => false,
        }
    }

    /// The flushes so far. Only a flush thread with a clock measures them.
    #[must_use]
    pub fn totals(&self) -> FlushTotals {
        let Mode::Thread(shared) = &self.mode else { return FlushTotals::default() };
        shared.totals()
    }

    /// How many logs wait for a batch now.
    #[must_use]
    pub fn waiting(&self) -> usize {
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => runner.waiting(),
            Mode::Thread(shared) => shared.waiting(),
        }
    }
}

impl PendingFlushes for FlushCoordinator {
    fn is_empty(&self) -> bool {
        self.waiting() == 0
    }

    fn flush(&self) {
        self.flush_pending();
    }

    fn limit_unsynced(&self, bytes: Option<u64>) -> u64 {
        self.disk_queue().fix_limit(bytes);
        self.disk_queue().status().waits
    }
}
