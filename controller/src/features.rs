//! Finalized feature levels (KIP-584).
//!
//! Lists this release's features and their ranges. [`UpdateFeatures`] follows Kafka's
//! `FeatureControlManager`. The effects of a level are implemented elsewhere.
//! Invariant: a finalized level is within the range of every registered broker.

use std::collections::BTreeMap;

use ottla_config::layers::Values;
use ottla_config::topic::uses_tiered_storage;

use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::release::{RELEASE_FEATURE, Release};
use super::voters::KRAFT_VERSION;

/// A feature of this release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedFeature {
    pub name: &'static str,
    pub min_level: i16,
    pub max_level: i16,
}

const fn feature(name: &'static str, min_level: i16, max_level: i16) -> SupportedFeature {
    SupportedFeature { name, min_level, max_level }
}

/// `metadata.version`, the level of everything that has no feature of its own.
pub const METADATA_VERSION: &str = "metadata.version";

/// How transactions are recorded (1, KIP-915), and whether each has an epoch of its own (2, KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Whether groups of the consumer protocol are served (1, KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// Whether share groups are served (1, KIP-932), and have dead letter topics (2, KIP-1191).
pub const SHARE_VERSION: &str = "share.version";

/// Whether groups of the streams protocol are served (1, KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The features of Kafka 4.4. A new cluster starts with the highest level of each.
///
/// Some features advertise a protocol that clients then use (with `transaction.version` 2 a producer sends
/// different requests), so a feature is added only together with its protocol.
pub const SUPPORTED_FEATURES: &[SupportedFeature] = &[
    feature("eligible.leader.replicas.version", 0, 1),
    feature(GROUP_VERSION, 0, 1),
    // From 1 on the metadata log's voters may change (KIP-853).
    feature(KRAFT_VERSION, 0, 1),
    feature(METADATA_VERSION, 7, 33),
    feature(SHARE_VERSION, 0, 2),
    feature(STREAMS_VERSION, 0, 1),
    feature(TRANSACTION_VERSION, 0, 2),
];

/// Whether partitions may use tiered storage (1). It is not a Kafka feature, and clients do not see it. It
/// stays at 0 until a topic needs it, so that older releases can join until then.
pub const TIERING_FEATURE: &str = "ottla.tiers";

/// In the registration of a broker that has a schema registry listener. It is never finalized.
pub const SCHEMA_REGISTRY_FEATURE: &str = "ottla.schema.registry";

/// In the registration of a broker that knows the topic keys of schema validation. It is never finalized.
pub(super) const SCHEMA_VALIDATION_FEATURE: &str = "ottla.schema.validation";

/// In the registration of a broker that knows the topic keys of Iceberg tables. It is never finalized.
pub(super) const ICEBERG_FEATURE: &str = "ottla.iceberg";

/// Whether a broker can write Iceberg tables, as the level of a feature in its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableSupport {
    NotBuilt = 1,
    NoStore = 2,
    /// Segments are encrypted, and the operator has not allowed unencrypted tables.
    NeedsEncryption = 3,
    Ready = 4,
}

impl TableSupport {
    #[must_use]
    pub fn to_feature(self) -> (String, (i16, i16)) {
        (ICEBERG_FEATURE.to_owned(), (0, self as i16))
    }

    pub(super) fn from_features(features: &BTreeMap<String, (i16, i16)>) -> Self {
        let level = features.get(ICEBERG_FEATURE).map_or(0, |(_, max)| *max);
        let descending = [Self::Ready, Self::NeedsEncryption, Self::NoStore];
        descending.into_iter().find(|support| level >= *support as i16).unwrap_or(Self::NotBuilt)
    }
}

/// The level of [`TIERING_FEATURE`] once a topic uses tiered storage. It is permanent, because the logs then
/// refer to tiered storage.
const TIERING_IN_USE: i16 = 1;

/// The features that this release supports besides Kafka's, as sent in a broker registration.
#[must_use]
pub fn ottla_features() -> BTreeMap<String, (i16, i16)> {
    [
        (RELEASE_FEATURE.to_owned(), (0, Release::CURRENT.level())),
        (TIERING_FEATURE.to_owned(), (0, TIERING_IN_USE)),
        (SCHEMA_VALIDATION_FEATURE.to_owned(), (0, 1)),
    ]
    .into()
}

/// The kind of level change that an update allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
    Unknown,
}

impl From<i8> for UpgradeType {
    fn from(code: i8) -> Self {
        match code {
            1 => Self::Upgrade,
            2 => Self::SafeDowngrade,
            3 => Self::UnsafeDowngrade,
            _ => Self::Unknown,
        }
    }
}

/// Finalizes feature levels (UpdateFeatures).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateFeatures {
    pub updates: Vec<FeatureUpdate>,
    pub validation: Validation,
}

/// One feature's new level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub feature: String,
    pub level: i16,
    pub upgrade: UpgradeType,
}

/// The features that were updated, or why none was.
pub type UpdateFeaturesReply = Result<Vec<String>, ControllerError>;

