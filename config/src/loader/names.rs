//! Names that no key has.
//!
//! Owns: whether such a name is a key of ours, misspelt, or a stranger's, and the sentences for both.
//! Never: reads a source.
//!
//! What is made for Kafka also holds keys of vendors, plugins, applications and of releases long gone.
//! Kafka ignores them all, and so do we, but for those that were meant for us.

use super::{OTTLA_PREFIX, Origin, catalog};
use crate::key::Scope;
use crate::layers::Values;
use crate::{ignored, nearest};

/// How keys begin that Kafka 4 has no more, and that still stand in many files.
const DROPPED: &[&str] = &[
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

/// What a key may end in that people leave out.
const UNITS: &[&str] = &["ms", "bytes", "enable", "hours"];

/// Why a name is refused that no key has; `None` where it is a stranger's.
pub(super) fn refusal(name: &str, origin: &Origin) -> Option<String> {
    match origin {
        // Typed for us alone.
        Origin::CommandLine => Some(unknown(name)),
        Origin::Environment { .. } => misspelt(name),
        Origin::File { .. } if name == "zookeeper.connect" => Some(
            "zookeeper.connect went with Kafka 4: nodes of a cluster find each other by \
             controller.quorum.bootstrap.servers; remove it"
                .to_owned(),
        ),
        Origin::File { .. } if is_dropped(name) => None,
        Origin::File { .. } => {
            let is_ours = name.starts_with(OTTLA_PREFIX)
                || catalog::broker_default_of_topic_key(name).is_some()
                || with_unit(name).is_some();
            if is_ours { Some(unknown(name)) } else { misspelt(name) }
        }
    }
}

/// Whether ignoring an unknown name may affect security or data.
pub(super) fn is_suspicious(name: &str) -> bool {
    ignored::of_name(name, &Values::new()).is_some()
}

fn is_dropped(name: &str) -> bool {
    DROPPED.iter().any(|dropped| name.starts_with(dropped))
}

fn misspelt(name: &str) -> Option<String> {
    let keys = catalog::keys(Scope::Broker).map(|key| key.name);
    nearest::misspelling(name, keys).map(|meant| did_you_mean(name, meant))
}

/// The key that the name is the beginning of.
fn with_unit(name: &str) -> Option<&'static str> {
    let key = |unit| catalog::lookup(Scope::Broker, &format!("{name}.{unit}"));
    UNITS.iter().find_map(key).map(|key| key.name)
}

pub(super) fn did_you_mean(name: &str, meant: &str) -> String {
    format!("no key is named {name}; did you mean {meant}?")
}

/// What is wrong with a name that was meant for us.
pub(super) fn unknown(name: &str) -> String {
    if is_dropped(name) {
        return format!("{name} went with Kafka 4, and nothing here needs it: remove it");
    }
    if let Some(broker_name) = catalog::broker_default_of_topic_key(name) {
        return format!(
            "{name} is a key of topics; its default for all topics is the broker key {broker_name}"
        );
    }
    match with_unit(name).or_else(|| catalog::nearest_name(Scope::Broker, name)) {
        Some(nearest) => did_you_mean(name, nearest),
        None => format!("no key is named {name}; `ottla config list` shows all of them"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_file(name: &str) -> Option<String> {
        refusal(name, &Origin::File { path: "f".into(), line: 1 })
    }

    fn in_environment(name: &str) -> Option<String> {
        refusal(name, &Origin::Environment { variable: String::new() })
    }

    #[test]
    fn keys_of_strangers_are_nobodys_mistake() {
        for stranger in [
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
            assert_eq!(in_file(stranger), None);
            assert_eq!(in_environment(stranger), None);
        }
        // A person's variables for applications; in a file it would be a slip.
        assert_eq!(in_environment("session.timeout"), None);
        assert_eq!(in_environment("log.retention"), None);
    }

    #[test]
    fn what_was_meant_for_us_is_refused() {
        for (name, part) in [
            ("num.partition", "did you mean num.partitions?"),
            ("log.retnetion.ms", "did you mean log.retention.ms?"),
            ("log_retention_ms", "did you mean log.retention.ms?"),
            ("Log.Dirs", "did you mean log.dirs?"),
            ("log.retention", "did you mean log.retention.ms?"),
            ("auto.create.topics", "did you mean auto.create.topics.enable?"),
            ("retention.ms", "is a key of topics"),
            ("ottla.anything", "no key is named ottla.anything"),
            ("zookeeper.connect", "controller.quorum.bootstrap.servers"),
        ] {
            let sentence = in_file(name).unwrap_or_default();
            assert!(sentence.contains(part), "{name}: {sentence}");
        }
    }
}
