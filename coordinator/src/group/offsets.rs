//! Stores a shard's committed offsets, and the pending offsets of open transactions.
//!
//! Implements OffsetCommit, OffsetFetch and OffsetDelete (Kafka's `OffsetMetadataManager`). The offset tables
//! do not validate the committer; the group does that first.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::{Now, ProducerId, Timestamp, Uuid};

use super::classic::{ClassicGroup, GroupState};
use super::record::{OffsetValue, offset_record, offset_tombstone};
use super::reply::{FetchedOffset, FetchedTopic, GroupError, PartitionOutcome, TopicOutcome};
use super::request::{
    CommitPartition, CommitTopic, DeleteTopic, DeletedTopic, FetchOffsetsRequest, MissingGroup,
    OffsetCommitRequest, Stability,
};
use crate::heap_size::{ALLOCATION, slot_bytes, tree_bytes};
use crate::metadata::MetadataImage;
use crate::shard::ShardRecord;

/// An offset that a group has committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedOffset {
    pub value: OffsetValue,
    /// Orders transactional commits relative to other commits.
    pub(crate) sequence: u64,
}

/// A compact copy of a group's offsets in a topic that it has committed to or subscribes to.
#[derive(Debug)]
pub struct ConsumedTopic {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    /// Partition and offset, by partition.
    pub offsets: Box<[(i32, i64)]>,
}

/// Boxed, because a tree allocates room for eleven entries at a time.
type ByPartition = BTreeMap<i32, Box<CommittedOffset>>;
type ByTopic = BTreeMap<Arc<str>, ByPartition>;
type ByGroup = BTreeMap<Arc<str>, ByTopic>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Offsets {
    committed: ByGroup,
    /// Offsets that take effect when their transaction commits.
    pending: BTreeMap<ProducerId, ByGroup>,
    next_sequence: u64,
    /// The memory of both tables.
    bytes: usize,
}

