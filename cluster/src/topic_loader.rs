//! Updates this broker's topics to match a metadata image.
//!
//! Opens and creates partition logs, resolves typed configs and removes deleted topics. The image decides
//! which topics exist. A log that cannot be opened is reported and returns KAFKA_STORAGE_ERROR; the other
//! logs are served.

mod failures;
mod missed_removals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use ottla_broker_metadata::service::{ImageChange, MetadataListener};
use ottla_broker_metadata::topics::{PartitionSlot, TopicEntry, Topics};
use ottla_config::topic::Durability;
use ottla_config::{BrokerConfig, TopicConfig};
use ottla_coordinator::group::DeletedTopic;
use ottla_coordinator::metadata::{
    ConfigResource, InternalTopic, LOST_DIRECTORY, MetadataDelta, MetadataImage, PartitionImage,
    TopicImage, topic_name,
};
use ottla_platform::failures::{Subject, Task, TaskFailures};
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::metrics::Metrics;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{NodeId, Now, Offset, PartitionId, TopicPartition, Uuid};
use ottla_replication::partition::{Partition, ReplicationMode};
use ottla_replication::raft::journal::RemovalKind;
use ottla_replication::raft::{GroupId, ReplicaId};
use ottla_replication::replicas::{History, NewPartition, OpenError, Replicas};
use ottla_storage::{LogSettings, MirrorRole};

use crate::Cluster;
use crate::coordinators::Coordinator;
use crate::groups::{self, GroupSpec};
use crate::unassigned::elected_log;
use crate::{restored, throttle, unstarted_voters};

/// Opens, changes and removes the topics of this broker.
#[derive(Debug)]
pub struct TopicLoader {
    pub me: NodeId,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub random: Arc<RandomSource>,
    pub metrics: Arc<Metrics>,
    pub failures: TaskFailures,
    pub replicas: Arc<Replicas>,
    pub topics: Arc<Topics>,
    /// `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    pub coordinators: Vec<Arc<dyn Coordinator>>,
}

impl MetadataListener for TopicLoader {
    fn prepare<'a>(self: Arc<Self>, change: ImageChange<'a>) -> BoxFuture<'a, ()> {
        Box::pin(self.apply(change))
    }

    /// Points the peer links at the brokers' current addresses.
    fn published(&self, change: ImageChange<'_>) {
        if let Some(cluster) = &self.cluster
            && !change.delta.brokers.is_empty()
            && cluster.addresses.update_registered(change.image)
        {
            cluster.peers.addresses_changed();
        }
    }
}

/// The parts of an [`ImageChange`] from which topics are loaded.
struct Source {
    image: Arc<MetadataImage>,
    unseen: History,
    now: Now,
}

/// The logs that were opened ahead of their topics.
type Recovered = BTreeMap<(Uuid, PartitionId), PartitionSlot>;

/// A topic whose logs are open.
struct LoadedTopic {
    entry: TopicEntry,
    /// The groups that should run on this node.
    specs: Vec<GroupSpec>,
    /// Replicas that are no longer assigned to this broker.
    removed: Vec<Arc<Partition>>,
}

