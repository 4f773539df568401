//! The periodic steps over all partitions, and the clean end.
//!
//! Owns: retention, removal of deleted files and folders, checkpoints, closing. Never: when they run.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::model::{Now, Offset, TopicPartition};
use ottla_storage::checkpoint::{CheckpointKind, PartitionOffsets};
use ottla_storage::{CloseStep, LogHealth, PartitionLog};

use super::directories::Directory;
use super::{Placed, Replicas};
use crate::partition::{Partition, PartitionError};

/// So many logs share their syncs when they are closed. More would keep others who sync on that disk waiting.
const CLOSED_TOGETHER: usize = 256;
/// From so many logs on, their leader epochs are saved with shared syncs.
const SAVED_TOGETHER_FROM: usize = 16;

/// Up to where a start takes a bad place for damage. What was reported as damaged stays so: a start after a
/// power cut would cut the log there otherwise, and its offsets become other records'.
fn vouched(log: &PartitionLog) -> Offset {
    match log.health() {
        LogHealth::Damaged(damage) => damage.from.next(),
        LogHealth::Healthy | LogHealth::Offline(_) | LogHealth::Full => log.recovery_point(),
    }
}

/// Recovery may only begin behind epochs that are in their file. A recovery point that goes back for their
/// sake would have the next start take rot in what was acknowledged long ago for what a power cut took. Of a
/// group the journal knows what was durable.
fn save_epochs(directory: &Directory, mut logs: Vec<Arc<Partition>>) {
    let is_behind = |log: &PartitionLog| {
        log.recovery_point() < log.flushed() && *log.health() == LogHealth::Healthy
    };
    logs.retain(|it| !it.is_replicated() && it.inspect(|log, _| is_behind(log)).unwrap_or(false));
    if logs.len() >= SAVED_TOGETHER_FROM {
        // The second round makes the files' new names durable.
        for _round in 0..2 {
            let unflushed = logs.iter().filter_map(|partition| partition.unflushed());
            directory.home().flusher.flush_together(unflushed.collect());
        }
    }
    for partition in logs {
        let saved =
            partition.maintain(|log, _| if is_behind(log) { log.flush_now() } else { Ok(()) });
        if let Ok(Err(error)) = saved {
            tracing::warn!(partition = %partition.name(), %error, "the epochs are not saved");
            partition.note(&error);
        }
    }
}

/// Closes logs of one directory with a few syncs for all of them; false where one could not be.
fn close_together(directory: &Directory, logs: &[Arc<Partition>], now: Now) -> bool {
    let mut open: Vec<&Arc<Partition>> = logs.iter().collect();
    for step in CloseStep::ALL {
        open.retain(|partition| {
            let closed = partition.close_step(step, now).inspect_err(|error| {
                tracing::error!(partition = %partition.name(), %error, "not closed cleanly");
            });
            closed.is_ok()
        });
        // The second round makes the new names of epochs' files durable.
        for _round in 0..2 {
            let unflushed = open.iter().filter_map(|partition| partition.unflushed());
            directory.home().flusher.flush_all(unflushed);
        }
    }
    open.len() == logs.len()
}

impl Replicas {
    /// Rolls and deletes what the topics' retention says.
    pub fn apply_retention(&self, now: Now) {
        for partition in self.responding() {
            match partition.apply_retention(now) {
                Ok(deleted) if !deleted.is_empty() => {
                    tracing::info!(partition = %partition.name(), segments = deleted.len(),
                        "retention deleted segments");
                }
                Err(PartitionError::Deleted(_)) | Ok(_) => {}
                Err(error) => {
                    tracing::error!(partition = %partition.name(), %error, "retention failed");
                }
            }
        }
    }

    /// Forgets producers that wrote nothing for `producer.id.expiration.ms`.
    pub fn expire_producers(&self, now: Now) {
        for partition in self.responding() {
            // Only a deleted partition refuses, and that has no producers any more.
            let _deleted = partition.maintain(|log, _| log.expire_producers(now.wall));
        }
    }

    /// Asks for the flushes that `flush.ms` and `flush.messages` want; with the durability `fsync`
    /// there is nothing left for them to do. Where a flush found no room, it is tried again.
    pub fn flush_due(&self, now: Now) {
        for partition in self.responding() {
            // A group's replica does so when it is started again.
            if partition.is_full()
                && !partition.is_replicated()
                && let Err(error) = partition.reopen_if_full(now)
            {
                tracing::debug!(partition = %partition.name(), %error, "not opened anew yet");
            }
            partition.flush_if_due(now.mono);
        }
        for directory in self.directories.all().iter().filter(|dir| dir.responds()) {
            if let Some(journal) = directory.journal_if_open() {
                journal.flush_if_unsure();
            }
        }
    }

