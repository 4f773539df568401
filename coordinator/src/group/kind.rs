//! A shard's table of groups, and the interface that all group types share.
//!
//! [`Group`] is the only list of group types, and [`GroupKind`] is their common interface. This module has no
//! type-specific logic.
//!
//! Invariant: a group id belongs to one group.
//!
//! A new group type needs a variant here, a [`GroupKind`] implementation for its state machine, and a file
//! next to `shard/consumers.rs` for its changes to the table.

/// Implements the conversions for a variant, and the methods that are alike for all group types.
macro_rules! as_variant {
    ($variant:ident) => {
        fn downcast(group: &Group) -> Option<&Self> {
            if let Group::$variant(group) = group { Some(group) } else { None }
        }

        fn downcast_mut(group: &mut Group) -> Option<&mut Self> {
            if let Group::$variant(group) = group { Some(group) } else { None }
        }

        fn into_group(self) -> Group {
            Group::$variant(self)
        }

        fn member_count(&self) -> usize {
            self.members.len()
        }

        fn memory_bytes(&self) -> usize {
            crate::heap_size::HeapSize::heap_bytes(self)
        }

        fn member_bytes(&self, id: &str) -> Option<usize> {
            self.members.get(id).map(crate::heap_size::HeapSize::heap_bytes)
        }

        fn listed(&self) -> ListedGroup {
            Self::listed(self)
        }
    };
}

/// Delegates the lifecycle methods, for group types that are stored as change records.
macro_rules! delegate_lifecycle {
    () => {
        fn resume(&mut self, turn: &mut StepContext<'_>) {
            Self::resume(self, turn);
        }

        fn write_tombstones(&mut self, turn: &mut StepContext<'_>) {
            Self::write_tombstones(self, turn);
        }

        fn validate(&self, _timers: &Timers) -> Result<(), String> {
            Self::validate(self)
        }
    };
}

/// Delegates the offset methods, for those change-based group types that commit offsets.
macro_rules! delegate_offsets {
    () => {
        fn check_fetch(&self, request: &FetchOffsetsRequest) -> Result<(), GroupError> {
            Self::check_fetch(self, request)
        }

        fn subscribed(&self) -> Subscribed<'_> {
            Subscribed::Topics(Self::subscribed(self))
        }

        /// Kafka counts only from the commit time. An application that stops for a minute could then lose its
        /// offset in a topic that has long been idle.
        fn retention_since(&self) -> Option<RetentionStart> {
            Some(self.emptied_at().map_or(RetentionStart::Commit, RetentionStart::CommitOr))
        }
    };
}

mod classic;
mod consumer;
mod share;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Timestamp};

use super::classic::{ClassicGroup, StepContext};
use super::consumer::ConsumerGroup;
use super::effects::Effects;
use super::reply::{GroupError, ListedGroup};
use super::request::{FetchOffsetsRequest, OffsetCommitRequest};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timers::Timers;
use crate::heap_size::{ALLOCATION, slot_bytes};
use crate::metadata::MetadataImage;

#[derive(Clone, Debug)]
pub(crate) enum Group {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Share(ShareGroup),
    Streams(StreamsGroup),
}

impl Deref for Group {
    type Target = dyn GroupKind;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Classic(group) => group,
            Self::Consumer(group) => group,
            Self::Share(group) => group,
            Self::Streams(group) => group,
        }
    }
}

impl DerefMut for Group {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Self::Classic(group) => group,
            Self::Consumer(group) => group,
            Self::Share(group) => group,
            Self::Streams(group) => group,
        }
    }
}

/// The time from which offset retention counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetentionStart {
    Commit,
    Moment(Timestamp),
    /// The commit time or this time, whichever is later.
    CommitOr(Timestamp),
}

/// The operations that the shard needs from every group type.
pub(crate) trait GroupKind: fmt::Debug + 'static {
    /// The group, if it is of this type.
    fn downcast(group: &Group) -> Option<&Self>
    where
        Self: Sized;

    fn downcast_mut(group: &mut Group) -> Option<&mut Self>
    where
        Self: Sized;

    fn into_group(self) -> Group
    where
        Self: Sized;

    fn member_count(&self) -> usize;

    /// The group's heap memory. This visits every member.
    fn memory_bytes(&self) -> usize;

    /// One member's heap memory, if it is in the group.
    fn member_bytes(&self, id: &str) -> Option<usize>;

    fn listed(&self) -> ListedGroup;

    /// Called after the load: starts the members' timers, and reissues actions that are not recorded as
    /// complete.
    fn resume(&mut self, ctx: &mut StepContext<'_>);

    /// Replies to all waiting requests, because this broker no longer coordinates the group.
    fn unload(&mut self, _effects: &mut Effects) {}

    /// Writes the group's tombstones and cancels its timers.
    fn write_tombstones(&mut self, ctx: &mut StepContext<'_>);

    fn check_delete(&self) -> Result<(), GroupError> {
        if self.member_count() == 0 { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Whether the group can be removed once it has no offsets.
    fn can_expire(&self) -> bool {
        self.check_delete().is_ok()
    }

    /// Checks that the request may commit offsets. A commit may count as a heartbeat.
    fn on_commit(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError>;

    /// Checks that the request may commit offsets in a transaction.
    fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
        image: &MetadataImage,
    ) -> Result<(), GroupError>;

    fn check_fetch(&self, _request: &FetchOffsetsRequest) -> Result<(), GroupError> {
        Ok(())
    }

    /// Checks that offsets of unsubscribed topics may be deleted.
    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        Ok(())
    }

    fn subscribed(&self) -> Subscribed<'_>;

    /// The start of the offsets' retention; `None` if they cannot expire now.
    fn retention_since(&self) -> Option<RetentionStart>;

    /// Checks the invariants, and describes the first violation.
    fn validate(&self, timers: &Timers) -> Result<(), String>;
}

/// The topics whose offsets a group uses.
#[derive(Debug)]
pub(crate) enum Subscribed<'a> {
    Topics(BTreeSet<&'a str>),
    /// The subscription is unknown, so all topics count as used.
    Everything,
}

impl Subscribed<'_> {
    pub(crate) fn contains(&self, topic: &str) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(topic),
            Self::Everything => true,
        }
    }
}

