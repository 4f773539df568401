//! Decides which changes of ACLs need consent when a plan prunes. It does no I/O.
//!
//! An account is locked out once it loses Alter on the cluster, because it can then repair no ACL. No request
//! tells a client its principal or its address, so every one that it may have is checked.

use std::collections::BTreeSet;

use ottla_security::acl::{
    AccessRequest, Acl, AclSet, Authorizer, CLUSTER_NAME, Operation, Permission, ResourceKind,
    Rule, WILDCARD,
};
use ottla_security::principal::{GROUP, Principal};

const LOCKS_OUT: &str = "can lock out the account that applies the files";
const LIFTS_DENY: &str = "lifts a deny";
const REMOVES_ALL: &str = "the files list no ACL for this principal";

/// The effect of all of a plan's ACL changes together.
pub(super) struct AclChange<'a> {
    authorizer: &'a Authorizer,
    after: AclSet,
    /// The principals that have an ACL in the files.
    listed: BTreeSet<&'a str>,
    /// The ACLs whose removal or creation takes Alter on the cluster from the account.
    locking_out: BTreeSet<Acl>,
}

impl<'a> AclChange<'a> {
    /// `account` is the principal that applies the files, if it is known.
    pub(super) fn new(
        (authorizer, account): (&'a Authorizer, Option<&Principal>),
        current: &BTreeSet<Acl>,
        declared: impl Iterator<Item = &'a Acl>,
        removed: impl Iterator<Item = &'a Acl>,
    ) -> Self {
        let mut before = AclSet::default();
        for acl in current {
            before.insert(acl.clone());
        }
        let (mut after, mut listed) = (before.clone(), BTreeSet::new());
        for acl in declared {
            after.insert(acl.clone());
            listed.insert(acl.principal.as_str());
        }
        for acl in removed {
            after.remove(acl);
        }
        let locking_out = locking_out((authorizer, account), &before, &after);
        Self { authorizer, after, listed, locking_out }
    }

    pub(super) fn creation_risk(&self, acl: &Acl) -> Option<&'static str> {
        self.locking_out.contains(acl).then_some(LOCKS_OUT)
    }

    pub(super) fn removal_risk(&self, acl: &Acl) -> Option<&'static str> {
        if self.locking_out.contains(acl) {
            Some(LOCKS_OUT)
        } else if acl.permission == Permission::Deny {
            Some(LIFTS_DENY)
        } else {
            (!self.listed.contains(acl.principal.as_str())).then_some(REMOVES_ALL)
        }
    }

    /// Whether this removed ACL leaves its resource without any, in a cluster that then allows everything.
    pub(super) fn opens_to_everyone(&self, acl: &Acl) -> bool {
        let request = AccessRequest {
            principal: &Principal::user(WILDCARD),
            host: WILDCARD,
            operation: acl.operation,
            resource: acl.resource,
            name: &acl.name,
        };
        self.authorizer.allow_without_acl
            && self.authorizer.authorize(&self.after, request).rule == Rule::NoAcl
    }
}

fn locking_out(
    (authorizer, account): (&Authorizer, Option<&Principal>),
    before: &AclSet,
    after: &AclSet,
) -> BTreeSet<Acl> {
    let on_cluster = before.iter().chain(after.iter());
    let on_cluster = Vec::from_iter(on_cluster.filter(|acl| acl.resource == ResourceKind::Cluster));
    let deciding =
        on_cluster.iter().filter(|acl| matches!(acl.operation, Operation::Alter | Operation::All));
    // The wildcard stands for a host or a user that no ACL names.
    let hosts =
        BTreeSet::from_iter(deciding.clone().map(|acl| acl.host.as_str()).chain([WILDCARD]));
    let principals = match account {
        Some(account) => BTreeSet::from([account.clone()]),
        None => {
            let named = deciding.filter_map(|acl| member(&acl.principal));
            named.chain([Principal::user(WILDCARD)]).collect()
        }
    };
    let mut causes = BTreeSet::new();
    for (principal, host) in
        principals.iter().flat_map(|one| hosts.iter().map(move |host| (one, *host)))
    {
        let (operation, resource) = (Operation::Alter, ResourceKind::Cluster);
        let request = AccessRequest { principal, host, operation, resource, name: CLUSTER_NAME };
        let (old, new) =
            (authorizer.authorize(before, request), authorizer.authorize(after, request));
        match (old.rule, new.rule) {
            _ if !old.allowed || new.allowed => {}
            (_, Rule::Acl(cause)) | (Rule::Acl(cause), _) => causes.extend([cause.clone()]),
            // The cluster was open to everyone, because it had no ACL.
            _ => causes.extend(on_cluster.iter().map(|acl| (*acl).clone())),
        }
    }
    causes
}

