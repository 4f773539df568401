//! The catalog of all config keys, indexed by scope and name.
//!
//! The keys are declared in one file per area. The catalog also maps topic and group keys to the broker keys
//! that supply their defaults. It holds no configured values.
//!
//! Invariants: names are unique within a scope. The keys are exactly Apache Kafka 4.4's, plus those under
//! [`OTTLA_PREFIX`] and in `group_defaults` and `schema_validation`; a test compares them with a real
//! Kafka broker's responses.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::key::{ConfigKey, Scope};
use crate::spelling;

mod client_metrics;
mod dynamic_only;
mod group;
mod group_coordinator;
mod group_defaults;
mod iceberg_catalog;
mod iceberg_tables;
mod listeners;
mod log;
mod node;
mod ottla;
mod quotas;
pub(crate) mod reason;
mod replication;
mod rest;
mod sasl;
mod schema_validation;
mod security;
mod share;
mod streams;
mod synonyms;
mod tiered_storage;
mod topic;
mod transactions;

pub(crate) use group_defaults::ottla_group_default;
pub use schema_validation::is_schema_validation_key;
pub use synonyms::{
    broker_default_of_group_key, broker_default_of_topic_key, is_topic_default, synonym_unit_ms,
    synonyms,
};

/// The prefix of Ottla-specific keys.
pub const OTTLA_PREFIX: &str = "ottla.";

/// The JVM property by which `KAFKA_OPTS` names a JAAS file.
pub(crate) const JAAS_FILE_PROPERTY: &str = "java.security.auth.login.config";
pub(crate) const KERBEROS_FILE_PROPERTY: &str = "java.security.krb5.conf";

/// The key tables, in the order of the configuration reference.
const AREAS: &[(&str, &[ConfigKey])] = &[
    ("Ottla's own keys", ottla::KEYS),
    ("Node and quorum", node::KEYS),
    ("Listeners and connections", listeners::KEYS),
    ("Logs", log::KEYS),
    ("Topics of the cluster, replication", replication::KEYS),
    ("Groups and offsets", group_coordinator::KEYS),
    ("Share groups", share::KEYS),
    ("Defaults for share groups that only Ottla has", group_defaults::KEYS),
    ("Streams groups", streams::KEYS),
    ("Transactions", transactions::KEYS),
    ("Quotas and metrics", quotas::KEYS),
    ("Tiered storage", tiered_storage::KEYS),
    ("Iceberg tables", iceberg_tables::BROKER_KEYS),
    ("Iceberg catalogs", iceberg_catalog::KEYS),
    ("REST API", rest::KEYS),
    ("Security", security::KEYS),
    ("SASL", sasl::KEYS),
    ("Topic keys", topic::KEYS),
    ("Topic keys for schema validation", schema_validation::KEYS),
    ("Topic keys for Iceberg tables", iceberg_tables::TOPIC_KEYS),
    ("Group keys", group::KEYS),
    ("Client metrics keys", client_metrics::KEYS),
];

type Index = BTreeMap<Scope, BTreeMap<&'static str, &'static ConfigKey>>;

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let mut index = Index::new();
    for key in AREAS.iter().flat_map(|(_, keys)| keys.iter()) {
        index.entry(key.scope).or_default().insert(key.name, key);
    }
    index
});

/// The key of that name, if there is one.
pub fn lookup(scope: Scope, name: &str) -> Option<&'static ConfigKey> {
    INDEX.get(&scope)?.get(name).copied()
}

/// All keys of a scope, sorted by name.
pub fn keys(scope: Scope) -> impl Iterator<Item = &'static ConfigKey> {
    INDEX.get(&scope).into_iter().flat_map(|keys| keys.values().copied())
}

/// Titles and keys of the areas, for the reference and for `config list`.
pub fn areas() -> impl Iterator<Item = (&'static str, &'static [ConfigKey])> {
    AREAS.iter().copied()
}

/// The most similar key name, for a "did you mean" suggestion.
pub fn nearest_name(scope: Scope, name: &str) -> Option<&'static str> {
    spelling::nearest(name, keys(scope).map(|key| key.name))
}

/// The base key of `listener.name.<listener>.[<mechanism>.]<key>`, which overrides a key for one
/// listener (KIP-103, KIP-226).
pub fn listener_override(name: &str) -> Option<&'static ConfigKey> {
    let (_, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    lookup(Scope::Broker, rest).or_else(|| lookup(Scope::Broker, rest.split_once('.')?.1))
}

/// Looks up any name that a running broker knows: a broker key, a per-listener override, or a key that exists
/// only as a dynamic config.
pub fn broker_key(name: &str) -> Option<&'static ConfigKey> {
    lookup(Scope::Broker, name)
        .or_else(|| listener_override(name))
        .or_else(|| dynamic_only::KEYS.iter().find(|key| key.name == name))
}

/// Whether Kafka would pass this key to a plugin. Ottla loads no plugins.
pub fn is_plugin_key(name: &str) -> bool {
    ["rlmm.config.", "rsm.config.", "config.providers."].iter().any(|p| name.starts_with(p))
}

#[cfg(test)]
mod tests;
