//! [`MetadataImage`]: the state of the cluster at one offset of the metadata log.
//!
//! An image changes only through [`MetadataImage::apply`](super::MetadataImage::apply), and
//! [`MetadataImage::validate`] checks it.
//! Invariants: a clone costs a few reference counts; the topic indexes by name and by id agree; a topic's
//! partitions are numbered from 0 without gaps.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use ottla_config::secret::RedactedValues;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, TopicName, TopicPartition, Uuid,
};

use super::drain_state::ManualDrain;
use super::log_dir_paths::BrokerLogDirs;
use super::mirrors::MirrorsImage;
use super::record::{BrokerRecord, Formation, ResourceType};
use super::restore_point::RestorePoint;
use super::security::SecurityImage;
use super::tables::TablesImage;
use super::witness_record::Witnesses;

/// "No leader" where a leader's id is expected.
pub const NO_LEADER: NodeId = NodeId(-1);

/// The replica's directory is lost (Kafka's `DirectoryId.LOST`).
pub const LOST_DIRECTORY: Uuid = Uuid::from_u128(1);

/// The broker chooses the directory (Kafka's `DirectoryId.UNASSIGNED`).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::nil();

/// The result of applying all metadata records below [`end`](Self::end).
#[derive(Clone, PartialEq, Eq, Default)]
pub struct MetadataImage {
    pub(super) end: Offset,
    pub(super) cluster_id: Arc<str>,
    pub(super) topics: Arc<BTreeMap<TopicName, Arc<TopicImage>>>,
    pub(super) names: Arc<BTreeMap<Uuid, TopicName>>,
    pub(super) configs: Arc<BTreeMap<ConfigResource, Arc<ConfigMap>>>,
    pub(super) brokers: Arc<BTreeMap<NodeId, Arc<BrokerImage>>>,
    pub(super) manual_drains: Arc<BTreeMap<NodeId, ManualDrain>>,
    pub(super) log_dirs: Arc<BTreeMap<NodeId, BrokerLogDirs>>,
    pub(super) features: Arc<BTreeMap<String, i16>>,
    pub(super) next_producer_id: ProducerId,
    pub(super) security: SecurityImage,
    pub(super) remote_deletions: Arc<BTreeMap<Uuid, RemoteDeletion>>,
    /// The restore points of restored partitions.
    pub(super) restore_points: Arc<BTreeMap<(Uuid, PartitionId), RestorePoint>>,
    pub(super) mirrors: Arc<MirrorsImage>,
    pub(super) tables: Arc<TablesImage>,
    pub(super) witnesses: Arc<Witnesses>,
}

impl fmt::Debug for MetadataImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetadataImage")
            .field("end", &self.end)
            .field("cluster_id", &self.cluster_id)
            .field("topics", &self.topics)
            .field("configs", &RedactedConfigs(&self.configs))
            .field("brokers", &self.brokers)
            .field("manual_drains", &self.manual_drains)
            .field("log_dirs", &self.log_dirs)
            .field("features", &self.features)
            .field("next_producer_id", &self.next_producer_id)
            .field("security", &self.security)
            .field("remote_deletions", &self.remote_deletions)
            .field("restore_points", &self.restore_points)
            .field("mirrors", &self.mirrors)
            .field("tables", &self.tables)
            .field("witnesses", &self.witnesses)
            .finish_non_exhaustive()
    }
}

/// Identifies the state of an image's topics and partitions, to detect whether a later image differs.
#[derive(Clone, Debug)]
pub struct TopicsVersion(Weak<BTreeMap<TopicName, Arc<TopicImage>>>);

/// Formats configs with broker passwords hidden. Other resources have no passwords.
struct RedactedConfigs<'a>(&'a BTreeMap<ConfigResource, Arc<ConfigMap>>);

impl fmt::Debug for RedactedConfigs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (resource, configs) in self.0 {
            match resource.kind {
                ResourceType::Broker => map.entry(resource, &RedactedValues(configs)),
                _ => map.entry(resource, configs),
            };
        }
        map.finish()
    }
}

/// The dynamic configs of one resource, by key.
pub type ConfigMap = BTreeMap<String, String>;

/// The resource that a config belongs to, by type and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    pub kind: ResourceType,
    pub name: String,
}

impl ConfigResource {
    pub fn new(kind: ResourceType, name: impl Into<String>) -> Self {
        Self { kind, name: name.into() }
    }

    pub fn topic(name: impl Into<String>) -> Self {
        Self::new(ResourceType::Topic, name)
    }

    #[must_use]
    pub fn broker(id: NodeId) -> Self {
        Self::new(ResourceType::Broker, id.to_string())
    }

    /// The resource with the defaults for all brokers.
    #[must_use]
    pub fn cluster_default() -> Self {
        Self::new(ResourceType::Broker, "")
    }
}

/// One topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    pub name: TopicName,
    pub id: Uuid,
    /// By index.
    pub partitions: Vec<PartitionImage>,
    /// Set once an internal topic has grown: see [`Self::partitions_with_keys`].
    pub key_partitions: Option<u32>,
}

