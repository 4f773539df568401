//! TxnOffsetCommit v6, which identifies topics by id instead of name (KIP-1319).
//!
//! Versions up to v5 are delegated to kafka-protocol.

use anyhow::{Context as _, Result};
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponseTopic;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, VersionRange,
};

use super::primitives::{
    get_array, get_array_len, get_items, get_nullable_string, get_string, get_tags, get_uuid,
    put_array, put_len, put_nullable_string, put_string, put_tags,
};
use crate::model::Uuid;

const VERSIONS: VersionRange = VersionRange { min: 0, max: 6 };
/// The newest version in kafka-protocol. Unchanged parts are encoded with it.
const KAFKA_PROTOCOL: i16 = 5;
const TOPIC_IDS_FROM: i16 = 6;

/// Commits offsets as part of a transaction.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TxnOffsetCommitRequest {
    pub fields: kafka::TxnOffsetCommitRequest,
    /// The id of each topic, which replaces its name. Since v6.
    pub topic_ids: Vec<Uuid>,
}

/// The result for each offset.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TxnOffsetCommitResponse {
    pub fields: kafka::TxnOffsetCommitResponse,
    /// The id of each topic. Since v6.
    pub topic_ids: Vec<Uuid>,
}

impl Encodable for TxnOffsetCommitRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let fields = &self.fields;
        if version < TOPIC_IDS_FROM {
            return fields.encode(buf, version);
        }
        put_string(buf, &fields.transactional_id.0)?;
        put_string(buf, &fields.group_id.0)?;
        buf.put_i64(fields.producer_id.0);
        buf.put_i16(fields.producer_epoch);
        buf.put_i32(fields.generation_id);
        put_string(buf, &fields.member_id)?;
        put_nullable_string(buf, fields.group_instance_id.as_deref())?;
        put_len(buf, fields.topics.len())?;
        for (index, topic) in fields.topics.iter().enumerate() {
            let id = self.topic_ids.get(index).context("a topic has no id")?;
            buf.put_slice(id.as_bytes());
            put_array(buf, &topic.partitions, KAFKA_PROTOCOL)?;
            put_tags(buf, &topic.unknown_tagged_fields)?;
        }
        put_tags(buf, &fields.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for TxnOffsetCommitRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < TOPIC_IDS_FROM {
            let fields = kafka::TxnOffsetCommitRequest::decode(buf, version)?;
            return Ok(Self { fields, topic_ids: Vec::new() });
        }
        let mut fields = kafka::TxnOffsetCommitRequest::default()
            .with_transactional_id(get_string(buf)?.into())
            .with_group_id(get_string(buf)?.into())
            .with_producer_id(buf.try_get_i64()?.into())
            .with_producer_epoch(buf.try_get_i16()?)
            .with_generation_id(buf.try_get_i32()?)
            .with_member_id(get_string(buf)?)
            .with_group_instance_id(get_nullable_string(buf)?);
        let topics = get_array_len(buf)?;
        let topics = get_items(buf, topics, |buf| {
            let id = get_uuid(buf)?;
            let topic = TxnOffsetCommitRequestTopic::default()
                .with_partitions(get_array(buf, KAFKA_PROTOCOL)?)
                .with_unknown_tagged_fields(get_tags(buf)?);
            Ok((id, topic))
        })?;
        fields.unknown_tagged_fields = get_tags(buf)?;
        let (topic_ids, topics) = topics.into_iter().unzip();
        fields.topics = topics;
        Ok(Self { fields, topic_ids })
    }
}

