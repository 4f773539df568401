//! Periodic maintenance of all partitions, and clean shutdown: retention, removal of deleted files,
//! checkpoints and closing.
//!
//! The caller schedules these steps, and reports the failures that they return.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::failures::{RoundFailures, Subject};
use ottla_protocol::model::{Now, Offset, TopicPartition};
use ottla_storage::checkpoint::{CheckpointKind, PartitionOffsets};
use ottla_storage::disk_queue::Work;
use ottla_storage::log_dir::SpaceLevel;
use ottla_storage::wal::Wal;
use ottla_storage::{CloseStep, LogError, LogHealth, PartitionLog};

use super::directories::Directory;
use super::{HostedPartition, Replicas};
use crate::partition::{Partition, PartitionError};
use crate::raft::GroupId;
use crate::raft::journal::{Journal, Record};

/// The number of logs that share their syncs when they are closed. More would delay other syncs on that disk.
const CLOSE_BATCH_SIZE: usize = 256;
/// From so many logs on, their leader epochs are saved with shared syncs.
const SHARED_SYNC_LOGS_MIN: usize = 16;

/// The recovery point to checkpoint, below which startup treats corruption as damage. Reported damage stays
/// below it, and so do the records after the damage. Otherwise the next startup would take them for a torn
/// tail or forget them, and their offsets would be reused.
fn checkpoint_offset(log: &PartitionLog) -> Offset {
    match log.health() {
        LogHealth::Damaged(damage) => damage.from.next().max(log.max_recovery_point()),
        LogHealth::Healthy | LogHealth::Offline(_) | LogHealth::Full => log.recovery_point(),
    }
}

/// Saves leader epochs, because the recovery point cannot pass unsaved ones. If it moved back for that
/// reason, the next startup would mistake corruption of long-acknowledged records for a torn tail. For
/// groups, the journal records the durable offset.
fn save_epochs(directory: &Directory, mut logs: Vec<Arc<Partition>>) {
    let is_behind = |log: &PartitionLog| {
        log.recovery_point() < log.flushed() && *log.health() == LogHealth::Healthy
    };
    logs.retain(|partition| {
        !partition.is_replicated() && partition.inspect(|log, _| is_behind(log)).unwrap_or(false)
    });
    if logs.len() >= SHARED_SYNC_LOGS_MIN {
        // The second round makes the files' new names durable.
        for _round in 0..2 {
            let unflushed = logs.iter().filter_map(|partition| partition.unflushed());
            directory.dir_handle().flusher.flush_together(unflushed.collect());
        }
    }
    for partition in logs {
        let saved =
            partition.maintain(|log, _| if is_behind(log) { log.flush_now() } else { Ok(()) });
        if let Ok(Err(error)) = saved {
            tracing::warn!(partition = %partition.name(), %error, "cannot save the leader epochs");
            partition.report_log_error(&error);
        }
    }
}

/// Closes logs of one directory with a few shared syncs. Returns false if any log could not be closed.
fn close_together(directory: &Directory, logs: &[Arc<Partition>], now: Now) -> bool {
    let mut open: Vec<&Arc<Partition>> = logs.iter().collect();
    for step in CloseStep::ALL {
        open.retain(|partition| {
            let closed = partition.close_step(step, now).inspect_err(|error| {
                tracing::error!(partition = %partition.name(), %error, "cannot close the log cleanly");
            });
            closed.is_ok()
        });
        // The second round makes the new names of epochs' files durable.
        for _round in 0..2 {
            let unflushed = open.iter().filter_map(|partition| partition.unflushed());
            directory.dir_handle().flusher.flush_all(unflushed);
        }
    }
    open.len() == logs.len()
}

/// Journals the durable offset of closed logs, which their groups do only once a second. A replica whose
/// folder is lost while the broker is stopped would otherwise vote for a log that lacks its last records.
fn record_durable_offsets(journal: &Journal, logs: &[Arc<Partition>]) {
    for partition in logs {
        let id = GroupId { topic: partition.topic_id(), partition: partition.name().partition };
        let is_healthy = |log: &PartitionLog| *log.health() == LogHealth::Healthy;
        if let Ok(Some(point)) =
            partition.inspect(|log, _| is_healthy(log).then(|| log.recovery_point()))
            && journal.group(id).is_some_and(|known| {
                known.vote.is_some() && !known.is_removed && known.synced < point
            })
            && let Err(error) = journal.write_lazily(&[Record::Synced(id, point)])
        {
            tracing::debug!(group = %id, %error, "cannot write the recovery point to the journal");
        }
    }
}

pub(super) fn directory_subject(directory: &Directory) -> Subject {
    Subject::Other(directory.log_dir().path().display().to_string())
}

