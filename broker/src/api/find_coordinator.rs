//! FindCoordinator (key 10), versions 0-6.
//!
//! Behaviour: returns the coordinator of a group or transactional id, which is the leader of its partition of
//! `__consumer_offsets` or `__transaction_state`. The first request creates the topic. A request has one key
//! up to v3, and a list from v4 on (KIP-699). From v6 on clients with the CLUSTER_ACTION permission can find
//! share coordinators (KIP-932), by the key `group:topicId:partition`. Unknown key types are rejected as
//! invalid.
//! Differences from Apache Kafka: the response waits for the topic to be created; Kafka returns
//! COORDINATOR_NOT_AVAILABLE and the client retries. An isolated broker guesses a group's coordinator, and
//! then closes the connection.

use std::sync::Arc;

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::parse_kafka_uuid;
use ottla_protocol::model::{LeaderEpoch, PartitionId};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::OFFSETS_TOPIC;
use crate::coordinators::share_state::SHARE_GROUP_STATE;
use crate::coordinators::transactions::TRANSACTION_STATE;
use crate::endpoints::BrokerAddress;
use crate::services::Services;

/// From this version on a request has several keys.
const KEYS_FROM: i16 = 4;

#[derive(Debug)]
pub(crate) struct FindCoordinator;

impl ApiHandler for FindCoordinator {
    type Request = FindCoordinatorRequest;
    const NAME: &'static str = "FindCoordinator";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;

    fn handle(
        ctx: &RequestContext,
        request: FindCoordinatorRequest,
    ) -> Reply<FindCoordinatorResponse> {
        let keys = match ctx.version {
            KEYS_FROM.. => request.coordinator_keys,
            _ => vec![request.key],
        };
        let kind = CoordinatorType::from_key_type(request.key_type);
        let Some(kind) = kind.filter(|kind| kind.is_valid_request(ctx, &keys)) else {
            return Reply::message(respond(ctx, keys, Err(ErrorCode::InvalidRequest)));
        };
        if keys.is_empty() {
            return Reply::message(respond(ctx, keys, Err(ErrorCode::None)));
        }
        match ctx.services.topics.by_name(kind.topic()) {
            Some(_) => Reply::message(respond(ctx, keys, Ok(kind))),
            None => Reply::staged(create_topic_and_respond(ctx.clone(), keys, kind)),
        }
    }
}

/// The type of coordinator that a key refers to.
#[derive(Clone, Copy, Debug)]
enum CoordinatorType {
    Group,
    Transaction,
    Share,
}

/// From this version on there are share coordinators.
const SHARES_FROM: i16 = 6;

impl CoordinatorType {
    const fn from_key_type(key_type: i8) -> Option<Self> {
        match key_type {
            0 => Some(Self::Group),
            1 => Some(Self::Transaction),
            2 => Some(Self::Share),
            _ => None,
        }
    }

    /// Whether the request's version and keys are valid for this type.
    fn is_valid_request(self, ctx: &RequestContext, keys: &[StrBytes]) -> bool {
        // Topic ids have a fixed length and no colons.
        let is_key = |key: &StrBytes| {
            let mut parts = key.rsplitn(3, ':');
            let partition = parts.next().is_some_and(|part| part.parse::<u32>().is_ok());
            let topic = parts.next().is_some_and(|part| parse_kafka_uuid(part).is_some());
            partition && topic && parts.next().is_some_and(|group| !group.is_empty())
        };
        match self {
            Self::Group | Self::Transaction => true,
            Self::Share => ctx.version >= SHARES_FROM && keys.iter().all(is_key),
        }
    }

    const fn topic(self) -> &'static str {
        match self {
            Self::Group => OFFSETS_TOPIC,
            Self::Transaction => TRANSACTION_STATE,
            Self::Share => SHARE_GROUP_STATE,
        }
    }

    fn serves(self, services: &Services, key: &str) -> bool {
        match self {
            Self::Group => services.groups.runtime().serves(key),
            Self::Transaction => services.transactions.runtime().serves(key),
            Self::Share => services.share_state.runtime().serves(key),
        }
    }

    fn partition_of(self, services: &Services, key: &str) -> i32 {
        match self {
            Self::Group => services.groups.runtime().partition_of(key),
            Self::Transaction => services.transactions.runtime().partition_of(key),
            Self::Share => services.share_state.runtime().partition_of(key),
        }
    }
}

