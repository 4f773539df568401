//! Routes a request to a local handler or to the active controller, without interpreting it.

use bytes::Bytes;

use super::entry::ApiEntry;
use super::forwarding::to_controller;
use super::handler::{Dispatched, RequestContext, Route};

/// Runs a request that passed the guard, on this broker or on the active controller.
#[inline]
pub(super) fn route_request(
    ctx: &RequestContext,
    api: &'static ApiEntry,
    body: Bytes,
) -> Dispatched {
    if api.route == Route::Controller
        && let Some(cluster) = ctx.services.cluster()
        && !cluster.controller().is_local
        && !(api.is_local)(ctx.version, &body)
    {
        return to_controller(ctx, api, body);
    }
    api.dispatch(ctx, body)
}
