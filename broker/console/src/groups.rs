//! The group pages: lists, describes and deletes groups, and returns a group's lag over the last hour.
//!
//! This module gathers the data. `diagnosis` explains the lag, and `reset` changes offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::groups;
use ottla_client::offsets::Isolation;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::diagnosis::{self, GroupStatus};
use crate::error::{self, ConsoleError};
use crate::group_status;
use crate::history::{self, Lookback, Pending};
use crate::members::{self, Member};
use crate::offsets::list_across_topics;
use crate::sample::{Group, Sample, TopicPartition};
use crate::share_groups::{self, GroupDetails};
use crate::topics::ListArgs;

const HOUR_MS: i64 = 3_600_000;
/// Points in the chart of the last hour. There are fewer if each point needs lookups in many partitions.
const POINTS_MAX: usize = 60;
const LOOKUPS_MAX: usize = 3000;
/// The most partitions that are read for one row of a list.
const PROBES_MAX: usize = 16;

#[derive(Debug, Deserialize)]
pub(crate) struct GroupArgs {
    name: String,
}

/// The search for a group's oldest unread record.
struct LagProbe {
    /// The partitions that are left to read, each with the group's offset and lag. The highest lag is last.
    lagging: Vec<(TopicPartition, i64, i64)>,
    /// The record's timestamp.
    since: Option<i64>,
    /// The lag of the partitions that have only transaction markers left.
    markers: i64,
}

impl LagProbe {
    fn new(sample: &Sample, group: &Group) -> Self {
        let mut lagging = Vec::from_iter(group.commits.iter().filter_map(|(key, at)| {
            Some((key.clone(), *at, sample.lag(group, key, *at).filter(|lag| *lag > 0)?))
        }));
        lagging.sort_by_key(|(_, _, lag)| std::cmp::Reverse(*lag));
        lagging.truncate(PROBES_MAX);
        lagging.reverse();
        Self { lagging, since: None, markers: 0 }
    }
}

/// Reads each group's lagging partitions, highest lag first, until one has a record left. The groups share
/// the requests of each step.
async fn probe_lag(context: &QueryContext, sample: &Sample, probes: &mut [LagProbe]) {
    loop {
        let (mut positions, mut readers) = (Vec::new(), Vec::new());
        for probe in &mut *probes {
            if let Some((key, at, lag)) = probe.lagging.pop() {
                positions.push((key, at));
                readers.push((probe, lag));
            }
        }
        if positions.is_empty() {
            return;
        }
        let found =
            history::pending_at((&context.internal, &context.budget), sample, &positions).await;
        for ((probe, lag), pending) in readers.into_iter().zip(found) {
            match pending {
                Pending::Since(time) => (probe.since, probe.lagging) = (Some(time), Vec::new()),
                Pending::OnlyMarkers => probe.markers += lag,
                Pending::Unknown => probe.lagging.clear(),
            }
        }
    }
}

/// Builds list rows, each with the age of the oldest unread record in the group's most lagging partition.
pub(crate) async fn rows(
    context: &QueryContext,
    sample: &Sample,
    groups: &[(Arc<str>, &Group)],
) -> Vec<Value> {
    let mut probes = Vec::from_iter(groups.iter().map(|(_, group)| LagProbe::new(sample, group)));
    probe_lag(context, sample, &mut probes).await;
    let rows = groups.iter().zip(probes).map(|((name, group), LagProbe { since, markers, .. })| {
        let lag = group.lag.map(|lag| lag - markers);
        json!({
            "name": **name,
            "kind": group.kind,
            "protocol": group.protocol,
            "state": group.state,
            "lag": lag,
            "uncommitted": sample.uncommitted(group).len(),
            "stale": sample.has_gap_for(group),
            "waits_ms": since.map(|since| (sample.time - since).max(0)),
        })
    });
    rows.collect()
}

pub(crate) async fn list(context: &QueryContext, args: ListArgs) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let found = sample.groups.iter().filter(|(name, _)| args.matches(name));
    let found: Vec<_> = found.map(|(name, group)| (Arc::clone(name), group)).collect();
    let count = found.len();
    let number = |column: &str, group: &&Group| match column {
        "lag" => group.lag.map(|lag| lag as f64),
        _ => None,
    };
    let shown = args.paginate(found, number);
    let rows = rows(context, &sample, &shown).await;
    let (all, incomplete) = (sample.groups.len(), sample.may_lack_groups());
    Ok(json!({ "count": count, "rows": rows, "all": all, "incomplete": incomplete }))
}

