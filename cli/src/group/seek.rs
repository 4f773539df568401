//! `ottla group seek`: resets a group's committed offsets, and shows the old and new offsets and their
//! distance.
//!
//! A group with active members is rejected with a list of them.
//! Invariant: every new offset lies within its partition's log.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use ottla_client::Client;
use ottla_client::groups::{self, Committed, Committer, GroupView};
use ottla_client::offsets::Partition;
use ottla_client::share_groups::{self, SHARE};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::{fetch_positions, find_group};
use crate::context::{ConfirmArgs, Confirmation, Context, warn};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::position::{Bounds, Position, is_far_ahead, may_be_time, parse_position};
use crate::select::PartitionSelector;
use crate::{offset_bounds, rows, select, units};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("BEFORE", "before"),
    Column::number("AFTER", "after"),
    Column::number("MOVED", "moved"),
];

#[derive(Args, Debug)]
pub(crate) struct SeekArgs {
    group: String,
    /// The new position: start, end, N, +N (after the start), -N (before the end), or @TIME (local time
    /// unless it has a UTC offset)
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, required_unless_present = "by")]
    to: Option<String>,
    /// Shift the current offsets by this many records, such as 100 or -100
    #[arg(long, value_name = "COUNT", allow_hyphen_values = true, conflicts_with = "to")]
    by: Option<i64>,
    /// Only these topics, as TOPIC or TOPIC:PARTITIONS; by default all with committed offsets
    #[arg(long = "topic", value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Clone, Debug, PartialEq, Eq)]
struct Item {
    group: String,
    topic: String,
    partition: i32,
    before: Option<i64>,
    after: i64,
    /// The number of records that will be read again (negative) or skipped (positive).
    moved: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
enum SeekTarget {
    To(Position),
    By(i64),
}

pub(super) async fn run(context: &Context, args: &SeekArgs) -> Result<Report, Failure> {
    let clock = Context::clock();
    let goal = match (&args.to, args.by) {
        (Some(text), _) => SeekTarget::To(parse_position(text, &clock).map_err(Failure::usage)?),
        (None, by) => SeekTarget::By(by.unwrap_or_default()),
    };
    let client = context.client().await?;
    let mut is_share = false;
    let committed = match find_group(&client, &args.group).await {
        Ok(view) => {
            require_empty(&view)?;
            is_share = view.kind == SHARE;
            fetch_positions(&client, &view).await?.committed
        }
        // With `--topic`, offsets can be set before the group's first member joins.
        Err(failure) if failure.code == "GROUP_ID_NOT_FOUND" && !args.topics.is_empty() => {
            BTreeMap::new()
        }
        Err(failure) => return Err(failure),
    };
    let partitions = partitions(&client, &args.topics, &committed).await?;
    let (items, mut failures) = plan(&client, args, goal, &partitions, &committed).await?;
    let report = |items: &[Item]| {
        let report = Report::table("group seek", COLUMNS, rows::from_items(items));
        match goal {
            SeekTarget::To(position) => report.with_time_note(position, &clock),
            SeekTarget::By(_) => report,
        }
    };
    if items.is_empty() {
        let empty = report(&items).with_errors(failures);
        return Ok(empty.note("the group has committed nothing; name topics with --topic"));
    }
    let prompt = format!("Move {} offsets of group {}", items.len(), args.group);
    // A share group also loses its delivery state.
    let is_reversible = !is_share && items.iter().all(|item| item.before.is_some());
    let undo = is_reversible.then_some("by seeking each partition to its BEFORE offset");
    match context.confirm_with_undo(report(&items), args.danger, &prompt, undo) {
        Confirmation::Stop(preview) => return Ok(preview.with_errors(failures)),
        Confirmation::Proceed => {}
    }
    let wanted =
        items.iter().map(|item| ((item.topic.clone(), item.partition), Committed::at(item.after)));
    let codes = if is_share {
        let wanted = wanted.map(|(partition, committed)| (partition, committed.offset));
        share_groups::alter_offsets(&client, &args.group, &wanted.collect()).await?
    } else {
        let committer = Committer::administrator();
        groups::commit(&client, &args.group, &committer, &wanted.collect()).await?
    };
    let mut done = Vec::new();
    for item in items {
        let partition = (item.topic.clone(), item.partition);
        // A partition that is missing from the response counts as failed.
        match codes.get(&partition).copied().unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => done.push(item),
            code @ ErrorCode::GroupAuthorizationFailed => failures
                .push(Failure::partition(&partition, code).with_resource_name(Some(&args.group))),
            code => failures.push(Failure::partition(&partition, code)),
        }
    }
    Ok(report(&done).with_errors(failures))
}

