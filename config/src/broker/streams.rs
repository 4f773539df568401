//! Broker-wide settings of streams groups: [`StreamsProtocolConfig`].
//!
//! Per-group overrides are stored in the cluster metadata, not here.

use std::time::Duration;

use crate::error::ConfigError;
use crate::typed::TypedValues;

/// Groups of the streams protocol (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsProtocolConfig {
    pub enabled: bool,
    pub size_max: u32,
    /// Assignor names; the first is the default.
    pub assignors: Vec<String>,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
    pub initial_delay: Duration,
    pub standby_replicas: u32,
    pub rack_aware_tags: Vec<String>,
    pub task_offset_interval: Duration,
    pub acceptable_recovery_lag: i64,
}

impl StreamsProtocolConfig {
    pub(super) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let protocols = typed.list("group.coordinator.rebalance.protocols")?;
        Ok(Self {
            enabled: protocols.iter().any(|protocol| protocol == "streams"),
            size_max: typed.count("group.streams.max.size")?,
            assignors: typed.list("group.streams.assignors")?,
            session_timeout: typed.millis("group.streams.session.timeout.ms")?,
            heartbeat_interval: typed.millis("group.streams.heartbeat.interval.ms")?,
            assignment_interval: typed.millis("group.streams.assignment.interval.ms")?,
            initial_delay: typed.millis("group.streams.initial.rebalance.delay.ms")?,
            standby_replicas: typed.count("group.streams.num.standby.replicas")?,
            rack_aware_tags: typed.list("group.streams.rack.aware.assignment.tags")?,
            task_offset_interval: typed.millis("group.streams.task.offset.interval.ms")?,
            acceptable_recovery_lag: typed.long("group.streams.acceptable.recovery.lag")?,
        })
    }
}
