//! Encodes and decodes the `__consumer_offsets` records of streams groups (KIP-1071).
//!
//! A streams group changes only through a [`StreamsChange`], both in a step and in a replay. This module does
//! not apply changes.
//!
//! | key type | record | value |
//! |---|---|---|
//! | 17 | the group | its epoch, a hash of its topics, the configs of the last assignment |
//! | 19 | a member | its metadata |
//! | 20 | the target assignment | its epoch, when it was computed |
//! | 21 | a member's target | tasks |
//! | 22 | a member's current assignment | epochs, tasks |
//! | 23 | the topology | subtopologies and their topics |

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use ottla_protocol::model::Timestamp;

use crate::fields::{
    FieldReader, RecordError, put_compact_optional_text, put_compact_text, put_text, put_varint,
};
use crate::group::consumer::TargetEpoch;
use crate::group::model::streams_member::{
    CurrentTasks, StreamsMemberState, StreamsMetadata, UserEndpoint,
};
use crate::group::model::tasks::{HeldTasks, TaskAssignment, TaskId, Tasks, by_subtopology};
use crate::group::model::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
use crate::group::settings::streams::Pairs;
use crate::heap_size::heap_size;
use crate::shard::ShardRecord;

const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// The only version of all values.
const VERSION: i16 = 0;

/// The default of an epoch in a tagged field.
const NO_EPOCH: i32 = -1;

/// A group's epoch, and the metadata that applies in that epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsEpoch {
    pub epoch: i32,
    /// The hash of all topics of the topology.
    pub metadata_hash: i64,
    /// The epoch of the topology whose topics all exist; -1 if some do not.
    pub validated_topology: i32,
    /// The settings that the last assignment was made with.
    pub assignment_configs: BTreeMap<Arc<str>, Arc<str>>,
    /// The topology epochs whose descriptions a Kafka plugin has stored and rejected, respectively.
    pub described_topology: i32,
    pub undescribed_topology: i32,
}

heap_size!(StreamsEpoch: assignment_configs; epoch, metadata_hash, validated_topology,
    described_topology, undescribed_topology);

impl Default for StreamsEpoch {
    fn default() -> Self {
        Self {
            epoch: 1,
            metadata_hash: 0,
            validated_topology: NO_EPOCH,
            assignment_configs: BTreeMap::new(),
            described_topology: NO_EPOCH,
            undescribed_topology: NO_EPOCH,
        }
    }
}

/// One record of a streams group; `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamsChange {
    Group(Option<StreamsEpoch>),
    Member(Arc<str>, Option<StreamsMetadata>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<TaskAssignment>),
    Current(Arc<str>, Option<CurrentTasks>),
    Topology(Option<Arc<Topology>>),
}

/// A record key, without the group id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamsKey {
    Group,
    Member(Arc<str>),
    TargetEpoch,
    Target(Arc<str>),
    Current(Arc<str>),
    Topology,
}

impl StreamsKey {
    /// Decodes the group id and the rest of the key; `None` for other key types.
    pub(crate) fn decode(
        key_type: i16,
        input: &mut FieldReader<'_>,
    ) -> Result<Option<(Arc<str>, Self)>, RecordError> {
        if !matches!(key_type, GROUP | MEMBER..=TOPOLOGY) {
            return Ok(None);
        }
        let group = input.text("group")?;
        let mut member = || input.text("member");
        let key = match key_type {
            GROUP => Self::Group,
            MEMBER => Self::Member(member()?),
            TARGET_EPOCH => Self::TargetEpoch,
            TARGET => Self::Target(member()?),
            CURRENT => Self::Current(member()?),
            _ => Self::Topology,
        };
        Ok(Some((group, key)))
    }
}

