//! Encodes and decodes the `__consumer_offsets` records of consumer groups (KIP-848).
//!
//! A consumer group changes only through a [`ConsumerChange`], both in a step and in a replay. This module
//! does not apply changes.
//!
//! | key type | record | value |
//! |---|---|---|
//! | 3 | the group | its epoch, a hash of its topics |
//! | 5 | a member | its metadata |
//! | 6 | the target assignment | its epoch, when it was computed |
//! | 7 | a member's target | partitions |
//! | 8 | a member's current assignment | epochs, partitions |
//! | 16 | a regular expression | the topics that it matches |
//!
//! Type 4, in which Kafka 4.0 stored partition counts, is not needed and is ignored.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use ottla_protocol::model::{Timestamp, Uuid};

use crate::fields::{
    FieldReader, RecordError, put_compact_optional_text, put_compact_text, put_text, put_varint,
};
use crate::group::model::consumer_member::{
    ClassicMetadata, CurrentAssignment, MemberMetadata, MemberState,
};
use crate::group::model::partitions::{OwnedPartitions, Partitions, TopicIdPartition, by_topic};
use crate::group::request::Protocol;
use crate::heap_size::heap_size;
use crate::shard::ShardRecord;

const GROUP: i16 = 3;
const PARTITION_METADATA: i16 = 4;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// The only version of all values.
const VERSION: i16 = 0;

/// A group's epoch, and the hash of its subscribed topics in that epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// The hash of all subscribed topics; 0 if there are none.
    pub metadata_hash: i64,
}

/// The epoch of the group for which a target assignment was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TargetEpoch {
    pub epoch: i32,
    /// 0 if unknown. For an empty group, the time at which the last member left.
    pub computed_at: Timestamp,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<Arc<str>>,
    /// The end offset of the metadata log when the expression was resolved.
    pub version: i64,
    pub at: Timestamp,
}

heap_size!(ResolvedRegex: topics; version, at);

impl TargetEpoch {
    /// For an empty group, the time at which it became empty.
    pub(crate) fn emptied_at(self) -> Option<Timestamp> {
        (self.computed_at.get() > 0).then_some(self.computed_at)
    }
}

/// One record of a consumer group; `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumerChange {
    Group(Option<GroupEpoch>),
    Member(Arc<str>, Option<MemberMetadata>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<Partitions>),
    Current(Arc<str>, Option<CurrentAssignment>),
    Regex(Arc<str>, Option<ResolvedRegex>),
    /// An obsolete record type, which is ignored.
    PartitionMetadata,
}

/// A record key, without the group id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumerKey {
    Group,
    PartitionMetadata,
    Member(Arc<str>),
    TargetEpoch,
    Target(Arc<str>),
    Current(Arc<str>),
    Regex(Arc<str>),
}

impl ConsumerKey {
    /// Decodes the group id and the rest of the key; `None` for other key types.
    pub(crate) fn decode(
        key_type: i16,
        input: &mut FieldReader<'_>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        let has_name = matches!(key_type, MEMBER | TARGET | CURRENT | REGEX);
        if !has_name && !matches!(key_type, GROUP | PARTITION_METADATA | TARGET_EPOCH) {
            return Ok(None);
        }
        let group = input.text("group")?;
        let mut name = || input.text("member or expression");
        let key = match key_type {
            GROUP => Self::Group,
            PARTITION_METADATA => Self::PartitionMetadata,
            TARGET_EPOCH => Self::TargetEpoch,
            MEMBER => Self::Member(name()?),
            TARGET => Self::Target(name()?),
            CURRENT => Self::Current(name()?),
            _ => Self::Regex(name()?),
        };
        Ok(Some((group, key)))
    }
}