fn require_empty(view: &GroupView) -> Result<(), Failure> {
    if view.members.is_empty() {
        return Ok(());
    }
    let members: Vec<String> = view
        .members
        .iter()
        .map(|member| format!("{} ({}{})", member.client_id, member.member_id, member.host))
        .collect();
    Err(Failure::new(
        "NON_EMPTY_GROUP",
        format!(
            "the group is {} with {} members: {}",
            view.state,
            members.len(),
            members.join(", ")
        ),
        Exit::ItemFailed,
    )
    .with_target(&view.id)
    .fix("stop them first; offsets of a live group would be overwritten"))
}

async fn partitions(
    client: &Arc<Client>,
    topics: &[String],
    committed: &BTreeMap<Partition, Committed>,
) -> Result<Vec<Partition>, Failure> {
    if topics.is_empty() {
        return Ok(committed.keys().cloned().collect());
    }
    let wanted = PartitionSelector::parse_all(topics)?;
    let names: Vec<String> = wanted.iter().map(|wanted| wanted.topic.clone()).collect();
    let selection = select::topics_to_change(client, &names).await?;
    if let Some(failure) = selection.failures.into_iter().next() {
        return Err(failure);
    }
    select::partitions(&selection.topics, &wanted)
}

async fn plan(
    client: &Arc<Client>,
    args: &SeekArgs,
    goal: SeekTarget,
    partitions: &[Partition],
    committed: &BTreeMap<Partition, Committed>,
) -> Result<(Vec<Item>, Vec<Failure>), Failure> {
    let position = match goal {
        SeekTarget::To(position) => Some(position),
        SeekTarget::By(_) => None,
    };
    let (found, failures) = offset_bounds::fetch(client, partitions, position).await?;
    let last_end = found.iter().map(|(_, bounds)| bounds.end).max().unwrap_or(i64::MAX);
    match goal {
        SeekTarget::To(Position::Offset(offset)) if offset > last_end && may_be_time(offset) => {
            let message = format!("offset {offset} is beyond the end of every partition");
            let fix = format!("give a time as --to @{offset}, or skip all records with --to end");
            return Err(Failure::item(&args.group, "OFFSET_OUT_OF_RANGE", message).fix(fix));
        }
        // Kafka's tool moves to the end too, with a warning.
        SeekTarget::To(Position::Offset(offset)) if offset > last_end => {
            warn(&format!(
                "offset {offset} is beyond the end of every partition, so the end is used"
            ));
        }
        SeekTarget::To(Position::Time(time)) if is_far_ahead(time, Context::clock().now_ms) => {
            warn(&format!(
                "{} is in the future, so all older records are skipped",
                units::time(time)
            ));
        }
        SeekTarget::By(_) if found.iter().any(|(one, _)| !committed.contains_key(one)) => {
            warn("--by counts from the start of a partition that has no committed offset");
        }
        _ => {}
    }
    let items = found.into_iter().map(|(partition, bounds)| {
        let before = committed.get(&partition).map(|committed| committed.offset);
        let after = target_offset(goal, bounds, before);
        let (topic, partition) = partition;
        let moved = before.map(|before| after - before);
        Item { group: args.group.clone(), topic, partition, before, after, moved }
    });
    Ok((items.collect(), failures))
}

fn target_offset(goal: SeekTarget, bounds: Bounds, before: Option<i64>) -> i64 {
    match goal {
        SeekTarget::To(position) => position.resolve(bounds),
        SeekTarget::By(count) => Position::shifted(before, count).resolve(bounds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::groups::GroupMemberView;

    #[test]
    fn targets_stay_within_the_log() {
        let bounds = Bounds { start: 10, end: 20, at_time: Some(12) };
        assert_eq!(target_offset(SeekTarget::By(-3), bounds, Some(15)), 12);
        assert_eq!(target_offset(SeekTarget::By(-30), bounds, Some(15)), 10);
        assert_eq!(target_offset(SeekTarget::By(3), bounds, None), 13);
        assert_eq!(target_offset(SeekTarget::To(Position::Time(0)), bounds, Some(1)), 12);
    }

    #[test]
    fn an_active_group_is_rejected_and_its_members_listed() {
        let member = GroupMemberView {
            member_id: "m-1".to_owned(),
            client_id: "app".to_owned(),
            host: "/10.0.0.1".to_owned(),
            ..GroupMemberView::default()
        };
        let view = GroupView {
            id: "g".to_owned(),
            state: "Stable".to_owned(),
            members: vec![member],
            ..GroupView::default()
        };
        let failure = require_empty(&view).expect_err("live");
        assert!(failure.message.contains("app (m-1/10.0.0.1)"), "{}", failure.message);
        assert!(require_empty(&GroupView::default()).is_ok());
    }
}
