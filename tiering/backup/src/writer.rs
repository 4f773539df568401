//! The background task that keeps the cluster's backup in the object store up to date.
//!
//! The lease renewer writes the metadata soon after each change. Every broker writes the offsets of its
//! groups and partitions. The task blocks no other work, and retries while the store is unavailable.
//! Invariant: a cluster that has been replaced by a successor writes nothing more.

mod compacted;
mod lost_tails;
mod node;
mod on_demand;
mod pruning;
mod restore_probe;
mod schemas;
mod standalone_election;

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_broker_cluster::controller_client::ControllerClient;
use ottla_broker_cluster::groups::LocalGroups;
use ottla_broker_coordinators::groups::GroupService;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{Backup, MetadataImage, topic_name};
use ottla_object_store::{LeasedStore, ObjectStore as _, StoreError, StoreErrorKind};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, Task, TaskFailures, TaskReporter};
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::StopSignal;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, PartitionId, Timestamp, Uuid,
};
use ottla_registry_server::Registry;
use ottla_replication::replicas::Replicas;
use ottla_tiering::Tiering;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::compression;
use crate::lease_renewal::{self, Renewal};
use crate::paths::{self, BackupObject};
use crate::plan::is_tiered;
use crate::renewer_election::{self, HEARTBEAT_INTERVAL, RenewerElection};
use crate::stale_file;
use crate::status::{BackupResult, BackupStatus};
use crate::store_marker::{self, StoreMarker};
use crate::versions::Series;

/// How often the task checks whether a write is due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Uploads wait for the lease, so the first retries come sooner.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), POLL_INTERVAL);
/// Changes within this time go into one backup.
const DEBOUNCE: Duration = Duration::from_secs(10);
/// How often offsets are backed up. After a restore, groups read again what they committed since.
const OFFSETS_INTERVAL: Duration = Duration::from_secs(300);
/// An unchanged backup is rewritten this often, so that the object's age shows how current it is.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long broker shutdown waits for the store.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a hanging disk may delay the renewal of the lease.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes this broker's part of the backup, and renews its store lease.
#[derive(Debug)]
pub struct BackupWriter {
    pub store: Arc<LeasedStore>,
    pub config: Arc<LiveConfig>,
    pub replicas: Arc<Replicas>,
    pub commands: Arc<ControllerClient>,
    pub random: Arc<RandomSource>,
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub groups: Arc<GroupService>,
    /// `None` on a standalone broker.
    pub raft_groups: Option<Arc<LocalGroups>>,
    pub topics: Arc<Topics>,
    pub registry: Arc<Registry>,
    /// Paused until it is certain that this cluster owns the objects.
    pub tiering: Arc<Tiering>,
    pub clock: Clock,
    pub host: Host,
    pub backup_state: Arc<BackupState>,
    pub failures: TaskFailures,
}

/// This broker's backup and lease state, shared with other tasks.
#[derive(Debug, Default)]
pub struct BackupState {
    /// Held from reading the node backup to replacing it, which a shutdown does beside the periodic task.
    node_writes: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    is_renewer: AtomicBool,
    requests: on_demand::Requests,
    compacted: compacted::CompactedJobs,
}

#[derive(Debug, Default)]
struct State {
    /// Whether the last attempt failed because this is not the cluster's store.
    is_wrong_store: bool,
    /// The successor that has replaced this cluster.
    replaced_by: Option<String>,
    /// When the store last had the current metadata, or this broker was last not responsible for writing it.
    metadata_saved: MonoTime,
    /// When the store last had this broker's current offsets.
    offsets_saved: MonoTime,
    /// The `__consumer_offsets` partitions that were read for the last node backup, with their epochs.
    covered: BTreeMap<i32, LeaderEpoch>,
    started: MonoTime,
    /// When the backup was last current, if it has been failing since before the broker started.
    stale_since: Option<Timestamp>,
    /// Whether the [`stale_file`] exists.
    has_stale_file: bool,
    schemas: schemas::SchemaProgress,
    /// Whether the store has refused to replace the heartbeat.
    is_write_once: bool,
    /// When each series that could not be pruned is tried again.
    pruning_retries: BTreeMap<Series, MonoTime>,
    restore_probes: restore_probe::Schedule,
}

