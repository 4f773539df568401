//! Admin requests for topics: CreateTopics, DeleteTopics, CreatePartitions, DeleteRecords, and replica sizes
//! from DescribeLogDirs. Also carries requests to the balancer, which places the replicas.
//!
//! Builds each request for the negotiated version and parses its response. It does not prompt for
//! confirmation or print.
//!
//! Invariant: each function returns one result per requested item.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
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
    DeleteRecordsRequest, DeleteTopicsRequest, DeleteTopicsResponse, DescribeClusterRequest,
    DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::{BALANCER_QUERY, TABLE_DROP, TABLE_ERASE, TABLE_STATUS};
pub use ottla_protocol::messages::TieredPartitionStatus;

use crate::error::ClientError;
use crate::leaders::{self, PartitionResults, Responses};
use crate::metadata::{self, ClusterView, by_topic};
use crate::offsets::Partition;
use crate::transport::{Route, Transport};
use crate::{Client, ConnectionKind, text};

/// The brokers and `topics` (`None`: every topic), as any one broker sees them.
pub async fn cluster_view<T: Transport>(
    client: &T,
    topics: Option<&[&str]>,
) -> Result<ClusterView, T::Error> {
    let response = client.send(Route::Any, |version| metadata::request(topics, version)).await?;
    Ok(ClusterView::from_response(response))
}

/// The timeout of DescribeLogDirs. It is short, because the sizes are only informational.
const LOG_DIRS_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic to create. -1 selects the broker's default for a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// Brokers of each partition, in order; empty: the broker chooses.
    pub assignment: Vec<Vec<i32>>,
    pub configs: Vec<(String, String)>,
}

/// Whether the broker applies a change or only validates it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApplyMode {
    Apply,
    ValidateOnly,
}

/// The broker's result for one item.
#[derive(Clone, Debug)]
pub struct AdminResult {
    pub name: String,
    pub code: ErrorCode,
    pub message: Option<String>,
    /// The throttle time of the whole response.
    pub throttle_time_ms: i32,
}

impl AdminResult {
    pub(crate) fn new(name: &str, code: i16, message: Option<&str>, throttle_time_ms: i32) -> Self {
        let (code, message) = (ErrorCode::from_code(code), message.map(str::to_owned));
        Self { name: name.to_owned(), code, message, throttle_time_ms }
    }

    pub fn check(&self) -> Result<(), ClientError> {
        ClientError::check(&self.name, self.code.code(), self.message.as_deref())
    }
}

pub async fn create_topics<T: Transport>(
    client: &T,
    topics: &[NewTopic],
    effect: ApplyMode,
) -> Result<CreateTopicsResponse, T::Error> {
    let timeout = client.timeout_ms();
    let build = |_| {
        CreateTopicsRequest::default()
            .with_topics(topics.iter().map(creatable).collect())
            .with_timeout_ms(timeout)
            .with_validate_only(effect == ApplyMode::ValidateOnly)
    };
    let wrong_broker = |response: &CreateTopicsResponse| {
        response.topics.iter().any(|topic| is_not_controller(topic.error_code))
    };
    client.send(Route::Controller(wrong_broker), build).await
}

/// Whether this is NOT_CONTROLLER, which a ZooKeeper-based broker returns if it is not the controller.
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

pub async fn delete_topics<T: Transport>(
    client: &T,
    names: &[String],
) -> Result<Vec<AdminResult>, T::Error> {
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
    let wrong_broker = |response: &DeleteTopicsResponse| {
        response.responses.iter().any(|topic| is_not_controller(topic.error_code))
    };
    let response = client.send(Route::Controller(wrong_broker), build).await?;
    let results = response.responses.into_iter().map(|topic| {
        let name = topic.name.unwrap_or_default();
        AdminResult::new(
            &name,
            topic.error_code,
            topic.error_message.as_deref(),
            response.throttle_time_ms,
        )
    });
    Ok(results.collect())
}

