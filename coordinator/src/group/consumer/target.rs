//! What the members of a group are to have.
//!
//! Owns: when a group's epoch grows, which topics it has, and the target assignment that follows. Never:
//! gives a member anything; that is in `reconcile`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::assignors::{Counts, Subscriber};
use super::heartbeat::preferred;
use super::member::MemberMetadata;
use super::pace::is_over;
use super::record::{Change, GroupEpoch, TargetEpoch, keep_what_fits};
use super::{ConsumerGroup, ConsumerMember};
use crate::group::classic::Turn;
use crate::metadata::MetadataImage;

impl ConsumerGroup {
    /// Begins a new epoch when the subscription has changed, or topics in it have.
    pub(super) fn follow_topics(
        &mut self,
        turn: &mut Turn<'_>,
        subscribes_anew: bool,
        matches_anew: bool,
    ) {
        let has_seen = self.seen.as_ref().is_some_and(|seen| turn.image.has_topics_of(seen));
        if !subscribes_anew && !matches_anew && has_seen {
            return;
        }
        if subscribes_anew {
            self.drop_unused_expressions(turn);
        }
        let is_new = self.seen.is_none() && self.target.epoch == 0;
        let hash = metadata_hash(&self.subscribed(), turn.image);
        // With the same topics, one may be matched for one member more.
        let grows = subscribes_anew || matches_anew || hash != self.metadata_hash;
        self.seen = Some(turn.image.topics_mark());
        if grows || is_new {
            let epoch = self.epoch.saturating_add(i32::from(grows));
            self.changed_at = Some(turn.now.mono);
            turn.rebalances.consumer.add();
            self.change(turn, Change::Group(Some(GroupEpoch { epoch, metadata_hash: hash })));
        }
    }

    /// Makes a target assignment for the group's epoch, unless the last one is too young.
    pub(super) fn renew_target(&mut self, turn: &mut Turn<'_>) {
        // As with nearly every heartbeat.
        if self.epoch <= self.target.epoch {
            return;
        }
        let settings = turn.settings.consumer.of_group(&self.id, turn.image);
        let is_first = self.targets.is_empty();
        if is_first || is_over(self.target.made_at, settings.assignment_interval, turn.now) {
            self.renew_target_now(turn);
        }
    }

    /// As [`Self::renew_target`], however young the last one is.
    pub(super) fn renew_target_now(&mut self, turn: &mut Turn<'_>) {
        if self.epoch <= self.target.epoch {
            return;
        }
        let (subscribers, counts) = self.subscribers(turn.image);
        let assignor = preferred(self.members.values(), &turn.settings.consumer);
        let mut targets = assignor.assign(&subscribers, &counts);
        for (Subscriber { id: member, .. }, target) in subscribers.iter().zip(&mut targets) {
            // Beside the names stand a few numbers.
            let names = self.id.len() + member.len() + 64;
            let room = turn.settings.record_bytes_max.saturating_sub(names);
            let wanted = target.len();
            if keep_what_fits(target, room) {
                let unread = wanted - target.len();
                tracing::error!(
                    group = %self.id, %member, wanted, unread,
                    "no record holds as many partitions of one member, so that nobody reads some: \
                     start more members, or raise max.message.bytes of __consumer_offsets"
                );
            }
        }
        for (Subscriber { id, .. }, target) in subscribers.into_iter().zip(targets) {
            if self.targets.get(&id) != Some(&target) {
                self.change(turn, Change::Target(id, Some(target)));
            }
        }
        let made = TargetEpoch { epoch: self.epoch, made_at: turn.now.wall };
        self.change(turn, Change::TargetEpoch(Some(made)));
    }

    /// The members as strategies see them. Most subscribe alike: each subscription is looked up once.
    fn subscribers(&self, image: &MetadataImage) -> (Vec<Subscriber>, Counts) {
        let mut counts = Counts::new();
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
            let MemberMetadata { topics, expression, instance_id, .. } = &member.metadata;
            let topics = known.entry((expression, topics)).or_insert_with(|| topics_of(member));
            subscribers.push(Subscriber {
                id: Arc::clone(id),
                instance_id: instance_id.clone(),
                topics: Arc::clone(topics),
                before: self.targets.get(id).cloned().unwrap_or_default(),
            });
        }
        (subscribers, counts)
    }
}

/// Two subscriptions with the same hash have the same topics with as many partitions (FNV-1a, never 0 but for
/// none). It is compared with stored ones, so that it has to stay as it is.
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
