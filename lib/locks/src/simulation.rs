//! Locks that track their holder, and call the simulation's [`Hooks`] instead of blocking.
//!
//! On a thread without hooks they behave like those of `parking_lot`.

mod condvar;
mod raw;

use std::cell::{Cell, RefCell};

use parking_lot::lock_api;

pub use self::condvar::Condvar;
pub use self::raw::{RawMutex, RawRwLock};

pub type Mutex<T> = lock_api::Mutex<RawMutex, T>;
pub type MutexGuard<'a, T> = lock_api::MutexGuard<'a, RawMutex, T>;
pub type MappedMutexGuard<'a, T> = lock_api::MappedMutexGuard<'a, RawMutex, T>;
pub type RwLock<T> = lock_api::RwLock<RawRwLock, T>;
pub type RwLockReadGuard<'a, T> = lock_api::RwLockReadGuard<'a, RawRwLock, T>;
pub type RwLockWriteGuard<'a, T> = lock_api::RwLockWriteGuard<'a, RawRwLock, T>;

/// Identifies a lock while it is held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockId(usize);

/// What the simulation does at a lock.
#[derive(Clone, Copy, Debug)]
pub struct Hooks {
    /// Follows the release that [`call_after_releases`] has chosen.
    pub after_release: fn(),
    /// Lets the lock's holder run. It is repeated until the lock is free.
    pub on_contention: fn(LockId),
    /// Lets simulated time pass in a timed wait. Returns false if the caller cannot pause.
    pub sleep: fn(std::time::Duration) -> bool,
}

thread_local! {
    static HOOKS: Cell<Option<Hooks>> = const { Cell::new(None) };
    static HELD: RefCell<Vec<LockId>> = const { RefCell::new(Vec::new()) };
    static RELEASES_LEFT: Cell<u64> = const { Cell::new(0) };
}

/// Sets this thread's hooks. It must hold no lock.
pub fn set_hooks(hooks: Option<Hooks>) {
    HOOKS.set(hooks);
}

/// Calls [`Hooks::after_release`] once, when this thread has released its last lock `count` more times, or
/// never for 0. Returns what was left of the previous count.
pub fn call_after_releases(count: u64) -> u64 {
    RELEASES_LEFT.replace(count)
}

/// Exchanges the locks that this thread holds with those of a simulated thread.
pub fn swap_held(other: &mut Vec<LockId>) {
    HELD.with_borrow_mut(|held| std::mem::swap(held, other));
}

/// Waits for the lock in the simulation. Returns `None` on a thread that is not simulated, which may block.
fn acquire<G>(lock: LockId, try_lock: impl Fn() -> Option<G>) -> Option<G> {
    let hooks = HOOKS.get()?;
    loop {
        if let Some(guard) = on_attempt(lock, try_lock()) {
            return Some(guard);
        }
        (hooks.on_contention)(lock);
    }
}

fn on_attempt<G>(lock: LockId, guard: Option<G>) -> Option<G> {
    if guard.is_some() && HOOKS.get().is_some() {
        HELD.with_borrow_mut(|held| held.push(lock));
    }
    guard
}

fn on_release(lock: LockId) {
    let Some(hooks) = HOOKS.get() else { return };
    let was_last = HELD.with_borrow_mut(|held| {
        if let Some(index) = held.iter().rposition(|one| *one == lock) {
            held.remove(index);
        }
        held.is_empty()
    });
    if was_last && RELEASES_LEFT.replace(RELEASES_LEFT.get().saturating_sub(1)) == 1 {
        (hooks.after_release)();
    }
}
