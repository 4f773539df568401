//! Routes per-partition requests to the partition leaders, and retries while leaders change.
//!
//! The caller builds and sends the request itself. Invariants: every requested partition gets one result. A
//! partition that is waiting for a broker does not use up the timeout (see [`crate::outage`]).

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use crate::Client;
use crate::error::ClientError;
use crate::metadata::{ClusterView, Partition};
use crate::outage::Outage;

/// The reason why a request failed for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionError {
    pub code: ErrorCode,
    /// Set if the metadata shows the cause.
    pub outage: Option<Outage>,
}

impl PartitionError {
    /// Whether the partition exists and a retry may succeed.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        // Waiting does not bring a deleted topic back.
        self.code != ErrorCode::UnknownTopicOrPartition && self.code.retriable()
    }

    /// Converts this error into the error of the whole operation.
    #[must_use]
    pub fn to_client_error(&self, (topic, index): &Partition) -> ClientError {
        let (what, message) = (format!("{topic}-{index}"), Some(self.to_string()));
        ClientError::Rejected { what, code: self.code, message }
    }
}

impl From<ErrorCode> for PartitionError {
    fn from(code: ErrorCode) -> Self {
        Self { code, outage: None }
    }
}

impl From<Outage> for PartitionError {
    fn from(outage: Outage) -> Self {
        Self { code: ErrorCode::LeaderNotAvailable, outage: Some(outage) }
    }
}

impl fmt::Display for PartitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outage {
            Some(outage) => outage.fmt(f),
            None => f.write_str(self.code.message()),
        }
    }
}

pub type PartitionResults<A> = BTreeMap<Partition, Result<A, PartitionError>>;

/// The per-partition results in one leader's response.
pub type Responses<A> = BTreeMap<Partition, Result<A, ErrorCode>>;

/// The per-partition queries for one leader.
#[derive(Debug)]
pub(crate) struct LeaderQueries<Q> {
    pub(crate) leader: i32,
    pub(crate) partitions: BTreeMap<Partition, Q>,
    /// The leader epochs from the metadata, so that a stale leader rejects the request.
    pub(crate) epochs: BTreeMap<Partition, i32>,
}

/// Queries each leader about its partitions. The request must be safe to retry.
pub(crate) async fn query_leaders<Q: Clone, A, F>(
    client: &Client,
    queries: &BTreeMap<Partition, Q>,
    send: impl Fn(LeaderQueries<Q>) -> F,
) -> Result<PartitionResults<A>, ClientError>
where
    F: Future<Output = Result<Responses<A>, ClientError>>,
{
    let mut results = PartitionResults::new();
    let mut pending = queries.clone();
    let mut deadline = client.deadline();
    loop {
        let started = Instant::now();
        let mut topics: Vec<&str> = pending.keys().map(|(topic, _)| topic.as_str()).collect();
        topics.dedup();
        let view = client.metadata(Some(&topics)).await?;
        // A leader without a majority is slow to reject a request, so reuse its recent error.
        pending.retain(|partition, _| {
            let last_error = client.retries().given_up(partition, started);
            let error = last_error.map(|code| explain(&view, partition, code)).filter(needs_broker);
            let Some(error) = error else { return true };
            results.insert(partition.clone(), Err(error));
            false
        });
        let (by_leader, mut responses) = group_by_leader(&view, &pending);
        for queries in by_leader.into_values() {
            // A partition that is missing from the response counts as a network error.
            for partition in queries.partitions.keys() {
                responses.insert(partition.clone(), Err(ErrorCode::NetworkException));
            }
            match send(queries).await {
                Err(error) if error.retriable() => {}
                other => responses.extend(other?),
            }
        }
        for (partition, response) in responses {
            let result = response.map_err(|code| explain(&view, &partition, code));
            let is_retried = result.as_ref().is_err_and(|error| {
                error.is_temporary() && client.may_retry(error.outage.as_ref(), started)
            });
            if !is_retried {
                pending.remove(&partition);
                if let Err(error @ PartitionError { outage: Some(outage), code }) = &result
                    && outage.has_leader
                    && needs_broker(error)
                {
                    client.retries().give_up(partition.clone(), *code, Instant::now());
                }
            }
            results.insert(partition, result);
        }
        if pending.is_empty() || !deadline.pause().await {
            return Ok(results);
        }
    }
}

fn needs_broker(error: &PartitionError) -> bool {
    error.outage.as_ref().is_some_and(|outage| outage.needs_broker)
}

/// Combines an error code with the outage that the metadata shows, if any.
pub(crate) fn explain(
    view: &ClusterView,
    partition: &Partition,
    code: ErrorCode,
) -> PartitionError {
    let error = PartitionError::from(code);
    let found = view.partition(partition).filter(|_| error.is_temporary());
    PartitionError { outage: found.and_then(|found| Outage::detect(view, found)), ..error }
}

/// Groups the queries by leader. Also returns the errors of partitions without a leader.
fn group_by_leader<Q: Clone, A>(
    view: &ClusterView,
    queries: &BTreeMap<Partition, Q>,
) -> (BTreeMap<i32, LeaderQueries<Q>>, Responses<A>) {
    let (mut by_leader, mut leaderless) = (BTreeMap::new(), Responses::new());
    for (partition, query) in queries {
        let code = match view.partition(partition) {
            Some(found) if found.leader >= 0 => {
                let entry = by_leader.entry(found.leader).or_insert_with(|| LeaderQueries {
                    leader: found.leader,
                    partitions: BTreeMap::new(),
                    epochs: BTreeMap::new(),
                });
                entry.partitions.insert(partition.clone(), query.clone());
                entry.epochs.insert(partition.clone(), found.leader_epoch);
                continue;
            }
            Some(_) => ErrorCode::LeaderNotAvailable,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        leaderless.insert(partition.clone(), Err(code));
    }
    (by_leader, leaderless)
}
