//! Resolves a start position for browsing records, such as a timestamp or a group's committed offsets, to an
//! offset in each partition.
//!
//! This module reads no records.

use std::collections::BTreeMap;

use ottla_client::partitioner::partition_of;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::KafkaClient;
use crate::context::QueryContext;
use crate::cursor::{Cursor, CursorText, Span, UNBOUNDED};
use crate::error::ConsoleError;
use crate::offsets::{bounds, offsets_at};
use crate::sample::{Sample, Topic};
use crate::search::{SearchField, SearchTerm, hex_bytes};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StartAt {
    /// The newest records first.
    #[default]
    End,
    Start,
    /// Only records that arrive from now on.
    Now,
    Offset(String),
    /// Milliseconds since 1970.
    Time(i64),
    /// The committed offsets of this group.
    Group(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct PositionArgs {
    topic: String,
    #[serde(default)]
    from: StartAt,
    /// Empty means all partitions.
    #[serde(default)]
    partitions: Vec<i32>,
    #[serde(default)]
    find: SearchTerm,
    /// Search for a key in all partitions, not only the one that it hashes to.
    #[serde(default)]
    everywhere: bool,
}

/// Returns the span to read in each partition.
pub(crate) async fn find(
    context: &QueryContext,
    args: PositionArgs,
) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let (_, topic) = sample.topic(&args.topic)?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let is_key = args.find.part == SearchField::KeyIs && !args.find.text.is_empty();
    // `0x…` stands for two keys, the text and the bytes, which belong to different partitions.
    let is_key = is_key && hex_bytes(&args.find.text).is_none();
    let key_partition = is_key.then(|| partition_of(args.find.text.as_bytes(), count));
    let key_partition = key_partition.filter(|_| !args.everywhere && args.partitions.is_empty());
    let partitions: Vec<i32> = match key_partition {
        Some(key_partition) => vec![key_partition],
        None if args.partitions.is_empty() => {
            topic.partitions.iter().map(|state| state.index).collect()
        }
        None => args.partitions.clone(),
    };
    let bounds = bounds(&context.user, &args.topic, topic, &partitions).await?;
    let starts = start_offsets(&context.user, &sample, &args, topic, &partitions).await?;
    let spans: BTreeMap<i32, CursorText> = bounds
        .iter()
        .map(|(partition, (start, end))| {
            let at = match &args.from {
                StartAt::End | StartAt::Now => *end,
                StartAt::Start => *start,
                // Without a commit, every record may be unread.
                StartAt::Group(_) if !starts.contains_key(partition) => *start,
                _ => starts.get(partition).copied().unwrap_or(*end).clamp(*start, *end),
            };
            let high = if matches!(args.from, StartAt::Now) { UNBOUNDED } else { *end };
            (*partition, Cursor::from(Span { low: at, next: at, high }).into())
        })
        .collect();
    let records: i64 = bounds.values().map(|(start, end)| end - start).sum();
    let offline: Vec<_> = partitions.iter().filter(|index| !bounds.contains_key(index)).collect();
    Ok(
        json!({ "at": spans, "partition_of_key": key_partition, "records": records, "offline": offline }),
    )
}

async fn start_offsets(
    user: &KafkaClient,
    sample: &Sample,
    args: &PositionArgs,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, ConsoleError> {
    match &args.from {
        StartAt::End | StartAt::Start | StartAt::Now => Ok(BTreeMap::new()),
        StartAt::Offset(offset) => {
            let offset: i64 = offset
                .trim()
                .parse()
                .map_err(|_| ConsoleError::invalid(format!("{offset} is not a valid offset")))?;
            Ok(partitions.iter().map(|partition| (*partition, offset)).collect())
        }
        StartAt::Time(time) => offsets_at(user, &args.topic, topic, partitions, *time).await,
        StartAt::Group(group) => {
            let group = sample.group(group)?;
            if group.is_stale {
                return Err(ConsoleError::unavailable("the group's coordinator does not respond"));
            }
            let commits = group.commits.iter();
            let here = commits.filter(|((name, _), _)| **name == *args.topic);
            Ok(here.map(|((_, partition), offset)| (*partition, *offset)).collect())
        }
    }
}
