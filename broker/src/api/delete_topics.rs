//! DeleteTopics (key 20), versions 1-6.
//!
//! Behaviour: deletes topics by name, and from version 6 on also by id (KIP-516). Each name and id gets one
//! result. Duplicates, including two references to the same topic, are rejected. The data becomes invisible
//! at once and leaves the disk soon after.
//! Differences from Apache Kafka: results are ordered; Kafka shuffles them. A topic's Iceberg table gets its
//! last records first; if it cannot, the successful result has a message. An internal topic gets
//! POLICY_VIOLATION while its deletion would strand a transaction or skip a share group's records.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use ottla_authorization::Completion;
use ottla_coordinator::metadata::{
    ControllerError, DeleteTopics as DeleteTopicsCommand, DeletedTopic, InternalTopic,
    TopicToDelete,
};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, QuotaAccounting, Reply, RequestContext, Route};
use super::{broker_checks, wire};
use crate::services::Services;

/// From this version on TOPIC_DELETION_DISABLED is understood.
const DISABLED_FROM: i16 = 3;

/// From this version on THROTTLING_QUOTA_EXCEEDED is understood.
const THROTTLED_FROM: i16 = 5;

/// How long Iceberg tables may delay a deletion, within half of the request's timeout.
const TABLE_WAIT_MAX: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) struct DeleteTopics;

impl ApiHandler for DeleteTopics {
    type Request = DeleteTopicsRequest;
    const NAME: &'static str = "DeleteTopics";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=6;
    const ROUTE: Route = Route::Controller;

    fn timeout_ms(request: &Self::Request) -> Option<i32> {
        Some(request.timeout_ms)
    }

    fn handle(ctx: &RequestContext, request: DeleteTopicsRequest) -> Reply<DeleteTopicsResponse> {
        let controller = ctx.controller().with_timeout(ctx.now, request.timeout_ms);
        let version = ctx.version;
        let names = request.topic_names.iter().map(|name| TopicToDelete::by_name(name.to_string()));
        let states = request.topics.iter().map(|topic| TopicToDelete {
            name: topic.name.as_ref().map(|name| name.to_string()),
            id: topic.topic_id,
        });
        let mut topics: Vec<TopicToDelete> = names.chain(states).collect();
        let id = |topic: &TopicToDelete| match &topic.name {
            Some(name) => ctx.services.metadata.image().topic(name).map(|known| known.id),
            None => Some(topic.id),
        };
        let wait = match u64::try_from(request.timeout_ms) {
            Ok(millis @ 1..) => TABLE_WAIT_MAX.min(Duration::from_millis(millis / 2)),
            _ => TABLE_WAIT_MAX,
        };
        let flushing =
            ctx.services.tables.prepare_deletion(topics.iter().filter_map(id).collect(), wait);
        let services = Arc::clone(&ctx.services);
        Reply::staged(async move {
            let mut warnings = flushing.await;
            let refused = refuse_used_topics(&services, &mut topics).await;
            let command = DeleteTopicsCommand { topics: topics.clone() };
            let mut results: Vec<_> = match controller.submit(command).await {
                Ok(reply) => reply
                    .into_iter()
                    .map(|topic| result(warnings.remove(&topic.id), topic, version))
                    .collect(),
                Err(code) => topics.into_iter().map(|topic| error_result(topic, code)).collect(),
            };
            results.extend(refused.into_iter().map(|topic| result(None, topic, version)));
            DeleteTopicsResponse::default().with_responses(results)
        })
    }

    fn apply_mutation_quota(
        ctx: &RequestContext,
        request: &mut DeleteTopicsRequest,
        quota: &mut QuotaAccounting,
    ) -> Option<Completion<DeleteTopicsResponse>> {
        let topics = &ctx.services.topics;
        let is_strict = ctx.version >= THROTTLED_FROM;
        let excess = quota.take_excess(&mut request.topic_names, is_strict, |name| {
            topics.by_name(name).map_or(0, |known| known.partition_count())
        });
        let known = |state: &DeleteTopicState| match &state.name {
            Some(name) => topics.by_name(name),
            None => topics.by_id(state.topic_id),
        };
        let states = quota.take_excess(&mut request.topics, is_strict, |state| {
            known(state).map_or(0, |known| known.partition_count())
        });
        let named = excess.into_iter().map(|name| TopicToDelete::by_name(name.to_string()));
        let states = states.into_iter().map(|state| TopicToDelete {
            name: known(&state).map(|known| known.name.to_string()),
            id: state.topic_id,
        });
        wire::completion(
            named.chain(states).collect(),
            |excess, response: &mut DeleteTopicsResponse| {
                let code = ErrorCode::ThrottlingQuotaExceeded;
                response.responses.extend(excess.into_iter().map(|topic| {
                    error_result(topic, code).with_error_message(wire::default_message(code))
                }));
            },
        )
    }
}

/// Takes the internal topics out of `topics` that cannot be deleted now.
async fn refuse_used_topics(
    services: &Services,
    topics: &mut Vec<TopicToDelete>,
) -> Vec<DeletedTopic> {
    let image = services.metadata.image();
    let mut refused = Vec::new();
    for internal in InternalTopic::ALL.iter().filter_map(|one| image.topic(one.name)) {
        let is_meant = |topic: &TopicToDelete| {
            topic.id == internal.id || topic.name.as_deref() == Some(&internal.name)
        };
        if topics.iter().any(is_meant)
            && let Err(error) = broker_checks::check_deletion(services, &internal.name).await
        {
            topics.retain(|topic| !is_meant(topic));
            refused.push(DeletedTopic {
                name: Some(internal.name.to_string()),
                id: internal.id,
                result: Err(error),
            });
        }
    }
    refused
}

fn wire_name(name: Option<String>) -> Option<TopicName> {
    name.map(|name| TopicName(wire::text(&name)))
}

fn error_result(topic: TopicToDelete, code: ErrorCode) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(wire_name(topic.name))
        .with_topic_id(topic.id)
        .with_error_code(code.code())
        .with_error_message(None)
}

fn result(warning: Option<String>, topic: DeletedTopic, version: i16) -> DeletableTopicResult {
    let (code, message) = match topic.result {
        Ok(()) => (ErrorCode::None, warning),
        Err(ControllerError::TopicDeletionDisabled) if version < DISABLED_FROM => {
            (ErrorCode::InvalidRequest, None)
        }
        Err(error) => (error.code(), error.message()),
    };
    error_result(TopicToDelete { name: topic.name, id: topic.id }, code)
        .with_error_message(wire::message(message))
}
