//! The errors of the REST API, with the codes of Confluent's REST Proxy.

use std::fmt::Display;
use std::time::Duration;

use ottla_http::Refusal;
use ottla_protocol::error_code::ErrorCode;

/// A response's `error_code`. One of five digits begins with its HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) u32);

impl Code {
    pub(crate) const BAD_REQUEST: Self = Self(400);
    pub(crate) const DENIED: Self = Self(40301);
    pub(crate) const NO_ROUTE: Self = Self(404);
    pub(crate) const NO_TOPIC: Self = Self(40401);
    pub(crate) const NO_PARTITION: Self = Self(40402);
    pub(crate) const WRONG_METHOD: Self = Self(405);
    pub(crate) const NOT_ACCEPTABLE: Self = Self(406);
    pub(crate) const TOO_LARGE: Self = Self(413);
    pub(crate) const UNKNOWN_MEDIA_TYPE: Self = Self(415);
    pub(crate) const INVALID: Self = Self(422);
    pub(crate) const NO_KEY_SCHEMA: Self = Self(42201);
    pub(crate) const NO_VALUE_SCHEMA: Self = Self(42202);
    pub(crate) const SCHEMA_MISMATCH: Self = Self(42203);
    pub(crate) const INVALID_SCHEMA: Self = Self(42205);
    pub(crate) const THROTTLED: Self = Self(429);
    pub(crate) const FAILED: Self = Self(50002);
    /// Kafka's retriable errors, and a broker that does not respond.
    pub(crate) const UNAVAILABLE: Self = Self(503);

    pub(crate) const fn status(self) -> u16 {
        (if self.0 > 999 { self.0 / 100 } else { self.0 }) as u16
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RestError {
    pub(crate) code: Code,
    pub(crate) message: String,
    pub(crate) retry_after: Option<Duration>,
}

impl RestError {
    pub(crate) fn new(code: Code, message: impl Display) -> Self {
        Self { code, message: message.to_string(), retry_after: None }
    }

    /// The request is well-formed JSON, but cannot be carried out.
    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(Code::INVALID, message)
    }

    pub(crate) fn unavailable(message: impl Display) -> Self {
        Self::new(Code::UNAVAILABLE, message)
    }

    pub(crate) fn throttled(wait: Duration) -> Self {
        let message = format!("the user's quota is exceeded: retry in {} ms", wait.as_millis());
        Self { retry_after: Some(wait), ..Self::new(Code::THROTTLED, message) }
    }

    /// An error of a Kafka response, with the broker's message if it has one.
    pub(crate) fn from_kafka(error: ErrorCode, message: Option<&str>) -> Self {
        let code = match error {
            // A mirror topic is read-only.
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::PolicyViolation => Code::DENIED,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Code::TOO_LARGE,
            ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::InvalidTopicException => Code::INVALID,
            _ if error.retriable() => Code::UNAVAILABLE,
            _ => Code::FAILED,
        };
        let message = match message.filter(|text| !text.is_empty()) {
            // Kafka's text would send the user to another broker, although any one serves every partition.
            _ if error == ErrorCode::NotLeaderOrFollower => {
                "the partition has no leader that reaches a majority of its replicas: retry later"
            }
            Some(message) => message,
            None => error.message(),
        };
        Self::new(code, format_args!("{}: {message}", error.name()))
    }

    /// Puts the record or field in front of the message.
    pub(crate) fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub(crate) fn in_record(self, index: usize) -> Self {
        self.at(format_args!("record {index}"))
    }

    pub(crate) fn is_retriable(&self) -> bool {
        self.code == Code::UNAVAILABLE
    }
}

impl From<Refusal> for RestError {
    fn from(refusal: Refusal) -> Self {
        Self::new(Code(refusal.status().into()), refusal.message)
    }
}
