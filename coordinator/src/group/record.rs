//! Encodes and decodes the offset and classic group records of `__consumer_offsets`. Keys are decoded in
//! `record_key`.
//!
//! Writes `OffsetCommitKey/Value` and `GroupMetadataKey/Value` as Kafka 4.3 does, and reads every version
//! that Kafka reads. It does not apply them.
//!
//! A key starts with its type and a value with its version, both as i16. Types 0 and 1 are offsets, and type
//! 2 is a classic group. Other group types are in `consumer::record`, `share::record` and `streams::record`.
//! Unknown types stay in the log and are skipped.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_protocol::model::{Timestamp, Uuid};

use crate::fields::{FieldReader, put_bytes, put_optional_text, put_text, put_varint};
use crate::shard::ShardRecord;

pub use crate::fields::RecordError;

pub(super) const OFFSET_KEY: i16 = 1;
pub(super) const GROUP_KEY: i16 = 2;
/// The last version that can store an explicit expiry time, which only old clients request.
const OFFSET_VALUE_WITH_EXPIRY: i16 = 1;
const OFFSET_VALUE: i16 = 4;
const OFFSET_VALUE_MAX: i16 = 4;
const GROUP_VALUE: i16 = 3;
const GROUP_VALUE_MAX: i16 = 4;
/// The first flexible version of both value types.
const FIRST_FLEXIBLE: i16 = 4;
/// Ottla's tag for [`OffsetValue::is_copied`].
const COPIED_TAG: u16 = 10_000;

/// A committed offset as stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetValue {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
    pub commit_timestamp: Timestamp,
    pub expire_timestamp: Option<Timestamp>,
    /// Nil when it is not known.
    pub topic_id: Uuid,
    /// Whether a mirror wrote it. Stored only for the topics of mirrors, and not by 0.2.0.
    pub is_copied: Option<bool>,
}

/// A classic group as stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupValue {
    /// Empty if the group has none yet.
    pub protocol_type: Arc<str>,
    pub generation: i32,
    pub protocol: Option<Arc<str>>,
    pub leader: Option<Arc<str>>,
    pub state_since: Option<Timestamp>,
    pub members: Vec<MemberValue>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberValue {
    pub id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// -1 in records that have none.
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

pub(crate) fn offset_record(
    group: &str,
    topic: &str,
    partition: i32,
    value: &OffsetValue,
) -> ShardRecord {
    ShardRecord { key: offset_key(group, topic, partition), value: Some(value.encode()) }
}

pub(crate) fn offset_tombstone(group: &str, topic: &str, partition: i32) -> ShardRecord {
    ShardRecord { key: offset_key(group, topic, partition), value: None }
}

pub(crate) fn group_record(group: &str, value: &GroupValue) -> ShardRecord {
    ShardRecord { key: group_key(group), value: Some(value.encode()) }
}

pub(crate) fn group_tombstone(group: &str) -> ShardRecord {
    ShardRecord { key: group_key(group), value: None }
}

fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let mut out = BytesMut::with_capacity(10 + group.len() + topic.len());
    out.put_i16(OFFSET_KEY);
    put_text(&mut out, group);
    put_text(&mut out, topic);
    out.put_i32(partition);
    out.freeze()
}

fn group_key(group: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(4 + group.len());
    out.put_i16(GROUP_KEY);
    put_text(&mut out, group);
    out.freeze()
}

