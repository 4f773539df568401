//! The side of a [`DiskQueue`] that background work calls: it runs its steps here, and reports their results.
//!
//! A step is charged the time that it took, so a read from the page cache costs almost nothing. The work then
//! leaves a busy disk to the appends for as long as its share requires. `backlog` decides that share.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_protocol::model::NodeId;

use super::backlog::Key;
use super::{DiskQueue, Priority, Totals, Work};

/// A deletion takes the disk about as long as a write of this size.
const DELETION_BYTES: u64 = 256 << 10;

impl DiskQueue {
    /// Runs a read or write of about `bytes` when it is the turn of `work`.
    pub fn run_in_background<T>(&self, work: Work, bytes: u64, step: impl FnOnce() -> T) -> T {
        let _step = self.begin_step(Priority::Background(work));
        let (result, took) = self.measure(step);
        self.charge(work, bytes, took);
        result
    }

    /// Blocks until `work` may delete a file or folder. The file system frees the space later, so this is
    /// charged by its estimate.
    pub fn await_deletion(&self, work: Work) {
        self.await_turn(work);
        self.charge(work, DELETION_BYTES, Duration::MAX);
        self.report_progress(work, DELETION_BYTES);
    }

    pub(crate) fn await_turn(&self, work: Work) {
        drop(self.begin_step(Priority::Background(work)));
    }

    pub(crate) fn measure<T>(&self, step: impl FnOnce() -> T) -> (T, Duration) {
        let began = self.now();
        let result = step();
        let took = self.now().zip(began).map(|(now, began)| now.since(began));
        (result, took.unwrap_or_default())
    }

    /// Lengthens the next pause of `work`, which `took` this long for `bytes`.
    pub(crate) fn charge(&self, work: Work, bytes: u64, took: Duration) {
        let mut state = self.state.lock();
        // The rest of the duration was spent behind other requests.
        let pause = state.backlogs.pause_after(work, took.min(state.pace.time_for(bytes)));
        state.pauses[work as usize] += pause;
    }

    /// Counts a write that [`Self::is_heavy`], before any wait.
    pub fn count_heavy_write(&self, bytes: u64, is_compacted: bool) {
        self.produced.fetch_add(bytes, Relaxed);
        if is_compacted {
            self.produced_compacted.fetch_add(bytes, Relaxed);
        }
    }

    /// Adds bytes to the backlog of `work`.
    pub fn add_backlog(&self, work: Work, bytes: u64) {
        self.growth[work as usize].fetch_add(bytes, Relaxed);
    }

    /// Counts a new segment, which retention will have to delete.
    pub fn count_segment(&self) {
        self.add_backlog(Work::Retention, DELETION_BYTES);
    }

    /// Begins a round of `work`. What was added while it had nothing to do does not show that it is too slow.
    pub fn begin_round(&self, work: Work) {
        self.growth[work as usize].store(0, Relaxed);
    }

    /// Takes bytes off the backlog of `work`.
    pub fn report_progress(&self, work: Work, bytes: u64) {
        self.report((work, None), (bytes, self.growth[work as usize].swap(0, Relaxed)));
    }

    /// Takes the bytes that a follower has copied of a log since the last call, and those appended to it.
    pub fn report_catch_up(&self, follower: NodeId, copied: u64, appended: u64) {
        self.report((Work::CatchUp, Some(follower)), (copied, appended));
    }

    fn report(&self, key: Key, changes: (u64, u64)) {
        let Some(now) = self.now() else { return };
        let mut state = self.state.lock();
        let totals = Totals {
            flushed: self.flushed.load(Relaxed),
            produced: self.produced.load(Relaxed),
            produced_compacted: self.produced_compacted.load(Relaxed),
            waits: state.admission.waits(),
            busy: state.busy,
        };
        state.backlogs.report(key, changes, totals, now);
        if state.backlogs.has_limit() {
            self.open_below.store(0, Relaxed);
        }
    }
}
