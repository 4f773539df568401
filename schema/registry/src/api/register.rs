//! `POST /subjects/S/versions`: returns the version that has the schema, adds one, or imports one.

use ottla_schema::Strictness;

use super::call::{Call, Reply};
use super::lookup;
use super::submission::{self, Submission};
use super::view::View;
use crate::compatibility::{self, Candidate};
use crate::config::{Config, Mode};
use crate::content::{Content, Version};
use crate::equivalence::Tolerance;
use crate::error::{ApiResult, ErrorCode};
use crate::limits::id_gap;
use crate::metadata::VERSION_PROPERTY;
use crate::permission::Operation;
use crate::record::{Key, Record};
use crate::subject::{self, DEFAULT_CONTEXT};

pub(super) fn register(call: &Call<'_>, now_ms: i64) -> ApiResult<Reply> {
    // The response and a refusal both show what the subject holds.
    if let Err(denied) =
        call.require(Operation::Write).and_then(|()| call.require(Operation::Describe))
    {
        return lookup::find_reference(call).map(reply).ok_or(denied);
    }
    subject::check(call.subject)?;
    let body: Submission = call.request.body()?;
    body.rule_set.iter().try_for_each(|rules| rules.check())?;
    let config = call.state.effective_config(call.subject);
    let mode = call.state.effective_mode(call.subject);
    // Clients send -1 or 0 for "no id". Only an import can mean id 0.
    let id = body.id.filter(|id| *id > 0 || (*id == 0 && mode == Mode::Import));
    let number = body.version.filter(|number| *number > 0);
    let amended = call.state.latest(call.subject).filter(|_| body.text().is_none());
    let eligible = |version: &Version| {
        !version.deleted
            && id.is_none_or(|id| id == version.id)
            && number.is_none_or(|number| number == version.number)
            && amended.is_none_or(|latest| latest.number == version.number)
    };
    let tolerance = if submission::normalizes(call, &config) {
        Tolerance::Normalization
    } else {
        Tolerance::Printing
    };
    if amended.is_none()
        && tolerance == Tolerance::Printing
        && let Some(view) = submission::find_verbatim(call, &body, &eligible)?
    {
        return Ok(reply(view));
    }
    let new = match amended {
        Some(latest) => body.amend(call, latest)?,
        None if mode == Mode::Import => body.parse(call, &config, Strictness::Stored)?,
        None => body.parse(call, &config, Strictness::New)?,
    };
    if let Some(view) = submission::find(call, &config, &new, tolerance, &eligible)? {
        return Ok(reply(view));
    }
    call.require_writable()?;
    if let Some(refusal) = call.edition_refusal.filter(|_| new.schema.has_edition()) {
        return Err(ErrorCode::NotPermitted.error(refusal.to_owned()));
    }
    let refuse = |problem| Err(call.error(ErrorCode::NotPermitted, problem));
    let version = match (mode, id) {
        (Mode::Import, Some(id)) => imported_version(call, new.content, id, number),
        (Mode::Import, None) => {
            refuse("is in import mode. Give an id, or set the mode to READWRITE")
        }
        (_, Some(_)) => refuse("is not in import mode. Omit the id, or set the mode to IMPORT"),
        (_, None) => next_version(call, &config, new, body.version.filter(|number| *number != 0)),
    }?;
    store(call, mode, &Version { registered_ms: Some(now_ms), ..version })
}

fn reply(view: View<'_>) -> Reply {
    Reply::json(&View { subject: None, ..view })
}

fn next_number(call: &Call<'_>) -> ApiResult<i32> {
    let last =
        call.state.versions(call.subject).next_back().map_or(0, |version| version.number.max(0));
    last.checked_add(1)
        .ok_or_else(|| call.error(ErrorCode::NotPermitted, "has no version numbers left"))
}

/// `requested` is the number that the client expects, or -1 for any.
fn next_version(
    call: &Call<'_>,
    config: &Config,
    mut new: Candidate,
    requested: Option<i32>,
) -> ApiResult<Version> {
    let Call { state, subject, .. } = *call;
    let number = next_number(call)?;
    if let Some(requested) = requested.filter(|wanted| *wanted > 0 && *wanted != number) {
        let problem = format!("expects version {number} next, not {requested}");
        return Err(call.error(ErrorCode::InvalidSchema, &problem));
    }
    let latest = state.latest(subject);
    let source = latest
        .filter(|_| new.content.metadata.is_none())
        .map_or(&new.content, |version| &version.content);
    let is_numbered = requested.is_some() || source.property(VERSION_PROPERTY).is_some();
    new.content = submission::complete(&new.content, latest, config);
    if is_numbered {
        let properties = &mut new.content.metadata.get_or_insert_default().properties;
        properties.insert(VERSION_PROPERTY.to_owned(), number.to_string());
    }
    let problems = compatibility::problems(state, config, &new, state.versions(subject).rev())?;
    if !problems.is_empty() {
        // Clients and scripts match the start of this message.
        return Err(ErrorCode::Incompatible.error(format!(
            "Schema being registered is incompatible with an earlier schema for subject \
             \"{subject}\". {}",
            problems.join(" ")
        )));
    }
    let gap = state.pending_id_gap(call.context(), call.losses);
    let highest = state.highest_id(call.context()).max(id_gap(call.earlier_losses));
    let id = state
        .id_of(call.context(), &new.content)
        .or_else(|| highest.checked_add(gap)?.checked_add(1))
        .ok_or_else(|| call.error(ErrorCode::NotPermitted, "is in a context with no ids left"))?;
    Ok(Version::new(subject, number, id, new.content))
}

fn imported_version(
    call: &Call<'_>,
    content: Content,
    id: i32,
    number: Option<i32>,
) -> ApiResult<Version> {
    call.access.require_import()?;
    let number = number.map_or_else(|| next_number(call), Ok)?;
    let holder = call.state.versions_with_id(call.context(), id).next();
    let problem = if holder.is_some_and(|holder| *holder.content != content) {
        format!("cannot import id {id}, which another schema has. Import into an empty context")
    } else if call.state.version(call.subject, number).is_some_and(|old| old.id != id) {
        format!("already has a version {number} with another id. Delete it permanently first")
    } else {
        return Ok(Version::new(call.subject, number, id, content));
    };
    Err(call.error(ErrorCode::NotPermitted, &problem))
}

fn store(call: &Call<'_>, mode: Mode, version: &Version) -> ApiResult<Reply> {
    // Printing can lengthen a schema, and a text beyond the limit could never be parsed again.
    let (bytes, limit) = (version.content.text.len(), ottla_schema::limits::SCHEMA_BYTES);
    if bytes > limit {
        return Err(ottla_schema::SchemaError::TooLarge { bytes, limit }.into());
    }
    let mut batch = call.batch();
    let context = call.context();
    if context != DEFAULT_CONTEXT && call.state.context(context).is_none_or(|known| !known.declared)
    {
        batch.push(Record::context(context));
    }
    let is_new_id = mode != Mode::Import && version.id > call.state.highest_id(context);
    if is_new_id && call.state.pending_id_gap(context, call.losses) > 0 {
        batch.push(Record::highest_id(context, version.id, call.losses));
    }
    // A soft-deleted schema that is registered again moves to the new number.
    for old in call.state.versions(call.subject).filter(|old| old.deleted && old.id == version.id) {
        if mode != Mode::Import && call.state.referrers(old).next().is_none() {
            batch.delete(&Key::of(old));
        }
    }
    batch.push(Record::version(version));
    let detail = format!("version {}, id {}", version.number, version.id);
    Ok(reply(View::formatted(call, version)?.without_status()).after(batch, detail))
}
