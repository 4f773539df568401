//! `ottla txn list`: prints one row per transactional id. `txn describe` shows the same row. Read-only.

use clap::Args;
use ottla_client::transactions::{self, TransactionView};
use serde::Serialize;

use super::find_transaction;
use crate::context::Context;
use crate::failure::Failure;
use crate::glob::Glob;
use crate::output::{CellKind, Column, Report};
use crate::rows;
use crate::values::parsers;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TRANSACTIONAL-ID", "transactional_id"),
    Column::text("STATE", "state"),
    Column::new("OPEN-FOR", "open_for_ms", CellKind::Millis),
    Column::number("PARTITIONS", "partition_count"),
    Column::number("PRODUCER", "producer"),
    Column::number("EPOCH", "epoch").wide(),
    Column::new("TIMEOUT", "timeout_ms", CellKind::Millis).wide(),
    Column::number("COORDINATOR", "coordinator").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Ids or patterns with * and ?; all ids by default
    ids: Vec<String>,
    /// Only transactions in these states, such as Ongoing
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    /// Only transactions that have been open longer than this, such as 5m
    #[arg(long, value_name = "SPAN", value_parser = parsers::parse_duration)]
    older_than: Option<std::time::Duration>,
}

#[derive(Serialize, Clone, Debug)]
pub(super) struct Item {
    transactional_id: String,
    pub(super) state: String,
    /// `None` if no transaction is open.
    pub(super) open_for_ms: Option<i64>,
    partition_count: usize,
    producer: i64,
    epoch: i16,
    timeout_ms: i32,
    coordinator: i32,
}

impl Item {
    pub(super) fn new(view: &TransactionView, now_ms: i64) -> Self {
        Self {
            transactional_id: view.id.clone(),
            state: view.state.clone(),
            open_for_ms: view.is_open().then(|| (now_ms - view.started).max(0)),
            partition_count: view.partitions.len(),
            producer: view.producer,
            epoch: view.epoch,
            timeout_ms: view.timeout_ms,
            coordinator: view.coordinator,
        }
    }
}

pub(super) async fn run(context: &Context, args: &ListArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let globs: Vec<Glob> = args.ids.iter().map(|id| Glob::new(id)).collect();
    let mut chosen = transactions::list(&client, &args.state).await?;
    chosen.retain(|entry| {
        globs.is_empty() || globs.iter().any(|glob| glob.matches(entry.id.as_bytes()))
    });
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    let mut views = transactions::describe_listed(&client, &chosen).await;
    for listed in chosen {
        let view = match views.remove(&listed.id) {
            Some(view) => Ok(view),
            None => find_transaction(&client, &listed.id).await,
        };
        match view {
            Ok(view) => items.push(Item::new(&view, Context::clock().now_ms)),
            // The id has expired since it was listed.
            Err(failure) if failure.code == "TRANSACTIONAL_ID_NOT_FOUND" => {}
            Err(failure) => failures.push(failure),
        }
    }
    if let Some(span) = args.older_than {
        let min_open_ms = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        items.retain(|item| item.open_for_ms.is_some_and(|open| open > min_open_ms));
    }
    let mut report = Report::table("txn list", COLUMNS, rows::from_items(&items));
    let incomplete = crate::coordinators::TRANSACTIONS.incomplete_list_failure(&client).await?;
    report.notes.extend(incomplete.as_ref().map(Failure::warning));
    Ok(report.with_errors(failures))
}
