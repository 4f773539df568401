//! ConsumerGroupHeartbeat (key 68), versions 0-1.
//!
//! Behaviour: see `coordinator::group`, `consumer`. Refused while the cluster's `group.version` is 0, or
//! `group.coordinator.rebalance.protocols` leaves the protocol out. From v1 on members bring their own ids
//! (KIP-1082), and may subscribe by a regular expression.
//! Differences from Apache Kafka: topics of an expression are known at once, not with the next heartbeat;
//! what is wrong with one is said in other words. A member of a group that no longer exists gets
//! UNKNOWN_MEMBER_ID and rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal. A classic group with a standard
//! assignor is upgraded even if its assignments have user data, as librdkafka's do.

use std::sync::Arc;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicName,
};
use ottla_coordinator::group::{
    ConsumerBeat, ConsumerHeartbeat, GroupError, Input, Partitions, Refusal, Reply as GroupReply,
    Sight, TopicIdPartition, by_topic,
};
use ottla_coordinator::metadata::GROUP_VERSION;
use ottla_protocol::error_code::ErrorCode;
use ottla_rights::Rights;
use ottla_security::acl::{Operation, ResourceKind};

use super::error::KafkaError;
use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const OWN_IDS_FROM: i16 = 1;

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
        if !is_served(ctx) {
            return Reply::message(refused(ErrorCode::UnsupportedVersion, None));
        }
        let request = domain(ctx, request);
        let group_id = Arc::clone(&request.group_id);
        let answer = ctx
            .services
            .groups
            .submit(&group_id, ctx.now, |token| Input::ConsumerHeartbeat(token, request));
        wire::coordinator_reply(answer, |result| match result {
            Ok(GroupReply::ConsumerHeartbeat(Ok(beat))) => respond(beat),
            Ok(GroupReply::ConsumerHeartbeat(Err(Refusal { error, message }))) => {
                refused(error.code(), Some(message))
            }
            Ok(_) => refused(ErrorCode::CoordinatorNotAvailable, None),
            Err(error) => refused(GroupError::code(&error), None),
        })
    }
}

/// Whether this cluster speaks the consumer protocol.
pub(super) fn is_served(ctx: &RequestContext) -> bool {
    let is_enabled = ctx.services.configuration().broker.groups.consumers.enabled;
    is_enabled && ctx.services.metadata.image().feature_level(GROUP_VERSION) > 0
}

/// What a client may know of.
struct Eyes(Arc<Rights>);

impl Sight for Eyes {
    fn sees_topic(&self, name: &str) -> bool {
        let describe = 1 << Operation::Describe.id();
        self.0.among(describe, ResourceKind::Topic, name) != 0
    }
}

fn domain(ctx: &RequestContext, request: ConsumerGroupHeartbeatRequest) -> ConsumerHeartbeat {
    let names = |names: Vec<TopicName>| names.iter().map(|name| wire::shared(&name.0)).collect();
    let owned = |owned: Vec<Owned>| -> Partitions {
        let of_topic = |of: Owned| {
            let topic = of.topic_id;
            let partition = move |partition| TopicIdPartition { topic, partition };
            of.partitions.into_iter().map(partition)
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
        expression: request.subscribed_topic_regex.as_ref().map(wire::shared),
        assignor: request.server_assignor.as_ref().map(wire::shared),
        owned: request.topic_partitions.map(owned),
        client_id: ctx.client_id.clone().unwrap_or_else(|| "".into()),
        client_host: format!("/{}", ctx.connection.peer.ip().to_canonical()).into(),
        fresh_uuid: (ctx.version < OWN_IDS_FROM).then(|| ctx.services.random.next_uuid()),
        sight: ctx.rights().map(|rights| Arc::new(Eyes(rights)) as Arc<dyn Sight>),
    }
}

fn respond(beat: ConsumerBeat) -> ConsumerGroupHeartbeatResponse {
    let assignment = |partitions: Partitions| {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            TopicPartitions::default().with_topic_id(topic).with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    };
    let interval = i32::try_from(beat.heartbeat_interval.as_millis()).unwrap_or(i32::MAX);
    ConsumerGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(wire::text(&beat.member_id)))
        .with_member_epoch(beat.member_epoch)
        .with_heartbeat_interval_ms(interval)
        .with_assignment(beat.assignment.map(assignment))
}

fn refused(code: ErrorCode, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default().with_error_code(code.code()).with_error_message(
        message.map_or_else(|| wire::words(code), |text| wire::message(Some(text))),
    )
}
