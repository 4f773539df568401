//! Reads Strimzi's `KafkaTopic` and `KafkaUser` manifests, of `v1beta2` and `v1`, into a [`Declaration`].
//!
//! As in Helm and Kubernetes, an empty field is absent, the last of repeated keys counts, and a number may
//! have an exponent.
//!
//! Invariant: whatever Strimzi's operators would do and this module does not, a warning names.

use ottla_security::acl::{
    Acl, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind, WILDCARD,
};
use ottla_security::quota::{EntityKind, QuotaKind};
use ottla_security::sasl::scram::ScramHash;

use super::Problem;
use super::declaration::{Declaration, Entity, PasswordSource};
use super::yaml::{Node, RepeatedKey, Repetition};

const QUOTAS: [(&str, QuotaKind); 4] = [
    ("producerByteRate", QuotaKind::Produce),
    ("consumerByteRate", QuotaKind::Fetch),
    ("requestPercentage", QuotaKind::Request),
    ("controllerMutationRate", QuotaKind::ControllerMutation),
];
const RESOURCES: [(&str, ResourceKind); 4] = [
    ("topic", ResourceKind::Topic),
    ("group", ResourceKind::Group),
    ("cluster", ResourceKind::Cluster),
    ("transactionalId", ResourceKind::TransactionalId),
];
/// The annotations with which the operators leave a resource alone.
const UNMANAGED: [(&str, &str); 2] =
    [("strimzi.io/managed", "false"), ("strimzi.io/pause-reconciliation", "true")];

const CLUSTER_LABEL: &str = "strimzi.io/cluster";

#[derive(Clone, Copy)]
enum Authentication {
    Scram,
    Tls,
    ExternalTls,
}

pub(super) fn is_manifest(document: &Node) -> bool {
    document.get("kind").is_some() || document.get("apiVersion").is_some()
}

/// Reads one manifest, or the list that `kubectl get` prints.
pub(super) fn read(declared: &mut Declaration, document: &Node) -> Vec<Problem> {
    let is_list = text_at(document, &["kind"]).is_some_and(|kind| kind.ends_with("List"));
    for RepeatedKey { path, key, repetition } in document.repeated_keys() {
        if path == ["kind"] || (path == ["items"] && repetition == Repetition::OtherValue) {
            let message = "is repeated, so what precedes it is not applied; is a --- missing?";
            warn(declared, key, &format!("{} {message}", path[0]));
        }
    }
    let manifests = match document.get("items").filter(|_| is_list) {
        Some(items) => items.list().unwrap_or_else(|_| items.one_or_many()),
        None => std::slice::from_ref(document),
    };
    manifests.iter().filter_map(|one| manifest(declared, one).err()).collect()
}

fn text_at<'a>(node: &'a Node, path: &[&str]) -> Option<&'a str> {
    path.iter().try_fold(node, |node, key| node.get(key))?.text().ok()
}

fn warn(declared: &mut Declaration, node: &Node, message: &str) {
    declared.warnings.push(format!("{}: {message}", node.at()));
}

/// Whether the value at this path of keys decides what is applied.
fn is_used(path: &[&str]) -> bool {
    match path {
        // `read` has warned of this one.
        ["kind"] => false,
        ["status", ..] | ["spec", "template", ..] => false,
        ["metadata", "annotations", key] => UNMANAGED.iter().any(|(known, _)| known == key),
        ["metadata", "labels", key] => *key == CLUSTER_LABEL,
        ["metadata", key, ..] => matches!(*key, "name" | "annotations" | "labels"),
        _ => true,
    }
}

