//! Manages the share partitions of the partitions that this broker leads (Kafka's `SharePartitionManager`).
//!
//! Loads share partitions from their coordinators while members read them, and expires acquisition locks. It
//! does not decide which member gets a record (see `ottla_share::partition`) or handle the wire protocol.
//!
//! Invariant: a share partition is loaded at most once, in the epoch in which this broker leads its
//! partition.

mod batch_scan;
mod cache;
mod dead_letters;
mod delivery;
pub mod group_config;
mod handle;
pub mod persister;
mod remote;
pub mod sessions;
mod wait_queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{ConfigResource, ResourceType};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{RoundFailures, Subject, Task};
use ottla_platform::limits::{Limit, LimitUsage};
use ottla_platform::live_config::LiveConfig;
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::memory::{Pool, Reservation};
use ottla_platform::preemption::preemptible;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::messages::{ShareDeliveryStats, ShareWait};
use ottla_protocol::model::{MonoTime, TopicName};
use ottla_replication::lock::Mutex;
use ottla_replication::partition::Partition;
use ottla_share::partition::{
    Arrivals, Departure, Limits, RecordCounts, SharePartition, wall_time,
};
use ottla_share::state::SharePartitionKey;
use tokio::sync::Notify;

use cache::SharePartitionCache;
pub use cache::{LoadFuture, LoadResult};
pub use delivery::{ConfirmedDelivery, Delivery, Records};
use group_config::{ShareGroupConfig, StartPosition};
use handle::WRITE_OVERDUE;
pub use handle::{
    AcquireRequest, AcquireResult, ShareHandle, WaitGuard, WriteErrors, to_fetch_error,
};
use persister::{LoadedState, StatePersister};
pub use remote::{RemoteDeadlines, RemoteRecords};
use sessions::ShareSessions;

/// The delay before a failed state write is retried.
const WRITE_RETRY_BACKOFF: Duration = Duration::from_millis(500);
const MISSING_STATE_BACKOFF: Duration = Duration::from_secs(1);

/// All share partitions that are loaded on this broker.
#[derive(Debug)]
pub struct SharePartitionManager {
    pub persister: Arc<StatePersister>,
    pub sessions: ShareSessions,
    topics: Arc<Topics>,
    leaders: Arc<Leaders>,
    config: Arc<LiveConfig>,
    clock: Clock,
    remote: Arc<dyn RemoteRecords>,
    cache: SharePartitionCache,
    /// Of the evicted share partitions whose groups have a delay.
    arrivals: Mutex<BTreeMap<SharePartitionKey, (Arrivals, Reservation)>>,
    memory: Pool,
    /// The time of the next check for expired locks.
    next_expiry: Mutex<Option<MonoTime>>,
    earlier: Notify,
    fetch_errors: LogLimiter<ErrorCode>,
    /// Why dead letters were dropped, until that is reported.
    dropped: Mutex<BTreeMap<Subject, String>>,
}

/// Statistics of one share partition, for operators.
#[derive(Clone, Debug)]
pub struct SharePartitionStats {
    pub key: SharePartitionKey,
    pub topic: TopicName,
    pub counts: RecordCounts,
    /// The number of dead letters written since this broker became the leader.
    pub dead_letters: i64,
    pub wait: Option<ShareWait>,
}

impl SharePartitionStats {
    /// The statistics as reported to clients.
    #[must_use]
    pub fn work(&self) -> ShareDeliveryStats {
        ShareDeliveryStats {
            locked: self.counts.locked,
            waiting: self.counts.waiting,
            max_deliveries: self.counts.deliveries.into(),
            dead_letters: self.dead_letters,
            pending_dead_letters: Some(self.counts.archiving),
            wait: self.wait,
        }
    }
}

impl SharePartitionManager {
    #[must_use]
    pub fn new(
        persister: StatePersister,
        topics: &Arc<Topics>,
        leaders: &Arc<Leaders>,
        config: &Arc<LiveConfig>,
        remote: Arc<dyn RemoteRecords>,
        memory: &Pool,
    ) -> Self {
        let sessions_max = config.get().broker.shares.sessions_max as usize;
        Self {
            clock: Arc::clone(&persister.clock),
            persister: Arc::new(persister),
            sessions: ShareSessions::new(sessions_max),
            topics: Arc::clone(topics),
            leaders: Arc::clone(leaders),
            config: Arc::clone(config),
            remote,
            cache: SharePartitionCache::default(),
            arrivals: Mutex::default(),
            memory: memory.clone(),
            next_expiry: Mutex::default(),
            earlier: Notify::new(),
            fetch_errors: LogLimiter::default(),
            dropped: Mutex::default(),
        }
    }

