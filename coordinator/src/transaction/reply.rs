//! The transaction coordinator's replies and errors, independent of wire versions.
//!
//! The broker maps [`TransactionError`] to numeric error codes in one place.

use std::sync::Arc;

use ottla_protocol::model::{ProducerId, Timestamp};
use thiserror::Error;

use super::state::{Partitions, TransactionState};
use crate::shard::Producer;

/// The reason why the transaction coordinator rejects a request. Each variant is the Kafka error code of the
/// same name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TransactionError {
    #[error("the request is missing a required field")]
    InvalidRequest,
    #[error("the timeout is not positive, or exceeds transaction.max.timeout.ms")]
    InvalidTransactionTimeout,
    #[error("the producer id does not belong to the transactional id")]
    InvalidProducerIdMapping,
    #[error("a newer instance of the producer has taken over")]
    ProducerFenced,
    #[error("an earlier transaction of the producer is still being ended")]
    ConcurrentTransactions,
    #[error("the transaction is not in a state that allows this")]
    InvalidTxnState,
    #[error("the partition does not belong to the transaction; it has to be aborted")]
    TransactionAbortable,
    #[error("the transactional id is not known")]
    TransactionalIdNotFound,
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    #[error("the coordinator is still loading")]
    CoordinatorLoadInProgress,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    Init(Result<Producer, TransactionError>),
    AddPartitions(Result<(), TransactionError>),
    /// One result per requested partition.
    Verify(Result<Vec<VerifiedPartition>, TransactionError>),
    /// The producer id and epoch for the next transaction.
    End(Result<Producer, TransactionError>),
    Describe(Vec<DescribedTransaction>),
    List(Vec<ListedTransaction>),
}

/// Whether a partition belongs to the open transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifiedPartition {
    pub topic: Arc<str>,
    pub partition: i32,
    pub error: Option<TransactionError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedTransaction {
    pub transactional_id: Arc<str>,
    pub found: Result<TransactionDetails, TransactionError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionDetails {
    pub state: TransactionState,
    pub producer: Producer,
    pub timeout_ms: i32,
    /// The start time of the open or last transaction; none before the first.
    pub started: Timestamp,
    pub partitions: Partitions,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    pub transactional_id: Arc<str>,
    pub producer_id: ProducerId,
    pub state: TransactionState,
}
