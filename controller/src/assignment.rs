//! Replica assignment: validates manual assignments, places replicas and builds the records of new
//! partitions.
//!
//! Follows Kafka's `validateManualPartitionAssignment` and `buildPartitionRegistration`, independently of the
//! request type.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, PartitionId, Uuid};

use super::decide::DecideContext;
use super::drain_state::ManualDrain;
use super::error::ControllerError;
use super::image::{MetadataImage, NO_LEADER, TopicImage};
use super::manual_drains;
use super::placement::{self, PlacementError, ReplicaCounts, UsableBroker};
use super::record::MetadataRecord;
use super::topic_name;

/// Validates a manual assignment. `factor` is the replication factor of the topic's earlier partitions.
pub(super) fn check(
    image: &MetadataImage,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), ControllerError> {
    if replicas.is_empty() {
        return Err(ControllerError::NoReplicas);
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut before = BTreeSet::new();
    for node in sorted {
        if image.broker(node).is_none() {
            return Err(ControllerError::BrokerNotRegistered(node));
        }
        if !before.insert(node) {
            return Err(ControllerError::BrokerTwice(node));
        }
    }
    match factor {
        Some(before) if before != replicas.len() => {
            Err(ControllerError::InconsistentReplicas { found: replicas.len(), before })
        }
        _ => Ok(()),
    }
}

/// Rejects new replicas on a broker whose log directories are all cordoned.
pub(super) fn require_uncordoned<'a>(
    image: &MetadataImage,
    new: impl IntoIterator<Item = &'a NodeId>,
) -> Result<(), ControllerError> {
    let cordoned = new.into_iter().find(|node| image.has_only_cordoned_directories(**node));
    cordoned.map_or(Ok(()), |node| Err(ControllerError::BrokerCordoned(*node)))
}

/// Rejects an assignment without an active broker that could lead.
pub(super) fn require_active(
    image: &MetadataImage,
    partition: PartitionId,
    replicas: &[NodeId],
) -> Result<(), ControllerError> {
    if replicas.iter().any(|node| image.is_active(*node)) {
        Ok(())
    } else {
        Err(ControllerError::AssignedBrokersFenced(partition))
    }
}

/// Chooses replicas for new partitions among the registered brokers.
pub(super) fn place(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &str,
    (partitions, factor): (usize, i16),
) -> Result<Vec<Vec<NodeId>>, PlacementError> {
    let is_stopping =
        |id| image.broker(id).is_some_and(|broker| !broker.fenced && broker.in_controlled_shutdown);
    let drains = manual_drains::in_effect(image, context);
    let is_drained = |id| drains.get(&id).is_some_and(|drain| drain.replicas.is_some());
    let (mut reserve, mut brokers): (Vec<UsableBroker>, Vec<UsableBroker>) = image
        .brokers()
        .filter(|broker| !image.is_cordoned(broker.registration.id))
        .filter(|broker| image.has_balanced_defaults() || !is_stopping(broker.registration.id))
        .map(|broker| UsableBroker {
            id: broker.registration.id,
            rack: broker.registration.rack.clone(),
            fenced: !broker.is_active(),
        })
        .partition(|broker| {
            is_stopping(broker.id) || image.is_in_maintenance(broker.id) || is_drained(broker.id)
        });
    // Planned work on one of three brokers must not stop the creation of topics.
    let has_leader = brokers.iter().any(|broker| !broker.fenced);
    if !has_leader || brokers.len() < usize::from(factor.unsigned_abs()) {
        reserve.iter_mut().for_each(|broker| broker.fenced |= has_leader);
        brokers.append(&mut reserve);
    }
    // A broker with a full disk is the last choice, like a fenced one, unless there is no better one.
    if brokers.iter().any(|broker| !broker.fenced && !image.has_full_disk(broker.id)) {
        brokers.iter_mut().for_each(|broker| broker.fenced |= image.has_full_disk(broker.id));
    }
    // The balancer evens out the coordinators' topics among themselves.
    let is_internal = topic_name::is_internal(topic);
    let total = context.replica_counts.entry(is_internal).or_insert_with(|| {
        let topics = image.topics().filter(|_| brokers.len() > 1);
        count(
            topics
                .filter(|one| topic_name::is_internal(&one.name) == is_internal)
                .map(|one| &**one),
        )
    });
    let earlier = count(image.topic(topic).into_iter().map(|one| &**one));
    let mut placed =
        placement::place(brokers, (partitions, factor), (&earlier, total), &mut context.random)?;
    placed.iter_mut().for_each(|replicas| spare_demoted(image, &drains, replicas));
    placed.iter().for_each(|replicas| placement::count_partition(total, replicas));
    Ok(placed)
}

/// Gives the leadership to another replica, if an operator has taken the first one's leaderships.
fn spare_demoted(
    image: &MetadataImage,
    drains: &BTreeMap<NodeId, ManualDrain>,
    replicas: &mut [NodeId],
) {
    let is_demoted = |id: &NodeId| drains.get(id).is_some_and(|drain| drain.leaders.is_some());
    let may_lead =
        |id: &NodeId| !is_demoted(id) && image.is_active(*id) && !image.is_in_maintenance(*id);
    if replicas.first().is_some_and(is_demoted)
        && let Some(leader) = replicas.iter().position(may_lead)
    {
        replicas.swap(0, leader);
    }
}

fn count<'a>(topics: impl Iterator<Item = &'a TopicImage>) -> ReplicaCounts {
    let mut counts = ReplicaCounts::new();
    for state in topics.flat_map(|topic| &topic.partitions) {
        placement::count_partition(&mut counts, &state.replicas);
    }
    counts
}

/// The record of a new partition: the active replicas form the ISR, and the first of them leads. The broker
/// chooses the directory of a single replica. With several replicas the controller assigns the directories,
/// because the directory is part of a voter's identity.
pub(super) fn new_partition(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic_id: Uuid,
    partition: PartitionId,
    replicas: Vec<NodeId>,
) -> MetadataRecord {
    let directories = match replicas.as_slice() {
        [only] => vec![context.sole_directory(image, *only)],
        several => several.iter().map(|node| context.choose_directory(image, *node)).collect(),
    };
    let isr: Vec<NodeId> = replicas.iter().copied().filter(|node| image.is_active(*node)).collect();
    let leader = isr.first().copied().unwrap_or(NO_LEADER);
    MetadataRecord::new_partition((topic_id, partition), replicas, directories, (isr, leader))
}
