//! Alters dynamic configs.
//!
//! [`AlterConfigs`] and [`IncrementalAlterConfigs`] (KIP-339) follow Kafka's `ConfigAdminManager` and
//! `ConfigurationControlManager`. Broker loggers are not metadata; the broker handles them itself.
//! Invariants: there is one result per resource, in request order. All keys of a resource change, or none.

use std::collections::BTreeMap;

use ottla_config::alter::{self, AlterOperation};
use ottla_config::catalog;
use ottla_config::key::Scope;
use ottla_config::layers::Values;
use ottla_protocol::model::NodeId;

use super::config_rules;
use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::image::{ConfigResource, MetadataImage};
use super::mirrors::MIRRORED_CONFIGS;
use super::record::{MetadataRecord, ResourceType};
use super::topic_features::{self, TableNames};
use super::topic_policy::Policy;
use super::{features, internal_topics, topic_name};

/// Changes single keys (IncrementalAlterConfigs).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncrementalAlterConfigs {
    /// The broker that received the request. No other broker's configs can be changed through it. `None` for
    /// a controller listener, through which every node's can.
    pub receiver: Option<NodeId>,
    pub resources: Vec<ResourceAlterations>,
    pub validation: Validation,
}

/// Changes of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceAlterations {
    pub target: AlterTarget,
    pub changes: Vec<ConfigChange>,
}

/// One key's change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    pub key: String,
    /// As on the wire: 0 set, 1 delete, 2 append, 3 subtract.
    pub operation: i8,
    pub value: Option<String>,
}

/// Replaces all dynamic configs of resources (AlterConfigs, KIP-133).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfigs {
    pub receiver: Option<NodeId>,
    pub resources: Vec<ResourceValues>,
    pub validation: Validation,
}

/// The complete new dynamic configs of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceValues {
    pub target: AlterTarget,
    pub values: Vec<(String, Option<String>)>,
}

/// The resource to alter, as named in the request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlterTarget {
    /// The id of a [`ResourceType`], not yet validated.
    pub kind: i8,
    pub name: String,
}

/// Results in the request's order.
pub type AlterConfigsReply = Vec<(AlterTarget, Result<(), ControllerError>)>;

/// Either of the two commands, for the checks that need the brokers.
pub trait ConfigCommand: Command<Reply = AlterConfigsReply> {
    /// The values that each resource would get. `None` if the command will refuse that resource anyway.
    fn new_values(&self, image: &MetadataImage) -> Vec<Option<(ConfigResource, Values)>>;

    /// Leaves out the resource at this position.
    fn remove(&mut self, position: usize);
}

impl ConfigCommand for IncrementalAlterConfigs {
    fn new_values(&self, image: &MetadataImage) -> Vec<Option<(ConfigResource, Values)>> {
        let values = |entry: &ResourceAlterations| {
            let resource = resource_of(&entry.target, self.receiver).ok()?;
            reject_malformed(&entry.changes).ok()?;
            let values = changed(current(image, &resource), &resource, &entry.changes).ok()?;
            Some((resource, values))
        };
        self.resources.iter().map(values).collect()
    }

    fn remove(&mut self, position: usize) {
        self.resources.remove(position);
    }
}

impl ConfigCommand for AlterConfigs {
    fn new_values(&self, _: &MetadataImage) -> Vec<Option<(ConfigResource, Values)>> {
        let values = |entry: &ResourceValues| {
            let pairs = entry.values.iter().map(|(key, value)| Some((key.clone(), value.clone()?)));
            Some((resource_of(&entry.target, self.receiver).ok()?, pairs.collect::<Option<_>>()?))
        };
        self.resources.iter().map(values).collect()
    }

    fn remove(&mut self, position: usize) {
        self.resources.remove(position);
    }
}

impl Command for IncrementalAlterConfigs {
    type Reply = AlterConfigsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<AlterConfigsReply> {
        let resources =
            self.resources.into_iter().map(|entry| (entry.target, entry.changes)).collect();
        let mut tables = TableNames::default();
        decide_each(resources, self.receiver, |resource, changes| {
            alter_incremental(image, context, resource, changes, &mut tables)
        })
        .validated(self.validation)
    }
}

impl Command for AlterConfigs {
    type Reply = AlterConfigsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<AlterConfigsReply> {
        // The same rules as for setting every key.
        let set = |(key, value)| ConfigChange { key, operation: 0, value };
        let resources = self
            .resources
            .into_iter()
            .map(|entry| (entry.target, entry.values.into_iter().map(set).collect()))
            .collect();
        let mut tables = TableNames::default();
        decide_each(resources, self.receiver, |resource, changes| {
            alter_all(image, context, resource, changes, &mut tables)
        })
        .validated(self.validation)
    }
}

