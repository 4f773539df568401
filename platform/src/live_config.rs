//! The broker's current configuration, including dynamic changes.
//!
//! Holds the layers (static, dynamic default, dynamic per broker) and the typed values derived from them, and
//! notifies subscribers of changes. The controller, not this module, decides whether a change is allowed.
//! Invariant: readers see a complete configuration, never a partial change.

use std::sync::Arc;

use ottla_config::layers::Values;
use ottla_config::{BrokerConfig, ConfigError, ConfigLayers, ignored, providers, shadowed};
use tokio::sync::watch;

/// A configuration with the layers it was made from.
#[derive(Debug)]
pub struct Configuration {
    pub layers: ConfigLayers,
    pub broker: BrokerConfig,
}

impl Configuration {
    /// # Errors
    /// A value, or a combination of values, is invalid.
    pub fn from_layers(layers: ConfigLayers) -> Result<Self, ConfigError> {
        Ok(Self { broker: BrokerConfig::from_layers(&layers)?, layers })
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
        if layers != before.layers {
            warn_of_ignored(&before.layers, &layers);
        }
        let result = BrokerConfig::from_layers(&layers).map(drop).map_err(|error| {
            let names = remove_conflicts(&mut layers).join(", ");
            ConfigError::Rejected(format!("ignoring {names}: {error}"))
        });
        self.0.send_replace(Arc::new(Configuration::from_layers(layers)?));
        result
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

    #[test]
    fn a_conflict_between_two_dynamic_keys_leaves_the_retention_in_effect() {
        let values = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let live = LiveConfig::new(Configuration::from_layers(ConfigLayers::default()).unwrap());
        let default = values(&[("log.cleaner.threads", "8"), ("log.retention.ms", "-1")]);
        let own = values(&[("log.cleaner.dedupe.buffer.size", "2000000")]);
        let error = live.set_dynamic(default, own).unwrap_err().to_string();
        assert!(error.starts_with("ignoring log.cleaner.threads: "), "{error}");
        assert_eq!(live.get().layers.effective()["log.retention.ms"], "-1");
    }
}