async fn create_topic_and_respond(
    ctx: RequestContext,
    keys: Vec<StrBytes>,
    kind: CoordinatorType,
) -> FindCoordinatorResponse {
    let services = Arc::clone(&ctx.services);
    let exists = services.commands.create_coordinator_topic(kind.topic()).await;
    let found = exists.then_some(kind).ok_or(ErrorCode::CoordinatorNotAvailable);
    respond(&ctx, keys, found)
}

/// The broker that coordinates a key: the leader of its partition.
fn coordinator(
    ctx: &RequestContext,
    kind: CoordinatorType,
    key: &str,
) -> Result<BrokerAddress, ErrorCode> {
    let services = &ctx.services;
    let endpoints = &services.endpoints;
    if services.cluster().is_none() {
        // As Kafka: a key whose partition has no leader has no coordinator.
        let served = kind.serves(services, key);
        let local = endpoints.local_for(&ctx.connection);
        return if served { Ok(local) } else { Err(ErrorCode::CoordinatorNotAvailable) };
    }
    let unavailable = ErrorCode::CoordinatorNotAvailable;
    let image = services.metadata.image();
    let topic = image.topic(kind.topic()).ok_or(unavailable)?;
    let index = PartitionId(kind.partition_of(services, key));
    let view = services.leaders.route(topic.id, index, topic.partition(index).ok_or(unavailable)?);
    let failed = |cause| {
        services.log_failure(&format_args!("{}-{}", kind.topic(), index.0), unavailable, cause);
        unavailable
    };
    let Some(leader) = view.leader else {
        // The first election of a new topic is no failure.
        let had_leader = view.epoch != LeaderEpoch::NONE;
        return Err(if had_leader {
            failed("the coordinator's partition has no leader")
        } else {
            unavailable
        });
    };
    if matches!(kind, CoordinatorType::Group) && view.is_leader_guessed() {
        // The consumer must not keep asking this broker. The guess may be wrong. And once librdkafka learns
        // that this broker is fenced, it drops its requests in flight here and does not repeat them.
        ctx.connection.client.redirect();
    }
    let brokers = endpoints.brokers_for(&ctx.connection, &image);
    let found = brokers.into_iter().find(|broker| broker.id == leader);
    if ctx.from_broker.is_some() {
        // A peer link is no client listener. A mirror or a restore asks only to create the topic.
        return found.ok_or(unavailable);
    }
    found.ok_or_else(|| failed("the coordinator is fenced, or lacks the client's listener"))
}

/// The error message for the client's log; `None` on success.
fn error_message(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::None => None,
        code => Some(code.message()),
    }
}

fn respond(
    ctx: &RequestContext,
    keys: Vec<StrBytes>,
    found: Result<CoordinatorType, ErrorCode>,
) -> FindCoordinatorResponse {
    let locate = |key: &StrBytes| match found.and_then(|kind| coordinator(ctx, kind, key)) {
        Ok(broker) => {
            let port = i32::from(broker.port);
            (ErrorCode::None, broker.id.get(), wire::text(&broker.host), port)
        }
        Err(code) => (code, -1, StrBytes::default(), -1),
    };
    if ctx.version >= KEYS_FROM {
        let coordinator = |key: StrBytes| {
            let (code, id, host, port) = locate(&key);
            Coordinator::default()
                .with_key(key)
                .with_node_id(BrokerId(id))
                .with_host(host)
                .with_port(port)
                .with_error_code(code.code())
                .with_error_message(Some(wire::text(error_message(code).unwrap_or_default())))
        };
        return FindCoordinatorResponse::default()
            .with_coordinators(keys.into_iter().map(coordinator).collect());
    }
    let (code, id, host, port) = locate(&keys.first().cloned().unwrap_or_default());
    // Kafka sends "NONE" on success.
    let message = error_message(code).unwrap_or("NONE");
    FindCoordinatorResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(wire::text(message)))
        .with_node_id(BrokerId(id))
        .with_host(host)
        .with_port(port)
}
