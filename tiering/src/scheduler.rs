//! Schedules check, upload and deletion rounds for the partitions that this broker leads.
//!
//! Scans for partitions periodically, and when a topic's tiered storage config changes. Rounds run
//! concurrently up to a limit for each kind, with backoff after failures. `crate::worker` implements a round.
//! Invariants: a partition runs one round at a time; shutdown does not wait for running rounds.

mod replicas;
mod reporting;
mod restore_check;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker_metadata::topics::{TopicEntry, Topics};
use ottla_config::tiered_storage::RetryConfig;
use ottla_object_store::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::failures::TaskFailures;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::metrics::Metrics;
use ottla_platform::preemption::preemptible;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::StopSignal;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{MonoTime, NodeId, TopicPartition, Uuid};
use ottla_replication::partition::Partition;
use ottla_tiering_model::UploadState;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, Id, JoinSet};

pub use self::restore_check::RestoreCheck;
use crate::context::TieringContext;
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::outage::OutageBackoff;
use crate::policy::TieringPolicy;
use crate::purge::{self, PurgeQueue};
use crate::rate_limit::RateLimiter;
use crate::reader::RemoteReader;
use crate::stats::{DeleteLag, ThrottleStats, TieringStats};
use crate::worker::{PartitionWorker, RoundKind, RoundOutcome};

/// The number of partitions checked concurrently. A check needs brief disk I/O.
const CHECKS_MAX: usize = 8;
/// The number of partitions that are compared with the store concurrently, which takes one small request.
const VERIFICATIONS_MAX: usize = 32;
/// How soon a replica that is behind the store is looked at again: it takes no writes as the leader.
const BEHIND_INTERVAL: Duration = Duration::from_secs(1);

/// The constructor arguments of `Tiering`.
#[derive(Debug)]
pub struct TieringParts {
    pub store: Arc<dyn ObjectStore>,
    pub reader: RemoteReader,
    pub failures: TaskFailures,
    pub topics: Arc<Topics>,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub node: NodeId,
    pub metrics: Arc<Metrics>,
}

/// Runs one broker's uploads and remote deletions.
#[derive(Debug)]
pub struct Tiering {
    context: Arc<TieringContext>,
    topics: Arc<Topics>,
    purge_queue: OnceLock<Arc<dyn PurgeQueue>>,
    wake: Notify,
    /// The replicas that were behind the store at startup, and have not caught up yet.
    behind: parking_lot::Mutex<Vec<Arc<Partition>>>,
}

impl Tiering {
    #[must_use]
    pub fn new(parts: TieringParts) -> Arc<Self> {
        let TieringParts {
            store,
            reader,
            failures,
            topics,
            config,
            host,
            clock,
            random,
            node,
            metrics,
        } = parts;
        let (rate_limiter, stats) = (RateLimiter::default(), TieringStats::default());
        let context = TieringContext {
            store,
            reader,
            failures,
            config,
            clock,
            host,
            random,
            node,
            metrics,
            rate_limiter,
            stats,
            is_suspended: AtomicBool::new(false),
        };
        Arc::new(Self {
            context: Arc::new(context),
            topics,
            purge_queue: OnceLock::new(),
            wake: Notify::new(),
            behind: parking_lot::Mutex::default(),
        })
    }

    /// Sets the source of deleted topics to purge. Call it before [`Self::run`].
    pub fn set_purge_queue(&self, queue: Arc<dyn PurgeQueue>) {
        drop(self.purge_queue.set(queue));
    }

    /// Scans for work now, without waiting for the next interval.
    pub fn wake_up(&self) {
        self.wake.notify_one();
    }

    /// Starts no more rounds until [`Self::resume`]: another cluster may own the objects by now.
    pub fn suspend(&self) {
        self.context.is_suspended.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.context.is_suspended.load(Ordering::Relaxed)
    }

    /// Resumes work, once this cluster is known to own the objects.
    pub fn resume(&self) {
        if self.context.is_suspended.swap(false, Ordering::Relaxed) {
            self.wake_up();
        }
    }

    /// The remote segments of a topic that this broker has yet to delete.
    #[must_use]
    pub fn delete_lag(&self, topic: &str) -> DeleteLag {
        self.context.stats.delete_lag(topic)
    }

    /// The number of partitions that are uploading.
    #[must_use]
    pub fn uploads(&self) -> usize {
        self.context.stats.uploads()
    }

