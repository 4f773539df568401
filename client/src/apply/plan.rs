//! Compares a [`Declaration`] with a cluster's state, and lists the changes. It does no I/O.
//!
//! Invariant: only [`Options::prune`] removes anything, and only from what the files name.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::acl::{Acl, Authorizer, PatternKind, WILDCARD};
use ottla_security::principal::Principal;
use ottla_security::sasl::scram::ScramHash;

use super::access::AclChange;
use super::declaration::{
    DEFAULT_ITERATIONS, Declaration, Entity, Password, PasswordSource, Schema, Topic, entity_title,
};
use super::yaml::spelling;
use super::{Problem, configs};
use crate::admin::NewTopic;
use crate::internal_topics;

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Removes the undeclared configs, ACLs and quotas of the topics and principals in the files, and the
    /// earlier login of a KafkaUser.
    pub prune: bool,
    /// Sets the passwords of existing users too. A cluster cannot tell whether they differ.
    pub update_passwords: bool,
    /// Leaves existing topics as they are.
    pub keep_topics: bool,
    /// Fits a production file to a development cluster: limits replicas to its brokers, and skips the ACLs
    /// and passwords that it cannot have.
    pub is_development: bool,
}

#[derive(Debug, Default)]
pub(super) struct ClusterState {
    pub(super) brokers: usize,
    pub(super) topics: BTreeMap<String, TopicState>,
    /// The iteration count of each credential.
    pub(super) users: BTreeMap<(String, ScramHash), i32>,
    /// `None` without an authorizer.
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) authorizer: Authorizer,
    /// The principal that applies the files, if the client knows it.
    pub(super) account: Option<Principal>,
    pub(super) quotas: BTreeMap<Entity, BTreeMap<String, f64>>,
}

#[derive(Debug, Default)]
pub(super) struct TopicState {
    pub(super) partitions: usize,
    pub(super) replicas: usize,
    /// The topic's own configs. Brokers hide the value of a sensitive one.
    pub(super) configs: BTreeMap<String, Option<String>>,
    pub(super) defaults: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Default)]
pub struct Plan {
    /// In the order of execution.
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
    /// A user differs from the files, and cannot be changed without a password.
    pub has_skipped_user: bool,
}

#[derive(Debug)]
pub struct Change {
    /// `FILE:LINE` of the entry that causes it.
    pub at: String,
    /// Why it needs consent.
    pub risk: Option<&'static str>,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) enum Action {
    /// A difference that no request removes.
    Conflict {
        kind: &'static str,
        name: String,
        reason: String,
    },
    /// With the place of each config.
    CreateTopic(NewTopic, Vec<(String, String)>),
    SetConfig {
        topic: String,
        key: String,
        old: Option<String>,
        new: Option<String>,
    },
    AddPartitions {
        topic: String,
        old: usize,
        new: i32,
    },
    SetCompatibility {
        subject: String,
        old: Option<String>,
        new: &'static str,
    },
    /// A reference without a version is to a schema that this plan registers earlier.
    RegisterSchema {
        schema: Schema,
        can_check: bool,
    },
    SetQuota {
        entity: Entity,
        key: String,
        old: Option<f64>,
        new: Option<f64>,
    },
    SetPassword {
        user: (String, ScramHash),
        iterations: i32,
        password: Password,
        is_new: bool,
    },
    CreateAcl(Acl),
    DeletePassword((String, ScramHash)),
    DeleteAcl(Acl),
}

impl Action {
    /// The position in a plan. ACLs come last, because they can lock out the client that applies them, and
    /// are created before others are deleted, so that no application is without its permissions.
    pub(super) const fn step(&self) -> u8 {
        match self {
            Self::Conflict { .. } => 0,
            Self::CreateTopic(..) => 1,
            Self::SetConfig { .. } => 2,
            Self::AddPartitions { .. } => 3,
            Self::SetCompatibility { .. } => 4,
            Self::RegisterSchema { .. } => 5,
            Self::SetQuota { .. } => 6,
            Self::SetPassword { .. } => 7,
            Self::CreateAcl(_) => 8,
            Self::DeletePassword(_) => 9,
            Self::DeleteAcl(_) => 10,
        }
    }
}