impl TopicImage {
    /// The number of partitions over which a coordinator's keys are hashed.
    #[must_use]
    pub fn partitions_with_keys(&self) -> u32 {
        self.key_partitions
            .unwrap_or_else(|| u32::try_from(self.partitions.len()).unwrap_or(u32::MAX))
    }

    #[must_use]
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(partition.0).ok()?)
    }

    /// Partitions with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &PartitionImage)> {
        (0..).map(PartitionId).zip(&self.partitions)
    }

    /// The replica count of the first partition, which Kafka treats as the topic's replication factor.
    /// Replicas that a reassignment removes do not count.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.partitions
            .first()
            .map_or(0, |first| first.replicas.len().saturating_sub(first.removing.len()))
    }
}

/// One partition's assignment and leadership.
///
/// `leader` and `isr` apply only to a partition with one replica. A Raft group elects its own leader, so that
/// a failover writes no metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// Preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The original replicas and their directories, set once the assignment changes. The Raft group is
    /// initialized with them, even if it starts after later changes.
    pub initial_replicas: Vec<(NodeId, Uuid)>,
    /// The replicas' keys in their Raft group, in the order of `replicas`. Nil means that the key is the
    /// directory id. Empty if all are nil.
    pub keys: Vec<Uuid>,
    /// The group's latest formation, if there was an unclean election.
    pub formation: Option<Formation>,
    pub isr: Vec<NodeId>,
    /// Replicas that a reassignment adds. They are also in `replicas`.
    pub adding: Vec<NodeId>,
    /// Replicas that a reassignment removes once they are no longer voters. One that a cancelled or
    /// redirected reassignment had added is in both lists.
    pub removing: Vec<NodeId>,
    /// [`NO_LEADER`] while no in-sync replica is up.
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    /// Grows with every change of this partition.
    pub partition_epoch: i32,
}

impl PartitionImage {
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether the partition is moving back to its original replicas.
    #[must_use]
    pub fn is_moving_back(&self) -> bool {
        self.is_reassigning() && self.original().eq(self.target())
    }

    /// The replicas before the reassignment, if there is one.
    pub fn original(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.adding.contains(node))
    }

    /// The replicas after the reassignment, if there is one.
    pub fn target(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.removing.contains(node))
    }

    /// The added replicas that are still wanted.
    pub fn incoming(&self) -> impl Iterator<Item = NodeId> {
        self.adding.iter().copied().filter(|node| !self.removing.contains(node))
    }

    /// The number of replicas, without those that a reassignment is adding.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.original().count()
    }

    /// The first replica, which leads whenever it can.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().copied()
    }

    /// The log directory of a replica.
    #[must_use]
    pub fn directory_of(&self, node: NodeId) -> Option<Uuid> {
        let index = self.replicas.iter().position(|replica| *replica == node)?;
        self.directories.get(index).copied()
    }

    /// A replica's key in its Raft group: the id of its original directory, or a key assigned later. `None`
    /// while neither is known.
    #[must_use]
    pub fn key_of(&self, node: NodeId) -> Option<Uuid> {
        let index = self.replicas.iter().position(|replica| *replica == node)?;
        let key = self.keys.get(index).copied().filter(|key| !key.is_nil());
        let known = |id: &Uuid| *id != UNASSIGNED_DIRECTORY && *id != LOST_DIRECTORY;
        key.or_else(|| self.directories.get(index).copied().filter(known))
    }

    /// The keys of `replicas`, each mapped from its current key by the callback. Nil means the directory id.
    /// Empty if all are nil.
    pub(super) fn keys_for(
        &self,
        replicas: &[NodeId],
        choose: impl Fn(NodeId, Uuid) -> Uuid,
    ) -> Vec<Uuid> {
        let current = |node: &NodeId| {
            let index = self.replicas.iter().position(|replica| replica == node);
            index.and_then(|index| self.keys.get(index).copied()).unwrap_or_default()
        };
        let keys: Vec<Uuid> = replicas.iter().map(|node| choose(*node, current(node))).collect();
        if keys.iter().all(Uuid::is_nil) { Vec::new() } else { keys }
    }

    /// The group's initial replicas, each with its directory.
    #[must_use]
    pub fn initial_replicas(&self) -> Vec<(NodeId, Uuid)> {
        if !self.initial_replicas.is_empty() {
            return self.initial_replicas.clone();
        }
        self.replicas.iter().copied().zip(self.directories.iter().copied()).collect()
    }

    /// The number of the group's latest formation; 0 for the original one.
    #[must_use]
    pub fn formation_count(&self) -> u32 {
        self.formation.map_or(0, |formation| formation.number)
    }
}

/// A deleted topic whose objects still have to be deleted from tiered storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteDeletion {
    pub name: TopicName,
    /// The topic's partition count.
    pub partitions: i32,
}

/// A registered broker and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    pub registration: BrokerRecord,
    /// A fenced broker leads nothing and is shown to no client.
    pub fenced: bool,
    /// The broker is about to stop. If it is also fenced, it has stopped.
    pub in_controlled_shutdown: bool,
}

