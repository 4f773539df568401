//! A thread for work that no client waits for.
//!
//! Owns: the thread, how far it steps back, and its end when there is nothing to do. Never: what the work is.
//! Invariant: one job runs at a time, and at most one is handed over.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// How long the thread waits for another job.
const STAYS: Duration = Duration::from_secs(5);

type Job = Box<dyn FnOnce() + Send>;

/// How a lane's thread ranks among the others. Only Linux has ranks for single threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rank {
    /// It gets a tenth of a core that others want, too.
    Low,
    /// It gets what nobody wants, and leaves its core the moment that another thread wakes. With `Low` that
    /// one may wait for a millisecond or more.
    Idle,
}

/// Runs jobs one after the other. Clones are the same.
#[derive(Clone, Debug)]
pub struct Lane {
    rank: Rank,
    turn: Arc<Semaphore>,
    /// Set while there is a thread.
    jobs: Arc<Mutex<Option<Sender<Job>>>>,
}

impl Lane {
    /// It has no thread before its first job.
    #[must_use]
    pub fn new(rank: Rank) -> Self {
        Self { rank, turn: Arc::new(Semaphore::new(1)), jobs: Arc::default() }
    }

    /// Does a job once it is its turn. `None` where it panicked, or the system gives no thread.
    pub async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let turn = Arc::clone(&self.turn).acquire_owned().await.ok()?;
        let (done, result) = oneshot::channel();
        self.hand_over(Box::new(move || {
            let _turn = turn;
            // Whoever asked may be gone.
            let _gone = done.send(job());
        }))?;
        result.await.ok()
    }

    fn hand_over(&self, job: Job) -> Option<()> {
        let mut jobs = self.jobs.lock();
        if jobs.is_none() {
            let ((sender, waiting), lane) = (mpsc::channel(), self.clone());
            let thread = thread::Builder::new().name("ottla-lane".to_owned());
            thread.spawn(move || lane.run(&waiting)).ok()?;
            *jobs = Some(sender);
        }
        jobs.as_ref()?.send(job).ok()
    }

    fn run(&self, waiting: &Receiver<Job>) {
        step_back(self.rank);
        while let Some(job) = waiting.recv_timeout(STAYS).ok().or_else(|| self.last_look(waiting)) {
            // The panic was told, and whoever waits hears of it.
            let _panicked = catch_unwind(AssertUnwindSafe(job));
        }
    }

    /// A job that came at the last moment; without one the next job starts another thread.
    fn last_look(&self, waiting: &Receiver<Job>) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        let job = waiting.try_recv().ok();
        if job.is_none() {
            *jobs = None;
        }
        job
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no library of ours sets a thread's policy")]
fn step_back(rank: Rank) {
    // SAFETY: both calls change how the calling thread is scheduled, and nothing else; the parameters are
    // numbers, for which zero is valid, and live longer than the call.
    let done = unsafe {
        match rank {
            Rank::Low => libc::setpriority(libc::PRIO_PROCESS, 0, 10),
            Rank::Idle => {
                let parameters: libc::sched_param = std::mem::zeroed();
                let thread = libc::pthread_self();
                libc::pthread_setschedparam(thread, libc::SCHED_IDLE, &raw const parameters)
            }
        }
    };
    if done != 0 {
        tracing::debug!(?rank, "a thread ranks as the others do");
    }
}

#[cfg(not(target_os = "linux"))]
const fn step_back(_: Rank) {}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nice value and the policy of the calling thread.
    #[cfg(target_os = "linux")]
    fn rank() -> (i32, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        // From the third field on; the name before it may have spaces.
        let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        (fields[19 - 3].parse().unwrap(), fields[41 - 3].parse().unwrap())
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_lane_gets_what_clients_leave() {
        let (nice, policy) = rank();
        let low = Lane::new(Rank::Low).work(rank).await.unwrap();
        assert!(low.0 >= 10 && low.1 == policy, "{low:?}");
        assert_eq!(Lane::new(Rank::Idle).work(rank).await, Some((nice, libc::SCHED_IDLE)));
        assert_eq!(rank(), (nice, policy), "others stay as they are");
    }

    #[tokio::test]
    async fn a_job_that_fails_holds_up_no_other() {
        let lane = Lane::new(Rank::Low);
        assert_eq!(lane.work(|| panic!("a job that fails")).await, None::<()>);
        assert_eq!(lane.work(|| 1).await, Some(1));
    }
}
