//! Decides when a topic may have the keys of schema validation and of Iceberg tables.
//!
//! Invariant: while a topic has one of them, every registered broker knows them. Nothing is stored for this,
//! so an earlier release can join again once the keys are removed.

use std::collections::BTreeMap;

use ottla_config::catalog::is_schema_validation_key;
use ottla_config::iceberg::{self, Mode, TableConfig};
use ottla_config::layers::Values;
use ottla_config::topic::SchemaValidation;

use super::error::ControllerError;
use super::features::{
    ICEBERG_FEATURE, SCHEMA_REGISTRY_FEATURE, SCHEMA_VALIDATION_FEATURE, TableSupport,
};
use super::image::MetadataImage;
use super::release::StoredFormat;
use super::topic_name;

/// Topic keys that only brokers with a feature know.
struct GatedKeys {
    feature: &'static str,
    title: &'static str,
    contains: fn(&str) -> bool,
    /// Set if the previous release lacks the keys.
    format: Option<StoredFormat>,
}

const GATED: [GatedKeys; 2] = [
    GatedKeys {
        feature: SCHEMA_VALIDATION_FEATURE,
        title: "schema validation",
        contains: is_schema_validation_key,
        format: None,
    },
    GatedKeys {
        feature: ICEBERG_FEATURE,
        title: "Iceberg tables",
        contains: |key| key.starts_with(iceberg::KEY_PREFIX),
        format: Some(StoredFormat::IcebergKey),
    },
];

impl GatedKeys {
    /// Any value counts, because an earlier release cannot load a topic's config with an unknown key.
    fn first_in<'a>(&self, overrides: &'a Values) -> Option<&'a String> {
        overrides.keys().find(|name| (self.contains)(name))
    }
}

pub(super) fn check_new_topic(
    image: &MetadataImage,
    topic: &str,
    overrides: &Values,
) -> Result<(), ControllerError> {
    check_change(image, topic, &Values::new(), overrides)
}

/// A topic that uses the registry or a store already can still be changed while that is off.
pub(super) fn check_change(
    image: &MetadataImage,
    topic: &str,
    before: &Values,
    after: &Values,
) -> Result<(), ControllerError> {
    check_support(image, after)?;
    if SchemaValidation::is_enabled(after) && !SchemaValidation::is_enabled(before) {
        require_registry(image, "Schema validation")?;
    }
    let [old, new] = [before, after]
        .map(|values| TableConfig::from_overrides(topic, values).map(|table| table.mode));
    if old.is_none() && new.is_some() {
        check_new_table(image, topic)?;
    }
    if old != new && new == Some(Mode::Schema) {
        require_registry(image, "ottla.iceberg.mode=schema")?;
    }
    Ok(())
}

fn require_registry(image: &MetadataImage, setting: &str) -> Result<(), ControllerError> {
    if image
        .brokers()
        .any(|broker| broker.registration.features.contains_key(SCHEMA_REGISTRY_FEATURE))
    {
        return Ok(());
    }
    Err(ControllerError::InvalidConfig(format!(
        "{setting} needs Ottla's schema registry, which is off: set \
         ottla.schema.registry.listener on the brokers and restart them."
    )))
}

fn check_new_table(image: &MetadataImage, topic: &str) -> Result<(), ControllerError> {
    if topic_name::is_internal(topic) || topic == "_schemas" {
        let text = format!("{topic} is an internal topic, which cannot have an Iceberg table.");
        return Err(ControllerError::InvalidConfig(text));
    }
    for broker in image.brokers().map(|broker| &broker.registration) {
        let problem = match TableSupport::from_features(&broker.features) {
            TableSupport::Ready => continue,
            TableSupport::NotBuilt => {
                "was built without Iceberg tables: enable the cargo feature `iceberg`"
            }
            TableSupport::NoStore => {
                "has no store for Iceberg tables: set ottla.iceberg.store on all brokers and \
                 restart them"
            }
            TableSupport::NeedsEncryption => {
                "encrypts tiered segments, but Iceberg tables are not encrypted: to accept that, \
                 set ottla.iceberg.allow.unencrypted=true on all brokers and restart them"
            }
        };
        return Err(ControllerError::InvalidConfig(format!("Broker {} {problem}.", broker.id)));
    }
    Ok(())
}

pub(super) fn check_support(
    image: &MetadataImage,
    overrides: &Values,
) -> Result<(), ControllerError> {
    if iceberg::uses_column_rules(overrides) {
        image.require_format(StoredFormat::ColumnRules)?;
    }
    if iceberg::declares_time_units(overrides) {
        image.require_format(StoredFormat::RecordTypes)?;
    }
    for gated in &GATED {
        let Some(key) = gated.first_in(overrides) else { continue };
        gated.format.map_or(Ok(()), |format| image.require_format(format))?;
        let mut brokers = image.brokers().map(|broker| &broker.registration);
        if let Some(broker) = brokers.find(|broker| !broker.features.contains_key(gated.feature)) {
            return Err(ControllerError::InvalidConfig(format!(
                "Broker {} runs a release without {}, or registered with a controller that did: \
                 restart it with this release before you set {key} on a topic.",
                broker.id, gated.title
            )));
        }
    }
    Ok(())
}

/// Rejects a broker that could not load some topic's config.
pub(super) fn check_registration(
    image: &MetadataImage,
    features: &BTreeMap<String, (i16, i16)>,
) -> Result<(), ControllerError> {
    for gated in GATED.iter().filter(|gated| !features.contains_key(gated.feature)) {
        let mut configs = image.topics().filter_map(|topic| image.topic_configs(&topic.name));
        if configs.any(|overrides| gated.first_in(overrides).is_some()) {
            return Err(ControllerError::FeatureNotSupported { feature: gated.feature, level: 1 });
        }
    }
    Ok(())
}

/// The topic of each table name during one command. It reads the image only for a topic with a table.
#[derive(Default)]
pub(super) struct TableNames(Option<BTreeMap<String, String>>);

impl TableNames {
    pub(super) fn check(
        &mut self,
        image: &MetadataImage,
        topic: &str,
        overrides: &Values,
    ) -> Result<(), ControllerError> {
        let Some(table) = TableConfig::from_overrides(topic, overrides) else { return Ok(()) };
        let entry = |topic: &str| {
            let table = TableConfig::from_overrides(topic, image.topic_configs(topic)?)?;
            Some((table.name, topic.to_owned()))
        };
        let owners = self
            .0
            .get_or_insert_with(|| image.topics().filter_map(|topic| entry(&topic.name)).collect());
        match owners.get(&table.name).filter(|owner| *owner != topic) {
            None => Ok(()),
            Some(owner) => Err(ControllerError::InvalidConfig(format!(
                "Topic {owner} already has the Iceberg table {}: set another {} on it or on {topic}.",
                table.name,
                iceberg::TABLE_NAME
            ))),
        }
    }

    /// Reserves a checked name, once nothing else can refuse the topic.
    pub(super) fn reserve(&mut self, topic: &str, overrides: &Values) {
        if let (Some(owners), Some(table)) =
            (&mut self.0, TableConfig::from_overrides(topic, overrides))
        {
            owners.insert(table.name, topic.to_owned());
        }
    }
}

#[cfg(test)]
mod tests;
