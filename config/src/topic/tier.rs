//! A topic's second tier (KIP-405).
//!
//! Owns: the typed form of `remote.*` and `local.retention.*`, and Kafka's rules for them beside each other
//! (`LogConfig.validateTopicLogConfigValues`). Never: whether the members of a cluster know of tiers; the
//! controller asks.

use std::time::Duration;

use crate::catalog::broker_default_of_topic_key;
use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::remote::SYSTEM;
use crate::typed::{Typed, millis_limit};
use crate::units::ByteSize;

/// Whether a topic has a second tier.
pub const ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const COPY_MAX_LAG: &str = "ottla.remote.copy.max.lag.ms";

/// `local.retention.*`: as `retention.*` has it.
const AS_TOTAL: i64 = -2;
/// `remote.copy.lag.*`: as local retention has it.
const AS_LOCAL: i64 = -1;
const UNLIMITED: i64 = -1;

/// The second tier of a topic. Absent limits are `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierConfig {
    /// Nothing more is copied. What is in the store is read, and goes with total retention.
    pub is_read_only: bool,
    /// How long a record stays on this disk once it is in the store, too.
    pub local_retention: Option<Duration>,
    pub local_retention_bytes: Option<ByteSize>,
    /// A closed segment is copied once its newest record is this old,
    pub copy_lag: Option<Duration>,
    /// or once so many bytes follow it.
    pub copy_lag_bytes: Option<ByteSize>,
    /// `ottla.remote.copy.max.lag.ms`
    pub copy_max_lag: Option<Duration>,
}

