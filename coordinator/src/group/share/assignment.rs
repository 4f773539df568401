//! Bumps a share group's epoch and computes its target assignment.
//!
//! Nothing is revoked, because several members may read a partition at once. As with Kafka's
//! `SimpleAssignor`, every partition gets a member and every subscribed member gets a partition. With more
//! members than partitions, every partition has at least two members, so one that hangs does not block it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{ShareChange, ShareGroup};
use crate::group::classic::StepContext;
use crate::group::consumer::{
    Partitions, TargetEpoch, TopicIdPartition, has_elapsed, metadata_hash,
};

impl ShareGroup {
    pub(super) fn bump_epoch(&mut self, ctx: &mut StepContext<'_>) {
        self.bump_epoch_past(ctx, self.epoch);
    }

    pub(super) fn bump_epoch_past(&mut self, ctx: &mut StepContext<'_>, epoch: i32) {
        let hash = metadata_hash(&self.subscribed(), ctx.image);
        self.changed_at = Some(ctx.now.mono);
        ctx.rebalances.share.increment();
        let epoch = epoch.saturating_add(1);
        self.write_change(ctx, ShareChange::Group(Some((epoch, hash))));
    }

    /// Bumps the group epoch if the subscriptions or the assignable partitions have changed.
    pub(super) fn maybe_bump_epoch(&mut self, ctx: &mut StepContext<'_>, resubscribed: bool) {
        if !resubscribed && self.topics_seen == Some(ctx.image.end()) {
            return;
        }
        self.topics_seen = Some(ctx.image.end());
        let assigned: BTreeSet<TopicIdPartition> =
            self.targets.values().flatten().copied().collect();
        let hash = metadata_hash(&self.subscribed(), ctx.image);
        if resubscribed || hash != self.metadata_hash || assigned != self.assignable(ctx) {
            self.bump_epoch(ctx);
        }
    }

    /// The subscribed partitions that are initialized.
    fn assignable(&self, ctx: &StepContext<'_>) -> BTreeSet<TopicIdPartition> {
        let topics = self.subscribed().into_iter().filter_map(|name| ctx.image.topic(name));
        let partitions = topics.flat_map(|topic| {
            let initialized = self.states.initialized.get(&topic.id);
            let initialized = initialized.into_iter().flat_map(|(_, partitions)| partitions);
            initialized.map(|partition| TopicIdPartition { topic: topic.id, partition: *partition })
        });
        partitions.collect()
    }

    /// Computes the target assignment for the group's epoch, unless the last non-empty one is too recent.
    pub(super) fn update_target(&mut self, ctx: &mut StepContext<'_>, interval: Duration) {
        let is_first = self.targets.values().all(Partitions::is_empty);
        let is_due = is_first || has_elapsed(self.target.computed_at, interval, ctx.now);
        if self.epoch <= self.target.epoch || !is_due {
            return;
        }
        let mut targets = self.assign(ctx);
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let target = targets.remove(&id).unwrap_or_default();
            if self.targets.get(&id) != Some(&target) {
                self.write_change(ctx, ShareChange::Target(id, Some(target)));
            }
        }
        let target_epoch = TargetEpoch { epoch: self.epoch, computed_at: ctx.now.wall };
        self.write_change(ctx, ShareChange::TargetEpoch(Some(target_epoch)));
    }

    fn assign(&self, ctx: &StepContext<'_>) -> BTreeMap<Arc<str>, Partitions> {
        let subscribers = |topic: &str| -> Vec<&Arc<str>> {
            let members = self.members.iter();
            members
                .filter(|(_, entry)| entry.metadata.topics.contains(topic))
                .map(|(id, _)| id)
                .collect()
        };
        let mut targets: BTreeMap<Arc<str>, Partitions> = BTreeMap::new();
        let mut readers: BTreeMap<TopicIdPartition, usize> = BTreeMap::new();
        let mut by_topic: BTreeMap<_, Vec<TopicIdPartition>> = BTreeMap::new();
        for entry in self.assignable(ctx) {
            by_topic.entry(entry.topic).or_default().push(entry);
        }
        let partition_count = |name: &Arc<str>| {
            ctx.image.topic(name).and_then(|topic| by_topic.get(&topic.id)).map_or(0, Vec::len)
        };
        let subscribed_partitions: BTreeMap<&Arc<str>, usize> = self
            .members
            .iter()
            .map(|(id, member)| (id, member.metadata.topics.iter().map(partition_count).sum()))
            .collect();
        for (topic, partitions) in &by_topic {
            let Some(name) = ctx.image.topic_name(*topic) else { continue };
            let mut members = subscribers(name);
            // Assign round-robin, starting with the least loaded member.
            members.sort_by_key(|id| targets.get(*id).map_or(0, Partitions::len));
            let available = members.iter().map(|id| subscribed_partitions[*id]).max().unwrap_or(1);
            let per_partition = members.len().div_ceil(available.max(1));
            let slots =
                partitions.iter().flat_map(|entry| std::iter::repeat_n(entry, per_partition));
            for (entry, id) in slots.zip(members.iter().cycle()) {
                targets.entry(Arc::clone(id)).or_default().insert(*entry);
                readers.insert(*entry, per_partition);
            }
        }
        // A member that is still unassigned gets the partition with the fewest members.
        for (id, member) in &self.members {
            if targets.contains_key(id) {
                continue;
            }
            let topics = member.metadata.topics.iter().filter_map(|name| ctx.image.topic(name));
            let candidates = topics.flat_map(|topic| by_topic.get(&topic.id).into_iter().flatten());
            let Some(entry) = candidates.min_by_key(|entry| readers.get(entry)) else { continue };
            *readers.entry(*entry).or_default() += 1;
            targets.entry(Arc::clone(id)).or_default().insert(*entry);
        }
        targets
    }
}
