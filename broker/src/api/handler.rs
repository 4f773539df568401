//! The trait that every API handler implements, and its result types.
//!
//! Defines [`ApiHandler`] and [`Reply`]; [`RequestContext`] and [`QuotaAccounting`] have their own files.
//! API-specific logic is in the handlers, and decoding, authorization and encoding are in `entry.rs`.
//!
//! A handler validates the request, routes it, calls the responsible service and maps the result, in that
//! order. It runs on the connection's task and must not block. Work that has to wait is *registered* during
//! `handle` (appends are done, waiters are queued), and only the wait goes into [`Reply::Staged`]. The
//! connection polls staged replies in request order, so pipelined requests take effect in order while their
//! waits overlap. A request that must wait before it takes effect returns [`Reply::Held`], which also delays
//! the connection's later requests.

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ottla_authorization::Completion;

pub(crate) use super::active_controller::ActiveController;
pub(crate) use super::context::RequestContext;
pub(crate) use super::quota_accounting::QuotaAccounting;
pub(crate) use crate::client_session::ConnectionInfo;
use crate::net::response::{ResponseFrame, StoredRecords};

/// The response type that belongs to a handler's request type.
pub(crate) type ResponseOf<H> = <<H as ApiHandler>::Request as Request>::Response;

/// One API of the broker.
pub(crate) trait ApiHandler: 'static {
    /// Determines the API key and the schema.
    type Request: Request + Send + 'static;
    /// The API's name as Kafka spells it.
    const NAME: &'static str;
    /// The versions that this broker supports. ApiVersions is derived from them.
    const VERSIONS: RangeInclusive<i16>;
    /// Which broker handles the API.
    const ROUTE: Route = Route::Local;
    /// Whether a controller listener serves the API (KIP-919).
    const ON_CONTROLLER_LISTENER: bool = matches!(Self::ROUTE, Route::Controller);
    /// How long a request waits for a controller (Kafka's channel named "forwarding").
    const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);

    fn handle(ctx: &RequestContext, request: Self::Request) -> Reply<ResponseOf<Self>>;

    /// The timeout that a request for the controller carries.
    fn timeout_ms(_request: &Self::Request) -> Option<i32> {
        None
    }

    /// Whether a request concerns only the broker that received it, and is not forwarded to the controller.
    fn is_local(_version: i16, _body: &Bytes) -> bool {
        false
    }

    /// Removes the parts of a request that exceed the client's controller mutation quota (KIP-599). The
    /// returned completion adds their errors to the response.
    fn apply_mutation_quota(
        _ctx: &RequestContext,
        _request: &mut Self::Request,
        _quota: &mut QuotaAccounting,
    ) -> Option<Completion<ResponseOf<Self>>> {
        None
    }
}

/// Which broker handles an API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// The broker that received the request.
    Local,
    /// The active controller. Other brokers forward the request.
    Controller,
}

/// A handler's response, or the action to take instead of responding.
#[allow(missing_debug_implementations, reason = "response types need not be Debug")]
pub(crate) enum HandlerOutput<R> {
    Message(R),
    /// A response whose bulk fields stand for stored bytes that are sent without a copy.
    WithBulk(R, StoredRecords),
    /// A response of this size for a client with a quota. The closure builds it once the throttle time in
    /// milliseconds is known.
    Throttleable(usize, Box<dyn FnOnce(i32) -> (R, StoredRecords) + Send>),
    /// Nothing is sent: `acks=0`.
    NoResponse,
    /// The connection is closed, with this reason in the log.
    Disconnect(String),
}

/// A handler's result: at once, or after a wait that is already registered.
#[allow(missing_debug_implementations, reason = "holds a future")]
pub(crate) enum Reply<R> {
    Done(HandlerOutput<R>),
    Staged(Pin<Box<dyn Future<Output = HandlerOutput<R>> + Send>>),
    /// The request has not taken effect yet. The connection dispatches no other request until it has.
    Held(Pin<Box<dyn Future<Output = Reply<R>> + Send>>),
}

impl<R> Reply<R> {
    #[must_use]
    pub(crate) fn message(response: R) -> Self {
        Self::Done(HandlerOutput::Message(response))
    }

    /// Responds with the output of `wait`.
    pub(crate) fn staged(wait: impl Future<Output = R> + Send + 'static) -> Self
    where
        R: 'static,
    {
        Self::Staged(Box::pin(async move { HandlerOutput::Message(wait.await) }))
    }
}

/// An encoded outcome, ready for the connection.
#[derive(Debug)]
pub(crate) enum Outcome {
    Write(ResponseFrame),
    NoResponse,
    Disconnect(String),
}

impl Outcome {
    /// The number of bytes to write.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Write(frame) => frame.len(),
            Self::NoResponse | Self::Disconnect(_) => 0,
        }
    }
}

/// The type-erased [`Reply`].
#[allow(missing_debug_implementations, reason = "holds a future")]
pub(crate) enum Dispatched {
    Now(Outcome),
    Later(Pin<Box<dyn Future<Output = Outcome> + Send>>),
    Held(Pin<Box<dyn Future<Output = Self> + Send>>),
}

impl Dispatched {
    /// Waits for the outcome. For callers that need not order it with other requests.
    pub(crate) async fn outcome(mut self) -> Outcome {
        loop {
            match self {
                Self::Now(outcome) => return outcome,
                Self::Later(wait) => return wait.await,
                Self::Held(held) => self = held.await,
            }
        }
    }
}