    /// The error code for a ShareFetch response. Logs a cause that this code hides.
    pub fn fetch_error(&self, group: &str, cause: ErrorCode) -> ErrorCode {
        let code = to_fetch_error(cause);
        if code == ErrorCode::UnknownServerError
            && let Some(suppressed) = self.fetch_errors.record(cause, self.clock.now().mono)
        {
            tracing::warn!(group, %cause, suppressed, "cannot fetch records for a share group");
        }
        code
    }

    /// The group's current effective configuration.
    #[must_use]
    pub fn group_config(&self, group: &str) -> ShareGroupConfig {
        ShareGroupConfig::resolve(group, &self.config.get().broker.shares, &self.leaders.image())
    }

    /// Returns the share partition, loading it from its coordinator if needed. The load continues even if the
    /// result is not awaited.
    pub fn open(
        self: &Arc<Self>,
        key: &SharePartitionKey,
        partition: &Arc<Partition>,
        config: &ShareGroupConfig,
    ) -> LoadFuture {
        let (opening, is_new) = self.cache.open(key, partition, || {
            let load = Arc::clone(self).load(key.clone(), Arc::clone(partition), config.clone());
            Box::pin(load)
        });
        if is_new {
            let (manager, opening, group) =
                (Arc::clone(self), opening.clone(), Arc::clone(&key.group));
            // Load in a separate task: the request may complete with other partitions' records, or be
            // cancelled.
            tokio::spawn(preemptible(async move {
                if opening.await.is_ok() {
                    manager.evict_idle(&group);
                }
            }));
        }
        opening
    }

