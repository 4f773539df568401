//! One client's permissions, with a cache of authorization decisions.
//!
//! [`Permissions`] is valid as long as the ACLs it was built from. It does not modify ACLs.
//! Invariant: a cached decision equals the one that the ACLs would give.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use ottla_security::Principal;
use ottla_security::acl::{
    AccessDecision, AccessRequest, AclSet, Authorizer, CLUSTER_NAME, Operation, ResourceKind,
};
use parking_lot::Mutex;

/// The cache is cleared at this size. A client that lists all resources causes a check for each.
const CACHE_ENTRIES_MAX: usize = 10_000;
/// The limit on cached name bytes. Enough for a full cache of the longest topic names.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// One authorization decision, for auditing.
#[derive(Debug)]
pub struct AuditEvent<'a> {
    pub query: AccessRequest<'a>,
    pub verdict: AccessDecision<'a>,
}

/// Receives every uncached decision. Decisions on mutating operations are reported for every request.
pub trait Audit: Send + Sync + fmt::Debug {
    fn record(&self, event: &AuditEvent<'_>);

    /// Whether to audit super users too. Otherwise their checks are skipped.
    fn includes_super_users(&self) -> bool {
        false
    }
}

/// The permissions of one client.
#[derive(Debug)]
pub struct Permissions {
    principal: Arc<Principal>,
    host: String,
    authorizer: Arc<Authorizer>,
    acls: Arc<AclSet>,
    audit: Option<Arc<dyn Audit>>,
    is_super: bool,
    /// Whether the client is a super user that is not audited.
    skips_checks: bool,
    cache: Mutex<DecisionCache>,
}

#[derive(Debug, Default)]
struct DecisionCache {
    by_name: HashMap<(Operation, ResourceKind), HashMap<String, Decision>>,
    count: usize,
    /// The total length of the cached names.
    bytes: usize,
    /// Counts the client's requests.
    request: u64,
}

#[derive(Clone, Copy, Debug)]
struct Decision {
    allowed: bool,
    /// The last request in which the decision was audited.
    audited_in: Option<u64>,
}

impl Permissions {
    #[must_use]
    pub fn new(
        principal: Arc<Principal>,
        host: String,
        authorizer: Arc<Authorizer>,
        acls: Arc<AclSet>,
        audit: Option<Arc<dyn Audit>>,
    ) -> Self {
        let is_super = authorizer.super_user_rule(&principal).is_some();
        let skips_checks =
            is_super && !audit.as_ref().is_some_and(|audit| audit.includes_super_users());
        let cache = Mutex::default();
        Self { principal, host, authorizer, acls, audit, is_super, skips_checks, cache }
    }

    /// Whether these permissions were built from this authorizer and these ACLs.
    #[must_use]
    pub fn is_current(&self, authorizer: &Arc<Authorizer>, acls: &Arc<AclSet>) -> bool {
        Arc::ptr_eq(&self.acls, acls) && Arc::ptr_eq(&self.authorizer, authorizer)
    }

    /// Whether the client is a super user.
    #[must_use]
    pub const fn is_super_user(&self) -> bool {
        self.is_super
    }

    /// Whether checks can be skipped, because the client is a super user that is not audited.
    #[must_use]
    pub const fn skips_checks(&self) -> bool {
        self.skips_checks
    }

    /// Marks the start of the client's next request.
    pub(crate) fn begin_request(&self) {
        self.cache.lock().request += 1;
    }

    #[must_use]
    pub fn may(&self, operation: Operation, resource: ResourceKind, name: &str) -> bool {
        self.decide(operation, resource, name, self.audit.as_deref())
    }

