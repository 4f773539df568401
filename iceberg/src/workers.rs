//! The low-priority threads for tables, and the memory budget that they share.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use ottla_iceberg_model::status::Problem;
use ottla_platform::background::{BackgroundThread, ThreadPriority};
use ottla_platform::host::Host;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

const MIB: usize = 1 << 20;
/// The least that a job reserves, which also limits the number of threads.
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
    memory_bytes: usize,
    free_mib: Semaphore,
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
    _memory: SemaphorePermit<'a>,
}

#[derive(Debug)]
struct Job<'a>(&'a Workers);

impl Workers {
    pub(crate) fn new(memory_bytes: usize, host: &Host) -> Self {
        let memory_bytes = memory_bytes.max(JOB_BYTES);
        Self {
            manifests: Thread::new(host),
            host: host.clone(),
            memory_bytes,
            free_mib: Semaphore::new(memory_bytes / MIB),
            idle: Mutex::default(),
            jobs: AtomicU32::new(0),
        }
    }

    /// The largest merged file. It is in memory together with one input, which has at most half its size.
    pub(crate) fn file_bytes(&self) -> i64 {
        i64::try_from(FILE_BYTES_MAX.min((self.memory_bytes - MERGE_BYTES) / 3 * 2))
            .unwrap_or_default()
    }

    /// Waits for memory, in the order of arrival.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Worker<'_>, Problem> {
        self.jobs.fetch_add(1, Ordering::Relaxed);
        let job = Job(self);
        let mib = u32::try_from(bytes.clamp(JOB_BYTES, self.memory_bytes) / MIB)
            .map_err(Problem::internal)?;
        let memory = self.free_mib.acquire_many(mib).await.map_err(Problem::internal)?;
        let thread = self.idle.lock().pop().unwrap_or_else(|| Thread::new(&self.host));
        let time_slice = TIME_SLICE_MIN.max(CYCLE / self.jobs.load(Ordering::Relaxed));
        Ok(Worker { thread, time_slice, job, _memory: memory })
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
