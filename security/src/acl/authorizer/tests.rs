//! Authorizer tests: tables of decisions, and a comparison with a linear scan of all ACLs.

use proptest::prelude::*;

use super::*;

use Operation as O;
use PatternKind::{Literal, Prefixed};
use Permission::{Allow, Deny};

fn acl(user: &str, permission: Permission, operation: O, name: &str, pattern: PatternKind) -> Acl {
    Acl {
        resource: ResourceKind::Topic,
        name: name.to_owned(),
        pattern,
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

fn set(acls: &[Acl]) -> AclSet {
    let mut set = AclSet::default();
    for acl in acls {
        assert!(set.insert(acl.clone()));
        assert!(!set.insert(acl.clone()));
    }
    assert_eq!(set.len(), acls.len());
    set
}

fn is_allowed(acls: &AclSet, user: &str, operation: O, name: &str) -> bool {
    let (principal, resource) = (Principal::user(user), ResourceKind::Topic);
    let request = AccessRequest { principal: &principal, host: "::1", operation, resource, name };
    Authorizer::default().authorize(acls, request).allowed
}

/// Java writes IPv6 addresses uncompressed, so ACLs migrated from Kafka have that form.
#[test]
fn hosts_match_any_address_notation_and_cidr_ranges() {
    let everybody = acl("*", Allow, O::All, "*", Literal);
    for (host, from, is_denied) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("0:0:0:0:0:0:0:2", "::1", false),
        ("10.0.0.0/8", "10.1.2.3", true),
        ("10.0.0.0/8", "11.1.2.3", false),
        ("fd00:0:0:0:0:0:0:0/8", "fd12::7", true),
        ("localhost", "127.0.0.1", false),
    ] {
        let denied = Acl { host: host.to_owned(), ..acl("ann", Deny, O::Read, "t", Literal) };
        assert_eq!(denied.validate(), Ok(()));
        let acls = set(&[everybody.clone(), denied]);
        let (principal, resource) = (Principal::user("ann"), ResourceKind::Topic);
        let (operation, name) = (O::Read, "t");
        let request =
            AccessRequest { principal: &principal, host: from, operation, resource, name };
        let verdict = Authorizer::default().authorize(&acls, request);
        assert_eq!(verdict.allowed, !is_denied, "{host} {from}");
    }
}

#[test]
fn deny_overrides_allow() {
    let acls = set(&[
        acl("ann", Allow, O::Read, "orders", Literal),
        acl("ann", Allow, O::All, "or", Prefixed),
        acl("ann", Deny, O::Write, "ord", Prefixed),
        acl("*", Deny, O::Delete, "*", Literal),
        acl("bob", Allow, O::All, "*", Literal),
    ]);
    for (who, operation, name, allowed) in [
        ("ann", O::Read, "orders", true),
        ("ann", O::Write, "orders", false),
        ("ann", O::Write, "or", true),
        ("ann", O::Delete, "or", false),
        ("ann", O::Read, "o", false),
        ("bob", O::Alter, "anything", true),
        ("bob", O::Delete, "anything", false),
        ("carl", O::Read, "orders", false),
    ] {
        assert_eq!(is_allowed(&acls, who, operation, name), allowed, "{who} {operation} {name}");
    }
}

#[test]
fn describe_is_implied_by_allow_but_not_by_deny() {
    for (operation, describe, describe_configs) in [
        (O::Read, true, false),
        (O::Write, true, false),
        (O::Delete, true, false),
        (O::Alter, true, false),
        (O::Create, false, false),
        (O::AlterConfigs, false, true),
        (O::DescribeConfigs, false, true),
        (O::All, true, true),
    ] {
        let acls = set(&[acl("ann", Allow, operation, "t", Literal)]);
        assert_eq!(is_allowed(&acls, "ann", O::Describe, "t"), describe, "{operation}");
        assert_eq!(
            is_allowed(&acls, "ann", O::DescribeConfigs, "t"),
            describe_configs,
            "{operation}"
        );
    }
    let acls =
        set(&[acl("ann", Deny, O::Read, "t", Literal), acl("ann", Allow, O::Write, "t", Literal)]);
    assert!(is_allowed(&acls, "ann", O::Describe, "t"));
}

#[test]
fn hosts_super_users_and_resources_without_acls() {
    let mut from = acl("ann", Allow, O::Read, "t", Literal);
    from.host = "10.0.0.1".to_owned();
    let acls = set(&[from.clone()]);
    let (ann, root) = (Principal::user("ann"), Principal::user("root"));
    let authorizer = Authorizer { super_users: [root.clone()].into(), allow_without_acl: true };
    let resource = ResourceKind::Topic;
    let decide = |principal: &Principal, host: &str, name: &str| {
        let request = AccessRequest { principal, host, operation: O::Read, resource, name };
        let verdict = authorizer.authorize(&acls, request);
        (verdict.allowed, format!("{:?}", verdict.rule))
    };
    assert_eq!(decide(&ann, "10.0.0.1", "t"), (true, format!("{:?}", Rule::Acl(&from))));
    assert_eq!(decide(&ann, "10.0.0.2", "t"), (false, "NoMatch".to_owned()));
    assert_eq!(decide(&ann, "10.0.0.2", "u"), (true, "NoAcl".to_owned()));
    assert_eq!(decide(&root, "10.0.0.2", "t"), (true, "SuperUser".to_owned()));
}

#[test]
fn allows_any_needs_an_allow_that_no_deny_fully_covers() {
    let any = |acls: &[Acl]| {
        let (principal, resource) = (Principal::user("ann"), ResourceKind::Topic);
        let operation = O::Write;
        let request =
            AccessRequest { principal: &principal, host: "h", operation, resource, name: "" };
        Authorizer::default().allows_any(&set(acls), request)
    };
    let allow = |name, pattern| acl("ann", Allow, O::Write, name, pattern);
    let deny = |name, pattern| acl("*", Deny, O::All, name, pattern);
    assert!(!any(&[]));
    assert!(any(&[allow("t", Literal)]));
    assert!(!any(&[allow("t", Literal), deny("t", Literal)]));
    assert!(any(&[allow("t", Prefixed), deny("t", Literal)]));
    assert!(!any(&[allow("tt", Prefixed), deny("t", Prefixed)]));
    assert!(any(&[allow("*", Literal), deny("t", Prefixed)]));
    assert!(!any(&[allow("t", Literal), deny("*", Literal)]));
    assert!(!any(&[acl("bob", Allow, O::Write, "t", Literal)]));
}

prop_compose! {
    fn some_acl()(
        who in "[ab*]", allow: bool, name in "[ab]{1,3}|é|\\*", prefixed: bool, op in 0usize..8,
    ) -> Acl {
        let permission = if allow { Allow } else { Deny };
        let pattern = if prefixed { Prefixed } else { Literal };
        acl(&who, permission, O::ALL[op], &name, pattern)
    }
}

proptest! {
    /// The index finds exactly the ACLs that a linear scan finds.
    #[test]
    fn decisions_match_a_linear_scan(
        acls in prop::collection::btree_set(some_acl(), 0..12), name in "[abé]{0,4}", op in 1usize..8,
    ) {
        let all: Vec<Acl> = acls.into_iter().collect();
        let principal = Principal::user("a");
        let asks = Client { principal: &principal, host: "h", address: None };
        let meant = |acl: &&Acl| {
            let named = match acl.pattern {
                Literal => acl.name == name || acl.name == WILDCARD,
                Prefixed => name.starts_with(&acl.name),
            };
            named && asks.matches(acl) && covers_operation(acl, O::ALL[op])
        };
        let denied = all.iter().filter(meant).any(|acl| acl.permission == Deny);
        let allowed = all.iter().any(|acl| meant(&acl));
        let mut index = set(&all);
        prop_assert_eq!(is_allowed(&index, "a", O::ALL[op], &name), allowed && !denied);
        for acl in &all {
            prop_assert!(index.contains(acl) && index.remove(acl) && !index.remove(acl));
        }
        prop_assert_eq!(index, AclSet::default());
    }
}
