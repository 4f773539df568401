//! [`Pool`]: a client's open connections, which concurrent requests share.
//!
//! Invariant: the callers that wait for a connection share one attempt to open it, and its failure.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use tokio::sync::Mutex;

use crate::connection::Connection;
use crate::error::ClientError;

#[derive(Debug, Default)]
struct Slot {
    attempts: AtomicU64,
    /// The result of the last attempt. It is locked during the next one.
    opened: Mutex<Option<Result<Arc<Connection>, ClientError>>>,
}

#[derive(Debug, Default)]
pub(crate) struct Pool<K>(std::sync::Mutex<BTreeMap<K, Arc<Slot>>>);

impl<K: Ord> Pool<K> {
    /// Awaits `open` unless there is a working connection, to `address` if that is given.
    pub(crate) async fn get(
        &self,
        key: K,
        address: Option<&str>,
        open: impl Future<Output = Result<Connection, ClientError>>,
    ) -> Result<Arc<Connection>, ClientError> {
        let slot = Arc::clone(
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default(),
        );
        let attempts = slot.attempts.load(Ordering::Relaxed);
        let mut opened = slot.opened.lock().await;
        match &*opened {
            Some(Ok(known))
                if !known.is_broken() && address.is_none_or(|wanted| known.address() == wanted) =>
            {
                Ok(Arc::clone(known))
            }
            Some(Err(error)) if slot.attempts.load(Ordering::Relaxed) != attempts => {
                Err(error.clone())
            }
            _ => {
                // The old connection must not count against the broker's limits.
                *opened = None;
                let result = open.await.map(Arc::new);
                slot.attempts.fetch_add(1, Ordering::Relaxed);
                opened.insert(result).clone()
            }
        }
    }
}