impl ConsumerChange {
    /// Decodes a record's value.
    ///
    /// # Errors
    /// The value is malformed or has an unknown version.
    pub fn decode(key: ConsumerKey, value: Option<&[u8]>) -> Result<Self, RecordError> {
        let input =
            value.map(|value| FieldReader::versioned(value, "consumer group", VERSION, VERSION));
        let input = input.transpose()?;
        Ok(match key {
            ConsumerKey::Group => Self::Group(input.map(read_group_epoch).transpose()?),
            ConsumerKey::PartitionMetadata => Self::PartitionMetadata,
            ConsumerKey::Member(id) => Self::Member(id, input.map(read_member).transpose()?),
            ConsumerKey::TargetEpoch => {
                Self::TargetEpoch(input.map(read_target_epoch).transpose()?)
            }
            ConsumerKey::Target(id) => Self::Target(id, input.map(read_target).transpose()?),
            ConsumerKey::Current(id) => Self::Current(id, input.map(read_current).transpose()?),
            ConsumerKey::Regex(text) => Self::Regex(text, input.map(read_regex).transpose()?),
        })
    }

    pub(crate) fn record(&self, group: &str) -> ShardRecord {
        let (key_type, name) = match self {
            Self::Group(_) => (GROUP, None),
            Self::PartitionMetadata => (PARTITION_METADATA, None),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Member(id, _) => (MEMBER, Some(id)),
            Self::Target(id, _) => (TARGET, Some(id)),
            Self::Current(id, _) => (CURRENT, Some(id)),
            Self::Regex(text, _) => (REGEX, Some(text)),
        };
        let mut key = BytesMut::with_capacity(8 + group.len() + name.map_or(0, |name| name.len()));
        key.put_i16(key_type);
        put_text(&mut key, group);
        if let Some(name) = name {
            put_text(&mut key, name);
        }
        let mut value = BytesMut::new();
        value.put_i16(VERSION);
        let encoded = match self {
            Self::Group(data) => data.map(|data| put_group_epoch(&mut value, data)),
            Self::PartitionMetadata => None,
            Self::TargetEpoch(data) => data.map(|data| put_target_epoch(&mut value, data)),
            Self::Member(_, data) => data.as_ref().map(|data| put_member(&mut value, data)),
            Self::Target(_, data) => data.as_ref().map(|data| put_target(&mut value, data)),
            Self::Current(_, data) => data.as_ref().map(|data| put_current(&mut value, data)),
            Self::Regex(_, data) => data.as_ref().map(|data| put_regex(&mut value, data)),
        };
        ShardRecord { key: key.freeze(), value: encoded.map(|()| value.freeze()) }
    }
}

/// Writes an eight-byte tagged field, unless the value is 0.
fn put_tagged_i64(out: &mut BytesMut, value: i64) {
    if value == 0 {
        out.put_u8(0);
    } else {
        out.put_slice(&[1, 0, 8]);
        out.put_i64(value);
    }
}

fn read_tagged_i64(input: &mut FieldReader<'_>) -> Result<i64, RecordError> {
    let mut value = 0;
    input.tags(|tag, field| {
        if tag == 0
            && let Ok(bytes) = <[u8; 8]>::try_from(field)
        {
            value = i64::from_be_bytes(bytes);
        }
    })?;
    Ok(value)
}

fn put_group_epoch(out: &mut BytesMut, value: GroupEpoch) {
    out.put_i32(value.epoch);
    put_tagged_i64(out, value.metadata_hash);
}

fn read_group_epoch(mut input: FieldReader<'_>) -> Result<GroupEpoch, RecordError> {
    let epoch = input.i32("group epoch")?;
    Ok(GroupEpoch { epoch, metadata_hash: read_tagged_i64(&mut input)? })
}

pub(crate) fn put_target_epoch(out: &mut BytesMut, value: TargetEpoch) {
    out.put_i32(value.epoch);
    put_tagged_i64(out, value.computed_at.get());
}

pub(crate) fn read_target_epoch(mut input: FieldReader<'_>) -> Result<TargetEpoch, RecordError> {
    let epoch = input.i32("assignment epoch")?;
    Ok(TargetEpoch { epoch, computed_at: Timestamp(read_tagged_i64(&mut input)?) })
}

