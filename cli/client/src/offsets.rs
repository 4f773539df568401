//! ListOffsets over many partitions: each asked at its leader, retried while leaders move.
//!
//! Owns: the request and its response. Never: interprets times (the caller gives Kafka's numbers).
//! Invariant: one answer per distinct partition and question that was asked.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, TopicName};
use ottla_protocol::error_code::ErrorCode;

use crate::error::ClientError;
use crate::leaders::{self, Questions, Responses};
pub use crate::metadata::Partition;
use crate::{Client, text};

/// What to ask of a partition, as Kafka numbers it; other values are times in epoch milliseconds.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const MAX_TIMESTAMP: i64 = -3;

/// Whether records of open transactions count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Isolation {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

impl Isolation {
    pub const fn code(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetAt {
    /// -1: no record answers the question.
    pub offset: i64,
    pub timestamp: i64,
    /// Of the leader under which that record was written; -1: unknown.
    pub epoch: i32,
}

pub type Answers = BTreeMap<Partition, Result<OffsetAt, ErrorCode>>;

/// Answers whose errors name the broker that a partition waits for.
pub type ExplainedAnswers = leaders::Answers<OffsetAt>;

/// [`list_explained`] for callers that need only Kafka's error codes.
pub async fn list(
    client: &Arc<Client>,
    questions: &BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> Result<Answers, ClientError> {
    let answers = list_explained(client, questions, isolation).await?.into_iter();
    Ok(answers.map(|(partition, answer)| (partition, answer.map_err(|error| error.code))).collect())
}

/// Asks every partition of `questions` for the offset at its time.
pub async fn list_explained(
    client: &Arc<Client>,
    questions: &BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> Result<ExplainedAnswers, ClientError> {
    leaders::ask(client, questions, |asked| ask(client, asked, isolation)).await
}

async fn ask(
    client: &Client,
    Questions { leader, of: asked, epochs }: Questions<i64>,
    isolation: Isolation,
) -> Result<Responses<OffsetAt>, ClientError> {
    let response = client
        .broker::<ListOffsetsRequest>(leader, |version| {
            let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
            for (partition @ (topic, index), time) in &asked {
                topics.entry(topic).or_default().push(
                    ListOffsetsPartition::default()
                        .with_partition_index(*index)
                        .with_current_leader_epoch(epochs.get(partition).copied().unwrap_or(-1))
                        .with_timestamp(*time),
                );
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default()
                    .with_name(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_topics(topics.collect());
            if version >= 2 { request.with_isolation_level(isolation.code()) } else { request }
        })
        .await?;
    let mut answers = Responses::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let code = ErrorCode::from_code(partition.error_code);
            let answer = if code.is_none() {
                Ok(OffsetAt {
                    offset: partition.offset,
                    timestamp: partition.timestamp,
                    epoch: partition.leader_epoch,
                })
            } else {
                Err(code)
            };
            answers.insert((topic.name.0.to_string(), partition.partition_index), answer);
        }
    }
    for partition in asked.keys() {
        answers.entry(partition.clone()).or_insert(Err(ErrorCode::UnknownTopicOrPartition));
    }
    Ok(answers)
}
