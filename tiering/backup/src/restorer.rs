//! Runs the steps that restore a lost cluster into this one, on the active controller.
//!
//! `crate::plan` decides what is restored. Authorization is not checked here: the API requires permission to
//! alter the cluster.
//!
//! ```text
//!   choose cluster ─> is it lost? ─> read backup ─> scan segments ─> schemas ─> offsets ─> all metadata
//! ```
//!
//! Invariants: no topic but `_schemas` is visible before the last step, which creates all of them at once; an
//! interrupted restore can be repeated from the start.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_broker_cluster::broker_client::BrokerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_coordinators::groups::GroupService;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{Backup, ControllerError, MetadataImage, Validation, topic_name};
use ottla_object_store::{ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::memory::{MemoryBudget, Purpose};
use ottla_platform::preemption::preemptible;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{MonoTime, NodeId, PartitionId, Timestamp, Uuid};
use ottla_registry_server::Registry;

use crate::boundary::{Boundary, OFFSET_GAP, OffsetGap};
use crate::compacted::{self, PartitionBackup};
use crate::discovery::{self, ClusterObjects};
use crate::error::{RestoreError, RestoreRejection};
use crate::jobs::JobTracker;
use crate::messages::{
    OFFSET_GAP_MAX, RestoreProgress, RestoreReport, RestoreRequest, RestoreResponse,
};
use crate::offsets::OffsetRestorer;
use crate::plan::{self, LostCluster, RestorePlan, StoredPartitions};
use crate::probe::StoreTime;
use crate::remote_partition::RemotePartition;
use crate::renewer_election::HEARTBEAT_TIMEOUT;
use crate::schema_restore::{SchemaRestorer, assumed_losses};
use crate::{compression, kafka, paths, store_marker, successor};

/// The number of partitions scanned concurrently.
const CONCURRENCY: usize = 32;
/// Opening the logs of ten thousand partitions takes some seconds.
const CREATE_TIMEOUT: Duration = Duration::from_secs(600);
/// The maximum number of topic names in an error message.
const NAMES_SHOWN_MAX: usize = 5;

/// The constructor arguments of a `Restorer`.
#[derive(Debug)]
pub struct RestorerParts {
    pub store: Arc<dyn ObjectStore>,
    /// The store's address, as configured.
    pub address: String,
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub requests: Arc<BrokerClient>,
    pub leaders: Arc<Leaders>,
    pub groups: Arc<GroupService>,
    pub registry: Arc<Registry>,
    pub clock: Clock,
    pub host: Host,
    pub memory: MemoryBudget,
    pub random: Arc<RandomSource>,
}

/// Runs restores and store checks on request.
#[derive(Debug)]
pub struct Restorer {
    parts: RestorerParts,
    jobs: JobTracker,
}

impl Restorer {
    #[must_use]
    pub fn new(parts: RestorerParts) -> Arc<Self> {
        Arc::new(Self { parts, jobs: JobTracker::default() })
    }

    /// Starts the job, or returns its progress. The client polls until the job has finished.
    #[must_use]
    pub fn start_or_poll(self: &Arc<Self>, request: RestoreRequest) -> RestoreResponse {
        if let Some(rejected) = self.reject_other_store(&request) {
            return rejected;
        }
        if let Some(response) = self.jobs.register(&request, self.parts.clock.now().mono) {
            return response;
        }
        let restorer = Arc::clone(self);
        tokio::spawn(preemptible(async move {
            let done = match request.check {
                // Only check that the store is reachable and works.
                true => restorer.check_store().await.map(|()| RestoreReport::default()),
                false => restorer.run(&request).await,
            };
            let response = match done {
                Ok(report) => RestoreResponse::Done(Box::new(report)),
                Err(RestoreError { cause, hint }) => RestoreResponse::rejected(cause, hint),
            };
            restorer.jobs.finish(&request, restorer.parts.clock.now().mono, response);
        }));
        RestoreResponse::Running(RestoreProgress::default())
    }

    /// Brokers open only their configured store: an address in a request could make them connect anywhere.
    fn reject_other_store(&self, request: &RestoreRequest) -> Option<RestoreResponse> {
        let wanted = request.store.as_deref()?;
        let own = &self.parts.address;
        (store_location(wanted) != store_location(own)).then(|| {
            let hint =
                format!("start them with ottla.remote.store={wanted}, and run the command again");
            RestoreResponse::rejected(
                format!("the object store of these brokers is {}", store_location(own)),
                hint,
            )
        })
    }

    fn begin_step(&self, step: impl Into<String>, all: usize) {
        let step = step.into();
        tracing::info!(step, "restoring a lost cluster");
        self.jobs.begin_step(step, all);
    }

    /// Returns the store's time, and a fault that does not prevent a restore.
    async fn probe_store(&self) -> Result<(StoreTime, Option<RestoreError>), RestoreError> {
        let RestorerParts { store, clock, random, metadata, .. } = &self.parts;
        let image = metadata.image();
        store_marker::check(&**store, &image).await?;
        StoreTime::probe(&**store, (clock, random), &paths::backup_name(&image)).await
    }

    async fn check_store(&self) -> Result<(), RestoreError> {
        self.probe_store().await?.1.map_or(Ok(()), Err)
    }

    /// Runs expensive work on a disk thread, so that it does not block other tasks.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RestoreError> {
        let result = self.parts.host.run_blocking(work).await;
        result.map_err(|error| RestoreError::new(error.to_string(), "report this as a bug"))
    }

    async fn run(&self, request: &RestoreRequest) -> Result<RestoreReport, RestoreError> {
        let RestorerParts { store, clock, metadata, registry, host, .. } = &self.parts;
        let image = metadata.image();
        let (me, as_of) = (&*paths::backup_name(&image), request.as_of.map(Timestamp));
        self.begin_step("looking for backups", 0);
        let (time, fault) = self.probe_store().await?;
        let clusters = discovery::list_clusters(&**store).await?;
        self.check_id(&image, clusters.get(me)).await?;
        let chosen = match discovery::choose(&clusters, me, request.cluster.as_deref(), as_of) {
            Ok(chosen) => Some(chosen),
            Err(RestoreRejection::NoBackup) if request.cluster.is_none() && as_of.is_none() => None,
            Err(rejection) => return Err(rejection.into()),
        };
        let mut lost = match &chosen {
            Some(cluster) => self.read_backup(cluster, &clusters[cluster], as_of).await?,
            None => {
                let (partitions, notes) =
                    kafka::read(&**store, (time, clock.now().mono), request.dry_run).await?;
                let image = self.run_blocking(move || kafka::image(&partitions)).await??;
                LostCluster { image, notes, ..LostCluster::default() }
            }
        };
        lost.notes.extend(fault.map(|fault| fault.cause));
        let lineage = (chosen.as_deref().unwrap_or(kafka::ID), me);
        lost.schema_losses = assumed_losses(clusters.keys().filter(|name| *name != me).count());
        let schema_restorer = SchemaRestorer { store: &**store, registry, host, lineage };
        let schemas = schema_restorer.read(&mut lost).await?;
        check_name_conflicts(&image, &lost)?;
        if request.dry_run {
            // The cluster may have a successor that is scanning the store right now.
            let last = successor::last_successor(&**store, lineage.0).await?;
            let objects = clusters.get(&last).filter(|_| last != me);
            lost.notes.extend(
                objects.and_then(|objects| recent_heartbeat_note(objects, time, clock.now().mono)),
            );
        } else {
            self.begin_step("waiting until the lost cluster's lease has expired", 0);
            successor::become_successor(&**store, (clock, time), lineage).await??;
        }
        let mut stored = self.scan_partitions(&mut lost, request).await?;
        stored.extend(Box::pin(self.scan_compacted(&mut lost, request.dry_run)).await?);
        let now = clock.now().wall;
        let plan = self.run_blocking(move || plan::plan(lost, &stored, now)).await?;
        if let Some(schemas) = schemas.filter(|_| !request.dry_run) {
            self.begin_step("restoring the schema registry", 0);
            Box::pin(schema_restorer.restore(schemas, now)).await?;
        }
        let report = self.apply_plan(plan, lineage, request.dry_run).await?;
        Ok(RestoreReport { backup: chosen, ..report })
    }

    /// A cluster without an incarnation shares its directory with a lost cluster of the same id. That backup
    /// then looks like this cluster's own, and it is impossible to detect whether the lost cluster still
    /// runs.
    async fn check_id(
        &self,
        image: &MetadataImage,
        own: Option<&ClusterObjects>,
    ) -> Result<(), RestoreError> {
        let Some(own) = own.filter(|_| image.incarnation().is_none() && !has_topics(image)) else {
            return Ok(());
        };
        let backup = self.newest_backup(own, None, &mut Vec::new()).await?;
        match backup.is_some_and(|backup| has_topics(&backup.image)) {
            true => Err(RestoreRejection::SameId(image.cluster_id().to_owned()).into()),
            false => Ok(()),
        }
    }

    /// Returns the newest readable backup, and adds to `notes` why newer ones are unreadable.
    async fn newest_backup(
        &self,
        objects: &ClusterObjects,
        as_of: Option<Timestamp>,
        notes: &mut Vec<String>,
    ) -> Result<Option<Backup>, RestoreError> {
        for (_, name) in objects.backups_until(as_of) {
            let compressed = compression::download(&*self.parts.store, name).await?;
            let read = self.run_blocking(move || {
                let text = compression::decompress(&compressed).map_err(|error| error.to_string());
                text.and_then(|text| Backup::decode(&text).map_err(|error| error.to_string()))
            });
            match read.await? {
                Ok(backup) => return Ok(Some(backup)),
                Err(error) => notes.push(format!("skipped {name}: {error}")),
            }
        }
        Ok(None)
    }

    /// Reads the newest readable metadata backup and the node backups.
    async fn read_backup(
        &self,
        cluster: &str,
        objects: &ClusterObjects,
        as_of: Option<Timestamp>,
    ) -> Result<LostCluster, RestoreError> {
        self.begin_step(format!("reading the backup of cluster {cluster}"), 0);
        let store = &*self.parts.store;
        let mut lost = LostCluster::default();
        let is_exact = objects.has_exact_ends();
        lost.gap =
            if is_exact { OffsetGap::OnlyIfRecordsLost } else { OffsetGap::Fixed(OFFSET_GAP) };
        if let Some(backup) = self.newest_backup(objects, as_of, &mut lost.notes).await? {
            lost.cluster = Some(backup.image.cluster_id().to_owned());
            (lost.taken, lost.image) = (Some(backup.taken), backup.image);
        }
        if lost.taken.is_none() {
            let hint = "restore with the release that wrote it";
            return Err(RestoreError::new(lost.notes.join("; "), hint));
        }
        if objects.backups_until(as_of).count() < objects.backups.len() {
            let note = "newer backups are ignored, but records and group offsets are restored to \
                their latest state; the objects of topics that were created later stay in the \
                store, unused";
            lost.notes.push(note.to_owned());
        }
        for name in objects.nodes.values().map(|found| &found.name) {
            let compressed = compression::download(store, name).await?;
            let mut known = lost.node_backup;
            let added = self.run_blocking(move || {
                let text = compression::decompress(&compressed).map_err(|error| error.to_string());
                let added =
                    text.and_then(|text| known.merge(&text).map_err(|error| error.to_string()));
                (known, added)
            });
            let (known, added) = added.await?;
            lost.node_backup = known;
            if let Err(error) = added {
                lost.notes.push(format!("skipped {name}: {error}"));
                lost.gap = OffsetGap::Fixed(OFFSET_GAP);
            }
        }
        Ok(lost)
    }

    async fn scan_partitions(
        &self,
        lost: &mut LostCluster,
        request: &RestoreRequest,
    ) -> Result<StoredPartitions, RestoreError> {
        let RestorerParts { store, random, clock, .. } = &self.parts;
        if let Some(gap) = request.offset_gap {
            lost.gap =
                OffsetGap::Fixed(i64::try_from(gap.min(OFFSET_GAP_MAX)).unwrap_or(OFFSET_GAP));
        }
        let topics = lost.image.topics().filter(|topic| plan::is_tiered(&lost.image, topic));
        let partitions: Vec<RemotePartition> = topics
            .flat_map(|topic| {
                topic.iter().map(|(partition, _)| RemotePartition {
                    topic: topic.name.to_string(),
                    id: topic.id,
                    partition,
                })
            })
            .collect();
        self.begin_step("scanning the remote segments of each partition", partitions.len());
        let cluster = &*lost;
        let scans = stream::iter(partitions).map(|partition| async move {
            let mut contents = partition.scan(&**store, random).await?;
            let notes = std::mem::take(&mut contents.notes);
            let known = cluster.last_known(partition.id, partition.partition);
            let tail = contents.tail(&**store, known.epoch).await?;
            let boundary = Boundary::decide(tail, known, cluster.gap);
            let stored = if request.dry_run {
                contents.stored()
            } else {
                let with = (&**random, clock.now().wall);
                partition.write_markers(&**store, with, &boundary, &mut contents).await?;
                partition.write_list(&**store, random, contents).await?
            };
            self.jobs.advance();
            Ok::<_, StoreError>((partition, stored, boundary, notes))
        });
        let found: Vec<_> = scans.buffer_unordered(CONCURRENCY).try_collect().await?;
        let mut all = StoredPartitions::new();
        for (partition, stored, boundary, notes) in found {
            let label = |note| format!("{}-{}: {note}", partition.topic, partition.partition);
            lost.notes.extend(notes.into_iter().map(label));
            let key: (Uuid, PartitionId) = (partition.id, partition.partition);
            lost.boundaries.insert(key, boundary);
            all.extend(stored.map(|stored| (key, stored)));
        }
        lost.notes.sort();
        Ok(all)
    }

    /// Finds the compacted topics that have a backup, and describes all of their partitions.
    async fn scan_compacted(
        &self,
        lost: &mut LostCluster,
        dry_run: bool,
    ) -> Result<StoredPartitions, RestoreError> {
        let RestorerParts { store, host, .. } = &self.parts;
        let (image, mut topics) = (&lost.image, Vec::new());
        for topic in image.topics().filter(|topic| plan::is_recreated(topic, lost.schemas)) {
            let policy = image.topic_configs(&topic.name).and_then(|all| all.get("cleanup.policy"));
            if !plan::is_tiered(image, topic)
                && policy.is_none_or(|policy| policy.contains("compact"))
            {
                topics.push((topic.id, topic.partitions.len()));
            }
        }
        let listed = stream::iter(topics).map(|(id, count)| async move {
            let has_backup = !store.list(&compacted::topic_dir(id), None).await?.is_empty();
            let indexes = (0..).take(if has_backup { count } else { 0 });
            Ok::<Vec<_>, StoreError>(indexes.map(|index| (id, PartitionId(index))).collect())
        });
        let partitions = listed.buffered(CONCURRENCY).try_concat().await?;
        if !partitions.is_empty() {
            self.begin_step("checking the backup of each compacted partition", partitions.len());
        }
        let scans = stream::iter(partitions).map(|key| async move {
            let backup = PartitionBackup::new(&**store, host, key.0, key.1);
            let pool = self.parts.memory.pool(Purpose::Recovery);
            let found = backup.with_memory(pool).inspect(dry_run).await;
            self.jobs.advance();
            found.map(|found| (key, found))
        });
        let found: Vec<_> = scans.buffer_unordered(CONCURRENCY).try_collect().await?;
        let mut all = StoredPartitions::new();
        for (key, (stored, tail, notes)) in found {
            lost.notes.extend(notes);
            let boundary = Boundary::decide(tail, lost.last_known(key.0, key.1), lost.gap);
            lost.boundaries.insert(key, boundary);
            all.insert(key, stored);
        }
        Ok(all)
    }

    fn offset_restorer(&self) -> OffsetRestorer {
        let RestorerParts { me, metadata, requests, leaders, groups, clock, .. } = &self.parts;
        OffsetRestorer {
            me: *me,
            requests: Arc::clone(requests),
            metadata: Arc::clone(metadata),
            leaders: Arc::clone(leaders),
            groups: Arc::clone(groups),
            clock: Arc::clone(clock),
        }
    }

    /// `lineage` holds the names of the lost cluster and of this one.
    async fn apply_plan(
        &self,
        plan: RestorePlan,
        lineage: (&str, &str),
        dry_run: bool,
    ) -> Result<RestoreReport, RestoreError> {
        let RestorePlan { mut command, offsets, mut report } = plan;
        let RestorerParts { metadata, clock, store, .. } = &self.parts;
        if dry_run {
            command.validation = Validation::Only;
        } else {
            self.begin_step("restoring group offsets", report.groups);
            report.refused =
                self.offset_restorer().restore(offsets, &|| self.jobs.advance()).await?;
            self.begin_step("creating topics, users and ACLs", 0);
            successor::confirm(&**store, clock, lineage).await??;
        }
        let deadline = clock.now().mono.plus(CREATE_TIMEOUT);
        let restored = metadata.submit_until(command, deadline).await.map_err(|code| {
            RestoreError::new(
                format!("the controller: {}", code.message()),
                "run the command again",
            )
        })?;
        let restored = restored.map_err(|error| match error {
            ControllerError::TopicExists(_) => name_conflict_error(&error.to_string()),
            // The controller's error already says what to do.
            error => RestoreError::new(error.to_string(), "then run the command again"),
        })?;
        for row in &mut report.topics {
            let known = restored.topics.iter().find(|(name, _)| **name == *row.topic);
            row.replicas = known.map_or(0, |(_, replicas)| *replicas);
        }
        (report.users, report.acls) = (restored.users, restored.acls);
        (report.quotas, report.settings) = (restored.quotas, restored.settings);
        let rejected = restored.rejected.into_iter();
        report.refused.extend(rejected.map(|(what, error)| (what, error.to_string())));
        Ok(report)
    }
}

