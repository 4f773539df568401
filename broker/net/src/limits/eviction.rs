//! At `max.connections`, picks the client connection to evict for an inter-broker one.
//!
//! The connection that has been idle longest is chosen. It is only notified, and closes itself after sending
//! its pending responses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A client connection that can be evicted.
pub trait Evictable: fmt::Debug + Send + Sync {
    /// The connection id.
    fn id(&self) -> u64;
    fn peer(&self) -> SocketAddr;
    /// The listener's name.
    fn listener(&self) -> &str;
    /// The time of the last request. Only meaningful in comparisons.
    fn last_active(&self) -> u64;
}

/// The evictable connections, by id.
#[derive(Debug, Default)]
pub struct EvictionList(Mutex<BTreeMap<u64, Candidate>>);

#[derive(Debug)]
struct Candidate {
    connection: Arc<dyn Evictable>,
    evicted: Arc<Notify>,
}

/// A connection's entry in the list. Removed on drop.
#[derive(Debug)]
pub struct EvictionHandle<'a> {
    list: &'a EvictionList,
    id: u64,
    evicted: Arc<Notify>,
}

impl EvictionList {
    pub fn register(&self, connection: Arc<dyn Evictable>) -> EvictionHandle<'_> {
        let (id, evicted) = (connection.id(), Arc::new(Notify::new()));
        self.0.lock().insert(id, Candidate { connection, evicted: Arc::clone(&evicted) });
        EvictionHandle { list: self, id, evicted }
    }

    /// Evicts the connection that has been idle longest.
    pub fn evict_idlest(&self) {
        let mut registered = self.0.lock();
        let idlest =
            registered.values().min_by_key(|registered| registered.connection.last_active());
        let Some(victim) = idlest
            .map(|registered| registered.connection.id())
            .and_then(|id| registered.remove(&id))
        else {
            return;
        };
        let (peer, listener) = (victim.connection.peer(), victim.connection.listener());
        tracing::info!(%peer, listener, "max.connections is reached: closing the longest idle connection");
        victim.evicted.notify_one();
    }
}

impl EvictionHandle<'_> {
    /// Completes when the connection is evicted.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for EvictionHandle<'_> {
    fn drop(&mut self) {
        self.list.0.lock().remove(&self.id);
    }
}
