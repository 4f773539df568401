//! Requests to a broker under test: each is seen, and some go wrong.
//!
//! Owns: what `ottla_faults` decides, carried out: waits, refusals, connections that end. Never: decides, or
//! is there where nobody tests. Invariant: answers keep their order, also behind one that waits.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_faults::{
    Asked, End, Faults, OWN_CLIENT, Refusal, Step, overwritten, refuse, without_session,
};
use ottla_rights::Topics;

use super::entry::ApiEntry;
use super::handler::{Dispatched, Outcome, RequestContext};
use super::routing::carry_out;
use crate::net::response::ResponseFrame;

const FETCH: i16 = 1;
/// Longer answers are full of records, and not read for errors.
const READ_MAX: usize = 64 * 1024;

type Later = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A request that a client sent, and who hears of it.
#[derive(Clone)]
struct Watched {
    faults: Arc<Faults>,
    ctx: RequestContext,
    entry: &'static ApiEntry,
    number: u64,
}

/// Carries out a request that was checked, or has it go wrong.
pub(crate) fn request(
    faults: &Arc<Faults>,
    ctx: &RequestContext,
    entry: &'static ApiEntry,
    body: Bytes,
) -> Dispatched {
    if ctx.client_id.as_deref() == Some(OWN_CLIENT) || !faults.records_request() {
        return carry_out(ctx, entry, body);
    }
    let body = match entry.key {
        FETCH => match without_session(ctx.version, ctx.correlation_id, &body) {
            Ok(plain) => plain,
            Err(answer) => {
                return Dispatched::Now(Outcome::Write(ResponseFrame::of_bytes(answer)));
            }
        },
        _ => body,
    };
    let topics: Arc<dyn Topics> = ctx.services.clone();
    let met = faults.meet(&asked(ctx, entry, &body, &topics));
    let watched =
        Watched { faults: Arc::clone(faults), ctx: ctx.clone(), entry, number: met.number };
    match met.step {
        None => watched.served(body),
        Some(step) if step.after => watched.after(body, step),
        Some(step) if step.hold.is_none() && step.delay.is_zero() => watched.end(body, &step),
        Some(step) => Dispatched::Held(Box::pin(async move {
            watched.wait(&step).await;
            watched.end(body, &step)
        })),
    }
}

fn asked<'a>(
    ctx: &'a RequestContext,
    entry: &ApiEntry,
    body: &'a Bytes,
    topics: &'a Arc<dyn Topics>,
) -> Asked<'a> {
    Asked {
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

impl Watched {
    fn served(self, body: Bytes) -> Dispatched {
        let dispatched = carry_out(&self.ctx, self.entry, body);
        altered(dispatched, Box::new(move |outcome| self.told(outcome)))
    }

    /// Notes what the client is told.
    fn told(&self, outcome: Outcome) -> Outcome {
        let frame = match &outcome {
            Outcome::Write(frame) if frame.len() <= READ_MAX => Some(copied(frame)),
            _ => None,
        };
        self.faults.answered(self.number, (self.entry.key, self.ctx.version), frame);
        outcome
    }

    async fn wait(&self, step: &Step) {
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

    /// What becomes of a request that has had no effect.
    fn end(self, body: Bytes, step: &Step) -> Dispatched {
        let code = match step.end {
            End::Served => return self.served(body),
            End::Error(code) => code,
            End::Disconnect => return Dispatched::Now(self.told(cut())),
            End::Silence => return Dispatched::Later(self.silent()),
        };
        let topics: Arc<dyn Topics> = self.ctx.services.clone();
        let asked = asked(&self.ctx, self.entry, &body, &topics);
        match refuse(&asked, &step.which, code) {
            Refusal::Answer(frame) => {
                Dispatched::Now(self.told(Outcome::Write(ResponseFrame::of_bytes(frame))))
            }
            Refusal::Rest(rest, complete) => {
                let dispatched = carry_out(&self.ctx, self.entry, rest);
                let complete = move |outcome| match outcome {
                    Outcome::Write(frame) => {
                        let completed = complete(copied(&frame));
                        self.told(Outcome::Write(ResponseFrame::of_bytes(completed)))
                    }
                    other => self.told(other),
                };
                altered(dispatched, Box::new(complete))
            }
            Refusal::Closed => Dispatched::Now(self.told(cut())),
        }
    }

    /// The request takes effect, and its answer goes wrong.
    fn after(self, body: Bytes, step: Step) -> Dispatched {
        let dispatched = carry_out(&self.ctx, self.entry, body);
        let then = move |outcome: Outcome| -> Later {
            Box::pin(async move {
                self.wait(&step).await;
                let outcome = match (step.end, outcome) {
                    (End::Error(code), Outcome::Write(frame)) => {
                        let (key, version) = (self.entry.key, self.ctx.version);
                        let answer = overwritten(key, version, copied(&frame), code);
                        Outcome::Write(ResponseFrame::of_bytes(answer))
                    }
                    (End::Disconnect, _) => cut(),
                    (End::Silence, _) => return self.silent().await,
                    (_, outcome) => outcome,
                };
                self.told(outcome)
            })
        };
        followed(dispatched, Box::new(then))
    }

    /// Until the broker stops there is no answer, nor one to what comes behind it.
    fn silent(self) -> Later {
        let mut stopping = self.ctx.services.stopping.clone();
        Box::pin(async move {
            stopping.stopped().await;
            self.told(cut())
        })
    }
}

fn cut() -> Outcome {
    Outcome::Disconnect("the test has this connection end".to_owned())
}

fn copied(frame: &ResponseFrame) -> Bytes {
    let mut bytes = BytesMut::with_capacity(frame.len());
    frame.copy_to(&mut bytes);
    bytes.freeze()
}

/// Changes an outcome at once.
fn altered(dispatched: Dispatched, with: Box<dyn FnOnce(Outcome) -> Outcome + Send>) -> Dispatched {
    match dispatched {
        Dispatched::Now(outcome) => Dispatched::Now(with(outcome)),
        Dispatched::Later(wait) => Dispatched::Later(Box::pin(async move { with(wait.await) })),
        Dispatched::Held(held) => {
            Dispatched::Held(Box::pin(async move { altered(held.await, with) }))
        }
    }
}

/// Lets something else come between an outcome and the client.
fn followed(dispatched: Dispatched, by: Box<dyn FnOnce(Outcome) -> Later + Send>) -> Dispatched {
    match dispatched {
        Dispatched::Now(outcome) => Dispatched::Later(by(outcome)),
        Dispatched::Later(wait) => Dispatched::Later(Box::pin(async move { by(wait.await).await })),
        Dispatched::Held(held) => {
            Dispatched::Held(Box::pin(async move { followed(held.await, by) }))
        }
    }
}
