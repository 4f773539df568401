//! Counts the REST API's responses and connections.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct RestMetrics {
    responses: Mutex<BTreeMap<(&'static str, u16), u64>>,
    connections: AtomicUsize,
}

impl RestMetrics {
    /// By operation and HTTP status.
    pub fn response_counts(&self) -> BTreeMap<(&'static str, u16), u64> {
        self.responses.lock().clone()
    }

    pub fn open_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    pub(crate) fn count_response(&self, operation: &'static str, status: u16) {
        *self.responses.lock().entry((operation, status)).or_default() += 1;
    }

    pub(crate) fn set_connections(&self, open: usize) {
        self.connections.store(open, Ordering::Relaxed);
    }
}
