//! DescribeLogDirs (key 35), versions 1-5.
//!
//! Behaviour: returns every log directory with the sizes of the requested partitions, or of all. Versions 4
//! and up add the volume's space (KIP-827), version 5 the cordon flag (KIP-1066). An offline directory gets
//! KAFKA_STORAGE_ERROR. A moving replica is listed in both directories, in the target as a future replica
//! with its lag (KIP-113). Sizes are those on the local disk. Ottla tagged fields report a leader's data in
//! tiered storage ([`TieredPartitionStatus`]) and a directory that hangs or is very slow
//! ([`DirectoryStall`]). On request, others report [`FailedTlsReloads`], each [`DamagedLog`] and each
//! [`DirectoryFailure`].
//! Differences from Apache Kafka: a tagged field marks a disk that is filling up.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::MEMORY_USAGE;
use ottla_protocol::messages::{
    DamagedLog, DirectoryFailure, DirectoryStall, FailedTlsReloads, ReservedSpace,
    TieredPartitionStatus,
};
use ottla_protocol::model::{TopicName, TopicPartition};
use ottla_replication::partition::Partition;
use ottla_replication::replicas::{DirectoryReport, FutureReplica};

use ottla_storage::activity::DiskCondition;
use ottla_storage::log_dir::SpaceLevel;
use ottla_tiering::tier_status;
use serde_json::json;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::metadata::service::METADATA_TOPIC;

/// Tagged field of a directory in DescribeLogDirs: its `SpaceLevel` as one byte, unless that is `Enough`.
pub const SPACE_LEVEL_TAG: i32 = ottla_protocol::extensions::SPACE_LEVEL.tag();
const UNKNOWN_SPACE: i64 = -1;

#[derive(Debug)]
pub(crate) struct DescribeLogDirs;

impl ApiHandler for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;
    const NAME: &'static str = "DescribeLogDirs";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=5;

    fn handle(
        ctx: &RequestContext,
        request: DescribeLogDirsRequest,
    ) -> Reply<DescribeLogDirsResponse> {
        let wants_reserved = request.unknown_tagged_fields.contains_key(&ReservedSpace::TAG);
        let wants_failure = request.unknown_tagged_fields.contains_key(&DirectoryFailure::TAG);
        let requested: Option<BTreeSet<(String, i32)>> = request.topics.map(|topics| {
            topics
                .iter()
                .flat_map(|topic| {
                    topic.partitions.iter().map(|index| (topic.topic.to_string(), *index))
                })
                .collect()
        });
        let directories = ctx.services.replicas.directories();
        let results = directories
            .iter()
            .map(|directory| {
                let mut described = result(ctx, directory, requested.as_ref());
                if let Some(space) = directory.space.filter(|_| wants_reserved) {
                    ReservedSpace(i64::try_from(space.reserved).unwrap_or_default())
                        .write(&mut described.unknown_tagged_fields);
                }
                if let Some(cause) = directory.offline.as_ref().filter(|_| wants_failure) {
                    DirectoryFailure(cause.clone()).write(&mut described.unknown_tagged_fields);
                }
                described
            })
            .collect();
        let mut response = DescribeLogDirsResponse::default().with_results(results);
        if request.unknown_tagged_fields.contains_key(&FailedTlsReloads::TAG) {
            FailedTlsReloads(ctx.services.access.failed_tls_reloads())
                .write(&mut response.unknown_tagged_fields);
        }
        if request.unknown_tagged_fields.contains_key(&DamagedLog::TAG) {
            DamagedLog::write_all(&damaged_logs(&directories), &mut response.unknown_tagged_fields);
        }
        if request.unknown_tagged_fields.contains_key(&MEMORY_USAGE.tag()) {
            response.unknown_tagged_fields.insert(MEMORY_USAGE.tag(), memory_usage(ctx).into());
        }
        Reply::message(response)
    }
}

fn memory_usage(ctx: &RequestContext) -> String {
    let budget = ctx.services.replicas.memory();
    let pools = budget.pools().map(|(spec, pool)| {
        let usage = pool.usage();
        json!({
            "share": spec.share.name(), "pool": spec.name,
            "capacity": usage.capacity, "used": usage.used, "waiters": usage.waiters,
        })
    });
    let pools: Vec<_> = pools.collect();
    let unaccounted = ctx.services.host.resident_memory().map(|bytes| budget.unaccounted(bytes));
    json!({ "budget": budget.total(), "unaccounted": unaccounted, "pools": pools }).to_string()
}

/// Omits Raft replicas, which repair themselves or leave the ISR.
fn damaged_logs(directories: &[DirectoryReport]) -> Vec<DamagedLog> {
    let responsive =
        directories.iter().filter(|dir| !matches!(dir.condition, DiskCondition::Hanging));
    let mut found = Vec::new();
    for partition in responsive.flat_map(|dir| &dir.partitions) {
        if !partition.is_replicated()
            && let Some(damage) = partition.known_damage().unwrap_or_default().first()
        {
            let (name, from) = (partition.name(), damage.from.get());
            found.push(DamagedLog {
                topic: name.topic.to_string(),
                partition: name.partition.0,
                from,
            });
        }
    }
    found
}

