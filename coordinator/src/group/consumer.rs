//! The state of a consumer protocol group (KIP-848), in which the coordinator assigns the partitions.
//!
//! Defines [`ConsumerGroup`], its records and its invariants. The submodules handle requests. Follows Kafka's
//! `GroupMetadataManager` and `ConsumerGroup`.
//!
//! Invariants: the group changes only through [`ConsumerChange`]s, so its records describe it fully. No
//! partition has two owners.
//!
//! ```text
//!   subscriptions change ──> epoch + 1 ──> new target assignment ──> each member reconciles on its own:
//!   topics change                          (once per interval)       revokes, waits for others, acquires
//! ```

mod classic_members;
mod heartbeat;
mod interval;
mod leave;
mod migration;
mod queries;
mod reconcile;
pub(crate) mod record;
mod regex;
mod subscriptions;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{MonoTime, Timestamp};

pub use super::assignors::Assignor;
pub(crate) use super::model::consumer_member::ConsumerMember;
pub use super::model::consumer_member::{
    ClassicMetadata, CurrentAssignment, MemberMetadata, MemberState,
};
pub use super::model::partitions::{OwnedPartitions, Partitions, TopicIdPartition, by_topic};
pub use super::model::state::ConsumerGroupState;
pub use super::settings::migration_policy::MigrationPolicy;
pub(crate) use heartbeat::STATIC_LEAVE_EPOCH;
pub use record::{ConsumerChange, ConsumerKey, GroupEpoch, ResolvedRegex, TargetEpoch};
pub use regex::matching_topics;

pub(crate) use classic_members::with_topic_names;
pub(crate) use interval::has_elapsed;
pub(crate) use record as wire;
pub(crate) use target::metadata_hash;

use regex::RegexScan;
use subscriptions::Subscriptions;

use super::classic::StepContext;
use super::events;
use crate::heap_size::heap_size;
use crate::metadata::TopicsVersion;

/// The epoch before any member has subscribed. The first subscription bumps it to 2.
const FIRST_EPOCH: i32 = 1;

#[derive(Clone, Debug)]
pub(crate) struct ConsumerGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: i32,
    /// The hash of the subscribed topics; 0 if there are none.
    metadata_hash: i64,
    target: TargetEpoch,
    targets: BTreeMap<Arc<str>, Partitions>,
    pub(crate) members: BTreeMap<Arc<str>, ConsumerMember>,
    static_members: BTreeMap<Arc<str>, Arc<str>>,
    subscriptions: Subscriptions,
    /// The members' regular expressions.
    regexes: BTreeMap<Arc<str>, ResolvedRegex>,
    /// The owner of each partition, including partitions pending revocation.
    owners: BTreeMap<TopicIdPartition, Arc<str>>,
    /// Members that are known to have acknowledged their current assignment.
    acknowledged: BTreeSet<Arc<str>>,
    /// The cluster's topics at the last subscription check; `None` if a check is needed.
    topics_seen: Option<TopicsVersion>,
    /// The topics against which each regular expression was last matched.
    regex_scans: BTreeMap<Arc<str>, RegexScan>,
    /// The time of the last epoch bump, if there was one since the group was loaded.
    changed_at: Option<MonoTime>,
    /// When a member left while the target assignment was current.
    left_at: Option<MonoTime>,
}

heap_size!(ConsumerGroup: id, targets, members, static_members, subscriptions, regexes, owners,
    acknowledged, regex_scans; epoch, metadata_hash, target, topics_seen, changed_at, left_at);