/// The shared part of both commands: runs the common checks and then alters each resource independently, in
/// request order.
fn decide_each(
    resources: Vec<(AlterTarget, Vec<ConfigChange>)>,
    receiver: Option<NodeId>,
    mut alter: impl FnMut(
        &ConfigResource,
        &[ConfigChange],
    ) -> Result<Vec<MetadataRecord>, ControllerError>,
) -> Decision<AlterConfigsReply> {
    let duplicates = Duplicates::find(resources.iter().map(|(target, _)| target));
    let mut decision = Decision::reply_only(AlterConfigsReply::new());
    for (target, changes) in resources {
        let altered = duplicates
            .check(&target)
            .and_then(|()| reject_malformed(&changes))
            .and_then(|()| resource_of(&target, receiver))
            .and_then(|resource| alter(&resource, &changes));
        decision.add(target, altered);
    }
    decision
}

impl Decision<AlterConfigsReply> {
    fn add(&mut self, target: AlterTarget, altered: Result<Vec<MetadataRecord>, ControllerError>) {
        let result = altered.map(|records| self.records.extend(records));
        self.reply.push((target, result));
    }
}

/// Resources that a request names more than once.
struct Duplicates(Vec<AlterTarget>);

impl Duplicates {
    fn find<'a>(targets: impl Iterator<Item = &'a AlterTarget>) -> Self {
        let mut counts: BTreeMap<&AlterTarget, usize> = BTreeMap::new();
        for target in targets {
            *counts.entry(target).or_default() += 1;
        }
        Self(counts.into_iter().filter(|(_, count)| *count > 1).map(|(t, _)| t.clone()).collect())
    }

    fn check(&self, target: &AlterTarget) -> Result<(), ControllerError> {
        if self.0.contains(target) {
            let text = "Each resource must appear at most once.".to_owned();
            return Err(ControllerError::InvalidRequest(text));
        }
        Ok(())
    }
}

fn reject_malformed(changes: &[ConfigChange]) -> Result<(), ControllerError> {
    let mut keys: Vec<&str> = changes.iter().map(|change| change.key.as_str()).collect();
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        let text = "Error due to duplicate config keys".to_owned();
        return Err(ControllerError::InvalidRequest(text));
    }
    let nulls: Vec<&str> = changes
        .iter()
        .filter(|change| change.operation != 1 && change.value.is_none())
        .map(|change| change.key.as_str())
        .collect();
    if !nulls.is_empty() {
        let text = format!("Null value not supported for : {}", nulls.join(", "));
        return Err(ControllerError::InvalidRequest(text));
    }
    Ok(())
}

fn resource_of(
    target: &AlterTarget,
    receiver: Option<NodeId>,
) -> Result<ConfigResource, ControllerError> {
    let reject = |text: String| Err(ControllerError::InvalidRequest(text));
    let kind = match ResourceType::from_id(target.kind) {
        None | Some(ResourceType::BrokerLogger) => {
            return reject(format!("Unknown resource type {}", target.kind));
        }
        Some(kind) => kind,
    };
    if kind == ResourceType::Broker && !target.name.is_empty() {
        match (target.name.parse::<i32>(), receiver) {
            (Err(_), _) => {
                return reject(format!("Node id must be an integer, but it is: {}", target.name));
            }
            (Ok(id), Some(receiver)) if id != receiver.0 => {
                return reject(format!(
                    "Unexpected broker id, expected {receiver}, but received {}",
                    target.name
                ));
            }
            (Ok(_), _) => {}
        }
    }
    Ok(ConfigResource::new(kind, target.name.as_str()))
}

