//! JoinGroup (key 11), versions 0-9.
//!
//! Behaviour: see `coordinator::group`; the response waits for the rebalance. v0 uses the session timeout as
//! its rebalance timeout. From v4 on a dynamic member must rejoin with the id that it is given (KIP-394). v5
//! adds static members (KIP-345), and v9 lets a leader skip the assignment (KIP-814). Up to v6 the protocol
//! name is empty instead of null.
//! Differences from Apache Kafka: a duplicate protocol counts once; Kafka never responds.

use std::sync::Arc;

use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use ottla_coordinator::group::{
    ClientReason, GroupError, Input, JoinReply, JoinRequest, MemberIdRule, Protocol,
    Reply as GroupReply, SkipAssignment,
};
use ottla_protocol::error_code::KafkaError;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const REBALANCE_TIMEOUT_FROM: i16 = 1;
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
const NULL_PROTOCOL_FROM: i16 = 7;
const SKIP_ASSIGNMENT_FROM: i16 = 9;

#[derive(Debug)]
pub(crate) struct JoinGroup;

impl ApiHandler for JoinGroup {
    type Request = JoinGroupRequest;
    const NAME: &'static str = "JoinGroup";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=9;

    fn handle(ctx: &RequestContext, request: JoinGroupRequest) -> Reply<JoinGroupResponse> {
        let version = ctx.version;
        let request = convert_request(ctx, request);
        let groups = &ctx.services.groups;
        if let Err(error) = request.check(groups.settings()) {
            let member_id = wire::text(&request.member_id);
            return Reply::message(error_response(version, error).with_member_id(member_id));
        }
        ctx.record_group(&request.group_id);
        let group_id = Arc::clone(&request.group_id);
        let pending = groups.submit(&group_id, ctx.now, |token| Input::Join(token, request));
        let respond = move |result| match result {
            Ok(GroupReply::Join(reply)) => join_response(version, reply),
            Ok(_) => error_response(version, GroupError::CoordinatorNotAvailable),
            Err(error) => error_response(version, error),
        };
        wire::coordinator_reply(pending, respond)
    }
}

fn convert_request(ctx: &RequestContext, request: JoinGroupRequest) -> JoinRequest {
    let mut protocols: Vec<Protocol> = Vec::with_capacity(request.protocols.len());
    for protocol in request.protocols {
        if !protocols.iter().any(|known| *known.name == *protocol.name) {
            let (name, metadata) = (wire::shared(&protocol.name), protocol.metadata);
            // Copied, because a slice would keep the whole frame in memory for the member's lifetime.
            protocols.push(Protocol { name, metadata: bytes::Bytes::copy_from_slice(&metadata) });
        }
    }
    JoinRequest {
        group_id: wire::shared(&request.group_id.0),
        member_id: wire::shared(&request.member_id),
        instance_id: request.group_instance_id.as_ref().map(wire::shared),
        client_id: ctx.client_id.clone().unwrap_or_else(|| "".into()),
        client_host: format!("/{}", ctx.connection.peer.ip().to_canonical()).into(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: match ctx.version {
            REBALANCE_TIMEOUT_FROM.. => request.rebalance_timeout_ms,
            _ => request.session_timeout_ms,
        },
        protocol_type: wire::shared(&request.protocol_type),
        protocols,
        member_id_rule: match ctx.version {
            MEMBER_ID_REQUIRED_FROM.. => MemberIdRule::Required,
            _ => MemberIdRule::Assigned,
        },
        skip_assignment: match ctx.version {
            SKIP_ASSIGNMENT_FROM.. => SkipAssignment::Supported,
            _ => SkipAssignment::Unsupported,
        },
        fresh_uuid: ctx.services.random.next_uuid(),
        reason: request.reason.as_deref().and_then(ClientReason::new),
    }
}

fn join_response(version: i16, reply: JoinReply) -> JoinGroupResponse {
    let members = reply
        .members
        .into_iter()
        .map(|member| {
            JoinGroupResponseMember::default()
                .with_member_id(wire::text(&member.member_id))
                .with_group_instance_id(member.instance_id.as_deref().map(wire::text))
                .with_metadata(member.metadata)
        })
        .collect();
    let code = reply.error.map_or(0, |error| error.code().code());
    base_response(version, reply.protocol_name.as_deref())
        .with_error_code(code)
        .with_generation_id(reply.generation)
        .with_protocol_type(reply.protocol_type.as_deref().map(wire::text))
        .with_leader(wire::text(&reply.leader))
        .with_skip_assignment(reply.skip_assignment)
        .with_member_id(wire::text(&reply.member_id))
        .with_members(members)
}

fn error_response(version: i16, error: GroupError) -> JoinGroupResponse {
    base_response(version, None).with_error_code(error.code().code()).with_protocol_type(None)
}

fn base_response(version: i16, protocol: Option<&str>) -> JoinGroupResponse {
    let name = match protocol {
        None if version < NULL_PROTOCOL_FROM => Some(""),
        name => name,
    };
    JoinGroupResponse::default().with_generation_id(-1).with_protocol_name(name.map(wire::text))
}
