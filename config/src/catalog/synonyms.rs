//! Config synonyms, and the broker keys that supply the defaults of topic and group keys.
//!
//! Mirrors Kafka's `ServerTopicConfigSynonyms`, `GroupConfig` and `DynamicBrokerConfig.brokerConfigSynonyms`.
//! It maps names only and resolves no values.
//!
//! Invariant: if several names of a chain are set, the first takes precedence.

/// Broker keys for the same setting in different units, in order of precedence.
const CHAINS: &[&[&str]] = &[
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
];

/// Topic keys whose default comes from a broker key with a different name.
const TOPIC_DEFAULTS: &[(&str, &str)] = &[
    ("cleanup.policy", "log.cleanup.policy"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("local.retention.bytes", "log.local.retention.bytes"),
    ("local.retention.ms", "log.local.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("preallocate", "log.preallocate"),
    ("remote.copy.lag.bytes", "log.remote.copy.lag.bytes"),
    ("remote.copy.lag.ms", "log.remote.copy.lag.ms"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
];

/// Topic keys whose broker key has the same name.
const TOPIC_DEFAULTS_SAME_NAME: &[&str] = &[
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "max.decompressed.message.bytes",
    "min.insync.replicas",
    "ottla.durability",
    "ottla.remote.copy.max.lag.ms",
    "unclean.leader.election.enable",
];

/// This broker key and its synonyms, in order of precedence.
pub fn synonyms(name: &str) -> Vec<&str> {
    let chain = CHAINS.iter().find(|chain| chain.contains(&name));
    chain.map_or_else(|| vec![name], |chain| chain.to_vec())
}

/// The milliseconds in one unit of a synonym, such as `log.retention.hours`.
pub fn synonym_unit_ms(name: &str) -> i64 {
    match name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    }
}

/// The broker key that gives a topic key its default.
pub fn broker_default_of_topic_key(name: &str) -> Option<&'static str> {
    TOPIC_DEFAULTS
        .iter()
        .find_map(|(topic, broker)| (*topic == name).then_some(*broker))
        .or_else(|| TOPIC_DEFAULTS_SAME_NAME.iter().copied().find(|same| *same == name))
}

/// Whether this broker key gives a topic key its default, in any unit.
pub fn is_topic_default(name: &str) -> bool {
    let first = synonyms(name)[0];
    TOPIC_DEFAULTS.iter().any(|(_, broker)| *broker == first)
        || TOPIC_DEFAULTS_SAME_NAME.contains(&name)
}

/// The broker key that supplies a group key's default; Kafka prefixes the name with `group.`. If only the
/// broker key is a list, its first item is the default.
pub fn broker_default_of_group_key(name: &str) -> String {
    match name {
        "streams.assignor.name" => "group.streams.assignors".to_owned(),
        _ if name.starts_with("ottla.") => name.to_owned(),
        _ => format!("group.{name}"),
    }
}
