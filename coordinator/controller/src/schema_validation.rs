//! Decides when a topic may have the keys of schema validation.
//!
//! Invariant: while a topic has one of them, every registered broker knows them. Nothing is stored for this,
//! so an earlier release can join again once the keys are removed.

use std::collections::BTreeMap;

use ottla_config::catalog::is_schema_validation_key;
use ottla_config::layers::Values;
use ottla_config::topic::SchemaValidation;

use super::error::ControllerError;
use super::features::{SCHEMA_REGISTRY_FEATURE, SCHEMA_VALIDATION_FEATURE};
use super::image::MetadataImage;

/// Any value counts, because an earlier release cannot load a topic's config with an unknown key.
fn first_key(overrides: &Values) -> Option<&String> {
    overrides.keys().find(|name| is_schema_validation_key(name))
}

pub(super) fn check_new_topic(
    image: &MetadataImage,
    overrides: &Values,
) -> Result<(), ControllerError> {
    check_change(image, &Values::new(), overrides)
}

/// A topic that validates already can still be changed while the registry is off.
pub(super) fn check_change(
    image: &MetadataImage,
    before: &Values,
    after: &Values,
) -> Result<(), ControllerError> {
    check_support(image, after)?;
    let turns_on = SchemaValidation::is_enabled(after) && !SchemaValidation::is_enabled(before);
    let mut features = image.brokers().map(|broker| &broker.registration.features);
    if turns_on && !features.any(|features| features.contains_key(SCHEMA_REGISTRY_FEATURE)) {
        let text = "Schema validation needs Ottla's schema registry, which is off: set \
                    ottla.schema.registry.listener on the brokers and restart them.";
        return Err(ControllerError::InvalidConfig(text.to_owned()));
    }
    Ok(())
}

pub(super) fn check_support(
    image: &MetadataImage,
    overrides: &Values,
) -> Result<(), ControllerError> {
    let Some(key) = first_key(overrides) else { return Ok(()) };
    let mut brokers = image.brokers().map(|broker| &broker.registration);
    match brokers.find(|broker| !broker.features.contains_key(SCHEMA_VALIDATION_FEATURE)) {
        None => Ok(()),
        Some(broker) => Err(ControllerError::InvalidConfig(format!(
            "Broker {} runs a release without schema validation, or registered with a controller \
             that did: restart it with this release before you set {key} on a topic.",
            broker.id
        ))),
    }
}

/// Rejects a broker that would accept records without validating them.
pub(super) fn check_registration(
    image: &MetadataImage,
    features: &BTreeMap<String, (i16, i16)>,
) -> Result<(), ControllerError> {
    let mut configs = image.topics().filter_map(|topic| image.topic_configs(&topic.name));
    if features.contains_key(SCHEMA_VALIDATION_FEATURE)
        || configs.all(|overrides| first_key(overrides).is_none())
    {
        return Ok(());
    }
    Err(ControllerError::FeatureNotSupported { feature: SCHEMA_VALIDATION_FEATURE, level: 1 })
}
