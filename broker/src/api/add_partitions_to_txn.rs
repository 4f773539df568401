//! AddPartitionsToTxn (key 24), versions 0-5.
//!
//! Behaviour: see `coordinator::transaction`. Up to v3 a producer adds the partitions that it is about to
//! write to, all or none. From v4 on brokers send several transactions at once, to verify partitions
//! (`verifyOnly`) or to add them (KIP-890).
//! Differences from Apache Kafka: a request without transactions gets a response; Kafka never responds. While
//! the producer's previous transaction completes, the request waits, and fails with CONCURRENT_TRANSACTIONS
//! only after `add.partitions.to.txn.retry.backoff.max.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_coordinator::error_codes::fenced_producer;
use ottla_coordinator::metadata::topic_name;
use ottla_coordinator::shard::Producer;
use ottla_coordinator::transaction::{
    AddPartitionsRequest, EndVersion, Input, Partitions, Reply as TransactionReply,
    TransactionError, VerifyRequest,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::transactions::TxnReplyHandle;
use crate::coordinators::transactions::pause::Admission;

const FENCED_FROM: i16 = 2;
const BROKERS_FROM: i16 = 4;
const ABORTABLE_FROM: i16 = 5;

#[derive(Debug)]
pub(crate) struct AddPartitionsToTxn;

impl ApiHandler for AddPartitionsToTxn {
    type Request = AddPartitionsToTxnRequest;
    const NAME: &'static str = "AddPartitionsToTxn";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;

    fn handle(
        ctx: &RequestContext,
        request: AddPartitionsToTxnRequest,
    ) -> Reply<AddPartitionsToTxnResponse> {
        let version = ctx.version;
        let transactions = match version {
            BROKERS_FROM.. => request.transactions,
            _ => vec![
                AddPartitionsToTxnTransaction::default()
                    .with_transactional_id(request.v3_and_below_transactional_id)
                    .with_producer_id(request.v3_and_below_producer_id)
                    .with_producer_epoch(request.v3_and_below_producer_epoch)
                    .with_topics(request.v3_and_below_topics),
            ],
        };
        let pending: Vec<PendingTransaction> = transactions
            .into_iter()
            .map(|transaction| PendingTransaction::submit(ctx, transaction))
            .collect();
        if let Some(results) =
            pending.iter().map(PendingTransaction::ready_result).collect::<Option<Vec<_>>>()
        {
            return Reply::message(respond(version, results));
        }
        Reply::staged(async move {
            let mut results = Vec::with_capacity(pending.len());
            for transaction in pending {
                results.push(transaction.wait().await);
            }
            respond(version, results)
        })
    }
}

/// One transaction of a request, waiting for its coordinator's reply.
struct PendingTransaction {
    version: i16,
    id: Arc<str>,
    topics: Vec<AddPartitionsToTxnTopic>,
    /// Partitions that cannot be in a transaction. If there are any, the coordinator is not called.
    invalid: BTreeMap<(Arc<str>, i32), ErrorCode>,
    reply: Option<Result<TxnReplyHandle, TransactionError>>,
    _admission: Option<Admission>,
}

impl PendingTransaction {
    fn submit(ctx: &RequestContext, transaction: AddPartitionsToTxnTransaction) -> Self {
        let id = wire::shared(&transaction.transactional_id.0);
        let topics = transaction.topics;
        let mut invalid = BTreeMap::new();
        let mut partitions = Partitions::new();
        for topic in &topics {
            let name = wire::shared(&topic.name.0);
            for partition in &topic.partitions {
                match check_partition(ctx, &name, *partition) {
                    Ok(()) => {
                        partitions.entry(Arc::clone(&name)).or_default().insert(*partition);
                    }
                    Err(code) => {
                        invalid.insert((Arc::clone(&name), *partition), code);
                    }
                }
            }
        }
        let epoch = ProducerEpoch(transaction.producer_epoch);
        let producer = Producer { id: ProducerId(transaction.producer_id.0), epoch };
        let transactional_id = Arc::clone(&id);
        let service = &ctx.services.transactions;
        let admission = service.pause.admit(ctx.now.mono);
        let reply = if id.is_empty() {
            Some(Err(TransactionError::InvalidRequest))
        } else if !invalid.is_empty() || partitions.is_empty() {
            None
        } else if admission.is_none() {
            Some(Err(TransactionError::ConcurrentTransactions))
        } else if transaction.verify_only {
            let request = VerifyRequest { transactional_id, producer, partitions };
            Some(service.submit(&id, ctx.now, |token| Input::Verify(token, request)))
        } else {
            let new_epoch = ctx.version >= BROKERS_FROM;
            let version = if new_epoch { EndVersion::NewEpoch } else { EndVersion::SameEpoch };
            let timeout = ctx.services.configuration().broker.transactions.add_partitions_retry_max;
            let request = AddPartitionsRequest {
                transactional_id,
                producer,
                partitions,
                version,
                max_wait: timeout,
            };
            Some(service.submit(&id, ctx.now, |token| Input::AddPartitions(token, request)))
        };
        Self { version: ctx.version, id, topics, invalid, reply, _admission: admission }
    }

    /// The result, if it is available without waiting.
    fn ready_result(&self) -> Option<AddPartitionsToTxnResult> {
        match &self.reply {
            None => Some(self.result(None)),
            Some(Err(error)) => Some(self.result(Some(&Err(*error)))),
            Some(Ok(TxnReplyHandle::Ready(reply))) => Some(self.result(Some(&Ok(reply.clone())))),
            Some(Ok(TxnReplyHandle::Pending(_))) => None,
        }
    }

    async fn wait(mut self) -> AddPartitionsToTxnResult {
        let outcome = match self.reply.take() {
            None => return self.result(None),
            Some(Err(error)) => Err(error),
            Some(Ok(reply)) => reply.wait().await,
        };
        self.result(Some(&outcome))
    }

    fn result(
        &self,
        outcome: Option<&Result<TransactionReply, TransactionError>>,
    ) -> AddPartitionsToTxnResult {
        let topics = self.topics.iter().map(|topic| {
            let name = wire::shared(&topic.name.0);
            let result = |partition: &i32| {
                let code = match outcome {
                    Some(outcome) => self.code(outcome, &name, *partition),
                    None => {
                        let known = self.invalid.get(&(Arc::clone(&name), *partition));
                        known.copied().unwrap_or(ErrorCode::OperationNotAttempted)
                    }
                };
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*partition)
                    .with_partition_error_code(code.code())
            };
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(topic.partitions.iter().map(result).collect())
        });
        AddPartitionsToTxnResult::default()
            .with_transactional_id(wire::text(&self.id).into())
            .with_topic_results(topics.collect())
    }

    fn code(
        &self,
        outcome: &Result<TransactionReply, TransactionError>,
        topic: &str,
        partition: i32,
    ) -> ErrorCode {
        let error = match outcome {
            Ok(TransactionReply::AddPartitions(Ok(()))) => None,
            Ok(TransactionReply::Verify(Ok(grants))) => {
                let matches = |grant: &&_| is_for_partition(grant, topic, partition);
                grants.iter().find(matches).and_then(|grant| grant.error)
            }
            Ok(
                TransactionReply::AddPartitions(Err(error)) | TransactionReply::Verify(Err(error)),
            )
            | Err(error) => Some(*error),
            Ok(_) => return ErrorCode::UnknownServerError,
        };
        match error {
            None => ErrorCode::None,
            Some(TransactionError::TransactionAbortable) if self.version < ABORTABLE_FROM => {
                TransactionError::InvalidTxnState.code()
            }
            Some(error) => fenced_producer(error, self.version >= FENCED_FROM),
        }
    }
}

fn is_for_partition(
    grant: &ottla_coordinator::transaction::VerifiedPartition,
    topic: &str,
    partition: i32,
) -> bool {
    *grant.topic == *topic && grant.partition == partition
}

/// Whether a partition may be in a transaction. Clients write to internal topics through coordinators only.
fn check_partition(ctx: &RequestContext, topic: &str, partition: i32) -> Result<(), ErrorCode> {
    if ctx.version < BROKERS_FROM && topic_name::is_internal(topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    match ctx.services.topics.by_name(topic) {
        Some(entry) if entry.has_partition(partition) => Ok(()),
        _ => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

fn respond(version: i16, mut results: Vec<AddPartitionsToTxnResult>) -> AddPartitionsToTxnResponse {
    let response = AddPartitionsToTxnResponse::default();
    if version >= BROKERS_FROM {
        return response.with_results_by_transaction(results);
    }
    let only = results.pop().map(|result| result.topic_results);
    response.with_results_by_topic_v3_and_below(only.unwrap_or_default())
}
