//! Hands a broker's tasks and blocking jobs to the simulation, which delays them between their steps.
//!
//! Without a [`Scheduler`] on this thread everything runs unchanged. In a release build [`preemptible`] and
//! [`delayable`] return their argument.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::BoxFuture;

/// The simulation's side. A `site` names the code, and is the same in every run.
#[derive(Clone, Copy, Debug)]
pub struct Scheduler {
    pub preemptible: Wrap,
    pub delayable: Wrap,
    /// Starts a job. It runs to its end even if the returned future is dropped.
    pub run_blocking: fn(site: &'static str, job: Job) -> BoxFuture<'static, ()>,
    /// Pauses the calling job.
    pub sleep: fn(Duration),
    /// Sets after how many lock releases the caller pauses, or never for 0. Returns the previous count.
    pub pause_after_releases: fn(u64) -> u64,
}

pub type Wrap = fn(site: &'static str, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;
pub type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static SCHEDULER: Cell<Option<Scheduler>> = const { Cell::new(None) };
}

/// Sets the scheduler of this thread. It has no effect in a release build.
pub fn set_scheduler(scheduler: Option<Scheduler>) {
    SCHEDULER.set(scheduler);
}

pub(crate) fn scheduler() -> Option<Scheduler> {
    if cfg!(debug_assertions) { SCHEDULER.get() } else { None }
}

/// Marks the whole future of a runtime task. The simulation may delay it at each `await`, and pause it in the
/// middle of a poll, as the operating system does with a thread.
pub fn preemptible<F>(task: F) -> impl Future<Output = F::Output> + Send + 'static
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    wrap(task, |scheduler| scheduler.preemptible)
}

/// Marks a future whose polls must not overlap with those of its siblings. The simulation may delay it at
/// each `await`.
pub fn delayable<F>(task: F) -> impl Future<Output = F::Output> + Send + 'static
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    wrap(task, |scheduler| scheduler.delayable)
}

/// Keeps the simulation from pausing `work`, which takes one of our locks while its caller holds a lock of
/// another library, such as that of a `watch` channel. The simulation would block on that one.
pub fn without_pause<T>(work: impl FnOnce() -> T) -> T {
    let Some(scheduler) = scheduler() else { return work() };
    let releases = (scheduler.pause_after_releases)(0);
    let result = work();
    (scheduler.pause_after_releases)(releases);
    result
}

/// Blocks the thread of a blocking job.
pub fn sleep(time: Duration) {
    match scheduler() {
        Some(scheduler) => (scheduler.sleep)(time),
        None => std::thread::sleep(time),
    }
}

#[cfg(not(debug_assertions))]
fn wrap<F>(task: F, _: fn(Scheduler) -> Wrap) -> F {
    task
}

#[cfg(debug_assertions)]
fn wrap<F>(task: F, choose: fn(Scheduler) -> Wrap) -> impl Future<Output = F::Output> + Send
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    use futures_util::future::Either;

    /// Not generic over the future, so that it is compiled once for each type of output.
    fn erased<T: Send + 'static>(
        site: &'static str,
        task: BoxFuture<'static, T>,
        wrap: Wrap,
    ) -> BoxFuture<'static, T> {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let wrapped = wrap(site, Box::pin(async move { drop(sender.send(task.await)) }));
        Box::pin(async move {
            wrapped.await;
            receiver.try_recv().expect("the wrapper ends with its task")
        })
    }

    match scheduler().map(choose) {
        Some(wrap) => Either::Left(erased(std::any::type_name::<F>(), Box::pin(task), wrap)),
        None => Either::Right(task),
    }
}
