//! The wire format of UnregisterController, which kafka-protocol lacks. Its only version is v0.

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::primitives::{Tags, get_nullable_string, get_tags, put_nullable_string, put_tags};

const VERSIONS: VersionRange = VersionRange { min: 0, max: 0 };

/// Removes a permanently retired controller from the cluster.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct UnregisterControllerRequest {
    pub controller_id: i32,
    pub unknown_tagged_fields: Tags,
}

/// The result of the removal.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct UnregisterControllerResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub unknown_tagged_fields: Tags,
}

impl Encodable for UnregisterControllerRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> Result<()> {
        buf.put_i32(self.controller_id);
        put_tags(buf, &self.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for UnregisterControllerRequest {
    fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> Result<Self> {
        let controller_id = buf.try_get_i32()?;
        Ok(Self { controller_id, unknown_tagged_fields: get_tags(buf)? })
    }
}

impl Message for UnregisterControllerRequest {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for UnregisterControllerRequest {
    fn header_version(_version: i16) -> i16 {
        2
    }
}

impl Request for UnregisterControllerRequest {
    const KEY: i16 = 94;
    type Response = UnregisterControllerResponse;
}

impl Encodable for UnregisterControllerResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> Result<()> {
        buf.put_i32(self.throttle_time_ms);
        buf.put_i16(self.error_code);
        put_nullable_string(buf, self.error_message.as_deref())?;
        put_tags(buf, &self.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for UnregisterControllerResponse {
    fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> Result<Self> {
        Ok(Self {
            throttle_time_ms: buf.try_get_i32()?,
            error_code: buf.try_get_i16()?,
            error_message: get_nullable_string(buf)?,
            unknown_tagged_fields: get_tags(buf)?,
        })
    }
}

impl Message for UnregisterControllerResponse {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for UnregisterControllerResponse {
    fn header_version(_version: i16) -> i16 {
        1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::decode_request;

    #[test]
    fn request_and_response_round_trip() {
        let request = UnregisterControllerRequest { controller_id: 7, ..Default::default() };
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 0).expect("encodes");
        assert_eq!(&wire[..], [0, 0, 0, 7, 0]);
        let decoded: UnregisterControllerRequest = decode_request(0, wire.freeze()).expect("sound");
        assert_eq!(decoded, request);
        let response = UnregisterControllerResponse { error_code: 136, ..Default::default() };
        let mut wire = BytesMut::new();
        response.encode(&mut wire, 0).expect("encodes");
        assert_eq!(&wire[..], [0, 0, 0, 0, 0, 136, 0, 0]);
        let decoded = UnregisterControllerResponse::decode(&mut wire.freeze(), 0);
        assert_eq!(decoded.expect("decodes"), response);
    }
}
