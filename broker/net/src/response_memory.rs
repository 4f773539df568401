//! Accounts for the memory whose lifetime a client decides: unread responses, requests that wait for their
//! response, and the received part of a stalled frame.
//!
//! Nothing waits long for this pool, because it would wait for other clients. From half of its capacity on,
//! connections use less. While the budget is short, the stalled connections that have held the most for the
//! longest are closed. Those that make progress are closed only far beyond the capacity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::Waker;
use std::time::Duration;

use ottla_platform::memory::{MemoryBudget, Pool, Purpose, Reservation};
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

/// A connection that holds no more than this is neither counted nor closed, and takes no lock.
pub const UNCOUNTED_MAX: usize = 5 * 1024;
/// With less, a few usual requests would get each other's connections closed.
const CAPACITY_MIN: usize = 1 << 20;
/// A reader at 13 KB/s makes progress in this time.
pub const STALLED_AFTER: Duration = Duration::from_secs(5);
/// How long a large response waits for earlier ones to be read.
const READERS_WAIT: Duration = Duration::from_secs(1);
/// The precision of a connection's time without progress.
const AGE_STEP: Duration = Duration::from_millis(100);

/// What a response or a connection keeps in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeldBytes {
    pub total: usize,
    /// The part that is records in a cache's buffers.
    pub cached: usize,
}

impl std::ops::AddAssign for HeldBytes {
    fn add_assign(&mut self, other: Self) {
        *self = Self { total: self.total + other.total, cached: self.cached + other.cached };
    }
}

impl std::ops::SubAssign for HeldBytes {
    fn sub_assign(&mut self, other: Self) {
        *self = Self { total: self.total - other.total, cached: self.cached - other.cached };
    }
}

/// When a connection last read or wrote, and whether its client is the reason for the pause since.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub at: MonoTime,
    pub waits_for_client: bool,
}

impl Progress {
    fn stalled_for(self, now: MonoTime) -> Duration {
        if self.waits_for_client { now.since(self.at) } else { Duration::ZERO }
    }

    fn is_close_to(self, earlier: Self) -> bool {
        self.waits_for_client == earlier.waits_for_client && earlier.stalled_for(self.at) < AGE_STEP
    }
}

/// The response pool of a broker, and the connections that hold parts of it.
#[derive(Debug)]
pub struct ResponseMemory {
    pool: Pool,
    /// For the decoded form of responses. The broker frees it by itself, so requests can wait for it.
    building: Pool,
    /// Held by the large response that is the next to be built.
    next_large: tokio::sync::Mutex<()>,
    /// By how much connections that make progress may exceed the capacity.
    overdraft: usize,
    holders: Mutex<Holders>,
    is_low: AtomicBool,
    cached: AtomicUsize,
    cached_max: usize,
}

#[derive(Debug, Default)]
struct Holders {
    by_id: BTreeMap<u64, Holder>,
    /// The bytes of connections that have yet to notice their eviction.
    closing: usize,
    /// The id of the largest holder at the last search.
    largest: u64,
}

#[derive(Debug)]
struct Holder {
    bytes: usize,
    last_progress: Progress,
    waker: Waker,
    is_evicted: Arc<AtomicBool>,
}

impl ResponseMemory {
    #[must_use]
    pub fn new(memory: &MemoryBudget) -> Arc<Self> {
        let pool = memory.pool(Purpose::Responses).clone();
        Arc::new(Self {
            cached_max: memory.pool(Purpose::TailCache).limits().maximum / 4,
            pool,
            building: memory.pool(Purpose::Decompression).clone(),
            next_large: tokio::sync::Mutex::default(),
            overdraft: memory.total() / 16,
            holders: Mutex::default(),
            is_low: AtomicBool::default(),
            cached: AtomicUsize::default(),
        })
    }

    /// Waits for the memory to build a large response, and first for room to keep it until it is read.
    pub async fn reserve_to_build(&self, bytes: usize) -> Reservation {
        let _next = self.next_large.lock().await;
        drop(tokio::time::timeout(READERS_WAIT, self.pool.reserve(1)).await);
        self.building.reserve(bytes).await
    }

