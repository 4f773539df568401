//! Per-topic tiered storage configuration (KIP-405): the typed form of `remote.*` and `local.retention.*`.
//!
//! Applies Kafka's rules for combinations of these keys (`LogConfig.validateTopicLogConfigValues`). The
//! controller, not this module, checks that the cluster's nodes support tiered storage.

use std::time::Duration;

use super::conflicts::{Conflict, Rule, Verdict};
use crate::catalog::broker_default_of_topic_key;
use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::tiered_storage::SYSTEM_ENABLE;
use crate::typed::{TypedValues, millis_limit};
use crate::units::ByteSize;

/// The key that enables tiered storage for a topic.
pub const ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const COPY_MAX_LAG: &str = "ottla.remote.copy.max.lag.ms";

/// The value of `local.retention.*` that means "use `retention.*`".
const SAME_AS_TOTAL: i64 = -2;
/// The value of `remote.copy.lag.*` that means "use the local retention".
const SAME_AS_LOCAL: i64 = -1;
const UNLIMITED: i64 = -1;

/// A topic's tiered storage settings. A limit of `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierConfig {
    /// Uploads are disabled. Remote segments stay readable until total retention deletes them.
    pub is_read_only: bool,
    /// The retention time on local disk for records that have been uploaded.
    pub local_retention: Option<Duration>,
    pub local_retention_bytes: Option<ByteSize>,
    /// A closed segment is uploaded once its newest record is this old.
    pub copy_lag: Option<Duration>,
    /// A closed segment is also uploaded once this many bytes follow it.
    pub copy_lag_bytes: Option<ByteSize>,
    /// `ottla.remote.copy.max.lag.ms`
    pub copy_max_lag: Option<Duration>,
}

impl TierConfig {
    /// Returns `None` if the topic does not use tiered storage.
    pub(super) fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        if !typed.boolean(ENABLE)? {
            return Ok(None);
        }
        let is_read_only = typed.boolean(COPY_DISABLE)?;
        let (time, size) = (RetentionLimits::time(typed)?, RetentionLimits::size(typed)?);
        let bytes = |limit: i64| (limit >= 0).then(|| ByteSize(limit.unsigned_abs()));
        Ok(Some(Self {
            is_read_only,
            local_retention: millis_limit(if is_read_only { time.total } else { time.local() }),
            local_retention_bytes: bytes(if is_read_only { size.total } else { size.local() }),
            copy_lag: millis_limit(time.lag()),
            copy_lag_bytes: bytes(size.lag()),
            copy_max_lag: typed.millis_limit(COPY_MAX_LAG)?,
        }))
    }

    /// The maximum time until a record is in the object store, including a delay configured with
    /// `remote.copy.lag.*`. `None` if there is no limit, uploads are disabled, or uploads wait only for a
    /// size.
    #[must_use]
    pub fn upload_bound(&self) -> Option<Duration> {
        let max_lag = self.copy_max_lag.filter(|_| !self.is_read_only)?;
        match (self.copy_lag, self.copy_lag_bytes) {
            _ if self.uploads_immediately() => Some(max_lag),
            (Some(delay), _) => Some(max_lag.saturating_add(delay)),
            (None, None) => Some(max_lag),
            (None, Some(_)) => None,
        }
    }

    /// Whether a segment is uploaded as soon as it is closed.
    #[must_use]
    pub fn uploads_immediately(&self) -> bool {
        self.copy_lag == Some(Duration::ZERO) || self.copy_lag_bytes == Some(ByteSize(0))
    }
}

/// Total retention, local retention and upload lag, all in milliseconds or all in bytes.
#[derive(Debug, Clone, Copy)]
struct RetentionLimits {
    /// The topic's keys, in the order of the fields.
    names: [&'static str; 3],
    total: i64,
    raw_local: i64,
    raw_lag: i64,
}

impl RetentionLimits {
    fn time(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        Self::from_keys(typed, ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"])
    }

    fn size(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        Self::from_keys(
            typed,
            ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"],
        )
    }

    fn from_keys(typed: TypedValues<'_>, names: [&'static str; 3]) -> Result<Self, ConfigError> {
        let [total, local, lag] = names;
        Ok(Self {
            names,
            total: typed.long(total)?,
            raw_local: typed.long(local)?,
            raw_lag: typed.long(lag)?,
        })
    }

    const fn local(&self) -> i64 {
        if self.raw_local == SAME_AS_TOTAL { self.total } else { self.raw_local }
    }

    const fn lag(&self) -> i64 {
        if self.raw_lag == SAME_AS_LOCAL { self.local() } else { self.raw_lag }
    }

