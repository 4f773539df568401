//! Reads a cluster's topics, users, ACLs and quotas.
//!
//! Invariants: a kind that the files do not mention is not read, so it needs no permission. Topics are read
//! a thousand at a time.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{Acl, Authorizer};
use ottla_security::principal::Principal;
use ottla_security::sasl::scram::ScramHash;

use super::declaration::{Declaration, Entity};
use super::plan::{ClusterState, Options, TopicState};
use super::{ApplyError, Problem, require_none};
use crate::configs::Resource;
use crate::error::ClientError;
use crate::metadata::TopicView;
use crate::{Client, acls, quotas, replicas, text, users};

const TOPICS_PER_REQUEST: usize = 1_000;
/// Kafka's `DYNAMIC_TOPIC_CONFIG`.
const TOPIC_SOURCE: i8 = 1;

pub(super) async fn read(
    client: &Client,
    declared: &Declaration,
    options: Options,
) -> Result<ClusterState, ApplyError> {
    let names = declared.topic_names();
    let view = client.metadata(Some(&names)).await?;
    let mut state = ClusterState { brokers: view.brokers.len(), ..ClusterState::default() };
    state.topics = topics(client, &view.topics, declared).await?;
    if !declared.users.is_empty() {
        state.users = credentials(client).await?;
    } else if options.prune && !declared.without_password.is_empty() {
        state.users = match credentials(client).await {
            // Such a cluster has no passwords that a client could remove.
            Err(
                ClientError::Unsupported { .. }
                | ClientError::Rejected { code: ErrorCode::UnsupportedVersion, .. },
            ) => BTreeMap::new(),
            other => other?,
        };
    }
    if !declared.acls.is_empty() || (options.prune && !declared.principals.is_empty()) {
        if let Some((acls, authorizer)) = authorization(client).await? {
            (state.acls, state.authorizer) = (Some(acls), authorizer);
        }
        state.account = match &client.options().handshake {
            Some(handshake) => handshake.user().map(Principal::user),
            None => Some(Principal::anonymous()),
        };
    }
    if declared.quotas.values().any(|quota| options.prune || !quota.limits.is_empty()) {
        state.quotas = all_quotas(client).await?;
    }
    Ok(state)
}

/// Those of these topics that exist, with their configs. `declared` gives the problems their lines.
pub(super) async fn topics(
    client: &Client,
    views: &[TopicView],
    declared: &Declaration,
) -> Result<BTreeMap<String, TopicState>, ApplyError> {
    let (mut topics, mut problems) = (BTreeMap::new(), Vec::new());
    let problem = |name: &str, code: ErrorCode, message: Option<&str>| {
        let at = declared.topics.get(name).map_or("", |topic| topic.at.as_str());
        Problem::rejected(at, &format!("topic {name}"), code, message)
    };
    let moving = if views.iter().any(exists) {
        target_replica_counts(client).await?
    } else {
        BTreeMap::new()
    };
    for view in views {
        if exists(view) {
            let counts = view.partitions.iter().map(|partition| {
                let target = moving.get(&(view.name.clone(), partition.index));
                target.copied().unwrap_or(partition.replicas.len())
            });
            let (partitions, replicas) = (view.partitions.len(), counts.min().unwrap_or(0));
            let topic = TopicState { partitions, replicas, ..TopicState::default() };
            topics.insert(view.name.clone(), topic);
        } else if view.error != ErrorCode::UnknownTopicOrPartition {
            problems.push(problem(&view.name, view.error, None));
        }
    }
    let names = Vec::from_iter(topics.keys().cloned());
    for batch in names.chunks(TOPICS_PER_REQUEST) {
        let request = describe_request(batch);
        for result in client.send_any(|_| request.clone()).await?.results {
            let (name, code) = (result.resource_name.as_str(), result.error_code);
            match (topics.get_mut(name), ErrorCode::from_code(code)) {
                (Some(topic), ErrorCode::None) => {
                    for config in &result.configs {
                        let is_own = config.config_source == TOPIC_SOURCE;
                        let values = if is_own { &mut topic.configs } else { &mut topic.defaults };
                        let value = config.value.as_deref().map(str::to_owned);
                        values.insert(config.name.to_string(), value);
                    }
                }
                (_, code) => problems.push(problem(name, code, result.error_message.as_deref())),
            }
        }
    }
    require_none(problems)?;
    Ok(topics)
}

fn exists(topic: &TopicView) -> bool {
    topic.error.is_none()
}

fn describe_request(names: &[String]) -> DescribeConfigsRequest {
    let resource = |name: &String| {
        DescribeConfigsResource::default()
            .with_resource_type(Resource::Topic(String::new()).code())
            .with_resource_name(text(name))
            .with_configuration_keys(None)
    };
    DescribeConfigsRequest::default().with_resources(names.iter().map(resource).collect())
}

/// The replication factor that each moving partition will have. The metadata lists its old replicas too.
async fn target_replica_counts(
    client: &Client,
) -> Result<BTreeMap<(String, i32), usize>, ClientError> {
    let moves = match replicas::list_reassignments(client).await {
        // The owner of a few topics may not describe the cluster.
        Err(ClientError::Rejected { .. } | ClientError::Unsupported { .. }) => Vec::new(),
        other => other?,
    };
    let mut counts = BTreeMap::new();
    for one in moves {
        counts.insert(one.partition, one.replicas.len().saturating_sub(one.removing.len()));
    }
    Ok(counts)
}

/// The iteration count of each credential.
pub(super) async fn credentials(
    client: &Client,
) -> Result<BTreeMap<(String, ScramHash), i32>, ClientError> {
    let mut all = BTreeMap::new();
    for user in users::describe(client, None).await? {
        for (hash, iterations) in user.credentials {
            all.extend(hash.map(|hash| ((user.name.clone(), hash), iterations)));
        }
    }
    Ok(all)
}

/// `None` if the cluster has no authorizer.
pub(super) async fn all_acls(client: &Client) -> Result<Option<BTreeSet<Acl>>, ClientError> {
    Ok(authorization(client).await?.map(|(acls, _)| acls))
}

/// All ACLs, and the authorizer's settings. Apache Kafka hides those, so they are then the defaults.
async fn authorization(
    client: &Client,
) -> Result<Option<(BTreeSet<Acl>, Authorizer)>, ClientError> {
    let filter = acls::ALL;
    let (acls, settings) = match acls::describe(client, &filter).await {
        Err(ClientError::Rejected { code: ErrorCode::SecurityDisabled, .. }) => return Ok(None),
        other => other?,
    };
    let authorizer = settings.map(|settings| Authorizer {
        super_users: Principal::parse_all(&settings.super_users).into_iter().flatten().collect(),
        allow_without_acl: settings.allow_without_acl,
    });
    Ok(Some((acls.into_iter().collect(), authorizer.unwrap_or_default())))
}

pub(super) async fn all_quotas(
    client: &Client,
) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>, ClientError> {
    let all = quotas::describe(client).await?.into_iter();
    Ok(all.map(|one| (Entity::from_iter(one.entity), BTreeMap::from_iter(one.values))).collect())
}
