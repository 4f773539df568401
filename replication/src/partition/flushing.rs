//! Requests flushes of one partition's log and handles their completion.
//!
//! Implements the flush thread's callbacks and advances the high watermark after a flush. The flush
//! coordinator does the syncing.
//!
//! Invariant: a flush has no effect if the partition was deleted or no longer uses that log, as after a move
//! to another directory.

use std::io;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ottla_config::topic::Durability;
use ottla_leaders::health::{HealthEvent, LogStatus};
use ottla_protocol::model::{MonoTime, Now, Offset};
use ottla_storage::flush::{DeferredFlush, FlushJob, FlushTarget, FlushTicket};
use ottla_storage::{LogError, LogHealth};

use super::group::CommitRule;
use super::long_operation::Postponed;
use super::{Partition, State, StateGuard, Wakeups};
use crate::dir_handle::LogDirHandle;
use crate::executor::inline_scope;

/// The flush target for a partition's current log.
#[derive(Debug)]
pub(super) struct LogFlush {
    partition: Weak<Partition>,
    ticket: FlushTicket,
    /// Tells it from those of the partition's earlier logs.
    number: u64,
}

impl LogFlush {
    pub(super) fn new(partition: Weak<Partition>) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Self {
            partition,
            ticket: FlushTicket::new(),
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
        }
    }
}

/// A flush to request once the lock is released.
pub(super) struct FlushRequest {
    dir_handle: LogDirHandle,
    pub(super) target: Arc<dyn FlushTarget>,
    /// Bytes appended since the last flush began.
    bytes: u64,
}

impl FlushRequest {
    pub(super) fn send(self) {
        self.dir_handle.flusher.request(&self.target);
    }

    pub(super) fn defer(self) -> Option<DeferredFlush> {
        self.dir_handle.flusher.request_deferred(&self.target, self.bytes)
    }
}

impl State {
    pub(super) fn flush_request(&self) -> FlushRequest {
        let target: Arc<dyn FlushTarget> = Arc::<LogFlush>::clone(&self.flush);
        let bytes = self.bytes_appended.saturating_sub(self.bytes_flushing);
        self.flush.ticket.set_bytes(bytes);
        FlushRequest { dir_handle: self.dir_handle.clone(), target, bytes }
    }

    /// The request for an append that is acknowledged after its sync.
    pub(super) fn synced_flush_request(&self) -> FlushRequest {
        // Otherwise a `page-cache` topic that waits for a busy disk would keep itself paced.
        if self.durability != Durability::PageCache {
            self.dir_handle.flusher.disk_queue().on_synced_append();
        }
        self.flush_request()
    }

    /// Whether appends go through the disk's queue. Those of a `page-cache` topic do while others wait for
    /// that disk's syncs.
    pub(super) fn is_paced(&self) -> bool {
        self.durability != Durability::PageCache
            || self.dir_handle.flusher.disk_queue().has_synced_appends()
    }

    /// The request for a log whose appends are acknowledged at once, if it needs one. Kafka also flushes
    /// after each roll. Otherwise recovery after a kill would read the whole log, and all closed files would
    /// stay open.
    pub(super) fn unsynced_flush_request(&self) -> Option<FlushRequest> {
        let waiting = self.bytes_appended.saturating_sub(self.bytes_flushing);
        let is_heavy = self.dir_handle.flusher.disk_queue().is_heavy(waiting);
        (self.log.closed_needs_flush() || (is_heavy && self.is_paced()))
            .then(|| self.flush_request())
    }
}

/// Tracks how long a log has been idle. Most of a broker's thousands of logs are, and checking them is most
/// of an idle broker's work.
#[derive(Debug, Default)]
pub(super) struct IdleTracker {
    /// The log end at the last check.
    end: AtomicI64,
    /// Checks since the last activity that found nothing to do.
    idle_checks: AtomicU32,
}

