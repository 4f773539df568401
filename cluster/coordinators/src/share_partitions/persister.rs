//! The client that reads and writes share partition state at the share coordinators (Kafka's
//! `DefaultStatePersister`).
//!
//! Finds a share partition's coordinator, and retries while the coordinator changes. It does not decide which
//! state is stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::delete_share_group_state_request::{
    DeleteStateData, PartitionData as DeletedPartition,
};
use kafka_protocol::messages::initialize_share_group_state_request::{
    InitializeStateData, PartitionData as InitializedPartition,
};
use kafka_protocol::messages::read_share_group_state_request::{
    PartitionData as ReadPartition, ReadStateData,
};
use kafka_protocol::messages::read_share_group_state_summary_request::{
    PartitionData as SummarizedPartition, ReadStateSummaryData,
};
use kafka_protocol::messages::read_share_group_state_summary_response::PartitionResult as StateSummary;
use kafka_protocol::messages::write_share_group_state_request::{
    PartitionData as WrittenPartition, StateBatch as WrittenBatch, WriteStateData,
};
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use ottla_broker_cluster::broker_client::BrokerClient;
use ottla_broker_cluster::controller_client::ControllerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_coordinator::metadata::topic_name::SHARE_GROUP_STATE;
use ottla_coordinator::shard::partition_for;
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, Task, TaskFailures};
use ottla_platform::stop::StopSignal;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, PartitionId, TopicPartition};
use ottla_share::StateBatch;
use ottla_share::partition::Update;
use ottla_share::state::SharePartitionKey;

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for all retries, which allows for a coordinator failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));
/// A request for summaries takes one group, so this many are sent to a coordinator at once.
const PIPELINED_GROUPS: usize = 64;

pub type Summaries = BTreeMap<SharePartitionKey, Result<StateSummary, ErrorCode>>;

/// Sends requests to share coordinators.
#[derive(Debug)]
pub struct StatePersister {
    pub leaders: Arc<Leaders>,
    pub requests: Arc<BrokerClient>,
    pub controller: Arc<ControllerClient>,
    pub clock: Clock,
    pub failures: TaskFailures,
    /// Retries end when the broker stops, so that members still get the outcome of their acknowledgements.
    pub stopping: StopSignal,
}

/// The persisted state that a new leader starts from.
#[derive(Clone, Debug)]
pub struct LoadedState {
    pub state_epoch: i32,
    /// The start offset; -1 if the group has none yet.
    pub start: i64,
    pub batches: Vec<StateBatch>,
}

impl LoadedState {
    /// Whether the coordinator has no state, although a group assigns a partition only once that is stored.
    #[must_use]
    pub const fn is_missing(&self) -> bool {
        self.state_epoch == 0 && self.start < 0
    }
}

fn check_code(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}

/// The error for a response that contains no partition.
const INVALID_RESPONSE: ErrorCode = ErrorCode::UnknownServerError;

impl StatePersister {
    /// Reads a share partition's state and fences the leaders of earlier epochs.
    ///
    /// # Errors
    /// The coordinator returns an error or is unavailable.
    pub async fn read(
        &self,
        key: &SharePartitionKey,
        epoch: LeaderEpoch,
    ) -> Result<LoadedState, ErrorCode> {
        let partition = ReadPartition::default()
            .with_partition(key.partition)
            .with_leader_epoch(epoch.get().max(0));
        let topic =
            ReadStateData::default().with_topic_id(key.topic).with_partitions(vec![partition]);
        let request = ReadShareGroupStateRequest::default()
            .with_group_id(group_id(key))
            .with_topics(vec![topic]);
        self.send_for_load(key, &request, |response| {
            let mut partitions = response.results.into_iter().flat_map(|topic| topic.partitions);
            let entry = partitions.next().ok_or(INVALID_RESPONSE)?;
            check_code(entry.error_code)?;
            let batches = entry.state_batches.iter().map(|entry| StateBatch {
                first: entry.first_offset,
                last: entry.last_offset,
                state: entry.delivery_state,
                deliveries: entry.delivery_count,
                due: StateBatch::due_in(&entry.unknown_tagged_fields),
            });
            Ok(LoadedState {
                state_epoch: entry.state_epoch,
                start: entry.start_offset,
                batches: batches.collect(),
            })
        })
        .await
    }

