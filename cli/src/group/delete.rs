//! `ottla group delete` and `ottla group delete-offsets`: plan the deletion and execute it after
//! confirmation.

use clap::Args;
use ottla_client::Client;
use ottla_client::groups::{self, PartitionCodes};
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::{GroupOffsets, fetch_offsets};
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::rows;
use crate::select::{PartitionSelector, item_failure};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("BEFORE", "before"),
    Column::number("MEMBERS", "members"),
    Column::number("OFFSETS", "offsets"),
    Column::text("STATE", "state"),
];

pub(super) const OFFSET_COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("COMMITTED", "committed"),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Group names, not patterns
    #[arg(required = true)]
    groups: Vec<String>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Args, Debug)]
pub(crate) struct DeleteOffsetsArgs {
    group: String,
    /// The offsets to delete, as TOPIC or TOPIC:PARTITIONS
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Clone, Debug)]
struct Item {
    group: String,
    before: String,
    members: usize,
    offsets: usize,
    state: &'static str,
}

#[derive(Serialize, Clone, Debug)]
struct OffsetItem {
    group: String,
    topic: String,
    partition: i32,
    committed: i64,
    state: &'static str,
}

pub(super) async fn run(context: &Context, args: &DeleteArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for group in &args.groups {
        match fetch_offsets(&client, group).await {
            Ok(offsets) => items.push(Item {
                group: group.clone(),
                before: offsets.view.state,
                members: offsets.view.members.len(),
                offsets: offsets.committed.len(),
                state: "would be deleted",
            }),
            Err(failure) => failures.push(failure),
        }
    }
    let report = |items: &[Item]| Report::table("group delete", COLUMNS, rows::from_items(items));
    if items.is_empty() {
        return Ok(report(&items).with_errors(failures));
    }
    let count = items.len();
    let prompt = format!("Delete {count} {}", if count == 1 { "group" } else { "groups" });
    match context.confirm(report(&items), args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(failures)),
        Confirmation::Proceed => {}
    }
    let mut done = Vec::new();
    for item in items {
        match groups::delete(&client, &item.group).await {
            Ok(code) if code.is_none() => done.push(Item { state: "deleted", ..item }),
            Ok(code) => {
                let failure = Failure::rejected(&item.group, code, None);
                let is_denied = code == ErrorCode::GroupAuthorizationFailed;
                failures.push(if item.members > 0 && !is_denied {
                    failure.fix("stop its members first; `ottla group describe` names them")
                } else {
                    failure
                });
            }
            Err(error) => failures.push(item_failure(&item.group, error)),
        }
    }
    Ok(report(&done).with_errors(failures))
}

pub(super) async fn run_offsets(
    context: &Context,
    args: &DeleteOffsetsArgs,
) -> Result<Report, Failure> {
    let wanted = PartitionSelector::parse_all(&args.topics)?;
    let client = context.client().await?;
    let offsets = fetch_offsets(&client, &args.group).await?;
    let (items, mut failures) = plan(&args.group, &wanted, &offsets);
    let report = |items: &[OffsetItem]| {
        Report::table("group delete-offsets", OFFSET_COLUMNS, rows::from_items(items))
    };
    if items.is_empty() {
        return Ok(report(&items).with_errors(failures));
    }
    let prompt = format!("Delete {} offsets of group {}", items.len(), args.group);
    match context.confirm(report(&items), args.danger, &prompt) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(failures)),
        Confirmation::Proceed => {}
    }
    let partitions: Vec<Partition> =
        items.iter().map(|item| (item.topic.clone(), item.partition)).collect();
    let codes = if offsets.view.kind == SHARE {
        delete_share_offsets(&client, &args.group, &partitions, &offsets).await?
    } else {
        groups::delete_offsets(&client, &args.group, &partitions).await?
    };
    let mut done = Vec::new();
    for item in items {
        let partition = (item.topic.clone(), item.partition);
        // A partition that is missing from the response counts as failed.
        match codes.get(&partition).copied().unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => done.push(OffsetItem { state: "deleted", ..item }),
            code => failures.push(Failure::partition(&partition, code)),
        }
    }
    Ok(report(&done).with_errors(failures))
}

/// Deletes a share group's offsets, which is possible only for whole topics.
async fn delete_share_offsets(
    client: &Client,
    group: &str,
    partitions: &[Partition],
    offsets: &GroupOffsets,
) -> Result<PartitionCodes, Failure> {
    let mut topics: Vec<String> = partitions.iter().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    let omitted =
        offsets.committed.keys().find(|key| topics.contains(&key.0) && !partitions.contains(key));
    if let Some((topic, _)) = omitted {
        return Err(Failure::usage(format!(
            "{group} is a share group, whose offsets can be deleted only for whole topics: \
             write {topic} without partitions"
        )));
    }
    let codes = share_groups::delete_offsets(client, group, &topics).await?;
    let with_code = |partition: &Partition| Some((partition.clone(), *codes.get(&partition.0)?));
    Ok(partitions.iter().filter_map(with_code).collect())
}

fn plan(
    group: &str,
    wanted: &[PartitionSelector],
    offsets: &GroupOffsets,
) -> (Vec<OffsetItem>, Vec<Failure>) {
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for selector in wanted {
        let before = items.len();
        let matching = offsets.committed.iter().filter(|((topic, index), _)| {
            *topic == selector.topic
                && (selector.partitions.is_empty() || selector.partitions.contains(index))
        });
        items.extend(matching.map(|((topic, index), committed)| OffsetItem {
            group: group.to_owned(),
            topic: topic.clone(),
            partition: *index,
            committed: committed.offset,
            state: "would be deleted",
        }));
        if items.len() == before {
            let message = format!("group {group} has no committed offset for these partitions");
            failures.push(Failure::item(&selector.topic, "NO_OFFSET", message));
        }
    }
    (items, failures)
}
