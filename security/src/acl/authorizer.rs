//! The authorizer, and the index of a cluster's ACLs that it searches.
//!
//! Finds the ACLs for a resource and applies their precedence, like Kafka's `StandardAuthorizerData`.
//! Decisions are not cached.
//! Invariants: a deny ACL overrides every allow ACL. A request that no ACL allows is denied, unless the
//! resource has no ACLs and `allow.everyone.if.no.acl.found` is set.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use super::{Acl, Operation, PatternKind, Permission, ResourceKind, WILDCARD};
use crate::address::{self, Network};
use crate::principal::{GROUP, Principal, USER};

/// ACLs indexed by resource.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct AclSet {
    literal: ByResource,
    prefixed: ByResource,
    len: usize,
}

type ByResource = BTreeMap<ResourceKind, BTreeMap<String, BTreeSet<Acl>>>;

/// An operation that a principal attempts on a resource.
#[derive(Clone, Copy, Debug)]
pub struct AccessRequest<'a> {
    pub principal: &'a Principal,
    /// The client's address as text.
    pub host: &'a str,
    pub operation: Operation,
    pub resource: ResourceKind,
    pub name: &'a str,
}

/// The rule that decided a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule<'a> {
    SuperUser,
    /// `super.users` has this group of the principal.
    SuperGroup(&'a str),
    Acl(&'a Acl),
    /// The resource has ACLs, but none matches the request.
    NoMatch,
    /// The resource has no ACLs.
    NoAcl,
}

impl<'a> Rule<'a> {
    /// The group through which the rule applies, if any.
    #[must_use]
    pub fn group(self) -> Option<&'a str> {
        match self {
            Self::SuperGroup(group) => Some(group),
            Self::Acl(acl) => acl.group(),
            Self::SuperUser | Self::NoMatch | Self::NoAcl => None,
        }
    }
}

/// An authorization result and its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessDecision<'a> {
    pub allowed: bool,
    pub rule: Rule<'a>,
}

/// Authorizes requests according to the broker's settings and a set of ACLs.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Authorizer {
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_without_acl: bool,
}

impl AclSet {
    /// Adds an ACL. Returns false if it already exists.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let names = self.by_pattern_mut(acl.pattern).entry(acl.resource).or_default();
        let added = names.entry(acl.name.clone()).or_default().insert(acl);
        self.len += usize::from(added);
        added
    }

    /// Removes an ACL. Returns false if it does not exist.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let all = self.by_pattern_mut(acl.pattern);
        let Some(names) = all.get_mut(&acl.resource) else { return false };
        let Some(acls) = names.get_mut(&acl.name) else { return false };
        let removed = acls.remove(acl);
        if acls.is_empty() {
            names.remove(&acl.name);
        }
        if names.is_empty() {
            all.remove(&acl.resource);
        }
        self.len -= usize::from(removed);
        removed
    }

    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let names = self.by_pattern(acl.pattern).get(&acl.resource);
        names.and_then(|names| names.get(&acl.name)).is_some_and(|acls| acls.contains(acl))
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let all = [&self.literal, &self.prefixed].into_iter();
        all.flat_map(BTreeMap::values).flat_map(BTreeMap::values).flatten()
    }

    fn by_pattern(&self, pattern: PatternKind) -> &ByResource {
        match pattern {
            PatternKind::Literal => &self.literal,
            PatternKind::Prefixed => &self.prefixed,
        }
    }

    fn by_pattern_mut(&mut self, pattern: PatternKind) -> &mut ByResource {
        match pattern {
            PatternKind::Literal => &mut self.literal,
            PatternKind::Prefixed => &mut self.prefixed,
        }
    }

    /// The literal, wildcard and prefixed ACLs that apply to a resource.
    fn for_resource<'a>(
        &'a self,
        kind: ResourceKind,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Acl> {
        let literal = self.literal.get(&kind);
        let exact = literal.and_then(|names| names.get(name));
        let wildcard = literal.filter(|_| name != WILDCARD).and_then(|names| names.get(WILDCARD));
        let prefixes = self.prefixed.get(&kind).map(|names| Prefixes {
            names,
            name,
            up_to: Some(Bound::Included(name)),
        });
        let literal = exact.into_iter().chain(wildcard);
        literal.chain(prefixes.into_iter().flatten()).flatten()
    }
}

/// Iterates over the entries whose keys are prefixes of `name`, longest first.
struct Prefixes<'a> {
    names: &'a BTreeMap<String, BTreeSet<Acl>>,
    name: &'a str,
    up_to: Option<Bound<&'a str>>,
}

impl<'a> Iterator for Prefixes<'a> {
    type Item = &'a BTreeSet<Acl>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let below = (Bound::Unbounded, self.up_to.take()?);
            let (found, acls) = self.names.range::<str, _>(below).next_back()?;
            if self.name.starts_with(found.as_str()) {
                self.up_to = Some(Bound::Excluded(found));
                return Some(acls);
            }
            // No remaining match is longer than the common prefix of the two names.
            self.up_to = Some(Bound::Included(common_prefix(self.name, found)));
        }
    }
}

fn common_prefix<'a>(name: &'a str, other: &str) -> &'a str {
    let mismatch = name.char_indices().zip(other.chars()).find(|((_, a), b)| a != b);
    let end = mismatch.map_or_else(|| name.len().min(other.len()), |((at, _), _)| at);
    &name[..end]
}

