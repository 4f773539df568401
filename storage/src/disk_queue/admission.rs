//! Orders the heavy writes that wait for a disk. This module is pure.
//!
//! It is a fair queue by bytes on two levels. Each kind of [`Writer`] has a share of the disk. Within a kind,
//! each connection has at most one write here, and all get the same bytes, so a short write waits little.
//!
//! Room becomes free in bursts, when a flush ends. A few connections from leaders cannot use their share of a
//! burst before many producers have taken it. So followers may use theirs afterwards, above the limit.

use std::collections::BTreeMap;
use std::task::Waker;

/// Where a write comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writer {
    /// A leader, to a voter.
    Follower,
    Producer,
    /// A leader, to a new replica.
    CatchUp,
}

impl Writer {
    /// What one byte counts. Commits need only a majority, so with less than four times the producers' share,
    /// the last of five replicas would fall behind for good.
    const fn cost(self) -> u64 {
        match self {
            Self::Follower => 1,
            Self::Producer => 4,
            Self::CatchUp => 8,
        }
    }
}

/// What followers may write for the `bytes` of producers.
const fn followers_share(bytes: u64) -> u64 {
    bytes.saturating_mul(Writer::Producer.cost() / Writer::Follower.cost())
}

/// A write's kind, and its place among that kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaiterId(Writer, (u64, u64));

#[derive(Debug)]
struct Entry {
    bytes: u64,
    cost: u64,
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct Kind {
    /// By the bytes that each connection will have had once the write is admitted, and by arrival.
    waiting: BTreeMap<(u64, u64), Entry>,
    /// Those bytes for the last write that was admitted.
    position: u64,
    /// The cost of the admitted writes.
    spent: u64,
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    kinds: [Kind; 3],
    /// The most that the kind of an admitted write had spent before it.
    spent: u64,
    waits: u64,
    admitted: u64,
}

impl Admission {
    pub(super) fn is_empty(&self) -> bool {
        self.kinds.iter().all(|kind| kind.waiting.is_empty())
    }

    /// The running total of the queued writes.
    pub(super) const fn waits(&self) -> u64 {
        self.waits
    }

    pub(super) const fn admitted(&self) -> u64 {
        self.admitted
    }

    /// `limit` is that on the disk's unsynced bytes.
    pub(super) fn push(&mut self, writer: Writer, bytes: u64, limit: u64) -> WaiterId {
        self.waits += 1;
        let kind = &mut self.kinds[writer as usize];
        // An idle kind saves nothing up, except for the followers' share of one burst.
        let saved = match writer {
            Writer::Follower => followers_share(limit),
            Writer::Producer | Writer::CatchUp => 0,
        };
        kind.spent = kind.spent.max(self.spent.saturating_sub(saved));
        let key = (kind.position + bytes, self.waits);
        kind.waiting.insert(key, Entry { bytes, cost: bytes * writer.cost(), waker: None });
        WaiterId(writer, key)
    }

    /// Admits the next write if the `unsynced` bytes leave room for it, and returns its bytes.
    pub(super) fn pop(&mut self, unsynced: u64, limit: u64) -> Option<(u64, Option<Waker>)> {
        let [followers, producers, _] = &self.kinds;
        let kinds = match unsynced {
            _ if unsynced < limit => &mut self.kinds[..],
            _ if unsynced - limit < followers_share(limit) && followers.spent < producers.spent => {
                &mut self.kinds[..1]
            }
            _ => return None,
        };
        let waiting = kinds.iter_mut().filter(|kind| !kind.waiting.is_empty());
        let kind = waiting.min_by_key(|kind| kind.spent)?;
        let ((position, _), Entry { bytes, cost, waker }) = kind.waiting.pop_first()?;
        (self.spent, self.admitted) = (kind.spent.max(self.spent), self.admitted + 1);
        (kind.position, kind.spent) = (position, kind.spent + cost);
        Some((bytes, waker))
    }

    /// Returns false if the write has been admitted.
    pub(super) fn set_waker(&mut self, WaiterId(writer, key): WaiterId, waker: &Waker) -> bool {
        let entry = self.kinds[writer as usize].waiting.get_mut(&key);
        entry.map(|entry| entry.waker = Some(waker.clone())).is_some()
    }

    pub(super) fn remove(&mut self, WaiterId(writer, key): WaiterId) {
        self.kinds[writer as usize].waiting.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each connection queues its next write at once. Returns their percentages of the admitted bytes.
    fn shares<const N: usize>(connections: [(Writer, u64); N]) -> [u64; N] {
        let mut admission = Admission::default();
        let mut ids = connections.map(|(writer, bytes)| admission.push(writer, bytes, 1));
        let mut admitted = [0; N];
        for _ in 0..50_000 {
            let (bytes, _) = admission.pop(0, 1).unwrap();
            let index = ids.iter().position(|id| !admission.set_waker(*id, Waker::noop())).unwrap();
            admitted[index] += bytes;
            ids[index] = admission.push(connections[index].0, bytes, 1);
        }
        let all: u64 = admitted.iter().sum();
        admitted.map(|bytes| (100 * bytes + all / 2) / all)
    }

    #[test]
    fn connections_get_the_same_bytes_whatever_the_size_of_their_writes() {
        assert_eq!(shares([40_000, 1_000_000].map(|bytes| (Writer::Producer, bytes))), [50, 50]);
    }

    #[test]
    fn followers_come_first_and_catch_up_still_advances() {
        use Writer::{CatchUp, Follower, Producer};
        let writers = [Follower, Producer, Producer, CatchUp];
        assert_eq!(shares(writers.map(|writer| (writer, 1 << 20))), [73, 9, 9, 9]);
    }

    #[test]
    fn one_leader_gets_its_share_of_each_burst_beside_many_producers() {
        const LIMIT: u64 = 1_000;
        let (mut admission, mut admitted) = (Admission::default(), [0, 0]);
        (0..10_000).for_each(|_| _ = admission.push(Writer::Producer, 100, LIMIT));
        admission.push(Writer::Follower, 10, LIMIT);
        let mut running = 0;
        for _flush in 0..1_000 {
            let mut next = 0;
            // The leader's next write arrives only after the room is taken.
            loop {
                let before = admitted[0];
                while let Some((bytes, _)) = admission.pop(running + next, LIMIT) {
                    next += bytes;
                    admitted[usize::from(bytes == 100)] += bytes;
                }
                if admitted[0] == before {
                    break;
                }
                admission.push(Writer::Follower, 10, LIMIT);
            }
            assert!(running + next <= 5 * LIMIT);
            running = next;
        }
        let share = 100 * admitted[0] / (admitted[0] + admitted[1]);
        assert!((79..=80).contains(&share), "{share} %");
    }

    #[test]
    fn a_kind_that_was_idle_does_not_take_the_whole_disk() {
        let mut admission = Admission::default();
        for _ in 0..100 {
            admission.push(Writer::Producer, 10, 1);
            admission.pop(0, 1);
        }
        admission.push(Writer::Producer, 10, 1);
        (0..100).for_each(|_| _ = admission.push(Writer::CatchUp, 11, 1));
        assert_eq!([(); 3].map(|()| admission.pop(0, 1).unwrap().0), [11, 10, 11]);
    }
}
