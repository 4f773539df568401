//! Sends a plan's changes in batches, to have them validated or made.
//!
//! Invariant: the changes of one topic's configs are in one request, because the broker checks them together.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{AlterClientQuotasRequest, IncrementalAlterConfigsRequest};
use ottla_protocol::error_code::ErrorCode;

use super::declaration::{Entity, entity_title};
use super::plan::{Action, Change, Plan};
use super::{ApplyError, Cluster, Problem, require_none, schemas};
use crate::admin::{self, AdminResult, ApplyMode};
use crate::configs::{Change as ConfigChange, Resource};
use crate::error::ClientError;
use crate::users::{self, CredentialChange};
use crate::{Client, acls, text};

/// Kafka's controller writes at most this many metadata records for one request.
const RECORDS_PER_REQUEST: usize = 10_000;

/// What became of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Failed,
    /// It was not sent, or its request got no response.
    Unfinished,
}

/// The changes that succeed or fail together.
type Unit<'a> = &'a [Change];

/// Each failed unit has a problem.
type Results = Vec<Option<Problem>>;

pub(super) async fn validate(cluster: Cluster<'_>, plan: &Plan) -> Result<(), ApplyError> {
    let (mut problems, mut changed_subjects) = (Vec::new(), BTreeSet::new());
    for change in &plan.changes {
        match &change.action {
            Action::Conflict { reason, .. } => problems.push(change.problem("CONFLICT", reason)),
            Action::SetCompatibility { subject, .. } => {
                changed_subjects.insert(subject);
            }
            Action::RegisterSchema { schema, can_check } => {
                // After another change of the subject, the registry's answer would be out of date.
                let is_current = changed_subjects.insert(&schema.subject);
                if !can_check {
                    continue;
                }
                problems.extend(match schemas::incompatibility(cluster.registry, schema).await {
                    Ok(Some(why)) if is_current => {
                        Some(change.problem("INCOMPATIBLE_SCHEMA", &why))
                    }
                    Ok(_) => None,
                    Err(problem) => Some(change.problem(&problem.code, &problem.message)),
                });
            }
            _ => {}
        }
    }
    for step in steps(plan) {
        for batch in batches(step) {
            let results = send(cluster, &batch, ApplyMode::ValidateOnly).await?;
            problems.extend(results.into_iter().flatten());
        }
    }
    require_none(problems)
}

pub(super) async fn execute(
    cluster: Cluster<'_>,
    plan: &Plan,
) -> (Vec<Outcome>, Result<(), ApplyError>) {
    let mut outcomes = Vec::new();
    let result = execute_steps(cluster, plan, &mut outcomes).await;
    outcomes.resize(plan.changes.len(), Outcome::Unfinished);
    (outcomes, result)
}

async fn execute_steps(
    cluster: Cluster<'_>,
    plan: &Plan,
    outcomes: &mut Vec<Outcome>,
) -> Result<(), ApplyError> {
    for step in steps(plan) {
        for batch in batches(step) {
            let results = send(cluster, &batch, ApplyMode::Apply).await?;
            for (unit, problem) in batch.iter().zip(&results) {
                let outcome = if problem.is_some() { Outcome::Failed } else { Outcome::Done };
                outcomes.resize(outcomes.len() + unit.len(), outcome);
            }
            require_none(results.into_iter().flatten().collect())?;
        }
    }
    Ok(())
}

fn steps(plan: &Plan) -> Vec<&[Change]> {
    plan.changes.chunk_by(|left, right| left.action.step() == right.action.step()).collect()
}

/// Splits changes of one kind into requests.
fn batches(changes: &[Change]) -> Vec<Vec<Unit<'_>>> {
    let units = changes.chunk_by(|left, right| match (&left.action, &right.action) {
        (Action::SetConfig { topic: a, .. }, Action::SetConfig { topic: b, .. }) => a == b,
        (Action::SetQuota { entity: a, .. }, Action::SetQuota { entity: b, .. }) => a == b,
        _ => false,
    });
    let count = |number: i32| usize::try_from(number).unwrap_or(1);
    let (mut batches, mut records) = (Vec::<Vec<Unit<'_>>>::new(), 0);
    for unit in units {
        let needed = match &unit[0].action {
            Action::CreateTopic(topic, _) => 1 + count(topic.partitions) + topic.configs.len(),
            Action::AddPartitions { old, new, .. } => count(*new).saturating_sub(*old),
            Action::SetConfig { .. } | Action::SetQuota { .. } => unit.len(),
            Action::CreateAcl(_) | Action::DeleteAcl(_) => 1,
            _ => RECORDS_PER_REQUEST,
        };
        records += needed;
        match batches.last_mut() {
            Some(batch) if records <= RECORDS_PER_REQUEST => batch.push(unit),
            _ => {
                batches.push(vec![unit]);
                records = needed;
            }
        }
    }
    batches
}

