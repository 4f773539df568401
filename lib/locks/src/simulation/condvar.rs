//! A condition variable for [`MutexGuard`]. The one of `parking_lot` accepts only that crate's own mutex.
//!
//! The tests that share the simulation's build use it with real threads. A simulated thread polls instead,
//! and only in [`Condvar::wait_while_for`].

use std::time::{Duration, Instant};

use parking_lot::WaitTimeoutResult;

use super::{HOOKS, MutexGuard};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub struct Condvar {
    inner: parking_lot::Condvar,
    /// Held from before a waiter releases its mutex until it waits, so that it misses no notification.
    handover: parking_lot::Mutex<()>,
}

impl Condvar {
    #[must_use]
    pub const fn new() -> Self {
        Self { inner: parking_lot::Condvar::new(), handover: parking_lot::Mutex::new(()) }
    }

    pub fn notify_one(&self) -> bool {
        drop(self.handover.lock());
        self.inner.notify_one()
    }

    pub fn notify_all(&self) -> usize {
        drop(self.handover.lock());
        self.inner.notify_all()
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        self.unlocked(guard, |handover| self.inner.wait(handover));
    }

    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, time: Duration) -> WaitTimeoutResult {
        self.unlocked(guard, |handover| self.inner.wait_for(handover, time))
    }

    pub fn wait_while<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) {
        while condition(guard) {
            self.wait(guard);
        }
    }

    pub fn wait_while_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        mut condition: impl FnMut(&mut T) -> bool,
        time: Duration,
    ) {
        if let Some(hooks) = HOOKS.get() {
            let mut left = time;
            while !left.is_zero()
                && condition(guard)
                && MutexGuard::unlocked(guard, || (hooks.sleep)(left.min(POLL_INTERVAL)))
            {
                left = left.saturating_sub(POLL_INTERVAL);
            }
            return;
        }
        let began = Instant::now();
        while condition(guard) {
            if self.wait_for(guard, time.saturating_sub(began.elapsed())).timed_out() {
                return;
            }
        }
    }

    fn unlocked<T, R>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        wait: impl FnOnce(&mut parking_lot::MutexGuard<'_, ()>) -> R,
    ) -> R {
        let handover = self.handover.lock();
        MutexGuard::unlocked(guard, || {
            // Released before the mutex is taken again, whose holder may be notifying.
            let mut handover = handover;
            wait(&mut handover)
        })
    }
}
