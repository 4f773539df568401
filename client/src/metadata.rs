//! The client's view of the cluster metadata: brokers, topics, partitions and leaders.
//!
//! The view is built from a Metadata response. Invariant: topics are sorted by name and partitions by index.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{MetadataRequest, TopicName};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::{ACTIVE_CONTROLLER, KEY_PARTITIONS};
use ottla_protocol::model::Uuid;
use ottla_quorum::QuorumRule;

use crate::text;

/// A partition by topic and index.
pub type Partition = (String, i32);

#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub cluster_id: Option<String>,
    /// The broker for admin requests.
    pub controller: i32,
    /// The active controller, if the broker says that it is none of `brokers`.
    pub dedicated_controller: Option<i32>,
    pub brokers: Vec<BrokerView>,
    pub topics: Vec<TopicView>,
}

#[derive(Clone, Debug)]
pub struct BrokerView {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct TopicView {
    pub name: String,
    pub id: Uuid,
    pub internal: bool,
    pub error: ErrorCode,
    pub partitions: Vec<PartitionView>,
    /// Of an internal topic that has grown, how many first partitions have its coordinator's keys.
    pub key_partitions: Option<u32>,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionView {
    pub index: i32,
    /// The leader's broker id, or -1 if there is no leader.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
}

/// An address as clients take it, with an IPv6 host in brackets.
pub fn host_and_port(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Builds a request's topics from the entries of their partitions.
pub(crate) fn by_topic<'a, P, T: Default>(
    entries: impl Iterator<Item = (&'a String, P)>,
    with_name: fn(T, TopicName) -> T,
    with_partitions: fn(T, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<&str, Vec<P>> = BTreeMap::new();
    for (topic, entry) in entries {
        topics.entry(topic).or_default().push(entry);
    }
    let named = |name| with_name(T::default(), TopicName(text(name)));
    topics.into_iter().map(|(name, entries)| with_partitions(named(name), entries)).collect()
}

pub(crate) fn partitions_of(
    topic: TopicName,
    indexes: Vec<i32>,
) -> impl Iterator<Item = Partition> {
    indexes.into_iter().map(move |index| (topic.to_string(), index))
}

pub(crate) fn request(topics: Option<&[&str]>, version: i16) -> MetadataRequest {
    let named = topics.map(|names| {
        names
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name)))))
            .collect()
    });
    // Looking up a topic must not auto-create it.
    let request = MetadataRequest::default().with_topics(named);
    if version >= 4 { request.with_allow_auto_topic_creation(false) } else { request }
}

impl BrokerView {
    /// `host:port`, with brackets around an IPv6 address.
    pub fn address(&self) -> String {
        host_and_port(&self.host, self.port)
    }
}

impl ClusterView {
    /// The ids of all brokers that advertise the address of `broker`, including its own.
    pub fn brokers_at(&self, broker: &BrokerView) -> Vec<i32> {
        let is_same = |other: &&BrokerView| {
            other.port == broker.port && other.host.eq_ignore_ascii_case(&broker.host)
        };
        self.brokers.iter().filter(is_same).map(|other| other.id).collect()
    }

    pub(crate) fn from_response(response: MetadataResponse) -> Self {
        let field = response.unknown_tagged_fields.get(&ACTIVE_CONTROLLER.tag());
        let dedicated_controller =
            field.and_then(|field| field.first_chunk()).map(|id| i32::from_be_bytes(*id));
        let mut brokers: Vec<BrokerView> = response
            .brokers
            .into_iter()
            .map(|broker| BrokerView {
                id: broker.node_id.0,
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.map(|rack| rack.to_string()),
            })
            .collect();
        brokers.sort_by_key(|broker| broker.id);
        let mut topics: Vec<TopicView> =
            response.topics.into_iter().map(TopicView::from_response).collect();
        topics.sort_by(|left, right| left.name.cmp(&right.name));
        Self {
            cluster_id: response.cluster_id.map(|id| id.to_string()),
            controller: response.controller_id.0,
            dedicated_controller,
            brokers,
            topics,
        }
    }

    pub fn topic(&self, name: &str) -> Option<&TopicView> {
        self.topics.iter().find(|topic| topic.name == name)
    }

    pub fn partition(&self, (topic, index): &Partition) -> Option<&PartitionView> {
        self.topic(topic)?.partition(*index)
    }
}

impl TopicView {
    fn from_response(topic: MetadataResponseTopic) -> Self {
        let mut partitions: Vec<PartitionView> =
            topic.partitions.into_iter().map(PartitionView::from_response).collect();
        partitions.sort_by_key(|partition| partition.index);
        let keys = topic.unknown_tagged_fields.get(&KEY_PARTITIONS.tag());
        Self {
            key_partitions: keys
                .and_then(|field| field.first_chunk())
                .map(|count| u32::from_be_bytes(*count)),
            name: topic.name.map(|name| name.0.to_string()).unwrap_or_default(),
            id: topic.topic_id,
            internal: topic.is_internal,
            error: ErrorCode::from_code(topic.error_code),
            partitions,
        }
    }

    /// The number of partitions over which a coordinator's keys are hashed.
    pub fn partitions_with_keys(&self) -> Option<NonZeroU32> {
        self.key_partitions
            .or_else(|| u32::try_from(self.partitions.len()).ok())
            .and_then(NonZeroU32::new)
    }

    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |partition| partition.replicas.len())
    }

    pub fn partition(&self, index: i32) -> Option<&PartitionView> {
        self.partitions.iter().find(|partition| partition.index == index)
    }
}

impl PartitionView {
    fn from_response(partition: MetadataResponsePartition) -> Self {
        let ids = |nodes: Vec<kafka_protocol::messages::BrokerId>| {
            nodes.into_iter().map(|node| node.0).collect::<Vec<i32>>()
        };
        Self {
            index: partition.partition_index,
            // An isolated broker reports a leader with an empty ISR. That leader is only a guess.
            leader: if partition.isr_nodes.is_empty() { -1 } else { partition.leader_id.0 },
            leader_epoch: partition.leader_epoch,
            replicas: ids(partition.replica_nodes),
            in_sync: ids(partition.isr_nodes),
            offline: ids(partition.offline_replicas),
        }
    }

    pub fn under_replicated(&self) -> bool {
        self.in_sync.len() < self.replicas.len()
    }

    /// Whether too many replicas are offline for their Raft group to make progress. A leader with half of
    /// them has the witness, or is about to step down.
    pub fn lacks_majority(&self) -> bool {
        let rule = QuorumRule::majority_of(self.replicas.len()).with_witness(self.leader >= 0);
        self.replicas.len() > 1 && self.offline.len() > rule.tolerated_failures()
    }
}
