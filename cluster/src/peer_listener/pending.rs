//! Limits the number of unidentified connections on an inter-broker listener, and picks one to evict.
//!
//! It does not touch sockets.
//! Invariants: a new connection is always accepted, however many others are silent. At the limit, the
//! address with the most pending connections loses its oldest, wherever the new connection comes from.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::task::AbortHandle;

/// A broker identifies itself long before this many other connections arrive.
const PENDING_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct PendingConnections(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    next: u64,
    /// By connection number, which increases.
    all: BTreeMap<u64, (IpAddr, Option<AbortHandle>)>,
    by_address: BTreeMap<IpAddr, BTreeSet<u64>>,
}

impl PendingConnections {
    /// Adds a connection and returns its number. At the limit, evicts another connection.
    pub(super) fn insert(&self, from: IpAddr) -> u64 {
        let mut table = self.0.lock();
        let is_full = table.all.len() >= PENDING_MAX;
        let oldest = is_full.then(|| table.eviction_candidate()).flatten();
        let evicted = oldest.and_then(|oldest| table.take(oldest)).flatten();
        let number = table.next;
        table.next += 1;
        table.all.insert(number, (from, None));
        table.by_address.entry(from).or_default().insert(number);
        drop(table);
        if let Some(task) = evicted {
            task.abort();
        }
        number
    }

    /// Stores the handle that aborts this connection, unless it is already identified.
    pub(super) fn set_abort_handle(&self, number: u64, task: AbortHandle) {
        if let Some((_, handle)) = self.0.lock().all.get_mut(&number) {
            *handle = Some(task);
        }
    }

    /// Removes a connection that was identified or closed.
    pub(super) fn remove(&self, number: u64) {
        self.0.lock().take(number);
    }
}

impl Table {
    fn eviction_candidate(&self) -> Option<u64> {
        let most = self.by_address.values().max_by_key(|numbers| numbers.len())?;
        most.first().copied()
    }

    fn take(&mut self, number: u64) -> Option<Option<AbortHandle>> {
        let (from, task) = self.all.remove(&number)?;
        if let Some(numbers) = self.by_address.get_mut(&from) {
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_address.remove(&from);
            }
        }
        Some(task)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test]
    async fn the_address_with_the_most_connections_is_evicted_from() {
        let (loud, quiet) = (IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::BROADCAST));
        let connections = PendingConnections::default();
        let broker = connections.insert(quiet);
        let first = connections.insert(loud);
        let silent = tokio::spawn(std::future::pending::<()>());
        connections.set_abort_handle(first, silent.abort_handle());
        for _ in 2..PENDING_MAX {
            connections.insert(loud);
        }
        assert!(!silent.is_finished());
        connections.insert(loud);
        assert!(silent.await.unwrap_err().is_cancelled(), "evicts the address's oldest");
        for _ in 0..2 * PENDING_MAX {
            connections.insert(loud);
        }
        let table = connections.0.lock();
        assert_eq!(table.all.len(), PENDING_MAX);
        assert!(table.all.contains_key(&broker));
    }

    #[test]
    fn an_identified_connection_is_no_longer_pending() {
        let connections = PendingConnections::default();
        let number = connections.insert(IpAddr::V4(Ipv4Addr::LOCALHOST));
        connections.remove(number);
        let table = connections.0.lock();
        assert!(table.all.is_empty() && table.by_address.is_empty());
    }
}
