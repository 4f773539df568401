//! The requests of a transactional producer, in transaction protocol v1 and v2 (KIP-890).
//!
//! Retries and the order of the requests are left to the workloads.

use std::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    GroupId, InitProducerIdRequest, ProduceRequest, ProducerId as WireProducerId, TopicName,
    TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use crate::client::{Connection, Producer, Target};

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The transaction protocol version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Partitions and groups are added explicitly. One epoch spans many transactions.
    V1,
    /// Produce adds partitions implicitly. Every commit or abort bumps the epoch.
    V2,
}

impl Protocol {
    const fn produce_version(self) -> i16 {
        match self {
            Self::V1 => 9,
            Self::V2 => 12,
        }
    }

    const fn end_txn_version(self) -> i16 {
        match self {
            Self::V1 => 3,
            Self::V2 => 5,
        }
    }

    const fn offset_commit_version(self) -> i16 {
        match self {
            Self::V1 => 3,
            Self::V2 => 5,
        }
    }
}

/// Why a transactional request failed.
#[derive(Debug)]
pub enum RequestError {
    /// A network error, so the outcome is unknown.
    Network(io::Error),
    Code(ErrorCode),
}

impl RequestError {
    /// Whether the same request may be sent again.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        match self {
            Self::Network(_) => true,
            Self::Code(code) => code.retriable(),
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(error) => write!(f, "{error}"),
            Self::Code(code) => write!(f, "{code:?}"),
        }
    }
}

impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> Self {
        Self::Network(error)
    }
}

fn check_code(code: i16) -> Result<(), RequestError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(RequestError::Code(code)),
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The key type of FindCoordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

/// A transactional id with its current producer id and epoch.
#[derive(Clone, Copy, Debug)]
pub struct TransactionalProducer<'a> {
    pub id: &'a str,
    pub producer: Producer,
    pub protocol: Protocol,
}

impl TransactionalProducer<'_> {
    fn id(self) -> TransactionalId {
        TransactionalId(text(self.id))
    }

    const fn wire_producer_id(self) -> WireProducerId {
        WireProducerId(self.producer.id.0)
    }
}

impl Connection {
    /// Returns the node that coordinates a group or a transactional id.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn find_coordinator(
        &mut self,
        key: &str,
        kind: CoordinatorType,
    ) -> Result<i32, RequestError> {
        let request =
            FindCoordinatorRequest::default().with_key(text(key)).with_key_type(kind as i8);
        let found = self.call(2, &request, TIMEOUT).await?;
        check_code(found.error_code)?;
        Ok(found.node_id.0)
    }

    /// Initializes a transactional id, which fences its previous producer and aborts any open transaction.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn init_transactions(
        &mut self,
        id: &str,
        timeout: Duration,
    ) -> Result<Producer, RequestError> {
        let timeout = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(timeout)
            .with_producer_id(WireProducerId(-1))
            .with_producer_epoch(-1);
        let response = self.call(4, &request, TIMEOUT).await?;
        check_code(response.error_code)?;
        Ok(Producer {
            id: ProducerId(response.producer_id.0),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }

    /// Adds a partition to the transaction.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn add_partition(
        &mut self,
        identity: TransactionalProducer<'_>,
        target: Target<'_>,
    ) -> Result<(), RequestError> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text(target.topic)))
            .with_partitions(vec![target.partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(identity.id())
            .with_v3_and_below_producer_id(identity.wire_producer_id())
            .with_v3_and_below_producer_epoch(identity.producer.epoch.0)
            .with_v3_and_below_topics(vec![topic]);
        let response = self.call(3, &request, TIMEOUT).await?;
        let topics = response.results_by_topic_v3_and_below.iter();
        let result = topics.flat_map(|topic| &topic.results_by_partition).next();
        check_code(
            result.ok_or_else(|| io::Error::from(ErrorKind::UnexpectedEof))?.partition_error_code,
        )
    }

    /// Adds a group's offsets to the transaction.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn add_offsets(
        &mut self,
        identity: TransactionalProducer<'_>,
        group: &str,
    ) -> Result<(), RequestError> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(identity.id())
            .with_producer_id(identity.wire_producer_id())
            .with_producer_epoch(identity.producer.epoch.0)
            .with_group_id(GroupId(text(group)));
        check_code(self.call(3, &request, TIMEOUT).await?.error_code)
    }

    /// Produces a batch in the transaction, with acks=all, and returns its offset.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn produce_in_transaction(
        &mut self,
        identity: TransactionalProducer<'_>,
        target: Target<'_>,
        batch: Bytes,
    ) -> Result<i64, RequestError> {
        let data =
            PartitionProduceData::default().with_index(target.partition).with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(target.topic)))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(identity.id()))
            .with_acks(-1)
            .with_timeout_ms(2_500)
            .with_topic_data(vec![topic]);
        let response = self.call(identity.protocol.produce_version(), &request, TIMEOUT).await?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let result = results.next().ok_or_else(|| io::Error::from(ErrorKind::UnexpectedEof))?;
        check_code(result.error_code).map(|()| result.base_offset)
    }

    /// Commits a group's offset in the transaction.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn commit_in_transaction(
        &mut self,
        identity: TransactionalProducer<'_>,
        group: &str,
        (partition, offset): (Target<'_>, i64),
    ) -> Result<(), RequestError> {
        let committed = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(-1);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(text(partition.topic)))
            .with_partitions(vec![committed]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(identity.id())
            .with_group_id(GroupId(text(group)))
            .with_producer_id(identity.wire_producer_id())
            .with_producer_epoch(identity.producer.epoch.0)
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let response =
            self.call(identity.protocol.offset_commit_version(), &request, TIMEOUT).await?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        check_code(
            results.next().ok_or_else(|| io::Error::from(ErrorKind::UnexpectedEof))?.error_code,
        )
    }

    /// Ends the transaction, and returns the producer id and epoch for the next one.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn end_transaction(
        &mut self,
        identity: TransactionalProducer<'_>,
        end: TransactionResult,
    ) -> Result<Producer, RequestError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(identity.id())
            .with_producer_id(identity.wire_producer_id())
            .with_producer_epoch(identity.producer.epoch.0)
            .with_committed(end == TransactionResult::Commit);
        let response = self.call(identity.protocol.end_txn_version(), &request, TIMEOUT).await?;
        check_code(response.error_code)?;
        Ok(match identity.protocol {
            Protocol::V1 => identity.producer,
            Protocol::V2 => Producer {
                id: ProducerId(response.producer_id.0),
                epoch: ProducerEpoch(response.producer_epoch),
            },
        })
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionResult {
    Commit,
    Abort,
}