fn put_member(out: &mut BytesMut, value: &MemberMetadata) {
    put_compact_optional_text(out, value.instance_id.as_deref());
    put_compact_optional_text(out, value.rack_id.as_deref());
    put_compact_text(out, &value.client_id);
    put_compact_text(out, &value.client_host);
    put_texts(out, &value.topics);
    put_compact_text(out, &value.regex);
    out.put_i32(value.rebalance_timeout_ms);
    put_compact_optional_text(out, value.assignor.as_deref());
    // A nullable struct starts with a presence byte. Kafka writes the field even if it is null.
    let Some(classic) = &value.classic else { return out.put_slice(&[1, 0, 1, 0]) };
    let mut field = BytesMut::new();
    field.put_u8(1);
    field.put_i32(classic.session_timeout_ms);
    put_varint(&mut field, classic.protocols.len() + 1);
    for protocol in &classic.protocols {
        put_compact_text(&mut field, &protocol.name);
        put_varint(&mut field, protocol.metadata.len() + 1);
        field.put_slice(&protocol.metadata);
        field.put_u8(0);
    }
    field.put_u8(0);
    out.put_slice(&[1, 0]);
    put_varint(out, field.len());
    out.put_slice(&field);
}

fn read_member(mut input: FieldReader<'_>) -> Result<MemberMetadata, RecordError> {
    let mut metadata = MemberMetadata {
        instance_id: input.optional_text("instance id")?,
        rack_id: input.optional_text("rack id")?,
        client_id: input.text("client id")?,
        client_host: input.text("client host")?,
        topics: read_texts(&mut input, "subscribed topics")?,
        regex: input.optional_text("subscribed expression")?.unwrap_or_default(),
        rebalance_timeout_ms: input.i32("rebalance timeout")?,
        assignor: input.optional_text("assignor")?,
        classic: None,
    };
    let mut classic = Ok(None);
    input.tags(|tag, field| {
        if tag == 0 {
            classic = read_classic(field);
        }
    })?;
    metadata.classic = classic?;
    Ok(metadata)
}

fn read_classic(field: &[u8]) -> Result<Option<ClassicMetadata>, RecordError> {
    let mut input = FieldReader::flexible(field);
    if input.varint("classic member")? == 0 {
        return Ok(None);
    }
    let session_timeout_ms = input.i32("session timeout")?;
    let count = input.count_of("classic protocols", 3)?;
    let mut protocols = Vec::with_capacity(count);
    for _ in 0..count {
        let name = input.text("classic protocol")?;
        protocols.push(Protocol { name, metadata: input.bytes("protocol metadata")? });
        input.tags(|_, _| {})?;
    }
    Ok(Some(ClassicMetadata { session_timeout_ms, protocols }))
}

/// Removes the partitions that do not fit into a record of this size. Returns true if any were removed.
pub(super) fn truncate_to_fit(partitions: &mut Partitions, mut budget: usize) -> bool {
    // Includes the assignment epoch.
    const PARTITION: usize = 8;
    const TOPIC: usize = 27;
    if partitions.len() * (PARTITION + TOPIC) <= budget {
        return false;
    }
    let mut topic = None;
    let first_beyond = partitions.iter().copied().find(|partition| {
        let is_new = topic.replace(partition.topic) != Some(partition.topic);
        let size = PARTITION + if is_new { TOPIC } else { 0 };
        let fits = size <= budget;
        budget = budget.saturating_sub(size);
        !fits
    });
    first_beyond.is_some_and(|beyond| !partitions.split_off(&beyond).is_empty())
}

/// With more partitions than this, a member's assignment epochs are not stored. After a reload the record's
/// epoch applies, so a commit that was in flight during the coordinator change is rejected.
const EPOCHS_MAX: usize = 20_000;

fn put_current(out: &mut BytesMut, value: &CurrentAssignment) {
    let has_epochs = value.assigned.len() + value.revoking.len() <= EPOCHS_MAX;
    out.put_i32(value.epoch);
    out.put_i32(value.previous_epoch);
    out.put_i8(value.state.code());
    for held in [&value.assigned, &value.revoking] {
        let epoch = |epoch: &i32| has_epochs.then_some(*epoch);
        put_partitions(out, held.iter().map(|(partition, value)| (*partition, epoch(value))));
    }
    out.put_u8(0);
}

fn read_current(mut input: FieldReader<'_>) -> Result<CurrentAssignment, RecordError> {
    let epoch = input.i32("member epoch")?;
    let previous_epoch = input.i32("previous member epoch")?;
    let state = MemberState::from_code(input.i8("member state")?);
    // Kafka before 4.3 stored no epoch per partition.
    let mut held = || -> Result<OwnedPartitions, RecordError> {
        let all = read_partitions(&mut input)?.into_iter();
        Ok(all.map(|(partition, since)| (partition, since.unwrap_or(epoch))).collect())
    };
    let (assigned, revoking) = (held()?, held()?);
    input.tags(|_, _| {})?;
    Ok(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking })
}

