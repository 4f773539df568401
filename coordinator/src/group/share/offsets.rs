//! In which partitions a share group has begun, and where it begins.
//!
//! Owns: record 15: partitions whose state is being kept, is kept, or is to go. Never: asks a share
//! coordinator; the broker does, and says when that is done.
//! Invariant: what a share coordinator keeps of a later beginning is never undone by an earlier one: each has
//! an epoch of its own, which grows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::model::{TopicName, Uuid};

use super::record::BY_SETTINGS;
use super::{ShareChange, ShareGroup, StartTopics, StatePartitions, StateTopics};
use crate::group::classic::Turn;
use crate::group::reply::GroupError;
use crate::metadata::MetadataImage;

/// Partitions by topic, with the offset at which the group begins; -1 where its settings say it.
pub type SharePartitions = Vec<(Uuid, TopicName, Vec<(i32, i64)>)>;

/// Where a share group begins, to be told to the share coordinators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareBeginning {
    pub state_epoch: i32,
    pub partitions: SharePartitions,
}

/// The group is to begin there.
fn open(topics: &mut StartTopics, (id, name): (Uuid, &TopicName), (partition, start): (i32, i64)) {
    let of = topics.entry(id).or_insert_with(|| (Arc::clone(name), BTreeMap::new()));
    of.1.insert(partition, start);
}

/// True if it was to begin there.
fn close(topics: &mut StartTopics, id: Uuid, partition: i32) -> bool {
    let Some((_, partitions)) = topics.get_mut(&id) else { return false };
    let was_open = partitions.remove(&partition).is_some();
    if partitions.is_empty() {
        topics.remove(&id);
    }
    was_open
}

fn put(topics: &mut StateTopics, id: Uuid, name: &TopicName, partition: i32) {
    let of = topics.entry(id).or_insert_with(|| (Arc::clone(name), BTreeSet::new()));
    of.1.insert(partition);
}

fn take(topics: &mut StateTopics, id: Uuid, partition: i32) {
    let Some((_, partitions)) = topics.get_mut(&id) else { return };
    partitions.remove(&partition);
    if partitions.is_empty() {
        topics.remove(&id);
    }
}

impl ShareGroup {
    /// Has the state of partitions kept that members subscribe to, and that have none. What was to begin
    /// before, and is not known to have, begins where it was to.
    pub(super) fn begin_where_new(&mut self, turn: &mut Turn<'_>) -> Option<ShareBeginning> {
        let mut states = self.states.clone();
        let mut partitions = SharePartitions::new();
        for topic in self.subscribed().into_iter().filter_map(|name| turn.image.topic(name)) {
            let kept = states.initialized.get(&topic.id).map(|(_, partitions)| partitions);
            let (usual, open_before) =
                (states.usual_start(topic.id), states.initializing.get(&topic.id));
            let start = |index| open_before.and_then(|(_, of)| of.get(&index)).copied();
            let new = topic.iter().map(|(index, _)| index.get());
            let new = new.filter(|index| kept.is_none_or(|kept| !kept.contains(index)));
            let new = new.map(|index| (index, start(index).unwrap_or(usual)));
            let new: Vec<(i32, i64)> = new.collect();
            for of in &new {
                open(&mut states.initializing, (topic.id, &topic.name), *of);
            }
            // Its old state goes where a new one begins.
            states.deleting.remove(&topic.id);
            if !new.is_empty() {
                partitions.push((topic.id, Arc::clone(&topic.name), new));
            }
        }
        if partitions.is_empty() {
            return None;
        }
        self.initializing_since = Some(turn.now.mono);
        self.keep(turn, states);
        // The epoch that begins with it.
        self.newest_beginning = self.epoch.saturating_add(1);
        Some(ShareBeginning { state_epoch: self.newest_beginning, partitions })
    }

    /// Begins once more where share coordinators know a later epoch: that of a group of this name that is
    /// gone. If the group has begun anew since, that epoch is its own, and there is nothing left to begin.
    pub(crate) fn outgrow(
        &mut self,
        turn: &mut Turn<'_>,
        mut beginning: ShareBeginning,
        known: i32,
    ) -> ShareBeginning {
        beginning.partitions.retain_mut(|(id, _, of_topic)| {
            let open = self.states.initializing.get(id).map(|(_, partitions)| partitions);
            of_topic.retain(|(index, _)| open.is_some_and(|open| open.contains_key(index)));
            !of_topic.is_empty()
        });
        if beginning.state_epoch != self.newest_beginning || beginning.partitions.is_empty() {
            return self.beginning(SharePartitions::new());
        }
        self.begin_epoch_after(turn, known.max(self.epoch));
        self.newest_beginning = self.epoch;
        self.beginning(beginning.partitions)
    }

