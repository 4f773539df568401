//! The reader's in-memory LRU caches, and their parts of one memory pool.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use ottla_platform::memory::{Pool, Reservation};
use parking_lot::Mutex;

/// Eighths of the pool. The parts are fixed, because chunks would otherwise evict everything else.
pub(super) const LAYOUTS: usize = 4;
pub(super) const CHUNKS: usize = 2;
pub(super) const LISTS: usize = 1;
pub(super) const PAGES: usize = 1;
const _: () = assert!(LAYOUTS + CHUNKS + LISTS + PAGES == 8);

/// With a slow store, a reader advances only if its next fetch finds what the last one has downloaded.
const CAPACITY_MIN: usize = 1 << 20;

/// An LRU cache. It keeps the newest value, whatever that weighs.
pub(super) struct LruCache<K, V> {
    pool: Pool,
    eighths: usize,
    state: Mutex<LruState<K, V>>,
}

struct LruState<K, V> {
    values: HashMap<K, Entry<V>>,
    /// The keys in order of last use.
    by_last_use: BTreeMap<u64, K>,
    sequence: u64,
    memory: Reservation,
}

struct Entry<V> {
    value: V,
    weight: usize,
    last_use: u64,
}

impl<K, V> std::fmt::Debug for LruCache<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LruCache").field("eighths", &self.eighths).finish_non_exhaustive()
    }
}

impl<K: Clone + Eq + Hash, V: Clone> LruCache<K, V> {
    pub(super) fn new(pool: &Pool, eighths: usize) -> Self {
        let state = LruState {
            values: HashMap::new(),
            by_last_use: BTreeMap::new(),
            sequence: 0,
            memory: pool.charge(0),
        };
        Self { pool: pool.clone(), eighths, state: Mutex::new(state) }
    }

    pub(super) fn capacity(&self) -> usize {
        CAPACITY_MIN.max(self.pool.capacity() / 8 * self.eighths)
    }

    pub(super) fn get(&self, key: &K) -> Option<V> {
        let state = &mut *self.state.lock();
        let found = state.values.get_mut(key)?;
        state.sequence += 1;
        state.by_last_use.remove(&found.last_use);
        state.by_last_use.insert(state.sequence, key.clone());
        found.last_use = state.sequence;
        Some(found.value.clone())
    }

    pub(super) fn put(&self, key: K, value: V, weight: usize) {
        let state = &mut *self.state.lock();
        state.remove(&key);
        state.evict_above(self.capacity().saturating_sub(weight));
        state.sequence += 1;
        state.by_last_use.insert(state.sequence, key.clone());
        state.memory.resize(state.memory.bytes() + weight);
        state.values.insert(key, Entry { value, weight, last_use: state.sequence });
    }

    /// Gives back the memory that other pools now need.
    pub(super) fn shrink(&self) {
        let mut state = self.state.lock();
        // A reader may be about to use the newest value.
        let newest = state.by_last_use.values().next_back().and_then(|key| state.values.get(key));
        let kept = newest.map_or(0, |entry| entry.weight).max(self.capacity());
        state.evict_above(kept);
    }
}

impl<K: Clone + Eq + Hash, V> LruState<K, V> {
    fn evict_above(&mut self, bytes: usize) {
        while self.memory.bytes() > bytes
            && let Some(oldest) = self.by_last_use.values().next().cloned()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &K) {
        if let Some(removed) = self.values.remove(key) {
            self.by_last_use.remove(&removed.last_use);
            self.memory.resize(self.memory.bytes() - removed.weight);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_is_evicted() {
        let pool = Pool::new(20 << 20);
        let cache = LruCache::new(&pool, LAYOUTS);
        cache.put('a', 1, 4 << 20);
        cache.put('b', 2, 4 << 20);
        assert_eq!(cache.get(&'a'), Some(1));
        cache.put('c', 3, 4 << 20);
        assert_eq!((cache.get(&'a'), cache.get(&'b'), cache.get(&'c')), (Some(1), None, Some(3)));
        // A value heavier than the capacity is kept alone.
        cache.put('d', 4, 11 << 20);
        assert_eq!((cache.get(&'a'), cache.get(&'d')), (None, Some(4)));
        cache.put('d', 5, 1 << 20);
        cache.put('e', 6, 9 << 20);
        assert_eq!((cache.get(&'d'), cache.get(&'e')), (Some(5), Some(6)));
        assert_eq!(pool.usage().used, 10 << 20);
        pool.set_capacity(0);
        cache.shrink();
        assert_eq!((cache.get(&'d'), cache.get(&'e')), (None, Some(6)));
        cache.put('f', 7, 1 << 20);
        assert_eq!(pool.usage().used, 1 << 20);
    }
}
