//! `ottla group list`: lists groups with their state, member count and total lag. Read-only.

use clap::{Args, ValueEnum};
use ottla_client::groups;
use serde::Serialize;

use super::{FetchedGroups, GroupOffsets};
use crate::context::Context;
use crate::failure::Failure;
use crate::glob::Glob;
use crate::output::{Column, Report};
use crate::{coordinators, rows};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("STATE", "state"),
    Column::text("TYPE", "type"),
    Column::number("MEMBERS", "members"),
    Column::number("LAG", "lag"),
    Column::text("PROTOCOL", "protocol").wide(),
    Column::number("COORDINATOR", "coordinator").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Names or patterns with * and ?; all groups by default
    names: Vec<String>,
    /// Only groups in these states, such as Stable or Empty
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum Sort {
    #[default]
    Name,
    /// Highest lag first
    Lag,
}

#[derive(Serialize, Debug)]
struct Item {
    group: String,
    state: String,
    #[serde(rename = "type")]
    kind: String,
    members: Option<usize>,
    /// Sum over partitions; `None` when nothing was committed or a partition is unavailable.
    lag: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unavailable_partitions: Vec<String>,
    /// Partitions that `lag` omits, because they have records but no commit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    uncommitted_partitions: Vec<String>,
    protocol: String,
    coordinator: i32,
}

pub(super) async fn run(context: &Context, args: &ListArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let globs: Vec<Glob> = args.names.iter().map(|name| Glob::new(name)).collect();
    let mut listed = groups::list(&client).await?;
    listed.retain(|group| {
        let named = globs.is_empty() || globs.iter().any(|g| g.matches(group.id.as_bytes()));
        let states = &args.state;
        named && (states.is_empty() || states.iter().any(|s| s.eq_ignore_ascii_case(&group.state)))
    });
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    let unlisted = coordinators::GROUPS.incomplete_list_failure(&client).await?;
    let mut notes: Vec<String> = unlisted.iter().map(Failure::warning).collect();
    let mut fetched = Box::pin(FetchedGroups::fetch(&client, &listed)).await;
    for group in listed {
        // Other group types have no consumer members or offsets.
        let has_offsets =
            matches!(group.kind.as_str(), "" | "classic" | "consumer" | "share" | "streams");
        let details = if has_offsets {
            match fetched.take(&client, &group.id).await {
                Ok(details) => Some(details),
                Err(failure) => {
                    failures.push(failure.with_target(&group.id));
                    None
                }
            }
        } else {
            None
        };
        let lag = details.as_ref().and_then(GroupOffsets::total_lag);
        let unknown = details.as_ref().map(GroupOffsets::lag_failures).unwrap_or_default();
        notes.extend(unknown.iter().map(Failure::warning));
        notes.extend(details.as_ref().and_then(GroupOffsets::uncommitted_warning));
        items.push(Item {
            group: group.id,
            state: group.state,
            kind: group.kind,
            members: details.as_ref().map(|details| details.view.members.len()),
            lag,
            unavailable_partitions: unknown.into_iter().map(|cause| cause.target).collect(),
            uncommitted_partitions: details
                .iter()
                .flat_map(GroupOffsets::uncommitted_names)
                .collect(),
            protocol: group.protocol_type,
            coordinator: group.coordinator,
        });
    }
    if args.sort == Sort::Lag {
        items.sort_by_key(|item| std::cmp::Reverse(item.lag));
    }
    let report = Report { notes, ..Report::table("group list", COLUMNS, rows::from_items(&items)) };
    Ok(report.with_errors(failures))
}