impl State {
    fn saved(&self) -> MonoTime {
        self.metadata_saved.min(self.offsets_saved).min(self.schemas.saved)
    }

    fn age(&self, now: Now) -> Duration {
        let stale_ms = self.stale_since.map_or(0, |since| now.wall.millis_since(since));
        now.mono.since(self.saved()).max(Duration::from_millis(stale_ms.max(0).unsigned_abs()))
    }
}

impl BackupState {
    /// The state at startup, with the age of a backup that was failing before.
    #[must_use]
    pub fn load(replicas: &Replicas) -> Self {
        let stale_since = stale_file::read(replicas);
        let state =
            State { stale_since, has_stale_file: stale_since.is_some(), ..State::default() };
        Self { state: Mutex::new(state), ..Self::default() }
    }

    /// Whether this broker is the lease renewer, which does the cluster-wide work in the store. Two renewers
    /// for a moment do no harm.
    #[must_use]
    pub fn is_renewer(&self) -> bool {
        self.is_renewer.load(Ordering::Relaxed)
    }
}

/// The time and hash of the last write of a backup object.
#[derive(Clone, Copy, Debug, Default)]
struct LastWrite {
    at: Option<MonoTime>,
    /// The hash of the text without its first line, which contains the time.
    hash: u64,
}

/// The state that the task keeps between ticks.
#[derive(Debug, Default)]
struct WriterProgress {
    /// When the heartbeat and the successor were last checked.
    renewed_at: Option<MonoTime>,
    election: RenewerElection,
    marker: StoreMarker,
    /// The marker that the metadata named at the last renewal.
    marker_id: Option<u64>,
    /// The number of the operator's request that this tick answers. Nothing waits until it is due then.
    request: Option<u64>,
    backup: LastWrite,
    /// The name of the last metadata backup.
    backup_name: Option<String>,
    /// The end offset of the last metadata image that was considered for a backup.
    image_end: Offset,
    node: LastWrite,
    /// When group and partition offsets are collected next.
    node_due: MonoTime,
    /// The `__consumer_offsets` partitions that this broker had loaded at the last tick.
    offsets_partitions: BTreeSet<(i32, LeaderEpoch)>,
    /// The tiered and restored topics at the last tick.
    tiered: BTreeSet<Uuid>,
}

impl WriterProgress {
    /// Brings the backup of offsets forward when a tiered topic appears. A restored one comes with offsets of
    /// groups, and the next restore looks for them in this cluster's backup only.
    fn track_tiered_topics(&mut self, tiered: BTreeSet<Uuid>, now: MonoTime) {
        if !tiered.is_subset(&self.tiered) {
            self.node_due = self.node_due.min(now.plus(DEBOUNCE));
        }
        self.tiered = tiered;
    }
}

impl LastWrite {
    fn is_due(&self, now: MonoTime, after: Duration) -> bool {
        self.at.is_none_or(|at| now.since(at) >= after)
    }

    /// Returns the state after writing this text, or `None` if it is unchanged and no refresh is due.
    fn next_if_needed(&self, text: &[u8], now: MonoTime) -> Option<Self> {
        let body = text.iter().position(|byte| *byte == b'\n').map_or(text, |at| &text[at..]);
        let mut hasher = DefaultHasher::new();
        body.hash(&mut hasher);
        let hash = hasher.finish();
        (self.is_due(now, REFRESH_INTERVAL) || hash != self.hash)
            .then_some(Self { at: Some(now), hash })
    }
}

