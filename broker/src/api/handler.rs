//! The contract of an API handler.
//!
//! Owns: [`ApiHandler`], [`Reply`] and what an answer is made of; [`RequestContext`] and [`Meter`] have files
//! of their own. Never: a rule of one API, or the steps around a handler (`entry.rs` has them: decode, ask
//! for rights, encode).
//!
//! A handler does four things, in this order: validate the shape, route, ask the domain,
//! map the answer. It runs on the connection's task and must not block; what has to wait is
//! *registered* during `handle` (appends are done, waiters stand in their queues) and only the
//! waiting itself goes into [`Reply::Staged`]. The connection polls staged replies in request order,
//! so the effects of pipelined requests happen in order while their waits overlap. What has to wait before
//! it can have its effect is [`Reply::Held`], and with it whatever the connection sent behind it.

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ottla_rights::Completion;

pub(crate) use super::active_controller::ActiveController;
pub(crate) use super::context::RequestContext;
pub(crate) use super::meter::Meter;
use crate::net::response::{Bulk, ResponseFrame};
pub(crate) use crate::visitor::ConnectionInfo;

/// The response type that belongs to a handler's request type.
pub(crate) type ResponseOf<H> = <<H as ApiHandler>::Request as Request>::Response;

/// One API of the broker.
pub(crate) trait ApiHandler: 'static {
    /// Brings the API key and the schema.
    type Request: Request + Send + 'static;
    /// The API's name as Kafka spells it.
    const NAME: &'static str;
    /// What this broker really serves; ApiVersions is derived from it.
    const VERSIONS: RangeInclusive<i16>;
    /// Who answers it.
    const ROUTE: Route = Route::Here;
    /// How long a client is kept waiting for a controller (Kafka's channel named "forwarding").
    const CONTROLLER_WITHIN: Duration = Duration::from_secs(60);

    fn handle(ctx: &RequestContext, request: Self::Request) -> Reply<ResponseOf<Self>>;

    /// The timeout that a request for the controller carries.
    fn timeout_ms(_request: &Self::Request) -> Option<i32> {
        None
    }

    /// Whether a request concerns only the broker that received it, and is not forwarded to the controller.
    fn is_local(_version: i16, _body: &Bytes) -> bool {
        false
    }

    /// Takes out of a request what would change more partitions than its client may change by now
    /// (KIP-599), and tells so in the answer.
    fn mutate(
        _ctx: &RequestContext,
        _request: &mut Self::Request,
        _meter: &mut Meter,
    ) -> Option<Completion<ResponseOf<Self>>> {
        None
    }
}

/// Which broker answers an API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// The one that was asked.
    Here,
    /// The active controller: whoever is asked passes the request on.
    Controller,
}

/// What a handler answers with.
#[allow(missing_debug_implementations, reason = "response types need not be Debug")]
pub(crate) enum Answer<R> {
    Message(R),
    /// A response whose bulk fields stand for stored bytes that are sent without a copy.
    WithBulk(R, Bulk),
    /// A response of so many bytes to a client with a quota, made once it is known for how many milliseconds
    /// its client pauses.
    Weighed(usize, Box<dyn FnOnce(i32) -> (R, Bulk) + Send>),
    /// Nothing is sent: `acks=0`.
    Silent,
    /// The connection is closed, with this reason in the log.
    Disconnect(String),
}

/// A handler's result: at once, or after a wait that is already registered.
#[allow(missing_debug_implementations, reason = "holds a future")]
pub(crate) enum Reply<R> {
    Done(Answer<R>),
    Staged(Pin<Box<dyn Future<Output = Answer<R>> + Send>>),
    /// Its effects are yet to come: the connection dispatches nothing until then.
    Held(Pin<Box<dyn Future<Output = Reply<R>> + Send>>),
}

impl<R> Reply<R> {
    #[must_use]
    pub(crate) fn message(response: R) -> Self {
        Self::Done(Answer::Message(response))
    }

    /// Answers with what `wait` ends in.
    pub(crate) fn staged(wait: impl Future<Output = R> + Send + 'static) -> Self
    where
        R: 'static,
    {
        Self::Staged(Box::pin(async move { Answer::Message(wait.await) }))
    }
}

/// An encoded outcome, ready for the connection.
#[derive(Debug)]
pub(crate) enum Outcome {
    Write(ResponseFrame),
    Silent,
    Disconnect(String),
}

impl Outcome {
    /// Bytes that it will write.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Write(frame) => frame.len(),
            Self::Silent | Self::Disconnect(_) => 0,
        }
    }
}

/// The erased [`Reply`].
#[allow(missing_debug_implementations, reason = "holds a future")]
pub(crate) enum Dispatched {
    Now(Outcome),
    Later(Pin<Box<dyn Future<Output = Outcome> + Send>>),
    Held(Pin<Box<dyn Future<Output = Self> + Send>>),
}

impl Dispatched {
    /// Waits for the outcome, where nothing else is to keep its order with it.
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
