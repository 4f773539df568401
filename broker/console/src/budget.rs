//! Limits the memory and CPU time that the console spends on records.
//!
//! Provides the background threads that decompress batches, and counts the bytes of large records being
//! received or sent. It does not inspect records.
//!
//! Invariants: whatever the number of viewers, one batch at a time is decompressed for browsing and one for
//! searching, at a lower CPU priority than clients. The total size of all records held in full is bounded.

use futures_util::FutureExt as _;
use hyper::StatusCode;
use ottla_platform::background::{BackgroundThread, ThreadPriority};
use ottla_platform::memory::{Pool, Reservation};

use crate::error::ConsoleError;

/// A record or request up to this size is never refused, so that large ones cannot block it.
const EXEMPT_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
pub(crate) struct RecordBudget {
    page_thread: BackgroundThread,
    search_thread: BackgroundThread,
    memory: Pool,
}

#[cfg(test)]
impl Default for RecordBudget {
    fn default() -> Self {
        Self::new(Pool::unlimited())
    }
}

impl RecordBudget {
    pub(crate) fn new(memory: Pool) -> Self {
        let (page_thread, search_thread) = (
            BackgroundThread::new(ThreadPriority::Low),
            BackgroundThread::new(ThreadPriority::Idle),
        );
        Self { page_thread, search_thread, memory }
    }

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

    /// Counts the decoded form of a record that has a reservation. A refusal could be for that reservation,
    /// and would then repeat at every retry.
    pub(crate) fn charge(&self, bytes: usize) -> Reservation {
        self.memory.charge(bytes)
    }

    /// Does not wait, because a stalled browser may hold the memory. One record may exceed the pool.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation, ConsoleError> {
        self.memory.reserve(bytes.saturating_sub(EXEMPT_BYTES)).now_or_never().ok_or_else(|| {
            let message = "the console's memory for large records is in use: retry in a moment";
            ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "BUSY", message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_bytes_count_until_the_last_reference_is_dropped() {
        let budget = RecordBudget::new(Pool::new(2 << 20));
        let half = (1 << 20) + EXEMPT_BYTES;
        let in_flight = budget.reserve(half).unwrap().attach(b"record");
        let part = in_flight.slice(1..3);
        let other = budget.reserve(half).unwrap();
        assert!(budget.reserve(EXEMPT_BYTES).is_ok());
        assert_eq!(budget.reserve(half).unwrap_err().code, "BUSY");
        drop(in_flight);
        assert!(budget.reserve(half).is_err(), "a slice is still in flight");
        assert_eq!(&part[..], b"ec");
        drop((part, other));
        assert!(budget.reserve(usize::MAX).is_ok(), "an oversized request fits when alone");
    }
}