    /// Persists a leader's update.
    ///
    /// # Errors
    /// The leader is fenced, or no coordinator confirms the write.
    pub async fn write(
        &self,
        key: &SharePartitionKey,
        (epoch, state_epoch): (LeaderEpoch, i32),
        update: &Update,
    ) -> Result<(), ErrorCode> {
        let batch = |entry: &StateBatch| {
            WrittenBatch::default()
                .with_first_offset(entry.first)
                .with_last_offset(entry.last)
                .with_delivery_state(entry.state)
                .with_delivery_count(entry.deliveries)
                .with_unknown_tagged_fields(entry.tagged_fields())
        };
        let state = WrittenPartition::default()
            .with_partition(key.partition)
            .with_state_epoch(state_epoch)
            .with_leader_epoch(epoch.get().max(0))
            .with_start_offset(update.start)
            .with_delivery_complete_count(update.done)
            .with_state_batches(update.batches.iter().map(batch).collect());
        let topic = WriteStateData::default().with_topic_id(key.topic).with_partitions(vec![state]);
        let request = WriteShareGroupStateRequest::default()
            .with_group_id(group_id(key))
            .with_topics(vec![topic]);
        self.send_with_retries(key, 1, &request, |response| {
            let mut partitions = response.results.into_iter().flat_map(|topic| topic.partitions);
            check_code(partitions.next().ok_or(INVALID_RESPONSE)?.error_code)
        })
        .await
    }

    /// Initializes or resets a share partition's state.
    ///
    /// # Errors
    /// The coordinator returns an error or is unavailable.
    pub async fn initialize(
        &self,
        key: &SharePartitionKey,
        state_epoch: i32,
        start: i64,
    ) -> Result<(), ErrorCode> {
        let partition = InitializedPartition::default()
            .with_partition(key.partition)
            .with_state_epoch(state_epoch)
            .with_start_offset(start);
        let topic = InitializeStateData::default()
            .with_topic_id(key.topic)
            .with_partitions(vec![partition]);
        let request = InitializeShareGroupStateRequest::default()
            .with_group_id(group_id(key))
            .with_topics(vec![topic]);
        self.send_for_load(key, &request, |response| {
            let mut partitions = response.results.into_iter().flat_map(|topic| topic.partitions);
            check_code(partitions.next().ok_or(INVALID_RESPONSE)?.error_code)
        })
        .await
    }

    /// Deletes a share partition's state.
    ///
    /// # Errors
    /// The coordinator returns an error or is unavailable.
    pub async fn delete(&self, key: &SharePartitionKey) -> Result<(), ErrorCode> {
        let partition = DeletedPartition::default().with_partition(key.partition);
        let topic =
            DeleteStateData::default().with_topic_id(key.topic).with_partitions(vec![partition]);
        let request = DeleteShareGroupStateRequest::default()
            .with_group_id(group_id(key))
            .with_topics(vec![topic]);
        self.send_with_retries(key, 0, &request, |response| {
            let mut partitions = response.results.into_iter().flat_map(|topic| topic.partitions);
            check_code(partitions.next().ok_or(INVALID_RESPONSE)?.error_code)
        })
        .await
    }

    /// Reads a group's position in a partition.
    ///
    /// # Errors
    /// The coordinator returns an error or is unavailable.
    pub async fn read_summary(&self, key: &SharePartitionKey) -> Result<StateSummary, ErrorCode> {
        let mut summaries = self.read_summaries(vec![key.clone()]).await;
        summaries.remove(key).unwrap_or(Err(INVALID_RESPONSE))
    }

    /// Reads many positions, with one request per group and coordinator. Every key gets a result.
    pub async fn read_summaries(&self, mut keys: Vec<SharePartitionKey>) -> Summaries {
        let deadline = self.clock.now().mono.plus(RETRY_TIMEOUT);
        let mut backoff = BACKOFF;
        keys.sort();
        keys.dedup();
        let unavailable = Err(ErrorCode::CoordinatorNotAvailable);
        let mut all =
            Summaries::from_iter(keys.iter().map(|key| (key.clone(), unavailable.clone())));
        while let Some(first) = keys.first() {
            // This creates the state topic if it is missing.
            self.coordinator(first).await;
            let mut by_node: BTreeMap<NodeId, Vec<SharePartitionKey>> = BTreeMap::new();
            for key in &keys {
                if let Some((_, Some(node))) = self.state_partition(key) {
                    by_node.entry(node).or_default().push(key.clone());
                }
            }
            let reads = by_node.iter().map(|(node, keys)| self.summaries_at(*node, keys, deadline));
            all.extend(join_all(reads).await.into_iter().flatten());
            keys.retain(|key| matches!(all.get(key), Some(Err(code)) if is_retriable(*code)));
            let now = self.clock.now().mono;
            if keys.is_empty() || now >= deadline || self.stopping.is_triggered() {
                break;
            }
            self.clock.sleep_until(now.plus(backoff.advance())).await;
        }
        all
    }

