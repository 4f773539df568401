//! What several want is fetched once.
//!
//! Owns: who waits for what. Never: what is fetched, or where it is kept. Invariant: what was begun is
//! brought to its end, whoever gives up waiting.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ReadFailure;

/// For the result, as long as somebody wants it.
pub(super) type Waiting<V> = Shared<BoxFuture<'static, Result<V, ReadFailure>>>;

type Begun<K, V> = Arc<Mutex<HashMap<K, Waiting<V>>>>;

/// All that is being fetched of one kind.
pub(super) struct Once<K, V>(Begun<K, V>);

impl<K, V> Default for Once<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, V> std::fmt::Debug for Once<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Once").field("begun", &self.0.lock().len()).finish()
    }
}

/// Forgets a fetch when it ends, however it does, and tells those who wait only then.
struct Ending<K: Eq + Hash, V> {
    begun: Begun<K, V>,
    key: K,
    answer: Option<oneshot::Sender<Result<V, ReadFailure>>>,
}

impl<K: Eq + Hash, V> Ending<K, V> {
    fn tell(mut self, done: Result<V, ReadFailure>) {
        let answer = self.answer.take();
        drop(self);
        if let Some(answer) = answer {
            // Nobody may wait any more.
            drop(answer.send(done));
        }
    }
}

impl<K: Eq + Hash, V> Drop for Ending<K, V> {
    fn drop(&mut self) {
        self.begun.lock().remove(&self.key);
    }
}

impl<K, V> Once<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Joins the fetch for `key`, or begins it. By its end, `fetch` has put what it brought where others
    /// look before they come here.
    pub(super) fn fetch(
        &self,
        key: K,
        fetch: impl Future<Output = Result<V, ReadFailure>> + Send + 'static,
    ) -> Waiting<V> {
        self.fetch_with(key, || fetch)
    }

    /// The same. `begin` is called only where it is begun, and before anybody finds it.
    pub(super) fn fetch_with<F>(&self, key: K, begin: impl FnOnce() -> F) -> Waiting<V>
    where
        F: Future<Output = Result<V, ReadFailure>> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let (waiting, fetch) = {
            let mut begun = self.0.lock();
            if let Some(waiting) = begun.get(&key) {
                return waiting.clone();
            }
            let waiting = answered.map(|done| done.unwrap_or(Err(ReadFailure::Stopped)));
            let waiting = waiting.boxed().shared();
            begun.insert(key.clone(), waiting.clone());
            (waiting, begin())
        };
        // Not under the lock: a runtime that stops drops the task at once, which takes it again.
        let ending = Ending { begun: Arc::clone(&self.0), key, answer: Some(answer) };
        tokio::spawn(async move {
            let done = fetch.await;
            ending.tell(done);
        });
        waiting
    }

    /// What is on its way and is `wanted`.
    pub(super) fn find(&self, wanted: impl Fn(&K) -> bool) -> Option<(K, Waiting<V>)> {
        let begun = self.0.lock();
        let found = begun.iter().find(|(key, _)| wanted(key));
        found.map(|(key, waiting)| (key.clone(), waiting.clone()))
    }

    /// How many are on their way.
    pub(super) fn begun(&self) -> usize {
        self.0.lock().len()
    }

    #[cfg(test)]
    fn is_begun(&self, key: &K) -> bool {
        self.0.lock().contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn one_fetch_serves_all_and_goes_on_without_them() {
        let once = Once::<u8, u32>::default();
        let (answer, answered) = oneshot::channel();
        let first = once.fetch(1, async { answered.await.map_err(|_| ReadFailure::Stopped) });
        let second = once.fetch(1, async { panic!("there is one already") });
        drop(first);
        assert!(once.is_begun(&1));
        answer.send(7).unwrap();
        assert_eq!(second.await.unwrap(), 7);
        // The task forgets it before it ends.
        assert!(!once.is_begun(&1));
        let broken = once.fetch(1, async { panic!("it fails") });
        assert!(matches!(broken.await, Err(ReadFailure::Stopped)));
        assert!(!once.is_begun(&1));
    }

    #[test]
    fn a_runtime_that_stops_holds_up_nobody() {
        let (ended, end) = mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let handle = runtime.handle().clone();
            drop(runtime);
            let _entered = handle.enter();
            let once = Once::<u8, u32>::default();
            let waiting = once.fetch(1, async { Ok(7) });
            let stopped = matches!(waiting.now_or_never(), Some(Err(ReadFailure::Stopped)));
            ended.send(stopped && !once.is_begun(&1)).unwrap();
        });
        assert_eq!(end.recv_timeout(Duration::from_secs(30)), Ok(true));
    }
}
