//! Adds partitions to a topic, and deletes the oldest records of its partitions.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteRecordsRequest, TopicName};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::text;
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};
use crate::sample::Topic;

const TIMEOUT_MS: i32 = 30_000;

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
    let topic = CreatePartitionsTopic::default()
        .with_name(TopicName(text(&args.topic)))
        .with_count(args.total)
        .with_assignments(None);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    for result in context.user.send(3, &request).await?.results {
        error::check(result.error_code, result.error_message.as_deref())?;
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
    for (leader, partitions) in by_leader(topic, &args.before)? {
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(text(&args.topic)))
            .with_partitions(partitions);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        let outcome = context.user.send_to(leader, 2, &request).await.and_then(|response| {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            let deleted = results.clone().filter(|result| result.error_code == 0);
            done.extend(deleted.map(|result| result.partition_index));
            results.try_for_each(|result| error::check(result.error_code, None))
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
    before: &BTreeMap<i32, String>,
) -> Result<BTreeMap<i32, Vec<DeleteRecordsPartition>>, ConsoleError> {
    let mut requests: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
    for (index, typed) in before {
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
        let request =
            DeleteRecordsPartition::default().with_partition_index(*index).with_offset(offset);
        requests.entry(partition.leader).or_default().push(request);
    }
    Ok(requests)
}
