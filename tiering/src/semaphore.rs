//! A semaphore whose number of permits follows a dynamic setting.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A concurrency limit that can change at runtime.
#[derive(Debug)]
pub(crate) struct ResizableSemaphore {
    free: Semaphore,
    size: Mutex<usize>,
}

impl ResizableSemaphore {
    pub(crate) fn new(limit: u32) -> Self {
        let limit = limit as usize;
        Self { free: Semaphore::new(limit), size: Mutex::new(limit) }
    }

    pub(crate) async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        // Acquiring fails only on a closed semaphore, and this one is never closed.
        self.free.acquire().await.ok()
    }

    /// Changes the limit. Permits in use stay valid.
    pub(crate) fn resize(&self, limit: u32) {
        let (limit, mut size) = (limit as usize, self.size.lock());
        if limit > *size {
            self.free.add_permits(limit - *size);
            *size = limit;
        } else if limit < *size {
            // Permits that are in use are removed by a later call.
            *size -= self.free.forget_permits(*size - limit);
        }
    }
}
