//! The broker's current configuration, including dynamic changes.
//!
//! Holds the layers (static, dynamic default, dynamic per broker) and the typed values derived from them, and
//! notifies subscribers of changes. The controller, not this module, decides whether a change is allowed.
//! Invariant: readers see a complete configuration, never a partial change.

use std::borrow::Cow;
use std::sync::Arc;

use ottla_config::layers::{IGNORED_DYNAMIC, Values};
use ottla_config::security::is_security_key;
use ottla_config::{
    BrokerConfig, ConfigError, ConfigLayers, TopicConfig, ignored, providers, shadowed,
};
use tokio::sync::watch;

/// The topic defaults that say how long records are kept at least. Topics inherit them even where the broker
/// ignores them for a conflict, because the other value would then delete those records.
const MINIMUM_RETENTION_KEYS: [&str; 3] =
    ["log.cleaner.min.compaction.lag.ms", "log.local.retention.bytes", "log.local.retention.ms"];

/// A configuration with the layers it was made from.
#[derive(Debug)]
pub struct Configuration {
    pub layers: ConfigLayers,
    pub broker: BrokerConfig,
    /// The names of the stored dynamic configs that `layers` lacks.
    pub ignored: Vec<String>,
    /// The stored values of [`MINIMUM_RETENTION_KEYS`] that `layers` lacks.
    ignored_minimums: Values,
}

impl Configuration {
    /// # Errors
    /// A value, or a combination of values, is invalid.
    pub fn from_layers(layers: ConfigLayers) -> Result<Self, ConfigError> {
        let broker = BrokerConfig::from_layers(&layers)?;
        Ok(Self { layers, broker, ignored: Vec::new(), ignored_minimums: Values::new() })
    }

    /// What this broker would have with other dynamic defaults, or other dynamic configs of its own.
    ///
    /// # Errors
    /// As [`Self::from_layers`].
    pub fn with_dynamic(
        &self,
        is_default: bool,
        values: Values,
    ) -> Result<BrokerConfig, ConfigError> {
        let mut layers = self.layers.clone();
        let layer =
            if is_default { &mut layers.dynamic_default } else { &mut layers.dynamic_broker };
        *layer = values;
        layers.remove_ignored();
        // A conflict of other keys is no reason to refuse a change of these.
        layers
            .dynamic_default
            .retain(|name, _| is_security_key(name) || !self.ignored.contains(name));
        layers
            .dynamic_broker
            .retain(|name, _| is_security_key(name) || !self.ignored.contains(name));
        BrokerConfig::from_layers(&layers)
    }

    /// The configuration of an existing topic on this broker.
    ///
    /// # Errors
    /// As [`TopicConfig::resolve_stored`].
    pub fn topic(&self, overrides: &Values) -> Result<TopicConfig, ConfigError> {
        let mut defaults = Cow::Borrowed(self.broker.effective());
        if !self.ignored_minimums.is_empty() {
            defaults.to_mut().extend(self.ignored_minimums.clone());
        }
        TopicConfig::resolve_stored(overrides, &defaults)
    }

    /// Logs the static settings that dynamic configs override. Call it once the metadata is current.
    pub fn warn_of_shadowed(&self) {
        for warning in shadowed::warnings(&self.layers, self.broker.node.node_id) {
            tracing::warn!("{warning}");
        }
    }
}

/// The current configuration of a running broker.
#[derive(Debug)]
pub struct LiveConfig(watch::Sender<Arc<Configuration>>);

impl LiveConfig {
    #[must_use]
    pub fn new(configuration: Configuration) -> Self {
        Self(watch::channel(Arc::new(configuration)).0)
    }

    #[must_use]
    pub fn get(&self) -> Arc<Configuration> {
        Arc::clone(&self.0.borrow())
    }

