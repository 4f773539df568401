//! The share partitions that are here.
//!
//! Owns: that each is loaded once, however many members come for it: two of one partition would each give out
//! the same records. Never: knows how one is loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use ottla_protocol::error_code::ErrorCode;
use ottla_replication::partition::Partition;
use ottla_share::state::SharePartitionKey;
use parking_lot::Mutex;

use super::Shared;

/// A share partition, or why there is none.
pub type Opened = Result<Arc<Shared>, ErrorCode>;

/// One that is here, or is being loaded.
pub type Opening = future::Shared<BoxFuture<'static, Opened>>;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Places(Mutex<BTreeMap<SharePartitionKey, Opening>>);

impl Places {
    /// The share partition, and whether the caller is to see to it that it is loaded.
    pub(super) fn open(
        &self,
        key: &SharePartitionKey,
        partition: &Arc<Partition>,
        load: impl FnOnce() -> BoxFuture<'static, Opened>,
    ) -> (Opening, bool) {
        let mut places = self.0.lock();
        let is_good = |place: &&Opening| match place.peek() {
            None => true,
            Some(opened) => opened.as_ref().is_ok_and(|shared| shared.serves(partition)),
        };
        if let Some(place) = places.get(key).filter(is_good) {
            return (place.clone(), false);
        }
        let opening = load().shared();
        places.insert(key.clone(), opening.clone());
        (opening, true)
    }

    /// The share partition, if it is loaded.
    pub(super) fn loaded(&self, key: &SharePartitionKey) -> Option<Arc<Shared>> {
        self.0.lock().get(key)?.peek()?.as_ref().ok().map(Arc::clone)
    }

    /// Everything that is loaded.
    pub(super) fn all(&self) -> Vec<Arc<Shared>> {
        let places = self.0.lock();
        let loaded = places.values().filter_map(|place| place.peek()?.as_ref().ok());
        loaded.map(Arc::clone).collect()
    }

    /// Forgets what these words are true of, and what could not be loaded.
    pub(super) fn forget(&self, which: impl Fn(&Arc<Shared>) -> bool) {
        self.0.lock().retain(|_, place| match place.peek() {
            None => true,
            Some(Ok(shared)) => !which(shared),
            Some(Err(_)) => false,
        });
    }

    /// Forgets these very ones, and not what has come in their place.
    pub(super) fn forget_all(&self, gone: &[Arc<Shared>]) {
        let gone: BTreeSet<usize> = gone.iter().map(|of| Arc::as_ptr(of).addr()).collect();
        self.forget(|of| gone.contains(&Arc::as_ptr(of).addr()));
    }
}
