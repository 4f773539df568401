//! Encodes and decodes the `__consumer_offsets` records of share groups.
//!
//! A share group changes only through a [`ShareChange`]. This module does not apply changes.
//!
//! | key type | record | value |
//! |---|---|---|
//! | 10 | a member | its metadata |
//! | 11 | the group | its epoch, a hash of its topics |
//! | 12 | the target assignment | its epoch, when it was computed |
//! | 13 | a member's target | partitions |
//! | 14 | a member's current assignment | epochs, partitions |
//! | 15 | initializing, initialized and deleting partitions | by topic |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use ottla_protocol::model::{TopicName, Uuid};

use crate::fields::{
    FieldReader, RecordError, put_compact_optional_text, put_compact_text, put_text, put_varint,
};
use crate::group::consumer::{Partitions, TargetEpoch, wire};
use crate::group::model::share::ShareMemberMetadata;
use crate::heap_size::heap_size;
use crate::shard::ShardRecord;

const MEMBER: i16 = 10;
const GROUP: i16 = 11;
const TARGET_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const STATES: i16 = 15;
/// The only version of all values.
const VERSION: i16 = 0;
/// An Ottla-specific tag in record 15: the non-default start offsets of initializing partitions, which the
/// next coordinator may need. Kafka skips unknown tags.
const STARTS_TAG: usize = 10_000;
/// Topic id, partition, offset.
const START_SIZE: usize = 16 + 4 + 8;

/// A member's epochs and assigned partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareAssignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: Partitions,
}

heap_size!(ShareAssignment: assigned; epoch, previous_epoch);

/// Partitions by topic, with the topic's name.
pub type InitializedTopics = BTreeMap<Uuid, (TopicName, BTreeSet<i32>)>;

/// Partitions by topic, each with its start offset; -1 to use `share.auto.offset.reset`.
pub type InitializingTopics = BTreeMap<Uuid, (TopicName, BTreeMap<i32, i64>)>;

/// Stands for the offset that `share.auto.offset.reset` gives.
pub(super) const AUTO_RESET_OFFSET: i64 = -1;

/// The initialization status of the group's partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatePartitions {
    pub initializing: InitializingTopics,
    pub initialized: InitializedTopics,
    pub deleting: BTreeMap<Uuid, TopicName>,
}

heap_size!(StatePartitions: initializing, initialized, deleting);

impl StatePartitions {
    /// The default start offset: `share.auto.offset.reset` for a new topic, and the first record for a
    /// partition that was added later.
    #[must_use]
    pub fn default_start(&self, topic: Uuid) -> i64 {
        if self.initialized.contains_key(&topic) { 0 } else { AUTO_RESET_OFFSET }
    }
}

/// One record of a share group; `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareChange {
    /// Epoch, and a hash of the topics.
    Group(Option<(i32, i64)>),
    Member(Arc<str>, Option<ShareMemberMetadata>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<Partitions>),
    Current(Arc<str>, Option<ShareAssignment>),
    States(Option<StatePartitions>),
}

/// A record key, without the group id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareKey {
    Group,
    Member(Arc<str>),
    TargetEpoch,
    Target(Arc<str>),
    Current(Arc<str>),
    States,
}

impl ShareKey {
    /// Decodes the group id and the rest of the key; `None` for other key types.
    pub(crate) fn decode(
        key_type: i16,
        input: &mut FieldReader<'_>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        if !(MEMBER..=STATES).contains(&key_type) {
            return Ok(None);
        }
        let group = input.text("group")?;
        let key = match key_type {
            MEMBER => Self::Member(input.text("member")?),
            TARGET => Self::Target(input.text("member")?),
            CURRENT => Self::Current(input.text("member")?),
            GROUP => Self::Group,
            TARGET_EPOCH => Self::TargetEpoch,
            _ => Self::States,
        };
        Ok(Some((group, key)))
    }
}

impl ShareChange {
    /// Decodes a record's value.
    ///
    /// # Errors
    /// The value is malformed or has an unknown version.
    pub fn decode(key: ShareKey, value: Option<&[u8]>) -> Result<Self, RecordError> {
        let input =
            value.map(|value| FieldReader::versioned(value, "share group", VERSION, VERSION));
        let input = input.transpose()?;
        Ok(match key {
            ShareKey::Group => Self::Group(input.map(read_group).transpose()?),
            ShareKey::Member(id) => Self::Member(id, input.map(read_member).transpose()?),
            ShareKey::TargetEpoch => {
                Self::TargetEpoch(input.map(wire::read_target_epoch).transpose()?)
            }
            ShareKey::Target(id) => Self::Target(id, input.map(wire::read_target).transpose()?),
            ShareKey::Current(id) => Self::Current(id, input.map(read_current).transpose()?),
            ShareKey::States => Self::States(input.map(read_states).transpose()?),
        })
    }

