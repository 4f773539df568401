//! `GET /subjects`, `/schemas` and `/contexts`. Lists are filtered by permission before they are paged.

use super::call::{Call, Reply};
use super::view::View;
use crate::error::{ApiResult, ErrorCode};
use crate::http::Response;
use crate::limits;
use crate::subject::{self, ANY_CONTEXT, DEFAULT_CONTEXT};

pub(super) fn subjects(call: &Call<'_>) -> ApiResult<Reply> {
    let deleted_only = call.request.flag("deletedOnly");
    let deleted = deleted_only || call.request.flag("deleted");
    let default_prefix = if call.request.context.is_some() { "" } else { ANY_CONTEXT };
    let names = matching(call, default_prefix);
    call.list(names.filter(|name| if call.state.is_live(name) { !deleted_only } else { deleted }))
}

pub(super) fn schemas(call: &Call<'_>) -> ApiResult<Reply> {
    let latest_only = call.request.flag("latestOnly");
    let versions = matching(call, "").flat_map(|name| {
        let mut shown = call.state.versions(name).filter(|version| call.includes_version(version));
        let latest = shown.next_back();
        shown.take_while(|_| !latest_only).chain(latest)
    });
    let mut body = b"[".to_vec();
    for (index, version) in call.request.page(versions)?.into_iter().enumerate() {
        body.extend((index > 0).then_some(b','));
        body.extend(Response::json(&View::stored(version)).body);
        if body.len() > limits::LIST_BYTES {
            return Err(ErrorCode::Unprocessable.error(format!(
                "The list exceeds {} bytes. Read it in pages, with offset and limit={index}.",
                limits::LIST_BYTES
            )));
        }
    }
    body.push(b']');
    Ok(Response::ok(body).into())
}

pub(super) fn contexts(call: &Call<'_>) -> ApiResult<Reply> {
    let existing =
        call.state.named_contexts().filter(|(_, context)| context.declared || !context.is_empty());
    let visible = existing.map(|(name, _)| name).filter(|name| {
        let scope = subject::qualify(name, "");
        call.access.may_describe(&scope)
            || call.state.subjects_in(&scope).any(|subject| call.access.may_describe(subject))
    });
    let prefix = call.request.parameter("contextPrefix").unwrap_or_default();
    call.list([DEFAULT_CONTEXT].into_iter().chain(visible).filter(|name| name.starts_with(prefix)))
}

/// The subjects that match `subjectPrefix` and that the caller may describe.
fn matching<'a>(call: &Call<'a>, default_prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let prefix = call.request.parameter("subjectPrefix").unwrap_or(default_prefix);
    let unqualified = prefix.strip_prefix(ANY_CONTEXT);
    let in_any_context = unqualified.filter(|_| call.request.context.is_none());
    let qualified = subject::qualify(call.context(), unqualified.unwrap_or(prefix));
    let names = call.state.subjects(if in_any_context.is_some() {
        String::new()
    } else {
        qualified.clone()
    });
    names
        .filter(move |name| match in_any_context {
            Some(prefix) => subject::split(name).1.starts_with(prefix),
            None => subject::context(name) == subject::context(&qualified),
        })
        .filter(|name| call.access.may_describe(name))
}
