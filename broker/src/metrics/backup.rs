//! Metrics of the backups and the store lease. Reading them does not access the object store.

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let Some(backup) = &services.backup else { return };
    let status = backup.status();
    out.gauge(
        "ottla_remote_backup_age_seconds",
        "Seconds since the object store last had all metadata and group offsets that this broker backs up",
        status.backup_age_seconds,
    );
    out.gauge(
        "ottla_remote_lease_held",
        "1 while this broker may upload to and delete from the object store",
        u64::from(status.has_lease),
    );
    out.gauge(
        "ottla_remote_cluster_replaced",
        "1 if another cluster was restored from this one and has taken over its objects",
        u64::from(status.replaced_by.is_some()),
    );
    let topics = backup.compacted_lag();
    let mut lags = out.family(
        "ottla_remote_compacted_backup_lag_seconds",
        MetricType::Gauge,
        "Seconds since a compacted topic's backup was up to date, or since this broker began to lead",
    );
    for (topic, found) in &topics {
        lags.series(&Labels::new(&[("topic", topic)]), found.lag.as_secs());
    }
    out.gauge(
        "ottla_remote_compacted_backup_behind_partitions",
        "Compacted partitions whose backup keeps failing or exceeds ottla.remote.copy.max.lag.ms",
        topics.values().map(|found| found.partitions_behind).sum::<usize>(),
    );
}