impl StreamsChange {
    /// Whether this is a tombstone.
    pub(crate) const fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Topology(value) => value.is_none(),
        }
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// The value is malformed or has an unknown version.
    pub fn decode(key: StreamsKey, value: Option<&[u8]>) -> Result<Self, RecordError> {
        let input =
            value.map(|value| FieldReader::versioned(value, "streams group", VERSION, VERSION));
        let input = input.transpose()?;
        Ok(match key {
            StreamsKey::Group => Self::Group(input.map(read_group_epoch).transpose()?),
            StreamsKey::Member(id) => Self::Member(id, input.map(read_member).transpose()?),
            StreamsKey::TargetEpoch => Self::TargetEpoch(input.map(read_target_epoch).transpose()?),
            StreamsKey::Target(id) => Self::Target(id, input.map(read_target).transpose()?),
            StreamsKey::Current(id) => Self::Current(id, input.map(read_current).transpose()?),
            StreamsKey::Topology => {
                Self::Topology(input.map(read_topology).transpose()?.map(Arc::new))
            }
        })
    }

    pub(crate) fn record(&self, group: &str) -> ShardRecord {
        let (key_type, name) = match self {
            Self::Group(_) => (GROUP, None),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Topology(_) => (TOPOLOGY, None),
            Self::Member(id, _) => (MEMBER, Some(id)),
            Self::Target(id, _) => (TARGET, Some(id)),
            Self::Current(id, _) => (CURRENT, Some(id)),
        };
        let mut key = BytesMut::with_capacity(8 + group.len() + name.map_or(0, |name| name.len()));
        key.put_i16(key_type);
        put_text(&mut key, group);
        if let Some(name) = name {
            put_text(&mut key, name);
        }
        let mut value = BytesMut::new();
        value.put_i16(VERSION);
        let out = &mut value;
        let encoded = match self {
            Self::Group(data) => data.as_ref().map(|data| put_group_epoch(out, data)),
            Self::TargetEpoch(data) => data.as_ref().map(|data| put_target_epoch(out, *data)),
            Self::Topology(data) => data.as_ref().map(|data| put_topology(out, data)),
            Self::Member(_, data) => data.as_ref().map(|data| put_member(out, data)),
            Self::Target(_, data) => data.as_ref().map(|data| {
                for tasks in [&data.active, &data.standby, &data.warmup] {
                    put_tasks(out, tasks);
                }
                out.put_u8(0);
            }),
            Self::Current(_, data) => data.as_ref().map(|data| put_current(out, data)),
        };
        ShardRecord { key: key.freeze(), value: encoded.map(|()| value.freeze()) }
    }
}

/// Collects tagged fields in tag order. Fields with default values are omitted.
#[derive(Default)]
struct TaggedFields(Vec<(u8, BytesMut)>);

impl TaggedFields {
    fn add(&mut self, tag: u8, put: impl FnOnce(&mut BytesMut)) {
        let mut field = BytesMut::new();
        put(&mut field);
        self.0.push((tag, field));
    }

    fn add_epoch(&mut self, tag: u8, epoch: i32) {
        if epoch != NO_EPOCH {
            self.add(tag, |out| out.put_i32(epoch));
        }
    }

    fn put(self, out: &mut BytesMut) {
        put_varint(out, self.0.len());
        for (tag, field) in self.0 {
            out.put_u8(tag);
            put_varint(out, field.len());
            out.put_slice(&field);
        }
    }
}

fn put_pairs(out: &mut BytesMut, pairs: &Pairs) {
    put_varint(out, pairs.len() + 1);
    for (key, value) in pairs {
        put_compact_text(out, key);
        put_compact_text(out, value);
        out.put_u8(0);
    }
}

fn read_pairs(input: &mut FieldReader<'_>, field: &'static str) -> Result<Pairs, RecordError> {
    let count = input.optional_count_of(field, 3)?.unwrap_or(0);
    let mut pairs = Pairs::new();
    for _ in 0..count {
        let key = input.text(field)?;
        pairs.insert(key, input.text(field)?);
        input.tags(|_, _| {})?;
    }
    Ok(pairs)
}

