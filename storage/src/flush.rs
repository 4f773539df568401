//! Group commit for all logs of one disk: gather, sync once, complete everyone.
//!
//! Owns: which logs wait to be flushed, whether a flush syncs file by file, and the thread that does
//! it. Never: knows what an offset means, asks the time (a clock may be given), retries a sync.
//!
//! # Drawing
//!
//! ```text
//!   append ─ request(log) ──┐             ┌─ fdatasync each   (few files)
//!   append ─ request(log) ──┼─> queue ──> batch ─ begin() ─┤                         ├─> complete()
//!   append ─ request(log) ──┘   while the batch before    └─ one syncfs (many files)
//!                               is being synced
//! ```
//!
//! The queue fills for exactly as long as the flush before it takes, so there is no timer, and the
//! busier the disk the larger the batch. `begin` is asked at the latest moment: all that was
//! appended by then rides along.
//!
//! A thread that has just appended may flush by itself ([`Left`]): on a quiet broker the
//! two changes of thread cost more than the sync of a fast disk. Where a disk that was fast stands still all
//! at once, the flush thread notices, and has others take over what that thread is kept from
//! ([`FlushOptions::relief`]).
//!
//! Invariants: a log is in at most one batch at a time and waits in the queue at most once; what
//! was requested before a `begin` is covered by its job or requested again; every job that was
//! begun is completed exactly once; a handle whose sync failed is never synced again from here.

mod batch;
mod choice;
mod queue;
#[cfg(test)]
mod tests;
mod thread;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use ottla_protocol::model::Offset;

use crate::fs::{File, FileSystem};

pub use batch::SyncReport;
pub use choice::SyncPolicy;
pub use queue::FlushQueue;
pub use thread::{FlushOptions, FlushThread};

/// From this size on a flush is the flush thread's, whatever the disk's last one took. To read and check so
/// much takes longer than to wake that thread, and the next is read while the disk works; and a segment that
/// the page cache has gathered would keep a client's thread for as long as the disk needs for all of it.
const LARGE_BYTES: u64 = 64 << 10;

/// A log that can be flushed.
pub trait FlushTarget: Send + Sync + fmt::Debug {
    /// The mark by which the queue knows that this log waits already. One per log, made with it.
    fn ticket(&self) -> &FlushTicket;
    /// What is to be synced now. Called by the thread that flushes, once per batch that the log is
    /// in. A log with nothing to sync returns an empty job and is completed at once.
    fn begin(&self) -> FlushJob;
    /// The job is durable, or its sync failed: then everything past the last flushed offset is
    /// unknown and the log is dead.
    fn complete(&self, job: FlushJob, result: io::Result<()>);
}

/// Whether a log waits in a queue.
#[derive(Debug, Default)]
pub struct FlushTicket(AtomicBool);

impl FlushTicket {
    #[must_use]
    pub const fn new() -> Self {
        Self(AtomicBool::new(false))
    }

    /// Marks the log as waiting; false when it did already.
    fn take(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }

    /// From now on a request queues the log again.
    fn give_back(&self) {
        self.0.store(false, Ordering::Release);
    }
}

/// What one log needs to have synced.
#[derive(Clone, Debug, Default)]
pub struct FlushJob {
    /// Everything below this offset is durable once the job is.
    pub up_to: Offset,
    /// Files with unsynced bytes, through the handles they were written with.
    pub files: Vec<Arc<dyn File>>,
    /// Folders with names that are not durable yet: new segments, renames, removals.
    pub dirs: Vec<PathBuf>,
}

impl FlushJob {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.dirs.is_empty()
    }
}

/// A place in the queue. It is dropped once all jobs before it are complete, which closes its channel.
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

/// A flush that nobody else sees to.
#[derive(Debug)]
#[must_use = "it flushes when it is dropped"]
pub struct Left {
    shared: Arc<thread::Shared>,
    may_wait: bool,
}

impl Left {
    /// Flushes on the caller's thread where little of a single log waits on a disk that is quick and at
    /// rest, else on the flush thread.
    pub fn flush(self) {
        drop(self);
    }

    /// Leaves it to the flush thread.
    pub fn hand_off(mut self) {
        self.may_wait = false;
    }
}

impl Drop for Left {
    /// Whatever becomes of the caller: nobody else would.
    fn drop(&mut self) {
        self.shared.flush_left(self.may_wait);
    }
}

