//! Runs a cleaning as background work of its disk, and reports how far it has got.

use std::ops::ControlFlow;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;

use super::CleanThrottle;
use super::range::CleanableRange;
use crate::disk_queue::{DiskQueue, Priority, Work};
use crate::fs::File;

/// Adds the pace of a disk to a throttle.
#[allow(missing_debug_implementations, reason = "a throttle may be a closure")]
pub struct Paced<'a> {
    throttle: &'a mut dyn CleanThrottle,
    queue: &'a DiskQueue,
    work: Work,
    /// The dirty bytes that one byte of reading cleans.
    progress_per_byte: f64,
    /// The reads since the last pause.
    read_bytes: u64,
    read_time: Duration,
}

impl<'a> Paced<'a> {
    /// For a cleaning, which reads the dirty bytes twice and the clean ones once.
    pub fn for_cleaning(
        throttle: &'a mut dyn CleanThrottle,
        queue: &'a DiskQueue,
        range: &CleanableRange,
    ) -> Self {
        queue.begin_round(Work::Compaction);
        let reads = (2 * range.dirty_bytes + range.clean_bytes).max(1);
        let mut paced = Self::for_check(throttle, queue);
        paced.work = Work::Compaction;
        paced.progress_per_byte = range.dirty_bytes as f64 / reads as f64;
        paced
    }

    /// For reads that remove nothing.
    pub fn for_check(throttle: &'a mut dyn CleanThrottle, queue: &'a DiskQueue) -> Self {
        Self {
            throttle,
            queue,
            work: Work::Other,
            progress_per_byte: 0.0,
            read_bytes: 0,
            read_time: Duration::ZERO,
        }
    }

    fn report_reads(&mut self) {
        let bytes = std::mem::take(&mut self.read_bytes);
        let mut time = std::mem::take(&mut self.read_time);
        if PlantedBug::FixedCompactionShare.is_active() {
            time = Duration::MAX;
        }
        self.queue.charge(self.work, bytes, time);
        self.queue.report_progress(self.work, (bytes as f64 * self.progress_per_byte) as u64);
    }
}

impl Drop for Paced<'_> {
    fn drop(&mut self) {
        self.report_reads();
    }
}

impl CleanThrottle for Paced<'_> {
    fn spend(&mut self, bytes: u64) -> ControlFlow<()> {
        self.throttle.spend(bytes)?;
        self.report_reads();
        self.queue.await_turn(self.work);
        ControlFlow::Continue(())
    }

    fn read(&mut self, read: &mut dyn FnMut() -> u64) {
        let (bytes, took) = self.queue.measure(read);
        self.read_bytes += bytes;
        self.read_time += took;
    }

    fn on_written(&mut self, file: &dyn File) {
        self.queue.write_back(Priority::Background(self.work), &[file]);
    }
}