impl Offsets {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.pending.len() * tree_bytes::<Arc<str>, ByTopic>(1)
    }

    /// Whether the running count of bytes matches the tables.
    pub(crate) fn is_counted(&self) -> bool {
        self.bytes == self.pending.values().chain([&self.committed]).map(table_bytes).sum::<usize>()
    }

    /// The bytes that the request would add to the committed offsets.
    pub(crate) fn growth(&self, request: &OffsetCommitRequest, metadata_max: usize) -> usize {
        let (topics, mut bytes) = (self.for_group(&request.group_id), 0);
        for topic in &request.topics {
            let known = topics.and_then(|topics| topics.get(&topic.topic));
            if known.is_none() && !topic.partitions.is_empty() {
                bytes += topic_bytes(&topic.topic);
            }
            for entry in &topic.partitions {
                let metadata = entry.metadata.as_deref().unwrap_or_default();
                if !exceeds(metadata, metadata_max) {
                    let before = known.and_then(|known| known.get(&entry.partition));
                    bytes +=
                        offset_bytes(metadata).saturating_sub(before.map_or(0, |old| old.bytes()));
                }
            }
        }
        bytes
    }

    pub(crate) fn for_group(&self, group: &str) -> Option<&ByTopic> {
        self.committed.get(group)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &ByTopic)> {
        self.committed.iter()
    }

    pub(crate) fn put(
        &mut self,
        group: &Arc<str>,
        topic: &Arc<str>,
        index: i32,
        value: OffsetValue,
    ) {
        let offset = self.with_next_sequence(value);
        put_into((&mut self.committed, &mut self.bytes), group, topic, index, offset);
    }

    pub(crate) fn put_pending(
        &mut self,
        producer: ProducerId,
        (group, topic, partition): (&Arc<str>, &Arc<str>, i32),
        value: OffsetValue,
    ) {
        let offset = self.with_next_sequence(value);
        let by_group = self.pending.entry(producer).or_default();
        put_into((by_group, &mut self.bytes), group, topic, partition, offset);
    }

    /// Applies a tombstone, which also removes pending offsets.
    pub(crate) fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        self.bytes -= remove_from(&mut self.committed, group, topic, partition);
        for by_group in self.pending.values_mut() {
            self.bytes -= remove_from(by_group, group, topic, partition);
        }
        self.pending.retain(|_, by_group| !by_group.is_empty());
    }

    /// Applies a committed transaction's offsets, except where a newer offset is committed.
    pub(crate) fn commit_transaction(&mut self, producer: ProducerId) {
        for (group, topics) in self.take_pending(producer) {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    let newer = self
                        .get(&group, &topic, partition)
                        .is_some_and(|existing| existing.sequence > offset.sequence);
                    if !newer {
                        put_into(
                            (&mut self.committed, &mut self.bytes),
                            &group,
                            &topic,
                            partition,
                            *offset,
                        );
                    }
                }
            }
        }
    }

    pub(crate) fn abort_transaction(&mut self, producer: ProducerId) {
        self.take_pending(producer);
    }

    fn take_pending(&mut self, producer: ProducerId) -> ByGroup {
        let pending = self.pending.remove(&producer).unwrap_or_default();
        self.bytes -= table_bytes(&pending);
        pending
    }

    pub(crate) fn has_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.pending.values().any(|by_group| {
            let found = by_group.get(group).and_then(|t| t.get(topic)).map(|p| p.get(&partition));
            found.flatten().is_some()
        })
    }

    pub(crate) fn has_open_transaction(&self, group: &str) -> bool {
        self.pending.values().any(|by_group| by_group.contains_key(group))
    }

    pub(crate) fn get(&self, group: &str, topic: &str, index: i32) -> Option<&CommittedOffset> {
        self.committed.get(group)?.get(topic)?.get(&index).map(Box::as_ref)
    }

    /// Every partition of a group with an offset, committed or pending, once.
    pub(crate) fn partitions(&self, group: &str) -> Vec<(Arc<str>, i32)> {
        let pending = self.pending.values().filter_map(|by_group| by_group.get(group));
        let mut all: Vec<(Arc<str>, i32)> = self
            .committed
            .get(group)
            .into_iter()
            .chain(pending)
            .flatten()
            .flat_map(|(topic, partitions)| partitions.keys().map(|p| (Arc::clone(topic), *p)))
            .collect();
        all.sort();
        all.dedup();
        all
    }

    /// The partitions of the deleted topic for which the group has a committed or pending offset. Offsets
    /// without a topic id match by name.
    pub(crate) fn partitions_of(&self, group: &str, topic: &DeletedTopic) -> Vec<i32> {
        let pending = self.pending.values().filter_map(|by_group| by_group.get(group));
        let offsets = self.committed.get(group).into_iter().chain(pending);
        let mut all: Vec<i32> = offsets
            .filter_map(|topics| topics.get(&topic.name))
            .flatten()
            .filter(|(_, offset)| !topic_ids_differ(offset.value.topic_id, topic.id))
            .map(|(partition, _)| *partition)
            .collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Every group with an offset, committed or pending, of the topic.
    pub(crate) fn groups_with(&self, topic: &str) -> Vec<Arc<str>> {
        let pending = self.pending.values().flatten();
        let mut groups: Vec<Arc<str>> = self
            .committed
            .iter()
            .chain(pending)
            .filter(|(_, topics)| topics.contains_key(topic))
            .map(|(group, _)| Arc::clone(group))
            .collect();
        groups.sort();
        groups.dedup();
        groups
    }

    /// Commits offsets at once, or with the transaction of a producer.
    pub(crate) fn commit(
        &mut self,
        now: Now,
        metadata_max: usize,
        committer: Committer<'_>,
        request: &OffsetCommitRequest,
        records: &mut Vec<ShardRecord>,
    ) -> Vec<TopicOutcome> {
        let expiry = request
            .retention_ms
            .map(|retention| Timestamp(now.wall.get().saturating_add(retention)));
        let mut outcomes = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            let is_copied = committer.is_copy(&topic.topic);
            for partition in &topic.partitions {
                let too_large =
                    partition.metadata.as_ref().is_some_and(|m| exceeds(m, metadata_max));
                if !too_large {
                    let value = offset_value(now, expiry, topic, partition, is_copied);
                    records.push(offset_record(
                        &request.group_id,
                        &topic.topic,
                        partition.partition,
                        &value,
                    ));
                    let (group, name, index) =
                        (&request.group_id, &topic.topic, partition.partition);
                    match committer {
                        Committer::Transaction(_, producer) => {
                            self.put_pending(producer, (group, name, index), value)
                        }
                        Committer::Client(_) | Committer::Mirror => {
                            self.put(group, name, index, value)
                        }
                    }
                }
                let error = too_large.then_some(GroupError::OffsetMetadataTooLarge);
                partitions.push(PartitionOutcome { partition: partition.partition, error });
            }
            let (name, topic_id) = (Arc::clone(&topic.topic), topic.topic_id);
            outcomes.push(TopicOutcome { topic: name, topic_id, partitions });
        }
        outcomes
    }

    pub(crate) fn fetch(&self, request: &FetchOffsetsRequest) -> Vec<FetchedTopic> {
        let group = &request.group_id;
        let committed = self.committed.get(group);
        let read = |topic: &Arc<str>, id: Uuid, partition: i32| {
            if request.stability == Stability::Required && self.has_pending(group, topic, partition)
            {
                return no_offset(partition, Some(GroupError::UnstableOffsetCommit));
            }
            match committed.and_then(|t| t.get(topic)).and_then(|p| p.get(&partition)) {
                Some(offset) if !topic_ids_differ(offset.value.topic_id, id) => FetchedOffset {
                    partition,
                    offset: offset.value.offset,
                    leader_epoch: offset.value.leader_epoch,
                    metadata: Arc::clone(&offset.value.metadata),
                    error: None,
                },
                _ => no_offset(partition, None),
            }
        };
        match &request.topics {
            Some(topics) => topics
                .iter()
                .map(|wanted| FetchedTopic {
                    topic: Arc::clone(&wanted.topic),
                    topic_id: wanted.topic_id,
                    partitions: wanted
                        .partitions
                        .iter()
                        .map(|partition| read(&wanted.topic, wanted.topic_id, *partition))
                        .collect(),
                })
                .collect(),
            None => committed
                .into_iter()
                .flatten()
                .map(|(topic, partitions)| FetchedTopic {
                    topic: Arc::clone(topic),
                    topic_id: Uuid::nil(),
                    partitions: partitions.keys().map(|p| read(topic, Uuid::nil(), *p)).collect(),
                })
                .collect(),
        }
    }

    pub(crate) fn delete(
        &mut self,
        group: &Arc<str>,
        is_subscribed: impl Fn(&str) -> bool,
        topics: &[DeleteTopic],
        records: &mut Vec<ShardRecord>,
    ) -> Vec<TopicOutcome> {
        let mut outcomes = Vec::with_capacity(topics.len());
        for wanted in topics {
            let subscribed = is_subscribed(&wanted.topic);
            let error = subscribed.then_some(GroupError::GroupSubscribedToTopic);
            for partition in &wanted.partitions {
                if !subscribed {
                    self.delete_offset(group, &wanted.topic, *partition, records);
                }
            }
            let outcome = |partition: &i32| PartitionOutcome { partition: *partition, error };
            outcomes.push(TopicOutcome {
                topic: Arc::clone(&wanted.topic),
                topic_id: Uuid::nil(),
                partitions: wanted.partitions.iter().map(outcome).collect(),
            });
        }
        outcomes
    }

    /// Removes an offset and writes its tombstone, if the offset exists.
    pub(crate) fn delete_offset(
        &mut self,
        group: &Arc<str>,
        topic: &Arc<str>,
        partition: i32,
        records: &mut Vec<ShardRecord>,
    ) {
        if self.get(group, topic, partition).is_some() || self.has_pending(group, topic, partition)
        {
            records.push(offset_tombstone(group, topic, partition));
            self.remove(group, topic, partition);
        }
    }

    fn with_next_sequence(&mut self, mut value: OffsetValue) -> CommittedOffset {
        if value.metadata.is_empty() {
            // Unlike other empty strings, this one has no allocation.
            value.metadata = Arc::default();
        }
        self.next_sequence += 1;
        CommittedOffset { value, sequence: self.next_sequence }
    }
}

