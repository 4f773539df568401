//! `ottla txn hanging`: finds open transactions that no coordinator will complete.
//!
//! It only detects them; `ottla txn abort` ends them.
//! Invariant: a transaction that a coordinator still tracks is not hanging, however old it is. Neither is one
//! that a mirror copied, because its coordinator is on the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use ottla_client::Client;
use ottla_client::offsets::Partition;
use ottla_client::transactions::{self, ActiveProducer, TransactionView};
use ottla_mirroring_model::admin::{Request, Response};
use serde::Serialize;

use super::find_transaction;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::values::parsers;
use crate::{mirror, rows, select};

/// The command must also work without a controller.
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch"),
    Column::number("OPEN-FROM", "open_from"),
    Column::new("SILENT-FOR", "silent_for_ms", CellKind::Millis),
    Column::text("TRANSACTIONAL-ID", "transactional_id"),
];

#[derive(Args, Debug)]
pub(crate) struct HangingArgs {
    /// Topics or patterns with * and ?; all topics by default
    topics: Vec<String>,
    /// Minimum time since the last write; use at least the brokers' transaction.max.timeout.ms
    #[arg(long, value_name = "SPAN", default_value = "15m", value_parser = parsers::parse_duration)]
    older_than: Duration,
}

#[derive(Serialize, Debug, PartialEq, Eq)]
struct Item {
    topic: String,
    partition: i32,
    producer: i64,
    epoch: i32,
    open_from: i64,
    silent_for_ms: i64,
    /// The producer's transactional id, which has since moved on to another transaction.
    transactional_id: Option<String>,
}

pub(super) async fn run(context: &Context, args: &HangingArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let selection = select::topics(&client, &args.topics).await?;
    let mut failures = selection.failures;
    let partitions: Vec<Partition> = selection
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|info| (topic.name.clone(), info.index)))
        .collect();
    let now = Context::clock().now_ms;
    let min_idle_ms = i64::try_from(args.older_than.as_millis()).unwrap_or(i64::MAX);
    let mut idle: Vec<(Partition, ActiveProducer)> = Vec::new();
    for (partition, result) in transactions::describe_producers(&client, &partitions).await? {
        match result {
            Ok(found) => {
                let is_idle = |state: &ActiveProducer| {
                    state.txn_start_offset >= 0 && now - state.last_timestamp > min_idle_ms
                };
                let found = found.into_iter().filter(is_idle);
                idle.extend(found.map(|state| (partition.clone(), state)));
            }
            Err(code) => failures.push(Failure::partition(&partition, code)),
        }
    }
    let mut owners = BTreeMap::new();
    if !idle.is_empty() {
        // An offline coordinator may still track these transactions.
        if let Some(failure) =
            crate::coordinators::TRANSACTIONS.incomplete_list_failure(&client).await?
        {
            return Err(failure);
        }
        let producers = BTreeSet::from_iter(idle.iter().map(|(_, state)| state.producer));
        let mut candidates = transactions::list(&client, &[]).await?;
        candidates.retain(|listed| producers.contains(&listed.producer));
        let mut views = transactions::describe_listed(&client, &candidates).await;
        for listed in candidates {
            let view = match views.remove(&listed.id) {
                None => ignore_not_found(find_transaction(&client, &listed.id).await)?,
                known => known,
            };
            if let Some(view) = view {
                owners.insert(listed.producer, view);
            }
        }
    }
    let hanging = idle.into_iter().filter_map(|(partition, state)| {
        let owner = owners.get(&state.producer);
        (!is_tracked(owner, &partition)).then(|| Item {
            topic: partition.0,
            partition: partition.1,
            producer: state.producer,
            epoch: state.epoch,
            open_from: state.txn_start_offset,
            silent_for_ms: now - state.last_timestamp,
            transactional_id: owner.map(|view| view.id.clone()),
        })
    });
    let mut items: Vec<Item> = hanging.collect();
    let doubt = remove_mirrored(&client, &mut items).await;
    let mut report = Report::table("txn hanging", COLUMNS, rows::from_items(&items));
    report.condition_failed = !items.is_empty();
    report.notes.extend(items.first().map(abort_hint));
    report.notes.extend(doubt);
    Ok(report.with_errors(failures))
}

fn abort_hint(first: &Item) -> String {
    format!(
        "these transactions block read_committed consumers; `ottla txn abort --partition {}:{}` \
         aborts the first",
        first.topic, first.partition
    )
}

/// Removes the transactions in read-only mirror partitions. Returns a note if those are unknown.
async fn remove_mirrored(client: &Client, items: &mut Vec<Item>) -> Option<String> {
    if items.is_empty() {
        return None;
    }
    let request = Request::Status { mirror: None, is_fresh: false };
    let mirrors = match tokio::time::timeout(MIRRORS_TIMEOUT, mirror::call(client, &request)).await
    {
        Ok(Ok(Response::Status(mirrors))) => mirrors,
        Ok(Err(failure)) if failure.code == "UNSUPPORTED" => return None,
        _ => {
            let note = "cannot list the mirrors; a transaction in a read-only mirror topic \
                        belongs to its source";
            return Some(note.to_owned());
        }
    };
    let mut read_only = BTreeSet::new();
    for topic in mirrors.iter().flat_map(|mirror| &mirror.topics) {
        let copied = topic.partitions.iter().filter(|status| status.cutover.is_none());
        read_only.extend(copied.map(|status| (topic.name.clone(), status.partition)));
    }
    items.retain(|item| !read_only.contains(&(item.topic.clone(), item.partition)));
    None
}

/// Maps "not found" to `None`, because the id may have expired since it was listed. Other errors are
/// returned: an unresponsive coordinator may still track the transaction, so it cannot be reported as
/// hanging.
fn ignore_not_found(
    found: Result<TransactionView, Failure>,
) -> Result<Option<TransactionView>, Failure> {
    match found {
        Ok(view) => Ok(Some(view)),
        Err(failure) if failure.code == "TRANSACTIONAL_ID_NOT_FOUND" => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Whether the coordinator's current transaction includes this partition.
fn is_tracked(owner: Option<&TransactionView>, partition: &Partition) -> bool {
    owner.is_some_and(|view| view.partitions.contains(partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_that_the_coordinator_tracks_is_not_hanging() {
        let partition = |index: i32| ("t".to_owned(), index);
        let view = TransactionView { partitions: vec![partition(1)], ..TransactionView::default() };
        assert!(is_tracked(Some(&view), &partition(1)));
        assert!(
            !is_tracked(Some(&view), &partition(0)),
            "the partition is not in the current transaction"
        );
        assert!(!is_tracked(None, &partition(1)), "no coordinator knows the producer");
    }

    #[test]
    fn a_coordinator_timeout_is_not_treated_as_not_found() {
        let unknown = Failure::item("x", "TRANSACTIONAL_ID_NOT_FOUND", "there is no such id");
        assert_eq!(ignore_not_found(Err(unknown)), Ok(None));
        assert!(ignore_not_found(Err(Failure::item("x", "TIMED_OUT", "no answer"))).is_err());
    }
}
