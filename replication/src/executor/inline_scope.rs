//! Inline scopes: a thread runs the tasks that it wakes itself, instead of waking other threads.
//!
//! Waking another thread costs more than most steps of replicating a record. So a thread that handles a
//! client request or a peer frame opens a scope. The task groups that it wakes
//! ([`crate::executor::task_group`]) run on the same thread, one after another, when the scope ends. If there
//! are many, idle workers take some. Their writes to peers go out before this thread syncs a disk. The sync
//! runs as a separate task, so that if the disk blocks, other threads can serve the connection or group that
//! opened the scope.
//!
//! A flush thread must not run tasks, so it passes those that one sync wakes to a single worker
//! ([`wake_together`]). For example, a sync releases the responses of six followers to two leaders. The
//! worker runs the six groups, and then each of the two connections, which writes once.
//!
//! Invariant: a task never runs inside the call that wakes it, but only at the end of the outermost scope,
//! where no lock is held.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use ottla_storage::flush::DeferredFlush;
use tokio::runtime::Handle;

/// After this many steps the rest is left to other threads, so that the scope's owner can continue.
const STEPS_MAX: usize = 256;
/// So many task groups always stay on the thread that woke them, which covers a lone record.
const INLINE_GROUPS: usize = 2;
/// The most groups that one task runs after a sync. Their responses stay within tokio's budget for one poll.
const TOGETHER_GROUPS_MAX: usize = 64;

/// Work that any thread can run.
pub trait Work: Send + Sync {
    /// Runs the ready work on this thread.
    fn run_inline(self: Arc<Self>);
    /// Leaves the work to a runtime task.
    fn wake_on_runtime(self: Arc<Self>);
    /// The runtime of that task, if it is known.
    fn runtime(&self) -> Option<&Handle>;
}

#[derive(Default)]
pub(super) struct Scope {
    queue: VecDeque<Arc<dyn Work>>,
    flushes: Vec<DeferredFlush>,
    /// A task waits for this thread's other ready tasks, and must not wait for a sync too.
    has_yielded: bool,
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

pub(super) fn swap(other: &mut Option<Scope>) {
    SCOPE.with_borrow_mut(|scope| std::mem::swap(scope, other));
}

/// Runs `body`, and then the work that it deferred. Must be called with no lock held, within a tokio runtime.
pub fn run<T>(body: impl FnOnce() -> T) -> T {
    let Some(_guard) = ScopeGuard::open() else { return body() };
    let result = body();
    let waiting = SCOPE.with_borrow(|scope| scope.as_ref().map_or(0, |scope| scope.queue.len()));
    if waiting > INLINE_GROUPS {
        share_with_idle_workers(waiting - INLINE_GROUPS);
    }
    run_queued();
    result
}

fn run_queued() {
    for _ in 0..STEPS_MAX {
        let next = SCOPE.with_borrow_mut(|scope| scope.as_mut()?.queue.pop_front());
        let Some(work) = next else { break };
        work.run_inline();
    }
}

/// Runs `body`, and then has one worker run the work that it deferred. Within a scope, that is this thread.
pub fn wake_together(body: &mut dyn FnMut()) {
    let Some(_guard) = ScopeGuard::open() else { return body() };
    body();
    // The guard wakes a single group by itself, which is cheaper than a new task.
    while let Some((runtime, groups)) = SCOPE.with_borrow_mut(|scope| {
        let queue = scope.as_mut().map(|scope| &mut scope.queue).filter(|queue| queue.len() > 1)?;
        let runtime = queue.iter().find_map(|work| work.runtime())?.clone();
        Some((runtime, Vec::from_iter(queue.drain(..queue.len().min(TOGETHER_GROUPS_MAX)))))
    }) {
        drop(runtime.spawn(async move {
            let _guard = ScopeGuard::open();
            SCOPE.with_borrow_mut(|scope| scope.get_or_insert_default().queue.extend(groups));
            run_queued();
        }));
    }
}

/// Gives each idle worker one of the last `surplus` task groups.
fn share_with_idle_workers(surplus: usize) {
    let Ok(metrics) = Handle::try_current().map(|runtime| runtime.metrics()) else { return };
    // A fifth of the workers only stand in for blocked ones, and one core is left to the flush thread.
    let (workers, reserved) = (metrics.num_workers(), metrics.num_workers().div_ceil(5) + 1);
    if workers <= reserved + 1 {
        return;
    }
    let parked = (0..workers).filter(|worker| metrics.worker_park_unpark_count(*worker) % 2 == 1);
    for _ in parked.skip(reserved).take(surplus) {
        let last = SCOPE.with_borrow_mut(|scope| scope.as_mut()?.queue.pop_back());
        last.into_iter().for_each(Work::wake_on_runtime);
    }
}

/// Defers `work` to the end of this thread's scope. Returns false if there is no scope.
pub fn defer<W: Work + 'static>(work: &Arc<W>) -> bool {
    SCOPE.with_borrow_mut(|scope| {
        let Some(scope) = scope else { return false };
        let is_last =
            |last: &Arc<dyn Work>| std::ptr::addr_eq(Arc::as_ptr(last), Arc::as_ptr(work));
        if !scope.queue.back().is_some_and(is_last) {
            scope.queue.push_back(Arc::clone(work) as Arc<dyn Work>);
        }
        true
    })
}

