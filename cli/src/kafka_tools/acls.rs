//! `kafka-acls`: add, remove and list ACLs.
//!
//! Invariant: nothing is removed without `--force`, because a container has no user to confirm it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Client;
use ottla_client::acls::{self, FILTER_ANY, FILTER_MATCH};
use ottla_security::acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, PatternFilter, PatternKind, Permission, ResourceKind,
    WILDCARD,
};

use super::error::{ToolError, ToolResult};
use super::options::{Options, Spec};
use super::output::{joined, out};

pub(super) const SPEC: Spec = Spec {
    values: "topic group transactional-id delegation-token user-principal resource-pattern-type operation \
             allow-principal deny-principal allow-host deny-host principal",
    flags: "add remove list cluster producer consumer idempotent force",
    ..Spec::NONE
};
const RESOURCE_OPTIONS: &str = "topic group transactional-id delegation-token user-principal cluster resource-pattern-type force";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Resource {
    kind: ResourceKind,
    name: String,
    pattern: i8,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Entry {
    principal: String,
    host: String,
    operation: Operation,
    permission: Permission,
}

type Acls = BTreeMap<Resource, BTreeSet<Entry>>;

impl Resource {
    /// Matches this entry of the resource, or all of them.
    fn filter(&self, entry: Option<&Entry>) -> AclFilter {
        AclFilter {
            resource: Some(self.kind),
            name: Some(self.name.clone()),
            pattern: match self.pattern {
                FILTER_MATCH => PatternFilter::Match,
                id => PatternKind::from_id(id).map_or(PatternFilter::Any, PatternFilter::Only),
            },
            principal: entry.map(|entry| entry.principal.clone()),
            host: entry.map(|entry| entry.host.clone()),
            operation: entry.map(|entry| entry.operation),
            permission: entry.map(|entry| entry.permission),
        }
    }

    fn text(&self) -> String {
        let pattern = PatternKind::from_id(self.pattern).map_or("UNKNOWN", PatternKind::name);
        format!(
            "`ResourcePattern(resourceType={}, name={}, patternType={pattern})`",
            self.kind, self.name
        )
    }
}

fn format_entries<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let line = |Entry { principal, host, operation, permission }: &Entry| {
        format!(
            "\t(principal={principal}, host={host}, operation={operation}, permissionType={permission})\n"
        )
    };
    joined(entries.into_iter().map(line), "")
}

pub(super) async fn run(options: &Options) -> ToolResult {
    let action = options.one_of("add remove list")?;
    let resources = resources(options)?;
    if action == "list" {
        options.allow_only(action, &format!("{RESOURCE_OPTIONS} principal"))?;
        return list(&*options.client().await?, &resources, &options.values("principal")).await;
    }
    let allowed = match options.has("producer") || options.has("consumer") {
        true => "producer consumer idempotent",
        false => "operation deny-principal deny-host",
    };
    options
        .allow_only(action, &format!("{RESOURCE_OPTIONS} allow-principal allow-host {allowed}"))?;
    let acls = requested_acls(options, resources)?;
    if action == "add" {
        return add(&*options.client().await?, &acls).await;
    }
    if !options.has("force") {
        return Err(ToolError::usage("--remove needs --force"));
    }
    remove(&*options.client().await?, &acls).await
}

fn resources(options: &Options) -> ToolResult<Vec<Resource>> {
    let pattern =
        match &*options.value("resource-pattern-type")?.unwrap_or("literal").to_lowercase() {
            "literal" => PatternKind::Literal.id(),
            "prefixed" => PatternKind::Prefixed.id(),
            "any" if !options.has("add") => FILTER_ANY,
            "match" if !options.has("add") => FILTER_MATCH,
            other => {
                return Err(ToolError::usage(format!(
                    "--resource-pattern-type {other} cannot be used here"
                )));
            }
        };
    let mut all = Vec::new();
    for (option, kind) in [
        ("topic", ResourceKind::Topic),
        ("group", ResourceKind::Group),
        ("transactional-id", ResourceKind::TransactionalId),
        ("delegation-token", ResourceKind::DelegationToken),
        ("user-principal", ResourceKind::User),
    ] {
        all.extend(options.values(option).iter().map(|name| Resource {
            kind,
            name: name.trim().to_owned(),
            pattern,
        }));
    }
    if options.has("cluster") || options.has("idempotent") {
        all.push(Resource {
            kind: ResourceKind::Cluster,
            name: CLUSTER_NAME.to_owned(),
            pattern: PatternKind::Literal.id(),
        });
    }
    Ok(all)
}

