//! DescribeGroups (key 15), versions 0-6.
//!
//! Behaviour: returns state, protocol and members; member metadata only for stable groups. A missing group,
//! or one that is not classic, is `Dead`, from v6 on with GROUP_ID_NOT_FOUND (KIP-1043). The handler
//! reports all operations as authorized (v3, KIP-430), as a broker without an authorizer does.
//! Differences from Apache Kafka: groups are in request order. On request, a tagged field marks the members
//! that block a rebalance (`BlocksRebalance`).

use std::sync::Arc;

use kafka_protocol::messages::describe_groups_response::{
    DescribedGroup as WireGroup, DescribedGroupMember,
};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use ottla_coordinator::group::{
    DescribedGroup, DescribedMember, GroupError, Input, Reply as GroupReply,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::messages::BlocksRebalance;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::GroupReplyHandle;

const OPERATIONS_FROM: i16 = 3;
const NOT_FOUND_FROM: i16 = 6;
/// Every operation on a group, as bits of `AclOperation`: READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
/// ALTER_CONFIGS.
pub(super) const GROUP_OPERATIONS: i32 = 0b1101_0100_1000;
const OPERATIONS_OMITTED: i32 = i32::MIN;

#[derive(Debug)]
pub(crate) struct DescribeGroups;

impl ApiHandler for DescribeGroups {
    type Request = DescribeGroupsRequest;
    const NAME: &'static str = "DescribeGroups";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;

    fn handle(
        ctx: &RequestContext,
        request: DescribeGroupsRequest,
    ) -> Reply<DescribeGroupsResponse> {
        let requested = request.include_authorized_operations && ctx.version >= OPERATIONS_FROM;
        let format = ResponseFormat {
            version: ctx.version,
            operations: if requested { GROUP_OPERATIONS } else { OPERATIONS_OMITTED },
            marks_blockers: request.unknown_tagged_fields.contains_key(&BlocksRebalance::TAG),
        };
        let submitted: Vec<(GroupId, Result<GroupReplyHandle, GroupError>)> = request
            .groups
            .into_iter()
            .map(|group| {
                let id: Arc<str> = wire::shared(&group.0);
                let wanted = vec![Arc::clone(&id)];
                let pending = ctx
                    .services
                    .groups
                    .submit(&id, ctx.now, |token| Input::DescribeGroups(token, wanted));
                (group, pending)
            })
            .collect();
        Reply::staged(gather(submitted, format))
    }
}

#[derive(Clone, Copy)]
struct ResponseFormat {
    version: i16,
    operations: i32,
    marks_blockers: bool,
}

async fn gather(
    submitted: Vec<(GroupId, Result<GroupReplyHandle, GroupError>)>,
    format: ResponseFormat,
) -> DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(submitted.len());
    for (id, pending) in submitted {
        let reply = match pending {
            Ok(pending) => pending.wait().await,
            Err(error) => Err(error),
        };
        groups.push(match reply {
            Ok(GroupReply::DescribeGroups(described)) if described.len() == 1 => {
                format.describe(&described[0])
            }
            Ok(_) => error_result(id, GroupError::CoordinatorNotAvailable),
            Err(error) => error_result(id, error),
        });
    }
    DescribeGroupsResponse::default().with_groups(groups)
}

impl ResponseFormat {
    fn describe(self, group: &DescribedGroup) -> WireGroup {
        let id = wire::text(&group.group_id).into();
        let Some(state) = group.state else { return self.missing(id, group.is_other_kind) };
        WireGroup::default()
            .with_error_message(None)
            .with_group_id(id)
            .with_group_state(wire::text(state.name()))
            .with_protocol_type(wire::text(&group.protocol_type))
            .with_protocol_data(wire::text(&group.protocol_name))
            .with_members(group.members.iter().map(|member| self.member(member)).collect())
            .with_authorized_operations(self.operations)
    }

    fn missing(self, id: GroupId, is_other_kind: bool) -> WireGroup {
        let dead = WireGroup::default().with_group_state(wire::text("Dead"));
        if self.version < NOT_FOUND_FROM {
            return dead
                .with_error_message(None)
                .with_group_id(id)
                .with_authorized_operations(self.operations);
        }
        let message = match is_other_kind {
            true => format!("Group {} is not a classic group.", &*id.0),
            false => format!("Group {} not found.", &*id.0),
        };
        dead.with_error_code(ErrorCode::GroupIdNotFound.code())
            .with_error_message(Some(wire::text(&message)))
            .with_group_id(id)
    }

    fn member(self, member: &DescribedMember) -> DescribedGroupMember {
        let mut described = DescribedGroupMember::default()
            .with_member_id(wire::text(&member.member_id))
            .with_group_instance_id(member.instance_id.as_deref().map(wire::text))
            .with_client_id(wire::text(&member.client_id))
            .with_client_host(wire::text(&member.client_host))
            .with_member_metadata(member.metadata.clone())
            .with_member_assignment(member.assignment.clone());
        if self.marks_blockers {
            BlocksRebalance(member.blocks_rebalance).write(&mut described.unknown_tagged_fields);
        }
        described
    }
}

fn error_result(id: GroupId, error: GroupError) -> WireGroup {
    WireGroup::default()
        .with_error_code(error.code().code())
        .with_error_message(None)
        .with_group_id(id)
}
