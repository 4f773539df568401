//! Encodes and parses peer frames, with their checksums and sequence numbers. Message contents are opaque
//! here.
//!
//! ```text
//!   u32 length of what follows | u32 sequence | u32 crc | u64 correlation | u8 kind | u32 head bytes
//!   | head | payload
//! ```
//!
//! The crc covers the length, and everything after the crc up to the end of the head. Payloads are record
//! batches, whose own checksums the log verifies. The sequence counts the frames in one direction of a
//! connection, and a lost or repeated frame closes the connection.
//!
//! Invariant: memory grows with the bytes received, not with the announced length.

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::wire::error::LinkError;
use crate::wire::primitives::CodecError;

const PREFIX: usize = 4;
/// Sequence, crc, correlation, kind, head bytes.
const FIXED: usize = 4 + 4 + 8 + 1 + 4;
/// The size of all fields before the head.
pub const FRAME_HEAD: usize = PREFIX + FIXED;
const CRC_FROM: usize = PREFIX + 8;

/// The minimum buffer space for one read.
const READ_MIN: usize = 16 * 1024;
/// Up to this length a frame's announced size is trusted for one allocation.
const TRUSTED_LEN: usize = 1024 * 1024;

/// The type of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum FrameKind {
    Hello = 1,
    Welcome = 2,
    Rejected = 3,
    Heartbeat = 8,
    Append = 16,
    Vote = 17,
    PreVote = 18,
    Transfer = 19,
    SnapshotBegin = 20,
    SnapshotChunk = 21,
    SnapshotEnd = 22,
    /// The sender has aborted the snapshot.
    SnapshotCancel = 23,
    Control = 32,
    /// A successful response. Its format depends on the request.
    Response = 64,
    /// An error response.
    Fault = 65,
}

impl FrameKind {
    fn from_wire(tag: u8) -> Result<Self, CodecError> {
        use FrameKind as K;
        [
            K::Hello,
            K::Welcome,
            K::Rejected,
            K::Heartbeat,
            K::Append,
            K::Vote,
            K::PreVote,
            K::Transfer,
            K::SnapshotBegin,
            K::SnapshotChunk,
            K::SnapshotEnd,
            K::SnapshotCancel,
            K::Control,
            K::Response,
            K::Fault,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == tag)
        .ok_or(CodecError::Tag { what: "a frame", tag })
    }
}

/// A received frame.
#[derive(Debug)]
pub struct Frame {
    pub correlation: u64,
    pub kind: FrameKind,
    pub head: Bytes,
    pub payload: Bytes,
}

impl Frame {
    /// The frame's size on the wire.
    pub fn size(&self) -> usize {
        FRAME_HEAD + self.head.len() + self.payload.len()
    }
}

/// A frame to be sent. The sequence is filled in when it is written.
#[derive(Debug)]
pub struct OutFrame {
    head: Vec<u8>,
    pub payload: Vec<Bytes>,
    len: usize,
}

impl OutFrame {
    /// A buffer for the head, with space reserved for the fields before it.
    pub fn buffer() -> Vec<u8> {
        let mut head = Vec::with_capacity(128);
        head.resize(FRAME_HEAD, 0);
        head
    }

    /// `head` must have begun as [`Self::buffer`].
    pub fn new(kind: FrameKind, correlation: u64, mut head: Vec<u8>, payload: Vec<Bytes>) -> Self {
        let len = head.len() + payload.iter().map(Bytes::len).sum::<usize>();
        let head_bytes = head.len() - FRAME_HEAD;
        put_u32(&mut head, 0, len - PREFIX);
        if let Some(field) = head.get_mut(CRC_FROM..CRC_FROM + 8) {
            field.copy_from_slice(&correlation.to_be_bytes());
        }
        if let Some(field) = head.get_mut(CRC_FROM + 8) {
            *field = kind as u8;
        }
        put_u32(&mut head, CRC_FROM + 9, head_bytes);
        let crc = checksum(len - PREFIX, head.get(CRC_FROM..).unwrap_or_default());
        put_u32(&mut head, PREFIX + 4, crc as usize);
        Self { head, payload, len }
    }

    /// The frame's size on the wire.
    pub fn size(&self) -> usize {
        self.len
    }

    /// The buffers to write, in order.
    pub fn into_buffers(mut self, sequence: u32) -> impl Iterator<Item = Bytes> {
        put_u32(&mut self.head, PREFIX, sequence as usize);
        std::iter::once(Bytes::from(self.head))
            .chain(self.payload)
            .filter(|buffer| !buffer.is_empty())
    }
}

