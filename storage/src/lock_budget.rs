//! Bounds the I/O of one hold of a partition's lock, for which appends and the flush thread wait.
//!
//! Work that grows with the stored data keeps its progress, and calls `spend` before each piece. Within a
//! [`step`], that fails once the step is used up. The caller then releases the lock, and repeats its call.
//! Outside a step, the same code runs to its end.
//!
//! The simulated file system checks the result: it panics if one [`Hold`] exceeds the limits.

use std::cell::Cell;
use std::marker::PhantomData;

use ottla_planted_bugs::knobs::Knob;

/// What one call costs, in bytes of a sequential read.
pub(crate) const CALL_COST: u64 = 16 << 10;
/// About 15 ms on a cloud disk with a cold cache.
const STEP_COST: u64 = 32 * CALL_COST;

/// The most calls of the file system during one hold. Steps do not count work of a fixed size.
pub const HOLD_CALLS_MAX: u64 = 400;
/// The most bytes that they may read.
pub const HOLD_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Unlimited,
    Left(u64),
    Unfinished,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    holds: u32,
    unbounded: u32,
    calls: u64,
    bytes: u64,
}

thread_local! {
    static STEP: Cell<Step> = const { Cell::new(Step::Unlimited) };
    static USAGE: Cell<Usage> =
        const { Cell::new(Usage { holds: 0, unbounded: 0, calls: 0, bytes: 0 }) };
}

/// This module's state of a simulated thread that is not running.
#[derive(Debug)]
pub struct ThreadState(Step, Usage);

impl Default for ThreadState {
    fn default() -> Self {
        Self(Step::Unlimited, Usage { holds: 0, unbounded: 0, calls: 0, bytes: 0 })
    }
}

impl ThreadState {
    /// Exchanges this state with that of the calling thread.
    pub fn swap(&mut self) {
        *self = Self(STEP.replace(self.0), USAGE.replace(self.1));
    }
}

fn change_usage(change: impl FnOnce(&mut Usage)) {
    let mut usage = USAGE.get();
    change(&mut usage);
    USAGE.set(usage);
}

/// Restores the outer step, also after a panic.
#[derive(Debug)]
struct OuterStep(Step, PhantomData<*const ()>);

impl Drop for OuterStep {
    fn drop(&mut self) {
        STEP.set(self.0);
    }
}

/// Runs `work` for one step. `None` if it has to be repeated, whatever it has returned.
#[inline]
pub fn step<T>(work: impl FnOnce() -> T) -> Option<T> {
    let cost = Knob::LockStepBytes.limit(STEP_COST);
    let _outer = OuterStep(STEP.replace(Step::Left(cost)), PhantomData);
    let result = work();
    (STEP.get() != Step::Unfinished).then_some(result)
}

/// Until this is dropped, the thread's work runs to its end, and is not checked.
#[derive(Debug)]
#[must_use]
pub struct Unbounded(#[expect(dead_code, reason = "it is only dropped")] OuterStep);

impl Unbounded {
    pub fn begin() -> Self {
        change_usage(|usage| usage.unbounded += 1);
        Self(OuterStep(STEP.replace(Step::Unlimited), PhantomData))
    }
}

impl Drop for Unbounded {
    fn drop(&mut self) {
        change_usage(|usage| usage.unbounded -= 1);
    }
}

/// For work around damage that keeps no progress.
pub(crate) fn unbounded<T>(work: impl FnOnce() -> T) -> T {
    let _unbounded = Unbounded::begin();
    work()
}

/// The step is used up.
#[derive(Debug)]
pub(crate) struct Unfinished;

/// Fails if this step has refused any work so far.
pub(crate) fn check_finished() -> Result<(), Unfinished> {
    if STEP.get() == Step::Unfinished { Err(Unfinished) } else { Ok(()) }
}

/// The first call of a step succeeds, so the work ends if no piece is paid for twice.
pub(crate) fn spend(cost: u64) -> Result<(), Unfinished> {
    match STEP.get() {
        Step::Unlimited => {}
        Step::Left(left @ 1..) => STEP.set(Step::Left(left.saturating_sub(cost))),
        Step::Left(0) | Step::Unfinished => {
            STEP.set(Step::Unfinished);
            return Err(Unfinished);
        }
    }
    Ok(())
}

/// This thread holds a lock that appends need. It costs nothing without debug assertions.
#[derive(Debug)]
#[must_use]
pub struct Hold(PhantomData<*const ()>);

impl Hold {
    #[inline]
    pub fn begin() -> Self {
        if cfg!(debug_assertions) {
            change_usage(|usage| match usage.holds {
                0 => *usage = Usage { holds: 1, calls: 0, bytes: 0, ..*usage },
                _ => usage.holds += 1,
            });
        }
        Self(PhantomData)
    }
}

impl Drop for Hold {
    #[inline]
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            change_usage(|usage| usage.holds -= 1);
        }
    }
}

/// Counts I/O of this thread, and returns whether its hold is still within the limits.
pub(crate) fn count(calls: u64, bytes: u64) -> bool {
    let usage = USAGE.get();
    if usage.holds == 0 || usage.unbounded > 0 {
        return true;
    }
    let usage = Usage { calls: usage.calls + calls, bytes: usage.bytes + bytes, ..usage };
    USAGE.set(usage);
    usage.calls <= HOLD_CALLS_MAX && usage.bytes <= HOLD_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{FileSystem, SimFileSystem, SimOptions};

    #[test]
    fn a_step_ends_although_its_error_is_ignored_and_an_inner_one_is_separate() {
        let pieces = |count| (0..count).filter(|_| spend(CALL_COST).is_ok()).count();
        assert_eq!((step(|| pieces(32)), step(|| pieces(33))), (Some(32), None));
        assert_eq!(step(|| (step(|| pieces(99)), unbounded(|| pieces(99)))), Some((None, 99)));
        assert_eq!(pieces(99), 99);
    }

    #[test]
    #[should_panic(expected = "too much I/O under a lock")]
    fn the_simulated_file_system_rejects_a_long_hold() {
        let fs = SimFileSystem::new(1, SimOptions::default());
        let list = |times| (0..times).for_each(|_| drop(fs.list("/".as_ref())));
        let _hold = Hold::begin();
        list(HOLD_CALLS_MAX + 1);
    }
}
