//! Keeps Kafka clients from deleting `_schemas`, adding partitions or ending its compaction while the schema
//! registry owns it.
//!
//! Each function removes the forbidden parts of a request, and adds POLICY_VIOLATION for them to the
//! response. Produce has its own check, and DeleteRecords refuses every compacted topic.

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, TopicName, alter_configs_response,
    incremental_alter_configs_response,
};
use ottla_authorization::Completion;
use ottla_coordinator::metadata::ResourceType;
use ottla_protocol::error_code::ErrorCode;
use ottla_registry::TOPIC;

use super::handler::RequestContext;
use super::wire;

pub(super) const REFUSAL: &str = "_schemas belongs to the built-in schema registry, which \
    needs it as one compacted partition with no other writer. To change it or run another \
    registry, unset ottla.schema.registry.listener on every broker \
    (ottla dev: --no-schema-registry)";
const CLEANUP_POLICY: &str = "cleanup.policy";
/// The operation of IncrementalAlterConfigs that sets a value.
const SET: i8 = 0;

pub(super) fn delete_topics(
    ctx: &RequestContext,
    request: &mut DeleteTopicsRequest,
) -> Option<Completion<DeleteTopicsResponse>> {
    let id =
        ctx.services.topics.by_name(TOPIC).filter(|_| ctx.services.registry.protects(TOPIC))?.id;
    let name = TopicName(wire::text(TOPIC));
    let before = request.topic_names.len() + request.topics.len();
    request.topic_names.retain(|other| *other != name);
    request.topics.retain(|topic| topic.topic_id != id && topic.name.as_ref() != Some(&name));
    if request.topic_names.len() + request.topics.len() == before {
        return None;
    }
    let result = DeletableTopicResult::default()
        .with_name(Some(name))
        .with_topic_id(id)
        .with_error_code(ErrorCode::PolicyViolation.code())
        .with_error_message(Some(wire::text(REFUSAL)));
    Some(Box::new(move |response: &mut DeleteTopicsResponse| response.responses.push(result)))
}

pub(super) fn create_partitions(
    ctx: &RequestContext,
    request: &mut CreatePartitionsRequest,
) -> Option<Completion<CreatePartitionsResponse>> {
    let removed =
        request.topics.extract_if(.., |topic| ctx.services.registry.protects(&topic.name));
    let result = CreatePartitionsTopicResult::default()
        .with_name(removed.last()?.name)
        .with_error_code(ErrorCode::PolicyViolation.code())
        .with_error_message(Some(wire::text(REFUSAL)));
    Some(Box::new(move |response: &mut CreatePartitionsResponse| response.results.push(result)))
}

pub(super) fn alter_configs(
    ctx: &RequestContext,
    request: &mut AlterConfigsRequest,
) -> Option<Completion<AlterConfigsResponse>> {
    let removed = request.resources.extract_if(.., |resource| {
        // This API resets every key that the request leaves out.
        let policy = resource.configs.iter().rfind(|config| &*config.name == CLEANUP_POLICY);
        is_protected(ctx, resource.resource_type, &resource.resource_name)
            && policy.and_then(|config| config.value.as_deref()) != Some("compact")
    });
    let result = alter_configs_response::AlterConfigsResourceResponse::default()
        .with_resource_name(removed.last()?.resource_name)
        .with_resource_type(ResourceType::Topic.id())
        .with_error_code(ErrorCode::PolicyViolation.code())
        .with_error_message(Some(wire::text(REFUSAL)));
    Some(Box::new(move |response: &mut AlterConfigsResponse| response.responses.push(result)))
}

pub(super) fn incremental_alter_configs(
    ctx: &RequestContext,
    request: &mut IncrementalAlterConfigsRequest,
) -> Option<Completion<IncrementalAlterConfigsResponse>> {
    let removed = request.resources.extract_if(.., |resource| {
        let mut changes = resource.configs.iter().filter(|config| &*config.name == CLEANUP_POLICY);
        is_protected(ctx, resource.resource_type, &resource.resource_name)
            && changes.any(|change| {
                (change.config_operation, change.value.as_deref()) != (SET, Some("compact"))
            })
    });
    let result = incremental_alter_configs_response::AlterConfigsResourceResponse::default()
        .with_resource_name(removed.last()?.resource_name)
        .with_resource_type(ResourceType::Topic.id())
        .with_error_code(ErrorCode::PolicyViolation.code())
        .with_error_message(Some(wire::text(REFUSAL)));
    Some(Box::new(move |response: &mut IncrementalAlterConfigsResponse| {
        response.responses.push(result)
    }))
}

fn is_protected(ctx: &RequestContext, resource_type: i8, name: &str) -> bool {
    resource_type == ResourceType::Topic.id() && ctx.services.registry.protects(name)
}
