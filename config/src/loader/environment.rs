//! Environment variables to keys.
//!
//! Owns: `KAFKA_…` as Apache's image spells it, `KAFKA_CFG_…` as Bitnami's did, `OTTLA_…` of ours, and which
//! of them a person's shell holds for applications. Never: reads the environment itself.
//!
//! The environment is shared with strangers (Kubernetes puts `KAFKA_PORT` into every pod beside a
//! service called kafka): an unknown `KAFKA_` name is an error only when it is a misspelt key.

use super::{EnvironmentOf, LoadProblem, OTTLA_PREFIX, Origin, Setting, catalog, key_of, names};
use crate::key::Scope;
use crate::properties::Slip;

/// Ours for the command line, which reads them itself.
const COMMAND_LINE: &[&str] = &[
    "OTTLA_BOOTSTRAP_SERVERS",
    "OTTLA_BROKERS",
    "OTTLA_CLIENT_ID",
    "OTTLA_COMMAND_CONFIG",
    "OTTLA_FORMAT",
    "OTTLA_LOG",
];

/// Weakest first: our own names win over Kafka's.
const PREFIXES: &[&str] = &["KAFKA_", "KAFKA_CFG_", "OTTLA_"];

/// Variables of Bitnami's image that are none of Kafka's names, with the keys that it makes of them.
const OF_BITNAMI: &[(&str, &str)] = &[
    ("KAFKA_LOGS_DIRS", "log.dirs"),
    ("KAFKA_LOG_RETENTION_CHECK_INTERVALS_MS", "log.retention.check.interval.ms"),
    ("KAFKA_MAX_MESSAGE_BYTES", "message.max.bytes"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
];

/// How keys of brokers begin that Kafka's clients have as well.
const ALSO_OF_CLIENTS: &[&str] = &[
    "compression.",
    "connections.max.idle.ms",
    "fetch.max.bytes",
    "message.max.bytes",
    "metric.reporters",
    "metrics.",
    "request.timeout.ms",
    "sasl.",
    "security.providers",
    "socket.connection.setup.",
    "ssl.",
];

/// What the environment says.
#[derive(Debug, Default)]
pub(super) struct Environment {
    pub(super) settings: Vec<Setting>,
    pub(super) problems: Vec<LoadProblem>,
    /// Unknown names that look like security or data settings.
    pub(super) unknown: Vec<(String, Origin)>,
    /// Variables that are none of a broker's.
    strangers: Vec<String>,
}

pub(super) fn read(variables: &[(String, String)], of: EnvironmentOf) -> Environment {
    let mut environment = Environment::default();
    let mut sorted: Vec<&(String, String)> = variables.iter().collect();
    sorted.sort_by_key(|(name, _)| (prefix_of(name), name.clone()));
    for (variable, text) in sorted {
        let Some(rank) = prefix_of(variable) else { continue };
        environment.add(variable, PREFIXES[rank], text, of);
    }
    environment
}

/// The index of the longest prefix that the variable has.
fn prefix_of(variable: &str) -> Option<usize> {
    PREFIXES
        .iter()
        .enumerate()
        .filter(|(_, prefix)| variable.starts_with(**prefix))
        .max_by_key(|(_, prefix)| prefix.len())
        .map(|(rank, _)| rank)
}

impl Environment {
    /// One line about all that is ignored.
    pub(super) fn note(&self) -> Option<String> {
        (!self.strangers.is_empty()).then(|| {
            format!(
                "environment: ignored, as no settings of a broker: {}",
                self.strangers.join(", ")
            )
        })
    }

    fn add(&mut self, variable: &str, prefix: &str, text: &str, of: EnvironmentOf) {
        let name = key_name(&variable[prefix.len()..]);
        let is_ours = prefix == "OTTLA_";
        let own = format!("{OTTLA_PREFIX}{name}");
        let name = if is_ours && key_of(&own).is_some() { own } else { name };
        let of_bitnami = OF_BITNAMI.iter().find(|(known, _)| *known == variable);
        let name = of_bitnami.map_or(name, |(_, key)| (*key).to_owned());
        let is_clients = || ALSO_OF_CLIENTS.iter().any(|key| name.starts_with(key));
        let of_application = prefix == "KAFKA_"
            && of == EnvironmentOf::Person
            && (of_bitnami.is_some() || is_clients());
        let origin = Origin::Environment { variable: variable.to_owned() };
        if key_of(&name).is_some() && !of_application {
            let slip = Slip::find(text);
            self.settings.push(Setting { name, text: text.to_owned(), origin, slip });
            return;
        }
        if of == EnvironmentOf::Broker && text.contains(catalog::JAAS_FILE_PROPERTY) {
            self.unknown.push((catalog::JAAS_FILE_PROPERTY.to_owned(), origin));
            return;
        }
        let refusal = match is_ours {
            true if COMMAND_LINE.contains(&variable) => return,
            true => refusal_of_ours(&name),
            false if of_application => None,
            false => names::refusal(&name, &origin),
        };
        match refusal {
            Some(sentence) => self.problems.push(LoadProblem { origin, sentence }),
            None if of == EnvironmentOf::Broker && names::is_suspicious(&name) => {
                self.unknown.push((name, origin))
            }
            None => self.strangers.push(variable.to_owned()),
        }
    }
}

/// Nobody else uses that prefix: what resembles a key was meant to be one.
fn refusal_of_ours(name: &str) -> Option<String> {
    let own = format!("{OTTLA_PREFIX}{name}");
    let resembles = |name: &&str| catalog::nearest_name(Scope::Broker, name).is_some();
    [name, own.as_str()].into_iter().find(resembles).map(names::unknown)
}

/// `_` is a dot, `__` an underscore, `___` a dash.
fn key_name(rest: &str) -> String {
    rest.to_ascii_lowercase()
        .replace("___", "-")
        .replace("__", "\0")
        .replace('_', ".")
        .replace('\0', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pairs: &[(&str, &str)], of: EnvironmentOf) -> Environment {
        let variables: Vec<(String, String)> =
            pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        read(&variables, of)
    }

    #[test]
    fn names_are_spelt_as_in_apaches_image() {
        assert_eq!(key_name("LOG_RETENTION_MS"), "log.retention.ms");
        assert_eq!(key_name("A__B___C"), "a_b-c");
    }

    #[test]
    fn ours_win_over_kafkas() {
        let variables = [
            ("OTTLA_NUM_PARTITIONS", "3"),
            ("KAFKA_CFG_NUM_PARTITIONS", "2"),
            ("KAFKA_NUM_PARTITIONS", "1"),
            ("OTTLA_HTTP_LISTENER", ""),
            ("PATH", "/bin"),
        ];
        let settings = check(&variables, EnvironmentOf::Broker).settings;
        let names: Vec<(&str, &str)> =
            settings.iter().map(|s| (s.name.as_str(), s.text.as_str())).collect();
        let expected = [
            ("num.partitions", "1"),
            ("num.partitions", "2"),
            ("ottla.http.listener", ""),
            ("num.partitions", "3"),
        ];
        assert_eq!(names, expected);
    }

    #[test]
    fn bitnamis_own_names_are_keys_in_a_container() {
        let variables = [
            ("KAFKA_LOGS_DIRS", "/data"),
            ("KAFKA_LOG_RETENTION_CHECK_INTERVALS_MS", "300000"),
            ("KAFKA_CFG_LOG_RETENTION_CHECK_INTERVAL_MS", "1"),
        ];
        let read = check(&variables, EnvironmentOf::Broker);
        assert!(read.problems.is_empty(), "{:?}", read.problems);
        let names: Vec<&str> = read.settings.iter().map(|s| s.name.as_str()).collect();
        let interval = "log.retention.check.interval.ms";
        assert_eq!(names, ["log.dirs", interval, interval], "the name of today wins");
        let read = check(&variables[..2], EnvironmentOf::Person);
        assert_eq!((read.settings.len(), read.problems.len()), (0, 0));
    }

    #[test]
    fn strangers_are_noted_once_and_typos_refused() {
        let variables = [
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR", "1"),
            ("OTTLA_BOOTSTRAP_SERVER", "x"),
            ("KAFKA_NUM_PARTITION", "1"),
            ("OTTLA_HTTP_LISTENR", ""),
            ("OTTLA_NUM_PARTITION", "1"),
            ("OTTLA_LOG", "debug"),
            ("OTTLA_FORMAT", "json"),
            ("OTTLA_COMMAND_CONFIG", "f"),
            ("OTTLA_BOOTSTRAP_SERVERS", "x"),
            ("OTTLA_BROKERS", "x"),
            ("OTTLA_CLIENT_ID", "x"),
        ];
        let read = check(&variables, EnvironmentOf::Broker);
        assert!(read.settings.is_empty());
        assert_eq!(
            read.note().unwrap(),
            "environment: ignored, as no settings of a broker: \
             KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR, KAFKA_HEAP_OPTS, \
             KAFKA_PORT_9092_TCP_ADDR, OTTLA_BOOTSTRAP_SERVER"
        );
        let problems: Vec<String> = read.problems.iter().map(ToString::to_string).collect();
        let expected = [
            "environment KAFKA_NUM_PARTITION: no key is named num.partition; did you mean \
             num.partitions?",
            "environment OTTLA_HTTP_LISTENR: no key is named ottla.http.listenr; did you mean \
             ottla.http.listener?",
            "environment OTTLA_NUM_PARTITION: no key is named num.partition; did you mean \
             num.partitions?",
        ];
        assert_eq!(problems, expected);
    }

    #[test]
    fn a_persons_shell_has_settings_of_applications() {
        let variables = [
            ("KAFKA_BROKER_URL", "localhost:9092"),
            ("KAFKA_COMPRESSION_TYPE", "none"),
            ("KAFKA_FETCH_MIN_BYTES", "1"),
            ("KAFKA_NUM_PARTITIONS", "3"),
            ("KAFKA_SSL_KEY_LOCATION", "/etc/ssl/app.key"),
            ("KAFKA_CFG_COMPRESSION_TYPE", "zstd"),
            ("OTTLA_COMPRESSION_TYPE", "lz4"),
        ];
        let read = check(&variables, EnvironmentOf::Person);
        assert!(read.problems.is_empty(), "{:?}", read.problems);
        let taken: Vec<&str> = read.settings.iter().map(|s| s.text.as_str()).collect();
        assert_eq!(taken, ["3", "zstd", "lz4"], "what nobody sets for a client");
        assert!(read.note().unwrap().ends_with(
            ": KAFKA_BROKER_URL, KAFKA_COMPRESSION_TYPE, KAFKA_FETCH_MIN_BYTES, KAFKA_SSL_KEY_LOCATION"
        ));
        assert_eq!(check(&variables, EnvironmentOf::Broker).settings.len(), 4);
    }
}
