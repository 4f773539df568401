//! Records the requests to a broker under test and injects faults into them.
//!
//! Applies the delays, errors and disconnects that `ottla_faults` chooses. It is not used outside tests.
//! Invariant: responses stay in order, even behind a delayed one.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_authorization::TopicLookup;
use ottla_faults::{
    End, FaultAction, Faults, Injection, RawRequest, TESTKIT_CLIENT_ID, inject_error, with_error,
    without_session,
};

use super::entry::ApiEntry;
use super::handler::{Dispatched, Outcome, RequestContext};
use super::routing::route_request;
use crate::net::response::ResponseFrame;

const FETCH: i16 = 1;
/// Larger responses are full of records, and are not scanned for errors.
const INSPECT_BYTES_MAX: usize = 64 * 1024;

type OutcomeFuture = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A client's request, and the fault registry that records it.
#[derive(Clone)]
struct InterceptedRequest {
    faults: Arc<Faults>,
    ctx: RequestContext,
    entry: &'static ApiEntry,
    number: u64,
}

/// Runs a request that passed the guard, applying any matching fault.
pub(crate) fn intercept(
    faults: &Arc<Faults>,
    ctx: &RequestContext,
    entry: &'static ApiEntry,
    body: Bytes,
) -> Dispatched {
    if ctx.client_id.as_deref() == Some(TESTKIT_CLIENT_ID) || !faults.records_request() {
        return route_request(ctx, entry, body);
    }
    let body = match entry.key {
        FETCH => match without_session(ctx.version, ctx.correlation_id, &body) {
            Ok(plain) => plain,
            Err(response) => {
                return Dispatched::Now(Outcome::Write(ResponseFrame::from_bytes(response)));
            }
        },
        _ => body,
    };
    let topics: Arc<dyn TopicLookup> = ctx.services.clone();
    let matched = faults.intercept(&request_info(ctx, entry, &body, &topics));
    let intercepted = InterceptedRequest {
        faults: Arc::clone(faults),
        ctx: ctx.clone(),
        entry,
        number: matched.number,
    };
    match matched.action {
        None => intercepted.run_normally(body),
        Some(step) if step.after => intercepted.inject_after(body, step),
        Some(step) if step.hold.is_none() && step.delay.is_zero() => {
            intercepted.inject_before(body, &step)
        }
        Some(step) => Dispatched::Held(Box::pin(async move {
            intercepted.wait(&step).await;
            intercepted.inject_before(body, &step)
        })),
    }
}

fn request_info<'a>(
    ctx: &'a RequestContext,
    entry: &ApiEntry,
    body: &'a Bytes,
    topics: &'a Arc<dyn TopicLookup>,
) -> RawRequest<'a> {
    RawRequest {
        key: entry.key,
        api: entry.name,
        version: ctx.version,
        correlation_id: ctx.correlation_id,
        broker: ctx.services.node_id.0,
        client: ctx.client_id.as_ref(),
        client_port: ctx.connection.peer.port(),
        body,
        topics,
        at_ms: ctx.now.wall.0,
    }
}

impl InterceptedRequest {
    fn run_normally(self, body: Bytes) -> Dispatched {
        let dispatched = route_request(&self.ctx, self.entry, body);
        map_outcome(dispatched, Box::new(move |outcome| self.record_outcome(outcome)))
    }

    /// Records the response that the client gets.
    fn record_outcome(&self, outcome: Outcome) -> Outcome {
        let frame = match &outcome {
            Outcome::Write(frame) if frame.len() <= INSPECT_BYTES_MAX => Some(frame_bytes(frame)),
            _ => None,
        };
        self.faults.record_response(self.number, (self.entry.key, self.ctx.version), frame);
        outcome
    }

    async fn wait(&self, step: &FaultAction) {
        let clock = &self.ctx.services.clock;
        let mut stopping = self.ctx.services.stopping.clone();
        let waits = async {
            if !step.delay.is_zero() {
                clock.sleep_until(clock.now().mono.plus(step.delay)).await;
            }
            if let Some(hold) = step.hold {
                self.faults.released(hold).await;
            }
        };
        tokio::select! {
            () = waits => {}
            () = stopping.stopped() => {}
        }
    }

