//! Compacts the logs that an operator asks for, whatever their dirty ratio, and keeps the results.
//!
//! The cleaner's threads do the work. Requests are kept in memory only, and only
//! while the operator asks for their progress.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, Offset, TopicPartition};
use ottla_storage::PartitionLog;
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanError, CleanThrottle, OffsetMapOptions};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{CompactionError, DirtyLog, HostedPartition, Replicas};
use crate::partition::Partition;

const ABANDONED_AFTER: Duration = Duration::from_mins(1);

/// How far the requested compaction of one log has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CompactionProgress {
    /// With what it waits for.
    Waiting(&'static str),
    Done {
        bytes_before: u64,
        bytes_after: u64,
    },
    Failed(String),
}

#[derive(Debug)]
struct Request {
    end: Offset,
    progress: CompactionProgress,
    asked_at: MonoTime,
    /// No write-ahead log has a copy of the records below `end`.
    is_erased_from_wal: bool,
}

/// The requests, by the caller's id and the partition.
#[derive(Debug, Default)]
pub struct CompactionRequests {
    all: Mutex<BTreeMap<(u64, TopicPartition), Request>>,
    added: Notify,
}

impl CompactionRequests {
    /// Requests a compaction of the records below `end`, unless this `id` has requested one.
    pub fn add(&self, id: u64, name: TopicPartition, end: Offset, now: MonoTime) {
        let progress = CompactionProgress::Waiting("the cleaner");
        self.all.lock().entry((id, name)).or_insert(Request {
            end,
            progress,
            asked_at: now,
            is_erased_from_wal: false,
        });
        self.added.notify_one();
    }

    /// `None` if the request is unknown, as after a restart.
    pub fn progress(
        &self,
        id: u64,
        name: TopicPartition,
        now: MonoTime,
    ) -> Option<CompactionProgress> {
        self.all.lock().get_mut(&(id, name)).map(|request| {
            request.asked_at = now;
            request.progress.clone()
        })
    }

    /// Completes once a request was added.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Whether a request needs another attempt.
    pub fn is_waiting(&self, now: MonoTime) -> bool {
        !self.waiting(now).is_empty()
    }

    fn is_erased_if_waiting(&self, key: &(u64, TopicPartition)) -> Option<bool> {
        let all = self.all.lock();
        let request = all.get(key)?;
        matches!(request.progress, CompactionProgress::Waiting(_))
            .then_some(request.is_erased_from_wal)
    }

    fn waiting(&self, now: MonoTime) -> Vec<((u64, TopicPartition), Offset)> {
        let mut all = self.all.lock();
        all.retain(|_, request| now.since(request.asked_at) < ABANDONED_AFTER);
        let waiting =
            all.iter().filter(|(_, one)| matches!(one.progress, CompactionProgress::Waiting(_)));
        waiting.map(|(key, request)| (key.clone(), request.end)).collect()
    }
}

impl Replicas {
    #[must_use]
    pub fn compaction_requests(&self) -> &CompactionRequests {
        &self.compaction_requests
    }

    /// Makes one attempt at each waiting request. The arguments are those of [`Self::compact_one`].
    pub fn compact_requested(
        &self,
        settings: impl Fn(&TopicPartition) -> Option<CompactionSettings>,
        memory: OffsetMapOptions,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) {
        self.erase_requested_from_wals(now);
        for (key, end) in self.compaction_requests.waiting(now.mono) {
            let Some(_claim) = self.cleanings.claim(|| Some((key.1.clone(), ()))) else { continue };
            // Another thread may have served it meanwhile.
            let Some(is_erased) = self.compaction_requests.is_erased_if_waiting(&key) else {
                continue;
            };
            let hosted = self.partitions.read().get(&key.1).cloned();
            let result = match (hosted, settings(&key.1)) {
                (None, _) => {
                    Ok(CompactionProgress::Failed("the replica is offline or has moved".to_owned()))
                }
                (_, None) => {
                    Ok(CompactionProgress::Failed("the topic is not compacted".to_owned()))
                }
                (Some(hosted), Some(settings)) => {
                    match self.prepare_request(hosted, settings, end, now) {
                        Ok(Ok(_)) if !is_erased => {
                            Ok(CompactionProgress::Waiting("the write-ahead log"))
                        }
                        Ok(Ok(log)) => self.clean_whole(log, end, memory, now, budget),
                        Ok(Err(awaited)) => Ok(CompactionProgress::Waiting(awaited)),
                        Err(error) => Err(error),
                    }
                }
            };
            let progress = match result {
                Ok(progress) => progress,
                Err(CompactionError::Clean(CleanError::Stopped)) => return,
                Err(CompactionError::Clean(CleanError::Changed)) => continue,
                Err(error) => CompactionProgress::Failed(error.to_string()),
            };
            self.compaction_requests
                .all
                .lock()
                .entry(key)
                .and_modify(|one| one.progress = progress);
        }
    }