impl TopicLoader {
    /// Applies a metadata change.
    async fn apply(self: Arc<Self>, change: ImageChange<'_>) {
        let ImageChange { image, delta, unseen, before_restart, now, .. } = change;
        self.forget_removed_failures(image, delta);
        for removed in &delta.deleted_topics {
            self.remove(removed.id, now).await;
        }
        if let Some(cluster) = &self.cluster {
            cluster.unassigned.on_image(&self.replicas, image, self.me).await;
            unstarted_voters::on_image(cluster, &self.replicas, change).await;
        }
        self.apply_broker_configs(image, delta);
        self.coordinators.iter().for_each(|coordinator| coordinator.image_changed(image, now));
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !delta.configs.is_empty()) {
            throttle::apply(cluster, image);
            let rate = self.config.get().broker.balance.bytes_per_second;
            throttle::apply_to_moves(cluster, image, rate);
        }
        if let Some(before) = before_restart {
            self.apply_missed_removals(before, image, now).await;
        }
        let changed = changed_topics(image, delta, self.me);
        if changed.is_empty() {
            return;
        }
        self.replicas.set_cordons(|id| image.is_cordoned_among(Some(change.log_dirs), self.me, id));
        let source = Source { image: Arc::clone(image), unseen, now };
        let loaded = if self.replicas.is_volatile() {
            self.load(&source, &changed)
        } else {
            let loader = Arc::clone(&self);
            let loading = self.host.run_blocking(move || loader.load(&source, &changed));
            let Ok(loaded) = loading.await else {
                tracing::error!(
                    "opening partition logs panicked; the topics concerned are not served"
                );
                let subject = Subject::Other("topic_load".to_owned());
                self.failures.of(Task::Background).fail(&subject, &"it has panicked");
                return;
            };
            loaded
        };
        for topic in loaded {
            for replica in self.serve(topic, unseen).await {
                self.remove_unassigned(image, replica, now).await;
            }
        }
    }

    async fn remove_unassigned(&self, image: &MetadataImage, replica: Arc<Partition>, now: Now) {
        match &self.cluster {
            Some(cluster) => cluster.unassigned.remove(&self.replicas, image, replica, now).await,
            None => self.replicas.delete_partition(&replica, RemovalKind::ReplicaOnly),
        }
    }

    /// Starts the groups before clients see their partitions, so that no append bypasses a group.
    async fn serve(&self, loaded: LoadedTopic, unseen: History) -> Vec<Arc<Partition>> {
        /// How many groups are started concurrently.
        const CONCURRENCY: usize = 32;
        let LoadedTopic { entry, specs, removed } = loaded;
        if let Some(cluster) = &self.cluster {
            for partition in &removed {
                let id = GroupId { topic: entry.id, partition: partition.name().partition };
                cluster.groups.remove(&id).await;
            }
            let mut specs = specs.into_iter();
            loop {
                let batch: Vec<GroupSpec> = specs.by_ref().take(CONCURRENCY).collect();
                if batch.is_empty() {
                    break;
                }
                join_all(batch.into_iter().map(|specs| cluster.groups.ensure(specs))).await;
            }
            let known = self.topics.by_id(entry.id).map_or(0, |known| known.partition_count());
            if cluster.has_joined() && entry.partition_count() > known {
                cluster.new_topics.add(entry.id, cluster.metadata.now().mono);
            }
        }
        let name = Arc::clone(&entry.name);
        let is_created = unseen == History::New && self.topics.by_id(entry.id).is_none();
        self.topics.put(entry);
        // A standalone node's coordinators load their existing partitions when they start.
        if self.cluster.is_some() || is_created {
            self.coordinators.iter().for_each(|coordinator| coordinator.topic_changed(&name));
        }
        removed
    }

    /// Applies dynamic broker configs. This runs before loading the topics, which inherit from them.
    fn apply_broker_configs(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let own = ConfigResource::broker(self.me);
        let default = ConfigResource::cluster_default();
        if !delta.configs.contains(&own) && !delta.configs.contains(&default) {
            return;
        }
        let values =
            |resource| image.configs(resource).map(|values| (**values).clone()).unwrap_or_default();
        let applied = self.config.set_dynamic(values(&default), values(&own));
        self.failures.of(Task::BrokerConfig).record(&Subject::Broker, &applied);
        if let Err(error) = applied {
            tracing::error!(%error, "cannot apply all dynamic broker configs");
        }
        if let Some(cluster) = &self.cluster {
            let parallelism = self.config.get().broker.node.parallelism;
            cluster.peers.set_append_connections(parallelism.append_connections(self.host.cores()));
        }
    }

    fn load(&self, source: &Source, changed: &BTreeSet<Uuid>) -> Vec<LoadedTopic> {
        let image = &source.image;
        let configuration = self.config.get();
        let mut topics = Vec::new();
        for topic in changed.iter().filter_map(|id| image.topic_by_id(*id)) {
            let overrides = image.topic_configs(&topic.name).map(|configs| (**configs).clone());
            let mut overrides = overrides.unwrap_or_default();
            let unsafe_configs =
                InternalTopic::named(&topic.name).map(|one| one.enforce(&mut overrides));
            let config = configuration.topic(&overrides);
            self.load_failures().record(&Subject::Topic(Arc::clone(&topic.name)), &config);
            match config {
                Ok(mut config) => {
                    InternalTopic::raise_message_limit(&topic.name, &mut config);
                    config.conflicts.extend(unsafe_configs.into_iter().flatten());
                    self.report_conflicts(topic, &config);
                    if configuration.broker.log.is_retention_paused {
                        config.pause_retention();
                    }
                    topics.push((&**topic, config));
                }
                Err(error) => {
                    tracing::error!(topic = %topic.name, %error, "topic is not served: bad settings");
                }
            }
        }
        if self.cluster.is_some() {
            let unsynced = topics.iter().filter(|one| one.1.durability == Durability::PageCache);
            self.replicas.add_unsynced_topics(unsynced.map(|(topic, _)| topic.id));
        }
        let mut recovered = self.recover(source, &topics);
        let load = |(topic, config)| self.load_topic(source, topic, config, &mut recovered);
        let loaded = topics.into_iter().map(load).collect();
        // Flushes before any request can read: at startup nothing listens yet, and later all logs are new.
        self.replicas.flush_opened();
        loaded
    }

    /// Opens the existing logs of topics that are not loaded yet, in parallel. New logs are created in order
    /// afterwards, because each one changes where the next belongs.
    fn recover(&self, source: &Source, topics: &[(&TopicImage, TopicConfig)]) -> Recovered {
        let mut logs = Vec::new();
        for (topic, config) in topics.iter().filter(|one| self.topics.by_id(one.0.id).is_none()) {
            for (partition, image) in topic.iter().filter(|one| one.1.replicas.contains(&self.me)) {
                let name = TopicPartition { topic: Arc::clone(&topic.name), partition };
                if self.replicas.has_one_log(&name) {
                    logs.push((name, *topic, config, image));
                }
            }
        }
        if logs.is_empty() {
            return Recovered::new();
        }
        let (parallelism, dirs) =
            (self.config.get().broker.node.parallelism, self.replicas.directory_ids().len());
        let threads = parallelism.recovery_threads(self.host.cores(), dirs);
        let slots = self.host.map_blocking(&logs, threads, |(name, topic, config, image)| {
            (self.replicas.stored_topic_id(name) == Some(topic.id)).then(|| {
                let new = self.new_partition(source, topic, config, name.partition, image);
                ((topic.id, name.partition), self.open(source, image, new, None))
            })
        });
        slots.into_iter().flatten().collect()
    }

    fn new_partition(
        &self,
        source: &Source,
        topic: &TopicImage,
        config: &TopicConfig,
        index: PartitionId,
        image: &PartitionImage,
    ) -> NewPartition {
        let replicated = image.replicas.len() > 1;
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
        NewPartition {
            directory: self.assigned_directory(&name, image),
            name,
            topic_id: topic.id,
            settings: with_mirror(
                log_settings(config, &self.config.get().broker),
                &source.image,
                topic.id,
                index,
            ),
            durability: config.durability,
            epoch: image.leader_epoch,
            replication: if replicated { ReplicationMode::Raft } else { ReplicationMode::Single },
            history: self.history(source, self.topics.by_id(topic.id).as_deref(), index, image),
        }
    }

    /// A voter whose log could not be created is recorded as lost. The other voters still address it by its
    /// initial directory, so it begins there if that is back.
    fn assigned_directory(&self, name: &TopicPartition, image: &PartitionImage) -> Uuid {
        let assigned = image.directory_of(self.me).unwrap_or_default();
        if assigned != LOST_DIRECTORY || image.replicas.len() < 2 || !self.replicas.has_no_log(name)
        {
            return assigned;
        }
        let initial = image.initial_replicas().into_iter().find(|(node, _)| *node == self.me);
        initial.map_or(assigned, |(_, directory)| directory)
    }

    fn load_topic(
        &self,
        source: &Source,
        topic: &TopicImage,
        config: TopicConfig,
        recovered: &mut Recovered,
    ) -> LoadedTopic {
        let known = self.topics.by_id(topic.id);
        let settings = log_settings(&config, &self.config.get().broker);
        let may_have_backup = self.config.get().broker.remote.store.is_some()
            && (config.cleanup_policy.compact || config.tier.is_some())
            && !topic_name::is_internal(&topic.name);
        let mut slots = Vec::with_capacity(topic.partitions.len());
        let (mut specs, mut removed) = (Vec::new(), Vec::new());
        for (index, image) in topic.iter() {
            let open = known.as_ref().and_then(|known| known.partition(index.get()).ok());
            if !image.replicas.contains(&self.me) {
                removed.extend(open);
                slots.push(PartitionSlot::Elsewhere);
                continue;
            }
            let slot = match open {
                _ if self.cluster.as_ref().is_some_and(|one| one.is_outdated(topic.id, index)) => {
                    PartitionSlot::Offline
                }
                Some(partition) => {
                    let settings = with_mirror(settings.clone(), &source.image, topic.id, index);
                    partition.reconfigure(settings, config.durability, image.leader_epoch);
                    PartitionSlot::Local(partition)
                }
                None => recovered.remove(&(topic.id, index)).unwrap_or_else(|| {
                    let new = self.new_partition(source, topic, &config, index, image);
                    self.open(source, image, new, known.as_deref())
                }),
            };
            if let Some(cluster) = &self.cluster {
                let id = GroupId { topic: topic.id, partition: index };
                cluster.unstarted.on_load(&id, &slot, &self.replicas);
            }
            if let PartitionSlot::Local(partition) = &slot {
                let spec = self.group_spec(&source.image, topic, index, image, partition);
                specs.extend(spec.map(|spec| GroupSpec { may_have_backup, ..spec }));
            }
            slots.push(slot);
        }
        let metrics = self.metrics.topic(&topic.name);
        let name = Arc::clone(&topic.name);
        let mut entry = TopicEntry::new(name, topic.id, config, slots, metrics);
        entry.key_partitions = topic.key_partitions;
        entry.mirror = source.image.mirrors().topic(topic.id).cloned();
        LoadedTopic { entry, specs, removed }
    }

    /// Whether a replica without a log here may get an empty one.
    fn history(
        &self,
        source: &Source,
        known: Option<&TopicEntry>,
        index: PartitionId,
        image: &PartitionImage,
    ) -> History {
        if image.replicas.len() > 1 {
            // The peers can rebuild it, but the broker would have two logs once the failed disk is back.
            let assigned = image.directory_of(self.me).unwrap_or_default();
            return if self.replicas.may_have_failed(assigned) {
                History::Existing
            } else {
                History::New
            };
        }
        match known {
            // Until an unclean election accepts the loss, the disk may only be unmounted.
            _ if self.lacks_directory(image) => History::Existing,
            // There was no disk space to create the log.
            Some(known) if known.is_waiting(index.get()) => History::New,
            Some(known) if known.has_partition(index.get()) => History::Existing,
            _ => source.unseen,
        }
    }

    fn lacks_directory(&self, image: &PartitionImage) -> bool {
        self.replicas.lacks_directory(image.directory_of(self.me).unwrap_or_default())
    }

    /// Opens a log, or creates it.
    fn open(
        &self,
        source: &Source,
        image: &PartitionImage,
        new: NewPartition,
        known: Option<&TopicEntry>,
    ) -> PartitionSlot {
        let (name, topic, metadata, now) =
            (new.name.clone(), new.topic_id, &source.image, source.now);
        let was_unsynced =
            new.durability == Durability::PageCache || self.replicas.is_unsynced_topic(topic);
        if was_unsynced && let Err(error) = self.replicas.check_unsynced_records(&name, topic) {
            tracing::error!(partition = %name, %error, "partition is not served yet: cannot write to the replica journal");
            self.load_failures().fail(&Subject::partition(&name), &error);
            return PartitionSlot::Waiting;
        }
        if let Some(unassigned) = self.replicas.partition(&name) {
            // It is assigned again before its removal.
            unassigned.reconfigure(new.settings.clone(), new.durability, new.epoch);
        }
        let opened = self.open_or_create(image, new, now);
        self.record_open(&name, &opened);
        let partition = match opened {
            Ok(partition) => partition,
            Err(error) => return failed_slot(&name, known, &error),
        };
        let target = (topic, name.partition, image);
        match restored::initialize_log(metadata, target, (self.me, &partition), now) {
            Ok(true) => PartitionSlot::Local(partition),
            Ok(false) => PartitionSlot::Waiting,
            Err(error) => {
                tracing::error!(partition = %name, %error, "partition is not served");
                self.load_failures().fail(&Subject::partition(&name), &error);
                PartitionSlot::Offline
            }
        }
    }

    /// A group's initial voters address each other by their assigned directories. So such a replica begins
    /// in its own, and then moves to a directory that was requested before it existed.
    fn open_or_create(
        &self,
        image: &PartitionImage,
        new: NewPartition,
        now: Now,
    ) -> Result<Arc<Partition>, OpenError> {
        let (name, voters) = (new.name.clone(), image.initial_replicas());
        let is_voter = voters.len() > 1 && voters.iter().any(|(node, _)| *node == self.me);
        let requested = is_voter.then(|| self.replicas.take_requested_directory(&name)).flatten();
        let opened = self.replicas.open_unflushed(new, now);
        if let Some(path) = requested
            && let Err(error) = self.replicas.alter_directory(&name, &path, self.random.next_uuid())
        {
            tracing::warn!(partition = %name, %error, "cannot move a new replica to its requested log directory");
        }
        opened
    }

    /// The Raft group of a local replica, if it needs one.
    fn group_spec(
        &self,
        metadata: &MetadataImage,
        topic: &TopicImage,
        index: PartitionId,
        image: &PartitionImage,
        partition: &Arc<Partition>,
    ) -> Option<GroupSpec> {
        self.cluster.as_ref()?;
        let directory = self.replicas.directory_of(partition.name()).unwrap_or_default();
        let here = (ReplicaId { node: self.me, directory }, Arc::clone(partition));
        let id = GroupId { topic: topic.id, partition: index };
        let fresh = self.random.next_uuid();
        let is_empty = partition.log_end() == Offset::ZERO;
        // A replica that has moved here came with its group, so it never starts one.
        let has_moved_here = image.initial_replicas().iter().all(|(node, _)| *node != self.me);
        let has_group = partition.is_replicated() || (is_empty && has_moved_here);
        let mut spec = groups::spec(id, image, here, has_group, fresh)?;
        if is_empty && (has_moved_here || image.isr.is_empty() || self.lacks_directory(image)) {
            // A move may have copied the records already, and an empty log must not start a second group.
            spec.voters.clear();
        }
        if spec.voters.len() > 1 && metadata.has_initial_witness(topic.id, index) {
            spec.voters.insert(ReplicaId::WITNESS);
        }
        if let Some(formed) = &mut spec.formed {
            formed.elected = elected_log(metadata, id);
            formed.elected_key =
                metadata.election(topic.id, index).and_then(|one| one.replica).map(Uuid::from_u128);
        }
        Some(spec)
    }

    async fn remove(&self, id: Uuid, now: Now) {
        let Some(entry) = self.topics.remove(id) else { return };
        let mut partitions = Vec::new();
        for (index, partition) in entry.partitions() {
            if let Some(cluster) = &self.cluster {
                cluster.groups.remove(&GroupId { topic: id, partition: PartitionId(index) }).await;
            }
            partitions.push(Arc::clone(partition));
        }
        // A log that is being restored is open, but not served.
        for index in (0..).take(entry.partition_count()).filter(|index| entry.is_waiting(*index)) {
            let name =
                TopicPartition { topic: Arc::clone(&entry.name), partition: PartitionId(index) };
            partitions.extend(self.replicas.partition(&name));
        }
        self.replicas.delete_partitions(&partitions, RemovalKind::TopicDeleted);
        self.metrics.remove_topic(&entry.name);
        let deleted = DeletedTopic { name: Arc::clone(&entry.name), id: entry.id };
        self.coordinators.iter().for_each(|coordinator| coordinator.topic_deleted(&deleted, now));
    }
}