impl BackupWriter {
    /// Keeps the backup up to date until the broker stops.
    pub fn run(self: Arc<Self>, stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let compacted = Box::pin(self.run_compacted(stopping.clone()));
            let probes = Box::pin(self.run_restore_probes(stopping.clone()));
            let lost_tails = Box::pin(self.run_lost_tails(stopping.clone()));
            let metadata = Box::pin(self.run_metadata(stopping));
            futures_util::future::join4(metadata, compacted, probes, lost_tails).await;
        })
    }

    async fn run_metadata(&self, mut stopping: StopSignal) {
        let (mut progress, mut backoff) = (WriterProgress::default(), BACKOFF);
        let started = self.clock.now().mono;
        self.backup_state.state.lock().started = started;
        self.mark_saved(started);
        let requests = &self.backup_state.requests;
        loop {
            progress.request = requests.pending();
            let result = self.tick(&mut progress).await;
            let was_failing = self.is_failing();
            self.backup_state.state.lock().is_wrong_store =
                result.as_ref().is_err_and(|error| error.kind == StoreErrorKind::WrongStore);
            record(self.metadata_failures(), &Subject::Broker, result.as_ref().err());
            let written = result.clone().unwrap_or(BackupResult::Failed);
            self.record_staleness(written).await;
            if let Some(request) = progress.request {
                requests.complete(request, written);
            }
            let pause = if result.is_ok() {
                backoff = BACKOFF;
                POLL_INTERVAL
            } else {
                backoff.advance()
            };
            match result {
                Ok(_) if was_failing => {
                    tracing::info!("the cluster backup to the object store has resumed");
                }
                Ok(_) => {}
                Err(error) if was_failing => {
                    tracing::debug!(%error, "still cannot write the cluster backup");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot write the cluster backup to the object store");
                }
            }
            tokio::select! {
                biased;
                flow = stopping.pause(&self.clock, pause) => if flow.is_break() { break },
                () = requests.arrived.notified() => {}
            }
        }
        self.save_schemas_at_shutdown().await;
        if self.is_failing() {
            return;
        }
        let error = match timeout(SHUTDOWN_TIMEOUT, self.write_final_backup(&mut progress)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the object store took over {SHUTDOWN_TIMEOUT:?}"),
        };
        tracing::warn!(error, "cannot update the backup at shutdown");
    }

    fn metadata_failures(&self) -> &TaskReporter {
        self.failures.of(Task::MetadataBackup)
    }

    /// Whether the last attempt failed. That is logged once, and shutdown does not wait for a failing store.
    fn is_failing(&self) -> bool {
        self.metadata_failures().failure(&Subject::Broker).is_some()
    }

    /// Writes the [`stale_file`] when the backup begins to fail, and removes it when the backup resumes.
    async fn record_staleness(&self, written: BackupResult) {
        let now = self.clock.now();
        let since = {
            let mut state = self.backup_state.state.lock();
            let is_stale =
                written == BackupResult::Failed || self.metadata_failures().has_failures();
            if !is_stale {
                state.stale_since = None;
            }
            if is_stale == state.has_stale_file {
                return;
            }
            let age_ms = i64::try_from(state.age(now).as_millis()).unwrap_or(i64::MAX);
            is_stale.then_some(Timestamp(now.wall.0.saturating_sub(age_ms)))
        };
        let replicas = Arc::clone(&self.replicas);
        let write = move || stale_file::write(&replicas, since);
        match timeout(DISK_TIMEOUT, self.host.run_blocking(write)).await {
            Ok(Ok(Err(error))) => tracing::debug!(%error, "cannot record the age of the backup"),
            // After a timeout the write goes on, and must not be started again.
            _ => self.backup_state.state.lock().has_stale_file = since.is_some(),
        }
    }

    /// The state of the backup and of the lease, as this broker sees it.
    #[must_use]
    pub fn status(&self) -> BackupStatus {
        let (now, has_lease) = (self.clock.now(), self.store.lease().is_ok());
        // In this order, the status covers all topics up to `metadata_end`.
        let (metadata_end, records) = (self.metadata.image().end().0, self.records_status());
        let state = self.backup_state.state.lock();
        let failure = self.metadata_failures().failing().into_iter().next();
        BackupStatus {
            backup_age_seconds: state.age(now).as_secs(),
            has_lease,
            replaced_by: state.replaced_by.clone(),
            failure: failure
                .map(|(_, failure)| (failure.cause, failure.advice.unwrap_or_default())),
            is_wrong_store: state.is_wrong_store,
            metadata_end,
            records,
            written: None,
            restore_failure: None,
            unmarked_commit_ms: None,
            is_age_since_start: state.stale_since.is_none() && state.saved() == state.started,
            covered: Some(state.covered.keys().copied().collect()),
            has_schemas: state.schemas.is_backed_up_here,
        }
    }

    /// There is nothing to back up as of `now`.
    fn mark_saved(&self, now: MonoTime) {
        let mut state = self.backup_state.state.lock();
        (state.metadata_saved, state.offsets_saved) = (now, now);
        state.schemas.saved = now;
    }

    /// Backs up this broker's offsets before it transfers leadership of its groups. If too few brokers remain
    /// to take over, none can back them up later.
    pub async fn save_before_transfer(&self) {
        self.save_schemas_at_shutdown().await;
        let (image, now, mut progress) =
            (self.metadata.image(), self.clock.now(), WriterProgress::default());
        if !has_topics(&image, &progress) {
            return;
        }
        let writing = async {
            self.store.lease()?;
            let _writing = self.backup_state.node_writes.lock().await;
            let before = self.read_node_backup(&paths::backup_name(&image)).await?;
            self.write_node_backup(&image, now, &mut progress, before).await
        };
        let error = match self.is_failing() {
            true => "the last backup has failed".to_owned(),
            false => match timeout(SHUTDOWN_TIMEOUT, writing).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("the object store took over {SHUTDOWN_TIMEOUT:?}"),
            },
        };
        tracing::warn!(error, "cannot back up group offsets at shutdown");
    }

    /// Writes the last backup at shutdown, so that a restore of a stopped cluster is complete and need not
    /// wait.
    async fn write_final_backup(&self, progress: &mut WriterProgress) -> Result<(), StoreError> {
        let (image, now) = (self.metadata.image(), self.clock.now());
        self.store.lease()?;
        let (cluster, needs_backup) = (&*paths::backup_name(&image), has_topics(&image, progress));
        if needs_backup {
            // Other brokers coordinate its groups by now, but may not have backed them up yet.
            let before = self.read_node_backup(cluster).await?;
            self.write_node_backup(&image, now, progress, before).await?;
        }
        let is_last =
            !image.brokers().any(|broker| broker.is_active() && broker.registration.id != self.me);
        if !is_last && !self.backup_state.is_renewer() {
            return Ok(());
        }
        if needs_backup {
            self.write_metadata(&image, now, progress).await?;
        }
        self.store.verify().await?;
        // Without a heartbeat a restore starts at once, so no request of this broker may follow.
        self.store.revoke(StoreError::new(
            StoreErrorKind::Unavailable,
            "the broker is stopping",
            "start it again",
        ));
        let store = self.store.unchecked();
        match is_last {
            true => store.delete(&paths::name(cluster, BackupObject::Heartbeat)).await,
            // The next broker that reads the heartbeat becomes the lease renewer.
            false => renewer_election::write_unowned_heartbeat(store, cluster, now.wall).await,
        }
    }

    /// Renews the lease and writes the backups that are due.
    async fn tick(&self, progress: &mut WriterProgress) -> Result<BackupResult, StoreError> {
        let (image, now) = (self.metadata.image(), self.clock.now());
        let cluster = paths::backup_name(&image);
        let is_replaced = || self.backup_state.state.lock().replaced_by.is_some();
        let is_urgent = (self.store.lease().is_err() && !is_replaced())
            || image.store_marker() != progress.marker_id;
        if is_urgent
            || progress.renewed_at.is_none_or(|at| now.mono.since(at) >= HEARTBEAT_INTERVAL)
        {
            self.renew_lease(&cluster, progress).await?;
        }
        if is_replaced() {
            return Ok(BackupResult::Failed);
        }
        // The renewal may have taken long.
        let (image, now) = (self.metadata.image(), self.clock.now());
        if !has_topics(&image, progress) {
            self.mark_saved(now.mono);
            return Ok(BackupResult::Nothing);
        }
        if self.backup_state.is_renewer() {
            let has_changed = image.end() != progress.image_end;
            let interval = if has_changed { DEBOUNCE } else { REFRESH_INTERVAL };
            if progress.request.is_some() || progress.backup.is_due(now.mono, interval) {
                self.write_metadata(&image, now, progress).await?;
            }
        }
        if !self.backup_state.is_renewer() || image.end() == progress.image_end {
            self.backup_state.state.lock().metadata_saved = now.mono;
        }
        let offsets_partitions: BTreeSet<_> = self.groups.runtime().active().into_iter().collect();
        if !offsets_partitions.is_subset(&progress.offsets_partitions) {
            // The previous coordinator no longer backs up the commits of these groups.
            progress.node_due = progress.node_due.min(now.mono.plus(DEBOUNCE));
        }
        progress.offsets_partitions = offsets_partitions;
        progress.track_tiered_topics(tiered_topics(&image), now.mono);
        if progress.request.is_some() {
            // Unchanged offsets are written too, to show that the store takes writes.
            progress.node.hash = 0;
        }
        if progress.request.is_some() || now.mono >= progress.node_due {
            let _writing = self.backup_state.node_writes.lock().await;
            let before = Box::pin(self.node_backup_to_keep(&cluster, progress)).await?;
            self.write_node_backup(&image, now, progress, before).await?;
        }
        if progress.request.is_some() {
            self.check_schemas_exist(&cluster).await?;
        }
        Box::pin(self.save_schemas()).await?;
        self.retry_pruning(progress.request.is_some()).await;
        Ok(if self.backup_state.is_renewer() {
            BackupResult::Metadata
        } else {
            BackupResult::Offsets
        })
    }

    /// Renews the lease, also where there is no topic yet: the cluster may be about to restore some.
    async fn renew_lease(
        &self,
        cluster: &str,
        progress: &mut WriterProgress,
    ) -> Result<(), StoreError> {
        let context = store_marker::MarkerContext {
            store: self.store.unchecked(),
            metadata: &self.metadata,
            topics: &self.topics,
            commands: &self.commands,
            random: &self.random,
        };
        let marker = progress.marker.find(&context).await.inspect_err(|error| {
            if error.kind == StoreErrorKind::WrongStore {
                self.store.revoke(error.clone());
            }
        })?;
        let (marker_id, now) = (self.metadata.image().store_marker(), self.clock.now());
        let renewal = lease_renewal::renew(
            (&self.store, marker),
            &mut progress.election,
            (cluster, self.me),
            now,
        )
        .await?;
        (progress.renewed_at, progress.marker_id) = (Some(now.mono), marker_id);
        self.backup_state.state.lock().is_write_once = progress.election.heartbeat.is_numbered();
        let (is_renewer, by) = match renewal {
            Renewal::Granted { is_renewer } => (is_renewer, None),
            Renewal::Replaced { by } => (false, Some(by)),
        };
        self.backup_state.is_renewer.store(is_renewer, Ordering::Relaxed);
        let before = std::mem::replace(&mut self.backup_state.state.lock().replaced_by, by.clone());
        let Some(by) = by else {
            self.tiering.resume();
            return Ok(());
        };
        self.tiering.suspend();
        if before.is_none() {
            tracing::error!(
                cluster = by,
                "another cluster was restored from this one's object store and has replaced it: \
                 uploads and deletions have stopped. Stop these brokers"
            );
        }
        Ok(())
    }

    async fn write_metadata(
        &self,
        image: &Arc<MetadataImage>,
        now: Now,
        progress: &mut WriterProgress,
    ) -> Result<(), StoreError> {
        if progress.request.is_some()
            && let Some(name) = &progress.backup_name
            && self.store.head(name).await?.is_none()
        {
            progress.backup.hash = 0;
        }
        let (snapshot, before) = (Arc::clone(image), progress.backup);
        let result = self.run_blocking(move || {
            let text = Backup::encode(&snapshot, now.wall, env!("CARGO_PKG_VERSION"));
            let text = text.map_err(std::io::Error::other)?;
            compress_if_needed(before, &text, now.mono)
        });
        if let Some((written, compressed)) = result.await? {
            let (cluster, kind) = (paths::backup_name(image), BackupObject::Backup(now.wall));
            let name = paths::name(&cluster, kind);
            self.store.put_small(&name, compressed).await?;
            (progress.backup, progress.backup_name) = (written, Some(name.clone()));
            tracing::debug!(name, "wrote the metadata backup to the object store");
            self.prune(Series::Metadata).await;
            if progress.election.heartbeat.is_numbered() {
                self.prune(Series::Heartbeats).await;
            }
        }
        progress.image_end = image.end();
        Ok(())
    }

    /// Runs expensive work on a disk thread, so that it does not block other tasks.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let result =
            self.host.run_blocking(work).await.map_err(|_| encode_error(&"encoding panicked"))?;
        result.map_err(|error| encode_error(&error))
    }
}