    #[must_use]
    pub fn throttled(&self) -> ThrottleStats {
        self.context.stats.throttle_stats()
    }

    /// Waits until the rate limit, which the backup shares, admits an upload of `bytes`.
    pub async fn throttle_upload(&self, bytes: u64) {
        self.context.throttle_upload(bytes).await;
    }

    /// Works until the broker stops.
    pub fn run(self: Arc<Self>, stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let purge = async {
                if let Some(queue) = self.purge_queue.get() {
                    purge::run(&self.context, Arc::clone(queue), stopping.clone()).await;
                }
            };
            tokio::join!(purge, self.run_rounds(stopping.clone()));
        })
    }

    async fn run_rounds(&self, mut stopping: StopSignal) {
        let mut scheduler = Scheduler::default();
        let mut running: JoinSet<(PartitionWorker, Result<RoundOutcome, TieringError>)> =
            JoinSet::new();
        let mut scan_at = self.context.clock.now().mono;
        loop {
            let now = self.context.clock.now().mono;
            let config = self.context.config.get();
            let remote = &config.broker.remote;
            if now >= scan_at {
                scan_at = now.plus(self.scan_partitions(&mut scheduler).min(remote.task_interval));
            }
            let backoff =
                |failures| retry_backoff(&remote.retry, failures, self.context.random.next_u64());
            let limit = |kind| match kind {
                _ if self.is_suspended() => 0,
                RoundKind::Check => CHECKS_MAX,
                RoundKind::Verify => VERIFICATIONS_MAX,
                RoundKind::Upload => remote.uploads_max as usize,
                RoundKind::Delete => remote.deletions_max as usize,
            };
            while let Some((key, kind, leader, rules, mut worker)) = scheduler.next(now, limit) {
                let context = Arc::clone(&self.context);
                let round = running.spawn(preemptible(async move {
                    let result = Box::pin(worker.run_round(&context, &leader, &rules, kind)).await;
                    (worker, result)
                }));
                scheduler.on_started(key, kind, round, now, backoff);
            }
            self.context.stats.set_uploads(scheduler.count(RoundKind::Upload));
            // If all slots are taken, the end of a round wakes the loop.
            let until = scheduler.next_due(now, limit).map_or(scan_at, |due| due.min(scan_at));
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                Some(ended) = running.join_next_with_id() => {
                    let now = self.context.clock.now().mono;
                    match ended {
                        Ok((id, (worker, result))) => {
                            scheduler.report(&self.context.failures, id, &worker, &result);
                            scheduler.on_finished(id, worker, result, now, backoff)
                        }
                        Err(error) if error.is_cancelled() => scheduler.on_aborted(error.id(), now),
                        Err(error) => {
                            scheduler.on_aborted(error.id(), now.plus(remote.retry.backoff_max))
                        }
                    }
                }
                () = self.wake.notified() => scan_at = now,
                () = self.topics.tiering_changed() => scan_at = now,
                () = self.context.clock.sleep_until(until) => {}
            }
        }
    }

    /// Registers the partitions that may have tiered storage work. Returns how soon their upload bounds
    /// require the next scan.
    fn scan_partitions(&self, scheduler: &mut Scheduler) -> Duration {
        let (mut found, mut interval) = (HashSet::new(), Duration::MAX);
        let topics = self.topics.all();
        for topic in &topics {
            let rules = TieringPolicy::from_config(&topic.config);
            interval = interval.min(rules.check_interval().unwrap_or(Duration::MAX));
            for (_, partition) in topic.partitions() {
                if partition.is_leader() && (rules.is_tiered || has_remote_objects(partition)) {
                    let key = key_of(topic, partition);
                    scheduler.register(
                        key.clone(),
                        Arc::clone(partition) as Arc<dyn LeaderPartition>,
                        rules,
                    );
                    found.insert(key);
                }
            }
        }
        // Their new leader reports the delete lag from now on.
        scheduler
            .retain(&found, |name| self.context.stats.set_delete_lag(name, DeleteLag::default()));
        scheduler.forget_failures(&self.context.failures);
        let mut behind = self.behind.lock();
        behind.retain(|one| one.health().may_read() && one.newer_list().is_some());
        if behind.is_empty() { interval } else { interval.min(BEHIND_INTERVAL) }
    }
}

fn key_of(topic: &TopicEntry, partition: &Partition) -> PartitionKey {
    PartitionKey { topic: topic.id, name: partition.name().clone() }
}

