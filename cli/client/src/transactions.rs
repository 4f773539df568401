//! Transactions from outside: which there are, who writes to a partition, and ending them.
//!
//! Owns: these requests and their answers as plain values. Never: writes a transaction (`producer`
//! does), decides which one hangs. Invariant: a transaction is asked for at its coordinator, an open
//! producer at the partition's leader.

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

use crate::coordinators::ask_all;
use crate::error::ClientError;
use crate::leaders::{self, Answers, PartitionError, Questions, Responses};
use crate::offsets::Partition;
use crate::{Client, Coordinated, moving, text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub id: String,
    pub producer: i64,
}

/// A transactional id as its coordinator knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionView {
    pub id: String,
    /// Kafka's name, such as `Ongoing`.
    pub state: String,
    pub producer: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
    /// Epoch milliseconds; some brokers keep it after the end.
    pub started: i64,
    pub partitions: Vec<Partition>,
    pub coordinator: i32,
}

impl TransactionView {
    /// Whether readers of committed records may still wait for its end.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.started >= 0 && (self.state == "Ongoing" || self.state.starts_with("Prepare"))
    }
}

/// Who has written to a partition lately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer: i64,
    pub epoch: i32,
    pub last_sequence: i32,
    /// Epoch milliseconds of its last record.
    pub last_timestamp: i64,
    /// Of whoever wrote its last marker; -1: nobody yet.
    pub coordinator_epoch: i32,
    /// Where its open transaction begins; -1: none is open.
    pub open_from: i64,
}

/// Every transactional id of every coordinator, sorted by name; an empty list of states means all.
pub async fn list(
    client: &Client,
    states: &[String],
) -> Result<Vec<ListedTransaction>, ClientError> {
    let mut found = Vec::new();
    let ask = async |broker| list_at(client, broker, states).await;
    for (_, response) in ask_all(client, "__transaction_state", ask).await? {
        found.extend(response.transaction_states.into_iter().map(|state| ListedTransaction {
            id: state.transactional_id.0.to_string(),
            producer: state.producer_id.0,
        }));
    }
    found.sort_by(|left, right| left.id.cmp(&right.id));
    found.dedup_by(|left, right| left.id == right.id);
    Ok(found)
}

/// The transactional ids of one coordinator, once it has loaded them.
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
        let response = client.broker::<ListTransactionsRequest>(broker, build).await?;
        let code = ErrorCode::from_code(response.error_code);
        if code.is_none() {
            return Ok(response);
        }
        if !code.retriable() || !deadline.pause().await {
            return Err(ClientError::refused(format!("transactions of broker {broker}"), code));
        }
    }
}

/// One transactional id. TRANSACTIONAL_ID_NOT_FOUND when nobody has used it.
pub async fn describe(client: &Client, id: &str) -> Result<TransactionView, ClientError> {
    let of = Coordinated::Transaction(id);
    client.at_coordinator(of, async |node| describe_at(client, node, id).await).await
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
    let response = client.broker::<DescribeTransactionsRequest>(coordinator, build).await?;
    let refused = |code| ClientError::refused(format!("transactional id {id}"), code);
    let Some(found) = response.transaction_states.into_iter().next() else {
        return Err(refused(ErrorCode::TransactionalIdNotFound));
    };
    let code = ErrorCode::from_code(found.error_code);
    if !code.is_none() {
        return Err(moving(Coordinated::Transaction(id), code).unwrap_or_else(|| refused(code)));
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
pub async fn producers(
    client: &Client,
    partitions: &[Partition],
) -> Result<Answers<Vec<ActiveProducer>>, ClientError> {
    let questions = partitions.iter().map(|partition| (partition.clone(), ())).collect();
    leaders::ask(client, &questions, |Questions::<()> { leader, of: asked, .. }| async move {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, index) in asked.keys() {
            topics.entry(topic).or_default().push(*index);
        }
        let topics = topics.into_iter().map(|(name, indexes)| {
            TopicRequest::default().with_name(TopicName(text(name))).with_partition_indexes(indexes)
        });
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let response =
            client.broker::<DescribeProducersRequest>(leader, |_| request.clone()).await?;
        let mut answers = Responses::new();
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
                    open_from: state.current_txn_start_offset,
                });
                let answer = if code.is_none() { Ok(producers.collect()) } else { Err(code) };
                answers.insert(partition, answer);
            }
        }
        Ok(answers)
    })
    .await
}

/// Ends whatever is open under a transactional id, and fences its producer.
pub async fn fence(client: &Client, id: &str) -> Result<(), ClientError> {
    let of = Coordinated::Transaction(id);
    let mut deadline = client.deadline();
    loop {
        let ask = async |node| {
            let build = |_| {
                InitProducerIdRequest::default()
                    .with_transactional_id(Some(TransactionalId(text(id))))
                    // Whoever comes next says how long his may take.
                    .with_transaction_timeout_ms(1)
            };
            let response = client.broker::<InitProducerIdRequest>(node, build).await?;
            let code = ErrorCode::from_code(response.error_code);
            moving(of, code).map_or(Ok(code), Err)
        };
        match client.at_coordinator(of, ask).await? {
            ErrorCode::None => return Ok(()),
            // The markers are on their way: once they have arrived, the answer is another.
            code if code.retriable() && deadline.pause().await => {}
            code => return Err(ClientError::refused(format!("transactional id {id}"), code)),
        }
    }
}

/// Writes a marker to a partition, by which the open transaction of this producer is aborted there.
pub async fn abort_on_partition(
    client: &Client,
    partition: &Partition,
    open: &ActiveProducer,
) -> Result<Result<(), PartitionError>, ClientError> {
    let questions = BTreeMap::from([(partition.clone(), ())]);
    let answers = leaders::ask(client, &questions, |Questions { leader, .. }| async move {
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
        let response = client.broker::<WriteTxnMarkersRequest>(leader, |_| request.clone()).await?;
        let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
        let answers = topics.flat_map(|topic| {
            let name = topic.name.0.to_string();
            topic.partitions.into_iter().map(move |found| {
                let code = ErrorCode::from_code(found.error_code);
                let answer = if code.is_none() { Ok(()) } else { Err(code) };
                ((name.clone(), found.partition_index), answer)
            })
        });
        Ok(answers.collect())
    });
    let answer = answers.await?.remove(partition);
    Ok(answer.unwrap_or_else(|| Err(ErrorCode::UnknownServerError.into())))
}
