//! Version 1 of WriteShareGroupState, ReadShareGroupStateSummary and DescribeShareGroupOffsets, which adds
//! the count of completed deliveries and the lag (KIP-1226).
//!
//! Invariant: v0 omits the new fields and is encoded exactly as by kafka-protocol, which only supports v0.

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::write_share_group_state_request::StateBatch;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::primitives::{
    get_array, get_array_len, get_items, get_nullable_string, get_string, get_tags, get_uuid,
    newer_message, put_array, put_len, put_nullable_string, put_string, put_tags,
};
use crate::model::Uuid;

const VERSIONS: VersionRange = VersionRange { min: 0, max: 1 };
/// The newest version in kafka-protocol. Unchanged parts are encoded with it.
const KAFKA_PROTOCOL: i16 = 0;
const COUNTS_FROM: i16 = 1;
/// The wire value of an unknown count or lag.
const UNKNOWN: i32 = -1;

/// Persists a leader's changes to the state of share partitions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct WriteShareGroupStateRequest {
    pub group_id: StrBytes,
    pub topics: Vec<(Uuid, Vec<ShareStateWrite>)>,
}

/// The state to write for one share partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ShareStateWrite {
    pub partition: i32,
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// -1 if unchanged.
    pub start_offset: i64,
    /// -1 if unknown. Since v1.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// The same in both versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct WriteShareGroupStateResponse(pub kafka::WriteShareGroupStateResponse);

/// The same in both versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ReadShareGroupStateSummaryRequest(pub kafka::ReadShareGroupStateSummaryRequest);

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ReadShareGroupStateSummaryResponse {
    pub results: Vec<(Uuid, Vec<StateSummary>)>,
}

/// A share group's position in a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StateSummary {
    pub partition: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// -1 if unknown. Since v1.
    pub delivery_complete_count: i32,
}

/// The same in both versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DescribeShareGroupOffsetsRequest(pub kafka::DescribeShareGroupOffsetsRequest);

/// Since v1, `lags` holds the lag of each partition, in the order of the response.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DescribeShareGroupOffsetsResponse {
    pub fields: kafka::DescribeShareGroupOffsetsResponse,
    pub lags: Vec<i64>,
}

/// The delivery statistics of a share partition, as known to its leader. Ottla reports them in a custom
/// tagged field, which other clients skip.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShareDeliveryStats {
    /// Records that a member has acquired.
    pub locked: i64,
    /// Records that await redelivery.
    pub waiting: i64,
    /// The highest delivery count among these records.
    pub max_deliveries: i64,
    /// Records that this leader has written to the dead letter topic.
    pub dead_letters: i64,
    /// Records not yet written to the dead letter topic. `None` from brokers of earlier releases.
    pub pending_dead_letters: Option<i64>,
    pub wait: Option<ShareWait>,
}

/// Records of a share partition wait for a retry backoff or a delivery delay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareWait {
    /// When the first of them is due, in Unix milliseconds.
    pub next_due: i64,
    /// Whether the records that were never delivered have to wait too.
    pub holds_back_new_records: bool,
}

impl ShareDeliveryStats {
    const TAG: i32 = crate::extensions::SHARE_DELIVERY_STATS.tag();

    /// Adds the statistics to the partition's tagged fields.
    pub fn write(self, partition: &mut DescribeShareGroupOffsetsResponsePartition) {
        let numbers = [self.locked, self.waiting, self.max_deliveries, self.dead_letters];
        let wait =
            self.wait.iter().flat_map(|wait| [wait.next_due, wait.holds_back_new_records.into()]);
        let numbers = numbers.into_iter().chain(self.pending_dead_letters).chain(wait);
        let bytes: Vec<u8> = numbers.flat_map(i64::to_be_bytes).collect();
        partition.unknown_tagged_fields.insert(Self::TAG, bytes.into());
    }

