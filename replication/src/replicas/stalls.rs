//! Detects log directories that hang, are very slow or are saturated.
//!
//! Samples each directory, logs changes, and suspends or resumes its replicas. It neither accesses a disk nor
//! reads a clock. Whether leaders move is for `leader_step` to decide.
//!
//! Invariant: nothing goes offline, and every effect ends with its cause.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::executor::movable;
use ottla_leaders::condition::Resource;
use ottla_protocol::model::MonoTime;
use ottla_storage::activity::{DiskActivity, DiskCondition, SAMPLE_INTERVAL, Samples};
use ottla_storage::disk_queue::QueueStatus;

use super::Replicas;
use super::directories::Directory;
use super::disk_load::{LoadMeter, Reading, Saturation, TopicWrites};
use crate::partition::Partition;

const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the log directories of a node. Dropping it resumes all replicas.
#[derive(Debug)]
pub struct StallMonitor {
    replicas: Arc<Replicas>,
    /// In the order of the directories.
    monitors: Vec<DirMonitor>,
    /// The sum of the intervals between the samples.
    now: MonoTime,
}

#[derive(Debug, Default)]
struct DirMonitor {
    syncs: Samples,
    accesses: Samples,
    /// Whether heavy writers have waited since the previous sample, and their running total.
    backpressure: (Samples, u64),
    /// The flush that was pending at the previous sample, for a flush coordinator without a thread.
    pending_flush: Option<u64>,
    /// The directory's running total at the last sample.
    written: u64,
    meter: LoadMeter,
    topics: TopicWrites,
}

/// The samples of all directories on one disk.
#[derive(Clone, Copy)]
struct DiskSamples {
    syncs: Samples,
    accesses: Samples,
    written: u64,
}

fn worst(samples: impl Iterator<Item = Samples>) -> Samples {
    samples.max_by_key(|sample| (sample.condition(), sample.stall())).unwrap_or_default()
}

impl StallMonitor {
    #[must_use]
    pub fn new(replicas: Arc<Replicas>) -> Self {
        let monitors = replicas.directories.all().iter().map(|_| DirMonitor::default()).collect();
        Self { replicas, monitors, now: MonoTime::default() }
    }

    /// Takes a sample and acts on it. Returns the time until the next one.
    pub fn sample(&mut self) -> Duration {
        let directories = self.replicas.directories.all();
        let mut is_active = false;
        for (directory, monitor) in directories.iter().zip(&mut self.monitors) {
            is_active |= monitor.sample(directory);
        }
        let mut saturations = Vec::new();
        for (index, directory) in directories.iter().enumerate() {
            // Directories of one disk wait for the same flush thread.
            let flusher = &directory.dir_handle().flusher;
            let all = directories.iter().zip(&self.monitors);
            let same = all.filter(|(other, _)| other.dir_handle().flusher.is_same(flusher));
            let same = same.map(|(_, monitor)| monitor);
            let samples = DiskSamples {
                syncs: worst(same.clone().map(|monitor| monitor.syncs)),
                accesses: worst(same.clone().map(|monitor| monitor.accesses)),
                written: same.map(|monitor| monitor.written).sum(),
            };
            let monitor = &mut self.monitors[index];
            saturations.extend(monitor.apply_samples(&self.replicas, directory, samples, self.now));
        }
        *self.replicas.saturations.write() = saturations;
        if directories.iter().any(|directory| directory.activity().is_overdue()) {
            // A blocked thread may have taken on the flush of another disk.
            directories.iter().for_each(|directory| directory.dir_handle().flusher.wake());
        }
        if self.replicas.hanging_directories() > 0 {
            movable::interrupt_blocked();
        }
        let interval = if is_active { SAMPLE_INTERVAL } else { IDLE_SAMPLE_INTERVAL };
        self.now = self.now.plus(interval);
        interval
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.replicas.all().iter().for_each(|partition| partition.resume());
        for directory in self.replicas.directories.all() {
            directory.activity().publish(Samples::default(), Samples::default());
            directory.activity().wake_waiting();
        }
    }
}

impl DirMonitor {
    /// Returns whether the directory is in use.
    fn sample(&mut self, directory: &Directory) -> bool {
        let (disk, pending) =
            (directory.activity(), directory.dir_handle().flusher.pending_batch());
        let is_still_pending =
            std::mem::replace(&mut self.pending_flush, pending) == pending && pending.is_some();
        self.syncs.push(disk.syncs.sample() || is_still_pending);
        self.accesses.push(disk.accesses.sample());
        let written = disk.written.load(Ordering::Relaxed);
        std::mem::replace(&mut self.written, written) != written
            || pending.is_some()
            || disk.syncs.count() + disk.accesses.count() > 0
            || !(self.syncs.is_clear()
                && self.accesses.is_clear()
                && self.backpressure.0.is_clear())
    }

