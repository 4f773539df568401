//! AddOffsetsToTxn (key 25), versions 0-4.
//!
//! Behaviour: adds the group's partition of `__consumer_offsets` to the transaction, so that the transaction
//! marker reaches the group coordinator. Clients with transaction version 2 skip this request (KIP-890).
//! Differences from Apache Kafka: it waits for the previous transaction to complete, as AddPartitionsToTxn
//! does.

use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_coordinator::error_codes::fenced_producer;
use ottla_coordinator::shard::Producer;
use ottla_coordinator::transaction::{
    AddPartitionsRequest, EndVersion, Input, Reply as TransactionReply, TransactionError,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::groups::OFFSETS_TOPIC;

const FENCED_FROM: i16 = 2;

#[derive(Debug)]
pub(crate) struct AddOffsetsToTxn;

impl ApiHandler for AddOffsetsToTxn {
    type Request = AddOffsetsToTxnRequest;
    const NAME: &'static str = "AddOffsetsToTxn";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=4;

    fn handle(
        ctx: &RequestContext,
        request: AddOffsetsToTxnRequest,
    ) -> Reply<AddOffsetsToTxnResponse> {
        let id = wire::shared(&request.transactional_id.0);
        if id.is_empty() {
            return Reply::message(respond(ErrorCode::InvalidRequest));
        }
        let partition = ctx.services.groups.runtime().partition_of(&request.group_id.0);
        let epoch = ProducerEpoch(request.producer_epoch);
        let request = AddPartitionsRequest {
            transactional_id: id.clone(),
            producer: Producer { id: ProducerId(request.producer_id.0), epoch },
            partitions: [(OFFSETS_TOPIC.into(), [partition].into())].into(),
            version: EndVersion::SameEpoch,
            max_wait: ctx.services.configuration().broker.transactions.add_partitions_retry_max,
        };
        let transactions = &ctx.services.transactions;
        let pending =
            transactions.submit(&id, ctx.now, |token| Input::AddPartitions(token, request));
        let version = ctx.version;
        let error_code =
            move |error: TransactionError| fenced_producer(error, version >= FENCED_FROM);
        wire::coordinator_reply(pending, move |result| match result {
            Ok(TransactionReply::AddPartitions(Ok(()))) => respond(ErrorCode::None),
            Ok(TransactionReply::AddPartitions(Err(error))) | Err(error) => {
                respond(error_code(error))
            }
            Ok(_) => respond(ErrorCode::UnknownServerError),
        })
    }
}

fn respond(code: ErrorCode) -> AddOffsetsToTxnResponse {
    AddOffsetsToTxnResponse::default().with_error_code(code.code())
}