    /// Checks with their coordinators that the loaded ones of these share partitions are still current. The
    /// session of a vanished member keeps one loaded while its group is moved or deleted; the check ends it,
    /// so that the next [`Self::open`] loads the new state.
    pub async fn revalidate(self: &Arc<Self>, keys: Vec<SharePartitionKey>) {
        let now = self.clock.now().mono;
        let writes = keys.into_iter().filter_map(|key| {
            let handle = self.cache.loaded(&key)?;
            let written = handle.revalidate(now)?;
            self.persist(&handle);
            Some(written)
        });
        let writes: Vec<_> = writes.collect();
        if writes.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            _ = join_all(writes) => {}
            // A partition whose write is overdue delivers nothing, and the others need not wait for it.
            () = self.clock.sleep_until(now.plus(WRITE_OVERDUE)) => {}
        }
    }

    async fn load(
        self: Arc<Self>,
        key: SharePartitionKey,
        partition: Arc<Partition>,
        config: ShareGroupConfig,
    ) -> LoadResult {
        if !partition.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let epoch = partition.leader_epoch();
        let state = self.persister.read(&key, epoch).await?;
        if state.is_missing() {
            return Err(self.report_missing_state(&key, &partition).await);
        }
        let LoadedState { state_epoch, start, batches } = state;
        let is_new = start < 0;
        let start = if is_new { self.initial_offset(&partition, &config).await? } else { start };
        let mut records = SharePartition::restore(start, &batches, self.clock.now());
        if let Some((arrivals, _)) = self.arrivals.lock().remove(&key) {
            records.set_arrivals(arrivals);
        }
        if let Some(warning) = self.retention_warning(&partition.name().topic, &config.limits) {
            tracing::warn!(group = %key.group, "{warning}");
        }
        if is_new {
            // Persist the start offset, so that the next leader uses it even if more records are produced
            // meanwhile.
            records.mark_start_dirty();
        }
        let handle = ShareHandle::new(key, partition, (epoch, state_epoch), records, &self.memory);
        self.persist(&handle);
        // Records that an earlier leader began to archive may not have dead letters yet.
        self.write_dead_letters(&handle);
        Ok(handle)
    }

    /// A new start offset could skip unfinished records, so nothing is delivered until an operator sets one.
    async fn report_missing_state(
        &self,
        key: &SharePartitionKey,
        partition: &Partition,
    ) -> ErrorCode {
        let code = ErrorCode::GroupIdNotFound;
        let subject = Subject::partition(partition.name());
        let cause =
            "__share_group_state lacks it, so the group gets no records until a seek with --topic";
        self.persister.failures.of(Task::ShareStateLost).fail(&subject, &cause);
        let now = self.clock.now().mono;
        if let Some(suppressed) = self.fetch_errors.record(code, now) {
            tracing::warn!(group = %key.group, partition = %partition.name(), suppressed,
                "cannot find the progress of a share group: {cause}");
        }
        // The members' next fetches wait for this load, instead of starting another.
        self.clock.sleep_until(now.plus(MISSING_STATE_BACKOFF)).await;
        code
    }

    fn retention_warning(&self, topic: &str, limits: &Limits) -> Option<String> {
        if limits.waits.backoff.is_zero() && limits.waits.delay.is_zero() {
            return None;
        }
        let overrides =
            self.leaders.image().configs(&ConfigResource::new(ResourceType::Topic, topic)).cloned();
        let config = self.config.get().topic(&overrides.unwrap_or_default()).ok()?;
        let retention = config.retention.filter(|_| config.cleanup_policy.delete)?;
        limits.waits.retention_warning(limits.deliveries_max, topic, retention)
    }

    /// The start offset for a group that has not read the partition yet.
    async fn initial_offset(
        &self,
        partition: &Arc<Partition>,
        config: &ShareGroupConfig,
    ) -> Result<i64, ErrorCode> {
        if let Some(flush) = partition.pending_flush() {
            flush.wait().await;
        }
        let marks = partition.watermarks();
        let start = match config.start(self.clock.now().wall) {
            StartPosition::Earliest => marks.log_start,
            StartPosition::Latest => marks.high_watermark,
            StartPosition::Since(time) => {
                let found = self.remote.offset_for_time(partition, time).await?;
                found.unwrap_or(marks.high_watermark)
            }
        };
        Ok(start.get())
    }

    /// Persists pending changes in the background.
    pub fn persist(self: &Arc<Self>, handle: &Arc<ShareHandle>) {
        if handle.begin_writing() {
            let (manager, handle) = (Arc::clone(self), Arc::clone(handle));
            tokio::spawn(preemptible(async move {
                while let Some(written) = handle.write_next(&manager.persister).await {
                    manager.schedule_expiry(handle.next_due());
                    if written {
                        // The archiving state is now persisted. Do not wait for the loop to end: a busy
                        // partition always has changes.
                        manager.write_dead_letters(&handle);
                    } else {
                        let retry_at = manager.clock.now().mono.plus(WRITE_RETRY_BACKOFF);
                        manager.clock.sleep_until(retry_at).await;
                    }
                }
                manager.evict_idle(&handle.key().group);
            }));
        }
    }

    fn write_dead_letters(self: &Arc<Self>, handle: &Arc<ShareHandle>) {
        if handle.begin_dead_lettering() {
            tokio::spawn(preemptible(Arc::clone(self).drain_dead_letters(Arc::clone(handle))));
        }
    }

    /// Schedules a check for a lock or a wait that ends at `deadline`.
    pub fn schedule_expiry(&self, deadline: Option<MonoTime>) {
        let Some(deadline) = deadline else { return };
        let mut next = self.next_expiry.lock();
        if next.is_none_or(|next| deadline < next) {
            *next = Some(deadline);
            self.earlier.notify_one();
        }
    }

    /// Releases records whose locks have expired, until the broker stops.
    pub async fn run(self: Arc<Self>, mut stopping: StopSignal) {
        loop {
            let next = *self.next_expiry.lock();
            let due = async {
                match next {
                    Some(next) => self.clock.sleep_until(next).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.earlier.notified() => continue,
                () = due => {}
            }
            *self.next_expiry.lock() = None;
            self.tick();
        }
    }

    fn tick(self: &Arc<Self>) {
        self.evict_stale();
        let now = self.clock.now().mono;
        for handle in self.cache.all() {
            let config = self.group_config(&handle.key().group);
            handle.tick(now, &config.limits);
            self.persist(&handle);
            self.schedule_expiry(handle.deadline());
        }
    }

    /// Releases the records of a member that has left this broker. Leaders evict the share partitions that a
    /// group no longer reads, so that its offsets can be reset.
    pub fn release_member(self: &Arc<Self>, group: &str, member: &str, departure: Departure) {
        let limits = self.group_config(group).limits;
        let of_group = self.cache.all().into_iter().filter(|handle| *handle.key().group == *group);
        for handle in of_group {
            handle.release_member(self.clock.now().mono, member, departure, &limits);
            self.persist(&handle);
        }
    }

    /// Closes the share sessions of a closed connection.
    pub fn disconnected(self: &Arc<Self>, connection: u64) {
        for (group, member) in self.sessions.disconnected(connection) {
            self.release_member(&group, &member, Departure::Lost);
            self.evict_idle(&group);
        }
    }

    /// Evicts the fully persisted share partitions of a group that has no sessions.
    pub fn evict_idle(&self, group: &str) {
        if self.sessions.has_group(group) {
            return;
        }
        self.cache.evict_if(|handle| {
            let is_closed = *handle.key().group == *group && handle.close_if_idle();
            if is_closed && let Some(arrivals) = handle.arrivals() {
                let memory = self.memory.charge(Arrivals::BYTES_MAX);
                self.arrivals.lock().insert(handle.key().clone(), (arrivals, memory));
            }
            is_closed
        });
    }

    /// Evicts share partitions whose leader has changed or whose topic was deleted.
    fn evict_stale(&self) {
        let is_led = |handle: &ShareHandle| {
            self.partition(handle.key()).is_ok_and(|now| handle.serves(&now))
        };
        let mut stale = self.cache.all();
        stale.retain(|handle| !is_led(handle));
        self.cache.evict(&stale);
        self.arrivals.lock().retain(|key, _| {
            self.partition(key).is_ok()
                && !self.group_config(&key.group).limits.waits.delay.is_zero()
        });
    }

    /// Statistics of all loaded share partitions.
    #[must_use]
    pub fn stats(&self) -> Vec<SharePartitionStats> {
        let named = self.cache.all().into_iter().map(|handle| SharePartitionStats {
            key: handle.key().clone(),
            topic: Arc::clone(&handle.partition().name().topic),
            counts: handle.counts(),
            dead_letters: handle.dead_letters(),
            wait: handle.next_due().map(|due| ShareWait {
                next_due: wall_time(due, self.clock.now()).get(),
                holds_back_new_records: handle
                    .holds_back_new_records(&self.group_config(&handle.key().group).limits),
            }),
        });
        named.collect()
    }

    /// How close the sessions and the records in backoff are to their limits.
    pub fn limit_usage(&self) -> impl Iterator<Item = LimitUsage> {
        let backoffs = self.cache.all().into_iter().map(|handle| {
            let max = self.group_config(&handle.key().group).limits.locks_max;
            (handle.in_backoff().unsigned_abs(), max.unsigned_abs())
        });
        let sessions = (self.sessions.counts().0 as u64, self.sessions.max() as u64);
        LimitUsage::fullest(Limit::ShareBackoff, backoffs)
            .into_iter()
            .chain(LimitUsage::fullest(Limit::ShareSessions, [sessions]))
    }

    /// The partitions for which `cause` finds an error. Groups are not named, since a client that may see
    /// the cluster's health need not be allowed to describe them.
    #[must_use]
    pub fn failed_writes(&self, cause: fn(WriteErrors) -> Option<String>) -> RoundFailures {
        let failed = self.cache.all().into_iter().filter_map(|handle| {
            let cause = cause(handle.write_errors())?;
            Some((Subject::partition(handle.partition().name()), cause))
        });
        failed.collect()
    }

    /// The partitions that have dropped dead letters since the last call.
    #[must_use]
    pub fn take_dropped_dead_letters(&self) -> RoundFailures {
        std::mem::take(&mut *self.dropped.lock()).into_iter().collect()
    }

    /// Looks up a partition that this broker leads.
    ///
    /// # Errors
    /// The partition does not exist, or another broker leads it.
    pub fn partition(&self, key: &SharePartitionKey) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.topics.by_id(key.topic).ok_or(ErrorCode::UnknownTopicId)?;
        topic.leader_partition(key.partition).map_err(|none| none.code())
    }
}

#[cfg(test)]
mod tests;
