//! Authorizes the balancer's and other admin requests, which arrive in a tagged field of DescribeCluster.
//!
//! Reading needs Describe on the cluster, and a change needs Alter, as a reassignment does. The balancer
//! executes the request, and is told which topics the client may describe.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterResponse;
use ottla_authorization::Permissions;
use ottla_balancer::admin::{AnyRequest, Response, TAG};
use ottla_broker_balancer::VisibleTopics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::{BALANCER_COMMAND, BALANCER_QUERY, Permission};
use ottla_security::acl::{Operation, ResourceKind};

use crate::api::handler::{Reply, RequestContext};

/// Enough for tens of thousands of topic names.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Adds the balancer's response to the usual one.
pub(super) fn respond(
    ctx: &RequestContext,
    field: &[u8],
    described: DescribeClusterResponse,
) -> Reply<DescribeClusterResponse> {
    let complete = move |response: Response| {
        let encoded = Bytes::from(serde_json::to_vec(&response).unwrap_or_default());
        described.with_unknown_tagged_field(TAG, encoded)
    };
    match authorize(ctx, field) {
        Ok((request, visible)) => {
            let response = Arc::clone(&ctx.services.balancer).handle(request, visible);
            Reply::staged(async move { complete(response.await) })
        }
        Err((code, message)) => {
            Reply::message(complete(Response::Refused { code: code.code(), message }))
        }
    }
}

fn authorize(
    ctx: &RequestContext,
    field: &[u8],
) -> Result<(AnyRequest, VisibleTopics), (ErrorCode, String)> {
    if field.len() > REQUEST_BYTES_MAX {
        let message = format!("the request exceeds {REQUEST_BYTES_MAX} bytes; name fewer topics");
        return Err((ErrorCode::InvalidRequest, message));
    }
    let request: AnyRequest = serde_json::from_slice(field).map_err(|error| {
        (ErrorCode::InvalidRequest, format!("cannot parse the request: {error}"))
    })?;
    let extension = if request.is_read_only() { &BALANCER_QUERY } else { &BALANCER_COMMAND };
    if !ctx.may_use(extension) {
        let alters = extension.permission == Permission::AlterCluster;
        let operation = if alters { Operation::Alter } else { Operation::Describe };
        let message = format!("this needs the {} permission on the cluster", operation.name());
        return Err((ErrorCode::ClusterAuthorizationFailed, message));
    }
    if !request.is_read_only() {
        let principal = ctx.connection.client.session().principal().to_string();
        match &request {
            AnyRequest::Balancer(request) => {
                tracing::info!(?principal, ?request, "received a request for the balancer");
            }
            AnyRequest::Cluster(request) => {
                tracing::info!(?principal, ?request, "received an admin request");
            }
        }
    }
    let restricted = ctx.permissions().filter(|permissions| !permissions.is_super_user());
    Ok((
        request,
        restricted.map_or(VisibleTopics::All, |permissions| visible_topics(ctx, &permissions)),
    ))
}

/// These checks are not audited, because the client named none of the topics.
fn visible_topics(ctx: &RequestContext, permissions: &Permissions) -> VisibleTopics {
    let (image, describe) = (ctx.services.metadata.image(), 1 << Operation::Describe.id());
    let visible = image.topics().filter(|topic| {
        permissions.authorized_operations(describe, ResourceKind::Topic, &topic.name) != 0
    });
    VisibleTopics::Only(visible.map(|topic| topic.name.to_string()).collect())
}
