//! A generic in-memory LRU cache, bounded by the total weight of its values.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use parking_lot::Mutex;

/// An LRU cache. Each value is expected to weigh less than the capacity.
pub(super) struct LruCache<K, V> {
    capacity: usize,
    state: Mutex<LruState<K, V>>,
}

struct LruState<K, V> {
    values: HashMap<K, Entry<V>>,
    /// The keys in order of last use.
    by_last_use: BTreeMap<u64, K>,
    sequence: u64,
    weight: usize,
}

struct Entry<V> {
    value: V,
    weight: usize,
    last_use: u64,
}

impl<K, V> std::fmt::Debug for LruCache<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LruCache").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

impl<K: Clone + Eq + Hash, V: Clone> LruCache<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        let state = LruState {
            values: HashMap::new(),
            by_last_use: BTreeMap::new(),
            sequence: 0,
            weight: 0,
        };
        Self { capacity, state: Mutex::new(state) }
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
        while state.weight + weight > self.capacity {
            let Some((_, oldest)) = state.by_last_use.first_key_value() else { break };
            let oldest = oldest.clone();
            state.remove(&oldest);
        }
        state.sequence += 1;
        state.by_last_use.insert(state.sequence, key.clone());
        state.weight += weight;
        state.values.insert(key, Entry { value, weight, last_use: state.sequence });
    }
}

impl<K: Eq + Hash, V> LruState<K, V> {
    fn remove(&mut self, key: &K) {
        if let Some(removed) = self.values.remove(key) {
            self.by_last_use.remove(&removed.last_use);
            self.weight -= removed.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_is_evicted() {
        let cache = LruCache::new(10);
        cache.put('a', 1, 4);
        cache.put('b', 2, 4);
        assert_eq!(cache.get(&'a'), Some(1));
        cache.put('c', 3, 4);
        assert_eq!((cache.get(&'a'), cache.get(&'b'), cache.get(&'c')), (Some(1), None, Some(3)));
        // A value heavier than the capacity is kept alone.
        cache.put('d', 4, 11);
        assert_eq!((cache.get(&'a'), cache.get(&'d')), (None, Some(4)));
        cache.put('d', 5, 1);
        cache.put('e', 6, 9);
        assert_eq!((cache.get(&'d'), cache.get(&'e')), (Some(5), Some(6)));
    }
}
