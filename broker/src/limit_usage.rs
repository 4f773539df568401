//! Reads how much of each [`Limit`] this broker uses, for the metrics and for health.

use crate::platform::limits::{Limit, LimitUsage};
use crate::services::Services;

/// The default of `ottla.max.partitions.per.broker`. Startup writes up to two metadata records per partition,
/// which must fit into one batch.
pub(crate) const REPLICAS_MAX: u64 = 200_000;

/// A limit that nothing uses yet, such as that of a group's members, is left out.
pub(crate) fn collect(services: &Services) -> Vec<LimitUsage> {
    let memory = services.replicas.memory().usage();
    let partitions_max =
        services.configuration().broker.node.partitions_max.unwrap_or(REPLICAS_MAX);
    let groups = services.groups.runtime().inspect(|shard| {
        let sizes = shard.sizes_and_limits().map(|(members, max)| (members as u64, max as u64));
        LimitUsage::fullest(Limit::GroupMembers, sizes).map(|one| (one.used, one.max))
    });
    let own = [
        LimitUsage::fullest(
            Limit::StateMemory,
            [(memory.lasting as u64, memory.lasting_max() as u64)],
        ),
        LimitUsage::fullest(
            Limit::Partitions,
            [(services.replicas.all().len() as u64, partitions_max)],
        ),
        LimitUsage::fullest(Limit::GroupMembers, groups.into_iter().flatten()),
        LimitUsage::fullest(Limit::GroupRecord, services.groups.runtime().largest_records()),
    ];
    let others =
        services.connections.usage().into_iter().chain(services.share_partitions.limit_usage());
    own.into_iter().flatten().chain(others).collect()
}