    fn decide(
        &self,
        operation: Operation,
        resource: ResourceKind,
        name: &str,
        audit: Option<&dyn Audit>,
    ) -> bool {
        if self.skips_checks || (self.is_super && audit.is_none()) {
            return true;
        }
        let key = (operation, resource);
        let (cached, request) = {
            let cache = self.cache.lock();
            (cache.by_name.get(&key).and_then(|names| names.get(name).copied()), cache.request)
        };
        let is_audited = |audited_in: u64| audited_in == request || !operation.is_admin_change();
        if let Some(cached) =
            cached.filter(|entry| audit.is_none() || entry.audited_in.is_some_and(is_audited))
        {
            return cached.allowed;
        }
        let query = self.query(operation, resource, name);
        let verdict = self.authorizer.authorize(&self.acls, query);
        if let Some(audit) = audit {
            audit.record(&AuditEvent { query, verdict });
        }
        let mut cache = self.cache.lock();
        if cache.count >= CACHE_ENTRIES_MAX || cache.bytes + name.len() > CACHE_BYTES_MAX {
            *cache = DecisionCache { request: cache.request, ..DecisionCache::default() };
        }
        let names = cache.by_name.entry(key).or_default();
        let decision = Decision { allowed: verdict.allowed, audited_in: audit.map(|_| request) };
        let is_new = names.insert(name.to_owned(), decision).is_none();
        if is_new {
            cache.count += 1;
            cache.bytes += name.len();
        }
        verdict.allowed
    }

    #[must_use]
    pub fn may_topic(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceKind::Topic, name)
    }

    #[must_use]
    pub fn may_group(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceKind::Group, name)
    }

    #[must_use]
    pub fn may_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Cluster, CLUSTER_NAME)
    }

    /// Checks a cluster permission that the request can do without. Its absence is not audited as a denial.
    pub(crate) fn may_cluster_optional(&self, operation: Operation) -> bool {
        self.decide(operation, ResourceKind::Cluster, CLUSTER_NAME, None)
            && self.may_cluster(operation)
    }

    /// Whether the operation is allowed on the cluster or else on the topic. Either way the audit log names
    /// the topic.
    #[must_use]
    pub fn may_cluster_or_topic(&self, operation: Operation, name: &str) -> bool {
        if !self.may_cluster_optional(operation) {
            return self.may_topic(operation, name);
        }
        self.audit_topic(operation, name, (operation, ResourceKind::Cluster, CLUSTER_NAME));
        true
    }

    /// Audits an operation on a topic that another permission decided. The decision is not cached, because it
    /// holds for one API only: Delete on the cluster allows DeleteTopics, but not DeleteRecords.
    pub(crate) fn audit_topic(
        &self,
        operation: Operation,
        topic: &str,
        (checked, resource, name): (Operation, ResourceKind, &str),
    ) {
        let Some(audit) = self.audit.as_ref().filter(|_| !self.skips_checks) else { return };
        let verdict = self.authorizer.authorize(&self.acls, self.query(checked, resource, name));
        let query = self.query(operation, ResourceKind::Topic, topic);
        audit.record(&AuditEvent { query, verdict });
    }

    /// Whether the operation is allowed on any resource of this kind.
    #[must_use]
    pub fn may_any(&self, operation: Operation, resource: ResourceKind) -> bool {
        self.authorizer.allows_any(&self.acls, self.query(operation, resource, ""))
    }

    /// Filters a bit set of operations (KIP-430) to the allowed ones. Not audited, because the client has not
    /// attempted them.
    #[must_use]
    pub fn authorized_operations(
        &self,
        operations: i32,
        resource: ResourceKind,
        name: &str,
    ) -> i32 {
        let denied = Operation::ALL.iter().filter(|operation| {
            let bit = 1 << operation.id();
            operations & bit != 0 && !self.decide(**operation, resource, name, None)
        });
        denied.fold(operations, |left, operation| left & !(1 << operation.id()))
    }

    fn query<'a>(
        &'a self,
        operation: Operation,
        resource: ResourceKind,
        name: &'a str,
    ) -> AccessRequest<'a> {
        AccessRequest { principal: &self.principal, host: &self.host, operation, resource, name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_by_name_bytes() {
        let (authorizer, acls) = (Arc::new(Authorizer::default()), Arc::new(AclSet::default()));
        let ann = Arc::new(Principal::user("ann"));
        let permissions = Permissions::new(ann, "::1".to_owned(), authorizer, acls, None);
        for number in 0..1_000 {
            let name = format!("{number:0>30000}");
            assert!(!permissions.may_group(Operation::Describe, &name));
            let cache = permissions.cache.lock();
            let held: usize = cache.by_name.values().flat_map(HashMap::keys).map(String::len).sum();
            assert_eq!(held, cache.bytes);
            assert!(held <= CACHE_BYTES_MAX);
        }
    }
}
