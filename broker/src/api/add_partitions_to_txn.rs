//! AddPartitionsToTxn (key 24), versions 0-5.
//!
//! Behaviour: see `coordinator::transaction`. Up to v3 a producer names the partitions that it is about to
//! write to, all or none; from v4 on brokers ask for several transactions at once, whether partitions
//! belong to them (`verifyOnly`) or that they may (KIP-890).
//! Differences from Apache Kafka: a request without transactions is answered, where Kafka never answers.
//! While the producer's last transaction ends, the answer waits for that, and is CONCURRENT_TRANSACTIONS only
//! after `add.partitions.to.txn.retry.backoff.max.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_coordinator::metadata::topic_name;
use ottla_coordinator::shard::Producer;
use ottla_coordinator::transaction::{
    AddPartitionsRequest, EndVersion, Input, Partitions, Reply as TransactionReply,
    TransactionError, VerifyRequest,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::error::{KafkaError, fenced_producer};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::coordinators::transactions::Answer;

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
        let asked: Vec<Asked> =
            transactions.into_iter().map(|transaction| Asked::submit(ctx, transaction)).collect();
        if let Some(results) = asked.iter().map(Asked::ready).collect::<Option<Vec<_>>>() {
            return Reply::message(respond(version, results));
        }
        Reply::staged(async move {
            let mut results = Vec::with_capacity(asked.len());
            for transaction in asked {
                results.push(transaction.wait().await);
            }
            respond(version, results)
        })
    }
}

/// One transaction of a request on its way through its coordinator.
struct Asked {
    version: i16,
    id: Arc<str>,
    topics: Vec<AddPartitionsToTxnTopic>,
    /// Partitions that no transaction can have; then none is asked for.
    impossible: BTreeMap<(Arc<str>, i32), ErrorCode>,
    answer: Option<Result<Answer, TransactionError>>,
}

impl Asked {
    fn submit(ctx: &RequestContext, transaction: AddPartitionsToTxnTransaction) -> Self {
        let id = wire::shared(&transaction.transactional_id.0);
        let topics = transaction.topics;
        let mut impossible = BTreeMap::new();
        let mut partitions = Partitions::new();
        for topic in &topics {
            let name = wire::shared(&topic.name.0);
            for partition in &topic.partitions {
                match check(ctx, &name, *partition) {
                    Ok(()) => {
                        partitions.entry(Arc::clone(&name)).or_default().insert(*partition);
                    }
                    Err(code) => {
                        impossible.insert((Arc::clone(&name), *partition), code);
                    }
                }
            }
        }
        let epoch = ProducerEpoch(transaction.producer_epoch);
        let producer = Producer { id: ProducerId(transaction.producer_id.0), epoch };
        let transactional_id = Arc::clone(&id);
        let service = &ctx.services.transactions;
        let answer = if id.is_empty() {
            Some(Err(TransactionError::InvalidRequest))
        } else if !impossible.is_empty() || partitions.is_empty() {
            None
        } else if transaction.verify_only {
            let request = VerifyRequest { transactional_id, producer, partitions };
            Some(service.submit(&id, ctx.now, |token| Input::Verify(token, request)))
        } else {
            let new_epoch = ctx.version >= BROKERS_FROM;
            let version = if new_epoch { EndVersion::NewEpoch } else { EndVersion::SameEpoch };
            let patience =
                ctx.services.configuration().broker.transactions.add_partitions_retry_max;
            let request =
                AddPartitionsRequest { transactional_id, producer, partitions, version, patience };
            Some(service.submit(&id, ctx.now, |token| Input::AddPartitions(token, request)))
        };
        Self { version: ctx.version, id, topics, impossible, answer }
    }

    /// The result, if nothing has to be waited for.
    fn ready(&self) -> Option<AddPartitionsToTxnResult> {
        match &self.answer {
            None => Some(self.result(None)),
            Some(Err(error)) => Some(self.result(Some(&Err(*error)))),
            Some(Ok(Answer::Ready(reply))) => Some(self.result(Some(&Ok(reply.clone())))),
            Some(Ok(Answer::Later(_))) => None,
        }
    }

    async fn wait(mut self) -> AddPartitionsToTxnResult {
        let told = match self.answer.take() {
            None => return self.result(None),
            Some(Err(error)) => Err(error),
            Some(Ok(answer)) => answer.wait().await,
        };
        self.result(Some(&told))
    }

    fn result(
        &self,
        told: Option<&Result<TransactionReply, TransactionError>>,
    ) -> AddPartitionsToTxnResult {
        let topics = self.topics.iter().map(|topic| {
            let name = wire::shared(&topic.name.0);
            let result = |partition: &i32| {
                let code = match told {
                    Some(told) => self.code(told, &name, *partition),
                    None => {
                        let known = self.impossible.get(&(Arc::clone(&name), *partition));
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
        told: &Result<TransactionReply, TransactionError>,
        topic: &str,
        partition: i32,
    ) -> ErrorCode {
        let error = match told {
            Ok(TransactionReply::AddPartitions(Ok(()))) => None,
            Ok(TransactionReply::Verify(Ok(grants))) => {
                let mine = |grant: &&_| is_of(grant, topic, partition);
                grants.iter().find(mine).and_then(|grant| grant.error)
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

fn is_of(grant: &ottla_coordinator::transaction::Grant, topic: &str, partition: i32) -> bool {
    *grant.topic == *topic && grant.partition == partition
}

/// Whether a partition may be in a transaction. Clients write to internal topics through coordinators only.
fn check(ctx: &RequestContext, topic: &str, partition: i32) -> Result<(), ErrorCode> {
    if ctx.version < BROKERS_FROM && topic_name::is_internal(topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    match ctx.services.topics.by_name(topic) {
        Some(entry) if entry.has(partition) => Ok(()),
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