    /// Has an empty group begin anew at these offsets.
    ///
    /// # Errors
    /// Somebody reads.
    pub(crate) fn move_to(
        &mut self,
        turn: &mut Turn<'_>,
        partitions: SharePartitions,
    ) -> Result<ShareBeginning, GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        self.begin_epoch(turn);
        if partitions.is_empty() {
            // No share coordinator is asked, so members have no response to wait for.
            return Ok(self.beginning(partitions));
        }
        let mut states = self.states.clone();
        for (id, name, of_topic) in &partitions {
            for of in of_topic {
                take(&mut states.initialized, *id, of.0);
                open(&mut states.initializing, (*id, name), *of);
            }
        }
        // Whoever joins waits for that, or it would begin elsewhere.
        self.initializing_since = Some(turn.now.mono);
        self.keep(turn, states);
        self.newest_beginning = self.epoch;
        Ok(self.beginning(partitions))
    }

    /// The state of these partitions is kept: members may read them. Not so if another beginning is under
    /// way: it would undo what they do. And what the group has forgotten meanwhile stays forgotten.
    pub(crate) fn began(&mut self, turn: &mut Turn<'_>, beginning: &ShareBeginning) {
        if beginning.state_epoch != self.newest_beginning {
            return;
        }
        let mut states = self.states.clone();
        for (id, name, of_topic) in &beginning.partitions {
            for (index, _) in of_topic {
                if close(&mut states.initializing, *id, *index) {
                    put(&mut states.initialized, *id, name, *index);
                }
            }
        }
        if states.initializing.is_empty() {
            self.initializing_since = None;
        }
        self.keep(turn, states);
    }

    /// An empty group forgets these topics, or all; gives the partitions whose state is to go. Until it is
    /// [gone](Self::forgot) the group knows of that, so that it can be asked for once more.
    ///
    /// # Errors
    /// Somebody reads.
    pub(crate) fn forget(
        &mut self,
        turn: &mut Turn<'_>,
        topics: Option<&[TopicName]>,
    ) -> Result<SharePartitions, GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        let mut states = self.states.clone();
        let mut gone = SharePartitions::new();
        let is_meant = |name: &TopicName| topics.is_none_or(|topics| topics.contains(name));
        // What was to go before may be there yet; nobody has written down which partitions.
        for (id, name) in states.deleting.iter().filter(|(_, name)| is_meant(name)) {
            let partitions = turn.image.topic_by_id(*id).into_iter().flat_map(|of| of.iter());
            let all = partitions.map(|(index, _)| (index.get(), BY_SETTINGS)).collect();
            gone.push((*id, Arc::clone(name), all));
        }
        let begun = states.initialized.extract_if(.., |_, (name, _)| is_meant(name));
        let begun = begun.map(|(id, (name, of))| (id, name, of.into_iter().collect::<Vec<i32>>()));
        let open = states.initializing.extract_if(.., |_, (name, _)| is_meant(name));
        let open = open.map(|(id, (name, of))| (id, name, of.into_keys().collect()));
        for (id, name, partitions) in open.chain(begun) {
            let all = partitions.into_iter().map(|index| (index, BY_SETTINGS)).collect();
            gone.push((id, Arc::clone(&name), all));
            states.deleting.insert(id, name);
        }
        // Whoever joins waits for that, or what it begins might go, too.
        self.initializing_since = (!gone.is_empty()).then_some(turn.now.mono);
        self.keep(turn, states);
        Ok(gone)
    }

    /// No share coordinator keeps anything of these topics any more.
    pub(crate) fn forgot(&mut self, turn: &mut Turn<'_>, topics: &[Uuid]) {
        self.initializing_since = None;
        let mut states = self.states.clone();
        states.deleting.retain(|id, _| !topics.contains(id));
        self.keep(turn, states);
    }

    /// These topics are gone from the cluster.
    pub(crate) fn topics_deleted(&mut self, turn: &mut Turn<'_>, topics: &[Uuid]) {
        let mut states = self.states.clone();
        states.initializing.retain(|id, _| !topics.contains(id));
        states.initialized.retain(|id, _| !topics.contains(id));
        states.deleting.retain(|id, _| !topics.contains(id));
        self.keep(turn, states);
    }

    pub(crate) const fn beginning(&self, partitions: SharePartitions) -> ShareBeginning {
        ShareBeginning { state_epoch: self.epoch, partitions }
    }

    /// The partitions in which the group has begun.
    pub(crate) fn begun(&self, image: &MetadataImage) -> SharePartitions {
        let known =
            self.states.initialized.iter().filter(|(id, _)| image.topic_name(**id).is_some());
        let of_topic = known.map(|(id, (name, partitions))| {
            let partitions = partitions.iter().map(|index| (*index, BY_SETTINGS)).collect();
            (*id, Arc::clone(name), partitions)
        });
        of_topic.collect()
    }

    fn keep(&mut self, turn: &mut Turn<'_>, states: StatePartitions) {
        if states != self.states {
            self.change(turn, ShareChange::States(Some(states)));
        }
    }
}
