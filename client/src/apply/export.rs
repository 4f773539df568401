//! Describes a cluster as a document in Ottla's format.
//!
//! Invariants: the document has no secret. Its order depends only on names, so two exports can be compared.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::acl::{Acl, Operation, PatternKind, Permission, ResourceKind, WILDCARD};
use ottla_security::sasl::scram::ScramHash;
use serde_json::{Map, Value, json};

use super::declaration::{DEFAULT_ENTITY, DEFAULT_ITERATIONS, Declaration, Entity, entity_title};
use super::plan::TopicState;
use super::yaml::spelling;
use super::{
    ApplyError, Cluster, NO_REGISTRY, Problem, Registry, SECTIONS, configs, schemas, state,
};

#[derive(Debug, Default)]
pub struct Export {
    /// The sections that have entries.
    pub document: Map<String, Value>,
    /// What was left out.
    pub warnings: Vec<String>,
}

/// A subject and a version number.
type VersionKey = (String, i64);

pub(super) async fn read(cluster: Cluster<'_>, sections: &[String]) -> Result<Export, ApplyError> {
    let (client, mut export) = (cluster.client, Export::default());
    for section in SECTIONS {
        let warnings = &mut export.warnings;
        let entries = match section {
            _ if !sections.contains(&section.to_owned()) => continue,
            "topics" => {
                let mut views = client.metadata(None).await?.topics;
                // Brokers and schema registries create their own topics.
                views.retain(|topic| !crate::internal_topics::is_internal(topic));
                topics(state::topics(client, &views, &Declaration::default()).await?, warnings)
            }
            "users" => users(state::credentials(client).await?),
            "acls" => acls(state::all_acls(client).await?.unwrap_or_default()),
            "quotas" => quotas(state::all_quotas(client).await?, warnings),
            _ => match subjects(cluster.registry).await {
                Err(problem) if problem.code == NO_REGISTRY => Vec::new(),
                other => versions(&other?, warnings),
            },
        };
        if !entries.is_empty() {
            export.document.insert(section.to_owned(), entries.into());
        }
    }
    Ok(export)
}

fn topics(topics: BTreeMap<String, TopicState>, warnings: &mut Vec<String>) -> Vec<Value> {
    let mut entries = Vec::new();
    for (name, TopicState { partitions, replicas, configs, .. }) in topics {
        let mut entry = json!({"name": name, "partitions": partitions, "replicas": replicas});
        for (key, value) in configs.into_iter().filter(|(key, _)| !configs::is_transient(key)) {
            match value {
                Some(text) => {
                    let number = text.parse::<i64>().ok().filter(|n| n.to_string() == text);
                    entry["config"][key] = number.map_or_else(|| text.into(), Value::from);
                }
                None => warnings.push(format!("topic {name}: the broker hides {key}")),
            }
        }
        entries.push(entry);
    }
    entries
}

fn users(credentials: BTreeMap<(String, ScramHash), i32>) -> Vec<Value> {
    let entries = credentials.into_iter().map(|((name, hash), iterations)| {
        let mut entry = json!({"name": name, "mechanism": hash.mechanism()});
        if iterations != DEFAULT_ITERATIONS {
            entry["iterations"] = iterations.into();
        }
        entry
    });
    entries.collect()
}

fn acls(acls: BTreeSet<Acl>) -> Vec<Value> {
    let mut grouped: BTreeMap<(String, Acl), Vec<String>> = BTreeMap::new();
    for acl in acls {
        let operation = spelling(acl.operation.name());
        let key = (acl.principal.clone(), Acl { operation: Operation::All, ..acl });
        grouped.entry(key).or_default().push(operation);
    }
    let entries = grouped.into_iter().map(|((principal, acl), operations)| {
        let mut entry = json!({"principal": principal, "resource": spelling(acl.resource.name())});
        let looks_prefixed = acl.name != WILDCARD && acl.name.ends_with('*');
        for (key, value, is_needed) in [
            ("name", acl.name.clone(), acl.resource != ResourceKind::Cluster),
            (
                "pattern",
                spelling(acl.pattern.name()),
                acl.pattern != PatternKind::Literal || looks_prefixed,
            ),
            ("host", acl.host.clone(), acl.host != WILDCARD),
            ("permission", spelling(acl.permission.name()), acl.permission != Permission::Allow),
        ] {
            if is_needed {
                entry[key] = value.into();
            }
        }
        entry["operations"] = operations.into();
        entry
    });
    entries.collect()
}

fn quotas(all: BTreeMap<Entity, BTreeMap<String, f64>>, warnings: &mut Vec<String>) -> Vec<Value> {
    let mut entries = Vec::new();
    for (entity, limits) in all {
        if entity.values().flatten().any(|name| DEFAULT_ENTITY.contains(&name.as_str())) {
            let title = entity_title(&entity);
            warnings.push(format!("the quota of {title} is left out: its name means the default"));
            continue;
        }
        let mut entry = Map::new();
        for (kind, name) in entity {
            entry.insert(kind, name.as_deref().unwrap_or(DEFAULT_ENTITY[0]).into());
        }
        for (key, limit) in limits {
            let whole = limit.to_string().parse::<i64>();
            entry.insert(key, whole.map_or_else(|_| limit.into(), Value::from));
        }
        entries.push(entry.into());
    }
    entries
}