/// A change in words.
#[derive(Debug)]
pub struct Summary {
    /// `create`, `update`, `remove` or `conflict`.
    pub action: &'static str,
    pub kind: &'static str,
    pub name: String,
    pub detail: String,
}

fn transition<T: ToString>(key: &str, old: Option<T>, new: Option<T>) -> (&'static str, String) {
    let action = if new.is_some() { "update" } else { "remove" };
    let [old, new] = [old, new].map(|one| one.map_or_else(|| "unset".into(), |v| v.to_string()));
    (action, format!("{key}: {old} -> {new}"))
}

fn acl_detail(acl: &Acl) -> String {
    let words = [acl.permission.name(), acl.operation.name(), acl.resource.name()].map(spelling);
    let prefix = if acl.pattern == PatternKind::Prefixed { " prefix" } else { "" };
    let host = if acl.host == WILDCARD { String::new() } else { format!(" from {}", acl.host) };
    format!("{}{prefix} {}{host}", words.join(" "), acl.name)
}

fn topic_detail(topic: &NewTopic) -> String {
    let counts = [("partitions", topic.partitions), ("replicas", topic.replication_factor.into())];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    let mut words = Vec::from_iter(counts.map(|(key, count)| format!("{key}={count}")));
    words.extend(topic.configs.iter().map(|(key, value)| format!("{key}={value}")));
    words.join(" ")
}

impl Change {
    pub(super) fn new(at: &str, action: Action) -> Self {
        Self { at: at.to_owned(), risk: None, action }
    }

    fn conflict(at: &str, kind: &'static str, name: &str, reason: String) -> Self {
        Self::new(at, Action::Conflict { kind, name: name.to_owned(), reason })
    }

    pub fn summary(&self) -> Summary {
        let (kind, name, (action, detail)) = match &self.action {
            Action::Conflict { kind, name, reason } => (*kind, name, ("conflict", reason.clone())),
            Action::CreateTopic(topic, _) => {
                ("topic", &topic.name, ("create", topic_detail(topic)))
            }
            Action::SetConfig { topic, key, old, new } => {
                ("topic", topic, transition(key, old.as_ref(), new.as_ref()))
            }
            Action::AddPartitions { topic, old, new } => {
                ("topic", topic, ("update", format!("partitions: {old} -> {new}")))
            }
            Action::SetCompatibility { subject, old, new } => {
                ("schema", subject, transition("compatibility", old.as_deref(), Some(*new)))
            }
            Action::RegisterSchema { schema, .. } => {
                let detail = format!("a new {} version", spelling(schema.language));
                ("schema", &schema.subject, ("create", detail))
            }
            Action::SetQuota { entity, key, old, new } => {
                let (action, detail) = transition(key, *old, *new);
                return Summary { action, kind: "quota", name: entity_title(entity), detail };
            }
            Action::SetPassword { user: (name, hash), is_new, .. } => {
                let action = if *is_new { "create" } else { "update" };
                ("user", name, (action, format!("{} password", hash.mechanism())))
            }
            Action::DeletePassword((name, hash)) => {
                ("user", name, ("remove", format!("{} password", hash.mechanism())))
            }
            Action::CreateAcl(acl) => ("acl", &acl.principal, ("create", acl_detail(acl))),
            Action::DeleteAcl(acl) => ("acl", &acl.principal, ("remove", acl_detail(acl))),
        };
        Summary { action, kind, name: name.clone(), detail }
    }

    pub(super) fn problem(&self, code: &str, message: &str) -> Problem {
        let Summary { kind, name, .. } = self.summary();
        // A broker's message about a new topic names the config that it rejects.
        let mut at = &self.at;
        if let Action::CreateTopic(_, places) = &self.action {
            let named = places.iter().filter(|(key, _)| message.contains(key.as_str()));
            at = named.max_by_key(|(key, _)| key.len()).map_or(at, |(_, place)| place);
        }
        Problem::new(at, code, format!("{kind} {name}: {message}"))
    }
}

impl Plan {
    pub(super) fn add_schemas(&mut self, changes: Vec<Change>) {
        self.changes.extend(changes);
        self.changes.sort_by_key(|change| change.action.step());
    }

