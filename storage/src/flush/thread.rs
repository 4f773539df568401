//! The flush thread of one disk: how it sleeps, wakes and stops, and how it detects stalled inline flushes.
//!
//! The first large append starts a second thread for such appends. The syncs themselves are in `batch`.
//!
//! Invariants: a request either wakes the thread that will take it, or finds it awake and is seen before it
//! sleeps. Dropping the threads' owner flushes the queued logs and joins the thread.

use std::hint;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::batch::{self, AroundCompletions, SyncReport};
use super::queue::FlushQueue;
use super::routing::Router;
use super::strategy::{SyncMethod, SyncPolicy, SyncStrategy};
use super::{FlushCoordinator, FlushTarget, FlushTicket, FlushTotals};
use crate::disk_queue::DiskQueue;
use crate::fs::FileSystem;
use crate::wal::Wal;

/// Deferred flushes run inline only if the last sync was faster than this.
const FAST_SYNC: Duration = Duration::from_millis(1);
/// How often the flush thread checks for a stalled inline flush, while inline flushes occur.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The thread stops checking after this many checks without an inline flush.
const IDLE_CHECKS_MAX: u32 = 50;

/// How many files are synced at once without `syncfs`. The threads wait for the disk, so cores do not matter.
const SYNC_THREADS: usize = 16;

/// How a flush thread behaves.
#[derive(Clone, Default)]
pub struct FlushOptions {
    pub policy: SyncPolicy,
    /// The write-ahead logs of the disk's log directories.
    pub wals: Vec<Arc<Wal>>,
    /// How many times the thread polls for work before it sleeps. Each poll costs about one `spin_loop` hint.
    /// With 0 the thread sleeps at once.
    pub spins: u32,
    /// Called after every batch, on the thread that ran it.
    pub on_batch: Option<Arc<dyn Fn(SyncReport) + Send + Sync>>,
    pub around_completions: Option<AroundCompletions>,
    /// With a clock, large writes are paced. The thread also detects when other processes make `syncfs` slow,
    /// and avoids it while few files are dirty.
    pub clock: Option<Arc<dyn Fn() -> MonoTime + Send + Sync>>,
    /// Called when an inline flush stalls, so that other threads take over the blocked thread's work. If
    /// unset, only the flush thread and explicitly blocking callers sync.
    pub on_stall: Option<Arc<dyn Fn() + Send + Sync>>,
}

impl std::fmt::Debug for FlushOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushOptions")
            .field("policy", &self.policy)
            .field("spins", &self.spins)
            .finish_non_exhaustive()
    }
}

pub(super) struct Shared {
    pub(super) disk: batch::Disk,
    options: FlushOptions,
    strategy: Mutex<SyncStrategy>,
    state: Mutex<State>,
    /// Wakes the flush thread, and callers that wait for a batch on another thread.
    changed: Condvar,
    large_work: Condvar,
    /// Equal to the queue's length; read without the lock by a thread that spins.
    waiting: AtomicUsize,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushThread").field("disk", &self.disk.path).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct State {
    queue: FlushQueue,
    router: Router,
    asleep: bool,
    stopping: bool,
    has_large_thread: bool,
    /// The number of callers waiting for all earlier requests. The main batch takes all logs meanwhile.
    drain_waiters: usize,
    /// When the last batch was done, and how long it took.
    last_sync: Option<(MonoTime, Duration)>,
    totals: FlushTotals,
    inline: InlineFlushes,
}

/// Tracks the batches that run inline, on threads that have other work.
#[derive(Debug, Default)]
struct InlineFlushes {
    started: u64,
    is_running: bool,
    /// Whether the flush thread is checking for stalls.
    watched: bool,
    /// The number of started batches at the last check. The next field counts the checks since then that
    /// found no new batch.
    last_checked: u64,
    idle_checks: u32,
}

impl InlineFlushes {
    /// Returns true if the flush thread must be woken to start checking.
    fn begin(&mut self) -> bool {
        self.started += 1;
        self.is_running = true;
        !std::mem::replace(&mut self.watched, true)
    }

