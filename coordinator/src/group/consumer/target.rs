//! Bumps a consumer group's epoch when its topics change, and computes the target assignment.
//!
//! Members get their partitions in `reconcile`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::heartbeat::preferred_assignor;
use super::interval::has_elapsed;
use super::record::{ConsumerChange, GroupEpoch, TargetEpoch, truncate_to_fit};
use super::{ConsumerGroup, ConsumerMember};
use crate::group::assignors::{PartitionCounts, Subscriber};
use crate::group::classic::StepContext;
use crate::group::model::consumer_member::MemberMetadata;
use crate::metadata::MetadataImage;

impl ConsumerGroup {
    /// Bumps the group epoch if the subscriptions or the subscribed topics have changed.
    pub(super) fn maybe_bump_epoch(
        &mut self,
        ctx: &mut StepContext<'_>,
        resubscribed: bool,
        regex_changed: bool,
    ) {
        let has_seen =
            self.topics_seen.as_ref().is_some_and(|seen| ctx.image.has_topics_version(seen));
        if !resubscribed && !regex_changed && has_seen {
            return;
        }
        if resubscribed {
            self.drop_unused_regexes(ctx);
        }
        let is_new = self.topics_seen.is_none() && self.target.epoch == 0;
        let hash = metadata_hash(&self.subscribed(), ctx.image);
        // Even if the group's topics are the same, a topic may now match for an additional member.
        let bump = resubscribed || regex_changed || hash != self.metadata_hash;
        self.topics_seen = Some(ctx.image.topics_version());
        if bump || is_new {
            let epoch = self.epoch.saturating_add(i32::from(bump));
            self.changed_at = Some(ctx.now.mono);
            ctx.rebalances.consumer.increment();
            self.write_change(
                ctx,
                ConsumerChange::Group(Some(GroupEpoch { epoch, metadata_hash: hash })),
            );
        }
    }

    /// Computes the target assignment for the group's epoch, unless the last one is too recent.
    pub(super) fn update_target(&mut self, ctx: &mut StepContext<'_>) {
        // The common case for a heartbeat.
        if self.epoch <= self.target.epoch {
            return;
        }
        let settings = ctx.settings.consumer.for_group(&self.id, ctx.image);
        let is_first = self.targets.is_empty();
        // Members often stop together, and librdkafka hangs if it is destroyed with an unseen assignment.
        let pause = settings.assignment_interval / 2;
        if !is_first && self.left_at.is_some_and(|at| ctx.now.mono.since(at) < pause) {
            return;
        }
        if is_first || has_elapsed(self.target.computed_at, settings.assignment_interval, ctx.now) {
            self.update_target_now(ctx);
        }
    }

    /// Like [`Self::update_target`], ignoring the assignment interval.
    pub(super) fn update_target_now(&mut self, ctx: &mut StepContext<'_>) {
        if self.epoch <= self.target.epoch {
            return;
        }
        let (subscribers, counts) = self.subscribers(ctx.image);
        let assignor = preferred_assignor(self.members.values(), &ctx.settings.consumer);
        let mut targets = assignor.assign(&subscribers, &counts);
        for (Subscriber { id: member, .. }, target) in subscribers.iter().zip(&mut targets) {
            // The record also holds both ids and a few numbers.
            let names = self.id.len() + member.len() + 64;
            let budget = ctx.settings.record_bytes_max.saturating_sub(names);
            let wanted = target.len();
            if truncate_to_fit(target, budget) {
                let unread = wanted - target.len();
                tracing::error!(
                    group = %self.id, %member, wanted, unread,
                    "a member's assignment is too large for one record, so some partitions are \
                     unassigned: start more members, or raise max.message.bytes of \
                     __consumer_offsets and restart a member"
                );
            }
        }
        for (Subscriber { id, .. }, target) in subscribers.into_iter().zip(targets) {
            if self.targets.get(&id) != Some(&target) {
                self.write_change(ctx, ConsumerChange::Target(id, Some(target)));
            }
        }
        let target_epoch = TargetEpoch { epoch: self.epoch, computed_at: ctx.now.wall };
        self.write_change(ctx, ConsumerChange::TargetEpoch(Some(target_epoch)));
    }

    /// Builds the assignor's input. Most members have equal subscriptions, so each distinct one is resolved
    /// once.
    fn subscribers(&self, image: &MetadataImage) -> (Vec<Subscriber>, PartitionCounts) {
        let mut counts = PartitionCounts::new();
        let mut known = BTreeMap::new();
        let mut topics_of = |member: &ConsumerMember| {
            let mut ids = BTreeSet::new();
            for topic in self.topics_of(member).filter_map(|name| image.topic(name)) {
                ids.insert(topic.id);
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                counts.insert(topic.id, count);
            }
            Arc::new(ids)
        };
        let mut subscribers = Vec::with_capacity(self.members.len());
        for (id, member) in &self.members {
            let MemberMetadata { topics, regex, instance_id, .. } = &member.metadata;
            let topics = known.entry((regex, topics)).or_insert_with(|| topics_of(member));
            subscribers.push(Subscriber {
                id: Arc::clone(id),
                instance_id: instance_id.clone(),
                topics: Arc::clone(topics),
                previous: self.targets.get(id).cloned().unwrap_or_default(),
            });
        }
        (subscribers, counts)
    }
}

/// Hashes the topics' ids and partition counts (FNV-1a; 0 only for no topics). The hash is compared with
/// stored values, so the algorithm must not change.
pub(crate) fn metadata_hash(topics: &BTreeSet<&str>, image: &MetadataImage) -> i64 {
    const START: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let known = topics.iter().filter_map(|name| image.topic(name));
    let mut hash = START;
    let mut add = |bytes: &[u8]| {
        hash = bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME));
    };
    let mut any = false;
    for topic in known {
        any = true;
        add(topic.id.as_bytes());
        add(&(topic.partitions.len() as u64).to_be_bytes());
    }
    if any { hash.max(1).cast_signed() } else { 0 }
}
