//! Orders the heavy writes that wait for a disk. This module is pure.
//!
//! **The problem.** When room becomes free, many writes want it. In the order of arrival, a thousand bulk
//! producers would delay one modest producer for minutes, and a follower would fall behind for good.
//!
//! **The rule** is fair queueing by bytes, on two levels. Each kind of [`Writer`] has a virtual time, which
//! its admitted bytes advance at the kind's cost, and the kind with the earliest time goes next. Within a
//! kind, a write's finish time is the kind's current one plus the write's bytes, and the earliest goes first.
//! A connection has at most one write here, so all get the same bytes.
//!
//! **A rejected alternative** is a strict priority for followers, which would stop all producers during a
//! catch-up.
//!
//! **An example.** At the finish time 0, writes of 1,000 kB and then 40 kB arrive. The short one goes first.
//! Its connection's next writes get 80, 120 and so on, so 24 of them pass before the long one.
//!
//! Room becomes free in bursts, when a flush ends. A few connections from leaders cannot use their share of a
//! burst before many producers have taken it. So followers may use theirs afterwards, above the limit.

use std::collections::BTreeMap;
use std::task::Waker;

use super::backlog::Held;

/// Where a write comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writer {
    /// A leader, to a voter.
    Follower,
    Producer {
        /// The part of the write that is for compacted logs.
        compacted_bytes: u64,
    },
    /// A leader, to a new replica.
    CatchUp,
}

impl Writer {
    /// What one byte counts. Commits need only a majority, so with less than four times the producers' share,
    /// the last of five replicas would fall behind for good.
    const fn cost(self) -> u64 {
        match self {
            Self::Follower => 1,
            Self::Producer { .. } => 4,
            Self::CatchUp => 8,
        }
    }

    /// Its index in [`Admission::kinds`].
    const fn kind(self) -> usize {
        match self {
            Self::Follower => 0,
            Self::Producer { .. } => 1,
            Self::CatchUp => 2,
        }
    }

    fn is_held(self, held: Held) -> bool {
        match self {
            Self::Producer { compacted_bytes: 0 } => held == Held::All,
            Self::Producer { .. } => held >= Held::Compacted,
            Self::Follower | Self::CatchUp => false,
        }
    }
}

/// What followers may write for the `bytes` of producers.
const fn followers_share(bytes: u64) -> u64 {
    bytes.saturating_mul(Writer::Producer { compacted_bytes: 0 }.cost() / Writer::Follower.cost())
}

/// A write's kind, and its place among that kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaiterId(Writer, (u64, u64));

/// A write in the queue.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) writer: Writer,
    pub(super) bytes: u64,
    pub(super) waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct Kind {
    /// The writes by their finish time, and by arrival.
    waiting: BTreeMap<(u64, u64), Entry>,
    /// The latest finish time among the admitted writes.
    finish_time: u64,
    /// The cost of the admitted writes.
    virtual_time: u64,
}

impl Kind {
    /// The key of the first write that no limit holds.
    fn next(&self, held: Held) -> Option<(u64, u64)> {
        let (_, first) = self.waiting.first_key_value()?;
        if held == Held::All && first.writer.is_held(held) {
            return None;
        }
        self.waiting.iter().find(|(_, entry)| !entry.writer.is_held(held)).map(|(key, _)| *key)
    }
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    kinds: [Kind; 3],
    /// The latest virtual time at which a write was admitted.
    virtual_time: u64,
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

    /// Queues a write. `limit` is the most unsynced bytes that the disk may have.
    pub(super) fn push(&mut self, writer: Writer, bytes: u64, limit: u64) -> WaiterId {
        self.waits += 1;
        let kind = &mut self.kinds[writer.kind()];
        // An idle kind saves nothing up, except for the followers' share of one burst.
        let saved = match writer {
            Writer::Follower => followers_share(limit),
            Writer::Producer { .. } | Writer::CatchUp => 0,
        };
        kind.virtual_time = kind.virtual_time.max(self.virtual_time.saturating_sub(saved));
        let key = (kind.finish_time + bytes, self.waits);
        kind.waiting.insert(key, Entry { writer, bytes, waker: None });
        WaiterId(writer, key)
    }

