//! The broker's settings that consumer groups obey.
//!
//! Owns: the values, with Kafka's defaults. Never: reads them from a file. All are per broker.

use std::time::Duration;

use super::consumer::{Assignor, MigrationPolicy};
use super::streams::StreamsSettings;
use crate::metadata::{ConfigResource, MetadataImage, ResourceType};

/// What a batch takes beside the key and value of its only record, rounded up: 61 bytes of header,
/// and lengths.
pub const BATCH_OVERHEAD: usize = 128;

/// What `group.*` and `offsets.*` say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    /// `group.max.size`: members a classic group may have.
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits for
    /// more members, again and again as they come, up to the rebalance timeout.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout: Duration,
    /// How long a member that has just been added may wait for its first rebalance. Kafka's
    /// constant (`GroupCoordinatorConfig.CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`).
    pub new_member_join_timeout: Duration,
    /// `offset.metadata.max.bytes`; as in Kafka, counted in UTF-16 units.
    pub offset_metadata_max: usize,
    /// The largest group record that `max.message.bytes` of `__consumer_offsets` lets into the log.
    pub record_bytes_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    pub consumer: ConsumerSettings,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
}

/// What `group.share.*` say, for members of share groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    pub max_size: usize,
    pub times: ConsumerTimes,
    /// After this long it is asked again for a state that nobody has said to be kept.
    pub initialize_retry: Duration,
}

/// What `group.consumer.*` say, for groups of the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerSettings {
    pub max_size: usize,
    /// The first is for groups whose members do not say.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
    pub times: ConsumerTimes,
}

/// What single groups may have otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsumerTimes {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// How much time lies between two target assignments of a group, at least.
    pub assignment_interval: Duration,
}

/// What the times of one kind of group are called. Written out, since every heartbeat asks for them.
struct TimeKeys {
    session_timeout: &'static str,
    heartbeat_interval: &'static str,
    assignment_interval: &'static str,
    /// The only one that may change for all groups while brokers run.
    assignment_interval_of_all: &'static str,
}

const CONSUMER_KEYS: TimeKeys = TimeKeys {
    session_timeout: "consumer.session.timeout.ms",
    heartbeat_interval: "consumer.heartbeat.interval.ms",
    assignment_interval: "consumer.assignment.interval.ms",
    assignment_interval_of_all: "group.consumer.assignment.interval.ms",
};

const SHARE_KEYS: TimeKeys = TimeKeys {
    session_timeout: "share.session.timeout.ms",
    heartbeat_interval: "share.heartbeat.interval.ms",
    assignment_interval: "share.assignment.interval.ms",
    assignment_interval_of_all: "group.share.assignment.interval.ms",
};

impl ShareSettings {
    /// The times of a group, with what is set for it alone.
    pub(crate) fn of_group(&self, group: &str, image: &MetadataImage) -> ConsumerTimes {
        self.times.of_group(&SHARE_KEYS, group, image)
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            max_size: 200,
            times: ConsumerTimes {
                session_timeout: Duration::from_secs(45),
                heartbeat_interval: Duration::from_secs(5),
                assignment_interval: Duration::from_secs(1),
            },
            initialize_retry: Duration::from_secs(30),
        }
    }
}

impl ConsumerSettings {
    /// The times of a group, with what is set for it alone.
    pub(crate) fn of_group(&self, group: &str, image: &MetadataImage) -> ConsumerTimes {
        self.times.of_group(&CONSUMER_KEYS, group, image)
    }
}

impl ConsumerTimes {
    /// These, unless a group of this kind has its own.
    fn of_group(self, keys: &TimeKeys, group: &str, image: &MetadataImage) -> Self {
        let own = ConfigResource::new(ResourceType::Group, group);
        let everybody = ConfigResource::cluster_default();
        let millis = |of: &ConfigResource, key: &str| {
            let millis = image.config(of, key).and_then(|value| value.trim().parse().ok());
            millis.map(Duration::from_millis)
        };
        let or = |key: &str, default: Duration| millis(&own, key).unwrap_or(default);
        let assignment_interval =
            millis(&everybody, keys.assignment_interval_of_all).unwrap_or(self.assignment_interval);
        Self {
            session_timeout: or(keys.session_timeout, self.session_timeout),
            heartbeat_interval: or(keys.heartbeat_interval, self.heartbeat_interval),
            assignment_interval: or(keys.assignment_interval, assignment_interval),
        }
    }
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::default(),
            times: ConsumerTimes {
                session_timeout: Duration::from_secs(45),
                heartbeat_interval: Duration::from_secs(5),
                assignment_interval: Duration::from_secs(1),
            },
        }
    }
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            max_size: i32::MAX as usize,
            initial_rebalance_delay: Duration::from_secs(3),
            min_session_timeout: Duration::from_secs(6),
            max_session_timeout: Duration::from_secs(30 * 60),
            new_member_join_timeout: Duration::from_secs(5 * 60),
            offset_metadata_max: 4096,
            record_bytes_max: 1_048_588 - BATCH_OVERHEAD,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            retention_check_interval: Duration::from_secs(10 * 60),
            consumer: ConsumerSettings::default(),
            share: ShareSettings::default(),
            streams: StreamsSettings::default(),
        }
    }
}