    /// Subscribes to future changes.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Configuration>> {
        self.0.subscribe()
    }

    /// Replaces the dynamic layers.
    ///
    /// # Errors
    /// Some values are invalid on this broker. All others are applied, because a starting broker would
    /// otherwise fall back to the default retention.
    pub fn set_dynamic(&self, default: Values, broker: Values) -> Result<(), ConfigError> {
        let before = self.get();
        let mut layers = before.layers.clone();
        layers.dynamic_default = default;
        layers.dynamic_broker = broker;
        let mut ignored = layers.remove_ignored();
        if layers != before.layers {
            warn_of_ignored(&before.layers, &layers);
        }
        let mut ignored_minimums = layers.effective();
        let conflict = BrokerConfig::from_layers(&layers).err();
        let conflict = conflict.map(|error| (remove_conflicts(&mut layers), error));
        let mut applied = Configuration::from_layers(layers)?;
        let mut causes = Vec::new();
        if !ignored.is_empty() {
            causes.push(format!("ignoring {}, as {IGNORED_DYNAMIC} says", ignored.join(", ")));
        }
        if let Some((names, error)) = conflict {
            names.iter().for_each(|name| applied.broker.security.close_listeners_of(name, &error));
            causes.push(format!("ignoring {}: {error}", names.join(", ")));
            ignored.extend(names);
        }
        ignored_minimums.retain(|name, value| {
            MINIMUM_RETENTION_KEYS.contains(&name.as_str())
                && applied.broker.effective().get(name) != Some(value)
        });
        self.0.send_replace(Arc::new(Configuration { ignored, ignored_minimums, ..applied }));
        if causes.is_empty() { Ok(()) } else { Err(ConfigError::Rejected(causes.join("; "))) }
    }
}

/// Keeps as many dynamic values as are valid together, this broker's own first. Returns the other names.
fn remove_conflicts(layers: &mut ConfigLayers) -> Vec<String> {
    let own = std::mem::take(&mut layers.dynamic_broker).into_iter().map(|pair| (true, pair));
    let default = std::mem::take(&mut layers.dynamic_default).into_iter().map(|pair| (false, pair));
    let mut left: Vec<_> = own.chain(default).collect();
    // A value may become valid through a later one.
    loop {
        let count = left.len();
        left.retain(|(is_own, (name, value))| {
            let mut trial = layers.clone();
            let layer =
                if *is_own { &mut trial.dynamic_broker } else { &mut trial.dynamic_default };
            layer.insert(name.clone(), value.clone());
            BrokerConfig::from_layers(&trial).map(|_| *layers = trial).is_err()
        });
        if left.len() == count {
            return left.into_iter().map(|(_, (name, _))| name).collect();
        }
    }
}

/// Logs the dynamic settings that have just become ignored although they affect security or data.
fn warn_of_ignored(before: &ConfigLayers, after: &ConfigLayers) {
    let known = ignored::warnings(&before.effective());
    let values = after.effective();
    for warning in ignored::warnings(&values).iter().filter(|warning| !known.contains(warning)) {
        tracing::warn!("dynamic config: {warning}");
    }
    for (name, text) in after.dynamic_default.iter().chain(&after.dynamic_broker) {
        if let Some(warning) = ignored::warning_for_dynamic(name, &values) {
            tracing::warn!("dynamic config: {warning}");
        }
        if providers::has_placeholder(text) {
            tracing::warn!(
                key = name,
                "ignoring a dynamic config that contains a placeholder; delete it and set it in the \
                 broker's own configuration"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn topics_inherit_a_minimum_that_conflicts_with_the_brokers_file() {
        let file = ConfigLayers::from_static(values(&[("log.cleaner.max.compaction.lag.ms", "5")]));
        let live = LiveConfig::new(Configuration::from_layers(file).unwrap());
        let default = values(&[("log.cleaner.min.compaction.lag.ms", "9")]);
        live.set_dynamic(default, Values::new()).unwrap_err();
        let topic = live.get().topic(&Values::new()).unwrap();
        assert_eq!((topic.min_compaction_lag.as_millis(), topic.conflicts.len()), (9, 1));
        live.set_dynamic(Values::new(), Values::new()).unwrap();
        assert!(live.get().topic(&Values::new()).unwrap().conflicts.is_empty());
    }

    #[test]
    fn a_conflict_between_two_dynamic_keys_leaves_the_retention_in_effect() {
        let live = LiveConfig::new(Configuration::from_layers(ConfigLayers::default()).unwrap());
        let default = values(&[("log.cleaner.threads", "8"), ("log.retention.ms", "-1")]);
        let own = values(&[("log.cleaner.dedupe.buffer.size", "2000000")]);
        let error = live.set_dynamic(default, own).unwrap_err().to_string();
        assert!(error.starts_with("ignoring log.cleaner.threads: "), "{error}");
        assert_eq!(live.get().layers.effective()["log.retention.ms"], "-1");
    }
}
