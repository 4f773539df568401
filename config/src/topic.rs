//! The typed configuration of one topic (Kafka's `LogConfig`).
//!
//! Resolves a topic's overrides against the broker's defaults and validates them. The overrides are stored in
//! the metadata image, not here.
//!
//! Invariant: a `TopicConfig` is built only from validated values.

mod conflicts;
mod schema_validation;
mod tiered_storage;

use std::time::Duration;

use crate::catalog::{self, broker_default_of_topic_key, synonyms};
use crate::error::ConfigError;
use crate::iceberg::TableConfig;
use crate::key::{Scope, Visibility};
use crate::layers::Values;
use crate::typed::{TypedValues, millis_limit};
use crate::units::ByteSize;
use crate::value::Value;

pub use schema_validation::{SchemaRule, SchemaValidation, SubjectStrategy, ValidationLevel};
pub(crate) use tiered_storage::check_defaults;
pub use tiered_storage::{
    ENABLE as REMOTE_STORAGE_ENABLE, TierConfig, check_disabling, is_enabled as uses_tiered_storage,
};

/// All topic settings that have an effect in Ottla. A limit of `None` means unlimited.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    pub cleanup_policy: CleanupPolicy,
    pub compression: CompressionType,
    /// How long a tombstone stays in a compacted topic.
    pub delete_retention: Duration,
    pub file_delete_delay: Duration,
    pub flush_messages: Option<u64>,
    pub flush_interval: Option<Duration>,
    pub index_interval: ByteSize,
    pub min_compaction_lag: Duration,
    pub max_compaction_lag: Option<Duration>,
    pub max_message_bytes: ByteSize,
    /// The maximum decompressed size of a record in a compressed batch.
    pub max_decompressed_message_bytes: ByteSize,
    pub message_timestamp_type: TimestampType,
    pub message_timestamp_before_max: Option<Duration>,
    pub message_timestamp_after_max: Option<Duration>,
    pub min_cleanable_dirty_ratio: f64,
    pub min_insync_replicas: u32,
    pub retention_bytes: Option<ByteSize>,
    pub retention: Option<Duration>,
    /// `internal.segment.bytes` if set, otherwise `segment.bytes`.
    pub segment_bytes: ByteSize,
    pub segment_index_bytes: ByteSize,
    pub segment_jitter: Duration,
    pub(crate) segment_time: Duration,
    pub durability: Durability,
    /// `None` if the topic does not use tiered storage.
    pub tier: Option<TierConfig>,
    /// The maximum time until a record of a compacted topic is in the backup.
    pub backup_max_lag: Option<Duration>,
    /// `None` if neither keys nor values are validated.
    pub schema_validation: Option<SchemaValidation>,
    /// The settings that contradict each other on this broker, each with the values that apply instead.
    pub conflicts: Vec<String>,
}

/// How old segments are cleaned up. With neither flag set, they are kept forever.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
}

/// The compression codec of stored batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionType {
    /// Keeps the producer's codec.
    Producer,
    Uncompressed,
    /// Levels 1 to 9; -1 is the codec's own default.
    Gzip {
        level: i32,
    },
    Snappy,
    Lz4 {
        level: i32,
    },
    Zstd {
        level: i32,
    },
}

/// Whether the producer or the broker sets record timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// When a write counts as stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// On disk.
    Fsync,
    /// In the operating system's page cache: survives a process crash, but not a machine failure.
    PageCache,
}

impl TopicConfig {
    pub(crate) fn resolve_over(
        overrides: &Values,
        broker_values: &Values,
    ) -> Result<Self, ConfigError> {
        let values = inherit(overrides, broker_values)?;
        let config = Self::from_typed(TypedValues::new(Scope::Topic, &values))?;
        conflicts::reject(&rules(&values), &values, broker_values)?;
        Ok(config)
    }

