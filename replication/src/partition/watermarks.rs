//! A partition's watermarks, and their copies for readers that take no lock.
//!
//! Advances the high watermark and publishes the copies. Callers decide what is committed.
//!
//! Invariant: only `publish_watermarks` writes the copies, under the partition's lock.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_protocol::model::Offset;

use super::{Isolation, Partition, State, Wakeups};

/// The offsets of a partition at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Watermarks {
    /// The first readable offset, locally or in tiered storage.
    pub log_start: Offset,
    /// The first offset on this disk. Readable records below it are in tiered storage.
    pub local_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    pub log_end: Offset,
}

/// Copies for metrics and quick checks.
#[derive(Debug, Default)]
pub(super) struct PublishedWatermarks {
    high_watermark: AtomicI64,
    log_end: AtomicI64,
}

impl Partition {
    /// Without the lock; may be a moment old.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        Offset(self.published.high_watermark.load(Ordering::Acquire))
    }

    /// Without the lock; may be a moment old.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        Offset(self.published.log_end.load(Ordering::Acquire))
    }

    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        self.state.lock().watermarks()
    }

    /// Must follow every change of the log end or the high watermark, before the lock is released.
    pub(super) fn publish_watermarks(&self, state: &State) {
        debug_assert!(
            state.watermarks().are_ordered(),
            "the watermarks of {} are out of order: {:?}",
            self.name,
            state.watermarks()
        );
        // In this order, the high watermark of a growing log is never seen beyond its end.
        self.published.log_end.store(state.log.log_end().get(), Ordering::Release);
        self.published.high_watermark.store(state.high_watermark.get(), Ordering::Release);
    }

    /// Advances the high watermark and collects the waiters to notify.
    pub(super) fn advance_high_watermark(
        &self,
        state: &mut State,
        to: Offset,
        bytes_committed: u64,
    ) -> Wakeups {
        if to <= state.high_watermark {
            return Wakeups::default();
        }
        state.high_watermark = to;
        state.log.on_high_watermark(to);
        self.publish_watermarks(state);
        let mut wakeups = Wakeups::default();
        while state.submissions.front().is_some_and(|(offset, _)| *offset <= to) {
            let front = state.submissions.pop_front();
            wakeups.committed.extend(front.map(|(_, submission)| submission));
        }
        state.bytes_committed = bytes_committed;
        wakeups
    }
}

impl State {
    pub(super) fn watermarks(&self) -> Watermarks {
        Watermarks {
            log_start: self.log.tiered_start(),
            local_start: self.log.log_start(),
            last_stable: self.log.last_stable(self.high_watermark),
            high_watermark: self.high_watermark,
            log_end: self.log.log_end(),
        }
    }
}

impl Watermarks {
    fn are_ordered(&self) -> bool {
        [self.log_start, self.last_stable, self.high_watermark, self.log_end].is_sorted()
    }

    /// The exclusive bound of a read.
    #[must_use]
    pub const fn bound(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable,
            Isolation::LogEnd => self.log_end,
        }
    }
}
