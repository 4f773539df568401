//! The topic `_schemas` in the metadata: whether the cluster has a registry, the topic's creation, its
//! required settings and its leader. This module reads no records.

use std::sync::Arc;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_broker_cluster::command::TopicSpec;
use ottla_broker_metadata::topics::TopicEntry;
use ottla_config::BrokerConfig;
use ottla_config::schema_registry::Takeover;
use ottla_coordinator::metadata::{
    MetadataImage, MirrorPhase, MirrorTopic, SCHEMA_REGISTRY_FEATURE,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId};
use ottla_registry::TOPIC;

use crate::error::RegistryError;
use crate::message::LogId;
use crate::parts::{REQUEST_TIMEOUT, RegistryParts};

/// The levels of [`SCHEMA_REGISTRY_FEATURE`].
const LEVEL_FIRST_WRITE: i16 = 1;
const LEVEL_START: i16 = 2;
const REPLICAS: i16 = 3;
const CLUSTER_DEFAULT: i16 = -1;
const METADATA_VERSION: i16 = 9;

/// Independent of the brokers' defaults, because a lost record would let an id be assigned twice.
const CONFIGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "16777216"),
    ("ottla.durability", "fsync"),
    ("segment.bytes", "104857600"),
    ("unclean.leader.election.enable", "false"),
];

/// The entry in a broker's registration that tells the other brokers about its registry listener.
#[must_use]
pub fn registration_feature(config: &BrokerConfig) -> Option<(String, (i16, i16))> {
    Some((SCHEMA_REGISTRY_FEATURE.to_owned(), (0, local_feature_level(config)?)))
}

fn local_feature_level(config: &BrokerConfig) -> Option<i16> {
    Some(match config.schema_registry.as_ref()?.takeover {
        Takeover::FirstWrite => LEVEL_FIRST_WRITE,
        Takeover::Start => LEVEL_START,
    })
}

/// The strictest setting among the brokers; `None` if no broker has a registry listener.
pub(crate) fn takeover(parts: &RegistryParts) -> Option<Takeover> {
    let image = parts.metadata.image();
    let others = image.brokers().filter(|broker| broker.registration.id != parts.me);
    let levels =
        others.filter_map(|broker| broker.registration.features.get(SCHEMA_REGISTRY_FEATURE));
    let level = levels
        .map(|(_, level)| *level)
        .chain(local_feature_level(&parts.config.get().broker))
        .max()?;
    Some(if level >= LEVEL_START { Takeover::Start } else { Takeover::FirstWrite })
}

/// `None` if no mirror ever copied the topic.
pub(crate) fn mirror(image: &MetadataImage) -> Option<&Arc<MirrorTopic>> {
    image.mirrors().topic(image.topic(TOPIC)?.id)
}

/// Refuses changes while the registry of a mirror's source assigns the ids, or is about to.
pub(crate) fn check_writable(image: &MetadataImage) -> Result<(), RegistryError> {
    let read_only = mirror(image).filter(|state| {
        state.is_read_only(PartitionId(0)) || state.phase == MirrorPhase::FailingBack
    });
    read_only.map_or(Ok(()), |state| Err(RegistryError::ReadOnly(state.mirror.clone())))
}

/// The offset at which a failover gave up the source's newer schemas.
pub(crate) fn failover_offset(image: &MetadataImage) -> Option<i64> {
    let state = mirror(image)?.partition(PartitionId(0))?;
    state.cutover.filter(|_| state.failover.is_some()).map(|offset| offset.0)
}

/// The topic, with settings that the registry can use.
#[derive(Debug)]
pub(crate) struct SchemasTopic {
    pub(crate) entry: Arc<TopicEntry>,
    pub(crate) log: LogId,
    leader: Option<NodeId>,
}

impl SchemasTopic {
    /// Returns `None` if this broker's metadata has no such topic.
    pub(crate) fn find(parts: &RegistryParts) -> Result<Option<Self>, RegistryError> {
        let Some(entry) = parts.topics.by_name(TOPIC) else { return Ok(None) };
        let (image, index) = (parts.metadata.image(), PartitionId(0));
        let Some(partition) = image.topic_by_id(entry.id).and_then(|topic| topic.partition(index))
        else {
            return Ok(None);
        };
        check_settings(&entry)?;
        let log = LogId { topic: entry.id.as_u128(), formation: partition.formation_count() };
        let leader = parts.leaders.view(entry.id, index, partition).leader;
        Ok(Some(Self { entry, log, leader }))
    }

    pub(crate) fn get(parts: &RegistryParts) -> Result<Self, RegistryError> {
        Self::find(parts)?.ok_or_else(not_loaded)
    }

    pub(crate) async fn get_or_create(parts: &RegistryParts) -> Result<Self, RegistryError> {
        if let Some(topic) = Self::find(parts)? {
            return Ok(topic);
        }
        let spec = TopicSpec {
            name: TOPIC.to_owned(),
            partitions: 1,
            replication_factor: replication_factor(parts),
            configs: CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
        };
        let cause =
            match parts.commands.create_topics(vec![spec]).await.map(|mut failed| failed.pop()) {
                Ok(None) => return Self::get(parts),
                Ok(Some((_, cause))) => cause,
                Err(code) => code.message().to_owned(),
            };
        Err(RegistryError::Unavailable(format!("cannot create {TOPIC}: {cause}")))
    }

    pub(crate) fn leader(&self) -> Result<NodeId, RegistryError> {
        self.leader.ok_or_else(|| RegistryError::unavailable("_schemas has no leader"))
    }
}

/// A cluster that is too small for [`REPLICAS`] gets its default, so that the controller may raise it later.
fn replication_factor(parts: &RegistryParts) -> i16 {
    let usable = parts.metadata.image().usable_broker_count();
    let brokers = i16::try_from(usable).unwrap_or(REPLICAS).clamp(1, REPLICAS);
    let default_fits = parts.config.get().broker.topics.replication_factor_default <= brokers;
    if brokers < REPLICAS && default_fits { CLUSTER_DEFAULT } else { brokers }
}

fn not_loaded() -> RegistryError {
    RegistryError::unavailable("this broker's metadata does not have _schemas yet")
}

fn check_settings(topic: &TopicEntry) -> Result<(), RegistryError> {
    let (partitions, policy) = (topic.partition_count(), topic.config.cleanup_policy);
    if partitions != 1 {
        return Err(RegistryError::Store(format!(
            "it has {partitions} partitions and must have 1. Export its schemas, if any, \
             and delete it"
        )));
    }
    if !policy.compact || policy.delete {
        return Err(RegistryError::store(
            "it must be compacted, without retention. Run \
             `ottla topic set _schemas cleanup.policy=compact`",
        ));
    }
    Ok(())
}

/// Asks the controller whether the topic is missing, because another broker may just have created it.
pub(crate) async fn confirm_missing(parts: &RegistryParts) -> Result<(), RegistryError> {
    let Some(cluster) = &parts.cluster else { return Ok(()) };
    let Some(controller) = cluster.controller().node else {
        return Err(RegistryError::unavailable("the cluster has no controller"));
    };
    let name = TopicName(StrBytes::from_static_str(TOPIC));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name))]))
        .with_allow_auto_topic_creation(false);
    let response =
        parts.requests.send(controller, METADATA_VERSION, &request, REQUEST_TIMEOUT).await;
    let topics = response.map_err(RegistryError::unavailable)?.topics;
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    if topics.iter().any(|topic| topic.error_code == unknown) { Ok(()) } else { Err(not_loaded()) }
}
