//! Limits the memory and CPU time that the console spends on records.
//!
//! Provides the background threads that decompress batches, and counts the bytes of large records being
//! received or sent. It does not inspect records.
//!
//! Invariants: whatever the number of viewers, one batch at a time is decompressed for browsing and one for
//! searching, at a lower CPU priority than clients. The total size of all records held in full is bounded.

use std::sync::Arc;

use bytes::Bytes;
use hyper::StatusCode;
use ottla_platform::background::{BackgroundThread, ThreadPriority};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ConsoleError;

/// The memory budget for records held in full, counted in blocks.
const BLOCKS: usize = 4096;
const BLOCK_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug)]
pub(crate) struct RecordBudget {
    page_thread: BackgroundThread,
    search_thread: BackgroundThread,
    blocks: Arc<Semaphore>,
}

/// A memory reservation, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryPermit {
    _blocks: OwnedSemaphorePermit,
}

impl Default for RecordBudget {
    fn default() -> Self {
        let (page_thread, search_thread) = (
            BackgroundThread::new(ThreadPriority::Low),
            BackgroundThread::new(ThreadPriority::Idle),
        );
        Self { page_thread, search_thread, blocks: Arc::new(Semaphore::new(BLOCKS)) }
    }
}

impl RecordBudget {
    /// Queues a job that decompresses and scans a batch, off the threads that serve clients. Returns `None`
    /// if the job failed.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.page_thread.execute(job).await
    }

    /// The thread that scans records. Browsing must make progress even on a busy machine, while a search may
    /// wait.
    pub(crate) const fn thread(&self, is_search: bool) -> &BackgroundThread {
        if is_search { &self.search_thread } else { &self.page_thread }
    }

    pub(crate) const fn page_thread(&self) -> &BackgroundThread {
        &self.page_thread
    }

    /// Reserves memory for this many bytes.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<MemoryPermit, ConsoleError> {
        let blocks = u32::try_from(bytes.div_ceil(BLOCK_BYTES).min(BLOCKS)).unwrap_or(u32::MAX);
        let taken = Arc::clone(&self.blocks).try_acquire_many_owned(blocks);
        taken.map(|_blocks| MemoryPermit { _blocks }).map_err(|_| {
            let message = "the console's memory for large records is in use: retry in a moment";
            ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "BUSY", message)
        })
    }
}

impl MemoryPermit {
    /// Keeps the reservation until the last reference to these bytes is dropped.
    pub(crate) fn attach_to(self, bytes: Bytes) -> Bytes {
        struct ReservedBytes {
            bytes: Bytes,
            _permit: MemoryPermit,
        }
        impl AsRef<[u8]> for ReservedBytes {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(ReservedBytes { bytes, _permit: self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_bytes_count_until_the_last_reference_is_dropped() {
        let budget = RecordBudget::default();
        let half = BLOCKS * BLOCK_BYTES / 2;
        let in_flight = budget.reserve(half).unwrap().attach_to(Bytes::from_static(b"record"));
        let part = in_flight.slice(1..3);
        let other = budget.reserve(half).unwrap();
        assert_eq!(budget.reserve(1).unwrap_err().code, "BUSY");
        drop(in_flight);
        assert!(budget.reserve(1).is_err(), "a slice is still in flight");
        assert_eq!(&part[..], b"ec");
        drop((part, other));
        assert!(budget.reserve(usize::MAX).is_ok(), "an oversized request fits when alone");
    }
}
