//! Checks, registers and deletes schemas.
//!
//! Each is a request to the registry's REST API as the viewer, so its ACLs, compatibility rules and audit log
//! apply. The page computes the difference.

use std::num::NonZeroU32;

use ottla_schema::Format;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::registry::{SchemaRegistry, call, escape, read};
use crate::subjects::read_version;

#[derive(Debug, Deserialize)]
pub(crate) struct NewSchema {
    subject: String,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    format: String,
    schema: String,
    #[serde(default)]
    references: Vec<Value>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct SubjectArgs {
    subject: String,
    /// The registry allows this only after a soft deletion.
    #[serde(default)]
    permanent: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct VersionArgs {
    #[serde(flatten)]
    of: SubjectArgs,
    /// Never "the latest", which may have changed since the viewer saw it.
    version: NonZeroU32,
}

impl NewSchema {
    fn body(&self) -> Result<Value, ConsoleError> {
        // The registry takes a missing text to mean that of the latest version.
        if self.schema.trim().is_empty() {
            return Err(ConsoleError::invalid("the schema is empty"));
        }
        Ok(json!({"schemaType": self.format, "schema": self.schema, "references": self.references}))
    }
}

fn subject_path(subject: &str) -> Result<String, ConsoleError> {
    if subject.is_empty() {
        return Err(ConsoleError::invalid("the subject has no name"));
    }
    Ok(format!("/subjects/{}", escape(subject)))
}

/// Null for a subject or schema that the registry does not have.
fn if_found(result: Result<Value, ConsoleError>) -> Result<Value, ConsoleError> {
    match result {
        Err(error) if error.code == "NOT_FOUND" => Ok(Value::Null),
        result => result,
    }
}

/// What registering the schema would do. Changes nothing.
pub(crate) async fn check(context: &QueryContext, args: NewSchema) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    let (registry, path, body) = (&*registry, subject_path(&args.subject)?, args.body()?);
    let target = format!("/compatibility{path}/versions?verbose=true");
    let result: Value = call(registry, "POST", &target, Some(&body)).await?;
    let latest = if_found(read_version(registry, &args.subject, None).await)?;
    let target = format!("/config/{}?defaultToGlobal=true", escape(&args.subject));
    let config = if_found(read(registry, &target).await)?;
    // The lookup of an invalid schema fails, which the result above explains.
    let existing = match call::<Value>(registry, "POST", &path, Some(&body)).await {
        Err(error) if error.status.is_client_error() => Value::Null,
        result => result?,
    };
    let printed = printed(context, registry, &args, config["normalize"] == true).await;
    Ok(json!({
        "schema": printed.unwrap_or(args.schema),
        "is_compatible": result["is_compatible"],
        "problems": result["messages"],
        "compatibility": config["compatibilityLevel"],
        "latest": latest,
        // A lookup also tries other contexts.
        "existing": existing.get("version").filter(|_| existing["subject"] == latest["subject"]),
    }))
}

/// The text as the registry would store it, so that its layout is no difference from the latest version.
/// `None` if it is invalid. The registry must have checked already that the viewer may read its references.
async fn printed(
    context: &QueryContext,
    registry: &dyn SchemaRegistry,
    args: &NewSchema,
    normalizes: bool,
) -> Option<String> {
    let draft = (Format::from_name(&args.format)?, args.schema.clone());
    let source = registry.state().draft_source(&args.subject, draft, json!(args.references))?;
    let print = move || {
        let schema = source.parse().ok()?;
        if normalizes { schema.normalized_text().ok() } else { Some(schema.text()) }
    };
    context.budget.run(print).await?
}

pub(crate) async fn register(
    context: &QueryContext,
    args: NewSchema,
) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    let target = format!("{}/versions", subject_path(&args.subject)?);
    let registered: Value = call(&*registry, "POST", &target, Some(&args.body()?)).await?;
    Ok(json!({ "id": registered["id"], "version": registered["version"] }))
}

pub(crate) async fn delete_version(
    context: &QueryContext,
    args: VersionArgs,
) -> Result<Value, ConsoleError> {
    delete(context, &args.of, &format!("/versions/{}", args.version)).await
}

pub(crate) async fn delete_subject(
    context: &QueryContext,
    args: SubjectArgs,
) -> Result<Value, ConsoleError> {
    delete(context, &args, "").await
}

async fn delete(
    context: &QueryContext,
    args: &SubjectArgs,
    part: &str,
) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    let target = format!("{}{part}?permanent={}", subject_path(&args.subject)?, args.permanent);
    Ok(json!({ "deleted": call::<Value>(&*registry, "DELETE", &target, None).await? }))
}
