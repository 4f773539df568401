//! The thread that flushes one disk.
//!
//! Owns: sleeping, waking, stopping. Never: what a batch does.
//!
//! Invariants: a request either finds the thread awake and is seen before it sleeps, or wakes it;
//! dropping the thread's owner flushes what waits and joins the thread.

use std::hint;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::batch::{self, SyncReport};
use super::choice::{SyncChoice, SyncPolicy, Way};
use super::queue::FlushQueue;
use super::{FlushCoordinator, FlushTarget};
use crate::fs::FileSystem;

/// Where the last sync took longer, no thread syncs that has other things to do.
const QUICK: Duration = Duration::from_millis(1);
/// How often the flush thread looks whether a sync keeps such a thread, while there are any.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Looks without any after which it sleeps on.
const LOOKS_MAX: u32 = 50;

/// How a flush thread behaves.
#[derive(Clone, Default)]
pub struct FlushOptions {
    pub policy: SyncPolicy,
    /// How many times the thread looks for new work before it sleeps. Each look costs about as
    /// long as a `spin_loop` hint; 0 sleeps at once.
    pub spins: u32,
    /// Is told of every batch, on the flush thread.
    pub on_batch: Option<Arc<dyn Fn(SyncReport) + Send + Sync>>,
    /// With a clock the thread notices when other processes make a sync of the whole disk slow,
    /// and avoids it while few files are dirty.
    pub clock: Option<Arc<dyn Fn() -> MonoTime + Send + Sync>>,
    /// Has other threads take over what a thread has to do that waits for the disk unexpectedly long.
    /// Without it only the flush thread syncs, but for callers that say that they may block.
    pub relief: Option<Arc<dyn Fn() + Send + Sync>>,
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
    fs: Arc<dyn FileSystem>,
    disk: PathBuf,
    options: FlushOptions,
    choice: Mutex<SyncChoice>,
    state: Mutex<State>,
    /// Wakes the thread, and whoever waits for a batch that runs elsewhere.
    changed: Condvar,
    /// Equal to the queue's length; read without the lock by a thread that spins.
    waiting: AtomicUsize,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushThread").field("disk", &self.disk).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct State {
    queue: FlushQueue,
    asleep: bool,
    stopping: bool,
    /// Callers that wait until nothing is left.
    awaited: usize,
    /// When the last batch was done, and how long it took.
    last: Option<(MonoTime, Duration)>,
    lent: Lent,
}

/// The batches that threads sync which have other things to do.
#[derive(Debug, Default)]
struct Lent {
    begun: u64,
    is_out: bool,
    /// The flush thread looks after them.
    watched: bool,
    /// How many had begun at its last look, and how many looks found no other since.
    seen: u64,
    looks: u32,
}

impl Lent {
    /// True where the flush thread has to be told that there are any.
    fn begin(&mut self) -> bool {
        self.begun += 1;
        self.is_out = true;
        !std::mem::replace(&mut self.watched, true)
    }

    /// Whether the batch that was out at the look before still is.
    fn look(&mut self) -> bool {
        let is_same = std::mem::replace(&mut self.seen, self.begun) == self.begun;
        self.looks = if is_same && !self.is_out { self.looks + 1 } else { 0 };
        self.watched = self.looks < LOOKS_MAX;
        is_same && self.is_out
    }
}

impl State {
    /// Whether the disk was at rest for as long as it worked last: while it is not, whoever waits for it
    /// does so better on a thread of its own.
    fn is_calm(&self, now: MonoTime) -> bool {
        self.last.is_some_and(|(done, took)| took < QUICK && now.since(done) > took)
    }
}

impl Shared {
    pub(super) fn enqueue(&self, target: Arc<dyn FlushTarget>) {
        let mut state = self.state.lock();
        state.queue.enqueue(target);
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        // A thread that is awake looks at the queue before it sleeps: no system call for it.
        let wake = std::mem::take(&mut state.asleep);
        drop(state);
        if wake {
            self.changed.notify_all();
        }
    }

    /// Queues a log without waking the thread; false where somebody looks at the queue anyway.
    pub(super) fn leave(&self, target: Arc<dyn FlushTarget>) -> bool {
        let mut state = self.state.lock();
        state.queue.enqueue(target);
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        state.asleep && !state.queue.is_running()
    }

    pub(super) fn flush_left(&self, may_wait: bool) {
        let now = self.options.clock.as_ref().map(|clock| clock());
        let mut state = self.state.lock();
        let may_block = may_wait && self.options.relief.is_some();
        if may_block
            && state.queue.waiting() == 1
            && now.is_some_and(|now| state.is_calm(now))
            && let Some(targets) = state.queue.take_batch()
        {
            let is_first = state.lent.begin();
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

    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Acquire)
    }

