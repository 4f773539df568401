//! The controller commands of automatic balancing: moves, broker states and pins.
//!
//! They choose nothing; the planner or an operator does.
//! Invariant: each checks its assumptions against the current image, so an outdated plan changes nothing.

use std::collections::BTreeSet;

use ottla_protocol::model::{NodeId, PartitionId, Uuid};

use super::balance_state::{AdminState, BalancerMove};
use super::brokers::{UnregisterBroker, registered};
use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::reassignments::{ReplicationFactorChange, reassign};
use super::record::MetadataRecord;
use super::{manual_drains, topic_name};

/// One step of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedChange {
    pub topic: Uuid,
    pub partition: PartitionId,
    /// The partition epoch that the plan was made for.
    pub partition_epoch: i32,
    /// Whether the partition was pinned then. Pinning need not change the epoch.
    pub was_pinned: bool,
    /// A move, or a new order of the same replicas. `None` cancels the balancer's move.
    pub start: Option<BalancerMove>,
}

/// Starts and cancels the balancer's moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyPlan {
    pub changes: Vec<PlannedChange>,
}

impl Command for ApplyPlan {
    /// For each change, whether it was still current and was applied.
    type Reply = Vec<Result<bool, ControllerError>>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let topics: BTreeSet<Uuid> = self.changes.iter().map(|change| change.topic).collect();
        let pins_of = |id: Uuid| image.pinned_partitions(id).into_iter().map(move |at| (id, at));
        let pinned: BTreeSet<(Uuid, PartitionId)> = topics.into_iter().flat_map(pins_of).collect();
        let (mut records, mut reply, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for change in &self.changes {
            let key = (change.topic, change.partition);
            let is_current = seen.insert(key) && pinned.contains(&key) == change.was_pinned;
            reply.push(if is_current {
                change.apply(image, context, &mut records)
            } else {
                Ok(false)
            });
        }
        Decision { records, reply }
    }
}

impl PlannedChange {
    fn apply(
        &self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<bool, ControllerError> {
        let Some(topic) = image.topic_by_id(self.topic) else { return Ok(false) };
        let Some(state) = topic.partition(self.partition) else { return Ok(false) };
        let target: Option<Vec<NodeId>> =
            self.start.as_ref().map(|start| start.target.iter().copied().map(NodeId).collect());
        let may_hold = |node: &NodeId| {
            state.replicas.contains(node)
                || (image.is_active(*node)
                    && !image.is_cordoned(*node)
                    && !image.is_in_maintenance(*node))
        };
        let is_possible = match &target {
            // A move back cannot end if an original replica is lost.
            Some(target) => {
                (!state.is_reassigning() || state.is_moving_back()) && target.iter().all(may_hold)
            }
            None => image.balancer_move(self.topic, self.partition).is_some(),
        };
        if !is_possible || state.partition_epoch != self.partition_epoch {
            return Ok(false);
        }
        let name = (&*topic.name, self.partition);
        let change =
            reassign(image, context, name, target.as_deref(), ReplicationFactorChange::Allowed)?;
        if change.is_empty() {
            return Ok(false);
        }
        // Groups and transactions need their replicas on a full cluster too.
        if !topic_name::is_internal(name.0) {
            context.admit_replicas(image, change.adding.as_deref().unwrap_or_default())?;
        }
        // A new order of the same replicas is complete at once.
        let is_ongoing = change.adding.is_some() || change.removing.is_some();
        let started = self.start.as_ref().filter(|_| is_ongoing);
        records.push(MetadataRecord::PartitionChange(change));
        records.extend(image.move_record(self.topic, self.partition, started));
        Ok(true)
    }
}

/// Sets the state of all these brokers, or of none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAdminState {
    pub brokers: Vec<NodeId>,
    pub state: AdminState,
}

impl Command for SetAdminState {
    type Reply = Result<(), ControllerError>;

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        let mut records = Vec::new();
        for id in self.brokers {
            if let Err(error) = registered(image, id) {
                return Decision::reply_only(Err(error));
            }
            if self.state == AdminState::Maintenance && image.admin_state(id) == AdminState::Leaving
            {
                return Decision::reply_only(Err(ControllerError::InvalidRequest(format!(
                    "broker {id} is being removed; cancel that with `ottla broker resume {id}`"
                ))));
            }
            records.extend(image.admin_state_record(id, self.state));
            // The end of a maintenance says nothing about a drain.
            if self.state == AdminState::Active && image.admin_state(id) == AdminState::Active {
                records.extend(image.drain_record(id, None));
            }
        }
        Decision { records, reply: Ok(()) }
    }
}

/// Unregisters a leaving broker if it has stopped and has no replicas. The caller checks that it has no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompleteRemoval {
    pub id: NodeId,
}

impl Command for CompleteRemoval {
    /// Whether the broker was unregistered.
    type Reply = bool;

    fn decide(self, image: &MetadataImage, context: &mut DecideContext<'_>) -> Decision<bool> {
        let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
        let is_done = image.admin_state(self.id) == AdminState::Leaving
            && image.broker(self.id).is_some_and(|broker| broker.fenced)
            && !partitions.any(|state| state.replicas.contains(&self.id));
        if !is_done {
            return Decision::reply_only(false);
        }
        let Decision { mut records, reply } =
            UnregisterBroker { id: self.id }.decide(image, context);
        records.extend(image.removed_record(self.id));
        Decision { records, reply: reply.is_ok() }
    }
}

/// Records that an operator takes a node's metadata vote away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAsObserver {
    pub node: NodeId,
}

impl Command for KeepAsObserver {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<()> {
        Decision { records: Vec::from_iter(image.observer_record(self.node)), reply: () }
    }
}

/// Lets the balancer move partitions that a person placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpinPartitions {
    /// `None` means every topic.
    pub topic: Option<String>,
    /// Empty means every partition.
    pub partitions: BTreeSet<PartitionId>,
}

impl Command for UnpinPartitions {
    /// How many of the partitions were pinned.
    type Reply = Result<usize, ControllerError>;

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        if let Some(name) = &self.topic {
            let Some(topic) = image.topic(name) else {
                return Decision::reply_only(Err(ControllerError::NoSuchTopic(name.clone())));
            };
            if let Some(index) = self.partitions.iter().find(|at| topic.partition(**at).is_none()) {
                let error = ControllerError::NoSuchPartition(name.clone(), *index);
                return Decision::reply_only(Err(error));
            }
        }
        let is_named = |name: &str| self.topic.as_deref().is_none_or(|named| named == name);
        let (mut records, mut count) = (Vec::new(), 0);
        let mut holders = BTreeSet::new();
        for topic in image.topics().filter(|topic| is_named(&topic.name)) {
            let is_unpinned =
                |index: &PartitionId| self.partitions.is_empty() || self.partitions.contains(index);
            let (unpinned, pinned): (BTreeSet<_>, _) =
                image.pinned_partitions(topic.id).into_iter().partition(is_unpinned);
            count += unpinned.len();
            let states = unpinned.iter().filter_map(|index| topic.partition(*index));
            holders.extend(states.flat_map(|state| state.target()));
            records.extend(image.pinned_record(topic.id, &pinned));
        }
        if self.topic.is_none() {
            records.extend(image.end_drain_records(image.manual_drains.keys()));
        } else if count > 0 {
            records.extend(manual_drains::on_unpin(image, &holders));
        }
        Decision { records, reply: Ok(count) }
    }
}

#[cfg(test)]
mod tests;