fn changed(
    mut values: Values,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Values, ControllerError> {
    for change in changes {
        let Some(operation) = AlterOperation::from_code(change.operation) else {
            return Err(unknown_operation(resource, change.operation));
        };
        let value = change.value.as_deref().unwrap_or_default();
        apply(&mut values, resource, (&change.key, value), operation)?;
    }
    Ok(values)
}

fn alter_incremental(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    tables: &mut TableNames,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let before = current(image, resource);
    let after = changed(before.clone(), resource, changes)?;
    let named: Vec<&str> = changes
        .iter()
        .filter(|change| after.contains_key(&change.key))
        .map(|change| change.key.as_str())
        .collect();
    decide(image, context, resource, (&before, &after), &named, tables)
}

fn alter_all(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    tables: &mut TableNames,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let before = current(image, resource);
    let after: Values = changes
        .iter()
        .filter_map(|change| Some((change.key.clone(), change.value.clone()?)))
        .collect();
    let named: Vec<&str> = changes.iter().map(|change| change.key.as_str()).collect();
    decide(image, context, resource, (&before, &after), &named, tables)
}

/// Validates a resource's new values and returns the records that set them.
fn decide(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    resource: &ConfigResource,
    (before, after): (&Values, &Values),
    named: &[&str],
    tables: &mut TableNames,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let mut after = after.clone();
    if resource.kind == ResourceType::Topic && image.topic(&resource.name).is_some() {
        internal_topics::protect_schemas_policy(context, &resource.name, (before, &after))?;
        internal_topics::protect_configs(image, &resource.name, before, &mut after)?;
    }
    let after = &after;
    check(image, context, resource, after, named)?;
    check_eligible_leaders(image, resource, before, after)?;
    Policy::current(image, context.settings).check_configs(image, resource, (before, after))?;
    let mut records = Vec::new();
    if resource.kind == ResourceType::Topic {
        if MIRRORED_CONFIGS.iter().any(|key| before.get(*key) != after.get(*key)) {
            image.check_not_mirrored(&resource.name).map_err(ControllerError::MirrorTopic)?;
        }
        config_rules::check_tiering_disable(before, after)?;
        topic_features::check_change(image, &resource.name, before, after)?;
        records.extend(features::require_tiering(image, after)?);
        tables.check(image, &resource.name, after)?;
        tables.reserve(&resource.name, after);
    }
    records.extend(difference(resource, before, after));
    Ok(records)
}

pub(super) fn current(image: &MetadataImage, resource: &ConfigResource) -> Values {
    image.configs(resource).map(|map| (**map).clone()).unwrap_or_default()
}

fn unknown_operation(resource: &ConfigResource, operation: i8) -> ControllerError {
    match resource.kind {
        ResourceType::Broker => {
            ControllerError::InvalidRequest(format!("Unknown operations type {operation}"))
        }
        _ => ControllerError::Unexpected,
    }
}

/// Applies one change. Appending to a list that is not set starts from the key's default.
fn apply(
    values: &mut Values,
    resource: &ConfigResource,
    (key, value): (&str, &str),
    operation: AlterOperation,
) -> Result<(), ControllerError> {
    let scope = match resource.kind {
        ResourceType::Topic => Scope::Topic,
        ResourceType::Group => Scope::Group,
        ResourceType::ClientMetrics => Scope::ClientMetrics,
        ResourceType::Broker | ResourceType::BrokerLogger => Scope::Broker,
    };
    let word = match operation {
        AlterOperation::Append => "append",
        AlterOperation::Subtract => "subtract",
        AlterOperation::Set | AlterOperation::Delete => "",
    };
    if resource.kind == ResourceType::ClientMetrics && !word.is_empty() {
        // Kafka does not know which keys of subscriptions are lists (KafkaConfigSchema).
        return Err(ControllerError::InvalidConfig(format!(
            "Can't {} to key {key} because its type is not LIST.",
            word.to_uppercase()
        )));
    }
    let default = catalog::lookup(scope, key).and_then(|known| known.default);
    alter::apply(values, scope, (key, value), operation, default).map_err(|error| {
        ControllerError::InvalidConfig(match resource.kind {
            ResourceType::Broker => {
                format!("Config value {word} is not allowed for config key: {key}")
            }
            _ => error.to_string(),
        })
    })
}

fn check(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    resource: &ConfigResource,
    values: &Values,
    named: &[&str],
) -> Result<(), ControllerError> {
    let settings = context.settings;
    config_rules::check_lengths(values.iter().filter(|(key, _)| named.contains(&key.as_str())))?;
    config_rules::check_formats(image, named)?;
    match resource.kind {
        ResourceType::Topic => {
            if resource.name.is_empty() {
                let text = "Default topic resources are not allowed.".to_owned();
                return Err(ControllerError::InvalidRequest(text));
            }
            topic_name::check(&resource.name)?;
            config_rules::check_topic(image, settings, values)?;
            match image.topic(&resource.name) {
                Some(_) => Ok(()),
                None => Err(ControllerError::ConfiguredTopicUnknown(resource.name.clone())),
            }
        }
        ResourceType::Broker => {
            config_rules::check_broker(image, settings, resource, values, named)
        }
        ResourceType::Group => {
            config_rules::check_group(image, settings, &resource.name, values)?;
            config_rules::check_assignor(values, named)
        }
        ResourceType::ClientMetrics => config_rules::check_client_metrics(&resource.name, values),
        ResourceType::BrokerLogger => Err(ControllerError::Unexpected),
    }
}

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// With eligible leader replicas (KIP-966), `min.insync.replicas` has one cluster-wide value: it cannot be
/// removed or overridden per broker.
fn check_eligible_leaders(
    image: &MetadataImage,
    resource: &ConfigResource,
    before: &Values,
    after: &Values,
) -> Result<(), ControllerError> {
    if resource.kind != ResourceType::Broker
        || image.feature_level("eligible.leader.replicas.version") == 0
    {
        return Ok(());
    }
    let (old, new) = (before.get(MIN_INSYNC_REPLICAS), after.get(MIN_INSYNC_REPLICAS));
    let rejection = if resource.name.is_empty() {
        (old.is_some() && new.is_none())
            .then_some("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
    } else {
        new.is_some()
            .then_some("Broker-level min.insync.replicas cannot be altered while ELR is enabled.")
    };
    rejection.map_or(Ok(()), |text| Err(ControllerError::InvalidConfig(text.to_owned())))
}

pub(super) fn difference(
    resource: &ConfigResource,
    before: &Values,
    after: &Values,
) -> Vec<MetadataRecord> {
    let record = |key: &str, value: Option<&String>| MetadataRecord::Config {
        resource: resource.kind,
        name: resource.name.clone(),
        key: key.to_owned(),
        value: value.cloned(),
    };
    let set = after
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
        .map(|(key, value)| record(key, Some(value)));
    let unset = before.keys().filter(|key| !after.contains_key(*key)).map(|key| record(key, None));
    set.chain(unset).collect()
}

#[cfg(test)]
mod tests;
