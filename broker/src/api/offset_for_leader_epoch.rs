//! OffsetForLeaderEpoch (key 23), versions 2-4.
//!
//! Behaviour: returns the end offset of the largest epoch at or below the requested one, so that a client can
//! detect log divergence (KIP-101, KIP-320). Returns -1/-1 if it is unknown.
//! Differences from Apache Kafka: none in the responses that `tests/differential` compares.

use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{LeaderEpoch, Offset};

use super::handler::{ApiHandler, Reply, RequestContext};

#[derive(Debug)]
pub(crate) struct OffsetForLeaderEpoch;

impl ApiHandler for OffsetForLeaderEpoch {
    type Request = OffsetForLeaderEpochRequest;
    const NAME: &'static str = "OffsetForLeaderEpoch";
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=4;

    fn handle(
        ctx: &RequestContext,
        request: OffsetForLeaderEpochRequest,
    ) -> Reply<OffsetForLeaderEpochResponse> {
        let topics = request
            .topics
            .iter()
            .map(|topic| {
                let partitions = topic.partitions.iter().map(|requested| {
                    let (code, (epoch, end)) = match look_up(ctx, &topic.topic.0, requested) {
                        Ok(found) => (ErrorCode::None, found),
                        Err(code) => (code, (LeaderEpoch::NONE, Offset::NONE)),
                    };
                    EpochEndOffset::default()
                        .with_partition(requested.partition)
                        .with_error_code(code.code())
                        .with_leader_epoch(epoch.0)
                        .with_end_offset(end.0)
                });
                OffsetForLeaderTopicResult::default()
                    .with_topic(topic.topic.clone())
                    .with_partitions(partitions.collect())
            })
            .collect();
        Reply::message(OffsetForLeaderEpochResponse::default().with_topics(topics))
    }
}

fn look_up(
    ctx: &RequestContext,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let entry = ctx.services.topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let current = LeaderEpoch(requested.current_leader_epoch);
    let partition = entry.leader_partition_at(requested.partition, current)?;
    let epoch = LeaderEpoch(requested.leader_epoch);
    // A mirror keeps none of its source's epochs. Each of them ends where the source's records do.
    let copied =
        entry.mirror.as_ref().filter(|mirror| (0..mirror.first_epoch.0).contains(&epoch.0));
    let copied = copied.and_then(|mirror| mirror.partition(partition.name().partition));
    partition
        .inspect(|log, marks| match copied {
            Some(copy) => (epoch, copy.cutover.map_or(marks.log_end, |at| at.min(marks.log_end))),
            None => log.epoch_end_offset(epoch),
        })
        .map_err(|error| error.code())
}
