//! Maps subjects and contexts to the broker's ACL resources, and decides which versions a caller may read.
//!
//! `T-key` and `T-value` have the ACLs of topic `T`, in every context. Any other subject has those of a topic
//! with its name, and a whole context has those of the cluster.

use std::collections::BTreeSet;

use crate::content::Version;
use crate::error::{ApiError, ApiResult, ErrorCode};
use crate::state::State;
use crate::subject;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Describe,
    Write,
    Delete,
    AlterConfigs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
}

/// A question to the broker's authorizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission<'a> {
    pub operation: Operation,
    pub resource: Resource<'a>,
}

fn resource(scope: &str) -> Resource<'_> {
    if subject::is_context(scope) {
        Resource::Cluster
    } else {
        Resource::Topic(subject::topic(scope))
    }
}

/// The caller's permissions.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a>(pub(crate) &'a dyn Fn(Permission<'_>) -> bool);

impl Access<'_> {
    pub(crate) fn may_describe(self, scope: &str) -> bool {
        self.0(Permission { operation: Operation::Describe, resource: resource(scope) })
    }

    pub(crate) fn require(self, operation: Operation, scope: &str) -> ApiResult<()> {
        let allowed = self.0(Permission { operation, resource: resource(scope) });
        if allowed { Ok(()) } else { Err(denied(operation, scope)) }
    }

    /// An import chooses ids, which all subjects share.
    pub(crate) fn require_import(self) -> ApiResult<()> {
        self.require(Operation::AlterConfigs, "")
    }

    /// The first of `versions` that the caller may describe, or else one that a readable version references:
    /// a consumer cannot decode records without the references of their schema.
    pub(crate) fn first_readable<'s>(
        self,
        state: &'s State,
        versions: impl IntoIterator<Item = &'s Version>,
    ) -> Option<&'s Version> {
        let mut hidden = Vec::new();
        for version in versions {
            if self.may_describe(&version.subject) {
                return Some(version);
            }
            hidden.push(version);
        }
        let mut seen = BTreeSet::new();
        hidden.into_iter().find(|version| {
            let mut pending = vec![*version];
            while let Some(next) = pending.pop() {
                for referrer in state.referrers(next).filter(|version| seen.insert(version.key())) {
                    if self.may_describe(&referrer.subject) {
                        return true;
                    }
                    pending.push(referrer);
                }
            }
            false
        })
    }
}

fn denied(operation: Operation, scope: &str) -> ApiError {
    let resource = match resource(scope) {
        Resource::Cluster => "the cluster".to_owned(),
        Resource::Topic(topic) => format!("topic '{topic}'"),
    };
    ErrorCode::Forbidden.error(format!("Not authorized: this needs {operation:?} on {resource}."))
}
