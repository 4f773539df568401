//! A size-limited cache of parsed schemas, for validating and decoding records.
//!
//! The oldest entry is evicted first, so that a lookup needs only a read lock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_platform::memory::{Pool, Reservation};
use ottla_registry::{SchemaRef, SchemaSource};
use ottla_schema::Schema;
use parking_lot::RwLock;

/// An estimate of a parsed schema's size, for each byte of its text and that of its references.
const BYTES_PER_TEXT_BYTE: usize = 4;
/// Added for each entry, which limits the number of tiny schemas.
const ENTRY_BYTES: usize = 512;

/// A stored schema, or the reason why it does not parse.
pub type Parsed = Result<Arc<Schema>, Arc<str>>;

/// The GUID covers only the names of references. They can mean other schemas in another context, or after a
/// permanent deletion, which also changes the id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CacheKey {
    id: i32,
    guid: [u8; 16],
    context: String,
}

impl CacheKey {
    pub(crate) fn of(schema: &SchemaRef<'_>) -> Self {
        let qualified = schema.subjects().next().and_then(|name| name.strip_prefix(":."));
        let context = qualified.and_then(|name| name.split(':').next()).unwrap_or_default();
        Self { id: schema.id(), guid: schema.guid(), context: context.to_owned() }
    }
}

#[derive(Debug)]
pub(crate) struct SchemaCache {
    entries: RwLock<Entries>,
    memory: Pool,
}

#[derive(Debug, Default)]
struct Entries {
    by_key: BTreeMap<CacheKey, Parsed>,
    /// Oldest first.
    order: VecDeque<(CacheKey, Reservation)>,
}

impl SchemaCache {
    pub(crate) fn new(memory: &Pool) -> Self {
        Self { entries: RwLock::default(), memory: memory.clone() }
    }

    pub(crate) fn get(&self, key: &CacheKey) -> Option<Parsed> {
        self.entries.read().by_key.get(key).cloned()
    }

    /// Slow on a miss.
    pub(crate) fn get_or_parse(&self, key: CacheKey, source: &SchemaSource) -> Parsed {
        if let Some(parsed) = self.get(&key) {
            return parsed;
        }
        let parsed: Parsed = source.parse().map(Arc::new).map_err(|error| error.to_string().into());
        let imported: usize = source.imports().iter().map(|import| import.text.len()).sum();
        let text_bytes = ENTRY_BYTES + source.text().len() + imported;
        self.insert(key, parsed.clone(), text_bytes * BYTES_PER_TEXT_BYTE);
        parsed
    }

    /// Gives back the memory that other pools now need, but keeps the newest entry.
    pub(crate) fn shrink(&self) {
        let mut entries = self.entries.write();
        while entries.order.len() > 1
            && self.memory.free() == 0
            && let Some((oldest, _memory)) = entries.order.pop_front()
        {
            entries.by_key.remove(&oldest);
        }
    }

    fn insert(&self, key: CacheKey, parsed: Parsed, bytes: usize) {
        let mut entries = self.entries.write();
        while bytes > self.memory.free() {
            let Some((oldest, _memory)) = entries.order.pop_front() else { break };
            entries.by_key.remove(&oldest);
        }
        if entries.by_key.insert(key.clone(), parsed).is_none() {
            entries.order.push_back((key, self.memory.charge(bytes)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_are_evicted_and_the_newest_always_stays() {
        let pool = Pool::new(100);
        let cache = SchemaCache::new(&pool);
        let key = |id| CacheKey { id, guid: [0; 16], context: String::new() };
        let cached = || (0..4).filter(|id| cache.get(&key(*id)).is_some()).collect::<Vec<_>>();
        for id in 0..3 {
            cache.insert(key(id), Err("invalid".into()), 50);
        }
        assert_eq!(cached(), [1, 2]);
        pool.set_capacity(60);
        cache.shrink();
        assert_eq!(cached(), [2]);
        cache.insert(key(3), Err("invalid".into()), 101);
        assert_eq!(cached(), [3]);
        assert_eq!(pool.usage().used, 101);
    }
}
