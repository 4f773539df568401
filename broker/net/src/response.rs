//! A response as it goes to the socket: segments of memory and of files.
//!
//! Owns: frames made of encoded fields and of stored bytes that are sent where they lie. Never: writes
//! to a socket.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use ottla_platform::host::{Host, Unfinished};
use ottla_protocol::frame::ResponseHead;
use ottla_protocol::rope::{self, EncodeError, Rope};
use ottla_replication::home::Home;
use ottla_storage::LogSlice;
use ottla_storage::fs::File;

/// Of one read of a file. Linux lets no other thread have the core while it copies large pages of the cache,
/// however low the reader ranks: a read of 8 MiB keeps clients waiting for milliseconds.
const READ_MAX: usize = 64 << 10;

/// Slices up to this length are copied between the encoded fields: cheaper than a segment each.
const COPIED_MAX: usize = 1024;
const SHORT_MAX: usize = 16 * 1024;

/// A part of a response.
#[derive(Clone, Debug)]
pub enum Segment {
    Bytes(Bytes),
    /// `home` is told when the file cannot be read.
    File {
        file: Arc<dyn File>,
        position: u64,
        len: u32,
        home: Option<Home>,
    },
}

/// What is stored of one partition and goes into a response.
#[derive(Debug)]
struct Stored {
    slices: Vec<LogSlice>,
    home: Option<Home>,
}

/// The stored bytes of one response. Encoding fails unless its fields carry each of them once.
#[derive(Debug, Default)]
pub struct Bulk {
    rope: Rope<Stored>,
    len: usize,
}

impl Bulk {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Stored bytes in the response.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Takes slices over and gives the value that stands for them in the message. `home` is where
    /// those lie that are ranges of files.
    pub fn keep(&mut self, slices: Vec<LogSlice>, home: Option<Home>) -> Bytes {
        let len: usize = slices.iter().map(LogSlice::len).sum();
        self.len += len;
        match slices.as_slice() {
            [LogSlice::Memory(bytes)] if len <= COPIED_MAX => bytes.clone(),
            _ => self.rope.keep_file(Stored { slices, home }, len),
        }
    }
}

/// A whole response frame.
#[derive(Debug)]
pub struct ResponseFrame {
    segments: Vec<Segment>,
    len: usize,
}

impl ResponseFrame {
    pub fn encode<R: Encodable + HeaderVersion>(
        response: &R,
        version: i16,
        correlation_id: i32,
        bulk: Bulk,
    ) -> Result<Self, EncodeError> {
        let head = ResponseHead { correlation_id, flexible: R::header_version(version) >= 1 };
        let encoded = bulk.rope.encode(head, response, version)?;
        let mut segments = Vec::with_capacity(encoded.segments.len());
        for segment in encoded.segments {
            match segment {
                rope::Segment::Bytes(bytes) => segments.push(Segment::Bytes(bytes)),
                rope::Segment::File { range, .. } => {
                    let Stored { slices, home } = range;
                    segments.extend(slices.into_iter().map(|slice| of_slice(slice, home.as_ref())));
                }
            }
        }
        Ok(Self { segments, len: encoded.len })
    }

    /// A frame that another broker encoded.
    pub fn of_bytes(frame: Bytes) -> Self {
        Self { len: frame.len(), segments: vec![Segment::Bytes(frame)] }
    }

    /// Whether it may have records that are yet to come from a disk, or takes long to copy: the threads that
    /// serve clients do not wait for that.
    #[must_use]
    pub const fn is_long(&self) -> bool {
        self.len > SHORT_MAX
    }

    /// The frame in one piece. Waits for the disk.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.len);
        self.copy_to(&mut bytes);
        bytes.freeze()
    }

    /// The same; a long one is read where that holds up nobody.
    ///
    /// # Errors
    /// The broker stops.
    pub async fn into_bytes(self, host: &Host) -> Result<Bytes, Unfinished> {
        if self.is_long() {
            host.on_disk(move || self.to_bytes()).await
        } else {
            Ok(self.to_bytes())
        }
    }

    /// Appends the frame's bytes. Waits for the disk.
    pub fn copy_to(&self, to: &mut BytesMut) {
        for segment in &self.segments {
            match segment {
                Segment::Bytes(bytes) => to.extend_from_slice(bytes),
                Segment::File { file, position, len, .. } => {
                    let at = to.len();
                    to.resize(at + *len as usize, 0);
                    let pieces = to[at..].chunks_mut(READ_MAX);
                    let read = pieces
                        .zip((*position..).step_by(READ_MAX))
                        .try_for_each(|(piece, from)| file.read_exact_at(piece, from));
                    if let Err(error) = read {
                        tracing::error!(%error, "an answer is cut short");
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

    pub fn into_segments(self) -> Vec<Segment> {
        self.segments
    }
}

fn of_slice(slice: LogSlice, home: Option<&Home>) -> Segment {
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

    /// So many bytes, each its position modulo 251. It refuses long reads.
    #[derive(Debug)]
    struct Counting(u64);

    impl File for Counting {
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
    fn a_long_range_is_read_in_pieces_and_whole_or_not_at_all() {
        let copied = |file_bytes: u64| {
            let file = Arc::new(Counting(file_bytes));
            let range = Segment::File { file, position: 7, len: 200_000, home: None };
            let segments = vec![Segment::Bytes(Bytes::from_static(b"head")), range];
            ResponseFrame { segments, len: 200_004 }.to_bytes()
        };
        let stored = (7..200_007_u64).map(|at| (at % 251) as u8);
        assert!(copied(300_000).into_iter().eq(b"head".iter().copied().chain(stored)));
        assert_eq!(copied(100_000), &b"head"[..]);
    }
}
