//! The cache of loaded share partitions.
//!
//! Each is loaded once, however many members request it, because two instances would deliver the same
//! records. The caller provides the load function.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use ottla_protocol::error_code::ErrorCode;
use ottla_replication::partition::Partition;
use ottla_share::state::SharePartitionKey;
use parking_lot::Mutex;

use super::ShareHandle;

/// A loaded share partition, or the load error.
pub type LoadResult = Result<Arc<ShareHandle>, ErrorCode>;

/// A share partition that is loaded or loading.
pub type LoadFuture = future::Shared<BoxFuture<'static, LoadResult>>;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct SharePartitionCache(Mutex<BTreeMap<SharePartitionKey, LoadFuture>>);

impl SharePartitionCache {
    /// Returns the share partition's load, and whether the load is new, so that the caller must drive it.
    pub(super) fn open(
        &self,
        key: &SharePartitionKey,
        partition: &Arc<Partition>,
        load: impl FnOnce() -> BoxFuture<'static, LoadResult>,
    ) -> (LoadFuture, bool) {
        let mut entries = self.0.lock();
        let is_usable = |entry: &&LoadFuture| match entry.peek() {
            None => true,
            Some(opened) => opened.as_ref().is_ok_and(|handle| handle.serves(partition)),
        };
        if let Some(entry) = entries.get(key).filter(is_usable) {
            return (entry.clone(), false);
        }
        let opening = load().shared();
        entries.insert(key.clone(), opening.clone());
        (opening, true)
    }

    /// The share partition, if it is loaded.
    pub(super) fn loaded(&self, key: &SharePartitionKey) -> Option<Arc<ShareHandle>> {
        self.0.lock().get(key)?.peek()?.as_ref().ok().map(Arc::clone)
    }

    /// All loaded share partitions.
    pub(super) fn all(&self) -> Vec<Arc<ShareHandle>> {
        let entries = self.0.lock();
        let loaded = entries.values().filter_map(|entry| entry.peek()?.as_ref().ok());
        loaded.map(Arc::clone).collect()
    }

    /// Evicts the share partitions that match the predicate, and all failed loads.
    pub(super) fn evict_if(&self, predicate: impl Fn(&Arc<ShareHandle>) -> bool) {
        self.0.lock().retain(|_, entry| match entry.peek() {
            None => true,
            Some(Ok(handle)) => !predicate(handle),
            Some(Err(_)) => false,
        });
    }

    /// Evicts exactly these instances, not newer ones with the same key.
    pub(super) fn evict(&self, stale: &[Arc<ShareHandle>]) {
        let stale: BTreeSet<usize> =
            stale.iter().map(|handle| Arc::as_ptr(handle).addr()).collect();
        self.evict_if(|handle| stale.contains(&Arc::as_ptr(handle).addr()));
    }
}
