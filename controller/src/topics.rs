//! Creates topics, for clients and for the broker itself.
//!
//! [`CreateTopics`] follows Kafka's `ReplicationControlManager.createTopics` and
//! `ControllerApis.createTopics`. It does not check permissions.
//! Invariant: there is one result per named topic, in request order, with duplicates last.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, PartitionId, TopicName, Uuid};

use super::assignment;
use super::balance_state::SAFE_FACTOR;
use super::config_rules::{self, EffectiveConfig};
use super::decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX, Validation};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::new_topic::NewTopic;
use super::record::{MetadataRecord, ResourceType};
use super::topic_features::{self, TableNames};
use super::topic_policy::Policy;
use super::{features, internal_topics, topic_name};

/// Creates topics, for a CreateTopics request or for the broker itself.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    pub validation: Validation,
}

/// The result for each topic.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CreateTopicsReply {
    pub topics: Vec<(String, Result<CreatedTopic, ControllerError>)>,
}

/// A topic that was, or would be, created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub id: Uuid,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The topic's effective configs, sorted by name.
    pub configs: Vec<EffectiveConfig>,
}

impl Command for CreateTopics {
    type Reply = CreateTopicsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<CreateTopicsReply> {
        let (unique, rejected) = split_duplicates(self.topics);
        let mut records = Vec::new();
        // These do not count towards Kafka's limit on a request's records.
        let mut for_balancer = Vec::new();
        let mut reply = CreateTopicsReply::default();
        let too_many = total_partitions(&unique, context) > RECORDS_PER_COMMAND_MAX;
        let names = ExistingNames::new(image, &unique);
        let mut tables = TableNames::default();
        let policy = Policy::current(image, context.settings);
        for topic in unique {
            let result = if too_many {
                Err(ControllerError::TooManyPartitions)
            } else {
                names.check(image, &topic.name).and_then(|()| {
                    create(image, context, &topic, (None, &policy), &mut tables, &mut records)
                })
            };
            if let Ok(created) = &result {
                for_balancer.extend(balancer_records(image, context, &topic, created));
            }
            reply.topics.push((topic.name, result));
        }
        if records.len() > RECORDS_PER_COMMAND_MAX {
            // As in Kafka, an oversized request creates none of its topics.
            records.clear();
            for_balancer.clear();
            for (_, result) in &mut reply.topics {
                *result = Err(ControllerError::BatchTooLarge);
            }
        }
        records.extend(for_balancer);
        reply.topics.extend(rejected);
        Decision { records, reply }.validated(self.validation)
    }
}

/// Creates one topic, with the given id if that is free. It exists elsewhere, so no policy applies.
pub(super) fn create_with_id(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &NewTopic,
    id: Option<Uuid>,
) -> Result<(Uuid, Vec<MetadataRecord>), ControllerError> {
    let all = std::slice::from_ref(topic);
    if total_partitions(all, context) > RECORDS_PER_COMMAND_MAX {
        return Err(ControllerError::TooManyPartitions);
    }
    ExistingNames::new(image, all).check(image, &topic.name)?;
    let mut records = Vec::new();
    let created = create(
        image,
        context,
        topic,
        (id, &Policy::default()),
        &mut TableNames::default(),
        &mut records,
    )?;
    records.extend(balancer_records(image, context, topic, &created));
    Ok((created.id, records))
}

/// Tells the balancer to leave a manual assignment alone, or to add replicas once there are enough brokers.
fn balancer_records(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    topic: &NewTopic,
    created: &CreatedTopic,
) -> Vec<MetadataRecord> {
    if !topic.assignments.is_empty() {
        let brokers = topic.assignments.iter().flat_map(|(_, replicas)| replicas);
        let mut records = image.end_drain_records(brokers);
        records.extend(image.pin_record(created.id, (0..created.partitions).map(PartitionId)));
        return records;
    }
    let is_raised_later = topic.replication_factor == -1
        && created.replication_factor < SAFE_FACTOR
        && context.settings.has_automatic_factor(image);
    Vec::from_iter(
        image.automatic_factor_record(created.id, SAFE_FACTOR).filter(|_| is_raised_later),
    )
}

