//! `ottla group lag`: shows consumer lag in records and in time. Read-only.
//!
//! Lag is summed by group, topic, partition or member, and compared with `--max`.
//! Invariant: the time lag is the age of the first record that the group has not committed.
//! Only the time lag needs Read on the topic; without that permission it is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ottla_client::Client;
use ottla_client::fetcher::{Event, FetchRange, FetchSettings, Fetcher, OutOfRange};
use ottla_client::groups;
use ottla_client::offsets::{Isolation, Partition};
use ottla_client::records::Step;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::{GroupOffsets, fetch_offsets};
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
    /// Age of the oldest record that is not committed. Also `None` if the user may not read it.
    behind_ms: Option<i64>,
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

pub(super) async fn run(context: &Context, args: &LagArgs) -> Result<Report, Failure> {
    let limit = args.max.as_deref().map(parse_limit).transpose()?;
    let client = context.client().await?;
    let mut unknown = Vec::new();
    let names = if args.groups.is_empty() {
        unknown.extend(coordinators::GROUPS.incomplete_list_failure(&client).await?);
        let known = groups::list(&client).await?.into_iter();
        let consumers = known.filter(|g| {
            matches!(g.kind.as_str(), "" | "classic" | "consumer" | "share" | "streams")
        });
        consumers.map(|group| group.id).collect()
    } else {
        args.groups.clone()
    };
    let (mut items, mut failures, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let mut has_uncommitted_group = false;
    let mut unreadable = BTreeSet::new();
    for name in &names {
        match fetch_offsets(&client, name).await {
            Ok(offsets) if offsets.committed.is_empty() => {
                has_uncommitted_group = true;
                notes.extend(uncommitted_note(name, &offsets));
            }
            Ok(offsets) => {
                let ages = fetch_readable_time_lags(&client, &offsets, &mut unreadable).await?;
                items.extend(aggregate(&offsets, &ages, &unreadable, args.by));
                unknown.extend(offsets.lag_failures());
                if matches!(args.by, GroupBy::Topic | GroupBy::Partition) {
                    notes.extend(uncommitted_note(name, &offsets));
                }
            }
            Err(failure) => failures.push(failure),
        }
    }
    let mut report = Report::table("group lag", columns(args), rows::from_items(&items));
    // A group without commits may have consumed nothing, so its lag does not count as within the limit.
    report.condition_failed = limit.is_some_and(|limit| {
        has_uncommitted_group || items.iter().any(|item| exceeds(item, limit))
    });
    report.notes.extend(notes);
    // An unknown lag is not within a limit either.
    let exit = if limit.is_some() { Exit::ConditionNotMet } else { Exit::ItemFailed };
    failures.extend(unknown.into_iter().map(|cause| Failure { exit, ..cause }));
    if args.by != GroupBy::Partition && items.iter().any(|item| item.lag.is_none()) {
        report.notes.push("--by partition shows the lag of the other partitions".to_owned());
    }
    if matches!(limit, Some(LagLimit::Time(_))) {
        failures.extend(unreadable.iter().map(String::as_str).map(read_denial));
    } else if !unreadable.is_empty() {
        let topics: Vec<String> = unreadable.into_iter().collect();
        let topics = topics.join(", ");
        report.notes.push(format!("BEHIND is unknown without the Read permission on {topics}"));
    }
    Ok(report.with_errors(failures))
}

/// Explains why a group, or a topic that is assigned to its members, has no row.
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

fn read_denial(topic: &str) -> Failure {
    let message = "--max with a duration needs the Read permission; a record count does not";
    Failure::item(topic, ErrorCode::TopicAuthorizationFailed.name(), message)
        .fix(denial::grant_hint("read", &format!("topic:{topic}")))
}

fn parse_limit(text: &str) -> Result<LagLimit, Failure> {
    if let Ok(records) = text.parse() {
        return Ok(LagLimit::Records(records));
    }
    units::parse_duration(text).map(LagLimit::Time).ok_or_else(|| {
        Failure::usage(format!("--max {text}: write a record count (100) or a duration (30s)"))
    })
}

fn exceeds(item: &Item, limit: LagLimit) -> bool {
    match limit {
        LagLimit::Records(records) => item.lag.is_some_and(|lag| lag > records),
        LagLimit::Time(span) => {
            let behind = item.behind_ms.map_or(0, i64::unsigned_abs);
            u128::from(behind) > span.as_millis()
        }
    }
}

/// Like `fetch_time_lags`, but adds each denied topic to `unreadable` and continues without it.
async fn fetch_readable_time_lags(
    client: &Arc<Client>,
    offsets: &GroupOffsets,
    unreadable: &mut BTreeSet<String>,
) -> Result<BTreeMap<Partition, i64>, Failure> {
    loop {
        let failure = match fetch_time_lags(client, offsets, unreadable).await {
            Err(failure) if failure.code == ErrorCode::TopicAuthorizationFailed.name() => failure,
            result => return result,
        };
        let topic = failure.resource_name.as_deref();
        let is_new = topic.is_some_and(|topic| unreadable.insert(topic.to_owned()));
        if !is_new {
            return Err(failure);
        }
    }
}

/// The age of the first uncommitted record of each partition that is behind, except in `unreadable` topics.
async fn fetch_time_lags(
    client: &Arc<Client>,
    offsets: &GroupOffsets,
    unreadable: &BTreeSet<String>,
) -> Result<BTreeMap<Partition, i64>, Failure> {
    let behind = |partition: &Partition| offsets.lag(partition).is_some_and(|lag| lag > 0);
    let spans = offsets.partitions().into_iter().filter(behind).filter_map(|partition| {
        let from = offsets.committed.get(&partition)?.offset;
        Some((partition, batch_at(from)))
    });
    let mut spans: BTreeMap<Partition, FetchRange> =
        spans.filter(|((topic, _), _)| !unreadable.contains(topic)).collect();
    let mut ages = BTreeMap::new();
    while !spans.is_empty() {
        spans = fetch_batch_ages(client, spans, &mut ages).await?;
        spans.retain(|partition, span| {
            offsets.ends.get(partition).is_some_and(|end| span.from < *end)
        });
    }
    Ok(ages)
}

const fn batch_at(from: i64) -> FetchRange {
    FetchRange { from, until: Some(from.saturating_add(1)) }
}

/// Adds the age of each span's first record to `ages`. Returns the next span of each partition whose batch
/// has no record, such as a transaction marker.
async fn fetch_batch_ages(
    client: &Arc<Client>,
    spans: BTreeMap<Partition, FetchRange>,
    ages: &mut BTreeMap<Partition, i64>,
) -> Result<BTreeMap<Partition, FetchRange>, Failure> {
    let settings = FetchSettings {
        isolation: Isolation::ReadUncommitted,
        max_bytes: 1 << 20,
        partition_max_bytes: 1,
        min_bytes: 1,
        max_wait: Duration::from_millis(100),
        on_out_of_range: OutOfRange::ToStart,
    };
    let now = jiff::Timestamp::now().as_millisecond();
    let mut remaining = BTreeMap::new();
    let mut fetcher = Fetcher::start(Arc::clone(client), settings, spans);
    while let Some(event) = fetcher.next().await {
        let Event::Records(mut chunk) = event? else { continue };
        // The next record may be later than the committed offset where the log was compacted.
        chunk.until = None;
        let partition = (chunk.topic.to_string(), chunk.partition);
        let visited = chunk.visit(|record| {
            if record.timestamp >= 0 {
                ages.insert(partition.clone(), (now - record.timestamp).max(0));
            }
            Step::Stop
        });
        // A corrupt batch gives no age. Consumers will report the corruption.
        let has_no_record = visited == Ok(Step::Next);
        let next = chunk.next_position().offset;
        if has_no_record && next > chunk.from {
            remaining.insert(partition, batch_at(next));
        }
    }
    Ok(remaining)
}

fn aggregate(
    offsets: &GroupOffsets,
    ages: &BTreeMap<Partition, i64>,
    unreadable: &BTreeSet<String>,
    by: GroupBy,
) -> Vec<Item> {
    let group = &offsets.view.id;
    let mut items: Vec<Item> = Vec::new();
    let mut denied_rows = BTreeSet::new();
    for partition in offsets.partitions() {
        let lag = offsets.lag(&partition);
        if lag.is_none() && offsets.lag_error(&partition).is_none() {
            continue;
        }
        let members = &offsets.view.members;
        let owner = members.iter().find(|member| member.partitions.contains(&partition));
        let behind_ms = ages.get(&partition).copied().or_else(|| (lag == Some(0)).then_some(0));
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
            behind_ms,
        };
        let same = items.iter().position(|row| {
            row.topic == item.topic && row.partition == item.partition && row.member == item.member
        });
        if behind_ms.is_none() && unreadable.contains(&partition.0) {
            denied_rows.insert(same.unwrap_or(items.len()));
        }
        match same {
            Some(index) => {
                let row = &mut items[index];
                row.lag = row.lag.zip(item.lag).map(|(sum, lag)| sum + lag);
                row.max_lag = row.lag.and_then(|_| row.max_lag.max(item.max_lag));
                row.behind_ms = row.lag.and_then(|_| row.behind_ms.max(item.behind_ms));
            }
            None => items.push(item),
        }
    }
    // The age of a row's other partitions could understate its time lag.
    for index in denied_rows {
        items[index].behind_ms = None;
    }
    items
}

