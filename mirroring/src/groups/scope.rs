//! Decides which of a group's offsets are written to the other cluster, without I/O.
//!
//! This cluster's coordinator applies [`may_copy_offset`] again, atomically with the commit. Only it knows
//! which commits are copies.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::groups::Committed;
use ottla_client::offsets::Partition;
use ottla_coordinator::group::{may_be_copied, may_copy_offset};
use ottla_coordinator::metadata::{MetadataImage, MirrorPhase, MirrorTopic};
use ottla_mirroring_model::share_groups::{self, Redelivery, ShareProgress};

pub(super) type Offsets = BTreeMap<Partition, Committed>;
pub(super) type Positions = BTreeMap<Partition, Position>;

/// Where a group is in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Consumer(Committed),
    Share(ShareProgress),
}

impl Position {
    /// A share group's start offset looks like a commit without an epoch.
    pub(super) fn committed(&self) -> Committed {
        match self {
            Self::Consumer(committed) => committed.clone(),
            Self::Share(share) => Committed::at(share.start),
        }
    }

    const fn share(&self) -> Option<ShareProgress> {
        match self {
            Self::Consumer(_) => None,
            Self::Share(share) => Some(*share),
        }
    }
}

/// The partitions whose offsets are copied in one direction.
#[derive(Debug, Default)]
pub(super) struct Scope {
    topics: BTreeMap<String, Arc<MirrorTopic>>,
    /// Where the destination's records end.
    limits: BTreeMap<Partition, i64>,
}

impl Scope {
    /// The scopes from the source and back to it.
    pub(super) fn split(
        image: &MetadataImage,
        mirror: &str,
        limits: &BTreeMap<Partition, i64>,
    ) -> (Self, Self) {
        let (mut forward, mut back) = (Self::default(), Self::default());
        for (partition, limit) in limits {
            let state = image.topic(&partition.0).and_then(|topic| image.mirrors().topic(topic.id));
            let Some(state) = state.filter(|state| state.mirror == mirror) else { continue };
            let scope = match state.phase {
                phase if phase.writes_back() => &mut back,
                phase if phase.follows_source() || phase == MirrorPhase::Promoted => &mut forward,
                _ => continue,
            };
            scope.topics.insert(partition.0.clone(), Arc::clone(state));
            scope.limits.insert(partition.clone(), *limit);
        }
        (forward, back)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }

    pub(super) fn topic(&self, name: &str) -> Option<&Arc<MirrorTopic>> {
        self.topics.get(name)
    }

    /// `None` for a partition outside the scope.
    pub(super) fn phase(&self, partition: &Partition) -> Option<MirrorPhase> {
        self.limits.get(partition).and_then(|_| self.topic(&partition.0)).map(|state| state.phase)
    }

    /// For the partitions in which a share group gets acknowledged records again.
    pub(super) fn redeliveries(&self, origin: &Positions, current: &Positions) -> Vec<Redelivery> {
        let each = origin.iter().filter_map(|(key, position)| {
            let (origin, current) = (position.share()?, current.get(key).and_then(Position::share));
            share_groups::redelivery(self.phase(key)?, origin, current, *self.limits.get(key)?)
        });
        each.collect()
    }

    /// The offsets to write, and whether the destination keeps one that is ahead of the origin's.
    pub(super) fn changes(
        &self,
        origin: &Positions,
        current: &Positions,
        refresh: bool,
    ) -> (Offsets, bool) {
        let (mut changes, mut is_ahead) = (Offsets::new(), false);
        for (partition, position) in origin {
            let (Some(state), Some(limit)) = (self.topic(&partition.0), self.limits.get(partition))
            else {
                continue;
            };
            let (mut value, current) =
                (position.committed(), current.get(partition).map(Position::committed));
            if let Some(share) = position.share() {
                value.offset = share.start_of_copy(*limit, current.as_ref().map(|old| old.offset));
            }
            let (offset, current) = (value.offset.min(*limit), current.as_ref());
            let (epoch, is_allowed) = if state.phase.writes_back() {
                let is_due =
                    |old: &Committed| old.offset < offset || refresh && old.offset == offset;
                (-1, current.is_none_or(is_due))
            } else {
                let epoch = value.epoch.min(state.first_epoch.0 - 1).max(0);
                (
                    epoch,
                    may_copy_offset(
                        state,
                        current
                            .map(|old| (old.offset, may_be_copied(old.epoch, state.first_epoch))),
                        offset,
                    ),
                )
            };
            // Metadata may describe records after its offset, and would be wrong for a lower one.
            let metadata = if offset == value.offset { value.metadata } else { String::new() };
            let new = Committed { offset, epoch, metadata };
            if !is_allowed {
                is_ahead |= state.phase != MirrorPhase::Promoted
                    && current.is_some_and(|old| old.offset > value.offset);
            } else if refresh || current != Some(&new) {
                changes.insert(partition.clone(), new);
            }
        }
        (changes, is_ahead)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{LeaderEpoch, Timestamp, Uuid};

    use super::*;

    /// An offset and its epoch.
    type Commit = (i64, i32);

    fn change(
        phase: MirrorPhase,
        origin: Commit,
        current: Option<Commit>,
        refresh: bool,
    ) -> (Option<Commit>, bool) {
        let state = Arc::new(MirrorTopic {
            mirror: "m".to_owned(),
            source_id: Uuid::nil(),
            phase,
            generation: 1,
            first_epoch: LeaderEpoch(100),
            complete_at: Timestamp(0),
            is_fenced: false,
            was_reversed: false,
            cutover_id: None,
            partitions: Vec::new(),
        });
        let key = || ("t".to_owned(), 0);
        let scope = Scope { topics: [(key().0, state)].into(), limits: [(key(), 50)].into() };
        let offsets = |(offset, epoch)| {
            let committed = Committed { epoch, ..Committed::at(offset) };
            Positions::from([(key(), Position::Consumer(committed))])
        };
        let current = current.map(offsets).unwrap_or_default();
        let (changes, is_ahead) = scope.changes(&offsets(origin), &current, refresh);
        (changes.get(&key()).map(|new| (new.offset, new.epoch)), is_ahead)
    }

    #[test]
    fn a_copy_stays_within_the_copied_records_and_the_sources_epochs() {
        let phase = MirrorPhase::Mirroring;
        assert_eq!(change(phase, (70, -1), None, false), (Some((50, 0)), false));
        assert_eq!(change(phase, (7, 100), None, false), (Some((7, 99)), false));
        assert_eq!(change(phase, (7, 3), Some((7, 3)), false), (None, false));
        assert_eq!(change(phase, (7, 3), Some((7, 3)), true), (Some((7, 3)), false));
        assert_eq!(change(phase, (7, 3), Some((9, 100)), true), (None, true));
    }

    #[test]
    fn offsets_go_back_without_an_epoch_and_only_forward() {
        let phase = MirrorPhase::Reversing;
        assert_eq!(change(phase, (70, 100), Some((7, 3)), false), (Some((50, -1)), false));
        assert_eq!(change(phase, (7, 3), Some((7, 3)), false), (None, false));
        assert_eq!(change(phase, (5, 100), Some((7, 3)), true), (None, true));
    }
}
