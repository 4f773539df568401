//! The rules for offsets that a mirror copies from its source: what they may replace, and when they expire.
//!
//! Each commit records whether a mirror wrote it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, Timestamp};

use super::offsets::Offsets;
use super::record::OffsetValue;
use super::reply::GroupError;
use super::request::OffsetCommitRequest;
use crate::metadata::{MetadataImage, MirrorPhase, MirrorTopic};

/// Every copied commit has one of the source's leader epochs. So does that of a client which repeats the
/// epoch that it fetched.
#[must_use]
pub const fn may_be_copied(epoch: i32, first_epoch: LeaderEpoch) -> bool {
    0 <= epoch && epoch < first_epoch.0
}

/// The epoch decides for a commit that 0.2.0 wrote, or that is older than its topic's adoption.
fn is_copied(value: &OffsetValue, first_epoch: LeaderEpoch) -> bool {
    value.is_copied.unwrap_or_else(|| may_be_copied(value.leader_epoch, first_epoch))
}

/// Whether the source's `offset` may replace this cluster's `current` one, given whether that is a copy.
#[must_use]
pub fn may_copy_offset(topic: &MirrorTopic, current: Option<(i64, bool)>, offset: i64) -> bool {
    // After a promotion, an operator may have deleted the offset. The mirror reports it as missing.
    let Some((current, is_copied)) = current else { return topic.phase.follows_source() };
    let is_forward = offset > current;
    match topic.phase {
        MirrorPhase::Promoted => is_copied && is_forward,
        phase => phase.follows_source() && (is_copied || is_forward),
    }
}

/// Removes the offsets that must not be copied. `generations` has the sender's generation of each topic.
pub(super) fn retain_allowed(
    request: &mut OffsetCommitRequest,
    generations: &[u64],
    image: &MetadataImage,
    offsets: &Offsets,
) -> Result<(), GroupError> {
    if generations.len() != request.topics.len() {
        return Err(GroupError::InvalidRequest);
    }
    for (topic, generation) in request.topics.iter_mut().zip(generations) {
        let id = image.topic(&topic.topic).map(|known| known.id).unwrap_or_default();
        let state = image.mirrors().topic(id).filter(|state| state.generation >= *generation);
        // This broker's metadata is behind the sender's.
        let state = state.ok_or(GroupError::CoordinatorLoadInProgress)?;
        let is_late = *generation < state.generation;
        topic.topic_id = id;
        topic.partitions.retain(|entry| {
            let current = offsets.get(&request.group_id, &topic.topic, entry.partition);
            let current = current
                .map(|found| (found.value.offset, is_copied(&found.value, state.first_epoch)));
            let is_rewind = current.is_some_and(|(offset, _)| entry.offset < offset);
            may_copy_offset(state, current, entry.offset) && !(is_late && is_rewind)
        });
    }
    Ok(())
}

/// Removes the offsets that would replace one which the group's members use. Returns whether there was none.
pub(super) fn retain_unused(
    request: &mut OffsetCommitRequest,
    is_subscribed: impl Fn(&str) -> bool,
    offsets: &Offsets,
) -> bool {
    let mut is_complete = true;
    for topic in request.topics.iter_mut().filter(|topic| is_subscribed(&topic.topic)) {
        let count = topic.partitions.len();
        topic.partitions.retain(|entry| {
            offsets.get(&request.group_id, &topic.topic, entry.partition).is_none()
        });
        is_complete &= topic.partitions.len() == count;
    }
    is_complete
}

/// Each mirror topic's first epoch, and the time of its newest copied commit in a shard.
///
/// A copied commit ages only while others are copied. So it outlasts any outage of the source, but expires if
/// the source no longer has its group.
#[derive(Debug, Default)]
pub(crate) struct LastCopies(BTreeMap<Arc<str>, (LeaderEpoch, Timestamp)>);

impl LastCopies {
    pub(super) fn find(image: &MetadataImage, offsets: &Offsets) -> Self {
        let mut found = Self::default();
        if image.mirrors().definitions().is_empty() {
            return found;
        }
        for (name, partitions) in offsets.groups().flat_map(|(_, topics)| topics) {
            let state = image.topic(name).and_then(|topic| image.mirrors().topic(topic.id));
            let Some(state) = state.filter(|state| state.phase != MirrorPhase::Detached) else {
                continue;
            };
            let values = partitions.values().map(|offset| &offset.value);
            let copied = values.filter(|value| is_copied(value, state.first_epoch));
            if let Some(time) = copied.map(|value| value.commit_timestamp).max() {
                let last = found.0.entry(Arc::clone(name)).or_insert((state.first_epoch, time));
                last.1 = last.1.max(time);
            }
        }
        found
    }

    pub(super) fn keeps(&self, topic: &str, value: &OffsetValue, retention: Duration) -> bool {
        self.0.get(topic).is_some_and(|(first_epoch, last)| {
            let age = last.millis_since(value.commit_timestamp).unsigned_abs();
            is_copied(value, *first_epoch) && Duration::from_millis(age) < retention
        })
    }
}
