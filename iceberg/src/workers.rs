//! The low-priority threads for tables, and the memory budget that they share.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use ottla_iceberg_model::status::Problem;
use ottla_platform::background::{BackgroundThread, ThreadPriority};
use ottla_platform::host::Host;
use ottla_platform::memory::{Pool, Reservation};
use parking_lot::Mutex;

const MIB: usize = 1 << 20;
/// A smaller pool runs one job of this size at a time. It merges files up to 8 MiB.
const MEMORY_BYTES_MIN: usize = 44 * MIB;
/// The least that a job reserves if the pool has it, which also limits the number of threads.
pub(crate) const JOB_BYTES: usize = 64 * MIB;
/// What a merge needs besides its input and output files.
pub(crate) const MERGE_BYTES: usize = 32 * MIB;
const FILE_BYTES_MAX: usize = 128 * MIB;
/// The waiting jobs divide this time, so that a table with a backlog does not hold up the others.
const CYCLE: Duration = Duration::from_secs(10);
const TIME_SLICE_MIN: Duration = Duration::from_millis(500);

/// Runs computations. A simulated host has no threads.
#[derive(Clone, Debug)]
pub(crate) struct Thread(Option<BackgroundThread>);

impl Thread {
    fn new(host: &Host) -> Self {
        Self(matches!(host, Host::System).then(|| BackgroundThread::new(ThreadPriority::Low)))
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let Some(thread) = &self.0 else { return job() };
        thread
            .execute(job)
            .await
            .unwrap_or_else(|| Err(Problem::internal("a background thread failed")))
    }
}

#[derive(Debug)]
pub(crate) struct Workers {
    /// Reads and writes one manifest at a time, so that commits do not wait for conversions.
    pub(crate) manifests: Thread,
    host: Host,
    memory: Pool,
    idle: Mutex<Vec<Thread>>,
    /// Running and waiting.
    jobs: AtomicU32,
}

/// A thread with a share of the memory and of the time.
#[derive(Debug)]
pub(crate) struct Worker<'a> {
    pub(crate) thread: Thread,
    pub(crate) time_slice: Duration,
    job: Job<'a>,
    pub(crate) memory: Reservation,
}

#[derive(Debug)]
struct Job<'a>(&'a Workers);

impl Workers {
    pub(crate) fn new(memory: &Pool, host: &Host) -> Self {
        Self {
            manifests: Thread::new(host),
            host: host.clone(),
            memory: memory.clone(),
            idle: Mutex::default(),
            jobs: AtomicU32::new(0),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.memory.capacity().max(MEMORY_BYTES_MIN)
    }

    /// The largest merged file. It is in memory together with one input, which has at most half its size.
    pub(crate) fn file_bytes(&self) -> i64 {
        i64::try_from(FILE_BYTES_MAX.min((self.memory_bytes() - MERGE_BYTES) / 3 * 2))
            .unwrap_or_default()
    }

    /// Waits for memory, in the order of arrival.
    pub(crate) async fn reserve(&self, bytes: usize) -> Worker<'_> {
        self.jobs.fetch_add(1, Ordering::Relaxed);
        let job = Job(self);
        let memory =
            self.memory.reserve_strictly(bytes.max(JOB_BYTES).min(self.memory_bytes())).await;
        let thread = self.idle.lock().pop().unwrap_or_else(|| Thread::new(&self.host));
        let time_slice = TIME_SLICE_MIN.max(CYCLE / self.jobs.load(Ordering::Relaxed));
        Worker { thread, time_slice, job, memory }
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        self.0.jobs.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        self.job.0.idle.lock().push(self.thread.clone());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn jobs_exceed_the_pool_only_alone() {
        let pool = Pool::new(256 * MIB);
        let workers = Workers::new(&pool, &Host::System);
        let conversion = workers.reserve(JOB_BYTES).now_or_never().unwrap();
        assert!(workers.reserve(224 * MIB).now_or_never().is_none());
        pool.set_capacity(1);
        let mut next = Box::pin(workers.reserve(JOB_BYTES));
        assert!((&mut next).now_or_never().is_none());
        drop(conversion);
        assert_eq!(next.now_or_never().unwrap().memory.bytes(), MEMORY_BYTES_MIN);
        assert_eq!((pool.usage().used, workers.file_bytes()), (0, 8 << 20));
    }
}
