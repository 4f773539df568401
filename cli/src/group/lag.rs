//! `ottla group lag`: shows consumer lag in records and in time. Read-only.
//!
//! Lag is summed by group, topic, partition or member, and compared with `--max`.
//! Invariant: an unknown lag is never within a limit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ottla_client::{Client, groups};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::time_lag::{self, Prefetched, TimeLag, TimeLags};
use super::{FetchedGroups, GroupOffsets, summarize};
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::{Failure, denial};
use crate::output::{CellKind, Column, Report};
use crate::{coordinators, rows, units};

const DETAIL_COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("MEMBER", "member"),
    Column::number("LAG", "lag"),
    Column::number("MAX-LAG", "max_lag"),
    Column::new("BEHIND", "behind_ms", CellKind::Millis),
];

const GROUP_COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::number("LAG", "lag"),
    Column::number("MAX-LAG", "max_lag"),
    Column::new("BEHIND", "behind_ms", CellKind::Millis),
];

#[derive(Args, Debug)]
pub(crate) struct LagArgs {
    /// Group names; all groups by default
    groups: Vec<String>,
    #[arg(long, value_enum, default_value_t)]
    by: GroupBy,
    /// Exit with code 3 if any row's lag exceeds this record count, or a duration such as 30s
    #[arg(long, value_name = "COUNT or SPAN")]
    max: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum GroupBy {
    #[default]
    Group,
    Topic,
    Partition,
    Member,
}

#[derive(Serialize, Debug, Clone, PartialEq, Eq)]
struct Item {
    group: String,
    topic: Option<String>,
    partition: Option<i32>,
    member: Option<String>,
    /// The sum over the partitions. This field and the next two are `None` if a partition is unavailable.
    lag: Option<i64>,
    /// The highest lag of one partition.
    max_lag: Option<i64>,
    /// Age of the oldest record that is not committed. Also `None` if it is unknown, or no record is left.
    behind_ms: Option<i64>,
    /// The group's partitions that no lag includes, because they have records but no commit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    uncommitted_partitions: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LagLimit {
    Records(i64),
    Time(Duration),
}

/// The table's columns, which depend on `--by`.
pub(super) const fn columns(args: &LagArgs) -> &'static [Column] {
    match args.by {
        GroupBy::Group => GROUP_COLUMNS,
        GroupBy::Topic | GroupBy::Partition | GroupBy::Member => DETAIL_COLUMNS,
    }
}

fn has_lag(group_type: &str) -> bool {
    matches!(group_type, "" | "classic" | "consumer" | "share" | "streams")
}

