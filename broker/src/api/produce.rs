//! Produce (key 0), versions 3-13; 0-2 are advertised and closed on, as Kafka does (KIP-896).
//!
//! Behaviour: each partition's batches are validated and appended in the request's order; with
//! `acks=0` nothing is answered and an error closes the connection; with `acks=1` the answer follows
//! the append; with `acks=-1` it follows the commit, which by default means that the records are
//! on the disk. While leadership moves to another broker, the answer waits for that one's name. Records
//! are never decoded into values nor copied. Versions 13 and up name topics by id (KIP-516).
//! Before a transaction begins on a partition its coordinator is asked; from v12 on that adds the partition
//! to it (KIP-890), and what the connection sends behind waits.
//! Differences from Apache Kafka: a null records field is answered with INVALID_RECORD instead of
//! never; a decompression failure is CORRUPT_MESSAGE instead of -1.
//!
//! A request passes each room once, and what one of them refuses goes straight to its answer:
//!
//! ```text
//!   judging ─> transactions ─> appending ─> answering
//! ```

use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_replication::workers;

use super::handler::{ApiHandler, Reply, RequestContext};

mod answering;
mod appending;
mod copies;
mod cost;
mod judging;
mod leaders;
mod refusal;
mod refused_batches;
mod transactions;
mod underway;

use answering::answered;
use appending::appended;
use cost::Cost;
use judging::judged;
use underway::Underway;

#[derive(Debug)]
pub(crate) struct Produce;

impl ApiHandler for Produce {
    type Request = ProduceRequest;
    const NAME: &'static str = "Produce";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=13;

    fn handle(ctx: &RequestContext, request: ProduceRequest) -> Reply<ProduceResponse> {
        let mut request = judged(ctx, request);
        let Some(question) = transactions::question(ctx, &mut request) else {
            return send(ctx, request);
        };
        let mut ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            question.asked(&mut ctx, &mut request).await;
            send(&ctx, request)
        }))
    }
}

fn send(ctx: &RequestContext, request: Underway) -> Reply<ProduceResponse> {
    let cost = Cost::of(&request, ctx.version);
    let Some(topic) = cost.queue() else { return append(ctx, request, cost) };
    let mut ctx = ctx.clone();
    Reply::Held(Box::pin(async move {
        let _permit = workers::computation_permit(topic.as_u128()).await;
        ctx.now = ctx.services.clock.now();
        append(&ctx, request, cost)
    }))
}

fn append(ctx: &RequestContext, mut request: Underway, cost: Cost) -> Reply<ProduceResponse> {
    let commits = appended(ctx, &mut request, cost);
    answered(ctx, request, commits)
}