/// Grows topics to the given numbers of partitions.
pub async fn create_partitions<T: Transport>(
    client: &T,
    topics: &[(String, i32)],
    effect: ApplyMode,
) -> Result<Vec<AdminResult>, T::Error> {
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
            .with_validate_only(effect == ApplyMode::ValidateOnly)
    };
    let wrong_broker = |response: &CreatePartitionsResponse| {
        response.results.iter().any(|topic| is_not_controller(topic.error_code))
    };
    let response = client.send(Route::Controller(wrong_broker), build).await?;
    let results = response.results.into_iter().map(|topic| AdminResult {
        name: topic.name.0.to_string(),
        code: ErrorCode::from_code(topic.error_code),
        message: topic.error_message.map(|message| message.to_string()),
        throttle_time_ms: response.throttle_time_ms,
    });
    Ok(results.collect())
}

/// Deletes the records before each offset. Returns each partition's new log start offset.
pub async fn delete_records(
    client: &Client,
    before: &BTreeMap<Partition, i64>,
) -> Result<PartitionResults<i64>, ClientError> {
    // DeleteRecords is idempotent, so retries are safe.
    leaders::query_leaders(client, before, |request| {
        delete_records_at(client, request.leader, request.partitions)
    })
    .await
}

pub async fn delete_records_at<T: Transport>(
    client: &T,
    leader: i32,
    before: BTreeMap<Partition, i64>,
) -> Result<Responses<i64>, T::Error> {
    let timeout = client.timeout_ms();
    let build = |_| {
        let entries = before.iter().map(|((topic, index), offset)| {
            let entry = DeleteRecordsPartition::default().with_partition_index(*index);
            (topic, entry.with_offset(*offset))
        });
        let topics =
            by_topic(entries, DeleteRecordsTopic::with_name, DeleteRecordsTopic::with_partitions);
        DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(timeout)
    };
    let response = client.send(Route::Broker(leader), build).await?;
    let mut results = Responses::new();
    for topic in response.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            let result = if code.is_none() { Ok(found.low_watermark) } else { Err(code) };
            results.insert((topic.name.0.to_string(), found.partition_index), result);
        }
    }
    Ok(results)
}

/// Bytes on disk of each partition's leader.
///
/// # Errors
/// A broker does not report its sizes. A sum without them would be too small.
pub async fn leader_sizes(
    client: &Client,
    view: &ClusterView,
) -> Result<BTreeMap<Partition, i64>, ClientError> {
    let mut needed: BTreeSet<i32> = BTreeSet::new();
    for partition in view.topics.iter().flat_map(|topic| &topic.partitions) {
        if view.brokers.iter().any(|broker| broker.id == partition.leader) {
            needed.insert(partition.leader);
        } else {
            needed.extend(&partition.replicas);
        }
    }
    let brokers =
        view.brokers.iter().filter(|broker| needed.contains(&broker.id)).cloned().collect();
    let asked = ClusterView { brokers, ..ClusterView::default() };
    Ok(replica_sizes(client, &asked).await.require_complete()?.partition_sizes(view))
}

/// The replica sizes that the brokers report.
#[derive(Debug, Default)]
pub struct ReplicaSizes {
    bytes: BTreeMap<(Partition, i32), i64>,
    /// Tiered storage state, as reported by the leaders.
    tiers: BTreeMap<Partition, TieredPartitionStatus>,
    /// The brokers that listed all their replicas.
    responded: BTreeSet<i32>,
    /// The errors of the brokers that did not report.
    errors: Vec<ClientError>,
}

