//! Traffic counters for this node's outbound links: its requests and their responses.
//!
//! Inbound requests are counted by the peers that send them.

use std::sync::atomic::{AtomicU64, Ordering};

/// The live counters.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    requests: AtomicU64,
    responses: AtomicU64,
    bytes_out: AtomicU64,
    bytes_in: AtomicU64,
    gathered: AtomicU64,
}

/// A snapshot of the counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub responses: u64,
    pub bytes_out: u64,
    pub bytes_in: u64,
    /// Batches that were held for a spare follower and sent together with others.
    pub gathered: u64,
}

impl TrafficCounters {
    pub(crate) fn record_sent(&self, requests: usize, bytes: usize) {
        self.requests.fetch_add(requests as u64, Ordering::Relaxed);
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn record_response(&self, bytes: usize) {
        self.responses.fetch_add(1, Ordering::Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn record_gathered(&self, batches: usize) {
        self.gathered.fetch_add(batches as u64, Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> Traffic {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Traffic {
            requests: load(&self.requests),
            responses: load(&self.responses),
            bytes_out: load(&self.bytes_out),
            bytes_in: load(&self.bytes_in),
            gathered: load(&self.gathered),
        }
    }
}