    /// Whether the batch that was running at the previous check is still running.
    fn check_stalled(&mut self) -> bool {
        let is_same = std::mem::replace(&mut self.last_checked, self.started) == self.started;
        self.idle_checks = if is_same && !self.is_running { self.idle_checks + 1 } else { 0 };
        self.watched = self.idle_checks < IDLE_CHECKS_MAX;
        is_same && self.is_running
    }
}

type Batch = Vec<Arc<dyn FlushTarget>>;

impl State {
    fn take_main_batch(&mut self, take: fn(&mut FlushQueue) -> Option<Batch>) -> Option<Batch> {
        take(&mut self.queue).inspect(|_| self.router.on_commit_begun())
    }

    /// Whether the second thread takes the large appends now.
    const fn separates_large(&self) -> bool {
        self.has_large_thread && self.drain_waiters == 0 && !self.stopping
    }

    /// Whether the last sync was fast and the disk has been idle for longer than it took. A busier disk is
    /// better synced on the flush thread.
    fn is_fast_and_idle(&self, now: MonoTime) -> bool {
        self.last_sync.is_some_and(|(done, took)| took < FAST_SYNC && now.since(done) > took)
    }
}

impl Shared {
    /// Returns `None` if the log is left to the second thread, so that the first one can sleep on.
    fn push(&self, target: Arc<dyn FlushTarget>) -> Option<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        self.route(&mut state, target.ticket());
        let is_large = target.ticket().is_large();
        state.queue.enqueue(target);
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        if !is_large || !state.separates_large() {
            return Some(state);
        }
        drop(state);
        self.large_work.notify_one();
        None
    }

    /// Decides whether a flush that is about to be queued bypasses the write-ahead log.
    fn route(&self, state: &mut State, ticket: &FlushTicket) {
        let Some(clock) = self.options.clock.as_ref().filter(|_| !ticket.is_large()) else {
            return;
        };
        let overlaps = state.queue.waiting() > 0 || state.queue.is_running();
        let (bytes, mut backlog) = (ticket.bytes.load(Ordering::Relaxed), ticket.backlog.lock());
        let syncs_segment = state.router.syncs_segment(bytes, &mut backlog, overlaps, || clock())
            && self.options.wals.iter().any(|wal| wal.status().bytes_max > 0);
        let syncs_segment =
            syncs_segment || state.router.overflows_commit(bytes, || self.disk.queue.step_bytes());
        ticket.syncs_segment.store(syncs_segment, Ordering::Relaxed);
    }

    pub(super) fn enqueue(&self, target: Arc<dyn FlushTarget>) {
        let Some(mut state) = self.push(target) else { return };
        // An awake thread checks the queue before it sleeps, so it needs no system call.
        let wake = std::mem::take(&mut state.asleep);
        drop(state);
        if wake {
            self.changed.notify_all();
        }
    }

    /// Queues a log without waking the thread. Returns false if another thread will check the queue anyway.
    pub(super) fn enqueue_deferred(&self, target: Arc<dyn FlushTarget>) -> bool {
        self.push(target).is_some_and(|state| state.asleep && !state.queue.is_main_running())
    }

    /// The calling thread reads no requests while it syncs. So it runs the flush itself only for one small
    /// write on a fast, idle disk.
    pub(super) fn flush_deferred(&self, may_wait: bool) {
        let now = self.options.clock.as_ref().map(|clock| clock());
        let mut state = self.state.lock();
        let may_block = may_wait && self.options.on_stall.is_some();
        if may_block
            && state.queue.waiting() == 1
            && !state.queue.is_large_running()
            && now.is_some_and(|now| state.is_fast_and_idle(now))
            && let Some(targets) = state.take_main_batch(FlushQueue::take_batch)
        {
            let is_first = state.inline.begin();
            drop(state);
            if is_first {
                self.changed.notify_all();
            }
            self.run(targets);
            return;
        }
        let wake = state.queue.waiting() > 0 && std::mem::take(&mut state.asleep);
        drop(state);
        if wake {
            self.changed.notify_all();
        }
    }

    pub(super) fn totals(&self) -> FlushTotals {
        self.state.lock().totals
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Acquire)
    }

    /// Flushes the targets together. Returns when the queue is empty and no batch is running on any thread.
    pub(super) fn flush_all(&self, targets: Vec<Arc<dyn FlushTarget>>) {
        let mut state = self.state.lock();
        targets.into_iter().for_each(|target| state.queue.enqueue(target));
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        state.drain_waiters += 1;
        loop {
            if let Some(targets) = state.take_main_batch(FlushQueue::take_batch) {
                drop(state);
                self.run(targets);
                state = self.state.lock();
            } else if state.queue.is_running() {
                self.changed.wait(&mut state);
            } else {
                break;
            }
        }
        state.drain_waiters -= 1;
    }

    /// Runs `work` while all requests are completed in their order.
    pub(super) fn in_order(&self, work: impl FnOnce()) {
        let mut state = self.state.lock();
        state.drain_waiters += 1;
        self.changed.wait_while(&mut state, |state| state.queue.is_large_running());
        MutexGuard::unlocked(&mut state, work);
        state.drain_waiters -= 1;
        // A large append that was queued just before the wait has woken nobody else.
        self.large_work.notify_one();
    }

    /// Runs one batch on the caller's thread. Returns false if the queue is empty or a batch is running.
    pub(super) fn flush_inline(&self) -> bool {
        let batch = self.state.lock().take_main_batch(FlushQueue::take_batch);
        let Some(targets) = batch else { return false };
        self.run(targets);
        true
    }

    /// Runs a main batch, then wakes the threads that wait for its end. Returns the pause before the next
    /// one.
    fn run(&self, targets: Vec<Arc<dyn FlushTarget>>) -> Duration {
        self.waiting.store(0, Ordering::Release);
        let (report, last) = self.run_measured(targets);
        let mut state = self.record(report, last);
        state.queue.finish();
        state.inline.is_running = false;
        self.wake_after_batch(state);
        last.map_or(Duration::ZERO, |(_, took)| report.spacing.saturating_sub(took))
    }

    fn record(
        &self,
        report: SyncReport,
        last: Option<(MonoTime, Duration)>,
    ) -> MutexGuard<'_, State> {
        if let Some(on_batch) = &self.options.on_batch {
            on_batch(report);
        }
        let mut state = self.state.lock();
        if let Some((_, took)) = last {
            state.last_sync = last;
            state.totals.count += 1;
            state.totals.time += took;
        }
        state
    }

    fn wake_after_batch(&self, mut state: MutexGuard<'_, State>) {
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        // The flush thread handles the logs that were queued meanwhile.
        let wake = state.queue.waiting() > 0 || state.stopping || state.drain_waiters > 0;
        state.asleep &= !wake;
        drop(state);
        if wake {
            self.changed.notify_all();
        }
    }

    /// Returns the report and, if there is a clock, the batch's end time and duration.
    fn run_measured(
        &self,
        targets: Vec<Arc<dyn FlushTarget>>,
    ) -> (SyncReport, Option<(MonoTime, Duration)>) {
        let choose = |files| self.strategy.lock().choose(files);
        let run = || batch::run(&self.disk, choose, targets, SYNC_THREADS);
        let Some(clock) = &self.options.clock else { return (run(), None) };
        let start = clock();
        let report = run();
        let method = if report.whole_disk { SyncMethod::WholeDisk } else { SyncMethod::PerFile };
        let done = clock();
        let took = done.since(start);
        let synced = report.failed == 0 && report.logged + report.files + report.dirs > 0;
        if synced && report.logged == 0 && !report.is_paced {
            self.strategy.lock().record_duration(method, report.files + report.dirs, took);
        }
        // A batch with nothing to sync is no measurement of the disk.
        (report, synced.then_some((done, took)))
    }

    /// Waits for work, and calls the stall callback if an inline flush is stuck meanwhile.
    fn sleep(&self, state: &mut MutexGuard<'_, State>) {
        if !state.inline.watched {
            return self.changed.wait(state);
        }
        let timed_out = self.changed.wait_for(state, STALL_CHECK_INTERVAL).timed_out();
        if timed_out
            && state.inline.check_stalled()
            && let Some(on_stall) = &self.options.on_stall
        {
            MutexGuard::unlocked(state, || on_stall());
        }
    }

    fn run_large_batches(&self) {
        let mut state = self.state.lock();
        while !state.stopping {
            let may_start = state.drain_waiters == 0;
            let Some(targets) = may_start.then(|| state.queue.take_large_batch()).flatten() else {
                self.large_work.wait(&mut state);
                continue;
            };
            MutexGuard::unlocked(&mut state, || {
                let (report, last) = self.run_measured(targets);
                let mut state = self.record(report, last);
                state.queue.finish_large();
                self.wake_after_batch(state);
            });
        }
    }

    fn run_until_stopped<'scope>(&'scope self, scope: &'scope thread::Scope<'scope, '_>) {
        loop {
            for _ in 0..self.options.spins {
                if self.waiting() > 0 {
                    break;
                }
                hint::spin_loop();
            }
            let mut state = self.state.lock();
            let targets = loop {
                if !state.has_large_thread && state.queue.has_large_appends() {
                    let builder = thread::Builder::new().name("flush-large".to_owned());
                    state.has_large_thread =
                        builder.spawn_scoped(scope, || self.run_large_batches()).is_ok();
                }
                let batch = match state.separates_large() {
                    true => state.take_main_batch(FlushQueue::take_small_batch),
                    false => state.take_main_batch(FlushQueue::take_batch),
                };
                if state.queue.waiting() > 0 {
                    self.large_work.notify_one();
                }
                if let Some(targets) = batch {
                    break targets;
                }
                if state.stopping && !state.queue.is_running() {
                    return;
                }
                state.asleep = true;
                self.sleep(&mut state);
                state.asleep = false;
            };
            drop(state);
            let pause = self.run(targets);
            if !pause.is_zero() {
                // The thread counts as awake, so requests do not end the pause.
                self.changed.wait_for(&mut self.state.lock(), pause);
            }
        }
    }
}

