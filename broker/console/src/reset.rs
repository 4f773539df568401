//! Resets a group's offsets: previews a plan with each partition's old and new offset, then executes it.
//!
//! A group with active members is never reset, because its members would not notice.
//!
//! Invariant: the committed offsets are exactly those of the preview. The target is not resolved again at
//! execution.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::groups::{Committed, Committer, commit_at};
use ottla_client::offsets::{EARLIEST, LATEST};
use ottla_client::position::{Bounds, Position};
use ottla_protocol::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::{self, ConsoleError};
use crate::groups;
use crate::sample::TopicPartition;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ResetTo {
    Start,
    End,
    /// Milliseconds since 1970.
    Time(i64),
    Offset(String),
    /// Shifts by this many records, backwards if negative.
    By(i64),
}

#[derive(Debug, Deserialize)]
pub(crate) struct ResetArgs {
    group: String,
    /// `None` means all of the group's topics.
    topic: Option<String>,
    partition: Option<i32>,
    to: ResetTo,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Plan {
    group: String,
    /// Topic, partition and offset, as in the preview.
    offsets: Vec<(String, i32, String)>,
}

pub(crate) async fn plan(context: &QueryContext, wanted: ResetArgs) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let group = sample.group(&wanted.group)?;
    let is_selected = |(topic, partition): &TopicPartition| {
        wanted.topic.as_deref().is_none_or(|wanted| *wanted == **topic)
            && wanted.partition.is_none_or(|wanted| wanted == *partition)
    };
    let commits = group.commits.iter().filter(|(key, _)| is_selected(key));
    let mut partitions: BTreeMap<TopicPartition, Option<i64>> =
        commits.map(|(key, at)| (key.clone(), Some(*at))).collect();
    if let Some((topic, partition)) = wanted.topic.as_deref().zip(wanted.partition) {
        // A reset may include a partition for which the group has never committed.
        partitions.entry((Arc::from(topic), partition)).or_default();
    }
    let starts = groups::offsets(context, &sample, &partitions, EARLIEST).await?;
    let ends = groups::offsets(context, &sample, &partitions, LATEST).await?;
    let found = match &wanted.to {
        ResetTo::Time(time) => groups::offsets(context, &sample, &partitions, *time).await?,
        _ => BTreeMap::new(),
    };
    let exact = match &wanted.to {
        ResetTo::Offset(text) => {
            let offset = text.trim().parse::<i64>();
            Some(
                offset
                    .map_err(|_| ConsoleError::invalid(format!("{text} is not a valid offset")))?,
            )
        }
        _ => None,
    };
    let rows = partitions.iter().filter_map(|(key, before)| {
        let (start, end) = (*starts.get(key)?, *ends.get(key)?);
        let position = match wanted.to {
            ResetTo::Start => Position::Start,
            ResetTo::End => Position::End,
            ResetTo::Time(time) => Position::Time(time),
            ResetTo::Offset(_) => Position::Offset(exact?),
            ResetTo::By(records) => Position::shifted(*before, records),
        };
        let after = position.resolve(Bounds { start, end, at_time: found.get(key).copied() });
        Some(json!({
            "topic": *key.0,
            "partition": key.1,
            "before": before.map(|at| at.to_string()),
            "after": after.to_string(),
            "lag_before": before.map(|at| (end - at).max(0)),
            "lag_after": end - after,
        }))
    });
    let rows: Vec<_> = rows.collect();
    Ok(json!({ "unavailable": partitions.len() - rows.len(), "rows": rows, "state": group.state }))
}

pub(crate) async fn execute(context: &QueryContext, plan: Plan) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let coordinator = sample.group(&plan.group)?.coordinator;
    let mut offsets = BTreeMap::new();
    for (topic, partition, offset) in plan.offsets {
        let offset = offset.parse().map_err(|_| ConsoleError::invalid("invalid offset"))?;
        offsets.insert((topic, partition), Committed::at(offset));
    }
    let committer = Committer::administrator();
    let codes = commit_at(&context.user, &plan.group, coordinator, &committer, &offsets).await?;
    for code in codes.into_values() {
        let is_in_use = matches!(
            code,
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::StaleMemberEpoch
        );
        let message = is_in_use.then_some(
            "the group has active members: stop the application, reset, and start it again",
        );
        error::check(code.code(), message)?;
    }
    Ok(json!({}))
}
