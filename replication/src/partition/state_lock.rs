//! The lock of a partition's state. When it is released, it tells the watches what changed.
//!
//! Fetch sessions read only the partitions that report a change. Retention, truncation, repair and many other
//! steps make such changes, so the lock finds them, and no step can forget to report one.

use std::mem::{Discriminant, discriminant};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::LogHealth;
use ottla_storage::lock_budget::Hold;

use super::State;
use super::watches::{Wakeups, Watches};
use crate::executor::lock::{Mutex, MutexGuard};

/// The state that decides the response to a fetch at the end of the readable records.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Visible {
    log_start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
    bytes_committed: u64,
    epoch: LeaderEpoch,
    health: Discriminant<LogHealth>,
}

impl Visible {
    fn of(state: &State) -> Self {
        Self {
            log_start: state.log.tiered_start(),
            last_stable: state.log.last_stable(state.high_watermark),
            high_watermark: state.high_watermark,
            bytes_committed: state.bytes_committed,
            epoch: state.epoch,
            health: discriminant(state.log.health()),
        }
    }
}

pub(super) struct StateLock {
    /// The second value is the state that was last reported to the watches.
    state: Mutex<(State, Visible)>,
    pub(super) watches: Arc<Watches>,
}

impl StateLock {
    pub(super) fn new(state: State) -> Self {
        let visible = Visible::of(&state);
        Self { state: Mutex::new((state, visible)), watches: Arc::default() }
    }

    #[inline]
    pub(super) fn lock(&self) -> StateGuard<'_> {
        self.guard(self.state.lock())
    }

    pub(super) fn try_lock(&self) -> Option<StateGuard<'_>> {
        Some(self.guard(self.state.try_lock()?))
    }

    /// Takes the lock if it is free; otherwise waits for it until `give_up` is true.
    #[inline]
    pub(super) fn lock_unless(&self, give_up: impl Fn() -> bool) -> Option<StateGuard<'_>> {
        Some(self.guard(self.state.lock_unless(give_up)?))
    }

    fn guard<'a>(&'a self, state: MutexGuard<'a, (State, Visible)>) -> StateGuard<'a> {
        StateGuard { state, watches: &self.watches, may_have_changed: false, _hold: Hold::begin() }
    }
}

pub(super) struct StateGuard<'a> {
    state: MutexGuard<'a, (State, Visible)>,
    watches: &'a Watches,
    may_have_changed: bool,
    _hold: Hold,
}

impl StateGuard<'_> {
    /// Releases the lock, and ends the wait of every producer and fetcher.
    pub(super) fn release_all(mut self) {
        let lost = self.submissions.drain(..).map(|(_, submission)| submission).collect();
        let wakeups = Wakeups { committed: Vec::new(), lost, watches: self.watches.take() };
        drop(self);
        wakeups.notify();
    }
}

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state.0
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        self.may_have_changed = true;
        &mut self.state.0
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        if !self.may_have_changed {
            return;
        }
        let now = Visible::of(self);
        let before = std::mem::replace(&mut self.state.1, now);
        if now.high_watermark > before.high_watermark {
            let new_bytes = now.bytes_committed.saturating_sub(before.bytes_committed);
            self.watches.advance(new_bytes, now.last_stable, now.high_watermark);
        } else if now != before {
            self.watches.record_change();
        }
    }
}
