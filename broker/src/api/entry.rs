//! An entry of the API table: a type-erased handler.
//!
//! Runs the steps common to all APIs: decode, authorize, apply quotas, handle, encode. It has no API-specific
//! logic. Its generic functions are compiled for every API, so they leave what they can to other functions.
//! Invariant: a handler sees only the authorized parts of a request.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Request};
use ottla_authorization::{Authorization, AuthzContext, Completion, TopicLookup};
use ottla_faults::FirstError;
use ottla_protocol::guard;
use ottla_protocol::rope::EncodeError;

use super::handler::{
    ApiHandler, Dispatched, HandlerOutput, Outcome, QuotaAccounting, Reply, RequestContext,
    ResponseOf, Route,
};
use super::quota_accounting::RecordBytes;
use super::throttle_time::Throttled;
use crate::net::response::{ResponseFrame, StoredRecords};

/// One row of the API table.
#[derive(Clone, Debug)]
pub(crate) struct ApiEntry {
    pub key: i16,
    pub name: &'static str,
    pub versions: RangeInclusive<i16>,
    pub route: Route,
    pub on_controller_listener: bool,
    pub controller_timeout: Duration,
    pub is_local: fn(i16, &Bytes) -> bool,
    pub timeout_ms: fn(i16, Bytes) -> Option<i32>,
    dispatch: fn(&RequestContext, Bytes) -> Dispatched,
}

impl ApiEntry {
    #[must_use]
    pub(crate) const fn new<H: ApiHandler>() -> Self
    where
        ResponseOf<H>: Throttled + FirstError,
    {
        Self {
            key: <H::Request as Request>::KEY,
            name: H::NAME,
            versions: H::VERSIONS,
            route: H::ROUTE,
            on_controller_listener: H::ON_CONTROLLER_LISTENER,
            controller_timeout: H::CONTROLLER_TIMEOUT,
            is_local: H::is_local,
            timeout_ms: |version, mut body| {
                H::timeout_ms(&H::Request::decode(&mut body, version).ok()?)
            },
            dispatch: dispatch::<H>,
        }
    }

    /// Decodes `body`, which the guard has passed, and runs the handler.
    #[must_use]
    pub(crate) fn dispatch(&self, ctx: &RequestContext, body: Bytes) -> Dispatched {
        (self.dispatch)(ctx, body)
    }
}

fn dispatch<H: ApiHandler>(ctx: &RequestContext, body: Bytes) -> Dispatched
where
    ResponseOf<H>: Throttled + FirstError,
{
    let decode = |mut body: Bytes| H::Request::decode(&mut body, ctx.version);
    // Strings that are not UTF-8 are read as Kafka reads them, with replacement characters.
    let readable = || guard::repair_utf8(H::Request::KEY, ctx.version, &body);
    let mut request = match decode(body.clone()) {
        Ok(request) => request,
        Err(error) => match readable().map(decode) {
            Some(Ok(request)) => request,
            _ => return undecodable(H::NAME, ctx.version, &error),
        },
    };
    let mut quota = QuotaAccounting::for_request(ctx);
    let reply = match ctx.permissions() {
        None => run_handler::<H>(ctx, request, quota.as_mut()),
        Some(permissions) => {
            let topics: Arc<dyn TopicLookup> = ctx.services.clone();
            let auth =
                AuthzContext { permissions: &permissions, version: ctx.version, topics: &topics };
            match ottla_authorization::authorize(&mut request, &auth) {
                Authorization::Allowed => run_handler::<H>(ctx, request, quota.as_mut()),
                Authorization::Partial(complete) => {
                    with_completion(run_handler::<H>(ctx, request, quota.as_mut()), complete)
                }
                Authorization::Denied(response) => Reply::message(response),
                Authorization::Closed(reason) => {
                    Reply::Done(HandlerOutput::Disconnect(reason.to_owned()))
                }
            }
        }
    };
    if let Some(quota) = &mut quota {
        quota.stop_timer();
        quota.charge_received(H::Request::KEY);
    }
    erase_type::<H>(reply, (ctx.version, ctx.correlation_id), quota)
}

#[cold]
fn undecodable(name: &str, version: i16, error: &dyn Display) -> Dispatched {
    Dispatched::Now(Outcome::Disconnect(format!("cannot decode {name} v{version}: {error}")))
}