fn put_group_epoch(out: &mut BytesMut, value: &StreamsEpoch) {
    out.put_i32(value.epoch);
    out.put_i64(value.metadata_hash);
    let mut tagged = TaggedFields::default();
    tagged.add_epoch(0, value.validated_topology);
    if !value.assignment_configs.is_empty() {
        tagged.add(1, |out| put_pairs(out, &value.assignment_configs));
    }
    tagged.add_epoch(2, value.described_topology);
    tagged.add_epoch(3, value.undescribed_topology);
    tagged.put(out);
}

fn read_group_epoch(mut input: FieldReader<'_>) -> Result<StreamsEpoch, RecordError> {
    let mut value = StreamsEpoch {
        epoch: input.i32("group epoch")?,
        metadata_hash: input.i64("metadata hash")?,
        ..StreamsEpoch::default()
    };
    let mut read = Ok(());
    input.tags(|tag, field| {
        let mut field = FieldReader::flexible(field);
        let mut epoch = |to: &mut i32| field.i32("topology epoch").map(|epoch| *to = epoch);
        let result = match tag {
            0 => epoch(&mut value.validated_topology),
            2 => epoch(&mut value.described_topology),
            3 => epoch(&mut value.undescribed_topology),
            1 => read_pairs(&mut field, "assignment configs")
                .map(|all| value.assignment_configs = all),
            _ => Ok(()),
        };
        read = std::mem::replace(&mut read, Ok(())).and(result);
    })?;
    read.map(|()| value)
}

fn put_target_epoch(out: &mut BytesMut, value: TargetEpoch) {
    out.put_i32(value.epoch);
    let mut tagged = TaggedFields::default();
    if value.computed_at.get() != 0 {
        tagged.add(0, |out| out.put_i64(value.computed_at.get()));
    }
    tagged.put(out);
}

fn read_target_epoch(mut input: FieldReader<'_>) -> Result<TargetEpoch, RecordError> {
    let epoch = input.i32("assignment epoch")?;
    let mut made_at = 0;
    input.tags(|tag, field| {
        if tag == 0
            && let Ok(bytes) = <[u8; 8]>::try_from(field)
        {
            made_at = i64::from_be_bytes(bytes);
        }
    })?;
    Ok(TargetEpoch { epoch, computed_at: Timestamp(made_at) })
}

fn put_member(out: &mut BytesMut, value: &StreamsMetadata) {
    put_compact_optional_text(out, value.instance_id.as_deref());
    put_compact_optional_text(out, value.rack_id.as_deref());
    put_compact_text(out, &value.client_id);
    put_compact_text(out, &value.client_host);
    out.put_i32(value.rebalance_timeout_ms);
    out.put_i32(value.topology_epoch);
    put_compact_text(out, &value.process_id);
    match &value.user_endpoint {
        None => out.put_i8(-1),
        Some(endpoint) => {
            out.put_i8(1);
            put_compact_text(out, &endpoint.host);
            out.put_u16(endpoint.port);
            out.put_u8(0);
        }
    }
    put_pairs(out, &value.client_tags);
    out.put_u8(0);
}

fn read_member(mut input: FieldReader<'_>) -> Result<StreamsMetadata, RecordError> {
    let mut value = StreamsMetadata {
        instance_id: input.optional_text("instance id")?,
        rack_id: input.optional_text("rack id")?,
        client_id: input.text("client id")?,
        client_host: input.text("client host")?,
        rebalance_timeout_ms: input.i32("rebalance timeout")?,
        topology_epoch: input.i32("topology epoch")?,
        process_id: input.text("process id")?,
        ..StreamsMetadata::default()
    };
    if input.i8("user endpoint")? >= 0 {
        let host = input.text("endpoint's host")?;
        value.user_endpoint = Some(UserEndpoint { host, port: input.i16("port")?.cast_unsigned() });
        input.tags(|_, _| {})?;
    }
    value.client_tags = read_pairs(&mut input, "client tags")?;
    input.tags(|_, _| {})?;
    Ok(value)
}

fn put_tasks(out: &mut BytesMut, tasks: &Tasks) {
    let parts = by_subtopology(tasks);
    put_varint(out, parts.len() + 1);
    for (subtopology, partitions) in parts {
        put_partitions(out, subtopology, &partitions);
        out.put_u8(0);
    }
}

