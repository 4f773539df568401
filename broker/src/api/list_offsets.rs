//! ListOffsets (key 2), versions 1-11.
//!
//! Behaviour: -1 returns the end (the high watermark, or the last stable offset for read_committed), -2 the
//! log start, -3 the record with the largest timestamp (KIP-734) and -4 the local log start (KIP-405). -5
//! returns the last offset in tiered storage (KIP-1005) and -6 the first that is not uploaded (KIP-1023);
//! both return -1 without tiered storage. A timestamp returns the first record at or after it and below the
//! end, local or remote. A remote lookup that takes too long gets REQUEST_TIMED_OUT (KIP-1075). A duplicate
//! partition gets INVALID_REQUEST, as in Kafka. A new leader reports no end until its high watermark reaches
//! the start of its epoch (KIP-207), because an earlier leader may have reported a higher one. A follower
//! responds only to the replica id -2.
//! Differences from Apache Kafka: a leader whose lease has expired confirms its leadership with a majority
//! before it reports the end. An unknown isolation level gets INVALID_REQUEST, not -1, as in Fetch. Between
//! brokers, a very negative timestamp queries the offset that consumers keep rereading (see
//! [`REFETCHES`]); clients get UNSUPPORTED_VERSION for it, as in Kafka.

mod lookup;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use indexmap::IndexMap;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::extensions::REFETCHES;
use ottla_protocol::model::{LeaderEpoch, MonoTime, Timestamp};
use ottla_replication::partition::{Isolation, Partition, PendingFlush};
use ottla_replication::raft::{Group, GroupId};
use ottla_storage::SearchMemory;

use self::lookup::{
    FoundOffset, LookupResult, NOT_FOUND, OffsetQuery, depends_on_log_end, find, is_search,
    is_supported, lagging_error, reread_query_offset,
};
use super::handler::{ApiHandler, Reply, RequestContext};

/// From this version on a response has the leader epoch.
const EPOCHS_FROM: i16 = 4;
/// The replica id with which a tool asks for a follower's own offsets.
const DEBUGGING_REPLICA: i32 = -2;

#[derive(Debug)]
pub(crate) struct ListOffsets;

impl ApiHandler for ListOffsets {
    type Request = ListOffsetsRequest;
    const NAME: &'static str = "ListOffsets";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;

    fn handle(ctx: &RequestContext, request: ListOffsetsRequest) -> Reply<ListOffsetsResponse> {
        let isolation = super::wire::isolation(request.isolation_level);
        let (groups, flushes) = groups_and_flushes_to_await(ctx, &request);
        let mut requested = request.topics.iter().flat_map(|topic| &topic.partitions);
        // Only searches wait for memory or need tiered storage.
        if groups.is_empty()
            && flushes.is_empty()
            && !requested.any(|requested| is_search(requested.timestamp))
            && let Some(local) =
                LocalResults::new(ctx, &request, isolation, &BTreeSet::new()).now_or_never()
        {
            return Reply::message(local.response);
        }
        let ctx = ctx.clone();
        Reply::staged(async move {
            PendingFlush::wait_all(flushes).await;
            let confirmations = groups.into_iter().map(|group| async move {
                let confirmed = group.confirm_leadership().await;
                (group.id(), confirmed)
            });
            let deposed =
                join_all(confirmations).await.into_iter().filter(|(_, result)| result.is_err());
            let deposed = deposed.map(|(id, _)| id).collect();
            let local = LocalResults::new(&ctx, &request, isolation, &deposed).await;
            local.complete(ctx, request.timeout_ms).await
        })
    }
}

/// What the results that depend on the log end wait for: the Raft groups that this broker believes it leads,
/// and the flushes of acknowledged records.
fn groups_and_flushes_to_await(
    ctx: &RequestContext,
    request: &ListOffsetsRequest,
) -> (Vec<Arc<Group>>, Vec<PendingFlush>) {
    let (mut groups, mut flushes) = (BTreeMap::new(), Vec::new());
    for topic in &request.topics {
        let Some(entry) = ctx.services.topics.by_name(&topic.name) else { continue };
        let requested =
            topic.partitions.iter().filter(|requested| depends_on_log_end(requested.timestamp));
        for partition in
            requested.filter_map(|one| entry.leader_partition(one.partition_index).ok())
        {
            groups.extend(partition.group().map(|group| (group.id(), group)));
            flushes.extend(partition.pending_flush());
        }
    }
    (groups.into_values().collect(), flushes)
}

/// The response from local data, and the remote lookups that it still needs.
struct LocalResults {
    response: ListOffsetsResponse,
    remote: Vec<RemoteLookup>,
}

/// A lookup in tiered storage, and the position of its result in the response.
struct RemoteLookup {
    topic: usize,
    position: usize,
    partition: Arc<Partition>,
    time: Timestamp,
    /// The local result, used if tiered storage has no match.
    fallback: Result<FoundOffset, ErrorCode>,
}

