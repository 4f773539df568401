//! `ottla txn producers`: prints one row per active producer of a partition. Read-only.

use clap::Args;
use ottla_client::transactions;
use serde::Serialize;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;
use crate::select::{self, PartitionSelector};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch"),
    Column::number("OPEN-FROM", "open_from"),
    Column::new("LAST-WRITE", "last_write", CellKind::Time),
    Column::number("LAST-SEQUENCE", "last_sequence").wide(),
    Column::number("COORDINATOR-EPOCH", "coordinator_epoch").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct ProducersArgs {
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// Only producers with an open transaction
    #[arg(long)]
    open: bool,
}

#[derive(Serialize, Debug)]
struct Item {
    topic: String,
    partition: i32,
    producer: i64,
    epoch: i32,
    /// The first offset of the open transaction.
    open_from: Option<i64>,
    last_write: i64,
    last_sequence: i32,
    coordinator_epoch: Option<i32>,
}

pub(super) async fn run(context: &Context, args: &ProducersArgs) -> Result<Report, Failure> {
    let wanted = PartitionSelector::parse_all(&args.topics)?;
    let client = context.client().await?;
    let names: Vec<String> = wanted.iter().map(|wanted| wanted.topic.clone()).collect();
    let selection = select::topics(&client, &names).await?;
    let partitions = select::partitions(&selection.topics, &wanted)?;
    let mut failures = selection.failures;
    let mut items = Vec::new();
    for ((topic, partition), result) in
        transactions::describe_producers(&client, &partitions).await?
    {
        let mut found = match result {
            Ok(found) => found,
            Err(code) => {
                failures.push(Failure::partition(&(topic, partition), code));
                continue;
            }
        };
        found.retain(|state| !args.open || state.txn_start_offset >= 0);
        found.sort_by_key(|state| state.producer);
        items.extend(found.into_iter().map(|state| Item {
            topic: topic.clone(),
            partition,
            producer: state.producer,
            epoch: state.epoch,
            open_from: (state.txn_start_offset >= 0).then_some(state.txn_start_offset),
            last_write: state.last_timestamp,
            last_sequence: state.last_sequence,
            coordinator_epoch: (state.coordinator_epoch >= 0).then_some(state.coordinator_epoch),
        }));
    }
    Ok(Report::table("txn producers", COLUMNS, rows::from_items(&items)).with_errors(failures))
}
