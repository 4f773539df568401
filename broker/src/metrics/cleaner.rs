//! Log cleaner metrics, named after Kafka's `LogCleanerManager` beans. Reading them does no disk I/O.

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let scan = services.replicas.cleaner_scan();
    out.gauge(
        "kafka_log_logcleanermanager_max_dirty_percent",
        "Uncompacted percentage of the dirtiest log when the cleaner last looked for work",
        (scan.dirty_ratio_max * 100.0).floor(),
    );
    out.gauge(
        "kafka_log_logcleanermanager_time_since_last_run_ms",
        "Milliseconds since the cleaner last looked for work",
        services.clock.now().mono.since(scan.at).as_millis(),
    );
    let mut uncleanable = out.family(
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        MetricType::Gauge,
        "Partitions that the cleaner skips because their compaction failed",
    );
    for (path, count) in services.replicas.uncleanable_counts() {
        uncleanable.series(&Labels::new(&[("directory", &path.display())]), count);
    }
}
