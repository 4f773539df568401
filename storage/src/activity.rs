//! The operations in flight on a log directory, and whether they take too long.
//!
//! Owns: the counters, and the rule by which a directory is slow or hangs. Never: reads a clock, or acts on
//! the result. Time is counted in samples, so a process that was paused does not blame its disks.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;

/// The interval between two samples of a directory that is in use.
pub const SAMPLE_EVERY: Duration = Duration::from_millis(250);
/// A directory hangs once one operation has outlasted this many intervals: 4 s.
const HANG_SAMPLES: u32 = 16;
/// It is slow once half of this many samples found an overdue operation: 6 s.
const WINDOW: u32 = 24;

/// Counts operations in two generations, which shows an old one without a timestamp for each.
#[derive(Debug, Default)]
pub struct InFlight {
    current: AtomicUsize,
    counts: [AtomicUsize; 2],
}

/// One operation, until it is dropped.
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

    /// Whether an operation is overdue: it began before the previous sample. There is one sampler.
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
pub enum Condition {
    #[default]
    Normal,
    /// Operations keep taking half a second or more.
    Slow,
    /// An operation has not returned for 4 s.
    Hanging,
}

/// The recent samples of one kind of operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Samples {
    /// One bit for each, the newest lowest.
    overdue: u32,
    condition: Condition,
}

impl Samples {
    pub fn push(&mut self, is_overdue: bool) {
        self.overdue = (self.overdue << 1 | u32::from(is_overdue)) & ((1 << WINDOW) - 1);
        self.condition = match self.overdue {
            0 => Condition::Normal,
            bits if bits.trailing_ones() >= HANG_SAMPLES => Condition::Hanging,
            bits if bits.count_ones() >= WINDOW / 2 => Condition::Slow,
            _ => self.condition.min(Condition::Slow),
        };
    }

    #[must_use]
    pub const fn condition(self) -> Condition {
        self.condition
    }

    /// The newest sample found an overdue operation.
    #[must_use]
    pub const fn is_overdue(self) -> bool {
        self.overdue & 1 == 1
    }

    /// The directory is slow at this moment, not merely recovering.
    #[must_use]
    pub const fn is_slow_now(self) -> bool {
        self.is_overdue() && self.overdue.count_ones() >= WINDOW / 2
    }

    /// No recent sample found an overdue operation.
    #[must_use]
    pub const fn is_clear(self) -> bool {
        self.overdue == 0
    }
}

/// Shared by a directory's files, its monitor, and all code that must not wait for its disk.
#[derive(Debug, Default)]
pub struct DiskActivity {
    pub syncs: InFlight,
    /// Every other operation. The page cache normally serves these at once.
    pub accesses: InFlight,
    /// Set by each write, cleared by the monitor.
    pub written: AtomicBool,
    condition: AtomicU8,
    overdue: AtomicBool,
    may_block: AtomicBool,
    accesses_hang: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
}

impl DiskActivity {
    pub fn condition(&self) -> Condition {
        match self.condition.load(Ordering::Relaxed) {
            0 => Condition::Normal,
            1 => Condition::Slow,
            _ => Condition::Hanging,
        }
    }

    pub fn hangs(&self) -> bool {
        self.condition() == Condition::Hanging
    }

    /// The newest sample found an overdue operation.
    #[inline]
    pub fn is_overdue(&self) -> bool {
        self.overdue.load(Ordering::Relaxed)
    }

    /// It is not only a sync that hangs.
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
        self.accesses_hang.store(accesses.condition == Condition::Hanging, Ordering::Relaxed);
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

    /// Runs overlapping operations for 10 s, of which each sees `span` samples.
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
    fn a_busy_disk_is_told_from_a_slow_and_a_hanging_one() {
        let found = [1, 2, 10, 40].map(|span| after_operations_of(span).condition());
        assert_eq!(
            found,
            [Condition::Normal, Condition::Slow, Condition::Slow, Condition::Hanging]
        );
    }

    #[test]
    fn a_hang_ends_with_its_operation() {
        let mut samples = after_operations_of(40);
        samples.push(false);
        assert_eq!((samples.condition(), samples.is_slow_now()), (Condition::Slow, false));
        (1..WINDOW).for_each(|_| samples.push(false));
        assert_eq!(samples.condition(), Condition::Normal);
    }
}
