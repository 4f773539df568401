//! CreateTopics (key 19), versions 2-7.
//!
//! Behaviour: creates each topic independently, with one result per name; duplicate names are listed once, at
//! the end. A partition count or replication factor of -1 means the broker's default (KIP-464). Versions 5
//! and up return the new topic's configuration (KIP-525), version 7 its id (KIP-516). The response is sent
//! once the topics are served.
//! Differences from Apache Kafka: topic configs include those that begin with `ottla.`.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use ottla_authorization::Completion;
use ottla_coordinator::metadata::{
    ControllerError, CreateTopics as CreateTopicsCommand, CreatedTopic, NewTopic, Validation,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::PartitionId;

use super::handler::{ApiHandler, QuotaAccounting, Reply, RequestContext, Route};
use super::wire;

/// From this version on THROTTLING_QUOTA_EXCEEDED is understood.
const THROTTLED_FROM: i16 = 6;

#[derive(Debug)]
pub(crate) struct CreateTopics;

impl ApiHandler for CreateTopics {
    type Request = CreateTopicsRequest;
    const NAME: &'static str = "CreateTopics";
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=7;
    const ROUTE: Route = Route::Controller;

    fn timeout_ms(request: &Self::Request) -> Option<i32> {
        Some(request.timeout_ms)
    }

    fn handle(ctx: &RequestContext, request: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
        let controller = ctx.controller().with_timeout(ctx.now, request.timeout_ms);
        let names: Vec<TopicName> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        let command = CreateTopicsCommand {
            topics: request.topics.into_iter().map(new_topic).collect(),
            validation: Validation::from_validate_only(request.validate_only),
        };
        Reply::staged(async move {
            let results = match controller.submit(command).await {
                Ok(reply) => {
                    reply.topics.into_iter().map(|(name, topic)| result(&name, topic)).collect()
                }
                Err(code) => names.into_iter().map(|name| error_result(name, code)).collect(),
            };
            CreateTopicsResponse::default().with_topics(results)
        })
    }

    fn apply_mutation_quota(
        ctx: &RequestContext,
        request: &mut CreateTopicsRequest,
        quota: &mut QuotaAccounting,
    ) -> Option<Completion<CreateTopicsResponse>> {
        if request.validate_only {
            return None;
        }
        let default = ctx.services.configuration().broker.topics.partitions_default;
        let partitions = |topic: &CreatableTopic| {
            if ctx.services.topics.by_name(&topic.name).is_some() {
                return 0;
            }
            let requested = if topic.num_partitions < 0 { default } else { topic.num_partitions };
            usize::try_from(requested).unwrap_or_default().max(topic.assignments.len())
        };
        let is_strict = ctx.version >= THROTTLED_FROM;
        let excess = quota.take_excess(&mut request.topics, is_strict, partitions);
        wire::completion(excess, |excess, response: &mut CreateTopicsResponse| {
            let code = ErrorCode::ThrottlingQuotaExceeded;
            response.topics.extend(excess.into_iter().map(|topic| {
                error_result(topic.name, code).with_error_message(wire::default_message(code))
            }));
        })
    }
}

fn new_topic(topic: CreatableTopic) -> NewTopic {
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assigned| {
                (PartitionId(assigned.partition_index), wire::node_ids(&assigned.broker_ids))
            })
            .collect(),
        configs: topic
            .configs
            .into_iter()
            .map(|config| (config.name.to_string(), config.value.map(|value| value.to_string())))
            .collect(),
    }
}

fn error_result(name: TopicName, code: ErrorCode) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(code.code())
        .with_error_message(None)
}

fn result(name: &str, topic: Result<CreatedTopic, ControllerError>) -> CreatableTopicResult {
    let name = TopicName(wire::text(name));
    let topic = match topic {
        Ok(topic) => topic,
        Err(error) => {
            return error_result(name, error.code())
                .with_error_message(wire::message(error.message()))
                .with_configs(Some(Vec::new()));
        }
    };
    let configs = topic
        .configs
        .into_iter()
        .map(|config| {
            CreatableTopicConfigs::default()
                .with_name(wire::text(&config.name))
                .with_value(config.value.as_deref().map(wire::text))
                .with_config_source(config.source.code())
                .with_is_sensitive(config.sensitive)
        })
        .collect();
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_message(None)
        .with_topic_id(topic.id)
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(Some(configs))
}
