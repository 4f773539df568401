//! Collects the topics, groups and transactional ids that a request names.
//!
//! The rules in `ottla_authorization` know where each API has its names, so this module needs no list of
//! APIs.

use std::sync::Arc;

use ottla_authorization::{Audit, Permissions};
use ottla_security::Principal;
use ottla_security::acl::{
    Acl, AclSet, Authorizer, Operation, PatternKind, Permission, ResourceKind, WILDCARD,
};
use parking_lot::Mutex;

/// The resources that a request names, in request order and without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    pub topics: Vec<TopicNames>,
    pub groups: Vec<String>,
    pub transactions: Vec<String>,
}

/// A topic, with its partitions if the request is Produce or Fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicNames {
    pub name: String,
    pub partitions: Vec<i32>,
}

/// Records the resource name of every authorization check.
#[derive(Debug, Default)]
pub(crate) struct NameCollector(Mutex<Names>);

impl NameCollector {
    pub(crate) fn take(&self) -> Names {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Audit for NameCollector {
    fn record(&self, event: &ottla_authorization::AuditEvent<'_>) {
        let (kind, name) = (event.query.resource, event.query.name);
        let mut names = self.0.lock();
        let list = match kind {
            ResourceKind::Topic => {
                if names.topics.iter().all(|topic| topic.name != name) {
                    let name = name.to_owned();
                    names.topics.push(TopicNames { name, partitions: Vec::new() });
                }
                return;
            }
            ResourceKind::Group => &mut names.groups,
            ResourceKind::TransactionalId => &mut names.transactions,
            _ => return,
        };
        if !list.iter().any(|known| known == name) {
            list.push(name.to_owned());
        }
    }
}

/// Permissions that allow everything except on the `denied` resources. `None` allows nothing.
pub(crate) fn permissions_except(
    denied: Option<&[(ResourceKind, &str)]>,
    audit: Option<Arc<dyn Audit>>,
) -> Arc<Permissions> {
    let mut acls = AclSet::default();
    for (resource, name) in denied.unwrap_or_default() {
        acls.insert(Acl {
            resource: *resource,
            name: (*name).to_owned(),
            pattern: PatternKind::Literal,
            principal: "User:*".to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::All,
            permission: Permission::Deny,
        });
    }
    let authorizer = Authorizer { allow_without_acl: denied.is_some(), ..Authorizer::default() };
    let principal = Arc::new(Principal::anonymous());
    Arc::new(Permissions::new(
        principal,
        String::new(),
        Arc::new(authorizer),
        Arc::new(acls),
        audit,
    ))
}
