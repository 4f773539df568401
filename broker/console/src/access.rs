//! Who may do what: users, ACLs, quotas, and the answer to "may this user do that?".
//!
//! Owns: the lists as the broker gives them, and asking the broker's own rules with the ACLs that the user
//! may see. Never: a password, or a rule of its own.

use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::acl::{
    ANY, Acl, AclSet, CLUSTER_NAME, Operation, PatternKind, Permission, Question, ResourceKind,
    Rule,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::asking::Asking;
use crate::grants::{named, principal};
use crate::problem::{self, Problem};

/// Kafka's number for any value of a filter.
const EVERY: i8 = 1;

#[derive(Debug, Deserialize)]
pub(crate) struct Asked {
    /// `ann`, or `User:ann`.
    user: String,
    #[serde(default)]
    host: String,
    /// `READ`
    operation: String,
    /// `TOPIC`
    resource: String,
    #[serde(default)]
    name: String,
}

async fn acls(asking: &Asking) -> Result<Vec<Acl>, Problem> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(EVERY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(EVERY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(EVERY)
        .with_permission_type(EVERY);
    let answer = asking.user.ask(3, &request).await?;
    problem::check(answer.error_code, answer.error_message.as_deref())?;
    let all = answer.resources.into_iter().flat_map(|of| {
        let (kind, name) = (of.resource_type, of.resource_name.to_string());
        let pattern = of.pattern_type;
        of.acls.into_iter().filter_map(move |acl| {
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

pub(crate) async fn list(asking: &Asking) -> Result<Value, Problem> {
    let users = DescribeUserScramCredentialsRequest::default().with_users(None);
    let quotas = DescribeClientQuotasRequest::default();
    let (users, quotas, acls) =
        tokio::join!(asking.user.ask(0, &users), asking.user.ask(1, &quotas), acls(asking));
    let users = users.and_then(|answer| {
        problem::check(answer.error_code, answer.error_message.as_deref())?;
        let rows = answer.results.into_iter().map(|of| {
            let kinds = of.credential_infos.iter().map(|info| match info.mechanism {
                1 => "SCRAM-SHA-256",
                _ => "SCRAM-SHA-512",
            });
            json!({ "name": of.user.as_str(), "mechanisms": kinds.collect::<Vec<_>>() })
        });
        Ok(rows.collect::<Vec<_>>())
    });
    let quotas = quotas.and_then(|answer| {
        problem::check(answer.error_code, answer.error_message.as_deref())?;
        let rows = answer.entries.into_iter().flatten().map(|of| {
            let entity = of
                .entity
                .iter()
                .map(|part| json!([part.entity_type.as_str(), part.entity_name.as_deref()]));
            let values = of.values.iter().map(|value| json!([value.key.as_str(), value.value]));
            json!({ "entity": entity.collect::<Vec<_>>(), "values": values.collect::<Vec<_>>() })
        });
        Ok(rows.collect::<Vec<_>>())
    });
    // Each part stands for itself: whoever may see ACLs may not see users.
    let part = |of: Result<Vec<Value>, Problem>| match of {
        Ok(rows) => json!({ "rows": rows }),
        Err(problem) => problem.json(),
    };
    let authorizer = asking.host.authorizer();
    // Their names are the accounts worth attacking: they need the same permission as the ACLs.
    let super_users = authorizer.as_ref().map(|of| {
        let visible = of.super_users.iter().filter(|_| acls.is_ok());
        visible.map(ToString::to_string).collect::<Vec<_>>()
    });
    Ok(json!({
        "users": part(users),
        "quotas": part(quotas),
        "acls": part(acls.map(|acls| acls.iter().map(row).collect())),
        "super_users": super_users,
        "operations": Operation::ALL.iter().map(|of| of.name()).collect::<Vec<_>>(),
        "resources": ResourceKind::ALL.iter().map(|of| of.name()).collect::<Vec<_>>(),
    }))
}

/// Says whether somebody may do something, and by which rule.
pub(crate) async fn may(asking: &Asking, asked: Asked) -> Result<Value, Problem> {
    let Some(authorizer) = asking.host.authorizer() else {
        let says = "Everybody may do everything: authorizer.class.name is not set.";
        return Ok(json!({ "allowed": true, "says": says }));
    };
    let principal = principal(&asked.user);
    let resource = named(ResourceKind::ALL, ResourceKind::name, &asked.resource)?;
    let operation = named(Operation::ALL, Operation::name, &asked.operation)?;
    let mut set = AclSet::default();
    for acl in acls(asking).await? {
        set.insert(acl);
    }
    let name = if resource == ResourceKind::Cluster { CLUSTER_NAME } else { &*asked.name };
    let host = if asked.host.is_empty() { ANY } else { &*asked.host };
    let question = Question { principal: &principal, host, operation, resource, name };
    let verdict = authorizer.decide(&set, question);
    let (says, rule) = match verdict.rule {
        Rule::SuperUser => (format!("{principal} is one of super.users."), None),
        Rule::Acl(acl) => (format!("This ACL says so for {principal}:"), Some(row(acl))),
        Rule::NoMatch => {
            (format!("{name} has ACLs, and none of them lets {principal} do this."), None)
        }
        Rule::NoAcl if verdict.allowed => {
            ("Nothing has ACLs here, and allow.everyone.if.no.acl.found is set.".to_owned(), None)
        }
        Rule::NoAcl => (format!("No ACL is for {name}, and without one nobody may."), None),
    };
    Ok(json!({ "allowed": verdict.allowed, "says": says, "rule": rule }))
}