impl IdleTracker {
    /// After this many checks, all work caused by the last append is done.
    const IDLE_AFTER_CHECKS: u32 = 4;
    /// One in this many checks runs, however long the log has been idle.
    const FULL_CHECK_EVERY: u32 = 15;

    /// Whether the check of a log that ends at `end` can be skipped.
    fn can_skip_check(&self, end: Offset) -> bool {
        if self.end.swap(end.get(), Ordering::Relaxed) != end.get() {
            self.end();
        }
        let checks = self.idle_checks.fetch_add(1, Ordering::Relaxed);
        checks > Self::IDLE_AFTER_CHECKS && !checks.is_multiple_of(Self::FULL_CHECK_EVERY)
    }

    fn end(&self) {
        self.idle_checks.store(0, Ordering::Relaxed);
    }
}

impl Partition {
    /// Requests a flush if `flush.ms` or `flush.messages` require one, if a waiter still needs one (the disk
    /// was full at the last attempt), or if only epochs or new files are unsynced. Nothing else flushes an
    /// idle log, so its recovery point would lag and its files would stay open.
    pub fn flush_if_due(self: &Arc<Self>, now: MonoTime) {
        if self.idle.can_skip_check(self.log_end()) {
            return;
        }
        // Call the group without the lock: it accesses the log while holding its own lock.
        let group = match &self.state.lock().commit_rule {
            CommitRule::Unreplicated => None,
            CommitRule::Group(events) => Some(events.clone()),
        };
        let events = group.map(|events| events.upgrade());
        events.iter().flatten().for_each(|events| events.on_tick());
        let awaited = events.map(|events| events.is_some_and(|events| events.awaits_flush()));
        let mut state = self.state.lock();
        let since = now.since(state.flush_checked);
        let awaited = awaited.unwrap_or_else(|| !state.submissions.is_empty());
        let epochs_dirty = state.log.recovery_point() < state.log.flushed();
        let metadata_dirty = epochs_dirty || state.log.holds_new_files();
        let due =
            self.health().may_write() && (awaited || metadata_dirty || state.log.flush_due(since));
        if due || !state.log.needs_flush() {
            state.flush_checked = now;
        }
        if due || state.log.needs_flush() {
            self.idle.end();
        }
        let flush = due.then(|| state.flush_request());
        drop(state);
        if let Some(flush) = flush {
            flush.send();
        }
    }

    /// Reopens a log whose last flush ran out of disk space. The surviving records are made durable, and
    /// waiters for the others are notified.
    ///
    /// # Errors
    /// There is still no space, or the disk fails.
    pub(crate) fn reopen_if_full(self: &Arc<Self>, now: Now) -> Result<(), LogError> {
        if !self.is_full() {
            return Ok(());
        }
        let _long = self.long_operation();
        let state = self.state.lock();
        if *state.log.health() != LogHealth::Full || !self.is_full() {
            return Ok(());
        }
        let reopened = state.log.reopen(now).and_then(|mut log| log.flush_now().map(|()| log));
        let log = match reopened {
            Ok(log) => log,
            Err(error) => {
                self.handle_log_error(state, &error);
                return Err(error);
            }
        };
        self.change_health(HealthEvent::Reopened);
        let end = log.log_end();
        tracing::info!(partition = %self.name, %end, "disk space is available again; reopened the log");
        self.install_reopened(state, log);
        Ok(())
    }

    /// Stops the group of a log that must be reopened, which its restart does. Raft notices only its own
    /// failed writes, and not those of retention or compaction.
    pub(crate) fn stop_group_if_full(&self) {
        let state = self.state.lock();
        // Checked under the lock, so that it is not the group of a log that was just reopened.
        let group = match &state.commit_rule {
            CommitRule::Group(events) if *state.log.health() == LogHealth::Full => events.upgrade(),
            _ => None,
        };
        drop(state);
        if let Some(events) = group {
            events.on_flush_failed();
        }
    }

