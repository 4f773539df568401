//! Readers that come back to the same place.
//!
//! Owns: for a few places that somebody asked about a moment ago, how often reading began anew behind them. A
//! consumer that fails on a record reads it again and again; one that hangs never comes back. Never: costs a
//! read anything as long as nobody asks, but for the look at a flag.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Offset};
use parking_lot::Mutex;

use super::Partition;

/// Places that are watched at once.
const WATCHES_MAX: usize = 16;
/// Clients that are told apart behind each; whoever was silent for longest is forgotten.
const READERS_MAX: usize = 16;
/// Reads after which nobody seems to ask any more.
const READS_MAX: u32 = 10_000;

/// What was seen behind a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Returned {
    /// Where a consumer began to read anew, and how often in a row.
    pub place: Option<(Offset, u32)>,
    /// How long it is watched without a break: that nobody came back says nothing of the time before.
    pub watched: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Returns {
    is_watched: AtomicBool,
    watches: Mutex<Vec<Watch>>,
}

/// What is read from an offset on.
#[derive(Debug)]
struct Watch {
    since: Offset,
    begun: MonoTime,
    /// Each by itself: several that read on side by side come to the same places. The latest is the last.
    readers: Vec<Reader>,
    /// Reads until this ends.
    left: u32,
}

#[derive(Debug)]
struct Reader {
    client: u64,
    /// Where its last read began.
    last: Offset,
    /// Where its reading began anew, and how often in a row.
    place: Option<(Offset, u32)>,
}

impl Reader {
    fn note(&mut self, from: Offset) {
        if from <= self.last {
            let before = self.place.filter(|(place, _)| *place == from);
            self.place = Some((from, before.map_or(1, |(_, times)| times + 1)));
        }
        self.last = from;
    }
}

impl Watch {
    /// Notes a read; false when it was the last one.
    fn note(&mut self, client: u64, from: Offset) -> bool {
        self.left -= 1;
        if from >= self.since {
            let known = self.readers.iter().position(|of| of.client == client);
            let known = known.map(|at| self.readers.remove(at));
            let mut reader = known.unwrap_or(Reader { client, last: Offset::NONE, place: None });
            reader.note(from);
            if self.readers.len() >= READERS_MAX {
                self.readers.remove(0);
            }
            self.readers.push(reader);
        }
        self.left > 0
    }

    /// The place that somebody comes back to most often.
    fn place(&self) -> Option<(Offset, u32)> {
        self.readers.iter().filter_map(|of| of.place).max_by_key(|(_, times)| *times)
    }
}

impl Returns {
    fn note(&self, client: u64, from: Offset) {
        if self.is_watched.load(Ordering::Relaxed) {
            let mut watches = self.watches.lock();
            watches.retain_mut(|watch| watch.note(client, from));
            self.is_watched.store(!watches.is_empty(), Ordering::Relaxed);
        }
    }

    fn since(&self, since: Offset, now: MonoTime) -> Returned {
        let mut watches = self.watches.lock();
        if let Some(watch) = watches.iter_mut().find(|watch| watch.since == since) {
            watch.left = READS_MAX;
            return Returned { place: watch.place(), watched: now.since(watch.begun) };
        }
        if watches.len() >= WATCHES_MAX {
            watches.remove(0);
        }
        watches.push(Watch { since, begun: now, readers: Vec::new(), left: READS_MAX });
        self.is_watched.store(true, Ordering::Relaxed);
        Returned { place: None, watched: Duration::ZERO }
    }
}

impl Partition {
    /// A consumer gets records from here on. `client` tells it from others, and is the same after a new
    /// start.
    pub fn note_read(&self, client: u64, from: Offset) {
        self.returns.note(client, from);
    }

    /// Where a consumer began to read anew at or after an offset, and how often in a row, as far as that
    /// happened since somebody asked first.
    #[must_use]
    pub fn returns_since(&self, since: Offset, now: MonoTime) -> Returned {
        self.returns.since(since, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    fn place(returns: &Returns, since: i64) -> Option<(Offset, u32)> {
        returns.since(Offset(since), at(0)).place
    }

    fn noted(returns: &Returns, client: u64, reads: &[i64]) {
        reads.iter().for_each(|from| returns.note(client, Offset(*from)));
    }

    #[test]
    fn who_fails_on_a_record_is_told_from_who_reads_on() {
        let returns = Returns::default();
        noted(&returns, 1, &[42, 42, 42]);
        assert_eq!(place(&returns, 42), None, "nobody had asked");
        // It reads on to the end, and comes back; others are further, or not as far.
        noted(&returns, 1, &[42, 60, 3, 42, 61, 62, 42, 63]);
        assert_eq!(place(&returns, 42), Some((Offset(42), 2)));
        assert_eq!(place(&returns, 43), None);
    }

    #[test]
    fn many_that_read_the_same_neither_come_back_nor_hide_who_does() {
        let returns = Returns::default();
        assert_eq!(place(&returns, 42), None);
        let read_on = |from| (2..6).for_each(|client| noted(&returns, client, &[from]));
        (100..110).for_each(read_on);
        assert_eq!(place(&returns, 42), None);
        for from in 110..114 {
            noted(&returns, 1, &[42]);
            read_on(from);
        }
        assert_eq!(place(&returns, 42), Some((Offset(42), 3)));
        (10..100).for_each(|client| noted(&returns, client, &[200]));
        assert_eq!(returns.watches.lock()[0].readers.len(), READERS_MAX);
    }

    #[test]
    fn nothing_is_watched_for_long_that_nobody_asks_about() {
        let returns = Returns::default();
        for since in 0..20 {
            assert_eq!(place(&returns, since), None);
        }
        assert_eq!(returns.watches.lock().len(), WATCHES_MAX);
        for from in 0..i64::from(READS_MAX) {
            returns.note(1, Offset(from));
        }
        assert!(returns.watches.lock().is_empty() && !returns.is_watched.load(Ordering::Relaxed));
    }

    #[test]
    fn a_watch_that_was_lost_says_that_it_is_new() {
        let returns = Returns::default();
        let watched = |since, now| returns.since(Offset(since), at(now)).watched.as_secs();
        assert_eq!([watched(42, 5), watched(42, 20)], [0, 15]);
        for other in (100..).take(WATCHES_MAX) {
            watched(other, 20);
        }
        assert_eq!([watched(42, 21), watched(42, 23)], [0, 2]);
    }
}