    fn push(&mut self, at: &str, action: Action) {
        self.changes.push(Change::new(at, action));
    }
}

pub(super) fn compare(declared: &Declaration, state: &ClusterState, options: Options) -> Plan {
    let mut plan = Plan { warnings: declared.warnings.clone(), ..Plan::default() };
    for (name, topic) in &declared.topics {
        let fitted = options.is_development.then(|| fit(topic, state.brokers));
        let topic = fitted.as_ref().unwrap_or(topic);
        match state.topics.get(name) {
            None => plan.push(&topic.at, creation(name, topic)),
            Some(_) if options.keep_topics => {}
            Some(current) => {
                compare_layout(&mut plan, name, topic, current);
                compare_configs(&mut plan, (name, topic), current, options);
            }
        }
    }
    compare_quotas(&mut plan, declared, state, options);
    compare_users(&mut plan, declared, state, options);
    compare_acls(&mut plan, declared, state, options);
    plan.changes.sort_by_key(|change| change.action.step());
    plan
}

fn fit(topic: &Topic, brokers: usize) -> Topic {
    let (mut topic, most) = (topic.clone(), i16::try_from(brokers).unwrap_or(i16::MAX).max(1));
    topic.replicas = topic.replicas.map(|replicas| replicas.min(most));
    if let Some((value, _)) = topic.configs.get_mut("min.insync.replicas")
        && value.parse::<i16>().is_ok_and(|count| count > most)
    {
        *value = most.to_string();
    }
    topic
}

fn creation(name: &str, topic: &Topic) -> Action {
    let configs = topic.configs.iter();
    let new = NewTopic {
        name: name.to_owned(),
        partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replicas.unwrap_or(-1),
        assignment: Vec::new(),
        configs: configs.clone().map(|(key, (value, _))| (key.clone(), value.clone())).collect(),
    };
    Action::CreateTopic(new, configs.map(|(key, (_, at))| (key.clone(), at.clone())).collect())
}

fn compare_layout(plan: &mut Plan, name: &str, topic: &Topic, current: &TopicState) {
    let (old, has) = (current.partitions, current.replicas);
    match topic.partitions.map(|new| (new, usize::try_from(new).unwrap_or(0))) {
        Some((new, count)) if count > old => {
            let action = Action::AddPartitions { topic: name.to_owned(), old, new };
            let risk = Some("moves keys to other partitions");
            plan.changes.push(Change { risk, ..Change::new(&topic.at, action) });
        }
        Some((new, count)) if count < old => {
            let reason = format!("it has {old} partitions, which cannot be reduced to {new}");
            plan.changes.push(Change::conflict(&topic.at, "topic", name, reason));
        }
        _ => {}
    }
    if let Some(wanted) = topic.replicas.filter(|wanted| usize::try_from(*wanted) != Ok(has)) {
        let reason = format!(
            "its replication factor is {has}, not {wanted}; `ottla partition move` changes that"
        );
        plan.changes.push(Change::conflict(&topic.at, "topic", name, reason));
    }
}

fn compare_configs(
    plan: &mut Plan,
    (name, topic): (&str, &Topic),
    current: &TopicState,
    options: Options,
) {
    let mut set = |at: &str, key: &str, new: Option<&str>| {
        let own = current.configs.get(key);
        let in_effect = own.or_else(|| current.defaults.get(key)).and_then(Option::as_deref);
        let risk = configs::risk(key, in_effect, new);
        let (old, new) = (in_effect.map(str::to_owned), new.map(str::to_owned));
        let action = Action::SetConfig { topic: name.to_owned(), key: key.to_owned(), old, new };
        plan.changes.push(Change { risk, ..Change::new(at, action) });
    };
    for (key, (value, at)) in &topic.configs {
        // A value that equals the default is still set, because the default can change.
        let is_same =
            |old: &Option<String>| old.as_ref().is_none_or(|old| configs::is_same(old, value));
        if !current.configs.get(key).is_some_and(is_same) {
            set(at, key, Some(value));
        }
    }
    for key in current.configs.keys() {
        let is_kept = configs::is_transient(key) || internal_topics::protects_state(name, key);
        if options.prune && !topic.configs.contains_key(key) && !is_kept {
            set(&topic.at, key, None);
        }
    }
}

