//! Encodes a response as a rope of buffers and file ranges, without copying its records.
//!
//! Small fields are written to a head buffer. Large slices that were registered beforehand are kept by
//! reference. The result is a list of segments for one vectored write. This module does not write to sockets
//! or read files.
//! Invariant: the concatenated segments equal the contiguous encoding, byte for byte.
//!
//! kafka-protocol encodes through `put_slice`, which passes the rope a slice and not the `Bytes` that owns
//! it. The rope therefore looks a slice up by address and length among those registered with
//! [`Rope::register_bytes`].
//!
//! File ranges are registered with [`Rope::register_file`], which returns a placeholder of the right length
//! to put into the message. A placeholder's memory is never read. Each placeholder of a rope has a unique
//! address, so the message may contain them in any order. Encoding fails unless the message contains each of
//! them exactly once and in full, and no other placeholder.

// SAFETY of the module: `BufMut` is an unsafe trait. Its two contracts (`chunk_mut` returns writable memory,
// `advance_mut` counts initialized bytes) are delegated unchanged to a `BytesMut`, which upholds them.
#![allow(unsafe_code, reason = "implements BufMut")]

use std::convert::Infallible;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::buf::UninitSlice;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use kafka_protocol::protocol::buf::ByteBufMut;
use memmap2::MmapMut;

pub use crate::frame::EncodeError;
use crate::frame::{ResponseHead, SIZE_PREFIX};

/// Slices shorter than this are cheaper to copy than to write by reference.
const ZERO_COPY_BYTES_MIN: usize = 1_024;

/// The backing buffer of file range placeholders. Its zeroed pages are never touched, so they use address
/// space but no memory. A constant would put all the zeros into the binary.
static PLACEHOLDERS: OnceLock<Bytes> = OnceLock::new();
const PLACEHOLDERS_LEN: usize = 64 << 20;

/// Maps the pages, because an allocator may write all the zeros.
fn untouched_zeros(len: usize) -> Bytes {
    MmapMut::map_anon(len).map_or_else(|_| vec![0; len].into(), Bytes::from_owner)
}

/// One part of an encoded response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Segment<F = Infallible> {
    Bytes(Bytes),
    /// A range of a file, `len` bytes long.
    File {
        range: F,
        len: usize,
    },
}

/// An encoded response: size, header, body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncodedResponse<F = Infallible> {
    /// The segments in write order. The first starts with the size prefix.
    pub segments: Vec<Segment<F>>,
    /// The total size of the segments in bytes.
    pub len: usize,
}

/// The buffer that a response is encoded into. `F` identifies a file range; the default type rules file
/// ranges out.
#[derive(Debug)]
pub struct Rope<F = Infallible> {
    head: BytesMut,
    registered: Vec<RegisteredSlice<F>>,
    /// The index of the first unmatched entry of `registered`. Messages normally match the entries in order.
    next: usize,
    splices: Vec<Splice<F>>,
    spliced: usize,
    /// The address range of [`PLACEHOLDERS`], looked up once per encoding.
    placeholder_range: Range<usize>,
    /// Placeholders too long for [`PLACEHOLDERS`]; held so that no other slice gets their address.
    oversized: Vec<Bytes>,
    /// The number of placeholders in the message that were repeated, truncated, or created by another rope.
    unknown: usize,
}

#[derive(Debug)]
struct RegisteredSlice<F> {
    address: usize,
    len: usize,
    segment: Option<Segment<F>>,
}

#[derive(Debug)]
struct Splice<F> {
    /// The position in the head buffer at which the segment is inserted.
    at: usize,
    segment: Segment<F>,
}

impl<F> Default for Rope<F> {
    fn default() -> Self {
        Self::new()
    }
}

impl<F> Rope<F> {
    #[must_use]
    pub fn new() -> Self {
        Self {
            head: BytesMut::with_capacity(512),
            registered: Vec::new(),
            next: 0,
            splices: Vec::new(),
            spliced: 0,
            placeholder_range: 0..0,
            oversized: Vec::new(),
            unknown: 0,
        }
    }

    /// Registers the bytes of a message field, so that they are not copied. Call this in the message's field
    /// order; other orders make the lookup slower.
    pub fn register_bytes(&mut self, bytes: &Bytes) {
        if bytes.len() >= ZERO_COPY_BYTES_MIN {
            self.registered.push(RegisteredSlice {
                address: bytes.as_ptr().addr(),
                len: bytes.len(),
                segment: Some(Segment::Bytes(bytes.clone())),
            });
        }
    }