/// Sends one batch. It repeats the units with a retriable error, and splits a batch that is too large, which
/// happens when the broker's default number of partitions is.
async fn send(
    cluster: Cluster<'_>,
    batch: &[Unit<'_>],
    mode: ApplyMode,
) -> Result<Results, ClientError> {
    let mut results: Results = vec![None; batch.len()];
    let mut pending = vec![Vec::from_iter(0..batch.len())];
    let mut deadline = cluster.client.deadline();
    while let Some(mut indexes) = pending.pop() {
        let units = select(batch, &indexes);
        let answers = match send_once(cluster, &units, mode).await? {
            Sent::Answers(answers) => answers,
            Sent::Single(problem) => return Ok(vec![problem]),
        };
        if indexes.len() > 1 && answers.iter().any(is_too_large) {
            let rest = indexes.split_off(indexes.len() / 2);
            pending.extend([rest, indexes]);
            continue;
        }
        let mut repeated = Vec::new();
        for (index, answer) in indexes.iter().zip(&answers) {
            results[*index] = problem(batch[*index], answer);
            repeated.extend(answer.code.retriable().then_some(*index));
        }
        // The timeout limits the time without progress: a mutation quota may allow only a few at a time.
        if repeated.len() < indexes.len() {
            deadline = cluster.client.deadline();
        }
        if !repeated.is_empty() && deadline.pause().await {
            pending.push(repeated);
        }
    }
    Ok(results)
}

fn select<'a>(batch: &[Unit<'a>], indexes: &[usize]) -> Vec<Unit<'a>> {
    indexes.iter().map(|index| batch[*index]).collect()
}

fn is_too_large(answer: &AdminResult) -> bool {
    answer.code == ErrorCode::PolicyViolation
        && answer.message.as_ref().is_some_and(|text| text.contains("xcessively large"))
}

fn problem(unit: Unit<'_>, answer: &AdminResult) -> Option<Problem> {
    // Another run has created it, or an earlier attempt whose response was lost. Kafka uses the same code
    // for a topic that is being deleted, which has another message.
    let message = answer.message.as_deref().filter(|text| !text.is_empty());
    let message = message.unwrap_or_else(|| answer.code.message());
    let exists = answer.code == ErrorCode::TopicAlreadyExists && !message.contains("deletion");
    if answer.code.is_none() || exists {
        return None;
    }
    let is_named = |change: &&Change| match &change.action {
        Action::SetConfig { key, .. } => message.contains(key.as_str()),
        _ => false,
    };
    Some(unit.iter().find(is_named).unwrap_or(&unit[0]).problem(answer.code.name(), message))
}

enum Sent {
    /// One for each unit.
    Answers(Vec<AdminResult>),
    /// The result of a kind that is not batched.
    Single(Option<Problem>),
}

