//! The schema pages: lists subjects, and describes a version with its references.
//!
//! Everything comes from the registry's REST API, as the viewer. The page computes differences.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::encoder::unchecked_rules;
use crate::error::ConsoleError;
use crate::registry::{SchemaRegistry, escape, read, version_target};
use crate::topics::{ListArgs, PAGE_ROWS};

/// The most referencing schemas that are listed. Each takes a request.
const REFERRERS_MAX: usize = 50;

#[derive(Debug, Deserialize)]
pub(crate) struct VersionArgs {
    subject: String,
    /// `None` means the latest.
    version: Option<i32>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct SubjectsArgs {
    #[serde(flatten)]
    list: ListArgs,
    /// Include the subjects whose versions are all soft-deleted.
    #[serde(default)]
    deleted: bool,
}

pub(crate) async fn list(
    context: &QueryContext,
    SubjectsArgs { list: args, deleted }: SubjectsArgs,
) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    let mut names: Vec<String> = read(&*registry, &format!("/subjects?deleted={deleted}")).await?;
    // Read second, so that a subject that is registered meanwhile does not look deleted.
    let live: Option<BTreeSet<String>> =
        if deleted { Some(read(&*registry, "/subjects").await?) } else { None };
    let page = context.budget.run(move || {
        names.retain(|name| args.matches(name));
        let rows = names.chunks(PAGE_ROWS).nth(args.page).unwrap_or_default();
        let is_deleted = |name: &&String| live.as_ref().is_some_and(|live| !live.contains(*name));
        let deleted = Vec::from_iter(rows.iter().filter(is_deleted));
        json!({ "count": names.len(), "rows": rows, "deleted": deleted })
    });
    page.await.ok_or_else(|| ConsoleError::unavailable("listing the subjects failed"))
}

/// One version, as the REST API shows it.
pub(crate) async fn version(
    context: &QueryContext,
    args: VersionArgs,
) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    read_version(&*registry, &args.subject, args.version).await
}

/// The registry also looks for an unqualified subject in other contexts. A page must not show that one,
/// because its buttons would change it.
pub(crate) async fn read_version(
    registry: &dyn SchemaRegistry,
    subject: &str,
    version: Option<i32>,
) -> Result<Value, ConsoleError> {
    let found: Value = read(registry, &version_target(subject, version)).await?;
    let has_context = |name: &str| name.starts_with(":.");
    if !has_context(subject) && found["subject"].as_str().is_some_and(has_context) {
        return Err(ConsoleError::not_found(format!("subject {subject} has no such version")));
    }
    Ok(found)
}

/// One version with the subject's other versions, its compatibility level and the schemas that reference it.
pub(crate) async fn describe(
    context: &QueryContext,
    args: VersionArgs,
) -> Result<Value, ConsoleError> {
    let registry = context.user.require_registry()?;
    let shown = match read_version(&*registry, &args.subject, args.version).await {
        // A soft-deleted subject has no latest version, but its page must offer the permanent deletion.
        Err(error) if error.code == "NOT_FOUND" && args.version.is_none() => {
            let target = format!("/subjects/{}/versions?deleted=true", escape(&args.subject));
            let last = into_list(optional(&*registry, target).await?).pop();
            let last = last.and_then(|number| i32::try_from(number.as_i64()?).ok()).ok_or(error)?;
            read_version(&*registry, &args.subject, Some(last)).await?
        }
        shown => shown?,
    };
    let name = shown["subject"].as_str().unwrap_or_default();
    let number = shown["version"].as_i64().and_then(|number| i32::try_from(number).ok());
    // An imported schema that does not parse is still shown.
    let unchecked = unchecked_rules(context, name.to_owned(), number).await.ok();
    let subject = escape(name);
    let path = format!("/subjects/{subject}/versions");
    let versions = optional(&*registry, format!("{path}?deleted=true")).await?;
    let live = optional(&*registry, path.clone()).await?;
    let config = optional(&*registry, format!("/config/{subject}?defaultToGlobal=true")).await?;
    let target = format!("{path}/{}/referencedby", shown["version"]);
    let ids = into_list(optional(&*registry, target).await?);
    let mut referrers = Vec::new();
    for id in ids.iter().take(REFERRERS_MAX) {
        let target = format!("/schemas/ids/{id}/versions?subject={subject}&limit={PAGE_ROWS}");
        referrers.extend(into_list(optional(&*registry, target).await?));
    }
    Ok(json!({
        "shown": shown,
        "unchecked": unchecked,
        "versions": into_list(versions),
        "live_versions": into_list(live),
        "compatibility": config["compatibilityLevel"],
        "referrers": referrers,
        "referrers_left_out": ids.len().saturating_sub(REFERRERS_MAX),
    }))
}

/// Null if it is denied or missing: a viewer may read a referenced version without the rest of its subject.
async fn optional(registry: &dyn SchemaRegistry, target: String) -> Result<Value, ConsoleError> {
    match read::<Value>(registry, &target).await {
        Err(error) if error.status.is_client_error() => Ok(Value::Null),
        result => result,
    }
}

fn into_list(value: Value) -> Vec<Value> {
    if let Value::Array(items) = value { items } else { Vec::new() }
}
