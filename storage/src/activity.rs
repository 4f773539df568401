//! Detects a stalled disk by sampling the operations in flight on a log directory.
//!
//! This module classifies a directory as normal, slow or hanging, holds what its monitor has measured, and
//! does not act on the result. It counts time in samples instead of reading a clock, so a paused process does
//! not mistake the pause for a stalled disk.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;

/// The interval between two samples of a directory that is in use.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// A directory hangs once one operation has outlasted this many intervals: 4 s.
const HANG_SAMPLES: u32 = 16;
/// A directory is slow once half of this many samples (6 s) found an overdue operation.
const WINDOW: u32 = 24;

/// Counts operations in two generations, which detects an old operation without timestamps.
#[derive(Debug, Default)]
pub struct InFlight {
    current: AtomicUsize,
    counts: [AtomicUsize; 2],
}

/// Counts as one operation in flight until it is dropped.
#[derive(Debug)]
pub struct Operation<'a>(&'a AtomicUsize);

impl Drop for Operation<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl InFlight {
    #[inline]
    pub fn begin(&self) -> Operation<'_> {
        let count = &self.counts[self.current.load(Ordering::Relaxed) & 1];
        count.fetch_add(1, Ordering::SeqCst);
        Operation(count)
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.counts.iter().map(|count| count.load(Ordering::SeqCst)).sum()
    }

    /// Whether an operation is overdue, which means that it began before the previous sample. Only one caller
    /// may take samples.
    pub fn sample(&self) -> bool {
        let previous = (self.current.load(Ordering::Relaxed) & 1) ^ 1;
        let is_overdue = self.counts[previous].load(Ordering::SeqCst) > 0;
        if !is_overdue {
            self.current.store(previous, Ordering::Relaxed);
        }
        is_overdue
    }
}

/// How a directory responds. Unlike a failure, every condition ends by itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DiskCondition {
    #[default]
    Normal,
    /// Heavy writers keep waiting for it, or the amount of writes explains why it is slow.
    Saturated,
    /// Operations keep taking half a second or more.
    Slow,
    /// An operation has not returned for 4 s.
    Hanging,
}

/// The recent samples of one kind of operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Samples {
    /// One bit per sample. The lowest bit is the newest.
    overdue: u32,
    /// How many samples in a row have found the same operation overdue.
    streak: u32,
    condition: DiskCondition,
}

impl Samples {
    pub fn push(&mut self, is_overdue: bool) {
        self.overdue = (self.overdue << 1 | u32::from(is_overdue)) & ((1 << WINDOW) - 1);
        self.streak = if is_overdue { self.streak.saturating_add(1) } else { 0 };
        self.condition = match self.overdue {
            0 => DiskCondition::Normal,
            _ if self.streak >= HANG_SAMPLES => DiskCondition::Hanging,
            bits if bits.count_ones() >= WINDOW / 2 => DiskCondition::Slow,
            _ => self.condition.min(DiskCondition::Slow),
        };
    }

    #[must_use]
    pub const fn condition(self) -> DiskCondition {
        self.condition
    }

    /// The newest sample found an overdue operation.
    #[must_use]
    pub const fn is_overdue(self) -> bool {
        self.overdue & 1 == 1
    }

    /// For how long the oldest operation has been overdue.
    #[must_use]
    pub const fn stall(self) -> Duration {
        SAMPLE_INTERVAL.saturating_mul(self.streak)
    }

    /// Whether one operation alone makes the directory slow. It may be about to hang.
    #[must_use]
    pub const fn is_one_stall(self) -> bool {
        self.streak >= WINDOW / 2
    }

    /// The same samples, with a condition that is no worse than `worst`.
    #[must_use]
    pub fn capped(self, worst: DiskCondition) -> Self {
        Self { condition: self.condition.min(worst), ..self }
    }

    /// The same samples, with a condition that is no better than `best`.
    #[must_use]
    pub fn at_least(self, best: DiskCondition) -> Self {
        Self { condition: self.condition.max(best), ..self }
    }

