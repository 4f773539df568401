//! Share groups (KIP-932): members that read the same partitions side by side, as a work queue.
//!
//! Owns: [`ShareGroup`]: who is a member and which partitions it reads, and in which partitions the group has
//! begun. Never: knows who has which record; leaders of partitions do (`ottla-share`). Behaviour: Kafka's
//! `GroupMetadataManager` and `ShareGroup`.
//! Invariants: the group changes by [`ShareChange`]s alone; nobody reads a partition whose state is not kept
//! yet.
//!
//! ```text
//!   new topic ──> initializing ──(the share coordinator keeps its state)──> initialized ──> assigned
//! ```

mod assignment;
mod heartbeat;
mod offsets;
mod queries;
mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Offset, Timestamp};

pub use offsets::{ShareBeginning, SharePartitions};
pub use record::{
    ShareAssignment, ShareChange, ShareKey, ShareMemberMetadata, StartTopics, StatePartitions,
    StateTopics,
};

use super::classic::Turn;
use super::consumer::{Partitions, TargetEpoch, TopicIdPartition};
use super::events;
use super::timers::TimerKind;

const FIRST_EPOCH: i32 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ShareMember {
    pub(crate) metadata: ShareMemberMetadata,
    pub(crate) current: ShareAssignment,
}

#[derive(Clone, Debug)]
pub(crate) struct ShareGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: i32,
    metadata_hash: i64,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, Partitions>,
    pub(crate) members: BTreeMap<Arc<str>, ShareMember>,
    states: StatePartitions,
    /// Where the metadata log stood when topics were looked at; `None` if they have to be.
    seen: Option<Offset>,
    /// When the states of partitions were last asked for, and not heard of since.
    initializing_since: Option<MonoTime>,
    /// A heartbeat skipped the search for new partitions because of `initializing_since`.
    is_search_deferred: bool,
    /// The epoch of the last [`ShareBeginning`]; 0 if there was none since the group was read from the log.
    newest_beginning: i32,
    /// When the last epoch began, if that was since the group was read from the log.
    changed_at: Option<MonoTime>,
}

impl ShareGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            target: TargetEpoch { epoch: 0, made_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            states: StatePartitions::default(),
            seen: None,
            initializing_since: None,
            is_search_deferred: false,
            newest_beginning: 0,
            changed_at: None,
        }
    }

    /// Changes the group, and has it written.
    fn change(&mut self, turn: &mut Turn<'_>, change: ShareChange) {
        self.log_change(&change);
        turn.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &ShareChange) {
        match change {
            ShareChange::Member(id, Some(new)) if !self.members.contains_key(id) => {
                events::member_joined(&self.id, id, &new.client_id, &new.client_host);
            }
            ShareChange::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Takes over what a record says, of this step or read from the log.
    pub(crate) fn apply(&mut self, change: ShareChange) {
        match change {
            ShareChange::Group(Some((epoch, metadata_hash))) => {
                self.epoch = epoch;
                self.metadata_hash = metadata_hash;
            }
            ShareChange::TargetEpoch(Some(of)) => self.target = of,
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
                self.seen = None;
            }
            // The group's own removal is the shard's, which has the table of groups.
            ShareChange::Group(None) | ShareChange::TargetEpoch(None) => {}
        }
    }

    /// Every topic that a member subscribes to.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        self.members.values().flat_map(|of| &of.metadata.topics).map(|topic| &**topic).collect()
    }

    /// Takes members out; the others read what they had.
    pub(crate) fn dismiss(&mut self, turn: &mut Turn<'_>, id: &Arc<str>) {
        turn.timers.cancel(&self.id, TimerKind::Session(Arc::clone(id)));
        self.change(turn, ShareChange::Current(Arc::clone(id), None));
        self.change(turn, ShareChange::Target(Arc::clone(id), None));
        self.change(turn, ShareChange::Member(Arc::clone(id), None));
        self.begin_epoch(turn);
        if self.members.is_empty() {
            let nothing = TargetEpoch { epoch: self.epoch, made_at: Timestamp(0) };
            self.change(turn, ShareChange::TargetEpoch(Some(nothing)));
        }
    }

    /// Whether a deadline that has come ends somebody's membership.
    pub(crate) fn expires(&self, kind: &TimerKind) -> Option<Arc<str>> {
        let TimerKind::Session(id) = kind else { return None };
        self.members.contains_key(id).then(|| Arc::clone(id))
    }

    /// Begins the sessions of a group that was read from the log.
    pub(crate) fn resume(&self, turn: &mut Turn<'_>) {
        let times = turn.settings.share.of_group(&self.id, turn.image);
        let deadline = turn.now.mono.plus(times.session_timeout);
        for id in self.members.keys() {
            turn.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), deadline);
        }
    }

    /// Takes everything about the group out of the log.
    pub(crate) fn bury(&mut self, turn: &mut Turn<'_>) {
        turn.timers.cancel_group(&self.id);
        let members: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in members {
            self.change(turn, ShareChange::Current(Arc::clone(&id), None));
            self.change(turn, ShareChange::Target(Arc::clone(&id), None));
            self.change(turn, ShareChange::Member(id, None));
        }
        self.change(turn, ShareChange::States(None));
        self.change(turn, ShareChange::TargetEpoch(None));
        self.change(turn, ShareChange::Group(None));
    }

    /// Says which invariant does not hold.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        if let Some(id) = self.targets.keys().find(|id| !self.members.contains_key(*id)) {
            return fail(format!("{id} has a target and is not there"));
        }
        if self.target.epoch > self.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        let is_kept = |of: &TopicIdPartition| {
            let partitions = self.states.initialized.get(&of.topic);
            partitions.is_some_and(|(_, partitions)| partitions.contains(&of.partition))
        };
        match self.targets.values().flatten().find(|of| !is_kept(of)) {
            Some(of) if self.target.epoch == self.epoch && self.seen.is_some() => {
                fail(format!("{of:?} is assigned, and its state is not kept"))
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
