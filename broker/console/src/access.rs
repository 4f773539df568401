//! The access page: lists users, ACLs and quotas, and checks whether a user may perform an operation.
//!
//! The lists are shown as the broker returns them, and never contain a password. The check has no rules of
//! its own: it runs the broker's authorizer on the ACLs that the viewer may see.

use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::acl::{
    AccessRequest, Acl, AclSet, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind,
    Rule, WILDCARD,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::acls::{parse_name, principal};
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};

/// Kafka's `ANY` value in an ACL filter.
const MATCH_ANY: i8 = 1;

#[derive(Debug, Deserialize)]
pub(crate) struct AccessQuery {
    /// `ann`, or `User:ann`.
    user: String,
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
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(MATCH_ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(MATCH_ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(MATCH_ANY)
        .with_permission_type(MATCH_ANY);
    let response = context.user.send(3, &request).await?;
    error::check(response.error_code, response.error_message.as_deref())?;
    let all = response.resources.into_iter().flat_map(|resource| {
        let (kind, name) = (resource.resource_type, resource.resource_name.to_string());
        let pattern = resource.pattern_type;
        resource.acls.into_iter().filter_map(move |acl| {
            Some(Acl {
                resource: ResourceKind::from_id(kind)?,
                name: name.clone(),
                pattern: PatternKind::from_id(pattern)?,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_id(acl.operation)?,
                permission: Permission::from_id(acl.permission_type)?,
            })
        })
    });
    Ok(all.collect())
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
    let users = DescribeUserScramCredentialsRequest::default().with_users(None);
    let quotas = DescribeClientQuotasRequest::default();
    let (users, quotas, acls) = tokio::join!(
        context.user.send(0, &users),
        context.user.send(1, &quotas),
        describe_acls(context)
    );
    let users = users.and_then(|response| {
        error::check(response.error_code, response.error_message.as_deref())?;
        let rows = response.results.into_iter().map(|user| {
            let kinds = user.credential_infos.iter().map(|info| match info.mechanism {
                1 => "SCRAM-SHA-256",
                _ => "SCRAM-SHA-512",
            });
            json!({ "name": user.user.as_str(), "mechanisms": kinds.collect::<Vec<_>>() })
        });
        Ok(rows.collect::<Vec<_>>())
    });
    let quotas = quotas.and_then(|response| {
        error::check(response.error_code, response.error_message.as_deref())?;
        let rows = response.entries.into_iter().flatten().map(|entry| {
            let entity = entry
                .entity
                .iter()
                .map(|part| json!([part.entity_type.as_str(), part.entity_name.as_deref()]));
            let values = entry.values.iter().map(|value| json!([value.key.as_str(), value.value]));
            json!({ "entity": entity.collect::<Vec<_>>(), "values": values.collect::<Vec<_>>() })
        });
        Ok(rows.collect::<Vec<_>>())
    });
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
        "users": part(users),
        "quotas": part(quotas),
        "acls": part(acls.map(|acls| acls.iter().map(row).collect())),
        "super_users": super_users,
        "operations": Operation::ALL.iter().map(|operation| operation.name()).collect::<Vec<_>>(),
        "resources": ResourceKind::ALL.iter().map(|kind| kind.name()).collect::<Vec<_>>(),
    }))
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
    let principal = principal(&query.user);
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
