//! An async mutex per key.
//!
//! Locks that no task holds or waits for are removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

#[derive(Debug)]
pub struct KeyedLock<K>(Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<()>>>>);

impl<K> Default for KeyedLock<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord> KeyedLock<K> {
    /// Locks a key until the returned guard is dropped.
    pub async fn lock(&self, key: K) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            // Remove the locks that are no longer in use.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(key).or_default())
        };
        lock.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn different_keys_do_not_block_each_other() {
        let locks = KeyedLock::default();
        let first = locks.lock("a").await;
        drop(locks.lock("b").await);
        {
            let mut second = std::pin::pin!(locks.lock("a"));
            assert!(futures_util::poll!(&mut second).is_pending());
            drop(first);
            let _second = second.await;
        }
        let _last = locks.lock("c").await;
        assert_eq!(locks.0.lock().len(), 1, "only held locks remain");
    }
}
