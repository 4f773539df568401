//! Selects the next log to compact, and runs its cleaning from plan to checkpoint.
//!
//! It picks the dirtiest log that is due, like Kafka's `LogCleanerManager`, and maintains the cleaner
//! checkpoint. It decides neither which records survive nor when compaction runs. The partition's lock is
//! held while planning and while swapping in a segment group, never while files are read or written.

mod requests;
mod txn_check;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_platform::failures::{RoundFailures, Subject};
use ottla_platform::memory::Purpose;
use ottla_protocol::model::{MonoTime, Now, Offset, TopicPartition};
use ottla_storage::checkpoint::CheckpointKind;
use ottla_storage::cleaner::range::{CleanableRange, CompactionSettings};
use ottla_storage::cleaner::{
    CleanError, CleanReport, CleanRun, CleanThrottle, OffsetMapOptions, Paced,
};
use ottla_storage::log_dir::SpaceLevel;
use ottla_storage::{LogError, LogVersion, OpenSegments, PartitionLog, is_shortage};
use parking_lot::Mutex;

pub use self::requests::{CompactionProgress, CompactionRequests};
use super::{HostedPartition, Replicas};
use crate::partition::PartitionError;
use crate::partition::group::PurgeUrgency;

/// Why a cleaning ended early. The log is as before, or partly cleaned.
#[derive(Debug, thiserror::Error)]
enum CompactionError {
    #[error(transparent)]
    Clean(#[from] CleanError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the transaction at offset {0} waits for its marker from the leader")]
    Undecided(Offset),
}

/// How long a log is skipped after a transient cleaning error.
const RETRY_AFTER: Duration = Duration::from_mins(1);

impl CompactionError {
    const CHANGED: Self = Self::Clean(CleanError::Changed);

    /// Whether the log itself is healthy, so that a retry may succeed, as after a full disk or a lack
    /// of file descriptors.
    fn is_transient(&self) -> bool {
        match self {
            Self::Clean(CleanError::Io { source, .. }) | Self::Log(LogError::Io { source, .. }) => {
                is_shortage(source)
            }
            Self::Clean(CleanError::Changed | CleanError::Stopped)
            | Self::Partition(_)
            | Self::Undecided(_) => true,
            Self::Clean(CleanError::Damaged { .. }) | Self::Log(_) => false,
        }
    }
}

/// A log that is due, with how much of it is dirty.
struct DirtyLog {
    hosted: HostedPartition,
    settings: CompactionSettings,
    range: CleanableRange,
    /// The log for which the range was computed.
    version: LogVersion,
    /// Its transactions must be checked before it is cleaned.
    needs_check: bool,
    /// An operator has asked for it, for example to erase a key.
    is_requested: bool,
}

fn is_short_of_space(hosted: &HostedPartition) -> bool {
    hosted.directory.log_dir().health().space().level() != SpaceLevel::Enough
}

/// Keeps the cleaner's threads apart.
#[derive(Debug, Default)]
pub(super) struct Cleanings {
    running: Mutex<BTreeSet<TopicPartition>>,
    /// Held while a thread chooses and claims a log, so that the range that it saw stays current.
    choosing: Mutex<()>,
    /// Held from reading the offsets to writing their checkpoint, so that no older state is written last.
    checkpoint: Mutex<()>,
}

/// The right to clean one log.
struct Claim<'a>(&'a Cleanings, TopicPartition);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.running.lock().remove(&self.1);
    }
}

impl Cleanings {
    /// Claims the log that `choose` returns, unless another thread has it.
    fn claim<T>(
        &self,
        choose: impl FnOnce() -> Option<(TopicPartition, T)>,
    ) -> Option<(Claim<'_>, T)> {
        let _choosing = self.choosing.lock();
        let (name, chosen) = choose()?;
        let is_free = self.running.lock().insert(name.clone());
        is_free.then(|| (Claim(self, name), chosen))
    }
}

/// The result of the cleaner's search for a log to compact.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct CleanerScan {
    pub at: MonoTime,
    /// The highest dirty ratio among the logs that can be cleaned, due or not.
    pub dirty_ratio_max: f64,
}

