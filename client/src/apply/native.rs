//! Reads a document in Ottla's own format into a [`Declaration`]. It opens no file that the document names.

use std::path::Path;

use ottla_security::acl::{
    Acl, CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind, WILDCARD,
};
use ottla_security::quota::{EntityKind, QuotaKind};
use ottla_security::sasl::scram::ScramHash;

use super::declaration::{
    DEFAULT_ENTITY, DEFAULT_ITERATIONS, Declaration, Entity, PasswordSource, Reference, Schema,
};
use super::yaml::Node;
use super::{Problem, SECTIONS};

const ITERATIONS_MAX: i32 = 16_384;
const LANGUAGES: [&str; 3] = ["AVRO", "PROTOBUF", "JSON"];
const COMPATIBILITY_LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// Returns the first problem of each entry. Paths are relative to `directory`.
pub(super) fn read(declared: &mut Declaration, document: &Node, directory: &Path) -> Vec<Problem> {
    let mut problems = Vec::from_iter(document.with_keys(&SECTIONS).err());
    for section in SECTIONS {
        let entries = document.optional(section, Node::list);
        problems.extend(entries.as_ref().err().cloned());
        for entry in entries.ok().flatten().unwrap_or_default() {
            let added = match section {
                "topics" => topic(declared, entry),
                "users" => user(declared, entry, directory),
                "acls" => acl(declared, entry),
                "quotas" => quota(declared, entry),
                _ => schema(declared, entry, directory),
            };
            problems.extend(added.err());
        }
    }
    problems
}

fn topic(declared: &mut Declaration, entry: &Node) -> Result<(), Problem> {
    entry.with_keys(&["name", "partitions", "replicas", "config"])?;
    declared.add_topic(entry.require("name")?, entry)
}

fn user(declared: &mut Declaration, entry: &Node, directory: &Path) -> Result<(), Problem> {
    entry.with_keys(&["name", "password", "mechanism", "iterations"])?;
    let mechanisms = ScramHash::ALL.map(|hash| (hash.mechanism(), hash));
    let hash = entry.optional("mechanism", |node| node.choice(&mechanisms))?;
    let iterations =
        entry.optional("iterations", |node| node.number(DEFAULT_ITERATIONS..=ITERATIONS_MAX))?;
    let source = entry.optional("password", |node| {
        match (node.entries().map(<[_]>::len), node.get("env"), node.get("file")) {
            (Ok(1), Some(name), _) => Ok(PasswordSource::Variable(name.name()?.to_owned())),
            (Ok(1), _, Some(path)) => Ok(PasswordSource::File(directory.join(path.name()?))),
            // The message must not repeat what may be a password.
            _ => Err(node.error("write password: {env: VARIABLE} or password: {file: PATH}")),
        }
    })?;
    let credential = (hash.unwrap_or(ScramHash::Sha512), iterations);
    declared.add_user(entry.require("name")?, credential, source)
}