type Rejected = Vec<(String, Result<CreatedTopic, ControllerError>)>;

/// Splits off the topics that are rejected without reading the image: duplicate names (one result each) and
/// the metadata log's name.
fn split_duplicates(topics: Vec<NewTopic>) -> (Vec<NewTopic>, Rejected) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &topics {
        *counts.entry(topic.name.clone()).or_default() += 1;
    }
    let mut rejected = Rejected::new();
    let mut reported = BTreeSet::new();
    let mut unique = Vec::new();
    for topic in topics {
        let error = if counts.get(&topic.name).is_some_and(|count| *count > 1) {
            ControllerError::DuplicateTopicName
        } else if topic.name == topic_name::CLUSTER_METADATA {
            ControllerError::ClusterMetadataIsNoTopic
        } else {
            unique.push(topic);
            continue;
        };
        if reported.insert(topic.name.clone()) {
            rejected.push((topic.name, Err(error)));
        }
    }
    (unique, rejected)
}

fn total_partitions(topics: &[NewTopic], context: &DecideContext<'_>) -> usize {
    let count = |topic: &NewTopic| match topic.partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(context.settings.num_partitions).unwrap_or(0),
        partitions => usize::try_from(partitions).unwrap_or(0),
    };
    topics.iter().map(count).fold(0, usize::saturating_add)
}

/// The existing names that new names can collide with.
struct ExistingNames {
    /// By the spelling that metrics use; only filled when a new name can collide.
    unified: BTreeMap<String, TopicName>,
}

impl ExistingNames {
    fn new(image: &MetadataImage, wanted: &[NewTopic]) -> Self {
        let needed = wanted.iter().any(|topic| topic_name::collision_key(&topic.name).is_some());
        let unified = image
            .topics()
            .filter(|_| needed)
            .filter_map(|topic| Some((topic_name::collision_key(&topic.name)?, topic.name.clone())))
            .collect();
        Self { unified }
    }

    fn check(&self, image: &MetadataImage, name: &str) -> Result<(), ControllerError> {
        if image.topic(name).is_some() {
            return Err(ControllerError::TopicExists(name.to_owned()));
        }
        topic_name::check(name)?;
        let existing =
            topic_name::collision_key(name).and_then(|unified| self.unified.get(&unified));
        match existing {
            Some(existing) => Err(ControllerError::TopicCollides {
                name: name.to_owned(),
                existing: existing.clone(),
            }),
            None => Ok(()),
        }
    }
}

fn create(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &NewTopic,
    (mut wanted_id, policy): (Option<Uuid>, &Policy),
    tables: &mut TableNames,
    records: &mut Vec<MetadataRecord>,
) -> Result<CreatedTopic, ControllerError> {
    let configs = checked_configs(image, context, topic)?;
    topic_features::check_new_topic(image, &topic.name, &configs)?;
    tables.check(image, &topic.name, &configs)?;
    let tier = features::require_tiering(image, &configs)?;
    let replicas = if topic.assignments.is_empty() {
        place_replicas(image, context, topic)?
    } else {
        manual_assignments(image, topic)?
    };
    policy.check_new_topic(
        &topic.name,
        (replicas.len(), replicas.first().map(Vec::len)),
        &configs,
    )?;
    // Groups and transactions have to work on a full cluster too.
    if !topic_name::is_internal(&topic.name) {
        context.admit(image, &replicas)?;
    }
    let id = loop {
        let id = wanted_id.take().unwrap_or_else(|| context.random.id());
        if image.topic_name(id).is_none() {
            break id;
        }
    };
    let effective = config_rules::effective_topic_configs(image, context.settings, &configs);
    let created = CreatedTopic {
        id,
        partitions: i32::try_from(replicas.len()).unwrap_or(i32::MAX),
        replication_factor: replicas
            .first()
            .map_or(0, |nodes| i16::try_from(nodes.len()).unwrap_or(i16::MAX)),
        configs: effective,
    };
    tables.reserve(&topic.name, &configs);
    records.extend(tier);
    records.push(MetadataRecord::Topic { name: topic.name.as_str().into(), id });
    for (key, value) in configs {
        records.push(MetadataRecord::Config {
            resource: ResourceType::Topic,
            name: topic.name.clone(),
            key,
            value: Some(value),
        });
    }
    for (partition, nodes) in (0..).map(PartitionId).zip(replicas) {
        records.push(assignment::new_partition(image, context, id, partition, nodes));
    }
    Ok(created)
}

