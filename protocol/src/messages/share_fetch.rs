//! ShareFetch and ShareAcknowledge v2, which add a strict record limit (KIP-1206) and the renewal of
//! acquisition locks (KIP-1222).
//!
//! Version 1 is delegated to kafka-protocol.

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, VersionRange,
};

use super::primitives::{
    get_array, get_nullable_string, get_tags, newer_message, put_array, put_nullable_string,
    put_tags,
};

const VERSIONS: VersionRange = VersionRange { min: 1, max: 2 };
/// The newest version in kafka-protocol. Unchanged parts are encoded with it.
const KAFKA_PROTOCOL: i16 = 1;
const RENEWALS_FROM: i16 = 2;

/// Fetches records for a member of a share group, and acknowledges earlier records.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ShareFetchRequest {
    pub fields: kafka::ShareFetchRequest,
    /// 1 makes `max_records` a strict limit; 0 prefers whole batches. Since v2.
    pub acquire_mode: i8,
    /// Whether the request renews acquisition locks. It fetches no records then. Since v2.
    pub is_renew_ack: bool,
}

/// The same in both versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ShareFetchResponse(pub kafka::ShareFetchResponse);

/// Acknowledges acquired records.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ShareAcknowledgeRequest {
    pub fields: kafka::ShareAcknowledgeRequest,
    /// Whether the request renews acquisition locks. Since v2.
    pub is_renew_ack: bool,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ShareAcknowledgeResponse {
    pub fields: kafka::ShareAcknowledgeResponse,
    /// The duration of an acquisition lock. Since v2.
    pub lock_timeout_ms: i32,
}

newer_message!(ShareFetchRequest, VERSIONS, KAFKA_PROTOCOL);
newer_message!(ShareFetchResponse, VERSIONS, KAFKA_PROTOCOL);
newer_message!(ShareAcknowledgeRequest, VERSIONS, KAFKA_PROTOCOL);
newer_message!(ShareAcknowledgeResponse, VERSIONS, KAFKA_PROTOCOL);

impl Request for ShareFetchRequest {
    const KEY: i16 = <kafka::ShareFetchRequest as Request>::KEY;
    type Response = ShareFetchResponse;
}

impl Request for ShareAcknowledgeRequest {
    const KEY: i16 = <kafka::ShareAcknowledgeRequest as Request>::KEY;
    type Response = ShareAcknowledgeResponse;
}

impl Encodable for ShareFetchRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let base = &self.fields;
        if version < RENEWALS_FROM {
            return base.encode(buf, version);
        }
        put_nullable_string(buf, base.group_id.as_ref().map(|id| &*id.0))?;
        put_nullable_string(buf, base.member_id.as_deref())?;
        let numbers = [base.share_session_epoch, base.max_wait_ms, base.min_bytes, base.max_bytes];
        numbers.into_iter().for_each(|number| buf.put_i32(number));
        buf.put_i32(base.max_records);
        buf.put_i32(base.batch_size);
        buf.put_i8(self.acquire_mode);
        buf.put_u8(self.is_renew_ack.into());
        put_array(buf, &base.topics, KAFKA_PROTOCOL)?;
        put_array(buf, &base.forgotten_topics_data, KAFKA_PROTOCOL)?;
        put_tags(buf, &base.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for ShareFetchRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWALS_FROM {
            let fields = kafka::ShareFetchRequest::decode(buf, version)?;
            return Ok(Self { fields, ..Self::default() });
        }
        let mut fields = kafka::ShareFetchRequest::default()
            .with_group_id(get_nullable_string(buf)?.map(Into::into))
            .with_member_id(get_nullable_string(buf)?)
            .with_share_session_epoch(buf.try_get_i32()?)
            .with_max_wait_ms(buf.try_get_i32()?)
            .with_min_bytes(buf.try_get_i32()?)
            .with_max_bytes(buf.try_get_i32()?)
            .with_max_records(buf.try_get_i32()?)
            .with_batch_size(buf.try_get_i32()?);
        let (acquire_mode, is_renew_ack) = (buf.try_get_i8()?, buf.try_get_u8()? != 0);
        fields.topics = get_array(buf, KAFKA_PROTOCOL)?;
        fields.forgotten_topics_data = get_array(buf, KAFKA_PROTOCOL)?;
        fields.unknown_tagged_fields = get_tags(buf)?;
        Ok(Self { fields, acquire_mode, is_renew_ack })
    }
}

impl Encodable for ShareFetchResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> Result<()> {
        self.0.encode(buf, KAFKA_PROTOCOL)
    }

    fn compute_size(&self, _version: i16) -> Result<usize> {
        self.0.compute_size(KAFKA_PROTOCOL)
    }
}