/// Whether a partition with tiered storage disabled still has objects in the store.
fn has_remote_objects(partition: &Partition) -> bool {
    if partition.newer_list().is_some() {
        return true;
    }
    let state = partition.remote_state();
    state.is_some_and(|state| {
        UploadState::decode(&state.upload_state)
            .is_ok_and(|upload_state| upload_state != UploadState::default())
    })
}

/// The backoff after this many consecutive failures.
fn retry_backoff(retry: &RetryConfig, failures: u32, random: u64) -> Duration {
    let doubled =
        Backoff::new(retry.backoff, retry.backoff_max).delay_after(failures.saturating_sub(1));
    // From -1 to 1.
    let spread = (random >> 11) as f64 / (1u64 << 52) as f64 - 1.0;
    doubled.mul_f64((1.0 + retry.jitter * spread).max(0.0))
}

/// Identifies a partition. A recreated partition with the same name has a different key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PartitionKey {
    topic: Uuid,
    name: TopicPartition,
}

struct Entry {
    leader: Arc<dyn LeaderPartition>,
    rules: TieringPolicy,
    /// `None` while a round runs.
    worker: Option<PartitionWorker>,
    /// The kind of round that the partition is queued for.
    queued: Option<RoundKind>,
    failures: u32,
    not_before: MonoTime,
}

/// A round in progress.
struct RunningRound {
    key: PartitionKey,
    kind: RoundKind,
    task: AbortHandle,
}

/// The registered partitions, their queues and the running rounds.
#[derive(Default)]
struct Scheduler {
    entries: HashMap<PartitionKey, Entry>,
    queues: HashMap<RoundKind, VecDeque<PartitionKey>>,
    running: HashMap<Id, RunningRound>,
    outage: OutageBackoff,
}

type ScheduledRound =
    (PartitionKey, RoundKind, Arc<dyn LeaderPartition>, TieringPolicy, PartitionWorker);

impl Scheduler {
    /// Registers or updates a partition, and queues a check.
    fn register(
        &mut self,
        key: PartitionKey,
        leader: Arc<dyn LeaderPartition>,
        rules: TieringPolicy,
    ) {
        // An earlier round may still be running; it returns its worker when it ends.
        let running = self.running.values().find(|running| running.key == key);
        if let Some(running) =
            running.filter(|round| round.kind == RoundKind::Upload && rules.upload.is_none())
        {
            // Uploads were disabled, so do not wait for this one to finish.
            running.task.abort();
        }
        let worker = running.is_none().then(PartitionWorker::default);
        let entry = self.entries.entry(key.clone()).or_insert_with(|| Entry {
            leader: Arc::clone(&leader),
            rules,
            worker,
            queued: None,
            failures: 0,
            not_before: MonoTime::default(),
        });
        (entry.leader, entry.rules) = (leader, rules);
        if entry.worker.is_some() {
            self.enqueue(key, RoundKind::Check);
        }
    }

