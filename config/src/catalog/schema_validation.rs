//! The topic keys of schema validation, with Confluent's and Redpanda's names for them, sorted by name.
//!
//! Apache Kafka has none of them, so DescribeConfigs lists them only for a topic that sets them.

use crate::key::{ConfigKey, topic};
use crate::value::Kind::{Boolean, String};

pub(super) const KEYS: &[ConfigKey] = &[
    switch("confluent.key.schema.validation")
        .used("`true` means `ottla.key.schema.validation=id`, unless that key is set."),
    strategy("confluent.key.subject.name.strategy")
        .used("Applies unless `ottla.key.subject.name.strategy` is set."),
    switch("confluent.value.schema.validation")
        .used("`true` means `ottla.value.schema.validation=id`, unless that key is set."),
    strategy("confluent.value.subject.name.strategy")
        .used("Applies unless `ottla.value.subject.name.strategy` is set."),
    level("ottla.key.schema.validation").used(
        "Refuses records whose key has no schema id of its subject (`id`), or also does not \
         match that schema (`payload`).",
    ),
    strategy("ottla.key.subject.name.strategy")
        .used("How validation finds the subject of a record's key."),
    level("ottla.value.schema.validation").used(
        "Refuses records whose value has no schema id of its subject (`id`), or also does not \
         match that schema (`payload`).",
    ),
    strategy("ottla.value.subject.name.strategy")
        .used("How validation finds the subject of a record's value."),
    switch("redpanda.key.schema.id.validation")
        .used("`true` means `ottla.key.schema.validation=id`, unless that key is set."),
    strategy("redpanda.key.subject.name.strategy")
        .used("Applies unless `ottla.key.subject.name.strategy` is set."),
    switch("redpanda.value.schema.id.validation")
        .used("`true` means `ottla.value.schema.validation=id`, unless that key is set."),
    strategy("redpanda.value.subject.name.strategy")
        .used("Applies unless `ottla.value.subject.name.strategy` is set."),
];

const fn level(name: &'static str) -> ConfigKey {
    topic(name, String).default("off").one_of(&["off", "id", "payload"]).internal()
}

const fn switch(name: &'static str) -> ConfigKey {
    topic(name, Boolean).default("false").internal()
}

const fn strategy(name: &'static str) -> ConfigKey {
    topic(name, String).default("TopicNameStrategy").internal().one_of(&[
        "TopicNameStrategy",
        "RecordNameStrategy",
        "TopicRecordNameStrategy",
        "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        "io.confluent.kafka.serializers.subject.RecordNameStrategy",
        "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    ])
}

/// Whether a topic key belongs to schema validation.
pub fn is_schema_validation_key(name: &str) -> bool {
    KEYS.iter().any(|key| key.name == name)
}
