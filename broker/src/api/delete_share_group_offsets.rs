//! DeleteShareGroupOffsets (key 92), version 0.
//!
//! Behaviour: deletes the offsets of topics in a share group without members. When a member subscribes again,
//! the group's config decides the start offset.
//! Differences from Apache Kafka: none intended.

use std::sync::Arc;

use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::TopicName;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::delete_offsets;
use super::wire;

#[derive(Debug)]
pub(crate) struct DeleteShareGroupOffsets;

impl ApiHandler for DeleteShareGroupOffsets {
    type Request = DeleteShareGroupOffsetsRequest;
    const NAME: &'static str = "DeleteShareGroupOffsets";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: DeleteShareGroupOffsetsRequest,
    ) -> Reply<DeleteShareGroupOffsetsResponse> {
        let ctx = ctx.clone();
        Reply::staged(async move {
            let group: Arc<str> = wire::shared(&request.group_id.0);
            let names = request.topics.iter().map(|topic| wire::shared(&topic.topic_name.0));
            let names: Vec<TopicName> = names.collect();
            let results = match delete_offsets(&ctx, &group, Some(names.clone())).await {
                Ok(results) => results,
                Err(code) => {
                    return DeleteShareGroupOffsetsResponse::default()
                        .with_error_code(code.code())
                        .with_error_message(wire::default_message(code));
                }
            };
            let outcome = |name: &TopicName| {
                let of_topic = results.iter().filter(|(_, item, _)| item == name);
                let is_read = of_topic.clone().next().is_some();
                let mut failed =
                    of_topic.flat_map(|(_, _, item)| item).filter_map(|(_, item)| item.err());
                // A topic that the group never read counts as deleted.
                let is_known = ctx.services.metadata.image().topic(name).is_some();
                match failed.next() {
                    Some(code) => code,
                    None if is_known || is_read => ErrorCode::None,
                    None => ErrorCode::UnknownTopicOrPartition,
                }
            };
            let responses = names.iter().map(|name| {
                let code = outcome(name);
                let id = ctx.services.metadata.image().topic(name).map(|topic| topic.id);
                let message =
                    (code != ErrorCode::None).then(|| wire::default_message(code)).flatten();
                DeleteShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(wire::topic_name(name))
                    .with_topic_id(id.unwrap_or_default())
                    .with_error_code(code.code())
                    .with_error_message(message)
            });
            DeleteShareGroupOffsetsResponse::default()
                .with_error_message(None)
                .with_responses(responses.collect())
        })
    }
}