impl Command for UpdateFeatures {
    type Reply = UpdateFeaturesReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<UpdateFeaturesReply> {
        let mut records = Vec::new();
        let mut updated = Vec::new();
        for update in self.updates {
            if let Err(error) = check(image, context, &update) {
                return Decision::reply_only(Err(error));
            }
            if image.feature_level(&update.feature) != update.level {
                records.push(MetadataRecord::Feature {
                    name: update.feature.clone(),
                    level: update.level,
                });
            }
            updated.push(update.feature);
        }
        Decision { records, reply: Ok(updated) }.validated(self.validation)
    }
}

/// The feature record, if any, to write before a topic gets these overrides.
///
/// # Errors
/// The overrides enable tiered storage, and a registered broker does not support it.
pub(super) fn require_tiering(
    image: &MetadataImage,
    overrides: &Values,
) -> Result<Option<MetadataRecord>, ControllerError> {
    if uses_tiered_storage(overrides) { enable_tiering(image) } else { Ok(None) }
}

/// The record that must precede the first one that refers to the object store, unless the log has it.
pub(super) fn enable_tiering(
    image: &MetadataImage,
) -> Result<Option<MetadataRecord>, ControllerError> {
    if image.feature_level(TIERING_FEATURE) >= TIERING_IN_USE {
        return Ok(None);
    }
    let supports = |features: &BTreeMap<String, (i16, i16)>| {
        features.get(TIERING_FEATURE).is_some_and(|(_, greatest)| *greatest >= TIERING_IN_USE)
    };
    match image.brokers().find(|broker| !supports(&broker.registration.features)) {
        None => Ok(Some(MetadataRecord::Feature {
            name: TIERING_FEATURE.to_owned(),
            level: TIERING_IN_USE,
        })),
        Some(broker) => Err(ControllerError::InvalidConfig(format!(
            "Broker {} runs a release that does not support tiered storage: upgrade it to this \
             release, or remove it from the cluster, before you set remote.storage.enable=true on \
             a topic.",
            broker.registration.id
        ))),
    }
}

/// Rejects a broker that could not read the logs of tiered partitions.
pub(super) fn check_broker_support(
    image: &MetadataImage,
    features: &BTreeMap<String, (i16, i16)>,
) -> Result<(), ControllerError> {
    let level = image.feature_level(TIERING_FEATURE);
    let greatest = features.get(TIERING_FEATURE).map_or(0, |(_, greatest)| *greatest);
    if level <= greatest {
        return Ok(());
    }
    Err(ControllerError::FeatureNotSupported { feature: TIERING_FEATURE, level })
}

fn check(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    update: &FeatureUpdate,
) -> Result<(), ControllerError> {
    let FeatureUpdate { feature, level, upgrade } = update;
    let reject = |cause: String| {
        Err(ControllerError::InvalidUpdateVersion {
            feature: feature.clone(),
            level: *level,
            cause,
        })
    };
    if *upgrade == UpgradeType::Unknown {
        return reject("The controller does not support the given upgrade type.".to_owned());
    }
    if *level < 0 {
        return reject("A feature version cannot be less than 0.".to_owned());
    }
    if let Some(cause) = unsupported_reason(image, context, feature, *level) {
        return reject(cause);
    }
    let current = image.feature_level(feature);
    if *level > current && *upgrade != UpgradeType::Upgrade {
        return reject("Can't downgrade to a newer version.".to_owned());
    }
    if !SUPPORTED_FEATURES.iter().any(|supported| supported.name == feature) {
        return reject(format!("Feature {feature} not found."));
    }
    if *level >= current {
        return Ok(());
    }
    if *upgrade == UpgradeType::Upgrade {
        return reject(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.".to_owned(),
        );
    }
    if feature == KRAFT_VERSION {
        return reject(format!("Can't downgrade {feature} from {current} to {level}."));
    }
    if feature == METADATA_VERSION {
        let cause = if *upgrade == UpgradeType::UnsafeDowngrade {
            "Unsafe metadata downgrade is not supported in this version."
        } else {
            "Refusing to perform the requested downgrade because it might delete metadata information."
        };
        return Err(ControllerError::InvalidMetadataVersion(format!(
            "Unsupported metadata.version downgrade from {current} to {level}. {cause}"
        )));
    }
    Ok(())
}

/// The reason, if the controller or a broker does not support the level.
fn unsupported_reason(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    feature: &str,
    level: i16,
) -> Option<String> {
    let own = SUPPORTED_FEATURES.iter().find(|supported| supported.name == feature);
    let reason = |who: String, range: Option<(i16, i16)>| match range {
        None if level == 0 => None,
        None => Some(format!("{who} does not support this feature.")),
        Some((least, greatest)) if (least..=greatest).contains(&level) => None,
        Some((least, greatest)) => Some(format!("{who} only supports versions {least}-{greatest}")),
    };
    let local = format!("Local controller {}", context.settings.node_id);
    reason(local, own.map(|known| (known.min_level, known.max_level))).or_else(|| {
        image.brokers().find_map(|broker| {
            let registration = &broker.registration;
            let range = registration.features.get(feature).copied();
            reason(format!("Broker {}", registration.id), range)
        })
    })
}

#[cfg(test)]
mod tests;
