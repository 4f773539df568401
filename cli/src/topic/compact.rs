//! `ottla topic compact`: has every replica compact the records that are committed now, and waits for that.
//!
//! Invariant: it succeeds only if every replica has reported that it is done.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::slice;
use std::sync::Arc;

use clap::Args;
use ottla_balancer::admin::{ClusterRequest, Compaction, CompactionState, Response};
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::balancer::{self, Poller};
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::select::PartitionSelector;
use crate::{offset_bounds, select, units};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("BROKER", "broker"),
    Column::number("END", "end"),
    Column::new("BEFORE", "bytes_before", CellKind::Bytes),
    Column::new("AFTER", "bytes_after", CellKind::Bytes),
];
/// Keeps a request within the broker's size limit.
const PARTITIONS_PER_REQUEST: usize = 1_000;

#[derive(Args, Debug)]
pub(crate) struct CompactArgs {
    /// TOPIC or TOPIC:PARTITIONS
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topic: String,
}

pub(super) async fn run(context: &Context, args: &CompactArgs) -> Result<Report, Failure> {
    let wanted = PartitionSelector::parse(&args.topic)?;
    let client = context.client().await?;
    let (mut pending, mut failures) = plan(&client, &wanted).await?;
    let (mut done, mut poller) = (BTreeMap::new(), Poller::new(context.wait(true)));
    while let Some(poller) = &mut poller {
        let mut waiting = BTreeMap::<String, usize>::new();
        for compaction in &mut pending {
            let states = poll(&client, compaction).await.unwrap_or_else(|failure| {
                if !failures
                    .iter()
                    .any(|one| (&one.target, &one.code) == (&failure.target, &failure.code))
                {
                    failures.push(failure);
                }
                Vec::new()
            });
            let Compaction { topic, broker, ends, .. } = compaction;
            for ((index, end), state) in std::mem::take(ends).into_iter().zip(states) {
                match state {
                    CompactionState::Done { bytes_before, bytes_after } => {
                        let row = json!({
                            "topic": topic, "partition": index, "broker": broker, "end": end,
                            "bytes_before": bytes_before, "bytes_after": bytes_after,
                        });
                        done.insert((topic.clone(), index, *broker), row);
                    }
                    CompactionState::Failed { cause } => {
                        failures.push(Failure::item(
                            format!("{topic}-{index} on broker {broker}"),
                            "NOT_COMPACTED",
                            cause,
                        ));
                    }
                    CompactionState::Waiting { awaited } => {
                        *waiting
                            .entry(format!("broker {broker} waits for {awaited}"))
                            .or_default() += 1;
                        ends.push((index, end));
                    }
                    CompactionState::Unknown => return Err(balancer::bad_response()),
                }
            }
        }
        pending.retain(|compaction| !compaction.ends.is_empty());
        if pending.is_empty() {
            break;
        }
        let lines = waiting
            .iter()
            .map(|(text, count)| format!("{text} ({})", units::count(*count, "partition")));
        if let Err(failure) = poller.pause(&lines.collect::<Vec<_>>()).await {
            failures.push(failure.fix("repeat the command with a longer --timeout, or none"));
            break;
        }
    }
    let note = format!("compacted {}", units::count(done.len(), "replica"));
    Ok(Report::table("topic compact", COLUMNS, done.into_values().collect())
        .note(note)
        .with_errors(failures))
}

/// The ends come from the leaders, so that a lagging replica is not done before it has the last records.
async fn plan(
    client: &Arc<Client>,
    wanted: &PartitionSelector,
) -> Result<(Vec<Compaction>, Vec<Failure>), Failure> {
    let selection = select::topics_to_change(client, slice::from_ref(&wanted.topic)).await?;
    let partitions = select::partitions(&selection.topics, slice::from_ref(wanted))?;
    let (bounds, mut failures) = offset_bounds::fetch(client, &partitions, None).await?;
    failures.extend(selection.failures);
    let mut ends = BTreeMap::<_, Vec<_>>::new();
    for ((name, index), bounds) in &bounds {
        let topics = selection.topics.iter().filter(|topic| topic.name == *name);
        for broker in
            topics.filter_map(|topic| topic.partition(*index)).flat_map(|one| &one.replicas)
        {
            ends.entry((name, *broker)).or_default().push((*index, bounds.end));
        }
    }
    let (id, mut all) = (RandomState::new().hash_one(&wanted.topic), Vec::new());
    for ((topic, broker), ends) in ends {
        all.extend(ends.chunks(PARTITIONS_PER_REQUEST).map(|ends| Compaction {
            id,
            broker,
            topic: topic.clone(),
            ends: ends.to_vec(),
        }));
    }
    Ok((all, failures))
}

/// Starts the compaction if the broker does not have it yet, or has restarted.
async fn poll(client: &Client, compaction: &Compaction) -> Result<Vec<CompactionState>, Failure> {
    let Compaction { topic, broker, ends, .. } = compaction;
    let send = async |request| match balancer::send(client, &request).await? {
        Some(Response::Compaction { states }) if states.len() == ends.len() => Ok(states),
        Some(_) => Err(balancer::bad_response()),
        None => Err(Failure::new(
            "UNSUPPORTED",
            "this needs Ottla 0.2.0 or later on all nodes",
            Exit::ItemFailed,
        )),
    };
    let result = match send(ClusterRequest::CompactionProgress(compaction.clone())).await {
        Ok(states) if states.contains(&CompactionState::Unknown) => {
            send(ClusterRequest::Compact(compaction.clone())).await
        }
        result => result,
    };
    result.map_err(|failure| {
        let of_all_brokers = [ErrorCode::PolicyViolation, ErrorCode::ClusterAuthorizationFailed];
        let is_common = of_all_brokers.iter().any(|code| failure.code == code.name());
        failure.with_target(if is_common {
            topic.clone()
        } else {
            format!("{topic} on broker {broker}")
        })
    })
}