fn put_partitions(out: &mut BytesMut, subtopology: &str, partitions: &[i32]) {
    put_compact_text(out, subtopology);
    put_varint(out, partitions.len() + 1);
    partitions.iter().for_each(|partition| out.put_i32(*partition));
}

fn put_held(out: &mut BytesMut, value: &HeldTasks) {
    let parts = by_subtopology(value.active.keys());
    let mut epochs = value.active.values();
    put_varint(out, parts.len() + 1);
    for (subtopology, partitions) in parts {
        put_partitions(out, subtopology, &partitions);
        let mut tagged = TaggedFields::default();
        tagged.add(0, |out| {
            put_varint(out, partitions.len() + 1);
            epochs.by_ref().take(partitions.len()).for_each(|epoch| out.put_i32(*epoch));
        });
        tagged.put(out);
    }
    put_tasks(out, &value.standby);
    put_tasks(out, &value.warmup);
}

fn put_current(out: &mut BytesMut, value: &CurrentTasks) {
    out.put_i32(value.epoch);
    out.put_i32(value.previous_epoch);
    out.put_i8(value.state.code());
    put_held(out, &value.assigned);
    put_held(out, &value.revoking);
    out.put_u8(0);
}

fn read_integers(
    input: &mut FieldReader<'_>,
    field: &'static str,
) -> Result<Vec<i32>, RecordError> {
    let count = input.optional_count_of(field, 4)?.unwrap_or(0);
    (0..count).map(|_| input.i32(field)).collect()
}

/// Reads tasks with their assignment epochs, if present.
fn read_tasks(input: &mut FieldReader<'_>) -> Result<Vec<(TaskId, Option<i32>)>, RecordError> {
    let mut all = Vec::new();
    for _ in 0..input.count_of("tasks", 3)? {
        let subtopology = input.text("subtopology")?;
        let partitions = read_integers(input, "partitions")?;
        let mut epochs = Ok(Vec::new());
        input.tags(|tag, field| {
            if tag == 0 {
                epochs = read_integers(&mut FieldReader::flexible(field), "assignment epochs");
            }
        })?;
        let mut epochs = epochs?.into_iter();
        let task = |partition| (TaskId::new(&subtopology, partition), epochs.next());
        all.extend(partitions.into_iter().map(task));
    }
    Ok(all)
}

fn read_task_ids(input: &mut FieldReader<'_>) -> Result<Tasks, RecordError> {
    Ok(read_tasks(input)?.into_iter().map(|(task, _)| task).collect())
}

fn read_target(mut input: FieldReader<'_>) -> Result<TaskAssignment, RecordError> {
    let (active, standby) = (read_task_ids(&mut input)?, read_task_ids(&mut input)?);
    let warmup = read_task_ids(&mut input)?;
    input.tags(|_, _| {})?;
    Ok(TaskAssignment { active, standby, warmup })
}

fn read_current(mut input: FieldReader<'_>) -> Result<CurrentTasks, RecordError> {
    let epoch = input.i32("member epoch")?;
    let previous_epoch = input.i32("previous member epoch")?;
    let state = StreamsMemberState::from_code(input.i8("member state")?);
    let mut held = || -> Result<HeldTasks, RecordError> {
        let active = read_tasks(&mut input)?.into_iter();
        Ok(HeldTasks {
            active: active.map(|(task, since)| (task, since.unwrap_or(epoch))).collect(),
            standby: read_task_ids(&mut input)?,
            warmup: read_task_ids(&mut input)?,
        })
    };
    let (assigned, revoking) = (held()?, held()?);
    input.tags(|_, _| {})?;
    Ok(CurrentTasks { epoch, previous_epoch, state, assigned, revoking })
}

fn put_texts(out: &mut BytesMut, texts: &[Arc<str>]) {
    put_varint(out, texts.len() + 1);
    texts.iter().for_each(|text| put_compact_text(out, text));
}

