//! Encodes and decodes the records of `__share_group_state` in Kafka's format.
//!
//! These are `ShareSnapshotKey/Value` (key type 0) and `ShareUpdateKey/Value` (1). An update holds changes
//! since the snapshot whose epoch it carries. This module does not apply them.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_coordinator::fields::{FieldReader, put_text, put_varint};
use ottla_coordinator::shard::ShardRecord;
use ottla_protocol::model::{Timestamp, Uuid};

pub use ottla_coordinator::fields::RecordError;

use super::{SharePartitionKey, StateWrite, StoredState, UNKNOWN};
use crate::{RangeMap, StateBatch};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// The only version of both values.
const VERSION: i16 = 0;
/// Bytes of a state batch.
const BATCH_BYTES: usize = 20;
/// Ottla's tagged field of a state batch. It takes one byte, because a snapshot can have thousands.
const DUE_FIELD: u8 = 111;

/// A decoded record key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateKey {
    pub is_snapshot: bool,
    pub partition: SharePartitionKey,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateRecord {
    /// `None` is a tombstone that deletes the whole state.
    Snapshot(SharePartitionKey, Option<StoredState>),
    /// With the epoch of the snapshot that it changes.
    Update(SharePartitionKey, i32, StateWrite),
    /// A record type of a later version.
    Other,
}

impl StateKey {
    /// Decodes a key; `None` for an unknown key type.
    ///
    /// # Errors
    /// The key is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, RecordError> {
        let mut input = FieldReader::plain(bytes);
        let key_type = input.i16("key type")?;
        if !matches!(key_type, SNAPSHOT | UPDATE) {
            return Ok(None);
        }
        let group: Arc<str> = input.text("group")?;
        let topic = Uuid::from_slice(input.take("topic id", 16)?)
            .map_err(|_| RecordError::Null { field: "topic id" })?;
        let partition = SharePartitionKey { group, topic, partition: input.i32("partition")? };
        Ok(Some(Self { is_snapshot: key_type == SNAPSHOT, partition }))
    }
}

fn encode_key(key_type: i16, key: &SharePartitionKey) -> Bytes {
    let mut out = BytesMut::with_capacity(24 + key.group.len());
    out.put_i16(key_type);
    put_text(&mut out, &key.group);
    out.put_slice(key.topic.as_bytes());
    out.put_i32(key.partition);
    out.freeze()
}

fn put_batches(out: &mut BytesMut, batches: &[StateBatch]) {
    put_varint(out, batches.len() + 1);
    for batch in batches {
        out.put_i64(batch.first);
        out.put_i64(batch.last);
        out.put_i8(batch.state);
        out.put_i16(batch.deliveries);
        match batch.due {
            Some(due) => {
                out.put_slice(&[1, DUE_FIELD, 8]);
                out.put_i64(due.get());
            }
            None => out.put_u8(0),
        }
    }
}

/// Writes the done count as tagged field 0, if it is known.
fn put_done(out: &mut BytesMut, done: i32) {
    if done == UNKNOWN {
        out.put_u8(0);
    } else {
        out.put_slice(&[1, 0, 4]);
        out.put_i32(done);
    }
}

fn read_batches(input: &mut FieldReader<'_>) -> Result<Vec<StateBatch>, RecordError> {
    let count = input.count_of("state batches", BATCH_BYTES)?;
    let mut batches = Vec::with_capacity(count);
    for _ in 0..count {
        let mut batch = StateBatch {
            first: input.i64("first offset")?,
            last: input.i64("last offset")?,
            state: input.i8("delivery state")?,
            deliveries: input.i16("delivery count")?,
            due: None,
        };
        input.tags(|tag, field| {
            if tag == i64::from(DUE_FIELD) {
                batch.due = field.try_into().ok().map(i64::from_be_bytes).map(Timestamp);
            }
        })?;
        batches.push(batch);
    }
    Ok(batches)
}

fn read_done(input: &mut FieldReader<'_>) -> Result<i32, RecordError> {
    let mut done = UNKNOWN;
    input.tags(|tag, field| {
        if tag == 0
            && let Ok(bytes) = <[u8; 4]>::try_from(field)
        {
            done = i32::from_be_bytes(bytes);
        }
    })?;
    Ok(done)
}

impl StateRecord {
    pub(super) fn tombstone(key: &SharePartitionKey) -> ShardRecord {
        ShardRecord { key: encode_key(SNAPSHOT, key), value: None }
    }

    pub(super) fn snapshot(key: &SharePartitionKey, state: &StoredState) -> ShardRecord {
        let batches = state.batches();
        let mut out = BytesMut::with_capacity(64 + BATCH_BYTES * batches.len());
        out.put_i16(VERSION);
        out.put_i32(state.snapshot_epoch);
        out.put_i32(state.state_epoch);
        out.put_i32(state.leader_epoch);
        out.put_i64(state.start);
        out.put_i64(state.created.get());
        out.put_i64(state.written.get());
        put_batches(&mut out, &batches);
        put_done(&mut out, state.done);
        ShardRecord { key: encode_key(SNAPSHOT, key), value: Some(out.freeze()) }
    }

    pub(super) fn update(
        key: &SharePartitionKey,
        snapshot_epoch: i32,
        write: &StateWrite,
    ) -> ShardRecord {
        let mut out = BytesMut::with_capacity(32 + BATCH_BYTES * write.batches.len());
        out.put_i16(VERSION);
        out.put_i32(snapshot_epoch);
        out.put_i32(write.leader_epoch);
        out.put_i64(write.start);
        put_batches(&mut out, &write.batches);
        put_done(&mut out, write.done);
        ShardRecord { key: encode_key(UPDATE, key), value: Some(out.freeze()) }
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// The record is malformed or has an unknown version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        let Some(StateKey { is_snapshot, partition }) = StateKey::decode(key)? else {
            return Ok(Self::Other);
        };
        let Some(value) = value else {
            let tombstone = Self::Snapshot(partition, None);
            return Ok(if is_snapshot { tombstone } else { Self::Other });
        };
        let mut input = FieldReader::versioned(value, "share group's state", VERSION, VERSION)?;
        let snapshot_epoch = input.i32("snapshot epoch")?;
        if !is_snapshot {
            let (leader_epoch, start) = (input.i32("leader epoch")?, input.i64("start offset")?);
            let (batches, done) = (read_batches(&mut input)?, read_done(&mut input)?);
            let write = StateWrite { state_epoch: UNKNOWN, leader_epoch, start, done, batches };
            return Ok(Self::Update(partition, snapshot_epoch, write));
        }
        let mut state = StoredState {
            snapshot_epoch,
            state_epoch: input.i32("state epoch")?,
            leader_epoch: input.i32("leader epoch")?,
            start: input.i64("start offset")?,
            done: UNKNOWN,
            created: Timestamp(input.i64("create timestamp")?),
            written: Timestamp(input.i64("write timestamp")?),
            batches: RangeMap::default(),
        };
        for batch in read_batches(&mut input)? {
            state.insert(&batch);
        }
        state.done = read_done(&mut input)?;
        Ok(Self::Snapshot(partition, Some(state)))
    }
}
