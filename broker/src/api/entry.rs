//! A row of the API table: a handler without its types.
//!
//! Owns: the steps around every handler: decode, ask for rights and quotas, handle, encode. Never: a rule of
//! one API. Invariant: a handler sees what its client may do, and nothing else of a request.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Request};
use ottla_protocol::guard;
use ottla_rights::{Admission, Asking, Completion, Topics};

use super::handler::{
    Answer, ApiHandler, Dispatched, Meter, Outcome, Reply, RequestContext, ResponseOf, Route,
};
use super::meter::RecordBytes;
use super::throttled::Throttled;
use crate::net::response::{Bulk, ResponseFrame};

/// One row of the API table.
#[derive(Clone, Debug)]
pub(crate) struct ApiEntry {
    pub key: i16,
    pub name: &'static str,
    pub versions: RangeInclusive<i16>,
    pub route: Route,
    pub controller_within: Duration,
    pub is_local: fn(i16, &Bytes) -> bool,
    pub timeout_ms: fn(i16, Bytes) -> Option<i32>,
    dispatch: fn(&RequestContext, Bytes) -> Dispatched,
}

impl ApiEntry {
    #[must_use]
    pub(crate) const fn of<H: ApiHandler>() -> Self
    where
        ResponseOf<H>: Throttled,
    {
        Self {
            key: <H::Request as Request>::KEY,
            name: H::NAME,
            versions: H::VERSIONS,
            route: H::ROUTE,
            controller_within: H::CONTROLLER_WITHIN,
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
    ResponseOf<H>: Throttled,
{
    let decode = |mut body: Bytes| H::Request::decode(&mut body, ctx.version);
    // Strings that are not UTF-8 are read as Kafka reads them, with replacement characters.
    let readable = || guard::readable(H::Request::KEY, ctx.version, &body);
    let mut request = match decode(body.clone()) {
        Ok(request) => request,
        Err(error) => match readable().map(decode) {
            Some(Ok(request)) => request,
            _ => {
                return Dispatched::Now(Outcome::Disconnect(format!(
                    "{} v{} does not decode: {error}",
                    H::NAME,
                    ctx.version
                )));
            }
        },
    };
    let mut meter = Meter::of(ctx);
    let reply = match ctx.rights() {
        None => serve::<H>(ctx, request, meter.as_mut()),
        Some(rights) => {
            let topics: Arc<dyn Topics> = ctx.services.clone();
            let asking = Asking { rights: &rights, version: ctx.version, topics: &topics };
            match ottla_rights::admit(&mut request, &asking) {
                Admission::Whole => serve::<H>(ctx, request, meter.as_mut()),
                Admission::Part(complete) => {
                    completed(serve::<H>(ctx, request, meter.as_mut()), complete)
                }
                Admission::Refused(response) => Reply::message(response),
                Admission::Closed(reason) => Reply::Done(Answer::Disconnect(reason.to_owned())),
            }
        }
    };
    if let Some(meter) = &mut meter {
        meter.handled();
    }
    erase::<H>(reply, (ctx.version, ctx.correlation_id), meter)
}

/// Runs the handler for what the client's quota leaves of the request.
fn serve<H: ApiHandler>(
    ctx: &RequestContext,
    mut request: H::Request,
    meter: Option<&mut Meter>,
) -> Reply<ResponseOf<H>> {
    match meter.and_then(|meter| H::mutate(ctx, &mut request, meter)) {
        None => H::handle(ctx, request),
        Some(complete) => completed(H::handle(ctx, request), complete),
    }
}

/// Tells in an answer what was taken out of its request.
fn completed<R: 'static>(reply: Reply<R>, complete: Completion<R>) -> Reply<R> {
    match reply {
        Reply::Done(answer) => Reply::Done(answer.completed(complete)),
        Reply::Staged(wait) => {
            Reply::Staged(Box::pin(async move { wait.await.completed(complete) }))
        }
        Reply::Held(held) => Reply::Held(Box::pin(async move { completed(held.await, complete) })),
    }
}

impl<R: 'static> Answer<R> {
    fn completed(self, complete: Completion<R>) -> Self {
        match self {
            Self::Message(mut response) => {
                complete(&mut response);
                Self::Message(response)
            }
            Self::WithBulk(mut response, bulk) => {
                complete(&mut response);
                Self::WithBulk(response, bulk)
            }
            Self::Weighed(bytes, make) => {
                let make = move |millis| {
                    let (mut response, bulk) = make(millis);
                    complete(&mut response);
                    (response, bulk)
                };
                Self::Weighed(bytes, Box::new(make))
            }
            Self::Silent => Self::Disconnect("records with acks=0 were denied".to_owned()),
            Self::Disconnect(reason) => Self::Disconnect(reason),
        }
    }
}

fn erase<H: ApiHandler>(
    reply: Reply<ResponseOf<H>>,
    of: (i16, i32),
    meter: Option<Meter>,
) -> Dispatched
where
    ResponseOf<H>: Throttled,
{
    match reply {
        Reply::Done(answer) => Dispatched::Now(encode::<H>(of, answer, meter)),
        Reply::Staged(wait) => {
            Dispatched::Later(Box::pin(async move { encode::<H>(of, wait.await, meter) }))
        }
        Reply::Held(held) => {
            Dispatched::Held(Box::pin(async move { erase::<H>(held.await, of, meter) }))
        }
    }
}

fn encode<H: ApiHandler>(
    (version, correlation_id): (i16, i32),
    answer: Answer<ResponseOf<H>>,
    meter: Option<Meter>,
) -> Outcome
where
    ResponseOf<H>: Throttled,
{
    let name = H::NAME;
    let charge = |bytes| meter.map_or(0, |meter| meter.charge(H::Request::KEY, bytes));
    let (mut response, bulk, millis) = match answer {
        Answer::Message(response) => (response, Bulk::default(), charge(RecordBytes::Sent(0))),
        Answer::WithBulk(response, bulk) => {
            let millis = charge(RecordBytes::Sent(bulk.len()));
            (response, bulk, millis)
        }
        Answer::Weighed(bytes, make) => {
            let millis = charge(RecordBytes::UnlessThrottled(bytes));
            let (response, bulk) = make(millis);
            (response, bulk, millis)
        }
        Answer::Silent => {
            charge(RecordBytes::Sent(0));
            return Outcome::Silent;
        }
        Answer::Disconnect(reason) => return Outcome::Disconnect(reason),
    };
    if millis > 0 {
        response.throttle(millis);
    }
    match ResponseFrame::encode(&response, version, correlation_id, bulk) {
        Ok(frame) => Outcome::Write(frame),
        // A response we built does not fit its own version: our fault, never the client's.
        Err(error) => {
            tracing::error!(api = name, version, %error, "response does not encode");
            Outcome::Disconnect(format!("{name} v{version}: response does not encode: {error}"))
        }
    }
}
