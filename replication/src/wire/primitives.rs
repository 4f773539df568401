//! Encoding primitives of the peer protocol: varints, ids, options and length-prefixed bytes.
//!
//! Message layouts are defined elsewhere.
//!
//! Invariant: reading never panics, and never allocates for a count or a length that the remaining bytes
//! cannot hold. Slices are taken by reference, not copied.

use bytes::{Buf, Bytes};
use ottla_leaders::GroupId;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use ottla_protocol::varint::{self, VarintError};

/// Why a message cannot be decoded or encoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the message ends inside {0}")]
    Truncated(&'static str),
    #[error("{0} exceeds 64 bits or the range of its type")]
    Overflow(&'static str),
    #[error("{what} has the unknown tag {tag}")]
    Tag { what: &'static str, tag: u8 },
    #[error("{what} announces {count} items, more than it can hold")]
    Count { what: &'static str, count: u64 },
    #[error("{0} bytes follow the end of the message")]
    Trailing(usize),
    #[error("{0} is not valid UTF-8")]
    Text(&'static str),
    #[error("invalid membership: {0}")]
    Membership(String),
    #[error("the checksum of the message is wrong")]
    Checksum,
    /// A local error, not the peer's.
    #[error("an entry cannot be sent: {0}")]
    Unsendable(&'static str),
}

type Decoded<T> = Result<T, CodecError>;

/// Reads a message field by field. Each method decodes the output of the matching [`WireWrite`] method.
/// `what` names the field in errors.
#[derive(Debug)]
pub struct WireReader {
    bytes: Bytes,
}

impl WireReader {
    pub const fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }

    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// # Errors
    /// Unread bytes remain.
    pub fn finish(self) -> Decoded<()> {
        if self.bytes.is_empty() { Ok(()) } else { Err(CodecError::Trailing(self.bytes.len())) }
    }

    /// Everything that is left.
    pub fn rest(self) -> Bytes {
        self.bytes
    }

    pub fn u8(&mut self, what: &'static str) -> Decoded<u8> {
        self.bytes.try_get_u8().map_err(|_| CodecError::Truncated(what))
    }

    pub fn varint(&mut self, what: &'static str) -> Decoded<u64> {
        varint::get_unsigned(&mut self.bytes, varint::LONG_BYTES_MAX).map_err(|error| match error {
            VarintError::Truncated(_) => CodecError::Truncated(what),
            VarintError::Overlong(_) => CodecError::Overflow(what),
        })
    }

    pub fn signed(&mut self, what: &'static str) -> Decoded<i64> {
        self.varint(what).map(varint::unzigzag64)
    }

    pub fn u32(&mut self, what: &'static str) -> Decoded<u32> {
        u32::try_from(self.varint(what)?).map_err(|_| CodecError::Overflow(what))
    }

    pub fn i32(&mut self, what: &'static str) -> Decoded<i32> {
        i32::try_from(self.signed(what)?).map_err(|_| CodecError::Overflow(what))
    }

    /// Reads the number of items that follow, each of which takes at least `item_bytes_min`.
    pub fn count(&mut self, what: &'static str, item_bytes_min: usize) -> Decoded<usize> {
        let count = self.varint(what)?;
        let count_max = self.remaining() / item_bytes_min.max(1);
        usize::try_from(count)
            .ok()
            .filter(|count| *count <= count_max)
            .ok_or(CodecError::Count { what, count })
    }

    pub fn flag(&mut self, what: &'static str) -> Decoded<bool> {
        match self.u8(what)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(CodecError::Tag { what, tag }),
        }
    }

    pub fn take(&mut self, len: usize, what: &'static str) -> Decoded<Bytes> {
        if len > self.remaining() {
            return Err(CodecError::Truncated(what));
        }
        Ok(self.bytes.split_to(len))
    }

    pub fn bytes(&mut self, what: &'static str) -> Decoded<Bytes> {
        let len = self.count(what, 1)?;
        self.take(len, what)
    }

    pub fn text(&mut self, what: &'static str) -> Decoded<String> {
        let bytes = self.bytes(what)?;
        std::str::from_utf8(&bytes).map(str::to_owned).map_err(|_| CodecError::Text(what))
    }

    pub fn uuid(&mut self) -> Decoded<Uuid> {
        self.bytes.try_get_u128().map(Uuid::from_u128).map_err(|_| CodecError::Truncated("an id"))
    }

    pub fn option<T>(
        &mut self,
        what: &'static str,
        read: impl FnOnce(&mut Self) -> Decoded<T>,
    ) -> Decoded<Option<T>> {
        if self.flag(what)? { read(self).map(Some) } else { Ok(None) }
    }

    pub fn list<T>(
        &mut self,
        what: &'static str,
        item_bytes_min: usize,
        mut read: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<Vec<T>> {
        let count = self.count(what, item_bytes_min)?;
        (0..count).map(|_| read(self)).collect()
    }

    pub fn node(&mut self) -> Decoded<NodeId> {
        self.i32("a node id").map(NodeId)
    }

    pub fn epoch(&mut self) -> Decoded<LeaderEpoch> {
        self.i32("a leader epoch").map(LeaderEpoch)
    }

    pub fn offset(&mut self) -> Decoded<Offset> {
        self.signed("an offset").map(Offset)
    }

    pub fn group(&mut self) -> Decoded<GroupId> {
        let topic = self.uuid()?;
        let partition = PartitionId(self.i32("a partition")?);
        Ok(GroupId { topic, partition })
    }
}

/// The minimum encoded size of a [`GroupId`].
pub const GROUP_BYTES_MIN: usize = 17;

/// Writes a message at the end of a buffer.
pub trait WireWrite {
    fn put_varint(&mut self, value: u64);
    fn put_raw(&mut self, bytes: &[u8]);

    fn put_signed(&mut self, value: i64) {
        self.put_varint(varint::zigzag64(value));
    }

    fn put_flag(&mut self, value: bool) {
        self.put_raw(&[u8::from(value)]);
    }

    fn put_len(&mut self, len: usize) {
        self.put_varint(len as u64);
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_len(bytes.len());
        self.put_raw(bytes);
    }

    fn put_uuid(&mut self, id: Uuid) {
        self.put_raw(id.as_bytes());
    }

    fn put_node(&mut self, node: NodeId) {
        self.put_signed(i64::from(node.get()));
    }

    fn put_epoch(&mut self, epoch: LeaderEpoch) {
        self.put_signed(i64::from(epoch.get()));
    }

    fn put_offset(&mut self, offset: Offset) {
        self.put_signed(offset.get());
    }

    fn put_group(&mut self, group: &GroupId) {
        self.put_uuid(group.topic);
        self.put_signed(i64::from(group.partition.get()));
    }
}

impl WireWrite for Vec<u8> {
    fn put_varint(&mut self, value: u64) {
        varint::put_unsigned(self, value);
    }

    fn put_raw(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Writes a presence flag, followed by `value` if there is one.
pub fn put_option<T>(out: &mut Vec<u8>, value: Option<&T>, put: impl FnOnce(&mut Vec<u8>, &T)) {
    out.put_flag(value.is_some());
    if let Some(value) = value {
        put(out, value);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn reader(bytes: &[u8]) -> WireReader {
        WireReader::new(Bytes::copy_from_slice(bytes))
    }

    proptest! {
        #[test]
        fn numbers_round_trip(unsigned: u64, signed: i64) {
            let mut out = Vec::new();
            out.put_varint(unsigned);
            out.put_signed(signed);
            let mut read = reader(&out);
            prop_assert_eq!(read.varint("n"), Ok(unsigned));
            prop_assert_eq!(read.signed("n"), Ok(signed));
            prop_assert_eq!(read.finish(), Ok(()));
        }
    }

    #[test]
    fn numbers_beyond_64_bits_are_rejected() {
        let mut bytes = [0xff_u8; 10];
        bytes[9] = 2;
        assert_eq!(reader(&bytes).varint("n"), Err(CodecError::Overflow("n")));
        assert_eq!(reader(&[0xff; 11]).varint("n"), Err(CodecError::Overflow("n")));
        assert_eq!(reader(&[0x80; 3]).varint("n"), Err(CodecError::Truncated("n")));
    }

    #[test]
    fn a_count_that_the_bytes_cannot_hold_is_rejected() {
        let mut out = Vec::new();
        out.put_varint(4);
        out.put_raw(&[0; 33]);
        assert_eq!(reader(&out).count("ids", 17), Err(CodecError::Count { what: "ids", count: 4 }));
        out.put_raw(&[0; 35]);
        assert_eq!(reader(&out).count("ids", 17), Ok(4));
    }
}
