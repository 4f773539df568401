//! A mutex whose holder may wait for a disk.
//!
//! A long wait for this lock does not block a runtime worker. Every lock that is held across a file
//! operation, or across another lock of this kind, must be of this type.

use std::time::Duration;

pub use parking_lot::MutexGuard;

use crate::executor::workers;

/// How long a worker waits before it is handed to another thread.
const WORKER_WAIT_MAX: Duration = Duration::from_millis(10);
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(WORKER_WAIT_MAX).unwrap_or_else(|| workers::blocking(|| self.0.lock()))
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock()
    }

    /// Takes the lock if it is free; otherwise waits for it until `give_up` is true.
    #[inline]
    pub fn lock_unless(&self, give_up: impl Fn() -> bool) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().or_else(|| self.wait_unless(&give_up))
    }

    #[cold]
    fn wait_unless(&self, give_up: &dyn Fn() -> bool) -> Option<MutexGuard<'_, T>> {
        if give_up() {
            return None;
        }
        let mut waits = std::iter::repeat(RECHECK_INTERVAL).take_while(|_| !give_up());
        let guard = self.0.try_lock_for(WORKER_WAIT_MAX);
        guard.or_else(|| workers::blocking(|| waits.find_map(|wait| self.0.try_lock_for(wait))))
    }
}
