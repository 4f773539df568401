//! Reads and writes the fields of coordinator records in Kafka's plain and flexible encodings.
//!
//! Covers integers, strings, arrays and tagged fields, but no record layouts. Bytes from the log are
//! untrusted: every length is checked, and malformed input is an error, not a panic.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_protocol::varint::{self, VarintError};
use thiserror::Error;

/// Why a record of a coordinator cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RecordError {
    #[error("a coordinator record is truncated in {field}")]
    Truncated { field: &'static str },
    #[error("invalid length {length} of {field} in a coordinator record")]
    Length { field: &'static str, length: i64 },
    #[error("{field} in a coordinator's record is not UTF-8")]
    NotText { field: &'static str },
    #[error(
        "value version {version} of a {kind} record is newer than this broker reads; start the \
         version that wrote it"
    )]
    Version { kind: &'static str, version: i16 },
    #[error("{field} in a coordinator's record is null")]
    Null { field: &'static str },
    #[error("{value} is not a valid {field}")]
    Unknown { field: &'static str, value: i64 },
}

/// Writes a string, truncated to the maximum length so that the record stays readable. Truncation should
/// never happen: `JoinRequest::check` and the protocol's string limit bound every name.
pub fn put_text(out: &mut BytesMut, text: &str) {
    let mut end = text.len().min(i16::MAX as usize);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    debug_assert_eq!(end, text.len(), "a name too long for a record");
    out.put_i16(i16::try_from(end).unwrap_or(i16::MAX));
    out.put_slice(&text.as_bytes()[..end]);
}

pub fn put_optional_text(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => out.put_i16(-1),
    }
}

pub fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_i32(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
    out.put_slice(bytes);
}

pub fn put_varint(out: &mut BytesMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

pub fn put_compact_text(out: &mut BytesMut, text: &str) {
    put_varint(out, text.len() + 1);
    out.put_slice(text.as_bytes());
}

pub fn put_compact_optional_text(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_compact_text(out, text),
        None => out.put_u8(0),
    }
}

/// A cursor over the unread bytes of a key or value.
#[derive(Debug)]
pub struct FieldReader<'a> {
    rest: &'a [u8],
    version: i16,
    flexible: bool,
}

impl<'a> FieldReader<'a> {
    /// Reads a key, which starts with its type and has no version.
    pub const fn plain(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, version: 0, flexible: false }
    }

    /// Reads part of a value in the flexible encoding.
    pub const fn flexible(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, version: 0, flexible: true }
    }

    /// Reads a value, which starts with its version.
    pub fn versioned(
        bytes: &'a [u8],
        kind: &'static str,
        max: i16,
        first_flexible: i16,
    ) -> Result<Self, RecordError> {
        let mut fields = Self::plain(bytes);
        fields.version = fields.i16("value version")?;
        fields.flexible = fields.version >= first_flexible;
        if (0..=max).contains(&fields.version) {
            Ok(fields)
        } else {
            Err(RecordError::Version { kind, version: fields.version })
        }
    }

    pub const fn version(&self) -> i16 {
        self.version
    }

    pub fn i8(&mut self, field: &'static str) -> Result<i8, RecordError> {
        self.rest.try_get_i8().map_err(|_| RecordError::Truncated { field })
    }

    pub fn i16(&mut self, field: &'static str) -> Result<i16, RecordError> {
        self.rest.try_get_i16().map_err(|_| RecordError::Truncated { field })
    }

    pub fn i32(&mut self, field: &'static str) -> Result<i32, RecordError> {
        self.rest.try_get_i32().map_err(|_| RecordError::Truncated { field })
    }

    pub fn i64(&mut self, field: &'static str) -> Result<i64, RecordError> {
        self.rest.try_get_i64().map_err(|_| RecordError::Truncated { field })
    }

    pub fn varint(&mut self, field: &'static str) -> Result<i64, RecordError> {
        match varint::get_unsigned(&mut self.rest, varint::INT_BYTES_MAX) {
            Ok(value) => Ok(value as i64),
            Err(VarintError::Truncated(_)) => Err(RecordError::Truncated { field }),
            Err(VarintError::Overlong(value)) => {
                Err(RecordError::Length { field, length: value as i64 })
            }
        }
    }

    pub fn take(&mut self, field: &'static str, length: i64) -> Result<&'a [u8], RecordError> {
        let size = usize::try_from(length).map_err(|_| RecordError::Length { field, length })?;
        self.rest.split_off(..size).ok_or(RecordError::Truncated { field })
    }

    pub fn optional_text(&mut self, field: &'static str) -> Result<Option<Arc<str>>, RecordError> {
        let length =
            if self.flexible { self.varint(field)? - 1 } else { i64::from(self.i16(field)?) };
        if length == -1 {
            return Ok(None);
        }
        let bytes = self.take(field, length)?;
        let text = std::str::from_utf8(bytes).map_err(|_| RecordError::NotText { field })?;
        Ok(Some(text.into()))
    }

    pub fn text(&mut self, field: &'static str) -> Result<Arc<str>, RecordError> {
        self.optional_text(field)?.ok_or(RecordError::Null { field })
    }

    pub fn bytes(&mut self, field: &'static str) -> Result<Bytes, RecordError> {
        let length =
            if self.flexible { self.varint(field)? - 1 } else { i64::from(self.i32(field)?) };
        self.take(field, length).map(Bytes::copy_from_slice)
    }

    /// Reads the length of an array whose elements take at least eight bytes each.
    pub fn count(&mut self, field: &'static str) -> Result<usize, RecordError> {
        self.count_of(field, 8)
    }

    /// Reads the length of an array whose elements take at least `size` bytes each.
    pub fn count_of(&mut self, field: &'static str, size: usize) -> Result<usize, RecordError> {
        let count = self.optional_count_of(field, size)?;
        count.ok_or(RecordError::Length { field, length: -1 })
    }

    /// Like [`Self::count_of`], but returns `None` for a null array.
    pub fn optional_count_of(
        &mut self,
        field: &'static str,
        size: usize,
    ) -> Result<Option<usize>, RecordError> {
        let count =
            if self.flexible { self.varint(field)? - 1 } else { i64::from(self.i32(field)?) };
        match usize::try_from(count) {
            _ if count == -1 => Ok(None),
            Ok(fits) if fits <= self.rest.len() / size => Ok(Some(fits)),
            _ => Err(RecordError::Length { field, length: count }),
        }
    }

    pub fn tags(&mut self, mut field: impl FnMut(i64, &[u8])) -> Result<(), RecordError> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.varint("tagged fields")? {
            let tag = self.varint("tag")?;
            let size = self.varint("tag size")?;
            field(tag, self.take("tagged field", size)?);
        }
        Ok(())
    }
}
