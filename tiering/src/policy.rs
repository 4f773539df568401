//! Derives a topic's upload and retention policy from its already parsed config.

use std::time::Duration;

use ottla_config::TopicConfig;
use ottla_tiering_model::retention::RetentionLimits;
use ottla_tiering_model::upload_policy::UploadPolicy;

/// How the partitions of a topic are uploaded and retained.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TieringPolicy {
    /// If false, the topic's remote segments are deleted.
    pub(crate) is_tiered: bool,
    /// `None` if uploads are disabled.
    pub(crate) upload: Option<UploadPolicy>,
    /// `ottla.remote.copy.max.lag.ms`, where it applies.
    pub(crate) max_lag: Option<Duration>,
    /// The retention limits for both tiers together.
    pub(crate) limits: RetentionLimits,
}

impl TieringPolicy {
    pub(crate) fn from_config(config: &TopicConfig) -> Self {
        let upload =
            config.tier.as_ref().filter(|tier| !tier.is_read_only).map(|tier| UploadPolicy {
                bytes_max: config.segment_bytes.bytes(),
                lag: tier.copy_lag,
                lag_bytes: tier.copy_lag_bytes.map(|size| size.bytes()),
            });
        let limits = if config.cleanup_policy.delete {
            let bytes = config.retention_bytes.map(|size| size.bytes());
            RetentionLimits { age: config.retention, bytes }
        } else {
            RetentionLimits::default()
        };
        let bounded = config.tier.filter(|tier| tier.upload_bound().is_some());
        let max_lag = bounded.and_then(|tier| tier.copy_max_lag);
        Self { is_tiered: config.tier.is_some(), upload, max_lag, limits }
    }

    /// The age at which the active segment is rolled: the last third of the time is left for the upload.
    pub(crate) fn roll_age(&self) -> Option<Duration> {
        self.max_lag.map(|max_lag| max_lag / 3 * 2)
    }

    /// How often the partition must be checked to roll in time, regardless of the broker's task interval.
    pub(crate) fn check_interval(&self) -> Option<Duration> {
        self.max_lag.map(|max_lag| (max_lag / 10).max(Duration::from_millis(100)))
    }
}
