//! Owns the queue of one disk: commits go first, larger writes follow in short steps, and heavy writers wait
//! while the disk is behind.
//!
//! ```text
//!   commits ────────────────────────────────────────────────────────> disk, at once
//!   heavy writers ─> admission ─> page cache ─> large flush ─> step ─> disk, after the running commits
//!   checkpoints, compaction, copies, deletions ──────────────> step ─> disk, also after the appends
//! ```
//!
//! A device serves its requests roughly in order, so a commit waits for everything that was submitted before
//! it. The queue therefore submits one step at a time. `pace` sizes the steps, `admission` orders the
//! writers, and `backlog` divides the disk between background work and heavy producers.
//! Nothing here syncs a file, and no result depends on this module.
//!
//! Invariant: every wait for a step has a timeout, so all work makes progress.

mod admission;
mod background;
mod backlog;
mod pace;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::{Condvar, Mutex};

pub use self::admission::Writer;
use self::admission::{Admission, WaiterId};
pub use self::backlog::Work;
use self::backlog::{Backlogs, Held, Totals};
pub(crate) use self::pace::OPERATION_BYTES;
use self::pace::{PROBE_BYTES, Pace};
use crate::fs::File;

/// A log with no more unsynced bytes never waits.
pub const LIGHT_BYTES_MAX: u64 = 32 << 10;
/// How long [`DiskQueue::has_synced_appends`] stays true. Consumers commit their offsets every 5 s.
const SYNCED_APPENDS_TIME: Duration = Duration::from_secs(30);

pub type Clock = Arc<dyn Fn() -> MonoTime + Send + Sync>;

/// Whom a step is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// Producers wait for it, or soon will.
    Appends,
    Background(Work),
}

/// What metrics and the disk monitor read of a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QueueStatus {
    /// Appended bytes that wait for a flush, or are in one.
    pub unsynced_bytes: u64,
    /// The estimated time to write the unsynced bytes.
    pub backlog: Duration,
    /// How many writes have had to wait, since the broker started.
    pub waits: u64,
    pub has_waiters: bool,
}

/// The queue of one disk.
pub struct DiskQueue {
    /// Without one, nothing is paced and no thread waits.
    clock: Option<Clock>,
    /// Replaces the measured limit, unless it is `u64::MAX`.
    fixed_limit: AtomicU64,
    unsynced: AtomicU64,
    /// Bytes of admitted writes that have not requested their flush yet.
    reserved: AtomicU64,
    /// The limit, or 0 while writers wait, so that none overtakes them, and while producers are limited.
    open_below: AtomicU64,
    /// In seconds of the clock.
    synced_appends_until: AtomicU64,
    /// The running totals for [`Totals`].
    flushed: AtomicU64,
    produced: AtomicU64,
    produced_compacted: AtomicU64,
    /// What has joined each [`Work`]'s backlog since its last report.
    growth: [AtomicU64; Work::COUNT],
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    pace: Pace,
    admission: Admission,
    commits_begun: u64,
    commits_ended: u64,
    background_steps: usize,
    backlogs: Backlogs,
    /// See [`Totals::busy`].
    busy: Duration,
    /// How long each [`Work`] leaves a busy disk to the appends before its next step.
    pauses: [Duration; Work::COUNT],
}

impl std::fmt::Debug for DiskQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskQueue").field("unsynced", &self.unsynced).finish_non_exhaustive()
    }
}

/// A commit or a step that is on its way to the disk, until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Submitted<'a>(&'a DiskQueue, fn(&mut State));

impl Drop for Submitted<'_> {
    fn drop(&mut self) {
        (self.1)(&mut self.0.state.lock());
        self.0.changed.notify_all();
    }
}

impl DiskQueue {
    #[must_use]
    pub fn new(clock: Option<Clock>) -> Arc<Self> {
        let queue = Self {
            clock,
            fixed_limit: AtomicU64::new(u64::MAX),
            unsynced: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            open_below: AtomicU64::new(0),
            synced_appends_until: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            produced: AtomicU64::new(0),
            produced_compacted: AtomicU64::new(0),
            growth: Default::default(),
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        queue.admit_waiters();
        Arc::new(queue)
    }

    #[must_use]
    pub fn status(&self) -> QueueStatus {
        let (state, unsynced_bytes) = (self.state.lock(), self.unsynced_bytes());
        QueueStatus {
            unsynced_bytes,
            backlog: state.pace.time_for(unsynced_bytes),
            waits: state.admission.waits(),
            has_waiters: !state.admission.is_empty(),
        }
    }

    /// Replaces the measured limit on unsynced bytes, so that a test needs no large writes.
    pub fn fix_limit(&self, bytes: Option<u64>) {
        let limit = bytes.unwrap_or(u64::MAX);
        if self.fixed_limit.swap(limit, Ordering::Relaxed) != limit {
            self.admit_waiters();
        }
    }

    /// How much the disk writes in one step.
    #[must_use]
    pub fn step_bytes(&self) -> u64 {
        self.state.lock().pace.step_bytes()
    }

    /// The next step waits for the end of this commit.
    pub(crate) fn begin_commit(&self) -> Submitted<'_> {
        self.state.lock().commits_begun += 1;
        Submitted(self, |state| state.commits_ended += 1)
    }

