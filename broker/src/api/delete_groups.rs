//! DeleteGroups (key 42), versions 0-3.
//!
//! Behaviour: deletes empty groups with their offsets; see `coordinator::group`. A duplicate group is deleted
//! and listed once. From version 3 on results have an error message.
//! Differences from Apache Kafka: results are in request order, and every error has a message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use ottla_coordinator::group::{GroupError, Input, Reply as GroupReply};
use ottla_protocol::error_code::{ErrorCode, KafkaError};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::{PartitionResults, delete_offsets};
use super::share_member::is_supported;
use super::wire;
use crate::coordinators::groups::GroupReplyHandle;

#[derive(Debug)]
pub(crate) struct DeleteGroups;

impl ApiHandler for DeleteGroups {
    type Request = DeleteGroupsRequest;
    const NAME: &'static str = "DeleteGroups";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;

    fn handle(ctx: &RequestContext, request: DeleteGroupsRequest) -> Reply<DeleteGroupsResponse> {
        let mut groups = request.groups_names;
        let mut seen = BTreeSet::new();
        groups.retain(|group| seen.insert(group.clone()));
        if !is_supported(ctx) {
            return Reply::staged(gather(submit(ctx, groups, &BTreeMap::new())));
        }
        let ctx = ctx.clone();
        Reply::staged(async move {
            let blocked = delete_share_state(&ctx, &groups).await;
            gather(submit(&ctx, groups, &blocked)).await
        })
    }
}

/// Deletes share group state before the groups, because a new group of the same name would resume from any
/// leftover. Returns the groups that must stay because this failed, with their errors.
async fn delete_share_state(
    ctx: &RequestContext,
    groups: &[GroupId],
) -> BTreeMap<GroupId, GroupError> {
    let mut blocked = BTreeMap::new();
    for group in groups {
        if let Err(error) =
            check_state_deleted(delete_offsets(ctx, &wire::shared(&group.0), None).await)
        {
            tracing::warn!(group = %&*group.0, %error, "cannot delete the state of a share group");
            blocked.insert(group.clone(), error);
        }
    }
    blocked
}

/// Succeeds if the deletion can go on to the group coordinator.
fn check_state_deleted(outcome: Result<PartitionResults, ErrorCode>) -> Result<(), GroupError> {
    let has_failure = |results: &PartitionResults| {
        results.iter().flat_map(|(_, _, of_topic)| of_topic).any(|(_, result)| result.is_err())
    };
    match outcome {
        Ok(results) if !has_failure(&results) => Ok(()),
        // The group is of another type, is missing or has members: the coordinator decides.
        Err(ErrorCode::GroupIdNotFound | ErrorCode::NonEmptyGroup) => Ok(()),
        Err(ErrorCode::NotCoordinator) => Err(GroupError::NotCoordinator),
        Err(ErrorCode::CoordinatorLoadInProgress) => Err(GroupError::CoordinatorLoadInProgress),
        _ => Err(GroupError::CoordinatorNotAvailable),
    }
}

fn submit(
    ctx: &RequestContext,
    groups: Vec<GroupId>,
    blocked: &BTreeMap<GroupId, GroupError>,
) -> Vec<(GroupId, Result<GroupReplyHandle, GroupError>)> {
    let submit_one = |group: GroupId| {
        if let Some(error) = blocked.get(&group) {
            return (group, Err(*error));
        }
        let id: Arc<str> = wire::shared(&group.0);
        let wanted = vec![Arc::clone(&id)];
        let pending =
            ctx.services.groups.submit(&id, ctx.now, |token| Input::DeleteGroups(token, wanted));
        (group, pending)
    };
    groups.into_iter().map(submit_one).collect()
}

async fn gather(
    submitted: Vec<(GroupId, Result<GroupReplyHandle, GroupError>)>,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(submitted.len());
    for (id, pending) in submitted {
        let reply = match pending {
            Ok(pending) => pending.wait().await,
            Err(error) => Err(error),
        };
        let error = match reply {
            Ok(GroupReply::DeleteGroups(deleted)) => deleted.first().and_then(|group| group.error),
            Ok(_) => Some(GroupError::CoordinatorNotAvailable),
            Err(error) => Some(error),
        };
        results.push(
            DeletableGroupResult::default()
                .with_group_id(id)
                .with_error_code(error.map_or(0, |error| error.code().code()))
                .with_error_message(wire::message(error.map(|error| error.to_string()))),
        );
    }
    DeleteGroupsResponse::default().with_results(results)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Uuid;

    use super::*;

    #[test]
    fn a_group_stays_until_its_share_state_is_deleted() {
        for others in [ErrorCode::GroupIdNotFound, ErrorCode::NonEmptyGroup] {
            assert_eq!(
                check_state_deleted(Err(others)),
                Ok(()),
                "the group coordinator decides: {others}"
            );
        }
        let moves = check_state_deleted(Err(ErrorCode::NotCoordinator));
        assert_eq!(moves, Err(GroupError::NotCoordinator), "the client finds the new coordinator");
        let late = check_state_deleted(Err(ErrorCode::RequestTimedOut));
        assert_eq!(late, Err(GroupError::CoordinatorNotAvailable));
        let of_topic = |result| vec![(Uuid::nil(), "t".into(), vec![(0, Ok(())), (1, result)])];
        assert_eq!(check_state_deleted(Ok(of_topic(Ok(())))), Ok(()));
        let left = check_state_deleted(Ok(of_topic(Err(ErrorCode::CoordinatorNotAvailable))));
        assert_eq!(left, Err(GroupError::CoordinatorNotAvailable));
    }
}