    /// Continues with a log that was opened again from the same directory, and flushed.
    pub(super) fn install_reopened(
        self: &Arc<Self>,
        mut state: StateGuard<'_>,
        log: ottla_storage::PartitionLog,
    ) {
        state.log = log;
        self.on_reopened(state);
    }

    pub(super) fn on_reopened(self: &Arc<Self>, mut state: StateGuard<'_>) {
        let end = state.log.flushed();
        // Pending flushes of the old log must not apply to the reopened one.
        state.flush = Arc::new(LogFlush::new(Arc::downgrade(self)));
        // A rebuilt log may start later than the old one.
        let high_watermark = state.high_watermark.min(end).max(state.log.log_start());
        state.high_watermark = high_watermark;
        state.log.on_high_watermark(high_watermark);
        self.publish_watermarks(&state);
        let (unreplicated, bytes) =
            (matches!(state.commit_rule, CommitRule::Unreplicated), state.bytes_appended);
        // As at startup, when a damaged log could not start the epoch.
        if unreplicated && state.log.latest_epoch() < Some(state.epoch) {
            let (epoch, log_end) = (state.epoch, state.log.log_end());
            state.log.assign_epoch(epoch, log_end);
        }
        // With several replicas the group decides commits, once it has restarted.
        let mut wakeups = if unreplicated {
            self.advance_high_watermark(&mut state, end, bytes)
        } else {
            Wakeups::default()
        };
        wakeups.lost.extend(state.submissions.drain(..).map(|(_, submission)| submission));
        drop(state);
        wakeups.notify();
    }

    /// Whether that flush target is still the partition's, and the partition is not deleted. A deleted
    /// partition's directory has been renamed or removed.
    fn is_current_flush(&self, state: &State, number: u64) -> bool {
        state.flush.number == number && self.health().status() != LogStatus::Deleted
    }

    /// Requests a flush of everything appended so far, regardless of the durability setting.
    pub fn request_flush(&self) {
        let flush = self.state.lock().flush_request();
        flush.send();
    }

    /// Requests a flush if the log needs one although no append waits for it.
    pub(crate) fn flush_unsynced_if_due(&self) {
        if !self.flush_is_free {
            let flush = self.state.lock().unsynced_flush_request();
            flush.into_iter().for_each(FlushRequest::send);
        }
    }

    /// Requests a flush from a group's task. Its outgoing messages are sent first, and on an otherwise idle
    /// disk the flush needs no other thread.
    pub(crate) fn flush_after_sending(self: &Arc<Self>) {
        let flush = self.state.lock().synced_flush_request();
        if let Some(deferred) = flush.defer() {
            inline_scope::defer_flush(deferred);
        }
    }
}

impl FlushTarget for LogFlush {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        let Some(partition) = self.partition.upgrade() else { return FlushJob::default() };
        let mut state = match partition.lock_for_flush() {
            Ok(state) => state,
            Err(mut postponed) => {
                postponed.push(Postponed::Request);
                return FlushJob { up_to: Offset::NONE, ..FlushJob::default() };
            }
        };
        if !partition.is_current_flush(&state, self.number) {
            return FlushJob::default();
        }
        let bytes = state.bytes_appended.saturating_sub(state.bytes_flushing);
        partition.count_backlog(&state, bytes);
        state.bytes_flushing = state.bytes_appended;
        match state.log.begin_flush() {
            Ok(job) => job,
            Err(error) => {
                tracing::error!(partition = %partition.name, %error, "cannot start a flush");
                let job = FlushJob { up_to: state.log.flushed(), ..FlushJob::default() };
                // On a full disk, the next append or periodic maintenance retries the flush.
                partition.handle_log_error(state, &error);
                job
            }
        }
    }

    fn complete(&self, job: FlushJob, result: io::Result<()>) {
        let (number, has_begun) = (self.number, job.up_to != Offset::NONE);
        let Some(partition) = self.partition.upgrade().filter(|_| has_begun) else { return };
        match partition.lock_for_flush() {
            Ok(state) => partition.complete_flush(state, number, &job, result),
            Err(mut postponed) => postponed.push(Postponed::Completion { number, job, result }),
        }
    }
}

