//! Runs searches by time within the memory budget, on a few threads per disk.
//!
//! A search reads the log and decompresses a batch. Each disk has its own queue, so one that hangs delays no
//! search on another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::memory::Pool;
use ottla_storage::SearchMemory;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{Partition, PartitionError};
use crate::executor::workers;

const SEARCHES_PER_DISK: usize = 2;
/// How often a queued search checks whether its disk hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A broker's queues for searches by time.
#[derive(Debug)]
pub struct TimeSearches {
    pool: Pool,
    /// By the address of the log directory's health, which lives as long as the broker.
    queues: Mutex<BTreeMap<usize, Arc<Semaphore>>>,
}

impl TimeSearches {
    #[must_use]
    pub fn new(pool: Pool) -> Self {
        Self { pool, queues: Mutex::default() }
    }

    #[must_use]
    pub const fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Runs `search` outside the workers, and again if it lacked memory.
    ///
    /// # Errors
    /// Those of `search`, or the partition's disk hangs.
    pub async fn run<T>(
        &self,
        partition: &Partition,
        search: impl Fn(&mut SearchMemory) -> Result<T, PartitionError>,
    ) -> Result<T, PartitionError> {
        let disk = Arc::as_ptr(&partition.lock_unless_suspended()?.dir_handle.health).addr();
        let new_queue = || Arc::new(Semaphore::new(SEARCHES_PER_DISK));
        let queue = Arc::clone(self.queues.lock().entry(disk).or_insert_with(new_queue));
        let mut acquire = std::pin::pin!(queue.acquire());
        let _permit = loop {
            if let Ok(permit) = tokio::time::timeout(HANG_CHECK_INTERVAL, &mut acquire).await {
                break permit;
            }
            if partition.is_suspended() {
                return Err(PartitionError::Suspended(partition.name.clone()));
            }
        };
        let mut memory = SearchMemory::new(&self.pool);
        loop {
            let found = workers::blocking(|| search(&mut memory));
            if !memory.must_repeat().await {
                return found;
            }
        }
    }
}
