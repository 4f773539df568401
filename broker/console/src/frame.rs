//! Answers of the Kafka protocol as they go over a socket.
//!
//! Owns: length, header and body, in both directions. Never: what an answer means.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

const PREFIX: usize = 4;

/// What a frame says; the error is a reason for people.
pub(crate) fn opened<A>(mut frame: Bytes, version: i16) -> Result<(ResponseHeader, A), String>
where
    A: Decodable + HeaderVersion,
{
    if frame.len() < PREFIX {
        return Err("it is not answered".to_owned());
    }
    frame.advance(PREFIX);
    ResponseHeader::decode(&mut frame, A::header_version(version))
        .and_then(|header| Ok((header, A::decode(&mut frame, version)?)))
        .map_err(|error| format!("the answer is unreadable: {error}"))
}

/// `None` where the answer has what this version has not.
pub(crate) fn closed<A>(header: &ResponseHeader, answer: &A, version: i16) -> Option<Bytes>
where
    A: Encodable + HeaderVersion,
{
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, A::header_version(version)).ok()?;
    answer.encode(&mut frame, version).ok()?;
    let length = i32::try_from(frame.len() - PREFIX).ok()?;
    frame[..PREFIX].copy_from_slice(&length.to_be_bytes());
    Some(frame.freeze())
}
