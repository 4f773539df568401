//! Where a request is carried out.
//!
//! Owns: the choice between this broker and the active controller. Never: what the request means.

use bytes::Bytes;

use super::entry::ApiEntry;
use super::forwarding::to_controller;
use super::handler::{Dispatched, RequestContext, Route};

/// Carries out a request that was checked, on this broker or on the active controller.
#[inline]
pub(super) fn carry_out(ctx: &RequestContext, api: &'static ApiEntry, body: Bytes) -> Dispatched {
    if api.route == Route::Controller
        && let Some(cluster) = ctx.services.cluster()
        && !cluster.controller().here
        && !(api.is_local)(ctx.version, &body)
    {
        return to_controller(ctx, api, body);
    }
    api.dispatch(ctx, body)
}
