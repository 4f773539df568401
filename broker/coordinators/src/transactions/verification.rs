//! Asks the coordinators of transactions about partitions that are written to (Kafka's
//! `AddPartitionsToTxnManager`, KIP-890).
//!
//! Owns: who coordinates a transactional id, the one request for all partitions of a write, its repetition
//! while the transaction before still ends, and what is counted of it. Never: appends, or decides what
//! belongs to a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TopicName, TransactionalId,
};
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_cluster::requests::{BrokerRequests, Unanswered};
use ottla_coordinator::metadata::topic_name::TRANSACTION_STATE;
use ottla_coordinator::shard::partition_for;
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::metrics::Metrics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, ProducerEpoch, ProducerId};
use ottla_storage::Question;

/// The first version in which every error of a transaction has its own code (KIP-890).
const VERSION: i16 = 5;
/// The first pause where a coordinator does not itself wait for the markers of the last transaction, as those
/// of older releases; each further one is twice as long, up to `add.partitions.to.txn.retry.backoff.ms`.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
/// For the coordinator's answer, which may have to be written first (Kafka's `request.timeout.ms`).
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

/// Partitions that a producer writes to within a transaction.
#[derive(Clone, Debug)]
pub struct Writing {
    pub transactional_id: TransactionalId,
    pub producer_id: ProducerId,
    pub epoch: ProducerEpoch,
    pub question: Question,
    pub partitions: BTreeMap<TopicName, Vec<i32>>,
}

/// What the coordinator says of each partition that it does not have in the transaction.
pub type Refused = BTreeMap<(TopicName, i32), ErrorCode>;

/// Asks coordinators, wherever they are.
#[derive(Debug)]
pub struct PartitionVerification {
    pub leaders: Arc<Leaders>,
    pub requests: Arc<BrokerRequests>,
    pub config: Arc<LiveConfig>,
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
}

impl PartitionVerification {
    /// Asks whether partitions belong to their transaction, or has them added to it.
    ///
    /// # Errors
    /// Of all partitions: the coordinator is not there, or does not know the producer.
    pub async fn ask(&self, writing: Writing) -> Result<Refused, ErrorCode> {
        let config = self.config.get();
        let config = &config.broker.transactions;
        let began = self.clock.now().mono;
        let patience = began.plus(config.add_partitions_retry_max);
        let partitions: usize = writing.partitions.values().map(Vec::len).sum();
        let request = request(&writing);
        let mut pause = FIRST_PAUSE;
        let answer = loop {
            let answer = self.once(&writing, &request).await;
            let ends = match &answer {
                Ok(refused) => {
                    refused.values().any(|code| *code == ErrorCode::ConcurrentTransactions)
                }
                Err(code) => *code == ErrorCode::ConcurrentTransactions,
            };
            let now = self.clock.now().mono;
            if !ends || writing.question == Question::Verify || now >= patience {
                break answer;
            }
            // The markers of the producer's last transaction are still on their way.
            self.clock.sleep_until(now.plus(pause.min(config.add_partitions_retry))).await;
            pause *= 2;
        };
        let took = self.clock.now().mono.since(began);
        let failed = answer.as_ref().map_or(partitions, BTreeMap::len);
        self.metrics.transactions.verified(took, failed);
        answer
    }

    async fn once(
        &self,
        writing: &Writing,
        request: &AddPartitionsToTxnRequest,
    ) -> Result<Refused, ErrorCode> {
        let coordinator = self
            .coordinator(&writing.transactional_id)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let asked = self.requests.ask(coordinator, VERSION, request, ANSWERED_WITHIN).await;
        let response = asked.map_err(|error: Unanswered| {
            tracing::debug!(%error, "a transaction's coordinator does not answer");
            if error.may_retry() {
                ErrorCode::NetworkException
            } else {
                ErrorCode::UnknownServerError
            }
        })?;
        read(response)
    }

    /// The leader of the id's partition of `__transaction_state`.
    fn coordinator(&self, transactional_id: &str) -> Option<NodeId> {
        let image = self.leaders.image();
        let topic = image.topic(TRANSACTION_STATE)?;
        let partitions = u32::try_from(topic.iter().count()).ok()?.try_into().ok()?;
        let index: PartitionId = partition_for(transactional_id, partitions);
        self.leaders.view(topic.id, index, topic.partition(index)?).leader
    }
}

fn request(writing: &Writing) -> AddPartitionsToTxnRequest {
    let topics = writing.partitions.iter().map(|(name, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(name.clone())
            .with_partitions(partitions.clone())
    });
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(writing.transactional_id.clone())
        .with_producer_id(writing.producer_id.0.into())
        .with_producer_epoch(writing.epoch.0)
        .with_verify_only(writing.question == Question::Verify)
        .with_topics(topics.collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

fn read(response: AddPartitionsToTxnResponse) -> Result<Refused, ErrorCode> {
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        // No producer is to take it for its own lack of rights.
        ErrorCode::ClusterAuthorizationFailed => return Err(ErrorCode::InvalidTxnState),
        code => return Err(code),
    }
    let mut refused = Refused::new();
    for topic in response.results_by_transaction.into_iter().flat_map(|of| of.topic_results) {
        for partition in topic.results_by_partition {
            let code = match ErrorCode::from_code(partition.partition_error_code) {
                ErrorCode::None => continue,
                // Producers go on after this one, and give up after the other (KIP-588).
                ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
                code => code,
            };
            refused.insert((topic.name.clone(), partition.partition_index), code);
        }
    }
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
    };
    use kafka_protocol::protocol::StrBytes;

    fn name(text: &'static str) -> TopicName {
        TopicName(StrBytes::from_static_str(text))
    }

    #[test]
    fn what_the_coordinator_refuses_is_told_as_producers_understand_it() {
        let results = [ErrorCode::None, ErrorCode::ProducerFenced, ErrorCode::InvalidTxnState];
        let results = (0..).zip(results).map(|(index, code)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(code.code())
        });
        let topic = AddPartitionsToTxnTopicResult::default()
            .with_name(name("t"))
            .with_results_by_partition(results.collect());
        let transaction = AddPartitionsToTxnResult::default().with_topic_results(vec![topic]);
        let response =
            AddPartitionsToTxnResponse::default().with_results_by_transaction(vec![transaction]);
        let expected = [
            ((name("t"), 1), ErrorCode::InvalidProducerEpoch),
            ((name("t"), 2), ErrorCode::InvalidTxnState),
        ];
        assert_eq!(read(response.clone()), Ok(expected.into()));
        let told = |code: ErrorCode| read(response.clone().with_error_code(code.code()));
        assert_eq!(told(ErrorCode::ClusterAuthorizationFailed), Err(ErrorCode::InvalidTxnState));
        assert_eq!(told(ErrorCode::NotCoordinator), Err(ErrorCode::NotCoordinator));
    }
}
