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
    ListTransactionsRequest, TopicName, TransactionalId, WriteTxnMarkersRequest,
};
use ottla_protocol::error_code::ErrorCode;

use crate::coordinators::{batches, query_all};
use crate::error::ClientError;
use crate::leaders::{self, LeaderQueries, PartitionError, PartitionResults, Responses};
use crate::metadata::{by_topic, partitions_of};
use crate::offsets::Partition;
use crate::transport::{Route, Transport};
use crate::{Client, CoordinatorKey, coordinator_error, text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub id: String,
    pub producer: i64,
    pub state: String,
    pub coordinator: i32,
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
    let send = async |broker| list_at(client, broker, states).await;
    let mut found = query_all(client, "__transaction_state", send).await?;
    found.sort_by(|left, right| left.id.cmp(&right.id));
    found.dedup_by(|left, right| left.id == right.id);
    Ok(found)
}

pub async fn list_at<T: Transport>(
    client: &T,
    broker: i32,
    states: &[String],
) -> Result<Vec<ListedTransaction>, T::Error> {
    let filters = || states.iter().map(|state| text(state)).collect();
    let build = |_| ListTransactionsRequest::default().with_state_filters(filters());
    let response = client.send(Route::Broker(broker), build).await?;
    ClientError::check(format!("transactions of broker {broker}"), response.error_code, None)?;
    let listed = response.transaction_states.into_iter().map(|found| ListedTransaction {
        id: found.transactional_id.to_string(),
        producer: found.producer_id.0,
        state: found.transaction_state.to_string(),
        coordinator: broker,
    });
    Ok(listed.collect())
}

/// Describes a transactional id. Fails with TRANSACTIONAL_ID_NOT_FOUND if no producer has used it.
pub async fn describe(client: &Client, id: &str) -> Result<TransactionView, ClientError> {
    let key = CoordinatorKey::Transaction(id);
    let rejected = |code| ClientError::rejected(format!("transactional id {id}"), code);
    let send = async |node| {
        let found = describe_at(client, node, &[id]).await?.pop();
        let found = found.unwrap_or(Err(ErrorCode::TransactionalIdNotFound));
        found.map_err(|code| coordinator_error(key, code).unwrap_or_else(|| rejected(code)))
    };
    client.with_coordinator(key, send).await
}

/// Describes listed ids with a few requests per coordinator. An id that this fails for is left out, and
/// [`describe`] tells why.
pub async fn describe_listed(
    client: &Client,
    listed: &[ListedTransaction],
) -> BTreeMap<String, TransactionView> {
    let mut views = BTreeMap::new();
    for (coordinator, ids) in batches(listed.iter().map(|one| (one.coordinator, &*one.id))) {
        let found = describe_at(client, coordinator, &ids).await.unwrap_or_default();
        views.extend(found.into_iter().flatten().map(|view| (view.id.clone(), view)));
    }
    views
}

pub async fn describe_at<T: Transport>(
    client: &T,
    coordinator: i32,
    ids: &[&str],
) -> Result<Vec<Result<TransactionView, ErrorCode>>, T::Error> {
    let ids = || ids.iter().map(|id| TransactionalId(text(id))).collect();
    let build = |_| DescribeTransactionsRequest::default().with_transactional_ids(ids());
    let response = client.send(Route::Broker(coordinator), build).await?;
    let views = response.transaction_states.into_iter().map(|found| {
        if found.error_code != 0 {
            return Err(ErrorCode::from_code(found.error_code));
        }
        let topics = found.topics.into_iter();
        let mut partitions: Vec<_> =
            topics.flat_map(|topic| partitions_of(topic.topic, topic.partitions)).collect();
        partitions.sort();
        Ok(TransactionView {
            id: found.transactional_id.to_string(),
            state: found.transaction_state.to_string(),
            producer: found.producer_id.0,
            epoch: found.producer_epoch,
            timeout_ms: found.transaction_timeout_ms,
            started: found.transaction_start_time_ms,
            partitions,
            coordinator,
        })
    });
    Ok(views.collect())
}

/// The producers that each partition's leader knows.
pub async fn describe_producers(
    client: &Client,
    partitions: &[Partition],
) -> Result<PartitionResults<Vec<ActiveProducer>>, ClientError> {
    let queries = partitions.iter().map(|partition| (partition.clone(), ())).collect();
    let send = |LeaderQueries::<()> { leader, partitions, .. }| {
        describe_producers_at(client, leader, partitions.into_keys().collect())
    };
    leaders::query_leaders(client, &queries, send).await
}

pub async fn describe_producers_at<T: Transport>(
    client: &T,
    leader: i32,
    partitions: Vec<Partition>,
) -> Result<Responses<Vec<ActiveProducer>>, T::Error> {
    let entries = partitions.iter().map(|(topic, index)| (topic, *index));
    let topics = by_topic(entries, TopicRequest::with_name, TopicRequest::with_partition_indexes);
    let request = DescribeProducersRequest::default().with_topics(topics);
    let response = client.send(Route::Broker(leader), |_| request.clone()).await?;
    let mut results = Responses::new();
    for topic in response.topics {
        for found in topic.partitions {
            let partition = (topic.name.0.to_string(), found.partition_index);
            let code = ErrorCode::from_code(found.error_code);
            let producers = found.active_producers.into_iter().map(|state| ActiveProducer {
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
}

/// Aborts any open transaction of a transactional id, and fences its producer.
pub async fn fence(client: &Client, id: &str) -> Result<(), ClientError> {
    let key = CoordinatorKey::Transaction(id);
    let mut deadline = client.deadline();
    loop {
        let send = async |node| {
            // The next producer with this id sets its own timeout.
            let code = fence_at(client, node, id, 1).await?;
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

/// Returns CONCURRENT_TRANSACTIONS while the abort is in progress.
pub async fn fence_at<T: Transport>(
    client: &T,
    coordinator: i32,
    id: &str,
    transaction_timeout_ms: i32,
) -> Result<ErrorCode, T::Error> {
    let build = |_| {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(transaction_timeout_ms)
    };
    Ok(ErrorCode::from_code(client.send(Route::Broker(coordinator), build).await?.error_code))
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