    /// While the budget is short, closes stalled connections. One call frees about a quarter of what the pool
    /// has borrowed.
    pub fn close_stalled(&self, now: MonoTime) {
        let (used, capacity) = self.usage();
        self.is_low.store(used > capacity / 2, Relaxed);
        let minimum = self.pool.limits().minimum.max(CAPACITY_MIN);
        if used > minimum && (used > capacity || self.pool.budget().is_short()) {
            let kept = capacity.min(used - (used - minimum) / 4);
            let closed = self.holders.lock().evict(used, kept, now, STALLED_AFTER);
            closed.into_iter().for_each(Waker::wake);
        }
    }

    /// Whether half of the pool was in use when a connection last reported.
    pub fn is_low(&self) -> bool {
        self.is_low.load(Relaxed)
    }

    /// How many bytes a response may take from the tail cache. The rest of that cache stays free for
    /// replication, however many consumers stall.
    pub fn cached_bytes_left(&self) -> usize {
        self.cached_max.saturating_sub(self.cached.load(Relaxed)).max(UNCOUNTED_MAX / 2)
    }

    /// Reserves memory that the caller can do without, from the first half of the pool.
    pub fn try_reserve_optional(&self, bytes: usize) -> Option<Reservation> {
        let (used, capacity) = self.usage();
        (used + bytes <= capacity / 2).then(|| self.pool.charge(bytes))
    }

    fn usage(&self) -> (usize, usize) {
        let usage = self.pool.usage();
        (usage.used, usage.capacity.max(CAPACITY_MIN))
    }
}

impl Holders {
    /// The largest holder does not count, so that one response of any size can be sent.
    fn excess(&self, used: usize, capacity: usize) -> usize {
        let largest = self.by_id.get(&self.largest).map_or(0, |holder| holder.bytes);
        used.saturating_sub(self.closing + largest).saturating_sub(capacity)
    }

    /// Evicts connections that have stalled for at least `stalled_min`, until the rest fits `capacity`.
    fn evict(
        &mut self,
        used: usize,
        capacity: usize,
        now: MonoTime,
        stalled_min: Duration,
    ) -> Vec<Waker> {
        if self.excess(used, capacity) > 0 {
            self.largest =
                self.by_id.iter().max_by_key(|(_, holder)| holder.bytes).map_or(0, |(id, _)| *id);
        }
        let mut evicted = Vec::new();
        if self.excess(used, capacity) == 0 {
            return evicted;
        }
        let cost = |holder: &Holder| {
            (holder.last_progress.stalled_for(now) + AGE_STEP).as_millis() * holder.bytes as u128
        };
        let stalled =
            self.by_id.iter().filter(|(_, one)| one.last_progress.stalled_for(now) >= stalled_min);
        let mut ranked = Vec::from_iter(stalled.map(|(id, holder)| (cost(holder), *id)));
        ranked.sort_unstable();
        // Freeing a little more makes these searches rare.
        while self.excess(used, capacity - capacity / 16) > 0
            && let Some(holder) = ranked.pop().and_then(|(_, id)| self.by_id.remove(&id))
        {
            holder.is_evicted.store(true, Relaxed);
            self.closing += holder.bytes;
            evicted.push(holder.waker);
            if !self.by_id.contains_key(&self.largest) {
                evicted.extend(self.evict(used, capacity, now, stalled_min));
                break;
            }
        }
        evicted
    }
}

/// One connection's part of the pool.
#[derive(Debug)]
pub struct ConnectionMemory {
    shared: Arc<ResponseMemory>,
    id: u64,
    reserved: Reservation,
    /// The arguments of the last report.
    held: HeldBytes,
    last_progress: Progress,
    waker: Waker,
    is_evicted: Arc<AtomicBool>,
}

impl ConnectionMemory {
    #[must_use]
    pub fn new(shared: &Arc<ResponseMemory>, id: u64) -> Self {
        let (held, last_progress, is_evicted) = Default::default();
        let (reserved, waker) = (shared.pool.charge(0), Waker::noop().clone());
        Self { shared: Arc::clone(shared), id, reserved, held, last_progress, waker, is_evicted }
    }

