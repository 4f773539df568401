//! Detects sequential readers and sizes their read-ahead.
//!
//! A reader is recognized by the offset at which it continues. Its read-ahead is twice the bytes that it
//! consumes during one block download, and doubles whenever it still has to wait. This module fetches
//! nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Offset, PartitionId, Uuid};
use parking_lot::Mutex;

/// The maximum number of tracked readers.
const READERS_MAX: usize = 4_096;
/// A reader that has not fetched for this long is inactive.
const READER_TIMEOUT: Duration = Duration::from_secs(30);
const AHEAD_MIN: u64 = 2 * BLOCK_BYTES;
const AHEAD_MAX: u64 = 64 << 20;
/// Many readers stop early, so read-ahead is limited to this multiple of the bytes read so far.
const AHEAD_FACTOR_MAX: u64 = 4;
/// The size of a block that a reader is waiting for.
pub(super) const BLOCK_BYTES: u64 = 4 << 20;
/// The size of a prefetched block. A request's overhead equals the transfer time of several MiB.
pub(super) const LARGE_BLOCK_BYTES: u64 = 16 << 20;
/// Above this block latency, a large block would leave its reader without data for several fetches.
const LARGE_BLOCK_LATENCY_MAX: Duration = Duration::from_millis(500);
/// The block size when many readers share a small cache, so that no block is evicted before it is read.
const SMALL_BLOCK_BYTES: u64 = 1 << 20;

/// The topic, partition and offset at which a reader continues.
type ReaderKey = (Uuid, PartitionId, Offset);

#[derive(Debug, Default)]
pub(super) struct ReadAhead(Mutex<ReadAheadState>);

#[derive(Debug, Default)]
struct ReadAheadState {
    readers: BTreeMap<ReaderKey, ReaderStats>,
    /// The moving average of the time to download a block.
    latency: Duration,
}

#[derive(Clone, Copy, Debug)]
struct ReaderStats {
    ahead: u64,
    /// The bytes returned to the reader.
    bytes: u64,
    /// The time that the reader spent processing them, excluding waits in the broker.
    busy: Duration,
    /// When the reader got its last response; `None` while it waits for one.
    responded_at: Option<MonoTime>,
    last_seen: MonoTime,
}

/// The block sizes and read-ahead for one fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PrefetchPlan {
    /// The size of the block being read.
    pub(super) block_bytes: u64,
    /// The size of each following block.
    pub(super) next_block_bytes: u64,
    /// The bytes to have available from the read position on; 0 disables read-ahead.
    pub(super) ahead: u64,
}

impl ReaderStats {
    const fn new(now: MonoTime) -> Self {
        Self {
            ahead: AHEAD_MIN,
            bytes: 0,
            busy: Duration::ZERO,
            responded_at: None,
            last_seen: now,
        }
    }

    fn on_fetch(&mut self, is_miss: bool, latency: Duration, now: MonoTime) {
        self.last_seen = now;
        if let Some(responded_at) = self.responded_at.take() {
            self.busy += now.since(responded_at);
        }
        if is_miss {
            self.ahead = (self.ahead * 2).min(AHEAD_MAX);
        }
        let needed = u128::from(self.bytes) * 2 * latency.as_nanos() / self.busy.as_nanos().max(1);
        let needed = u64::try_from(needed).unwrap_or(u64::MAX);
        let limit = AHEAD_MAX.min(self.bytes.saturating_mul(AHEAD_FACTOR_MAX));
        self.ahead = self.ahead.max(needed.min(limit));
    }
}

impl ReadAhead {
    /// Plans the downloads for the reader at `from`. `is_miss` is true if its next record is not cached.
    pub(super) fn plan(
        &self,
        from: ReaderKey,
        is_miss: bool,
        cache: u64,
        now: MonoTime,
    ) -> PrefetchPlan {
        let mut state = self.0.lock();
        let ReadAheadState { readers, latency } = &mut *state;
        if readers.len() >= READERS_MAX {
            readers.retain(|_, reader| now.since(reader.last_seen) < READER_TIMEOUT);
            if readers.len() >= READERS_MAX {
                readers.clear();
            }
        }
        let ahead = match readers.get_mut(&from) {
            Some(reader) => {
                reader.on_fetch(is_miss, *latency, now);
                reader.ahead
            }
            None => readers.entry(from).or_insert_with(|| ReaderStats::new(now)).ahead,
        };
        let active =
            readers.values().filter(|reader| now.since(reader.last_seen) < READER_TIMEOUT).count();
        let share = cache / active.max(1) as u64;
        let fits = |block_bytes: &u64| share >= 8 * block_bytes;
        let block_bytes = Some(BLOCK_BYTES).filter(fits).unwrap_or(SMALL_BLOCK_BYTES);
        let is_quick = *latency < LARGE_BLOCK_LATENCY_MAX;
        let next_block_bytes =
            Some(LARGE_BLOCK_BYTES).filter(fits).filter(|_| is_quick).unwrap_or(block_bytes);
        let budget = share / 2;
        PrefetchPlan {
            block_bytes,
            next_block_bytes,
            ahead: if budget < 2 * block_bytes { 0 } else { ahead.min(budget) },
        }
    }