/// Owns the flush thread. Dropping it flushes the queued logs and stops the thread.
#[derive(Debug)]
pub struct FlushThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl FlushThread {
    /// Starts the flush thread for the disk that holds the existing directory `disk`.
    ///
    /// # Errors
    /// The directory cannot be opened, or the thread cannot be spawned.
    pub fn spawn(
        fs: Arc<dyn FileSystem>,
        disk: PathBuf,
        options: FlushOptions,
    ) -> io::Result<Self> {
        // Opens the handle that will receive later write-back errors.
        fs.disk_id(&disk)?;
        let queue = DiskQueue::new(options.clock.clone());
        options.wals.iter().for_each(|wal| wal.set_disk_queue(&queue));
        let shared = Arc::new(Shared {
            disk: batch::Disk {
                fs,
                path: disk,
                wals: options.wals.clone(),
                queue,
                around_completions: options.around_completions,
            },
            strategy: Mutex::new(SyncStrategy::new(options.policy)),
            options,
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
            large_work: Condvar::new(),
            waiting: AtomicUsize::new(0),
        });
        let run = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("flush".to_owned())
            .spawn(move || thread::scope(|scope| run.run_until_stopped(scope)))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// The coordinator for this disk's logs. After the thread has stopped, only `flush_pending` runs
    /// requested flushes.
    #[must_use]
    pub fn coordinator(&self) -> FlushCoordinator {
        FlushCoordinator::threaded(Arc::clone(&self.shared))
    }
}

impl Drop for FlushThread {
    fn drop(&mut self) {
        self.shared.state.lock().stopping = true;
        self.shared.changed.notify_all();
        self.shared.large_work.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the flush thread panicked");
        }
    }
}
