//! `ottla topic offsets`: shows each partition's start, end and last stable offset, and the offset at a given
//! time.
//!
//! It reads no records.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::offsets::{
    self, DetailedOffsetResults, EARLIEST, Isolation, LATEST, MAX_TIMESTAMP, Partition,
};
use serde::Serialize;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::position::parse_timestamp;
use crate::select::PartitionSelector;
use crate::{rows, select};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("START", "start"),
    Column::number("END", "end"),
    Column::number("STABLE", "stable").wide(),
    Column::number("RECORDS", "records"),
    Column::new("NEWEST", "newest_time", CellKind::Time).wide(),
    Column::number("AT", "at"),
    Column::new("AT-TIME", "at_time", CellKind::Time).wide(),
];

#[derive(Args, Debug)]
pub(crate) struct OffsetsArgs {
    /// Topics, as NAME or NAME:PARTITIONS
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// Also show the first offset at or after this time (local time unless it has a UTC offset)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
}

#[derive(Serialize, Debug)]
struct Item {
    topic: String,
    partition: i32,
    start: Option<i64>,
    end: Option<i64>,
    /// The last stable offset, where `read_committed` consumers stop.
    stable: Option<i64>,
    records: Option<i64>,
    newest_time: Option<i64>,
    at: Option<i64>,
    at_time: Option<i64>,
}

pub(super) async fn run(context: &Context, args: &OffsetsArgs) -> Result<Report, Failure> {
    let clock = Context::clock();
    let at = args.at.as_deref().map(|text| {
        let plain = text.strip_prefix('@').unwrap_or(text);
        parse_timestamp(plain, &clock).map_err(|message| Failure::usage(format!("--at {message}")))
    });
    let at = at.transpose()?;
    let wanted = PartitionSelector::parse_all(&args.topics)?;
    let client = context.client().await?;
    let names: Vec<String> = wanted.iter().map(|wanted| wanted.topic.clone()).collect();
    let selection = select::topics(&client, &names).await?;
    let mut failures = selection.failures;
    let mut partitions: Vec<Partition> = Vec::new();
    for topic in &selection.topics {
        match select::partitions_of(topic, &wanted) {
            Ok(selected) => partitions.extend(selected),
            Err(failure) => failures.push(failure),
        }
    }
    let list_offsets = async |time: i64, isolation: Isolation| {
        let queries: BTreeMap<Partition, i64> =
            partitions.iter().map(|partition| (partition.clone(), time)).collect();
        offsets::list_detailed(&client, &queries, isolation).await
    };
    let plain = Isolation::ReadUncommitted;
    let starts = list_offsets(EARLIEST, plain).await?;
    let ends = list_offsets(LATEST, plain).await?;
    let stables = list_offsets(LATEST, Isolation::ReadCommitted).await?;
    let newest = list_offsets(MAX_TIMESTAMP, plain).await?;
    let at_times = match at {
        Some(time) => Some(list_offsets(time, plain).await?),
        None => None,
    };
    let mut items = Vec::new();
    for partition in &partitions {
        if let Some(Err(error)) = ends.get(partition) {
            failures.push(Failure::partition(partition, error.clone()));
            continue;
        }
        let found = |results: &DetailedOffsetResults| {
            results.get(partition).and_then(|result| result.as_ref().ok().copied())
        };
        let (start, end) = (found(&starts).map(|o| o.offset), found(&ends).map(|o| o.offset));
        let at = at_times.as_ref().and_then(&found);
        items.push(Item {
            topic: partition.0.clone(),
            partition: partition.1,
            start,
            end,
            stable: found(&stables).map(|result| result.offset),
            records: end.zip(start).map(|(end, start)| end - start),
            newest_time: found(&newest).map(|result| result.timestamp).filter(|time| *time >= 0),
            at: at.map(|result| result.offset).filter(|offset| *offset >= 0),
            at_time: at.map(|result| result.timestamp).filter(|time| *time >= 0),
        });
    }
    Ok(Report::table("topic offsets", COLUMNS, rows::from_items(&items)).with_errors(failures))
}