fn checked_configs(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    topic: &NewTopic,
) -> Result<BTreeMap<String, String>, ControllerError> {
    let nulls: Vec<&str> =
        topic.configs.iter().filter(|(_, value)| value.is_none()).map(|(k, _)| &**k).collect();
    if !nulls.is_empty() {
        return Err(ControllerError::InvalidConfig(format!(
            "Null value not supported for topic configs: {}",
            nulls.join(",")
        )));
    }
    let mut configs: BTreeMap<String, String> = topic
        .configs
        .iter()
        .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
        .collect();
    config_rules::check_lengths(&configs)?;
    internal_topics::protect_configs(image, &topic.name, &BTreeMap::new(), &mut configs)?;
    config_rules::check_topic(image, context.settings, &configs)?;
    Ok(configs)
}

/// Validates and returns the client's manual assignments.
fn manual_assignments(
    image: &MetadataImage,
    topic: &NewTopic,
) -> Result<Vec<Vec<NodeId>>, ControllerError> {
    if topic.replication_factor != -1 {
        return Err(ControllerError::AssignmentAndReplicationFactor);
    }
    if topic.partitions != -1 {
        return Err(ControllerError::AssignmentAndPartitions);
    }
    let mut by_partition: BTreeMap<PartitionId, Vec<NodeId>> = BTreeMap::new();
    let mut factor = None;
    for (partition, nodes) in &topic.assignments {
        if by_partition.contains_key(partition) {
            return Err(ControllerError::AssignedTwice(*partition));
        }
        assignment::check(image, nodes, factor)?;
        assignment::require_uncordoned(image, nodes)?;
        factor = Some(nodes.len());
        assignment::require_active(image, *partition, nodes)?;
        by_partition.insert(*partition, nodes.clone());
    }
    let dense = (0..).map(PartitionId).zip(by_partition.keys()).all(|(want, have)| want == *have);
    if !dense {
        return Err(ControllerError::AssignmentNotConsecutive);
    }
    Ok(by_partition.into_values().collect())
}

/// Lets the controller place the replicas.
fn place_replicas(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &NewTopic,
) -> Result<Vec<Vec<NodeId>>, ControllerError> {
    let factor = match topic.replication_factor {
        -1 => context.settings.default_factor(image, context.voters),
        factor if factor > 0 => factor,
        _ => return Err(ControllerError::ReplicationFactorNotPositive),
    };
    let partitions = match topic.partitions {
        -1 => context.settings.num_partitions,
        partitions if partitions > 0 => partitions,
        _ => return Err(ControllerError::PartitionsNotPositive),
    };
    let partitions = usize::try_from(partitions).unwrap_or(0);
    let placed = assignment::place(image, context, &topic.name, (partitions, factor))
        .map_err(|cause| ControllerError::CannotReplicate { factor, cause })?;
    if placed.iter().any(|nodes| !nodes.iter().any(|node| image.is_active(*node))) {
        return Err(ControllerError::ReplicasFenced(factor));
    }
    Ok(placed)
}

#[cfg(test)]
mod tests;
