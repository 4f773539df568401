//! [`ToolError`], the error type of the Kafka-compatible tools, and its conversions. The caller prints it.

use ottla_client::error::ClientError;
use ottla_protocol::error_code::ErrorCode;

use crate::failure::Failure;

pub(super) type ToolResult<T = ()> = Result<T, ToolError>;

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

    /// A client error, of which a rejection shows only the broker's message.
    pub(super) fn bare(error: ClientError) -> Self {
        Self::Failed(Failure::targeted(error).message)
    }

    pub(super) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(cause.to_string())
    }
}

/// Converts a response's error code to a result, with the broker's message if there is one.
pub(super) fn check(code: i16, message: Option<&str>) -> ToolResult {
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