    fn now(&self) -> Option<MonoTime> {
        self.clock.as_ref().map(|clock| clock())
    }

    /// Blocks until a step may go to the disk.
    fn begin_step(&self, priority: Priority) -> Submitted<'_> {
        let mut state = self.state.lock();
        if self.clock.is_some() {
            if let Priority::Background(work) = priority {
                let pause = std::mem::take(&mut state.pauses[work as usize]);
                let is_busy = |state: &mut State| {
                    state.background_steps > 0 || self.unsynced_bytes() > state.pace.step_bytes()
                };
                self.changed.wait_while_for(&mut state, is_busy, pause);
            }
            let earlier = state.commits_begun;
            let timeout = state.pace.step_time();
            self.changed.wait_while_for(&mut state, |state| state.commits_ended < earlier, timeout);
        }
        if priority == Priority::Appends {
            return Submitted(self, |_| {});
        }
        state.background_steps += 1;
        Submitted(self, |state| state.background_steps -= 1)
    }

    /// Writes these files to the disk in steps, until their sync has at most one step left to write. Returns
    /// whether it took a step. This makes nothing durable, and a file's next sync reports any error.
    pub fn write_back(&self, priority: Priority, files: &[&dyn File]) -> bool {
        let Some(clock) = &self.clock else { return false };
        let unwritten = || files.iter().map(|file| len(&file.unwritten())).sum::<u64>();
        // Appends go on meanwhile, and must not keep the sync from starting.
        let (mut left, mut next, mut has_written) = (unwritten().saturating_mul(2), 0, false);
        while left > 0 && unwritten() > self.step_bytes() {
            if self.state.lock().pace.take_probe() {
                self.probe(clock, priority, files);
            }
            let bytes_max = self.step_bytes();
            let _step = self.begin_step(priority);
            let began = clock();
            let (bytes, cost) = write_step(files, &mut next, bytes_max);
            if bytes == 0 {
                break;
            }
            let took = clock().since(began);
            self.state.lock().pace.on_step(cost, took);
            if let Priority::Background(work) = priority {
                self.charge(work, cost, took);
            }
            if priority == Priority::Background(Work::Copy) {
                self.report_progress(Work::Copy, bytes);
            }
            left = left.saturating_sub(bytes);
            has_written = true;
        }
        has_written
    }

    /// Measures the latency of a write. It takes a file's last page, because the kernel keeps the others in
    /// large folios, which it writes whole.
    fn probe(&self, clock: &Clock, priority: Priority, files: &[&dyn File]) {
        let mut ranges = files.iter().map(|file| (file, file.unwritten()));
        let Some((file, range)) = ranges.find(|(_, range)| len(range) > PROBE_BYTES) else {
            return;
        };
        let _step = self.begin_step(priority);
        let (began, last) = (clock(), range.end - PROBE_BYTES..range.end);
        if file.start_write_back(last.clone()) {
            file.await_write_back(last);
            self.state.lock().pace.on_probe(clock().since(began));
        }
    }

    /// Runs the syncs of a flush with `bytes`, and learns their duration if it is a large one.
    pub(crate) fn measure_syncs<T>(&self, bytes: u64, syncs: impl FnOnce() -> T) -> T {
        let Some(clock) = self.clock.as_ref().filter(|_| bytes > self.step_bytes()) else {
            return syncs();
        };
        let began = clock();
        let result = syncs();
        self.state.lock().pace.on_syncs(clock().since(began));
        result
    }

    /// Runs a flush of `bytes`, and counts the duration of a heavy one as time in which the disk is busy.
    pub(crate) fn measure_flush<T>(&self, bytes: u64, flush: impl FnOnce() -> T) -> T {
        if !self.is_heavy(bytes) {
            return flush();
        }
        let (result, took) = self.measure(flush);
        self.state.lock().busy += took;
        result
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        // A flush can subtract a request's bytes a moment before they are added.
        u64::try_from(self.unsynced.load(Ordering::SeqCst).cast_signed()).unwrap_or(0)
    }

    pub(crate) fn on_flush_requested(&self, bytes: u64) {
        self.unsynced.fetch_add(bytes, Ordering::SeqCst);
        if self.reserved.load(Ordering::Relaxed) > 0 {
            let used = |reserved: u64| reserved.saturating_sub(bytes);
            self.reserved.update(Ordering::Relaxed, Ordering::Relaxed, used);
        }
    }

    pub(crate) fn on_flushed(&self, bytes: u64) {
        if bytes > 0 {
            self.unsynced.fetch_sub(bytes, Ordering::SeqCst);
            self.flushed.fetch_add(bytes, Ordering::Relaxed);
            self.admit_waiters();
            self.changed.notify_all();
        }
    }

    /// Records an append that is acknowledged only after its sync.
    #[inline]
    pub fn on_synced_append(&self) {
        let until = self.seconds() + SYNCED_APPENDS_TIME.as_secs();
        if self.synced_appends_until.load(Ordering::Relaxed) < until {
            self.synced_appends_until.store(until, Ordering::Relaxed);
        }
    }

    /// Whether there was one lately. The kernel's own write-back would delay the next ones for seconds, so
    /// writes that need no sync must then go through this queue too.
    #[inline]
    #[must_use]
    pub fn has_synced_appends(&self) -> bool {
        self.seconds() < self.synced_appends_until.load(Ordering::Relaxed)
    }

    fn seconds(&self) -> u64 {
        self.now().map_or(0, |now| now.since_start().as_secs())
    }

    /// Whether a write of this size may be made to wait.
    #[inline]
    #[must_use]
    pub fn is_heavy(&self, bytes: u64) -> bool {
        bytes > LIGHT_BYTES_MAX.min(self.fixed_limit.load(Ordering::Relaxed))
    }

    /// Whether a write of this size, with what its log has unsynced, must call [`Self::enqueue`] first.
    #[inline]
    #[must_use]
    pub fn must_wait(&self, bytes: u64) -> bool {
        self.is_heavy(bytes) && self.unsynced_bytes() >= self.open_below.load(Ordering::Relaxed)
    }

    /// Queues a heavy write of `bytes`.
    #[must_use]
    pub fn enqueue(self: &Arc<Self>, writer: Writer, bytes: u64) -> Waiter {
        let (id, admitted) = {
            let mut state = self.state.lock();
            let limit = self.limit(&state);
            (state.admission.push(writer, bytes, limit), state.admission.admitted())
        };
        self.admit_waiters();
        Waiter { queue: Arc::clone(self), id, admitted }
    }

    fn limit(&self, state: &State) -> u64 {
        match self.fixed_limit.load(Ordering::Relaxed) {
            u64::MAX => state.pace.unsynced_bytes_max(),
            fixed => fixed,
        }
    }

    fn admit_waiters(&self) {
        let mut state = self.state.lock();
        let limit = self.limit(&state);
        let mut wakers = Vec::new();
        let taken = || self.unsynced_bytes() + self.reserved.load(Ordering::Relaxed);
        let limited_at = state.backlogs.has_limit().then(|| self.now()).flatten();
        loop {
            let held = limited_at.map_or(Held::None, |now| state.backlogs.held(now));
            let Some(write) = state.admission.pop(taken(), limit, held) else { break };
            if let Writer::Producer { compacted_bytes } = write.writer {
                state.backlogs.charge(write.bytes, compacted_bytes);
            }
            self.reserved.fetch_add(write.bytes, Ordering::Relaxed);
            wakers.extend(write.waker);
        }
        let is_open = state.admission.is_empty() && !state.backlogs.has_limit();
        self.open_below.store(if is_open { limit } else { 0 }, Ordering::Relaxed);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// A heavy write that waits for room on its disk. Dropping it leaves the queue.
#[derive(Debug)]
pub struct Waiter {
    queue: Arc<DiskQueue>,
    id: WaiterId,
    /// The queue's count at the last [`Self::recheck`].
    admitted: u64,
}

impl Waiter {
    /// About the time that the disk needs for its limit.
    pub const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

    pub fn poll_admitted(&self, cx: &Context<'_>) -> Poll<()> {
        match self.queue.state.lock().admission.set_waker(self.id, cx.waker()) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    /// To be called at each [`Self::RECHECK_INTERVAL`]. An admitted write may be rejected, or wait for
    /// something else, and must not keep its room.
    pub fn recheck(&mut self) {
        let admitted = self.queue.state.lock().admission.admitted();
        if std::mem::replace(&mut self.admitted, admitted) == admitted {
            self.queue.reserved.store(0, Ordering::Relaxed);
        }
        // Nothing else notices that a limit on producers has room again.
        self.queue.admit_waiters();
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.queue.state.lock().admission.remove(self.id);
        self.queue.admit_waiters();
    }
}

const fn len(range: &std::ops::Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

/// Writes up to `bytes_max` from the files, starting with the one at `next`. Returns the bytes, and their
/// cost, in which a file counts as at least one operation.
fn write_step(files: &[&dyn File], next: &mut usize, bytes_max: u64) -> (u64, u64) {
    let (mut started, mut bytes, mut cost) = (Vec::new(), 0, 0);
    for (index, file) in files.iter().enumerate().cycle().skip(*next).take(files.len()) {
        if cost >= bytes_max {
            break;
        }
        let unwritten = file.unwritten();
        let range = unwritten.start..unwritten.end.min(unwritten.start + bytes_max - cost);
        *next = index + usize::from(range == unwritten);
        if !range.is_empty() && file.start_write_back(range.clone()) {
            (bytes, cost) = (bytes + len(&range), cost + len(&range).max(OPERATION_BYTES));
            started.push((file, range));
        }
    }
    started.into_iter().for_each(|(file, range)| file.await_write_back(range));
    (bytes, cost)
}