impl Replicas {
    /// Cleans the dirtiest log that is due and not being cleaned; false when there is none.
    /// `settings` gives those of a
    /// compacted topic and `None` for others.
    pub fn compact_one(
        &self,
        settings: impl Fn(&TopicPartition) -> Option<CompactionSettings>,
        memory: OffsetMapOptions,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) -> bool {
        let choose =
            || self.dirtiest(settings, now).map(|due| (due.hosted.partition.name().clone(), due));
        let Some((_claim, due)) = self.cleanings.claim(choose) else { return false };
        if due.needs_check {
            return self.check_transactions(&due, now, budget);
        }
        self.clean_and_record(&due, memory, now, budget)
            .is_ok_and(|report| report.cleaned_up_to > due.range.first_dirty)
    }

    /// Moves the checkpoint after a cleaning, or marks the log as uncleanable.
    fn clean_and_record(
        &self,
        due: &DirtyLog,
        memory: OffsetMapOptions,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) -> Result<CleanReport, CompactionError> {
        let name = due.hosted.partition.name().clone();
        let cleaned = self.clean(due, memory, now, budget);
        let report = cleaned.map_err(|error| self.record_failure(due, error, now))?;
        tracing::info!(partition = %name, up_to = %report.cleaned_up_to,
            records_read = report.records_read, records_kept = report.records_kept,
            records_without_key = report.records_invalid, bytes_read = report.bytes_read,
            bytes_kept = report.bytes_kept, map_full = report.map_full, "log compacted");
        due.hosted.partition.on_cleaned(&report);
        if self.directory_of(&name) == Some(due.hosted.directory.id()) {
            due.hosted.directory.set_cleaned(&name, Some(report.cleaned_up_to));
            self.checkpoint_cleaned(&due.hosted);
        }
        Ok(report)
    }

    /// Marks the log as uncleanable, unless the error says nothing about the log as it is now.
    fn record_failure(&self, due: &DirtyLog, error: CompactionError, now: Now) -> CompactionError {
        let HostedPartition { partition, directory } = &due.hosted;
        let name = partition.name();
        // The lock waits for a swap of directories, during which the cleaner finds no files.
        let has_changed = || match PlantedBug::SwapStopsCompaction.is_active() {
            true => partition.is_log_replaced(),
            false => matches!(
                partition.inspect(|log, _| due.version.was_truncated(log)),
                Ok(true) | Err(PartitionError::Deleted(_))
            ),
        };
        match error {
            CompactionError::Clean(CleanError::Stopped)
            | CompactionError::Partition(PartitionError::Deleted(_)) => error,
            _ if matches!(error, CompactionError::Clean(CleanError::Changed)) || has_changed() => {
                tracing::info!(partition = %name, "the log changed during its compaction; will retry");
                CompactionError::CHANGED
            }
            _ => {
                tracing::error!(partition = %name, %error, "compaction failed");
                if let CompactionError::Log(error) = &error {
                    partition.report_log_error(error);
                }
                let until = error.is_transient().then(|| now.mono.plus(RETRY_AFTER));
                directory.mark_uncleanable(name, until, error.to_string());
                error
            }
        }
    }

    fn dirtiest(
        &self,
        settings: impl Fn(&TopicPartition) -> Option<CompactionSettings>,
        now: Now,
    ) -> Option<DirtyLog> {
        let hosted: Vec<HostedPartition> = self.partitions.read().values().cloned().collect();
        let mut dirty_ratio_max = 0.0_f64;
        let due = hosted.into_iter().filter_map(|hosted| {
            let name = hosted.partition.name();
            let settings = settings(name).filter(|_| !hosted.directory.activity().hangs())?;
            if self.cleanings.running.lock().contains(name) {
                return None;
            }
            self.forget_if_replaced(&hosted);
            if hosted.directory.is_uncleanable(name, now.mono)
                || self.moves.is_moving(name)
                || hosted.partition.is_compaction_delayed(now.mono)
            {
                return None;
            }
            let log = self.prepare_log(hosted, settings, now).ok()?;
            dirty_ratio_max = dirty_ratio_max.max(log.range.dirty_ratio());
            (log.needs_check || log.range.is_due(&log.settings)).then_some(log)
        });
        let dirtiest = due.max_by(|a, b| {
            let by_ratio = a.range.dirty_ratio().total_cmp(&b.range.dirty_ratio());
            a.needs_check.cmp(&b.needs_check).then(by_ratio)
        });
        *self.cleaner_scan.write() = CleanerScan { at: now.mono, dirty_ratio_max };
        dirtiest
    }

