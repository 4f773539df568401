//! `ottla topic delete`: shows how much data would be lost, and deletes the topics after confirmation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_client::admin::ApplyMode;
use ottla_client::configs::{self, Resource};
use ottla_client::internal_topics::{self, SCHEMAS};
use ottla_client::metadata::ClusterView;
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST};
use ottla_client::{Client, admin};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::describe::iceberg;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;
use crate::select::{self, Selection};

/// How long the controller has to report a setting before the other brokers are asked too.
const CONTROLLER_HEAD_START: Duration = Duration::from_millis(500);

pub(super) const COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("RECORDS", "records"),
    Column::new("SIZE", "size", CellKind::Bytes),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Names or patterns with * and ?
    #[arg(required = true)]
    names: Vec<String>,
    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Clone, Debug)]
struct Item {
    name: String,
    partitions: usize,
    records: Option<i64>,
    size: Option<i64>,
    state: &'static str,
}

pub(super) async fn run(context: &Context, args: &DeleteArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut selection = select::topics_to_change(&client, &args.names).await?;
    if args.if_exists {
        selection.failures.retain(|failure| failure.code != "UNKNOWN_TOPIC_OR_PARTITION");
    }
    let mut items = plan(&client, &selection).await?;
    let report = |items: &[Item]| Report::table("topic delete", COLUMNS, rows::from_items(items));
    if items.is_empty() {
        return Ok(report(&items).with_errors(selection.failures));
    }
    if args.danger.dry_run && is_deletion_disabled(&client, &selection.view).await {
        let code = ErrorCode::TopicDeletionDisabled;
        selection
            .failures
            .extend(items.iter().map(|item| Failure::rejected(&item.name, code, None)));
        return Ok(Report { dry_run: true, ..report(&[]) }.with_errors(selection.failures));
    }
    if args.danger.dry_run
        && let Some(index) = items.iter().position(|item| item.name == SCHEMAS)
        && let Some(refusal) = schemas_refusal(&client).await
    {
        items.remove(index);
        selection.failures.push(refusal);
    }
    let (count, losses) = (items.len(), internal_losses(&items));
    let mut prompt = format!("Delete {count} {}", if count == 1 { "topic" } else { "topics" });
    let mut preview = report(&items);
    if !losses.is_empty() {
        prompt += &format!(", and lose {losses}");
        preview.notes.push(format!("warning: this loses {losses}"));
    }
    if args.danger.dry_run || !args.danger.yes {
        preview.notes.extend(table_notes(&client, &items).await);
    }
    match context.confirm(preview, args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(selection.failures)),
        Confirmation::Proceed => {}
    }
    let names: Vec<String> = items.iter().map(|item| item.name.clone()).collect();
    let results = admin::delete_topics(&client, &names).await?;
    let (mut failures, mut warnings) = (selection.failures, Vec::new());
    for result in results {
        if result.code.is_none()
            || (args.if_exists && result.code == ErrorCode::UnknownTopicOrPartition)
        {
            let warning = result.message.filter(|text| result.code.is_none() && !text.is_empty());
            warnings.extend(warning.map(|text| format!("warning: {}: {text}", result.name)));
            for item in items.iter_mut().filter(|item| item.name == result.name) {
                item.state = "deleted";
            }
        } else {
            items.retain(|item| item.name != result.name);
            let message = result.message.as_deref();
            let failure = Failure::rejected(result.name, result.code, message);
            failures.push(failure.explain_throttle(result.throttle_time_ms));
        }
    }
    Ok(warnings.into_iter().fold(report(&items), Report::note).with_errors(failures))
}

/// What the cluster loses with the internal topics among `items`.
fn internal_losses(items: &[Item]) -> String {
    let losses = items.iter().filter_map(|Item { name, .. }| {
        Some(format!("{} in the internal topic {name}", internal_topics::contents(name)?))
    });
    Vec::from_iter(losses).join(", and ")
}

/// A client that may not see the status still gets the deletion's own warning.
async fn table_notes(client: &Client, items: &[Item]) -> Vec<String> {
    let tables = iceberg::fetch(client, None).await.map(|all| all.tables).unwrap_or_default();
    let affected = tables.iter().filter(|table| items.iter().any(|item| item.name == table.topic));
    let notes = affected.map(|table| {
        let lag = table.lag_records.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string());
        format!(
            "note: {}: the Iceberg table {} stays, and gets up to 10 s to catch up; its lag is {lag}",
            table.topic, table.name
        )
    });
    notes.collect()
}

/// The schema registry forbids deleting and growing its topic alike, and only the latter can be validated.
async fn schemas_refusal(client: &Client) -> Option<Failure> {
    let wanted = [(SCHEMAS.to_owned(), 1)];
    let results = admin::create_partitions(client, &wanted, ApplyMode::ValidateOnly).await.ok()?;
    let refused = results.into_iter().find(|result| result.code == ErrorCode::PolicyViolation)?;
    Some(Failure::rejected(refused.name, refused.code, refused.message.as_deref()))
}

/// Reads `delete.topic.enable`, because DeleteTopics has no validate-only mode. False if it cannot be read.
async fn is_deletion_disabled(client: &Client, view: &ClusterView) -> bool {
    let mut lookups = FuturesUnordered::new();
    for broker in &view.brokers {
        lookups.push(async move {
            if broker.id != view.controller {
                tokio::time::sleep(CONTROLLER_HEAD_START).await;
            }
            configs::describe(client, &Resource::Broker(Some(broker.id))).await
        });
    }
    while let Some(result) = lookups.next().await {
        if matches!(&result, Err(error) if error.retriable()) {
            continue;
        }
        return result.unwrap_or_default().iter().any(|entry| {
            entry.name == "delete.topic.enable"
                && entry.value.as_deref().is_some_and(|value| value.eq_ignore_ascii_case("false"))
        });
    }
    false
}

async fn plan(client: &Arc<Client>, selection: &Selection) -> Result<Vec<Item>, Failure> {
    let partitions = |time: i64| -> BTreeMap<_, _> {
        let topics = selection.topics.iter();
        topics
            .flat_map(|topic| {
                // Leaderless partitions cannot report their offsets.
                let led = topic.partitions.iter().filter(|partition| partition.leader >= 0);
                led.map(move |info| ((topic.name.clone(), info.index), time))
            })
            .collect()
    };
    let isolation = Isolation::ReadUncommitted;
    let starts = offsets::list(client, &partitions(EARLIEST), isolation).await?;
    let ends = offsets::list(client, &partitions(LATEST), isolation).await?;
    let sizes = admin::leader_sizes(client, &selection.view).await.ok();
    let items = selection.topics.iter().map(|topic| {
        let key = |index: i32| (topic.name.clone(), index);
        let records = topic.partitions.iter().map(|partition| {
            let at = |results: &offsets::OffsetResults| {
                results.get(&key(partition.index))?.as_ref().ok().map(|found| found.offset)
            };
            Some(at(&ends)? - at(&starts)?)
        });
        Item {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            records: records.sum(),
            size: sizes.as_ref().and_then(|sizes| {
                topic.partitions.iter().map(|p| sizes.get(&key(p.index)).copied()).sum()
            }),
            state: "would be deleted",
        }
    });
    Ok(items.collect())
}
