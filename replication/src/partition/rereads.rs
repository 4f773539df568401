//! Detects consumers that repeatedly re-read from the same offset.
//!
//! A consumer that fails on a record fetches it again and again, while a hung consumer never does. Re-reads
//! are counted only from a few recently queried offsets on. Without queries, a read only checks a flag.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Offset};
use parking_lot::Mutex;

use super::Partition;

/// The maximum number of watched offsets.
const WATCHES_MAX: usize = 16;
/// The maximum number of clients per watch. The least recently seen client is evicted.
const READERS_MAX: usize = 16;
/// A watch expires after this many reads without a query.
const READS_MAX: u32 = 10_000;

/// The re-reads observed at or after an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RereadStats {
    /// The offset that a consumer rewound to, and how often in a row.
    pub reread: Option<(Offset, u32)>,
    /// How long the offset has been watched continuously. Nothing is known about earlier re-reads.
    pub watched: Duration,
}

#[derive(Debug, Default)]
pub(super) struct RereadTracker {
    is_watched: AtomicBool,
    watches: Mutex<Vec<Watch>>,
}

/// Tracks the reads from an offset on.
#[derive(Debug)]
struct Watch {
    since: Offset,
    started_at: MonoTime,
    /// Tracked per client, because parallel readers pass the same offsets. The most recent is last.
    readers: Vec<Reader>,
    /// Reads until the watch expires.
    reads_left: u32,
}

#[derive(Debug)]
struct Reader {
    client: u64,
    /// Where its last read began.
    last: Offset,
    /// The offset that the client rewound to, and how often in a row.
    reread: Option<(Offset, u32)>,
}

impl Reader {
    fn record(&mut self, from: Offset) {
        if from <= self.last {
            let before = self.reread.filter(|(offset, _)| *offset == from);
            self.reread = Some((from, before.map_or(1, |(_, times)| times + 1)));
        }
        self.last = from;
    }
}

impl Watch {
    /// Records a read. Returns false if the watch has expired.
    fn record(&mut self, client: u64, from: Offset) -> bool {
        self.reads_left -= 1;
        if from >= self.since {
            let known = self.readers.iter().position(|reader| reader.client == client);
            let known = known.map(|at| self.readers.remove(at));
            let mut reader = known.unwrap_or(Reader { client, last: Offset::NONE, reread: None });
            reader.record(from);
            if self.readers.len() >= READERS_MAX {
                self.readers.remove(0);
            }
            self.readers.push(reader);
        }
        self.reads_left > 0
    }

    /// The offset that one client has re-read most often.
    fn reread(&self) -> Option<(Offset, u32)> {
        self.readers.iter().filter_map(|reader| reader.reread).max_by_key(|(_, times)| *times)
    }
}

impl RereadTracker {
    fn record(&self, client: u64, from: Offset) {
        if self.is_watched.load(Ordering::Relaxed) {
            let mut watches = self.watches.lock();
            watches.retain_mut(|watch| watch.record(client, from));
            self.is_watched.store(!watches.is_empty(), Ordering::Relaxed);
        }
    }

    fn since(&self, since: Offset, now: MonoTime) -> RereadStats {
        let mut watches = self.watches.lock();
        if let Some(watch) = watches.iter_mut().find(|watch| watch.since == since) {
            watch.reads_left = READS_MAX;
            return RereadStats { reread: watch.reread(), watched: now.since(watch.started_at) };
        }
        if watches.len() >= WATCHES_MAX {
            watches.remove(0);
        }
        watches.push(Watch { since, started_at: now, readers: Vec::new(), reads_left: READS_MAX });
        self.is_watched.store(true, Ordering::Relaxed);
        RereadStats { reread: None, watched: Duration::ZERO }
    }
}

impl Partition {
    /// Records that a consumer fetched records at `from`. `client` identifies the consumer, also across its
    /// restarts.
    pub fn record_read(&self, client: u64, from: Offset) {
        self.rereads.record(client, from);
    }

    /// Reports where a consumer rewound to at or after an offset, and how often in a row, since the first
    /// query for that offset.
    #[must_use]
    pub fn rereads_since(&self, since: Offset, now: MonoTime) -> RereadStats {
        self.rereads.since(since, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    fn reread(tracker: &RereadTracker, since: i64) -> Option<(Offset, u32)> {
        tracker.since(Offset(since), at(0)).reread
    }

    fn record_reads(tracker: &RereadTracker, client: u64, reads: &[i64]) {
        reads.iter().for_each(|from| tracker.record(client, Offset(*from)));
    }

    #[test]
    fn a_failing_consumer_is_distinguished_from_a_progressing_one() {
        let tracker = RereadTracker::default();
        record_reads(&tracker, 1, &[42, 42, 42]);
        assert_eq!(reread(&tracker, 42), None, "not requested before");
        // The consumer reads to the end and rewinds; other reads are ahead or behind.
        record_reads(&tracker, 1, &[42, 60, 3, 42, 61, 62, 42, 63]);
        assert_eq!(reread(&tracker, 42), Some((Offset(42), 2)));
        assert_eq!(reread(&tracker, 43), None);
    }

    #[test]
    fn parallel_readers_neither_count_as_rereads_nor_hide_them() {
        let tracker = RereadTracker::default();
        assert_eq!(reread(&tracker, 42), None);
        let read_on = |from| (2..6).for_each(|client| record_reads(&tracker, client, &[from]));
        (100..110).for_each(read_on);
        assert_eq!(reread(&tracker, 42), None);
        for from in 110..114 {
            record_reads(&tracker, 1, &[42]);
            read_on(from);
        }
        assert_eq!(reread(&tracker, 42), Some((Offset(42), 3)));
        (10..100).for_each(|client| record_reads(&tracker, client, &[200]));
        assert_eq!(tracker.watches.lock()[0].readers.len(), READERS_MAX);
    }

    #[test]
    fn unqueried_watches_expire() {
        let tracker = RereadTracker::default();
        for since in 0..20 {
            assert_eq!(reread(&tracker, since), None);
        }
        assert_eq!(tracker.watches.lock().len(), WATCHES_MAX);
        for from in 0..i64::from(READS_MAX) {
            tracker.record(1, Offset(from));
        }
        assert!(tracker.watches.lock().is_empty() && !tracker.is_watched.load(Ordering::Relaxed));
    }

    #[test]
    fn an_evicted_watch_restarts_its_duration() {
        let tracker = RereadTracker::default();
        let watched = |since, now| tracker.since(Offset(since), at(now)).watched.as_secs();
        assert_eq!([watched(42, 5), watched(42, 20)], [0, 15]);
        for other in (100..).take(WATCHES_MAX) {
            watched(other, 20);
        }
        assert_eq!([watched(42, 21), watched(42, 23)], [0, 2]);
    }
}
