//! Applies a compatibility level: picks the versions to compare with, and words the refusal.

use ottla_schema::{Incompatibility, Schema};
use serde_json::json;

use crate::config::{Config, Level};
use crate::content::{Content, Version};
use crate::error::{ApiResult, ErrorCode};
use crate::limits;
use crate::resolve::SchemaSource;
use crate::state::State;

/// The most problems that are reported for each direction.
const PROBLEMS_MAX: usize = 20;

/// A schema that is not registered yet.
pub(crate) struct Candidate {
    pub(crate) content: Content,
    pub(crate) schema: Schema,
    /// With its references.
    pub(crate) bytes: usize,
}

/// Lists the problems with the first incompatible one of `versions`, which come newest first.
pub(crate) fn problems<'a>(
    state: &State,
    config: &Config,
    new: &Candidate,
    versions: impl Iterator<Item = &'a Version>,
) -> ApiResult<Vec<String>> {
    let level = config.compatibility_level.unwrap_or_default();
    if level == Level::None {
        return Ok(Vec::new());
    }
    let group = config.compatibility_group.as_deref();
    let compared = versions
        .filter(|old| !old.deleted)
        .filter(|old| {
            group.is_none_or(|key| old.content.property(key) == new.content.property(key))
        })
        .take(if level.is_transitive() { usize::MAX } else { 1 });
    let mut bytes = 0;
    for old in compared {
        let source = SchemaSource::of(state, old);
        bytes += new.bytes + source.as_ref().map_or(0, SchemaSource::bytes);
        if bytes > limits::COMPARED_BYTES {
            return Err(ErrorCode::NotPermitted.error(format!(
                "Checking subject '{}' would compare more than {} bytes of schemas. Delete old \
                 versions, or use a level that is not transitive.",
                old.subject,
                limits::COMPARED_BYTES
            )));
        }
        let mut problems = match source.and_then(|source| source.parse()) {
            Ok(schema) => compare(config, &new.schema, &schema, old.number)?,
            Err(error) => vec![format!(
                "Version {} cannot be compared: {error}. Delete it, or set the level to NONE.",
                old.number
            )],
        };
        if !problems.is_empty() {
            problems.push(format!(
                "The compatibility level is {}.",
                json!(level).as_str().unwrap_or_default()
            ));
            return Ok(problems);
        }
    }
    Ok(Vec::new())
}

fn compare(config: &Config, new: &Schema, old: &Schema, number: i32) -> ApiResult<Vec<String>> {
    let level = config.compatibility_level.unwrap_or_default();
    let policy = config.policy().unwrap_or_default();
    let mut problems = Vec::new();
    if level.new_reads_old() {
        let who = format!("The new schema (reader) cannot read version {number} (writer)");
        let found = new.incompatibilities(old, policy)?;
        problems.extend(
            found
                .iter()
                .take(PROBLEMS_MAX)
                .map(|problem| describe(&who, problem, &problem.reader_fix)),
        );
    }
    if level.old_reads_new() {
        let who = format!("Version {number} (reader) cannot read the new schema (writer)");
        let found = old.incompatibilities(new, policy)?;
        problems.extend(
            found
                .iter()
                .take(PROBLEMS_MAX)
                .map(|problem| describe(&who, problem, &problem.writer_fix)),
        );
    }
    Ok(problems)
}

fn describe(who: &str, problem: &Incompatibility, fix: &str) -> String {
    let Incompatibility { kind, path, message, .. } = problem;
    let at = if path.is_empty() { "" } else { " at " };
    format!("{who}{at}{path}: {message} ({kind}). Fix: {fix}.")
}