    /// Reads the statistics from the partition's tagged fields. Returns `None` if the broker does not report
    /// them.
    #[must_use]
    pub fn read(partition: &DescribeShareGroupOffsetsResponsePartition) -> Option<Self> {
        let bytes = partition.unknown_tagged_fields.get(&Self::TAG)?;
        let mut numbers = bytes.chunks_exact(8).filter_map(|chunk| chunk.try_into().ok());
        let mut next = || numbers.next().map(i64::from_be_bytes);
        let (locked, waiting, max_deliveries, dead_letters) = (next()?, next()?, next()?, next()?);
        let pending_dead_letters = next();
        let wait = next()
            .zip(next())
            .map(|(next_due, holds)| ShareWait { next_due, holds_back_new_records: holds != 0 });
        Some(Self { locked, waiting, max_deliveries, dead_letters, pending_dead_letters, wait })
    }
}

newer_message!(WriteShareGroupStateRequest, VERSIONS, KAFKA_PROTOCOL);
newer_message!(WriteShareGroupStateResponse, VERSIONS, KAFKA_PROTOCOL);
newer_message!(ReadShareGroupStateSummaryRequest, VERSIONS, KAFKA_PROTOCOL);
newer_message!(ReadShareGroupStateSummaryResponse, VERSIONS, KAFKA_PROTOCOL);
newer_message!(DescribeShareGroupOffsetsRequest, VERSIONS, KAFKA_PROTOCOL);
newer_message!(DescribeShareGroupOffsetsResponse, VERSIONS, KAFKA_PROTOCOL);

macro_rules! unchanged {
    ($($name:ident),+) => {
        $(impl Encodable for $name {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> Result<()> {
                self.0.encode(buf, KAFKA_PROTOCOL)
            }

            fn compute_size(&self, _version: i16) -> Result<usize> {
                self.0.compute_size(KAFKA_PROTOCOL)
            }
        }

        impl Decodable for $name {
            fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> Result<Self> {
                Ok(Self(Decodable::decode(buf, KAFKA_PROTOCOL)?))
            }
        })+
    };
}

unchanged!(
    WriteShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest,
    DescribeShareGroupOffsetsRequest
);

macro_rules! request {
    ($($name:ident -> $response:ident),+ $(,)?) => {
        $(impl Request for $name {
            const KEY: i16 = <kafka::$name as Request>::KEY;
            type Response = $response;
        })+
    };
}

request!(
    WriteShareGroupStateRequest -> WriteShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest -> ReadShareGroupStateSummaryResponse,
    DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse,
);

fn encoded_size<T: Encodable>(message: &T, version: i16) -> Result<usize> {
    let mut out = BytesMut::new();
    message.encode(&mut out, version)?;
    Ok(out.len())
}

impl Encodable for WriteShareGroupStateRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        put_string(buf, &self.group_id)?;
        put_len(buf, self.topics.len())?;
        for (topic, partitions) in &self.topics {
            buf.put_slice(topic.as_bytes());
            put_len(buf, partitions.len())?;
            for entry in partitions {
                buf.put_i32(entry.partition);
                buf.put_i32(entry.state_epoch);
                buf.put_i32(entry.leader_epoch);
                buf.put_i64(entry.start_offset);
                if version >= COUNTS_FROM {
                    buf.put_i32(entry.delivery_complete_count);
                }
                put_array(buf, &entry.batches, KAFKA_PROTOCOL)?;
                buf.put_u8(0);
            }
            buf.put_u8(0);
        }
        buf.put_u8(0);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        encoded_size(self, version)
    }
}

impl Decodable for WriteShareGroupStateRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        let group_id = get_string(buf)?;
        let topics = get_array_len(buf)?;
        let topics = get_items(buf, topics, |buf| {
            let topic = get_uuid(buf)?;
            let partitions = get_array_len(buf)?;
            let partitions = get_items(buf, partitions, |buf| {
                let state = ShareStateWrite {
                    partition: buf.try_get_i32()?,
                    state_epoch: buf.try_get_i32()?,
                    leader_epoch: buf.try_get_i32()?,
                    start_offset: buf.try_get_i64()?,
                    delivery_complete_count: match version {
                        COUNTS_FROM.. => buf.try_get_i32()?,
                        _ => UNKNOWN,
                    },
                    batches: get_array(buf, KAFKA_PROTOCOL)?,
                };
                get_tags(buf)?;
                Ok(state)
            })?;
            get_tags(buf)?;
            Ok((topic, partitions))
        })?;
        get_tags(buf)?;
        Ok(Self { group_id, topics })
    }
}

impl Encodable for ReadShareGroupStateSummaryResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        put_len(buf, self.results.len())?;
        for (topic, partitions) in &self.results {
            buf.put_slice(topic.as_bytes());
            put_len(buf, partitions.len())?;
            for entry in partitions {
                buf.put_i32(entry.partition);
                buf.put_i16(entry.error_code);
                put_nullable_string(buf, entry.error_message.as_deref())?;
                buf.put_i32(entry.state_epoch);
                buf.put_i32(entry.leader_epoch);
                buf.put_i64(entry.start_offset);
                if version >= COUNTS_FROM {
                    buf.put_i32(entry.delivery_complete_count);
                }
                buf.put_u8(0);
            }
            buf.put_u8(0);
        }
        buf.put_u8(0);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        encoded_size(self, version)
    }
}

impl Decodable for ReadShareGroupStateSummaryResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        let topics = get_array_len(buf)?;
        let results = get_items(buf, topics, |buf| {
            let topic = get_uuid(buf)?;
            let partitions = get_array_len(buf)?;
            let partitions = get_items(buf, partitions, |buf| {
                let summary = StateSummary {
                    partition: buf.try_get_i32()?,
                    error_code: buf.try_get_i16()?,
                    error_message: get_nullable_string(buf)?,
                    state_epoch: buf.try_get_i32()?,
                    leader_epoch: buf.try_get_i32()?,
                    start_offset: buf.try_get_i64()?,
                    delivery_complete_count: match version {
                        COUNTS_FROM.. => buf.try_get_i32()?,
                        _ => UNKNOWN,
                    },
                };
                get_tags(buf)?;
                Ok(summary)
            })?;
            get_tags(buf)?;
            Ok((topic, partitions))
        })?;
        get_tags(buf)?;
        Ok(Self { results })
    }
}

impl Encodable for DescribeShareGroupOffsetsResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < COUNTS_FROM {
            return self.fields.encode(buf, version);
        }
        let mut lags = self.lags.iter();
        buf.put_i32(self.fields.throttle_time_ms);
        put_len(buf, self.fields.groups.len())?;
        for group in &self.fields.groups {
            put_string(buf, &group.group_id.0)?;
            put_len(buf, group.topics.len())?;
            for topic in &group.topics {
                put_string(buf, &topic.topic_name.0)?;
                buf.put_slice(topic.topic_id.as_bytes());
                put_len(buf, topic.partitions.len())?;
                for entry in &topic.partitions {
                    buf.put_i32(entry.partition_index);
                    buf.put_i64(entry.start_offset);
                    buf.put_i32(entry.leader_epoch);
                    buf.put_i64(lags.next().copied().unwrap_or_else(|| UNKNOWN.into()));
                    buf.put_i16(entry.error_code);
                    put_nullable_string(buf, entry.error_message.as_deref())?;
                    put_tags(buf, &entry.unknown_tagged_fields)?;
                }
                put_tags(buf, &topic.unknown_tagged_fields)?;
            }
            buf.put_i16(group.error_code);
            put_nullable_string(buf, group.error_message.as_deref())?;
            put_tags(buf, &group.unknown_tagged_fields)?;
        }
        put_tags(buf, &self.fields.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        encoded_size(self, version)
    }
}

impl Decodable for DescribeShareGroupOffsetsResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < COUNTS_FROM {
            let fields = kafka::DescribeShareGroupOffsetsResponse::decode(buf, version)?;
            return Ok(Self { fields, lags: Vec::new() });
        }
        let mut lags = Vec::new();
        let throttle_time_ms = buf.try_get_i32()?;
        let groups = get_array_len(buf)?;
        let groups = get_items(buf, groups, |buf| {
            let group_id = get_string(buf)?;
            let topics = get_array_len(buf)?;
            let topics = get_items(buf, topics, |buf| decode_topic(buf, &mut lags))?;
            Ok(DescribeShareGroupOffsetsResponseGroup::default()
                .with_group_id(group_id.into())
                .with_topics(topics)
                .with_error_code(buf.try_get_i16()?)
                .with_error_message(get_nullable_string(buf)?)
                .with_unknown_tagged_fields(get_tags(buf)?))
        })?;
        let fields = kafka::DescribeShareGroupOffsetsResponse::default()
            .with_throttle_time_ms(throttle_time_ms)
            .with_groups(groups)
            .with_unknown_tagged_fields(get_tags(buf)?);
        Ok(Self { fields, lags })
    }
}

