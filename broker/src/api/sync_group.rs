//! SyncGroup (key 14), versions 0-5.
//!
//! Behaviour: see `coordinator::group`; the response waits for the leader's assignment. From v5 on the
//! protocol's type and name are mandatory (KIP-559).
//! Differences from Apache Kafka: none known.

use std::sync::Arc;

use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ottla_coordinator::group::{GroupError, Input, Reply as GroupReply, SyncReply, SyncRequest};
use ottla_protocol::error_code::KafkaError;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const PROTOCOL_MANDATORY_FROM: i16 = 5;

#[derive(Debug)]
pub(crate) struct SyncGroup;

impl ApiHandler for SyncGroup {
    type Request = SyncGroupRequest;
    const NAME: &'static str = "SyncGroup";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;

    fn handle(ctx: &RequestContext, request: SyncGroupRequest) -> Reply<SyncGroupResponse> {
        let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
        if ctx.version >= PROTOCOL_MANDATORY_FROM && !has_protocol {
            return Reply::message(error_response(GroupError::InconsistentGroupProtocol));
        }
        if request.group_id.0.is_empty() {
            return Reply::message(error_response(GroupError::InvalidGroupId));
        }
        let request = convert_request(request);
        let group_id = Arc::clone(&request.group_id);
        let pending =
            ctx.services.groups.submit(&group_id, ctx.now, |token| Input::Sync(token, request));
        wire::coordinator_reply(pending, |result| match result {
            Ok(GroupReply::Sync(reply)) => sync_response(reply),
            Ok(_) => error_response(GroupError::CoordinatorNotAvailable),
            Err(error) => error_response(error),
        })
    }
}

fn convert_request(request: SyncGroupRequest) -> SyncRequest {
    let assignment =
        |assignment: kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment| {
            // Copied, because a slice stored in the group would keep the whole frame in memory.
            let bytes = bytes::Bytes::copy_from_slice(&assignment.assignment);
            (wire::shared(&assignment.member_id), bytes)
        };
    SyncRequest {
        group_id: wire::shared(&request.group_id.0),
        member_id: wire::shared(&request.member_id),
        instance_id: request.group_instance_id.as_ref().map(wire::shared),
        generation: request.generation_id,
        protocol_type: request.protocol_type.as_ref().map(wire::shared),
        protocol_name: request.protocol_name.as_ref().map(wire::shared),
        assignments: request.assignments.into_iter().map(assignment).collect(),
    }
}

fn sync_response(reply: SyncReply) -> SyncGroupResponse {
    SyncGroupResponse::default()
        .with_error_code(reply.error.map_or(0, |error| error.code().code()))
        .with_protocol_type(reply.protocol_type.as_deref().map(wire::text))
        .with_protocol_name(reply.protocol_name.as_deref().map(wire::text))
        .with_assignment(reply.assignment)
}

fn error_response(error: GroupError) -> SyncGroupResponse {
    sync_response(SyncReply {
        error: Some(error),
        protocol_type: None,
        protocol_name: None,
        assignment: bytes::Bytes::new(),
    })
}
