//! DescribeTransactions (key 65), version 0.
//!
//! Behaviour: returns the state of transactional ids (KIP-664). While a transaction completes, all its
//! partitions are listed. Ids that this broker does not coordinate get NOT_COORDINATOR.
//! Differences from Apache Kafka: none known.

use std::sync::Arc;

use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use ottla_coordinator::transaction::{
    DescribedTransaction, Input, Reply as TransactionReply, TransactionDetails, TransactionError,
};
use ottla_protocol::error_code::KafkaError;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

#[derive(Debug)]
pub(crate) struct DescribeTransactions;

impl ApiHandler for DescribeTransactions {
    type Request = DescribeTransactionsRequest;
    const NAME: &'static str = "DescribeTransactions";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: DescribeTransactionsRequest,
    ) -> Reply<DescribeTransactionsResponse> {
        let ids = request.transactional_ids.iter().map(|id| wire::shared(&id.0));
        let submitted: Vec<_> = ids
            .map(|id| {
                let (service, wanted) = (&ctx.services.transactions, vec![Arc::clone(&id)]);
                (
                    id,
                    service.submit(&wanted[0].clone(), ctx.now, |token| {
                        Input::Describe(token, wanted)
                    }),
                )
            })
            .collect();
        Reply::staged(async move {
            let mut states = Vec::with_capacity(submitted.len());
            for (id, pending) in submitted {
                let reply = match pending {
                    Ok(pending) => pending.wait().await,
                    Err(error) => Err(error),
                };
                states.push(state(&id, reply));
            }
            DescribeTransactionsResponse::default().with_transaction_states(states)
        })
    }
}

fn state(id: &str, reply: Result<TransactionReply, TransactionError>) -> TransactionState {
    let state = TransactionState::default().with_transactional_id(wire::text(id).into());
    let found = match reply {
        Ok(TransactionReply::Describe(described)) => {
            let first: Option<DescribedTransaction> = described.into_iter().next();
            first.map_or(Err(TransactionError::TransactionalIdNotFound), |entry| entry.found)
        }
        Ok(_) => Err(TransactionError::CoordinatorNotAvailable),
        Err(error) => Err(error),
    };
    match found {
        Ok(details) => describe(state, &details),
        Err(error) => state.with_error_code(error.code().code()),
    }
}

fn describe(state: TransactionState, details: &TransactionDetails) -> TransactionState {
    let topics = details.partitions.iter().map(|(topic, partitions)| {
        TopicData::default()
            .with_topic(wire::topic_name(topic))
            .with_partitions(partitions.iter().copied().collect())
    });
    state
        .with_transaction_state(wire::text(details.state.name()))
        .with_transaction_timeout_ms(details.timeout_ms)
        .with_transaction_start_time_ms(details.started.get())
        .with_producer_id(details.producer.id.get().into())
        .with_producer_epoch(details.producer.epoch.get())
        .with_topics(topics.collect())
}