    /// Puts a partition at the end of a queue, unless it is in one.
    fn enqueue(&mut self, key: PartitionKey, kind: RoundKind) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        if entry.queued.is_none() {
            entry.queued = Some(kind);
            self.queues.entry(kind).or_default().push_back(key);
        }
    }

    /// Removes the partitions that this broker no longer leads.
    fn retain(&mut self, found: &HashSet<PartitionKey>, on_removed: impl Fn(&TopicPartition)) {
        self.entries.retain(|key, _| {
            let stays = found.contains(key);
            if !stays {
                on_removed(&key.name);
            }
            stays
        });
    }

    /// The number of running rounds of a kind.
    fn count(&self, kind: RoundKind) -> usize {
        self.running.values().filter(|running| running.kind == kind).count()
    }

    fn has_free_slot(&self, kind: RoundKind, limit: impl Fn(RoundKind) -> usize) -> bool {
        self.count(kind) < limit(kind)
    }

    /// Takes the next round that may start.
    fn next(
        &mut self,
        now: MonoTime,
        limit: impl Fn(RoundKind) -> usize,
    ) -> Option<ScheduledRound> {
        let kinds = [RoundKind::Check, RoundKind::Verify, RoundKind::Delete, RoundKind::Upload];
        let free = kinds.into_iter().filter(|kind| self.has_free_slot(*kind, &limit));
        free.collect::<Vec<_>>().into_iter().find_map(|kind| self.next_of_kind(kind, now))
    }

    fn next_of_kind(&mut self, kind: RoundKind, now: MonoTime) -> Option<ScheduledRound> {
        if kind != RoundKind::Check && now < self.outage.retry_at() {
            return None;
        }
        let queue = self.queues.entry(kind).or_default();
        for _ in 0..queue.len() {
            let key = queue.pop_front()?;
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            // A partition that was removed and registered again is queued twice.
            if entry.queued != Some(kind) {
                continue;
            }
            if entry.not_before > now {
                queue.push_back(key);
                continue;
            }
            entry.queued = None;
            if let Some(worker) = entry.worker.take() {
                return Some((key, kind, Arc::clone(&entry.leader), entry.rules, worker));
            }
        }
        None
    }

    /// The earliest start time of a queued round that waits only for its backoff.
    fn next_due(&self, now: MonoTime, limit: impl Fn(RoundKind) -> usize) -> Option<MonoTime> {
        let queues = self.queues.iter().filter(|(kind, _)| self.has_free_slot(**kind, &limit));
        let dues = queues.flat_map(|(kind, queue)| {
            let retry_at = if *kind == RoundKind::Check {
                MonoTime::default()
            } else {
                self.outage.retry_at()
            };
            let entries = queue.iter().filter_map(|key| self.entries.get(key));
            entries.map(move |entry| entry.not_before.max(retry_at))
        });
        dues.filter(|due| *due > now).min()
    }

    fn on_started(
        &mut self,
        key: PartitionKey,
        kind: RoundKind,
        task: AbortHandle,
        now: MonoTime,
        backoff: impl Fn(u32) -> Duration,
    ) {
        let id = task.id();
        if kind != RoundKind::Check {
            self.outage.on_start(id, now, backoff);
        }
        self.running.insert(id, RunningRound { key, kind, task });
    }

    fn on_finished(
        &mut self,
        id: Id,
        worker: PartitionWorker,
        result: Result<RoundOutcome, TieringError>,
        now: MonoTime,
        backoff: impl Fn(u32) -> Duration,
    ) {
        let Some(RunningRound { key, kind, .. }) = self.running.remove(&id) else { return };
        self.track_outage((id, kind), &key, &result, now, &backoff);
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.worker = Some(worker);
        let is_idle = matches!(result, Ok(RoundOutcome::Idle | RoundOutcome::Finished));
        if is_idle || (kind != RoundKind::Check && result.is_ok()) {
            entry.failures = 0;
        }
        let next = match result {
            Ok(RoundOutcome::Next(next)) => next,
            Ok(RoundOutcome::Idle | RoundOutcome::Finished) => return,
            Err(error) => {
                entry.failures += 1;
                entry.not_before = now.plus(backoff(entry.failures));
                let is_known = entry.failures > 1 && !error.is_source_error();
                if error.is_expected() || error.is_store_outage() || is_known {
                    tracing::debug!(partition = %key.name, %error, "a tiered storage round failed; will retry");
                } else {
                    tracing::warn!(partition = %key.name, %error, "tiered storage is stalled for this partition");
                }
                RoundKind::Check
            }
        };
        self.enqueue(key, next);
    }

    fn track_outage(
        &mut self,
        (id, kind): (Id, RoundKind),
        key: &PartitionKey,
        result: &Result<RoundOutcome, TieringError>,
        now: MonoTime,
        backoff: impl Fn(u32) -> Duration,
    ) {
        match result {
            Err(error) if error.is_store_outage() => {
                if self.outage.on_failure(id, now, backoff) {
                    tracing::warn!(
                        partition = %key.name, %error,
                        "the object store is failing; records stay on local disks meanwhile"
                    );
                }
            }
            Ok(RoundOutcome::Next(_)) if kind != RoundKind::Check => match self.outage.on_success()
            {
                0 => {}
                failures => tracing::info!(failures, "the object store is available again"),
            },
            _ => self.outage.on_inconclusive(id, now),
        }
    }

    /// Handles a round that panicked or was cancelled. The runtime has already reported it.
    fn on_aborted(&mut self, id: Id, not_before: MonoTime) {
        let Some(RunningRound { key, .. }) = self.running.remove(&id) else { return };
        self.outage.on_inconclusive(id, not_before);
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.worker = Some(PartitionWorker::default());
            entry.not_before = not_before;
            self.enqueue(key, RoundKind::Check);
        }
    }
}

#[cfg(test)]
mod tests;
