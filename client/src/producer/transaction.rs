//! The producer's side of the transaction protocol, versions 1 and 2.
//!
//! This module obtains the producer id and epoch from the coordinator, tracks the transaction's partitions,
//! and ends the transaction. It writes no records. Invariant: a partition is added to the transaction before
//! its first batch is sent, unless the broker adds it implicitly (KIP-890).

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TopicName, TransactionalId,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use tokio::time::Instant;

use super::sender::TxnParams;
use super::{ProduceError, ProducerIdentity, TransactionSettings, is_fencing_error};
use crate::backoff::Deadline;
use crate::error::ClientError;
use crate::offsets::Partition;
use crate::{Client, ConnectionKind, CoordinatorKey, coordinator_error, text};

/// Which `transaction.version` the cluster has finalized.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TxnVersion {
    /// Partitions are added by the producer, which keeps its epoch.
    V1,
    /// Produce requests add partitions implicitly, and every commit or abort bumps the epoch (KIP-890).
    V2,
}

impl TxnVersion {
    const fn max_produce_version(self) -> i16 {
        match self {
            Self::V1 => 11,
            Self::V2 => 12,
        }
    }

    const fn max_end_txn_version(self) -> i16 {
        match self {
            Self::V1 => 4,
            Self::V2 => 5,
        }
    }
}

#[derive(Debug)]
pub(super) struct Transaction {
    id: String,
    protocol: TxnVersion,
    /// The partitions written to in the current transaction.
    partitions: BTreeSet<Partition>,
    /// When the first partition was added. The transaction timeout runs from this time.
    started_at: Option<Instant>,
    timeout: Duration,
}

impl Transaction {
    /// Initializes the producer for this transactional id. The coordinator first aborts any transaction that
    /// a previous producer left open.
    pub(super) async fn open(
        client: &Client,
        settings: &TransactionSettings,
    ) -> Result<(Self, ProducerIdentity), ProduceError> {
        let level = client.finalized_level("transaction.version").await?;
        let protocol = if level >= 2 { TxnVersion::V2 } else { TxnVersion::V1 };
        let transaction = Self {
            id: settings.id.clone(),
            protocol,
            partitions: BTreeSet::new(),
            started_at: None,
            timeout: settings.timeout,
        };
        let key = CoordinatorKey::Transaction(&settings.id);
        let timeout = i32::try_from(settings.timeout.as_millis()).unwrap_or(i32::MAX);
        let identity = transaction
            .with_retries(client, async || {
                let send = async |node| {
                    let build = |_| {
                        InitProducerIdRequest::default()
                            .with_transactional_id(Some(TransactionalId(text(&settings.id))))
                            .with_transaction_timeout_ms(timeout)
                    };
                    let response = client.send_to::<InitProducerIdRequest>(node, build).await?;
                    let code = ErrorCode::from_code(response.error_code);
                    let epoch = ProducerEpoch(response.producer_epoch);
                    let identity =
                        ProducerIdentity { id: ProducerId(response.producer_id.0), epoch };
                    coordinator_error(key, code).map_or(Ok((code, identity)), Err)
                };
                client.with_coordinator(key, send).await
            })
            .await?;
        Ok((transaction, identity))
    }

    /// The error for a fenced producer. A timeout and a takeover by another producer have the same error
    /// code, so the elapsed time decides.
    pub(super) fn fenced_error(&self) -> ProduceError {
        let id = self.id.clone();
        match self.started_at {
            Some(started_at) if started_at.elapsed() >= self.timeout => {
                ProduceError::TransactionTimedOut { id, timeout: self.timeout }
            }
            _ => ProduceError::Fenced(id),
        }
    }

    pub(super) fn produce_params(&self) -> TxnParams {
        TxnParams { id: self.id.clone(), max_version: self.protocol.max_produce_version() }
    }

    /// Adds partitions that are about to be written to.
    pub(super) async fn add_partitions(
        &mut self,
        client: &Client,
        identity: ProducerIdentity,
        partitions: Vec<Partition>,
    ) -> Result<(), ProduceError> {
        self.started_at.get_or_insert_with(Instant::now);
        let new: Vec<Partition> =
            partitions.into_iter().filter(|one| !self.partitions.contains(one)).collect();
        if self.protocol == TxnVersion::V1 && !new.is_empty() {
            self.with_retries(client, async || {
                let key = CoordinatorKey::Transaction(&self.id);
                client
                    .with_coordinator(key, async |node| {
                        self.send_add_partitions(client, node, identity, &new).await
                    })
                    .await
            })
            .await?;
        }
        self.partitions.extend(new);
        Ok(())
    }

