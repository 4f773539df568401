//! The queue of logs waiting for a flush, and a runner that drains it on the caller's thread.
//!
//! The queue is a state machine without I/O or threads.
//!
//! Invariant: at most one main batch and one priority batch run at a time.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::FlushTarget;
use super::batch;
use super::priority::{self, PriorityFlushes};
use super::strategy::{SyncPolicy, SyncStrategy};
use crate::fs::FileSystem;

/// The logs waiting for the next batch, and whether a batch is running.
#[derive(Debug, Default)]
pub struct FlushQueue {
    waiting: Vec<Arc<dyn FlushTarget>>,
    running: bool,
    finished: u64,
    pub(super) priority: PriorityFlushes,
}

impl FlushQueue {
    /// Adds a log. The caller holds the log's ticket, so the log is queued only once.
    pub fn enqueue(&mut self, target: Arc<dyn FlushTarget>) {
        self.waiting.push(target);
    }

    /// Takes all queued logs, unless a batch is running or the queue is empty. The caller must call
    /// [`Self::finish`] after the batch.
    pub fn take_batch(&mut self) -> Option<Vec<Arc<dyn FlushTarget>>> {
        if self.running || self.waiting.is_empty() {
            return None;
        }
        let batch = self.priority.take_main(&mut self.waiting);
        self.running = !batch.is_empty();
        self.running.then_some(batch)
    }

    /// Whether the log that was queued last may start a priority batch.
    pub(super) fn has_priority_work(&self) -> bool {
        self.priority.is_main_large()
            && self.waiting.last().is_some_and(priority::is_small)
            && self.priority.may_start(&self.waiting)
    }

    pub(super) fn take_priority_batch(&mut self) -> Option<Vec<Arc<dyn FlushTarget>>> {
        self.priority.take(&mut self.waiting)
    }

    /// Marks the running batch as done.
    pub fn finish(&mut self) {
        debug_assert!(self.running, "finish requires a running batch");
        self.running = false;
        self.finished += 1;
        self.priority.finish_main();
    }

    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running || self.priority.is_running()
    }
}

/// A queue that is drained on the calling threads.
#[derive(Debug)]
pub(super) struct InlineRunner {
    fs: Arc<dyn FileSystem>,
    disk: PathBuf,
    policy: SyncPolicy,
    queue: Mutex<FlushQueue>,
}

impl InlineRunner {
    pub(super) fn new(fs: Arc<dyn FileSystem>, disk: PathBuf, policy: SyncPolicy) -> Self {
        Self { fs, disk, policy, queue: Mutex::new(FlushQueue::default()) }
    }

    pub(super) fn enqueue(&self, target: Arc<dyn FlushTarget>) {
        self.queue.lock().enqueue(target);
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.lock().waiting()
    }

    pub(super) fn pending_batch(&self) -> Option<u64> {
        let queue = self.queue.lock();
        (queue.running || queue.waiting() > 0).then_some(queue.finished)
    }

    /// Runs batches until the queue is empty. Returns at once if a batch is already running, because that
    /// batch's thread checks the queue again afterwards.
    pub(super) fn run(&self) -> bool {
        let mut ran = false;
        loop {
            let Some(targets) = self.queue.lock().take_batch() else { return ran };
            let mut strategy = SyncStrategy::new(self.policy);
            batch::run(&*self.fs, &self.disk, |files| strategy.choose(files), targets, 1);
            self.queue.lock().finish();
            ran = true;
        }
    }
}
