//! Requests about partitions that only their leaders answer.
//!
//! Owns: which broker is asked for which partition, and the retries while leaders move. Never: knows the
//! request. Invariants: one answer for each partition that was asked about; a partition that waits for a
//! broker does not use up the timeout (see [`crate::outage`]).

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use crate::Client;
use crate::error::ClientError;
use crate::metadata::{ClusterView, Partition};
use crate::outage::Outage;

/// Why there is no answer for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionError {
    pub code: ErrorCode,
    /// Set where the metadata shows the cause.
    pub outage: Option<Outage>,
}

impl PartitionError {
    /// Whether the partition exists and may answer later.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        // Waiting does not bring a deleted topic back.
        self.code != ErrorCode::UnknownTopicOrPartition && self.code.retriable()
    }

    /// As the error of a whole operation.
    #[must_use]
    pub fn about(&self, (topic, index): &Partition) -> ClientError {
        let (what, message) = (format!("{topic}-{index}"), Some(self.to_string()));
        ClientError::Refused { what, code: self.code, message }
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

pub type Answers<A> = BTreeMap<Partition, Result<A, PartitionError>>;

/// What one leader responded.
pub(crate) type Responses<A> = BTreeMap<Partition, Result<A, ErrorCode>>;

/// What one leader is asked.
#[derive(Debug)]
pub(crate) struct Questions<Q> {
    pub(crate) leader: i32,
    pub(crate) of: BTreeMap<Partition, Q>,
    /// The leader epochs in the metadata, so that an outdated leader refuses.
    pub(crate) epochs: BTreeMap<Partition, i32>,
}

/// Asks each leader about its partitions. The request must be safe to repeat.
pub(crate) async fn ask<Q: Clone, A, F>(
    client: &Client,
    questions: &BTreeMap<Partition, Q>,
    ask: impl Fn(Questions<Q>) -> F,
) -> Result<Answers<A>, ClientError>
where
    F: Future<Output = Result<Responses<A>, ClientError>>,
{
    let mut answers = Answers::new();
    let mut open = questions.clone();
    let mut deadline = client.deadline();
    loop {
        let started = Instant::now();
        let mut topics: Vec<&str> = open.keys().map(|(topic, _)| topic.as_str()).collect();
        topics.dedup();
        let view = client.metadata(Some(&topics)).await?;
        // A leader without a majority is slow to refuse, so it is not asked again for every question.
        open.retain(|partition, _| {
            let refused = client.retries().given_up(partition, started);
            let error = refused.map(|code| explain(&view, partition, code)).filter(needs_broker);
            let Some(error) = error else { return true };
            answers.insert(partition.clone(), Err(error));
            false
        });
        let (by_leader, mut responses) = group_by_leader(&view, &open);
        for questions in by_leader.into_values() {
            // What a response leaves out was not answered.
            for partition in questions.of.keys() {
                responses.insert(partition.clone(), Err(ErrorCode::NetworkException));
            }
            match ask(questions).await {
                Err(error) if error.retriable() => {}
                other => responses.extend(other?),
            }
        }
        for (partition, response) in responses {
            let answer = response.map_err(|code| explain(&view, &partition, code));
            let is_retried = answer.as_ref().is_err_and(|error| {
                error.is_temporary() && client.may_retry(error.outage.as_ref(), started)
            });
            if !is_retried {
                open.remove(&partition);
                if let Err(error @ PartitionError { outage: Some(outage), code }) = &answer
                    && outage.has_leader
                    && needs_broker(error)
                {
                    client.retries().give_up(partition.clone(), *code, Instant::now());
                }
            }
            answers.insert(partition, answer);
        }
        if open.is_empty() || !deadline.pause().await {
            return Ok(answers);
        }
    }
}

fn needs_broker(error: &PartitionError) -> bool {
    error.outage.as_ref().is_some_and(|outage| outage.needs_broker)
}

/// The error with what the metadata says of its cause.
pub(crate) fn explain(
    view: &ClusterView,
    partition: &Partition,
    code: ErrorCode,
) -> PartitionError {
    let error = PartitionError::from(code);
    let found = view.partition(partition).filter(|_| error.is_temporary());
    PartitionError { outage: found.and_then(|found| Outage::of(view, found)), ..error }
}

/// The questions for each leader, and the errors of partitions that have none.
fn group_by_leader<Q: Clone, A>(
    view: &ClusterView,
    questions: &BTreeMap<Partition, Q>,
) -> (BTreeMap<i32, Questions<Q>>, Responses<A>) {
    let (mut by_leader, mut leaderless) = (BTreeMap::new(), Responses::new());
    for (partition, question) in questions {
        let code = match view.partition(partition) {
            Some(found) if found.leader >= 0 => {
                let asked = by_leader.entry(found.leader).or_insert_with(|| Questions {
                    leader: found.leader,
                    of: BTreeMap::new(),
                    epochs: BTreeMap::new(),
                });
                asked.of.insert(partition.clone(), question.clone());
                asked.epochs.insert(partition.clone(), found.leader_epoch);
                continue;
            }
            Some(_) => ErrorCode::LeaderNotAvailable,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        leaderless.insert(partition.clone(), Err(code));
    }
    (by_leader, leaderless)
}
