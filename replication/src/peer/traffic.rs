//! What travels on the links that this node made: its requests, and their answers.
//!
//! Owns: the counts. Never: what others ask of this node, which they count.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts while they grow.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    requests: AtomicU64,
    responses: AtomicU64,
    bytes_out: AtomicU64,
    bytes_in: AtomicU64,
    gathered: AtomicU64,
}

/// As of one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub responses: u64,
    pub bytes_out: u64,
    pub bytes_in: u64,
    /// Batches that a spare follower got later, with others.
    pub gathered: u64,
}

impl Counts {
    pub(crate) fn sent(&self, requests: usize, bytes: usize) {
        self.requests.fetch_add(requests as u64, Ordering::Relaxed);
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn answered(&self, bytes: usize) {
        self.responses.fetch_add(1, Ordering::Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn gathered(&self, batches: usize) {
        self.gathered.fetch_add(batches as u64, Ordering::Relaxed);
    }

    pub(crate) fn now(&self) -> Traffic {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Traffic {
            requests: of(&self.requests),
            responses: of(&self.responses),
            bytes_out: of(&self.bytes_out),
            bytes_in: of(&self.bytes_in),
            gathered: of(&self.gathered),
        }
    }
}
