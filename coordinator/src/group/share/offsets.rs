//! Initializes, resets and deletes a share group's per-partition state.
//!
//! Maintains record type 15: the partitions that are initializing, initialized or being deleted. The broker
//! sends the requests to the share coordinators and reports their completion.
//!
//! Invariant: an earlier initialization never overwrites a later one, because each has its own, increasing
//! state epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{TopicName, Uuid};

use super::record::AUTO_RESET_OFFSET;
use super::{InitializedTopics, InitializingTopics, ShareChange, ShareGroup, StatePartitions};
use crate::group::classic::StepContext;
use crate::group::model::share::{ShareStartOffsets, ShareStateInit};
use crate::group::reply::GroupError;
use crate::metadata::MetadataImage;

/// Marks a partition as initializing at a start offset.
fn add_initializing(
    topics: &mut InitializingTopics,
    (id, name): (Uuid, &TopicName),
    (partition, start): (i32, i64),
) {
    let entry = topics.entry(id).or_insert_with(|| (Arc::clone(name), BTreeMap::new()));
    entry.1.insert(partition, start);
}

/// Returns true if the partition was initializing.
fn remove_initializing(topics: &mut InitializingTopics, id: Uuid, partition: i32) -> bool {
    let Some((_, partitions)) = topics.get_mut(&id) else { return false };
    let was_pending = partitions.remove(&partition).is_some();
    if partitions.is_empty() {
        topics.remove(&id);
    }
    was_pending
}

fn add_initialized(topics: &mut InitializedTopics, id: Uuid, name: &TopicName, partition: i32) {
    let entry = topics.entry(id).or_insert_with(|| (Arc::clone(name), BTreeSet::new()));
    entry.1.insert(partition);
}

fn remove_initialized(topics: &mut InitializedTopics, id: Uuid, partition: i32) {
    let Some((_, partitions)) = topics.get_mut(&id) else { return };
    partitions.remove(&partition);
    if partitions.is_empty() {
        topics.remove(&id);
    }
}

impl ShareGroup {
    /// Starts to initialize the subscribed partitions that have no state. A partition with an unconfirmed
    /// initialization keeps its start offset.
    pub(super) fn initialize_new_partitions(
        &mut self,
        ctx: &mut StepContext<'_>,
    ) -> Option<ShareStateInit> {
        let mut states = self.states.clone();
        let mut partitions = ShareStartOffsets::new();
        for topic in self.subscribed().into_iter().filter_map(|name| ctx.image.topic(name)) {
            let initialized = states.initialized.get(&topic.id).map(|(_, partitions)| partitions);
            let (default, pending) =
                (states.default_start(topic.id), states.initializing.get(&topic.id));
            let start = |index| pending.and_then(|(_, entry)| entry.get(&index)).copied();
            let new = topic.iter().map(|(index, _)| index.get());
            let new = new
                .filter(|index| initialized.is_none_or(|initialized| !initialized.contains(index)));
            let new = new.map(|index| (index, start(index).unwrap_or(default)));
            let new: Vec<(i32, i64)> = new.collect();
            for entry in &new {
                add_initializing(&mut states.initializing, (topic.id, &topic.name), *entry);
            }
            // The new state replaces the state that was being deleted.
            states.deleting.remove(&topic.id);
            if !new.is_empty() {
                partitions.push((topic.id, Arc::clone(&topic.name), new));
            }
        }
        if partitions.is_empty() {
            return None;
        }
        self.initializing_since = Some(ctx.now.mono);
        self.write_states(ctx, states);
        // The group epoch is bumped to this value in the same step.
        self.latest_init_epoch = self.epoch.saturating_add(1);
        Some(ShareStateInit { state_epoch: self.latest_init_epoch, partitions })
    }

    /// Retries an initialization above the epoch that share coordinators have from a deleted group of the
    /// same name. If this group has started a newer initialization since, that epoch is its own and the
    /// result is empty.
    pub(crate) fn bump_state_epoch(
        &mut self,
        ctx: &mut StepContext<'_>,
        mut init: ShareStateInit,
        known: i32,
    ) -> ShareStateInit {
        init.partitions.retain_mut(|(id, _, starts)| {
            let pending = self.states.initializing.get(id).map(|(_, partitions)| partitions);
            starts.retain(|(index, _)| pending.is_some_and(|pending| pending.contains_key(index)));
            !starts.is_empty()
        });
        if init.state_epoch != self.latest_init_epoch || init.partitions.is_empty() {
            return self.state_init(ShareStartOffsets::new());
        }
        self.bump_epoch_past(ctx, known.max(self.epoch));
        self.latest_init_epoch = self.epoch;
        self.state_init(init.partitions)
    }

