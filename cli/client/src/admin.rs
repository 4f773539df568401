//! Requests that change topics: create, delete, grow, trim; and the sizes of what is on disk.
//!
//! Owns: building these requests per version and reading their answers. Never: asks for consent or
//! prints. Invariant: each function answers once per item that was asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsRequest, DeleteTopicsRequest, DeleteTopicsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, TopicName,
};
use ottla_protocol::error_code::ErrorCode;
pub use ottla_protocol::messages::PartitionTier;

use crate::error::ClientError;
use crate::leaders::{self, Answers, Responses};
use crate::metadata::ClusterView;
use crate::offsets::Partition;
use crate::{Client, Lane, text};

/// How long a broker may take to say how much it holds, which is good to know and no more.
const SIZES_WITHIN: Duration = Duration::from_secs(5);

/// A topic to create. -1 leaves a number to the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// Brokers of each partition, in order; empty: the broker chooses.
    pub assignment: Vec<Vec<i32>>,
    pub configs: Vec<(String, String)>,
}

/// Whether the broker carries a change out or only checks it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    Apply,
    ValidateOnly,
}

/// What a broker said about one item.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub name: String,
    pub code: ErrorCode,
    pub words: Option<String>,
}

pub async fn create_topics(
    client: &Client,
    topics: &[NewTopic],
    effect: Effect,
) -> Result<CreateTopicsResponse, ClientError> {
    let timeout = client.timeout_ms();
    let build = |_| {
        CreateTopicsRequest::default()
            .with_topics(topics.iter().map(creatable).collect())
            .with_timeout_ms(timeout)
            .with_validate_only(effect == Effect::ValidateOnly)
    };
    let refused = |response: &CreateTopicsResponse| {
        response.topics.iter().any(|topic| is_not_controller(topic.error_code))
    };
    client.controller::<CreateTopicsRequest>(build, refused).await
}

/// What a broker with ZooKeeper answers that isn't the controller.
pub(crate) const fn is_not_controller(code: i16) -> bool {
    code == ErrorCode::NotController.code()
}