    /// Whether this is a tombstone, which is ignored if the group does not exist.
    pub(crate) const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::States(None)
        )
    }

    pub(crate) fn record(&self, group: &str) -> ShardRecord {
        let (key_type, name) = match self {
            Self::Group(_) => (GROUP, None),
            Self::Member(id, _) => (MEMBER, Some(id)),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Target(id, _) => (TARGET, Some(id)),
            Self::Current(id, _) => (CURRENT, Some(id)),
            Self::States(_) => (STATES, None),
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
            Self::Group(data) => data.map(|(epoch, metadata_hash)| {
                value.put_i32(epoch);
                value.put_i64(metadata_hash);
                value.put_u8(0);
            }),
            Self::Member(_, data) => data.as_ref().map(|data| put_member(&mut value, data)),
            Self::TargetEpoch(data) => data.map(|data| wire::put_target_epoch(&mut value, data)),
            Self::Target(_, data) => data.as_ref().map(|data| wire::put_target(&mut value, data)),
            Self::Current(_, data) => data.as_ref().map(|data| {
                value.put_i32(data.epoch);
                value.put_i32(data.previous_epoch);
                // Members of share groups have one state: stable.
                value.put_i8(0);
                wire::put_target(&mut value, &data.assigned);
            }),
            Self::States(data) => data.as_ref().map(|data| put_states(&mut value, data)),
        };
        ShardRecord { key: key.freeze(), value: encoded.map(|()| value.freeze()) }
    }
}

fn read_group(mut input: FieldReader<'_>) -> Result<(i32, i64), RecordError> {
    let value = (input.i32("group epoch")?, input.i64("metadata hash")?);
    input.tags(|_, _| {})?;
    Ok(value)
}

fn put_member(out: &mut BytesMut, value: &ShareMemberMetadata) {
    put_compact_optional_text(out, value.rack_id.as_deref());
    put_compact_text(out, &value.client_id);
    put_compact_text(out, &value.client_host);
    put_varint(out, value.topics.len() + 1);
    value.topics.iter().for_each(|topic| put_compact_text(out, topic));
    out.put_u8(0);
}

fn read_member(mut input: FieldReader<'_>) -> Result<ShareMemberMetadata, RecordError> {
    let (rack_id, client_id) = (input.optional_text("rack id")?, input.text("client id")?);
    let client_host = input.text("client host")?;
    let topics = 0..input.count_of("subscribed topics", 1)?;
    let topics = topics.map(|_| input.text("subscribed topic")).collect::<Result<_, _>>()?;
    input.tags(|_, _| {})?;
    Ok(ShareMemberMetadata { rack_id, client_id, client_host, topics })
}

fn read_current(mut input: FieldReader<'_>) -> Result<ShareAssignment, RecordError> {
    let epoch = input.i32("member epoch")?;
    let previous_epoch = input.i32("previous member epoch")?;
    input.i8("member state")?;
    Ok(ShareAssignment { epoch, previous_epoch, assigned: wire::read_target(input)? })
}

fn put_states(out: &mut BytesMut, value: &StatePartitions) {
    put_varint(out, value.initializing.len() + 1);
    for (id, (name, partitions)) in &value.initializing {
        put_partitions(out, *id, name, partitions.keys());
    }
    put_varint(out, value.initialized.len() + 1);
    for (id, (name, partitions)) in &value.initialized {
        put_partitions(out, *id, name, partitions.iter());
    }
    put_varint(out, value.deleting.len() + 1);
    for (id, name) in &value.deleting {
        out.put_slice(id.as_bytes());
        put_compact_text(out, name);
        out.put_u8(0);
    }
    put_starts(out, value);
}

fn put_partitions<'a>(
    out: &mut BytesMut,
    id: Uuid,
    name: &str,
    partitions: impl ExactSizeIterator<Item = &'a i32>,
) {
    out.put_slice(id.as_bytes());
    put_compact_text(out, name);
    put_varint(out, partitions.len() + 1);
    partitions.for_each(|partition| out.put_i32(*partition));
    out.put_u8(0);
}