    /// Whether the connection must close.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Relaxed)
    }

    /// Sets what the connection holds while it waits. `waker` is woken at its eviction.
    pub fn report(&mut self, held: HeldBytes, last_progress: Progress, waker: &Waker) {
        let held = if held.total > UNCOUNTED_MAX { held } else { HeldBytes::default() };
        let is_current =
            || last_progress.is_close_to(self.last_progress) && self.waker.will_wake(waker);
        if held == self.held && (held.total == 0 || is_current()) {
            return;
        }
        let mut holders = self.shared.holders.lock();
        self.reserved.resize(held.total);
        if self.is_evicted() {
            holders.closing = holders.closing - self.held.total + held.total;
        } else if held.total == 0 {
            holders.by_id.remove(&self.id);
        } else {
            let (waker, is_evicted) = (waker.clone(), Arc::clone(&self.is_evicted));
            holders
                .by_id
                .insert(self.id, Holder { bytes: held.total, last_progress, waker, is_evicted });
        }
        let (used, capacity) = self.shared.usage();
        self.shared.is_low.store(used > capacity / 2, Relaxed);
        // A connection that holds more than before has just made progress.
        let has_grown = held.total > self.held.total;
        let limit = capacity.saturating_add(self.shared.overdraft);
        let evicted = match has_grown {
            true => holders.evict(used, limit, last_progress.at, Duration::ZERO),
            false => Vec::new(),
        };
        drop(holders);
        self.shared.cached.fetch_add(held.cached.wrapping_sub(self.held.cached), Relaxed);
        (self.held, self.last_progress) = (held, last_progress);
        self.waker.clone_from(waker);
        evicted.into_iter().for_each(Waker::wake);
    }
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.report(HeldBytes::default(), self.last_progress, Waker::noop());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connection `id` made its last progress at second `id`.
    fn hold(shared: &Arc<ResponseMemory>, id: u64, total: usize) -> ConnectionMemory {
        let mut memory = ConnectionMemory::new(shared, id);
        let at = second(id);
        memory.report(
            HeldBytes { total, cached: total },
            Progress { at, waits_for_client: true },
            Waker::noop(),
        );
        memory
    }

    fn second(number: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(number))
    }

    #[test]
    fn a_connection_is_closed_only_if_it_stalls_while_memory_is_short() {
        let budget = MemoryBudget::new(100 << 20);
        let shared = ResponseMemory::new(&budget);
        let all = Vec::from_iter((1..=60).map(|id| hold(&shared, id, 1 << 20)));
        let closed = || all.iter().filter(|memory| memory.is_evicted()).count();
        shared.close_stalled(second(1_000));
        assert_eq!(closed(), 0, "memory is free");
        let _requests = budget.pool(Purpose::Requests).charge(60 << 20);
        shared.close_stalled(second(1));
        assert_eq!(closed(), 0, "all make progress");
        shared.close_stalled(second(10).plus(STALLED_AFTER));
        assert!(closed() == 10 && all[9].is_evicted());
    }

    #[test]
    fn far_beyond_the_capacity_the_longest_stalled_connections_are_evicted() {
        let shared = ResponseMemory::new(&MemoryBudget::new(64 << 20));
        let small = hold(&shared, 0, UNCOUNTED_MAX);
        let mut all: Vec<_> = (1..=1_000).map(|id| hold(&shared, id, 100_000)).collect();
        assert!(!small.is_evicted() && all.is_sorted_by_key(|memory| !memory.is_evicted()));
        all.retain(|memory| !memory.is_evicted());
        let (used, capacity) = shared.usage();
        let limit = capacity + shared.overdraft;
        assert!((limit / 8 * 7..=limit + 100_000).contains(&used), "{used}");
        assert!(shared.is_low() && shared.try_reserve_optional(1).is_none());
        assert!(shared.cached_bytes_left() < UNCOUNTED_MAX);
        drop(all);
        assert_eq!((shared.usage().0, shared.cached_bytes_left()), (0, shared.cached_max));
    }

    #[test]
    fn one_response_may_exceed_the_pool() {
        let shared = ResponseMemory::new(&MemoryBudget::new(0));
        let (usual, huge) = (hold(&shared, 1, 10_000), hold(&shared, 2, 50 << 20));
        assert!(!usual.is_evicted() && !huge.is_evicted());
        let next = hold(&shared, 3, 40 << 20);
        assert_eq!([usual, huge, next].map(|memory| memory.is_evicted()), [false, true, false]);
    }
}