fn manifest(declared: &mut Declaration, written: &Node) -> Result<(), Problem> {
    let document = &written.without_empty_fields();
    let kind = document.require("kind")?.text()?;
    let version = document.require("apiVersion")?.text()?;
    if !version.starts_with("kafka.strimzi.io/") || !matches!(kind, "KafkaTopic" | "KafkaUser") {
        let only = "only Strimzi's KafkaTopic and KafkaUser are applied";
        warn(declared, document, &format!("{kind} of {version} is skipped: {only}"));
        return Ok(());
    }
    for RepeatedKey { path, key, repetition } in written.repeated_keys() {
        if repetition == Repetition::OtherValue && is_used(&path) {
            let message = format!("{} has different values; the last one counts", path.join("."));
            warn(declared, key, &message);
        }
    }
    document.with_keys(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    let metadata = document.require("metadata")?;
    let name = metadata.require("name")?;
    for (annotation, value) in UNMANAGED {
        let found = text_at(metadata, &["annotations", annotation]);
        if found.is_some_and(|found| found.eq_ignore_ascii_case(value)) {
            let message = format!("{} is skipped, because {annotation} is {value}", name.name()?);
            warn(declared, name, &message);
            return Ok(());
        }
    }
    let cluster = text_at(metadata, &["labels", CLUSTER_LABEL]);
    declared.strimzi_clusters.extend(cluster.map(str::to_owned));
    // Before `v1` the spec is optional, and the document has none of its keys.
    let spec = document.get("spec");
    if kind == "KafkaTopic" {
        if let Some(spec) = spec {
            spec.with_keys(&["topicName", "partitions", "replicas", "config"])?;
        }
        let spec = spec.unwrap_or(document);
        let name = spec.get("topicName").unwrap_or(name);
        return declared.add_topic(name, &spec.without_exponents());
    }
    if let Some(spec) = spec {
        spec.with_keys(&["authentication", "authorization", "quotas", "template"])?;
    }
    user(declared, name, spec.unwrap_or(document))
}

fn user(declared: &mut Declaration, name: &Node, spec: &Node) -> Result<(), Problem> {
    let user = match spec.get("authentication") {
        Some(node) => authentication(declared, name, node)?,
        None => name.name()?.to_owned(),
    };
    if let Some(template) = spec.get("template") {
        warn(declared, template, "template is ignored, because no Secret is written");
    }
    let principal = format!("User:{user}");
    // A KafkaUser owns both of its possible logins, so that pruning removes the one that it had before.
    for owned in [format!("User:{}", name.name()?), format!("User:CN={}", name.name()?)] {
        declared.principals.entry(owned).or_insert_with(|| name.at());
    }
    if !declared.users.contains_key(&(name.name()?.to_owned(), ScramHash::Sha512)) {
        declared.without_password.insert(name.name()?.to_owned(), name.at());
    }
    if let Some(authorization) = spec.get("authorization") {
        authorization.with_keys(&["type", "acls"])?.require("type")?.choice(&[("simple", ())])?;
        for rule in authorization.optional("acls", Node::list)?.unwrap_or_default() {
            acl(declared, &principal, rule)?;
        }
    }
    // A user without quotas still names the entity, so that its quotas can be pruned.
    let quotas = spec.optional("quotas", |node| node.with_keys(&QUOTAS.map(|(key, _)| key)))?;
    let entity = Entity::from([(EntityKind::User.name().to_owned(), Some(user))]);
    declared.add_quota(entity, quotas.unwrap_or(name), &QUOTAS)
}

/// Declares a SCRAM user's credential. Returns the user's name in ACLs and quotas.
fn authentication(declared: &mut Declaration, name: &Node, node: &Node) -> Result<String, Problem> {
    node.with_keys(&["type", "password", "validityDays", "renewalDays"])?;
    let types = [
        ("scram-sha-512", Authentication::Scram),
        ("tls", Authentication::Tls),
        ("tls-external", Authentication::ExternalTls),
    ];
    let subject = format!("CN={}", name.name()?);
    match node.require("type")?.choice(&types)? {
        Authentication::Scram => {
            let source = node.optional("password", |password| {
                let from = password.with_keys(&["valueFrom"])?.require("valueFrom")?;
                let secret = from.with_keys(&["secretKeyRef"])?.require("secretKeyRef")?;
                secret.with_keys(&["name", "key", "optional"])?;
                let (name, key) = (secret.require("name")?.name()?, secret.require("key")?.name()?);
                Ok(PasswordSource::Secret(name.to_owned(), key.to_owned()))
            })?;
            declared.add_user(name, (ScramHash::Sha512, None), source)?;
            return Ok(name.name()?.to_owned());
        }
        Authentication::Tls => {
            let message = format!("no certificate is issued: the client needs one for {subject}");
            warn(declared, node, &message);
        }
        Authentication::ExternalTls => {}
    }
    Ok(subject)
}

fn acl(declared: &mut Declaration, principal: &str, rule: &Node) -> Result<(), Problem> {
    rule.with_keys(&["resource", "operations", "operation", "host", "type"])?;
    let target = rule.require("resource")?.with_keys(&["type", "name", "patternType"])?;
    let resource = target.require("type")?.choice(&RESOURCES)?;
    let patterns = [("literal", PatternKind::Literal), ("prefix", PatternKind::Prefixed)];
    let (name, pattern) = match resource {
        ResourceKind::Cluster => (CLUSTER_NAME, None),
        _ => (
            target.require("name")?.name()?,
            target.optional("patternType", |node| node.choice(&patterns))?,
        ),
    };
    let permissions = [("allow", Permission::Allow), ("deny", Permission::Deny)];
    let permission = rule.optional("type", |node| node.choice(&permissions))?;
    let acl = Acl {
        resource,
        name: name.to_owned(),
        pattern: pattern.unwrap_or(PatternKind::Literal),
        principal: principal.to_owned(),
        host: rule.optional("host", Node::name)?.unwrap_or(WILDCARD).to_owned(),
        operation: Operation::All,
        permission: permission.unwrap_or(Permission::Allow),
    };
    let operations = match (rule.get("operation"), rule.get("operations")) {
        (Some(_), Some(_)) => return Err(rule.error("write either operation or operations")),
        (Some(deprecated), None) => deprecated,
        (None, _) => rule.require("operations")?,
    };
    declared.add_acls(rule, &acl, operations.one_or_many())
}
