//! The queue of logs waiting for a flush, and a runner that drains it on the caller's thread.
//!
//! The queue is a state machine without I/O or threads.
//!
//! Invariant: at most one main batch and one batch of large appends run at a time, and no log is in both.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::FlushTarget;
use super::batch;
use super::strategy::{SyncPolicy, SyncStrategy};
use crate::disk_queue::DiskQueue;
use crate::fs::FileSystem;

type Target = Arc<dyn FlushTarget>;

/// The logs waiting for the next batch, and the running batches.
#[derive(Debug, Default)]
pub struct FlushQueue {
    waiting: Vec<Target>,
    main: Running,
    large: Running,
    finished: u64,
}

/// The sorted addresses of a batch's logs, which keep none of them alive.
#[derive(Debug, Default)]
struct Running(Vec<usize>);

impl Running {
    fn has(&self, target: &Target) -> bool {
        self.0.binary_search(&Arc::as_ptr(target).addr()).is_ok()
    }

    const fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    fn start(
        &mut self,
        waiting: &mut Vec<Target>,
        takes: impl Fn(&Target) -> bool,
    ) -> Option<Vec<Target>> {
        if !self.is_idle() {
            return None;
        }
        let batch: Vec<_> = waiting.extract_if(.., |target| takes(target)).collect();
        self.0.extend(batch.iter().map(|target| Arc::as_ptr(target).addr()));
        self.0.sort_unstable();
        (!batch.is_empty()).then_some(batch)
    }
}

impl FlushQueue {
    /// Adds a log. The caller holds the log's ticket, so the log is queued only once.
    pub fn enqueue(&mut self, target: Target) {
        self.waiting.push(target);
    }

    /// Takes the queued logs as the main batch, unless one is running. The caller must call [`Self::finish`]
    /// after the batch.
    pub fn take_batch(&mut self) -> Option<Vec<Target>> {
        self.main.start(&mut self.waiting, |target| !self.large.has(target))
    }

    /// As [`Self::take_batch`], without the logs that have large appends.
    pub(super) fn take_small_batch(&mut self) -> Option<Vec<Target>> {
        self.main.start(&mut self.waiting, |target| {
            !target.ticket().is_large() && !self.large.has(target)
        })
    }

    /// Takes the logs with large appends. The caller must call [`Self::finish_large`] after the batch.
    pub(super) fn take_large_batch(&mut self) -> Option<Vec<Target>> {
        self.large
            .start(&mut self.waiting, |target| target.ticket().is_large() && !self.main.has(target))
    }

    pub(super) fn has_large_appends(&self) -> bool {
        self.waiting.iter().any(|target| target.ticket().is_large())
    }

    /// Marks the main batch as done.
    pub fn finish(&mut self) {
        debug_assert!(!self.main.is_idle(), "finish requires a running batch");
        self.main.0.clear();
        self.finished += 1;
    }

    pub(super) fn finish_large(&mut self) {
        self.large.0.clear();
    }

    pub(super) const fn is_main_running(&self) -> bool {
        !self.main.is_idle()
    }

    pub(super) const fn is_large_running(&self) -> bool {
        !self.large.is_idle()
    }

    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_main_running() || self.is_large_running()
    }
}

/// A queue that is drained on the calling threads.
#[derive(Debug)]
pub(super) struct InlineRunner {
    pub(super) disk: batch::Disk,
    policy: SyncPolicy,
    queue: Mutex<FlushQueue>,
}

impl InlineRunner {
    pub(super) fn new(fs: Arc<dyn FileSystem>, disk: PathBuf, policy: SyncPolicy) -> Self {
        let queue = DiskQueue::new(None);
        let disk =
            batch::Disk { fs, path: disk, wals: Vec::new(), queue, around_completions: None };
        Self { disk, policy, queue: Mutex::new(FlushQueue::default()) }
    }

    pub(super) fn enqueue(&self, target: Arc<dyn FlushTarget>) {
        self.queue.lock().enqueue(target);
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.lock().waiting()
    }

    pub(super) fn pending_batch(&self) -> Option<u64> {
        let queue = self.queue.lock();
        (queue.is_running() || queue.waiting() > 0).then_some(queue.finished)
    }

    /// Runs batches until the queue is empty. Returns at once if a batch is already running, because that
    /// batch's thread checks the queue again afterwards.
    pub(super) fn run(&self) -> bool {
        let mut ran = false;
        loop {
            let Some(targets) = self.queue.lock().take_batch() else { return ran };
            let mut strategy = SyncStrategy::new(self.policy);
            let choose = |files| strategy.choose(files);
            batch::run(&self.disk, choose, targets, 1);
            self.queue.lock().finish();
            ran = true;
        }
    }
}
