//! Which members of a share group read which partitions.
//!
//! Owns: when the group's epoch grows, and the target assignment that follows. Never: revokes anything:
//! several members may read a partition at once. Behaviour: Kafka's `SimpleAssignor`, in other words: each
//! partition is read by somebody, and nobody who subscribes to something has nothing. With more members than
//! partitions, every partition has at least two members, so one that hangs does not stop it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{ShareChange, ShareGroup};
use crate::group::classic::Turn;
use crate::group::consumer::{Partitions, TargetEpoch, TopicIdPartition, is_over, metadata_hash};

impl ShareGroup {
    pub(super) fn begin_epoch(&mut self, turn: &mut Turn<'_>) {
        self.begin_epoch_after(turn, self.epoch);
    }

    pub(super) fn begin_epoch_after(&mut self, turn: &mut Turn<'_>, epoch: i32) {
        let hash = metadata_hash(&self.subscribed(), turn.image);
        self.changed_at = Some(turn.now.mono);
        turn.rebalances.share.add();
        let epoch = epoch.saturating_add(1);
        self.change(turn, ShareChange::Group(Some((epoch, hash))));
    }

    /// Begins a new epoch when the subscription has changed, or what there is to read.
    pub(super) fn follow_topics(&mut self, turn: &mut Turn<'_>, subscribes_anew: bool) {
        if !subscribes_anew && self.seen == Some(turn.image.end()) {
            return;
        }
        self.seen = Some(turn.image.end());
        let read: BTreeSet<TopicIdPartition> = self.targets.values().flatten().copied().collect();
        let hash = metadata_hash(&self.subscribed(), turn.image);
        if subscribes_anew || hash != self.metadata_hash || read != self.readable(turn) {
            self.begin_epoch(turn);
        }
    }

    /// The partitions that somebody subscribes to, and whose state is kept.
    fn readable(&self, turn: &Turn<'_>) -> BTreeSet<TopicIdPartition> {
        let topics = self.subscribed().into_iter().filter_map(|name| turn.image.topic(name));
        let partitions = topics.flat_map(|topic| {
            let kept = self.states.initialized.get(&topic.id);
            let kept = kept.into_iter().flat_map(|(_, partitions)| partitions);
            kept.map(|partition| TopicIdPartition { topic: topic.id, partition: *partition })
        });
        partitions.collect()
    }

    /// Makes a target assignment for the group's epoch, unless the last one that gave something is too young.
    pub(super) fn renew_target(&mut self, turn: &mut Turn<'_>, interval: Duration) {
        let is_first = self.targets.values().all(Partitions::is_empty);
        let is_due = is_first || is_over(self.target.made_at, interval, turn.now);
        if self.epoch <= self.target.epoch || !is_due {
            return;
        }
        let mut targets = self.assign(turn);
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let target = targets.remove(&id).unwrap_or_default();
            if self.targets.get(&id) != Some(&target) {
                self.change(turn, ShareChange::Target(id, Some(target)));
            }
        }
        let made = TargetEpoch { epoch: self.epoch, made_at: turn.now.wall };
        self.change(turn, ShareChange::TargetEpoch(Some(made)));
    }

    fn assign(&self, turn: &Turn<'_>) -> BTreeMap<Arc<str>, Partitions> {
        let subscribers = |topic: &str| -> Vec<&Arc<str>> {
            let members = self.members.iter();
            members.filter(|(_, of)| of.metadata.topics.contains(topic)).map(|(id, _)| id).collect()
        };
        let mut targets: BTreeMap<Arc<str>, Partitions> = BTreeMap::new();
        let mut readers: BTreeMap<TopicIdPartition, usize> = BTreeMap::new();
        let mut by_topic: BTreeMap<_, Vec<TopicIdPartition>> = BTreeMap::new();
        for of in self.readable(turn) {
            by_topic.entry(of.topic).or_default().push(of);
        }
        let partition_count = |name: &Arc<str>| {
            turn.image.topic(name).and_then(|topic| by_topic.get(&topic.id)).map_or(0, Vec::len)
        };
        let subscribed_partitions: BTreeMap<&Arc<str>, usize> = self
            .members
            .iter()
            .map(|(id, member)| (id, member.metadata.topics.iter().map(partition_count).sum()))
            .collect();
        for (topic, partitions) in &by_topic {
            let Some(name) = turn.image.topic_name(*topic) else { continue };
            let mut members = subscribers(name);
            // Whoever has least comes first, and then one after the other.
            members.sort_by_key(|id| targets.get(*id).map_or(0, Partitions::len));
            let available = members.iter().map(|id| subscribed_partitions[*id]).max().unwrap_or(1);
            let per_partition = members.len().div_ceil(available.max(1));
            let slots = partitions.iter().flat_map(|of| std::iter::repeat_n(of, per_partition));
            for (of, id) in slots.zip(members.iter().cycle()) {
                targets.entry(Arc::clone(id)).or_default().insert(*of);
                readers.insert(*of, per_partition);
            }
        }
        // Who has nothing yet reads with others, where fewest do.
        for (id, member) in &self.members {
            if targets.contains_key(id) {
                continue;
            }
            let topics = member.metadata.topics.iter().filter_map(|name| turn.image.topic(name));
            let own = topics.flat_map(|topic| by_topic.get(&topic.id).into_iter().flatten());
            let Some(of) = own.min_by_key(|of| readers.get(of)) else { continue };
            *readers.entry(*of).or_default() += 1;
            targets.entry(Arc::clone(id)).or_default().insert(*of);
        }
        targets
    }
}
