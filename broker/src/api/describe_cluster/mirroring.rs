//! Authorizes the requests about mirrors, which arrive in tagged fields of DescribeCluster.
//!
//! The status needs Describe on the cluster, and shows only topics that the client may describe. All else
//! uses the source's credentials or changes something, and needs Alter.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_authorization::Permissions;
use ottla_mirroring_model::admin::{MirrorStatus, Problem, Refusal, Request, Response, TAG};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::{MIRROR_COMMAND, MIRROR_QUERY};
use ottla_security::acl::{CLUSTER_NAME, Operation, ResourceKind};

use crate::api::handler::{Reply, RequestContext};

/// Enough for tens of thousands of topic names.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// `None` if the request is not about mirrors.
pub(super) fn respond(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
) -> Option<Reply<DescribeClusterResponse>> {
    let (fields, mirroring) = (&request.unknown_tagged_fields, Arc::clone(&ctx.services.mirroring));
    let reply =
        |tag, field| DescribeClusterResponse::default().with_unknown_tagged_field(tag, field);
    let request = authorize(ctx, fields.get(&TAG)?);
    let alter = 1 << Operation::Alter.id();
    let viewer = ctx.permissions().filter(|permissions| {
        permissions.authorized_operations(alter, ResourceKind::Cluster, CLUSTER_NAME) == 0
    });
    // Held, so that a connection has one such request in progress.
    Some(Reply::Held(Box::pin(async move {
        let mut response = match request {
            Ok(request) => mirroring.handle(request).await,
            Err(refusal) => Response::Refused(refusal),
        };
        if let (Response::Status(mirrors), Some(viewer)) = (&mut response, viewer) {
            mirrors.iter_mut().for_each(|status| restrict(status, &viewer));
        }
        Reply::message(reply(TAG, Bytes::from(serde_json::to_vec(&response).unwrap_or_default())))
    })))
}

fn authorize(ctx: &RequestContext, field: &[u8]) -> Result<Request, Refusal> {
    if field.len() > REQUEST_BYTES_MAX {
        return Err(Problem::new(
            format!("the request exceeds {REQUEST_BYTES_MAX} bytes"),
            "name fewer topics",
        )
        .into());
    }
    let request: Request = serde_json::from_slice(field).map_err(|error| {
        Problem::new(
            format!("cannot parse the request: {error}"),
            "use the brokers' version of ottla",
        )
    })?;
    let is_query = matches!(request, Request::Status { .. });
    let (extension, needed) =
        if is_query { (&MIRROR_QUERY, "Describe") } else { (&MIRROR_COMMAND, "Alter") };
    if !ctx.may_use(extension) {
        let cause = format!("this needs the {needed} permission on the cluster");
        return Err(Refusal::new(
            ErrorCode::ClusterAuthorizationFailed,
            cause,
            "run it as an administrator",
        ));
    }
    if matches!(request, Request::Create { .. } | Request::Change { .. }) {
        let principal = ctx.connection.client.session().principal().to_string();
        tracing::info!(?principal, ?request, "received a request to change a mirror");
    }
    Ok(request)
}

/// The mirror's own findings may name any topic or group of the source, and its address comes from the
/// administrator's client file.
fn restrict(status: &mut MirrorStatus, viewer: &Permissions) {
    let describe = 1 << Operation::Describe.id();
    status.topics.retain(|topic| {
        viewer.authorized_operations(describe, ResourceKind::Topic, &topic.name) != 0
    });
    (status.source_bootstrap, status.groups) = (None, None);
    status.findings.notes.clear();
    status.findings.not_checked.clear();
    status.findings.problems.truncate(1);
    status.findings.problems.fill(Problem::new(
        "the mirror cannot reach its source, or cannot copy a part of it",
        "a user with Alter on the cluster sees the cause in `ottla mirror status`",
    ));
}