fn result(
    ctx: &RequestContext,
    directory: &DirectoryReport,
    requested: Option<&BTreeSet<(String, i32)>>,
) -> DescribeLogDirsResult {
    let code = match directory.offline {
        None => ErrorCode::None,
        Some(_) => ErrorCode::KafkaStorageError,
    };
    let mut topics: BTreeMap<TopicName, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let is_requested = |name: &TopicPartition| {
        let key = (name.topic.to_string(), name.partition.0);
        *name.topic != *METADATA_TOPIC && requested.is_none_or(|requested| requested.contains(&key))
    };
    let online = directory.partitions.iter().filter(|_| directory.offline.is_none());
    for partition in online.filter(|partition| is_requested(partition.name())) {
        topics
            .entry(partition.name().topic.clone())
            .or_default()
            .push(describe_partition(ctx, partition));
    }
    for future in directory.futures.iter().filter(|future| is_requested(&future.name)) {
        topics.entry(future.name.topic.clone()).or_default().push(describe_future(future));
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| {
            DescribeLogDirsTopic::default()
                .with_name(wire::topic_name(&name))
                .with_partitions(partitions)
        })
        .collect();
    let bytes = |bytes: Option<u64>| {
        bytes.map_or(UNKNOWN_SPACE, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
    };
    let path = std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone());
    let mut result = DescribeLogDirsResult::default()
        .with_error_code(code.code())
        .with_log_dir(wire::text(&path.to_string_lossy()))
        .with_topics(topics)
        .with_total_bytes(bytes(directory.space.map(|space| space.total)))
        .with_usable_bytes(bytes(directory.space.map(|space| space.available)));
    let (image, me) = (ctx.services.metadata.image(), ctx.services.node_id);
    result.is_cordoned = ctx.version >= 5
        && (image.is_cordoned(me) || image.is_directory_cordoned(me, directory.id));
    let level = ctx.services.replicas.space_levels().find(|(path, _)| *path == directory.path);
    if let Some((_, level)) =
        level.filter(|(_, level)| ctx.version >= 4 && *level != SpaceLevel::Enough)
    {
        result.unknown_tagged_fields.insert(SPACE_LEVEL_TAG, vec![level as u8].into());
    }
    match directory.condition {
        // The balancer reports a saturated disk, with the topics that the caller may see.
        DiskCondition::Normal | DiskCondition::Saturated => {}
        DiskCondition::Slow => DirectoryStall::Slow.write(&mut result.unknown_tagged_fields),
        DiskCondition::Hanging => DirectoryStall::Hanging.write(&mut result.unknown_tagged_fields),
    }
    result
}

fn describe_future(future: &FutureReplica) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_index(future.name.partition.0)
        .with_partition_size(i64::try_from(future.bytes).unwrap_or(i64::MAX))
        .with_offset_lag(future.lag)
        .with_is_future_key(true)
}

fn describe_partition(ctx: &RequestContext, partition: &Partition) -> DescribeLogDirsPartition {
    let size = partition.try_inspect(|log, _| log.size_bytes()).unwrap_or(0);
    // Tools follow a reassignment by this size. A partial copy shares its first segments with the log.
    let size = size.max(partition.staged_bytes());
    let mut described = DescribeLogDirsPartition::default()
        .with_partition_index(partition.name().partition.0)
        .with_partition_size(i64::try_from(size).unwrap_or(i64::MAX))
        .with_offset_lag(0);
    if let Some(tier) = tiered_status(ctx, partition) {
        tier.write(&mut described);
    }
    described
}

/// `None` if the partition does not use tiered storage, or another broker leads it.
/// After tiered storage is disabled, the status remains until the last remote segment is deleted.
fn tiered_status(ctx: &RequestContext, partition: &Partition) -> Option<TieredPartitionStatus> {
    let topic =
        ctx.services.topics.by_id(partition.topic_id()).filter(|_| partition.is_responsive())?;
    let (marks, uploaded) =
        (partition.watermarks(), partition.remote_state().map(|remote| remote.uploaded));
    if !partition.is_leader() || (topic.config.tier.is_none() && uploaded.is_none()) {
        return None;
    }
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let status = tier_status(partition).ok()?;
    if topic.config.tier.is_none() && status.segments == 0 {
        return None;
    }
    let is_uploading = topic.config.tier.as_ref().is_some_and(|tier| !tier.is_read_only);
    Some(TieredPartitionStatus {
        local_start: marks.local_start.get(),
        uploaded: uploaded.unwrap_or(marks.log_start).get(),
        segments: number(status.segments),
        bytes: number(status.bytes),
        lag_bytes: if is_uploading { number(status.copy_lag_bytes) } else { 0 },
    })
}
