//! The transactions page: lists transactions with their start time and the groups that they block, and aborts
//! one on request.
//!
//! This module writes no transaction markers. It aborts with InitProducerId for the same transactional id,
//! which ends the previous producer's open transaction as an application restart does.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::transactions::{self, TransactionView};
use ottla_client::{CoordinatorKey, find_coordinator};
use ottla_protocol::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::offsets::stable_offsets;
use crate::sample::{Sample, TopicPartition};

/// Further transactions of a broker are counted, but not shown.
const SHOWN_MAX: usize = 500;
const TIMEOUT_MS: i32 = 60_000;
/// The states in which a transaction blocks `read_committed` consumers.
const OPEN_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// An open transaction; times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenTxn {
    pub(crate) name: String,
    pub(crate) started: Option<i64>,
    /// When the transaction times out and is aborted.
    pub(crate) expires: Option<i64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct TransactionArgs {
    name: String,
}

/// Returns the transactions' states, each broker's open ones first, the total count, and whether a
/// coordinator is missing from both.
async fn describe_all(
    context: &QueryContext,
    sample: &Sample,
    filter: &[String],
) -> Result<(Vec<TransactionView>, usize, bool), ConsoleError> {
    let listed = sample.brokers.iter().map(|broker| async move {
        Some((broker.id, transactions::list_at(&context.user, broker.id, filter).await.ok()?))
    });
    let (mut all, mut count) = (Vec::new(), 0);
    let listed = join_all(listed).await;
    let incomplete =
        listed.iter().any(Option::is_none) || sample.has_offline_partition("__transaction_state");
    for (node, mut states) in listed.into_iter().flatten() {
        count += states.len();
        // Open transactions come first.
        states.sort_by_key(|txn| is_completed(&txn.state));
        states.truncate(SHOWN_MAX);
        let ids: Vec<_> = states.iter().map(|txn| txn.id.as_str()).collect();
        if ids.is_empty() {
            continue;
        }
        let described = transactions::describe_at(&context.user, node, &ids).await?;
        all.extend(described.into_iter().flatten());
    }
    Ok((all, count, incomplete))
}

fn start_time(txn: &TransactionView) -> Option<i64> {
    let started = txn.started;
    (started > 0 && !is_completed(&txn.state)).then_some(started)
}

pub(crate) async fn list(context: &QueryContext) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let (states, count, incomplete) = describe_all(context, &sample, &[]).await?;
    let open = Vec::from_iter(states.iter().flat_map(open_partitions));
    let stable = stable_offsets(&context.user, &sample, &open).await;
    let mut rows = Vec::with_capacity(states.len());
    for txn in states {
        let is_over = is_completed(&txn.state);
        let partitions = blocked_partitions(&sample, &stable, &open_partitions(&txn));
        rows.push(json!({
            "name": txn.id,
            "state": txn.state.as_str(),
            "over": is_over,
            "since": start_time(&txn),
            "timeout_ms": txn.timeout_ms,
            "producer": txn.producer.to_string(),
            "epoch": txn.epoch,
            "places": partitions,
        }));
    }
    rows.sort_by_key(|row| (row["over"].as_bool(), row["since"].as_i64()));
    Ok(json!({ "count": count, "rows": rows, "at": sample.time, "incomplete": incomplete }))
}

/// Returns the open transactions, each with the partitions that it blocks.
pub(crate) async fn list_open(
    context: &QueryContext,
    sample: &Sample,
) -> Result<Vec<(Vec<TopicPartition>, OpenTxn)>, ConsoleError> {
    let (states, ..) = describe_all(context, sample, &OPEN_STATES.map(str::to_owned)).await?;
    let open = states.into_iter().map(|txn| {
        let partitions = txn.partitions.iter().map(|(topic, index)| (Arc::from(&**topic), *index));
        let started = start_time(&txn);
        let expires = started.map(|started| started + i64::from(txn.timeout_ms));
        (partitions.collect(), OpenTxn { name: txn.id, started, expires })
    });
    Ok(open.collect())
}

fn is_completed(state: &str) -> bool {
    matches!(state, "Empty" | "CompleteCommit" | "CompleteAbort" | "Dead")
}

/// For each partition, the number of records beyond the last stable offset and the groups that have reached
/// that offset.
fn blocked_partitions(
    sample: &Sample,
    stable: &BTreeMap<TopicPartition, i64>,
    partitions: &[TopicPartition],
) -> Vec<Value> {
    let visible = partitions.iter().filter(|(topic, _)| sample.topics.contains_key(topic));
    let blocked = visible.map(|key| {
        let stable = stable.get(key).copied();
        let records = sample.end(key).zip(stable).map(|(end, stable)| (end - stable).max(0));
        let is_blocked = |(partition, offset): &(TopicPartition, i64)| {
            partition == key && stable.is_some_and(|stable| *offset >= stable)
        };
        let groups = sample.groups.iter().filter(|(_, group)| group.commits.iter().any(is_blocked));
        let groups: Vec<&str> = groups.map(|(name, _)| &**name).take(20).collect();
        json!({ "topic": *key.0, "partition": key.1, "records": records, "groups": groups })
    });
    blocked.collect()
}

fn open_partitions(txn: &TransactionView) -> Vec<TopicPartition> {
    let open = txn.partitions.iter().filter(|_| !is_completed(&txn.state));
    open.map(|(topic, index)| (Arc::from(&**topic), *index)).collect()
}

/// Aborts the open transaction of a transactional id and fences its producer.
pub(crate) async fn abort(
    context: &QueryContext,
    args: TransactionArgs,
) -> Result<Value, ConsoleError> {
    let node = find_coordinator(&context.user, CoordinatorKey::Transaction(&args.name)).await??;
    match transactions::fence_at(&context.user, node, &args.name, TIMEOUT_MS).await? {
        // The page does not wait for an abort that is in progress.
        ErrorCode::None | ErrorCode::ConcurrentTransactions => Ok(json!({})),
        code => Err(code.into()),
    }
}