    /// Erases once for all requests whose records are flushed. No record enters a write-ahead log after that.
    fn erase_requested_from_wals(&self, now: Now) {
        let requests = &self.compaction_requests;
        let mut ready = requests.waiting(now.mono);
        ready.retain(|(key, end)| {
            let hosted = self.partitions.read().get(&key.1).cloned();
            requests.is_erased_if_waiting(key) == Some(false)
                && hosted.is_some_and(|HostedPartition { partition, directory }| {
                    let is_flushed =
                        |log: &PartitionLog| log.flushed().max(log.log_start()) >= *end;
                    !directory.activity().hangs()
                        && partition.inspect(|log, _| is_flushed(log)).unwrap_or(false)
                })
        });
        if ready.is_empty() {
            return;
        }
        let erased = self.erase_wals();
        let mut all = requests.all.lock();
        for (key, _) in ready {
            all.entry(key).and_modify(|request| match &erased {
                Ok(()) => request.is_erased_from_wal = true,
                Err(error) => {
                    let cause = format!("cannot clear the write-ahead log: {error}");
                    request.progress = CompactionProgress::Failed(cause);
                }
            });
        }
    }

    /// Makes the records below `end` cleanable. The inner error is what that still waits for.
    fn prepare_request(
        &self,
        hosted: HostedPartition,
        settings: CompactionSettings,
        end: Offset,
        now: Now,
    ) -> Result<Result<DirtyLog, &'static str>, CompactionError> {
        let partition = &hosted.partition;
        if hosted.directory.activity().hangs() {
            return Ok(Err("a hanging disk"));
        }
        if self.moves.is_moving(partition.name()) {
            return Ok(Err("a move between disks"));
        }
        let marks = partition.inspect(|_, marks| marks)?;
        if marks.high_watermark < end {
            return Ok(Err("the replica to catch up"));
        }
        if marks.last_stable < end {
            return Ok(Err("an open transaction"));
        }
        if settings.table_offset.is_some_and(|offset| offset.max(marks.log_start) < end) {
            return Ok(Err("the topic's Iceberg table to catch up"));
        }
        let flushed = partition
            .maintain(|log, _| {
                if log.active_base() < end {
                    log.roll(now)?;
                }
                Ok(log.flushed())
            })?
            .inspect_err(|error| partition.report_log_error(error))?;
        // The operator wants it now, however little is dirty.
        let settings = CompactionSettings { dirty_ratio_min: 0.0, ..settings };
        let log = self.prepare_log(hosted.clone(), settings, now)?;
        if log.needs_check {
            return Ok(Err("a check of its transactions"));
        }
        if end > marks.log_start && flushed.min(partition.cleanable_segments_end()) < end {
            return Ok(Err("its records to be synced and replicated"));
        }
        Ok(Ok(DirtyLog { is_requested: true, ..log }))
    }

    /// Cleans from the log's start, because expired tombstones must go even if no record is new.
    fn clean_whole(
        &self,
        mut log: DirtyLog,
        end: Offset,
        memory: OffsetMapOptions,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) -> Result<CompactionProgress, CompactionError> {
        let bytes_before = log.hosted.partition.inspect(|log, _| log.size_bytes())?;
        // The first pass starts a tombstone's retention, so only a second one can remove it.
        for _pass in 0..=u8::from(log.settings.delete_retention.is_zero()) {
            self.forget_cleaned(&log.hosted);
            // Several rounds, if the keys do not fit the map.
            loop {
                let prepared = self.prepare_log(log.hosted, log.settings, now)?;
                log = DirtyLog { is_requested: true, ..prepared };
                let from = log.range.first_dirty;
                if from >= end.min(log.range.first_uncleanable)
                    || self.clean_and_record(&log, memory, now, budget)?.cleaned_up_to <= from
                {
                    break;
                }
            }
        }
        let bytes_after = remove_replaced_files(&log.hosted.partition, now)?;
        let reached = log.range.first_dirty;
        if reached < end {
            let cause = if log.settings.lag_min.is_zero() {
                "the log changed meanwhile"
            } else {
                "the next segment has records younger than min.compaction.lag.ms"
            };
            return Ok(CompactionProgress::Failed(format!(
                "compacted only below offset {reached}: {cause}"
            )));
        }
        log.hosted.directory.mark_cleanable(log.hosted.partition.name());
        Ok(CompactionProgress::Done { bytes_before, bytes_after })
    }
}

/// Skips `file.delete.delay.ms`, so that a finished request leaves no copy of what it removed. Returns the
/// log's size.
fn remove_replaced_files(partition: &Partition, now: Now) -> Result<u64, CompactionError> {
    let size = partition.maintain_in_steps(|log, _| {
        let mut due = Some(now.mono);
        while let Some(time) = due {
            due = log.remove_deleted(time)?;
        }
        Ok(log.size_bytes())
    })?;
    Ok(size.inspect_err(|error| partition.report_log_error(error))?)
}