/// Writes the tagged fields. If all start offsets are the default there are none, and the record is
/// byte-identical to Kafka's.
fn put_starts(out: &mut BytesMut, value: &StatePartitions) {
    let mut starts = BytesMut::new();
    for (id, (_, partitions)) in &value.initializing {
        let default = value.default_start(*id);
        for (partition, start) in partitions.iter().filter(|(_, start)| **start != default) {
            starts.put_slice(id.as_bytes());
            starts.put_i32(*partition);
            starts.put_i64(*start);
        }
    }
    if starts.is_empty() {
        return out.put_u8(0);
    }
    put_varint(out, 1);
    put_varint(out, STARTS_TAG);
    put_varint(out, starts.len());
    out.put_slice(&starts);
}

fn read_topic_id(input: &mut FieldReader<'_>) -> Result<Uuid, RecordError> {
    let id = input.take("topic id", 16)?;
    Uuid::from_slice(id).map_err(|_| RecordError::Null { field: "topic id" })
}

fn read_topics(input: &mut FieldReader<'_>) -> Result<InitializedTopics, RecordError> {
    let mut topics = InitializedTopics::new();
    for _ in 0..input.count_of("topics", 19)? {
        let (id, name) = (read_topic_id(input)?, input.text("topic")?);
        let partitions = 0..input.count_of("partitions", 4)?;
        let partitions = partitions.map(|_| input.i32("partition")).collect::<Result<_, _>>()?;
        input.tags(|_, _| {})?;
        topics.insert(id, (name, partitions));
    }
    Ok(topics)
}

fn read_states(mut input: FieldReader<'_>) -> Result<StatePartitions, RecordError> {
    let (initializing, initialized) = (read_topics(&mut input)?, read_topics(&mut input)?);
    let mut states = StatePartitions { initialized, ..StatePartitions::default() };
    for _ in 0..input.count_of("topics", 18)? {
        states.deleting.insert(read_topic_id(&mut input)?, input.text("topic")?);
        input.tags(|_, _| {})?;
    }
    for (id, (name, partitions)) in initializing {
        let default = states.default_start(id);
        let starts = partitions.into_iter().map(|partition| (partition, default)).collect();
        states.initializing.insert(id, (name, starts));
    }
    input.tags(|tag, field| {
        if usize::try_from(tag) == Ok(STARTS_TAG) {
            field
                .as_chunks::<START_SIZE>()
                .0
                .iter()
                .for_each(|start| read_start(&mut states, start));
        }
    })?;
    Ok(states)
}

fn read_start(states: &mut StatePartitions, mut field: &[u8]) {
    let id = Uuid::from_u128(field.get_u128());
    let (partition, start) = (field.get_i32(), field.get_i64());
    if let Some((_, partitions)) = states.initializing.get_mut(&id)
        && let Some(default) = partitions.get_mut(&partition)
    {
        *default = start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::record_key::RecordKey;

    /// Compares with records written by Kafka 4.4 (`__consumer_offsets-4`).
    #[test]
    fn records_match_kafkas_format() {
        let topic = Uuid::from_u128(0x32c8_e3ce_cbac_4c99_9278_6e75_d0aa_d245);
        let topics = InitializingTopics::from([(
            topic,
            ("codec-none".into(), BTreeMap::from([(0, AUTO_RESET_OFFSET)])),
        )]);
        let states = StatePartitions { initializing: topics, ..StatePartitions::default() };
        let sizes = [
            (ShareChange::Group(Some((2, -3))), 15),
            (ShareChange::States(Some(states)), 39),
            (ShareChange::Target("8EkXQM3FQ3Wvw5WEKY9M1g".into(), Some(Partitions::new())), 4),
            (ShareChange::Current("8EkXQM3FQ3Wvw5WEKY9M1g".into(), Some(Default::default())), 13),
        ];
        for (change, size) in sizes {
            let record = change.record("sample-share");
            let value = record.value.unwrap();
            assert_eq!(value.len(), size, "{change:?}");
            let RecordKey::Share { group, key } = RecordKey::decode(&record.key).unwrap() else {
                panic!("another group's key");
            };
            assert_eq!(&*group, "sample-share");
            assert_eq!(ShareChange::decode(key, Some(&value)), Ok(change));
        }
    }

    #[test]
    fn start_offsets_round_trip() {
        let (old, new) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let starts = BTreeMap::from([(1, 0), (2, 70), (3, AUTO_RESET_OFFSET)]);
        let entry = |id: Uuid| (id, (TopicName::from(format!("t{id}")), starts.clone()));
        let initialized = InitializedTopics::from([(old, ("t".into(), BTreeSet::from([0])))]);
        let initializing = InitializingTopics::from([entry(old), entry(new)]);
        let states = StatePartitions { initializing, initialized, deleting: BTreeMap::new() };
        let change = ShareChange::States(Some(states));
        let value = change.record("g").value;
        assert_eq!(ShareChange::decode(ShareKey::States, value.as_deref()), Ok(change));
    }
}
