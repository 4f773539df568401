//! Broker-wide share group settings: the typed form of `group.share.*`, `share.coordinator.*` and
//! `errors.deadletterqueue.*`.
//!
//! Per-group overrides are stored in the cluster metadata, not here.

use std::time::Duration;

use crate::error::ConfigError;
use crate::typed::TypedValues;
use crate::units::ByteSize;

/// The keys of the backoff, its maximum and the delay. Groups and brokers use the same names.
pub const WAIT_KEYS: [&str; 3] = [
    "ottla.share.retry.backoff.ms",
    "ottla.share.retry.backoff.max.ms",
    "ottla.share.delivery.delay.ms",
];

/// Share groups (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    pub size_max: u32,
    /// The maximum number of share sessions on this broker.
    pub sessions_max: u32,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
    /// The delay before an unconfirmed initialization of share partition state is retried.
    pub initialize_retry: Duration,
    /// The maximum number of in-flight records per partition.
    pub locks_max: i64,
    /// How long a member holds the acquisition lock on a record.
    pub lock_duration: Duration,
    /// The maximum number of delivery attempts for a record.
    pub deliveries_max: i16,
    /// The default of `share.auto.offset.reset`.
    pub offset_reset: String,
    /// The default of `share.isolation.level`.
    pub isolation_level: String,
    /// The default of `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
    /// The defaults of [`WAIT_KEYS`].
    pub waits: [Duration; 3],
    pub coordinator: ShareCoordinatorConfig,
    pub dead_letters: DeadLetterConfig,
}

/// Settings of the share coordinator and its state topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    pub topic_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_segment_bytes: ByteSize,
    pub topic_min_isr: i32,
    /// The number of update records between two snapshots.
    pub updates_per_snapshot: u32,
    pub prune_interval: Duration,
    pub write_timeout: Duration,
}

/// Dead letter queue topics, for records that no member accepts (KIP-1191).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub auto_create: bool,
    /// The required topic name prefix; empty allows any name.
    pub prefix: String,
    /// The topic of groups that do not set one; empty for none.
    pub default_topic: String,
    /// The default of `errors.deadletterqueue.copy.record.enable`.
    pub copy_records: bool,
}

impl ShareConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let deliveries = typed.int("group.share.delivery.count.limit")?;
        let [backoff, backoff_max, delay] = WAIT_KEYS.map(|key| typed.millis(key));
        Ok(Self {
            waits: [backoff?, backoff_max?, delay?],
            size_max: typed.count("group.share.max.size")?,
            sessions_max: typed.count("group.share.max.share.sessions")?,
            session_timeout: typed.millis("group.share.session.timeout.ms")?,
            heartbeat_interval: typed.millis("group.share.heartbeat.interval.ms")?,
            assignment_interval: typed.millis("group.share.assignment.interval.ms")?,
            initialize_retry: typed.millis("group.share.initialize.retry.interval.ms")?,
            locks_max: i64::from(typed.int("group.share.partition.max.record.locks")?),
            lock_duration: typed.millis("group.share.record.lock.duration.ms")?,
            deliveries_max: i16::try_from(deliveries).unwrap_or(i16::MAX),
            offset_reset: typed.text("group.share.auto.offset.reset")?,
            isolation_level: typed.text("group.share.isolation.level")?,
            renew_enabled: typed.boolean("group.share.renew.acknowledge.enable")?,
            coordinator: ShareCoordinatorConfig {
                topic_partitions: typed.int("share.coordinator.state.topic.num.partitions")?,
                topic_replication_factor: typed
                    .short("share.coordinator.state.topic.replication.factor")?,
                topic_segment_bytes: typed.bytes("share.coordinator.state.topic.segment.bytes")?,
                topic_min_isr: i32::from(typed.short("share.coordinator.state.topic.min.isr")?),
                updates_per_snapshot: typed
                    .count("share.coordinator.snapshot.update.records.per.snapshot")?,
                prune_interval: typed.millis("share.coordinator.state.topic.prune.interval.ms")?,
                write_timeout: typed.millis("share.coordinator.write.timeout.ms")?,
            },
            dead_letters: DeadLetterConfig {
                auto_create: typed.boolean("errors.deadletterqueue.auto.create.topics.enable")?,
                prefix: typed.text("errors.deadletterqueue.topic.name.prefix")?,
                default_topic: typed.text("group.errors.deadletterqueue.topic.name")?,
                copy_records: typed.boolean("group.errors.deadletterqueue.copy.record.enable")?,
            },
        })
    }
}
