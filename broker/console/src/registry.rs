//! Calls the schema registry as a viewer, with the console's errors.

use hyper::StatusCode;
pub use ottla_user_client::registry::SchemaRegistry;
use ottla_user_client::registry::{self, RegistryFailure};
pub(crate) use ottla_user_client::registry::{escape, version_target};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::ConsoleError;

pub(crate) async fn read<T: DeserializeOwned>(
    registry: &dyn SchemaRegistry,
    target: &str,
) -> Result<T, ConsoleError> {
    call(registry, "GET", target, None).await
}

pub(crate) async fn call<T: DeserializeOwned>(
    registry: &dyn SchemaRegistry,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> Result<T, ConsoleError> {
    Ok(registry::call(registry, method, target, body).await?)
}

impl From<RegistryFailure> for ConsoleError {
    fn from(RegistryFailure { status, message }: RegistryFailure) -> Self {
        match status {
            403 => Self::new(StatusCode::FORBIDDEN, "SCHEMA_AUTHORIZATION_FAILED", message),
            404 => Self::not_found(message),
            500.. => Self::unavailable(message),
            _ => Self::invalid(message),
        }
    }
}
