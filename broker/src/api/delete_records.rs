//! DeleteRecords (key 21), versions 0-2.
//!
//! Behaviour: advances each partition's log start offset; -1 means the high watermark (KIP-107). Records
//! below it become unreadable at once, and leave the disk with their segment. The response has the low
//! watermark, which is the log start offset. In a replicated partition the new offset is a Raft entry, and
//! the response waits for its commit. With one replica, it waits until the offset is on disk, unless the
//! disk has no room for it.
//! Differences from Apache Kafka: Kafka waits until every live replica has advanced its log start offset.
//! Here a majority has stored it, and the other replicas receive it before any later record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::Offset;
use ottla_replication::partition::{Partition, PendingFlush};
use ottla_replication::raft::Group;
use tokio::sync::Mutex;

use super::handler::{ApiHandler, Reply, RequestContext};
use crate::services::Services;

/// The offset that stands for all committed records.
const HIGH_WATERMARK: i64 = -1;
const NO_LOW_WATERMARK: i64 = -1;

#[derive(Debug)]
pub(crate) struct DeleteRecords;

type Deleted = Result<Offset, ErrorCode>;

/// The status of one partition's deletion.
enum Deletion {
    Done(Deleted),
    /// Waits for the Raft group's commit, or for the disk if there is no group.
    Pending(Arc<Partition>, Option<Arc<Group>>, Offset),
}

impl ApiHandler for DeleteRecords {
    type Request = DeleteRecordsRequest;
    const NAME: &'static str = "DeleteRecords";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;

    fn handle(ctx: &RequestContext, request: DeleteRecordsRequest) -> Reply<DeleteRecordsResponse> {
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|one| find_partition(ctx, &topic.name, one.partition_index))
        });
        let flushes: Vec<_> = partitions.filter_map(|found| found.ok()?.pending_flush()).collect();
        if flushes.is_empty() {
            return Self::delete_all(ctx, request);
        }
        let ctx = ctx.clone();
        Reply::Held(Box::pin(async move {
            PendingFlush::wait_all(flushes).await;
            Self::delete_all(&ctx, request)
        }))
    }
}

impl DeleteRecords {
    fn delete_all(
        ctx: &RequestContext,
        request: DeleteRecordsRequest,
    ) -> Reply<DeleteRecordsResponse> {
        // A duplicate partition gets one result, for its last offset.
        let mut requested: BTreeMap<TopicName, BTreeMap<i32, i64>> = BTreeMap::new();
        for topic in request.topics {
            let offsets =
                topic.partitions.iter().map(|entry| (entry.partition_index, entry.offset));
            requested.entry(topic.name).or_default().extend(offsets);
        }
        let mut topics: Vec<DeleteRecordsTopicResult> = Vec::with_capacity(requested.len());
        let mut pending = Vec::new();
        for (name, offsets) in requested {
            let mut partitions = Vec::with_capacity(offsets.len());
            for (index, offset) in offsets {
                let position = (topics.len(), partitions.len());
                partitions.push(match delete(ctx, &name, index, offset) {
                    Deletion::Done(deleted) => result(index, deleted),
                    Deletion::Pending(partition, group, to) => {
                        pending.push((position, partition, group, to));
                        // This result stays unless the deletion commits in time.
                        result(index, Err(ErrorCode::RequestTimedOut))
                    }
                });
            }
            topics.push(
                DeleteRecordsTopicResult::default().with_name(name).with_partitions(partitions),
            );
        }
        let response = DeleteRecordsResponse::default().with_topics(topics);
        if pending.is_empty() {
            return Reply::message(response);
        }
        let services = Arc::clone(&ctx.services);
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0);
        let deadline = ctx.now.mono.plus(Duration::from_millis(timeout));
        Reply::staged(async move {
            let (mut response, one_writer) = (response, &Mutex::new(()));
            let requested = pending.into_iter().map(|(position, partition, group, to)| {
                let (timer, services) = (services.clock.sleep_until(deadline), &services);
                async move {
                    let Some(group) = group else {
                        return (
                            position,
                            delete_unreplicated(services, one_writer, partition, to).await,
                        );
                    };
                    let deleted = tokio::select! {
                        biased;
                        deleted = delete_replicated(&partition, &group, to) => deleted,
                        () = timer => Err(ErrorCode::RequestTimedOut),
                    };
                    if let Err(code @ ErrorCode::RequestTimedOut) = deleted {
                        let cause = "the replicas did not delete the records in time";
                        services.log_failure(partition.name(), code, cause);
                    }
                    (position, deleted)
                }
            });
            for ((topic, partition), deleted) in join_all(requested).await {
                let topic = response.topics.get_mut(topic);
                if let Some(slot) = topic.and_then(|topic| topic.partitions.get_mut(partition)) {
                    *slot = result(slot.partition_index, deleted);
                }
            }
            response
        })
    }
}

