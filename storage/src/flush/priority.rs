//! Decides which small flushes run beside a large batch, so that a quiet log does not wait for a busy one.
//!
//! This is pure code. A second thread syncs those logs file by file.
//!
//! Invariant: a log is never in both batches.

use std::sync::Arc;

use super::FlushTarget;

const SMALL_BYTES_MAX: u64 = 8 << 10;
/// A batch below this takes little longer than the sync of one file.
const LARGE_BYTES_MIN: u64 = 128 << 10;
/// More logs are better served by the next batch's `syncfs`.
const LOGS_MAX: usize = 8;

type Target = Arc<dyn FlushTarget>;

/// The logs of the running batches, by address, so that it keeps none of them alive.
#[derive(Debug, Default)]
pub(super) struct PriorityFlushes {
    /// Empty unless the main batch is large.
    large: Vec<usize>,
    running: Vec<usize>,
}

fn address(target: &Target) -> usize {
    Arc::as_ptr(target).addr()
}

pub(super) fn is_small(target: &Target) -> bool {
    (1..=SMALL_BYTES_MAX).contains(&target.ticket().bytes())
}

impl PriorityFlushes {
    /// Takes the main batch: all logs except those that the priority batch is syncing.
    pub(super) fn take_main(&mut self, waiting: &mut Vec<Target>) -> Vec<Target> {
        let mut batch = std::mem::take(waiting);
        waiting.extend(batch.extract_if(.., |target| self.running.contains(&address(target))));
        if batch.iter().map(|target| target.ticket().bytes()).sum::<u64>() >= LARGE_BYTES_MIN {
            self.large.extend(batch.iter().map(address));
        }
        batch
    }

    pub(super) fn finish_main(&mut self) {
        self.large.clear();
    }

    /// Whether [`Self::take`] may find anything.
    pub(super) fn may_start(&self, waiting: &[Target]) -> bool {
        self.is_main_large()
            && !self.is_running()
            && waiting.iter().filter(|target| is_small(target)).nth(LOGS_MAX).is_none()
    }

    /// Takes a priority batch, after which the caller must call [`Self::finish`].
    pub(super) fn take(&mut self, waiting: &mut Vec<Target>) -> Option<Vec<Target>> {
        if !self.may_start(waiting) {
            return None;
        }
        let is_free =
            |target: &mut Target| is_small(target) && !self.large.contains(&address(target));
        let batch: Vec<_> = waiting.extract_if(.., is_free).collect();
        self.running.extend(batch.iter().map(address));
        self.is_running().then_some(batch)
    }

    pub(super) fn finish(&mut self) {
        self.running.clear();
    }

    pub(super) const fn is_main_large(&self) -> bool {
        !self.large.is_empty()
    }

    pub(super) const fn is_running(&self) -> bool {
        !self.running.is_empty()
    }
}
