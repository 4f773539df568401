//! A cursor that reads varints and length-prefixed bytes from a slice of records.
//!
//! The cursor does not copy or allocate. Invariant: it never moves past the end of the slice.

use crate::varint::{unzigzag32, unzigzag64};

/// Why the payload of a batch cannot be parsed as the records that its header declares.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MalformedRecord {
    #[error("the records end before the batch's count is reached")]
    Truncated,
    #[error("an integer in a record has too many bytes")]
    Overlong,
    #[error("a record declares {declared} bytes but has {actual}")]
    Size { declared: i32, actual: usize },
    #[error("a record cannot have {0} headers")]
    HeaderCount(i32),
    #[error("a header's key cannot have {0} bytes")]
    HeaderKey(i32),
    #[error("bytes are left after the last record")]
    Trailing,
    #[error("a batch cannot have {0} records")]
    RecordCount(i32),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor<'a> {
    rest: &'a [u8],
}

// The release build ignores a plain `#[inline]` here, and a call costs more than reading a field.
impl<'a> Cursor<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(super) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline(always)]
    pub(super) fn byte(&mut self) -> Result<u8, MalformedRecord> {
        let (&byte, rest) = self.rest.split_first().ok_or(MalformedRecord::Truncated)?;
        self.rest = rest;
        Ok(byte)
    }

    #[inline(always)]
    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], MalformedRecord> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(MalformedRecord::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub(super) fn varint(&mut self) -> Result<i32, MalformedRecord> {
        // Most integers of a record take one byte.
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag32(u32::from(first)));
        }
        let mut value = u32::from(first & 0x7f);
        for shift in [7, 14, 21, 28] {
            let byte = self.byte()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(unzigzag32(value));
            }
        }
        Err(MalformedRecord::Overlong)
    }

    #[inline(always)]
    pub(super) fn varlong(&mut self) -> Result<i64, MalformedRecord> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag64(u64::from(first)));
        }
        let mut value = u64::from(first & 0x7f);
        for index in 1..10 {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(unzigzag64(value));
            }
        }
        Err(MalformedRecord::Overlong)
    }

    /// Reads length-prefixed bytes. As in Kafka, any negative length means null.
    #[inline(always)]
    pub(super) fn nullable_bytes(&mut self) -> Result<Option<&'a [u8]>, MalformedRecord> {
        match usize::try_from(self.varint()?) {
            Ok(len) => self.take(len).map(Some),
            Err(_) => Ok(None),
        }
    }
}
