//! Errors of the console's API.
//!
//! A [`ConsoleError`] has an HTTP status, a code and a message. Converting a Kafka error always preserves its
//! code.

use hyper::StatusCode;
use ottla_client::error::ClientError;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

/// An error that the page shows to the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub(crate) struct ConsoleError {
    pub(crate) status: StatusCode,
    /// Kafka's name of the error, or a console-specific one.
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl ConsoleError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into() }
    }

    /// The request is invalid.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID", message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NOT_FOUND", message)
    }

    /// A broker does not respond.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "NO_ANSWER", message)
    }

    pub(crate) fn json(&self) -> Value {
        json!({ "error": { "code": self.code, "message": self.message } })
    }
}

/// Converts a Kafka error code to a result. The error has the broker's message, or else the code's default
/// message.
pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), ConsoleError> {
    Ok(ClientError::check("", code, message)?)
}

impl From<ClientError> for ConsoleError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Rejected { code, message: Some(message), .. } => {
                Self { message, ..code.into() }
            }
            ClientError::Rejected { code, .. } => code.into(),
            error => Self::unavailable(error.to_string()),
        }
    }
}

impl From<ErrorCode> for ConsoleError {
    fn from(code: ErrorCode) -> Self {
        let status = match code {
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed => StatusCode::FORBIDDEN,
            ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound => {
                StatusCode::NOT_FOUND
            }
            code if code.retriable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Self::new(status, code.name(), code.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_kafkas_name_and_the_brokers_message() {
        assert_eq!(check(0, Some("all is well")), Ok(()));
        let denied = check(29, None).unwrap_err();
        assert_eq!((denied.status.as_u16(), denied.code), (403, "TOPIC_AUTHORIZATION_FAILED"));
        assert_eq!(check(3, Some("no x")).unwrap_err().message, "no x");
    }
}