/// A larger group is measured once per interval, or each heartbeat would visit all its members.
const LARGE_GROUP_BYTES: usize = 32 << 10;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
struct Entry {
    id: Arc<str>,
    group: Group,
    /// The last measurement, and the growth that was expected since.
    bytes: usize,
}

/// The groups by their ids, and their memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    by_id: BTreeMap<Arc<str>, Box<Entry>>,
    /// The sum over all entries.
    bytes: usize,
    /// The groups that were borrowed mutably since the last [`Self::measure`].
    changed: BTreeSet<Arc<str>>,
    /// The large groups that wait for `next_measurement`.
    deferred: BTreeSet<Arc<str>>,
    next_measurement: MonoTime,
}

impl Groups {
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` for a group until it is measured again.
    pub(crate) fn expect_growth(&mut self, id: &Arc<str>, bytes: usize) {
        if let Some(entry) = self.by_id.get_mut(id) {
            entry.bytes += bytes;
            self.bytes += bytes;
            self.changed.insert(Arc::clone(id));
        }
    }

    /// Measures the changed groups. A deferred one has members, whose heartbeats or timers call this again.
    pub(crate) fn measure(&mut self, now: MonoTime) {
        let is_due = now >= self.next_measurement;
        if is_due {
            self.next_measurement = now.plus(MEASURE_INTERVAL);
            self.changed.append(&mut self.deferred);
        }
        while let Some(id) = self.changed.pop_first() {
            let Some(entry) = self.by_id.get_mut(&id) else { continue };
            if !is_due && entry.bytes > LARGE_GROUP_BYTES && entry.group.member_count() > 0 {
                self.deferred.insert(id);
                continue;
            }
            let fixed = slot_bytes::<Arc<str>, Box<Entry>>() + size_of::<Entry>() + ALLOCATION;
            self.bytes -= entry.bytes;
            entry.bytes = fixed + entry.group.memory_bytes();
            self.bytes += entry.bytes;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    /// Whether there is a group of this kind.
    pub(crate) fn has<G: GroupKind>(&self, id: &str) -> bool {
        self.get::<G>(id).is_some()
    }

    pub(crate) fn any(&self, id: &str) -> Option<&Group> {
        self.by_id.get(id).map(|entry| &entry.group)
    }

    pub(crate) fn any_mut(&mut self, id: &str) -> Option<&mut Group> {
        let entry = self.by_id.get_mut(id)?;
        self.changed.insert(Arc::clone(&entry.id));
        Some(&mut entry.group)
    }

    /// The group, if it is of this kind.
    pub(crate) fn get<G: GroupKind>(&self, id: &str) -> Option<&G> {
        self.any(id).and_then(G::downcast)
    }

    pub(crate) fn get_mut<G: GroupKind>(&mut self, id: &str) -> Option<&mut G> {
        self.any_mut(id).and_then(G::downcast_mut)
    }

    /// Inserts a group, replacing any group with the same id.
    pub(crate) fn insert(&mut self, id: &Arc<str>, group: impl GroupKind) {
        self.remove(id);
        let entry = Entry { id: Arc::clone(id), group: group.into_group(), bytes: 0 };
        self.by_id.insert(Arc::clone(id), Box::new(entry));
        self.changed.insert(Arc::clone(id));
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.bytes -= self.by_id.remove(id).map_or(0, |entry| entry.bytes);
        self.changed.remove(id);
    }

    /// Removes the group only if it is of this type: one type's tombstone must not delete a group of another.
    pub(crate) fn remove_kind<G: GroupKind>(&mut self, id: &str) {
        if self.has::<G>(id) {
            self.remove(id);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Group)> {
        self.by_id.iter().map(|(id, entry)| (id, &entry.group))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Arc<str>, &mut Group)> {
        self.changed.extend(self.by_id.keys().cloned());
        self.by_id.iter_mut().map(|(id, entry)| (id, &mut entry.group))
    }

    pub(crate) fn of_kind<G: GroupKind>(&self) -> impl Iterator<Item = &G> {
        self.by_id.values().filter_map(|entry| G::downcast(&entry.group))
    }
}
