//! EndTxn (key 26), versions 0-5.
//!
//! Behaviour: see `coordinator::transaction`. The response is sent once the decision is committed; the
//! markers follow. From v5 on every transaction end bumps the producer's epoch, which the response returns
//! (KIP-890).
//! Differences from Apache Kafka: a retry gets its response at once; Kafka returns CONCURRENT_TRANSACTIONS
//! until the markers are written. Committing a transaction that the coordinator has aborted gets
//! PRODUCER_FENCED, which Kafka Streams recovers from; Kafka 4.4.0 returns INVALID_TXN_STATE.

use std::sync::Arc;

use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse};
use ottla_coordinator::error_codes::fenced_producer;
use ottla_coordinator::shard::{Producer, TransactionResult};
use ottla_coordinator::transaction::{
    EndRequest, EndVersion, Input, Reply as TransactionReply, TransactionError,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

const NEW_EPOCH_FROM: i16 = 5;

#[derive(Debug)]
pub(crate) struct EndTxn;

impl ApiHandler for EndTxn {
    type Request = EndTxnRequest;
    const NAME: &'static str = "EndTxn";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;

    fn handle(ctx: &RequestContext, request: EndTxnRequest) -> Reply<EndTxnResponse> {
        if request.transactional_id.0.is_empty() {
            return Reply::message(respond(ctx.version, Err(TransactionError::InvalidRequest)));
        }
        let epoch = ProducerEpoch(request.producer_epoch);
        let new_epoch = ctx.version >= NEW_EPOCH_FROM;
        let request = EndRequest {
            transactional_id: wire::shared(&request.transactional_id.0),
            producer: Producer { id: ProducerId(request.producer_id.0), epoch },
            result: match request.committed {
                true => TransactionResult::Commit,
                false => TransactionResult::Abort,
            },
            version: if new_epoch { EndVersion::NewEpoch } else { EndVersion::SameEpoch },
            fresh_id: None,
        };
        if !(new_epoch && request.producer.is_epoch_exhausted()) {
            return end(ctx, request);
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            match ctx.services.producer_ids.next(&ctx.services.commands).await {
                Ok(id) => end(&ctx, EndRequest { fresh_id: Some(ProducerId(id)), ..request }),
                Err(code) => Reply::message(error_response(code)),
            }
        }))
    }
}

fn end(ctx: &RequestContext, request: EndRequest) -> Reply<EndTxnResponse> {
    let id = Arc::clone(&request.transactional_id);
    let transactions = &ctx.services.transactions;
    let pending = transactions.submit(&id, ctx.now, |token| Input::End(token, request));
    let version = ctx.version;
    wire::coordinator_reply(pending, move |result| match result {
        Ok(TransactionReply::End(result)) => respond(version, result),
        Ok(_) => error_response(ErrorCode::UnknownServerError),
        Err(error) => respond(version, Err(error)),
    })
}

fn respond(version: i16, result: Result<Producer, TransactionError>) -> EndTxnResponse {
    match result {
        Ok(producer) => EndTxnResponse::default()
            .with_producer_id(producer.id.get().into())
            .with_producer_epoch(producer.epoch.get()),
        Err(error) => error_response(fenced_producer(error, version >= 2)),
    }
}

fn error_response(code: ErrorCode) -> EndTxnResponse {
    EndTxnResponse::default()
        .with_error_code(code.code())
        .with_producer_id(ProducerId::NONE.get().into())
        .with_producer_epoch(ProducerEpoch::NONE.get())
}
