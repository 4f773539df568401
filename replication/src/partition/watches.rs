//! Wakes the fetches and produces that wait on a partition.
//!
//! Holds the registered watches, counts newly readable bytes per isolation level, tells fetch sessions of
//! every change, and collects the waiters to notify after the lock is released. It does not read, or know how
//! many bytes a reader requested.
//!
//! Invariant: a change is recorded under the lock that guards it, so a reader that sees it finds it recorded.
//! The watches' own lock is never held across a file operation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_leaders::health::LogStatus;
use ottla_protocol::model::Offset;
use parking_lot::{Mutex, MutexGuard};

use super::{Isolation, Partition, Submission};
use crate::executor::wait::Watch;

/// Counts the changes of a partition that can affect a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChangeCount(u64);

/// A partition's place in a fetch session.
#[derive(Clone, Copy, Debug)]
pub struct SessionEntry {
    pub position: usize,
    /// Taken before the session last looked at the partition.
    pub seen: ChangeCount,
}

#[derive(Debug, Default)]
pub(super) struct Watches {
    inner: Mutex<Inner>,
    /// Written under the lock.
    changes: AtomicU64,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: BTreeMap<u64, Registration>,
    next_key: u64,
    /// Committed bytes that open transactions hide from `read_committed` readers, including interleaved
    /// records.
    held_back: u64,
    last_stable: Offset,
}

#[derive(Debug)]
struct Registration {
    isolation: Isolation,
    watch: Arc<Watch>,
    /// The position in a fetch session, until a change is reported to it.
    position: Option<usize>,
}

impl Registration {
    fn record_change(&mut self) {
        if let Some(position) = self.position.take() {
            self.watch.record_change(position);
        }
    }
}

impl Watches {
    fn change_count(&self) -> ChangeCount {
        ChangeCount(self.changes.load(Ordering::Acquire))
    }

    fn add(
        self: &Arc<Self>,
        isolation: Isolation,
        watch: &Arc<Watch>,
        entry: Option<SessionEntry>,
    ) -> WatchGuard {
        let position = entry.map(|entry| entry.position);
        let mut registration = Registration { isolation, watch: Arc::clone(watch), position };
        let mut inner = self.inner.lock();
        if entry.is_some_and(|entry| entry.seen != self.change_count()) {
            registration.record_change();
        }
        let key = inner.next_key;
        inner.next_key += 1;
        inner.waiting.insert(key, registration);
        WatchGuard { watches: Arc::clone(self), key }
    }

    /// Tells the fetch sessions to read the partition again, without ending their wait.
    pub(super) fn record_change(&self) {
        drop(self.lock_for_change());
    }

    fn lock_for_change(&self) -> MutexGuard<'_, Inner> {
        let mut inner = self.inner.lock();
        self.changes.fetch_add(1, Ordering::AcqRel);
        inner.waiting.values_mut().for_each(Registration::record_change);
        inner
    }

    /// Removes all watches, for the caller to fire.
    pub(super) fn take(&self) -> Vec<Arc<Watch>> {
        let all = std::mem::take(&mut self.lock_for_change().waiting);
        all.into_values().map(|registration| registration.watch).collect()
    }

    /// The high watermark has moved by `new_bytes` bytes. Runs under the partition's lock: a wake-up only
    /// marks a task as runnable.
    pub(super) fn advance(&self, new_bytes: u64, last_stable: Offset, high_watermark: Offset) {
        let mut inner = self.lock_for_change();
        inner.held_back += new_bytes;
        let is_stable = last_stable == high_watermark;
        let committed = if is_stable { std::mem::take(&mut inner.held_back) } else { 0 };
        let has_moved = last_stable > inner.last_stable;
        inner.last_stable = last_stable;
        inner.waiting.retain(|_, Registration { isolation, watch, .. }| match isolation {
            Isolation::ReadUncommitted | Isolation::LogEnd => !watch.credit(new_bytes),
            Isolation::ReadCommitted if is_stable => !watch.credit(committed),
            Isolation::ReadCommitted => {
                // The reader itself finds out how many bytes precede the next open transaction.
                if has_moved {
                    watch.fire();
                }
                !has_moved
            }
        });
    }
}

impl Partition {
    #[must_use]
    pub fn change_count(&self) -> ChangeCount {
        self.state.watches.change_count()
    }

