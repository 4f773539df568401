//! Creates and deletes ACLs.
//!
//! Converts one ACL from the page into a CreateAcls or DeleteAcls request, without evaluating it. Names are
//! never trimmed: a name may begin or end with a space, and its ACL must still be deletable.

use ottla_client::acls;
use ottla_security::Principal;
use ottla_security::acl::{
    Acl, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind, WILDCARD,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;

/// An ACL with Kafka's names for its values, as in the ACL list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AclArgs {
    /// `ann`, or `User:ann`.
    principal: String,
    /// Empty means any host.
    host: String,
    operation: String,
    permission: String,
    resource: String,
    name: String,
    pattern: String,
}

/// Parses `ann` or `User:ann` as a principal.
pub(crate) fn principal(text: &str) -> Principal {
    Principal::parse(text).unwrap_or_else(|| Principal::user(text))
}

/// Returns the value that has this Kafka name.
pub(crate) fn parse_name<T: Copy>(
    all: &[T],
    name_of: impl Fn(T) -> &'static str,
    name: &str,
) -> Result<T, ConsoleError> {
    let found = all.iter().copied().find(|value| name_of(*value) == name);
    found.ok_or_else(|| ConsoleError::invalid(format!("unknown ACL value: {name}")))
}

impl AclArgs {
    fn to_acl(&self) -> Result<Acl, ConsoleError> {
        let resource = parse_name(ResourceKind::ALL, ResourceKind::name, &self.resource)?;
        let name = if resource == ResourceKind::Cluster { CLUSTER_NAME } else { &*self.name };
        if name.is_empty() || self.principal.is_empty() {
            return Err(ConsoleError::invalid(
                "an ACL needs a principal and a resource name; * matches all",
            ));
        }
        Ok(Acl {
            resource,
            name: name.to_owned(),
            pattern: match self.pattern.as_str() {
                "" => PatternKind::Literal,
                pattern => parse_name(PatternKind::ALL, PatternKind::name, pattern)?,
            },
            principal: principal(&self.principal).to_string(),
            host: if self.host.is_empty() { WILDCARD } else { &self.host }.to_owned(),
            operation: parse_name(Operation::ALL, Operation::name, &self.operation)?,
            permission: match self.permission.as_str() {
                "" => Permission::Allow,
                permission => parse_name(Permission::ALL, Permission::name, permission)?,
            },
        })
    }
}

pub(crate) async fn grant(context: &QueryContext, args: AclArgs) -> Result<Value, ConsoleError> {
    for result in acls::create(&context.user, &[args.to_acl()?]).await? {
        result.check()?;
    }
    Ok(json!({}))
}

/// Deletes exactly this ACL, and no similar one.
pub(crate) async fn revoke(context: &QueryContext, args: AclArgs) -> Result<Value, ConsoleError> {
    for (result, matches) in acls::delete(&context.user, &[acls::exactly(&args.to_acl()?)]).await? {
        result.check()?;
        if matches == 0 {
            return Err(ConsoleError::not_found("this ACL no longer exists"));
        }
    }
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_is_parsed_exactly_as_written() {
        let text = |value: &str| value.to_owned();
        let written = |resource: &str, name: &str| AclArgs {
            principal: text("ann"),
            operation: text("READ"),
            resource: text(resource),
            name: text(name),
            ..AclArgs::default()
        };
        let acl = written("TOPIC", "orders").to_acl().unwrap();
        assert_eq!((&*acl.principal, &*acl.host, &*acl.name), ("User:ann", "*", "orders"));
        assert_eq!((acl.pattern, acl.permission), (PatternKind::Literal, Permission::Allow));
        assert_eq!(written("CLUSTER", "").to_acl().unwrap().name, CLUSTER_NAME);
        assert_eq!(written("TOPIC", " orders ").to_acl().unwrap().name, " orders ");
        assert!(written("TOPIC", "").to_acl().is_err() && written("TOPICS", "a").to_acl().is_err());
        assert_eq!(principal("Group:admins"), Principal::parse("Group:admins").unwrap());
    }
}
