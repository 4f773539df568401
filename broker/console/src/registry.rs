//! The console's interface to the schema registry, which the broker implements, and typed REST calls over it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use ottla_registry::{SchemaRef, State};
use ottla_schema::Schema;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::ConsoleError;

/// The registry for one viewer. Only [`send`](Self::send) applies ACLs, so a schema from a state may be used
/// only after a request has returned it.
pub trait SchemaRegistry: Send + Sync + fmt::Debug {
    /// Sends a request with this encoded path and query as the viewer. Returns the status and the body.
    fn send<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, (u16, Bytes)>;

    /// This broker's state, which may lag.
    fn state(&self) -> Arc<State>;

    /// A state with every acknowledged change, or the reason why there is none.
    fn current_state(&self) -> BoxFuture<'_, Result<Arc<State>, String>>;

    fn parse<'a>(&'a self, schema: SchemaRef<'a>) -> BoxFuture<'a, Result<Arc<Schema>, String>>;
}

/// Encodes a path segment or a query value.
pub(crate) fn escape(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// The target for a version, even a soft-deleted one, or else for the latest version.
pub(crate) fn version_target(subject: &str, version: Option<i32>) -> String {
    match version {
        Some(version) => format!("/subjects/{}/versions/{version}?deleted=true", escape(subject)),
        None => format!("/subjects/{}/versions/latest", escape(subject)),
    }
}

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
    let body = body.map(Value::to_string).unwrap_or_default();
    let (status, body) = registry.send(method, target, body.into()).await;
    if status == 200 {
        return serde_json::from_slice(&body).map_err(|error| {
            ConsoleError::unavailable(format!("cannot read the registry's response: {error}"))
        });
    }
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = error["message"].as_str().unwrap_or("the schema registry failed");
    Err(match status {
        403 => ConsoleError::new(StatusCode::FORBIDDEN, "SCHEMA_AUTHORIZATION_FAILED", message),
        404 => ConsoleError::not_found(message),
        500.. => ConsoleError::unavailable(message),
        _ => ConsoleError::invalid(message),
    })
}
