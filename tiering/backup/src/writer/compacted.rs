//! Schedules the uploads of the compacted partitions that this broker leads, and downloads after a restore
//! or an unclean election.
//!
//! `crate::compacted` does the work. Invariant: a partition has one job at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_broker_cluster::restored::pending_download;
use ottla_broker_cluster::unclean_election::CompactedBackups;
use ottla_broker_metadata::topics::TopicEntry;
use ottla_object_store::StoreError;
use ottla_platform::failures::{Failure, Subject, Task, TaskReporter};
use ottla_platform::memory::Purpose;
use ottla_platform::stop::StopSignal;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{MonoTime, PartitionId, TopicPartition, Uuid};
use ottla_replication::partition::Partition;
use ottla_replication::raft::{BackupCheck, GroupId};
use ottla_storage::BackupEnd;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{BackupWriter, REFRESH_INTERVAL, record};
use crate::compacted::PartitionBackup;
use crate::compacted::reader::compacted_backup_end;
use crate::compacted::upload::{LogState, Uploaded, Uploader};
use crate::status::{CompactedLag, RecordsStatus, TopicNames};
use crate::tiered_refill;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(SCAN_INTERVAL, Duration::from_secs(60));
const REFILL_HINT: &str = "fix the cause, or continue without the backup's records: \
    `ottla config set --broker default ottla.backup.compacted=false`";

type Key = (Uuid, PartitionId);

/// The state of all jobs.
#[derive(Debug, Default)]
pub(super) struct CompactedJobs {
    jobs: Mutex<BTreeMap<Key, Job>>,
    wake: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    /// With the topic's `ottla.remote.copy.max.lag.ms`.
    Upload(Option<Duration>),
    Download,
    /// An unclean election has chosen this replica.
    Refill {
        source: RefillSource,
    },
    /// The topic is no longer compacted.
    Delete,
}

/// What may have later records than an elected replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RefillSource {
    Nothing,
    Backup,
    TieredStorage,
}

impl Work {
    const fn only_reads(self) -> bool {
        matches!(self, Self::Download | Self::Refill { .. })
    }
}

#[derive(Clone, Debug)]
struct Job {
    partition: Arc<Partition>,
    work: Work,
    /// The state of the log that the store has, and when the store last confirmed it.
    stored: Option<(LogState, MonoTime)>,
    /// When the last successful attempt began, or else when the job was created.
    current_at: MonoTime,
    /// How often an operator has asked for a backup, and how many of those requests are answered.
    requested: u64,
    answered: u64,
    failures: u32,
    retry_at: MonoTime,
    /// When to retry, if old versions could not be deleted.
    prune_at: Option<MonoTime>,
}

impl Job {
    const fn new(partition: Arc<Partition>, work: Work, now: MonoTime) -> Self {
        Self {
            partition,
            work,
            stored: None,
            current_at: now,
            requested: 0,
            answered: 0,
            failures: 0,
            retry_at: now,
            prune_at: None,
        }
    }

    fn is_due(&self, now: MonoTime) -> bool {
        let interval = match self.work {
            // As for tiered topics, the last third of the time is left for the upload.
            Work::Upload(bound) if self.stored.is_some() && self.requested == self.answered => {
                bound.map_or(REFRESH_INTERVAL, |bound| bound / 3 * 2)
            }
            _ => Duration::ZERO,
        };
        now >= self.retry_at && now.since(self.current_at) >= interval
    }

    fn is_pruning_due(&self, now: MonoTime) -> bool {
        matches!(self.work, Work::Upload(_)) && self.prune_at.is_some_and(|at| now >= at)
    }

    fn subject(&self) -> Subject {
        Subject::partition(self.partition.name())
    }

    /// Whether the upload is late or keeps failing.
    fn is_behind(&self, failures: &TaskReporter, now: MonoTime) -> bool {
        let lag = now.since(self.current_at).saturating_sub(SCAN_INTERVAL);
        matches!(self.work, Work::Upload(Some(bound)) if lag > bound)
            || failures.failure(&self.subject()).is_some()
    }
}

