//! Reads the records of a batch while streaming them from the decoder through one small buffer.
//!
//! Keys, values and headers are skipped or passed on, not retained. Invariant: beyond the codec's window,
//! memory use does not depend on the batch's decompressed size.

use super::cursor::{Cursor, MalformedRecord};
use super::decompress::{DecompressError, Decompressor};
use super::summary::{RecordSummary, read_summary};
use crate::varint::{unzigzag32, unzigzag64};

const BUFFER_BYTES: usize = 16 * 1024;

#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    #[error("a record has {size} bytes, more than {max}")]
    RecordTooLarge { size: usize, max: usize },
}

pub(super) fn check_record_size(size: usize, max: usize) -> Result<(), StreamError> {
    if size > max { Err(StreamError::RecordTooLarge { size, max }) } else { Ok(()) }
}

pub(super) struct RecordStream<'a> {
    decompressor: Decompressor<'a>,
    buffer: [u8; BUFFER_BYTES],
    position: usize,
    filled: usize,
    /// The number of decompressed bytes consumed so far.
    consumed: u64,
}

impl<'a> RecordStream<'a> {
    #[inline]
    pub(super) fn new(decompressor: Decompressor<'a>) -> Self {
        Self { decompressor, buffer: [0; BUFFER_BYTES], position: 0, filled: 0, consumed: 0 }
    }

    /// Reads a record up to its key. Returns its timestamp delta, and the length of the rest.
    pub(super) fn next_head(&mut self) -> Result<(i64, usize), StreamError> {
        let size = usize::try_from(self.varint()?).unwrap_or_default();
        let start = self.consumed;
        self.byte()?;
        let timestamp_delta = self.varlong()?;
        self.varint()?;
        Ok((timestamp_delta, size.saturating_sub((self.consumed - start) as usize)))
    }

    /// Passes the next `len` bytes to `write`, in pieces.
    pub(super) fn copy(
        &mut self,
        mut len: usize,
        mut write: impl FnMut(&[u8]),
    ) -> Result<(), StreamError> {
        while len > 0 {
            if !self.fill()? {
                return Err(MalformedRecord::Truncated.into());
            }
            let step = len.min(self.filled - self.position);
            write(&self.buffer[self.position..self.position + step]);
            self.position += step;
            self.consumed += step as u64;
            len -= step;
        }
        Ok(())
    }

    /// Reads the next record: in one step if it is fully buffered, otherwise byte by byte.
    #[inline(always)]
    pub(super) fn next_record(&mut self, size_max: usize) -> Result<RecordSummary, StreamError> {
        let buffered = self.buffer.get(self.position..self.filled).unwrap_or_default();
        let mut cursor = Cursor::new(buffered);
        match read_summary(&mut cursor) {
            Ok(record) => {
                check_record_size(record.size, size_max)?;
                let consumed = buffered.len() - cursor.rest().len();
                self.position += consumed;
                self.consumed += consumed as u64;
                Ok(record)
            }
            Err(MalformedRecord::Truncated) => self.next_split_record(size_max),
            Err(error) => Err(error.into()),
        }
    }

    fn next_split_record(&mut self, size_max: usize) -> Result<RecordSummary, StreamError> {
        let declared = self.varint()?;
        // Check the size before decompressing the record.
        let size = usize::try_from(declared).unwrap_or_default();
        check_record_size(size, size_max)?;
        let start = self.consumed;
        self.byte()?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let tail = size.saturating_sub((self.consumed - start) as usize);
        let has_key = self.skip_nullable()?;
        self.skip_nullable()?;
        let headers = self.varint()?;
        if headers < 0 {
            return Err(MalformedRecord::HeaderCount(headers).into());
        }
        for _ in 0..headers {
            let len = self.varint()?;
            if len < 0 {
                return Err(MalformedRecord::HeaderKey(len).into());
            }
            self.skip(len)?;
            self.skip_nullable()?;
        }
        let actual = self.consumed - start;
        if u64::try_from(declared) != Ok(actual) {
            let actual = usize::try_from(actual).unwrap_or(usize::MAX);
            return Err(MalformedRecord::Size { declared, actual }.into());
        }
        Ok(RecordSummary { size, tail, timestamp_delta, offset_delta, has_key })
    }

    /// Makes at least one byte available; `false` at the end.
    pub(super) fn fill(&mut self) -> Result<bool, DecompressError> {
        if self.position < self.filled {
            return Ok(true);
        }
        self.position = 0;
        self.filled = self.decompressor.read_chunk(&mut self.buffer)?;
        Ok(self.filled > 0)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, StreamError> {
        if self.position == self.filled && !self.fill()? {
            return Err(MalformedRecord::Truncated.into());
        }
        let byte = self.buffer.get(self.position).copied().unwrap_or_default();
        self.position += 1;
        self.consumed += 1;
        Ok(byte)
    }

    fn skip(&mut self, len: i32) -> Result<(), StreamError> {
        self.copy(usize::try_from(len).unwrap_or(0), |_| {})
    }

    /// Skips length-prefixed bytes. Returns `false` if they are null.
    fn skip_nullable(&mut self) -> Result<bool, StreamError> {
        let len = self.varint()?;
        self.skip(len)?;
        Ok(len >= 0)
    }

    #[inline]
    fn varint(&mut self) -> Result<i32, StreamError> {
        let mut value = 0u32;
        for index in 0..5 {
            let byte = self.byte()?;
            value |= u32::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag32(value));
            }
        }
        Err(MalformedRecord::Overlong.into())
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, StreamError> {
        let mut value = 0u64;
        for index in 0..10 {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag64(value));
            }
        }
        Err(MalformedRecord::Overlong.into())
    }
}
