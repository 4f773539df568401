//! CreatePartitions (key 37), versions 0-3.
//!
//! Behaviour: raises the partition count of topics, with replicas assigned by the controller or the client.
//! Topics never shrink. Duplicate names are rejected, and listed once at the start of the response.
//! Differences from Apache Kafka: none in the responses that `tests/differential` compares.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use ottla_authorization::Completion;
use ottla_coordinator::metadata::{
    ControllerError, CreatePartitions as CreatePartitionsCommand, NewPartitions, Validation,
};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, QuotaAccounting, Reply, RequestContext, Route};
use super::wire;

/// From this version on THROTTLING_QUOTA_EXCEEDED is understood.
const THROTTLED_FROM: i16 = 3;

#[derive(Debug)]
pub(crate) struct CreatePartitions;

impl ApiHandler for CreatePartitions {
    type Request = CreatePartitionsRequest;
    const NAME: &'static str = "CreatePartitions";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;
    const ROUTE: Route = Route::Controller;

    fn timeout_ms(request: &Self::Request) -> Option<i32> {
        Some(request.timeout_ms)
    }

    fn handle(
        ctx: &RequestContext,
        request: CreatePartitionsRequest,
    ) -> Reply<CreatePartitionsResponse> {
        let controller = ctx.controller().with_timeout(ctx.now, request.timeout_ms);
        let names: Vec<TopicName> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        let command = CreatePartitionsCommand {
            topics: request.topics.into_iter().map(convert_topic).collect(),
            validation: Validation::from_validate_only(request.validate_only),
        };
        Reply::staged(async move {
            let results = match controller.submit(command).await {
                Ok(reply) => {
                    reply.into_iter().map(|(name, outcome)| result(&name, outcome)).collect()
                }
                Err(code) => names
                    .into_iter()
                    .map(|name| {
                        CreatePartitionsTopicResult::default()
                            .with_name(name)
                            .with_error_code(code.code())
                            .with_error_message(None)
                    })
                    .collect(),
            };
            CreatePartitionsResponse::default().with_results(results)
        })
    }

    fn apply_mutation_quota(
        ctx: &RequestContext,
        request: &mut CreatePartitionsRequest,
        quota: &mut QuotaAccounting,
    ) -> Option<Completion<CreatePartitionsResponse>> {
        if request.validate_only {
            return None;
        }
        let added = |topic: &CreatePartitionsTopic| {
            let known = ctx.services.topics.by_name(&topic.name);
            let current = known.map_or(0, |known| known.partition_count());
            usize::try_from(topic.count).unwrap_or_default().saturating_sub(current)
        };
        let excess = quota.take_excess(&mut request.topics, ctx.version >= THROTTLED_FROM, added);
        wire::completion(excess, |excess, response: &mut CreatePartitionsResponse| {
            let code = ErrorCode::ThrottlingQuotaExceeded;
            response.results.extend(excess.into_iter().map(|topic| {
                CreatePartitionsTopicResult::default()
                    .with_name(topic.name)
                    .with_error_code(code.code())
                    .with_error_message(wire::default_message(code))
            }));
        })
    }
}

fn convert_topic(topic: CreatePartitionsTopic) -> NewPartitions {
    let lists = topic.assignments;
    NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: lists
            .map(|lists| lists.iter().map(|list| wire::node_ids(&list.broker_ids)).collect()),
    }
}

fn result(name: &str, result: Result<(), ControllerError>) -> CreatePartitionsTopicResult {
    let (code, message) = wire::outcome(result);
    CreatePartitionsTopicResult::default()
        .with_name(TopicName(wire::text(name)))
        .with_error_code(code)
        .with_error_message(message)
}
