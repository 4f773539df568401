//! Tracks in-flight verifications that a shard's partition is in a transaction (KIP-890).
//!
//! A marker invalidates its producer's pending verifications. This module sends no requests.
//!
//! Invariant: a verification that started before a marker arrived, or on a shard that was since unloaded,
//! cannot open a transaction, because no marker would ever end it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ottla_protocol::model::ProducerId;

/// Taken before a verification request, and submitted with the write if the verification succeeds.
#[derive(Clone, Debug)]
pub struct VerificationTicket(Arc<AtomicBool>);

impl VerificationTicket {
    /// Whether a marker has arrived, or the shard was unloaded, since the ticket was issued.
    #[must_use]
    pub fn is_invalidated(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The tickets of one shard. An unused [`VerificationTicket`] can simply be dropped.
#[derive(Debug, Default)]
pub(super) struct PendingVerifications(Vec<(ProducerId, Weak<AtomicBool>)>);

impl PendingVerifications {
    pub(super) fn begin(&mut self, producer: ProducerId) -> VerificationTicket {
        self.0.retain(|(_, flag)| flag.strong_count() > 0);
        let invalidated = Arc::new(AtomicBool::new(false));
        self.0.push((producer, Arc::downgrade(&invalidated)));
        VerificationTicket(invalidated)
    }

    /// Invalidates the producer's tickets after its marker was written.
    pub(super) fn invalidate(&mut self, producer: ProducerId) {
        self.invalidate_if(|id| id == producer);
    }

    /// Invalidates all tickets when the shard is unloaded.
    pub(super) fn invalidate_all(&mut self) {
        self.invalidate_if(|_| true);
    }

    fn invalidate_if(&mut self, predicate: impl Fn(ProducerId) -> bool) {
        self.0.retain(|(producer, flag)| {
            let selected = predicate(*producer);
            if let Some(flag) = flag.upgrade().filter(|_| selected) {
                flag.store(true, Ordering::Relaxed);
            }
            !selected
        });
    }
}
