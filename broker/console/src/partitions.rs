//! Adds partitions to a topic, and deletes the oldest records of its partitions.

use std::collections::BTreeMap;

use ottla_client::admin::{self, ApplyMode};
use ottla_client::metadata::Partition;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::sample::Topic;

#[derive(Debug, Deserialize)]
pub(crate) struct AddArgs {
    topic: String,
    /// The new number of partitions, so that a repeated request adds none.
    total: i32,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DeleteRecordsArgs {
    topic: String,
    /// The first offset to keep in each partition, as the user has confirmed it.
    before: BTreeMap<i32, String>,
}

pub(crate) async fn add(context: &QueryContext, args: AddArgs) -> Result<Value, ConsoleError> {
    let topics = [(args.topic, args.total)];
    for result in admin::create_partitions(&context.user, &topics, ApplyMode::Apply).await? {
        result.check()?;
    }
    Ok(json!({}))
}

/// Stops at the first leader that fails. The error then names the partitions that are already done.
pub(crate) async fn delete_records(
    context: &QueryContext,
    args: DeleteRecordsArgs,
) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let (_, topic) = sample.topic(&args.topic)?;
    let mut done = Vec::new();
    for (leader, partitions) in by_leader(topic, &args)? {
        let results = admin::delete_records_at(&context.user, leader, partitions).await;
        let outcome = results.and_then(|results| {
            let deleted = results.iter().filter(|(_, result)| result.is_ok());
            done.extend(deleted.map(|((_, index), _)| *index));
            Ok(results.into_values().try_for_each(|result| result.map(drop))?)
        });
        if let Err(mut error) = outcome {
            if !done.is_empty() {
                error.message += &format!(" The records of partitions {done:?} were deleted.");
            }
            return Err(error);
        }
    }
    Ok(json!({}))
}

/// Checks every partition before any is changed.
fn by_leader(
    topic: &Topic,
    args: &DeleteRecordsArgs,
) -> Result<BTreeMap<i32, BTreeMap<Partition, i64>>, ConsoleError> {
    let mut requests: BTreeMap<i32, BTreeMap<Partition, i64>> = BTreeMap::new();
    for (index, typed) in &args.before {
        // Kafka takes -1 for all records, including those that arrived after the confirmation.
        let Ok(offset @ 0..) = typed.parse::<i64>() else {
            return Err(ConsoleError::invalid(format!("{typed} is not a valid offset")));
        };
        let Some(partition) = topic.partition(*index) else {
            return Err(ConsoleError::not_found(format!("there is no partition {index}")));
        };
        if partition.leader < 0 {
            return Err(ConsoleError::unavailable(format!("partition {index} has no leader now")));
        }
        requests.entry(partition.leader).or_default().insert((args.topic.clone(), *index), offset);
    }
    Ok(requests)
}
