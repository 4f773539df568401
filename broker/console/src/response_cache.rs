//! Caches the query responses of one sample, so that a response is computed once for all pages.
//!
//! The cache is dropped with its sample.
//!
//! Invariant: its size is bounded, however many different queries arrive. The oldest entry is evicted, and
//! recomputed if it is requested again.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::error::ConsoleError;

/// The limits on the number of entries and on their total size.
const ENTRIES_MAX: usize = 256;
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Queries with longer arguments are not cached. The page never sends such arguments.
const ARGS_MAX: usize = 4 * 1024;

/// A serialized response, or an error.
pub(crate) type QueryResult = Result<Arc<str>, ConsoleError>;

/// A query with its arguments, and its response once it is computed.
#[derive(Debug)]
struct CacheEntry {
    name: String,
    args: String,
    response: Arc<OnceCell<QueryResult>>,
}

impl CacheEntry {
    fn bytes(&self) -> usize {
        let response = self.response.get().and_then(|response| response.as_ref().ok());
        self.args.len() + response.map_or(0, |response| response.len())
    }
}

/// Cached responses, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ResponseCache(Mutex<VecDeque<CacheEntry>>);

impl ResponseCache {
    /// Returns the cached response or computes it. Concurrent identical queries wait for the same result.
    pub(crate) async fn get_or_compute(
        &self,
        (name, args): (&str, &str),
        compute: impl Future<Output = Result<Value, ConsoleError>>,
    ) -> QueryResult {
        let response = self.cell(name, args);
        let computed = async move { compute.await.map(|response| Arc::from(response.to_string())) };
        response.get_or_init(|| computed).await.clone()
    }

    fn cell(&self, name: &str, args: &str) -> Arc<OnceCell<QueryResult>> {
        if args.len() > ARGS_MAX {
            return Arc::default();
        }
        let mut entries = self.0.lock();
        if let Some(entry) = entries.iter().find(|entry| entry.name == name && entry.args == args) {
            return Arc::clone(&entry.response);
        }
        let response = Arc::default();
        let (name, args) = (name.to_owned(), args.to_owned());
        entries.push_back(CacheEntry { name, args, response: Arc::clone(&response) });
        let mut bytes: usize = entries.iter().map(CacheEntry::bytes).sum();
        while entries.len() > ENTRIES_MAX || bytes > BYTES_MAX {
            let Some(oldest) = entries.pop_front() else { break };
            // Saturating, because the entry's response may have arrived since the sizes were summed.
            bytes = bytes.saturating_sub(oldest.bytes());
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_same_query_is_computed_once() {
        let (cache, computed) = (ResponseCache::default(), Mutex::new(0));
        let query = async |args: &str| {
            let compute = async {
                *computed.lock() += 1;
                Ok(Value::from(*computed.lock()))
            };
            cache.get_or_compute(("topics", args), compute).await.unwrap()
        };
        let (one, other) = tokio::join!(query("{}"), query("{}"));
        assert_eq!((&*one, &*other), ("1", "1"));
        assert_eq!(&*query("{\"page\":1}").await, "2");
    }

    #[tokio::test]
    async fn many_queries_do_not_fill_the_memory() {
        let cache = ResponseCache::default();
        let query = async |args: String, bytes: usize| {
            let compute = std::future::ready(Ok(Value::from("x".repeat(bytes))));
            cache.get_or_compute(("groups", &args), compute).await.unwrap();
            cache.0.lock().iter().map(CacheEntry::bytes).sum::<usize>()
        };
        for index in 0..2 * ENTRIES_MAX {
            query(index.to_string(), 1).await;
        }
        assert_eq!(cache.0.lock().len(), ENTRIES_MAX);
        for index in 0..20 {
            let kept = query(format!("large {index}"), BYTES_MAX / 4).await;
            assert!(kept <= 2 * BYTES_MAX, "{kept}");
        }
        let kept = cache.0.lock().len();
        query("y".repeat(ARGS_MAX + 1), 1).await;
        assert_eq!(cache.0.lock().len(), kept, "an oversized query evicts nothing");
    }
}
