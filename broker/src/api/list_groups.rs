//! ListGroups (key 16), versions 0-5.
//!
//! Behaviour: the groups of this broker, filtered by state (v4, KIP-518) and type (v5, KIP-848),
//! whose names are compared without regard to case. Unknown names match nothing.
//! Differences from Apache Kafka: groups come in the order of partition and name. A group that added
//! partitions have left behind in an earlier release is omitted, because no other request reaches it.

use std::sync::Arc;

use kafka_protocol::messages::list_groups_response::ListedGroup as WireGroup;
use kafka_protocol::messages::{ListGroupsRequest as WireRequest, ListGroupsResponse};
use ottla_coordinator::group::{
    GroupError, Input, ListGroupsRequest, ListedGroup, Reply as GroupReply,
};
use ottla_protocol::error_code::KafkaError;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::GroupReplyHandle;
use crate::services::Services;

#[derive(Debug)]
pub(crate) struct ListGroups;

impl ApiHandler for ListGroups {
    type Request = WireRequest;
    const NAME: &'static str = "ListGroups";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;

    fn handle(ctx: &RequestContext, request: WireRequest) -> Reply<ListGroupsResponse> {
        let filter = ListGroupsRequest {
            states: request.states_filter.iter().map(wire::shared).collect(),
            types: request.types_filter.iter().map(wire::shared).collect(),
        };
        let submitted = ctx
            .services
            .groups
            .submit_to_all(ctx.now, |token| Input::ListGroups(token, filter.clone()));
        match submitted {
            Ok(submitted) => Reply::staged(gather(Arc::clone(&ctx.services), submitted)),
            Err(error) => Reply::message(error_response(error)),
        }
    }
}

async fn gather(
    services: Arc<Services>,
    submitted: Vec<(i32, GroupReplyHandle)>,
) -> ListGroupsResponse {
    let mut groups = Vec::new();
    for (index, pending) in submitted {
        let is_own =
            |one: &&ListedGroup| services.groups.runtime().partition_of(&one.group_id) == index;
        match pending.wait().await {
            Ok(GroupReply::ListGroups(listed)) => {
                groups.extend(listed.iter().filter(is_own).map(listed_group))
            }
            Ok(_) => return error_response(GroupError::CoordinatorNotAvailable),
            // An unloaded shard has no groups on this broker.
            Err(GroupError::NotCoordinator) => {}
            Err(error) => return error_response(error),
        }
    }
    ListGroupsResponse::default().with_groups(groups)
}

fn listed_group(group: &ListedGroup) -> WireGroup {
    WireGroup::default()
        .with_group_id(wire::text(&group.group_id).into())
        .with_protocol_type(wire::text(&group.protocol_type))
        .with_group_state(wire::text(group.state))
        .with_group_type(wire::text(group.kind))
}

fn error_response(error: GroupError) -> ListGroupsResponse {
    ListGroupsResponse::default().with_error_code(error.code().code())
}