    /// Registers a file range and returns the placeholder for the message's field.
    #[must_use]
    pub fn register_file(&mut self, range: F, len: usize) -> Bytes {
        if len == 0 {
            return Bytes::new();
        }
        // The registration index gives each placeholder a unique start address.
        let start = self.registered.len();
        let placeholder = if start.saturating_add(len) <= PLACEHOLDERS_LEN {
            let zeros = PLACEHOLDERS.get_or_init(|| untouched_zeros(PLACEHOLDERS_LEN));
            Bytes::from_static(&zeros[start..start + len])
        } else {
            // Larger than any realistic fetch. These pages are never touched either.
            let zeros = untouched_zeros(len);
            self.oversized.push(zeros.clone());
            zeros
        };
        self.registered.push(RegisteredSlice {
            address: placeholder.as_ptr().addr(),
            len,
            segment: Some(Segment::File { range, len }),
        });
        placeholder
    }

    /// Encodes a response with its header and size prefix.
    ///
    /// # Errors
    /// The message has a value that its version cannot represent, its placeholders do not match this rope's,
    /// or the frame exceeds 2 GiB.
    pub fn encode(
        mut self,
        head: ResponseHead,
        message: &impl Encodable,
        version: i16,
    ) -> Result<EncodedResponse<F>, EncodeError> {
        self.begin(head);
        match message.encode(&mut self, version) {
            Ok(()) => self.finish(),
            Err(error) => Err(EncodeError::Message { version, reason: error.to_string() }),
        }
    }

    fn begin(&mut self, head: ResponseHead) {
        self.placeholder_range = PLACEHOLDERS.get().map_or(0..0, |zeros| addresses(zeros));
        self.head.put_bytes(0, SIZE_PREFIX);
        head.put(&mut self.head);
    }

    fn finish(mut self) -> Result<EncodedResponse<F>, EncodeError> {
        let pending = self.registered.iter().skip(self.next);
        let unused =
            pending.filter(|entry| matches!(entry.segment, Some(Segment::File { .. }))).count();
        if unused > 0 || self.unknown > 0 {
            return Err(EncodeError::Placeholders { unused, unknown: self.unknown });
        }
        let len = self.len();
        let size = i32::try_from(len - SIZE_PREFIX).map_err(|_| EncodeError::TooLarge(len))?;
        self.head[..SIZE_PREFIX].copy_from_slice(&size.to_be_bytes());
        let mut head = self.head.freeze();
        let mut segments = Vec::with_capacity(self.splices.len() * 2 + 1);
        let mut taken = 0;
        for splice in self.splices {
            if splice.at > taken {
                segments.push(Segment::Bytes(head.split_to(splice.at - taken)));
                taken = splice.at;
            }
            segments.push(splice.segment);
        }
        if !head.is_empty() {
            segments.push(Segment::Bytes(head));
        }
        Ok(EncodedResponse { segments, len })
    }

    fn len(&self) -> usize {
        self.head.len() + self.spliced
    }

    /// Takes the registered segment that matches `slice`, if there is one.
    #[inline]
    fn take_segment(&mut self, slice: &[u8]) -> Option<Segment<F>> {
        // Most slices are small fields, which need no search.
        if slice.len() < ZERO_COPY_BYTES_MIN
            && !self.placeholder_range.contains(&slice.as_ptr().addr())
        {
            return None;
        }
        self.search(slice)
    }

    /// Finds `slice` among the registered slices. The first candidate matches if they were registered in
    /// order.
    fn search(&mut self, slice: &[u8]) -> Option<Segment<F>> {
        let mut pending = self.registered.iter_mut().skip(self.next);
        let Some(found) = pending.find(|entry| entry.matches(slice)) else {
            self.unknown += usize::from(self.is_placeholder(slice));
            return None;
        };
        let segment = found.segment.take();
        while self.registered.get(self.next).is_some_and(|a| a.segment.is_none()) {
            self.next += 1;
        }
        segment
    }

    fn is_placeholder(&self, slice: &[u8]) -> bool {
        let address = slice.as_ptr().addr();
        let is_oversized = self.oversized.iter().any(|zeros| addresses(zeros).contains(&address));
        !slice.is_empty() && (self.placeholder_range.contains(&address) || is_oversized)
    }
}

impl<F> RegisteredSlice<F> {
    fn matches(&self, slice: &[u8]) -> bool {
        self.address == slice.as_ptr().addr() && self.len == slice.len() && self.segment.is_some()
    }
}