    /// Removes segment files and partition folders whose time has come.
    pub fn remove_deleted(&self, now: Now) {
        for partition in self.responding() {
            if let Ok(Err(error)) = partition.maintain(|log, _| log.remove_deleted(now.mono)) {
                tracing::warn!(partition = %partition.name(), %error, "files not removed");
                partition.note(&error);
            }
        }
        for directory in self.directories.all().iter().filter(|dir| dir.responds()) {
            for path in directory.take_removals() {
                match self.fs.remove_dir_all(&path) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        tracing::warn!(path = %path.display(), %error, "folder not removed");
                        directory.note_removal(path);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Writes from where each log would have to be examined after a crash, with a snapshot of its
    /// producers, so that neither costs much.
    pub fn checkpoint_recovery_points(&self) {
        // Decided once: a directory that was skipped must not be noted as recovered.
        let responding = self.directories.all().iter().filter(|dir| dir.responds());
        let responding: Vec<_> = responding.map(|dir| dir.id()).collect();
        self.checkpoint_recovery_points_of(|dir| responding.contains(&dir.id()));
    }

    fn checkpoint_recovery_points_of(&self, wanted: impl Fn(&Directory) -> bool + Copy) {
        for partition in self.responding() {
            let taken = partition.maintain(|log, _| match log.producer_snapshot_due() {
                true => log.take_producer_snapshot(),
                false => Ok(()),
            });
            if let Ok(Err(error)) = taken {
                tracing::warn!(partition = %partition.name(), %error, "no producer snapshot");
                partition.note(&error);
            }
        }
        self.write_recovery_points(wanted);
        self.checkpoint(CheckpointKind::Replication, wanted, |placed| {
            Some(placed.partition.high_watermark())
        });
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            if let Err(error) = directory.log_dir().note_recovered() {
                tracing::warn!(%error, "the boot is not noted");
            }
        }
    }

    fn partitions_in(&self, directory: &Directory) -> Vec<Arc<Partition>> {
        let all = self.partitions.read();
        let here = all.values().filter(|it| it.directory.id() == directory.id());
        here.map(|it| Arc::clone(&it.partition)).collect()
    }

    fn write_recovery_points(&self, wanted: impl Fn(&Directory) -> bool) {
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            save_epochs(directory, self.partitions_in(directory));
        }
        self.checkpoint(CheckpointKind::RecoveryPoint, wanted, |placed| {
            placed.partition.inspect(|log, _| vouched(log)).ok()
        });
    }

    /// Before a partition is created: what was noted of another log of its name would be asked of this one
    /// after a crash, and what it never had would count as lost.
    pub(super) fn forget_namesake(&self, directory: &Directory, name: &TopicPartition) {
        if directory.has_checkpoint(name) {
            // Also if it hangs: the new log must not exist before this is written.
            self.write_recovery_points(|other| other.id() == directory.id());
            self.write_log_starts(|other| other.id() == directory.id());
        }
    }

    /// Writes log starts that DeleteRecords moved beyond their segments.
    pub fn checkpoint_log_starts(&self) {
        self.write_log_starts(Directory::responds);
    }

    pub(super) fn write_log_starts(&self, wanted: impl Fn(&Directory) -> bool) {
        self.checkpoint(CheckpointKind::LogStart, wanted, |placed| {
            let start = placed.partition.watermarks().local_start;
            (start > Offset::ZERO).then_some(start)
        });
    }

    /// Of logs that are not open yet, the file goes on to say what it said.
    fn checkpoint(
        &self,
        kind: CheckpointKind,
        wanted: impl Fn(&Directory) -> bool,
        value: impl Fn(&Placed) -> Option<Offset>,
    ) {
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            // A copy: `value` takes locks that a hanging disk may keep.
            let partitions = self.partitions.read().clone();
            let mut offsets = directory.noted(kind);
            offsets.retain(|name, _| directory.holds(name) && !partitions.contains_key(name));
            let here = partitions.iter().filter(|(_, it)| it.directory.id() == directory.id());
            offsets.extend(here.filter_map(|(name, it)| Some((name.clone(), value(it)?))));
            drop(partitions);
            if self.write(directory, kind, &offsets) {
                directory.note_checkpoint(kind, offsets);
            }
        }
    }

    /// What the checkpoints of two directories say after a replica moved from one to the other.
    pub(super) fn checkpoint_moved(&self, from: &Directory, to: &Directory) {
        // The new directory first: what stands twice is no harm.
        for directory in [to, from] {
            self.write(directory, CheckpointKind::Cleaner, &directory.all_cleaned());
        }
        let wanted = |dir: &Directory| [from.id(), to.id()].contains(&dir.id());
        self.write_log_starts(wanted);
        self.checkpoint_recovery_points_of(wanted);
    }

    pub(super) fn write(
        &self,
        directory: &Directory,
        kind: CheckpointKind,
        offsets: &PartitionOffsets,
    ) -> bool {
        let written = directory.log_dir().write_checkpoint(kind, offsets);
        if let Err(error) = &written {
            let path: &Path = directory.log_dir().path();
            tracing::error!(path = %path.display(), %error, "checkpoint not written");
            if error.is_disk_fault() {
                directory.home().fail(&error.to_string());
            }
        }
        written.is_ok()
    }

    /// Flushes and closes every log, then marks the directories as cleanly left. A log that cannot be
    /// closed keeps its directory from being marked, so that the next start recovers it.
    pub fn close(&self, now: Now) {
        let mut unclean = BTreeSet::new();
        for directory in self.directories.all().iter().filter(|dir| dir.is_online()) {
            for logs in self.partitions_in(directory).chunks(CLOSED_TOGETHER) {
                if !close_together(directory, logs, now) {
                    unclean.insert(directory.id());
                }
            }
            if let Some(journal) = directory.journal_if_open() {
                journal.compact();
            }
        }
        self.checkpoint_recovery_points();
        self.checkpoint_log_starts();
        for directory in self.directories.all() {
            if unclean.contains(&directory.id()) || !directory.is_online() {
                continue;
            }
            if let Err(error) = directory.log_dir().mark_clean_shutdown(-1) {
                let path = directory.log_dir().path();
                tracing::error!(path = %path.display(), %error, "clean shutdown not marked");
            }
        }
    }
}

#[cfg(test)]
mod tests;
