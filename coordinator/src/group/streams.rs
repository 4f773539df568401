//! Streams groups (KIP-1071): the threads of a Kafka Streams application, which are told by the coordinator
//! which tasks to run.
//!
//! Owns: [`StreamsGroup`], its records and what is true of it at any time. Never: decides what a request
//! does; that is in the modules below. Behaviour: Kafka's `GroupMetadataManager` and `StreamsGroup`.
//! Invariants: the group changes by [`StreamsChange`]s alone, so that its records say all of it; no active
//! task has two owners.
//!
//! ```text
//!   topology, members, topics change ──> epoch + 1 ──> a target assignment ──> each member goes there by
//!                                                      (not at once)           itself, as in a consumer
//! group
//! ```

mod assignor;
mod endpoints;
mod heartbeat;
mod leaving;
mod member;
mod queries;
mod reconcile;
mod record;
mod settings;
mod target;
mod tasks;
mod topics;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Offset, Timestamp};

pub use assignor::TaskAssignor;
pub use endpoints::EndpointTasks;
pub use heartbeat::{StreamsBeat, StreamsHeartbeat};
pub(crate) use member::StreamsMember;
pub use member::{CurrentTasks, StreamsMemberState, StreamsMetadata, TaskOffsets, UserEndpoint};
pub use queries::{DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology};
pub use record::{StreamsChange, StreamsEpoch, StreamsKey};
pub use settings::{StreamsGroupSettings, StreamsSettings};
pub use tasks::{HeldTasks, TaskAssignment, TaskId, Tasks, by_subtopology};
pub use topics::{Status, StatusCode};
pub use topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

use topics::Configured;

use super::classic::Turn;
use super::consumer::TargetEpoch;
use super::events;

/// The type that filters and answers name this kind of group by, and its protocol.
pub(crate) const STREAMS: &str = "streams";

/// Of a group without members; the first one makes it 2.
const FIRST_EPOCH: i32 = 1;

/// Kafka's `StreamsGroupState`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum StreamsGroupState {
    Empty,
    /// Topics are missing, or do not fit the topology.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Not every member has what the target gives it.
    Reconciling,
    Stable,
}

impl StreamsGroupState {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct StreamsGroup {
    pub(crate) id: Arc<str>,
    epoch: StreamsEpoch,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, TaskAssignment>,
    pub(crate) members: BTreeMap<Arc<str>, StreamsMember>,
    static_members: BTreeMap<Arc<str>, Arc<str>>,
    topology: Option<Arc<Topology>>,
    /// Who has a task in whatever role, be it to give it back.
    holders: BTreeMap<TaskId, BTreeSet<Arc<str>>>,
    /// The topology with the cluster's topics, and where the metadata log stood when it was looked at; `None`
    /// if it has to be.
    configured: Option<(Offset, Configured)>,
    /// How far members have copied the state of tasks, as they said since the group was read from the log.
    offsets: BTreeMap<Arc<str>, TaskOffsets>,
    /// Who asked for the end of the whole application.
    ended_by: Option<Arc<str>>,
    /// Grows when somebody may be asked for other partitions than before.
    endpoint_epoch: i32,
    /// When the last epoch began, if that was since the group was read from the log.
    changed_at: Option<MonoTime>,
}

impl StreamsGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: StreamsEpoch::default(),
            target: TargetEpoch { epoch: FIRST_EPOCH, made_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            topology: None,
            holders: BTreeMap::new(),
            configured: None,
            offsets: BTreeMap::new(),
            ended_by: None,
            endpoint_epoch: 0,
            changed_at: None,
        }
    }

    /// Changes the group, and has it written.
    fn change(&mut self, turn: &mut Turn<'_>, change: StreamsChange) {
        self.log_change(&change);
        turn.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &StreamsChange) {
        // A member that joins has its entry before it has metadata.
        let is_new = |id: &Arc<str>| {
            self.members.get(id).is_none_or(|known| known.metadata == Default::default())
        };
        match change {
            StreamsChange::Member(id, Some(new)) if is_new(id) => {
                events::member_joined(&self.id, id, &new.client_id, &new.client_host);
            }
            StreamsChange::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Takes over what a record says, of this step or read from the log.
    pub(crate) fn apply(&mut self, change: StreamsChange) {
        match change {
            StreamsChange::Group(Some(of)) => self.epoch = of,
            StreamsChange::TargetEpoch(Some(of)) => self.target = of,
            StreamsChange::Topology(of) => {
                self.topology = of;
                self.configured = None;
            }
            StreamsChange::Target(id, Some(tasks)) => {
                self.targets.insert(id, tasks);
            }
            StreamsChange::Target(id, None) => {
                self.targets.remove(&id);
            }
            StreamsChange::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            StreamsChange::Member(id, None) => self.forget(&id),
            StreamsChange::Current(id, current) => {
                self.set_current(id, current.unwrap_or_default());
            }
            // The group's own removal is the shard's, which has the table of groups.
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

    fn forget(&mut self, id: &Arc<str>) {
        self.release_instance(id);
        self.release_tasks(id);
        self.members.remove(id);
        self.offsets.remove(id);
        if self.members.is_empty() {
            self.ended_by = None;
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
        for task in member.holds() {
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
        } else if self.members.values().all(|of| of.is_reconciled_to(self.target.epoch)) {
            StreamsGroupState::Stable
        } else {
            StreamsGroupState::Reconciling
        }
    }

    /// When the last member left; `None` while there are some.
    pub(crate) fn emptied_at(&self) -> Option<Timestamp> {
        self.members.is_empty().then(|| self.target.emptied_at()).flatten()
    }

    fn member_of_instance(&self, instance: &str) -> Option<(&Arc<str>, &StreamsMember)> {
        let id = self.static_members.get(instance)?;
        self.members.get(id).map(|member| (id, member))
    }

    /// Says which invariant does not hold.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        let (mut holders, mut owners) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
        for (id, member) in &self.members {
            for task in member.holds() {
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
            return fail("who holds what is not what the members hold".to_owned());
        }
        let instances: BTreeMap<Arc<str>, Arc<str>> = self
            .members
            .iter()
            .filter_map(|(id, of)| Some((of.metadata.instance_id.clone()?, Arc::clone(id))))
            .collect();
        if instances != self.static_members {
            return fail("static members do not match the members".to_owned());
        }
        if let Some(id) = self.targets.keys().find(|id| !self.members.contains_key(*id)) {
            return fail(format!("{id} has a target and is not there"));
        }
        if self.target.epoch > self.epoch.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
impl StreamsGroup {
    /// All that a replay has to give again.
    pub(crate) fn stored(&self) -> impl PartialEq + std::fmt::Debug + '_ {
        let epochs = (&self.epoch, self.target);
        (epochs, &self.targets, &self.members, &self.static_members, &self.topology, &self.holders)
    }
}
