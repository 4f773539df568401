//! Queries the end offsets of leader epochs with OffsetsForLeaderEpoch, to detect log truncation (KIP-320).
//!
//! The caller decides how to handle a truncated log.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use ottla_protocol::error_code::ErrorCode;

use crate::error::ClientError;
use crate::offsets::Partition;
use crate::position::FetchPosition;
use crate::{Client, text};

/// The query for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EpochQuery {
    /// The leader epoch of the last record that was read.
    pub(crate) epoch: i32,
    /// The current leader epoch, so that a stale leader rejects the request.
    pub(crate) leader_epoch: i32,
}

/// For each partition, the end offset of the requested epoch, or of the latest earlier epoch that the leader
/// has. The offset is -1 if the leader has neither.
pub(crate) type EpochEndOffsets = BTreeMap<Partition, Result<FetchPosition, ErrorCode>>;

pub(crate) async fn end_offsets(
    client: &Client,
    leader: i32,
    queries: &BTreeMap<Partition, EpochQuery>,
) -> Result<EpochEndOffsets, ClientError> {
    let response = client
        .send_to::<OffsetForLeaderEpochRequest>(leader, |_| {
            let mut topics: BTreeMap<&str, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
            for ((topic, index), query) in queries {
                topics.entry(topic).or_default().push(
                    OffsetForLeaderPartition::default()
                        .with_partition(*index)
                        .with_current_leader_epoch(query.leader_epoch)
                        .with_leader_epoch(query.epoch),
                );
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                OffsetForLeaderTopic::default()
                    .with_topic(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            OffsetForLeaderEpochRequest::default()
                .with_replica_id((-1).into())
                .with_topics(topics.collect())
        })
        .await?;
    let mut ends = EpochEndOffsets::new();
    for topic in response.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            let position = FetchPosition { offset: found.end_offset, epoch: found.leader_epoch };
            let result = if code.is_none() { Ok(position) } else { Err(code) };
            ends.insert((topic.topic.0.to_string(), found.partition), result);
        }
    }
    Ok(ends)
}
