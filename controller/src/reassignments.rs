//! Partition reassignment: moves replicas to other brokers (KIP-455).
//!
//! [`AlterPartitionReassignments`] follows Kafka's `ReplicationControlManager.alterPartitionReassignment`.
//! The controller copies no data; the partition's leader reports when the new replicas are in sync.
//! Invariant: only that report takes a replica out of `replicas`, because the controller cannot know which
//! ones are Raft voters. So a cancellation is a reassignment back to the original replicas.

use std::collections::BTreeMap;

use ottla_config::topic_policy::TopicFacts;
use ottla_protocol::model::{NodeId, PartitionId, Uuid};

use super::assignment;
use super::decide::{Command, DecideContext, Decision};
use super::elections::{ElectionPolicy, as_set, choose_leader};
use super::error::ControllerError;
use super::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use super::manual_drains::{self, Targets};
use super::record::{MetadataRecord, PartitionChange};
use super::topic_policy::Policy;

/// Starts, changes or cancels reassignments (AlterPartitionReassignments).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitionReassignments {
    pub topics: Vec<TopicReassignments>,
    pub factor_change: ReplicationFactorChange,
}

/// Whether a reassignment may change the replication factor (KIP-860).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplicationFactorChange {
    #[default]
    Allowed,
    Forbidden,
}

/// New replicas of one topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicReassignments {
    pub topic: String,
    /// `None` cancels the ongoing reassignment.
    pub partitions: Vec<(PartitionId, Option<Vec<NodeId>>)>,
}

/// Results in the request's order.
pub type AlterPartitionReassignmentsReply =
    Vec<(String, Vec<(PartitionId, Result<(), ControllerError>)>)>;

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    pub partition: PartitionId,
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

impl MetadataImage {
    /// The ongoing reassignments of all topics, or of the named partitions (ListPartitionReassignments).
    #[must_use]
    pub fn reassignments(
        &self,
        filter: Option<&[(String, Vec<PartitionId>)]>,
    ) -> Vec<(String, Vec<OngoingReassignment>)> {
        let ongoing = |topic: &TopicImage, partition: PartitionId| {
            let state = topic.partition(partition).filter(|state| state.is_reassigning())?;
            Some(OngoingReassignment {
                partition,
                replicas: state.replicas.clone(),
                adding: state.incoming().collect(),
                removing: state.removing.clone(),
            })
        };
        let all: Vec<(String, Vec<OngoingReassignment>)> = match filter {
            None => self
                .topics()
                .map(|topic| {
                    let found = topic.iter().filter_map(|(partition, _)| ongoing(topic, partition));
                    (topic.name.to_string(), found.collect())
                })
                .collect(),
            Some(wanted) => wanted
                .iter()
                .filter_map(|(name, partitions)| {
                    let topic = self.topic(name)?;
                    let found = partitions.iter().filter_map(|p| ongoing(topic, *p)).collect();
                    Some((name.clone(), found))
                })
                .collect(),
        };
        all.into_iter().filter(|(_, found)| !found.is_empty()).collect()
    }
}

impl Command for AlterPartitionReassignments {
    type Reply = AlterPartitionReassignmentsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<AlterPartitionReassignmentsReply> {
        let mut changes: BTreeMap<(Uuid, PartitionId), PartitionChange> = BTreeMap::new();
        let mut reply = AlterPartitionReassignmentsReply::new();
        let policy = Policy::current(image, context.settings);
        for TopicReassignments { topic, partitions } in self.topics {
            let mut results = Vec::with_capacity(partitions.len());
            for (partition, target) in partitions {
                let name = (topic.as_str(), partition);
                let change = reassign(image, context, name, target.as_deref(), self.factor_change);
                let result = change.and_then(|change| {
                    let factor = image
                        .topic(&topic)
                        .and_then(|topic| topic.partition(partition))
                        .map(|state| state.replication_factor());
                    let replicas =
                        target.map(|nodes| nodes.len()).filter(|count| Some(*count) != factor);
                    policy.check(&topic, &TopicFacts { replicas, ..TopicFacts::default() })?;
                    // If a partition is named twice, the last entry wins: each is decided on the same image.
                    changes.insert((change.topic_id, partition), change);
                    Ok(())
                });
                results.push((partition, result));
            }
            reply.push((topic, results));
        }
        let mut records =
            manual_drains::on_reassignment(image, &targets(image, &changes), context.now);
        // A person chose these replicas, so the balancer leaves them alone from now on.
        let mut pinned: BTreeMap<Uuid, Vec<PartitionId>> = BTreeMap::new();
        for ((topic, partition), change) in changes {
            if !change.is_empty() {
                records.push(MetadataRecord::PartitionChange(change));
            }
            records.extend(image.move_record(topic, partition, None));
            pinned.entry(topic).or_default().push(partition);
        }
        records.extend(pinned.into_iter().filter_map(|(id, more)| image.pin_record(id, more)));
        Decision { records, reply }
    }
}

