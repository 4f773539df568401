//! Validates broker config rules that involve more than one key.
//!
//! The rules are those of Kafka's `KafkaConfig.validateValues` and of its group configs. Each error names the
//! cause and the fix. Rules for a single value are in [`crate::key::Validator`], and rules for listeners in
//! [`crate::listener`].

use crate::broker::BrokerConfig;
use crate::catalog;
use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::topic;
use crate::topic_policy::{self, TopicPolicy};
use crate::typed::TypedValues;

const MEMORY_BYTES_MIN: u64 = 32 << 20;

/// In each pair, the value of the first key must not exceed that of the second.
const ORDERED_KEY_PAIRS: &[(&str, &str)] = &[
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms"),
    ("group.consumer.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.session.timeout.ms"),
    ("group.consumer.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    ("group.share.min.heartbeat.interval.ms", "group.share.heartbeat.interval.ms"),
    ("group.share.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    ("group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"),
    ("group.share.min.session.timeout.ms", "group.share.session.timeout.ms"),
    ("group.share.session.timeout.ms", "group.share.max.session.timeout.ms"),
    ("group.share.min.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
    ("group.share.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    ("group.streams.min.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"),
    ("group.streams.min.heartbeat.interval.ms", "group.streams.heartbeat.interval.ms"),
    ("group.streams.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"),
    ("group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    ("group.streams.min.session.timeout.ms", "group.streams.session.timeout.ms"),
    ("group.streams.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
    ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
    ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
];

/// Parses every value, including those that Ottla does not use, because Kafka rejects invalid ones too.
pub(crate) fn check_values(effective: &Values) -> Result<(), ConfigError> {
    for (name, text) in effective {
        if let Some(key) = catalog::lookup(Scope::Broker, name) {
            key.parse(text)?;
        }
    }
    Ok(())
}

/// Checks the rules that involve several keys.
pub(crate) fn check_relations(
    config: &BrokerConfig,
    typed: TypedValues<'_>,
    effective: &Values,
) -> Result<(), ConfigError> {
    config.node.quorum.check(config.node.node_id, &config.listeners)?;
    check_connections(config)?;
    if let Err(cause) = TopicPolicy::from_settings(effective) {
        return reject(format!("{} is invalid: {cause}", topic_policy::KEY));
    }
    if config.node.memory.is_some_and(|memory| memory.0 < MEMORY_BYTES_MIN) {
        return reject(format!(
            "ottla.memory.bytes must be -1, or at least {MEMORY_BYTES_MIN} (32 MiB)"
        ));
    }
    check_logs(config, typed)?;
    if config.remote.is_enabled() {
        topic::check_defaults(effective)?;
    }
    for (lower, upper) in ORDERED_KEY_PAIRS {
        if typed.long(lower)? > typed.long(upper)? {
            return reject(format!("{upper} must be greater than or equal to {lower}"));
        }
    }
    Ok(())
}

fn reject(message: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError::Rejected(message.into()))
}

fn check_connections(config: &BrokerConfig) -> Result<(), ConfigError> {
    let connections = &config.connections;
    if connections.connections_per_ip_max == 0
        && connections.connections_per_ip_overrides.is_empty()
    {
        return reject(
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides \
             property is set.",
        );
    }
    Ok(())
}

fn check_logs(config: &BrokerConfig, typed: TypedValues<'_>) -> Result<(), ConfigError> {
    if config.log.dirs.is_empty() {
        return reject("At least one log directory must be defined via log.dirs or log.dir.");
    }
    let defaults = &config.topics.defaults;
    if defaults.segment_time.is_zero() {
        return reject("log.roll.ms must be greater than or equal to 1");
    }
    if defaults.retention.is_some_and(|retention| retention.is_zero()) {
        return reject("log.retention.ms must be unlimited (-1) or, greater than or equal to 1");
    }
    let (threads, buffer) =
        (typed.long("log.cleaner.threads")?, typed.bytes(super::DEDUPE_BUFFER)?);
    const DEDUPE_BUFFER_PER_THREAD_MIN: u64 = 1 << 20;
    if threads > 0 && buffer.bytes() / threads.unsigned_abs() <= DEDUPE_BUFFER_PER_THREAD_MIN {
        return reject("log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
