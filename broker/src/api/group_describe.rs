//! Code shared by ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe.
//!
//! Queries each group's coordinator and maps its errors. The handlers build the response messages.
//! Invariant: groups are returned in request order.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{GroupError, GroupRejection, Input, Reply as GroupReply};
use ottla_coordinator::shard::ReplyToken;
use ottla_protocol::error_code::{ErrorCode, KafkaError};

use super::describe_groups::GROUP_OPERATIONS;
use super::handler::{Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::GroupReplyHandle;

/// A group's description, or an error code and message.
pub(super) type DescribeResult<G> = Result<G, (ErrorCode, Option<StrBytes>)>;

/// Extracts the descriptions from a coordinator reply, if it is for this group type.
type ExtractGroups<G> = fn(GroupReply) -> Option<Vec<Result<G, GroupRejection>>>;

/// How to describe the groups of one type.
pub(super) struct DescribeSpec<G> {
    /// Whether this group type is enabled in the cluster.
    pub(super) is_supported: bool,
    pub(super) input: fn(ReplyToken, Vec<Arc<str>>) -> Input,
    pub(super) extract: ExtractGroups<G>,
}

/// All operations on a group (KIP-430), if the client requested them. `ottla_authorization` removes the
/// denied ones.
pub(super) const fn operations(requested: bool) -> i32 {
    if requested { GROUP_OPERATIONS } else { wire::OPERATIONS_OMITTED }
}

/// Describes each group, and converts the result with `write`.
pub(super) fn describe<G: 'static, W: Send + 'static, R: 'static>(
    ctx: &RequestContext,
    spec: DescribeSpec<G>,
    ids: impl IntoIterator<Item = StrBytes>,
    write: impl Fn(StrBytes, DescribeResult<G>) -> W + Send + 'static,
    respond: fn(Vec<W>) -> R,
) -> Reply<R> {
    let ids = ids.into_iter();
    if !spec.is_supported {
        let unknown = (ErrorCode::UnsupportedVersion, None);
        return Reply::message(respond(ids.map(|id| write(id, Err(unknown.clone()))).collect()));
    }
    let submit = |name: StrBytes| {
        let id: Arc<str> = wire::shared(&name);
        if id.is_empty() {
            return (name, Err(GroupError::InvalidGroupId));
        }
        let wanted = vec![Arc::clone(&id)];
        let groups = &ctx.services.groups;
        (name, groups.submit(&id, ctx.now, |token| (spec.input)(token, wanted)))
    };
    let submitted: Vec<_> = ids.map(submit).collect();
    Reply::staged(async move {
        let mut groups = Vec::with_capacity(submitted.len());
        for (id, pending) in submitted {
            let described = await_description(pending, spec.extract).await;
            groups.push(write(id, described));
        }
        respond(groups)
    })
}

async fn await_description<G>(
    pending: Result<GroupReplyHandle, GroupError>,
    extract: ExtractGroups<G>,
) -> DescribeResult<G> {
    let reply = match pending {
        Ok(pending) => pending.wait().await,
        Err(error) => Err(error),
    };
    match reply {
        Ok(reply) => match extract(reply).and_then(|groups| groups.into_iter().next()) {
            Some(Ok(group)) => Ok(group),
            Some(Err(GroupRejection { error, message })) => {
                Err((error.code(), wire::message(Some(message))))
            }
            None => {
                let code = ErrorCode::CoordinatorNotAvailable;
                Err((code, wire::default_message(code)))
            }
        },
        Err(error) => Err((GroupError::code(&error), None)),
    }
}
