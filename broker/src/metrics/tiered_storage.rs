//! Tiered storage metrics (KIP-405), under the names of Kafka's JMX beans.
//!
//! Partition leaders report sizes and lags per topic. Reading them does not access the object store.

mod upload_lag;

use std::collections::BTreeMap;

use ottla_protocol::model::TopicName;
use ottla_tiering::{DeleteLag, TierStatus, tier_status};

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;
use crate::tiered_storage::TieringHandles;

/// A topic's totals over the partitions that this broker leads.
#[derive(Default)]
struct TopicTotals {
    status: TierStatus,
    deletions: DeleteLag,
}

type Value = fn(&TopicTotals) -> u64;

const LEADER_METRICS: &[(&str, &str, Value)] = &[
    ("remotecopylagbytes", "Bytes of closed segments that are not uploaded yet", |stats| {
        stats.status.copy_lag_bytes
    }),
    ("remotecopylagsegments", "Closed segments that are not uploaded yet", |stats| {
        stats.status.copy_lag_segments
    }),
    ("remotedeletelagbytes", "Bytes in tiered storage that wait for deletion", |stats| {
        stats.deletions.bytes
    }),
    ("remotedeletelagsegments", "Segments in tiered storage that wait for deletion", |stats| {
        stats.deletions.segments
    }),
    ("remotelogsizebytes", "Bytes in tiered storage", |stats| stats.status.bytes),
    ("remotelogmetadatacount", "Segments in tiered storage", |stats| stats.status.segments),
];

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let Some(storage) = &services.tiered_storage.handles else { return };
    let topics = topics(services, storage);
    let labels: Vec<Labels> = topics.keys().map(|topic| Labels::new(&[("topic", topic)])).collect();
    for (name, help, value) in LEADER_METRICS {
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        let mut family = out.family(&name, MetricType::Gauge, help);
        for (labels, totals) in labels.iter().zip(topics.values()) {
            family.series(labels, value(totals));
        }
    }
    encode_concurrency(out, services, storage);
    upload_lag::encode(out, services);
    let help = "Object store requests that are running or queued";
    out.gauge("ottla_remote_requests", help, storage.reader.requests());
    let help = "Seconds that transfers waited for a bandwidth limit";
    let mut family = out.family("ottla_remote_throttled_seconds", MetricType::Counter, help);
    for (what, throttled) in
        [("copy", storage.tiering.throttled()), ("fetch", storage.reader.throttled())]
    {
        family.series(&Labels::new(&[("what", &what)]), throttled.total.as_secs_f64());
    }
}

/// Encodes Kafka's thread pool metrics for tiered storage. Here they measure concurrency slots, which use no
/// threads.
fn encode_concurrency(out: &mut Exposition, services: &Services, storage: &TieringHandles) {
    let config = services.configuration();
    let remote = &config.broker.remote;
    let idle = |busy: usize, limit: u32| (1.0 - busy as f64 / f64::from(limit.max(1))).max(0.0);
    let (uploads, reads) = (storage.tiering.uploads(), storage.reader.requests());
    out.gauge(
        "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidle_percent",
        "Fraction of upload slots that are idle",
        idle(uploads, remote.uploads_max),
    );
    out.gauge(
        "kafka_log_remote_remotestoragethreadpool_remotelogreaderavgidle_percent",
        "Fraction of object store read slots that are idle",
        idle(reads, remote.reads_max),
    );
    out.gauge(
        "kafka_log_remote_remotestoragethreadpool_remotelogreadertaskqueuesize",
        "Queued object store reads",
        reads.saturating_sub(remote.reads_max as usize),
    );
}

fn topics(services: &Services, storage: &TieringHandles) -> BTreeMap<TopicName, TopicTotals> {
    let mut topics: BTreeMap<TopicName, TopicTotals> = BTreeMap::new();
    for topic in services.topics.all() {
        let led = topic
            .partitions()
            .filter(|(_, partition)| partition.is_leader() && partition.is_responsive());
        let tiered = led.filter(|(_, partition)| {
            topic.config.tier.is_some() || partition.remote_state().is_some()
        });
        // A topic with uploads disabled has no upload lag.
        let uploads = topic.config.tier.as_ref().is_some_and(|tier| !tier.is_read_only);
        for (_, partition) in tiered {
            let Ok(current) = tier_status(partition) else { continue };
            let stats = topics.entry(TopicName::clone(&topic.name)).or_default();
            stats.status.segments += current.segments;
            stats.status.bytes += current.bytes;
            stats.status.copy_lag_segments += if uploads { current.copy_lag_segments } else { 0 };
            stats.status.copy_lag_bytes += if uploads { current.copy_lag_bytes } else { 0 };
        }
    }
    for (name, stats) in &mut topics {
        stats.deletions = storage.tiering.delete_lag(name);
    }
    topics
}