fn acl(declared: &mut Declaration, entry: &Node) -> Result<(), Problem> {
    let keys = ["principal", "resource", "name", "pattern", "operations", "host", "permission"];
    entry.with_keys(&keys)?;
    let resources = Vec::from_iter(ResourceKind::ALL.iter().map(|kind| (kind.name(), *kind)));
    let patterns = Vec::from_iter(PatternKind::ALL.iter().map(|kind| (kind.name(), *kind)));
    let permissions = Vec::from_iter(Permission::ALL.iter().map(|kind| (kind.name(), *kind)));
    let resource = entry.require("resource")?.choice(&resources)?;
    let name = match entry.get("name") {
        None if resource == ResourceKind::Cluster => CLUSTER_NAME,
        _ => entry.require("name")?.name()?,
    };
    if resource == ResourceKind::Cluster && name != CLUSTER_NAME {
        return Err(entry.error(format!("the cluster's name is {CLUSTER_NAME}: leave it out")));
    }
    let pattern = entry.optional("pattern", |node| node.choice(&patterns))?;
    if pattern.is_none() && name != WILDCARD && name.ends_with('*') {
        let message = format!("{name} is no pattern: drop the * and add pattern: prefixed");
        return Err(entry.error(message + ", or add pattern: literal"));
    }
    let principal = entry.require("principal")?;
    if !principal.name()?.contains(':') {
        return Err(principal.error(format!("write User:{}", principal.name()?)));
    }
    let permission = entry.optional("permission", |node| node.choice(&permissions))?;
    let acl = Acl {
        resource,
        name: name.to_owned(),
        pattern: pattern.unwrap_or(PatternKind::Literal),
        principal: principal.name()?.to_owned(),
        host: entry.optional("host", Node::name)?.unwrap_or(WILDCARD).to_owned(),
        operation: Operation::All,
        permission: permission.unwrap_or(Permission::Allow),
    };
    declared.add_acls(entry, &acl, entry.require("operations")?.one_or_many())
}

fn quota(declared: &mut Declaration, entry: &Node) -> Result<(), Problem> {
    let kinds = EntityKind::ALL.map(EntityKind::name);
    entry.with_keys(&[&kinds[..], &QuotaKind::ALL.map(QuotaKind::key)[..]].concat())?;
    let mut entity = Entity::new();
    for kind in kinds {
        if let Some(name) = entry.optional(kind, Node::text)? {
            let name = (!DEFAULT_ENTITY.contains(&name)).then(|| name.to_owned());
            entity.insert(kind.to_owned(), name);
        }
    }
    if entity.is_empty() {
        return Err(entry.error("a quota needs a user, a client-id or an ip"));
    }
    declared.add_quota(entity, entry, &QuotaKind::ALL.map(|kind| (kind.key(), kind)))
}

fn schema(declared: &mut Declaration, entry: &Node, directory: &Path) -> Result<(), Problem> {
    entry.with_keys(&["subject", "file", "schema", "type", "compatibility", "references"])?;
    let file = entry.optional("file", Node::name)?.map(|path| directory.join(path));
    let text = entry.optional("schema", Node::text)?;
    if file.is_some() == text.is_some() {
        return Err(entry.error("a schema needs either the key file or the key schema"));
    }
    let extension = file.as_deref().and_then(Path::extension).unwrap_or_default();
    let language = match (entry.get("type"), extension.to_ascii_lowercase().to_str()) {
        (Some(node), _) => node.choice(&LANGUAGES.map(|name| (name, name)))?,
        (None, Some("avsc")) => "AVRO",
        (None, Some("proto")) => "PROTOBUF",
        _ => return Err(entry.error("add type: avro, type: protobuf or type: json")),
    };
    let mut references = Vec::new();
    for node in entry.optional("references", Node::list)?.unwrap_or_default() {
        node.with_keys(&["name", "subject", "version"])?;
        references.push(Reference {
            name: node.require("name")?.name()?.to_owned(),
            subject: node.require("subject")?.name()?.to_owned(),
            version: node.optional("version", |node| node.number(1..=i64::from(i32::MAX)))?,
        });
    }
    let levels = COMPATIBILITY_LEVELS.map(|name| (name, name));
    let compatibility = entry.optional("compatibility", |node| node.choice(&levels))?;
    let subject = entry.require("subject")?.name()?.to_owned();
    let has_level = |other: &&Schema| other.compatibility.is_some() && other.subject == subject;
    if let Some(first) = compatibility.and_then(|_| declared.schemas.iter().find(has_level)) {
        let message = format!("the compatibility of {subject} is already declared at {}", first.at);
        return Err(entry.error(message));
    }
    let (at, text) = (entry.at(), text.unwrap_or_default().to_owned());
    declared.schemas.push(Schema { at, subject, file, text, language, compatibility, references });
    Ok(())
}