impl Replicas {
    /// Rolls and deletes segments according to each topic's retention.
    pub fn apply_retention(&self, now: Now) -> RoundFailures {
        let mut failed = Vec::new();
        for partition in self.responsive_partitions() {
            // A group purges in the background, and its segments stay until it has.
            if let Some(error) = partition.group().and_then(|group| group.take_purge_error()) {
                failed.push((Subject::partition(partition.name()), error.to_string()));
            }
            match partition.apply_retention(now) {
                Ok(deleted) if !deleted.is_empty() => {
                    tracing::info!(partition = %partition.name(), segments = deleted.len(),
                        "retention deleted segments");
                }
                Err(PartitionError::Deleted(_) | PartitionError::Offline(_)) | Ok(_) => {}
                Err(PartitionError::LostTail(_)) => {}
                Err(error) => {
                    tracing::error!(partition = %partition.name(), %error, "retention failed");
                    failed.push((Subject::partition(partition.name()), error.to_string()));
                }
            }
        }
        failed
    }

    /// Forgets producers that wrote nothing for `producer.id.expiration.ms`.
    pub fn expire_producers(&self, now: Now) {
        for partition in self.responsive_partitions() {
            // This fails only for a deleted partition, which has no producers.
            let _deleted = partition.maintain(|log, _| log.expire_producers(now.wall));
        }
    }

    /// Requests the flushes that `flush.ms` and `flush.messages` require; with durability `fsync` there are
    /// none. Also retries flushes that ran out of space.
    pub fn flush_due(&self, now: Now) -> RoundFailures {
        let mut failed = Vec::new();
        for partition in self.responsive_partitions() {
            if partition.is_full() && partition.is_replicated() {
                partition.stop_group_if_full();
            } else if let Err(error) = partition.reopen_if_full(now) {
                tracing::debug!(partition = %partition.name(), %error, "cannot reopen the log after a full disk yet");
                failed.push((Subject::partition(partition.name()), error.to_string()));
            }
            partition.flush_if_due(now.mono);
        }
        for directory in self.directories.all().iter().filter(|dir| dir.is_responsive()) {
            if let Some(journal) = directory.journal_if_open() {
                journal.write_queued();
                journal.prepare_rewrite();
                journal.retry_flush();
            }
        }
        failed
    }

    /// Removes the segment files that are due for deletion.
    pub fn remove_deleted_segments(&self, now: Now) -> RoundFailures {
        for directory in self.directories.all() {
            directory.disk_queue().begin_round(Work::Retention);
        }
        let mut failed = Vec::new();
        for partition in self.responsive_partitions() {
            let due = partition.inspect(|log, _| log.due_deletions(now.mono)).unwrap_or_default();
            if due.is_empty() {
                continue;
            }
            for files in due {
                partition.disk_queue().inspect(|queue| queue.await_deletion(Work::Retention));
                // The log tries again below, and reports the error.
                files.iter().for_each(|path| drop(self.fs.remove_file(path)));
            }
            if let Ok(Err(error)) =
                partition.maintain_in_steps(|log, _| log.remove_deleted(now.mono))
            {
                tracing::warn!(partition = %partition.name(), %error, "cannot remove deleted segment files");
                partition.report_log_error(&error);
                failed.push((Subject::partition(partition.name()), error.to_string()));
            }
        }
        failed
    }

