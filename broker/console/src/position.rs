//! Where reading begins.
//!
//! Owns: from "an hour ago" or "where this group stands" to offsets of each partition. Never: reads records.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::User;
use crate::asking::Asking;
use crate::find::{Find, Part, hex_bytes};
use crate::offsets::{bounds, offsets_at};
use crate::partitioner::partition_of;
use crate::problem::Problem;
use crate::sample::{Sample, Topic};
use crate::span::{Cursor, CursorText, FOREVER, Span};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Begin {
    /// The newest records first.
    #[default]
    End,
    Start,
    /// Only what comes from now on.
    Now,
    Offset(String),
    /// Milliseconds since 1970.
    Time(i64),
    /// Where a group goes on.
    Group(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Wanted {
    topic: String,
    #[serde(default)]
    from: Begin,
    /// All where it is empty.
    #[serde(default)]
    partitions: Vec<i32>,
    #[serde(default)]
    find: Find,
    /// Look for a key in other partitions than its own, too.
    #[serde(default)]
    everywhere: bool,
}

/// Answers with the span of each partition that is to be read.
pub(crate) async fn find(asking: &Asking, wanted: Wanted) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let (_, topic) = sample.topic(&wanted.topic)?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let is_key = wanted.find.part == Part::KeyIs && !wanted.find.text.is_empty();
    // `0x…` stands for two keys, the text and the bytes, which belong to different partitions.
    let is_key = is_key && hex_bytes(&wanted.find.text).is_none();
    let own = is_key.then(|| partition_of(wanted.find.text.as_bytes(), count));
    let own = own.filter(|_| !wanted.everywhere && wanted.partitions.is_empty());
    let partitions: Vec<i32> = match own {
        Some(own) => vec![own],
        None if wanted.partitions.is_empty() => {
            topic.partitions.iter().map(|of| of.index).collect()
        }
        None => wanted.partitions.clone(),
    };
    let bounds = bounds(&asking.user, &wanted.topic, topic, &partitions).await?;
    let begins = begins(&asking.user, &sample, &wanted, topic, &partitions).await?;
    let spans: BTreeMap<i32, CursorText> = bounds
        .iter()
        .map(|(partition, (start, end))| {
            let at = match &wanted.from {
                Begin::End | Begin::Now => *end,
                Begin::Start => *start,
                _ => begins.get(partition).copied().unwrap_or(*end).clamp(*start, *end),
            };
            let high = if matches!(wanted.from, Begin::Now) { FOREVER } else { *end };
            (*partition, Cursor::from(Span { low: at, next: at, high }).into())
        })
        .collect();
    let left: i64 = bounds.values().map(|(start, end)| end - start).sum();
    let offline: Vec<_> = partitions.iter().filter(|index| !bounds.contains_key(index)).collect();
    Ok(json!({ "at": spans, "partition_of_key": own, "records": left, "offline": offline }))
}

async fn begins(
    user: &User,
    sample: &Sample,
    wanted: &Wanted,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, Problem> {
    match &wanted.from {
        Begin::End | Begin::Start | Begin::Now => Ok(BTreeMap::new()),
        Begin::Offset(offset) => {
            let offset: i64 = offset
                .trim()
                .parse()
                .map_err(|_| Problem::invalid(format!("{offset} is no offset")))?;
            Ok(partitions.iter().map(|partition| (*partition, offset)).collect())
        }
        Begin::Time(time) => offsets_at(user, &wanted.topic, topic, partitions, *time).await,
        Begin::Group(group) => {
            let commits = sample.group(group)?.commits.iter();
            let here = commits.filter(|((of, _), _)| **of == *wanted.topic);
            Ok(here.map(|((_, partition), offset)| (*partition, *offset)).collect())
        }
    }
}