/// Runs the handler on the part of the request that the client's quota allows.
fn run_handler<H: ApiHandler>(
    ctx: &RequestContext,
    mut request: H::Request,
    quota: Option<&mut QuotaAccounting>,
) -> Reply<ResponseOf<H>> {
    match quota.and_then(|quota| H::apply_mutation_quota(ctx, &mut request, quota)) {
        None => H::handle(ctx, request),
        Some(complete) => with_completion(H::handle(ctx, request), complete),
    }
}

/// Adds results to the response for the parts that were removed from the request.
fn with_completion<R: 'static>(reply: Reply<R>, complete: Completion<R>) -> Reply<R> {
    match reply {
        Reply::Done(result) => Reply::Done(result.with_completion(complete)),
        Reply::Staged(wait) => {
            Reply::Staged(Box::pin(async move { wait.await.with_completion(complete) }))
        }
        Reply::Held(held) => {
            Reply::Held(Box::pin(async move { with_completion(held.await, complete) }))
        }
    }
}

impl<R: 'static> HandlerOutput<R> {
    fn with_completion(self, complete: Completion<R>) -> Self {
        match self {
            Self::Message(mut response) => {
                complete(&mut response);
                Self::Message(response)
            }
            Self::WithBulk(mut response, bulk) => {
                complete(&mut response);
                Self::WithBulk(response, bulk)
            }
            Self::Throttleable(bytes, make) => {
                let make = move |throttle_ms| {
                    let (mut response, bulk) = make(throttle_ms);
                    complete(&mut response);
                    (response, bulk)
                };
                Self::Throttleable(bytes, Box::new(make))
            }
            Self::NoResponse => Self::Disconnect("records with acks=0 were denied".to_owned()),
            Self::Disconnect(reason) => Self::Disconnect(reason),
        }
    }
}

fn erase_type<H: ApiHandler>(
    reply: Reply<ResponseOf<H>>,
    header: (i16, i32),
    quota: Option<QuotaAccounting>,
) -> Dispatched
where
    ResponseOf<H>: Throttled + FirstError,
{
    match reply {
        Reply::Done(result) => Dispatched::Now(encode::<H>(header, result, quota)),
        Reply::Staged(wait) => {
            Dispatched::Later(Box::pin(async move { encode::<H>(header, wait.await, quota) }))
        }
        Reply::Held(held) => {
            Dispatched::Held(Box::pin(async move { erase_type::<H>(held.await, header, quota) }))
        }
    }
}

fn encode<H: ApiHandler>(
    (version, correlation_id): (i16, i32),
    result: HandlerOutput<ResponseOf<H>>,
    quota: Option<QuotaAccounting>,
) -> Outcome
where
    ResponseOf<H>: Throttled + FirstError,
{
    let charge = |bytes| charge_response(quota, H::Request::KEY, bytes);
    let (mut response, bulk, throttle_ms) = match result {
        HandlerOutput::Message(response) => {
            (response, StoredRecords::default(), charge(RecordBytes::Sent(0)))
        }
        HandlerOutput::WithBulk(response, bulk) => {
            let throttle_ms = charge(RecordBytes::Sent(bulk.len()));
            (response, bulk, throttle_ms)
        }
        HandlerOutput::Throttleable(bytes, make) => {
            let throttle_ms = charge(RecordBytes::UnlessThrottled(bytes));
            let (response, bulk) = make(throttle_ms);
            (response, bulk, throttle_ms)
        }
        HandlerOutput::NoResponse => {
            charge(RecordBytes::Sent(0));
            return Outcome::NoResponse;
        }
        HandlerOutput::Disconnect(reason) => return Outcome::Disconnect(reason),
    };
    if throttle_ms > 0 {
        response.throttle(throttle_ms);
    }
    write_or_disconnect(
        H::NAME,
        version,
        (H::Request::KEY, response.first_error()),
        ResponseFrame::encode(&response, version, correlation_id, bulk),
    )
}

/// Returns the throttle time in milliseconds.
fn charge_response(quota: Option<QuotaAccounting>, key: i16, bytes: RecordBytes) -> i32 {
    quota.map_or(0, |quota| quota.charge(key, bytes))
}

fn write_or_disconnect(
    name: &str,
    version: i16,
    error: (i16, i16),
    frame: Result<ResponseFrame, EncodeError>,
) -> Outcome {
    match frame {
        Ok(mut frame) => {
            frame.error = error;
            Outcome::Write(frame)
        }
        // The broker built a response that is invalid in its version. This is a bug here, never the client's
        // fault.
        Err(error) => {
            tracing::error!(api = name, version, %error, "cannot encode a response");
            Outcome::Disconnect(format!("{name} v{version}: cannot encode the response: {error}"))
        }
    }
}
