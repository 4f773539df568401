//! Completes a sample from the previous one: computes rates, and carries over values that a broker did not
//! report.
//!
//! This module is pure and sends no requests.

use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_coordinator::shard::partition_for;

use super::{Group, OFFSETS_TOPIC, Sample};

impl Sample {
    /// Sets the time of a new sample, and adds the values derived from the previous one.
    pub(crate) fn carry_over(mut self, previous: Option<&Self>, time: i64) -> Self {
        self.time = time;
        if let Some(previous) = previous {
            self.add_rates(previous);
            self.keep_unreported(previous);
        }
        self
    }

    /// Whether a broker failed to report something that it should know.
    pub(crate) fn has_gaps(&self) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        !self.unlisted_brokers.is_empty()
            || self.groups.values().any(|group| group.is_stale)
            || partitions.any(|partition| {
                partition.leader >= 0 && partition.start.zip(partition.end).is_none()
            })
    }

    /// Whether the group's offsets, or the bounds of a partition that it reads, are unknown.
    pub(crate) fn has_gap_for(&self, group: &Group) -> bool {
        group.is_stale
            || self.consumed(group).any(|(_, state)| state.start.zip(state.end).is_none())
    }

    /// Whether groups may be missing, because a coordinator is offline or did not list them.
    pub(crate) fn may_lack_groups(&self) -> bool {
        !self.unlisted_brokers.is_empty() || self.has_offline_partition(OFFSETS_TOPIC)
    }

    pub(crate) fn has_offline_partition(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|topic| topic.offline_count() > 0)
    }

    /// Whether the group's current coordinator failed to list its groups: it is unresponsive, still loading,
    /// or not yet elected.
    fn is_unlisted(&self, name: &str, group: &Group) -> bool {
        let partitions = self.topics.get(OFFSETS_TOPIC).map_or(&[][..], |topic| &topic.partitions);
        let count = self.topics.get(OFFSETS_TOPIC).and_then(|topic| topic.key_partitions);
        let count =
            count.or_else(|| u32::try_from(partitions.len()).ok()).and_then(NonZeroU32::new);
        let index = count.and_then(|count| usize::try_from(partition_for(name, count).get()).ok());
        let leader = index.map_or(group.coordinator, |index| partitions[index].leader);
        leader < 0 || self.unlisted_brokers.contains(&leader)
    }

    /// Keeps the groups and offsets of an unresponsive broker. Missing data never reduces a lag.
    fn keep_unreported(&mut self, previous: &Self) {
        let mut has_kept = false;
        for (name, old) in &previous.groups {
            let listed = self.groups.get(name);
            if listed.map_or_else(|| self.is_unlisted(name, old), |group| group.is_stale) {
                let (commits, shares, lag) = (old.commits.clone(), old.shares.clone(), old.lag);
                let kept =
                    Group { commits, shares, lag, is_stale: true, ..listed.unwrap_or(old).clone() };
                self.groups.insert(Arc::clone(name), kept);
                has_kept = true;
            }
        }
        if has_kept {
            self.add_lag();
        }
        for (name, old) in &previous.groups {
            let has_gap = self.groups.get(name).is_some_and(|group| self.has_gap_for(group));
            if has_gap && let Some(group) = self.groups.get_mut(name) {
                group.lag = group.lag.max(old.lag);
            }
        }
    }

    pub(super) fn add_rates(&mut self, previous: &Self) {
        let seconds = (self.time - previous.time) as f64 / 1000.0;
        if seconds <= 0.0 {
            return;
        }
        for (name, topic) in &mut self.topics {
            let grown = previous.topics.get(name).and_then(|old| topic.records_since(old));
            topic.records_per_second = grown.map(|records| records as f64 / seconds);
        }
    }
}