fn addresses(bytes: &[u8]) -> Range<usize> {
    let range = bytes.as_ptr_range();
    range.start.addr()..range.end.addr()
}

impl<F> EncodedResponse<F> {
    /// The buffers in order, or `None` if any segment is a file range.
    #[must_use]
    pub fn into_bytes(self) -> Option<Vec<Bytes>> {
        self.segments
            .into_iter()
            .map(|segment| match segment {
                Segment::Bytes(bytes) => Some(bytes),
                Segment::File { .. } => None,
            })
            .collect()
    }
}

impl EncodedResponse<Infallible> {
    /// Returns one contiguous buffer. Copies unless there is only one segment.
    #[must_use]
    pub fn into_contiguous(self) -> Bytes {
        let len = self.len;
        let mut chunks = self.segments.into_iter().map(|segment| match segment {
            Segment::Bytes(bytes) => bytes,
            Segment::File { range, .. } => match range {},
        });
        let first = chunks.next().unwrap_or_default();
        if first.len() == len {
            return first;
        }
        let mut out = BytesMut::with_capacity(len);
        out.put_slice(&first);
        chunks.for_each(|chunk| out.put_slice(&chunk));
        out.freeze()
    }
}

// SAFETY: `chunk_mut` and `advance_mut` delegate to the head buffer unchanged. Apart from them, the head
// buffer only grows through its own safe methods.
unsafe impl<F> BufMut for Rope<F> {
    fn remaining_mut(&self) -> usize {
        usize::MAX - self.len()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller upholds the contract of `BytesMut` for the chunk returned by `chunk_mut`, which
        // belongs to the head buffer.
        unsafe { self.head.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.head.chunk_mut()
    }

    fn put_slice(&mut self, slice: &[u8]) {
        if let Some(segment) = self.take_segment(slice) {
            self.spliced += slice.len();
            self.splices.push(Splice { at: self.head.len(), segment });
            return;
        }
        self.head.extend_from_slice(slice);
    }
}

/// kafka-protocol seeks only in record batches, which are never encoded into a rope. Positions refer to the
/// head buffer alone, so even a seek cannot write outside it.
impl<F> ByteBufMut for Rope<F> {
    fn offset(&self) -> usize {
        self.head.len()
    }

    fn seek(&mut self, offset: usize) {
        self.head.resize(offset, 0);
    }