fn operations(options: &Options, kind: ResourceKind) -> ToolResult<Vec<Operation>> {
    use Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
    let (is_producer, is_consumer) = (options.has("producer"), options.has("consumer"));
    if is_producer || is_consumer {
        let roles = [
            (is_producer, ResourceKind::Topic, &[Write, Describe, Create][..]),
            (is_producer, ResourceKind::TransactionalId, &[Write, Describe]),
            (is_producer && options.has("idempotent"), ResourceKind::Cluster, &[IdempotentWrite]),
            (is_consumer, ResourceKind::Topic, &[Read, Describe]),
            (is_consumer, ResourceKind::Group, &[Read]),
        ];
        let all: Vec<_> = roles
            .iter()
            .filter(|role| role.0 && role.1 == kind)
            .flat_map(|role| role.2)
            .copied()
            .collect();
        return if all.is_empty() {
            Err(ToolError::usage(format!("this role has no operation on a {kind}")))
        } else {
            Ok(all)
        };
    }
    let plain = |name: &str| name.trim().replace('_', "").to_lowercase();
    let named = |name: &&str| {
        let found = Operation::ALL.iter().find(|known| plain(known.name()) == plain(name));
        found.copied().ok_or_else(|| ToolError::usage(format!("there is no operation {name}")))
    };
    if options.has("operation") {
        options.values("operation").iter().map(named).collect()
    } else {
        Ok(vec![All])
    }
}

/// The entries that the options name for each resource; none without a principal.
fn requested_acls(options: &Options, resources: Vec<Resource>) -> ToolResult<Acls> {
    let lacks = |role, resource| options.has(role) && !options.has(resource);
    if resources.is_empty()
        || lacks("producer", "topic")
        || lacks("consumer", "topic")
        || lacks("consumer", "group")
    {
        return Err(ToolError::usage(
            "name a resource: --producer needs --topic, --consumer needs --topic and --group",
        ));
    }
    // Otherwise `--remove --operation Read` would remove every ACL of the resource.
    let is_narrowed = ["operation", "allow-host", "deny-host", "producer", "consumer", "add"]
        .iter()
        .any(|name| options.has(name));
    if is_narrowed && !options.has("allow-principal") && !options.has("deny-principal") {
        return Err(ToolError::usage("give --allow-principal or --deny-principal"));
    }
    let mut acls = Acls::new();
    for resource in resources {
        let operations = operations(options, resource.kind)?;
        let entries = acls.entry(resource).or_default();
        for (word, permission) in [("allow", Permission::Allow), ("deny", Permission::Deny)] {
            let hosts = Some(options.values(&format!("{word}-host")))
                .filter(|hosts| !hosts.is_empty())
                .unwrap_or_else(|| vec![WILDCARD]);
            for principal in options.values(&format!("{word}-principal")) {
                let pairs = hosts
                    .iter()
                    .flat_map(|host| operations.iter().map(move |operation| (host, *operation)));
                entries.extend(pairs.map(|(host, operation)| Entry {
                    principal: principal.trim().to_owned(),
                    host: host.trim().to_owned(),
                    operation,
                    permission,
                }));
            }
        }
    }
    Ok(acls)
}

/// The cluster's ACLs for the resources that match `filter`; all ACLs without a filter.
async fn describe_acls(client: &Client, filter: Option<&Resource>) -> ToolResult<Acls> {
    let filter = filter.map_or(acls::ALL, |resource| resource.filter(None));
    let (found, _) = acls::describe(client, &filter).await.map_err(ToolError::bare)?;
    let mut acls = Acls::new();
    for Acl { resource: kind, name, pattern, principal, host, operation, permission } in found {
        let entries = acls.entry(Resource { kind, name, pattern: pattern.id() }).or_default();
        entries.insert(Entry { principal, host, operation, permission });
    }
    Ok(acls)
}

async fn list(client: &Client, resources: &[Resource], principals: &[&str]) -> ToolResult {
    let mut acls =
        if resources.is_empty() { describe_acls(client, None).await? } else { Acls::new() };
    for resource in resources {
        acls.extend(describe_acls(client, Some(resource)).await?);
    }
    let print = |principal: Option<&str>| {
        for (resource, entries) in &acls {
            let lines =
                format_entries(entries.iter().filter(|entry| {
                    principal.is_none_or(|principal| principal == entry.principal)
                }));
            if !lines.is_empty() {
                out(format!("Current ACLs for resource {}:\n{lines}", resource.text()));
            }
        }
    };
    if principals.is_empty() {
        print(None);
    }
    for principal in principals {
        out(format!("ACLs for principal `{principal}`"));
        print(Some(principal));
    }
    Ok(())
}

async fn add(client: &Client, acls: &Acls) -> ToolResult {
    for (resource, entries) in acls {
        out(format!(
            "Adding ACLs for resource {}: \n {}",
            resource.text(),
            format_entries(entries)
        ));
        let pattern = PatternKind::from_id(resource.pattern)
            .ok_or_else(|| ToolError::usage("--add needs a literal or prefixed pattern"))?;
        let acl = |Entry { principal, host, operation, permission }| {
            let (resource, name) = (resource.kind, resource.name.clone());
            Acl { resource, name, pattern, principal, host, operation, permission }
        };
        let added: Vec<_> = entries.iter().cloned().map(acl).collect();
        for result in acls::create(client, &added).await? {
            result.check().map_err(ToolError::bare)?;
        }
    }
    Ok(())
}

async fn remove(client: &Client, acls: &Acls) -> ToolResult {
    let mut filters = Vec::new();
    for (resource, entries) in acls {
        filters.extend(entries.is_empty().then(|| resource.filter(None)));
        filters.extend(entries.iter().map(|entry| resource.filter(Some(entry))));
    }
    let results = acls::delete(client, &filters).await?;
    results.iter().try_for_each(|(result, _)| result.check()).map_err(ToolError::bare)
}