    /// Local retention must not exceed total retention.
    fn local_error(&self, name: impl Fn(&'static str) -> &'static str) -> Option<ConfigError> {
        let [total, local, _] = self.names.map(name);
        if self.total <= UNLIMITED || self.raw_local == SAME_AS_TOTAL {
            return None;
        }
        let reason = match self.raw_local {
            UNLIMITED => format!("Value must not be -1 as {total} value is set as {}.", self.total),
            set if set > self.total => {
                format!("Value must not be more than {total} property value: {}", self.total)
            }
            _ => return None,
        };
        Some(ConfigError::invalid(local, self.raw_local.to_string(), reason))
    }

    fn local_conflict(&self) -> Option<Conflict> {
        let [total, ..] = self.names;
        Some(Conflict::new(self.local_error(|name| name)?, total, self.raw_local.to_string()))
    }

    /// The upload lag must not exceed local retention, because data stays local until it is uploaded.
    fn lag_conflict(&self) -> Option<Conflict> {
        let [_, local, lag] = self.names;
        let kept = self.local();
        if self.raw_lag <= 0 || kept == UNLIMITED || self.raw_lag <= kept {
            return None;
        }
        let reason = format!("Value must not exceed {local} (effective value: {kept})");
        let error = ConfigError::invalid(lag, self.raw_lag.to_string(), reason);
        Some(Conflict::new(error, lag, kept.to_string()))
    }

    /// With uploads disabled, local retention must equal total retention.
    fn read_only_conflict(&self, is_read_only: bool) -> Option<Conflict> {
        let [total, local, _] = self.names;
        if !is_read_only || self.raw_local == SAME_AS_TOTAL || self.raw_local == self.total {
            return None;
        }
        let error = ConfigError::Rejected(format!(
            "When `{COPY_DISABLE}` is set to true, the `{local}` and `{total}` must be set to the identical \
             value because there will be no more logs copied to the remote storage."
        ));
        Some(Conflict::new(error, local, SAME_AS_TOTAL.to_string()))
    }
}

/// Kafka's rules for a topic with tiered storage, in Kafka's order.
pub(super) const RULES: &[Rule] = &[
    broker_has_store,
    is_not_compacted,
    |topic, _| Ok(RetentionLimits::size(topic)?.local_conflict()),
    |topic, _| Ok(RetentionLimits::time(topic)?.local_conflict()),
    |topic, _| Ok(RetentionLimits::size(topic)?.lag_conflict()),
    |topic, _| Ok(RetentionLimits::time(topic)?.lag_conflict()),
    |topic, _| Ok(RetentionLimits::size(topic)?.read_only_conflict(topic.boolean(COPY_DISABLE)?)),
    |topic, _| Ok(RetentionLimits::time(topic)?.read_only_conflict(topic.boolean(COPY_DISABLE)?)),
];

/// A broker without the object store keeps all that it has, because it could not read it back.
fn broker_has_store(_: TypedValues<'_>, broker: TypedValues<'_>) -> Verdict {
    let message = "Tiered Storage functionality is disabled in the broker. Topic cannot be configured \
                   with remote log storage.";
    Ok((!broker.boolean(SYSTEM_ENABLE)?).then(|| {
        Conflict::new(ConfigError::Rejected(message.to_owned()), "retention.ms", "-1")
            .and("retention.bytes", "-1")
            .and("local.retention.ms", "-2")
            .and("local.retention.bytes", "-2")
    }))
}

fn is_not_compacted(topic: TypedValues<'_>, _: TypedValues<'_>) -> Verdict {
    let (kept, refused): (Vec<_>, Vec<_>) = topic
        .list("cleanup.policy")?
        .into_iter()
        .partition(|policy| policy.eq_ignore_ascii_case("delete"));
    let message = "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy \
                   being an empty list.";
    Ok((!refused.is_empty()).then(|| {
        Conflict::new(ConfigError::Rejected(message.to_owned()), "cleanup.policy", kept.join(","))
    }))
}

/// Checks local against total retention in the broker's topic defaults
/// (`LogConfig.validateBrokerLogConfigValues`).
pub(crate) fn check_defaults(broker_values: &Values) -> Result<(), ConfigError> {
    let values = super::defaults(broker_values)?;
    let typed = TypedValues::new(Scope::Topic, &values);
    let broker_key = |name| broker_default_of_topic_key(name).unwrap_or(name);
    for limit in [RetentionLimits::size(typed)?, RetentionLimits::time(typed)?] {
        limit.local_error(broker_key).map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// Whether these overrides enable tiered storage for a topic.
#[must_use]
pub fn is_enabled(overrides: &Values) -> bool {
    is_true(overrides, ENABLE)
}

/// Rejects disabling tiered storage if the topic's objects would be left behind.
///
/// # Errors
/// `remote.log.delete.on.disable` is not true. The error has Kafka's message.
pub fn check_disabling(before: &Values, after: &Values) -> Result<(), ConfigError> {
    if !is_enabled(before) || is_enabled(after) || is_true(after, DELETE_ON_DISABLE) {
        return Ok(());
    }
    reject(
        "It is invalid to disable remote storage without deleting remote data. If you want to keep the \
         remote data and turn to read only, please set `remote.storage.enable=true,\
         remote.log.copy.disable=true`. If you want to disable remote storage and delete all remote data, \
         please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
    )
}

fn is_true(values: &Values, name: &str) -> bool {
    values.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn reject(message: &str) -> Result<(), ConfigError> {
    Err(ConfigError::Rejected(message.to_owned()))
}

#[cfg(test)]
mod tests;