fn changed_topics(image: &MetadataImage, delta: &MetadataDelta, me: NodeId) -> BTreeSet<Uuid> {
    let mut changed: BTreeSet<Uuid> = delta.partitions.keys().copied().collect();
    for resource in &delta.configs {
        if let Some(topic) = topic_of(resource).and_then(|name| image.topic(name)) {
            changed.insert(topic.id);
        } else if *resource == ConfigResource::cluster_default()
            || *resource == ConfigResource::broker(me)
        {
            changed.extend(image.topics().map(|topic| topic.id));
        }
    }
    changed
}

fn topic_of(resource: &ConfigResource) -> Option<&str> {
    let topic = ottla_coordinator::metadata::ResourceType::Topic;
    (resource.kind == topic).then_some(resource.name.as_str())
}

/// Logs why a partition's log could not be opened, and returns its slot.
fn failed_slot(
    name: &TopicPartition,
    known: Option<&TopicEntry>,
    error: &OpenError,
) -> PartitionSlot {
    if known.is_some_and(|known| known.is_waiting(name.partition.get())) {
        tracing::debug!(partition = %name, %error, "partition is not served yet");
    } else {
        tracing::error!(partition = %name, %error, "partition is not served");
    }
    if error.is_transient() { PartitionSlot::Waiting } else { PartitionSlot::Offline }
}

fn with_mirror(
    settings: LogSettings,
    image: &MetadataImage,
    topic: Uuid,
    index: PartitionId,
) -> LogSettings {
    let Some(state) = image.mirrors().topic(topic).and_then(|state| state.partition(index)) else {
        return settings;
    };
    match state.cutover {
        Some(at) => {
            let mirror = MirrorRole::Ended { at, is_failover: state.failover.is_some() };
            LogSettings { mirror, ..settings }
        }
        // The source's log start offset decides what is deleted.
        None => LogSettings {
            mirror: MirrorRole::Active,
            retention_age: None,
            retention_bytes: None,
            ..settings
        },
    }
}

/// Converts a topic's config into log settings.
fn log_settings(topic: &TopicConfig, broker: &BrokerConfig) -> LogSettings {
    LogSettings {
        producer_id_expiration: broker.log.producer_id_expiration,
        verify_fetches: broker.log.verify_fetches,
        replicas_skip_uploaded: broker.remote.replicas_skip_uploaded,
        ..LogSettings::from(topic)
    }
}
