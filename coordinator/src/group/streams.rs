//! The state of a streams group (KIP-1071), in which the coordinator assigns tasks to the threads of a Kafka
//! Streams application.
//!
//! Defines [`StreamsGroup`], its records and its invariants. The submodules handle requests. Follows Kafka's
//! `GroupMetadataManager` and `StreamsGroup`.
//!
//! Invariants: the group changes only through [`StreamsChange`]s, so its records describe it fully. No active
//! task has two owners.
//!
//! ```text
//!   topology, members ──> epoch + 1 ──> new target assignment ──> each member reconciles on its own,
//!   or topics change                    (possibly delayed)        as in a consumer group
//! ```

mod endpoints;
mod heartbeat;
mod leave;
mod queries;
mod reconcile;
mod record;
mod target;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Offset, Timestamp};

pub use super::model::state::StreamsGroupState;
pub(crate) use super::model::streams_member::StreamsMember;
pub use super::model::streams_member::{
    CurrentTasks, StreamsMemberState, StreamsMetadata, TaskOffsets, UserEndpoint,
};
pub use super::model::tasks::{HeldTasks, TaskAssignment, TaskId, Tasks, by_subtopology};
pub use super::model::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
pub use super::reply::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, EndpointTasks, Status,
    StatusCode, StreamsReply,
};
pub use super::request::StreamsHeartbeat;
pub use super::settings::streams::{StreamsGroupSettings, StreamsSettings};
pub use super::task_assignor::TaskAssignor;
pub use record::{StreamsChange, StreamsEpoch, StreamsKey};

use topics::ConfiguredTopology;

use super::classic::StepContext;
use super::consumer::TargetEpoch;
use super::events;
use crate::heap_size::heap_size;

/// The name of this group type in filters and responses, and its protocol type.
pub(crate) const STREAMS: &str = "streams";

/// The epoch of a new group. The first member bumps it to 2.
const FIRST_EPOCH: i32 = 1;

#[derive(Clone, Debug)]
pub(crate) struct StreamsGroup {
    pub(crate) id: Arc<str>,
    epoch: StreamsEpoch,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, TaskAssignment>,
    pub(crate) members: BTreeMap<Arc<str>, StreamsMember>,
    static_members: BTreeMap<Arc<str>, Arc<str>>,
    topology: Option<Arc<Topology>>,
    /// The members that hold each task in any role, including tasks pending revocation.
    holders: BTreeMap<TaskId, BTreeSet<Arc<str>>>,
    /// The topology resolved against the cluster's topics, with the metadata log offset at that time; `None`
    /// if it must be resolved again.
    configured: Option<(Offset, ConfiguredTopology)>,
    /// The task offsets that members have reported since the group was loaded.
    offsets: BTreeMap<Arc<str>, TaskOffsets>,
    /// The member that requested the application's shutdown.
    shutdown_by: Option<Arc<str>>,
    /// Increases when the mapping of endpoints to partitions may have changed.
    endpoint_epoch: i32,
    /// The time of the last epoch bump, if there was one since the group was loaded.
    changed_at: Option<MonoTime>,
}

heap_size!(StreamsGroup: id, epoch, targets, members, static_members, topology, holders, configured,
    offsets, shutdown_by; target, endpoint_epoch, changed_at);

