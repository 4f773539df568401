//! The settings of share groups, work queues over topics.
//!
//! Owns: the typed form of `group.share.*`, `share.coordinator.*` and `errors.deadletterqueue.*`. Never: what
//! a single group may have otherwise; whoever needs that asks the metadata.

use std::time::Duration;

use crate::error::ConfigError;
use crate::typed::Typed;
use crate::units::ByteSize;

/// Share groups (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    pub size_max: u32,
    /// Sessions of members with this broker.
    pub sessions_max: u32,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
    /// After this long it is asked again for a state that nobody has said to be kept.
    pub initialize_retry: Duration,
    /// Records of a partition that may be under way.
    pub locks_max: i64,
    /// How long a record is a member's.
    pub lock: Duration,
    /// How often a record is given out.
    pub deliveries_max: i16,
    /// The default of `share.auto.offset.reset`.
    pub offset_reset: String,
    /// The default of `share.isolation.level`.
    pub isolation_level: String,
    /// The default of `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
    pub coordinator: ShareCoordinatorConfig,
    pub dead_letters: DeadLetterConfig,
}

/// Where the state of share groups is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    pub topic_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_segment_bytes: ByteSize,
    pub topic_min_isr: i32,
    /// After so many changes everything is said again.
    pub updates_per_snapshot: u32,
    pub prune_interval: Duration,
    pub write_timeout: Duration,
}

/// Topics for records that nobody accepts (KIP-1191).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub auto_create: bool,
    /// What their names begin with; empty for any name.
    pub prefix: String,
    /// The topic of groups that do not set one; empty for none.
    pub default_topic: String,
    /// The default of `errors.deadletterqueue.copy.record.enable`.
    pub copy_records: bool,
}

impl ShareConfig {
    pub(crate) fn from_typed(typed: Typed<'_>) -> Result<Self, ConfigError> {
        let deliveries = typed.int("group.share.delivery.count.limit")?;
        Ok(Self {
            size_max: typed.count("group.share.max.size")?,
            sessions_max: typed.count("group.share.max.share.sessions")?,
            session_timeout: typed.millis("group.share.session.timeout.ms")?,
            heartbeat_interval: typed.millis("group.share.heartbeat.interval.ms")?,
            assignment_interval: typed.millis("group.share.assignment.interval.ms")?,
            initialize_retry: typed.millis("group.share.initialize.retry.interval.ms")?,
            locks_max: i64::from(typed.int("group.share.partition.max.record.locks")?),
            lock: typed.millis("group.share.record.lock.duration.ms")?,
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
