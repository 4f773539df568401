//! Soft and permanent deletion of versions and subjects, and deletion of contexts.
//!
//! Invariant: a version is never deleted permanently while another one references it.

use std::collections::BTreeSet;

use super::call::{Call, Reply};
use crate::batch::Batch;
use crate::content::Version;
use crate::error::{ApiError, ApiResult, ErrorCode};
use crate::http::Response;
use crate::permission::Operation;
use crate::record::{Key, Record};
use crate::request::Selector;

const DELETE_SOFTLY: &str = "Delete it without permanent=true first";
const DELETE_PERMANENTLY: &str = "Add permanent=true to delete it permanently";

pub(super) fn subject(call: &Call<'_>) -> ApiResult<Reply> {
    let last = check_subject(call)?;
    let mut versions: Vec<_> = call.state.versions(call.subject).collect();
    let mut batch = call.batch();
    let how = match (call.request.flag("permanent"), call.state.is_live(call.subject)) {
        (true, true) => {
            let problem = format!("is not soft-deleted. {DELETE_SOFTLY}");
            return Err(call.error(ErrorCode::SubjectNotSoftDeleted, &problem));
        }
        (false, false) => {
            let problem = format!("is already soft-deleted. {DELETE_PERMANENTLY}");
            return Err(call.error(ErrorCode::SubjectSoftDeleted, &problem));
        }
        (true, false) => {
            hard_delete(call, &versions, &mut batch)?;
            delete_settings(call, &mut batch);
            "permanent"
        }
        (false, true) => {
            versions.retain(|version| !version.deleted);
            check_unreferenced(call, &versions)?;
            batch.soft_delete_subject(last);
            "soft"
        }
    };
    let numbers: Vec<_> = versions.iter().map(|version| version.number).collect();
    Ok(Reply::json(&numbers).after(batch, format!("versions up to {}, {how}", last.number)))
}

pub(super) fn version(call: &Call<'_>, selector: Selector) -> ApiResult<Reply> {
    let last = check_subject(call)?;
    let version = call
        .select(call.subject, selector)
        .or_else(|| (selector == Selector::Latest).then_some(last))
        .ok_or_else(|| ApiError::no_version(call.subject, selector))?;
    let number = version.number;
    let mut batch = call.batch();
    let how = match (call.request.flag("permanent"), version.deleted) {
        (true, false) => {
            let problem = format!("version {number} is not soft-deleted. {DELETE_SOFTLY}");
            return Err(call.error(ErrorCode::VersionNotSoftDeleted, &problem));
        }
        (false, true) => {
            let problem = format!("version {number} is already soft-deleted. {DELETE_PERMANENTLY}");
            return Err(call.error(ErrorCode::VersionSoftDeleted, &problem));
        }
        (true, true) => {
            hard_delete(call, &[version], &mut batch)?;
            if call.state.versions(call.subject).nth(1).is_none() {
                delete_settings(call, &mut batch);
            }
            "permanent"
        }
        (false, false) => {
            check_unreferenced(call, &[version])?;
            batch.push(Record::version(&version.soft_deleted()));
            "soft"
        }
    };
    Ok(Reply::json(&number).after(batch, format!("version {number}, id {}, {how}", version.id)))
}

pub(super) fn context(call: &Call<'_>) -> ApiResult<Reply> {
    call.require(Operation::AlterConfigs)?;
    if call.state.context(call.context()).is_some_and(|context| !context.is_empty()) {
        let problem = "is not empty. Delete its subjects permanently first";
        return Err(call.error(ErrorCode::ContextNotEmpty, problem));
    }
    let mut batch = call.batch();
    batch.delete(&Key::Context(call.context().to_owned()));
    Ok(Reply::from(Response { status: 204, ..Response::ok("") }).after(batch, ""))
}

/// Adds the tombstones of soft-deleted versions.
pub(super) fn hard_delete(
    call: &Call<'_>,
    versions: &[&Version],
    batch: &mut Batch<'_>,
) -> ApiResult<()> {
    check_unreferenced(call, versions)?;
    versions.iter().rev().for_each(|version| batch.delete(&Key::of(version)));
    Ok(())
}

/// Returns the subject's last version.
fn check_subject<'a>(call: &Call<'a>) -> ApiResult<&'a Version> {
    call.require(Operation::Delete)?;
    call.require_writable()?;
    call.state.versions(call.subject).next_back().ok_or_else(|| ApiError::no_subject(call.subject))
}

fn delete_settings(call: &Call<'_>, batch: &mut Batch<'_>) {
    batch.delete(&Key::Mode(call.subject.to_owned()));
    batch.delete(&Key::Config(call.subject.to_owned()));
}

/// A soft-deleted referrer prevents only a permanent deletion. References among `versions` do not count.
fn check_unreferenced(call: &Call<'_>, versions: &[&Version]) -> ApiResult<()> {
    let keys: BTreeSet<_> = versions.iter().map(|version| version.key()).collect();
    for version in versions {
        let mut others = call.state.referrers(version).filter(|other| !keys.contains(&other.key()));
        let Some(referrer) = others.find(|other| version.deleted || !other.deleted) else {
            continue;
        };
        let name = if call.access.may_describe(&referrer.subject) {
            format!("version {} of '{}'", referrer.number, referrer.subject)
        } else {
            "another subject".to_owned()
        };
        let how = if version.deleted { " permanently" } else { "" };
        return Err(ErrorCode::Referenced.error(format!(
            "Version {} of subject '{}' is referenced by {name}. Delete that{how} first.",
            version.number, version.subject
        )));
    }
    Ok(())
}
