//! The page of a share group: lag, locks, deliveries and dead letters of each partition.
//!
//! Builds the rows and explains the lag. The offsets come from `sample`.

use ottla_client::share_groups::ShareOffset;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::diagnosis::{Cause, Reason};
use crate::history::{self, Pending};
use crate::members::Member;
use crate::sample::{Group, Sample};

/// Partitions for which the age of the oldest record is read.
const AGES_MAX: usize = 100;

/// The part of a group's page that depends on the group type.
#[derive(Debug)]
pub(crate) struct GroupDetails {
    pub(crate) partitions: Vec<Value>,
    pub(crate) lag: i64,
    pub(crate) reasons: Vec<Reason>,
}

pub(crate) async fn details(
    context: &QueryContext,
    sample: &Sample,
    group: &Group,
    members: Option<&[Member]>,
) -> GroupDetails {
    let mut lags: Vec<_> = group
        .commits
        .iter()
        .map(|(partition, offset)| (partition, *offset, sample.lag(group, partition, *offset)))
        .collect();
    lags.sort_by_key(|(partition, _, lag)| (std::cmp::Reverse(*lag), *partition));
    let behind = lags.iter().take(AGES_MAX).take_while(|(_, _, lag)| *lag > Some(0));
    let behind = Vec::from_iter(behind.map(|(partition, start, _)| ((*partition).clone(), *start)));
    let pending = history::pending_at((&context.internal, &context.budget), sample, &behind).await;
    let rows = lags.into_iter().enumerate().map(|(index, (partition, start, lag))| {
        let pending = pending.get(index).copied().unwrap_or(Pending::Unknown);
        // Transaction markers do not count as lag.
        let lag = if pending == Pending::OnlyMarkers { Some(0) } else { lag };
        let since = if let Pending::Since(time) = pending { Some(time) } else { None };
        let work = group.shares.get(partition).and_then(|share| share.in_flight);
        let row = json!({
            "topic": *partition.0,
            "partition": partition.1,
            "committed": start.to_string(),
            "end": sample.end(partition).map(|end| end.to_string()),
            "lag": lag,
            "waits_ms": since.map(|since| (sample.time - since).max(0)),
            "locked": work.map(|work| work.locked),
            "waiting": work.map(|work| work.waiting),
            "deliveries": work.map(|work| work.max_deliveries),
            "dead_letters": work.map(|work| work.dead_letters),
            "next_due": work.and_then(|work| work.wait).map(|wait| wait.next_due),
        });
        (row, lag.unwrap_or(0), since)
    });
    let rows = Vec::from_iter(rows);
    let lag = rows.iter().map(|(_, lag, _)| lag).sum();
    let is_known = group.lag.is_some() && !sample.has_gap_for(group);
    let has_workers = members.map_or(group.state != "Empty", |members| !members.is_empty());
    let (cause, explanation, advice) =
        match explain(is_known.then_some(lag), !rows.is_empty(), has_workers) {
            (Cause::Slow, ..) if group.shares.values().all(has_nothing_due) => NOT_DUE,
            other => other,
        };
    let reason = Reason {
        cause,
        explanation: explanation.to_owned(),
        advice: advice.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: rows.iter().filter(|(_, lag, _)| *lag > 0).count(),
        since: rows.iter().filter_map(|(_, _, since)| *since).min(),
    };
    GroupDetails {
        partitions: rows.into_iter().map(|(row, _, _)| row).collect(),
        lag,
        reasons: vec![reason],
    }
}

const NOT_DUE: (Cause, &str, &str) = (
    Cause::NotDue,
    "The records wait for the group's retry backoff or delivery delay.",
    "More workers would not help. Several deliveries of a record mean that workers fail on it.",
);

fn has_nothing_due(partition: &ShareOffset) -> bool {
    let Some(lag) = partition.lag else { return false };
    lag == 0
        || partition.in_flight.is_some_and(|work| {
            work.wait.is_some_and(|wait| {
                wait.holds_back_new_records || lag <= work.waiting + work.locked
            })
        })
}

/// The cause, its description, and what to do.
const fn explain(
    lag: Option<i64>,
    has_started: bool,
    has_workers: bool,
) -> (Cause, &'static str, &'static str) {
    match lag {
        None => (
            Cause::Unanswered,
            "A broker does not report the group's offsets, so its current lag is unknown.",
            "If this lasts, look at Brokers for one that is down or runs an older release.",
        ),
        Some(_) if !has_started => (
            Cause::NothingCommitted,
            "The group has not fetched from any partition yet.",
            "Its first fetch starts where share.auto.offset.reset says.",
        ),
        Some(0) => (Cause::UpToDate, "No lag: every record is acknowledged or archived.", ""),
        Some(_) if !has_workers => (
            Cause::NoWorkers,
            "Records are waiting, and no worker is connected.",
            "Start the application with this group.id, and check its log if it exits.",
        ),
        Some(_) => (
            Cause::Slow,
            "Workers are connected, and records are waiting.",
            "If the lag does not shrink, add workers. Several deliveries of a record mean that workers \
             release it, or do not acknowledge it before its lock expires.",
        ),
    }
}
