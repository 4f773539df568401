//! Maps environment variables to config keys.
//!
//! Supports `KAFKA_…` as in Apache's image, `KAFKA_CFG_…` as in Bitnami's, and `OTTLA_…`. In a user's shell,
//! variables that may be meant for client applications are skipped. The caller reads the environment and
//! passes it in.
//!
//! Other software shares the environment: Kubernetes sets `KAFKA_PORT` in every pod beside a service called
//! kafka. So an unknown `KAFKA_` name is an error only if it is a misspelt key.

use super::{
    EnvironmentKind, LoadProblem, OTTLA_PREFIX, Origin, Setting, catalog, resolve_key, unknown_keys,
};
use crate::key::Scope;
use crate::properties::ValueMistake;

/// Variables that the CLI reads itself; they are not broker settings.
const CLI_VARIABLES: &[&str] = &[
    "OTTLA_BOOTSTRAP_SERVERS",
    "OTTLA_BROKERS",
    "OTTLA_CLIENT_ID",
    "OTTLA_COMMAND_CONFIG",
    "OTTLA_FORMAT",
    "OTTLA_LOG",
];

/// Lowest precedence first: `OTTLA_` overrides the Kafka prefixes.
const PREFIXES: &[&str] = &["KAFKA_", "KAFKA_CFG_", "OTTLA_"];

