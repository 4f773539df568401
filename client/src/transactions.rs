//! Admin requests for transactions: list, describe and abort them, and describe a partition's producers.
//!
//! Responses are returned as plain values. This module does not write transactions (`producer` does), and
//! does not decide whether one is hanging. Invariant: a request about a transaction goes to its coordinator,
//! and a request about a partition's producers goes to the partition leader.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest, ListTransactionsResponse, TopicName, TransactionalId,
    WriteTxnMarkersRequest,
};
use ottla_protocol::error_code::ErrorCode;

use crate::coordinators::query_all;
use crate::error::ClientError;
use crate::leaders::{self, LeaderQueries, PartitionError, PartitionResults, Responses};
use crate::offsets::Partition;
use crate::{Client, CoordinatorKey, coordinator_error, text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub id: String,
    pub producer: i64,
}

/// A transactional id as its coordinator knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionView {
    pub id: String,
    /// Kafka's name for the state, such as `Ongoing`.
    pub state: String,
    pub producer: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
    /// The start time in epoch milliseconds. Some brokers still report it after the transaction has ended.
    pub started: i64,
    pub partitions: Vec<Partition>,
    pub coordinator: i32,
}

impl TransactionView {
    /// Whether the transaction may still block `read_committed` consumers.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.started >= 0 && (self.state == "Ongoing" || self.state.starts_with("Prepare"))
    }
}

/// A producer that has recently written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer: i64,
    pub epoch: i32,
    pub last_sequence: i32,
    /// The timestamp of the producer's last record, in epoch milliseconds.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote the producer's last marker, or -1 if there is no marker yet.
    pub coordinator_epoch: i32,
    /// The first offset of the producer's open transaction, or -1 if none is open.
    pub txn_start_offset: i64,
}

/// Lists the transactional ids of all coordinators, sorted by name. An empty `states` matches every state.
pub async fn list(
    client: &Client,
    states: &[String],
) -> Result<Vec<ListedTransaction>, ClientError> {
    let mut found = Vec::new();
    let send = async |broker| list_at(client, broker, states).await;
    for (_, response) in query_all(client, "__transaction_state", send).await? {
        found.extend(response.transaction_states.into_iter().map(|state| ListedTransaction {
            id: state.transactional_id.0.to_string(),
            producer: state.producer_id.0,
        }));
    }
    found.sort_by(|left, right| left.id.cmp(&right.id));
    found.dedup_by(|left, right| left.id == right.id);
    Ok(found)
}

/// Lists the transactional ids of one coordinator, retrying while the coordinator loads them.
async fn list_at(
    client: &Client,
    broker: i32,
    states: &[String],
) -> Result<ListTransactionsResponse, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let build = |_| {
            let states = states.iter().map(|state| text(state)).collect();
            ListTransactionsRequest::default().with_state_filters(states)
        };
        let response = client.send_to::<ListTransactionsRequest>(broker, build).await?;
        let code = ErrorCode::from_code(response.error_code);
        if code.is_none() {
            return Ok(response);
        }
        if !code.retriable() || !deadline.pause().await {
            return Err(ClientError::rejected(format!("transactions of broker {broker}"), code));
        }
    }
}

/// Describes a transactional id. Fails with TRANSACTIONAL_ID_NOT_FOUND if no producer has used it.
pub async fn describe(client: &Client, id: &str) -> Result<TransactionView, ClientError> {
    let key = CoordinatorKey::Transaction(id);
    client.with_coordinator(key, async |node| describe_at(client, node, id).await).await
}

async fn describe_at(
    client: &Client,
    coordinator: i32,
    id: &str,
) -> Result<TransactionView, ClientError> {
    let build = |_| {
        let ids = vec![TransactionalId(text(id))];
        DescribeTransactionsRequest::default().with_transactional_ids(ids)
    };
    let response = client.send_to::<DescribeTransactionsRequest>(coordinator, build).await?;
    let rejected = |code| ClientError::rejected(format!("transactional id {id}"), code);
    let Some(found) = response.transaction_states.into_iter().next() else {
        return Err(rejected(ErrorCode::TransactionalIdNotFound));
    };
    let code = ErrorCode::from_code(found.error_code);
    if !code.is_none() {
        return Err(coordinator_error(CoordinatorKey::Transaction(id), code)
            .unwrap_or_else(|| rejected(code)));
    }
    let mut partitions: Vec<Partition> = found
        .topics
        .into_iter()
        .flat_map(|topic| {
            let name = topic.topic.0.to_string();
            topic.partitions.into_iter().map(move |index| (name.clone(), index))
        })
        .collect();
    partitions.sort();
    Ok(TransactionView {
        id: id.to_owned(),
        state: found.transaction_state.to_string(),
        producer: found.producer_id.0,
        epoch: found.producer_epoch,
        timeout_ms: found.transaction_timeout_ms,
        started: found.transaction_start_time_ms,
        partitions,
        coordinator,
    })
}

