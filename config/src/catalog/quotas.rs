//! Broker config keys for quotas and metrics, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Class, Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("alter.log.dirs.replication.quota.window.num", Int)
        .default("11")
        .at_least(1)
        .low()
        .ignored(reason::QUOTA_WINDOWS),
    broker("alter.log.dirs.replication.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .low()
        .ignored(reason::QUOTA_WINDOWS),
    broker("client.quota.callback.class", Class).low().ignored(reason::JAVA_SECURITY),
    broker("controller.quota.window.num", Int)
        .default("11")
        .at_least(1)
        .low()
        .ignored(reason::MUTATION_WINDOWS),
    broker("controller.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .low()
        .ignored(reason::MUTATION_WINDOWS),
    broker("kafka.metrics.polling.interval.secs", Int)
        .default("10")
        .at_least(1)
        .low()
        .ignored(reason::METRICS),
    broker("kafka.metrics.reporters", List)
        .default("")
        .distinct()
        .low()
        .ignored(reason::JAVA_CLASSES),
    broker("metric.reporters", List)
        .default("org.apache.kafka.common.metrics.JmxReporter")
        .distinct()
        .low()
        .cluster_wide()
        .ignored(reason::JAVA_CLASSES),
    broker("metrics.num.samples", Int).default("2").at_least(1).low().ignored(reason::METRICS),
    broker("metrics.recording.level", String).default("INFO").low().ignored(reason::METRICS),
    broker("metrics.sample.window.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .ignored(reason::METRICS),
    broker("quota.window.num", Int)
        .default("11")
        .at_least(1)
        .low()
        .used("Number of sample windows over which client quotas are measured."),
    broker("quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .low()
        .used("Length of each sample window for client quotas."),
    broker("replication.quota.window.num", Int)
        .default("11")
        .at_least(1)
        .low()
        .ignored(reason::QUOTA_WINDOWS),
    broker("replication.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .low()
        .ignored(reason::QUOTA_WINDOWS),
    broker("telemetry.max.bytes", Int)
        .default("1048576")
        .at_least(1)
        .low()
        .ignored(reason::CLIENT_METRICS),
];
