//! Who waits in a partition, for more to read or for what was written, and when they are woken.
//!
//! Owns: the registered watches, how many bytes became readable for each isolation, and whom to tell once the
//! lock is released. Never: reads, or knows how much a reader asked for.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::Offset;

use super::{Isolation, Partition, Submission};
use ottla_turns::wait::{Countdown, Watch};

#[derive(Debug, Default)]
pub(super) struct Watches {
    waiting: BTreeMap<u64, (Isolation, Arc<Watch>)>,
    next: u64,
    /// Committed bytes that open transactions keep from readers of committed records, and what was written
    /// between them.
    held_back: u64,
    last_stable: Offset,
}

impl Watches {
    /// Gives the key to take it off by.
    pub(super) fn add(&mut self, isolation: Isolation, watch: &Arc<Watch>) -> u64 {
        let key = self.next;
        self.next += 1;
        self.waiting.insert(key, (isolation, Arc::clone(watch)));
        key
    }

    pub(super) fn remove(&mut self, key: u64) {
        self.waiting.remove(&key);
    }

    /// Takes all of them off, for the caller to fire.
    pub(super) fn take(&mut self) -> Vec<Arc<Watch>> {
        std::mem::take(&mut self.waiting).into_values().map(|(_, watch)| watch).collect()
    }

    /// The high watermark has moved by `fresh` bytes. Runs under the partition's lock: a wake-up only marks a
    /// task as runnable.
    pub(super) fn advance(&mut self, fresh: u64, last_stable: Offset, high_watermark: Offset) {
        self.held_back += fresh;
        let is_settled = last_stable == high_watermark;
        let committed = if is_settled { std::mem::take(&mut self.held_back) } else { 0 };
        let has_moved = last_stable > self.last_stable;
        self.last_stable = last_stable;
        self.waiting.retain(|_, (isolation, watch)| match isolation {
            Isolation::ReadUncommitted | Isolation::LogEnd => !watch.credit(fresh),
            Isolation::ReadCommitted if is_settled => !watch.credit(committed),
            Isolation::ReadCommitted => {
                // How much lies before the next open transaction a reader finds out by itself.
                if has_moved {
                    watch.fire();
                }
                !has_moved
            }
        });
    }
}

/// Who is told once the lock is released.
#[derive(Default)]
pub(super) struct Woken {
    pub(super) acks: Vec<Arc<Countdown>>,
    pub(super) committed: Vec<Arc<Submission>>,
    pub(super) lost: Vec<Arc<Submission>>,
    pub(super) watches: Vec<Arc<Watch>>,
}

impl Woken {
    pub(super) fn tell(self) {
        for wait in self.acks {
            wait.done();
        }
        self.committed.iter().for_each(|submission| submission.committed());
        Partition::lose(self.lost);
        for watch in self.watches {
            watch.fire();
        }
    }
}

/// Takes a watch off its partition on drop.
#[derive(Debug)]
pub struct WatchGuard {
    pub(super) partition: Arc<Partition>,
    pub(super) key: u64,
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        // A watch that stays behind is removed when it fires.
        if let Ok(mut state) = self.partition.lock_unless_suspended() {
            state.watches.remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Watches for 1,000 bytes, one of them of committed records.
    fn waiting(watches: &mut Watches) -> [Arc<Watch>; 2] {
        [Isolation::ReadUncommitted, Isolation::ReadCommitted].map(|isolation| {
            let watch = Watch::for_bytes(1_000);
            watches.add(isolation, &watch);
            watch
        })
    }

    fn fired(watches: &[Arc<Watch>; 2]) -> [bool; 2] {
        watches.each_ref().map(|watch| watch.has_fired())
    }

    #[test]
    fn a_marker_frees_what_its_transaction_held_back() {
        let mut watches = Watches::default();
        let first = waiting(&mut watches);
        watches.advance(2_000, Offset(0), Offset(5));
        assert_eq!(fired(&first), [true, false]);
        // Whoever comes now waits for the same records.
        let second = waiting(&mut watches);
        watches.advance(78, Offset(6), Offset(6));
        assert_eq!((fired(&first), fired(&second)), ([true, true], [false, true]));
        let third = waiting(&mut watches);
        watches.advance(999, Offset(7), Offset(7));
        assert_eq!(fired(&third), [false, false], "nothing counts twice");
        watches.advance(1, Offset(8), Offset(8));
        assert_eq!(fired(&third), [true, true]);
    }

    #[test]
    fn readers_look_when_one_of_several_transactions_ends() {
        let mut watches = Watches::default();
        watches.advance(4_000, Offset(0), Offset(10));
        let waiting = waiting(&mut watches);
        watches.advance(78, Offset(0), Offset(11));
        assert_eq!(fired(&waiting), [false, false], "the first one is still open");
        watches.advance(78, Offset(5), Offset(12));
        assert_eq!(fired(&waiting), [false, true]);
    }
}
