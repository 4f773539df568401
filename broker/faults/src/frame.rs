//! Reads and writes the size prefix and header of a response frame. The body is opaque here.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use ottla_protocol::frame::ResponseHead;

/// The length of a frame's size prefix.
const SIZE_BYTES: usize = 4;

fn head(header_version: i16, correlation_id: i32) -> ResponseHead {
    ResponseHead { correlation_id, flexible: header_version >= 1 }
}

/// Splits a response frame into its correlation id and body.
pub(crate) fn split(header_version: i16, mut frame: Bytes) -> Option<(i32, Bytes)> {
    let _size = frame.try_get_i32().ok()?;
    let correlation_id = frame.first_chunk().map(|id| i32::from_be_bytes(*id))?;
    let head_bytes = head(header_version, correlation_id).size();
    (frame.len() >= head_bytes).then(|| (correlation_id, frame.split_off(head_bytes)))
}

/// Writes a size placeholder and the response header.
pub(crate) fn begin(header_version: i16, correlation_id: i32) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    head(header_version, correlation_id).put(&mut frame);
    frame
}

/// Fills in the size after the body is written. Returns `None` if the frame is too large for the protocol.
pub(crate) fn finish(mut frame: BytesMut) -> Option<Bytes> {
    let size = i32::try_from(frame.len() - SIZE_BYTES).ok()?;
    frame[..SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
    Some(frame.freeze())
}