pub(crate) async fn describe(
    context: &QueryContext,
    args: GroupArgs,
) -> Result<Value, ConsoleError> {
    let name = args.name.as_str();
    let sample = context.sample().await?;
    let group = sample.group(name)?;
    let members = members::describe(&context.user, name, group).await;
    let GroupDetails { partitions, lag, mut reasons } = match group.is_share() {
        true => share_groups::details(context, &sample, group, members.as_deref()).await,
        false => details(context, &sample, (name, group), members.as_deref()).await?,
    };
    let topics = Vec::from_iter(group.commits.iter().map(|(partition, _)| &*partition.0));
    crate::mirrors::explain_idle_group(context, name, &topics, &mut reasons).await;
    let is_stale = sample.has_gap_for(group);
    let members = members.map(|all| all.iter().map(Member::json).collect::<Vec<_>>());
    Ok(json!({
        "name": name,
        "kind": group.kind,
        "protocol": group.protocol,
        "state": group.state,
        "lag": group.lag.map(|last_known| if is_stale { last_known } else { lag }),
        "uncommitted": sample.uncommitted(group).len(),
        "stale": is_stale,
        "coordinator": group.coordinator,
        "members": members,
        "places": partitions,
        "why": reasons,
        "at": sample.time,
    }))
}

/// The details of a group that commits offsets.
async fn details(
    context: &QueryContext,
    sample: &Sample,
    (name, group): (&str, &Group),
    members: Option<&[Member]>,
) -> Result<GroupDetails, ConsoleError> {
    let known = members.unwrap_or_default();
    let (statuses, missing) = group_status::collect(context, sample, (name, group), known).await?;
    let known = GroupStatus {
        now: sample.time,
        state: &group.state,
        members: members.map(<[Member]>::len),
        partitions: &statuses,
        missing: &missing,
        has_gap: sample.has_gap_for(group),
    };
    let reasons = diagnosis::diagnose(&known);
    let partitions: Vec<Value> = statuses
        .iter()
        .map(|status| {
            json!({
                "topic": *status.partition.0,
                "partition": status.partition.1,
                "committed": status.committed.map(|at| at.to_string()),
                "end": status.end.to_string(),
                "lag": status.committed.map(|at| (status.end - at).max(0)),
                "waits_ms": status.pending_since.map(|since| (sample.time - since).max(0)),
                "last_commit": status.last_commit,
                "reader": status.reader,
            })
        })
        .collect();
    let lag = statuses
        .iter()
        .filter_map(|status| Some((status.end - status.committed?).max(0)))
        .sum::<i64>();
    Ok(GroupDetails { partitions, lag, reasons })
}

/// Reconstructs the group's lag over the last hour. No page has to have been open during that time.
pub(crate) async fn lag_history(
    context: &QueryContext,
    args: GroupArgs,
) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let group = sample.group(&args.name)?;
    let mut now: BTreeMap<TopicPartition, i64> = group.commits.iter().cloned().collect();
    now.retain(|(topic, _), _| sample.topics.contains_key(topic));
    let partitions = Vec::from_iter(now.keys().cloned());
    let points = (LOOKUPS_MAX / now.len().max(1)).clamp(6, POINTS_MAX);
    let step = HOUR_MS / i64::try_from(points).unwrap_or(1);
    let times: Vec<i64> = (0..=i64::try_from(points).unwrap_or(0))
        .map(|at| sample.time - HOUR_MS + at * step)
        .collect();
    let commits = context
        .history
        .commits((&context.internal, &context.budget), &args.name, Lookback::Hour)
        .await?;
    let mut ends = Vec::with_capacity(times.len());
    for time in &times {
        ends.push(history::end_offsets_at(&context.internal, &sample, &partitions, *time).await);
    }
    let lag = history::lag_at(&times, &commits, &now, &ends);
    let points: Vec<_> = times.iter().zip(lag).collect();
    Ok(json!({ "points": points }))
}

pub(crate) async fn delete(context: &QueryContext, args: GroupArgs) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let coordinator = sample.group(&args.name)?.coordinator;
    error::check(groups::delete_at(&context.user, &args.name, coordinator).await?.code(), None)?;
    Ok(json!({}))
}

/// Returns the partitions' offsets at a timestamp.
pub(crate) async fn offsets(
    context: &QueryContext,
    sample: &Sample,
    places: &BTreeMap<TopicPartition, Option<i64>>,
    time: i64,
) -> Result<BTreeMap<TopicPartition, i64>, ConsoleError> {
    let (partitions, isolation) =
        (Vec::from_iter(places.keys().cloned()), Isolation::ReadUncommitted);
    let mut found = BTreeMap::new();
    for (key, result) in
        list_across_topics(&context.user, sample, &partitions, time, isolation).await
    {
        if let offset @ 0.. = result? {
            found.insert(key, offset);
        }
    }
    Ok(found)
}