impl StreamsGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: StreamsEpoch::default(),
            target: TargetEpoch { epoch: FIRST_EPOCH, computed_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            topology: None,
            holders: BTreeMap::new(),
            configured: None,
            offsets: BTreeMap::new(),
            shutdown_by: None,
            endpoint_epoch: 0,
            changed_at: None,
        }
    }

    /// Applies a change and emits its record.
    fn write_change(&mut self, ctx: &mut StepContext<'_>, change: StreamsChange) {
        self.log_change(&change);
        ctx.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &StreamsChange) {
        // A member that joins has its entry before it has metadata.
        let is_new = |id: &Arc<str>| {
            self.members.get(id).is_none_or(|known| known.metadata == Default::default())
        };
        match change {
            StreamsChange::Member(id, Some(new)) if is_new(id) => {
                events::member_joined(&self.id, new.label(id), None);
            }
            StreamsChange::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Applies a change from the current step or from a replay.
    pub(crate) fn apply(&mut self, change: StreamsChange) {
        match change {
            StreamsChange::Group(Some(value)) => self.epoch = value,
            StreamsChange::TargetEpoch(Some(value)) => self.target = value,
            StreamsChange::Topology(value) => {
                self.topology = value;
                self.configured = None;
            }
            StreamsChange::Target(id, Some(tasks)) => {
                self.targets.insert(id, tasks);
            }
            StreamsChange::Target(id, None) => {
                self.targets.remove(&id);
            }
            StreamsChange::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            StreamsChange::Member(id, None) => self.remove_entry(&id),
            StreamsChange::Current(id, current) => {
                self.set_current(id, current.unwrap_or_default());
            }
            // The shard removes the group itself, because it owns the group table.
            StreamsChange::Group(None) | StreamsChange::TargetEpoch(None) => {}
        }
    }

    fn set_metadata(&mut self, id: Arc<str>, metadata: StreamsMetadata) {
        self.release_instance(&id);
        if let Some(instance) = &metadata.instance_id {
            self.static_members.insert(Arc::clone(instance), Arc::clone(&id));
        }
        self.members.entry(id).or_default().metadata = metadata;
    }

    fn set_current(&mut self, id: Arc<str>, current: CurrentTasks) {
        self.release_tasks(&id);
        for task in current.assigned.all().chain(current.revoking.all()) {
            self.holders.entry(task.clone()).or_default().insert(Arc::clone(&id));
        }
        self.members.entry(id).or_default().current = current;
    }

    fn remove_entry(&mut self, id: &Arc<str>) {
        self.release_instance(id);
        self.release_tasks(id);
        self.members.remove(id);
        self.offsets.remove(id);
        if self.members.is_empty() {
            self.shutdown_by = None;
        }
    }

    fn release_instance(&mut self, id: &Arc<str>) {
        let instance = self.members.get(id).and_then(|member| member.metadata.instance_id.as_ref());
        if let Some(instance) = instance
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
    }

    fn release_tasks(&mut self, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        for task in member.held_tasks() {
            if let Some(holders) = self.holders.get_mut(task) {
                holders.remove(id);
                if holders.is_empty() {
                    self.holders.remove(task);
                }
            }
        }
    }

    fn topology_epoch(&self) -> Option<i32> {
        self.topology.as_ref().map(|topology| topology.epoch)
    }

    pub(crate) fn state(&self) -> StreamsGroupState {
        if self.members.is_empty() {
            StreamsGroupState::Empty
        } else if self.topology_epoch() != Some(self.epoch.validated_topology) {
            StreamsGroupState::NotReady
        } else if self.epoch.epoch > self.target.epoch {
            StreamsGroupState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            StreamsGroupState::Stable
        } else {
            StreamsGroupState::Reconciling
        }
    }

    /// The time at which the last member left; `None` while the group has members.
    pub(crate) fn emptied_at(&self) -> Option<Timestamp> {
        self.members.is_empty().then(|| self.target.emptied_at()).flatten()
    }

    fn static_member(&self, instance: &str) -> Option<(&Arc<str>, &StreamsMember)> {
        let id = self.static_members.get(instance)?;
        self.members.get(id).map(|member| (id, member))
    }

    /// Checks the invariants, and describes the first violation.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        let (mut holders, mut owners) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
        for (id, member) in &self.members {
            for task in member.held_tasks() {
                holders.entry(task.clone()).or_default().insert(Arc::clone(id));
            }
            let CurrentTasks { assigned, revoking, .. } = &member.current;
            for task in assigned.active.keys().chain(revoking.active.keys()) {
                if let Some(other) = owners.insert(task, id) {
                    return fail(format!("{id} and {other} both run {task:?}"));
                }
            }
        }
        if holders != self.holders {
            return fail("the holder index does not match the members' assignments".to_owned());
        }
        let instances: BTreeMap<Arc<str>, Arc<str>> = self
            .members
            .iter()
            .filter_map(|(id, entry)| Some((entry.metadata.instance_id.clone()?, Arc::clone(id))))
            .collect();
        if instances != self.static_members {
            return fail("static members do not match the members".to_owned());
        }
        if let Some(id) = self.targets.keys().find(|id| !self.members.contains_key(*id)) {
            return fail(format!("{id} has a target assignment but is not a member"));
        }
        if self.target.epoch > self.epoch.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
impl StreamsGroup {
    /// The state that a replay must reproduce.
    pub(crate) fn stored(&self) -> impl PartialEq + std::fmt::Debug + '_ {
        let epochs = (&self.epoch, self.target);
        (epochs, &self.targets, &self.members, &self.static_members, &self.topology, &self.holders)
    }
}
