//! Divides the memory for peer traffic among the open connections, and limits the unsent appends of each.
//!
//! Connections wait only for their own part, so a stalled peer does not delay replication to the others.

use std::sync::Arc;

use ottla_platform::memory::{Pool, Reservation};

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
        Self { own: Pool::new(part.bytes()), part }
    }

    /// Follows the number of open connections.
    pub(crate) fn resize(&self) {
        self.own.set_capacity(self.part.bytes());
    }

    pub(crate) async fn reserve(&self, bytes: usize) -> SendReservation {
        [self.own.reserve(bytes).await, self.part.0.charge(bytes)]
    }
}
