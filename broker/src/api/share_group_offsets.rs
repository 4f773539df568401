//! Code shared by the share group offset APIs: calls the group coordinator first, then the share
//! coordinators.
//!
//! The handlers build the response messages.
//! Invariant: the group's record stores the intended change before it starts, so that a later request can
//! finish an interrupted one.

mod initializer;

use std::sync::Arc;

use futures_util::future::join_all;
use ottla_coordinator::group::{
    GroupError, Input, Reply, ShareInput, ShareStartOffsets, ShareStateInit,
};
use ottla_coordinator::shard::ReplyToken;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{TopicName, Uuid};
use ottla_share::state::SharePartitionKey;

use super::handler::RequestContext;
pub(super) use initializer::PartitionInitializer;

/// The result for each partition.
pub(super) type PartitionResults = Vec<(Uuid, TopicName, Vec<(i32, Result<(), ErrorCode>)>)>;

/// Sends the group coordinator an input about a group's share partitions, and waits for the reply.
pub(super) async fn call_coordinator(
    ctx: &RequestContext,
    group: &Arc<str>,
    input: impl FnOnce(ReplyToken) -> Input,
) -> Result<ShareStateInit, ErrorCode> {
    let now = ctx.services.clock.now();
    let pending = ctx.services.groups.submit(group, now, input).map_err(|error| error.code())?;
    match pending.wait::<GroupError>().await {
        Ok(Reply::SharePartitions(partitions)) => partitions.map_err(|error| error.code()),
        Ok(_) => Err(ErrorCode::CoordinatorNotAvailable),
        Err(error) => Err(error.code()),
    }
}

/// Removes some or all topics from a group without members, and deletes their state in the share
/// coordinators.
///
/// # Errors
/// The group coordinator rejects the request. Failures of single partitions are in the results, and can be
/// retried.
pub(super) async fn delete_offsets(
    ctx: &RequestContext,
    group: &Arc<str>,
    topics: Option<Vec<TopicName>>,
) -> Result<PartitionResults, ErrorCode> {
    let begin = |token| Input::Share(ShareInput::DeleteOffsets(token, Arc::clone(group), topics));
    let deleted = call_coordinator(ctx, group, begin).await?.partitions;
    if deleted.is_empty() {
        return Ok(PartitionResults::new());
    }
    let persister = &ctx.services.share_partitions.persister;
    let results =
        for_each_partition(group, &deleted, |key, _| async move { persister.delete(&key).await })
            .await;
    let deleted = results
        .iter()
        .filter(|(_, _, partitions)| partitions.iter().all(|(_, result)| result.is_ok()));
    let deleted = deleted.map(|(id, _, _)| *id).collect();
    let finish =
        |token| Input::Share(ShareInput::OffsetsDeleted(token, Arc::clone(group), deleted));
    call_coordinator(ctx, group, finish).await?;
    Ok(results)
}

/// Runs a call for all partitions concurrently.
async fn for_each_partition<F>(
    group: &Arc<str>,
    partitions: &ShareStartOffsets,
    call: impl Fn(SharePartitionKey, i64) -> F,
) -> PartitionResults
where
    F: Future<Output = Result<(), ErrorCode>>,
{
    let topics = partitions.iter().map(|(topic, name, of_topic)| {
        let calls = of_topic.iter().map(|(partition, start)| {
            let key = SharePartitionKey {
                group: Arc::clone(group),
                topic: *topic,
                partition: *partition,
            };
            let future = call(key, *start);
            async move { (*partition, future.await) }
        });
        let calls = join_all(calls);
        async move { (*topic, Arc::clone(name), calls.await) }
    });
    join_all(topics).await
}
