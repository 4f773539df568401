//! The invariants of the coordinators' topics and of `_schemas`, and what they mean for each request.
//!
//! | request | result |
//! |---|---|
//! | creation by hand | the topic gets the configs that it needs |
//! | removal of such a config, also by AlterConfigs | the config stays |
//! | another value for it | refused |
//! | more partitions | keys stay on the original ones |
//!
//! While the schema registry owns `_schemas`, that topic stays one compacted partition, and cannot be
//! deleted.
//!
//! Brokers apply [`InternalTopic::enforce`] to whatever an earlier release has stored, and to their own
//! defaults. Whether a topic may be deleted depends on its records, so the brokers are asked.

use ottla_config::layers::Values;
use ottla_config::value::split_list;
use ottla_config::{ByteSize, TopicConfig};

use super::decide::DecideContext;
use super::error::ControllerError;
use super::features::SCHEMA_REGISTRY_FEATURE;
use super::image::{MetadataImage, TopicImage};
use super::record::MetadataRecord;
use super::release::StoredFormat;
use super::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

const SCHEMAS: &str = "_schemas";
/// Why a client may not change `_schemas`, or write to it.
pub const SCHEMAS_REFUSAL: &str = "_schemas belongs to the built-in schema registry, which \
    needs it as one compacted partition with no other writer. To change it or run another \
    registry, unset ottla.schema.registry.listener on every broker \
    (ottla dev: --no-schema-registry)";
const MESSAGE_BYTES: &str = "max.message.bytes";
/// Below this, even small groups, transactions and schemas no longer fit into a batch.
const MESSAGE_BYTES_MIN: i64 = 2 << 10;
/// Kafka's default, which replaces a smaller limit than [`MESSAGE_BYTES_MIN`].
const MESSAGE_BYTES_DEFAULT: ByteSize = ByteSize(1_048_588);

/// A config with only one safe value.
#[derive(Debug)]
struct Required {
    key: &'static str,
    value: &'static str,
    /// Whether the topic has it as an override, as in Kafka.
    is_stored: bool,
}

impl Required {
    fn allows(&self, text: &str) -> bool {
        let values = split_list(text);
        !values.is_empty() && values.iter().all(|value| value == self.value)
    }
}

/// A topic that holds a coordinator's state.
#[derive(Debug)]
pub struct InternalTopic {
    pub name: &'static str,
    /// What would be lost.
    contents: &'static str,
    required: &'static [Required],
}

const COMPACT: Required = Required { key: "cleanup.policy", value: "compact", is_stored: true };
const COMPACTED: &[Required] = &[COMPACT];

impl InternalTopic {
    pub const ALL: &[Self] = &[
        Self { name: CONSUMER_OFFSETS, contents: "groups and their offsets", required: COMPACTED },
        Self { name: TRANSACTION_STATE, contents: "transactions", required: COMPACTED },
        // A share partition's state is spread over several records with the same key. Its coordinator
        // deletes those that it no longer needs.
        Self {
            name: SHARE_GROUP_STATE,
            contents: "the progress of share groups",
            required: &[
                Required { key: "cleanup.policy", value: "delete", is_stored: true },
                Required { key: "retention.ms", value: "-1", is_stored: true },
                Required { key: "retention.bytes", value: "-1", is_stored: false },
            ],
        },
    ];

    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|topic| topic.name == name)
    }

    /// Gives stored overrides the values that a broker must apply. Returns what was unsafe about them.
    pub fn enforce(&self, overrides: &mut Values) -> Vec<String> {
        let mut found = Vec::from_iter(too_small(self.name, overrides));
        // Coordinators read their topics from the disk.
        overrides.remove("remote.storage.enable");
        for rule @ Required { key, value, .. } in self.required {
            let stored = overrides.insert((*key).to_owned(), (*value).to_owned());
            if stored.map_or(rule.is_stored, |text| !rule.allows(&text)) {
                found.push(format!(
                    "{key}={value} applies but is not set, so an earlier release may delete {}",
                    self.contents
                ));
            }
        }
        found
    }

    /// Keeps a limit that a broker's default gives to all topics from stopping a coordinator or the registry.
    pub fn raise_message_limit(name: &str, config: &mut TopicConfig) {
        let is_too_small = config.max_message_bytes.bytes() < MESSAGE_BYTES_MIN.unsigned_abs();
        if is_too_small && (name == SCHEMAS || Self::named(name).is_some()) {
            config.max_message_bytes = MESSAGE_BYTES_DEFAULT;
        }
    }
}

/// Refuses to delete or grow `_schemas`, or to end its compaction, while the registry owns it.
pub(super) fn protect_schemas(
    context: &DecideContext<'_>,
    name: &str,
) -> Result<(), ControllerError> {
    if context.registry_owns_topic && name == SCHEMAS {
        return Err(ControllerError::Policy(SCHEMAS_REFUSAL.to_owned()));
    }
    Ok(())
}

