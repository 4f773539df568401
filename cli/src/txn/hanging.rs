//! `ottla txn hanging`: open transactions that nobody will end.
//!
//! Owns: the judgement. Never: ends one (`abort` does). Invariant: what a coordinator still has in hand
//! is not hanging, however long it takes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use ottla_client::offsets::Partition;
use ottla_client::transactions::{self, ActiveProducer, TransactionView};
use serde::Serialize;

use super::existing;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Kind, Report};
use crate::{rows, select};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch"),
    Column::number("OPEN-FROM", "open_from"),
    Column::of("SILENT-FOR", "silent_for_ms", Kind::Millis),
    Column::text("TRANSACTIONAL-ID", "transactional_id"),
];

#[derive(Args, Debug)]
pub(crate) struct HangingArgs {
    /// Topics or patterns with * and ?; all when there is none
    topics: Vec<String>,
    /// How long nothing was written: at least the brokers' transaction.max.timeout.ms
    #[arg(long, value_name = "SPAN", default_value = "15m", value_parser = crate::args::span)]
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
    /// Under which its producer writes something else by now.
    transactional_id: Option<String>,
}

pub(super) async fn run(context: &Context, args: &HangingArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let selection = select::topics(&client, &args.topics).await?;
    let mut failures = selection.failures;
    let partitions: Vec<Partition> = selection
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|of| (topic.name.clone(), of.index)))
        .collect();
    let now = Context::clock().now_ms;
    let least = i64::try_from(args.older_than.as_millis()).unwrap_or(i64::MAX);
    let mut late: Vec<(Partition, ActiveProducer)> = Vec::new();
    for (partition, answer) in transactions::producers(&client, &partitions).await? {
        match answer {
            Ok(found) => {
                let is_late = |state: &ActiveProducer| {
                    state.open_from >= 0 && now - state.last_timestamp > least
                };
                let found = found.into_iter().filter(is_late);
                late.extend(found.map(|state| (partition.clone(), state)));
            }
            Err(code) => failures.push(Failure::partition(&partition, code)),
        }
    }
    let mut owners = BTreeMap::new();
    if !late.is_empty() {
        // An offline coordinator may still have these transactions in hand.
        if let Some(gap) = crate::coordinators::TRANSACTIONS.gap(&client).await? {
            return Err(gap);
        }
        for listed in transactions::list(&client, &[]).await? {
            if !late.iter().any(|(_, state)| state.producer == listed.producer) {
                continue;
            }
            if let Some(view) = known(existing(&client, &listed.id).await)? {
                owners.insert(listed.producer, view);
            }
        }
    }
    let hanging = late.into_iter().filter_map(|(partition, state)| {
        let owner = owners.get(&state.producer);
        (!is_in_hand(owner, &partition)).then(|| Item {
            topic: partition.0,
            partition: partition.1,
            producer: state.producer,
            epoch: state.epoch,
            open_from: state.open_from,
            silent_for_ms: now - state.last_timestamp,
            transactional_id: owner.map(|view| view.id.clone()),
        })
    });
    let items: Vec<Item> = hanging.collect();
    let mut report = Report::table("txn hanging", COLUMNS, rows::all(&items));
    report.condition_failed = !items.is_empty();
    if let Some(first) = items.first() {
        report.notes.push(format!(
            "readers of committed records wait there; `ottla txn abort --partition {}:{}` ends the first",
            first.topic, first.partition
        ));
    }
    Ok(report.with_errors(failures))
}

/// What a coordinator knows of an id, which may have expired since it was listed. One that does not answer
/// may have the transaction in hand: nothing is said of it then.
fn known(found: Result<TransactionView, Failure>) -> Result<Option<TransactionView>, Failure> {
    match found {
        Ok(view) => Ok(Some(view)),
        Err(failure) if failure.code == "TRANSACTIONAL_ID_NOT_FOUND" => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Whether the coordinator knows that this partition waits for an end.
fn is_in_hand(owner: Option<&TransactionView>, partition: &Partition) -> bool {
    owner.is_some_and(|view| view.partitions.contains(partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_coordinator_has_in_hand_does_not_hang() {
        let partition = |index: i32| ("t".to_owned(), index);
        let view = TransactionView { partitions: vec![partition(1)], ..TransactionView::default() };
        assert!(is_in_hand(Some(&view), &partition(1)));
        assert!(!is_in_hand(Some(&view), &partition(0)), "its producer has gone on without it");
        assert!(!is_in_hand(None, &partition(1)), "nobody knows the producer any more");
    }

    #[test]
    fn a_coordinator_that_does_not_answer_knows_something() {
        let unknown = Failure::item("x", "TRANSACTIONAL_ID_NOT_FOUND", "there is no such id");
        assert_eq!(known(Err(unknown)), Ok(None));
        assert!(known(Err(Failure::item("x", "TIMED_OUT", "no answer"))).is_err());
    }
}