/// Records the outcome of an attempt, with the hint apart from the cause, as [`BackupStatus`] has them.
fn record(failures: &TaskReporter, subject: &Subject, error: Option<&StoreError>) {
    match error {
        Some(error) => failures.fail_with_advice(subject, &error.cause, Some(&error.hint)),
        None => failures.clear(subject),
    }
}

/// Compresses a text for the store, if it needs to be written.
fn compress_if_needed(
    before: LastWrite,
    text: &[u8],
    now: MonoTime,
) -> std::io::Result<Option<(LastWrite, Bytes)>> {
    before
        .next_if_needed(text, now)
        .map(|next| Ok((next, compression::compress(text)?)))
        .transpose()
}

fn tiered_topics(image: &MetadataImage) -> BTreeSet<Uuid> {
    let is_restored = |id| image.restore_point(id, PartitionId(0)).is_some();
    image
        .topics()
        .filter(|topic| is_tiered(image, topic) || is_restored(topic.id))
        .map(|topic| topic.id)
        .collect()
}

/// A cluster that has no topics yet writes no backup, which would make the choice of a cluster to restore
/// ambiguous.
fn has_topics(image: &MetadataImage, progress: &WriterProgress) -> bool {
    progress.backup.at.is_some()
        || image.topics().any(|topic| !topic_name::is_internal(&topic.name))
}

fn encode_error(cause: &dyn std::fmt::Display) -> StoreError {
    StoreError::new(
        StoreErrorKind::Source,
        format!("cannot create the backup: {cause}"),
        "report this as a bug",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_backup_is_rarely_rewritten() {
        let at = |seconds| MonoTime::default().plus(Duration::from_secs(seconds));
        let first = LastWrite::default().next_if_needed(b"head 1\nbody", at(0)).unwrap();
        assert!(first.next_if_needed(b"head 2\nbody", at(600)).is_none());
        assert!(first.next_if_needed(b"head 2\nbody!", at(600)).is_some());
        assert!(first.next_if_needed(b"head 3\nbody", at(3_600)).is_some());
    }

    #[test]
    fn offsets_are_backed_up_soon_after_a_topic_is_restored() {
        let (now, mut progress) = (MonoTime::default(), WriterProgress::default());
        // The second time the topic is not new.
        for due_after in [DEBOUNCE, OFFSETS_INTERVAL] {
            progress.node_due = now.plus(OFFSETS_INTERVAL);
            progress.track_tiered_topics(BTreeSet::from([Uuid::from_u128(7)]), now);
            assert_eq!(progress.node_due, now.plus(due_after));
        }
    }
}