impl BrokerImage {
    /// Whether the broker may lead partitions and join ISRs.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}

impl MetadataImage {
    /// An empty image, for a log whose first record has this offset.
    #[must_use]
    pub fn starting_at(first: Offset) -> Self {
        Self { end: first, ..Self::default() }
    }

    /// The approximate number of records in a snapshot, to decide whether to write one.
    #[must_use]
    pub fn snapshot_len(&self) -> usize {
        let partitions: usize = self.topics().map(|topic| topic.partitions.len() + 1).sum();
        let partitions = partitions + self.witnesses.len();
        let tiers = self.remote_deletions.len() + self.restore_points.len();
        let configs = self.configs.len() + self.security.len() + self.mirrors.record_count();
        let tables = self.tables.record_count();
        partitions + tiers + configs + tables + 3 * self.brokers.len() + self.features.len()
    }

    /// The offset of the next record of the metadata log.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.end
    }

    /// The cluster's id; empty before the first record.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// A topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    /// A topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// The name of a topic id.
    #[must_use]
    pub fn topic_name(&self, id: Uuid) -> Option<&TopicName> {
        self.names.get(&id)
    }

    /// All topic names by id. The `Arc` stays the same until a topic is created or deleted.
    #[must_use]
    pub fn names(&self) -> &Arc<BTreeMap<Uuid, TopicName>> {
        &self.names
    }

    /// See [`TopicsVersion`].
    #[must_use]
    pub fn topics_version(&self) -> TopicsVersion {
        TopicsVersion(Arc::downgrade(&self.topics))
    }

    /// Whether the topics are unchanged since the version was taken.
    #[must_use]
    pub fn has_topics_version(&self, version: &TopicsVersion) -> bool {
        std::ptr::eq(version.0.as_ptr(), Arc::as_ptr(&self.topics))
    }

    /// Topics by name, in order.
    pub fn topics(&self) -> impl DoubleEndedIterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    /// Topics from `name` on, in the order of their names.
    pub fn topics_from(&self, name: &str) -> impl DoubleEndedIterator<Item = &Arc<TopicImage>> {
        self.topics
            .range::<str, _>((std::ops::Bound::Included(name), std::ops::Bound::Unbounded))
            .map(|(_, topic)| topic)
    }

    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    #[must_use]
    pub fn partition(&self, name: &TopicPartition) -> Option<&PartitionImage> {
        self.topics.get(&name.topic)?.partition(name.partition)
    }

    /// The point at which a restored partition's log starts.
    #[must_use]
    pub fn restore_point(&self, topic: Uuid, partition: PartitionId) -> Option<&RestorePoint> {
        self.restore_points.get(&(topic, partition))
    }

    /// All registered brokers, including fenced ones.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// Whether the broker is registered and may lead.
    #[must_use]
    pub fn is_active(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_active())
    }

    /// The dynamic configs of a resource; `None` where it has none.
    #[must_use]
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Arc<ConfigMap>> {
        self.configs.get(resource)
    }

    /// The dynamic configs of a topic; `None` where it has none.
    #[must_use]
    pub fn topic_configs(&self, name: &str) -> Option<&Arc<ConfigMap>> {
        self.configs.get(&ConfigResource::topic(name))
    }

    /// One dynamic config.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.configs.get(resource)?.get(key).map(String::as_str)
    }

    /// Resources of a type that have dynamic configs, in the order of their names.
    pub fn config_resources(&self, kind: ResourceType) -> impl Iterator<Item = &str> {
        self.configs
            .range(ConfigResource::new(kind, "")..)
            .take_while(move |(resource, _)| resource.kind == kind)
            .map(|(resource, _)| resource.name.as_str())
    }

    /// Every resource that has dynamic configs.
    pub fn all_config_resources(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// Finalized features and their levels. Level 0 means that the feature was disabled.
    #[must_use]
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The finalized level of a feature; 0 where it is off or unknown.
    #[must_use]
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// The first producer id that is not in an allocated block.
    #[must_use]
    pub const fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Deleted topics whose objects still have to be deleted from tiered storage.
    #[must_use]
    pub fn remote_deletions(&self) -> &BTreeMap<Uuid, RemoteDeletion> {
        &self.remote_deletions
    }

    #[must_use]
    pub fn mirrors(&self) -> &MirrorsImage {
        &self.mirrors
    }

    #[must_use]
    pub fn tables(&self) -> &TablesImage {
        &self.tables
    }

    /// Refuses a client's change of a topic that must stay like its source.
    pub(super) fn check_not_mirrored(&self, name: &str) -> Result<(), String> {
        let state = self.topic(name).and_then(|topic| self.mirrors.topic(topic.id));
        let bound = state.filter(|state| !state.phase.is_independent());
        bound.map_or(Ok(()), |state| Err(state.refusal(name)))
    }

    /// ACLs, credentials, quotas and delegation tokens.
    #[must_use]
    pub const fn security(&self) -> &SecurityImage {
        &self.security
    }
}
