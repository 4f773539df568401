//! The state of a share group (KIP-932), whose members read the same partitions concurrently.
//!
//! [`ShareGroup`] tracks the members, their assignments and the initialized partitions. Partition leaders
//! track which member holds a record (`ottla-share`). Follows Kafka's `GroupMetadataManager` and
//! `ShareGroup`.
//!
//! Invariants: the group changes only through [`ShareChange`]s. A partition is assigned only after its state
//! is initialized.
//!
//! ```text
//!   new topic ──> initializing ──(the share coordinator stores its state)──> initialized ──> assigned
//! ```

mod assignment;
mod heartbeat;
mod offsets;
mod queries;
mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Offset, Timestamp};

pub use super::model::share::{ShareMemberMetadata, ShareStartOffsets, ShareStateInit};
pub use record::{
    InitializedTopics, InitializingTopics, ShareAssignment, ShareChange, ShareKey, StatePartitions,
};

use super::classic::StepContext;
use super::consumer::{Partitions, TargetEpoch, TopicIdPartition};
use super::events;
use super::timers::TimerKind;
use crate::heap_size::heap_size;

const FIRST_EPOCH: i32 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ShareMember {
    pub(crate) metadata: ShareMemberMetadata,
    pub(crate) current: ShareAssignment,
}

heap_size!(ShareMember: metadata, current);

#[derive(Clone, Debug)]
pub(crate) struct ShareGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: i32,
    metadata_hash: i64,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, Partitions>,
    pub(crate) members: BTreeMap<Arc<str>, ShareMember>,
    states: StatePartitions,
    /// The metadata log offset at the last topic check; `None` if a check is needed.
    topics_seen: Option<Offset>,
    /// The time of the last request to the share coordinators, while it is unconfirmed.
    initializing_since: Option<MonoTime>,
    /// A heartbeat skipped the search for new partitions because of `initializing_since`.
    is_search_deferred: bool,
    /// The epoch of the last [`ShareStateInit`]; 0 if there was none since the group was loaded.
    latest_init_epoch: i32,
    /// The time of the last epoch bump, if there was one since the group was loaded.
    changed_at: Option<MonoTime>,
}

heap_size!(ShareGroup: id, targets, members, states; epoch, metadata_hash, target, topics_seen,
    initializing_since, is_search_deferred, latest_init_epoch, changed_at);

impl ShareGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            target: TargetEpoch { epoch: 0, computed_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            states: StatePartitions::default(),
            topics_seen: None,
            initializing_since: None,
            is_search_deferred: false,
            latest_init_epoch: 0,
            changed_at: None,
        }
    }

    /// Applies a change and emits its record.
    fn write_change(&mut self, ctx: &mut StepContext<'_>, change: ShareChange) {
        self.log_change(&change);
        ctx.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &ShareChange) {
        match change {
            ShareChange::Member(id, Some(new)) if !self.members.contains_key(id) => {
                events::member_joined(&self.id, new.label(id), None);
            }
            ShareChange::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Applies a change from the current step or from a replay.
    pub(crate) fn apply(&mut self, change: ShareChange) {
        match change {
            ShareChange::Group(Some((epoch, metadata_hash))) => {
                self.epoch = epoch;
                self.metadata_hash = metadata_hash;
            }
            ShareChange::TargetEpoch(Some(target)) => self.target = target,
            ShareChange::Member(id, Some(metadata)) => {
                self.members.entry(id).or_default().metadata = metadata;
            }
            ShareChange::Member(id, None) => drop(self.members.remove(&id)),
            ShareChange::Target(id, Some(partitions)) => {
                self.targets.insert(id, partitions);
            }
            ShareChange::Target(id, None) => drop(self.targets.remove(&id)),
            ShareChange::Current(id, Some(current)) => {
                self.members.entry(id).or_default().current = current;
            }
            ShareChange::Current(id, None) => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.current = ShareAssignment::default();
                }
            }
            ShareChange::States(states) => {
                self.states = states.unwrap_or_default();
                self.topics_seen = None;
            }
            // The shard removes the group itself, because it owns the group table.
            ShareChange::Group(None) | ShareChange::TargetEpoch(None) => {}
        }
    }

    /// Every topic that a member subscribes to.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        self.members
            .values()
            .flat_map(|member| &member.metadata.topics)
            .map(|topic| &**topic)
            .collect()
    }

    /// Removes a member and bumps the group epoch, so that its partitions are reassigned.
    pub(crate) fn fence_member(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        ctx.timers.cancel(&self.id, TimerKind::Session(Arc::clone(id)));
        self.write_change(ctx, ShareChange::Current(Arc::clone(id), None));
        self.write_change(ctx, ShareChange::Target(Arc::clone(id), None));
        self.write_change(ctx, ShareChange::Member(Arc::clone(id), None));
        self.bump_epoch(ctx);
        if self.members.is_empty() {
            let target = TargetEpoch { epoch: self.epoch, computed_at: Timestamp(0) };
            self.write_change(ctx, ShareChange::TargetEpoch(Some(target)));
        }
    }

    /// The member that an expired timer removes from the group, if any.
    pub(crate) fn expired_member(&self, kind: &TimerKind) -> Option<Arc<str>> {
        let TimerKind::Session(id) = kind else { return None };
        self.members.contains_key(id).then(|| Arc::clone(id))
    }

    /// Starts the members' timers after the group is loaded.
    pub(crate) fn resume(&self, ctx: &mut StepContext<'_>) {
        let timings = ctx.settings.share.for_group(&self.id, ctx.image);
        let deadline = ctx.now.mono.plus(timings.session_timeout);
        for id in self.members.keys() {
            ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), deadline);
        }
    }

    /// Writes tombstones for all of the group's records.
    pub(crate) fn write_tombstones(&mut self, ctx: &mut StepContext<'_>) {
        ctx.timers.cancel_group(&self.id);
        let members: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in members {
            self.write_change(ctx, ShareChange::Current(Arc::clone(&id), None));
            self.write_change(ctx, ShareChange::Target(Arc::clone(&id), None));
            self.write_change(ctx, ShareChange::Member(id, None));
        }
        self.write_change(ctx, ShareChange::States(None));
        self.write_change(ctx, ShareChange::TargetEpoch(None));
        self.write_change(ctx, ShareChange::Group(None));
    }

    /// Checks the invariants, and describes the first violation.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        if let Some(id) = self.targets.keys().find(|id| !self.members.contains_key(*id)) {
            return fail(format!("{id} has a target assignment but is not a member"));
        }
        if self.target.epoch > self.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        let is_initialized = |partition: &TopicIdPartition| {
            let partitions = self.states.initialized.get(&partition.topic);
            partitions.is_some_and(|(_, partitions)| partitions.contains(&partition.partition))
        };
        match self.targets.values().flatten().find(|partition| !is_initialized(partition)) {
            Some(partition) if self.target.epoch == self.epoch && self.topics_seen.is_some() => {
                fail(format!("{partition:?} is assigned but not initialized"))
            }
            _ => Ok(()),
        }
    }

    #[cfg(test)]
    pub(crate) fn stored(&self) -> impl PartialEq + std::fmt::Debug + '_ {
        let epochs = (self.epoch, self.metadata_hash, self.target);
        (epochs, &self.targets, &self.members, &self.states)
    }
}
