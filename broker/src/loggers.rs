//! Log levels of a running broker, under Kafka's logger names (KIP-412).
//!
//! Maps logger names to log targets, and names the levels. The process owns the log filter and passes a
//! [`LogFilter`] in, so the broker has no global state.

use std::fmt::Debug;

use tracing::level_filters::LevelFilter;

/// The log filter of the process. A target is a module path prefix; the empty target is the default level.
pub trait LogFilter: Debug + Send + Sync {
    /// The level in force for a target.
    fn level(&self, target: &str) -> LevelFilter;

    /// Overrides the level of a target; `None` removes the override.
    fn set_level(&self, target: &str, level: Option<LevelFilter>);
}

pub(crate) const ROOT: &str = "root";

const CONTROLLER: &[&str] = &["ottla_broker_cluster::controller", "ottla_broker_metadata"];
const GROUPS: &[&str] =
    &["ottla_broker_coordinators::groups", "ottla_broker_coordinators::runtime"];
const STORAGE: &[&str] = &["ottla_storage", "ottla_broker_maintenance"];
const CLEANER: &[&str] = &["ottla_broker_maintenance::compaction"];
const TIERING: &[&str] = &["ottla_tiering", "ottla_object_store", "ottla_backup"];

/// Logger names and their targets, by name. A logger reports the level of its first target.
const LOGGERS: &[(&str, &[&str])] = &[
    ("kafka", &["ottla"]),
    ("kafka.authorizer.logger", &["audit"]),
    ("kafka.controller", CONTROLLER),
    ("kafka.coordinator.group", GROUPS),
    ("kafka.coordinator.transaction", &["ottla_broker_coordinators::transactions"]),
    ("kafka.log", STORAGE),
    ("kafka.log.LogCleaner", CLEANER),
    ("kafka.log.remote", TIERING),
    ("kafka.network", &["ottla_broker::connections", "ottla_net"]),
    ("kafka.network.RequestChannel$", &["request"]),
    ("kafka.request.logger", &["request"]),
    ("kafka.server", &["ottla_broker"]),
    ("kafka.server.KafkaApis", &["ottla_broker::api"]),
    ("org.apache.kafka", &["ottla"]),
    ("org.apache.kafka.common.security", &["ottla_authentication"]),
    ("org.apache.kafka.controller", CONTROLLER),
    ("org.apache.kafka.coordinator.group", GROUPS),
    ("org.apache.kafka.raft", &["ottla_replication"]),
    ("org.apache.kafka.server.log.remote", TIERING),
    ("org.apache.kafka.storage", STORAGE),
    ("org.apache.kafka.storage.internals.log.LogCleaner", CLEANER),
    (ROOT, &[""]),
    ("state.change.logger", &["ottla_broker_cluster"]),
];

/// Kafka's level names. There is no level above ERROR here, so FATAL means ERROR.
pub(crate) const LEVELS: [(&str, LevelFilter); 7] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::ERROR),
    ("INFO", LevelFilter::INFO),
    ("OFF", LevelFilter::OFF),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// The targets of a logger; `None` if there is no such logger.
pub(crate) fn targets(logger: &str) -> Option<&'static [&'static str]> {
    LOGGERS.iter().find(|(name, _)| *name == logger).map(|(_, targets)| *targets)
}

/// Every logger with the name of its level. Without a filter only the root level is known.
pub(crate) fn levels(filter: Option<&dyn LogFilter>) -> Vec<(&'static str, &'static str)> {
    let name =
        |level| LEVELS.iter().find(|(_, known)| *known == level).map_or("OFF", |(name, _)| *name);
    let Some(filter) = filter else { return vec![(ROOT, name(LevelFilter::current()))] };
    LOGGERS.iter().map(|(logger, targets)| (*logger, name(filter.level(targets[0])))).collect()
}