fn has_topics(image: &MetadataImage) -> bool {
    image.topics().any(|topic| !topic_name::is_internal(&topic.name))
}

/// Fails if a topic to restore already exists.
fn check_name_conflicts(image: &MetadataImage, lost: &LostCluster) -> Result<(), RestoreError> {
    let mut names: Vec<&str> = lost
        .image
        .topics()
        .filter(|topic| plan::is_recreated(topic, lost.schemas))
        .filter(|topic| image.topic(&topic.name).is_some())
        .map(|topic| &*topic.name)
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    names.truncate(NAMES_SHOWN_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Err(name_conflict_error(&format!(
        "this cluster already has these topics: {}{more}",
        names.join(", ")
    )))
}

fn name_conflict_error(cause: &str) -> RestoreError {
    let hint = "restore into a new cluster; set auto.create.topics.enable=false so that connected \
         clients create no topics meanwhile";
    RestoreError::new(cause, hint)
}

/// The dry run's note about a cluster with a recent heartbeat.
fn recent_heartbeat_note(
    objects: &ClusterObjects,
    time: StoreTime,
    now: MonoTime,
) -> Option<String> {
    let age = time.since(objects.last_heartbeat?, now);
    (age < HEARTBEAT_TIMEOUT).then(|| {
        let seconds = age.as_secs();
        format!(
            "its brokers wrote to the store {seconds} s ago: nothing is restored while they are \
             running"
        )
    })
}

/// A store address without its options and trailing slashes.
fn store_location(address: &str) -> &str {
    address.split('?').next().unwrap_or_default().trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_the_same_with_other_options() {
        assert_eq!(store_location("s3://logs/a/?region=eu-west-1"), store_location("s3://logs/a"));
        assert_ne!(store_location("s3://logs/a"), store_location("s3://logs/b"));
    }
}