impl OffsetValue {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(48 + self.metadata.len());
        if let Some(expiry) = self.expire_timestamp {
            out.put_i16(OFFSET_VALUE_WITH_EXPIRY);
            out.put_i64(self.offset);
            put_text(&mut out, &self.metadata);
            out.put_i64(self.commit_timestamp.get());
            out.put_i64(expiry.get());
            return out.freeze();
        }
        out.put_i16(OFFSET_VALUE);
        out.put_i64(self.offset);
        out.put_i32(self.leader_epoch);
        put_varint(&mut out, self.metadata.len() + 1);
        out.put_slice(self.metadata.as_bytes());
        out.put_i64(self.commit_timestamp.get());
        let has_id = !self.topic_id.is_nil();
        put_varint(&mut out, usize::from(has_id) + usize::from(self.is_copied.is_some()));
        if has_id {
            // Tag 0, 16 bytes.
            out.put_slice(&[0, 16]);
            out.put_slice(self.topic_id.as_bytes());
        }
        if let Some(is_copied) = self.is_copied {
            put_varint(&mut out, COPIED_TAG.into());
            out.put_slice(&[1, is_copied.into()]);
        }
        out.freeze()
    }

    /// Reads a value of any version.
    ///
    /// # Errors
    /// If the bytes are not such a value, or its version is not known.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut input = FieldReader::versioned(bytes, "offset", OFFSET_VALUE_MAX, FIRST_FLEXIBLE)?;
        let version = input.version();
        let offset = input.i64("offset")?;
        let leader_epoch = if version >= 3 { input.i32("leader epoch")? } else { -1 };
        let metadata = input.text("metadata")?;
        let commit_timestamp = Timestamp(input.i64("commit timestamp")?);
        let expire_timestamp = match version {
            1 => Some(Timestamp(input.i64("expire timestamp")?)).filter(|at| at.get() != -1),
            _ => None,
        };
        let (mut topic_id, mut is_copied) = (Uuid::nil(), None);
        input.tags(|tag, field| {
            if tag == 0
                && let Ok(id) = <[u8; 16]>::try_from(field)
            {
                topic_id = Uuid::from_bytes(id);
            } else if u16::try_from(tag) == Ok(COPIED_TAG) {
                is_copied = Some(field == [1]);
            }
        })?;
        Ok(Self {
            offset,
            leader_epoch,
            metadata,
            commit_timestamp,
            expire_timestamp,
            topic_id,
            is_copied,
        })
    }
}

impl GroupValue {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.members.len() * 256);
        out.put_i16(GROUP_VALUE);
        put_text(&mut out, &self.protocol_type);
        out.put_i32(self.generation);
        put_optional_text(&mut out, self.protocol.as_deref());
        put_optional_text(&mut out, self.leader.as_deref());
        out.put_i64(self.state_since.unwrap_or(Timestamp::NONE).get());
        out.put_i32(i32::try_from(self.members.len()).unwrap_or(i32::MAX));
        for member in &self.members {
            put_text(&mut out, &member.id);
            put_optional_text(&mut out, member.instance_id.as_deref());
            put_text(&mut out, &member.client_id);
            put_text(&mut out, &member.client_host);
            out.put_i32(member.rebalance_timeout_ms);
            out.put_i32(member.session_timeout_ms);
            put_bytes(&mut out, &member.subscription);
            put_bytes(&mut out, &member.assignment);
        }
        out.freeze()
    }

    /// Reads a value of any version.
    ///
    /// # Errors
    /// If the bytes are not such a value, or its version is not known.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut input = FieldReader::versioned(bytes, "group", GROUP_VALUE_MAX, FIRST_FLEXIBLE)?;
        let protocol_type = input.text("protocol type")?;
        let generation = input.i32("generation")?;
        let protocol = input.optional_text("protocol")?;
        let leader = input.optional_text("leader")?;
        let state_since = match input.version() {
            0 | 1 => None,
            _ => Some(Timestamp(input.i64("state timestamp")?)).filter(|at| at.get() != -1),
        };
        let count = input.count("members")?;
        let mut members = Vec::with_capacity(count);
        for _ in 0..count {
            members.push(MemberValue::decode(&mut input)?);
        }
        input.tags(|_, _| {})?;
        Ok(Self { protocol_type, generation, protocol, leader, state_since, members })
    }
}

impl MemberValue {
    fn decode(input: &mut FieldReader<'_>) -> Result<Self, RecordError> {
        let version = input.version();
        let id = input.text("member id")?;
        let instance_id =
            if version >= 3 { input.optional_text("group instance id")? } else { None };
        let client_id = input.text("client id")?;
        let client_host = input.text("client host")?;
        let rebalance_timeout_ms = if version >= 1 { input.i32("rebalance timeout")? } else { -1 };
        let session_timeout_ms = input.i32("session timeout")?;
        let subscription = input.bytes("subscription")?;
        let assignment = input.bytes("assignment")?;
        input.tags(|_, _| {})?;
        Ok(Self {
            id,
            instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms,
            session_timeout_ms,
            subscription,
            assignment,
        })
    }
}

#[cfg(test)]
mod tests;
