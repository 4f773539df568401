//! Decides whether an unknown config name is a mistake or belongs to other software, and builds the error
//! message. It reads no config source.
//!
//! Configurations written for Kafka also contain keys of vendors, plugins, applications and old releases.
//! Kafka ignores them all. Ottla does too, except for names that were evidently meant to be one of its keys.

use super::{OTTLA_PREFIX, Origin, catalog};
use crate::key::Scope;
use crate::layers::Values;
use crate::{ignored, spelling};

/// Prefixes of keys that were removed in Kafka 4 but are still common in config files.
const REMOVED_KEYS: &[&str] = &[
    "advertised.host.name",
    "advertised.port",
    "auto.include.jmx.reporter",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "group.coordinator.new.enable",
    "inter.broker.protocol.version",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.message.timestamp.difference.max.ms",
    "offsets.commit.required.acks",
    "password.encoder.",
    "reserved.broker.max.id",
    "zookeeper.",
];

/// Key suffixes that users tend to omit.
const SUFFIXES: &[&str] = &["ms", "bytes", "enable", "hours"];

/// The reason to reject an unknown name; `None` if it belongs to other software.
pub(super) fn rejection_reason(name: &str, origin: &Origin) -> Option<String> {
    match origin {
        // A `--set` argument can only be meant for Ottla.
        Origin::CommandLine => Some(error_message(name)),
        Origin::Environment { .. } => typo_message(name),
        Origin::File { .. } if name == "zookeeper.connect" => Some(
            "zookeeper.connect was removed in Kafka 4: nodes find each other through \
             controller.quorum.bootstrap.servers; remove the setting"
                .to_owned(),
        ),
        // Bitnami's chart writes `logs.dir`, for Java's own log.
        Origin::File { .. } if is_removed(name) || name == "logs.dir" => None,
        Origin::File { .. } => {
            let is_for_ottla = name.starts_with(OTTLA_PREFIX)
                || catalog::broker_default_of_topic_key(name).is_some()
                || key_with_suffix(name).is_some();
            if is_for_ottla { Some(error_message(name)) } else { typo_message(name) }
        }
    }
}

/// Whether ignoring an unknown name may affect security or data.
pub(super) fn is_suspicious(name: &str) -> bool {
    ignored::warning_for_name(name, &Values::new()).is_some()
}

fn is_removed(name: &str) -> bool {
    REMOVED_KEYS.iter().any(|removed| name.starts_with(removed))
}

fn typo_message(name: &str) -> Option<String> {
    let keys = catalog::keys(Scope::Broker).map(|key| key.name);
    spelling::misspelling(name, keys).map(|meant| did_you_mean(name, meant))
}

/// The key that consists of this name and an omitted suffix.
fn key_with_suffix(name: &str) -> Option<&'static str> {
    let key = |unit| catalog::lookup(Scope::Broker, &format!("{name}.{unit}"));
    SUFFIXES.iter().find_map(key).map(|key| key.name)
}

pub(super) fn did_you_mean(name: &str, meant: &str) -> String {
    format!("no key is named {name}; did you mean {meant}?")
}

/// The error message for an unknown name that was meant for Ottla.
pub(super) fn error_message(name: &str) -> String {
    if is_removed(name) {
        return format!("{name} was removed in Kafka 4, and Ottla does not need it: remove it");
    }
    if let Some(broker_name) = catalog::broker_default_of_topic_key(name) {
        return format!(
            "{name} is a topic key; its default for all topics is the broker key {broker_name}"
        );
    }
    match key_with_suffix(name).or_else(|| catalog::nearest_name(Scope::Broker, name)) {
        Some(nearest) => did_you_mean(name, nearest),
        None => format!("no key is named {name}; `ottla config list` shows all of them"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_file(name: &str) -> Option<String> {
        rejection_reason(name, &Origin::File { path: "f".into(), line: 1 })
    }

    fn in_environment(name: &str) -> Option<String> {
        rejection_reason(name, &Origin::Environment { variable: String::new() })
    }

    #[test]
    fn foreign_keys_are_not_errors() {
        for foreign_key in [
            "confluent.license.topic.replication.factor",
            "confluent.balancer.topic.replication.factor",
            "confluent.security.event.logger.exporter.kafka.topic.replicas",
            "client.quota.callback.static.produce",
            "log.message.timestamp.difference.max.ms",
            "inter.broker.protocol.version",
            "tls.client.auth",
            "broker.list",
            "session.timeout.ms",
            "fetch.min.bytes",
        ] {
            assert_eq!(in_file(foreign_key), None);
            assert_eq!(in_environment(foreign_key), None);
        }
        // These may be variables for client applications; in a file they would be mistakes.
        assert_eq!(in_environment("session.timeout"), None);
        assert_eq!(in_environment("log.retention"), None);
    }

    #[test]
    fn misspelt_broker_keys_are_rejected() {
        for (name, part) in [
            ("num.partition", "did you mean num.partitions?"),
            ("log.retnetion.ms", "did you mean log.retention.ms?"),
            ("log_retention_ms", "did you mean log.retention.ms?"),
            ("Log.Dirs", "did you mean log.dirs?"),
            ("log.retention", "did you mean log.retention.ms?"),
            ("auto.create.topics", "did you mean auto.create.topics.enable?"),
            ("retention.ms", "is a topic key"),
            ("ottla.anything", "no key is named ottla.anything"),
            ("zookeeper.connect", "controller.quorum.bootstrap.servers"),
        ] {
            let sentence = in_file(name).unwrap_or_default();
            assert!(sentence.contains(part), "{name}: {sentence}");
        }
    }
}
