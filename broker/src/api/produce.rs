//! Produce (key 0), versions 3-13; 0-2 are advertised but close the connection, as in Kafka (KIP-896).
//!
//! Behaviour: validates and appends each partition's batches in request order. With `acks=0` there is no
//! response, and an error closes the connection. With `acks=1` the response follows the append. With
//! `acks=-1` it follows the commit, which by default means that the records are on disk. During a leader
//! change the response waits until it can name the new leader. Records are never decoded into values or
//! copied. Versions 13 and up use topic ids (KIP-516). A transaction's first write to a partition is verified
//! with its coordinator, while later requests on the connection wait; from v12 on this adds the partition to
//! the transaction (KIP-890).
//! Differences from Apache Kafka: a null records field gets INVALID_RECORD instead of no response; a
//! decompression failure gets CORRUPT_MESSAGE instead of -1.
//!
//! A request passes through each stage once. Rejected records skip to the response:
//!
//! ```text
//!   precheck ─> transactions ─> backpressure ─> schemas ─> append ─> response
//! ```

use std::task::{Context, Poll, Waker};

use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

use super::handler::{ApiHandler, Reply, RequestContext};

mod append;
mod backpressure;
mod cost;
mod leaders;
mod min_isr;
mod precheck;
mod rejection;
mod rejection_log;
mod response;
mod schemas;
mod state;
mod transactions;

use append::Appender;
use backpressure::busy_disks;
use cost::ValidationCost;
use precheck::check_request;
use response::reply;
use state::ProduceState;

#[derive(Debug)]
pub(crate) struct Produce;

impl ApiHandler for Produce {
    type Request = ProduceRequest;
    const NAME: &'static str = "Produce";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=13;

    fn handle(ctx: &RequestContext, request: ProduceRequest) -> Reply<ProduceResponse> {
        let mut request = check_request(ctx, request);
        let Some(verification) = transactions::prepare_verification(ctx, &mut request) else {
            return schedule_append(ctx, request);
        };
        let mut ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            verification.verify(&mut ctx, &mut request).await;
            schedule_append(&ctx, request)
        }))
    }
}

fn schedule_append(ctx: &RequestContext, request: ProduceState) -> Reply<ProduceResponse> {
    let Some(disks) = busy_disks(&request) else { return validate_and_append(ctx, request) };
    let mut ctx = ctx.clone();
    Reply::Held(Box::pin(async move {
        disks.wait().await;
        ctx.now = ctx.services.clock.now();
        validate_and_append(&ctx, request)
    }))
}

fn validate_and_append(ctx: &RequestContext, request: ProduceState) -> Reply<ProduceResponse> {
    let cost = ValidationCost::for_request(&request, ctx.version);
    if cost.has_schemas {
        return check_schemas_and_append(ctx, request, cost);
    }
    queue_append(ctx, request, cost)
}

#[inline(never)]
fn check_schemas_and_append(
    ctx: &RequestContext,
    mut request: ProduceState,
    cost: ValidationCost,
) -> Reply<ProduceResponse> {
    let mut ctx = ctx.clone();
    let mut checking = Box::pin(async move {
        schemas::check_all(&mut ctx, &mut request, cost).await;
        queue_append(&ctx, request, cost)
    });
    // Usually the schemas are in memory, and the connection's later requests need not be held.
    let polled = checking.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    match polled {
        Poll::Ready(reply) => reply,
        Poll::Pending => Reply::Held(checking),
    }
}

#[inline]
fn queue_append(
    ctx: &RequestContext,
    mut request: ProduceState,
    cost: ValidationCost,
) -> Reply<ProduceResponse> {
    let appender = Appender::new(request.acks);
    if appender.append_on_worker(ctx, &mut request, cost).is_continue() {
        return reply(ctx, request, appender.finish());
    }
    let mut ctx = ctx.clone();
    Reply::Held(Box::pin(async move {
        appender.append_rest(&mut ctx, &mut request).await;
        reply(&ctx, request, appender.finish())
    }))
}
