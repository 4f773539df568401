//! ACLs for the authorization scenarios, with the codes of Kafka's `AclOperation`, `ResourceType`,
//! `PatternType` and `AclPermissionType`.
//!
//! The permissions that each API needs are in `rows`.

use std::fmt;

use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub(super) enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub(super) enum Resource {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub(super) enum Permission {
    Deny = 2,
    Allow = 3,
}

/// An operation on the cluster, or on all resources of one type that have the prefix `open`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Access(pub Operation, pub Resource);

impl Access {
    /// A different operation on the same resource, which does not imply this one.
    pub(super) fn unrelated(self) -> Self {
        use Operation::{Describe, DescribeConfigs, Read, Write};
        let operation = match self.0 {
            Describe => DescribeConfigs,
            Read => Write,
            Write => Read,
            _ => Describe,
        };
        Self(operation, self.1)
    }

    /// The ACL that allows or denies this access for a user.
    pub(super) fn acl(self, user: &str, permission: Permission) -> Value {
        const LITERAL: i8 = 3;
        const PREFIXED: i8 = 4;
        let (name, pattern) = match self.1 {
            Resource::Cluster => ("kafka-cluster", LITERAL),
            _ => ("open", PREFIXED),
        };
        json!({"ResourceType": self.1 as i8, "ResourceName": name, "ResourcePatternType": pattern,
            "Principal": format!("User:{user}"), "Host": "*", "Operation": self.0 as i8,
            "PermissionType": permission as i8})
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.0, self.1)
    }
}