/// The origin of a commit. The image tells which topics belong to a mirror.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Committer<'a> {
    Client(&'a MetadataImage),
    Transaction(&'a MetadataImage, ProducerId),
    Mirror,
}

impl Committer<'_> {
    /// See [`OffsetValue::is_copied`].
    fn is_copy(self, topic: &str) -> Option<bool> {
        let (Self::Client(image) | Self::Transaction(image, _)) = self else { return Some(true) };
        if image.mirrors().definitions().is_empty() {
            return None;
        }
        image.mirrors().topic(image.topic(topic)?.id).map(|_| false)
    }
}

impl OffsetCommitRequest {
    /// Validates a commit to a group that does not exist. Only commits without membership are allowed.
    pub(crate) fn check_without_group(&self) -> Result<(), GroupError> {
        match self.missing_group {
            _ if self.generation < 0 => Ok(()),
            MissingGroup::IllegalGeneration => Err(GroupError::IllegalGeneration),
            // Clients join again on this error. GROUP_ID_NOT_FOUND would end the application.
            MissingGroup::GroupIdNotFound if !self.member_id.is_empty() => {
                Err(GroupError::UnknownMemberId)
            }
            MissingGroup::GroupIdNotFound => Err(GroupError::GroupIdNotFound),
        }
    }

    pub(crate) fn has_member_identity(&self) -> bool {
        self.generation >= 0 || !self.member_id.is_empty() || self.instance_id.is_some()
    }
}