    /// Registers `watch` for records that become readable beyond `seen`, the bound of the caller's last read.
    /// Fires at once if there already are some.
    #[must_use]
    pub fn watch(
        &self,
        watch: &Arc<Watch>,
        isolation: Isolation,
        seen: Offset,
    ) -> Option<WatchGuard> {
        self.watch_in_session(watch, isolation, seen, None)
    }

    /// As [`Self::watch`]. If it returns a guard, the watch also learns of the first change after `entry`.
    #[must_use]
    pub fn watch_in_session(
        &self,
        watch: &Arc<Watch>,
        isolation: Isolation,
        seen: Offset,
        entry: Option<SessionEntry>,
    ) -> Option<WatchGuard> {
        let state = self.state.lock();
        let is_more = state.watermarks().bound(isolation) > seen;
        let health = self.health();
        if health.status() == LogStatus::Offline && !is_more {
            // No record will ever arrive. Firing would make the client refetch in a busy loop.
            return None;
        }
        if !health.may_write() || is_more {
            drop(state);
            watch.fire();
            return None;
        }
        Some(self.state.watches.add(isolation, watch, entry))
    }
}

/// The waiters to notify once the lock is released.
#[derive(Default)]
pub(super) struct Wakeups {
    pub(super) committed: Vec<Arc<Submission>>,
    pub(super) lost: Vec<Arc<Submission>>,
    pub(super) watches: Vec<Arc<Watch>>,
}

impl Wakeups {
    pub(super) fn notify(self) {
        self.committed.iter().for_each(|submission| submission.mark_committed());
        self.lost.iter().for_each(|submission| submission.mark_leader_lost());
        for watch in self.watches {
            watch.fire();
        }
    }
}

/// Unregisters a watch from its partition on drop.
#[derive(Debug)]
pub struct WatchGuard {
    watches: Arc<Watches>,
    key: u64,
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.watches.inner.lock().waiting.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registers two watches for 1,000 bytes: `read_uncommitted` and `read_committed`.
    fn waiting(watches: &Arc<Watches>) -> [(Arc<Watch>, WatchGuard); 2] {
        [Isolation::ReadUncommitted, Isolation::ReadCommitted].map(|isolation| {
            let watch = Watch::for_bytes(1_000);
            let guard = watches.add(isolation, &watch, None);
            (watch, guard)
        })
    }

    fn fired(watches: &[(Arc<Watch>, WatchGuard); 2]) -> [bool; 2] {
        watches.each_ref().map(|(watch, _)| watch.has_fired())
    }

    #[test]
    fn a_marker_frees_what_its_transaction_held_back() {
        let watches = Arc::<Watches>::default();
        let first = waiting(&watches);
        watches.advance(2_000, Offset(0), Offset(5));
        assert_eq!(fired(&first), [true, false]);
        // A reader that arrives now waits for the same records.
        let second = waiting(&watches);
        watches.advance(78, Offset(6), Offset(6));
        assert_eq!((fired(&first), fired(&second)), ([true, true], [false, true]));
        let third = waiting(&watches);
        watches.advance(999, Offset(7), Offset(7));
        assert_eq!(fired(&third), [false, false], "nothing counts twice");
        watches.advance(1, Offset(8), Offset(8));
        assert_eq!(fired(&third), [true, true]);
    }

    #[test]
    fn a_session_learns_once_of_a_change_before_or_after_it_registers() {
        let (watches, watch) = (Arc::<Watches>::default(), Watch::for_bytes(1_000));
        let add = |position, seen| {
            watches.add(Isolation::ReadUncommitted, &watch, Some(SessionEntry { position, seen }))
        };
        let outdated = watches.change_count();
        watches.record_change();
        let _guards = [add(0, outdated), add(1, watches.change_count())];
        drop(add(2, watches.change_count()));
        assert_eq!(watch.restart(), [0]);
        watches.advance(10, Offset(1), Offset(1));
        watches.record_change();
        assert!(!watch.has_fired());
        assert_eq!(watch.restart(), [1]);
    }

    #[test]
    fn readers_wake_when_one_of_several_transactions_ends() {
        let watches = Arc::<Watches>::default();
        watches.advance(4_000, Offset(0), Offset(10));
        let waiting = waiting(&watches);
        watches.advance(78, Offset(0), Offset(11));
        assert_eq!(fired(&waiting), [false, false], "the first one is still open");
        watches.advance(78, Offset(5), Offset(12));
        assert_eq!(fired(&waiting), [false, true]);
    }
}
