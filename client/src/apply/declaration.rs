//! [`Declaration`]: what the files ask for, in either format, and the rules that both formats share.
//!
//! Invariant: a topic, a credential or a quota is declared once, so the order of files decides nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use ottla_config::key::Scope;
use ottla_config::units;
use ottla_security::acl::{Acl, Operation};
use ottla_security::quota::QuotaKind;
use ottla_security::sasl::scram::ScramHash;

use super::Problem;
use super::yaml::Node;

/// The default of Kafka's tools, and the least that Kafka accepts.
pub(super) const DEFAULT_ITERATIONS: i32 = 4_096;
/// The names for a default quota: that of `ottla quota`, and Kafka's.
pub(super) const DEFAULT_ENTITY: [&str; 2] = ["*", "<default>"];

/// The names of a quota's entity by their type. `None` is the default.
pub(super) type Entity = BTreeMap<String, Option<String>>;

#[derive(Clone, Debug, Default)]
pub struct Declaration {
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) users: BTreeMap<(String, ScramHash), User>,
    /// The KafkaUsers that do not log in with SCRAM, and where they are declared.
    pub(super) without_password: BTreeMap<String, String>,
    /// Each ACL, and where it is declared.
    pub(super) acls: BTreeMap<Acl, String>,
    /// The principals whose other ACLs may be pruned, and where they are named.
    pub(super) principals: BTreeMap<String, String>,
    pub(super) quotas: BTreeMap<Entity, Quota>,
    /// In the order of registration.
    pub(super) schemas: Vec<Schema>,
    /// The values of the label `strimzi.io/cluster`.
    pub(super) strimzi_clusters: BTreeSet<String>,
    /// What cannot be honoured.
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) at: String,
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    /// Each value, and where it is declared.
    pub(super) configs: BTreeMap<String, (String, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct User {
    pub(super) at: String,
    pub(super) iterations: Option<i32>,
    pub(super) source: PasswordSource,
    /// The password once the source is read, or why it cannot be read.
    pub(super) password: Result<Password, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PasswordSource {
    Variable(String),
    File(PathBuf),
    /// A key of a Kubernetes Secret, which is read from a variable named after both.
    Secret(String, String),
    /// The file names no source. The variable is that of the Secret which Strimzi would generate.
    Implicit(String),
}

impl PasswordSource {
    pub(super) fn variable(&self) -> Option<String> {
        let name = match self {
            Self::Variable(name) => return Some(name.clone()),
            Self::File(_) => return None,
            Self::Secret(secret, key) => format!("{secret}_{key}"),
            Self::Implicit(user) => format!("{user}_password"),
        };
        Some(name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
    }
}

#[derive(Clone)]
pub(super) struct Password(pub(super) String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Quota {
    pub(super) at: String,
    pub(super) limits: BTreeMap<String, f64>,
}

#[derive(Clone, Debug)]
pub(super) struct Schema {
    pub(super) at: String,
    pub(super) subject: String,
    /// Where `text` is read from, unless it is inline.
    pub(super) file: Option<PathBuf>,
    pub(super) text: String,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub(super) language: &'static str,
    pub(super) compatibility: Option<&'static str>,
    pub(super) references: Vec<Reference>,
}

#[derive(Clone, Debug)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: Option<i64>,
}

fn repeated(at: &str, what: &str, first: &str) -> Problem {
    Problem::invalid(at, format!("{what} is already declared at {first}"))
}

impl Declaration {
    pub fn topic_names(&self) -> Vec<&str> {
        self.topics.keys().map(String::as_str).collect()
    }

    /// Adds a topic from a map with `partitions`, `replicas` and `config`.
    pub(super) fn add_topic(&mut self, name: &Node, spec: &Node) -> Result<(), Problem> {
        let mut configs = BTreeMap::new();
        for (key, value) in spec.optional("config", Node::entries)?.unwrap_or_default() {
            let parts: Result<Vec<&str>, _> = value.one_or_many().iter().map(Node::text).collect();
            let text = units::expand_setting(Scope::Topic, key.name()?, parts?.join(","));
            let text = text.map_err(|message| value.error(message))?;
            configs.insert(key.name()?.to_owned(), (text, key.at()));
        }
        let topic = Topic {
            at: name.at(),
            partitions: spec.optional("partitions", |node| node.number(1..=i32::MAX))?,
            replicas: spec.optional("replicas", |node| node.number(1..=i16::MAX))?,
            configs,
        };
        match self.topics.entry(name.name()?.to_owned()) {
            Entry::Occupied(first) => {
                return Err(repeated(
                    &topic.at,
                    &format!("topic {}", first.key()),
                    &first.get().at,
                ));
            }
            Entry::Vacant(entry) => entry.insert(topic),
        };
        Ok(())
    }

    pub(super) fn add_user(
        &mut self,
        name: &Node,
        (hash, iterations): (ScramHash, Option<i32>),
        source: Option<PasswordSource>,
    ) -> Result<(), Problem> {
        let (at, name) = (name.at(), name.name()?.to_owned());
        let key = (name.clone(), hash);
        if let Some(first) = self.users.get(&key) {
            return Err(repeated(&at, &format!("user {name}"), &first.at));
        }
        self.principals.entry(format!("User:{name}")).or_insert_with(|| at.clone());
        let source = source.unwrap_or(PasswordSource::Implicit(name));
        self.users.insert(key, User { at, iterations, source, password: Err(String::new()) });
        Ok(())
    }

    /// Adds `acl` once for each of the operations.
    pub(super) fn add_acls(
        &mut self,
        entry: &Node,
        acl: &Acl,
        operations: &[Node],
    ) -> Result<(), Problem> {
        acl.validate().map_err(|message| entry.error(message))?;
        let warning = ottla_security::acl::unmatchable_warning(acl);
        self.warnings.extend(warning.map(|warning| format!("{}: {warning}", entry.at())));
        self.principals.entry(acl.principal.clone()).or_insert_with(|| entry.at());
        let choices = Vec::from_iter(Operation::ALL.iter().map(|one| (one.name(), *one)));
        for operation in operations {
            let acl = Acl { operation: operation.choice(&choices)?, ..acl.clone() };
            self.acls.entry(acl).or_insert_with(|| entry.at());
        }
        Ok(())
    }

    /// Gives each named user a quota without limits, so that its undeclared quotas can be pruned.
    pub(super) fn name_quotas_of_users(&mut self) {
        for (principal, at) in &self.principals {
            let Some(user) = principal.strip_prefix("User:").filter(|user| *user != "*") else {
                continue;
            };
            let entity = Entity::from([("user".to_owned(), Some(user.to_owned()))]);
            self.quotas
                .entry(entity)
                .or_insert_with(|| Quota { at: at.clone(), limits: BTreeMap::new() });
        }
    }

    /// Adds the limits that `entry` has under these keys.
    pub(super) fn add_quota(
        &mut self,
        entity: Entity,
        entry: &Node,
        keys: &[(&str, QuotaKind)],
    ) -> Result<(), Problem> {
        let title = entity_title(&entity);
        let new = || Quota { at: entry.at(), limits: BTreeMap::new() };
        let quota = self.quotas.entry(entity).or_insert_with(new);
        for (key, kind) in keys {
            let Some(node) = entry.get(key) else { continue };
            let text = node.text()?;
            let is_bytes = matches!(kind, QuotaKind::Produce | QuotaKind::Fetch);
            let bytes = || units::parse_fractional_bytes(text).filter(|_| is_bytes).map(f64::round);
            let limit = text.parse::<f64>().ok().or_else(bytes).filter(|limit| limit.is_finite());
            let limit = limit.ok_or_else(|| node.error(format!("{text} is not a valid limit")))?;
            if quota.limits.insert(kind.key().to_owned(), limit).is_some() {
                return Err(repeated(&node.at(), &format!("{key} of {title}"), &quota.at));
            }
        }
        Ok(())
    }
}

/// `client-id=app user=ann`.
pub(super) fn entity_title(entity: &Entity) -> String {
    let part = |(kind, name): (&String, &Option<String>)| {
        format!("{kind}={}", name.as_deref().unwrap_or(DEFAULT_ENTITY[0]))
    };
    entity.iter().map(part).collect::<Vec<_>>().join(" ")
}
