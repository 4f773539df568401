//! Access control lists (ACLs), modelled on Kafka's `StandardAuthorizer`.
//!
//! Defines [`Acl`], its components with their wire ids, and [`AclFilter`]. It does not persist ACLs.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::address::{self, Network};

mod authorizer;

pub use authorizer::{AccessDecision, AccessRequest, AclSet, Authorizer, Rule};

/// Matches every principal, host or resource name.
pub const WILDCARD: &str = "*";
/// The name of the only resource of type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Defines an enum whose variants have Kafka's ids and names.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $id:literal $kafka:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($variant),* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            #[must_use]
            pub const fn id(self) -> i8 {
                match self { $(Self::$variant => $id),* }
            }

            /// Kafka's name for this value.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $kafka),* }
            }

            #[must_use]
            pub fn from_id(id: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.id() == id)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

numbered! {
    /// The type of resource that an ACL applies to.
    ResourceKind {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

numbered! {
    /// How an ACL's resource name is matched.
    PatternKind {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

numbered! {
    /// An operation on a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

impl Operation {
    /// Whether the operation changes state other than by writing records. Such operations are rare and worth
    /// auditing.
    #[must_use]
    pub const fn is_admin_change(self) -> bool {
        matches!(
            self,
            Self::Create | Self::Delete | Self::Alter | Self::AlterConfigs | Self::CreateTokens
        )
    }
}

numbered! {
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// A rule that allows or denies a principal an operation on matching resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    pub resource: ResourceKind,
    pub name: String,
    pub pattern: PatternKind,
    /// Such as `User:ann` or `User:*`.
    pub principal: String,
    /// An address, a network such as `10.0.0.0/8`, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// How a filter matches resource names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternFilter {
    Any,
    /// Every ACL that applies to the name: literal, wildcard or prefixed.
    Match,
    Only(PatternKind),
}

/// Selects the ACLs to describe or delete. A field that is `None` matches everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclFilter {
    pub resource: Option<ResourceKind>,
    pub name: Option<String>,
    pub pattern: PatternFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// The warning for the `Group:` ACLs among these, on a cluster whose principals have no groups.
pub fn unmatched_groups_warning<'a>(
    principals: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let example = principals.into_iter().find(|principal| group_name(principal).is_some())?;
    Some(format!(
        "ACLs for groups, such as {example:?}, neither allow nor deny anything until \
         ottla.oauth.groups.claim is set on every node and any upgrade is finalized"
    ))
}

/// A warning if an ACL applies to nothing. Kafka stores it too, which is dangerous if it denies.
#[must_use]
pub fn unmatchable_warning(acl: &Acl) -> Option<String> {
    let (kind, user) = acl.principal.split_once(':').unwrap_or_default();
    let is_wildcard = acl.name == WILDCARD && acl.pattern == PatternKind::Literal;
    let is_topic_character = |next: char| next.is_ascii_alphanumeric() || "._-".contains(next);
    let is_address = Network::parse(&acl.host).is_ok() || address::parse(&acl.host).is_some();
    Some(if kind != "User" && kind.eq_ignore_ascii_case("user") {
        format!("{} matches nobody: write User:{user}", acl.principal)
    } else if user != WILDCARD && (user.contains('*') || user.contains(',') && !user.contains('='))
    {
        format!("{user} is one name, and no pattern or list")
    } else if acl.name.contains(['*', '?']) && !is_wildcard {
        format!("{} is no pattern: only a prefix can be matched", acl.name)
    } else if acl.resource == ResourceKind::Topic
        && !is_wildcard
        && !acl.name.chars().all(is_topic_character)
    {
        format!("no topic can be named {}", acl.name)
    } else if acl.host != WILDCARD && !is_address {
        format!("the host {} matches nobody: write an IP address or a network", acl.host)
    } else {
        return None;
    })
}

/// A warning if one of these principals is meant as a group, but can match none.
pub fn misspelled_group_warning<'a>(
    principals: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let is_misspelled = |principal: &&str| {
        principal.split_once(':').is_some_and(|(kind, _)| kind.trim().eq_ignore_ascii_case("group"))
            && group_name(principal).is_none_or(str::is_empty)
    };
    let example = principals.into_iter().find(is_misspelled)?;
    Some(format!("ACLs for {example:?} neither allow nor deny anything: write Group:NAME"))
}

fn group_name(principal: &str) -> Option<&str> {
    principal.strip_prefix(crate::principal::GROUP)?.strip_prefix(':')
}

impl Acl {
    /// The name in a principal of the form `Group:NAME`.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        group_name(&self.principal)
    }

    /// Checks that the principal and host are well formed. As in Kafka, a host name is accepted in place of
    /// an address.
    ///
    /// # Errors
    /// The principal or host is invalid. The message is Kafka's.
    pub fn validate(&self) -> Result<(), String> {
        if !self.principal.contains(':') {
            return Err(format!(
                "Could not parse principal from `{}` (no colon is present separating the principal type \
                 from the principal name)",
                self.principal
            ));
        }
        if self.host.is_empty() {
            return Err("Host pattern cannot be null or empty".to_owned());
        }
        match Network::parse(&self.host) {
            Err(reason) if self.host.contains('/') => {
                Err(format!("Invalid CIDR notation '{}': {reason}", self.host))
            }
            _ => Ok(()),
        }
    }
}

impl AclFilter {
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let field_matches =
            |wanted: &Option<String>, value: &str| wanted.as_deref().is_none_or(|w| w == value);
        self.resource.is_none_or(|wanted| wanted == acl.resource)
            && self.matches_name(acl)
            && field_matches(&self.principal, &acl.principal)
            && field_matches(&self.host, &acl.host)
            && self.operation.is_none_or(|wanted| wanted == acl.operation)
            && self.permission.is_none_or(|wanted| wanted == acl.permission)
    }

    fn matches_name(&self, acl: &Acl) -> bool {
        if let PatternFilter::Only(pattern) = self.pattern
            && pattern != acl.pattern
        {
            return false;
        }
        let Some(name) = &self.name else { return true };
        let is_wildcard = || acl.pattern == PatternKind::Literal && acl.name == WILDCARD;
        match (self.pattern, acl.pattern) {
            (PatternFilter::Match, PatternKind::Prefixed) => name.starts_with(&acl.name),
            (PatternFilter::Match, PatternKind::Literal) => *name == acl.name || is_wildcard(),
            _ => *name == acl.name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_cannot_match_is_reported() {
        let principals = ["group:a", "Group:", "Group :a", "Group:a", "User:group"];
        let reported = principals.map(|one| misspelled_group_warning([one]).is_some());
        assert_eq!(reported, [true, true, true, false, false]);
    }

    fn acl(name: &str, pattern: PatternKind) -> Acl {
        Acl {
            resource: ResourceKind::Topic,
            name: name.to_owned(),
            pattern,
            principal: "User:ann".to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn filters_match_names_as_kafka_does() {
        use PatternFilter::{Any, Match, Only};
        use PatternKind::{Literal, Prefixed};
        let acls =
            [acl("foo", Literal), acl("fo", Prefixed), acl(WILDCARD, Literal), acl("x", Literal)];
        for (name, pattern, taken) in [
            (None, Any, [true, true, true, true]),
            (Some("foo"), Any, [true, false, false, false]),
            (Some("foo"), Match, [true, true, true, false]),
            (Some("fo"), Only(Prefixed), [false, true, false, false]),
            (None, Only(Literal), [true, false, true, true]),
            (Some(WILDCARD), Match, [false, false, true, false]),
        ] {
            let filter = AclFilter {
                resource: Some(ResourceKind::Topic),
                name: name.map(str::to_owned),
                pattern,
                principal: None,
                host: None,
                operation: None,
                permission: None,
            };
            assert_eq!(
                acls.each_ref().map(|acl| filter.matches(acl)),
                taken,
                "{name:?} {pattern:?}"
            );
        }
    }
}
