//! The memory budget for request frames, shared by all connections of a broker.
//!
//! No request is rejected. When the budget is exhausted a connection stops reading, and TCP applies
//! backpressure to the client.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One permit stands for this many bytes, so that the semaphore's 32-bit counts reach far enough.
const BYTES_PER_PERMIT: usize = 1024;

/// A pool of bytes. Cloning shares the pool.
#[derive(Clone, Debug)]
pub struct ByteBudget {
    permits: Arc<Semaphore>,
    capacity: u32,
}

/// Bytes reserved from the pool. Released on drop.
#[derive(Debug)]
pub struct Reservation(#[allow(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

impl ByteBudget {
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let capacity =
            u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX >> 4).max(1);
        Self { permits: Arc::new(Semaphore::new(capacity as usize)), capacity }
    }

    /// A frame larger than the whole pool takes all of it, so that it can still be served alone.
    fn permits_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX).min(self.capacity)
    }

    /// Reserves `bytes` if they are available now.
    #[must_use]
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        Arc::clone(&self.permits)
            .try_acquire_many_owned(self.permits_for(bytes))
            .ok()
            .map(Reservation)
    }

    /// Waits, in FIFO order, until `bytes` are available and reserves them.
    pub async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let permits = Arc::clone(&self.permits);
        permits.acquire_many_owned(self.permits_for(bytes)).await.ok().map(Reservation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exhausted_budget_grants_nothing_until_bytes_are_released() {
        let budget = ByteBudget::new(10 * BYTES_PER_PERMIT);
        let held = budget.try_reserve(9 * BYTES_PER_PERMIT).expect("nine permits fit");
        assert!(budget.try_reserve(2 * BYTES_PER_PERMIT).is_none());
        drop(held);
        assert!(budget.try_reserve(2 * BYTES_PER_PERMIT).is_some());
    }

    #[test]
    fn a_frame_larger_than_the_pool_is_served_alone() {
        let budget = ByteBudget::new(4 * BYTES_PER_PERMIT);
        let held = budget.try_reserve(100 * BYTES_PER_PERMIT).expect("capped at the budget");
        assert!(budget.try_reserve(1).is_none());
        drop(held);
    }
}
