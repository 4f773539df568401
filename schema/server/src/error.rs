//! Why the registry cannot serve a request, and the REST error for each cause.

use std::fmt::Display;

use ottla_registry::{ApiError, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::message::RestResponse;

const NOT_IMPLEMENTED: u16 = 501;

/// Brokers send these to each other, so the variants' names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RegistryError {
    #[error("the schema registry is off: set ottla.schema.registry.listener on the brokers")]
    Disabled,
    /// A retry is safe and may succeed.
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    #[error("the change to the schema registry may or may not have been stored: {0}")]
    Uncertain(String),
    /// An operator has to act.
    #[error("the schema registry cannot use the topic _schemas: {0}")]
    Store(String),
    #[error("the schema registry already has other schemas: restore into an empty cluster")]
    NotEmpty,
    /// Has the mirror's name.
    #[error(
        "the schema registry is read-only, because _schemas belongs to the mirror {0}: change \
         schemas on the source cluster, or run `ottla mirror promote {0}`"
    )]
    ReadOnly(String),
}

impl RegistryError {
    pub(crate) fn unavailable(cause: impl Display) -> Self {
        Self::Unavailable(cause.to_string())
    }

    pub(crate) fn store(cause: impl Display) -> Self {
        Self::Store(cause.to_string())
    }

    /// Turns an uncertain outcome into a retriable error, for a call that is safe to repeat.
    pub(crate) fn into_retriable(self) -> Self {
        match self {
            Self::Uncertain(cause) => Self::Unavailable(cause),
            other => other,
        }
    }

    pub(crate) const fn code(&self) -> ErrorCode {
        match self {
            Self::Unavailable(_) => ErrorCode::NoLeader,
            Self::Uncertain(_) => ErrorCode::Timeout,
            Self::ReadOnly(_) => ErrorCode::NotPermitted,
            Self::Disabled | Self::Store(_) | Self::NotEmpty => ErrorCode::Store,
        }
    }

    pub(crate) fn response(&self) -> RestResponse {
        let response = RestResponse::from(ApiError::new(self.code(), self).response());
        if *self != Self::Disabled {
            return response;
        }
        let body = serde_json::json!({"error_code": NOT_IMPLEMENTED, "message": self.to_string()});
        RestResponse { status: NOT_IMPLEMENTED, body: body.to_string().into(), ..response }
    }
}
