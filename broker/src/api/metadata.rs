//! Metadata (key 3), versions 0-13.
//!
//! Behaviour: returns the brokers, the controller, and topics with their partition leaders. An empty list
//! means all topics in version 0, null in later versions. Unknown topics are created if the client and
//! `auto.create.topics.enable` allow it, but never by id (version 12 and up, KIP-516). The handler reports
//! all operations as authorized, as a broker without an authorizer does.
//! Differences from Apache Kafka: if the controller is fast, the response already has an auto-created topic
//! and its leader. Otherwise the topic gets UNKNOWN_TOPIC_OR_PARTITION until a later request, as always in
//! Kafka. The controller id is the active controller's if that is a listed broker, where Kafka always names a
//! random broker. A response waits briefly for a new partition's first leader.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use ottla_coordinator::metadata::topic_name::is_internal;
use ottla_coordinator::metadata::{MetadataImage, TopicImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::KEY_PARTITIONS;
use ottla_protocol::model::{LeaderEpoch, NodeId};

use self::brokers::brokers_and_controller;
use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::cluster::first_leaders::FirstElections;

mod auto_create;
mod brokers;

/// From this version on null means all topics.
const NULL_IS_ALL_FROM: i16 = 1;
/// From this version on a client may forbid creation; older ones always ask for it.
const CREATION_FLAG_FROM: i16 = 4;
/// From this version on clients understand LISTENER_NOT_FOUND.
const LISTENER_ERROR_FROM: i16 = 6;
/// From this version on topics can be requested by id.
const IDS_FROM: i16 = 12;

#[derive(Debug)]
pub(crate) struct Metadata;

impl ApiHandler for Metadata {
    type Request = MetadataRequest;
    const NAME: &'static str = "Metadata";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=13;

    fn handle(ctx: &RequestContext, request: MetadataRequest) -> Reply<MetadataResponse> {
        if ctx.version < IDS_FROM && uses_topic_ids(&request) {
            return Reply::message(error_response(request));
        }
        let image = ctx.services.metadata.image();
        let missing = topics_to_create(ctx, &request, &image);
        if missing.is_empty() && first_elections(ctx, &request, &image).is_none() {
            return Reply::message(respond(ctx, &request, &image));
        }
        let ctx = ctx.clone();
        Reply::staged(async move {
            auto_create::create_and_wait(&ctx, missing).await;
            if let Some(elections) = first_elections(&ctx, &request, &ctx.services.metadata.image())
            {
                elections.wait(&ctx.services.clock).await;
            }
            respond(&ctx, &request, &ctx.services.metadata.image())
        })
    }
}

pub(super) fn asks_for_all(ctx: &RequestContext, request: &MetadataRequest) -> bool {
    request.topics.as_ref().is_none_or(|topics| ctx.version < NULL_IS_ALL_FROM && topics.is_empty())
}

fn first_elections(
    ctx: &RequestContext,
    request: &MetadataRequest,
    image: &MetadataImage,
) -> Option<FirstElections> {
    let requested = LazyCell::new(|| {
        let id = |topic: &MetadataRequestTopic| {
            let named = topic.name.as_ref().and_then(|name| image.topic(&name.0));
            named.map_or(topic.topic_id, |named| named.id)
        };
        request.topics.iter().flatten().map(id).collect::<BTreeSet<_>>()
    });
    let is_requested =
        |topic: &TopicImage| asks_for_all(ctx, request) || requested.contains(&topic.id);
    FirstElections::running(ctx.services.cluster()?, image, &is_requested, ctx.now.mono)
}

/// Versions 10 and 11 have the topic id fields but must not use them.
fn uses_topic_ids(request: &MetadataRequest) -> bool {
    let mut requested = request.topics.iter().flatten();
    requested.any(|topic| topic.name.is_none() || !topic.topic_id.is_nil())
}

/// Rejects the whole request. The response has no cluster information, as in Kafka.
fn error_response(request: MetadataRequest) -> MetadataResponse {
    let topics = request.topics.into_iter().flatten().map(|topic| {
        MetadataResponseTopic::default()
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_name(Some(topic.name.unwrap_or_default()))
            .with_topic_id(topic.topic_id)
            .with_topic_authorized_operations(wire::OPERATIONS_OMITTED)
    });
    MetadataResponse::default()
        .with_controller_id(BrokerId(-1))
        .with_topics(topics.collect())
        .with_cluster_authorized_operations(wire::OPERATIONS_OMITTED)
}

/// The requested topics that do not exist and may be auto-created.
fn topics_to_create(
    ctx: &RequestContext,
    request: &MetadataRequest,
    image: &MetadataImage,
) -> Vec<String> {
    let allowed = ctx.version < CREATION_FLAG_FROM || request.allow_auto_topic_creation;
    if !allowed || !ctx.services.configuration().broker.topics.auto_create {
        return Vec::new();
    }
    let requested = request.topics.iter().flatten().filter(|topic| topic.topic_id.is_nil());
    let names: BTreeSet<&str> =
        requested.filter_map(|topic| Some(&*topic.name.as_ref()?.0)).collect();
    let creatable = |name: &&str| {
        image.topic(name).is_none()
            // With the default settings, `_schemas` would be unusable.
            && !ctx.services.registry.protects(name)
            && unknown_topic_error(name) == ErrorCode::UnknownTopicOrPartition
    };
    names.into_iter().filter(creatable).map(str::to_owned).collect()
}

fn respond(
    ctx: &RequestContext,
    request: &MetadataRequest,
    image: &MetadataImage,
) -> MetadataResponse {
    let operations =
        |requested: bool, all: i32| if requested { all } else { wire::OPERATIONS_OMITTED };
    let topic_operations =
        operations(request.include_topic_authorized_operations, wire::TOPIC_OPERATIONS);
    let unreachable = ctx.services.endpoints.without_listener(&ctx.connection, image);
    let topics = if asks_for_all(ctx, request) {
        let topics = image.topics();
        topics
            .map(|topic| describe_topic(ctx, image, topic, &unreachable, topic_operations))
            .collect()
    } else {
        let requested = request.topics.iter().flatten();
        let mut seen = BTreeSet::new();
        // Each topic is listed once, however often it was requested by name or id.
        requested
            .map(|requested| look_up_topic(ctx, requested, image, &unreachable, topic_operations))
            .filter(|topic| seen.insert((topic.name.clone(), topic.topic_id)))
            .collect()
    };
    brokers_and_controller(ctx, image)
        .with_cluster_id(Some(wire::text(image.cluster_id())))
        .with_topics(topics)
        .with_cluster_authorized_operations(operations(
            request.include_cluster_authorized_operations,
            wire::CLUSTER_OPERATIONS,
        ))
}

fn look_up_topic(
    ctx: &RequestContext,
    requested: &MetadataRequestTopic,
    image: &MetadataImage,
    unreachable: &BTreeSet<NodeId>,
    operations: i32,
) -> MetadataResponseTopic {
    let by_id = !requested.topic_id.is_nil();
    let found: Option<&Arc<TopicImage>> = match &requested.name {
        Some(name) if !by_id => image.topic(&name.0),
        _ => image.topic_by_id(requested.topic_id),
    };
    if let Some(topic) = found {
        return describe_topic(ctx, image, topic, unreachable, operations);
    }
    let (code, operations) = if by_id || (requested.name.is_none() && ctx.version >= IDS_FROM) {
        (ErrorCode::UnknownTopicId, wire::OPERATIONS_OMITTED)
    } else {
        let name: &str = requested.name.as_ref().map_or("", |name| &name.0);
        (unknown_topic_error(name), operations)
    };
    MetadataResponseTopic::default()
        .with_error_code(code.code())
        .with_name(requested.name.clone())
        .with_topic_id(requested.topic_id)
        .with_is_internal(requested.name.as_ref().is_some_and(|name| is_internal(&name.0)))
        .with_topic_authorized_operations(operations)
}

/// Distinguishes an invalid topic name from a missing topic.
fn unknown_topic_error(name: &str) -> ErrorCode {
    match ottla_coordinator::metadata::topic_name::check(name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}

fn describe_topic(
    ctx: &RequestContext,
    image: &MetadataImage,
    topic: &TopicImage,
    unreachable: &BTreeSet<NodeId>,
    operations: i32,
) -> MetadataResponseTopic {
    let partitions = topic
        .iter()
        .map(|(index, partition)| {
            let nodes = |ids: &[NodeId]| ids.iter().map(|id| BrokerId(id.0)).collect::<Vec<_>>();
            let view = ctx.services.leaders.route(topic.id, index, partition);
            let (leader, code) = match view.leader {
                Some(leader) if !unreachable.contains(&leader) => (leader, ErrorCode::None),
                Some(_) if ctx.version >= LISTENER_ERROR_FROM => {
                    (NodeId(-1), ErrorCode::ListenerNotFound)
                }
                _ => (NodeId(-1), ErrorCode::LeaderNotAvailable),
            };
            // The new leader rejects the old epoch, which stalls Java's consumer, so a guess has none. But
            // librdkafka would then forget its own epoch and validate its position while a fetch is in
            // flight, which can skip records.
            let omit_epoch = view.is_leader_guessed() && !ctx.connection.client.is_librdkafka();
            let epoch = if omit_epoch { LeaderEpoch::NONE } else { view.epoch };
            let described = MetadataResponsePartition::default()
                .with_error_code(code.code())
                .with_partition_index(index.0)
                .with_leader_id(BrokerId(leader.0))
                .with_leader_epoch(epoch.0)
                .with_replica_nodes(nodes(&partition.replicas))
                .with_isr_nodes(nodes(&view.isr))
                .with_offline_replicas(nodes(&image.offline_replicas(partition)));
            if ctx.version == 0 { without_stopped(described, image) } else { described }
        })
        .collect();
    let keys = topic
        .key_partitions
        .map(|count| (KEY_PARTITIONS.tag(), count.to_be_bytes().to_vec().into()));
    MetadataResponseTopic::default()
        // Earlier versions have no tagged fields.
        .with_unknown_tagged_fields(keys.into_iter().filter(|_| ctx.version >= 9).collect())
        .with_name(Some(wire::topic_name(&topic.name)))
        .with_topic_id(topic.id)
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions)
        .with_topic_authorized_operations(operations)
}

/// Clients of version 0 expect an address for every replica, so Kafka leaves out the others and says so.
fn without_stopped(
    mut partition: MetadataResponsePartition,
    image: &MetadataImage,
) -> MetadataResponsePartition {
    let is_listed = |id: &BrokerId| image.broker(NodeId(id.0)).is_some_and(|broker| !broker.fenced);
    let assigned = partition.replica_nodes.len();
    partition.replica_nodes.retain(is_listed);
    partition.isr_nodes.retain(is_listed);
    if partition.error_code == 0 && partition.replica_nodes.len() < assigned {
        partition.error_code = ErrorCode::ReplicaNotAvailable.code();
    }
    partition
}
