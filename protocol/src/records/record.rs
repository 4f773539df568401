//! Reads individual records and their headers, borrowed from the payload of a batch.
//!
//! This module does not copy keys or values, and does not decompress. Invariant: an iterator ends after its
//! first error.

use super::attributes::TimestampType;
use super::cursor::Cursor;
pub use super::cursor::MalformedRecord;
use super::header::BatchHeader;
use crate::model::{Offset, Timestamp};

/// One record. Key and value are slices of the payload it was read from.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// No bits are defined yet.
    pub attributes: i8,
    pub offset: Offset,
    /// The record's timestamp, or the batch's under LogAppendTime.
    pub timestamp: Timestamp,
    pub offset_delta: i32,
    pub timestamp_delta: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
    headers_count: i32,
    tail: &'a [u8],
}

impl<'a> Record<'a> {
    /// Iterates over the headers, parsing them lazily.
    #[must_use]
    pub const fn headers(&self) -> HeaderIter<'a> {
        HeaderIter { cursor: Cursor::new(self.headers), left: self.headers_count }
    }

    #[must_use]
    pub const fn headers_count(&self) -> i32 {
        self.headers_count
    }

    /// The encoded record from the key length on, which a builder can copy without parsing.
    pub(super) const fn tail(&self) -> &'a [u8] {
        self.tail
    }
}

/// The headers of a record: key and nullable value, as bytes. Keys are meant to be UTF-8, which
/// neither Kafka's broker nor this one checks.
#[derive(Clone, Debug)]
pub struct HeaderIter<'a> {
    cursor: Cursor<'a>,
    left: i32,
}

impl<'a> HeaderIter<'a> {
    fn read(&mut self) -> Result<(&'a [u8], Option<&'a [u8]>), MalformedRecord> {
        let len = self.cursor.varint()?;
        let len = usize::try_from(len).map_err(|_| MalformedRecord::HeaderKey(len))?;
        let key = self.cursor.take(len)?;
        Ok((key, self.cursor.nullable_bytes()?))
    }
}

impl<'a> Iterator for HeaderIter<'a> {
    type Item = Result<(&'a [u8], Option<&'a [u8]>), MalformedRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left <= 0 {
            return None;
        }
        self.left -= 1;
        let header = self.read();
        if header.is_err() {
            self.left = 0;
        }
        Some(header)
    }
}

/// Iterates over the records in a batch's decompressed payload.
#[derive(Clone, Debug)]
pub struct RecordIter<'a> {
    cursor: Cursor<'a>,
    base_offset: Offset,
    base_timestamp: Timestamp,
    append_time: Option<Timestamp>,
    left: i32,
    /// Whether the check for trailing bytes is still pending.
    end_unchecked: bool,
    invalid_count: Option<i32>,
}

impl<'a> RecordIter<'a> {
    /// `payload` is the data after the header, already decompressed.
    #[must_use]
    pub fn new(header: &BatchHeader, payload: &'a [u8]) -> Self {
        let count = header.records_count;
        Self {
            cursor: Cursor::new(payload),
            base_offset: header.base_offset,
            base_timestamp: header.base_timestamp,
            append_time: match header.attributes.timestamp_type() {
                TimestampType::CreateTime => None,
                TimestampType::LogAppendTime => Some(header.max_timestamp),
            },
            left: count.max(0),
            // Like Kafka, ignore the payload of a batch without records.
            end_unchecked: count > 0,
            invalid_count: (count < 0).then_some(count),
        }
    }

    #[inline(always)]
    fn read(&mut self) -> Result<Record<'a>, MalformedRecord> {
        let declared = self.cursor.varint()?;
        let Ok(len) = usize::try_from(declared) else {
            return Err(MalformedRecord::Size { declared, actual: 0 });
        };
        let mut body = Cursor::new(self.cursor.take(len)?);
        let attributes = body.byte()? as i8;
        let timestamp_delta = body.varlong()?;
        let offset_delta = body.varint()?;
        let tail = body.rest();
        let key = body.nullable_bytes()?;
        let value = body.nullable_bytes()?;
        let headers_count = body.varint()?;
        let headers = body.rest();
        // A header takes at least two bytes; Kafka's own bound is one.
        if headers_count < 0 || usize::try_from(headers_count).is_ok_and(|n| n > headers.len()) {
            return Err(MalformedRecord::HeaderCount(headers_count));
        }
        if headers_count == 0 && !headers.is_empty() {
            return Err(MalformedRecord::Size { declared, actual: len - headers.len() });
        }
        let created = Timestamp(self.base_timestamp.0.wrapping_add(timestamp_delta));
        Ok(Record {
            attributes,
            offset: Offset(self.base_offset.0.wrapping_add(i64::from(offset_delta))),
            timestamp: self.append_time.unwrap_or(created),
            offset_delta,
            timestamp_delta,
            key,
            value,
            headers,
            headers_count,
            tail,
        })
    }

    fn fail(&mut self, error: MalformedRecord) -> Option<Result<Record<'a>, MalformedRecord>> {
        self.left = 0;
        self.end_unchecked = false;
        Some(Err(error))
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, MalformedRecord>;

    // Inlined so that a loop computes only the fields that it uses.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            if let Some(count) = self.invalid_count.take() {
                return self.fail(MalformedRecord::RecordCount(count));
            }
            if self.end_unchecked && !self.cursor.rest().is_empty() {
                return self.fail(MalformedRecord::Trailing);
            }
            return None;
        }
        self.left -= 1;
        match self.read() {
            Ok(record) => Some(Ok(record)),
            Err(error) => self.fail(error),
        }
    }
}
