//! `ottla txn describe`: shows a transactional id and the partitions of its open transaction. Read-only.

use clap::Args;
use serde::Serialize;

use super::find_transaction;
use super::list::{self, COLUMNS};
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::rows;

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