impl ConsumerGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            target: TargetEpoch { epoch: 0, computed_at: Timestamp(0) },
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            regexes: BTreeMap::new(),
            owners: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            topics_seen: None,
            regex_scans: BTreeMap::new(),
            changed_at: None,
            left_at: None,
        }
    }

    /// Applies a change and emits its record.
    fn write_change(&mut self, ctx: &mut StepContext<'_>, change: ConsumerChange) {
        self.log_change(&change);
        ctx.effects.records.push(change.record(&self.id));
        self.apply(change);
    }

    fn log_change(&self, change: &ConsumerChange) {
        // A member that joins has its entry before it has metadata.
        let is_new = |id: &Arc<str>| {
            self.members.get(id).is_none_or(|known| known.metadata == Default::default())
        };
        match change {
            ConsumerChange::Member(id, Some(new)) if is_new(id) => {
                events::member_joined(&self.id, new.label(id), None);
            }
            ConsumerChange::TargetEpoch(Some(target)) => {
                events::rebalanced(&self.id, target.epoch, self.members.len());
            }
            _ => {}
        }
    }

    /// Applies a change from the current step or from a replay.
    pub(crate) fn apply(&mut self, change: ConsumerChange) {
        match change {
            ConsumerChange::Group(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            ConsumerChange::TargetEpoch(Some(value)) => self.target = value,
            ConsumerChange::Target(id, Some(partitions)) => {
                self.targets.insert(id, partitions);
            }
            ConsumerChange::Target(id, None) => {
                self.targets.remove(&id);
            }
            ConsumerChange::Regex(text, Some(matched)) => {
                self.regexes.insert(text, matched);
            }
            ConsumerChange::Regex(text, None) => {
                self.regexes.remove(&text);
                self.regex_scans.remove(&text);
            }
            ConsumerChange::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            ConsumerChange::Member(id, None) => self.remove_entry(&id),
            ConsumerChange::Current(id, current) => {
                self.set_current(id, current.unwrap_or_default())
            }
            // The shard removes the group itself, because it owns the group table.
            ConsumerChange::Group(None)
            | ConsumerChange::TargetEpoch(None)
            | ConsumerChange::PartitionMetadata => {}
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
        let forgets_revoking = PlantedBug::AssignUnrevokedPartition.is_active();
        let revoking = current.revoking.keys().filter(|_| !forgets_revoking);
        for partition in current.assigned.keys().chain(revoking) {
            self.owners.insert(*partition, Arc::clone(&id));
        }
        let member = self.members.entry(Arc::clone(&id)).or_default();
        if !member.current.assigned.keys().eq(current.assigned.keys()) {
            self.acknowledged.remove(&id);
        }
        member.current = current;
    }

    fn remove_entry(&mut self, id: &Arc<str>) {
        self.release_instance(id);
        self.release_partitions(id);
        self.acknowledged.remove(id);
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
        for partition in member.owned_partitions() {
            if self.owners.get(&partition) == Some(id) {
                self.owners.remove(&partition);
            }
        }
    }

    pub(crate) fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch > self.target.epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// Every topic that a member subscribes to, by name or by an expression.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        let used = self.regexes.iter().filter(|(text, _)| self.subscriptions.has_regex(text));
        let matched = used.flat_map(|(_, entry)| &entry.topics).map(|topic| &**topic);
        self.subscriptions.topics().chain(matched).collect()
    }

    /// The time at which the last member left; `None` while the group has members.
    pub(crate) fn emptied_at(&self) -> Option<Timestamp> {
        self.members.is_empty().then(|| self.target.emptied_at()).flatten()
    }

    fn topics_of<'a>(&'a self, member: &'a ConsumerMember) -> impl Iterator<Item = &'a Arc<str>> {
        let matched = self.regexes.get(&member.metadata.regex);
        member.metadata.topics.iter().chain(matched.into_iter().flat_map(|entry| &entry.topics))
    }

    fn static_member(&self, instance: &str) -> Option<(&Arc<str>, &ConsumerMember)> {
        let id = self.static_members.get(instance)?;
        self.members.get(id).map(|member| (id, member))
    }

    /// Checks the invariants, and describes the first violation.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let fail = |what: String| Err(format!("group {}: {what}", self.id));
        let mut owners = BTreeMap::new();
        for (id, member) in &self.members {
            for partition in member.owned_partitions() {
                if let Some(other) = owners.insert(partition, Arc::clone(id)) {
                    return fail(format!("{id} and {other} hold {partition:?}"));
                }
            }
        }
        if owners != self.owners {
            return fail("the owner index does not match the members' assignments".to_owned());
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
        let mut subscriptions = Subscriptions::default();
        for member in self.members.values() {
            subscriptions.replace(&MemberMetadata::default(), &member.metadata);
        }
        if subscriptions != self.subscriptions {
            return fail("the subscription counts do not match the members".to_owned());
        }
        if self.target.epoch > self.epoch {
            return fail("the target is ahead of the group".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
impl ConsumerGroup {
    /// The state that a replay must reproduce.
    pub(crate) fn stored(&self) -> impl PartialEq + std::fmt::Debug + '_ {
        let epochs = (self.epoch, self.metadata_hash, self.target);
        (epochs, &self.targets, &self.members, &self.static_members, &self.regexes, &self.owners)
    }
}