/// Runs a flush after the current scope, or at once if there is none.
pub fn defer_flush(deferred: DeferredFlush) {
    let unscoped = SCOPE.with_borrow_mut(|scope| match scope {
        Some(scope) => {
            scope.flushes.push(deferred);
            None
        }
        None => Some(deferred),
    });
    if let Some(deferred) = unscoped {
        deferred.flush();
    }
}

/// Lets this thread run its other ready tasks first. The scope's flushes then go to the flush thread.
pub async fn yield_now() {
    SCOPE.with_borrow_mut(|scope| scope.iter_mut().for_each(|scope| scope.has_yielded = true));
    tokio::task::yield_now().await;
}

/// Hands the scope's deferred work to other threads, because this thread is about to block.
pub(crate) fn hand_off() {
    let gathered = SCOPE.with_borrow_mut(|scope| scope.as_mut().map(std::mem::take));
    let Some(Scope { queue, flushes, .. }) = gathered else { return };
    queue.into_iter().for_each(Work::wake_on_runtime);
    flushes.into_iter().for_each(DeferredFlush::hand_off);
}

/// Ends a scope on drop, also after a panic.
struct ScopeGuard;

impl ScopeGuard {
    /// `None` if this thread is in a scope already.
    fn open() -> Option<Self> {
        SCOPE.with_borrow_mut(|scope| {
            scope.is_none().then(|| {
                *scope = Some(Scope::default());
                Self
            })
        })
    }
}