/// The producers that each partition's leader knows.
pub async fn describe_producers(
    client: &Client,
    partitions: &[Partition],
) -> Result<PartitionResults<Vec<ActiveProducer>>, ClientError> {
    let queries = partitions.iter().map(|partition| (partition.clone(), ())).collect();
    leaders::query_leaders(
        client,
        &queries,
        |LeaderQueries::<()> { leader, partitions: requested, .. }| async move {
            let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
            for (topic, index) in requested.keys() {
                topics.entry(topic).or_default().push(*index);
            }
            let topics = topics.into_iter().map(|(name, indexes)| {
                TopicRequest::default()
                    .with_name(TopicName(text(name)))
                    .with_partition_indexes(indexes)
            });
            let request = DescribeProducersRequest::default().with_topics(topics.collect());
            let response =
                client.send_to::<DescribeProducersRequest>(leader, |_| request.clone()).await?;
            let mut results = Responses::new();
            for topic in response.topics {
                for found in topic.partitions {
                    let partition = (topic.name.0.to_string(), found.partition_index);
                    let code = ErrorCode::from_code(found.error_code);
                    let producers =
                        found.active_producers.into_iter().map(|state| ActiveProducer {
                            producer: state.producer_id.0,
                            epoch: state.producer_epoch,
                            last_sequence: state.last_sequence,
                            last_timestamp: state.last_timestamp,
                            coordinator_epoch: state.coordinator_epoch,
                            txn_start_offset: state.current_txn_start_offset,
                        });
                    let result = if code.is_none() { Ok(producers.collect()) } else { Err(code) };
                    results.insert(partition, result);
                }
            }
            Ok(results)
        },
    )
    .await
}

/// Aborts any open transaction of a transactional id, and fences its producer.
pub async fn fence(client: &Client, id: &str) -> Result<(), ClientError> {
    let key = CoordinatorKey::Transaction(id);
    let mut deadline = client.deadline();
    loop {
        let send = async |node| {
            let build = |_| {
                InitProducerIdRequest::default()
                    .with_transactional_id(Some(TransactionalId(text(id))))
                    // The next producer with this id sets its own timeout.
                    .with_transaction_timeout_ms(1)
            };
            let response = client.send_to::<InitProducerIdRequest>(node, build).await?;
            let code = ErrorCode::from_code(response.error_code);
            coordinator_error(key, code).map_or(Ok(code), Err)
        };
        match client.with_coordinator(key, send).await? {
            ErrorCode::None => return Ok(()),
            // The coordinator is still writing the markers. A retry succeeds once they are written.
            code if code.retriable() && deadline.pause().await => {}
            code => return Err(ClientError::rejected(format!("transactional id {id}"), code)),
        }
    }
}

/// Writes an abort marker for this producer's open transaction to one partition.
pub async fn abort_on_partition(
    client: &Client,
    partition: &Partition,
    open: &ActiveProducer,
) -> Result<Result<(), PartitionError>, ClientError> {
    let queries = BTreeMap::from([(partition.clone(), ())]);
    let results =
        leaders::query_leaders(client, &queries, |LeaderQueries { leader, .. }| async move {
            let topic = WritableTxnMarkerTopic::default()
                .with_name(TopicName(text(&partition.0)))
                .with_partition_indexes(vec![partition.1]);
            let marker = WritableTxnMarker::default()
                .with_producer_id(open.producer.into())
                .with_producer_epoch(i16::try_from(open.epoch).unwrap_or(i16::MAX))
                .with_coordinator_epoch(open.coordinator_epoch.max(0))
                .with_transaction_result(false)
                .with_topics(vec![topic]);
            let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
            let response =
                client.send_to::<WriteTxnMarkersRequest>(leader, |_| request.clone()).await?;
            let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
            let results = topics.flat_map(|topic| {
                let name = topic.name.0.to_string();
                topic.partitions.into_iter().map(move |found| {
                    let code = ErrorCode::from_code(found.error_code);
                    let result = if code.is_none() { Ok(()) } else { Err(code) };
                    ((name.clone(), found.partition_index), result)
                })
            });
            Ok(results.collect())
        });
    let result = results.await?.remove(partition);
    Ok(result.unwrap_or_else(|| Err(ErrorCode::UnknownServerError.into())))
}