    /// Resets the cleaner's state if it refers to a replaced log.
    fn forget_if_replaced(&self, hosted: &HostedPartition) {
        if hosted.partition.take_log_replaced() {
            if self.forget_cleaned(hosted) {
                let _deleted = hosted.partition.maintain(|log, _| log.on_cleaner_reset());
            }
            hosted.directory.mark_cleanable(hosted.partition.name());
        }
    }

    /// What can be cleaned now. Starts the flush and the purge that the other closed segments need.
    fn prepare_log(
        &self,
        hosted: HostedPartition,
        settings: CompactionSettings,
        now: Now,
    ) -> Result<DirtyLog, CompactionError> {
        self.forget_if_replaced(&hosted);
        let cleaned = hosted.directory.cleaned_offset(hosted.partition.name());
        // A group's entries are the log's batches: those that it may still send must stay.
        let has_group = hosted.partition.running_group().is_some();
        let cleanable_segments_end = hosted.partition.cleanable_segments_end();
        let cleanable_end = hosted.partition.cleanable_end();
        let (range, unflushed, version, needs_check) =
            hosted.partition.maintain_in_steps(|log, marks| {
                let cleaned = cleaned.filter(|_| !hosted.partition.is_log_replaced());
                let range = log.cleanable_range(
                    cleaned,
                    marks.last_stable.min(cleanable_segments_end),
                    &settings,
                    now.wall,
                );
                let cleaned_end = range.as_ref().map_or(Offset::ZERO, |range| range.first_dirty);
                // A stopped group's purge point is unknown, and a snapshot may have moved a running one's.
                let is_known = (has_group || cleanable_end > Offset::ZERO)
                    && !hosted.partition.is_log_replaced();
                let intact_from = cleanable_end.max(log.compacted_end());
                log.on_cleaner_scan(
                    cleaned_end,
                    (settings.tracks_deletions && is_known).then_some(intact_from),
                );
                (range, log.closed_needs_flush(), LogVersion::of(log), log.needs_txn_check())
            })?;
        if unflushed {
            // Only flushed segments are cleaned. The next check picks these up.
            hosted.partition.request_flush();
        }
        let range = range?;
        let is_urgent = settings.dirty_ratio_min == 0.0
            || !range.overdue.is_zero()
            || is_short_of_space(&hosted);
        let urgency = if is_urgent { PurgeUrgency::Urgent } else { PurgeUrgency::Normal };
        hosted.partition.purge_closed_segments(urgency);
        if range.checkpoint_invalid && cleaned.is_some() {
            self.forget_cleaned(&hosted);
        }
        Ok(DirtyLog { hosted, settings, range, version, needs_check, is_requested: false })
    }

