//! Builds Fetch requests and splits their responses, for the source and for this broker.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_client::connection::Connection;
use ottla_client::offsets::Isolation;
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::Fetched;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, ProducerId, Uuid};

use crate::parts::MirroringParts;
use crate::source;

const TIMEOUT: Duration = Duration::from_secs(30);
/// With a topic id, a recreated topic cannot be mistaken for the old one.
const IDS_FROM: i16 = 13;

/// A partition under one leader.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) topic: StrBytes,
    /// Nil if the cluster has no topic ids.
    pub(crate) id: Uuid,
    pub(crate) partition: i32,
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
}

/// One partition of a request.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) target: Target,
    pub(crate) from: Offset,
    pub(crate) bytes: i32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) bytes: i32,
    pub(crate) wait_ms: i32,
    pub(crate) isolation: Isolation,
}

impl Limits {
    pub(crate) const COMMITTED: Self =
        Self { bytes: 1 << 20, wait_ms: 200, isolation: Isolation::ReadCommitted };
    pub(crate) const ONE_BATCH: Self =
        Self { bytes: 1, isolation: Isolation::ReadUncommitted, ..Self::COMMITTED };
}

/// Keeps the order, because the broker fills its response from the first partition on.
fn request(wanted: &[Wanted], limits: Limits) -> FetchRequest {
    let partition = |Wanted { target, from, bytes }: &Wanted| {
        FetchPartition::default()
            .with_partition(target.partition)
            .with_current_leader_epoch(target.epoch)
            .with_fetch_offset(from.0)
            .with_partition_max_bytes(*bytes)
    };
    let topics =
        wanted.chunk_by(|left, right| left.target.topic == right.target.topic).map(|run| {
            FetchTopic::default()
                .with_topic(TopicName(run[0].target.topic.clone()))
                .with_topic_id(run[0].target.id)
                .with_partitions(run.iter().map(partition).collect())
        });
    FetchRequest::default()
        .with_max_wait_ms(limits.wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(limits.bytes)
        .with_isolation_level(limits.isolation.code())
        .with_topics(topics.collect())
}

/// One result for each wanted partition. It is `None` if the response lacks it, as under a quota.
fn split(wanted: &[Wanted], response: FetchResponse, version: i16) -> Vec<Option<Fetched>> {
    let error = ErrorCode::from_code(response.error_code);
    let mut found = BTreeMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            found.insert((topic.topic_id, topic.topic.0.clone(), data.partition_index), data);
        }
    }
    let mut is_unrestricted = response.throttle_time_ms == 0;
    let result = |Wanted { target, .. }: &Wanted| {
        if !error.is_none() {
            return Some(Fetched { error, ..Fetched::default() });
        }
        let data = found.remove(&match version >= IDS_FROM {
            true => (target.id, StrBytes::new(), target.partition),
            false => (Uuid::nil(), target.topic.clone(), target.partition),
        })?;
        let aborted = data.aborted_transactions.into_iter().flatten();
        Some(Fetched {
            error: ErrorCode::from_code(data.error_code),
            log_start: Offset(data.log_start_offset),
            high_watermark: Offset(data.high_watermark),
            last_stable: Offset(data.last_stable_offset),
            records: data.records.unwrap_or_default(),
            aborted: aborted
                .map(|one| (Offset(one.first_offset), ProducerId(one.producer_id.0)))
                .collect(),
            is_unrestricted: std::mem::take(&mut is_unrestricted),
        })
    };
    wanted.iter().map(result).collect()
}

/// The client file's `request_timeout` can only extend the wait, which a large batch on a slow link needs.
pub(crate) async fn from_source(
    connection: &Connection,
    wanted: &[Wanted],
    limits: Limits,
    request_timeout: Duration,
) -> Result<Vec<Option<Fetched>>, Problem> {
    let mut offered = connection.api_versions().api_keys.iter();
    let has_ids = offered
        .any(|api| api.api_key == FetchRequest::KEY && api.max_version >= IDS_FROM)
        && wanted.iter().all(|one| !one.target.id.is_nil());
    let version = if has_ids { Ok(IDS_FROM) } else { connection.version_of::<FetchRequest>() };
    let version = version.map_err(|error| source::problem(&error))?;
    let timeout = request_timeout.max(TIMEOUT);
    let response = connection.call(version, &request(wanted, limits), timeout).await;
    Ok(split(wanted, response.map_err(|error| source::problem(&error))?, version))
}

/// Reads through the Fetch handler, which also serves tiered storage.
pub(crate) async fn from_self(
    parts: &MirroringParts,
    target: Target,
    from: Offset,
    limits: Limits,
) -> Result<Fetched, Problem> {
    let wanted = [Wanted { target, from, bytes: limits.bytes }];
    let response =
        parts.requests.send(parts.me, IDS_FROM, &request(&wanted, limits), TIMEOUT).await;
    let fetched = split(&wanted, response.map_err(local_problem)?, IDS_FROM).pop().flatten();
    match fetched.ok_or_else(|| local_problem("the partition is missing in a response"))? {
        fetched if matches!(fetched.error, ErrorCode::None | ErrorCode::OffsetOutOfRange) => {
            Ok(fetched)
        }
        failed => Err(local_problem(failed.error.message())),
    }
}

pub(crate) fn local_problem(error: impl std::fmt::Display) -> Problem {
    Problem::new(
        format!("this cluster's replica is not usable: {error}"),
        "see `ottla cluster health`",
    )
}