#[cfg(test)]
mod tests {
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
            unavailable: BTreeMap::new(),
            share_lag: BTreeMap::new(),
            share_stats: BTreeMap::new(),
        }
    }

    #[test]
    fn sums_and_maxima() {
        let ages = BTreeMap::from([(("t".to_owned(), 0), 700), (("t".to_owned(), 1), 900)]);
        let group = aggregate(&offsets(), &ages, &BTreeSet::new(), GroupBy::Group);
        assert_eq!(
            (group[0].lag, group[0].max_lag, group[0].behind_ms),
            (Some(12), Some(10), Some(900))
        );
        let partitions = aggregate(&offsets(), &ages, &BTreeSet::new(), GroupBy::Partition);
        assert_eq!(partitions.len(), 2, "what was never committed has no lag");
        assert_eq!(partitions[0].member.as_deref(), Some("m"));
        assert_eq!(aggregate(&offsets(), &ages, &BTreeSet::new(), GroupBy::Member).len(), 2);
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
        let item = &aggregate(&offsets(), &BTreeMap::new(), &BTreeSet::new(), GroupBy::Group)[0];
        assert!(exceeds(item, parse_limit("11").expect("records")));
        assert!(!exceeds(item, parse_limit("12").expect("records")));
        assert!(!exceeds(item, parse_limit("1s").expect("a span")));
        assert!(parse_limit("soon").is_err());
    }
}
