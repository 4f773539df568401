//! `ottla topic trim`: shows which records lie before a position, and deletes them after confirmation.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Args;
use ottla_client::configs::{self, Resource};
use ottla_client::metadata::TopicView;
use ottla_client::offsets::Partition;
use ottla_client::{Client, admin};
use serde::Serialize;

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::position::{Bounds, Position, is_far_ahead, may_be_time, parse_position};
use crate::select::PartitionSelector;
use crate::{offset_bounds, rows, select, units};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("START", "start"),
    Column::number("NEW-START", "new_start"),
    Column::number("END", "end"),
    Column::number("DELETED", "deleted"),
];

#[derive(Args, Debug)]
pub(crate) struct TrimArgs {
    /// TOPIC or TOPIC:PARTITIONS
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topic: String,
    /// The first record to keep: an offset, +N, -N, end, or @TIME (local time unless it has a UTC offset)
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true)]
    before: String,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Clone, Debug)]
struct Item {
    topic: String,
    partition: i32,
    start: i64,
    new_start: i64,
    end: i64,
    deleted: i64,
}

pub(super) async fn run(context: &Context, args: &TrimArgs) -> Result<Report, Failure> {
    let clock = Context::clock();
    let position = parse_position(&args.before, &clock).map_err(Failure::usage)?;
    let wanted = PartitionSelector::parse(&args.topic)?;
    let client = context.client().await?;
    let selection = select::topics_to_change(&client, std::slice::from_ref(&wanted.topic)).await?;
    let partitions = select::partitions(&selection.topics, std::slice::from_ref(&wanted))?;
    let (partitions, compacted) = filter_deletable(&client, &selection.topics, partitions).await;
    let (items, mut failures) = plan(&client, &partitions, position).await?;
    failures.extend(compacted);
    failures.extend(selection.failures);
    let report = |items: &[Item]| {
        Report::table("topic trim", COLUMNS, rows::from_items(items))
            .with_time_note(position, &clock)
    };
    let affected: Vec<&Item> = items.iter().filter(|item| item.deleted > 0).collect();
    if affected.is_empty() {
        let note = "there are no records before that position; nothing to do";
        let empty = report(&items).with_errors(failures);
        return Ok(if empty.errors.is_empty() { empty.note(note) } else { empty });
    }
    let records: i64 = affected.iter().map(|item| item.deleted).sum();
    let prompt = format!("Delete {records} records");
    match context.confirm(report(&items), args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(failures)),
        Confirmation::Proceed => {}
    }
    let before = affected.iter().map(|item| ((item.topic.clone(), item.partition), item.new_start));
    let results = admin::delete_records(&client, &before.collect()).await?;
    let mut done = Vec::new();
    for item in &items {
        let partition = (item.topic.clone(), item.partition);
        match results.get(&partition) {
            Some(Ok(low)) => done.push(Item { new_start: *low, ..item.clone() }),
            Some(Err(error)) => failures.push(Failure::partition(&partition, error.clone())),
            None => done.push(item.clone()),
        }
    }
    Ok(report(&done).with_errors(failures))
}

/// Filters out compact-only topics, because brokers reject them without giving the reason.
async fn filter_deletable(
    client: &Client,
    views: &[TopicView],
    mut partitions: Vec<Partition>,
) -> (Vec<Partition>, Vec<Failure>) {
    let topics: BTreeSet<String> = partitions.iter().map(|(topic, _)| topic.clone()).collect();
    let mut failures = Vec::new();
    for topic in topics {
        // A client that may not describe configs may still delete records, so let the broker decide.
        let Ok(entries) = configs::describe(client, &Resource::Topic(topic.clone())).await else {
            continue;
        };
        let policy = entries.into_iter().find(|entry| entry.name == "cleanup.policy");
        let Some(policy) = policy.and_then(|entry| entry.value) else { continue };
        // Brokers also allow the deletion if the policy is empty.
        if policy.is_empty() || policy.split(',').any(|part| part.trim() == "delete") {
            continue;
        }
        partitions.retain(|(name, _)| *name != topic);
        let message = format!(
            "its cleanup.policy is \"{policy}\"; records can only be deleted where it has \"delete\""
        );
        let is_internal = views.iter().any(|view| view.name == topic && view.internal);
        let fix = policy_fix(&topic, is_internal);
        failures.push(Failure::item(topic, "POLICY_VIOLATION", message).fix(fix));
    }
    (partitions, failures)
}

/// The advice for a compact-only topic. Retention on a system topic would delete state that is still in use.
fn policy_fix(topic: &str, is_internal: bool) -> String {
    let instead = match topic {
        "__consumer_offsets" => "remove unused offsets with `ottla group delete`",
        "_schemas" => "remove unused schemas with `ottla schema delete`",
        _ if is_internal => "compaction removes what is no longer needed",
        _ => {
            return format!(
                "ottla topic set {topic} cleanup.policy+=delete (then retention.ms and \
                 retention.bytes apply, too)"
            );
        }
    };
    format!("keep this policy, because the cluster needs the topic's old records; {instead}")
}

async fn plan(
    client: &Arc<Client>,
    partitions: &[Partition],
    position: Position,
) -> Result<(Vec<Item>, Vec<Failure>), Failure> {
    let (found, mut failures) = offset_bounds::fetch(client, partitions, Some(position)).await?;
    let longest = found.iter().map(|(_, bounds)| bounds.end - bounds.start).max().unwrap_or(0);
    let now_ms = Context::clock().now_ms;
    let with_records = found.iter().filter(|(_, bounds)| bounds.start < bounds.end);
    let refused = Vec::from_iter(with_records.filter_map(|((topic, partition), bounds)| {
        let (code, message, fix) = beyond_end(position, *bounds, longest, now_ms)?;
        let fix = format!("nothing was deleted; {fix}, or delete all records with --before end");
        Some(Failure::item(format!("{topic}:{partition}"), code, message).fix(fix))
    }));
    // A position that is a mistake in one partition is probably one in the others too.
    if !refused.is_empty() {
        failures.extend(refused);
        return Ok((Vec::new(), failures));
    }
    let items = found.into_iter().map(|((topic, partition), bounds)| {
        let (Bounds { start, end, .. }, new_start) = (bounds, position.resolve(bounds));
        Item { topic, partition, start, new_start, end, deleted: new_start - start }
    });
    Ok((items.collect(), failures))
}

/// The code, message and fix for a position that is more likely a mistake than a wish to delete everything.
/// `longest` is the most records that a selected partition has.
fn beyond_end(
    position: Position,
    Bounds { end, at_time, .. }: Bounds,
    longest: i64,
    now_ms: i64,
) -> Option<(&'static str, String, String)> {
    let fix = |number, otherwise: &str| match may_be_time(number) {
        true => format!("give a time as --before @{number}"),
        false => otherwise.to_owned(),
    };
    match position {
        // Kafka refuses it too.
        Position::Offset(offset) if offset > end => Some((
            "OFFSET_OUT_OF_RANGE",
            format!("offset {offset} is beyond the partition's end, {end}"),
            fix(offset, "select partitions as TOPIC:PARTITIONS"),
        )),
        Position::AfterStart(count) if count > longest => Some((
            "OFFSET_OUT_OF_RANGE",
            format!("no selected partition has {count} records"),
            fix(count, "correct the number"),
        )),
        Position::Time(time) if at_time.is_none() && is_far_ahead(time, now_ms) => Some((
            "INVALID_TIMESTAMP",
            format!("{} is in the future", units::time(time)),
            "correct the time".to_owned(),
        )),
        _ => None,
    }
}