/// Variables of Bitnami's image that do not follow Kafka's key names, and the keys that they set.
const BITNAMI_ALIASES: &[(&str, &str)] = &[
    ("KAFKA_LOGS_DIRS", "log.dirs"),
    ("KAFKA_LOG_RETENTION_CHECK_INTERVALS_MS", "log.retention.check.interval.ms"),
    ("KAFKA_MAX_MESSAGE_BYTES", "message.max.bytes"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
];

/// Prefixes of broker keys that are also Kafka client keys.
const CLIENT_KEY_PREFIXES: &[&str] = &[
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

/// The settings and problems found in the environment.
#[derive(Debug, Default)]
pub(super) struct Environment {
    pub(super) settings: Vec<Setting>,
    pub(super) problems: Vec<LoadProblem>,
    /// Unknown names that look like security or data settings.
    pub(super) unknown: Vec<(String, Origin)>,
    /// Variables that are not broker settings.
    foreign_variables: Vec<String>,
}

pub(super) fn read(variables: &[(String, String)], kind: EnvironmentKind) -> Environment {
    let mut environment = Environment::default();
    let mut sorted: Vec<&(String, String)> = variables.iter().collect();
    sorted.sort_by_key(|(name, _)| (prefix_rank(name), name.clone()));
    for (variable, text) in sorted {
        let Some(rank) = prefix_rank(variable) else { continue };
        environment.add(variable, PREFIXES[rank], text, kind);
    }
    environment
}

/// The index of the longest prefix that the variable has.
fn prefix_rank(variable: &str) -> Option<usize> {
    PREFIXES
        .iter()
        .enumerate()
        .filter(|(_, prefix)| variable.starts_with(**prefix))
        .max_by_key(|(_, prefix)| prefix.len())
        .map(|(rank, _)| rank)
}

impl Environment {
    /// A single note that lists all ignored variables.
    pub(super) fn note(&self) -> Option<String> {
        (!self.foreign_variables.is_empty()).then(|| {
            format!(
                "environment: ignored variables that are not broker settings: {}",
                self.foreign_variables.join(", ")
            )
        })
    }

    fn add(&mut self, variable: &str, prefix: &str, text: &str, kind: EnvironmentKind) {
        let name = key_name(&variable[prefix.len()..]);
        let is_ottla = prefix == "OTTLA_";
        let ottla_name = format!("{OTTLA_PREFIX}{name}");
        let name = if is_ottla && resolve_key(&ottla_name).is_some() { ottla_name } else { name };
        let bitnami_alias = BITNAMI_ALIASES.iter().find(|(known, _)| *known == variable);
        let name = bitnami_alias.map_or(name, |(_, key)| (*key).to_owned());
        let is_client_key = || CLIENT_KEY_PREFIXES.iter().any(|key| name.starts_with(key));
        let is_for_client = prefix == "KAFKA_"
            && kind == EnvironmentKind::UserShell
            && (bitnami_alias.is_some() || is_client_key());
        let origin = Origin::Environment { variable: variable.to_owned() };
        if resolve_key(&name).is_some() && !is_for_client {
            let mistake = ValueMistake::find(text);
            self.settings.push(Setting { name, text: text.to_owned(), origin, mistake });
            return;
        }
        if kind == EnvironmentKind::Broker && text.contains(catalog::JAAS_FILE_PROPERTY) {
            self.unknown.push((catalog::JAAS_FILE_PROPERTY.to_owned(), origin));
            return;
        }
        let rejection = match is_ottla {
            true if CLI_VARIABLES.contains(&variable) => return,
            true => ottla_variable_error(&name),
            false if is_for_client => None,
            false => unknown_keys::rejection_reason(&name, &origin),
        };
        match rejection {
            Some(sentence) => self.problems.push(LoadProblem { origin, sentence }),
            None if kind == EnvironmentKind::Broker && unknown_keys::is_suspicious(&name) => {
                self.unknown.push((name, origin))
            }
            None => self.foreign_variables.push(variable.to_owned()),
        }
    }
}

/// Only Ottla uses the `OTTLA_` prefix, so a name that resembles a key is treated as a typo.
fn ottla_variable_error(name: &str) -> Option<String> {
    let ottla_name = format!("{OTTLA_PREFIX}{name}");
    let resembles = |name: &&str| catalog::nearest_name(Scope::Broker, name).is_some();
    [name, ottla_name.as_str()].into_iter().find(resembles).map(unknown_keys::error_message)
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

    fn check(pairs: &[(&str, &str)], kind: EnvironmentKind) -> Environment {
        let variables: Vec<(String, String)> =
            pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        read(&variables, kind)
    }

    #[test]
    fn names_are_spelt_as_in_apaches_image() {
        assert_eq!(key_name("LOG_RETENTION_MS"), "log.retention.ms");
        assert_eq!(key_name("A__B___C"), "a_b-c");
    }

    #[test]
    fn ottla_variables_override_kafka_variables() {
        let variables = [
            ("OTTLA_NUM_PARTITIONS", "3"),
            ("KAFKA_CFG_NUM_PARTITIONS", "2"),
            ("KAFKA_NUM_PARTITIONS", "1"),
            ("OTTLA_HTTP_LISTENER", ""),
            ("PATH", "/bin"),
        ];
        let settings = check(&variables, EnvironmentKind::Broker).settings;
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
        let read = check(&variables, EnvironmentKind::Broker);
        assert!(read.problems.is_empty(), "{:?}", read.problems);
        let names: Vec<&str> = read.settings.iter().map(|s| s.name.as_str()).collect();
        let interval = "log.retention.check.interval.ms";
        assert_eq!(names, ["log.dirs", interval, interval], "the current name takes precedence");
        let read = check(&variables[..2], EnvironmentKind::UserShell);
        assert_eq!((read.settings.len(), read.problems.len()), (0, 0));
    }

    #[test]
    fn foreign_variables_are_noted_once_and_typos_rejected() {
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
        let read = check(&variables, EnvironmentKind::Broker);
        assert!(read.settings.is_empty());
        assert_eq!(
            read.note().unwrap(),
            "environment: ignored variables that are not broker settings: \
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
    fn client_settings_in_a_user_shell_are_ignored() {
        let variables = [
            ("KAFKA_BROKER_URL", "localhost:9092"),
            ("KAFKA_COMPRESSION_TYPE", "none"),
            ("KAFKA_FETCH_MIN_BYTES", "1"),
            ("KAFKA_NUM_PARTITIONS", "3"),
            ("KAFKA_SSL_KEY_LOCATION", "/etc/ssl/app.key"),
            ("KAFKA_CFG_COMPRESSION_TYPE", "zstd"),
            ("OTTLA_COMPRESSION_TYPE", "lz4"),
        ];
        let read = check(&variables, EnvironmentKind::UserShell);
        assert!(read.problems.is_empty(), "{:?}", read.problems);
        let taken: Vec<&str> = read.settings.iter().map(|s| s.text.as_str()).collect();
        assert_eq!(taken, ["3", "zstd", "lz4"], "these are not client settings");
        assert!(read.note().unwrap().ends_with(
            ": KAFKA_BROKER_URL, KAFKA_COMPRESSION_TYPE, KAFKA_FETCH_MIN_BYTES, KAFKA_SSL_KEY_LOCATION"
        ));
        assert_eq!(check(&variables, EnvironmentKind::Broker).settings.len(), 4);
    }
}