    /// Removes the partition directories that are due for deletion, and all deleted ones on a disk that is
    /// short of space. `default_delay` applies to those that were found at startup.
    pub fn remove_deleted_partitions(&self, now: Now, default_delay: Duration) -> RoundFailures {
        let mut failed = Vec::new();
        for directory in self.directories.all().iter().filter(|dir| dir.is_responsive()) {
            // An operator cannot copy a directory that is only in memory.
            let may_wait = !self.fs.is_volatile()
                && directory.log_dir().health().space().level() == SpaceLevel::Enough;
            for mut removal in directory.take_removals() {
                if may_wait && !removal.poll_due(now.mono, default_delay) {
                    directory.schedule_removal(removal);
                    continue;
                }
                directory.disk_queue().await_deletion(Work::Other);
                match self.fs.remove_dir_all(&removal.path) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        tracing::warn!(path = %removal.path.display(), %error,
                            "cannot remove the directory of a deleted partition");
                        failed.push((directory_subject(directory), error.to_string()));
                        directory.schedule_removal(removal);
                    }
                    _ => {}
                }
            }
        }
        failed
    }

    /// Writes each log's recovery point, a producer snapshot and a seal, which keep crash recovery short.
    pub fn checkpoint_recovery_points(&self) -> RoundFailures {
        // Evaluated once: a directory that was skipped must not be marked as recovered.
        let responding = self.directories.all().iter().filter(|dir| dir.is_responsive());
        let responding: Vec<_> = responding.map(|dir| dir.id()).collect();
        self.checkpoint_recovery_points_of(|dir| responding.contains(&dir.id()))
    }

    fn checkpoint_recovery_points_of(
        &self,
        wanted: impl Fn(&Directory) -> bool + Copy,
    ) -> RoundFailures {
        let mut failed = Vec::new();
        for partition in self.responsive_partitions() {
            if let Ok(Err(error)) = partition.maintain(|log, _| log.checkpoint_producers()) {
                tracing::warn!(partition = %partition.name(), %error, "cannot write a producer snapshot");
                partition.report_log_error(&error);
                failed.push((Subject::partition(partition.name()), error.to_string()));
            }
        }
        for partition in self.responsive_partitions() {
            partition.discard_outdated_staging();
            // The repair task reports damage.
            if let Ok(Err(error @ LogError::Io { .. })) =
                partition.maintain_in_steps(|log, _| log.checkpoint_indexes())
            {
                tracing::warn!(partition = %partition.name(), %error, "cannot seal the indexes");
                partition.report_log_error(&error);
                failed.push((Subject::partition(partition.name()), error.to_string()));
            }
        }
        failed.extend(self.write_recovery_points(wanted));
        self.prune_unsynced_topics();
        failed.extend(self.checkpoint(CheckpointKind::Replication, wanted, |hosted| {
            Some(hosted.partition.high_watermark())
        }));
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            if self.is_recovered(directory)
                && let Err(error) = directory.log_dir().mark_recovered()
            {
                tracing::warn!(%error, "cannot record the boot id in a log directory");
                failed.push((directory_subject(directory), error.to_string()));
            }
        }
        failed
    }

    /// Whether every log that a crash left in the directory has been opened.
    fn is_recovered(&self, directory: &Directory) -> bool {
        directory.was_clean()
            || self.partitions_in(directory).len() >= directory.partition_dir_count()
    }

    pub(super) fn partitions_in(&self, directory: &Directory) -> Vec<Arc<Partition>> {
        let all = self.partitions.read();
        let here = all.values().filter(|replica| replica.directory.id() == directory.id());
        here.map(|replica| Arc::clone(&replica.partition)).collect()
    }

    fn write_recovery_points(&self, wanted: impl Fn(&Directory) -> bool) -> RoundFailures {
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            save_epochs(directory, self.partitions_in(directory));
        }
        self.checkpoint(CheckpointKind::RecoveryPoint, wanted, |hosted| {
            hosted.partition.inspect(|log, _| checkpoint_offset(log)).ok()
        })
    }

    /// Called before a partition is created. After a crash, the checkpoints of an earlier log with the same
    /// name would apply to the new one, and records that it never had would count as lost.
    pub(super) fn clear_stale_checkpoints(
        &self,
        directory: &Directory,
        name: &TopicPartition,
    ) -> Result<(), LogError> {
        if !directory.has_checkpoint(name) {
            return Ok(());
        }
        // Even if the directory hangs: the new log must not exist before this is written.
        let mut failures = self.write_recovery_points(|other| other.id() == directory.id());
        failures.extend(self.write_log_starts(|other| other.id() == directory.id()));
        if !directory.has_checkpoint(name) {
            return Ok(());
        }
        let cause = failures.first().map_or("it is offline", |(_, cause)| cause);
        Err(LogError::Io {
            action: "update the checkpoints of",
            path: directory.log_dir().path().to_owned(),
            source: io::Error::other(cause),
        })
    }

    /// Writes log starts that DeleteRecords moved beyond their segments.
    pub fn checkpoint_log_starts(&self) -> RoundFailures {
        self.write_log_starts(Directory::is_responsive)
    }

    /// Makes a log start durable that [`Partition::delete_records`] has set, and returns whether it may be
    /// acknowledged. One write covers all partitions of the directory.
    #[must_use]
    pub fn save_log_start(&self, name: &TopicPartition, start: Offset) -> bool {
        let directory = self.partitions.read().get(name).map(|one| Arc::clone(&one.directory));
        let Some(directory) = directory else { return false };
        let is_saved = || directory.log_start(name).unwrap_or(Offset::ZERO) >= start;
        if !is_saved() {
            self.ensure_space_to_delete();
            self.write_log_starts(|other| other.id() == directory.id() && other.is_responsive());
        }
        // A disk without room for the checkpoint needs this deletion to get any. One that has failed or hangs
        // would not delete anything.
        let is_full = directory.log_dir().health().space().level() == SpaceLevel::Full;
        is_saved() || is_full && directory.is_responsive()
    }

    pub(super) fn write_log_starts(&self, wanted: impl Fn(&Directory) -> bool) -> RoundFailures {
        self.checkpoint(CheckpointKind::LogStart, wanted, |hosted| {
            let start = hosted.partition.inspect(|log, _| log.log_start_to_checkpoint());
            let start = start.unwrap_or_else(|_| hosted.partition.watermarks().local_start);
            (start > Offset::ZERO).then_some(start)
        })
    }

    /// Writes a checkpoint file. Logs that are not open yet keep their previous entries.
    fn checkpoint(
        &self,
        kind: CheckpointKind,
        wanted: impl Fn(&Directory) -> bool,
        value: impl Fn(&HostedPartition) -> Option<Offset>,
    ) -> RoundFailures {
        let mut failed = Vec::new();
        for directory in self.directories.all().iter().filter(|dir| dir.is_online() && wanted(dir))
        {
            let _one_writer = directory.checkpointing.lock();
            // Clone the map, because `value` takes locks that a hanging disk may hold up.
            let partitions = self.partitions.read().clone();
            let mut offsets = directory.checkpointed(kind);
            offsets.retain(|name, _| directory.holds(name) && !partitions.contains_key(name));
            let here =
                partitions.iter().filter(|(_, replica)| replica.directory.id() == directory.id());
            offsets
                .extend(here.filter_map(|(name, replica)| Some((name.clone(), value(replica)?))));
            drop(partitions);
            match Self::try_write_checkpoint(directory, kind, &offsets) {
                Ok(()) => directory.set_checkpointed(kind, offsets),
                Err(cause) => failed.push((directory_subject(directory), cause)),
            }
        }
        failed
    }

    /// Updates the checkpoints of both directories after a replica has moved.
    pub(super) fn checkpoint_moved(&self, from: &Directory, to: &Directory) {
        // The new directory first: a duplicate entry is harmless.
        for directory in [to, from] {
            self.write_checkpoint(directory, CheckpointKind::Cleaner, &directory.all_cleaned());
        }
        let wanted = |dir: &Directory| [from.id(), to.id()].contains(&dir.id());
        self.write_log_starts(wanted);
        self.checkpoint_recovery_points_of(wanted);
    }

    pub(super) fn write_checkpoint(
        &self,
        directory: &Directory,
        kind: CheckpointKind,
        offsets: &PartitionOffsets,
    ) -> bool {
        Self::try_write_checkpoint(directory, kind, offsets).is_ok()
    }

    fn try_write_checkpoint(
        directory: &Directory,
        kind: CheckpointKind,
        offsets: &PartitionOffsets,
    ) -> Result<(), String> {
        let written = directory.log_dir().write_checkpoint(kind, offsets);
        if let Err(error) = &written {
            let path: &Path = directory.log_dir().path();
            tracing::error!(path = %path.display(), %error, "cannot write a checkpoint");
            if let Some(fault) = error.disk_fault() {
                directory.dir_handle().fail(&fault);
            }
        }
        written.map_err(|error| error.to_string())
    }

    /// Closes a log and leaves its folder, as if it had never been opened. Its group must have stopped here.
    pub fn close_partition(&self, name: &TopicPartition, now: Now) {
        let Some(HostedPartition { partition, directory }) = self.partitions.write().remove(name)
        else {
            return;
        };
        close_together(&directory, std::slice::from_ref(&partition), now);
        partition.take_offline();
    }

    /// Flushes and closes every log, then writes the clean shutdown markers. A directory with a log that
    /// cannot be closed, or that was not opened since a crash, gets no marker, so that the next startup
    /// recovers it.
    pub fn close(&self, now: Now) {
        let mut unclean = BTreeSet::new();
        for directory in self.directories.all().iter().filter(|dir| dir.is_online()) {
            let open = self.partitions_in(directory);
            if !self.is_recovered(directory) {
                unclean.insert(directory.id());
            }
            // First, because flushes do not sync the whole disk while many segments depend on it.
            if let Err(error) = directory.with_wal(Wal::close) {
                tracing::error!(%error, "cannot close the write-ahead log");
                unclean.insert(directory.id());
            }
            for logs in open.chunks(CLOSE_BATCH_SIZE) {
                if !close_together(directory, logs, now) {
                    unclean.insert(directory.id());
                }
            }
            if let Some(journal) = directory.journal_if_open() {
                record_durable_offsets(&journal, &open);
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
                tracing::error!(path = %path.display(), %error, "cannot write the clean shutdown marker");
            }
        }
    }
}

#[cfg(test)]
mod large_logs;
#[cfg(test)]
mod tests;
