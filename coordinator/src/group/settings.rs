//! The group coordinator's per-broker settings, with Kafka's defaults. The broker parses the configuration.

pub(super) mod migration_policy;
pub(super) mod streams;

use std::time::Duration;

use self::migration_policy::MigrationPolicy;
use self::streams::StreamsSettings;
use super::assignors::Assignor;
use crate::metadata::{ConfigResource, MetadataImage, ResourceType};

/// The size of a one-record batch without the key and value, rounded up: 61 bytes of header, plus lengths.
pub const BATCH_OVERHEAD: usize = 128;

/// The settings that can change while a shard is loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DynamicSettings {
    /// `max.message.bytes` of `__consumer_offsets`, if the topic exists.
    pub batch_bytes_max: Option<usize>,
    pub consumer_assignment_interval: Duration,
    pub share_assignment_interval: Duration,
    pub streams_assignment_interval: Duration,
}

/// The `group.*` and `offsets.*` settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    /// `group.max.size`: members a classic group may have.
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`: how long an empty group's first rebalance waits for more members.
    /// The delay repeats while members keep joining, up to the rebalance timeout.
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

/// The `group.share.*` settings for share group membership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    pub max_size: usize,
    pub timings: GroupTimings,
    /// The delay before an unconfirmed state initialization is retried.
    pub initialize_retry: Duration,
}

/// The `group.consumer.*` settings, for consumer protocol groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerSettings {
    pub max_size: usize,
    /// The first is the default if no member has a preference.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
    /// The interval between matches against all topics, needed because permissions change.
    pub regex_refresh_interval: Duration,
    pub timings: GroupTimings,
}

/// The settings that each group can override.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupTimings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The minimum interval between two target assignments of a group.
    pub assignment_interval: Duration,
}

/// The config keys of one group type. They are constants because every heartbeat looks them up.
struct TimingKeys {
    session_timeout: &'static str,
    heartbeat_interval: &'static str,
    assignment_interval: &'static str,
}

const CONSUMER_KEYS: TimingKeys = TimingKeys {
    session_timeout: "consumer.session.timeout.ms",
    heartbeat_interval: "consumer.heartbeat.interval.ms",
    assignment_interval: "consumer.assignment.interval.ms",
};

const SHARE_KEYS: TimingKeys = TimingKeys {
    session_timeout: "share.session.timeout.ms",
    heartbeat_interval: "share.heartbeat.interval.ms",
    assignment_interval: "share.assignment.interval.ms",
};

impl ShareSettings {
    /// The timings for a group, with its overrides applied.
    pub(crate) fn for_group(&self, group: &str, image: &MetadataImage) -> GroupTimings {
        self.timings.for_group(&SHARE_KEYS, group, image)
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            max_size: 200,
            timings: GroupTimings {
                session_timeout: Duration::from_secs(45),
                heartbeat_interval: Duration::from_secs(5),
                assignment_interval: Duration::from_secs(1),
            },
            initialize_retry: Duration::from_secs(30),
        }
    }
}

impl ConsumerSettings {
    /// The timings for a group, with its overrides applied.
    pub(crate) fn for_group(&self, group: &str, image: &MetadataImage) -> GroupTimings {
        self.timings.for_group(&CONSUMER_KEYS, group, image)
    }
}

impl GroupTimings {
    /// Applies a group's overrides to these defaults.
    fn for_group(self, keys: &TimingKeys, group: &str, image: &MetadataImage) -> Self {
        let resource = ConfigResource::new(ResourceType::Group, group);
        let or = |key: &str, default: Duration| {
            let millis = image.config(&resource, key).and_then(|value| value.trim().parse().ok());
            millis.map_or(default, Duration::from_millis)
        };
        Self {
            session_timeout: or(keys.session_timeout, self.session_timeout),
            heartbeat_interval: or(keys.heartbeat_interval, self.heartbeat_interval),
            assignment_interval: or(keys.assignment_interval, self.assignment_interval),
        }
    }
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::default(),
            regex_refresh_interval: Duration::from_secs(10 * 60),
            timings: GroupTimings {
                session_timeout: Duration::from_secs(45),
                heartbeat_interval: Duration::from_secs(5),
                assignment_interval: Duration::from_secs(1),
            },
        }
    }
}

impl GroupSettings {
    pub fn update(&mut self, dynamic: DynamicSettings) {
        if let Some(bytes) = dynamic.batch_bytes_max {
            self.record_bytes_max = bytes.saturating_sub(BATCH_OVERHEAD);
        }
        self.consumer.timings.assignment_interval = dynamic.consumer_assignment_interval;
        self.share.timings.assignment_interval = dynamic.share_assignment_interval;
        self.streams.defaults.assignment_interval = dynamic.streams_assignment_interval;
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