    /// `keys` are sorted. Those that are not reached before the deadline are left out.
    async fn summaries_at(
        &self,
        node: NodeId,
        keys: &[SharePartitionKey],
        deadline: MonoTime,
    ) -> Summaries {
        let groups = Vec::from_iter(keys.chunk_by(|one, next| one.group == next.group));
        let mut all = Summaries::new();
        for groups in groups.chunks(PIPELINED_GROUPS) {
            let reads = groups.iter().map(|keys| self.summaries_of_group(node, keys));
            all.extend(join_all(reads).await.into_iter().flatten());
            if self.clock.now().mono >= deadline {
                break;
            }
        }
        all
    }

    async fn summaries_of_group(&self, node: NodeId, keys: &[SharePartitionKey]) -> Summaries {
        let topics = keys.chunk_by(|one, next| one.topic == next.topic).map(|keys| {
            let partitions = keys.iter().map(|key| {
                SummarizedPartition::default().with_partition(key.partition).with_leader_epoch(-1)
            });
            ReadStateSummaryData::default()
                .with_topic_id(keys[0].topic)
                .with_partitions(partitions.collect())
        });
        let request = ReadShareGroupStateSummaryRequest::default()
            .with_group_id(group_id(&keys[0]))
            .with_topics(topics.collect());
        let response = self.send(node, 1, &request).await;
        let missing = response.as_ref().err().copied().unwrap_or(INVALID_RESPONSE);
        let mut found = BTreeMap::new();
        for topic in response.into_iter().flat_map(|response| response.results) {
            let summaries = topic.partitions.into_iter();
            found.extend(summaries.map(|one| ((topic.topic_id, one.partition), one)));
        }
        let result = |key: &SharePartitionKey| {
            let summary = found.remove(&(key.topic, key.partition)).ok_or(missing)?;
            check_code(summary.error_code).map(|()| summary)
        };
        keys.iter().cloned().zip(keys.iter().map(result)).collect()
    }

    /// Sends a request that a group's consumers wait for, and reports whether its coordinator works.
    async fn send_for_load<Q, T>(
        &self,
        key: &SharePartitionKey,
        request: &Q,
        read: impl Fn(Q::Response) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let result = self.send_with_retries(key, 0, request, read).await;
        if let Some((partition, _)) = self.state_partition(key) {
            let name = TopicPartition { topic: SHARE_GROUP_STATE.into(), partition };
            let (failures, subject) =
                (self.failures.of(Task::ShareStateLoad), Subject::Partition(name));
            match &result {
                Err(code) if is_retriable(*code) || *code == INVALID_RESPONSE => {
                    failures.fail(&subject, code)
                }
                // Any other error is a working coordinator's answer, such as to a fenced leader.
                _ => failures.clear(&subject),
            }
        }
        result
    }

    async fn send_with_retries<Q, T>(
        &self,
        key: &SharePartitionKey,
        version: i16,
        request: &Q,
        read: impl Fn(Q::Response) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let deadline = self.clock.now().mono.plus(RETRY_TIMEOUT);
        let mut backoff = BACKOFF;
        loop {
            let response = match self.coordinator(key).await {
                Some(node) => self.send(node, version, request).await.and_then(&read),
                None => Err(ErrorCode::CoordinatorNotAvailable),
            };
            let now = self.clock.now().mono;
            match response {
                Err(code)
                    if is_retriable(code) && now < deadline && !self.stopping.is_triggered() =>
                {
                    self.clock.sleep_until(now.plus(backoff.advance())).await;
                }
                response => return response,
            }
        }
    }

    async fn send<Q>(
        &self,
        node: NodeId,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ErrorCode>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let response = self.requests.send(node, version, request, REQUEST_TIMEOUT).await;
        response.map_err(|error| {
            if error.may_retry() {
                tracing::debug!(%error, "a request to a share coordinator failed");
                return ErrorCode::CoordinatorNotAvailable;
            }
            tracing::warn!(%node, %error, "a request to a share coordinator failed");
            INVALID_RESPONSE
        })
    }

    /// The leader of the state topic partition for this key. Creates the topic if it is missing.
    async fn coordinator(&self, key: &SharePartitionKey) -> Option<NodeId> {
        if self.leaders.image().topic(SHARE_GROUP_STATE).is_none() {
            self.controller.create_coordinator_topic(SHARE_GROUP_STATE).await;
        }
        self.state_partition(key)?.1
    }

    /// The state topic partition for this key, and its leader.
    fn state_partition(&self, key: &SharePartitionKey) -> Option<(PartitionId, Option<NodeId>)> {
        let image = self.leaders.image();
        let topic = image.topic(SHARE_GROUP_STATE)?;
        let partitions = topic.partitions_with_keys().try_into().ok()?;
        let index = partition_for(&key.coordinator_key(), partitions);
        Some((index, self.leaders.view(topic.id, index, topic.partition(index)?).leader))
    }
}

/// Whether a retry may succeed.
fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

fn group_id(key: &SharePartitionKey) -> StrBytes {
    StrBytes::from_string(key.group.to_string())
}