    /// Applies a fault before the request has taken effect.
    fn inject_before(self, body: Bytes, step: &FaultAction) -> Dispatched {
        let code = match step.end {
            End::Served => return self.run_normally(body),
            End::Error(code) => code,
            End::Disconnect => return Dispatched::Now(self.record_outcome(disconnect())),
            End::Silence => return Dispatched::Later(self.never_respond()),
        };
        let topics: Arc<dyn TopicLookup> = self.ctx.services.clone();
        let info = request_info(&self.ctx, self.entry, &body, &topics);
        match inject_error(&info, &step.which, code) {
            Injection::Response(frame) => Dispatched::Now(
                self.record_outcome(Outcome::Write(ResponseFrame::from_bytes(frame))),
            ),
            Injection::Partial(rest, complete) => {
                let dispatched = route_request(&self.ctx, self.entry, rest);
                let complete = move |outcome| match outcome {
                    Outcome::Write(frame) => {
                        let completed = complete(frame_bytes(&frame));
                        self.record_outcome(Outcome::Write(ResponseFrame::from_bytes(completed)))
                    }
                    other => self.record_outcome(other),
                };
                map_outcome(dispatched, Box::new(complete))
            }
            Injection::Closed => Dispatched::Now(self.record_outcome(disconnect())),
        }
    }

    /// Lets the request take effect, then applies the fault to its response.
    fn inject_after(self, body: Bytes, step: FaultAction) -> Dispatched {
        let dispatched = route_request(&self.ctx, self.entry, body);
        let then = move |outcome: Outcome| -> OutcomeFuture {
            Box::pin(async move {
                self.wait(&step).await;
                let outcome = match (step.end, outcome) {
                    (End::Error(code), Outcome::Write(frame)) => {
                        let (key, version) = (self.entry.key, self.ctx.version);
                        let response = with_error(key, version, frame_bytes(&frame), code);
                        Outcome::Write(ResponseFrame::from_bytes(response))
                    }
                    (End::Disconnect, _) => disconnect(),
                    (End::Silence, _) => return self.never_respond().await,
                    (_, outcome) => outcome,
                };
                self.record_outcome(outcome)
            })
        };
        then_outcome(dispatched, Box::new(then))
    }

    /// Withholds this response, and so all later ones, until the broker stops.
    fn never_respond(self) -> OutcomeFuture {
        let mut stopping = self.ctx.services.stopping.clone();
        Box::pin(async move {
            stopping.stopped().await;
            self.record_outcome(disconnect())
        })
    }
}

fn disconnect() -> Outcome {
    Outcome::Disconnect("a test injected a disconnect".to_owned())
}

fn frame_bytes(frame: &ResponseFrame) -> Bytes {
    let mut bytes = BytesMut::with_capacity(frame.len());
    frame.copy_to(&mut bytes);
    bytes.freeze()
}

/// Transforms an outcome synchronously.
fn map_outcome(
    dispatched: Dispatched,
    map: Box<dyn FnOnce(Outcome) -> Outcome + Send>,
) -> Dispatched {
    match dispatched {
        Dispatched::Now(outcome) => Dispatched::Now(map(outcome)),
        Dispatched::Later(wait) => Dispatched::Later(Box::pin(async move { map(wait.await) })),
        Dispatched::Held(held) => {
            Dispatched::Held(Box::pin(async move { map_outcome(held.await, map) }))
        }
    }
}

/// Runs an async step on an outcome before the client gets it.
fn then_outcome(
    dispatched: Dispatched,
    next: Box<dyn FnOnce(Outcome) -> OutcomeFuture + Send>,
) -> Dispatched {
    match dispatched {
        Dispatched::Now(outcome) => Dispatched::Later(next(outcome)),
        Dispatched::Later(wait) => {
            Dispatched::Later(Box::pin(async move { next(wait.await).await }))
        }
        Dispatched::Held(held) => {
            Dispatched::Held(Box::pin(async move { then_outcome(held.await, next) }))
        }
    }
}
