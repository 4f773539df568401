//! `ottla txn abort`: aborts transactions after confirmation.
//!
//! It goes through the coordinator, or writes an abort marker to a partition that the coordinator no longer
//! tracks.

use std::sync::Arc;

use clap::Args;
use ottla_client::Client;
use ottla_client::offsets::Partition;
use ottla_client::transactions::{self, ActiveProducer};
use serde::Serialize;

use super::find_transaction;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;
use crate::select::{self, PartitionSelector, item_failure};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TRANSACTIONAL-ID", "transactional_id"),
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch"),
    Column::new("OPEN-FOR", "open_for_ms", CellKind::Millis),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct AbortArgs {
    /// Abort the open transactions of these ids and fence their producers
    #[arg(value_name = "TRANSACTIONAL-ID", required_unless_present = "partition")]
    ids: Vec<String>,
    /// Write an abort marker to this partition only; for transactions that `ottla txn hanging` shows
    #[arg(long, value_name = "TOPIC:PARTITION", conflicts_with = "ids")]
    partition: Option<String>,
    /// The producer id, if the partition has several open transactions
    #[arg(long, value_name = "ID", requires = "partition")]
    producer: Option<i64>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Clone, Debug)]
struct Item {
    transactional_id: Option<String>,
    topic: Option<String>,
    partition: Option<i32>,
    producer: i64,
    epoch: i32,
    open_for_ms: Option<i64>,
    state: &'static str,
}

fn report(items: &[Item]) -> Report {
    Report::table("txn abort", COLUMNS, rows::from_items(items))
}

pub(super) async fn run(context: &Context, args: &AbortArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    match &args.partition {
        Some(text) => abort_by_marker(context, args, &client, text).await,
        None => abort_by_coordinator(context, args, &client).await,
    }
}

async fn abort_by_coordinator(
    context: &Context,
    args: &AbortArgs,
    client: &Arc<Client>,
) -> Result<Report, Failure> {
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for id in &args.ids {
        match find_transaction(client, id).await {
            Ok(view) if !view.is_open() => {
                let message =
                    format!("no transaction is open for this id; its state is {}", view.state);
                failures.push(Failure::item(id, "INVALID_TXN_STATE", message));
            }
            Ok(view) => items.push(Item {
                transactional_id: Some(view.id),
                topic: None,
                partition: None,
                producer: view.producer,
                epoch: view.epoch.into(),
                open_for_ms: Some((Context::clock().now_ms - view.started).max(0)),
                state: "would be aborted",
            }),
            Err(failure) => failures.push(failure),
        }
    }
    if items.is_empty() {
        return Ok(report(&items).with_errors(failures));
    }
    let prompt = format!("Abort {} transactions", items.len());
    match context.confirm(report(&items), args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(failures)),
        Confirmation::Proceed => {}
    }
    let mut done = Vec::new();
    for item in items {
        let id = item.transactional_id.clone().unwrap_or_default();
        match transactions::fence(client, &id).await {
            Ok(()) => done.push(Item { state: "aborted", ..item }),
            Err(error) => failures.push(item_failure(&id, error)),
        }
    }
    Ok(report(&done).with_errors(failures))
}

async fn abort_by_marker(
    context: &Context,
    args: &AbortArgs,
    client: &Arc<Client>,
    text: &str,
) -> Result<Report, Failure> {
    let partition = select_partition(client, text).await?;
    let found = transactions::describe_producers(client, std::slice::from_ref(&partition)).await?;
    let found = match found.into_iter().next() {
        Some((_, Ok(found))) => found,
        Some((_, Err(code))) => return Err(Failure::partition(&partition, code)),
        None => Vec::new(),
    };
    let is_match = |state: &ActiveProducer| {
        state.txn_start_offset >= 0 && args.producer.is_none_or(|id| id == state.producer)
    };
    let open: Vec<ActiveProducer> = found.into_iter().filter(is_match).collect();
    let target = format!("{}-{}", partition.0, partition.1);
    let state = match &open[..] {
        [one] => *one,
        [] => {
            return Err(Failure::item(
                target,
                "INVALID_TXN_STATE",
                "no transaction is open on this partition",
            ));
        }
        several => {
            let ids: Vec<String> = several.iter().map(|one| one.producer.to_string()).collect();
            let message =
                format!("producers {} have open transactions on this partition", ids.join(", "));
            let failure = Failure::item(target, "SEVERAL_TRANSACTIONS", message);
            return Err(failure.fix("choose one with --producer"));
        }
    };
    let item = Item {
        transactional_id: None,
        topic: Some(partition.0.clone()),
        partition: Some(partition.1),
        producer: state.producer,
        epoch: state.epoch,
        open_for_ms: Some((Context::clock().now_ms - state.last_timestamp).max(0)),
        state: "would be aborted",
    };
    let plan = report(std::slice::from_ref(&item));
    let prompt = format!("Abort the open transaction of producer {} on {target}", state.producer);
    match context.confirm(plan, args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(*preview),
        Confirmation::Proceed => {}
    }
    let aborted = transactions::abort_on_partition(client, &partition, &state).await?;
    aborted.map_err(|error| Failure::partition(&partition, error))?;
    Ok(report(&[Item { state: "aborted", ..item }]))
}

async fn select_partition(client: &Arc<Client>, text: &str) -> Result<Partition, Failure> {
    let wanted = PartitionSelector::parse(text)?;
    let selection = select::topics_to_change(client, std::slice::from_ref(&wanted.topic)).await?;
    if let Some(failure) = selection.failures.into_iter().next() {
        return Err(failure);
    }
    let found = select::partitions(&selection.topics, std::slice::from_ref(&wanted))?;
    match <[Partition; 1]>::try_from(found) {
        Ok([partition]) => Ok(partition),
        Err(_) => {
            Err(Failure::usage(format!("--partition {text}: write exactly one TOPIC:PARTITION")))
        }
    }
}
