//! The metrics of the queue of each log directory's disk. Reading them does no disk I/O.

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let all = Vec::from_iter(services.replicas.disk_queue_statuses());
    let mut unsynced = out.family(
        "ottla_disk_unsynced_bytes",
        MetricType::Gauge,
        "Appended bytes that wait for a flush on a log directory's disk",
    );
    for (path, status) in &all {
        unsynced.series(&Labels::new(&[("directory", &path.display())]), status.unsynced_bytes);
    }
    let mut waits = out.family(
        "ottla_disk_backpressure_waits",
        MetricType::Counter,
        "Heavy writes that had to wait because a log directory's disk was behind",
    );
    for (path, status) in &all {
        waits.series(&Labels::new(&[("directory", &path.display())]), status.waits);
    }
}