impl LocalResults {
    /// Looks up each partition locally. The `deposed` groups may have another leader by now.
    async fn new(
        ctx: &RequestContext,
        request: &ListOffsetsRequest,
        isolation: Option<Isolation>,
        deposed: &BTreeSet<GroupId>,
    ) -> Self {
        let (mut topics, mut remote) = (Vec::new(), Vec::new());
        for (name, requested) in unique_partitions(request) {
            let mut partitions = Vec::with_capacity(requested.len());
            for (index, requested) in requested {
                let result = match (requested, isolation) {
                    (Some(requested), Some(isolation)) => {
                        let is_debugging = request.replica_id == DEBUGGING_REPLICA;
                        look_up(ctx, &name.0, requested, (isolation, is_debugging), deposed).await
                    }
                    _ => Err(ErrorCode::InvalidRequest),
                };
                let found = result.and_then(|(partition, result)| match result {
                    LookupResult::Found(found) => Ok(found),
                    LookupResult::Lagging => Err(lagging_error(ctx.version)),
                    LookupResult::Remote(time, fallback) => {
                        let fallback = fallback.ok_or_else(|| lagging_error(ctx.version));
                        let (topic, position) = (topics.len(), partitions.len());
                        remote.push(RemoteLookup { topic, position, partition, time, fallback });
                        Err(ErrorCode::RequestTimedOut)
                    }
                });
                partitions.push(partition_response(index, found, ctx.version));
            }
            let topic = ListOffsetsTopicResponse::default().with_name(name.clone());
            topics.push(topic.with_partitions(partitions));
        }
        Self { response: ListOffsetsResponse::default().with_topics(topics), remote }
    }

    /// Adds the results of the remote lookups that finish in time.
    async fn complete(mut self, ctx: RequestContext, timeout_ms: i32) -> ListOffsetsResponse {
        let tier = &ctx.services.tiered_storage;
        let requested_ms = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0);
        let wait = requested_ms.map_or_else(|| tier.lookup_wait_max(), Duration::from_millis);
        let until: MonoTime = ctx.services.clock.now().mono.plus(wait);
        let lookups = self.remote.into_iter().map(|entry| async move {
            let found = tier.offset_for_time(&entry.partition, entry.time, until).await;
            let found = match found {
                Ok(Some(found)) if found.offset < entry.partition.watermarks().local_start => {
                    Ok(found.into())
                }
                // For offsets on the local disk, the local lookup has applied the correct bounds.
                Ok(_) => entry.fallback,
                Err(code) => Err(code),
            };
            (entry.topic, entry.position, found)
        });
        for (topic, position, found) in join_all(lookups).await {
            let topic = self.response.topics.get_mut(topic);
            if let Some(entry) = topic.and_then(|topic| topic.partitions.get_mut(position)) {
                *entry = partition_response(entry.partition_index, found, ctx.version);
            }
        }
        self.response
    }
}

/// The request for each partition, or `None` for a duplicate. Each partition gets one result.
fn unique_partitions(
    request: &ListOffsetsRequest,
) -> IndexMap<&TopicName, IndexMap<i32, Option<&ListOffsetsPartition>>> {
    let mut topics: IndexMap<&TopicName, IndexMap<i32, Option<&ListOffsetsPartition>>> =
        IndexMap::new();
    for topic in &request.topics {
        let partitions = topics.entry(&topic.name).or_default();
        for requested in &topic.partitions {
            partitions
                .entry(requested.partition_index)
                .and_modify(|first| *first = None)
                .or_insert(Some(requested));
        }
    }
    topics
}

fn partition_response(
    index: i32,
    found: Result<FoundOffset, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (code, found) = match found {
        Ok(found) => (ErrorCode::None, found),
        Err(code) => (code, NOT_FOUND),
    };
    let epoch = if version >= EPOCHS_FROM { found.epoch } else { LeaderEpoch::NONE };
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code.code())
        .with_offset(found.offset.0)
        .with_timestamp(found.timestamp.0)
        .with_leader_epoch(epoch.0)
}

async fn look_up(
    ctx: &RequestContext,
    topic: &str,
    requested: &ListOffsetsPartition,
    (isolation, is_debugging): (Isolation, bool),
    deposed: &BTreeSet<GroupId>,
) -> Result<(Arc<Partition>, LookupResult), ErrorCode> {
    let rereads = reread_query_offset(requested.timestamp).filter(|_| ctx.may_use(&REFETCHES));
    if rereads.is_none() && !is_supported(requested.timestamp, ctx.version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let entry = ctx.services.topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if let Some(since) = rereads {
        // Consumers read from followers, too.
        let partition = entry.partition(requested.partition_index).map_err(|none| none.code())?;
        let found = partition.rereads_since(since, ctx.now.mono).into();
        return Ok((partition, LookupResult::Found(found)));
    }
    let epoch = LeaderEpoch(requested.current_leader_epoch);
    let partition = if is_debugging {
        entry.serving(requested.partition_index).map_err(|none| none.code())?
    } else {
        entry.leader_partition_at(requested.partition_index, epoch)?
    };
    let group = partition.group().map(|group| group.id());
    if group.is_some_and(|id| deposed.contains(&id)) && depends_on_log_end(requested.timestamp) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let requested = OffsetQuery {
        timestamp: requested.timestamp,
        isolation,
        epoch,
        is_tiered: entry.config.tier.is_some(),
    };
    let searches = &ctx.services.tiered_storage.searches;
    let result = if is_search(requested.timestamp) {
        searches.run(&partition, |memory| find(&partition, requested, memory)).await
    } else {
        find(&partition, requested, &mut SearchMemory::new(searches.pool()))
    };
    Ok((partition, result.map_err(|error| error.code())?))
}