    /// Resolves the configuration of an existing topic. Where values conflict, those that keep more records
    /// apply, and [`Self::conflicts`] says so.
    ///
    /// # Errors
    /// A name is unknown, or an override is invalid on every broker.
    pub fn resolve_stored(overrides: &Values, broker_values: &Values) -> Result<Self, ConfigError> {
        let mut values = inherit(overrides, broker_values)?;
        let conflicts = conflicts::fall_back(&rules(&values), &mut values, broker_values)?;
        Ok(Self { conflicts, ..Self::from_typed(TypedValues::new(Scope::Topic, &values))? })
    }

    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        TableConfig::check(typed)?;
        let segment_bytes = match typed.optional_long("internal.segment.bytes")? {
            Some(bytes) => ByteSize(bytes.max(0).unsigned_abs()),
            None => typed.bytes("segment.bytes")?,
        };
        let flush_messages = typed.long("flush.messages")?;
        Ok(Self {
            cleanup_policy: CleanupPolicy::from_names(&typed.list("cleanup.policy")?),
            compression: compression(typed)?,
            delete_retention: typed.millis("delete.retention.ms")?,
            file_delete_delay: typed.millis("file.delete.delay.ms")?,
            flush_messages: (flush_messages != i64::MAX).then(|| flush_messages.unsigned_abs()),
            flush_interval: typed.millis_limit("flush.ms")?,
            index_interval: typed.bytes("index.interval.bytes")?,
            min_compaction_lag: typed.millis("min.compaction.lag.ms")?,
            max_compaction_lag: typed.millis_limit("max.compaction.lag.ms")?,
            max_message_bytes: typed.bytes("max.message.bytes")?,
            max_decompressed_message_bytes: typed.bytes("max.decompressed.message.bytes")?,
            message_timestamp_type: timestamp_type(typed)?,
            message_timestamp_before_max: typed.millis_limit("message.timestamp.before.max.ms")?,
            message_timestamp_after_max: typed.millis_limit("message.timestamp.after.max.ms")?,
            min_cleanable_dirty_ratio: typed.double("min.cleanable.dirty.ratio")?,
            min_insync_replicas: typed.count("min.insync.replicas")?,
            retention_bytes: typed.bytes_limit("retention.bytes")?,
            retention: typed.millis_limit("retention.ms")?,
            segment_bytes,
            segment_index_bytes: typed.bytes("segment.index.bytes")?,
            segment_jitter: typed.millis("segment.jitter.ms")?,
            segment_time: typed.millis("segment.ms")?,
            durability: Durability::from_name(&typed.text("ottla.durability")?),
            tier: TierConfig::from_typed(typed)?,
            backup_max_lag: typed.millis_limit("ottla.remote.copy.max.lag.ms")?,
            schema_validation: SchemaValidation::from_typed(typed)?,
            conflicts: Vec::new(),
        })
    }
}

/// The rules for a topic with these values, in Kafka's order. No fallback breaks an earlier rule.
fn rules(values: &Values) -> Vec<conflicts::Rule> {
    let mut rules: Vec<conflicts::Rule> = vec![conflicts::compaction_lag];
    if uses_tiered_storage(values) {
        rules.extend_from_slice(tiered_storage::RULES);
    }
    rules
}

/// The overrides, and the broker's defaults for all other keys.
fn inherit(overrides: &Values, broker_values: &Values) -> Result<Values, ConfigError> {
    check_overrides(overrides)?;
    let mut values = defaults(broker_values)?;
    values.extend(overrides.iter().map(|(name, text)| (name.clone(), text.clone())));
    Ok(values)
}

/// Rejects unknown names and invalid values, even for keys that have no effect in Ottla.
fn check_overrides(overrides: &Values) -> Result<(), ConfigError> {
    for (name, text) in overrides {
        let key = catalog::lookup(Scope::Topic, name)
            .ok_or_else(|| ConfigError::UnknownTopicKey(name.clone()))?;
        key.parse(text)?;
    }
    Ok(())
}