impl ClassicGroup {
    /// Checks that the request may commit offsets (`ClassicGroup.validateOffsetCommit`).
    pub(crate) fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        if request.generation < 0 && self.state == GroupState::Empty {
            // Consumers without membership, and administrators.
            return Ok(());
        }
        if !request.has_member_identity() {
            return Err(GroupError::UnknownMemberId);
        }
        self.check_generation(request)?;
        if self.state == GroupState::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Validates a transactional commit. Producers before KIP-447 send no member id, and are fenced by their
    /// transactional id instead.
    pub(crate) fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        let without_members = request.generation < 0 && self.state == GroupState::Empty;
        if without_members || !request.has_member_identity() {
            return Ok(());
        }
        self.check_generation(request)
    }

    fn check_generation(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        self.check_member(&request.member_id, request.instance_id.as_ref())?;
        if request.generation == self.generation {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }
}

fn offset_value(
    now: Now,
    expiry: Option<Timestamp>,
    topic: &CommitTopic,
    partition: &CommitPartition,
    is_copied: Option<bool>,
) -> OffsetValue {
    // The record version with an expiry time has no leader epoch or topic id.
    let plain = expiry.is_none();
    OffsetValue {
        offset: partition.offset,
        leader_epoch: if plain { partition.leader_epoch } else { -1 },
        metadata: partition.metadata.clone().unwrap_or_else(|| "".into()),
        commit_timestamp: now.wall,
        expire_timestamp: expiry,
        topic_id: if plain { topic.topic_id } else { Uuid::nil() },
        is_copied: is_copied.filter(|_| plain),
    }
}

/// Java measures the length in UTF-16 units, which never exceeds the length in bytes.
fn exceeds(metadata: &str, max: usize) -> bool {
    metadata.len() > max && metadata.encode_utf16().count() > max
}

/// Whether both topic ids are known and different.
fn topic_ids_differ(stored: Uuid, wanted: Uuid) -> bool {
    !stored.is_nil() && !wanted.is_nil() && stored != wanted
}

fn no_offset(partition: i32, error: Option<GroupError>) -> FetchedOffset {
    FetchedOffset { partition, offset: -1, leader_epoch: -1, metadata: "".into(), error }
}

impl CommittedOffset {
    fn bytes(&self) -> usize {
        offset_bytes(&self.value.metadata)
    }
}

fn string_bytes(text: &str) -> usize {
    if text.is_empty() { 0 } else { text.len().next_multiple_of(ALLOCATION) + 2 * ALLOCATION }
}

fn offset_bytes(metadata: &str) -> usize {
    slot_bytes::<i32, usize>() + size_of::<CommittedOffset>() + ALLOCATION + string_bytes(metadata)
}

fn topic_bytes(name: &str) -> usize {
    slot_bytes::<Arc<str>, ByPartition>() + string_bytes(name) + tree_bytes::<i32, usize>(1)
}

fn group_bytes(id: &str) -> usize {
    slot_bytes::<Arc<str>, ByTopic>() + string_bytes(id) + tree_bytes::<Arc<str>, ByPartition>(1)
}

fn table_bytes(table: &ByGroup) -> usize {
    let topics = table.values().flatten().map(|(name, partitions)| {
        topic_bytes(name) + partitions.values().map(|offset| offset.bytes()).sum::<usize>()
    });
    topics.chain(table.keys().map(|id| group_bytes(id))).sum()
}

fn put_into(
    (by_group, bytes): (&mut ByGroup, &mut usize),
    group: &Arc<str>,
    topic: &Arc<str>,
    partition: i32,
    offset: CommittedOffset,
) {
    *bytes += offset.bytes();
    // Looks up before it inserts: nearly every commit is for a partition that is known.
    let known =
        by_group.get_mut(group).and_then(|topics| topics.get_mut(topic)?.get_mut(&partition));
    if let Some(known) = known {
        *bytes -= known.bytes();
        **known = offset;
        return;
    }
    let topics = by_group.entry(Arc::clone(group)).or_default();
    if topics.is_empty() {
        *bytes += group_bytes(group);
    }
    let partitions = topics.entry(Arc::clone(topic)).or_default();
    if partitions.is_empty() {
        *bytes += topic_bytes(topic);
    }
    partitions.insert(partition, Box::new(offset));
}

/// Returns the bytes that are freed.
fn remove_from(by_group: &mut ByGroup, group: &str, topic: &str, partition: i32) -> usize {
    let Some(topics) = by_group.get_mut(group) else { return 0 };
    let Some(partitions) = topics.get_mut(topic) else { return 0 };
    let mut freed = partitions.remove(&partition).map_or(0, |offset| offset.bytes());
    if partitions.is_empty() {
        topics.remove(topic);
        freed += topic_bytes(topic);
    }
    if topics.is_empty() {
        by_group.remove(group);
        freed += group_bytes(group);
    }
    freed
}
