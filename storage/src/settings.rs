//! The topic configuration that a log uses, as typed values with Kafka's defaults.
//!
//! The config crate parses and resolves the values.

use std::time::Duration;

use ottla_config::{ByteSize, TopicConfig};
use ottla_protocol::model::Offset;

/// `cleanup.policy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CleanupPolicy {
    #[default]
    Delete,
    Compact,
    CompactAndDelete,
    /// `cleanup.policy=` (empty): only segments below the log start offset are deleted.
    Nothing,
}

impl CleanupPolicy {
    #[must_use]
    pub const fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::CompactAndDelete)
    }

    #[must_use]
    pub const fn compacts(self) -> bool {
        matches!(self, Self::Compact | Self::CompactAndDelete)
    }
}

/// Whether a log holds records that a mirror copied from another cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MirrorRole {
    #[default]
    Never,
    /// Only the mirror appends.
    Active,
    /// Clients append from this offset on.
    Ended { at: Offset, is_failover: bool },
}

impl MirrorRole {
    /// Whether the mirror writes this offset.
    #[must_use]
    pub fn covers(self, offset: Offset) -> bool {
        match self {
            Self::Never => false,
            Self::Active => true,
            Self::Ended { at, .. } => offset < at,
        }
    }
}

/// How much of a log is kept; `None` is "no limit".
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    pub age: Option<Duration>,
    pub bytes: Option<u64>,
}

/// The log settings of one topic. `None` means no limit (-1 in Kafka).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSettings {
    /// `segment.bytes`; at most 2 GiB - 1, as positions in indexes are 32 bits.
    pub segment_bytes: u32,
    /// `segment.ms`
    pub segment_age: Duration,
    /// `segment.jitter.ms`
    pub segment_jitter: Duration,
    /// `segment.index.bytes`
    pub index_bytes_max: u32,
    /// `index.interval.bytes`
    pub index_interval_bytes: u32,
    /// `retention.ms`
    pub retention_age: Option<Duration>,
    /// `retention.bytes`
    pub retention_bytes: Option<u64>,
    /// `local.retention.ms` and `local.retention.bytes`, with -2 resolved to `retention.*`. Set only for
    /// topics with tiered storage (`remote.storage.enable`). Local retention then deletes only uploaded
    /// segments.
    pub local_retention: Option<Retention>,
    /// The broker's `follower.fetch.last.tiered.offset.enable`: a new replica skips the records in tiered
    /// storage and starts after them (KIP-1023).
    pub replicas_skip_uploaded: bool,
    /// The broker's `ottla.fetch.verify`.
    pub verify_fetches: bool,
    /// Gives an append larger than `segment_bytes` its own segment. Kafka rejects such an append.
    pub oversized_appends: bool,
    /// `file.delete.delay.ms`
    pub file_delete_delay: Duration,
    /// `cleanup.policy`
    pub cleanup: CleanupPolicy,
    /// `max.message.bytes`, of one batch.
    pub max_message_bytes: u32,
    /// `flush.messages`. The caller polls [`crate::PartitionLog::flush_due`].
    pub flush_messages: Option<u64>,
    /// `flush.ms`
    pub flush_age: Option<Duration>,
    /// The broker's `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
    pub mirror: MirrorRole,
}

impl LogSettings {
    /// `retention.ms` and `retention.bytes`, which cover local and remote data together.
    #[must_use]
    pub const fn retention(&self) -> Retention {
        Retention { age: self.retention_age, bytes: self.retention_bytes }
    }

    /// The retention that applies to local segments.
    pub(crate) fn disk_retention(&self) -> Retention {
        self.local_retention.unwrap_or_else(|| self.retention())
    }
}

impl Default for LogSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        Self {
            segment_bytes: 1 << 30,
            segment_age: 7 * DAY,
            segment_jitter: Duration::ZERO,
            index_bytes_max: 10 << 20,
            index_interval_bytes: 4096,
            retention_age: Some(7 * DAY),
            retention_bytes: None,
            local_retention: None,
            replicas_skip_uploaded: false,
            verify_fetches: true,
            mirror: MirrorRole::Never,
            oversized_appends: false,
            file_delete_delay: Duration::from_secs(60),
            cleanup: CleanupPolicy::Delete,
            max_message_bytes: 1_048_588,
            flush_messages: None,
            flush_age: None,
            producer_id_expiration: DAY,
        }
    }
}

impl From<&TopicConfig> for LogSettings {
    /// The broker-level settings keep their defaults.
    fn from(topic: &TopicConfig) -> Self {
        let bytes = |size: ByteSize| u32::try_from(size.bytes()).unwrap_or(u32::MAX);
        let policy = topic.cleanup_policy;
        Self {
            segment_bytes: bytes(topic.segment_bytes),
            segment_age: topic.segment_time_max(),
            segment_jitter: topic.segment_jitter,
            index_bytes_max: bytes(topic.segment_index_bytes),
            index_interval_bytes: bytes(topic.index_interval),
            retention_age: topic.retention,
            retention_bytes: topic.retention_bytes.map(|size| size.bytes()),
            local_retention: topic.tier.map(|tier| Retention {
                age: tier.local_retention,
                bytes: tier.local_retention_bytes.map(|size| size.bytes()),
            }),
            replicas_skip_uploaded: false,
            verify_fetches: true,
            mirror: MirrorRole::Never,
            oversized_appends: false,
            file_delete_delay: topic.file_delete_delay,
            cleanup: match (policy.delete, policy.compact) {
                (true, false) => CleanupPolicy::Delete,
                (false, true) => CleanupPolicy::Compact,
                (true, true) => CleanupPolicy::CompactAndDelete,
                (false, false) => CleanupPolicy::Nothing,
            },
            max_message_bytes: bytes(topic.max_message_bytes),
            flush_messages: topic.flush_messages,
            flush_age: topic.flush_interval,
            producer_id_expiration: Self::default().producer_id_expiration,
        }
    }
}
