//! The page of a share group: lag, locks, deliveries and dead letters of each partition.
//!
//! Owns: its rows, and the explanation of its lag. Never: requests offsets (`sample`).

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::asking::Asking;
use crate::history::{self, Waits};
use crate::members::Member;
use crate::sample::{Group, Sample};
use crate::why::{Cause, Reason};

/// Partitions for which the age of the oldest record is read.
const AGES_MAX: usize = 100;

/// What the page shows, besides what all kinds of groups have.
#[derive(Debug)]
pub(crate) struct Details {
    pub(crate) places: Vec<Value>,
    pub(crate) lag: i64,
    pub(crate) why: Vec<Reason>,
}

pub(crate) async fn details(
    asking: &Asking,
    sample: &Sample,
    group: &Group,
    members: Option<&[Member]>,
) -> Details {
    let mut lags: Vec<_> = group
        .commits
        .iter()
        .map(|(place, at)| (place, *at, sample.lag(group, place, *at)))
        .collect();
    lags.sort_by_key(|(place, _, lag)| (std::cmp::Reverse(*lag), *place));
    let rows = lags.into_iter().enumerate().map(|(index, (place, start, lag))| async move {
        let waits = match index < AGES_MAX && lag.is_some_and(|lag| lag > 0) {
            true => {
                let reader = (&asking.itself, &asking.room);
                history::waits_at(reader, place, sample.leader(place), start).await
            }
            false => Waits::Unknown,
        };
        // Transaction markers are no work.
        let lag = if waits == Waits::Nothing { Some(0) } else { lag };
        let since = if let Waits::Since(time) = waits { Some(time) } else { None };
        let work = group.shares.get(place).and_then(|share| share.work);
        let row = json!({
            "topic": *place.0,
            "partition": place.1,
            "committed": start.to_string(),
            "end": sample.end(place).map(|end| end.to_string()),
            "lag": lag,
            "waits_ms": since.map(|since| (sample.at - since).max(0)),
            "locked": work.map(|work| work.locked),
            "waiting": work.map(|work| work.waiting),
            "deliveries": work.map(|work| work.deliveries),
            "dead_letters": work.map(|work| work.dead_letters),
        });
        (row, lag.unwrap_or(0), since)
    });
    let rows = join_all(rows.collect::<Vec<_>>()).await;
    let lag = rows.iter().map(|(_, lag, _)| lag).sum();
    let is_known = group.lag.is_some() && !sample.has_gap_for(group);
    let has_workers = members.map_or(group.state != "Empty", |members| !members.is_empty());
    let (cause, says, cure) = explain(is_known.then_some(lag), !rows.is_empty(), has_workers);
    let reason = Reason {
        cause,
        says: says.to_owned(),
        cure: cure.to_owned(),
        look: None,
        transaction: None,
        ends: None,
        partitions: rows.iter().filter(|(_, lag, _)| *lag > 0).count(),
        since: rows.iter().filter_map(|(_, _, since)| *since).min(),
    };
    Details { places: rows.into_iter().map(|(row, _, _)| row).collect(), lag, why: vec![reason] }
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
            "Start the application with this group.id, and look into its log if it ends.",
        ),
        Some(_) => (
            Cause::Slow,
            "Workers are connected, and records are waiting.",
            "If the lag does not shrink, add workers. Several deliveries of a record mean that workers \
             release it, or do not acknowledge it before its lock expires.",
        ),
    }
}