impl TierConfig {
    /// `None` where the topic has no second tier.
    pub(super) fn from_typed(typed: Typed<'_>) -> Result<Option<Self>, ConfigError> {
        if !typed.boolean(ENABLE)? {
            return Ok(None);
        }
        let is_read_only = typed.boolean(COPY_DISABLE)?;
        let (time, size) = (Limit::time(typed)?, Limit::size(typed)?);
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

    /// The longest time until a record is in the object store, including a delay that the user asked for
    /// with `remote.copy.lag.*`. `None` where nothing is uploaded, or uploads wait for a size alone.
    #[must_use]
    pub fn upload_bound(&self) -> Option<Duration> {
        let max_lag = self.copy_max_lag.filter(|_| !self.is_read_only)?;
        match (self.copy_lag, self.copy_lag_bytes) {
            _ if self.copies_at_once() => Some(max_lag),
            (Some(delay), _) => Some(max_lag.saturating_add(delay)),
            (None, None) => Some(max_lag),
            (None, Some(_)) => None,
        }
    }

    /// Whether a segment is copied as soon as it is closed.
    #[must_use]
    pub fn copies_at_once(&self) -> bool {
        self.copy_lag == Some(Duration::ZERO) || self.copy_lag_bytes == Some(ByteSize(0))
    }
}

/// Milliseconds or bytes: how much is kept, how much of it on this disk, and how much is not copied yet.
#[derive(Debug, Clone, Copy)]
struct Limit {
    /// The topic's keys, in the order of the fields.
    names: [&'static str; 3],
    total: i64,
    local_set: i64,
    lag_set: i64,
}

impl Limit {
    fn time(typed: Typed<'_>) -> Result<Self, ConfigError> {
        Self::of(typed, ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"])
    }

    fn size(typed: Typed<'_>) -> Result<Self, ConfigError> {
        Self::of(typed, ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"])
    }

    fn of(typed: Typed<'_>, names: [&'static str; 3]) -> Result<Self, ConfigError> {
        let [total, local, lag] = names;
        Ok(Self {
            names,
            total: typed.long(total)?,
            local_set: typed.long(local)?,
            lag_set: typed.long(lag)?,
        })
    }

    const fn local(&self) -> i64 {
        if self.local_set == AS_TOTAL { self.total } else { self.local_set }
    }

    const fn lag(&self) -> i64 {
        if self.lag_set == AS_LOCAL { self.local() } else { self.lag_set }
    }

    /// What is kept here is part of what is kept.
    fn check_local(&self, name: impl Fn(&'static str) -> &'static str) -> Result<(), ConfigError> {
        let [total, local, _] = self.names.map(name);
        if self.total <= UNLIMITED || self.local_set == AS_TOTAL {
            return Ok(());
        }
        let reason = match self.local_set {
            UNLIMITED => format!("Value must not be -1 as {total} value is set as {}.", self.total),
            set if set > self.total => {
                format!("Value must not be more than {total} property value: {}", self.total)
            }
            _ => return Ok(()),
        };
        Err(ConfigError::invalid(local, self.local_set.to_string(), reason))
    }

    /// What is not copied yet is kept here.
    fn check_lag(&self) -> Result<(), ConfigError> {
        let [_, local, lag] = self.names;
        let kept = self.local();
        if self.lag_set <= 0 || kept == UNLIMITED || self.lag_set <= kept {
            return Ok(());
        }
        let reason = format!("Value must not exceed {local} (effective value: {kept})");
        Err(ConfigError::invalid(lag, self.lag_set.to_string(), reason))
    }

    /// Without copies what is kept here is all that is kept.
    fn check_read_only(&self) -> Result<(), ConfigError> {
        let [total, local, _] = self.names;
        if self.local_set == AS_TOTAL || self.local_set == self.total {
            return Ok(());
        }
        Err(ConfigError::Refused(format!(
            "When `{COPY_DISABLE}` is set to true, the `{local}` and `{total}` must be set to the identical \
             value because there will be no more logs copied to the remote storage."
        )))
    }
}

/// What Kafka refuses of a topic with a second tier, in its order.
pub(super) fn check(typed: Typed<'_>, broker: Typed<'_>) -> Result<(), ConfigError> {
    if !typed.boolean(ENABLE)? {
        return Ok(());
    }
    if !broker.boolean(SYSTEM)? {
        return refuse(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with \
             remote log storage.",
        );
    }
    let policies = typed.list("cleanup.policy")?;
    if policies.iter().any(|policy| !policy.eq_ignore_ascii_case("delete")) {
        return refuse(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being \
             an empty list.",
        );
    }
    let (size, time) = (Limit::size(typed)?, Limit::time(typed)?);
    let own = |name| name;
    size.check_local(own)?;
    time.check_local(own)?;
    size.check_lag()?;
    time.check_lag()?;
    if typed.boolean(COPY_DISABLE)? {
        size.check_read_only()?;
        time.check_read_only()?;
    }
    Ok(())
}

/// The same of how much the broker has topics keep that say nothing themselves
/// (`LogConfig.validateBrokerLogConfigValues`).
pub(crate) fn check_defaults(broker_values: &Values) -> Result<(), ConfigError> {
    let values = super::defaults(broker_values)?;
    let typed = Typed::new(Scope::Topic, &values);
    let of_broker = |name| broker_default_of_topic_key(name).unwrap_or(name);
    for limit in [Limit::size(typed)?, Limit::time(typed)?] {
        limit.check_local(of_broker)?;
    }
    Ok(())
}

/// Whether these overrides give a topic a second tier.
#[must_use]
pub fn is_enabled(overrides: &Values) -> bool {
    is_true(overrides, ENABLE)
}

/// Refuses to take the second tier from a topic whose objects would stay.
///
/// # Errors
/// With Kafka's sentence.
pub fn check_disabling(before: &Values, after: &Values) -> Result<(), ConfigError> {
    if !is_enabled(before) || is_enabled(after) || is_true(after, DELETE_ON_DISABLE) {
        return Ok(());
    }
    refuse(
        "It is invalid to disable remote storage without deleting remote data. If you want to keep the \
         remote data and turn to read only, please set `remote.storage.enable=true,\
         remote.log.copy.disable=true`. If you want to disable remote storage and delete all remote data, \
         please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
    )
}

fn is_true(values: &Values, name: &str) -> bool {
    values.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn refuse(sentence: &str) -> Result<(), ConfigError> {
    Err(ConfigError::Refused(sentence.to_owned()))
}

#[cfg(test)]
mod tests;