async fn send_once(
    cluster: Cluster<'_>,
    units: &[Unit<'_>],
    mode: ApplyMode,
) -> Result<Sent, ClientError> {
    let (Cluster { client, registry }, first) = (cluster, &units[0][0]);
    let requests = Requests::of(units);
    let answers = match &first.action {
        Action::CreateTopic(..) => {
            let response = admin::create_topics(client, &requests.topics, mode).await?;
            let mut answers = Vec::new();
            for one in &response.topics {
                let message = one.error_message.as_deref();
                answers.push(AdminResult::new(&one.name, one.error_code, message, 0));
            }
            in_order(units, answers)
        }
        Action::AddPartitions { .. } => {
            in_order(units, admin::create_partitions(client, &requests.partitions, mode).await?)
        }
        Action::SetConfig { .. } => in_order(units, alter_configs(client, units, mode).await?),
        Action::SetQuota { .. } => in_order(units, alter_quotas(client, units, mode).await?),
        // The other requests cannot be validated without being made.
        _ if mode == ApplyMode::ValidateOnly => Vec::new(),
        Action::CreateAcl(_) => padded(units, acls::create(client, &requests.acls).await?),
        Action::DeleteAcl(_) => {
            let filters = Vec::from_iter(requests.acls.iter().map(acls::exactly));
            let (answers, _): (_, Vec<usize>) =
                acls::delete(client, &filters).await?.into_iter().unzip();
            padded(units, answers)
        }
        Action::SetPassword { user: (name, hash), iterations, password, .. } => {
            let Some(change) = CredentialChange::set(name, *hash, &password.0, *iterations) else {
                return Ok(Sent::Single(Some(first.problem("RANDOM", "there is no random salt"))));
            };
            match users::alter(client, &change).await {
                Err(ClientError::Rejected { code, message, .. }) => {
                    vec![AdminResult::new(name, code.code(), message.as_deref(), 0)]
                }
                other => return other.map(|()| Sent::Single(None)),
            }
        }
        Action::DeletePassword((name, hash)) => {
            return delete_password(client, first, &CredentialChange::delete(name, *hash)).await;
        }
        Action::SetCompatibility { subject, new, .. } => {
            return Ok(single(first, schemas::set_level(registry, subject, new).await));
        }
        Action::RegisterSchema { schema, .. } => {
            return Ok(single(first, schemas::register(registry, schema).await));
        }
        Action::Conflict { reason, .. } => {
            return Ok(Sent::Single(Some(first.problem("CONFLICT", reason))));
        }
    };
    Ok(Sent::Answers(answers))
}

async fn delete_password(
    client: &Client,
    change: &Change,
    deletion: &CredentialChange,
) -> Result<Sent, ClientError> {
    match users::alter(client, deletion).await {
        // An earlier attempt has deleted it, and its response was lost.
        Ok(()) | Err(ClientError::Rejected { code: ErrorCode::ResourceNotFound, .. }) => {
            Ok(Sent::Single(None))
        }
        Err(ClientError::Rejected { code, message, .. }) => {
            let name = change.summary().name;
            Ok(Sent::Answers(vec![AdminResult::new(&name, code.code(), message.as_deref(), 0)]))
        }
        Err(error) => Err(error),
    }
}

fn single(change: &Change, result: Result<(), Problem>) -> Sent {
    Sent::Single(result.err().map(|problem| change.problem(&problem.code, &problem.message)))
}

/// The arguments of the admin operations that take lists.
#[derive(Default)]
struct Requests {
    topics: Vec<admin::NewTopic>,
    partitions: Vec<(String, i32)>,
    acls: Vec<ottla_security::acl::Acl>,
}

impl Requests {
    fn of(units: &[Unit<'_>]) -> Self {
        let mut all = Self::default();
        for unit in units {
            match &unit[0].action {
                Action::CreateTopic(topic, _) => all.topics.push(topic.clone()),
                Action::AddPartitions { topic, new, .. } => {
                    all.partitions.push((topic.clone(), *new))
                }
                Action::CreateAcl(acl) | Action::DeleteAcl(acl) => all.acls.push(acl.clone()),
                _ => {}
            }
        }
        all
    }
}

fn unanswered() -> AdminResult {
    let message = Some("the response has no result for it");
    AdminResult::new("", ErrorCode::UnknownServerError.code(), message, 0)
}

fn padded(units: &[Unit<'_>], mut answers: Vec<AdminResult>) -> Vec<AdminResult> {
    answers.resize_with(units.len(), unanswered);
    answers
}

/// Matches answers to units by their names, because brokers may reorder them.
fn in_order(units: &[Unit<'_>], answers: Vec<AdminResult>) -> Vec<AdminResult> {
    let by_name = BTreeMap::from_iter(answers.into_iter().map(|one| (one.name.clone(), one)));
    let answer = |unit: &Unit<'_>| by_name.get(&unit[0].summary().name).cloned();
    units.iter().map(|unit| answer(unit).unwrap_or_else(unanswered)).collect()
}

async fn alter_configs(
    client: &Client,
    units: &[Unit<'_>],
    mode: ApplyMode,
) -> Result<Vec<AdminResult>, ClientError> {
    let mut request = IncrementalAlterConfigsRequest::default();
    request.validate_only = mode == ApplyMode::ValidateOnly;
    for unit in units {
        let mut resource = AlterConfigsResource::default();
        resource.resource_type = Resource::Topic(String::new()).code();
        for change in *unit {
            if let Action::SetConfig { topic, key, new, .. } = &change.action {
                let operation = new.clone().map_or(ConfigChange::Delete, ConfigChange::Set);
                let config = AlterableConfig::default().with_config_operation(operation.code());
                resource.resource_name = text(topic);
                resource
                    .configs
                    .push(config.with_name(text(key)).with_value(new.as_deref().map(text)));
            }
        }
        request.resources.push(resource);
    }
    let response = client.send_any(|_| request.clone()).await?;
    let answers = response.responses.iter().map(|one| {
        AdminResult::new(&one.resource_name, one.error_code, one.error_message.as_deref(), 0)
    });
    Ok(answers.collect())
}

async fn alter_quotas(
    client: &Client,
    units: &[Unit<'_>],
    mode: ApplyMode,
) -> Result<Vec<AdminResult>, ClientError> {
    let mut request = AlterClientQuotasRequest::default();
    request.validate_only = mode == ApplyMode::ValidateOnly;
    for unit in units {
        let mut entry = EntryData::default();
        for change in *unit {
            if let Action::SetQuota { entity, key, new, .. } = &change.action {
                entry.entity = Vec::from_iter(entity.iter().map(|(kind, name)| {
                    let name = name.as_deref().map(text);
                    EntityData::default().with_entity_type(text(kind)).with_entity_name(name)
                }));
                let operation = OpData::default().with_key(text(key)).with_remove(new.is_none());
                entry.ops.push(operation.with_value(new.unwrap_or_default()));
            }
        }
        request.entries.push(entry);
    }
    let response = client.send_any(|_| request.clone()).await?;
    let answers = response.entries.iter().map(|one| {
        let entity = Entity::from_iter(one.entity.iter().map(|part| {
            (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
        }));
        AdminResult::new(&entity_title(&entity), one.error_code, one.error_message.as_deref(), 0)
    });
    Ok(answers.collect())
}
