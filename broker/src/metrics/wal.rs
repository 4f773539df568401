//! The metrics of each log directory's write-ahead log. Reading them does no disk I/O.

use ottla_storage::wal::FallbackCause;

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let all = Vec::from_iter(services.replicas.wal_statuses());
    let mut used = out.family(
        "ottla_wal_used_bytes",
        MetricType::Gauge,
        "Bytes of a write-ahead log that the next checkpoint frees",
    );
    for (path, status) in &all {
        used.series(&Labels::new(&[("directory", &path.display())]), status.live_bytes);
    }
    let mut max = out.family(
        "ottla_wal_max_bytes",
        MetricType::Gauge,
        "Size limit of a write-ahead log; 0 while the log directory uses none",
    );
    for (path, status) in &all {
        max.series(&Labels::new(&[("directory", &path.display())]), status.bytes_max);
    }
    let mut fallbacks = out.family(
        "ottla_wal_fallback_appends",
        MetricType::Counter,
        "Small appends that synced their segment because the write-ahead log could not take them",
    );
    for (path, status) in &all {
        for cause in FallbackCause::ALL {
            let labels = Labels::new(&[("directory", &path.display()), ("cause", &cause.name())]);
            fallbacks.series(&labels, status.fallback_appends(cause));
        }
    }
}
