//! Errors for invalid config names, values and combinations of values.
//!
//! The messages follow Apache Kafka's `ConfigException`, because tools match them. The caller chooses the
//! protocol error code: INVALID_CONFIG (40), unless the API's KIP specifies another.

use thiserror::Error;

/// An invalid name, value or combination of values.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// The value does not parse, or is out of bounds.
    #[error("Invalid value {value} for configuration {name}: {reason}")]
    InvalidValue { name: String, value: String, reason: String },
    /// A complete message without the "Invalid value" prefix, as several of Kafka's validators produce.
    #[error("{0}")]
    Rejected(String),
    /// No topic key has this name.
    #[error("Unknown topic config name: {0}")]
    UnknownTopicKey(String),
    /// No group key has this name.
    #[error("Unknown group config name: {0}")]
    UnknownGroupKey(String),
    /// No client metrics key has this name.
    #[error("Unknown client metrics configuration: {0}")]
    UnknownClientMetricsKey(String),
    /// Append or subtract on a broker key that is not a list.
    #[error("Config value {operation} is not allowed for config key: {name}")]
    NotABrokerList { name: String, operation: &'static str },
    /// Append or subtract on a non-broker key that is not a list.
    #[error("Can't {operation} to key {name} because its type is not LIST.")]
    NotAList { name: String, operation: &'static str },
}

impl ConfigError {
    /// Kafka's `ConfigException(name, value, message)`.
    pub fn invalid(
        name: impl Into<String>,
        value: impl Into<String>,
        reason: impl Into<String>,
    ) -> Self {
        Self::InvalidValue { name: name.into(), value: value.into(), reason: reason.into() }
    }
}
