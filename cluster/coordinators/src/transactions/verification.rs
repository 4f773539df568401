//! Verifies with the transaction coordinator that a write's partitions are in the transaction, or adds them
//! (Kafka's `AddPartitionsToTxnManager`, KIP-890).
//!
//! Finds the coordinator, sends one request for all partitions of a write, retries while the previous
//! transaction is completing, and records metrics. It does not append, or decide which partitions are in a
//! transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, FindCoordinatorRequest, TopicName,
    TransactionalId,
};
use ottla_broker_cluster::broker_client::{BrokerClient, BrokerRequestError};
use ottla_broker_cluster::leaders::Leaders;
use ottla_coordinator::metadata::topic_name::TRANSACTION_STATE;
use ottla_coordinator::shard::partition_for;
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::metrics::Metrics;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, ProducerEpoch, ProducerId};
use ottla_storage::VerificationMode;

/// The first version in which every error of a transaction has its own code (KIP-890).
const VERSION: i16 = 5;
/// FindCoordinator's version for a single key, and its key type for a transactional id.
const FIND_VERSION: i16 = 3;
const TRANSACTION_KEY: i8 = 1;
/// The initial backoff for coordinators of older releases, which do not wait for the previous transaction's
/// markers themselves. It doubles up to `add.partitions.to.txn.retry.backoff.ms`.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
/// The timeout for the coordinator's response, which may need a write (Kafka's `request.timeout.ms`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Partitions that a producer writes to within a transaction.
#[derive(Clone, Debug)]
pub struct TransactionalWrite {
    pub transactional_id: TransactionalId,
    pub producer_id: ProducerId,
    pub epoch: ProducerEpoch,
    pub mode: VerificationMode,
    pub partitions: BTreeMap<TopicName, Vec<i32>>,
}

/// The coordinator's error for each partition that is not in the transaction.
pub type RejectedPartitions = BTreeMap<(TopicName, i32), ErrorCode>;

/// Sends verification requests to transaction coordinators, local or remote.
#[derive(Debug)]
pub struct PartitionVerifier {
    pub me: NodeId,
    pub leaders: Arc<Leaders>,
    pub requests: Arc<BrokerClient>,
    pub config: Arc<LiveConfig>,
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
}

impl PartitionVerifier {
    /// Verifies that the partitions are in the transaction, or adds them to it.
    ///
    /// # Errors
    /// An error for all partitions: the coordinator is unavailable or does not know the producer.
    pub async fn verify(&self, write: TransactionalWrite) -> Result<RejectedPartitions, ErrorCode> {
        let config = self.config.get();
        let config = &config.broker.transactions;
        let began = self.clock.now().mono;
        let deadline = began.plus(config.add_partitions_retry_max);
        let partitions: usize = write.partitions.values().map(Vec::len).sum();
        let request = build_request(&write);
        let mut backoff = Backoff::new(BACKOFF_MIN, config.add_partitions_retry);
        let result = loop {
            let result = self.send(&write, &request).await;
            let is_concurrent = match &result {
                Ok(rejected) => {
                    rejected.values().any(|code| *code == ErrorCode::ConcurrentTransactions)
                }
                Err(code) => *code == ErrorCode::ConcurrentTransactions,
            };
            let now = self.clock.now().mono;
            if !is_concurrent || write.mode == VerificationMode::Verify || now >= deadline {
                break result;
            }
            // The markers of the producer's previous transaction are still in flight.
            self.clock.sleep_until(now.plus(backoff.advance())).await;
        };
        let took = self.clock.now().mono.since(began);
        let failed = result.as_ref().map_or(partitions, BTreeMap::len);
        self.metrics.transactions.record_verification(took, failed);
        result
    }

    async fn send(
        &self,
        write: &TransactionalWrite,
        request: &AddPartitionsToTxnRequest,
    ) -> Result<RejectedPartitions, ErrorCode> {
        if self.leaders.image().topic(TRANSACTION_STATE).is_none() {
            self.create_coordinators(&write.transactional_id).await;
        }
        let coordinator =
            self.coordinator(&write.transactional_id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let result = self.requests.send(coordinator, VERSION, request, REQUEST_TIMEOUT).await;
        let response = result.map_err(|error: BrokerRequestError| {
if error.may_retry() {
tracing::debug!(%error, "a request to a transaction coordinator failed");
return ErrorCode::NetworkException;
}
tracing::warn!(node = %coordinator, %error, "a request to a transaction coordinator failed");
ErrorCode::UnknownServerError
        })?;
        parse_response(response)
    }

    /// A producer that comes from another cluster never looks for its coordinator here, and would retry until
    /// it times out. Only a coordinator may refuse it, because this broker's metadata may be behind.
    async fn create_coordinators(&self, id: &TransactionalId) {
        let find =
            FindCoordinatorRequest::default().with_key(id.0.clone()).with_key_type(TRANSACTION_KEY);
        let sent = Box::pin(self.requests.send(self.me, FIND_VERSION, &find, REQUEST_TIMEOUT));
        if let Err(error) = sent.await {
            tracing::debug!(%error, "cannot create the transaction coordinators");
        }
    }

    /// The leader of the id's partition of `__transaction_state`.
    fn coordinator(&self, transactional_id: &str) -> Option<NodeId> {
        let image = self.leaders.image();
        let topic = image.topic(TRANSACTION_STATE)?;
        let partitions = topic.partitions_with_keys().try_into().ok()?;
        let index: PartitionId = partition_for(transactional_id, partitions);
        self.leaders.view(topic.id, index, topic.partition(index)?).leader
    }
}

fn build_request(write: &TransactionalWrite) -> AddPartitionsToTxnRequest {
    let topics = write.partitions.iter().map(|(name, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(name.clone())
            .with_partitions(partitions.clone())
    });
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(write.transactional_id.clone())
        .with_producer_id(write.producer_id.0.into())
        .with_producer_epoch(write.epoch.0)
        .with_verify_only(write.mode == VerificationMode::Verify)
        .with_topics(topics.collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

fn parse_response(response: AddPartitionsToTxnResponse) -> Result<RejectedPartitions, ErrorCode> {
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        // The producer must not mistake this for its own authorization failure.
        ErrorCode::ClusterAuthorizationFailed => return Err(ErrorCode::InvalidTxnState),
        code => return Err(code),
    }
    let mut rejected = RejectedPartitions::new();
    for topic in response.results_by_transaction.into_iter().flat_map(|txn| txn.topic_results) {
        for partition in topic.results_by_partition {
            let code = match ErrorCode::from_code(partition.partition_error_code) {
                ErrorCode::None => continue,
                // Producers recover from INVALID_PRODUCER_EPOCH, but PRODUCER_FENCED is fatal (KIP-588).
                ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
                code => code,
            };
            rejected.insert((topic.name.clone(), partition.partition_index), code);
        }
    }
    Ok(rejected)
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
    fn coordinator_errors_are_mapped_for_producers() {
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
        assert_eq!(parse_response(response.clone()), Ok(expected.into()));
        let parse_with =
            |code: ErrorCode| parse_response(response.clone().with_error_code(code.code()));
        assert_eq!(
            parse_with(ErrorCode::ClusterAuthorizationFailed),
            Err(ErrorCode::InvalidTxnState)
        );
        assert_eq!(parse_with(ErrorCode::NotCoordinator), Err(ErrorCode::NotCoordinator));
    }
}