/// The replicas that these partitions have once their changes are complete.
fn targets(
    image: &MetadataImage,
    changes: &BTreeMap<(Uuid, PartitionId), PartitionChange>,
) -> Targets {
    let target = |(&(topic, index), change): (&(Uuid, PartitionId), &PartitionChange)| {
        let state = image.topic_by_id(topic)?.partition(index)?;
        let removing = change.removing.as_ref().unwrap_or(&state.removing);
        let mut replicas = change.replicas.as_ref().unwrap_or(&state.replicas).clone();
        replicas.retain(|node| !removing.contains(node));
        Some(((topic, index), replicas))
    };
    changes.iter().filter_map(target).collect()
}

/// The change that starts a reassignment to `target`, or without one cancels the ongoing reassignment.
pub(super) fn reassign(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    (topic, partition): (&str, PartitionId),
    target: Option<&[NodeId]>,
    factor_change: ReplicationFactorChange,
) -> Result<PartitionChange, ControllerError> {
    let known = image
        .topic(topic)
        .ok_or_else(|| ControllerError::ReassignedTopicUnknown(topic.to_owned()))?;
    let state = known
        .partition(partition)
        .ok_or_else(|| ControllerError::ReassignedPartitionUnknown(topic.to_owned(), partition))?;
    let wanted = match target {
        Some(target) => {
            check_target(image, state, target, factor_change)?;
            Target::moving(state, target)
        }
        None if state.is_reassigning() => Target::moving(state, &Vec::from_iter(state.original())),
        None => return Err(ControllerError::NoReassignmentInProgress),
    };
    Ok(wanted.change(image, context, state, PartitionChange::new(known.id, partition)))
}

/// Completes a reassignment once the leader reports that its group has the target replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompleteReassignment {
    pub topic_id: Uuid,
    pub partition: PartitionId,
    /// The partition epoch that the leader acted on. A reassignment that changed since is not complete.
    pub partition_epoch: i32,
}

impl Command for CompleteReassignment {
    /// Whether the reassignment was still current.
    type Reply = bool;

    fn decide(self, image: &MetadataImage, context: &mut DecideContext<'_>) -> Decision<bool> {
        let state = image
            .topic_by_id(self.topic_id)
            .and_then(|topic| topic.partition(self.partition))
            .filter(|state| {
                state.is_reassigning() && state.partition_epoch == self.partition_epoch
            });
        let Some(state) = state else { return Decision::reply_only(false) };
        let replicas: Vec<NodeId> = state.target().collect();
        let isr = replicas.clone();
        let target = Target { replicas, isr, adding: Vec::new(), removing: Vec::new() };
        let change = PartitionChange::new(self.topic_id, self.partition);
        let mut records =
            vec![MetadataRecord::PartitionChange(target.change(image, context, state, change))];
        if image.balancer_move(self.topic_id, self.partition).is_none() {
            records.extend(manual_drains::on_completion(image, state, context.now));
        }
        records.extend(image.move_record(self.topic_id, self.partition, None));
        Decision { records, reply: true }
    }
}

/// The target state of a partition.
struct Target {
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
    adding: Vec<NodeId>,
    removing: Vec<NodeId>,
}

fn check_target(
    image: &MetadataImage,
    state: &PartitionImage,
    target: &[NodeId],
    factor_change: ReplicationFactorChange,
) -> Result<(), ControllerError> {
    assignment::check(image, target, None)?;
    assignment::require_uncordoned(
        image,
        target.iter().filter(|node| !state.replicas.contains(node)),
    )?;
    let original = state.replication_factor();
    if factor_change == ReplicationFactorChange::Forbidden && original != target.len() {
        return Err(ControllerError::ReplicationFactorChanged { from: original, to: target.len() });
    }
    Ok(())
}

impl Target {
    /// A reassignment to `target` that keeps all current replicas.
    fn moving(state: &PartitionImage, target: &[NodeId]) -> Self {
        let removing = Vec::from_iter(&as_set(&state.replicas) - &as_set(target));
        let replicas: Vec<NodeId> = target.iter().chain(&removing).copied().collect();
        let adding = Vec::from_iter(&as_set(&replicas) - &state.original().collect());
        Self { replicas, isr: state.isr.clone(), adding, removing }
    }

    fn change(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        state: &PartitionImage,
        mut change: PartitionChange,
    ) -> PartitionChange {
        let leader =
            choose_leader(state, &self.replicas, &self.isr, ElectionPolicy::Keep, |node| {
                image.may_lead(state, node)
            })
            .unwrap_or(NO_LEADER);
        let removes_replicas = state.replicas.iter().any(|node| !self.replicas.contains(node));
        if leader != state.leader || removes_replicas {
            // Replicas that leave are fenced by a new leader epoch.
            change.leader = Some(leader);
        }
        let directories: Vec<Uuid> = self
            .replicas
            .iter()
            .map(|node| {
                state.directory_of(*node).unwrap_or_else(|| context.choose_directory(image, *node))
            })
            .collect();
        change.directories = (directories != state.directories).then_some(directories);
        let keys = state.keys_for(&self.replicas, |_, key| key);
        change.keys = (keys != state.keys).then_some(keys);
        let changed = |new: Vec<NodeId>, old: &[NodeId]| (new != old).then_some(new);
        change.replicas = changed(self.replicas, &state.replicas);
        change.isr = changed(self.isr, &state.isr);
        change.adding = changed(self.adding, &state.adding);
        change.removing = changed(self.removing, &state.removing);
        change
    }
}

#[cfg(test)]
mod tests;