    async fn send_add_partitions(
        &self,
        client: &Client,
        node: i32,
        identity: ProducerIdentity,
        partitions: &[Partition],
    ) -> Result<(ErrorCode, ()), ClientError> {
        let topics = partitions.iter().map(|(topic, index)| {
            AddPartitionsToTxnTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(vec![*index])
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text(&self.id)))
            .with_v3_and_below_producer_id(identity.id.0.into())
            .with_v3_and_below_producer_epoch(identity.epoch.0)
            .with_v3_and_below_topics(topics.collect());
        let response =
            client.send_to::<AddPartitionsToTxnRequest>(node, |_| request.clone()).await?;
        let results = response.results_by_topic_v3_and_below.iter();
        let codes = results.flat_map(|topic| &topic.results_by_partition);
        let mut codes = codes.map(|result| ErrorCode::from_code(result.partition_error_code));
        // If one partition is rejected, the others report OPERATION_NOT_ATTEMPTED.
        let is_cause =
            |code: &ErrorCode| !matches!(code, ErrorCode::None | ErrorCode::OperationNotAttempted);
        let code = codes.find(is_cause).unwrap_or_default();
        coordinator_error(CoordinatorKey::Transaction(&self.id), code).map_or(Ok((code, ())), Err)
    }

    /// Commits or aborts the transaction, unless it is empty. Returns the producer id and epoch to use next.
    pub(super) async fn end(
        &mut self,
        client: &Client,
        identity: ProducerIdentity,
        committed: bool,
    ) -> Result<ProducerIdentity, ProduceError> {
        if self.partitions.is_empty() {
            return Ok(identity);
        }
        let next = self
            .with_retries(client, async || {
                let key = CoordinatorKey::Transaction(&self.id);
                client
                    .with_coordinator(key, async |node| {
                        self.send_end_txn(client, node, identity, committed).await
                    })
                    .await
            })
            .await?;
        self.partitions.clear();
        self.started_at = None;
        Ok(next)
    }

    async fn send_end_txn(
        &self,
        client: &Client,
        node: i32,
        identity: ProducerIdentity,
        committed: bool,
    ) -> Result<(ErrorCode, ProducerIdentity), ClientError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&self.id)))
            .with_producer_id(identity.id.0.into())
            .with_producer_epoch(identity.epoch.0)
            .with_committed(committed);
        let connection = client.connection(ConnectionKind::Requests, node).await?;
        let version =
            connection.version_of::<EndTxnRequest>()?.min(self.protocol.max_end_txn_version());
        let response = connection.call(version, &request, client.options().request_timeout).await?;
        let code = ErrorCode::from_code(response.error_code);
        let next = if version >= 5 && code.is_none() {
            let epoch = ProducerEpoch(response.producer_epoch);
            ProducerIdentity { id: ProducerId(response.producer_id.0), epoch }
        } else {
            identity
        };
        coordinator_error(CoordinatorKey::Transaction(&self.id), code).map_or(Ok((code, next)), Err)
    }

    /// Retries `attempt` while it returns a retriable error code, as it does when the coordinator is busy.
    async fn with_retries<T>(
        &self,
        client: &Client,
        attempt: impl AsyncFn() -> Result<(ErrorCode, T), ClientError>,
    ) -> Result<T, ProduceError> {
        let mut deadline = Deadline::with_short_backoff(client.options().delivery_timeout);
        loop {
            let (code, value) = attempt().await?;
            match code {
                ErrorCode::None => return Ok(value),
                code if is_fencing_error(code) => return Err(self.fenced_error()),
                // The coordinator may still be writing the previous transaction's markers.
                code if code.retriable() && deadline.pause().await => {}
                code => {
                    let what = format!("transactional id {}", self.id);
                    return Err(ClientError::rejected(what, code).into());
                }
            }
        }
    }
}
