//! InitProducerId (key 22), versions 0-5.
//!
//! Behaviour: without a transactional id, every call gets a new producer id with epoch 0, whichever id the
//! client sends (as in Kafka's TransactionCoordinator). Ids are allocated in blocks from the cluster
//! metadata, so none is reused, even across restarts. With a transactional id, see
//! `coordinator::transaction`.
//! Differences from Apache Kafka: a late request with an old epoch leaves an open transaction alone; Kafka
//! aborts it. A retry is recognised after a failover too. While the memory for producer state is nearly full,
//! a producer without a transactional id gets COORDINATOR_LOAD_IN_PROGRESS, and retries.

use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_coordinator::error_codes::fenced_producer;
use ottla_coordinator::shard::Producer;
use ottla_coordinator::transaction::{
    InitRequest, Input, Reply as TransactionReply, TransactionError,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};
use super::wire;
use crate::platform::memory::Purpose;

/// The value of an absent producer id or epoch.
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
            return Reply::message(error_response(ErrorCode::InvalidRequest));
        }
        // KIP-360: the client must send both the id and the epoch, or neither.
        let (id, epoch) = (request.producer_id.0, request.producer_epoch);
        if (id == NONE) != (i64::from(epoch) == NONE) {
            return Reply::message(error_response(ErrorCode::InvalidRequest));
        }
        if request.transactional_id.is_none() && id == NONE && !admits_new_producer(ctx) {
            return Reply::message(error_response(ErrorCode::CoordinatorLoadInProgress));
        }
        if let Some(id) = ctx.services.producer_ids.try_next() {
            return init_with_id(ctx, &request, ProducerId(id));
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            tokio::select! {
                biased;
                id = ctx.services.producer_ids.next(&ctx.services.commands) => match id {
                    Ok(id) => init_with_id(&ctx, &request, ProducerId(id)),
                    Err(code) => Reply::message(error_response(allocation_error(code))),
                },
                // After an error response a client retries on the same broker. After a disconnect it picks
                // another.
                () = until_isolated(&ctx) => {
                    Reply::Done(HandlerOutput::Disconnect(ISOLATED.to_owned()))
                }
            }
        }))
    }
}

/// Refusing ids before the pool is full lets running producers still write to further partitions.
fn admits_new_producer(ctx: &RequestContext) -> bool {
    const REFUSAL: &str = "refused a new producer, because memory is nearly full and no other producer is \
        idle: raise ottla.memory.bytes, or lower producer.id.expiration.ms";
    let pool = ctx.services.replicas.memory().pool(Purpose::Producers);
    let is_admitted = pool.try_reserve_for_new_client(0).is_some();
    if !is_admitted && let Some(suppressed) = ctx.services.log_limiter.record(REFUSAL, ctx.now.mono)
    {
        let (client, address) = (ctx.client_id.as_deref().unwrap_or_default(), ctx.connection.peer);
        tracing::warn!(client, %address, suppressed, "{REFUSAL}");
    }
    is_admitted
}

const ISOLATED: &str = "this broker is cut off from the cluster and has no producer ids left";

/// Completes once this broker is cut off from most others.
async fn until_isolated(ctx: &RequestContext) {
    loop {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        if ctx.services.leaders.is_isolated() {
            return;
        }
    }
}

/// The error for a producer when the controller allocates no ids. Producers do not know controller errors, so
/// retriable ones become COORDINATOR_LOAD_IN_PROGRESS.
const fn allocation_error(code: ErrorCode) -> ErrorCode {
    if code.retriable() { ErrorCode::CoordinatorLoadInProgress } else { code }
}

fn init_with_id(
    ctx: &RequestContext,
    request: &InitProducerIdRequest,
    fresh_id: ProducerId,
) -> Reply<InitProducerIdResponse> {
    let Some(transactional_id) = request.transactional_id.as_ref() else {
        return Reply::message(success_response(Producer {
            id: fresh_id,
            epoch: ProducerEpoch(0),
        }));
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
    let pending = transactions.submit(&id, ctx.now, |token| Input::Init(token, request));
    let version = ctx.version;
    let reject = move |error: TransactionError| {
        error_response(fenced_producer(error, version >= FENCED_FROM))
    };
    wire::coordinator_reply(pending, move |result| match result {
        Ok(TransactionReply::Init(Ok(producer))) => success_response(producer),
        Ok(TransactionReply::Init(Err(error))) | Err(error) => reject(error),
        Ok(_) => error_response(ErrorCode::UnknownServerError),
    })
}

fn success_response(producer: Producer) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_producer_id(producer.id.get().into())
        .with_producer_epoch(producer.epoch.get())
}

fn error_response(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_retries_only_after_retriable_errors() {
        assert_eq!(
            allocation_error(ErrorCode::NotController),
            ErrorCode::CoordinatorLoadInProgress
        );
        assert_eq!(allocation_error(ErrorCode::UnknownServerError), ErrorCode::UnknownServerError);
    }
}