impl ReplicaSizes {
    /// # Errors
    /// A broker did not report its sizes.
    pub fn require_complete(mut self) -> Result<Self, ClientError> {
        match self.errors.pop() {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }

    /// The tiered storage state of the partitions that use tiered storage.
    pub const fn tiers(&self) -> &BTreeMap<Partition, TieredPartitionStatus> {
        &self.tiers
    }

    /// The size of one replica; `None` if its broker did not report.
    pub fn replica_size(&self, partition: &Partition, broker: i32) -> Option<i64> {
        let found = self.bytes.get(&(partition.clone(), broker)).copied();
        found.or_else(|| self.responded.contains(&broker).then_some(0))
    }

    /// The size of each partition on its leader, or of its largest replica if the leader did not report.
    pub fn partition_sizes(&self, view: &ClusterView) -> BTreeMap<Partition, i64> {
        let mut sizes = BTreeMap::new();
        for topic in &view.topics {
            for info in &topic.partitions {
                let partition = (topic.name.clone(), info.index);
                let largest = || {
                    let reported =
                        info.replicas.iter().map(|id| self.replica_size(&partition, *id));
                    // An empty replica may not have begun to copy from one that did not report.
                    let is_complete = reported.clone().all(|size| size.is_some())
                        || info.in_sync.iter().any(|id| self.responded.contains(id));
                    reported.flatten().max().filter(|bytes| *bytes > 0 || is_complete)
                };
                if let Some(bytes) = self.replica_size(&partition, info.leader).or_else(largest) {
                    sizes.insert(partition, bytes);
                }
            }
        }
        sizes
    }
}

/// Bytes on disk of each replica. An unavailable broker is not an error: it stays in the metadata for a
/// while, and must not prevent reassigning its replicas.
pub async fn replica_sizes(client: &Client, view: &ClusterView) -> ReplicaSizes {
    let mut sizes = ReplicaSizes::default();
    let asked = Vec::from_iter(view.brokers.iter().map(|broker| log_dirs(client, broker.id)));
    for (broker, response) in view.brokers.iter().zip(futures_util::future::join_all(asked).await) {
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                sizes.errors.push(error);
                continue;
            }
        };
        // An offline directory lists no replicas, which does not make them empty.
        if response.results.iter().all(|directory| directory.error_code == 0) {
            sizes.responded.insert(broker.id);
        }
        for topic in response.results.into_iter().flat_map(|directory| directory.topics) {
            for found in topic.partitions.iter().filter(|found| !found.is_future_key) {
                let partition = (topic.name.0.to_string(), found.partition_index);
                let tier = TieredPartitionStatus::read(found).map(|tier| (partition.clone(), tier));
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
    let timeout = LOG_DIRS_TIMEOUT.min(client.options().api_timeout);
    let response: DescribeLogDirsResponse =
        client.send_on(ConnectionKind::Requests, broker, request, timeout).await?;
    let code = match ErrorCode::from_code(response.error_code) {
        // Before version 3 there is no error code, and a denied request gets no directories.
        ErrorCode::None if response.results.is_empty() => ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::None => return Ok(response),
        code => code,
    };
    Err(ClientError::rejected(format!("the log directories of broker {broker}"), code))
}

/// Sends an encoded query or command to the balancer. Returns `None` if the broker has no balancer.
pub async fn call_balancer<T: Transport>(
    client: &T,
    body: Bytes,
) -> Result<Option<Bytes>, T::Error> {
    call_extension(client, BALANCER_QUERY.tag(), body).await
}

/// Whether the cluster is Ottla. Every release responds to the balancer's tag, if only to refuse the query,
/// so this needs neither a permission nor a controller.
pub async fn is_ottla(client: &Client) -> Result<bool, ClientError> {
    match Box::pin(call_balancer(client, Bytes::from_static(b"?"))).await {
        Err(ClientError::Unsupported { .. }) => Ok(false),
        response => Ok(response?.is_some()),
    }
}

/// The JSON status of one topic's Iceberg table, or of all. `None` from Kafka or an earlier release.
pub async fn table_status<T: Transport>(
    client: &T,
    topic: Option<&str>,
) -> Result<Option<Bytes>, T::Error> {
    let body = Bytes::from(topic.unwrap_or_default().to_owned());
    call_extension(client, TABLE_STATUS.tag(), body).await
}

/// Sends a JSON request to drop an Iceberg table. `None` from Kafka or an earlier release.
pub async fn drop_table<T: Transport>(
    client: &T,
    request: Bytes,
) -> Result<Option<Bytes>, T::Error> {
    call_extension(client, TABLE_DROP.tag(), request).await
}

/// Sends a JSON request to erase rows from an Iceberg table. `None` from Kafka or an earlier release.
pub async fn erase_rows<T: Transport>(
    client: &T,
    request: Bytes,
) -> Result<Option<Bytes>, T::Error> {
    call_extension(client, TABLE_ERASE.tag(), request).await
}

async fn call_extension<T: Transport>(
    client: &T,
    tag: i32,
    body: Bytes,
) -> Result<Option<Bytes>, T::Error> {
    let build = |_| DescribeClusterRequest::default().with_unknown_tagged_field(tag, body.clone());
    Ok(client.send(Route::Any, build).await?.unknown_tagged_fields.remove(&tag))
}
