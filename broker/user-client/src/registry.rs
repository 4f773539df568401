//! One user's interface to the schema registry, which the broker implements, and typed REST calls over it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_registry::{SchemaRef, State};
use ottla_schema::Schema;
use ottla_schema::wire::SchemaId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Why the registry gave no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryFailure {
    /// The HTTP status.
    pub status: u16,
    pub message: String,
}

/// A version of a subject.
#[derive(Clone, Debug, Deserialize)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    guid: String,
}

/// The registry for one user. Only [`send`](Self::send) applies ACLs, so a schema from a state may be used
/// only after a request has returned it.
pub trait SchemaRegistry: Send + Sync + fmt::Debug {
    /// Sends a request with this encoded path and query as the user. Returns the status and the body.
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
pub fn escape(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// The target for a version, even a soft-deleted one, or else for the latest version.
pub fn version_target(subject: &str, version: Option<i32>) -> String {
    match version {
        Some(version) => format!("/subjects/{}/versions/{version}?deleted=true", escape(subject)),
        None => format!("/subjects/{}/versions/latest", escape(subject)),
    }
}

pub async fn read<T: DeserializeOwned>(
    registry: &dyn SchemaRegistry,
    target: &str,
) -> Result<T, RegistryFailure> {
    call(registry, "GET", target, None).await
}

pub async fn call<T: DeserializeOwned>(
    registry: &dyn SchemaRegistry,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> Result<T, RegistryFailure> {
    let body = body.map(Value::to_string).unwrap_or_default();
    let (status, body) = registry.send(method, target, body.into()).await;
    if status == 200 {
        return serde_json::from_slice(&body).map_err(|error| {
            let message = format!("cannot read the registry's response: {error}");
            RegistryFailure { status: 502, message }
        });
    }
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = error["message"].as_str().unwrap_or("the schema registry failed");
    Err(RegistryFailure { status, message: message.to_owned() })
}

/// A version with its schema. `None` means the latest.
pub async fn load_version(
    registry: &dyn SchemaRegistry,
    subject: &str,
    version: Option<i32>,
) -> Result<(Version, Arc<Schema>), RegistryFailure> {
    let found: Version = read(registry, &version_target(subject, version)).await?;
    let failure = |status, message| RegistryFailure { status, message };
    // That read has brought the state up to date.
    let state = registry.state();
    let schema = state
        .schema_in_subject(&found.subject, SchemaId::Number(found.id))
        .filter(|schema| SchemaId::Guid(schema.guid()).to_string() == found.guid)
        .ok_or_else(|| failure(404, "the subject has just changed: try again".to_owned()))?;
    let schema = registry.parse(schema).await.map_err(|reason| failure(422, reason))?;
    Ok((found, schema))
}
