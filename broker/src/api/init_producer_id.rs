//! InitProducerId (key 22), versions 0-5.
//!
//! Behaviour: without a transactional id every call gets a fresh producer id with epoch 0, whatever
//! id the client names (as Kafka's TransactionCoordinator does). Ids come in blocks from the
//! cluster's metadata, so none is ever given twice, not even across restarts. With one, see
//! `coordinator::transaction`.
//! Differences from Apache Kafka: a late request that names an epoch of before leaves an open transaction
//! alone, where Kafka aborts it; a repeated one is recognised after a failover, too.

use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_coordinator::shard::Producer;
use ottla_coordinator::transaction::{
    InitRequest, Input, Reply as TransactionReply, TransactionError,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::error::fenced_producer;
use super::handler::{Answer, ApiHandler, Reply, RequestContext};
use super::wire;

/// A producer id or an epoch that is not there.
const NONE: i64 = -1;
const FENCED_FROM: i16 = 4;

#[derive(Debug)]
pub(crate) struct InitProducerId;

impl ApiHandler for InitProducerId {
    type Request = InitProducerIdRequest;
    const NAME: &'static str = "InitProducerId";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;

    fn handle(
        ctx: &RequestContext,
        request: InitProducerIdRequest,
    ) -> Reply<InitProducerIdResponse> {
        if request.transactional_id.as_ref().is_some_and(|id| id.0.is_empty()) {
            return Reply::message(refused(ErrorCode::InvalidRequest));
        }
        // KIP-360: an id belongs to an epoch; one without the other is a client's mistake.
        let (id, epoch) = (request.producer_id.0, request.producer_epoch);
        if (id == NONE) != (i64::from(epoch) == NONE) {
            return Reply::message(refused(ErrorCode::InvalidRequest));
        }
        if let Some(id) = ctx.services.producer_ids.try_next() {
            return with_id(ctx, &request, ProducerId(id));
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            tokio::select! {
                biased;
                id = ctx.services.producer_ids.next(&ctx.services.orders) => match id {
                    Ok(id) => with_id(&ctx, &request, ProducerId(id)),
                    Err(code) => Reply::message(refused(without_id(code))),
                },
                // After any error a client asks the same broker again; without its connection it picks
                // another.
                () = isolated(&ctx) => Reply::Done(Answer::Disconnect(ISOLATED.to_owned())),
            }
        }))
    }
}

const ISOLATED: &str = "this broker is cut off from the cluster and has no producer ids left";

/// Completes once this broker is cut off from most others.
async fn isolated(ctx: &RequestContext) {
    loop {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        if ctx.services.leaders.is_isolated() {
            return;
        }
    }
}

/// What a producer is told where the controller gives no ids. It knows no controller: where another try may
/// do better it is to ask again, as where a coordinator is about to take over.
const fn without_id(code: ErrorCode) -> ErrorCode {
    if code.retriable() { ErrorCode::CoordinatorLoadInProgress } else { code }
}

fn with_id(
    ctx: &RequestContext,
    request: &InitProducerIdRequest,
    fresh_id: ProducerId,
) -> Reply<InitProducerIdResponse> {
    let Some(transactional_id) = request.transactional_id.as_ref() else {
        return Reply::message(granted(Producer { id: fresh_id, epoch: ProducerEpoch(0) }));
    };
    let id = wire::shared(&transactional_id.0);
    let (producer_id, epoch) = (request.producer_id.0, ProducerEpoch(request.producer_epoch));
    let request = InitRequest {
        transactional_id: id.clone(),
        timeout_ms: request.transaction_timeout_ms,
        current: (producer_id != NONE).then_some(Producer { id: ProducerId(producer_id), epoch }),
        fresh_id,
    };
    let transactions = &ctx.services.transactions;
    let answer = transactions.submit(&id, ctx.now, |token| Input::Init(token, request));
    let version = ctx.version;
    let refusal =
        move |error: TransactionError| refused(fenced_producer(error, version >= FENCED_FROM));
    wire::coordinator_reply(answer, move |result| match result {
        Ok(TransactionReply::Init(Ok(producer))) => granted(producer),
        Ok(TransactionReply::Init(Err(error))) | Err(error) => refusal(error),
        Ok(_) => refused(ErrorCode::UnknownServerError),
    })
}

fn granted(producer: Producer) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_producer_id(producer.id.get().into())
        .with_producer_epoch(producer.epoch.get())
}

fn refused(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_asks_again_only_where_that_may_help() {
        assert_eq!(without_id(ErrorCode::NotController), ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(without_id(ErrorCode::UnknownServerError), ErrorCode::UnknownServerError);
    }
}
