//! Groups of the consumer protocol (KIP-848), whose members are told by the coordinator what to consume.
//!
//! Owns: [`ConsumerGroup`], its records and what is true of it at any time. Never: decides what a request
//! does; that is in the modules below. Behaviour: Kafka's `GroupMetadataManager` and `ConsumerGroup`.
//! Invariants: the group changes by [`Change`]s alone, so that its records say all of it; no partition is
//! held by two members.
//!
//! ```text
//!   subscriptions change ──> epoch + 1 ──> a target assignment for it ──> each member goes there by itself:
//!   topics change                          (once in an interval)         gives back, waits for others, takes
//! ```

mod assignors;
mod classic_members;
mod heartbeat;
mod leaving;
mod matching;
mod member;
mod migration;
mod pace;
mod partitions;
mod policy;
mod queries;
mod reconcile;
pub(crate) mod record;
mod subscriptions;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{MonoTime, Timestamp};

pub use assignors::Assignor;
pub(crate) use heartbeat::LEAVES_FOR_A_WHILE;
pub(crate) use member::ConsumerMember;
pub use member::{ClassicSide, CurrentAssignment, MemberMetadata, MemberState};
pub use partitions::{Held, Partitions, TopicIdPartition, by_topic};
pub use policy::MigrationPolicy;
pub use record::{Change, ConsumerKey, GroupEpoch, Matched, TargetEpoch};

pub(crate) use classic_members::named;
pub(crate) use pace::is_over;
pub(crate) use record as wire;
pub(crate) use target::metadata_hash;

use matching::Looked;
use subscriptions::Subscriptions;

use super::classic::Turn;
use super::events;
use crate::metadata::TopicsMark;

/// Of a group without a member's subscription; the first one makes it 2.
const FIRST_EPOCH: i32 = 1;

/// Kafka's `ConsumerGroupState`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ConsumerGroupState {
    Empty,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Not every member has what the target gives it.
    Reconciling,
    Stable,
}

impl ConsumerGroupState {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ConsumerGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: i32,
    /// 0 where nobody subscribes to anything.
    metadata_hash: i64,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, Partitions>,
    pub(crate) members: BTreeMap<Arc<str>, ConsumerMember>,
    static_members: BTreeMap<Arc<str>, Arc<str>>,
    subscriptions: Subscriptions,
    /// The members' regular expressions.
    expressions: BTreeMap<Arc<str>, Matched>,
    /// Who holds a partition, be it to give it back.
    holders: BTreeMap<TopicIdPartition, Arc<str>>,
    /// Members that have said that they consume what they are to consume, as far as is known here.
    settled: BTreeSet<Arc<str>>,
    /// The cluster's topics when the subscribed ones were looked at; `None` if they have to be.
    seen: Option<TopicsMark>,
    /// What each expression was last matched with.
    looked: BTreeMap<Arc<str>, Looked>,
    /// When the last epoch began, if that was since the group was read from the log.
    changed_at: Option<MonoTime>,
}

