//! `ottla txn describe`: shows a transactional id and the partitions of its open transaction. Read-only.

use clap::Args;
use serde::Serialize;

use super::{find_transaction, list};
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;

/// The columns of `txn list`, with the epoch and the timeout always shown: they explain a fenced producer.
pub(super) const COLUMNS: &[Column] = &[
    Column::text("TRANSACTIONAL-ID", "transactional_id"),
    Column::text("STATE", "state"),
    Column::new("OPEN-FOR", "open_for_ms", CellKind::Millis),
    Column::number("PARTITIONS", "partition_count"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch"),
    Column::new("TIMEOUT", "timeout_ms", CellKind::Millis),
    Column::number("COORDINATOR", "coordinator").wide(),
];

const PARTITION_COLUMNS: &[Column] =
    &[Column::text("TOPIC", "topic"), Column::number("PARTITION", "partition")];

#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    #[arg(required = true, value_name = "TRANSACTIONAL-ID")]
    ids: Vec<String>,
}

#[derive(Serialize, Debug)]
struct Item {
    #[serde(flatten)]
    summary: list::Item,
    partitions: Vec<PartitionItem>,
}

#[derive(Serialize, Debug)]
struct PartitionItem {
    topic: String,
    partition: i32,
}

pub(super) async fn run(context: &Context, args: &DescribeArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for id in &args.ids {
        match find_transaction(&client, id).await {
            Ok(view) => {
                let summary = list::Item::new(&view, Context::clock().now_ms);
                let partitions = view.partitions.into_iter();
                let partitions =
                    partitions.map(|(topic, partition)| PartitionItem { topic, partition });
                items.push((id, Item { summary, partitions: partitions.collect() }));
            }
            Err(failure) => failures.push(failure),
        }
    }
    let all: Vec<&Item> = items.iter().map(|(_, item)| item).collect();
    let mut report = Report::table("txn describe", COLUMNS, rows::from_items(&all));
    for (id, item) in &items {
        let title = format!("Partitions of {id}");
        report = report.with_view(title, PARTITION_COLUMNS, rows::from_items(&item.partitions));
    }
    Ok(report.with_errors(failures))
}
