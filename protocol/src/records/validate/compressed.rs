//! Validates the records of a compressed batch while streaming them from the decoder through one small
//! buffer.
//!
//! Keys, values and headers are skipped, not retained. Invariant: memory use does not depend on the batch's
//! decompressed size.

use super::summary::{RecordSummary, read_summary};
use super::{CheckedRecords, RecordChecker, ValidationRules, check_record_size};
use crate::model::Timestamp;
use crate::records::codec::Codec;
use crate::records::cursor::Cursor;
use crate::records::decompress::Decompressor;
use crate::records::header::BatchHeader;
use crate::varint::{unzigzag32, unzigzag64};

use super::{DecompressError, MalformedRecord, ValidationError};

const BUFFER_BYTES: usize = 16 * 1024;

pub(super) fn check_compressed(
    codec: Codec,
    header: &BatchHeader,
    payload: &[u8],
    rules: &ValidationRules,
    now: Timestamp,
) -> Result<CheckedRecords, ValidationError> {
    let mut checker = RecordChecker::new(header, rules, now);
    let mut stream = RecordStream {
        decompressor: Decompressor::new(codec, payload, rules.decompressed_bytes_max)?,
        buffer: [0; BUFFER_BYTES],
        position: 0,
        filled: 0,
        consumed: 0,
    };
    for _ in 0..header.records_count {
        checker.on_record(&stream.next_record(rules)?);
    }
    if stream.fill()? {
        return Err(MalformedRecord::Trailing.into());
    }
    checker.finish()
}

struct RecordStream<'a> {
    decompressor: Decompressor<'a>,
    buffer: [u8; BUFFER_BYTES],
    position: usize,
    filled: usize,
    /// The number of decompressed bytes consumed so far.
    consumed: u64,
}

impl RecordStream<'_> {
    /// Reads the next record: in one step if it is fully buffered, otherwise byte by byte.
    fn next_record(&mut self, rules: &ValidationRules) -> Result<RecordSummary, ValidationError> {
        let buffered = self.buffer.get(self.position..self.filled).unwrap_or_default();
        let mut cursor = Cursor::new(buffered);
        match read_summary(&mut cursor) {
            Ok(record) => {
                check_record_size(record.size, rules)?;
                let consumed = buffered.len() - cursor.rest().len();
                self.position += consumed;
                self.consumed += consumed as u64;
                Ok(record)
            }
            Err(MalformedRecord::Truncated) => self.next_split_record(rules),
            Err(error) => Err(error.into()),
        }
    }

    fn next_split_record(
        &mut self,
        rules: &ValidationRules,
    ) -> Result<RecordSummary, ValidationError> {
        let declared = self.varint()?;
        // Check the size before decompressing the record.
        let size = usize::try_from(declared).unwrap_or_default();
        check_record_size(size, rules)?;
        let start = self.consumed;
        self.byte()?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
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
        Ok(RecordSummary { size, timestamp_delta, offset_delta, has_key })
    }

    /// Makes at least one byte available; `false` at the end.
    fn fill(&mut self) -> Result<bool, DecompressError> {
        if self.position < self.filled {
            return Ok(true);
        }
        self.position = 0;
        self.filled = self.decompressor.read_chunk(&mut self.buffer)?;
        Ok(self.filled > 0)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, ValidationError> {
        if self.position == self.filled && !self.fill()? {
            return Err(MalformedRecord::Truncated.into());
        }
        let byte = self.buffer.get(self.position).copied().unwrap_or_default();
        self.position += 1;
        self.consumed += 1;
        Ok(byte)
    }

    fn skip(&mut self, len: i32) -> Result<(), ValidationError> {
        let mut left = usize::try_from(len).unwrap_or(0);
        while left > 0 {
            if !self.fill()? {
                return Err(MalformedRecord::Truncated.into());
            }
            let step = left.min(self.filled - self.position);
            self.position += step;
            self.consumed += step as u64;
            left -= step;
        }
        Ok(())
    }

    /// Skips length-prefixed bytes. Returns `false` if they are null.
    fn skip_nullable(&mut self) -> Result<bool, ValidationError> {
        let len = self.varint()?;
        self.skip(len)?;
        Ok(len >= 0)
    }

    #[inline]
    fn varint(&mut self) -> Result<i32, ValidationError> {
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
    fn varlong(&mut self) -> Result<i64, ValidationError> {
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