/// The topic defaults inherited from the broker (Kafka's `KafkaConfig.extractLogConfigMap`).
pub(crate) fn defaults(broker_values: &Values) -> Result<Values, ConfigError> {
    let broker = TypedValues::new(Scope::Broker, broker_values);
    let mut defaults = Values::new();
    for key in catalog::keys(Scope::Topic) {
        let Some(source) = broker_default_of_topic_key(key.name) else { continue };
        let text = match synonyms(source).as_slice() {
            [only] => broker.value(only)?.map(|value| value.text()),
            chain => first_synonym_millis(broker, chain)?.map(|millis| millis.to_string()),
        };
        if let Some(text) = text {
            defaults.insert(key.name.to_owned(), text);
        }
    }
    // On the broker any negative retention means unlimited, but the topic key accepts only -1.
    let retention = defaults.get("retention.ms").and_then(|text| text.parse::<i64>().ok());
    if retention.is_some_and(|millis| millis < 0) {
        defaults.insert("retention.ms".to_owned(), "-1".to_owned());
    }
    Ok(defaults)
}

/// The first non-null value in a chain of synonyms, in milliseconds.
fn first_synonym_millis(
    broker: TypedValues<'_>,
    chain: &[&str],
) -> Result<Option<i64>, ConfigError> {
    for name in chain {
        if let Some(amount) = broker.optional_long(name)? {
            return Ok(Some(amount.saturating_mul(catalog::synonym_unit_ms(name))));
        }
    }
    Ok(None)
}

/// A topic's values for DescribeConfigs: all public keys, and the internal keys that are set.
pub(crate) fn described_values(
    overrides: &Values,
    broker_values: &Values,
) -> Result<Vec<(&'static str, Option<Value>)>, ConfigError> {
    let mut values = defaults(broker_values)?;
    values.extend(overrides.iter().map(|(name, text)| (name.clone(), text.clone())));
    let typed = TypedValues::new(Scope::Topic, &values);
    catalog::keys(Scope::Topic)
        .filter(|key| key.visibility == Visibility::Public || typed.is_set(key.name))
        .map(|key| Ok((key.name, typed.value(key.name)?)))
        .collect()
}

impl CleanupPolicy {
    fn from_names(words: &[String]) -> Self {
        let has = |word: &str| words.iter().any(|w| w.eq_ignore_ascii_case(word));
        Self { delete: has("delete"), compact: has("compact") }
    }
}

impl Durability {
    fn from_name(word: &str) -> Self {
        if word == "page-cache" { Self::PageCache } else { Self::Fsync }
    }
}

fn compression(typed: TypedValues<'_>) -> Result<CompressionType, ConfigError> {
    Ok(match typed.text("compression.type")?.as_str() {
        "uncompressed" => CompressionType::Uncompressed,
        "gzip" => CompressionType::Gzip { level: typed.int("compression.gzip.level")? },
        "snappy" => CompressionType::Snappy,
        "lz4" => CompressionType::Lz4 { level: typed.int("compression.lz4.level")? },
        "zstd" => CompressionType::Zstd { level: typed.int("compression.zstd.level")? },
        _ => CompressionType::Producer,
    })
}

fn timestamp_type(typed: TypedValues<'_>) -> Result<TimestampType, ConfigError> {
    Ok(match typed.text("message.timestamp.type")?.as_str() {
        "LogAppendTime" => TimestampType::LogAppendTime,
        _ => TimestampType::CreateTime,
    })
}

impl TopicConfig {
    /// Lifts the limits that delete records. Local retention goes on, because it needs an uploaded copy.
    pub const fn pause_retention(&mut self) {
        (self.retention, self.retention_bytes) = (None, None);
    }

    /// The minimum ISR size for acks=all, capped at the number of replicas (Kafka's `effectiveMinIsr`).
    pub fn min_in_sync(&self, replicas: usize) -> usize {
        usize::try_from(self.min_insync_replicas).unwrap_or(usize::MAX).min(replicas)
    }

    /// The maximum span of record timestamps in one segment. In a compacted topic, `max.compaction.lag.ms`
    /// also limits it.
    pub fn segment_time_max(&self) -> Duration {
        match self.max_compaction_lag {
            Some(lag) if self.cleanup_policy.compact => lag.min(self.segment_time),
            _ => self.segment_time,
        }
    }
}

/// Converts a `retention.ms` value to a duration; `None` means unlimited.
pub fn retention_from_millis(millis: i64) -> Option<Duration> {
    millis_limit(millis)
}

#[cfg(test)]
mod tests;