    /// Records that the reader received `bytes` and will continue at `to`.
    pub(super) fn advance(&self, from: ReaderKey, to: Offset, bytes: u32, now: MonoTime) {
        let readers = &mut self.0.lock().readers;
        if let Some(mut reader) = readers.remove(&from) {
            reader.bytes += u64::from(bytes);
            reader.responded_at = Some(now);
            readers.insert((from.0, from.1, to), reader);
        }
    }

    /// Records the duration of a block download.
    pub(super) fn record_latency(&self, took: Duration) {
        let latency = &mut self.0.lock().latency;
        *latency = if latency.is_zero() { took } else { (*latency * 3 + took) / 4 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn at(offset: i64) -> ReaderKey {
        (Uuid::nil(), PartitionId(0), Offset(offset))
    }

    #[test]
    fn read_ahead_grows_when_a_sequential_reader_waits() {
        let readers = ReadAhead::default();
        let now = MonoTime::default();
        let mut ahead = Vec::new();
        for offset in 0..5 {
            ahead.push(readers.plan(at(offset), true, GIB, now).ahead / MIB);
            readers.advance(at(offset), Offset(offset + 1), 1, now);
        }
        assert_eq!(ahead, [8, 16, 32, 64, 64]);
        assert_eq!(readers.plan(at(5), false, GIB, now).ahead, 64 * MIB);
        assert_eq!(readers.plan(at(99), true, GIB, now).ahead, 8 * MIB, "another reader");
    }

    /// The read-ahead after each MiB, for a reader that takes `each` per MiB and never waits.
    fn ahead_of(each: Duration, latency: Duration) -> Vec<u64> {
        let (readers, mut now) = (ReadAhead::default(), MonoTime::default());
        readers.record_latency(latency);
        let read = (0..20).map(|offset| {
            let plan = readers.plan(at(offset), false, GIB, now);
            readers.advance(at(offset), Offset(offset + 1), 1 << 20, now);
            now = now.plus(each);
            plan.ahead / MIB
        });
        read.collect()
    }

    #[test]
    fn read_ahead_covers_the_block_latency_for_a_fast_reader() {
        let (millis, latency) = (Duration::from_millis, Duration::from_millis(100));
        let fast = ahead_of(millis(5), latency);
        assert_eq!((fast[0], fast[4], fast[8], fast[19]), (8, 16, 32, 40));
        assert_eq!(ahead_of(millis(100), latency), [8; 20], "a slow reader");
        assert_eq!(ahead_of(millis(100), millis(2_000)).last(), Some(&40), "a slow store");
    }

    #[test]
    fn a_slow_store_gets_no_large_blocks() {
        let (readers, now) = (ReadAhead::default(), MonoTime::default());
        let ahead = || readers.plan(at(0), false, GIB, now).next_block_bytes;
        assert_eq!(ahead(), LARGE_BLOCK_BYTES);
        readers.record_latency(Duration::from_secs(4));
        assert_eq!(ahead(), BLOCK_BYTES);
        (0..20).for_each(|_| readers.record_latency(Duration::from_millis(50)));
        assert_eq!(ahead(), LARGE_BLOCK_BYTES, "the store is fast again");
    }

    #[test]
    fn many_readers_of_a_small_cache_fetch_what_they_read() {
        let readers = ReadAhead::default();
        let mut now = MonoTime::default();
        let alone = readers.plan(at(0), true, 64 << 20, now);
        let expected = PrefetchPlan {
            block_bytes: BLOCK_BYTES,
            next_block_bytes: BLOCK_BYTES,
            ahead: AHEAD_MIN,
        };
        assert_eq!(alone, expected);
        let plans: Vec<PrefetchPlan> =
            (1..64).map(|index| readers.plan(at(index), true, 64 << 20, now)).collect();
        let (block_bytes, next_block_bytes) = (SMALL_BLOCK_BYTES, SMALL_BLOCK_BYTES);
        assert_eq!(plans.last(), Some(&PrefetchPlan { block_bytes, next_block_bytes, ahead: 0 }));
        now = now.plus(READER_TIMEOUT);
        assert_eq!(readers.plan(at(100), true, 64 << 20, now), alone);
    }
}