impl Message for TxnOffsetCommitRequest {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for TxnOffsetCommitRequest {
    fn header_version(version: i16) -> i16 {
        kafka::TxnOffsetCommitRequest::header_version(version.min(KAFKA_PROTOCOL))
    }
}

impl Request for TxnOffsetCommitRequest {
    const KEY: i16 = <kafka::TxnOffsetCommitRequest as Request>::KEY;
    type Response = TxnOffsetCommitResponse;
}

impl Encodable for TxnOffsetCommitResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let fields = &self.fields;
        if version < TOPIC_IDS_FROM {
            return fields.encode(buf, version);
        }
        buf.put_i32(fields.throttle_time_ms);
        put_len(buf, fields.topics.len())?;
        for (index, topic) in fields.topics.iter().enumerate() {
            let id = self.topic_ids.get(index).context("a topic has no id")?;
            buf.put_slice(id.as_bytes());
            put_array(buf, &topic.partitions, KAFKA_PROTOCOL)?;
            put_tags(buf, &topic.unknown_tagged_fields)?;
        }
        put_tags(buf, &fields.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for TxnOffsetCommitResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < TOPIC_IDS_FROM {
            let fields = kafka::TxnOffsetCommitResponse::decode(buf, version)?;
            return Ok(Self { fields, topic_ids: Vec::new() });
        }
        let throttle_time_ms = buf.try_get_i32()?;
        let topics = get_array_len(buf)?;
        let topics = get_items(buf, topics, |buf| {
            let id = get_uuid(buf)?;
            let topic = TxnOffsetCommitResponseTopic::default()
                .with_partitions(get_array(buf, KAFKA_PROTOCOL)?)
                .with_unknown_tagged_fields(get_tags(buf)?);
            Ok((id, topic))
        })?;
        let (topic_ids, topics) = topics.into_iter().unzip();
        let fields = kafka::TxnOffsetCommitResponse::default()
            .with_throttle_time_ms(throttle_time_ms)
            .with_topics(topics)
            .with_unknown_tagged_fields(get_tags(buf)?);
        Ok(Self { fields, topic_ids })
    }
}

impl Message for TxnOffsetCommitResponse {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for TxnOffsetCommitResponse {
    fn header_version(version: i16) -> i16 {
        kafka::TxnOffsetCommitResponse::header_version(version.min(KAFKA_PROTOCOL))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
    use kafka_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponsePartition;
    use kafka_protocol::protocol::StrBytes;

    use super::*;
    use crate::messages::decode_request;

    #[test]
    fn version_6_names_topics_by_id() {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(3)
            .with_committed_offset(42)
            .with_committed_leader_epoch(7);
        let topic = TxnOffsetCommitRequestTopic::default().with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest {
            fields: kafka::TxnOffsetCommitRequest::default()
                .with_transactional_id(StrBytes::from_static_str("t").into())
                .with_group_id(StrBytes::from_static_str("g").into())
                .with_producer_id(9.into())
                .with_producer_epoch(1)
                .with_generation_id(2)
                .with_topics(vec![topic]),
            topic_ids: vec![Uuid::from_u128(5)],
        };
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 6).expect("encodes");
        let mut expected =
            vec![2, b't', 2, b'g', 0, 0, 0, 0, 0, 0, 0, 9, 0, 1, 0, 0, 0, 2, 1, 0, 2];
        expected.extend(Uuid::from_u128(5).as_bytes());
        // The metadata is not set, so it defaults to the empty string.
        expected.extend([2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 42, 0, 0, 0, 7, 1, 0, 0, 0]);
        assert_eq!(wire[..], expected);
        let decoded: TxnOffsetCommitRequest = decode_request(6, wire.freeze()).expect("sound");
        assert_eq!(decoded, request);
    }

    #[test]
    fn responses_round_trip() {
        let partition = TxnOffsetCommitResponsePartition::default().with_error_code(7);
        let topic = TxnOffsetCommitResponseTopic::default().with_partitions(vec![partition]);
        let fields = kafka::TxnOffsetCommitResponse::default().with_topics(vec![topic]);
        for (version, topic_ids) in [(5, Vec::new()), (6, vec![Uuid::from_u128(5)])] {
            let response = TxnOffsetCommitResponse { fields: fields.clone(), topic_ids };
            let mut wire = BytesMut::new();
            response.encode(&mut wire, version).expect("encodes");
            let read = TxnOffsetCommitResponse::decode(&mut wire.freeze(), version);
            assert_eq!(read.expect("sound"), response);
        }
    }
}