impl BackupWriter {
    pub(super) async fn run_compacted(&self, mut stopping: StopSignal) {
        let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut due, mut scan_at) = (Vec::new(), self.clock.now().mono);
        loop {
            let now = self.clock.now().mono;
            if now >= scan_at {
                (due, scan_at) = (self.scan_compacted(now), now.plus(SCAN_INTERVAL));
                due.retain(|key| !busy.contains(key));
            }
            while running.len() < self.config.get().broker.remote.uploads_max as usize
                && let Some(key) = due.pop()
            {
                busy.insert(key);
                running.push(async move {
                    self.run_job(key).await;
                    key
                });
            }
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                Some(key) = running.next() => drop(busy.remove(&key)),
                () = self.backup_state.compacted.wake.notified() => scan_at = now,
                () = self.clock.sleep_until(scan_at) => {}
            }
        }
    }

    fn compacted_failures(&self) -> &TaskReporter {
        self.failures.of(Task::CompactedBackup)
    }

    fn backs_up_compacted(&self) -> bool {
        let configured = self.config.get().broker.remote.backs_up_compacted;
        configured.unwrap_or_else(|| self.metadata.image().backs_up_compacted_by_default())
    }

    /// Whether no other part of the backup is responsible for the topic's contents.
    fn is_untiered(&self, topic: &TopicEntry) -> bool {
        let is_registry = *topic.name == *ottla_registry::TOPIC && self.registry.is_enabled();
        !topic.is_internal() && !is_registry && topic.config.tier.is_none()
    }

    fn backs_up(&self, topic: &TopicEntry) -> bool {
        topic.config.cleanup_policy.compact && self.is_untiered(topic) && self.backs_up_compacted()
    }

    /// The replicas whose groups wait for the backup.
    fn refills(&self) -> Vec<(Arc<Partition>, Work)> {
        let Some(groups) = &self.raft_groups else { return Vec::new() };
        let refill = |id: GroupId| {
            let source = match self.topics.by_id(id.topic)? {
                topic if topic.config.tier.is_some() => RefillSource::TieredStorage,
                topic if self.backs_up(&topic) => RefillSource::Backup,
                _ => RefillSource::Nothing,
            };
            Some((groups.awaiting_backup(&id)?.partition, Work::Refill { source }))
        };
        groups.failed_to_start().into_iter().filter_map(refill).collect()
    }

    async fn refill(
        &self,
        id: GroupId,
        source: RefillSource,
        backup: PartitionBackup<'_>,
    ) -> Result<(), StoreError> {
        let Some(groups) = &self.raft_groups else { return Ok(()) };
        let Some(replica) = groups.awaiting_backup(&id) else { return Ok(()) };
        let (partition, now) = (&Arc::clone(&replica.partition), self.clock.now());
        let download = async {
            let Some(reader) = backup.reader().await? else { return Ok(None) };
            reader.download_if_ahead(partition, now).await
        };
        let check = match source {
            RefillSource::Nothing => BackupCheck::NotAhead,
            RefillSource::Backup => Box::pin(download)
                .await
                .map_err(|error| StoreError { hint: REFILL_HINT.to_owned(), ..error })?
                .map_or(BackupCheck::NotAhead, BackupCheck::Ahead),
            RefillSource::TieredStorage => {
                let parts = (&*self.store as _, &*self.tiering, &self.host);
                Box::pin(tiered_refill::check(parts, partition, now)).await?
            }
        };
        groups.start_elected(replica, check).await;
        Ok(())
    }

    /// The restored partitions that are open here, but not served yet.
    fn restoring(&self) -> Vec<Arc<Partition>> {
        let (image, mut found) = (self.metadata.image(), Vec::new());
        for topic in self.topics.waiting().into_iter().filter_map(|id| self.topics.by_id(id)) {
            for partition in (0..).take(topic.partition_count()).map(PartitionId) {
                if topic.is_waiting(partition.0)
                    && image.restore_point(topic.id, partition).is_some()
                {
                    let name = TopicPartition { topic: Arc::clone(&topic.name), partition };
                    found.extend(self.replicas.partition(&name));
                }
            }
        }
        found
    }

    /// Updates the jobs, and returns those that are due, the most urgent last. It waits for no disk.
    fn scan_compacted(&self, now: MonoTime) -> Vec<Key> {
        let mut wanted: Vec<_> =
            self.restoring().into_iter().map(|partition| (partition, Work::Download)).collect();
        wanted.extend(self.refills());
        for topic in self.topics.all().iter().filter(|topic| self.backs_up(topic)) {
            let led = topic.partitions().filter(|(_, partition)| partition.is_leader());
            let work = Work::Upload(topic.config.backup_max_lag);
            wanted.extend(led.map(|(_, partition)| (Arc::clone(partition), work)));
        }
        let mut jobs = self.backup_state.compacted.jobs.lock();
        let mut before = std::mem::take(&mut *jobs);
        for (partition, work) in wanted {
            let key = (partition.topic_id(), partition.name().partition);
            let job = match before.remove(&key) {
                Some(job) if job.work == work => Job { partition, ..job },
                Some(job) => Job { partition, work, retry_at: now, ..job },
                None => Job::new(partition, work, now),
            };
            jobs.insert(key, job);
        }
        before.retain(|(id, _), job| {
            job.work != Work::Refill { source: RefillSource::TieredStorage }
                && self.topics.by_id(*id).is_some_and(|topic| !topic.config.cleanup_policy.compact)
        });
        jobs.extend(
            before
                .into_iter()
                .map(|(key, job)| (key, Job { work: Work::Delete, stored: None, ..job })),
        );
        for failures in [self.compacted_failures(), self.failures.of(Task::BackupPruning)] {
            if failures.has_failures() {
                let subjects: BTreeSet<_> = jobs.values().map(Job::subject).collect();
                failures.retain(|subject| subject.topic().is_none() || subjects.contains(subject));
            }
        }
        let has_lease = self.store.lease().is_ok();
        let mut due: Vec<_> = jobs
            .iter()
            .filter(|(_, job)| job.is_due(now) || job.is_pruning_due(now))
            .filter(|(_, job)| has_lease || job.work.only_reads())
            .collect();
        due.sort_by_key(|(_, job)| job.current_at.max(job.retry_at));
        due.into_iter().rev().map(|(key, _)| *key).collect()
    }

    async fn run_job(&self, key: Key) {
        let (jobs, started) = (&self.backup_state.compacted.jobs, self.clock.now().mono);
        let Some(begun) = jobs.lock().get(&key).cloned() else { return };
        if begun.is_pruning_due(started) && !begun.is_due(started) {
            let backup = PartitionBackup::new(&*self.store, &self.host, key.0, key.1);
            return self.on_pruned(key, &begun, Box::pin(backup.prune()).await);
        }
        let result = Box::pin(self.attempt(key, &begun)).await;
        let mut jobs = jobs.lock();
        let Some(job) = jobs.get_mut(&key) else { return };
        let (failures, subject) = (self.compacted_failures(), job.subject());
        let was_reported = failures.failure(&subject).is_some();
        record(failures, &subject, result.as_ref().err());
        match result {
            Ok(None) if job.work == begun.work => drop(jobs.remove(&key)),
            Ok(None) => {}
            Ok(stored) => {
                (job.stored, job.current_at, job.answered) = (stored, started, begun.requested);
                job.failures = 0;
            }
            Err(error) => {
                if !was_reported && failures.failure(&subject).is_some() {
                    tracing::warn!(partition = %job.partition.name(), work = ?job.work, %error,
                        "cannot access the backup of a compacted partition; will retry");
                }
                job.retry_at = self.clock.now().mono.plus(BACKOFF.delay_after(job.failures));
                job.failures = job.failures.saturating_add(1);
                job.stored = None;
            }
        }
    }

    fn on_pruned(&self, key: Key, begun: &Job, result: Result<(), StoreError>) {
        let retry_at = self.record_pruning(&begun.subject(), result);
        if let Some(job) = self.backup_state.compacted.jobs.lock().get_mut(&key) {
            job.prune_at = retry_at;
        }
    }

    /// Returns the new [`Job::stored`] after an upload.
    async fn attempt(
        &self,
        key: Key,
        job: &Job,
    ) -> Result<Option<(LogState, MonoTime)>, StoreError> {
        let backup = PartitionBackup::new(&*self.store, &self.host, key.0, key.1)
            .with_memory(self.replicas.memory().pool(Purpose::Recovery));
        let (partition, now) = (&job.partition, self.clock.now());
        match job.work {
            Work::Delete => backup.delete().await.map(|()| None),
            Work::Download => {
                if let Some(point) = pending_download(&self.metadata.image(), self.me, partition) {
                    backup.download(partition, point, now).await?;
                    tracing::info!(partition = %partition.name(), "restored a compacted partition");
                }
                // The broker checks its waiting logs every second, and serves this one then.
                Ok(None)
            }
            Work::Refill { source } => {
                let id = GroupId { topic: key.0, partition: key.1 };
                Box::pin(self.refill(id, source, backup)).await.map(|()| None)
            }
            Work::Upload(_) => {
                let known = job.stored.filter(|(_, at)| {
                    job.requested == job.answered && now.mono.since(*at) < REFRESH_INTERVAL
                });
                let (random, tiering) = (&*self.random, Some(&*self.tiering));
                let uploader = Uploader { backup, partition, random, tiering, now: now.wall };
                let Uploaded { log, pruning } = uploader.update(known.map(|(log, _)| log)).await?;
                if let Some(result) = pruning {
                    self.on_pruned(key, job, result);
                }
                Ok(Some(known.filter(|(known, _)| *known == log).unwrap_or((log, now.mono))))
            }
        }
    }

    /// Makes every upload due.
    pub(super) fn request_compacted(&self) {
        let now = self.clock.now().mono;
        self.scan_compacted(now);
        for job in self.backup_state.compacted.jobs.lock().values_mut() {
            job.requested += 1;
            job.prune_at = job.prune_at.and(Some(now));
            (job.failures, job.retry_at) = (0, now);
            // The request fails only if its own attempts do.
            self.compacted_failures().clear(&job.subject());
        }
        self.backup_state.compacted.wake.notify_one();
    }

    /// The lag of each compacted topic's backup, over the partitions that this broker leads.
    #[must_use]
    pub fn compacted_lag(&self) -> BTreeMap<Arc<str>, CompactedLag> {
        let (now, mut topics) = (self.clock.now().mono, BTreeMap::<_, CompactedLag>::new());
        let jobs = self.backup_state.compacted.jobs.lock();
        for job in jobs.values().filter(|job| matches!(job.work, Work::Upload(_))) {
            let topic = topics.entry(Arc::clone(&job.partition.name().topic)).or_default();
            topic.lag = topic.lag.max(now.since(job.current_at));
            topic.partitions_behind += usize::from(job.is_behind(self.compacted_failures(), now));
        }
        topics
    }

    pub(super) fn records_status(&self) -> RecordsStatus {
        let now = self.clock.now().mono;
        let is_chosen = self.config.get().broker.remote.backs_up_compacted.is_some();
        let mut uncovered = self.topics.all();
        uncovered.retain(|topic| self.is_untiered(topic) && !self.backs_up(topic));
        let (not_enabled, uncovered): (Vec<_>, Vec<_>) =
            uncovered.iter().partition(|topic| topic.config.cleanup_policy.compact && !is_chosen);
        let mut restoring = self.restoring();
        restoring.extend(self.refills().into_iter().map(|(partition, _)| partition));
        let jobs = self.backup_state.compacted.jobs.lock();
        let uploads = || jobs.values().filter(|job| matches!(job.work, Work::Upload(_)));
        let behind = uploads().filter(|job| job.is_behind(self.compacted_failures(), now));
        let failure = jobs.values().filter(|job| job.work != Work::Delete).find_map(|job| {
            let Failure { cause, advice, .. } =
                self.compacted_failures().failure(&job.subject())?;
            Some((format!("{}: {cause}", job.partition.name()), advice.unwrap_or_default()))
        });
        RecordsStatus {
            uncovered: TopicNames::new(uncovered.iter().map(|topic| &*topic.name)),
            not_enabled: TopicNames::new(not_enabled.iter().map(|topic| &*topic.name)),
            behind: TopicNames::new(behind.map(|job| &*job.partition.name().topic)),
            restoring: TopicNames::new(restoring.iter().map(|partition| &*partition.name().topic)),
            requested: uploads().filter(|job| job.requested != job.answered).count(),
            failure,
        }
    }
}

impl CompactedBackups for BackupWriter {
    fn includes(&self, topic: Uuid) -> bool {
        self.topics.by_id(topic).is_some_and(|topic| self.backs_up(&topic))
    }

    fn end_of(&self, id: GroupId) -> BoxFuture<'_, Result<Option<BackupEnd>, String>> {
        Box::pin(async move {
            let end = compacted_backup_end(&*self.store, &self.host, id.topic, id.partition);
            end.await.map_err(|error| error.cause)
        })
    }
}