    /// Admits the next write if the `unsynced` bytes leave room for it, and it is not `held`.
    pub(super) fn pop(&mut self, unsynced: u64, limit: u64, held: Held) -> Option<Entry> {
        let [followers, producers, _] = &self.kinds;
        let kinds = match unsynced {
            _ if unsynced < limit => &mut self.kinds[..],
            _ if unsynced - limit < followers_share(limit)
                && followers.virtual_time < producers.virtual_time =>
            {
                &mut self.kinds[..1]
            }
            _ => return None,
        };
        let ready = kinds.iter_mut().filter_map(|kind| Some((kind.next(held)?, kind)));
        let (key, kind) = ready.min_by_key(|(_, kind)| kind.virtual_time)?;
        let entry = kind.waiting.remove(&key)?;
        self.virtual_time = self.virtual_time.max(kind.virtual_time);
        self.admitted += 1;
        kind.finish_time = kind.finish_time.max(key.0);
        kind.virtual_time += entry.bytes * entry.writer.cost();
        Some(entry)
    }

    /// Returns false if the write has been admitted.
    pub(super) fn set_waker(&mut self, WaiterId(writer, key): WaiterId, waker: &Waker) -> bool {
        let entry = self.kinds[writer.kind()].waiting.get_mut(&key);
        entry.map(|entry| entry.waker = Some(waker.clone())).is_some()
    }

    pub(super) fn remove(&mut self, WaiterId(writer, key): WaiterId) {
        self.kinds[writer.kind()].waiting.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: Writer = Writer::Producer { compacted_bytes: 0 };

    /// Each connection queues its next write at once. Returns their percentages of the admitted bytes.
    fn shares<const N: usize>(connections: [(Writer, u64); N]) -> [u64; N] {
        let mut admission = Admission::default();
        let mut ids = connections.map(|(writer, bytes)| admission.push(writer, bytes, 1));
        let mut admitted = [0; N];
        for _ in 0..50_000 {
            let bytes = admission.pop(0, 1, Held::None).unwrap().bytes;
            let index = ids.iter().position(|id| !admission.set_waker(*id, Waker::noop())).unwrap();
            admitted[index] += bytes;
            ids[index] = admission.push(connections[index].0, bytes, 1);
        }
        let all: u64 = admitted.iter().sum();
        admitted.map(|bytes| (100 * bytes + all / 2) / all)
    }

    #[test]
    fn connections_get_the_same_bytes_whatever_the_size_of_their_writes() {
        assert_eq!(shares([40_000, 1_000_000].map(|bytes| (PRODUCER, bytes))), [50, 50]);
    }

    #[test]
    fn followers_come_first_and_catch_up_still_advances() {
        use Writer::{CatchUp, Follower};
        let writers = [Follower, PRODUCER, PRODUCER, CatchUp];
        assert_eq!(shares(writers.map(|writer| (writer, 1 << 20))), [73, 9, 9, 9]);
    }

    #[test]
    fn one_leader_gets_its_share_of_each_burst_beside_many_producers() {
        const LIMIT: u64 = 1_000;
        let (mut admission, mut admitted) = (Admission::default(), [0, 0]);
        (0..10_000).for_each(|_| _ = admission.push(PRODUCER, 100, LIMIT));
        admission.push(Writer::Follower, 10, LIMIT);
        let mut running = 0;
        for _flush in 0..1_000 {
            let mut next = 0;
            // The leader's next write arrives only after the room is taken.
            loop {
                let before = admitted[0];
                while let Some(Entry { bytes, .. }) =
                    admission.pop(running + next, LIMIT, Held::None)
                {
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
            admission.push(PRODUCER, 10, 1);
            admission.pop(0, 1, Held::None);
        }
        admission.push(PRODUCER, 10, 1);
        (0..100).for_each(|_| _ = admission.push(Writer::CatchUp, 11, 1));
        assert_eq!([(); 3].map(|()| admission.pop(0, 1, Held::None).unwrap().bytes), [11, 10, 11]);
    }

    #[test]
    fn a_held_write_lets_the_others_pass() {
        let mut admission = Admission::default();
        admission.push(Writer::Producer { compacted_bytes: 1 }, 10, 1);
        admission.push(PRODUCER, 20, 1);
        admission.push(Writer::CatchUp, 30, 1);
        let held = [Held::All, Held::All, Held::Compacted, Held::Compacted, Held::None];
        let admitted = held.map(|held| admission.pop(0, 1, held).map(|entry| entry.bytes));
        assert_eq!(admitted, [Some(30), None, Some(20), None, Some(10)]);
    }
}