    fn range(&mut self, range: Range<usize>) -> &mut [u8] {
        self.head.get_mut(range).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use crate::messages::{FetchResponse, TopicName};
    use proptest::prelude::*;

    const HEAD: ResponseHead = ResponseHead { correlation_id: 9, flexible: true };

    fn response(records: &[Bytes]) -> FetchResponse {
        let partitions = records
            .iter()
            .enumerate()
            .map(|(index, records)| {
                PartitionData::default()
                    .with_partition_index(index as i32)
                    .with_records(Some(records.clone()))
            })
            .collect();
        FetchResponse::default().with_responses(vec![
            FetchableTopicResponse::default()
                .with_topic(TopicName("t".into()))
                .with_partitions(partitions),
        ])
    }

    fn flat(message: &FetchResponse, version: i16) -> Vec<u8> {
        let mut body = BytesMut::new();
        message.encode(&mut body, version).expect("encodable");
        let mut out = Vec::new();
        out.put_i32((HEAD.size() + body.len()) as i32);
        HEAD.put(&mut out);
        out.extend_from_slice(&body);
        out
    }

    proptest! {
        #[test]
        fn a_rope_equals_the_contiguous_encoding(
            sizes in prop::collection::vec(0usize..5_000, 0..8),
            version in 4i16..=12,
            shuffle in any::<bool>(),
        ) {
            let block = Bytes::from((0..10_000u32).map(|n| n as u8).collect::<Vec<_>>());
            let records: Vec<Bytes> =
                sizes.iter().enumerate().map(|(n, size)| block.slice(n..n + size)).collect();
            let message = response(&records);
            let mut rope = Rope::<Infallible>::new();
            if shuffle {
                records.iter().rev().for_each(|bytes| rope.register_bytes(bytes));
            } else {
                records.iter().for_each(|bytes| rope.register_bytes(bytes));
            }
            let encoded = rope.encode(HEAD, &message, version).expect("encodable");
            let kept = sizes.iter().filter(|size| **size >= ZERO_COPY_BYTES_MIN).count();
            prop_assert!(encoded.segments.len() <= 2 * kept + 1);
            let by_reference = encoded
                .segments
                .iter()
                .filter(|segment| matches!(segment, Segment::Bytes(bytes)
                    if block.as_ptr_range().contains(&bytes.as_ptr())))
                .count();
            prop_assert_eq!(by_reference, kept);
            prop_assert_eq!(&encoded.into_contiguous()[..], &flat(&message, version)[..]);
        }
    }

    #[test]
    fn file_ranges_take_the_position_of_their_bytes() {
        let sizes = [3_000, 0, 3_000, 10];
        let mut rope = Rope::new();
        let records: Vec<Bytes> =
            sizes.iter().enumerate().map(|(file, len)| rope.register_file(file, *len)).collect();
        let message = response(&records);
        let encoded = rope.encode(HEAD, &message, 12).expect("encodable");
        assert_eq!(encoded.len, flat(&message, 12).len());
        let files: Vec<(usize, usize)> = encoded
            .segments
            .iter()
            .filter_map(|segment| match segment {
                Segment::File { range, len } => Some((*range, *len)),
                Segment::Bytes(_) => None,
            })
            .collect();
        assert_eq!(files, [(0, 3_000), (2, 3_000), (3, 10)]);
        let mut out = Vec::new();
        for segment in &encoded.segments {
            match segment {
                Segment::Bytes(bytes) => out.extend_from_slice(bytes),
                Segment::File { len, .. } => out.resize(out.len() + len, 0),
            }
        }
        assert_eq!(out, flat(&message, 12));
        assert!(encoded.into_bytes().is_none());
    }

    fn files_of(encoded: &EncodedResponse<usize>) -> Vec<usize> {
        let files = encoded.segments.iter().filter_map(|segment| match segment {
            Segment::File { range, .. } => Some(*range),
            Segment::Bytes(_) => None,
        });
        files.collect()
    }

    proptest! {
        #[test]
        fn file_ranges_of_one_length_follow_their_placeholders_in_any_order(
            order in Just((0..6usize).collect::<Vec<_>>()).prop_shuffle(),
            len in prop::sample::select(vec![1, 700, 3_000, PLACEHOLDERS_LEN - 2]),
        ) {
            let mut rope = Rope::new();
            let made: Vec<Bytes> = (0..6).map(|file| rope.register_file(file, len)).collect();
            let records: Vec<Bytes> = order.iter().map(|file| made[*file].clone()).collect();
            let encoded = rope.encode(HEAD, &response(&records), 12).expect("encodable");
            prop_assert_eq!(files_of(&encoded), order);
        }
    }

    #[test]
    fn a_placeholder_that_is_left_out_repeated_cut_or_foreign_fails_the_encoding() {
        for len in [10, 3_000] {
            let encode = |arrange: fn(Bytes, Bytes) -> Vec<Bytes>| {
                let mut rope = Rope::new();
                let (first, second) = (rope.register_file(0, len), rope.register_file(1, len));
                rope.encode(HEAD, &response(&arrange(first, second)), 12).err()
            };
            let wrong = |unused, unknown| Some(EncodeError::Placeholders { unused, unknown });
            assert_eq!(encode(|first, second| vec![second, first]), None);
            assert_eq!(encode(|_, second| vec![second]), wrong(1, 0));
            assert_eq!(encode(|first, second| vec![first.clone(), second, first]), wrong(0, 1));
            assert_eq!(encode(|first, second| vec![first, second.slice(..5)]), wrong(1, 1));
            let foreign = Rope::new().register_file(0, len);
            let encoded = Rope::<usize>::new().encode(HEAD, &response(&[foreign]), 12);
            assert_eq!(encoded.err(), wrong(0, 1));
        }
    }

    #[test]
    fn an_unknown_version_is_an_error() {
        let message = FetchResponse::default().with_error_code(7);
        let encoded = Rope::<Infallible>::new().encode(HEAD, &message, 99);
        assert!(matches!(encoded, Err(EncodeError::Message { version: 99, .. })));
    }

    #[test]
    fn small_writes_go_to_the_head_buffer() {
        let mut rope = Rope::<Infallible>::new();
        rope.put_bytes(0, 4);
        rope.put(&b"abc"[..]);
        rope.put_i32(7);
        assert_eq!(
            &rope.finish().expect("small").into_contiguous()[..],
            b"\0\0\0\x07abc\0\0\0\x07"
        );
    }
}