/// Where logs ask to be flushed. One per disk; clones are the same.
///
/// `request` may run `begin` and `complete` of the log before it returns (see
/// [`FlushCoordinator::inline`]): a caller holds no lock that those take.
#[derive(Clone, Debug)]
pub struct FlushCoordinator {
    mode: Mode,
}

#[derive(Clone, Debug)]
enum Mode {
    Inline(Arc<queue::Runner>),
    Manual(Arc<queue::Runner>),
    Thread(Arc<thread::Shared>),
}

impl FlushCoordinator {
    /// Flushes on the caller's thread, within `request`: for file systems on which a sync costs
    /// nothing, and for simulations, where it makes the order of calls the caller's.
    #[must_use]
    pub fn inline(fs: Arc<dyn FileSystem>, disk: PathBuf) -> Self {
        let runner = queue::Runner::new(fs, disk, SyncPolicy::default());
        Self { mode: Mode::Inline(Arc::new(runner)) }
    }

    /// Flushes only in [`Self::flush_pending`], for tests that choose the moment.
    #[must_use]
    pub fn manual(fs: Arc<dyn FileSystem>, disk: PathBuf, policy: SyncPolicy) -> Self {
        Self { mode: Mode::Manual(Arc::new(queue::Runner::new(fs, disk, policy))) }
    }

    fn threaded(shared: Arc<thread::Shared>) -> Self {
        Self { mode: Mode::Thread(shared) }
    }

    /// Asks for a flush of everything that the log holds by now. Cheap while the log waits already.
    pub fn request(&self, target: &Arc<dyn FlushTarget>) {
        if !target.ticket().take() {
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

    /// As [`Self::request`], by a caller who sees to the flush where one is left to it: soon, after what
    /// others wait for more urgently. `bytes` were appended since the log's last flush began.
    pub fn leave(&self, target: &Arc<dyn FlushTarget>, bytes: u64) -> Option<Left> {
        let Mode::Thread(shared) = &self.mode else {
            self.request(target);
            return None;
        };
        let left = target.ticket().take() && shared.leave(Arc::clone(target));
        left.then(|| Left { shared: Arc::clone(shared), may_wait: bytes < LARGE_BYTES })
    }

    /// Flushes these logs as few batches, and whatever else waits, and returns when that is done.
    pub fn flush_all(&self, targets: impl IntoIterator<Item = Arc<dyn FlushTarget>>) {
        // Before any lock: whoever names the targets may look at logs.
        let mut targets: Vec<Arc<dyn FlushTarget>> = targets.into_iter().collect();
        targets.retain(|target| target.ticket().take());
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => {
                targets.into_iter().for_each(|target| runner.enqueue(target));
                runner.run();
            }
            Mode::Thread(shared) => shared.flush_all(targets),
        }
    }

    /// Flushes these logs as few batches. Unlike [`Self::flush_all`] it does not wait for later requests, so
    /// it returns on a busy disk too.
    pub fn flush_together(&self, targets: Vec<Arc<dyn FlushTarget>>) {
        let Mode::Thread(shared) = &self.mode else { return self.flush_all(targets) };
        targets.iter().for_each(|target| self.request(target));
        let (reached, wait) = mpsc::channel();
        shared.enqueue(Arc::new(Barrier { ticket: FlushTicket::new(), _reached: reached }));
        shared.flush_here();
        let _dropped = wait.recv();
    }

    /// Flushes whatever waits on the caller's thread, unless another thread is at it; says whether
    /// anything was flushed here. For a caller that may block and wants no change of thread.
    pub fn flush_pending(&self) -> bool {
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => runner.run(),
            Mode::Thread(shared) => shared.flush_here(),
        }
    }

    /// The number of the batch that logs wait for, if flushes are manual. A simulated sync hangs by not
    /// being run, so it is never seen in flight.
    #[must_use]
    pub fn owed_batch(&self) -> Option<u64> {
        let Mode::Manual(runner) = &self.mode else { return None };
        runner.owed_batch()
    }

    /// Has the flush thread take over flushes that were left to callers.
    pub fn wake(&self) {
        if let Mode::Thread(shared) = &self.mode {
            shared.flush_left(false);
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

    /// How many logs wait for a batch now.
    #[must_use]
    pub fn waiting(&self) -> usize {
        match &self.mode {
            Mode::Inline(runner) | Mode::Manual(runner) => runner.waiting(),
            Mode::Thread(shared) => shared.waiting(),
        }
    }
}