/// As [`protect_schemas`], for new overrides.
pub(super) fn protect_schemas_policy(
    context: &DecideContext<'_>,
    name: &str,
    (before, after): (&Values, &Values),
) -> Result<(), ControllerError> {
    let policy = after.get(COMPACT.key);
    if policy == before.get(COMPACT.key) || policy.is_some_and(|text| COMPACT.allows(text)) {
        return Ok(());
    }
    protect_schemas(context, name)
}

fn too_small(name: &str, overrides: &Values) -> Option<String> {
    let bytes: i64 = overrides.get(MESSAGE_BYTES)?.trim().parse().ok()?;
    (bytes < MESSAGE_BYTES_MIN)
        .then(|| format!("{name} needs {MESSAGE_BYTES} of at least {MESSAGE_BYTES_MIN}"))
}

/// Completes a topic's new overrides. An unsafe value that stays as it is blocks no other change.
pub(super) fn protect_configs(
    image: &MetadataImage,
    name: &str,
    before: &Values,
    after: &mut Values,
) -> Result<(), ControllerError> {
    let topic = InternalTopic::named(name);
    let is_registry = name == SCHEMAS
        && image
            .brokers()
            .any(|one| one.registration.features.contains_key(SCHEMA_REGISTRY_FEATURE));
    // The registry has raised it, because a schema may be larger than the brokers' default.
    if let Some(limit) = before.get(MESSAGE_BYTES).filter(|_| is_registry) {
        after.entry(MESSAGE_BYTES.to_owned()).or_insert_with(|| limit.clone());
    }
    if (topic.is_some() || is_registry)
        && before.get(MESSAGE_BYTES) != after.get(MESSAGE_BYTES)
        && let Some(reason) = too_small(name, after)
    {
        return Err(ControllerError::Policy(format!("{reason}.")));
    }
    let Some(InternalTopic { contents, required, .. }) = topic else { return Ok(()) };
    for rule @ Required { key, value, .. } in *required {
        match after.get(*key) {
            None if rule.is_stored => drop(after.insert((*key).to_owned(), (*value).to_owned())),
            Some(text) if !rule.allows(text) && before.get(*key) != Some(text) => {
                return Err(ControllerError::Policy(format!(
                    "{name} needs {key}={value}: any other value would delete {contents}."
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The record that keeps a growing topic's keys where they are, unless it needs none.
pub(super) fn keep_keys(
    image: &MetadataImage,
    topic: &TopicImage,
) -> Result<Option<MetadataRecord>, ControllerError> {
    if InternalTopic::named(&topic.name).is_none() || topic.key_partitions.is_some() {
        return Ok(None);
    }
    image.require_format(StoredFormat::KeyPartitions)?;
    let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    Ok(Some(MetadataRecord::KeyPartitions { topic_id: topic.id, count }))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;

    use super::*;
    use crate::testing::{Cluster, code_and_message};
    use crate::{CreatePartitions, CreateTopics, NewPartitions, NewTopic, Release};

    fn with_offsets(mut cluster: Cluster) -> Cluster {
        let topic = NewTopic { partitions: 2, ..NewTopic::with_defaults(CONSUMER_OFFSETS) };
        cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
        cluster
    }

    fn grow(cluster: &mut Cluster, count: i32) -> ErrorCode {
        let topic = NewPartitions { name: CONSUMER_OFFSETS.to_owned(), count, assignments: None };
        let command = CreatePartitions { topics: vec![topic], ..CreatePartitions::default() };
        code_and_message(cluster.run(command).remove(0).1).0
    }

    #[test]
    fn keys_stay_on_the_partitions_from_before_the_first_growth() {
        let mut cluster = with_offsets(Cluster::new(1));
        assert_eq!([3, 5].map(|count| grow(&mut cluster, count)), [ErrorCode::None; 2]);
        let topic = cluster.image.topic(CONSUMER_OFFSETS).unwrap();
        assert_eq!((topic.partitions.len(), topic.partitions_with_keys()), (5, 2));
        cluster.check_replay();
    }

    #[test]
    fn growth_is_refused_while_an_earlier_release_would_move_the_keys() {
        let mut cluster = with_offsets(Cluster::new(1).formed_by(Release::V0_5));
        assert_eq!(grow(&mut cluster, 3), ErrorCode::InvalidRequest);
    }

    #[test]
    fn stored_values_that_would_lose_state_are_replaced_and_named() {
        let values = |pairs: &[(&str, &str)]| -> Values {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let topic = InternalTopic::named(SHARE_GROUP_STATE).unwrap();
        let mut overrides = values(&[("cleanup.policy", "delete"), ("retention.ms", "1000")]);
        let found = topic.enforce(&mut overrides);
        assert!(
            matches!(&found[..], [one] if one.starts_with("retention.ms=-1 applies")),
            "{found:?}"
        );
        let safe =
            [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
        assert_eq!(overrides, values(&safe));
        assert_eq!(topic.enforce(&mut overrides), [""; 0]);
    }
}
