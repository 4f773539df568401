//! Groups: the list, one of them with why it is behind, its last hour, and its end.
//!
//! Owns: what is asked for a group's page. Never: judges (`why`), or moves offsets (`reset`).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::messages::DeleteGroupsRequest;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::text;
use crate::asking::Asking;
use crate::history::{self, Reach, Waits};
use crate::members::{self, Member};
use crate::offsets::{offsets_at, topics_of};
use crate::problem::{self, Problem};
use crate::sample::{Group, Place, Sample};
use crate::share_groups::{self, Details};
use crate::standing;
use crate::topics::Listing;
use crate::why::{self, Known};

const HOUR_MS: i64 = 3_600_000;
/// Points of the picture of the last hour; fewer where each asks for many partitions.
const POINTS_MAX: usize = 60;
const LOOKUPS_MAX: usize = 3000;

#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    name: String,
}

/// Where most waits, and how much.
fn worst<'a>(group: &'a Group, sample: &Sample) -> Option<(&'a Place, i64, i64)> {
    let behind = |(place, at): &'a (Place, i64)| Some((place, *at, sample.lag(group, place, *at)?));
    let all = group.commits.iter().filter_map(behind).filter(|(_, _, lag)| *lag > 0);
    all.max_by_key(|(_, _, lag)| *lag)
}

/// Rows with the age of the oldest record that waits where most does.
pub(crate) async fn rows(
    asking: &Asking,
    sample: &Sample,
    groups: &[(Arc<str>, &Group)],
) -> Vec<Value> {
    let made = groups.iter().map(|(name, group)| async move {
        let worst = worst(group, sample);
        let waits = match worst {
            Some((place, at, _)) => {
                let leader = sample.leader(place);
                history::waits_at((&asking.itself, &asking.room), place, leader, at).await
            }
            None => Waits::Unknown,
        };
        let since = if let Waits::Since(time) = waits { Some(time) } else { None };
        // Where most waits there is no record at all, but the mark of a transaction.
        let lag = group.lag.map(|lag| if waits == Waits::Nothing { 0 } else { lag });
        json!({
            "name": **name,
            "kind": group.kind,
            "protocol": group.protocol,
            "state": group.state,
            "lag": lag,
            "waits_ms": since.map(|since| (sample.at - since).max(0)),
        })
    });
    join_all(made).await
}

pub(crate) async fn list(asking: &Asking, wanted: Listing) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let found = sample.groups.iter().filter(|(name, _)| wanted.has(name));
    let found: Vec<_> = found.map(|(name, group)| (Arc::clone(name), group)).collect();
    let count = found.len();
    let number = |column: &str, group: &&Group| match column {
        "lag" => group.lag.map(|lag| lag as f64),
        _ => None,
    };
    let shown = wanted.cut(found, number);
    let rows = rows(asking, &sample, &shown).await;
    Ok(json!({ "count": count, "rows": rows, "all": sample.groups.len() }))
}

pub(crate) async fn one(asking: &Asking, wanted: Named) -> Result<Value, Problem> {
    let name = wanted.name.as_str();
    let sample = asking.sample().await?;
    let group = sample.group(name)?;
    let members = members::of(&asking.user, name, group, &sample).await;
    let Details { places, lag, why } = match group.is_share() {
        true => share_groups::details(asking, &sample, group, members.as_deref()).await,
        false => details(asking, &sample, (name, group), members.as_deref()).await?,
    };
    let members = members.map(|all| all.iter().map(Member::json).collect::<Vec<_>>());
    Ok(json!({
        "name": name,
        "kind": group.kind,
        "protocol": group.protocol,
        "state": group.state,
        "lag": group.lag.map(|_| lag),
        "coordinator": group.coordinator,
        "members": members,
        "places": places,
        "why": why,
        "at": sample.at,
    }))
}

/// Of a group that commits offsets.
async fn details(
    asking: &Asking,
    sample: &Sample,
    (name, group): (&str, &Group),
    members: Option<&[Member]>,
) -> Result<Details, Problem> {
    let known = members.unwrap_or_default();
    let (standing, missing) = standing::of(asking, sample, (name, group), known).await?;
    let known = Known {
        now: sample.at,
        state: &group.state,
        members: members.map(<[Member]>::len),
        standing: &standing,
        missing: &missing,
        has_gap: sample.has_gap_for(group),
    };
    let why = why::reasons(&known);
    let places: Vec<Value> = standing
        .iter()
        .map(|of| {
            json!({
                "topic": *of.place.0,
                "partition": of.place.1,
                "committed": of.committed.map(|at| at.to_string()),
                "end": of.end.to_string(),
                "lag": of.committed.map(|at| (of.end - at).max(0)),
                "waits_ms": of.waits_since.map(|since| (sample.at - since).max(0)),
                "last_commit": of.last_commit,
                "reader": of.reader,
            })
        })
        .collect();
    let lag = standing.iter().filter_map(|of| Some((of.end - of.committed?).max(0))).sum::<i64>();
    Ok(Details { places, lag, why })
}

/// The last hour, without anybody having watched it.
pub(crate) async fn past(asking: &Asking, wanted: Named) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let group = sample.group(&wanted.name)?;
    let now: BTreeMap<Place, i64> = group.commits.iter().cloned().collect();
    let topics = topics_of(now.keys(), &sample);
    let points = (LOOKUPS_MAX / now.len().max(1)).clamp(6, POINTS_MAX);
    let step = HOUR_MS / i64::try_from(points).unwrap_or(1);
    let moments: Vec<i64> = (0..=i64::try_from(points).unwrap_or(0))
        .map(|at| sample.at - HOUR_MS + at * step)
        .collect();
    let commits =
        asking.pasts.commits((&asking.itself, &asking.room), &wanted.name, Reach::Hour).await?;
    let mut ends = Vec::with_capacity(moments.len());
    for moment in &moments {
        ends.push(history::ends_at(&asking.itself, &topics, *moment).await);
    }
    let lag = history::lag_at(&moments, &commits, &now, &ends);
    let points: Vec<_> = moments.iter().zip(lag).collect();
    Ok(json!({ "points": points }))
}

pub(crate) async fn delete(asking: &Asking, wanted: Named) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let coordinator = sample.group(&wanted.name)?.coordinator;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![text(&wanted.name).into()]);
    let answer = asking.user.ask_node(coordinator, 2, &request).await?;
    for gone in answer.results {
        problem::check(gone.error_code, None)?;
    }
    Ok(json!({}))
}

/// Where partitions are at a time.
pub(crate) async fn offsets(
    asking: &Asking,
    sample: &Sample,
    places: &BTreeMap<Place, Option<i64>>,
    time: i64,
) -> Result<BTreeMap<Place, i64>, Problem> {
    let mut found = BTreeMap::new();
    for (name, (topic, partitions)) in topics_of(places.keys(), sample) {
        for (partition, offset) in offsets_at(&asking.user, &name, topic, &partitions, time).await?
        {
            found.insert((Arc::clone(&name), partition), offset);
        }
    }
    Ok(found)
}