impl Drop for ScopeGuard {
    fn drop(&mut self) {
        let Some(Scope { queue, flushes, has_yielded }) = SCOPE.with_borrow_mut(Option::take)
        else {
            return;
        };
        queue.into_iter().for_each(Work::wake_on_runtime);
        if has_yielded {
            return flushes.into_iter().for_each(DeferredFlush::hand_off);
        }
        // Without a runtime they are flushed here, as they are dropped.
        if !flushes.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            // This thread runs the new task next. The task that was next before can now be stolen by other
            // workers.
            drop(
                runtime.spawn(async { run(|| flushes.into_iter().for_each(DeferredFlush::flush)) }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use ottla_protocol::model::MonoTime;
    use ottla_storage::flush::{FlushJob, FlushOptions, FlushTarget, FlushThread, FlushTicket};
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
    use ottla_storage::fs::{File, FileSystem, OpenMode};
    use parking_lot::Mutex;
    use tokio::sync::{Notify, mpsc};

    use super::*;
    use crate::executor::task_group;

    /// A flush target whose syncs are fast, until one blocks the thread that runs it inline.
    #[derive(Debug)]
    struct StallingTarget {
        ticket: FlushTicket,
        file: Arc<dyn File>,
        stall: Mutex<Option<Stall>>,
    }

    #[derive(Debug)]
    struct Stall {
        begun: mpsc::UnboundedSender<()>,
        over: std::sync::mpsc::Receiver<()>,
    }

    impl FlushTarget for StallingTarget {
        fn ticket(&self) -> &FlushTicket {
            &self.ticket
        }

        fn begin(&self) -> FlushJob {
            let is_ours = std::thread::current().name() != Some("flush");
            if is_ours && let Some(stall) = self.stall.lock().take() {
                stall.begun.send(()).expect("the receiver is open");
                // Also when the test has failed.
                let _over = stall.over.recv();
            }
            FlushJob { files: vec![Arc::clone(&self.file)], ..FlushJob::default() }
        }

        fn complete(&self, _: FlushJob, _: std::io::Result<()>) {}
    }

    /// The clock advances further at each read, so that the disk seems idle for longer than it was busy.
    fn idle_disk_options() -> FlushOptions {
        let reads = AtomicU64::new(0);
        let clock = move || {
            let count = reads.fetch_add(1, Ordering::SeqCst);
            MonoTime::from_start(Duration::from_nanos(count * count))
        };
        FlushOptions {
            clock: Some(Arc::new(clock)),
            on_stall: Some(Arc::new(|| {})),
            ..FlushOptions::default()
        }
    }

    /// Each one ends only once another runs at the same time.
    struct Overlapping(Arc<(Mutex<usize>, parking_lot::Condvar)>, std::sync::mpsc::Sender<bool>);

    impl Work for Overlapping {
        fn run_inline(self: Arc<Self>) {
            let (mut begun, changed) = (self.0.0.lock(), &self.0.1);
            *begun += 1;
            changed.notify_all();
            changed.wait_while_for(&mut begun, |begun| *begun < 2, Duration::from_secs(30));
            self.1.send(*begun >= 2).expect("the receiver is open");
        }

        fn wake_on_runtime(self: Arc<Self>) {
            tokio::spawn(async { self.run_inline() });
        }

        fn runtime(&self) -> Option<&Handle> {
            None
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 10)]
    async fn idle_workers_run_some_of_many_groups() {
        let metrics = Handle::current().metrics();
        while (0..10).any(|worker| metrics.worker_park_unpark_count(worker).is_multiple_of(2)) {
            std::thread::yield_now();
        }
        let (begun, (sender, overlaps)) = (Arc::default(), std::sync::mpsc::channel());
        let work = || Arc::new(Overlapping(Arc::clone(&begun), sender.clone()));
        run(|| (0..4).for_each(|_| assert!(defer(&work()))));
        assert_eq!([(); 4].map(|()| overlaps.recv().unwrap()), [true; 4]);
    }

    #[tokio::test]
    async fn a_connection_runs_once_for_all_groups_that_a_sync_wakes() {
        let (responses, mut connection) = mpsc::unbounded_channel();
        let (ready, mut has_started) = mpsc::unbounded_channel();
        let syncs = [(); 6].map(|()| {
            let (sync, synced) = tokio::sync::oneshot::channel();
            let (responses, ready) = (responses.clone(), ready.clone());
            drop(task_group::TaskGroup::new(Handle::current()).spawn(async move {
                ready.send(()).unwrap();
                responses.send(synced.await).unwrap();
            }));
            sync
        });
        let first_write = tokio::spawn(task_group::run_as_group(async move {
            ready.send(()).unwrap();
            connection.recv_many(&mut Vec::new(), 100).await
        }));
        for _ in 0..=syncs.len() {
            has_started.recv().await.unwrap();
        }
        let mut syncs = syncs.into_iter();
        let mut complete = move || syncs.by_ref().for_each(|sync| sync.send(()).unwrap());
        std::thread::spawn(move || wake_together(&mut complete)).join().unwrap();
        assert_eq!(first_write.await.unwrap(), 6);
    }

    /// A peer connection is such a task group, and its heartbeats must not wait for a disk.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_task_keeps_running_while_its_deferred_flush_blocks() {
        let fs: Arc<dyn FileSystem> = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        let root = PathBuf::from("/data");
        fs.create_dir_all(&root).expect("a folder");
        let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), idle_disk_options())
            .expect("a thread");
        let flush = thread.coordinator();
        let (begun, mut has_begun) = mpsc::unbounded_channel();
        let (end, over) = std::sync::mpsc::channel();
        let file = fs.open(&root.join("log"), OpenMode::Create).expect("a file");
        let stall = Mutex::new(None);
        let log = Arc::new(StallingTarget { ticket: FlushTicket::new(), file, stall });
        let target: Arc<dyn FlushTarget> = Arc::<StallingTarget>::clone(&log);
        flush.flush_all([Arc::clone(&target)]);
        *log.stall.lock() = Some(Stall { begun, over });

        let (asked, (answer, mut answered)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());
        let asks = Arc::clone(&asked);
        let serving = tokio::spawn(task_group::run_as_group(async move {
            // While the flush thread is awake, it runs the flush itself.
            let deferred = loop {
                match flush.request_deferred(&target, 1) {
                    Some(deferred) => break deferred,
                    None => tokio::task::yield_now().await,
                }
            };
            defer_flush(deferred);
            asks.notified().await;
            answer.send(()).expect("the receiver is open");
        }));
        has_begun.recv().await.expect("the blocking task is running");
        asked.notify_one();
        let served = tokio::time::timeout(Duration::from_secs(5), answered.recv()).await;
        end.send(()).expect("the blocking task is running");
        serving.await.expect("it ends");
        assert_eq!(served, Ok(Some(())), "it waited for the disk");
    }
}
