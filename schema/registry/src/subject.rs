//! Subject names, and their qualification with a context as in `:.eu:orders-value`.
//!
//! A canonical name omits the default context. A *scope* is what a config or mode applies to: a subject, or
//! a whole context, which is written as its subject with the empty name.

use crate::error::{ApiResult, ErrorCode};
use crate::limits;

/// The context of unqualified subjects.
pub const DEFAULT_CONTEXT: &str = ".";

/// The scope whose settings every context falls back to.
pub(crate) const GLOBAL_SCOPE: &str = ":.__GLOBAL:";

/// Stands for every context in a `subjectPrefix`.
pub(crate) const ANY_CONTEXT: &str = ":*:";

/// The reserved subject whose config record holds a context's highest id.
pub(crate) const HIGHEST_ID: &str = "__ottla_highest_id";

/// Returns the context and the unqualified name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(crate) fn context(subject: &str) -> &str {
    split(subject).0
}

pub(crate) fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// The canonical name of `subject`, which is in `context` unless it names its own.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    let (context, name) =
        if subject.starts_with(":.") { split(subject) } else { (context, subject) };
    // Dropping the default context from `:.::.eu:s` would move the subject to another one.
    if context == DEFAULT_CONTEXT && !name.starts_with(":.") {
        name.to_owned()
    } else {
        format!(":{context}:{name}")
    }
}

/// The topic whose ACLs govern a subject. There is only one, so that a DENY on it cannot be bypassed.
pub(crate) fn topic(subject: &str) -> &str {
    let name = split(subject).1;
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(name)
}

/// Checks that a scope may get a config or a mode.
pub(crate) fn check_scope(scope: &str) -> ApiResult<()> {
    let name = split(scope).1;
    let problem = if scope.len() > limits::SUBJECT_BYTES {
        format!("has {} bytes, and the limit is {}", scope.len(), limits::SUBJECT_BYTES)
    } else if scope.contains(char::is_control) {
        "contains a control character".to_owned()
    } else if matches!(name, "__GLOBAL" | "__EMPTY" | HIGHEST_ID)
        || name.starts_with(ANY_CONTEXT)
        || (scope.starts_with(GLOBAL_SCOPE) && !name.is_empty())
    {
        format!("'{scope}' is reserved")
    } else {
        return Ok(());
    };
    Err(ErrorCode::InvalidSubject.error(format!("The subject name {problem}. Choose another.")))
}

/// Checks that a subject may get a version.
pub(crate) fn check(subject: &str) -> ApiResult<()> {
    if is_context(subject) {
        return Err(ErrorCode::InvalidSubject.error("The subject name is empty."));
    }
    check_scope(subject)
}