    fn clean(
        &self,
        due: &DirtyLog,
        memory: OffsetMapOptions,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) -> Result<CleanReport, CompactionError> {
        let partition = &due.hosted.partition;
        let starts_mid_segment = |log: &PartitionLog| {
            log.segments().next().map(|(base, _)| base) < Some(log.log_start())
        };
        if partition.inspect(|log, _| starts_mid_segment(log))? {
            // Records hidden by DeleteRecords count as clean, so they must not reappear after a crash.
            self.write_log_starts(|directory| directory.holds(partition.name()));
        }
        let mut open = OpenSegments::default();
        let plan = partition.inspect_in_steps(|log, _| {
            let is_current = !due.version.was_truncated(log);
            is_current.then(|| log.clean_plan_with(&due.range, &due.settings, &mut open))
        })?;
        drop(open);
        let plan = plan.ok_or(CompactionError::CHANGED)??;
        let _map = self.memory.pool(Purpose::Compaction).charge(memory.bytes_for(&plan));
        let budget =
            &mut Paced::for_cleaning(budget, due.hosted.directory.disk_queue(), &due.range);
        let mut run = CleanRun::start(plan, memory, now.wall, budget)?;
        // After each expiry, a follower that is still copying would have to start again.
        if !due.is_requested
            && !is_short_of_space(&due.hosted)
            && partition.running_group().is_some_and(|group| group.has_copying_follower())
        {
            run.keep_deletions();
        }
        while let Some(group) = run.next_group(budget)? {
            if let Some(wal) = due.hosted.directory.wal()
                && let Err(error) = wal.prepare_renames(group.replaced_paths())
            {
                // The swap meets the error again, and reports it for its log.
                tracing::debug!(%error, "cannot revoke write-ahead log entries before a swap");
            }
            // A swap could make the copy in another log directory start again.
            let is_moving = self.moves.is_moving(partition.name());
            let swapped =
                partition.maintain(|log, _| match is_moving || due.version.was_replaced(log) {
                    true => Err(CleanError::Changed),
                    false => log.swap_in(group.clone(), now),
                });
            match swapped {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    group.discard(&*self.fs);
                    return Err(error.into());
                }
                Err(error) => {
                    group.discard(&*self.fs);
                    return Err(error.into());
                }
            }
        }
        Ok(*run.report())
    }

    /// Resets a log's cleaner checkpoint, and writes that to disk at once. Otherwise, once the log grew
    /// beyond the old checkpoint, new records below it would never be scanned, and a tombstone there could be
    /// removed before the records that it deletes.
    fn forget_cleaned(&self, hosted: &HostedPartition) -> bool {
        hosted.directory.set_cleaned(hosted.partition.name(), None);
        hosted.directory.is_online() && self.checkpoint_cleaned(hosted)
    }

    fn checkpoint_cleaned(&self, hosted: &HostedPartition) -> bool {
        let (directory, _one_writer) = (&hosted.directory, self.cleanings.checkpoint.lock());
        self.write_checkpoint(directory, CheckpointKind::Cleaner, &directory.all_cleaned())
    }

    /// Keeps the cleaner away from a log until the result is dropped; `None` if it is being cleaned.
    #[must_use]
    pub fn pause_cleaner(&self, name: &TopicPartition) -> Option<impl Send + use<'_>> {
        let is_free = self.cleanings.running.lock().insert(name.clone());
        is_free.then(|| Claim(&self.cleanings, name.clone()))
    }

    /// Durably makes all of a paused log dirty, before superseded records may return to it. The cleaner would
    /// otherwise remove their tombstones and keep them. Returns whether it succeeded.
    #[must_use]
    pub fn reset_cleaner(&self, name: &TopicPartition) -> bool {
        // A thread that is choosing may have seen the old checkpoint.
        let _choosing = self.cleanings.choosing.lock();
        let Some(hosted) = self.partitions.read().get(name).cloned() else { return false };
        hosted.directory.set_cleaned(name, None);
        self.checkpoint_cleaned(&hosted)
    }

    /// How many logs are being cleaned.
    #[must_use]
    pub fn running_cleanings(&self) -> usize {
        self.cleanings.running.lock().len()
    }

    /// The latest scan. Before the first one, its time is the broker's start.
    #[must_use]
    pub fn cleaner_scan(&self) -> CleanerScan {
        *self.cleaner_scan.read()
    }

    /// How many logs of each directory the cleaner skips because their compaction failed.
    pub fn uncleanable_counts(&self) -> impl Iterator<Item = (&Path, usize)> {
        // As of the latest scan, so that a log counts until the cleaner considers it again.
        let at = self.cleaner_scan().at;
        let directories = self.directories.all().iter();
        directories
            .map(move |directory| (directory.log_dir().path(), directory.uncleanable(at).len()))
    }

    /// The logs of [`Self::uncleanable_counts`] that are in service, with the causes.
    #[must_use]
    pub fn compaction_failures(&self) -> RoundFailures {
        let at = self.cleaner_scan().at;
        let online = self.directories.all().iter().filter(|directory| directory.is_online());
        let failed = online.flat_map(|directory| directory.uncleanable(at));
        failed.map(|(name, cause)| (Subject::Partition(name), cause)).collect()
    }

    /// How far a partition was compacted.
    #[must_use]
    pub fn cleaned_up_to(&self, name: &TopicPartition) -> Option<Offset> {
        let partitions = self.partitions.read();
        let directory = Arc::clone(&partitions.get(name)?.directory);
        directory.cleaned_offset(name)
    }
}

#[cfg(test)]
mod tests;
