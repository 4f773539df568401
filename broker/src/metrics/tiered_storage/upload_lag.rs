//! Metrics of the upload lag of tiered topics and its configured bound, for the partitions that this broker
//! leads.
//!
//! The lag counts every committed record that the object store lacks, including those in the active segment
//! and behind an open transaction. Reading it does not access the store.

use std::time::Duration;

use crate::metrics::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

struct TopicLag {
    labels: Labels,
    oldest: Duration,
    bound: Option<Duration>,
    blocked_partitions: u64,
}

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let topics = topics(services);
    let help = "Age of the oldest record that is not in the object store yet";
    let mut family = out.family("ottla_remote_copy_lag_seconds", MetricType::Gauge, help);
    for topic in &topics {
        family.series(&topic.labels, topic.oldest.as_secs_f64());
    }
    let help = "Configured maximum time until a record is uploaded to the object store";
    let mut family = out.family("ottla_remote_copy_max_lag_seconds", MetricType::Gauge, help);
    for topic in &topics {
        if let Some(bound) = topic.bound {
            family.series(&topic.labels, bound.as_secs_f64());
        }
    }
    let help = "Partitions whose next upload waits for an open transaction";
    let mut family = out.family("ottla_remote_copy_blocked_partitions", MetricType::Gauge, help);
    for topic in &topics {
        family.series(&topic.labels, topic.blocked_partitions);
    }
}

fn topics(services: &Services) -> Vec<TopicLag> {
    let now = services.tiered_storage.clock.now();
    let mut topics = Vec::new();
    for topic in services.topics.all() {
        let Some(tier) = topic.config.tier.filter(|tier| !tier.is_read_only) else { continue };
        let led = topic
            .partitions()
            .filter(|(_, partition)| partition.is_leader() && partition.is_responsive());
        let lags: Vec<_> =
            led.filter_map(|(_, partition)| partition.upload_lag(now).ok()).collect();
        let Some(oldest) = lags.iter().map(|lag| lag.age).max() else { continue };
        topics.push(TopicLag {
            labels: Labels::new(&[("topic", &topic.name)]),
            oldest,
            bound: tier.upload_bound(),
            blocked_partitions: lags
                .iter()
                .map(|lag| u64::from(lag.is_blocked_by_transaction))
                .sum(),
        });
    }
    topics
}