impl ConsumerGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            target: TargetEpoch { epoch: 0, made_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            expressions: BTreeMap::new(),
            holders: BTreeMap::new(),
            settled: BTreeSet::new(),
            seen: None,
            looked: BTreeMap::new(),
            changed_at: None,
        }
    }

    /// Changes the group, and has it written.
    fn change(&mut self, turn: &mut Turn<'_>, change: Change) {
        self.log_change(&change);
        turn.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &Change) {
        // A member that joins has its entry before it has metadata.
        let is_new = |id: &Arc<str>| {
            self.members.get(id).is_none_or(|known| known.metadata == Default::default())
        };
        match change {
            Change::Member(id, Some(new)) if is_new(id) => {
                events::member_joined(&self.id, id, &new.client_id, &new.client_host);
            }
            Change::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Takes over what a record says, of this step or read from the log.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(of)) => {
                self.epoch = of.epoch;
                self.metadata_hash = of.metadata_hash;
            }
            Change::TargetEpoch(Some(of)) => self.target = of,
            Change::Target(id, Some(partitions)) => {
                self.targets.insert(id, partitions);
            }
            Change::Target(id, None) => {
                self.targets.remove(&id);
            }
            Change::Expression(text, Some(matched)) => {
                self.expressions.insert(text, matched);
            }
            Change::Expression(text, None) => {
                self.expressions.remove(&text);
                self.looked.remove(&text);
            }
            Change::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            Change::Member(id, None) => self.forget(&id),
            Change::Current(id, current) => self.set_current(id, current.unwrap_or_default()),
            // The group's own removal is the shard's, which has the table of groups.
            Change::Group(None) | Change::TargetEpoch(None) | Change::PartitionMetadata => {}
        }
    }

    fn set_metadata(&mut self, id: Arc<str>, metadata: MemberMetadata) {
        self.release_instance(&id);
        if let Some(instance) = &metadata.instance_id {
            self.static_members.insert(Arc::clone(instance), Arc::clone(&id));
        }
        let member = self.members.entry(id).or_default();
        self.subscriptions.replace(&member.metadata, &metadata);
        member.metadata = metadata;
    }

    fn set_current(&mut self, id: Arc<str>, current: CurrentAssignment) {
        self.release_partitions(&id);
        for partition in current.assigned.keys().chain(current.revoking.keys()) {
            self.holders.insert(*partition, Arc::clone(&id));
        }
        let member = self.members.entry(Arc::clone(&id)).or_default();
        if !member.current.assigned.keys().eq(current.assigned.keys()) {
            self.settled.remove(&id);
        }
        member.current = current;
    }

    fn forget(&mut self, id: &Arc<str>) {
        self.release_instance(id);
        self.release_partitions(id);
        self.settled.remove(id);
        if let Some(member) = self.members.remove(id) {
            self.subscriptions.replace(&member.metadata, &MemberMetadata::default());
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

    fn release_partitions(&mut self, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        for partition in member.holds() {
            if self.holders.get(&partition) == Some(id) {
                self.holders.remove(&partition);
            }
        }
    }

    pub(crate) fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch > self.target.epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().all(|of| of.is_reconciled_to(self.target.epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// Every topic that a member subscribes to, by name or by an expression.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        let used =
            self.expressions.iter().filter(|(text, _)| self.subscriptions.has_expression(text));
        let matched = used.flat_map(|(_, of)| &of.topics).map(|topic| &**topic);
        self.subscriptions.topics().chain(matched).collect()
    }

    /// When the last member left; `None` while there are some.
    pub(crate) fn emptied_at(&self) -> Option<Timestamp> {
        self.members.is_empty().then(|| self.target.emptied_at()).flatten()
    }

    fn topics_of<'a>(&'a self, member: &'a ConsumerMember) -> impl Iterator<Item = &'a Arc<str>> {
        let matched = self.expressions.get(&member.metadata.expression);
        member.metadata.topics.iter().chain(matched.into_iter().flat_map(|of| &of.topics))
    }

    fn member_of_instance(&self, instance: &str) -> Option<(&Arc<str>, &ConsumerMember)> {
        let id = self.static_members.get(instance)?;
        self.members.get(id).map(|member| (id, member))
    }

    /// Says which invariant does not hold.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        let mut holders = BTreeMap::new();
        for (id, member) in &self.members {
            for partition in member.holds() {
                if let Some(other) = holders.insert(partition, Arc::clone(id)) {
                    return fail(format!("{id} and {other} hold {partition:?}"));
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
        let mut subscriptions = Subscriptions::default();
        for member in self.members.values() {
            subscriptions.replace(&MemberMetadata::default(), &member.metadata);
        }
        if subscriptions != self.subscriptions {
            return fail("its subscriptions are not its members'".to_owned());
        }
        if self.target.epoch > self.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
impl ConsumerGroup {
    /// All that a replay has to give again.
    pub(crate) fn stored(&self) -> impl PartialEq + std::fmt::Debug + '_ {
        let epochs = (self.epoch, self.metadata_hash, self.target);
        (
            epochs,
            &self.targets,
            &self.members,
            &self.static_members,
            &self.expressions,
            &self.holders,
        )
    }
}
