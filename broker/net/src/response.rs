//! Encodes a response frame as segments of memory and file ranges.
//!
//! Stored records are referenced instead of copied. This module does not write to sockets.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use ottla_platform::host::{BlockingTaskFailed, Host};
use ottla_protocol::frame::ResponseHead;
use ottla_protocol::rope::{self, EncodeError, Rope};
use ottla_replication::dir_handle::LogDirHandle;
use ottla_storage::LogSlice;
use ottla_storage::fs::File;

use super::encoded_items::EncodedItems;
use super::response_memory::HeldBytes;

/// The size limit of one file read. Linux does not preempt even a low-priority thread while it copies large
/// pages from the page cache, so an 8 MiB read delays clients by milliseconds.
const READ_MAX: usize = 64 << 10;

/// Slices up to this length are copied between the encoded fields: cheaper than a segment each.
const COPIED_MAX: usize = 1024;
const SMALL_MAX: usize = 16 * 1024;

/// A part of a response.
#[derive(Clone, Debug)]
pub enum Segment {
    Bytes(Bytes),
    /// Read errors are reported to `home`.
    File {
        file: Arc<dyn File>,
        position: u64,
        len: u32,
        home: Option<LogDirHandle>,
    },
}

/// The stored records of one partition in a response.
#[derive(Debug)]
struct PartitionSlices {
    slices: Vec<LogSlice>,
    home: Option<LogDirHandle>,
}

/// The stored records of one response. Encoding fails unless the message contains each placeholder exactly
/// once.
#[derive(Debug, Default)]
pub struct StoredRecords {
    rope: Rope<PartitionSlices>,
    len: usize,
    /// In place of records.
    items: Option<Box<EncodedItems>>,
}

impl From<EncodedItems> for StoredRecords {
    fn from(items: EncodedItems) -> Self {
        Self { items: Some(Box::new(items)), ..Self::default() }
    }
}

impl StoredRecords {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Stored bytes in the response.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Adds slices and returns their placeholder for the message. `home` is the log directory of the file
    /// ranges among them.
    pub fn attach(&mut self, slices: Vec<LogSlice>, home: Option<LogDirHandle>) -> Bytes {
        let len: usize = slices.iter().map(LogSlice::len).sum();
        self.len += len;
        match slices.as_slice() {
            [LogSlice::Memory(bytes)] if len <= COPIED_MAX => bytes.clone(),
            _ => self.rope.register_file(PartitionSlices { slices, home }, len),
        }
    }
}

/// A whole response frame.
#[derive(Debug)]
pub struct ResponseFrame {
    segments: Vec<Segment>,
    len: usize,
    memory: HeldBytes,
    /// The API key and the first error code, which is 0 if there is none or it is unknown.
    pub error: (i16, i16),
}

impl ResponseFrame {
    pub fn encode<R: Encodable + HeaderVersion>(
        response: &R,
        version: i16,
        correlation_id: i32,
        records: StoredRecords,
    ) -> Result<Self, EncodeError> {
        let head = ResponseHead { correlation_id, flexible: R::header_version(version) >= 1 };
        let frame = Self::from_encoded(records.rope.encode(head, response, version)?);
        match records.items {
            None => Ok(frame),
            Some(items) => frame.with_items(*items, head),
        }
    }

    fn with_items(self, items: EncodedItems, head: ResponseHead) -> Result<Self, EncodeError> {
        let parts = items.insert_into(self.to_bytes(), head)?;
        let len = parts.iter().map(Bytes::len).sum();
        let segments = parts.into_iter().map(Segment::Bytes).collect();
        Ok(Self { segments, len, memory: HeldBytes { total: len, cached: 0 }, error: (0, 0) })
    }

