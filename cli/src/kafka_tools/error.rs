//! Why one of Kafka's tools fails.
//!
//! Owns: [`ToolError`] and its conversions. Never: prints.

use ottla_client::error::ClientError;
use ottla_protocol::error_code::ErrorCode;

use crate::failure::Failure;

pub(super) type Outcome<T = ()> = Result<T, ToolError>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ToolError {
    /// The arguments are wrong, or not supported.
    Usage(String),
    Failed(String),
    /// The tool has printed its failure in Kafka's form.
    Reported,
    Interrupted,
}

impl ToolError {
    pub(super) fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    pub(super) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(cause.to_string())
    }
}

/// An error code of a response as a failure, in the broker's words if it has any.
pub(super) fn check(code: i16, message: Option<&str>) -> Outcome {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(ToolError::failed(
            message.filter(|text| !text.is_empty()).unwrap_or_else(|| code.message()),
        )),
    }
}

impl From<Failure> for ToolError {
    fn from(failure: Failure) -> Self {
        let text = failure.text();
        Self::failed(text.strip_prefix("error: ").unwrap_or(&text))
    }
}

impl From<ClientError> for ToolError {
    fn from(error: ClientError) -> Self {
        Self::failed(error)
    }
}