fn put_topics(out: &mut BytesMut, topics: &[InternalTopic]) {
    put_varint(out, topics.len() + 1);
    for topic in topics {
        put_compact_text(out, &topic.name);
        out.put_i32(topic.partitions);
        out.put_i16(topic.replication_factor);
        put_varint(out, topic.configs.len() + 1);
        for (key, value) in &topic.configs {
            put_compact_text(out, key);
            put_compact_text(out, value);
            out.put_u8(0);
        }
        out.put_u8(0);
    }
}

fn put_indexes(out: &mut BytesMut, indexes: &[i16]) {
    put_varint(out, indexes.len() + 1);
    indexes.iter().for_each(|index| out.put_i16(*index));
}

fn put_topology(out: &mut BytesMut, value: &Topology) {
    out.put_i32(value.epoch);
    put_varint(out, value.subtopologies.len() + 1);
    for (id, value) in &value.subtopologies {
        put_compact_text(out, id);
        put_texts(out, &value.source_topics);
        put_texts(out, &value.source_regexes);
        put_topics(out, &value.changelog_topics);
        put_texts(out, &value.repartition_sinks);
        put_topics(out, &value.repartition_sources);
        put_varint(out, value.copartition_groups.len() + 1);
        for group in &value.copartition_groups {
            put_indexes(out, &group.source_topics);
            put_indexes(out, &group.source_regexes);
            put_indexes(out, &group.repartition_sources);
            out.put_u8(0);
        }
        out.put_u8(0);
    }
    out.put_u8(0);
}

/// Reads an array whose elements take at least `size` bytes each.
fn read_array<T>(
    input: &mut FieldReader<'_>,
    (field, size): (&'static str, usize),
    mut item: impl FnMut(&mut FieldReader<'_>) -> Result<T, RecordError>,
) -> Result<Vec<T>, RecordError> {
    let count = input.count_of(field, size)?;
    (0..count).map(|_| item(input)).collect()
}

fn read_texts(input: &mut FieldReader<'_>) -> Result<Vec<Arc<str>>, RecordError> {
    read_array(input, ("names", 1), |input| input.text("name"))
}

fn read_indexes(input: &mut FieldReader<'_>) -> Result<Vec<i16>, RecordError> {
    read_array(input, ("places", 2), |input| input.i16("place"))
}

fn read_topics(input: &mut FieldReader<'_>) -> Result<Vec<InternalTopic>, RecordError> {
    read_array(input, ("internal topics", 9), |input| {
        let topic = InternalTopic {
            name: input.text("topic")?,
            partitions: input.i32("number of partitions")?,
            replication_factor: input.i16("replication factor")?,
            configs: read_array(input, ("topic configs", 3), |input| {
                let pair = (input.text("config")?, input.text("value")?);
                input.tags(|_, _| {})?;
                Ok(pair)
            })?,
        };
        input.tags(|_, _| {})?;
        Ok(topic)
    })
}

fn read_topology(mut input: FieldReader<'_>) -> Result<Topology, RecordError> {
    let epoch = input.i32("topology epoch")?;
    let subtopologies = read_array(&mut input, ("subtopologies", 8), |input| {
        let id = input.text("subtopology")?;
        let value = Subtopology {
            source_topics: read_texts(input)?,
            source_regexes: read_texts(input)?,
            changelog_topics: read_topics(input)?,
            repartition_sinks: read_texts(input)?,
            repartition_sources: read_topics(input)?,
            copartition_groups: read_array(input, ("copartition groups", 4), |input| {
                let group = CopartitionGroup {
                    source_topics: read_indexes(input)?,
                    source_regexes: read_indexes(input)?,
                    repartition_sources: read_indexes(input)?,
                };
                input.tags(|_, _| {})?;
                Ok(group)
            })?,
        };
        input.tags(|_, _| {})?;
        Ok((id, value))
    })?;
    input.tags(|_, _| {})?;
    Ok(Topology { epoch, subtopologies: subtopologies.into_iter().collect() })
}

#[cfg(test)]
mod tests;