    /// Returns whether heavy writers keep waiting for the disk, and how long a large append takes.
    fn sample_queue(&mut self, queue: QueueStatus) -> (bool, Duration) {
        let (samples, waits) = &mut self.backpressure;
        samples.push(std::mem::replace(waits, queue.waits) != queue.waits || queue.has_waiters);
        // Backpressure keeps the backlog short, but the node must still count as overloaded.
        let waited =
            if samples.is_overdue() { Resource::Disk.overloaded_from() } else { Duration::ZERO };
        (samples.condition() != DiskCondition::Normal, queue.backlog.max(waited))
    }

    fn apply_samples(
        &mut self,
        replicas: &Replicas,
        directory: &Directory,
        DiskSamples { syncs, accesses, written }: DiskSamples,
        now: MonoTime,
    ) -> Option<Saturation> {
        let (disk, path) = (directory.activity(), directory.log_dir().path());
        let (before, samples) = (disk.condition(), worst([syncs, accesses].into_iter()));
        let flushes = directory.dir_handle().flusher.totals();
        let (is_behind, backlog) = self.sample_queue(directory.disk_queue().status());
        let reading = Reading { written, flushes, stall: samples.stall(), backlog };
        let load = self.meter.record(reading, now);
        *disk.load.lock() = load;
        let is_outlier = disk.is_outlier.load(Ordering::Relaxed);
        let limit = self.meter.worst_condition((samples, load), is_behind, is_outlier, now);
        let floor = if is_behind { DiskCondition::Saturated } else { DiskCondition::Normal };
        disk.publish(syncs.capped(limit).at_least(floor), accesses.capped(limit));
        let condition = disk.condition();
        let partitions = || replicas.partitions_where(|other| other.id() == directory.id());
        if condition == DiskCondition::Hanging {
            let only_syncs = !disk.accesses_hang();
            partitions().iter().for_each(|partition| partition.on_disk_hang(only_syncs));
        } else if before == DiskCondition::Hanging {
            // Not only this directory's: a move may have ended since the previous sample.
            replicas.responsive_partitions().iter().for_each(|partition| partition.resume());
        }
        disk.wake_waiting();
        if syncs.is_clear() && accesses.is_clear() && self.backpressure.0.is_clear() {
            self.topics = TopicWrites::default();
        } else if load.bytes_per_second > 0 {
            let partitions = partitions();
            let totals =
                partitions.iter().filter_map(|one| Some((one.name(), one.appended_bytes()?)));
            self.topics.record(totals);
        }
        let saturation = (condition == DiskCondition::Saturated).then(|| Saturation {
            path: path.to_path_buf(),
            bytes_per_second: load.bytes_per_second,
            topics: self.topics.largest(),
        });
        match &saturation {
            _ if before == condition => {}
            Some(saturation) => log_saturation(saturation),
            None => log_change(path, before, condition),
        }
        saturation
    }
}

fn log_saturation(Saturation { path, bytes_per_second, topics }: &Saturation) {
    let topics = Vec::from_iter(topics.iter().map(ToString::to_string)).join(", ");
    tracing::warn!(path = %path.display(), bytes_per_second, topics,
        "log directory is saturated: its disk gets more writes than it can take");
}

fn log_change(path: &Path, before: DiskCondition, now: DiskCondition) {
    let path = path.display();
    match (before, now) {
        (_, DiskCondition::Hanging) => tracing::error!(%path,
            "log directory hangs: an operation has not returned for 4 s; check its disk"),
        (DiskCondition::Hanging, _) => tracing::info!(%path, "log directory responds again"),
        (_, DiskCondition::Slow) => tracing::warn!(%path,
            "log directory is very slow: operations take 0.5 s or more; check its disk"),
        (DiskCondition::Saturated, _) => {
            tracing::info!(%path, "log directory is no longer saturated")
        }
        _ => tracing::info!(%path, "log directory is no longer slow"),
    }
}

impl Replicas {
    /// The log directories that are saturated.
    #[must_use]
    pub fn saturations(&self) -> Vec<Saturation> {
        self.saturations.read().clone()
    }

    /// The queue of each online log directory's disk.
    pub fn disk_queue_statuses(&self) -> impl Iterator<Item = (&Path, QueueStatus)> {
        let online = self.directories.all().iter().filter(|directory| directory.is_online());
        online.map(|directory| (directory.log_dir().path(), directory.disk_queue().status()))
    }

    /// What the monitor knows of each log directory's disk.
    #[must_use]
    pub fn disk_activities(&self) -> Vec<Arc<DiskActivity>> {
        self.directories.all().iter().map(|directory| Arc::clone(directory.activity())).collect()
    }

    /// How many log directories hang.
    #[must_use]
    pub fn hanging_directories(&self) -> usize {
        self.directories.all().iter().filter(|directory| directory.activity().hangs()).count()
    }

    /// The partitions of directories that do not hang, in the order of names.
    pub(super) fn responsive_partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions_where(|directory| !directory.activity().hangs())
    }

    pub(super) fn partitions_where(
        &self,
        wanted: impl Fn(&Directory) -> bool,
    ) -> Vec<Arc<Partition>> {
        let partitions = self.partitions.read();
        let found = partitions.values().filter(|hosted| wanted(&hosted.directory));
        found.map(|hosted| Arc::clone(&hosted.partition)).collect()
    }
}