fn decode_topic<B: ByteBuf>(
    buf: &mut B,
    lags: &mut Vec<i64>,
) -> Result<DescribeShareGroupOffsetsResponseTopic> {
    let (name, id) = (get_string(buf)?, get_uuid(buf)?);
    let partitions = get_array_len(buf)?;
    let partitions = get_items(buf, partitions, |buf| {
        let (index, start) = (buf.try_get_i32()?, buf.try_get_i64()?);
        let leader_epoch = buf.try_get_i32()?;
        lags.push(buf.try_get_i64()?);
        Ok(DescribeShareGroupOffsetsResponsePartition::default()
            .with_partition_index(index)
            .with_start_offset(start)
            .with_leader_epoch(leader_epoch)
            .with_error_code(buf.try_get_i16()?)
            .with_error_message(get_nullable_string(buf)?)
            .with_unknown_tagged_fields(get_tags(buf)?))
    })?;
    Ok(DescribeShareGroupOffsetsResponseTopic::default()
        .with_topic_name(name.into())
        .with_topic_id(id)
        .with_partitions(partitions)
        .with_unknown_tagged_fields(get_tags(buf)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::decode_request;

    #[test]
    fn state_writes_pass_the_guard_and_round_trip() {
        let batch = StateBatch::default().with_first_offset(3).with_last_offset(9);
        for (version, delivery_complete_count) in [(0, -1), (1, 7)] {
            let state = ShareStateWrite {
                partition: 2,
                state_epoch: 3,
                leader_epoch: 4,
                start_offset: 5,
                delivery_complete_count,
                batches: vec![batch.clone()],
            };
            let request = WriteShareGroupStateRequest {
                group_id: StrBytes::from_static_str("g"),
                topics: vec![(Uuid::from_u128(5), vec![state])],
            };
            let mut wire = BytesMut::new();
            request.encode(&mut wire, version).expect("encodes");
            let read: WriteShareGroupStateRequest =
                decode_request(version, wire.freeze()).expect("sound");
            assert_eq!(read, request);
        }
    }

    #[test]
    fn responses_round_trip() {
        let summary =
            StateSummary { start_offset: 5, delivery_complete_count: 7, ..Default::default() };
        let results = vec![(Uuid::from_u128(5), vec![summary])];
        let summaries = ReadShareGroupStateSummaryResponse { results };
        let mut wire = BytesMut::new();
        summaries.encode(&mut wire, 1).expect("encodes");
        let read = ReadShareGroupStateSummaryResponse::decode(&mut wire.freeze(), 1);
        assert_eq!(read.expect("sound"), summaries);
        let mut partition =
            DescribeShareGroupOffsetsResponsePartition::default().with_start_offset(4);
        for pending_dead_letters in [None, Some(5)] {
            let work = ShareDeliveryStats {
                locked: 1,
                waiting: 2,
                max_deliveries: 3,
                dead_letters: 4,
                pending_dead_letters,
                wait: pending_dead_letters
                    .map(|_| ShareWait { next_due: 6, holds_back_new_records: true }),
            };
            work.write(&mut partition);
            assert_eq!(ShareDeliveryStats::read(&partition), Some(work));
        }
        let topic = DescribeShareGroupOffsetsResponseTopic::default()
            .with_partitions(vec![partition.clone(), partition]);
        let group = DescribeShareGroupOffsetsResponseGroup::default().with_topics(vec![topic]);
        let fields = kafka::DescribeShareGroupOffsetsResponse::default().with_groups(vec![group]);
        let offsets = DescribeShareGroupOffsetsResponse { fields, lags: vec![1, 2] };
        let mut wire = BytesMut::new();
        offsets.encode(&mut wire, 1).expect("encodes");
        let read = DescribeShareGroupOffsetsResponse::decode(&mut wire.freeze(), 1);
        assert_eq!(read.expect("sound"), offsets);
    }
}
