//! Reads under `/schemas/ids` and `/schemas/guids`. A response names only versions that the caller may read.

use std::collections::BTreeSet;

use ottla_schema::wire::SchemaId;
use serde_json::json;

use super::call::{Call, Reply};
use super::view::{self, View};
use crate::content::{Guid, Version};
use crate::error::{ApiResult, ErrorCode};
use crate::subject::{self, DEFAULT_CONTEXT};

pub(super) fn schema(call: &Call<'_>, id: i32) -> ApiResult<Reply> {
    let VersionMatch { version, provisional } = find(call, id)?;
    let max_id = call.request.flag("fetchMaxId").then(|| call.state.highest_id(version.context()));
    let view = View { id: None, max_id, ..View::formatted(call, version)? };
    Ok(Reply { provisional, ..Reply::json(&view) })
}

pub(super) fn text(call: &Call<'_>, id: i32) -> ApiResult<Reply> {
    let VersionMatch { version, provisional } = find(call, id)?;
    Ok(Reply { provisional, ..view::text(call, version)? })
}

pub(super) fn subjects(call: &Call<'_>, id: i32) -> ApiResult<Reply> {
    call.list(visible(call, id)?.map(|version| &*version.subject).collect::<BTreeSet<_>>())
}

pub(super) fn versions(call: &Call<'_>, id: i32) -> ApiResult<Reply> {
    call.list(
        visible(call, id)?
            .map(|version| json!({"subject": *version.subject, "version": version.number})),
    )
}

pub(super) fn schema_by_guid(call: &Call<'_>, guid: Guid) -> ApiResult<Reply> {
    let version = readable(call, SchemaId::Guid(guid), call.state.versions_with_guid(guid))?;
    Ok(Reply::json(&View {
        subject: None,
        version: None,
        id: None,
        ..View::formatted(call, version)?
    }))
}

pub(super) fn ids_of_guid(call: &Call<'_>, guid: Guid) -> ApiResult<Reply> {
    readable(call, SchemaId::Guid(guid), call.state.versions_with_guid(guid))?;
    let ids = call.state.ids_with_guid(guid).filter(|(context, id)| {
        call.state
            .versions_with_id(context, *id)
            .any(|version| call.access.may_describe(&version.subject))
    });
    call.list(ids.map(|(context, id)| json!({"context": context, "id": id})))
}

struct VersionMatch<'a> {
    version: &'a Version,
    provisional: bool,
}

/// The `subject` parameter selects the context. The subject does not need to have the id.
fn find<'a>(call: &Call<'a>, id: i32) -> ApiResult<VersionMatch<'a>> {
    let hint = subject::qualify(call.context(), call.request.parameter("subject").unwrap_or(""));
    let named = !subject::is_context(&hint);
    let hinted = named.then(|| call.state.schema_in_subject(&hint, SchemaId::Number(id))).flatten();
    let hinted = hinted.map(|schema| schema.version);
    let hint = call.state.resolve_alias(&hint);
    let context = hinted.map_or_else(|| subject::context(&hint), Version::context);
    let versions = hinted.into_iter().chain(call.state.versions_with_id(context, id));
    let version = readable(call, SchemaId::Number(id), versions)?;
    let provisional = named
        && subject::context(&hint) == DEFAULT_CONTEXT
        && hinted.is_none_or(|version| *version.subject != hint);
    Ok(VersionMatch { version, provisional })
}

fn readable<'a>(
    call: &Call<'a>,
    id: SchemaId,
    versions: impl Iterator<Item = &'a Version>,
) -> ApiResult<&'a Version> {
    let mut versions = versions.peekable();
    if versions.peek().is_none() {
        return Err(ErrorCode::SchemaNotFound.error(format!("Schema {id} not found.")));
    }
    call.access.first_readable(call.state, versions).ok_or_else(|| {
        ErrorCode::Forbidden
            .error(format!("Not authorized: this needs Describe on a topic that uses schema {id}."))
    })
}

fn visible<'a>(call: &Call<'a>, id: i32) -> ApiResult<impl Iterator<Item = &'a Version>> {
    let versions = call.state.versions_with_id(find(call, id)?.version.context(), id);
    Ok(versions.filter(|version| {
        call.includes_version(version) && call.access.may_describe(&version.subject)
    }))
}
