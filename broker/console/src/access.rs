//! The access page: lists users, ACLs and quotas, and checks whether a user may perform an operation.
//!
//! The lists are shown as the broker returns them, and never contain a password. The check has no rules of
//! its own: it runs the broker's authorizer on the ACLs that the viewer may see.

use ottla_client::{acls, quotas, users};
use ottla_security::acl::{
    AccessRequest, Acl, AclFilter, AclSet, CLUSTER_NAME, Operation, PatternFilter, ResourceKind,
    Rule, WILDCARD,
};
use ottla_security::sasl::scram::ScramHash;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::acls::{parse_name, principal};
use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::topics::TopicArgs;

#[derive(Debug, Deserialize)]
pub(crate) struct AccessQuery {
    /// `ann`, or `User:ann`.
    user: String,
    /// The groups in the user's token, separated by semicolons.
    #[serde(default)]
    groups: String,
    #[serde(default)]
    host: String,
    /// For example `READ`.
    operation: String,
    /// For example `TOPIC`.
    resource: String,
    #[serde(default)]
    name: String,
}

async fn describe_acls(context: &QueryContext) -> Result<Vec<Acl>, ConsoleError> {
    Ok(acls::describe(&context.user, &acls::ALL).await?.0)
}

fn row(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "host": acl.host,
        "operation": acl.operation.name(),
        "permission": acl.permission.name(),
        "resource": acl.resource.name(),
        "name": acl.name,
        "pattern": acl.pattern.name(),
    })
}

pub(crate) async fn list(context: &QueryContext) -> Result<Value, ConsoleError> {
    let user = &context.user;
    let (users, quotas, acls) =
        tokio::join!(users::describe(user, None), quotas::describe(user), describe_acls(context));
    let user_row = |user: users::User| {
        let kinds = user.credentials.iter().map(|(hash, _)| hash.map(ScramHash::mechanism));
        json!({ "name": user.name, "mechanisms": kinds.collect::<Vec<_>>() })
    };
    let quota_row =
        |found: quotas::EntityQuotas| json!({ "entity": found.entity, "values": found.values });
    // Each list fails separately: a viewer may have permission to see ACLs but not users.
    let part = |result: Result<Vec<Value>, ConsoleError>| match result {
        Ok(rows) => json!({ "rows": rows }),
        Err(error) => error.json(),
    };
    let authorizer = context.host.authorizer();
    // Super users are the accounts worth attacking, so their names need the same permission as the ACLs.
    let super_users = authorizer.as_ref().map(|config| {
        let visible = config.super_users.iter().filter(|_| acls.is_ok());
        visible.map(ToString::to_string).collect::<Vec<_>>()
    });
    Ok(json!({
        "users": part(users.map(|users| users.into_iter().map(user_row).collect())),
        "quotas": part(quotas.map(|quotas| quotas.into_iter().map(quota_row).collect())),
        "acls": part(acls.map(|acls| acls.iter().map(row).collect())),
        "super_users": super_users,
        "operations": Operation::ALL.iter().map(|operation| operation.name()).collect::<Vec<_>>(),
        "resources": ResourceKind::ALL.iter().map(|kind| kind.name()).collect::<Vec<_>>(),
    }))
}

/// The ACLs that apply to a topic: by its name, a prefix or the wildcard. Null if authorization is off.
pub(crate) async fn of_topic(
    context: &QueryContext,
    args: TopicArgs,
) -> Result<Value, ConsoleError> {
    if context.host.authorizer().is_none() {
        return Ok(Value::Null);
    }
    let filter = AclFilter {
        resource: Some(ResourceKind::Topic),
        name: Some(args.name),
        pattern: PatternFilter::Match,
        ..acls::ALL
    };
    Ok(acls::describe(&context.user, &filter).await?.0.iter().map(row).collect())
}

/// Returns whether a user may perform an operation, and the rule that decides it.
pub(crate) async fn check_access(
    context: &QueryContext,
    query: AccessQuery,
) -> Result<Value, ConsoleError> {
    let Some(authorizer) = context.host.authorizer() else {
        let explanation = "All operations are allowed: authorizer.class.name is not set.";
        return Ok(json!({ "allowed": true, "says": explanation }));
    };
    let groups = query.groups.split(';').map(str::trim).filter(|name| !name.is_empty());
    let principal = principal(&query.user).with_groups(groups.map(str::to_owned));
    let resource = parse_name(ResourceKind::ALL, ResourceKind::name, &query.resource)?;
    let operation = parse_name(Operation::ALL, Operation::name, &query.operation)?;
    let mut set = AclSet::default();
    for acl in describe_acls(context).await? {
        set.insert(acl);
    }
    let name = if resource == ResourceKind::Cluster { CLUSTER_NAME } else { &*query.name };
    let host = if query.host.is_empty() { WILDCARD } else { &*query.host };
    let question = AccessRequest { principal: &principal, host, operation, resource, name };
    let verdict = authorizer.authorize(&set, question);
    let (explanation, rule) = match verdict.rule {
        Rule::SuperUser => (format!("{principal} is one of super.users."), None),
        Rule::SuperGroup(group) => (format!("Group:{group} is one of super.users."), None),
        Rule::Acl(acl) => (format!("Matching ACL for {principal}:"), Some(row(acl))),
        Rule::NoMatch => {
            (format!("{name} has ACLs, and none of them lets {principal} do this."), None)
        }
        Rule::NoAcl if verdict.allowed => (
            "The resource has no ACLs, and allow.everyone.if.no.acl.found is set.".to_owned(),
            None,
        ),
        Rule::NoAcl => (format!("No ACL matches {name}, so access is denied."), None),
    };
    Ok(json!({ "allowed": verdict.allowed, "says": explanation, "rule": rule }))
}
