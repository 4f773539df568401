//! AlterShareGroupOffsets (key 91), version 0.
//!
//! Behaviour: resets the start offsets of a share group without members. A missing group is created.
//! Differences from Apache Kafka: none intended.

use std::sync::Arc;

use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use ottla_coordinator::group::{Input, ShareInput, ShareStartOffsets};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{PartitionId, TopicName, Uuid};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::{PartitionInitializer, call_coordinator};
use super::wire;

#[derive(Debug)]
pub(crate) struct AlterShareGroupOffsets;

impl ApiHandler for AlterShareGroupOffsets {
    type Request = AlterShareGroupOffsetsRequest;
    const NAME: &'static str = "AlterShareGroupOffsets";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: AlterShareGroupOffsetsRequest,
    ) -> Reply<AlterShareGroupOffsetsResponse> {
        let ctx = ctx.clone();
        Reply::staged(async move {
            let group: Arc<str> = wire::shared(&request.group_id.0);
            let (known, mut responses) = split_existing(&ctx, request.topics);
            let input =
                |token| Input::Share(ShareInput::AlterOffsets(token, Arc::clone(&group), known));
            let init = match call_coordinator(&ctx, &group, input).await {
                Ok(init) => init,
                Err(code) => {
                    return AlterShareGroupOffsetsResponse::default()
                        .with_error_code(code.code())
                        .with_error_message(wire::default_message(code));
                }
            };
            let response = AlterShareGroupOffsetsResponse::default().with_error_message(None);
            let results = match PartitionInitializer::start(&ctx, &group, init).finish().await {
                Ok(results) => results,
                Err(code) => return response.with_error_code(code.code()),
            };
            for (id, name, partitions) in results {
                let partitions = partitions.into_iter();
                let partitions = partitions
                    .map(|(index, result)| (index, result.err().unwrap_or(ErrorCode::None)));
                responses.push(topic_response(id, &name, partitions));
            }
            response.with_responses(responses)
        })
    }
}

/// Returns the partitions that exist, and error responses for the others.
fn split_existing(
    ctx: &RequestContext,
    topics: Vec<AlterShareGroupOffsetsRequestTopic>,
) -> (ShareStartOffsets, Vec<AlterShareGroupOffsetsResponseTopic>) {
    let image = ctx.services.metadata.image();
    let (mut known, mut rejected) = (ShareStartOffsets::new(), Vec::new());
    for requested in topics {
        let name = wire::shared(&requested.topic_name.0);
        let state = image.topic(&name);
        let exists =
            |index: i32| state.is_some_and(|topic| topic.partition(PartitionId(index)).is_some());
        let partitions =
            requested.partitions.iter().map(|entry| (entry.partition_index, entry.start_offset));
        let (found, missing): (Vec<_>, Vec<_>) = partitions.partition(|(index, _)| exists(*index));
        let id = state.map(|topic| topic.id).unwrap_or_default();
        if !missing.is_empty() {
            let missing = missing.into_iter();
            let missing = missing.map(|(index, _)| (index, ErrorCode::UnknownTopicOrPartition));
            rejected.push(topic_response(id, &name, missing));
        }
        if !found.is_empty() {
            known.push((id, name, found));
        }
    }
    (known, rejected)
}

fn topic_response(
    id: Uuid,
    name: &TopicName,
    partitions: impl Iterator<Item = (i32, ErrorCode)>,
) -> AlterShareGroupOffsetsResponseTopic {
    let partitions = partitions.map(|(index, code)| {
        let message = (code != ErrorCode::None).then(|| wire::default_message(code)).flatten();
        AlterShareGroupOffsetsResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code.code())
            .with_error_message(message)
    });
    AlterShareGroupOffsetsResponseTopic::default()
        .with_topic_name(wire::topic_name(name))
        .with_topic_id(id)
        .with_partitions(partitions.collect())
}
