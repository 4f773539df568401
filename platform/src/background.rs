//! A low-priority background thread for work that no client waits for.
//!
//! The thread starts on demand, runs arbitrary jobs and exits when idle.
//! Invariant: one job runs at a time, and at most one is submitted to the thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// How long the thread waits for another job.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

type Job = Box<dyn FnOnce() + Send>;

/// The scheduling priority of a background thread. Only Linux has per-thread priorities.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ThreadPriority {
    /// Nice 10: the thread gets a tenth of a contended core.
    Low,
    /// `SCHED_IDLE`: the thread gets only spare CPU time and yields as soon as another thread wakes. With
    /// `Low`, the other thread may wait a millisecond or more.
    Idle,
}

/// Runs jobs sequentially. Clones share the thread.
#[derive(Clone, Debug)]
pub struct BackgroundThread {
    priority: ThreadPriority,
    permit: Arc<Semaphore>,
    /// Set while there is a thread.
    jobs: Arc<Mutex<Option<Sender<Job>>>>,
}

impl BackgroundThread {
    /// The thread is not started until the first job.
    #[must_use]
    pub fn new(priority: ThreadPriority) -> Self {
        Self { priority, permit: Arc::new(Semaphore::new(1)), jobs: Arc::default() }
    }

    /// Runs a job after the earlier ones. Returns `None` if it panicked or the thread cannot be spawned.
    pub async fn execute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.permit).acquire_owned().await.ok()?;
        let (done, result) = oneshot::channel();
        self.submit(Box::new(move || {
            let _permit = permit;
            // The caller may have stopped waiting.
            let _sent = done.send(job());
        }))?;
        result.await.ok()
    }

    fn submit(&self, job: Job) -> Option<()> {
        let mut jobs = self.jobs.lock();
        if jobs.is_none() {
            let ((sender, queue), background) = (mpsc::channel(), self.clone());
            let thread = thread::Builder::new().name("ottla-lane".to_owned());
            thread.spawn(move || background.run(&queue)).ok()?;
            *jobs = Some(sender);
        }
        jobs.as_ref()?.send(job).ok()
    }

    fn run(&self, queue: &Receiver<Job>) {
        lower_priority(self.priority);
        while let Some(job) =
            queue.recv_timeout(IDLE_TIMEOUT).ok().or_else(|| self.poll_before_exit(queue))
        {
            // The panic hook has reported the panic, and the caller gets `None`.
            let _panicked = catch_unwind(AssertUnwindSafe(job));
        }
    }

    /// Takes a job that raced with the idle timeout. If there is none, the next job starts a new thread.
    fn poll_before_exit(&self, queue: &Receiver<Job>) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        let job = queue.try_recv().ok();
        if job.is_none() {
            *jobs = None;
        }
        job
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no dependency can set a thread's scheduling policy")]
fn lower_priority(rank: ThreadPriority) {
    // SAFETY: both calls change how the calling thread is scheduled, and nothing else; the parameters are
    // numbers, for which zero is valid, and live longer than the call.
    let done = unsafe {
        match rank {
            ThreadPriority::Low => libc::setpriority(libc::PRIO_PROCESS, 0, 10),
            ThreadPriority::Idle => {
                let parameters: libc::sched_param = std::mem::zeroed();
                let thread = libc::pthread_self();
                libc::pthread_setschedparam(thread, libc::SCHED_IDLE, &raw const parameters)
            }
        }
    };
    if done != 0 {
        tracing::debug!(?rank, "cannot lower the priority of a background thread");
    }
}

#[cfg(not(target_os = "linux"))]
const fn lower_priority(_: ThreadPriority) {}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nice value and the policy of the calling thread.
    #[cfg(target_os = "linux")]
    fn priority() -> (i32, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        // From the third field on; the name before it may have spaces.
        let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        (fields[19 - 3].parse().unwrap(), fields[41 - 3].parse().unwrap())
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_the_background_thread_has_a_lower_priority() {
        let (nice, policy) = priority();
        let low = BackgroundThread::new(ThreadPriority::Low).execute(priority).await.unwrap();
        assert!(low.0 >= 10 && low.1 == policy, "{low:?}");
        assert_eq!(
            BackgroundThread::new(ThreadPriority::Idle).execute(priority).await,
            Some((nice, libc::SCHED_IDLE))
        );
        assert_eq!(priority(), (nice, policy), "other threads keep their priority");
    }

    #[tokio::test]
    async fn a_panicking_job_does_not_block_later_jobs() {
        let background = BackgroundThread::new(ThreadPriority::Low);
        assert_eq!(background.execute(|| panic!("a job that fails")).await, None::<()>);
        assert_eq!(background.execute(|| 1).await, Some(1));
    }
}