    /// Resets an empty group to these offsets.
    ///
    /// # Errors
    /// The group has members.
    pub(crate) fn alter_offsets(
        &mut self,
        ctx: &mut StepContext<'_>,
        partitions: ShareStartOffsets,
    ) -> Result<ShareStateInit, GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        self.bump_epoch(ctx);
        if partitions.is_empty() {
            // No share coordinator is asked, so members have no response to wait for.
            return Ok(self.state_init(partitions));
        }
        let mut states = self.states.clone();
        for (id, name, starts) in &partitions {
            for entry in starts {
                remove_initialized(&mut states.initialized, *id, entry.0);
                add_initializing(&mut states.initializing, (*id, name), *entry);
            }
        }
        // Joining members must wait for the reset, or they would start at other offsets.
        self.initializing_since = Some(ctx.now.mono);
        self.write_states(ctx, states);
        self.latest_init_epoch = self.epoch;
        Ok(self.state_init(partitions))
    }

    /// Marks these partitions as initialized, so that they can be assigned. Does nothing if a newer
    /// initialization is in flight, because that would undo the members' progress. Partitions that were
    /// deleted meanwhile stay deleted.
    pub(crate) fn on_initialized(&mut self, ctx: &mut StepContext<'_>, init: &ShareStateInit) {
        if init.state_epoch != self.latest_init_epoch {
            return;
        }
        let mut states = self.states.clone();
        for (id, name, starts) in &init.partitions {
            for (index, _) in starts {
                if remove_initializing(&mut states.initializing, *id, *index) {
                    add_initialized(&mut states.initialized, *id, name, *index);
                }
            }
        }
        if states.initializing.is_empty() {
            self.initializing_since = None;
        }
        self.write_states(ctx, states);
    }

    /// Starts to delete an empty group's state for these topics, or for all, and returns the affected
    /// partitions. The group remembers the deletion until it is [confirmed](Self::on_offsets_deleted), so
    /// that it can be retried.
    ///
    /// # Errors
    /// The group has members.
    pub(crate) fn delete_offsets(
        &mut self,
        ctx: &mut StepContext<'_>,
        topics: Option<&[TopicName]>,
    ) -> Result<ShareStartOffsets, GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        let mut states = self.states.clone();
        let mut deleting = ShareStartOffsets::new();
        let is_selected = |name: &TopicName| topics.is_none_or(|topics| topics.contains(name));
        // An earlier deletion may be incomplete. Its partitions are not recorded, so include all of them.
        for (id, name) in states.deleting.iter().filter(|(_, name)| is_selected(name)) {
            let partitions = ctx.image.topic_by_id(*id).into_iter().flat_map(|entry| entry.iter());
            let all = partitions.map(|(index, _)| (index.get(), AUTO_RESET_OFFSET)).collect();
            deleting.push((*id, Arc::clone(name), all));
        }
        let initialized = states.initialized.extract_if(.., |_, (name, _)| is_selected(name));
        let initialized = initialized
            .map(|(id, (name, entry))| (id, name, entry.into_iter().collect::<Vec<i32>>()));
        let pending = states.initializing.extract_if(.., |_, (name, _)| is_selected(name));
        let pending = pending.map(|(id, (name, entry))| (id, name, entry.into_keys().collect()));
        for (id, name, partitions) in pending.chain(initialized) {
            let all = partitions.into_iter().map(|index| (index, AUTO_RESET_OFFSET)).collect();
            deleting.push((id, Arc::clone(&name), all));
            states.deleting.insert(id, name);
        }
        // Joining members must wait for the deletion, or it could delete their new state.
        self.initializing_since = (!deleting.is_empty()).then_some(ctx.now.mono);
        self.write_states(ctx, states);
        Ok(deleting)
    }

    /// Records that the share coordinators have deleted the state of these topics.
    pub(crate) fn on_offsets_deleted(&mut self, ctx: &mut StepContext<'_>, topics: &[Uuid]) {
        self.initializing_since = None;
        let mut states = self.states.clone();
        states.deleting.retain(|id, _| !topics.contains(id));
        self.write_states(ctx, states);
    }

    /// Removes topics that were deleted from the cluster.
    pub(crate) fn topics_deleted(&mut self, ctx: &mut StepContext<'_>, topics: &[Uuid]) {
        let mut states = self.states.clone();
        states.initializing.retain(|id, _| !topics.contains(id));
        states.initialized.retain(|id, _| !topics.contains(id));
        states.deleting.retain(|id, _| !topics.contains(id));
        self.write_states(ctx, states);
    }

    pub(crate) const fn state_init(&self, partitions: ShareStartOffsets) -> ShareStateInit {
        ShareStateInit { state_epoch: self.epoch, partitions }
    }

    /// The initialized partitions of existing topics.
    pub(crate) fn initialized_partitions(&self, image: &MetadataImage) -> ShareStartOffsets {
        let known =
            self.states.initialized.iter().filter(|(id, _)| image.topic_name(**id).is_some());
        let starts = known.map(|(id, (name, partitions))| {
            let partitions = partitions.iter().map(|index| (*index, AUTO_RESET_OFFSET)).collect();
            (*id, Arc::clone(name), partitions)
        });
        starts.collect()
    }

    fn write_states(&mut self, ctx: &mut StepContext<'_>, states: StatePartitions) {
        if states != self.states {
            self.write_change(ctx, ShareChange::States(Some(states)));
        }
    }
}
