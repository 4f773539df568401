//! Encodes and decodes Kafka response frames: length, header and body.
//!
//! It does not interpret the response.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

const LENGTH_BYTES: usize = 4;

/// Decodes a response frame. The error is a message for the user.
pub fn decode<A>(mut frame: Bytes, version: i16) -> Result<(ResponseHeader, A), String>
where
    A: Decodable + HeaderVersion,
{
    if frame.len() < LENGTH_BYTES {
        return Err("the broker sent no response".to_owned());
    }
    frame.advance(LENGTH_BYTES);
    ResponseHeader::decode(&mut frame, A::header_version(version))
        .and_then(|header| Ok((header, A::decode(&mut frame, version)?)))
        .map_err(|error| format!("cannot decode the response: {error}"))
}

/// Encodes a response frame. Returns `None` if the response sets a field that this version lacks.
pub fn encode<A>(header: &ResponseHeader, response: &A, version: i16) -> Option<Bytes>
where
    A: Encodable + HeaderVersion,
{
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, A::header_version(version)).ok()?;
    response.encode(&mut frame, version).ok()?;
    let length = i32::try_from(frame.len() - LENGTH_BYTES).ok()?;
    frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    Some(frame.freeze())
}
