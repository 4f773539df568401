//! Divides the memory for peer traffic among the open connections, and limits the unsent appends of each.
//!
//! Connections wait only for their own part, so a stalled peer does not delay replication to the others.

use std::sync::Arc;

use ottla_platform::memory::{Pool, Reservation};

/// More unsent batches would not make a connection faster, however large the budget is.
const UNSENT_BYTES_MAX: usize = 32 << 20;

/// A pool that connections divide equally.
#[derive(Debug)]
pub(crate) struct DividedPool(Arc<Pool>);

/// One connection's part of a [`DividedPool`].
#[derive(Debug)]
pub(crate) struct PoolPart(Arc<Pool>);

impl DividedPool {
    pub(crate) fn new(pool: &Pool) -> Self {
        Self(Arc::new(pool.clone()))
    }

    pub(crate) fn join(&self) -> PoolPart {
        PoolPart(Arc::clone(&self.0))
    }

    pub(crate) fn charge(&self, bytes: usize) -> Reservation {
        self.0.charge(bytes)
    }
}

impl PoolPart {
    /// The current size, which is never zero.
    pub(crate) fn bytes(&self) -> usize {
        // One reference is the divided pool's own.
        let parts = (Arc::strong_count(&self.0) - 1).max(1);
        (self.0.capacity() / parts).max(1)
    }
}

/// The memory for batches that one connection has read from logs and not yet written to its socket.
#[derive(Debug)]
pub(crate) struct SendMemory {
    part: PoolPart,
    own: Pool,
}

/// The same bytes in a connection's part and in the broker's pool.
pub(crate) type SendReservation = [Reservation; 2];

impl SendMemory {
    pub(crate) fn new(part: PoolPart) -> Self {
        Self { own: Pool::new(part.bytes().min(UNSENT_BYTES_MAX)), part }
    }

    /// Follows the number of open connections.
    pub(crate) fn resize(&self) {
        self.own.set_capacity(self.part.bytes().min(UNSENT_BYTES_MAX));
    }

    pub(crate) async fn reserve(&self, bytes: usize) -> SendReservation {
        [self.own.reserve(bytes).await, self.part.0.charge(bytes)]
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_large_budget_does_not_lengthen_the_queue_of_a_connection() {
        let pool = DividedPool::new(&Pool::new(1 << 30));
        let memory = SendMemory::new(pool.join());
        memory.resize();
        let _unsent = memory.reserve(UNSENT_BYTES_MAX).now_or_never().unwrap();
        assert!(memory.reserve(1 << 20).now_or_never().is_none());
    }
}