    /// No recent sample found an overdue operation.
    #[must_use]
    pub const fn is_clear(self) -> bool {
        self.overdue == 0
    }
}

/// What the monitor has measured of a directory's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskLoad {
    /// The usual time that a flush or an overdue operation takes; `None` on an idle disk.
    pub latency: Option<Duration>,
    pub bytes_per_second: u64,
    /// The longest that an operation has been overdue in the last few seconds.
    pub stall: Duration,
}

/// Shared by a directory's files, its monitor, and all code that must not wait for its disk.
#[derive(Debug, Default)]
pub struct DiskActivity {
    pub syncs: InFlight,
    /// Every other operation. The page cache normally serves these at once.
    pub accesses: InFlight,
    /// The running total of the bytes written.
    pub written: AtomicU64,
    pub load: Mutex<DiskLoad>,
    /// Most other brokers' disks are much faster under a like load.
    pub is_outlier: AtomicBool,
    condition: AtomicU8,
    overdue: AtomicBool,
    may_block: AtomicBool,
    accesses_hang: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
}

impl DiskActivity {
    pub fn condition(&self) -> DiskCondition {
        match self.condition.load(Ordering::Relaxed) {
            0 => DiskCondition::Normal,
            1 => DiskCondition::Saturated,
            2 => DiskCondition::Slow,
            _ => DiskCondition::Hanging,
        }
    }

    pub fn hangs(&self) -> bool {
        self.condition() == DiskCondition::Hanging
    }

    /// The newest sample found an overdue operation.
    #[inline]
    pub fn is_overdue(&self) -> bool {
        self.overdue.load(Ordering::Relaxed)
    }

    /// Whether an operation other than a sync hangs.
    pub fn accesses_hang(&self) -> bool {
        self.accesses_hang.load(Ordering::Relaxed)
    }

    /// Even a read or a write is likely to block.
    #[inline]
    pub fn may_block(&self) -> bool {
        self.may_block.load(Ordering::Relaxed)
    }

    pub fn publish(&self, syncs: Samples, accesses: Samples) {
        self.condition.store(syncs.condition.max(accesses.condition) as u8, Ordering::Relaxed);
        self.overdue.store(syncs.is_overdue() || accesses.is_overdue(), Ordering::Relaxed);
        self.accesses_hang.store(accesses.condition == DiskCondition::Hanging, Ordering::Relaxed);
        self.may_block.store(!accesses.is_clear() || self.hangs(), Ordering::Relaxed);
    }

    /// Wakes the task after the next sample.
    pub fn wake_after_sample(&self, waker: &Waker) {
        let mut waiting = self.waiting.lock();
        if !waiting.last().is_some_and(|last| last.will_wake(waker)) {
            waiting.push(waker.clone());
        }
    }

    pub fn wake_waiting(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs overlapping operations for 10 s. Each lasts `span` samples.
    fn after_operations_of(span: u32) -> Samples {
        let (flight, mut samples) = (InFlight::default(), Samples::default());
        let mut operation = flight.begin();
        for sample in 1..=40 {
            samples.push(flight.sample());
            if sample % span == 0 {
                drop(std::mem::replace(&mut operation, flight.begin()));
            }
        }
        samples
    }

    #[test]
    fn busy_slow_and_hanging_disks_are_distinguished() {
        let found = [1, 2, 10, 40].map(|span| after_operations_of(span).condition());
        assert_eq!(
            found,
            [
                DiskCondition::Normal,
                DiskCondition::Slow,
                DiskCondition::Slow,
                DiskCondition::Hanging
            ]
        );
    }

    #[test]
    fn a_hang_ends_with_its_operation() {
        let mut samples = after_operations_of(40);
        assert!(samples.is_one_stall() && samples.stall() > Duration::from_secs(9));
        samples.push(false);
        assert_eq!((samples.condition(), samples.stall()), (DiskCondition::Slow, Duration::ZERO));
        (1..WINDOW).for_each(|_| samples.push(false));
        assert_eq!(samples.condition(), DiskCondition::Normal);
    }
}
