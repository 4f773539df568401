//! Extracts the parameters of a Fetch request.
//!
//! Reads the fields according to the version and removes duplicate partitions. It builds no response.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use kafka_protocol::messages::fetch_request::{FetchRequest, FetchTopic};
use ottla_protocol::model::{LeaderEpoch, MonoTime, Offset};

use crate::api::handler::RequestContext;
use crate::net::client_state::fetch_sessions::{PartitionKey, RequestedPartition, SessionMode};

/// From this version on a replica sends its id and epoch in a separate structure (KIP-903).
const REPLICA_STATE_FROM: i16 = 15;

/// The kind of client that fetches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FetcherKind {
    /// Negative replica ids are consumers.
    Consumer,
    /// A debugging consumer (replica id -2). No application depends on its reads.
    DebugConsumer,
    /// A broker. Ottla's followers never fetch.
    Replica,
}

impl FetcherKind {
    pub(crate) fn from_replica_id(replica_id: i32) -> Self {
        match replica_id {
            -2 => Self::DebugConsumer,
            ..0 => Self::Consumer,
            0.. => Self::Replica,
        }
    }
}

pub(super) fn max_bytes(requested: i32, broker_max: u32) -> u32 {
    u32::try_from(requested).unwrap_or(0).min(broker_max)
}

/// The requested minimum response size, capped at what the size limits allow.
pub(super) fn min_bytes(requested: i32, bytes_max: u32, mode: &SessionMode) -> u32 {
    let partitions = match mode {
        SessionMode::Sessionless(wanted) => wanted.iter().map(|one| u64::from(one.bytes_max)).sum(),
        SessionMode::Opened(session) | SessionMode::Incremental(session) => {
            session.lock().bytes_max()
        }
    };
    max_bytes(requested, bytes_max).min(u32::try_from(partitions).unwrap_or(u32::MAX))
}

pub(super) fn deadline(ctx: &RequestContext, wait_ms: i32) -> Option<MonoTime> {
    let wait = u64::try_from(wait_ms).ok().filter(|wait| *wait > 0)?;
    Some(ctx.now.mono.plus(Duration::from_millis(wait)))
}

/// Identifies a client by its id and IP address. The hash survives a restart of the client. Groups of one
/// program that sets no client id share it.
pub(super) fn client_hash(ctx: &RequestContext) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&ctx.client_id, ctx.connection.peer.ip()).hash(&mut hasher);
    hasher.finish()
}

pub(super) fn replica_id(request: &FetchRequest, version: i16) -> i32 {
    if version >= REPLICA_STATE_FROM {
        request.replica_state.replica_id.0
    } else {
        request.replica_id.0
    }
}

/// The requested partitions without duplicates. The last entry for a partition wins, at the position of the
/// first.
pub(super) fn requested_partitions(topics: &[FetchTopic], by_id: bool) -> Vec<RequestedPartition> {
    let count = topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut all = Vec::with_capacity(count);
    for topic in topics {
        let name: Arc<str> = if by_id { Arc::from("") } else { Arc::from(&*topic.topic.0) };
        all.extend(topic.partitions.iter().map(|partition| RequestedPartition {
            key: PartitionKey {
                topic_id: topic.topic_id,
                topic: Arc::clone(&name),
                partition: partition.partition,
            },
            offset: Offset(partition.fetch_offset),
            bytes_max: u32::try_from(partition.partition_max_bytes).unwrap_or(0),
            leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
        }));
    }
    if all.len() < 2 {
        return all;
    }
    let unique: IndexMap<PartitionKey, RequestedPartition> =
        all.into_iter().map(|wanted| (wanted.key.clone(), wanted)).collect();
    unique.into_values().collect()
}

pub(super) fn forgotten_partitions(request: &FetchRequest) -> Vec<PartitionKey> {
    let mut all = Vec::new();
    for topic in &request.forgotten_topics_data {
        let name: Arc<str> = Arc::from(&*topic.topic.0);
        all.extend(topic.partitions.iter().map(|partition| PartitionKey {
            topic_id: topic.topic_id,
            topic: Arc::clone(&name),
            partition: *partition,
        }));
    }
    all
}
