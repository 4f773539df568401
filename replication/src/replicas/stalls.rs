//! Log directories that hang or are very slow.
//!
//! Owns: sampling them, the log lines, and when replicas are suspended, resumed, or give up leadership.
//! Never: touches a disk or reads a clock. Invariant: nothing goes offline; no effect outlasts its cause.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_protocol::model::{Offset, TopicPartition};
use ottla_storage::activity::{Condition, SAMPLE_EVERY, Samples};
use ottla_turns::movable;

use super::Replicas;
use super::directories::Directory;
use crate::partition::Partition;

const SAMPLE_IDLE_EVERY: Duration = Duration::from_secs(1);
/// Leaders leave a slow directory at most once in this many samples (30 s): other disks may be as slow.
const ABDICATE_EVERY: u32 = 120;

/// Watches the log directories of a node. Dropping it resumes all replicas.
#[derive(Debug)]
pub struct StallMonitor {
    replicas: Arc<Replicas>,
    /// In the order of the directories.
    watched: Vec<Watched>,
}

#[derive(Debug, Default)]
struct Watched {
    syncs: Samples,
    accesses: Samples,
    /// The flush that a coordinator without a thread owed at the previous sample.
    owed: Option<u64>,
    samples_until_abdication: u32,
    /// Where the logs ended at the previous sample, while the directory is slow.
    log_ends: BTreeMap<TopicPartition, Offset>,
}

impl StallMonitor {
    #[must_use]
    pub fn new(replicas: Arc<Replicas>) -> Self {
        let watched = replicas.directories.all().iter().map(|_| Watched::default()).collect();
        Self { replicas, watched }
    }

    /// Takes a sample and acts on it. Returns the time until the next one.
    pub fn sample(&mut self) -> Duration {
        let directories = self.replicas.directories.all();
        let mut is_active = false;
        for (directory, watched) in directories.iter().zip(&mut self.watched) {
            is_active |= watched.sample(directory);
        }
        for (index, directory) in directories.iter().enumerate() {
            // Directories of one disk wait for the same flush thread.
            let flusher = &directory.home().flusher;
            let worst = |kind: fn(&Watched) -> Samples| {
                let all = directories.iter().zip(&self.watched);
                let same = all.filter(|(other, _)| other.home().flusher.is_same(flusher));
                let samples = same.map(|(_, watched)| kind(watched));
                samples.max_by_key(|it| (it.condition(), it.is_overdue())).unwrap_or_default()
            };
            let (syncs, accesses) = (worst(|it| it.syncs), worst(|it| it.accesses));
            self.watched[index].act(&self.replicas, directory, syncs, accesses);
        }
        if directories.iter().any(|directory| directory.activity().is_overdue()) {
            // A blocked thread may have taken on the flush of another disk.
            directories.iter().for_each(|directory| directory.home().flusher.wake());
        }
        if self.replicas.hanging_directories() > 0 {
            movable::interrupt_blocked();
        }
        if is_active { SAMPLE_EVERY } else { SAMPLE_IDLE_EVERY }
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

impl Watched {
    /// Returns whether the directory is in use.
    fn sample(&mut self, directory: &Directory) -> bool {
        let (disk, owed) = (directory.activity(), directory.home().flusher.owed_batch());
        let is_still_owed = std::mem::replace(&mut self.owed, owed) == owed && owed.is_some();
        self.syncs.push(disk.syncs.sample() || is_still_owed);
        self.accesses.push(disk.accesses.sample());
        self.samples_until_abdication = self.samples_until_abdication.saturating_sub(1);
        disk.written.swap(false, Ordering::Relaxed)
            || owed.is_some()
            || disk.syncs.count() + disk.accesses.count() > 0
            || !(self.syncs.is_clear() && self.accesses.is_clear())
    }

    fn act(
        &mut self,
        replicas: &Replicas,
        directory: &Directory,
        syncs: Samples,
        accesses: Samples,
    ) {
        let disk = directory.activity();
        let before = disk.condition();
        disk.publish(syncs, accesses);
        let (condition, log_ends) = (disk.condition(), std::mem::take(&mut self.log_ends));
        log_change(directory.log_dir().path(), before, condition);
        let partitions = || replicas.partitions_where(|other| other.id() == directory.id());
        if condition == Condition::Hanging {
            let only_syncs = !disk.accesses_hang();
            partitions().iter().for_each(|partition| partition.disk_hangs(only_syncs));
            self.samples_until_abdication = ABDICATE_EVERY;
        } else if before == Condition::Hanging {
            // Not only this directory's: a move may have ended since the previous sample.
            replicas.responding().iter().for_each(|partition| partition.resume());
        } else if condition == Condition::Slow && self.samples_until_abdication == 0 {
            let partitions = partitions();
            // Elections need syncs too. A record that was appended and committed during one sync here shows
            // that the followers' disks are faster.
            let is_overtaken = |it: &Arc<Partition>| {
                log_ends.get(it.name()).is_some_and(|end| it.high_watermark() > *end)
                    && it.group().is_some()
                    && it.needs_syncs() == Some(true)
            };
            if accesses.is_slow_now()
                || (syncs.is_slow_now() && partitions.iter().any(is_overtaken))
            {
                let groups = partitions.iter().filter_map(|partition| partition.group());
                groups.filter(|group| group.is_replaceable()).for_each(|group| group.abdicate());
                self.samples_until_abdication = ABDICATE_EVERY;
            }
            let led = partitions.iter().filter(|partition| partition.is_leader());
            self.log_ends = led.map(|it| (it.name().clone(), it.log_end())).collect();
        }
        disk.wake_waiting();
    }
}

fn log_change(path: &Path, before: Condition, now: Condition) {
    let path = path.display();
    match (before, now) {
        _ if before == now => {}
        (_, Condition::Hanging) => tracing::error!(%path,
            "log directory hangs: an operation has not returned for 4 s; check its disk"),
        (Condition::Hanging, _) => tracing::info!(%path, "log directory responds again"),
        (_, Condition::Slow) => tracing::warn!(%path,
            "log directory is very slow: operations take 0.5 s or more; check its disk"),
        (_, Condition::Normal) => tracing::info!(%path, "log directory is no longer slow"),
    }
}

impl Replicas {
    /// How many log directories hang.
    #[must_use]
    pub fn hanging_directories(&self) -> usize {
        self.directories.all().iter().filter(|directory| directory.activity().hangs()).count()
    }

    /// The partitions of directories that do not hang, in the order of names.
    pub(super) fn responding(&self) -> Vec<Arc<Partition>> {
        self.partitions_where(|directory| !directory.activity().hangs())
    }

    pub(super) fn partitions_where(
        &self,
        wanted: impl Fn(&Directory) -> bool,
    ) -> Vec<Arc<Partition>> {
        let partitions = self.partitions.read();
        let found = partitions.values().filter(|placed| wanted(&placed.directory));
        found.map(|placed| Arc::clone(&placed.partition)).collect()
    }
}
