//! Adds partitions to topics.
//!
//! [`CreatePartitions`] follows Kafka's `ReplicationControlManager.createPartitions`. As in Kafka, partitions
//! cannot be removed.
//! Invariant: new partition ids follow the existing ones without gaps.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::topic_policy::TopicFacts;
use ottla_protocol::model::{NodeId, PartitionId};

use super::decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX, Validation};
use super::error::ControllerError;
use super::image::{MetadataImage, TopicImage};
use super::record::MetadataRecord;
use super::topic_policy::Policy;
use super::{assignment, internal_topics};

/// Adds partitions (CreatePartitions).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CreatePartitions {
    pub topics: Vec<NewPartitions>,
    pub validation: Validation,
}

/// A topic and its new partition count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitions {
    pub name: String,
    /// All partitions, old and new.
    pub count: i32,
    /// Replicas of the new partitions in order; `None` lets the controller choose.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// The result for each topic: duplicates first, then in request order.
pub type CreatePartitionsReply = Vec<(String, Result<(), ControllerError>)>;

impl Command for CreatePartitions {
    type Reply = CreatePartitionsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<CreatePartitionsReply> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for topic in &self.topics {
            *counts.entry(topic.name.clone()).or_default() += 1;
        }
        let duplicates: BTreeSet<&String> =
            counts.iter().filter(|(_, count)| **count > 1).map(|(name, _)| name).collect();
        let mut reply: CreatePartitionsReply = duplicates
            .iter()
            .map(|name| ((*name).clone(), Err(ControllerError::DuplicateTopicName)))
            .collect();
        let (mut records, policy) = (Vec::new(), Policy::current(image, context.settings));
        for topic in self.topics.iter().filter(|topic| !duplicates.contains(&topic.name)) {
            let allowed =
                image.check_not_mirrored(&topic.name).map_err(ControllerError::MirrorTopic);
            let grows = |count: &usize| {
                image.topic(&topic.name).is_some_and(|now| now.partitions.len() < *count)
            };
            let partitions = usize::try_from(topic.count).ok().filter(grows);
            let allowed = allowed.and_then(|()| {
                policy.check(&topic.name, &TopicFacts { partitions, ..TopicFacts::default() })
            });
            let allowed =
                allowed.and_then(|()| internal_topics::protect_schemas(context, &topic.name));
            let result = allowed.and_then(|()| grow(image, context, topic)).and_then(|new| {
                if records.len() + new.len() > RECORDS_PER_COMMAND_MAX {
                    return Err(ControllerError::TooManyAddedPartitions);
                }
                records.extend(new);
                Ok(())
            });
            reply.push((topic.name.clone(), result));
        }
        Decision { records, reply }.validated(self.validation)
    }
}

pub(super) fn grow(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    request: &NewPartitions,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let topic = image.topic(&request.name).ok_or(ControllerError::UnknownTopicSilent)?;
    let partitions = topic.partitions.len();
    let count = usize::try_from(request.count).unwrap_or(0);
    if count == partitions {
        return Err(ControllerError::PartitionsUnchanged(partitions));
    }
    if count < partitions {
        return Err(ControllerError::PartitionsNotIncreased {
            name: request.name.clone(),
            partitions,
            count: request.count,
        });
    }
    let additional = count - partitions;
    let replicas = match &request.assignments {
        Some(assignments) => manual_assignments(image, topic, assignments, additional)?,
        None if additional > RECORDS_PER_COMMAND_MAX => {
            return Err(ControllerError::TooManyAddedPartitions);
        }
        None => {
            let factor = i16::try_from(topic.replication_factor()).unwrap_or(i16::MAX);
            let placed = assignment::place(image, context, &request.name, (additional, factor))
                .map_err(ControllerError::Placement)?;
            if placed.iter().any(|nodes| !nodes.iter().any(|node| image.is_active(*node))) {
                return Err(ControllerError::ReplicasFenced(factor));
            }
            placed
        }
    };
    let keys = internal_topics::keep_keys(image, topic)?;
    context.admit(image, &replicas)?;
    let first = i32::try_from(partitions).unwrap_or(i32::MAX);
    let added = (first..request.count).map(PartitionId);
    let pinned = request.assignments.as_ref().and_then(|_| image.pin_record(topic.id, added));
    let assigned = replicas.iter().flatten().filter(|_| request.assignments.is_some());
    let ended_drains = image.end_drain_records(assigned);
    Ok((first..)
        .map(PartitionId)
        .zip(replicas)
        .map(|(partition, nodes)| {
            assignment::new_partition(image, context, topic.id, partition, nodes)
        })
        .chain(pinned)
        .chain(ended_drains)
        .chain(keys)
        .collect())
}

fn manual_assignments(
    image: &MetadataImage,
    topic: &TopicImage,
    assignments: &[Vec<NodeId>],
    additional: usize,
) -> Result<Vec<Vec<NodeId>>, ControllerError> {
    if assignments.len() != additional {
        return Err(ControllerError::AssignmentCount {
            additional,
            assignments: assignments.len(),
        });
    }
    let first = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    for (partition, nodes) in (first..).map(PartitionId).zip(assignments) {
        assignment::check(image, nodes, Some(topic.replication_factor()))?;
        assignment::require_uncordoned(image, nodes)?;
        assignment::require_active(image, partition, nodes)?;
    }
    Ok(assignments.to_vec())
}

#[cfg(test)]
mod tests;
