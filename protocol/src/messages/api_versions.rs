//! ApiVersions v5, in which a client names the cluster and broker that it expects to reach (KIP-1242).
//!
//! Versions up to v4 are delegated to kafka-protocol.

use std::ops::Deref;

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::primitives::{
    get_nullable_string, get_string, get_tags, put_nullable_string, put_string, put_tags,
};

const VERSIONS: VersionRange = VersionRange { min: 0, max: 5 };
/// The newest version in kafka-protocol. The response has not changed since.
const KAFKA_PROTOCOL: i16 = 4;
const NO_NODE_ID: i32 = -1;

/// Requests the API versions that a broker supports.
#[derive(Clone, PartialEq, Debug)]
pub struct ApiVersionsRequest {
    pub fields: kafka::ApiVersionsRequest,
    /// The cluster that the client expects. Since v5.
    pub cluster_id: Option<StrBytes>,
    /// The broker that the client expects, or -1 if it knows none yet. Since v5.
    pub node_id: i32,
}

impl Default for ApiVersionsRequest {
    fn default() -> Self {
        let fields = kafka::ApiVersionsRequest::default();
        Self { fields, cluster_id: None, node_id: NO_NODE_ID }
    }
}

impl Deref for ApiVersionsRequest {
    type Target = kafka::ApiVersionsRequest;

    fn deref(&self) -> &Self::Target {
        &self.fields
    }
}

impl Encodable for ApiVersionsRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version <= KAFKA_PROTOCOL {
            return self.fields.encode(buf, version);
        }
        put_string(buf, &self.client_software_name)?;
        put_string(buf, &self.client_software_version)?;
        put_nullable_string(buf, self.cluster_id.as_deref())?;
        buf.put_i32(self.node_id);
        put_tags(buf, &self.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for ApiVersionsRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version <= KAFKA_PROTOCOL {
            let fields = kafka::ApiVersionsRequest::decode(buf, version)?;
            return Ok(Self { fields, ..Self::default() });
        }
        let fields = kafka::ApiVersionsRequest::default()
            .with_client_software_name(get_string(buf)?)
            .with_client_software_version(get_string(buf)?);
        let (cluster_id, node_id) = (get_nullable_string(buf)?, buf.try_get_i32()?);
        let fields = fields.with_unknown_tagged_fields(get_tags(buf)?);
        Ok(Self { fields, cluster_id, node_id })
    }
}

impl Message for ApiVersionsRequest {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for ApiVersionsRequest {
    fn header_version(version: i16) -> i16 {
        kafka::ApiVersionsRequest::header_version(version.min(KAFKA_PROTOCOL))
    }
}

impl Request for ApiVersionsRequest {
    const KEY: i16 = <kafka::ApiVersionsRequest as Request>::KEY;
    type Response = ApiVersionsResponse;
}

/// The response, which is the same in v4 and v5.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ApiVersionsResponse(pub kafka::ApiVersionsResponse);

impl Encodable for ApiVersionsResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        self.0.encode(buf, version.min(KAFKA_PROTOCOL))
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        self.0.compute_size(version.min(KAFKA_PROTOCOL))
    }
}

impl Decodable for ApiVersionsResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        kafka::ApiVersionsResponse::decode(buf, version.min(KAFKA_PROTOCOL)).map(Self)
    }
}

impl Message for ApiVersionsResponse {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for ApiVersionsResponse {
    fn header_version(version: i16) -> i16 {
        kafka::ApiVersionsResponse::header_version(version.min(KAFKA_PROTOCOL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::decode_request;

    #[test]
    fn version_5_has_the_expected_cluster_and_node_id() {
        let fields = kafka::ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("a"))
            .with_client_software_version(StrBytes::from_static_str("1"));
        let cluster_id = Some(StrBytes::from_static_str("x"));
        let mut request = ApiVersionsRequest { fields, cluster_id, node_id: 7 };
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 5).expect("encodes");
        assert_eq!(&wire[..], [2, b'a', 2, b'1', 2, b'x', 0, 0, 0, 7, 0]);
        let decoded: ApiVersionsRequest = decode_request(5, wire.freeze()).expect("sound");
        assert_eq!(decoded, request);
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 4).expect("encodes");
        (request.cluster_id, request.node_id) = (None, NO_NODE_ID);
        let decoded: ApiVersionsRequest = decode_request(4, wire.freeze()).expect("sound");
        assert_eq!(decoded, request, "version 4 lacks the newer fields");
    }
}
