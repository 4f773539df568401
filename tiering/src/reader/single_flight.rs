//! Deduplicates concurrent fetches of the same key (single flight).
//!
//! It does not interpret or cache the results. Invariant: a fetch runs to completion even if all waiters give
//! up.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use ottla_platform::preemption::preemptible;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::RemoteReadError;

/// A cloneable future for the result of a fetch.
pub(super) type SharedFetch<V> = Shared<BoxFuture<'static, Result<V, RemoteReadError>>>;

type InFlight<K, V> = Arc<Mutex<HashMap<K, SharedFetch<V>>>>;

/// The in-flight fetches of one kind.
pub(super) struct SingleFlight<K, V>(InFlight<K, V>);

impl<K, V> Default for SingleFlight<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, V> std::fmt::Debug for SingleFlight<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SingleFlight").field("in_flight", &self.0.lock().len()).finish()
    }
}

/// Unregisters a fetch however it ends, and only then notifies the waiters.
struct FetchGuard<K: Eq + Hash, V> {
    in_flight: InFlight<K, V>,
    key: K,
    sender: Option<oneshot::Sender<Result<V, RemoteReadError>>>,
}

impl<K: Eq + Hash, V> FetchGuard<K, V> {
    fn complete(mut self, result: Result<V, RemoteReadError>) {
        let sender = self.sender.take();
        drop(self);
        if let Some(sender) = sender {
            // There may be no waiter left.
            drop(sender.send(result));
        }
    }
}

impl<K: Eq + Hash, V> Drop for FetchGuard<K, V> {
    fn drop(&mut self) {
        self.in_flight.lock().remove(&self.key);
    }
}

impl<K, V> SingleFlight<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Joins the fetch for `key`, or starts it. Before it completes, `fetch` must put its result in the cache
    /// that callers check first.
    pub(super) fn fetch(
        &self,
        key: K,
        fetch: impl Future<Output = Result<V, RemoteReadError>> + Send + 'static,
    ) -> SharedFetch<V> {
        self.fetch_with(key, || fetch)
    }

    /// Joins or starts a fetch. `begin` is called only for a new fetch, and before other callers can join it.
    pub(super) fn fetch_with<F>(&self, key: K, begin: impl FnOnce() -> F) -> SharedFetch<V>
    where
        F: Future<Output = Result<V, RemoteReadError>> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let (waiting, fetch) = {
            let mut in_flight = self.0.lock();
            if let Some(waiting) = in_flight.get(&key) {
                return waiting.clone();
            }
            let waiting = receiver.map(|result| result.unwrap_or(Err(RemoteReadError::Stopped)));
            let waiting = waiting.boxed().shared();
            in_flight.insert(key.clone(), waiting.clone());
            (waiting, begin())
        };
        // Spawn outside the lock: a stopping runtime drops the task at once, and the guard then takes the
        // lock.
        let guard = FetchGuard { in_flight: Arc::clone(&self.0), key, sender: Some(sender) };
        tokio::spawn(preemptible(async move {
            let result = fetch.await;
            guard.complete(result);
        }));
        waiting
    }

    /// Finds an in-flight fetch whose key matches `wanted`.
    pub(super) fn find(&self, wanted: impl Fn(&K) -> bool) -> Option<(K, SharedFetch<V>)> {
        let in_flight = self.0.lock();
        let found = in_flight.iter().find(|(key, _)| wanted(key));
        found.map(|(key, waiting)| (key.clone(), waiting.clone()))
    }

    /// The number of fetches in flight.
    pub(super) fn in_flight(&self) -> usize {
        self.0.lock().len()
    }

    #[cfg(test)]
    fn is_in_flight(&self, key: &K) -> bool {
        self.0.lock().contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn one_fetch_serves_all_waiters_and_outlives_them() {
        let fetches = SingleFlight::<u8, u32>::default();
        let (sender, receiver) = oneshot::channel();
        let first =
            fetches.fetch(1, async { receiver.await.map_err(|_| RemoteReadError::Stopped) });
        let second = fetches.fetch(1, async { panic!("a duplicate fetch started") });
        drop(first);
        assert!(fetches.is_in_flight(&1));
        sender.send(7).unwrap();
        assert_eq!(second.await.unwrap(), 7);
        // The task unregisters the fetch before it ends.
        assert!(!fetches.is_in_flight(&1));
        let broken = fetches.fetch(1, async { panic!("it fails") });
        assert!(matches!(broken.await, Err(RemoteReadError::Stopped)));
        assert!(!fetches.is_in_flight(&1));
    }

    #[test]
    fn a_stopped_runtime_blocks_no_waiter() {
        let (ended, end) = mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let handle = runtime.handle().clone();
            drop(runtime);
            let _entered = handle.enter();
            let fetches = SingleFlight::<u8, u32>::default();
            let waiting = fetches.fetch(1, async { Ok(7) });
            let stopped = matches!(waiting.now_or_never(), Some(Err(RemoteReadError::Stopped)));
            ended.send(stopped && !fetches.is_in_flight(&1)).unwrap();
        });
        assert_eq!(end.recv_timeout(Duration::from_secs(30)), Ok(true));
    }
}
