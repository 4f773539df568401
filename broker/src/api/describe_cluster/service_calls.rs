//! Passes another node's call to its service. The extension table has each one's tag and permission.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::extensions::{BROKER_CHECK, Extension, MIRROR_CALL, TABLE_CALL};

use crate::api::broker_checks;
use crate::api::handler::{Reply, RequestContext};

type Serve = fn(&RequestContext, Bytes) -> BoxFuture<'static, Bytes>;

const SERVICES: [(Extension, Serve); 3] = [
    (BROKER_CHECK, broker_checks::serve),
    (MIRROR_CALL, |ctx, call| Arc::clone(&ctx.services.mirroring).serve(call)),
    (TABLE_CALL, |ctx, call| ctx.services.tables.serve(call)),
];

/// `None` if the request has no call that its sender may make.
pub(super) fn respond(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
) -> Option<Reply<DescribeClusterResponse>> {
    SERVICES.iter().find_map(|(extension, serve)| {
        let tag = extension.tag();
        let call = request.unknown_tagged_fields.get(&tag).filter(|_| ctx.may_use(extension))?;
        let served = serve(ctx, call.clone());
        Some(Reply::staged(async move {
            DescribeClusterResponse::default().with_unknown_tagged_field(tag, served.await)
        }))
    })
}
