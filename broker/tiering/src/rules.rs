//! A topic's settings as far as its second tier goes by them.
//!
//! Owns: which keys mean what here. Never: reads texts.

use std::time::Duration;

use ottla_config::TopicConfig;
use ottla_remote::plan::CopyRules;
use ottla_remote::retention::Limits;

/// What is to be done with the partitions of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rules {
    /// Without a second tier, whatever is in the store goes.
    pub(crate) is_tiered: bool,
    /// `None`: nothing more is copied.
    pub(crate) copy: Option<CopyRules>,
    /// `ottla.remote.copy.max.lag.ms`, where it applies.
    pub(crate) max_lag: Option<Duration>,
    /// Of both tiers together.
    pub(crate) limits: Limits,
}

impl Rules {
    pub(crate) fn of(config: &TopicConfig) -> Self {
        let copy = config.tier.as_ref().filter(|tier| !tier.is_read_only).map(|tier| CopyRules {
            bytes_max: config.segment_bytes.bytes(),
            lag: tier.copy_lag,
            lag_bytes: tier.copy_lag_bytes.map(|size| size.bytes()),
        });
        let limits = if config.cleanup_policy.delete {
            let bytes = config.retention_bytes.map(|size| size.bytes());
            Limits { age: config.retention, bytes }
        } else {
            Limits::default()
        };
        let bounded = config.tier.filter(|tier| tier.upload_bound().is_some());
        let max_lag = bounded.and_then(|tier| tier.copy_max_lag);
        Self { is_tiered: config.tier.is_some(), copy, max_lag, limits }
    }

    /// The age at which the active segment is rolled: the last third of the time is left for the upload.
    pub(crate) fn roll_age(&self) -> Option<Duration> {
        self.max_lag.map(|max_lag| max_lag / 3 * 2)
    }

    /// How often the partition has to be looked at for that, whatever the broker's own interval is.
    pub(crate) fn look_interval(&self) -> Option<Duration> {
        self.max_lag.map(|max_lag| (max_lag / 10).max(Duration::from_millis(100)))
    }
}
