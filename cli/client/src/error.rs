//! Why a request got no answer, or an answer that is an error.
//!
//! Owns: [`ClientError`], and which errors may pass. Never: retries.
//! Invariant: every variant says which address or which request it is about.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;

use crate::outage::Outage;

/// What a broker's address answered to an attempt to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub address: String,
    pub cause: String,
    /// What to change, where that is known.
    pub cure: Option<String>,
    /// The broker was reached and rejected the SASL credentials.
    pub is_login_refused: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{}", attempts_text(.0))]
    Unreachable(Vec<Attempt>),
    #[error("{address} closed the connection while {api} was under way: {cause}")]
    Closed { address: String, api: String, cause: String, cure: Option<String> },
    #[error("no answer to {what} within {}", span(*after))]
    TimedOut { what: String, after: Duration },
    #[error("{partition} has {outage} (waited {})", span(*after))]
    Unavailable { partition: String, outage: Outage, after: Duration },
    #[error("{address} does not serve {api}{offered}")]
    Unsupported {
        address: String,
        api: String,
        /// Empty: in no version at all.
        offered: String,
    },
    #[error("{address} does not speak Kafka's protocol: {cause}")]
    NotKafka { address: String, cause: String, cure: Option<String> },
    #[error("the answer of {address} to {api} cannot be read: {cause}")]
    Malformed { address: String, api: String, cause: String },
    #[error("broker {0} is not in the cluster's metadata")]
    NoSuchBroker(i32),
    #[error(
        "no majority of the {voters} voters on the cluster's metadata answers: nothing is heard of {}",
        nodes(.silent)
    )]
    NoMajority { silent: Vec<i32>, voters: usize },
    #[error("{what}: {}", .message.as_deref().unwrap_or_else(|| .code.message()))]
    Refused { what: String, code: ErrorCode, message: Option<String> },
}

fn attempts_text(attempts: &[Attempt]) -> String {
    if let Some(Attempt { address, cause, .. }) = attempts.iter().find(|of| of.is_login_refused) {
        return format!("{address}: {cause}");
    }
    let each: Vec<String> =
        attempts.iter().map(|attempt| format!("{} {}", attempt.address, attempt.cause)).collect();
    format!("no broker can be reached: {}", each.join("; "))
}

fn nodes(ids: &[i32]) -> String {
    ids.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", ")
}

impl ClientError {
    pub fn refused(what: impl Into<String>, code: ErrorCode) -> Self {
        Self::Refused { what: what.into(), code, message: None }
    }

    /// Whether the same request may succeed when it is sent again, perhaps to another broker.
    pub fn retriable(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code.retriable(),
            // One that has just left, or come, and that not everybody knows about.
            Self::NoSuchBroker(_) => true,
            _ => self.is_of_connection(),
        }
    }

    /// Whether nothing is known of the request but that it was not answered.
    #[must_use]
    pub const fn is_of_connection(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Closed { .. } | Self::TimedOut { .. })
    }

    /// What to change, where the way into the listener tells.
    #[must_use]
    pub fn cure(&self) -> Option<&str> {
        match self {
            Self::Unreachable(attempts) => attempts.iter().find_map(|of| of.cure.as_deref()),
            Self::Closed { cure, .. } | Self::NotKafka { cure, .. } => cure.as_deref(),
            _ => None,
        }
    }

    /// Kafka's name of the error, or one of our own in the same style.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreachable(attempts) if attempts.iter().any(|of| of.is_login_refused) => {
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
            Self::Refused { code, .. } => code.name(),
        }
    }
}

/// Whole seconds, or milliseconds below one.
pub(crate) fn span(span: Duration) -> String {
    if span < Duration::from_secs(1) {
        return format!("{}ms", span.as_millis());
    }
    format!("{:.0}s", span.as_secs_f64())
}