impl Decodable for ShareFetchResponse {
    fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> Result<Self> {
        Ok(Self(kafka::ShareFetchResponse::decode(buf, KAFKA_PROTOCOL)?))
    }
}

impl Encodable for ShareAcknowledgeRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let base = &self.fields;
        if version < RENEWALS_FROM {
            return base.encode(buf, version);
        }
        put_nullable_string(buf, base.group_id.as_ref().map(|id| &*id.0))?;
        put_nullable_string(buf, base.member_id.as_deref())?;
        buf.put_i32(base.share_session_epoch);
        buf.put_u8(self.is_renew_ack.into());
        put_array(buf, &base.topics, KAFKA_PROTOCOL)?;
        put_tags(buf, &base.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for ShareAcknowledgeRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWALS_FROM {
            let fields = kafka::ShareAcknowledgeRequest::decode(buf, version)?;
            return Ok(Self { fields, is_renew_ack: false });
        }
        let mut fields = kafka::ShareAcknowledgeRequest::default()
            .with_group_id(get_nullable_string(buf)?.map(Into::into))
            .with_member_id(get_nullable_string(buf)?)
            .with_share_session_epoch(buf.try_get_i32()?);
        let is_renew_ack = buf.try_get_u8()? != 0;
        fields.topics = get_array(buf, KAFKA_PROTOCOL)?;
        fields.unknown_tagged_fields = get_tags(buf)?;
        Ok(Self { fields, is_renew_ack })
    }
}

impl Encodable for ShareAcknowledgeResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let base = &self.fields;
        if version < RENEWALS_FROM {
            return base.encode(buf, version);
        }
        buf.put_i32(base.throttle_time_ms);
        buf.put_i16(base.error_code);
        put_nullable_string(buf, base.error_message.as_deref())?;
        buf.put_i32(self.lock_timeout_ms);
        put_array(buf, &base.responses, KAFKA_PROTOCOL)?;
        put_array(buf, &base.node_endpoints, KAFKA_PROTOCOL)?;
        put_tags(buf, &base.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for ShareAcknowledgeResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWALS_FROM {
            let fields = kafka::ShareAcknowledgeResponse::decode(buf, version)?;
            return Ok(Self { fields, lock_timeout_ms: 0 });
        }
        let mut fields = kafka::ShareAcknowledgeResponse::default()
            .with_throttle_time_ms(buf.try_get_i32()?)
            .with_error_code(buf.try_get_i16()?)
            .with_error_message(get_nullable_string(buf)?);
        let lock_timeout_ms = buf.try_get_i32()?;
        fields.responses = get_array(buf, KAFKA_PROTOCOL)?;
        fields.node_endpoints = get_array(buf, KAFKA_PROTOCOL)?;
        fields.unknown_tagged_fields = get_tags(buf)?;
        Ok(Self { fields, lock_timeout_ms })
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::share_fetch_request::FetchTopic;
    use kafka_protocol::protocol::StrBytes;

    use super::*;
    use crate::messages::decode_request;
    use crate::model::Uuid;

    #[test]
    fn requests_pass_the_guard_and_round_trip() {
        let text = StrBytes::from_static_str;
        let topic = FetchTopic::default().with_topic_id(Uuid::from_u128(5));
        let fetch = ShareFetchRequest {
            fields: kafka::ShareFetchRequest::default()
                .with_group_id(Some(text("g").into()))
                .with_member_id(Some(text("m")))
                .with_max_records(500)
                .with_topics(vec![topic]),
            acquire_mode: 1,
            is_renew_ack: true,
        };
        let acknowledge = ShareAcknowledgeRequest {
            fields: kafka::ShareAcknowledgeRequest::default().with_share_session_epoch(3),
            is_renew_ack: true,
        };
        let mut wire = BytesMut::new();
        fetch.encode(&mut wire, 2).expect("encodes");
        assert_eq!(decode_request::<ShareFetchRequest>(2, wire.freeze()).expect("sound"), fetch);
        let mut wire = BytesMut::new();
        acknowledge.encode(&mut wire, 2).expect("encodes");
        let read: ShareAcknowledgeRequest = decode_request(2, wire.freeze()).expect("sound");
        assert_eq!(read, acknowledge);
    }

    #[test]
    fn responses_round_trip() {
        for (version, lock_timeout_ms) in [(1, 0), (2, 30_000)] {
            let fields = kafka::ShareAcknowledgeResponse::default().with_error_code(7);
            let response = ShareAcknowledgeResponse { fields, lock_timeout_ms };
            let mut wire = BytesMut::new();
            response.encode(&mut wire, version).expect("encodes");
            let read = ShareAcknowledgeResponse::decode(&mut wire.freeze(), version);
            assert_eq!(read.expect("sound"), response);
        }
    }
}