/// A client to which the ACLs of `principal` apply.
fn member(principal: &str) -> Option<Principal> {
    let principal = Principal::parse(principal)?;
    let is_group = principal.kind == GROUP;
    Some(if is_group { Principal::user(WILDCARD).with_groups([principal.name]) } else { principal })
}

#[cfg(test)]
mod tests {
    use ottla_security::acl::PatternKind;

    use super::*;

    /// Each word is `PRINCIPAL,OPERATION[,HOST]` on the cluster, after a `!` for a deny.
    fn acls(words: &str) -> BTreeSet<Acl> {
        let acl = |word: &str| {
            let parts = Vec::from_iter(word.trim_start_matches('!').split(','));
            Acl {
                resource: ResourceKind::Cluster,
                name: CLUSTER_NAME.to_owned(),
                pattern: PatternKind::Literal,
                principal: parts[0].to_owned(),
                host: (*parts.get(2).unwrap_or(&WILDCARD)).to_owned(),
                operation: *Operation::ALL.iter().find(|one| one.name() == parts[1]).unwrap(),
                permission: if word.starts_with('!') {
                    Permission::Deny
                } else {
                    Permission::Allow
                },
            }
        };
        words.split_whitespace().map(acl).collect()
    }

    #[test]
    fn a_lockout_is_the_loss_of_alter_on_the_cluster_by_a_possible_account() {
        let authorizer =
            Authorizer { super_users: [Principal::user("root")].into(), allow_without_acl: true };
        for (account, before, after, expected) in [
            (Some("a"), "User:a,ALL", "User:a,DESCRIBE", true),
            (Some("a"), "User:a,ALL", "User:a,ALTER", false),
            (Some("a"), "User:a,ALL User:*,ALTER", "User:*,ALTER", false),
            (Some("a"), "User:*,ALTER", "User:*,DESCRIBE", true),
            (Some("a"), "User:a,ALL User:b,ALL", "User:a,ALL", false),
            (Some("a"), "User:a,ALL", "User:a,ALL,10.0.0.1", true),
            (Some("a"), "User:a,ALL,10.0.0.0/8", "User:a,DESCRIBE", true),
            (Some("a"), "User:a,ALL", "User:a,ALL !User:*,ALTER", true),
            (Some("a"), "", "User:b,DESCRIBE", true),
            (Some("root"), "User:root,ALL", "User:root,DESCRIBE", false),
            (None, "User:CN=b,ALL", "User:CN=b,DESCRIBE", true),
            (None, "Group:ops,ALTER", "Group:ops,DESCRIBE", true),
            (None, "User:a,ALL User:b,DESCRIBE", "User:a,ALL", false),
        ] {
            let (current, declared) = (acls(before), acls(after));
            let account = account.map(Principal::user);
            let removed = current.difference(&declared);
            let change = AclChange::new(
                (&authorizer, account.as_ref()),
                &current,
                declared.iter(),
                removed.clone(),
            );
            let created = declared.difference(&current).map(|acl| change.creation_risk(acl));
            let mut risks = created.chain(removed.map(|acl| change.removal_risk(acl)));
            assert_eq!(risks.any(|risk| risk == Some(LOCKS_OUT)), expected, "{before} -> {after}");
        }
    }
}
