//! The raw locks of `parking_lot`, with each acquisition and release reported.

#![allow(unsafe_code, reason = "the traits of raw locks are unsafe")]

use std::time::{Duration, Instant};

use parking_lot::lock_api::{self, GuardNoSend};

use super::{LockId, acquire, on_attempt, on_release};

fn id_of<T>(lock: &T) -> LockId {
    LockId(std::ptr::from_ref(lock).addr())
}

pub struct RawMutex(parking_lot::RawMutex);

impl std::fmt::Debug for RawMutex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RawMutex").finish_non_exhaustive()
    }
}

// SAFETY: here and below, each method has the effect on the inner lock that its name says.
unsafe impl lock_api::RawMutex for RawMutex {
    const INIT: Self = Self(lock_api::RawMutex::INIT);
    type Guard = GuardNoSend;

    fn lock(&self) -> GuardNoSend {
        acquire(id_of(self), || self.0.try_lock()).unwrap_or_else(|| self.0.lock())
    }

    fn try_lock(&self) -> Option<GuardNoSend> {
        on_attempt(id_of(self), self.0.try_lock())
    }

    unsafe fn unlock(&self, guard: GuardNoSend) {
        // SAFETY: the caller holds the lock.
        unsafe { self.0.unlock(guard) };
        on_release(id_of(self));
    }

    fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

// SAFETY: as above.
unsafe impl lock_api::RawMutexFair for RawMutex {
    unsafe fn unlock_fair(&self, guard: GuardNoSend) {
        // SAFETY: the caller holds the lock.
        unsafe { self.0.unlock_fair(guard) };
        on_release(id_of(self));
    }
}

// SAFETY: as above. A simulated wait does not time out.
unsafe impl lock_api::RawMutexTimed for RawMutex {
    type Duration = Duration;
    type Instant = Instant;

    fn try_lock_for(&self, timeout: Duration) -> Option<GuardNoSend> {
        let try_lock = || lock_api::RawMutex::try_lock(&self.0);
        acquire(id_of(self), try_lock).or_else(|| self.0.try_lock_for(timeout))
    }

    fn try_lock_until(&self, deadline: Instant) -> Option<GuardNoSend> {
        let try_lock = || lock_api::RawMutex::try_lock(&self.0);
        acquire(id_of(self), try_lock).or_else(|| self.0.try_lock_until(deadline))
    }
}

pub struct RawRwLock(parking_lot::RawRwLock);

impl std::fmt::Debug for RawRwLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RawRwLock").finish_non_exhaustive()
    }
}

// SAFETY: as above.
unsafe impl lock_api::RawRwLock for RawRwLock {
    const INIT: Self = Self(lock_api::RawRwLock::INIT);
    type SharedGuard = GuardNoSend;
    type ExclusiveGuard = GuardNoSend;

    fn lock_shared(&self) -> GuardNoSend {
        acquire(id_of(self), || self.0.try_lock_shared()).unwrap_or_else(|| self.0.lock_shared())
    }

    fn try_lock_shared(&self) -> Option<GuardNoSend> {
        on_attempt(id_of(self), self.0.try_lock_shared())
    }

    unsafe fn unlock_shared(&self, guard: GuardNoSend) {
        // SAFETY: the caller holds the lock.
        unsafe { self.0.unlock_shared(guard) };
        on_release(id_of(self));
    }

    fn lock_exclusive(&self) -> GuardNoSend {
        let try_lock = || self.0.try_lock_exclusive();
        acquire(id_of(self), try_lock).unwrap_or_else(|| self.0.lock_exclusive())
    }

    fn try_lock_exclusive(&self) -> Option<GuardNoSend> {
        on_attempt(id_of(self), self.0.try_lock_exclusive())
    }

    unsafe fn unlock_exclusive(&self, guard: GuardNoSend) {
        // SAFETY: the caller holds the lock.
        unsafe { self.0.unlock_exclusive(guard) };
        on_release(id_of(self));
    }

    fn is_locked(&self) -> bool {
        self.0.is_locked()
    }

    fn is_locked_exclusive(&self) -> bool {
        self.0.is_locked_exclusive()
    }
}