/// Every version that is not deleted. A subject's first one also has its compatibility level.
async fn subjects(registry: &dyn Registry) -> Result<BTreeMap<VersionKey, Value>, Problem> {
    if registry.is_built_in()
        && let Some(listed) = schemas::list_versions(registry, "deleted=false").await
    {
        return with_levels(registry, listed).await;
    }
    let missing = || Problem::new("", "NOT_FOUND", "the schema registry has nothing at /subjects");
    let names = schemas::get(registry, "/subjects").await?.ok_or_else(missing)?;
    let names = serde_json::from_value::<Vec<String>>(names).unwrap_or_default();
    let reads = names.into_iter().map(|subject| subject_versions(registry, subject));
    Ok(schemas::concurrently(reads, || ()).await?.into_iter().flatten().collect())
}

async fn subject_versions(
    registry: &dyn Registry,
    subject: String,
) -> Result<Vec<(VersionKey, Value)>, Problem> {
    let path = format!("/subjects/{}/versions", schemas::encode(&subject));
    let numbers = schemas::get(registry, &path).await?.unwrap_or_default();
    let (mut level, mut versions) = (schemas::level(registry, &subject).await?, Vec::new());
    for number in serde_json::from_value::<BTreeSet<i64>>(numbers).unwrap_or_default() {
        let found = schemas::get(registry, &format!("{path}/{number}")).await?;
        if let Some(Value::Object(mut version)) = found {
            version.insert("compatibility".to_owned(), level.take().into());
            versions.push(((subject.clone(), number), Value::Object(version)));
        }
    }
    Ok(versions)
}

async fn with_levels(
    registry: &dyn Registry,
    listed: Vec<Value>,
) -> Result<BTreeMap<VersionKey, Value>, Problem> {
    let mut all = BTreeMap::from_iter(listed.into_iter().filter_map(|version| {
        Some(((version["subject"].as_str()?.to_owned(), version["version"].as_i64()?), version))
    }));
    let mut firsts = Vec::from_iter(all.keys().cloned());
    firsts.dedup_by(|next, first| next.0 == first.0);
    // No request returns the levels of several subjects.
    let reads = firsts.iter().map(|key| schemas::level(registry, &key.0));
    let levels = schemas::concurrently(reads, || ()).await?;
    for (key, level) in firsts.into_iter().zip(levels) {
        all.entry(key).and_modify(|version| version["compatibility"] = level.into());
    }
    Ok(all)
}

/// Lists each version after the subject's earlier ones, and after those that it references.
fn versions(all: &BTreeMap<VersionKey, Value>, warnings: &mut Vec<String>) -> Vec<Value> {
    if all.keys().zip(all.keys().skip(1)).any(|(one, next)| one.0 == next.0) {
        warnings.push(
            "a new registry checks old schema versions against today's compatibility level, and has \
             its own default level; `ottla schema import` copies a history unchecked"
                .to_owned(),
        );
    }
    let (mut entries, mut visited) = (Vec::new(), BTreeSet::new());
    let mut pending = Vec::from_iter(all.keys().rev().map(|key| (key.clone(), false)));
    while let Some((key, is_ready)) = pending.pop() {
        let Some(version) = all.get(&key) else { continue };
        let (subject, number) = key.clone();
        if is_ready {
            if ["metadata", "ruleSet"].iter().any(|name| !version[name].is_null()) {
                warnings
                    .push(format!("schema {subject}@{number}: metadata and rules are left out"));
            }
            entries.push(schema(&subject, version));
        } else if visited.insert(key.clone()) {
            pending.push((key.clone(), true));
            let earlier = all.range((subject.clone(), i64::MIN)..key).next_back();
            pending.extend(earlier.map(|(key, _)| (key.clone(), false)));
            for reference in version["references"].as_array().into_iter().flatten() {
                let target = reference["subject"].as_str().unwrap_or_default().to_owned();
                let wanted = reference["version"].as_i64().unwrap_or_default();
                let position = all.range((target.clone(), i64::MIN)..=(target.clone(), wanted));
                if i64::try_from(position.count()) != Ok(wanted) {
                    warnings.push(format!(
                        "schema {subject}@{number}: a new registry gives {target}@{wanted} another \
                         number; `ottla schema import` keeps the numbers"
                    ));
                }
                pending.push(((target, wanted), false));
            }
        }
    }
    entries
}

fn schema(subject: &str, version: &Value) -> Value {
    let language = spelling(version["schemaType"].as_str().unwrap_or("AVRO"));
    let mut entry = json!({"subject": subject, "type": language});
    if let Some(level) = version["compatibility"].as_str() {
        entry["compatibility"] = spelling(level).into();
    }
    if version["references"].as_array().is_some_and(|references| !references.is_empty()) {
        entry["references"] = version["references"].clone();
    }
    entry["schema"] = version["schema"].clone();
    entry
}