    /// The part of [`Self::encode`] that need not be compiled for each API.
    fn from_encoded(encoded: rope::EncodedResponse<PartitionSlices>) -> Self {
        let mut segments = Vec::with_capacity(encoded.segments.len());
        let mut memory = HeldBytes::default();
        for segment in encoded.segments {
            match segment {
                rope::Segment::Bytes(bytes) => {
                    memory.total += bytes.len();
                    segments.push(Segment::Bytes(bytes));
                }
                rope::Segment::File { range, .. } => {
                    let PartitionSlices { slices, home } = range;
                    let cached = slices.iter().filter(|slice| matches!(slice, LogSlice::Memory(_)));
                    memory.cached += cached.map(LogSlice::len).sum::<usize>();
                    segments.extend(
                        slices.into_iter().map(|slice| slice_to_segment(slice, home.as_ref())),
                    );
                }
            }
        }
        memory.total += memory.cached + size_of_val(&*segments);
        Self { segments, len: encoded.len, memory, error: (0, 0) }
    }

    /// A frame that another broker encoded.
    pub fn from_bytes(frame: Bytes) -> Self {
        let memory = HeldBytes { total: frame.len(), cached: 0 };
        Self { memory, len: frame.len(), segments: vec![Segment::Bytes(frame)], error: (0, 0) }
    }

    /// Whether copying the frame may wait for a disk or take long, and so must not run on a thread that
    /// serves clients.
    #[must_use]
    pub const fn is_large(&self) -> bool {
        self.len > SMALL_MAX
    }

    /// Copies the frame into one buffer. Blocks on disk reads.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.len);
        self.copy_to(&mut bytes);
        bytes.freeze()
    }

    /// Like `to_bytes`, but reads a large frame on a blocking thread.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn into_bytes(self, host: &Host) -> Result<Bytes, BlockingTaskFailed> {
        if self.is_large() {
            host.run_blocking(move || self.to_bytes()).await
        } else {
            Ok(self.to_bytes())
        }
    }

    /// Appends the frame's bytes. Blocks on disk reads.
    pub fn copy_to(&self, to: &mut BytesMut) {
        for segment in &self.segments {
            match segment {
                Segment::Bytes(bytes) => to.extend_from_slice(bytes),
                Segment::File { file, position, len, .. } => {
                    let at = to.len();
                    to.resize(at + *len as usize, 0);
                    let chunks = to[at..].chunks_mut(READ_MAX);
                    let read = chunks
                        .zip((*position..).step_by(READ_MAX))
                        .try_for_each(|(chunk, from)| file.read_exact_at(chunk, from));
                    if let Err(error) = read {
                        tracing::error!(%error, "cannot read stored records; the response is truncated");
                        to.truncate(at);
                    }
                }
            }
        }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes of all segments.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub const fn memory(&self) -> HeldBytes {
        self.memory
    }

    pub fn into_segments(self) -> Vec<Segment> {
        self.segments
    }
}

fn slice_to_segment(slice: LogSlice, home: Option<&LogDirHandle>) -> Segment {
    match slice {
        LogSlice::Memory(bytes) => Segment::Bytes(bytes),
        LogSlice::File { file, position, len } => {
            Segment::File { file, position, len, home: home.cloned() }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, IoSlice};

    use super::*;

    /// A file of this length in which each byte is its position modulo 251. Panics on large reads.
    #[derive(Debug)]
    struct PatternFile(u64);

    impl File for PatternFile {
        fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
            assert!(buf.len() <= 64 << 10, "a read of {} bytes", buf.len());
            let filled = buf.iter_mut().zip(position..self.0);
            Ok(filled.map(|(byte, at)| *byte = (at % 251) as u8).count())
        }

        fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(self.0)
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_large_range_is_read_in_chunks_and_omitted_on_error() {
        let copied = |file_bytes: u64| {
            let file = Arc::new(PatternFile(file_bytes));
            let range = Segment::File { file, position: 7, len: 200_000, home: None };
            let segments = vec![Segment::Bytes(Bytes::from_static(b"head")), range];
            ResponseFrame { segments, len: 200_004, memory: HeldBytes::default(), error: (0, 0) }
                .to_bytes()
        };
        let stored = (7..200_007_u64).map(|at| (at % 251) as u8);
        assert!(copied(300_000).into_iter().eq(b"head".iter().copied().chain(stored)));
        assert_eq!(copied(100_000), &b"head"[..]);
    }
}
