//! Merges a broker's config layers by precedence: static, dynamic cluster-wide default, and dynamic
//! per-broker.
//!
//! Mirrors Kafka's `DynamicBrokerConfig` (KIP-226). Values stay strings here, and [`crate::describe`] reports
//! which layer each one came from.
//!
//! Invariant: a dynamic value overrides a static value under any of its synonyms. For example, a dynamic
//! `log.retention.ms` overrides `log.retention.hours` in the file.

use std::fmt;

use crate::catalog::{self, synonyms};
use crate::providers::has_placeholder;
use crate::secret::RedactedValues;
use crate::topic_policy::{self, TopicPolicy};
pub use crate::value::Values;
use crate::value::split_list;

/// The cluster-wide dynamic defaults that a new cluster records. With eligible leader replicas (KIP-966),
/// `min.insync.replicas` is a cluster setting, not a per-broker one.
pub const INITIAL_DYNAMIC_DEFAULTS: &[(&str, &str)] = &[("min.insync.replicas", "1")];

/// The static key that lists the dynamic configs which a broker does not apply.
pub const IGNORED_DYNAMIC: &str = "ottla.ignore.dynamic.configs";

/// The values of one broker, by layer.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConfigLayers {
    /// From file, environment and command line; see [`crate::loader`].
    pub static_values: Values,
    /// Dynamic defaults of all brokers (resource BROKER with an empty name).
    pub dynamic_default: Values,
    /// Dynamic values of this broker alone.
    pub dynamic_broker: Values,
}

impl fmt::Debug for ConfigLayers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigLayers")
            .field("static_values", &RedactedValues(&self.static_values))
            .field("dynamic_default", &RedactedValues(&self.dynamic_default))
            .field("dynamic_broker", &RedactedValues(&self.dynamic_broker))
            .finish()
    }
}

impl ConfigLayers {
    /// Creates layers with only static values, as at startup.
    ///
    /// `node.id` and `broker.id` are synonyms: as in Kafka, each defaults to the other.
    pub fn from_static(mut values: Values) -> Self {
        for (present, missing) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
            if let (Some(id), false) = (values.get(present).cloned(), values.contains_key(missing))
            {
                values.insert(missing.to_owned(), id);
            }
        }
        Self { static_values: values, ..Self::default() }
    }

    /// Removes the dynamic values that [`IGNORED_DYNAMIC`] lists, and returns their names.
    pub fn remove_ignored(&mut self) -> Vec<String> {
        let mut names = self
            .static_values
            .get(IGNORED_DYNAMIC)
            .map(|text| split_list(text))
            .unwrap_or_default();
        names.retain(|name| {
            let is_default = self.dynamic_default.remove(name).is_some();
            self.dynamic_broker.remove(name).is_some() || is_default
        });
        names
    }

    /// The effective values, without defaults.
    ///
    /// A dynamic value with a placeholder is skipped. The controller rejects new ones, but the metadata may
    /// hold older ones, whose literal text must not become a password.
    pub fn effective(&self) -> Values {
        let mut effective = self.static_values.clone();
        for layer in [&self.dynamic_default, &self.dynamic_broker] {
            let layer = layer.iter().filter(|(name, text)| is_applied(name, text));
            for (name, _) in layer.clone() {
                for synonym in synonyms(name) {
                    effective.remove(synonym);
                }
            }
            effective.extend(layer.map(|(name, text)| (name.clone(), text.clone())));
        }
        effective
    }
}

/// Whether a stored dynamic value takes part in [`ConfigLayers::effective`].
pub(crate) fn is_applied(name: &str, text: &str) -> bool {
    !is_invalid_new_key(name, text) && !has_placeholder(text) && !admits_no_connection(name, text)
}

/// Whether it is a connection limit of 0. As in Kafka, that cannot be dynamic. Earlier releases stored it.
#[must_use]
pub fn admits_no_connection(name: &str, text: &str) -> bool {
    const LIMITS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];
    text.trim().parse() == Ok(0)
        && catalog::broker_key(name).is_some_and(|key| LIMITS.contains(&key.name))
}

/// Earlier releases stored these keys unchecked. An invalid value must not keep the broker from starting.
fn is_invalid_new_key(name: &str, text: &str) -> bool {
    if name == topic_policy::KEY {
        return TopicPolicy::parse(text.trim()).is_err();
    }
    let is_new = catalog::ottla_group_default(name).is_some()
        || name.starts_with("ottla.share.")
        || name.starts_with("ottla.wal.");
    is_new && catalog::broker_key(name).is_some_and(|key| key.parse(text).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn a_dynamic_value_beats_static_synonyms() {
        let mut layers = ConfigLayers::from_static(values(&[
            ("log.retention.hours", "1"),
            ("log.retention.ms", "5"),
            ("num.partitions", "4"),
        ]));
        layers.dynamic_default = values(&[("log.retention.ms", "7")]);
        layers.dynamic_broker = values(&[("log.cleaner.threads", "2")]);
        let expected = values(&[
            ("log.cleaner.threads", "2"),
            ("log.retention.ms", "7"),
            ("num.partitions", "4"),
        ]);
        assert_eq!(layers.effective(), expected);
    }

    #[test]
    fn a_stored_invalid_group_default_is_skipped() {
        let name = "group.share.auto.offset.reset";
        let mut layers = ConfigLayers::from_static(values(&[(name, "earliest")]));
        layers.dynamic_default = values(&[(name, "oldest")]);
        assert_eq!(layers.effective(), layers.static_values);
    }

    #[test]
    fn a_stored_placeholder_never_becomes_a_value() {
        const KEY: &str = "listener.name.a.plain.sasl.jaas.config";
        let mut layers = ConfigLayers::from_static(values(&[(KEY, "from the file")]));
        layers.dynamic_broker = values(&[(KEY, "x required user_admin=\"${env:PASSWORD}\";")]);
        assert_eq!(layers.effective()[KEY], "from the file");
    }

    #[test]
    fn node_id_and_broker_id_fill_each_other() {
        for name in ["node.id", "broker.id"] {
            let layers = ConfigLayers::from_static(values(&[(name, "7")]));
            assert_eq!(layers.static_values, values(&[("broker.id", "7"), ("node.id", "7")]));
        }
    }
}
