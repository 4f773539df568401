//! What a transactional producer says, in the protocol's first version and in its second (KIP-890).
//!
//! Owns: the requests of a transaction and the errors that they come back with. Never: retries, or the
//! order in which a workload sends them.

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

/// How long one exchange may take.
const DEADLINE: Duration = Duration::from_secs(3);

/// How a producer and the brokers speak of transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Partitions and groups are announced; one epoch for many transactions.
    First,
    /// Partitions join by being written to; every end brings a new epoch.
    Second,
}

impl Protocol {
    const fn produce(self) -> i16 {
        match self {
            Self::First => 9,
            Self::Second => 12,
        }
    }

    const fn end(self) -> i16 {
        match self {
            Self::First => 3,
            Self::Second => 5,
        }
    }

    const fn commit_offsets(self) -> i16 {
        match self {
            Self::First => 3,
            Self::Second => 5,
        }
    }
}

/// Why a request of a transaction did not do what it was to do.
#[derive(Debug)]
pub enum Refused {
    /// The network's: nobody knows whether it was done.
    Unknown(io::Error),
    Answered(ErrorCode),
}

impl Refused {
    /// Whether the same request may be sent again.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        match self {
            Self::Unknown(_) => true,
            Self::Answered(code) => code.retriable(),
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(error) => write!(f, "{error}"),
            Self::Answered(code) => write!(f, "{code:?}"),
        }
    }
}

impl From<io::Error> for Refused {
    fn from(error: io::Error) -> Self {
        Self::Unknown(error)
    }
}

fn checked(code: i16) -> Result<(), Refused> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(Refused::Answered(code)),
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// What FindCoordinator is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum KeyKind {
    Group = 0,
    Transaction = 1,
}

/// A transactional id with the producer it stands for now.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'a> {
    pub id: &'a str,
    pub producer: Producer,
    pub protocol: Protocol,
}

impl Identity<'_> {
    fn id(self) -> TransactionalId {
        TransactionalId(text(self.id))
    }

    const fn wire(self) -> WireProducerId {
        WireProducerId(self.producer.id.0)
    }
}

impl Connection {
    /// The node that coordinates a group or a transactional id.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn find_coordinator(&mut self, key: &str, kind: KeyKind) -> Result<i32, Refused> {
        let request =
            FindCoordinatorRequest::default().with_key(text(key)).with_key_type(kind as i8);
        let found = self.call(2, &request, DEADLINE).await?;
        checked(found.error_code)?;
        Ok(found.node_id.0)
    }

    /// Takes over a transactional id: whoever had it is fenced, and its open transaction is aborted.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn init_transactions(
        &mut self,
        id: &str,
        timeout: Duration,
    ) -> Result<Producer, Refused> {
        let timeout = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(timeout)
            .with_producer_id(WireProducerId(-1))
            .with_producer_epoch(-1);
        let response = self.call(4, &request, DEADLINE).await?;
        checked(response.error_code)?;
        Ok(Producer {
            id: ProducerId(response.producer_id.0),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }

    /// Announces a partition that the transaction is going to write to.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn add_partition(&mut self, of: Identity<'_>, to: Target<'_>) -> Result<(), Refused> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text(to.topic)))
            .with_partitions(vec![to.partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(of.id())
            .with_v3_and_below_producer_id(of.wire())
            .with_v3_and_below_producer_epoch(of.producer.epoch.0)
            .with_v3_and_below_topics(vec![topic]);
        let response = self.call(3, &request, DEADLINE).await?;
        let topics = response.results_by_topic_v3_and_below.iter();
        let answer = topics.flat_map(|topic| &topic.results_by_partition).next();
        checked(answer.ok_or(io::Error::from(ErrorKind::UnexpectedEof))?.partition_error_code)
    }

    /// Announces that the transaction is going to commit offsets of a group.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn add_offsets(&mut self, of: Identity<'_>, group: &str) -> Result<(), Refused> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(of.id())
            .with_producer_id(of.wire())
            .with_producer_epoch(of.producer.epoch.0)
            .with_group_id(GroupId(text(group)));
        checked(self.call(3, &request, DEADLINE).await?.error_code)
    }

    /// Writes a batch as part of the transaction, with acks=all; returns its offset.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn write(
        &mut self,
        of: Identity<'_>,
        to: Target<'_>,
        batch: Bytes,
    ) -> Result<i64, Refused> {
        let data =
            PartitionProduceData::default().with_index(to.partition).with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(to.topic)))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(of.id()))
            .with_acks(-1)
            .with_timeout_ms(2_500)
            .with_topic_data(vec![topic]);
        let response = self.call(of.protocol.produce(), &request, DEADLINE).await?;
        let mut answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let answer = answers.next().ok_or(io::Error::from(ErrorKind::UnexpectedEof))?;
        checked(answer.error_code).map(|()| answer.base_offset)
    }

    /// Commits an offset of a group as part of the transaction.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn commit_in_transaction(
        &mut self,
        of: Identity<'_>,
        group: &str,
        (partition, offset): (Target<'_>, i64),
    ) -> Result<(), Refused> {
        let committed = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(-1);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(text(partition.topic)))
            .with_partitions(vec![committed]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(of.id())
            .with_group_id(GroupId(text(group)))
            .with_producer_id(of.wire())
            .with_producer_epoch(of.producer.epoch.0)
            .with_generation_id(-1)
            .with_topics(vec![topic]);
        let response = self.call(of.protocol.commit_offsets(), &request, DEADLINE).await?;
        let mut answers = response.topics.iter().flat_map(|topic| &topic.partitions);
        checked(answers.next().ok_or(io::Error::from(ErrorKind::UnexpectedEof))?.error_code)
    }

    /// Ends the transaction. Gives the producer of the next one.
    ///
    /// # Errors
    /// What was answered, or the network's.
    pub async fn end(&mut self, of: Identity<'_>, end: End) -> Result<Producer, Refused> {
        let request = EndTxnRequest::default()
            .with_transactional_id(of.id())
            .with_producer_id(of.wire())
            .with_producer_epoch(of.producer.epoch.0)
            .with_committed(end == End::Commit);
        let response = self.call(of.protocol.end(), &request, DEADLINE).await?;
        checked(response.error_code)?;
        Ok(match of.protocol {
            Protocol::First => of.producer,
            Protocol::Second => Producer {
                id: ProducerId(response.producer_id.0),
                epoch: ProducerEpoch(response.producer_epoch),
            },
        })
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Commit,
    Abort,
}
