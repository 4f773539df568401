//! ConsumerGroupHeartbeat (key 68), versions 0-1.
//!
//! Behaviour: see `coordinator::group`, `consumer`. Rejected while the cluster's `group.version` is 0 or
//! `group.coordinator.rebalance.protocols` omits the protocol. From v1 on members generate their own ids
//! (KIP-1082), and can subscribe by regular expression.
//! Differences from Apache Kafka: a regular expression is resolved at once, not by the next heartbeat, and
//! its error messages differ. A member of a group that no longer exists gets UNKNOWN_MEMBER_ID and rejoins,
//! where Kafka's GROUP_ID_NOT_FOUND is fatal. A classic group with a standard assignor is upgraded even if
//! its assignments have user data, as librdkafka's do.

use std::sync::Arc;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicName,
};
use ottla_authorization::Permissions;
use ottla_coordinator::group::{
    ConsumerHeartbeat, ConsumerReply, GroupError, GroupRejection, Input, Partitions,
    Reply as GroupReply, TopicIdPartition, TopicVisibility, by_topic,
};
use ottla_coordinator::metadata::GROUP_VERSION;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_security::acl::{Operation, ResourceKind};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const CLIENT_MEMBER_ID_FROM: i16 = 1;

#[derive(Debug)]
pub(crate) struct ConsumerGroupHeartbeat;

impl ApiHandler for ConsumerGroupHeartbeat {
    type Request = ConsumerGroupHeartbeatRequest;
    const NAME: &'static str = "ConsumerGroupHeartbeat";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Reply<ConsumerGroupHeartbeatResponse> {
        if !is_supported(ctx) {
            return Reply::message(error_response(ErrorCode::UnsupportedVersion, None));
        }
        let request = convert_request(ctx, request);
        ctx.record_group(&request.group_id);
        let (group_id, is_join) = (Arc::clone(&request.group_id), request.member_epoch == 0);
        let pending = ctx
            .services
            .groups
            .submit(&group_id, ctx.now, |token| Input::ConsumerHeartbeat(token, request));
        wire::coordinator_reply(pending, move |result| match result {
            Ok(GroupReply::ConsumerHeartbeat(Ok(heartbeat))) => respond(heartbeat),
            Ok(GroupReply::ConsumerHeartbeat(Err(GroupRejection { error, message }))) => {
                if is_join && error == GroupError::UnknownMemberId {
                    tracing::info!(group = ?group_id, reason = %message, "asked a member to repeat its incomplete join");
                }
                error_response(error.code(), Some(message))
            }
            Ok(_) => error_response(ErrorCode::CoordinatorNotAvailable, None),
            Err(error) => error_response(GroupError::code(&error), error.detail()),
        })
    }
}

/// Whether the consumer protocol is enabled in this cluster.
pub(super) fn is_supported(ctx: &RequestContext) -> bool {
    let is_enabled = ctx.services.configuration().broker.groups.consumers.enabled;
    is_enabled && ctx.services.metadata.image().feature_level(GROUP_VERSION) > 0
}

/// Limits a client to the topics that it may describe.
struct AclTopicFilter(Arc<Permissions>);

impl TopicVisibility for AclTopicFilter {
    fn is_visible(&self, name: &str) -> bool {
        let describe = 1 << Operation::Describe.id();
        self.0.authorized_operations(describe, ResourceKind::Topic, name) != 0
    }
}

fn convert_request(
    ctx: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerHeartbeat {
    let names = |names: Vec<TopicName>| names.iter().map(|name| wire::shared(&name.0)).collect();
    let owned = |owned: Vec<Owned>| -> Partitions {
        let of_topic = |entry: Owned| {
            let topic = entry.topic_id;
            let partition = move |partition| TopicIdPartition { topic, partition };
            entry.partitions.into_iter().map(partition)
        };
        owned.into_iter().flat_map(of_topic).collect()
    };
    ConsumerHeartbeat {
        group_id: wire::shared(&request.group_id.0),
        member_id: wire::shared(&request.member_id),
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(wire::shared),
        rack_id: request.rack_id.as_ref().map(wire::shared),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topics: request.subscribed_topic_names.map(names),
        regex: request.subscribed_topic_regex.as_ref().map(wire::shared),
        assignor: request.server_assignor.as_ref().map(wire::shared),
        owned: request.topic_partitions.map(owned),
        client_id: ctx.client_id.clone().unwrap_or_else(|| "".into()),
        client_host: format!("/{}", ctx.connection.peer.ip().to_canonical()).into(),
        fresh_uuid: (ctx.version < CLIENT_MEMBER_ID_FROM).then(|| ctx.services.random.next_uuid()),
        visibility: ctx
            .permissions()
            .map(|permissions| Arc::new(AclTopicFilter(permissions)) as Arc<dyn TopicVisibility>),
    }
}

fn respond(heartbeat: ConsumerReply) -> ConsumerGroupHeartbeatResponse {
    let assignment = |partitions: Partitions| {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            TopicPartitions::default().with_topic_id(topic).with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    };
    let interval = i32::try_from(heartbeat.heartbeat_interval.as_millis()).unwrap_or(i32::MAX);
    ConsumerGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(wire::text(&heartbeat.member_id)))
        .with_member_epoch(heartbeat.member_epoch)
        .with_heartbeat_interval_ms(interval)
        .with_assignment(heartbeat.assignment.map(assignment))
}

fn error_response(code: ErrorCode, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}
