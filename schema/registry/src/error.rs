//! The API's errors and their `{error_code, message}` responses.

use std::fmt::Display;

use ottla_schema::SchemaError;
use serde_json::json;

use crate::http::Response;

pub(crate) type ApiResult<T> = Result<T, ApiError>;

/// An `error_code`. Clients retry those that begin with 5, and never a 404.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    BadRequest = 400,
    Unauthorized = 401,
    NotFound = 404,
    MethodNotAllowed = 405,
    NotAcceptable = 406,
    BodyTooLarge = 413,
    UnsupportedMediaType = 415,
    Unprocessable = 422,
    TooManyRequests = 429,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
    Forwarding = 50003,
    NoLeader = 50004,
}

impl ErrorCode {
    pub fn number(self) -> u32 {
        self as u32
    }

    /// The HTTP status: the first three digits.
    pub fn status(self) -> u16 {
        let number = self as u16;
        if number < 1_000 { number } else { number / 100 }
    }

    pub(crate) fn error(self, message: impl Display) -> ApiError {
        ApiError::new(self, message)
    }
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Display) -> Self {
        // A message can quote the request.
        const MESSAGE_BYTES_MAX: usize = 32 << 10;
        let mut message = message.to_string();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self { code, message }
    }

    pub fn response(&self) -> Response {
        let body = json!({"error_code": self.code.number(), "message": self.message});
        Response { status: self.code.status(), ..Response::json(&body) }
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        ErrorCode::SubjectNotFound.error(format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(subject: &str, version: impl Display) -> Self {
        ErrorCode::VersionNotFound
            .error(format!("Version {version} not found in subject '{subject}'."))
    }

    pub(crate) fn no_schema(subject: &str) -> Self {
        ErrorCode::SchemaNotFound.error(format!("Schema not found in subject '{subject}'."))
    }
}

impl From<SchemaError> for ApiError {
    fn from(error: SchemaError) -> Self {
        let code = match error {
            SchemaError::Invalid(_) => ErrorCode::InvalidSchema,
            SchemaError::TooLarge { .. } => ErrorCode::SchemaTooLarge,
        };
        code.error(format!("Invalid schema: {error}"))
    }
}