fn compare_quotas(plan: &mut Plan, declared: &Declaration, state: &ClusterState, options: Options) {
    let none = BTreeMap::new();
    for (entity, quota) in &declared.quotas {
        let current = state.quotas.get(entity).unwrap_or(&none);
        let keys = quota.limits.keys().chain(current.keys().filter(|_| options.prune));
        for key in BTreeSet::from_iter(keys) {
            let (old, new) = (current.get(key).copied(), quota.limits.get(key).copied());
            if old != new {
                let (entity, key) = (entity.clone(), key.clone());
                plan.push(&quota.at, Action::SetQuota { entity, key, old, new });
            }
        }
    }
}

fn compare_users(plan: &mut Plan, declared: &Declaration, state: &ClusterState, options: Options) {
    for (key, user) in &declared.users {
        let current = state.users.get(key).copied();
        let iterations = user.iterations.or(current).unwrap_or(DEFAULT_ITERATIONS);
        if current == Some(iterations) && !options.update_passwords {
            continue;
        }
        let (at, name, is_new) = (&user.at, &key.0, current.is_none());
        let is_optional =
            options.is_development || matches!(user.source, PasswordSource::Implicit(_));
        match user.password.clone() {
            Ok(password) => {
                let user = key.clone();
                plan.push(at, Action::SetPassword { user, iterations, password, is_new });
            }
            Err(_) if is_optional && current == Some(iterations) => {}
            Err(cause) if is_optional => {
                plan.has_skipped_user = true;
                plan.warnings.push(format!("{at}: user {name} gets no password: {cause}"));
            }
            Err(cause) => plan.changes.push(Change::conflict(at, "user", name, cause)),
        }
    }
    for (name, at) in declared.without_password.iter().filter(|_| options.prune) {
        let user = (name.clone(), ScramHash::Sha512);
        if state.users.contains_key(&user) && !declared.users.contains_key(&user) {
            let risk = Some("locks out the clients that use it");
            plan.changes.push(Change { risk, ..Change::new(at, Action::DeletePassword(user)) });
        }
    }
}

fn compare_acls(plan: &mut Plan, declared: &Declaration, state: &ClusterState, options: Options) {
    let Some(current) = &state.acls else {
        let reason = "the cluster has no authorizer, which authorizer.class.name turns on";
        match declared.acls.iter().next() {
            Some((_, at)) if options.is_development => {
                plan.warnings.push(format!("{at}: all ACLs are skipped: {reason}"));
            }
            Some((acl, at)) => {
                plan.changes.push(Change::conflict(at, "acl", &acl.principal, reason.to_owned()));
            }
            None => {}
        }
        return;
    };
    let created = Vec::from_iter(declared.acls.iter().filter(|(acl, _)| !current.contains(*acl)));
    if !options.prune {
        created.into_iter().for_each(|(acl, at)| plan.push(at, Action::CreateAcl(acl.clone())));
        return;
    }
    let undeclared = current.iter().filter(|acl| !declared.acls.contains_key(*acl));
    let removed = Vec::from_iter(
        undeclared.filter_map(|acl| Some((acl, declared.principals.get(&acl.principal)?))),
    );
    let change = AclChange::new(
        (&state.authorizer, state.account.as_ref()),
        current,
        declared.acls.keys(),
        removed.iter().map(|(acl, _)| *acl),
    );
    for (acl, at) in created {
        let risk = change.creation_risk(acl);
        plan.changes.push(Change { risk, ..Change::new(at, Action::CreateAcl(acl.clone())) });
    }
    for (acl, at) in removed {
        if change.opens_to_everyone(acl) {
            plan.warnings.push(format!(
                "{at}: without \"{}\" of {}, that resource has no ACL, so \
                 allow.everyone.if.no.acl.found opens it to everyone",
                acl_detail(acl),
                acl.principal
            ));
        }
        let risk = change.removal_risk(acl);
        plan.changes.push(Change { risk, ..Change::new(at, Action::DeleteAcl(acl.clone())) });
    }
}