fn delete(ctx: &RequestContext, topic: &str, index: i32, offset: i64) -> Deletion {
    let partition = match find_partition(ctx, topic, index) {
        Ok(partition) => partition,
        Err(code) => return Deletion::Done(Err(code)),
    };
    let high_watermark = partition.high_watermark();
    let to = if offset == HIGH_WATERMARK { high_watermark } else { Offset(offset) };
    match partition.group() {
        Some(_) if to > high_watermark || to < Offset::ZERO => {
            Deletion::Done(Err(ErrorCode::OffsetOutOfRange))
        }
        Some(group) => Deletion::Pending(partition, Some(group), to),
        None if partition.remote_state().is_some() => Deletion::Pending(partition, None, to),
        // All of a request's offsets move first, so that one checkpoint covers them.
        None => match partition.delete_records(to) {
            Ok(start) => Deletion::Pending(partition, None, start),
            Err(error) => Deletion::Done(Err(error.code())),
        },
    }
}

fn find_partition(
    ctx: &RequestContext,
    topic: &str,
    index: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let topics = &ctx.services.topics;
    let entry = topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if entry.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    let partition = entry.leader_partition(index).map_err(|error| error.code())?;
    // A topic with an empty cleanup policy keeps its records until this API deletes them.
    let policy = entry.config.cleanup_policy;
    if policy.compact && !policy.delete || entry.is_read_only(index) {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(partition)
}

/// Writes the new start offset to disk without blocking other requests.
async fn delete_unreplicated(
    services: &Services,
    one_writer: &Mutex<()>,
    partition: Arc<Partition>,
    to: Offset,
) -> Deleted {
    let replicas = Arc::clone(&services.replicas);
    let delete = move || {
        let start = partition.delete_records(to).map_err(|error| error.code())?;
        let is_saved =
            partition.remote_state().is_some() || replicas.save_log_start(partition.name(), start);
        if is_saved { Ok(start) } else { Err(ErrorCode::KafkaStorageError) }
    };
    let _turn = one_writer.lock().await;
    services.host.run_blocking(delete).await.map_err(|_| ErrorCode::UnknownServerError)?
}

async fn delete_replicated(partition: &Partition, group: &Group, to: Offset) -> Deleted {
    group.delete_records(to).await.map_err(|error| {
        tracing::debug!(partition = %partition.name(), %error, "cannot delete records");
        if partition.is_offline() {
            ErrorCode::KafkaStorageError
        } else if partition.is_leader() {
            // A majority of the replicas does not respond.
            ErrorCode::RequestTimedOut
        } else {
            ErrorCode::NotLeaderOrFollower
        }
    })
}

fn result(index: i32, deleted: Deleted) -> DeleteRecordsPartitionResult {
    let (low, code) = match deleted {
        Ok(start) => (start.0, ErrorCode::None),
        Err(code) => (NO_LOW_WATERMARK, code),
    };
    DeleteRecordsPartitionResult::default()
        .with_partition_index(index)
        .with_low_watermark(low)
        .with_error_code(code.code())
}