impl Partition {
    pub(super) fn complete_flush(
        &self,
        mut state: StateGuard<'_>,
        number: u64,
        job: &FlushJob,
        result: io::Result<()>,
    ) {
        if !self.is_current_flush(&state, number) {
            return;
        }
        let completed = match result {
            Ok(()) => state.log.complete_flush(job.up_to),
            Err(error) => {
                state.log.fail_flush(&error);
                Err(LogError::Io {
                    action: "sync",
                    path: state.log.dir().to_path_buf(),
                    source: error,
                })
            }
        };
        match completed {
            Ok(()) => match state.commit_rule.clone() {
                CommitRule::Unreplicated => {
                    let bytes = state.bytes_flushing;
                    // The log may have been emptied since the flush began.
                    let flushed = job.up_to.min(state.log.flushed());
                    let wakeups = self.advance_high_watermark(&mut state, flushed, bytes);
                    drop(state);
                    wakeups.notify();
                }
                CommitRule::Group(events) => {
                    let flushed = state.log.flushed();
                    drop(state);
                    if let Some(events) = events.upgrade() {
                        events.on_flushed(flushed);
                    }
                }
            },
            Err(_) if *state.log.health() == LogHealth::Full => {
                self.change_health(HealthEvent::DiskFull);
                state.dir_handle.health.record_failed_sync();
                let rule = state.commit_rule.clone();
                drop(state);
                if let CommitRule::Group(events) = rule
                    && let Some(events) = events.upgrade()
                {
                    // The replica reopens its log when it is restarted.
                    events.on_flush_failed();
                }
            }
            Err(error) => {
                tracing::error!(partition = %self.name, %error, "flush failed");
                // After any other error, the data past the last successful flush is permanently unknown.
                let fault = match state.log.health() {
                    LogHealth::Offline(cause) => cause.disk_fault().cloned(),
                    _ => error.disk_fault(),
                };
                match fault {
                    Some(fault) => state.dir_handle.sync_failed(&fault),
                    None => state.dir_handle.health.record_failed_sync(),
                }
                drop(state);
                self.take_offline();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use ottla_protocol::model::{
        LeaderEpoch, MonoTime, NodeId, Now, Timestamp, TopicPartition, Uuid,
    };
    use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, NewRecord};
    use ottla_storage::flush::{FlushCoordinator, SyncPolicy};
    use ottla_storage::fs::FileSystem;
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
    use ottla_storage::log_dir::DirHealth;
    use ottla_storage::{
        AppendOrigin, LeaderBatch, LogResources, LogSettings, OpenContext, PartitionLog,
    };

    use super::*;
    use crate::dir_handle::LogDirHandle;
    use crate::executor::wait::Countdown;
    use crate::partition::{
        AckLevel, Backpressure, Outcome, PartitionParts, ReplicationMode, Submission,
        SubmittedBatch,
    };

    const DIR: &str = "/data/topic-0";

    fn now() -> Now {
        Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall: Timestamp(0) }
    }

    /// A new partition, of which nothing is durable yet.
    fn new_partition(fs: &SimFileSystem) -> (Arc<Partition>, LogDirHandle) {
        let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
        let dir = Path::new("/data");
        let policy = SyncPolicy { always_per_file_max: 100, per_file_max: 100 };
        let home = LogDirHandle {
            flusher: FlushCoordinator::manual(Arc::clone(&fs), dir.into(), policy),
            health: Arc::new(DirHealth::new(dir.into())),
            failure_signal: Arc::default(),
        };
        let now = Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall: Timestamp(0) };
        let context = OpenContext::new(now, LogResources::new(8, 1 << 20));
        let log = PartitionLog::create(fs, DIR.into(), LogSettings::default(), &context).unwrap();
        let partition = Partition::new(PartitionParts {
            name: TopicPartition::new("topic", 0),
            topic_id: Uuid::from_u128(1),
            node: NodeId(1),
            log,
            epoch: LeaderEpoch(0),
            replication: ReplicationMode::Single,
            durability: Durability::Fsync,
            dir_handle: home.clone(),
            flush_is_free: false,
        });
        (partition, home)
    }