fn creatable(topic: &NewTopic) -> CreatableTopic {
    let assignments = topic.assignment.iter().zip(0..).map(|(brokers, index)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.iter().map(|id| (*id).into()).collect())
    });
    let configs = topic.configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(TopicName(text(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_assignments(assignments.collect())
        .with_configs(configs.collect())
}

pub async fn delete_topics(client: &Client, names: &[String]) -> Result<Vec<Verdict>, ClientError> {
    let timeout = client.timeout_ms();
    let build = |version: i16| {
        let request = DeleteTopicsRequest::default().with_timeout_ms(timeout);
        if version >= 6 {
            let named = names
                .iter()
                .map(|name| DeleteTopicState::default().with_name(Some(TopicName(text(name)))));
            request.with_topics(named.collect())
        } else {
            request.with_topic_names(names.iter().map(|name| TopicName(text(name))).collect())
        }
    };
    let refused = |response: &DeleteTopicsResponse| {
        response.responses.iter().any(|topic| is_not_controller(topic.error_code))
    };
    let response = client.controller::<DeleteTopicsRequest>(build, refused).await?;
    let verdicts = response.responses.into_iter().map(|topic| Verdict {
        name: topic.name.map(|name| name.0.to_string()).unwrap_or_default(),
        code: ErrorCode::from_code(topic.error_code),
        words: topic.error_message.map(|words| words.to_string()),
    });
    Ok(verdicts.collect())
}

/// Grows topics to the given numbers of partitions.
pub async fn create_partitions(
    client: &Client,
    topics: &[(String, i32)],
    effect: Effect,
) -> Result<Vec<Verdict>, ClientError> {
    let timeout = client.timeout_ms();
    let build = |_| {
        let topics = topics.iter().map(|(name, count)| {
            CreatePartitionsTopic::default()
                .with_name(TopicName(text(name)))
                .with_count(*count)
                .with_assignments(None)
        });
        CreatePartitionsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(timeout)
            .with_validate_only(effect == Effect::ValidateOnly)
    };
    let refused = |response: &CreatePartitionsResponse| {
        response.results.iter().any(|topic| is_not_controller(topic.error_code))
    };
    let response = client.controller::<CreatePartitionsRequest>(build, refused).await?;
    let verdicts = response.results.into_iter().map(|topic| Verdict {
        name: topic.name.0.to_string(),
        code: ErrorCode::from_code(topic.error_code),
        words: topic.error_message.map(|words| words.to_string()),
    });
    Ok(verdicts.collect())
}

/// Deletes the records before each offset; answers each partition's new log start.
pub async fn delete_records(
    client: &Client,
    before: &BTreeMap<Partition, i64>,
) -> Result<Answers<i64>, ClientError> {
    // What was deleted can be deleted again.
    leaders::ask(client, before, |asked| delete_records_at(client, asked.leader, asked.of)).await
}

async fn delete_records_at(
    client: &Client,
    leader: i32,
    before: BTreeMap<Partition, i64>,
) -> Result<Responses<i64>, ClientError> {
    let timeout = client.timeout_ms();
    let response = client
        .broker::<DeleteRecordsRequest>(leader, |_| {
            let mut topics: BTreeMap<&str, Vec<DeleteRecordsPartition>> = BTreeMap::new();
            for ((topic, index), offset) in &before {
                topics.entry(topic).or_default().push(
                    DeleteRecordsPartition::default()
                        .with_partition_index(*index)
                        .with_offset(*offset),
                );
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                DeleteRecordsTopic::default()
                    .with_name(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout)
        })
        .await?;
    let mut answers = Responses::new();
    for topic in response.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            let answer = if code.is_none() { Ok(found.low_watermark) } else { Err(code) };
            answers.insert((topic.name.0.to_string(), found.partition_index), answer);
        }
    }
    Ok(answers)
}

/// Bytes on disk of each partition's leader.
///
/// # Errors
/// A broker does not tell: a sum without it would be too small.
pub async fn leader_sizes(
    client: &Client,
    view: &ClusterView,
) -> Result<BTreeMap<Partition, i64>, ClientError> {
    Ok(replica_sizes(client, view).await.complete()?.of_partitions(view))
}

/// What brokers say to have on disk.
#[derive(Debug, Default)]
pub struct ReplicaSizes {
    bytes: BTreeMap<(Partition, i32), i64>,
    /// By what leaders tell.
    tiers: BTreeMap<Partition, PartitionTier>,
    told: BTreeSet<i32>,
    /// Why others did not say.
    untold: Vec<ClientError>,
}

impl ReplicaSizes {
    /// # Errors
    /// A broker does not tell.
    pub fn complete(mut self) -> Result<Self, ClientError> {
        match self.untold.pop() {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }

    /// The second tiers of the partitions that have one.
    pub const fn tiers(&self) -> &BTreeMap<Partition, PartitionTier> {
        &self.tiers
    }

    /// `None` where its broker does not tell.
    pub fn of(&self, partition: &Partition, broker: i32) -> Option<i64> {
        let found = self.bytes.get(&(partition.clone(), broker)).copied();
        found.or_else(|| self.told.contains(&broker).then_some(0))
    }

    /// Of each partition what its leader has, or the largest replica where that does not tell.
    pub fn of_partitions(&self, view: &ClusterView) -> BTreeMap<Partition, i64> {
        let mut sizes = BTreeMap::new();
        for topic in &view.topics {
            for of in &topic.partitions {
                let partition = (topic.name.clone(), of.index);
                let any = || of.replicas.iter().filter_map(|id| self.of(&partition, *id)).max();
                if let Some(bytes) = self.of(&partition, of.leader).or_else(any) {
                    sizes.insert(partition, bytes);
                }
            }
        }
        sizes
    }
}

/// Bytes on disk of each replica. A broker that is gone is in the metadata for a while, and keeps nobody from
/// moving what it held.
pub async fn replica_sizes(client: &Client, view: &ClusterView) -> ReplicaSizes {
    let mut sizes = ReplicaSizes::default();
    for broker in &view.brokers {
        let response = match log_dirs(client, broker.id).await {
            Ok(response) => response,
            Err(error) => {
                sizes.untold.push(error);
                continue;
            }
        };
        sizes.told.insert(broker.id);
        for topic in response.results.into_iter().flat_map(|directory| directory.topics) {
            for found in topic.partitions.iter().filter(|found| !found.is_future_key) {
                let partition = (topic.name.0.to_string(), found.partition_index);
                let tier = PartitionTier::of(found).map(|tier| (partition.clone(), tier));
                sizes.tiers.extend(tier);
                sizes.bytes.insert((partition, broker.id), found.partition_size);
            }
        }
    }
    sizes
}

/// A broker's log directories.
pub async fn log_dirs(
    client: &Client,
    broker: i32,
) -> Result<DescribeLogDirsResponse, ClientError> {
    let request = |_| DescribeLogDirsRequest::default().with_topics(None);
    let patience = SIZES_WITHIN.min(client.options().patience);
    client.broker_in(Lane::Requests, broker, request, patience).await
}
