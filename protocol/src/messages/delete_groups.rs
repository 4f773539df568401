//! DeleteGroups v3, whose response has an error message for each group that was not deleted.
//!
//! Versions up to v2 are delegated to kafka-protocol.

use std::ops::{Deref, DerefMut};

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::primitives::{
    Tags, get_array_len, get_items, get_nullable_string, get_string, get_tags, put_len,
    put_nullable_string, put_string, put_tags,
};

const VERSIONS: VersionRange = VersionRange { min: 0, max: 3 };
/// The newest version in kafka-protocol. The request has not changed since.
const KAFKA_PROTOCOL: i16 = 2;

/// Deletes groups with their offsets.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DeleteGroupsRequest(pub kafka::DeleteGroupsRequest);

/// The result for each group.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DeleteGroupsResponse {
    pub throttle_time_ms: i32,
    pub results: Vec<DeletedGroupResult>,
    pub unknown_tagged_fields: Tags,
}

/// The result for one group.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DeletedGroupResult {
    pub group_id: GroupId,
    pub error_code: i16,
    /// Since v3.
    pub error_message: Option<StrBytes>,
    pub unknown_tagged_fields: Tags,
}

impl Deref for DeleteGroupsRequest {
    type Target = kafka::DeleteGroupsRequest;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for DeleteGroupsRequest {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Encodable for DeleteGroupsRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        self.0.encode(buf, version.min(KAFKA_PROTOCOL))
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        self.0.compute_size(version.min(KAFKA_PROTOCOL))
    }
}

impl Decodable for DeleteGroupsRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        kafka::DeleteGroupsRequest::decode(buf, version.min(KAFKA_PROTOCOL)).map(Self)
    }
}

impl Message for DeleteGroupsRequest {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for DeleteGroupsRequest {
    fn header_version(version: i16) -> i16 {
        kafka::DeleteGroupsRequest::header_version(version.min(KAFKA_PROTOCOL))
    }
}

impl Request for DeleteGroupsRequest {
    const KEY: i16 = <kafka::DeleteGroupsRequest as Request>::KEY;
    type Response = DeleteGroupsResponse;
}

impl DeleteGroupsResponse {
    fn as_kafka(&self) -> kafka::DeleteGroupsResponse {
        let result = |group: &DeletedGroupResult| {
            kafka::delete_groups_response::DeletableGroupResult::default()
                .with_group_id(group.group_id.clone())
                .with_error_code(group.error_code)
                .with_unknown_tagged_fields(group.unknown_tagged_fields.clone())
        };
        kafka::DeleteGroupsResponse::default()
            .with_throttle_time_ms(self.throttle_time_ms)
            .with_results(self.results.iter().map(result).collect())
            .with_unknown_tagged_fields(self.unknown_tagged_fields.clone())
    }
}

impl Encodable for DeleteGroupsResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version <= KAFKA_PROTOCOL {
            return self.as_kafka().encode(buf, version);
        }
        buf.put_i32(self.throttle_time_ms);
        put_len(buf, self.results.len())?;
        for result in &self.results {
            put_string(buf, &result.group_id.0)?;
            buf.put_i16(result.error_code);
            put_nullable_string(buf, result.error_message.as_deref())?;
            put_tags(buf, &result.unknown_tagged_fields)?;
        }
        put_tags(buf, &self.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for DeleteGroupsResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version <= KAFKA_PROTOCOL {
            let kafka = kafka::DeleteGroupsResponse::decode(buf, version)?;
            let results = kafka.results.into_iter().map(|group| DeletedGroupResult {
                group_id: group.group_id,
                error_code: group.error_code,
                error_message: None,
                unknown_tagged_fields: group.unknown_tagged_fields,
            });
            return Ok(Self {
                throttle_time_ms: kafka.throttle_time_ms,
                results: results.collect(),
                unknown_tagged_fields: kafka.unknown_tagged_fields,
            });
        }
        let throttle_time_ms = buf.try_get_i32()?;
        let len = get_array_len(buf)?;
        let results = get_items(buf, len, |buf| {
            Ok(DeletedGroupResult {
                group_id: GroupId(get_string(buf)?),
                error_code: buf.try_get_i16()?,
                error_message: get_nullable_string(buf)?,
                unknown_tagged_fields: get_tags(buf)?,
            })
        })?;
        Ok(Self { throttle_time_ms, results, unknown_tagged_fields: get_tags(buf)? })
    }
}

impl Message for DeleteGroupsResponse {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for DeleteGroupsResponse {
    fn header_version(version: i16) -> i16 {
        kafka::DeleteGroupsResponse::header_version(version.min(KAFKA_PROTOCOL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_3_has_an_error_message() {
        let text = StrBytes::from_static_str;
        let mut response = DeleteGroupsResponse {
            throttle_time_ms: 5,
            results: vec![DeletedGroupResult {
                group_id: GroupId(text("g")),
                error_code: 68,
                error_message: Some(text("no")),
                ..DeletedGroupResult::default()
            }],
            ..DeleteGroupsResponse::default()
        };
        let mut wire = BytesMut::new();
        response.encode(&mut wire, 3).expect("encodes");
        assert_eq!(&wire[..], [0, 0, 0, 5, 2, 2, b'g', 0, 68, 3, b'n', b'o', 0, 0]);
        let decoded = DeleteGroupsResponse::decode(&mut wire.freeze(), 3).expect("decodes");
        assert_eq!(decoded, response);
        for version in 0..=2 {
            let mut wire = BytesMut::new();
            response.encode(&mut wire, version).expect("encodes");
            response.results[0].error_message = None;
            let decoded = DeleteGroupsResponse::decode(&mut wire.freeze(), version);
            assert_eq!(decoded.expect("decodes"), response);
        }
    }
}
