//! [`ClientError`]: a request got no response, or an error response.
//!
//! This module decides which errors are retriable, but does not retry. Invariant: every variant names the
//! address or the request that failed.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;

use crate::outage::Outage;

/// A failed attempt to connect to one broker address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectFailure {
    pub address: String,
    pub cause: String,
    /// How to fix the failure, if known.
    pub hint: Option<String>,
    /// The broker was reached and rejected the SASL credentials.
    pub is_login_rejected: bool,
    /// Set if this broker was needed, and no other one was tried.
    pub broker: Option<i32>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{}", attempts_text(.0))]
    Unreachable(Vec<ConnectFailure>),
    #[error("{address} closed the connection while {api} was in progress: {cause}")]
    Closed { address: String, api: String, cause: String, hint: Option<String> },
    #[error("no response to {what} within {}", span(*after))]
    TimedOut { what: String, after: Duration },
    #[error("{partition} has {outage} (waited {})", span(*after))]
    Unavailable { partition: String, outage: Outage, after: Duration },
    #[error("{address} does not support {api}{offered}")]
    Unsupported {
        address: String,
        api: String,
        /// Describes the versions that the broker supports. Empty if it supports none.
        offered: String,
    },
    #[error("{address} does not speak Kafka's protocol: {cause}")]
    NotKafka { address: String, cause: String, hint: Option<String> },
    #[error("cannot decode the {api} response from {address}: {cause}")]
    Malformed { address: String, api: String, cause: String },
    #[error(
        "broker {0} is not in the cluster's metadata: it is down, does not exist, or is a \
         dedicated controller"
    )]
    NoSuchBroker(i32),
    #[error(
        "no majority of the {voters} metadata quorum voters is available: no response from {}",
        nodes(.silent)
    )]
    NoMajority { silent: Vec<i32>, voters: usize },
    #[error("{what}: {}", .message.as_deref().unwrap_or_else(|| .code.message()))]
    Rejected { what: String, code: ErrorCode, message: Option<String> },
}

fn attempts_text(attempts: &[ConnectFailure]) -> String {
    if let Some(ConnectFailure { address, cause, .. }) =
        attempts.iter().find(|attempt| attempt.is_login_rejected)
    {
        return format!("{address}: {cause}");
    }
    if let [ConnectFailure { broker: Some(id), address, cause, .. }] = attempts {
        return format!("broker {id} cannot be reached: {address} {cause}");
    }
    let each: Vec<String> =
        attempts.iter().map(|attempt| format!("{} {}", attempt.address, attempt.cause)).collect();
    format!("no broker can be reached: {}", each.join("; "))
}

fn nodes(ids: &[i32]) -> String {
    ids.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", ")
}

impl ClientError {
    pub fn rejected(what: impl Into<String>, code: ErrorCode) -> Self {
        Self::Rejected { what: what.into(), code, message: None }
    }

    /// Converts a response's error code and message to a result.
    pub fn check(what: impl Into<String>, code: i16, message: Option<&str>) -> Result<(), Self> {
        let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
        match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(()),
            code => Err(Self::Rejected { what: what.into(), code, message }),
        }
    }

    /// Attributes a failure to connect to one broker.
    #[must_use]
    pub fn at_broker(mut self, id: i32) -> Self {
        if let Self::Unreachable(attempts) = &mut self {
            attempts.iter_mut().for_each(|attempt| attempt.broker = Some(id));
        }
        self
    }

    /// Whether the same request may succeed when it is sent again, perhaps to another broker.
    pub fn retriable(&self) -> bool {
        match self {
            Self::Rejected { code, .. } => code.retriable(),
            // The broker may have just left or joined, and the metadata is not yet current everywhere.
            Self::NoSuchBroker(_) => true,
            _ => self.is_connection_error(),
        }
    }

    /// Whether the request got no response, so that its outcome is unknown.
    #[must_use]
    pub const fn is_connection_error(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Closed { .. } | Self::TimedOut { .. })
    }

    /// How to fix the error, if the handshake provided a hint.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Unreachable(attempts) => {
                attempts.iter().find_map(|attempt| attempt.hint.as_deref())
            }
            Self::Closed { hint, .. } | Self::NotKafka { hint, .. } => hint.as_deref(),
            _ => None,
        }
    }

    /// Kafka's name of the error, or one of our own in the same style.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreachable(attempts)
                if attempts.iter().any(|attempt| attempt.is_login_rejected) =>
            {
                ErrorCode::SaslAuthenticationFailed.name()
            }
            Self::Unreachable(_) => "UNREACHABLE",
            Self::Unavailable { .. } => ErrorCode::LeaderNotAvailable.name(),
            Self::Closed { .. } => "CONNECTION_CLOSED",
            Self::TimedOut { .. } => "TIMED_OUT",
            Self::Unsupported { .. } => "UNSUPPORTED_VERSION",
            Self::NotKafka { .. } => "NOT_KAFKA",
            Self::Malformed { .. } => "MALFORMED_ANSWER",
            Self::NoMajority { .. } => "NO_MAJORITY",
            Self::NoSuchBroker(_) => "BROKER_NOT_AVAILABLE",
            Self::Rejected { code, .. } => code.name(),
        }
    }
}

/// Formats a duration in whole seconds, or in milliseconds if it is below one second.
pub(crate) fn span(span: Duration) -> String {
    if span < Duration::from_secs(1) {
        return format!("{}ms", span.as_millis());
    }
    format!("{:.0}s", span.as_secs_f64())
}
