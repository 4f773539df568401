//! Sends ListOffsets for many partitions to their leaders, and retries while leaders change.
//!
//! Timestamps are not interpreted: the caller passes Kafka's protocol values. Invariant: every requested
//! partition gets one result.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::error_code::ErrorCode;

use crate::Client;
use crate::error::ClientError;
use crate::leaders::{self, LeaderQueries, Responses};
pub use crate::metadata::Partition;
use crate::metadata::by_topic;
use crate::transport::{Route, Transport};

/// The special timestamps of ListOffsets. Other values are times in epoch milliseconds.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const MAX_TIMESTAMP: i64 = -3;
pub const EARLIEST_LOCAL: i64 = -4;

/// The replica id that marks a Fetch or ListOffsets on which no application depends. Followers serve it too.
pub const DEBUG_REPLICA_ID: i32 = -2;

/// The isolation level: whether records of open transactions are visible.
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
    /// The offset, or -1 if no record matches the query.
    pub offset: i64,
    pub timestamp: i64,
    /// The leader epoch of that record, or -1 if unknown.
    pub epoch: i32,
}

pub type OffsetResults = BTreeMap<Partition, Result<OffsetAt, ErrorCode>>;

/// Results whose errors name the broker that a partition is waiting for.
pub type DetailedOffsetResults = leaders::PartitionResults<OffsetAt>;

/// [`list_detailed`] for callers that need only Kafka's error codes.
pub async fn list(
    client: &Arc<Client>,
    timestamps: &BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> Result<OffsetResults, ClientError> {
    let results = list_detailed(client, timestamps, isolation).await?.into_iter();
    Ok(results.map(|(partition, result)| (partition, result.map_err(|error| error.code))).collect())
}

/// Looks up the offset for each partition and timestamp in `timestamps`.
pub async fn list_detailed(
    client: &Arc<Client>,
    timestamps: &BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> Result<DetailedOffsetResults, ClientError> {
    leaders::query_leaders(client, timestamps, |queries| list_at_leader(client, queries, isolation))
        .await
}

/// Asks one broker, whichever leader epoch it has.
pub async fn list_at<T: Transport>(
    client: &T,
    broker: i32,
    timestamps: BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> Result<Responses<OffsetAt>, T::Error> {
    let queries = LeaderQueries { leader: broker, partitions: timestamps, epochs: BTreeMap::new() };
    list_at_leader(client, queries, isolation).await
}

async fn list_at_leader<T: Transport>(
    client: &T,
    LeaderQueries { leader, partitions: queries, epochs }: LeaderQueries<i64>,
    isolation: Isolation,
) -> Result<Responses<OffsetAt>, T::Error> {
    let build = |version| {
        let entries = queries.iter().map(|(partition @ (topic, index), time)| {
            let entry = ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_current_leader_epoch(epochs.get(partition).copied().unwrap_or(-1));
            (topic, entry.with_timestamp(*time))
        });
        let topics =
            by_topic(entries, ListOffsetsTopic::with_name, ListOffsetsTopic::with_partitions);
        let request =
            ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics);
        if version >= 2 { request.with_isolation_level(isolation.code()) } else { request }
    };
    let response = client.send(Route::Broker(leader), build).await?;
    let mut results = Responses::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let code = ErrorCode::from_code(partition.error_code);
            let result = if code.is_none() {
                Ok(OffsetAt {
                    offset: partition.offset,
                    timestamp: partition.timestamp,
                    epoch: partition.leader_epoch,
                })
            } else {
                Err(code)
            };
            results.insert((topic.name.0.to_string(), partition.partition_index), result);
        }
    }
    for partition in queries.keys() {
        results.entry(partition.clone()).or_insert(Err(ErrorCode::UnknownTopicOrPartition));
    }
    Ok(results)
}
