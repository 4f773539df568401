//! `/config` and `/mode`, for a subject or a whole context.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::call::{Call, Reply};
use super::delete;
use crate::config::{Config, Level, Mode};
use crate::error::{ApiResult, ErrorCode};
use crate::permission::Operation;
use crate::record::{Key, Record};
use crate::request::invalid_body;
use crate::subject;

/// The level's name in a PUT and its response, and everywhere else.
const PUT_LEVEL: &str = "compatibility";
const LEVEL: &str = "compatibilityLevel";

pub(super) fn get_config(call: &Call<'_>) -> ApiResult<Reply> {
    check_read(call, call.state.configs().get(call.subject), ErrorCode::ConfigNotFound)?;
    Ok(Reply::json(&call.state.effective_config(call.subject)))
}

pub(super) fn get_mode(call: &Call<'_>) -> ApiResult<Reply> {
    check_read(call, call.state.modes().get(call.subject), ErrorCode::ModeNotFound)?;
    Ok(Reply::json(&json!({"mode": call.state.effective_mode(call.subject)})))
}

/// Every authenticated caller may read a context's settings, because its own subjects inherit them.
fn check_read<T>(call: &Call<'_>, own: Option<&T>, missing: ErrorCode) -> ApiResult<()> {
    if !subject::is_context(call.subject) {
        call.require(Operation::Describe)?;
    }
    if call.request.flag("defaultToGlobal") {
        Ok(())
    } else {
        require_own_setting(call, own, missing)
    }
}

/// The default context always has settings.
fn require_own_setting<T>(call: &Call<'_>, own: Option<&T>, missing: ErrorCode) -> ApiResult<()> {
    if own.is_none() && !call.subject.is_empty() {
        return Err(call.error(missing, "has no such setting of its own"));
    }
    Ok(())
}

pub(super) fn put_config(call: &Call<'_>) -> ApiResult<Reply> {
    call.require(Operation::AlterConfigs)?;
    subject::check_scope(call.subject)?;
    let old = call.state.configs().get(call.subject).cloned().unwrap_or_default();
    let config = updated(&old, call.request.body()?)?;
    if let Some(alias) = config.alias.as_deref().filter(|alias| !alias.is_empty())
        && config.alias != old.alias
    {
        let target = subject::qualify(call.context(), alias);
        subject::check(&target)?;
        call.access.require(Operation::Describe, &target)?;
    }
    call.require_writable()?;
    let mut batch = call.batch();
    batch.push(Record::config(call.subject, &config));
    let mut members = members(&config);
    if let Some(level) = members.remove(LEVEL) {
        members.insert(PUT_LEVEL.to_owned(), level);
    }
    // Metadata and rules can hold secrets, so the audit log gets only their names.
    let detail: Vec<_> = members
        .iter()
        .map(
            |(name, value)| {
                if value.is_object() { name.clone() } else { format!("{name}={value}") }
            },
        )
        .collect();
    Ok(Reply::json(&members).after(batch, detail.join(", ")))
}

fn members(config: &Config) -> Map<String, Value> {
    if let Value::Object(members) = json!(config) { members } else { Map::new() }
}

/// An absent member keeps its value, and null clears it.
fn updated(old: &Config, mut changes: Map<String, Value>) -> ApiResult<Config> {
    changes.remove(LEVEL);
    let level = changes.remove(PUT_LEVEL);
    let mut merged = members(old);
    merged.extend(changes);
    let mut config: Config = serde_json::from_value(merged.into()).map_err(invalid_body)?;
    if let Some(level) = level {
        config.compatibility_level = parse_choice::<Option<Level>>(&level).map_err(|error| {
            ErrorCode::InvalidLevel.error(format!("Invalid compatibility level: {error}."))
        })?;
    }
    config.compatibility_policy =
        config.compatibility_policy.map(|policy| policy.to_ascii_uppercase());
    // Confluent's registry drops an unknown policy too. The response shows that it is not set.
    if config.policy().is_none() {
        config.compatibility_policy = None;
    }
    config
        .default_rule_set
        .iter()
        .chain(&config.override_rule_set)
        .try_for_each(|rules| rules.check())?;
    Ok(config)
}

/// Parses the name of a level or a mode, in either case.
fn parse_choice<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    match value {
        Value::String(name) => T::deserialize(json!(name.to_ascii_uppercase())),
        other => T::deserialize(other),
    }
}

pub(super) fn delete_config(call: &Call<'_>) -> ApiResult<Reply> {
    call.require(Operation::AlterConfigs)?;
    require_own_setting(call, call.state.configs().get(call.subject), ErrorCode::SubjectNotFound)?;
    call.require_writable()?;
    let mut batch = call.batch();
    batch.delete(&Key::Config(call.subject.to_owned()));
    Ok(Reply::json(&call.state.effective_config(call.subject)).after(batch, ""))
}

pub(super) fn put_mode(call: &Call<'_>) -> ApiResult<Reply> {
    let Call { state, subject: scope, .. } = *call;
    call.require(Operation::AlterConfigs)?;
    subject::check_scope(scope)?;
    let body: Value = call.request.body()?;
    let mode: Mode = parse_choice(&body["mode"]).map_err(|_| {
        ErrorCode::InvalidMode
            .error("Invalid mode: use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.")
    })?;
    let mut batch = call.batch();
    let mut detail = format!("mode={}", json!(mode));
    if mode == Mode::Import {
        call.access.require_import()?;
        if !call.request.flag("force") && state.effective_mode(scope) != Mode::Import {
            if state.subjects_in(scope).any(|subject| state.is_live(subject)) {
                let problem = "already has schemas. Add force=true to import beside them";
                return Err(call.error(ErrorCode::NotPermitted, problem));
            }
            // The soft-deleted versions go, so that the import can use their ids and numbers.
            state
                .subjects_in(scope)
                .try_for_each(|subject| call.access.require(Operation::Delete, subject))?;
            let versions: Vec<_> =
                state.subjects_in(scope).flat_map(|subject| state.versions(subject)).collect();
            delete::hard_delete(call, &versions, &mut batch)?;
            detail += &format!(", {} versions deleted permanently", versions.len());
        }
    }
    batch.push(Record::mode(scope, mode));
    Ok(Reply::json(&json!({"mode": body["mode"]})).after(batch, detail))
}

pub(super) fn delete_mode(call: &Call<'_>) -> ApiResult<Reply> {
    call.require(Operation::AlterConfigs)?;
    let own = call.state.modes().get(call.subject);
    require_own_setting(call, own, ErrorCode::SubjectNotFound)?;
    let mut batch = call.batch();
    batch.delete(&Key::Mode(call.subject.to_owned()));
    Ok(Reply::json(&json!({"mode": own.copied().unwrap_or_default()})).after(batch, ""))
}
