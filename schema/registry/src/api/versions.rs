//! Reads under `/subjects/S`: the list of versions, one version, and the schemas that reference it.

use std::collections::BTreeSet;

use super::call::{Call, Reply};
use crate::content::Version;
use crate::error::{ApiError, ApiResult};
use crate::permission::Operation;
use crate::request::Selector;

pub(super) fn list(call: &Call<'_>) -> ApiResult<Reply> {
    call.require(Operation::Describe)?;
    call.require_subject()?;
    call.list(
        call.state
            .versions(call.subject)
            .filter(|version| call.includes_version(version))
            .map(|version| version.number),
    )
}

pub(super) fn find<'a>(call: &Call<'a>, selector: Selector) -> ApiResult<&'a Version> {
    let found = call.state.search_path(call.subject).find_map(|subject| {
        call.select(&subject, selector).filter(|version| call.includes_version(version))
    });
    if let Some(version) = call.access.first_readable(call.state, found) {
        return Ok(version);
    }
    // A caller without the permission does not learn whether the version exists.
    call.require(Operation::Describe)?;
    call.require_subject()?;
    Err(ApiError::no_version(call.subject, selector))
}

/// The newest version with every `key` and `value` of the query among its properties.
pub(super) fn find_by_metadata<'a>(call: &Call<'a>) -> ApiResult<&'a Version> {
    call.require(Operation::Describe)?;
    call.require_subject()?;
    let found = call.state.versions(call.subject).rfind(|version| {
        let mut wanted = call.request.parameters("key").zip(call.request.parameters("value"));
        call.includes_version(version)
            && wanted.all(|(key, value)| version.content.property(key) == Some(value))
    });
    found.ok_or_else(|| ApiError::no_schema(call.subject))
}

pub(super) fn referenced_by(call: &Call<'_>, selector: Selector) -> ApiResult<Reply> {
    let referrers = call.state.referrers(find(call, selector)?);
    let visible = referrers.filter(|version| {
        call.includes_version(version) && call.access.may_describe(&version.subject)
    });
    call.list(visible.map(|version| version.id).collect::<BTreeSet<_>>())
}
