//! What one look at the cluster takes over from the one before.
//!
//! Owns: rates, and what stays where a broker left something unanswered. Pure. Never: asks.

use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_coordinator::shard::partition_for;

use super::{Group, OFFSETS, Place, Sample};

impl Sample {
    /// Completes one that was taken at this moment, with what has changed since the one before.
    pub(crate) fn after(mut self, before: Option<&Self>, at: i64) -> Self {
        self.at = at;
        if let Some(before) = before {
            self.add_rates(before);
            self.keep_unanswered(before);
        }
        self
    }

    /// Whether a broker left something unanswered that it should know.
    pub(crate) fn has_gaps(&self) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        !self.unlisted.is_empty()
            || self.groups.values().any(|group| group.is_unanswered)
            || partitions.any(|of| of.leader >= 0 && of.start.zip(of.end).is_none())
    }

    /// Whether it is not known where a group stands, or how far a partition goes that it reads.
    pub(crate) fn has_gap_for(&self, group: &Group) -> bool {
        let partition = |(topic, index): &Place| self.topics.get(topic)?.partition(*index);
        let mut read = group.commits.iter().filter_map(|(place, _)| partition(place));
        group.is_unanswered || read.any(|of| of.start.zip(of.end).is_none())
    }

    /// Whether whoever would list this group now has not: it is silent, reads its log, or is yet to be
    /// elected.
    fn is_unlisted(&self, name: &str, group: &Group) -> bool {
        let partitions = self.topics.get(OFFSETS).map_or(&[][..], |topic| &topic.partitions);
        let count = u32::try_from(partitions.len()).ok().and_then(NonZeroU32::new);
        let index = count.and_then(|count| usize::try_from(partition_for(name, count).get()).ok());
        let leader = index.map_or(group.coordinator, |index| partitions[index].leader);
        leader < 0 || self.unlisted.contains(&leader)
    }

    /// A broker that is silent has lost neither groups nor offsets, and no lag has shrunk by it.
    fn keep_unanswered(&mut self, before: &Self) {
        let mut has_kept = false;
        for (name, old) in &before.groups {
            let listed = self.groups.get(name);
            if listed.map_or_else(|| self.is_unlisted(name, old), |group| group.is_unanswered) {
                let (commits, shares, lag) = (old.commits.clone(), old.shares.clone(), old.lag);
                let kept = Group {
                    commits,
                    shares,
                    lag,
                    is_unanswered: true,
                    ..listed.unwrap_or(old).clone()
                };
                self.groups.insert(Arc::clone(name), kept);
                has_kept = true;
            }
        }
        if has_kept {
            self.add_lag();
        }
        for (name, old) in &before.groups {
            let has_gap = self.groups.get(name).is_some_and(|group| self.has_gap_for(group));
            if has_gap && let Some(group) = self.groups.get_mut(name) {
                group.lag = group.lag.max(old.lag);
            }
        }
    }

    pub(super) fn add_rates(&mut self, before: &Self) {
        let seconds = (self.at - before.at) as f64 / 1000.0;
        if seconds <= 0.0 {
            return;
        }
        for (name, topic) in &mut self.topics {
            let grown = before.topics.get(name).map(|old| topic.grown_since(old));
            topic.records_per_second = grown.map(|records| records as f64 / seconds);
        }
    }
}