pub(super) async fn run(context: &Context, args: &LagArgs) -> Result<Report, Failure> {
    let limit = args.max.as_deref().map(parse_limit).transpose()?;
    let client = context.client().await?;
    let (mut unknown, mut fetched) = (Vec::new(), FetchedGroups::default());
    let names = if args.groups.is_empty() {
        unknown.extend(coordinators::GROUPS.incomplete_list_failure(&client).await?);
        let known = groups::list(&client).await?;
        fetched = Box::pin(FetchedGroups::fetch(&client, &known)).await;
        known.into_iter().filter(|group| has_lag(&group.kind)).map(|group| group.id).collect()
    } else {
        args.groups.clone()
    };
    let (mut items, mut failures, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let mut has_uncommitted = false;
    let (mut unreadable, mut unknown_ages) = (BTreeSet::new(), Vec::new());
    let mut results = Vec::new();
    for name in &names {
        results.push(fetched.take(&client, name).await);
    }
    let found = Vec::from_iter(results.iter().flatten());
    let prefetched = Box::pin(Prefetched::fetch(&client, &found, limit.is_some())).await;
    for (name, result) in names.iter().zip(results) {
        match result {
            Ok(offsets) if offsets.committed.is_empty() => {
                has_uncommitted = true;
                notes.extend(uncommitted_note(name, &offsets));
            }
            Ok(offsets) => {
                let ages = time_lag::fetch(&client, &offsets, &prefetched, &mut unreadable).await?;
                items.extend(aggregate(&offsets, &ages, args.by));
                unknown_ages.extend(unknown_age_failure(name, &ages));
                unknown.extend(offsets.lag_failures());

                notes.extend(offsets.uncommitted_warning());
                if matches!(args.by, GroupBy::Topic | GroupBy::Partition) {
                    notes.extend(uncommitted_note(name, &offsets));
                }
                if let Some(limit) = limit.filter(|_| !offsets.uncommitted.is_empty()) {
                    has_uncommitted |=
                        may_exceed(&client, offsets, &prefetched, args.by, limit).await?;
                }
            }
            Err(failure) => failures.push(failure),
        }
    }
    let mut report = Report::table("group lag", columns(args), rows::from_items(&items));
    // Without a commit, nothing may have been consumed, so that lag does not count as within the limit.
    report.condition_failed =
        limit.is_some_and(|limit| has_uncommitted || items.iter().any(|item| exceeds(item, limit)));
    report.notes.extend(notes);
    // An unknown lag is not within a limit either.
    let exit = if limit.is_some() { Exit::ConditionNotMet } else { Exit::ItemFailed };
    failures.extend(unknown.into_iter().map(|cause| Failure { exit, ..cause }));
    if args.by != GroupBy::Partition && items.iter().any(|item| item.lag.is_none()) {
        report.notes.push("--by partition shows the lag of the other partitions".to_owned());
    }
    if matches!(limit, Some(LagLimit::Time(_))) {
        failures.extend(unknown_ages);
        failures.extend(read_denial(&unreadable));
    } else {
        report.notes.extend(unknown_ages.iter().map(Failure::warning));
        if !unreadable.is_empty() {
            let topics = summarize(&unreadable);
            report.notes.push(format!("BEHIND is unknown without the Read permission on {topics}"));
        }
    }
    Ok(report.with_errors(failures))
}

/// Whether the lag is above the limit if nothing was read from the partitions without a commit.
async fn may_exceed(
    client: &Arc<Client>,
    mut group: GroupOffsets,
    prefetched: &Prefetched,
    by: GroupBy,
    limit: LagLimit,
) -> Result<bool, Failure> {
    for partition in std::mem::take(&mut group.uncommitted) {
        let Some(&start) = group.starts.get(&partition) else { return Ok(true) };
        group.committed.insert(partition, groups::Committed::at(start));
    }
    let ages = time_lag::fetch(client, &group, prefetched, &mut BTreeSet::new()).await?;
    let is_unknown = |age: &TimeLag| {
        matches!((limit, age), (LagLimit::Time(_), TimeLag::Denied | TimeLag::Unknown(_)))
    };
    Ok(ages.values().any(is_unknown)
        || aggregate(&group, &ages, by).iter().any(|item| exceeds(item, limit)))
}

/// Explains why a group, or a topic that is assigned to its members, has no lag.
fn uncommitted_note(group: &str, offsets: &GroupOffsets) -> Option<String> {
    let assigned = offsets.view.members.iter().flat_map(|member| &member.partitions);
    let mut topics: BTreeSet<&str> = assigned.map(|(topic, _)| topic.as_str()).collect();
    for (topic, _) in offsets.committed.keys() {
        topics.remove(topic.as_str());
    }
    if topics.is_empty() {
        let note = format!("{group}: nothing is committed yet, so its lag is not known");
        return offsets.committed.is_empty().then_some(note);
    }
    let topics = topics.into_iter().collect::<Vec<_>>().join(", ");
    Some(format!(
        "{group}: consumes {topics}, where nothing is committed yet, so that lag is not known"
    ))
}

/// One failure for all topics that the user may not read.
fn read_denial(unreadable: &BTreeSet<String>) -> Option<Failure> {
    let fix = denial::grant_hint("read", &format!("topic:{}", unreadable.first()?));
    let message = format!(
        "--max with a duration needs the Read permission on {}; a record count does not",
        summarize(unreadable)
    );
    let code = ErrorCode::TopicAuthorizationFailed.name();
    Some(Failure::new(code, message, Exit::ItemFailed).fix(fix))
}

/// One failure for all readable partitions of a group whose time lag is unknown. It explains the first.
fn unknown_age_failure(group: &str, ages: &TimeLags) -> Option<Failure> {
    let mut unknown = ages.iter().filter_map(|(partition, age)| match age {
        TimeLag::Unknown(reason) => Some((partition, reason)),
        TimeLag::Millis(_) | TimeLag::NoRecord | TimeLag::Denied => None,
    });
    let ((topic, index), reason) = unknown.next()?;
    let others = match unknown.count() {
        0 => String::new(),
        count => format!("; it is also unknown on {}", units::count(count, "other partition")),
    };
    let message = format!("the time lag of group {group} is unknown: {reason}{others}");
    let failure = Failure::new("TIME_LAG_UNKNOWN", message, Exit::ConditionNotMet);
    Some(failure.with_target(format!("{topic}-{index}")))
}

fn parse_limit(text: &str) -> Result<LagLimit, Failure> {
    if let Ok(records) = text.parse() {
        return Ok(LagLimit::Records(records));
    }
    units::parse_duration(text).map(LagLimit::Time).ok_or_else(|| {
        Failure::usage(format!("--max {text}: write a record count (100) or a duration (30s)"))
    })
}

/// Whether a known lag is above the limit. An unknown lag is reported as a failure instead.
fn exceeds(item: &Item, limit: LagLimit) -> bool {
    match limit {
        LagLimit::Records(records) => item.lag.is_some_and(|lag| lag > records),
        LagLimit::Time(span) => {
            let behind = item.behind_ms.map_or(0, i64::unsigned_abs);
            u128::from(behind) > span.as_millis()
        }
    }
}

fn aggregate(offsets: &GroupOffsets, ages: &TimeLags, by: GroupBy) -> Vec<Item> {
    let group = &offsets.view.id;
    let mut items: Vec<Item> = Vec::new();
    let mut unknown_rows = BTreeSet::new();
    for partition in offsets.partitions() {
        let lag = offsets.lag(&partition);
        let has_own_row = by == GroupBy::Partition && offsets.uncommitted.contains(&partition);
        if lag.is_none() && offsets.lag_error(&partition).is_none() && !has_own_row {
            continue;
        }
        let members = &offsets.view.members;
        let owner = members.iter().find(|member| member.partitions.contains(&partition));
        let (behind_ms, is_unknown) = match ages.get(&partition) {
            Some(TimeLag::Millis(age)) => (Some(*age), false),
            Some(TimeLag::NoRecord) => (None, false),
            Some(TimeLag::Denied | TimeLag::Unknown(_)) | None => (None, true),
        };
        let item = Item {
            group: group.clone(),
            topic: matches!(by, GroupBy::Topic | GroupBy::Partition).then(|| partition.0.clone()),
            partition: (by == GroupBy::Partition).then_some(partition.1),
            member: match by {
                GroupBy::Member | GroupBy::Partition => {
                    owner.map(|member| member.member_id.clone())
                }
                GroupBy::Group | GroupBy::Topic => None,
            },
            lag,
            max_lag: lag,
            uncommitted_partitions: Vec::new(),
            behind_ms,
        };
        let same = items.iter().position(|row| {
            row.topic == item.topic && row.partition == item.partition && row.member == item.member
        });
        if is_unknown {
            unknown_rows.insert(same.unwrap_or(items.len()));
        }
        match same {
            Some(index) => {
                let row = &mut items[index];
                row.lag = row.lag.zip(item.lag).map(|(sum, lag)| sum + lag);
                row.max_lag = row.lag.and_then(|_| row.max_lag.max(item.max_lag));
                row.behind_ms = row.behind_ms.max(item.behind_ms);
            }
            None => items.push(item),
        }
    }
    // The age of a row's other partitions could understate its time lag.
    for index in unknown_rows {
        items[index].behind_ms = None;
    }
    for item in items.iter_mut().filter(|_| by != GroupBy::Partition) {
        item.uncommitted_partitions = offsets.uncommitted_names();
    }
    items
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use ottla_client::groups::{Committed, GroupMemberView, GroupView};

    fn offsets() -> GroupOffsets {
        let partition = |index: i32| ("t".to_owned(), index);
        let committed = Committed::at;
        let member = GroupMemberView {
            member_id: "m".to_owned(),
            partitions: vec![partition(0), partition(2)],
            ..GroupMemberView::default()
        };
        GroupOffsets {
            view: GroupView { id: "g".to_owned(), members: vec![member], ..GroupView::default() },
            committed: BTreeMap::from([
                (partition(0), committed(5)),
                (partition(1), committed(10)),
            ]),
            ends: BTreeMap::from([(partition(0), 15), (partition(1), 12), (partition(2), 3)]),
            uncommitted: BTreeSet::new(),
            starts: BTreeMap::new(),
            unavailable: BTreeMap::new(),
            share_lag: BTreeMap::new(),
            share_stats: BTreeMap::new(),
        }
    }

    fn ages_with(second: TimeLag) -> TimeLags {
        BTreeMap::from([(("t".to_owned(), 0), TimeLag::Millis(700)), (("t".to_owned(), 1), second)])
    }

    #[test]
    fn an_unknown_age_is_not_hidden_by_other_partitions() {
        for (age, behind_ms, exit) in [
            (TimeLag::NoRecord, Some(700), None),
            (TimeLag::Unknown("corrupt".to_owned()), None, Some(Exit::ConditionNotMet)),
        ] {
            let ages = ages_with(age);
            assert_eq!(aggregate(&offsets(), &ages, GroupBy::Group)[0].behind_ms, behind_ms);
            assert_eq!(unknown_age_failure("g", &ages).map(|failure| failure.exit), exit);
        }
    }

    #[test]
    fn denied_topics_share_one_failure() {
        let topics: BTreeSet<String> = (0..100).map(|index| format!("t{index:02}")).collect();
        let message = read_denial(&topics).expect("denied").message;
        assert!(message.contains("on t00, t01, t02, t03, t04 and 95 more;"), "{message}");
    }

    #[test]
    fn sums_and_maxima() {
        let ages = ages_with(TimeLag::Millis(900));
        let group = aggregate(&offsets(), &ages, GroupBy::Group);
        assert_eq!(
            (group[0].lag, group[0].max_lag, group[0].behind_ms),
            (Some(12), Some(10), Some(900))
        );
        let partitions = aggregate(&offsets(), &ages, GroupBy::Partition);
        assert_eq!(partitions.len(), 2, "what was never committed has no lag");
        assert_eq!(partitions[0].member.as_deref(), Some("m"));
        assert_eq!(aggregate(&offsets(), &ages, GroupBy::Member).len(), 2);
    }

    #[test]
    fn assigned_topics_without_commits_are_named() {
        let mut group = offsets();
        let note = |group: &GroupOffsets| uncommitted_note("g", group).unwrap_or_default();
        assert_eq!(note(&group), "");
        group.view.members[0].partitions.push(("u".to_owned(), 0));
        assert!(note(&group).starts_with("g: consumes u, where"));
        group.committed.clear();
        assert!(note(&group).starts_with("g: consumes t, u, where"));
        group.view.members.clear();
        assert!(note(&group).starts_with("g: nothing is committed yet"));
    }

    #[test]
    fn limits_are_records_or_durations() {
        let item = &aggregate(&offsets(), &ages_with(TimeLag::NoRecord), GroupBy::Group)[0];
        assert!(exceeds(item, parse_limit("11").expect("records")));
        assert!(!exceeds(item, parse_limit("12").expect("records")));
        assert!(!exceeds(item, parse_limit("1s").expect("a span")));
        assert!(parse_limit("soon").is_err());
    }
}