    /// Flushes all of them together, and returns when nothing is left to flush, here or on the thread.
    pub(super) fn flush_all(&self, targets: Vec<Arc<dyn FlushTarget>>) {
        let mut state = self.state.lock();
        targets.into_iter().for_each(|target| state.queue.enqueue(target));
        self.waiting.store(state.queue.waiting(), Ordering::Release);
        state.awaited += 1;
        loop {
            if let Some(targets) = state.queue.take_batch() {
                drop(state);
                self.run(targets);
                state = self.state.lock();
            } else if state.queue.is_running() {
                self.changed.wait(&mut state);
            } else {
                break;
            }
        }
        state.awaited -= 1;
    }

    /// One batch on the caller's thread; false when there is none or one is out.
    pub(super) fn flush_here(&self) -> bool {
        let batch = self.state.lock().queue.take_batch();
        let Some(targets) = batch else { return false };
        self.run(targets);
        true
    }

    /// Runs a batch that was taken, and wakes whoever has to do with its end.
    fn run(&self, targets: Vec<Arc<dyn FlushTarget>>) {
        self.waiting.store(0, Ordering::Release);
        let (report, last) = self.run_measured(targets);
        if let Some(on_batch) = &self.options.on_batch {
            on_batch(report);
        }
        let mut state = self.state.lock();
        state.queue.finish();
        state.lent.is_out = false;
        state.last = last.or(state.last);
        // What was queued meanwhile is the thread's.
        let wake = state.queue.waiting() > 0 || state.stopping || state.awaited > 0;
        state.asleep &= !wake;
        drop(state);
        if wake {
            self.changed.notify_all();
        }
    }

    /// The report, and with a clock when it was done and how long it took.
    fn run_measured(
        &self,
        targets: Vec<Arc<dyn FlushTarget>>,
    ) -> (SyncReport, Option<(MonoTime, Duration)>) {
        let choose = |files| self.choice.lock().choose(files);
        let Some(clock) = &self.options.clock else {
            return (batch::run(&*self.fs, &self.disk, choose, targets), None);
        };
        let start = clock();
        let report = batch::run(&*self.fs, &self.disk, choose, targets);
        let way = if report.whole_disk { Way::WholeDisk } else { Way::Singly };
        let done = clock();
        let took = done.since(start);
        let synced = report.failed == 0 && report.files + report.dirs > 0;
        if synced {
            self.choice.lock().learn(way, report.files + report.dirs, took);
        }
        // A batch with nothing to sync says nothing about the disk.
        (report, synced.then_some((done, took)))
    }

    /// Until there is something to do. Meanwhile a thread that others may need gets relief where the disk
    /// keeps it.
    fn sleep(&self, state: &mut MutexGuard<'_, State>) {
        if !state.lent.watched {
            return self.changed.wait(state);
        }
        let is_over = self.changed.wait_for(state, LOOK_EVERY).timed_out();
        if is_over
            && state.lent.look()
            && let Some(relief) = &self.options.relief
        {
            MutexGuard::unlocked(state, || relief());
        }
    }

    fn run_until_stopped(&self) {
        loop {
            for _ in 0..self.options.spins {
                if self.waiting() > 0 {
                    break;
                }
                hint::spin_loop();
            }
            let mut state = self.state.lock();
            let targets = loop {
                if let Some(targets) = state.queue.take_batch() {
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
            self.run(targets);
        }
    }
}

/// Owns the thread; dropping it flushes what waits and ends the thread.
#[derive(Debug)]
pub struct FlushThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl FlushThread {
    /// Starts the flush thread of the disk that holds `disk`, a folder that exists.
    ///
    /// # Errors
    /// When the folder cannot be opened or the system gives no thread.
    pub fn spawn(
        fs: Arc<dyn FileSystem>,
        disk: PathBuf,
        options: FlushOptions,
    ) -> io::Result<Self> {
        // Opens the handle that later errors of write-back are reported to.
        fs.disk_id(&disk)?;
        let shared = Arc::new(Shared {
            fs,
            disk,
            choice: Mutex::new(SyncChoice::new(options.policy)),
            options,
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
            waiting: AtomicUsize::new(0),
        });
        let run = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("flush".to_owned())
            .spawn(move || run.run_until_stopped())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Where logs of this disk ask to be flushed. Requests after the thread has ended are flushed
    /// only by `flush_pending`.
    #[must_use]
    pub fn coordinator(&self) -> FlushCoordinator {
        FlushCoordinator::threaded(Arc::clone(&self.shared))
    }
}

impl Drop for FlushThread {
    fn drop(&mut self) {
        self.shared.state.lock().stopping = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the flush thread panicked");
        }
    }
}
