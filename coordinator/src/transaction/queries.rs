//! Handles DescribeTransactions and ListTransactions.
//!
//! Applies all list filters except the id pattern, which needs a regular expression. The broker does the
//! authorization; this module hides no id.

use std::sync::Arc;

use ottla_protocol::model::Now;

use super::reply::{DescribedTransaction, ListedTransaction, TransactionDetails, TransactionError};
use super::request::ListRequest;
use super::shard::TransactionShard;
use super::state::{Transaction, TransactionState};

/// Kafka states that never occur here. As filters they match nothing.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

impl TransactionShard {
    pub(super) fn describe(&self, id: Arc<str>) -> DescribedTransaction {
        let found = match self.transactions.get(&id) {
            _ if id.is_empty() => Err(TransactionError::InvalidRequest),
            None => Err(TransactionError::TransactionalIdNotFound),
            Some(transaction) => Ok(TransactionDetails {
                state: transaction.state,
                producer: transaction.producer,
                timeout_ms: transaction.timeout_ms,
                started: transaction.started,
                partitions: transaction.partitions.clone(),
            }),
        };
        DescribedTransaction { transactional_id: id, found }
    }

    pub(super) fn list(&self, now: Now, request: &ListRequest) -> Vec<ListedTransaction> {
        let states: Vec<TransactionState> =
            request.states.iter().filter_map(|name| state_from_name(name)).collect();
        let longer_than =
            request.longer_than.map(|span| i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
        let admitted = self.transactions.iter().filter(|(_, transaction)| {
            (request.states.is_empty() || states.contains(&transaction.state))
                && (request.producer_ids.is_empty()
                    || request.producer_ids.contains(&transaction.producer.id))
                // As in Kafka, an id without a transaction counts as running since 1970.
                && longer_than.is_none_or(|span| now.wall.millis_since(transaction.started) > span)
        });
        let listed = |(id, transaction): (&Arc<str>, &Transaction)| ListedTransaction {
            transactional_id: Arc::clone(id),
            producer_id: transaction.producer.id,
            state: transaction.state,
        };
        admitted.map(listed).collect()
    }
}

fn state_from_name(name: &str) -> Option<TransactionState> {
    TransactionState::ALL.into_iter().find(|state| state.name() == name)
}

/// The names in a filter that are not Kafka transaction states.
#[must_use]
pub fn unknown_states(names: &[Arc<str>]) -> Vec<Arc<str>> {
    let known = |name: &str| state_from_name(name).is_some() || TRANSIENT_STATES.contains(&name);
    names.iter().filter(|name| !known(name)).cloned().collect()
}
