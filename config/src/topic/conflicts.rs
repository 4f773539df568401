//! The rules for combinations of a topic's values, and the values that apply while a rule is broken.
//!
//! A new config that breaks a rule is refused. A stored one can break it later, because the topic inherits
//! from defaults that change and that differ between brokers.
//! Invariants: every rule names fallback values, so a conflict never takes a topic offline. They delete no
//! record that either of the conflicting settings would keep.

use crate::error::ConfigError;
use crate::key::Scope;
use crate::layers::Values;
use crate::typed::TypedValues;

/// A broken rule.
#[derive(Debug)]
pub(super) struct Conflict {
    error: ConfigError,
    fallback: Vec<(&'static str, String)>,
}

impl Conflict {
    pub(super) fn new(error: ConfigError, key: &'static str, fallback: impl Into<String>) -> Self {
        Self { error, fallback: vec![(key, fallback.into())] }
    }

    pub(super) fn and(mut self, key: &'static str, fallback: impl Into<String>) -> Self {
        self.fallback.push((key, fallback.into()));
        self
    }
}

/// An error means that a value cannot be read.
pub(super) type Verdict = Result<Option<Conflict>, ConfigError>;

/// Checks a topic's values, and then the broker's.
pub(super) type Rule = fn(TypedValues<'_>, TypedValues<'_>) -> Verdict;

fn apply(rule: Rule, values: &Values, broker_values: &Values) -> Verdict {
    rule(TypedValues::new(Scope::Topic, values), TypedValues::new(Scope::Broker, broker_values))
}

/// Fails with Kafka's message for the first conflict.
pub(super) fn reject(
    rules: &[Rule],
    values: &Values,
    broker_values: &Values,
) -> Result<(), ConfigError> {
    rules.iter().try_for_each(|&rule| {
        apply(rule, values, broker_values)?.map_or(Ok(()), |conflict| Err(conflict.error))
    })
}

/// Applies the fallback values of each conflict, and returns a description of each.
pub(super) fn fall_back(
    rules: &[Rule],
    values: &mut Values,
    broker_values: &Values,
) -> Result<Vec<String>, ConfigError> {
    let mut descriptions = Vec::new();
    for &rule in rules {
        let Some(Conflict { error, fallback }) = apply(rule, values, broker_values)? else {
            continue;
        };
        let used = Vec::from_iter(fallback.iter().map(|(key, value)| format!("{key}={value}")));
        descriptions.push(format!("{error} (using {})", used.join(", ")));
        values.extend(fallback.into_iter().map(|(key, value)| (key.to_owned(), value)));
    }
    Ok(descriptions)
}

/// Kafka's `LogConfig.validateValues`.
pub(super) fn compaction_lag(topic: TypedValues<'_>, _: TypedValues<'_>) -> Verdict {
    let (min, max) = (topic.long("min.compaction.lag.ms")?, topic.long("max.compaction.lag.ms")?);
    Ok((min > max).then(|| {
        let error = ConfigError::Rejected(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > \
             max.compaction.lag.ms ({max})"
        ));
        Conflict::new(error, "max.compaction.lag.ms", min.to_string())
    }))
}

#[cfg(test)]
mod tests;