    fn roll(log: &mut PartitionLog) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(0))).unwrap();
        log.append_as_follower(&builder.build().unwrap(), now()).unwrap();
        log.roll(now()).unwrap();
    }

    /// Renames the partition's directory, as a deletion does.
    fn delete(fs: &SimFileSystem, partition: &Partition) {
        partition.mark_deleted();
        fs.rename(Path::new(DIR), Path::new("/data/topic-0.1-delete")).unwrap();
    }

    /// Submits one record with acks=all.
    fn submit(partition: &Arc<Partition>) -> (Arc<Submission>, Arc<Countdown>) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(0))).unwrap();
        let bytes = builder.build().unwrap();
        let batch = LeaderBatch {
            header: BatchHeader::parse(&bytes).unwrap(),
            payload: bytes.slice(HEADER..),
        };
        let batch =
            SubmittedBatch { batch, origin: AppendOrigin::Client, frame_bytes: bytes.len() };
        let wait = Countdown::held();
        let submission = partition.submit(batch, now(), AckLevel::Committed, Some(&wait));
        wait.done();
        (submission, wait)
    }

    #[test]
    fn a_single_replica_commits_only_what_it_has_flushed() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let (flushed, wait) = submit(&partition);
        assert!(!wait.is_done());
        assert_eq!((partition.high_watermark(), partition.log_end()), (Offset(0), Offset(1)));
        home.flusher.flush_pending();
        assert!(wait.is_done() && matches!(flushed.outcome(), Outcome::Committed(_)));

        let (unflushed, wait) = submit(&partition);
        partition.take_offline();
        assert!(wait.is_done() && matches!(unflushed.outcome(), Outcome::Unknown(_)));
        assert!(!unflushed.lost_leader(), "no other leader is to be expected");

        let (late, wait) = submit(&partition);
        assert!(wait.is_done() && late.take_immediate_rejection().is_some());
    }

    #[test]
    fn a_flush_passes_a_long_operation_by_and_follows_it() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let (_, first) = submit(&partition);
        // On this thread, a wait for the lock would never end.
        partition.inspect_unbounded(|_, _| home.flusher.flush_pending()).unwrap();
        assert!(!first.is_done() && home.flusher.flush_pending() && first.is_done());

        let (_, second) = submit(&partition);
        let flush = Arc::clone(&partition.state.lock().flush);
        let job = flush.begin();
        let complete = |_: &PartitionLog, _| (flush.complete(job, Ok(())), second.is_done()).1;
        assert!(!partition.inspect_unbounded(complete).unwrap() && second.is_done());
    }

    #[test]
    fn a_flush_from_before_a_reset_commits_nothing() {
        let (partition, _) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let _lost = submit(&partition);
        let flush = Arc::clone(&partition.state.lock().flush);
        let job = flush.begin();
        partition.reset_log(Offset::ZERO, now()).unwrap();
        flush.complete(job, Ok(()));
        assert_eq!(partition.high_watermark(), Offset::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_by_its_total_size_and_for_two_minutes_at_most() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let busy = |batches| Backpressure::of(std::iter::repeat_n((&partition, 10), batches));
        home.flusher.disk_queue().fix_limit(Some(20));
        assert!(busy(3).is_none(), "the disk is idle");
        let _unflushed = submit(&partition);
        partition.state.lock().bytes_flushing = u64::MAX;
        assert!(busy(2).is_none());
        let began = tokio::time::Instant::now();
        busy(3).unwrap().wait().await;
        assert_eq!(began.elapsed().as_secs(), 120);
    }

    #[test]
    fn a_heavy_page_cache_topic_is_paced_once_its_disk_has_synced_appends() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        partition.reconfigure(LogSettings::default(), Durability::PageCache, LeaderEpoch(0));
        let queue = home.flusher.disk_queue();
        queue.fix_limit(Some(20));
        let append = || {
            assert!(matches!(submit(&partition).0.outcome(), Outcome::Committed(_)));
            (partition.busy_disk(100).is_some(), home.flusher.flush_pending())
        };
        assert_eq!(append(), (false, false));
        partition.reconfigure(LogSettings::default(), Durability::Fsync, LeaderEpoch(0));
        let _synced = submit(&partition);
        home.flusher.flush_pending();
        partition.reconfigure(LogSettings::default(), Durability::PageCache, LeaderEpoch(0));
        assert_eq!(append(), (true, true));
        assert!(partition.busy_disk(100).is_none());
    }

    #[test]
    fn switching_to_fsync_flushes_acknowledged_records() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let flushed_with = |durability| {
            partition.reconfigure(LogSettings::default(), durability, LeaderEpoch(0));
            home.flusher.flush_pending();
            partition.inspect(|log, _| log.flushed()).unwrap()
        };
        flushed_with(Durability::PageCache);
        assert!(matches!(submit(&partition).0.outcome(), Outcome::Committed(_)));
        assert_eq!(flushed_with(Durability::PageCache), Offset(0));
        assert_eq!(flushed_with(Durability::Fsync), Offset(1));
    }

    #[test]
    fn an_idle_log_is_checked_less_often() {
        let idle = IdleTracker::default();
        let checked =
            |checks: u32, end| (0..checks).filter(|_| !idle.can_skip_check(Offset(end))).count();
        assert_eq!(checked(5, 7), 5, "the last append may leave something to do");
        assert_eq!(checked(60, 7), 4);
        assert_eq!(checked(5, 8), 5, "the log has grown");
        assert_eq!(checked(60, 8), 4);
        idle.end();
        assert_eq!(checked(5, 8), 5, "work ends the idle state");
    }

    /// Otherwise ten thousand partitions would leave no file descriptors for clients.
    #[test]
    fn an_unused_new_log_closes_its_files() {
        let (partition, home) = new_partition(&SimFileSystem::new(1, SimOptions::default()));
        let holds = || partition.maintain(|log, _| log.holds_new_files()).unwrap();
        assert!(holds());
        partition.flush_if_due(now().mono);
        home.flusher.flush_pending();
        assert!(!holds());
    }

    #[test]
    fn a_flush_of_a_deleted_partition_does_not_fail_its_directory() {
        let fs = SimFileSystem::new(1, SimOptions::default());
        let (partition, home) = new_partition(&fs);
        partition.request_flush();
        while home.flusher.waiting() > 0 {
            home.flusher.flush_pending();
        }
        // The directory entries of the new segment are not durable.
        partition.maintain(|log, _| roll(log)).unwrap();
        partition.request_flush();
        delete(&fs, &partition);
        home.flusher.flush_pending();
        assert_eq!(
            home.health.reason(),
            None,
            "a flush queued before the deletion is no disk failure"
        );

        let fs = SimFileSystem::new(2, SimOptions::default());
        let (partition, home) = new_partition(&fs);
        let flush = Arc::clone(&partition.state.lock().flush);
        let job = flush.begin();
        delete(&fs, &partition);
        let synced = job.dirs.iter().try_for_each(|dir| fs.sync_dir(dir));
        assert!(synced.is_err(), "the job's directory is deleted");
        flush.complete(job, synced);
        assert_eq!(home.health.reason(), None, "a flush during the deletion is no disk failure");
    }
}