fn checksum(len: usize, covered: &[u8]) -> u32 {
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    crc32c::crc32c_append(crc32c::crc32c(&len.to_be_bytes()), covered)
}

fn put_u32(head: &mut [u8], at: usize, value: usize) {
    let value = u32::try_from(value).unwrap_or(u32::MAX);
    if let Some(field) = head.get_mut(at..at + 4) {
        field.copy_from_slice(&value.to_be_bytes());
    }
}

/// Reads frames from a stream.
#[derive(Debug)]
pub struct FrameReader {
    buffer: BytesMut,
    frame_bytes_max: usize,
    sequence: u32,
}

impl FrameReader {
    pub fn new(frame_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), frame_bytes_max, sequence: 0 }
    }

    /// Raises the size limit after the handshake.
    pub fn set_frame_bytes_max(&mut self, max: usize) {
        self.frame_bytes_max = max;
    }

    /// Returns the next frame if it is completely buffered.
    ///
    /// # Errors
    /// The frame is invalid or out of sequence. The connection is then unusable.
    pub fn parse_buffered(&mut self) -> Result<Option<Frame>, LinkError> {
        let Some(len) = self.announced_len()? else { return Ok(None) };
        if self.buffer.len() < PREFIX + len {
            return Ok(None);
        }
        let mut bytes = self.buffer.split_to(PREFIX + len).freeze();
        if self.buffer.is_empty() {
            // An idle connection holds no memory.
            self.buffer = BytesMut::new();
        }
        let crc_of = bytes.slice(CRC_FROM..);
        bytes.advance(PREFIX);
        let sequence = bytes.get_u32();
        let crc = bytes.get_u32();
        let correlation = bytes.get_u64();
        let kind = bytes.get_u8();
        let head_bytes = bytes.get_u32() as usize;
        if head_bytes > bytes.len() {
            return Err(CodecError::Truncated("a frame").into());
        }
        let covered = crc_of.get(..FRAME_HEAD - CRC_FROM + head_bytes).unwrap_or_default();
        if checksum(len, covered) != crc {
            return Err(CodecError::Checksum.into());
        }
        if sequence != self.sequence {
            return Err(LinkError::Sequence { expected: self.sequence, got: sequence });
        }
        self.sequence = self.sequence.wrapping_add(1);
        let head = bytes.split_to(head_bytes);
        Ok(Some(Frame { correlation, kind: FrameKind::from_wire(kind)?, head, payload: bytes }))
    }

    /// Reads the next frame. Cancel safe. `on_read` is called whenever bytes arrive.
    ///
    /// # Errors
    /// As [`Self::parse_buffered`], and when the stream ends or fails.
    pub async fn next<R: AsyncRead + Unpin>(
        &mut self,
        stream: &mut R,
        on_read: impl Fn(),
    ) -> Result<Frame, LinkError> {
        loop {
            if let Some(frame) = self.parse_buffered()? {
                return Ok(frame);
            }
            self.reserve_buffer()?;
            if stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(LinkError::Closed);
            }
            on_read();
        }
    }

    fn announced_len(&self) -> Result<Option<usize>, LinkError> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(None) };
        let len = u32::from_be_bytes(*prefix) as usize;
        if len < FIXED || len > self.frame_bytes_max {
            return Err(LinkError::FrameSize { bytes: len, max: self.frame_bytes_max });
        }
        Ok(Some(len))
    }

    fn reserve_buffer(&mut self) -> Result<(), LinkError> {
        let whole = self.announced_len()?.map(|len| PREFIX + len);
        // Doubling would copy most of a large frame, and leave space that keeps it alive with the next one.
        if let Some(whole) =
            whole.filter(|whole| (2 * TRUSTED_LEN..=8 * self.buffer.len()).contains(whole))
            && whole > self.buffer.len()
        {
            if whole > self.buffer.capacity() {
                let received = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(whole));
                self.buffer.extend_from_slice(&received);
            }
            return Ok(());
        }
        let missing = whole.map_or(READ_MIN, |whole| whole.saturating_sub(self.buffer.len()));
        // Beyond the trusted length the buffer at most doubles per read.
        let wanted = missing.clamp(READ_MIN, TRUSTED_LEN.max(self.buffer.len()));
        if self.buffer.capacity() - self.buffer.len() < wanted.min(READ_MIN) || wanted > READ_MIN {
            self.buffer.reserve(wanted);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