impl Authorizer {
    /// The rule that makes the principal a super user, if there is one.
    #[must_use]
    pub fn super_user_rule<'a>(&self, principal: &'a Principal) -> Option<Rule<'a>> {
        if principal.groups.is_empty() {
            return self.super_users.contains(principal).then_some(Rule::SuperUser);
        }
        if self.super_users.contains(&principal.without_groups()) {
            return Some(Rule::SuperUser);
        }
        let mut groups = self.super_users.iter().filter(|entry| entry.kind == GROUP);
        groups
            .find_map(|entry| principal.groups.get(&entry.name))
            .map(|group| Rule::SuperGroup(group))
    }

    /// Authorizes a request, and returns the deciding rule with the result.
    #[must_use]
    pub fn authorize<'a>(
        &self,
        acls: &'a AclSet,
        request: AccessRequest<'a>,
    ) -> AccessDecision<'a> {
        if let Some(rule) = self.super_user_rule(request.principal) {
            return AccessDecision { allowed: true, rule };
        }
        let (mut has_acls, mut allowed_by) = (false, None);
        let client = Client::from_request(&request);
        for acl in acls.for_resource(request.resource, request.name) {
            has_acls = true;
            if !client.matches(acl) || !covers_operation(acl, request.operation) {
                continue;
            }
            if acl.permission == Permission::Deny {
                return AccessDecision { allowed: false, rule: Rule::Acl(acl) };
            }
            allowed_by = allowed_by.or(Some(acl));
        }
        match allowed_by {
            Some(acl) => AccessDecision { allowed: true, rule: Rule::Acl(acl) },
            None if has_acls => AccessDecision { allowed: false, rule: Rule::NoMatch },
            None => AccessDecision { allowed: self.allow_without_acl, rule: Rule::NoAcl },
        }
    }

    /// Whether the operation is allowed on at least one resource of the type (`authorizeByResourceType`,
    /// KIP-679).
    #[must_use]
    pub fn allows_any(&self, acls: &AclSet, request: AccessRequest<'_>) -> bool {
        // Checking a name without ACLs covers super users and `allow.everyone.if.no.acl.found`.
        if self.authorize(acls, AccessRequest { name: "hardcode", ..request }).allowed {
            return true;
        }
        let client = Client::from_request(&request);
        let applies = |acl: &&Acl| {
            acl.resource == request.resource
                && client.matches(acl)
                && (acl.operation == request.operation || acl.operation == Operation::All)
        };
        let (denied, allowed): (Vec<&Acl>, Vec<&Acl>) =
            acls.iter().filter(applies).partition(|acl| acl.permission == Permission::Deny);
        let covers = |deny: &Acl, allow: &Acl| match (deny.pattern, allow.pattern) {
            (PatternKind::Prefixed, _) => allow.name.starts_with(&deny.name),
            (PatternKind::Literal, PatternKind::Literal) => deny.name == allow.name,
            (PatternKind::Literal, PatternKind::Prefixed) => false,
        };
        if denied.iter().any(|deny| is_wildcard(deny)) {
            return false;
        }
        allowed
            .iter()
            .any(|allow| is_wildcard(allow) || !denied.iter().any(|deny| covers(deny, allow)))
    }
}

/// Whether the ACL applies to every resource of its type.
fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern == PatternKind::Literal && acl.name == WILDCARD
}

/// The principal and source address of a request.
struct Client<'a> {
    principal: &'a Principal,
    host: &'a str,
    address: Option<IpAddr>,
}

impl<'a> Client<'a> {
    fn from_request(request: &AccessRequest<'a>) -> Self {
        let &AccessRequest { principal, host, .. } = request;
        Self { principal, host, address: address::parse(host) }
    }

    fn matches(&self, acl: &Acl) -> bool {
        let Some((kind, name)) = acl.principal.split_once(':') else { return false };
        let is_any_user = kind == USER && name == WILDCARD;
        let groups = &self.principal.groups;
        let is_member =
            !groups.is_empty() && kind == GROUP && (name == WILDCARD || groups.contains(name));
        (is_any_user || is_member || (kind == self.principal.kind && name == self.principal.name))
            && self.matches_host(&acl.host)
    }

    /// Whether the client's address matches an ACL's host, in any notation.
    fn matches_host(&self, host: &str) -> bool {
        if host == WILDCARD || host == self.host {
            return true;
        }
        let Some(address) = self.address else { return false };
        match Network::parse(host) {
            Ok(network) => network.contains(address),
            Err(_) => address::parse(host) == Some(address),
        }
    }
}

/// Whether the ACL applies to an operation. Some allowed operations imply Describe or `DescribeConfigs`. A
/// denied operation implies no other.
fn covers_operation(acl: &Acl, wanted: Operation) -> bool {
    use Operation as O;
    if acl.operation == O::All || acl.operation == wanted {
        return true;
    }
    acl.permission == Permission::Allow
        && match wanted {
            O::Describe => matches!(acl.operation, O::Read | O::Write | O::Delete | O::Alter),
            O::DescribeConfigs => acl.operation == O::AlterConfigs,
            _ => false,
        }
}

#[cfg(test)]
mod tests;