/// Writes the partitions, and the empty tagged fields that end the record.
pub(crate) fn put_target(out: &mut BytesMut, value: &Partitions) {
    put_partitions(out, value.iter().map(|partition| (*partition, None)));
    out.put_u8(0);
}

pub(crate) fn read_target(mut input: FieldReader<'_>) -> Result<Partitions, RecordError> {
    let all = read_partitions(&mut input)?;
    input.tags(|_, _| {})?;
    Ok(all.into_iter().map(|(partition, _)| partition).collect())
}

fn put_partitions(
    out: &mut BytesMut,
    partitions: impl Iterator<Item = (TopicIdPartition, Option<i32>)> + Clone,
) {
    let topics = by_topic(partitions.clone().map(|(partition, _)| partition));
    let mut epochs = partitions.map(|(_, epoch)| epoch);
    put_varint(out, topics.len() + 1);
    for (topic, indexes) in topics {
        out.put_slice(topic.as_bytes());
        put_varint(out, indexes.len() + 1);
        indexes.iter().for_each(|index| out.put_i32(*index));
        let known: Vec<i32> = epochs.by_ref().take(indexes.len()).flatten().collect();
        if known.is_empty() {
            out.put_u8(0);
            continue;
        }
        let mut field = BytesMut::new();
        put_varint(&mut field, known.len() + 1);
        known.iter().for_each(|epoch| field.put_i32(*epoch));
        out.put_slice(&[1, 0]);
        put_varint(out, field.len());
        out.put_slice(&field);
    }
}

fn read_partitions(
    input: &mut FieldReader<'_>,
) -> Result<Vec<(TopicIdPartition, Option<i32>)>, RecordError> {
    const TOPIC_ID: usize = 16;
    let mut all = Vec::new();
    for _ in 0..input.count_of("topics", TOPIC_ID + 2)? {
        let id = input.take("topic id", TOPIC_ID as i64)?;
        let topic = Uuid::from_slice(id).map_err(|_| RecordError::Null { field: "topic id" })?;
        let indexes = read_integers(input, "partitions")?;
        let mut epochs = Ok(Vec::new());
        input.tags(|tag, field| {
            if tag == 0 {
                epochs = read_integers(&mut FieldReader::flexible(field), "assignment epochs");
            }
        })?;
        let mut epochs = epochs?.into_iter();
        all.extend(
            indexes
                .into_iter()
                .map(|partition| (TopicIdPartition { topic, partition }, epochs.next())),
        );
    }
    Ok(all)
}

fn read_integers(
    input: &mut FieldReader<'_>,
    field: &'static str,
) -> Result<Vec<i32>, RecordError> {
    let count = input.optional_count_of(field, 4)?.unwrap_or(0);
    (0..count).map(|_| input.i32(field)).collect()
}

fn put_texts(out: &mut BytesMut, texts: &BTreeSet<Arc<str>>) {
    put_varint(out, texts.len() + 1);
    texts.iter().for_each(|text| put_compact_text(out, text));
}

fn read_texts(
    input: &mut FieldReader<'_>,
    field: &'static str,
) -> Result<BTreeSet<Arc<str>>, RecordError> {
    (0..input.count_of(field, 1)?).map(|_| input.text(field)).collect()
}

fn put_regex(out: &mut BytesMut, value: &ResolvedRegex) {
    put_texts(out, &value.topics);
    out.put_i64(value.version);
    out.put_i64(value.at.get());
    out.put_u8(0);
}

fn read_regex(mut input: FieldReader<'_>) -> Result<ResolvedRegex, RecordError> {
    let topics = read_texts(&mut input, "matched topics")?;
    let (version, at) = (input.i64("version")?, Timestamp(input.i64("timestamp")?));
    input.tags(|_, _| {})?;
    Ok(ResolvedRegex { topics, version, at })
}

#[cfg(test)]
mod tests;
