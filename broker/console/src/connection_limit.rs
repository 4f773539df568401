//! Limits the long-lived connections on which pages wait for updates, per viewer and in total.
//!
//! A page over the limit still works: it polls instead, which holds a connection only briefly.
//!
//! Browsers open at most six connections to a host. If all six waited for updates, a seventh tab would hang,
//! and so would every query from the other tabs.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Per viewer, counted separately for event streams and for following records. The browser's other
/// connections stay free for queries.
const VIEWER_MAX: usize = 2;
/// For all viewers together. Lower than the HTTP port's limit on console connections.
const TOTAL_MAX: usize = 36;

/// Counts waiting connections by viewer and purpose.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionLimit(Arc<Mutex<BTreeMap<String, usize>>>);

/// Counts as one waiting connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limit: ConnectionLimit,
    viewer: String,
}

impl ConnectionLimit {
    /// Returns `None` if a limit is reached.
    pub(crate) fn try_acquire(&self, viewer: String) -> Option<ConnectionPermit> {
        let mut open = self.0.lock();
        let held = open.get(&viewer).copied().unwrap_or(0);
        if held >= VIEWER_MAX || open.values().sum::<usize>() >= TOTAL_MAX {
            return None;
        }
        open.insert(viewer.clone(), held + 1);
        Some(ConnectionPermit { limit: self.clone(), viewer })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limit.0.lock();
        if let Some(held) = open.get_mut(&self.viewer) {
            *held -= 1;
            if *held == 0 {
                open.remove(&self.viewer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_keeps_connections_free_for_queries() {
        let limit = ConnectionLimit::default();
        let enter = |viewer: &str| limit.try_acquire(viewer.to_owned());
        let mut held: Vec<_> = (0..VIEWER_MAX).map(|_| enter("ann").unwrap()).collect();
        assert!(enter("ann").is_none());
        assert!(enter("bob").is_some(), "the limit is per user");
        held.pop();
        assert!(enter("ann").is_some());
        drop(held);
        let all: Vec<_> = (0..TOTAL_MAX).map(|index| enter(&index.to_string()).unwrap()).collect();
        assert!(enter("ann").is_none());
        drop(all);
        assert!(limit.0.lock().is_empty());
    }
}
