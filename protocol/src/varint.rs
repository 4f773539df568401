//! Encodes and decodes varints, which `bytes::Buf` lacks, and converts to and from zigzag.
//!
//! Records and the guard decode their own, for speed and to report positions. Invariant: `len_*` returns
//! exactly the number of bytes that `put_*` writes.

use bytes::{Buf, TryGetError};

/// The longest varint of a 32-bit number.
pub const INT_BYTES_MAX: u32 = 5;
/// The longest varint of a 64-bit number.
pub const LONG_BYTES_MAX: u32 = 10;

/// Why a varint cannot be read.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum VarintError {
    #[error(transparent)]
    Truncated(#[from] TryGetError),
    /// Has the value of the bytes within the limit.
    #[error("a varint has too many bytes")]
    Overlong(u64),
}

/// Reads an unsigned varint.
///
/// # Errors
/// The input ends early, or the varint has more than `bytes_max` bytes or 64 bits.
#[inline]
pub fn get_unsigned(input: &mut impl Buf, bytes_max: u32) -> Result<u64, VarintError> {
    let mut value = 0;
    for index in 0..bytes_max {
        let byte = input.try_get_u8()?;
        if index == LONG_BYTES_MAX - 1 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(VarintError::Overlong(value))
}

#[inline]
pub(crate) const fn unzigzag32(value: u32) -> i32 {
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

#[inline]
pub const fn unzigzag64(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[inline]
const fn zigzag32(value: i32) -> u32 {
    ((value << 1) ^ (value >> 31)) as u32
}

#[inline]
pub const fn zigzag64(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[inline]
pub fn put_unsigned(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(crate) fn put_signed(out: &mut Vec<u8>, value: i32) {
    put_unsigned(out, zigzag32(value).into());
}

pub(crate) fn put_signed64(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, zigzag64(value));
}

const fn len_unsigned64(value: u64) -> usize {
    // Each byte holds seven bits. Zero takes one byte.
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

/// How many bytes [`put_signed`] writes.
pub(crate) const fn len_signed(value: i32) -> usize {
    len_unsigned64(zigzag32(value) as u64)
}

/// How many bytes [`put_signed64`] writes.
pub(crate) const fn len_signed64(value: i64) -> usize {
    len_unsigned64(zigzag64(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_is_read_up_to_its_limit() {
        let read = |mut bytes: &[u8], bytes_max| get_unsigned(&mut bytes, bytes_max);
        assert_eq!(read(&[0x81, 1, 9], 2), Ok(129));
        assert_eq!(read(&[0x81, 0x81, 0], 2), Err(VarintError::Overlong(129)));
        assert!(matches!(read(&[0x81], 2), Err(VarintError::Truncated(_))));
        let ending_in = |last| read(&[&[0xff; 9][..], &[last]].concat(), LONG_BYTES_MAX);
        assert_eq!(ending_in(1), Ok(u64::MAX));
        assert_eq!(ending_in(2), Err(VarintError::Overlong(u64::MAX >> 1)));
    }

    #[test]
    fn signed_lengths_are_right() {
        for value in [0, -1, 1, 63, 64, -64, -65, i32::MIN, i32::MAX] {
            let mut out = Vec::new();
            put_signed(&mut out, value);
            assert_eq!(out.len(), len_signed(value));
            assert_eq!(unzigzag32(zigzag32(value)), value);
        }
        for value in [0, -1, i64::MIN, i64::MAX, 1 << 40] {
            let mut out = Vec::new();
            put_signed64(&mut out, value);
            assert_eq!(out.len(), len_signed64(value));
            assert_eq!(unzigzag64(zigzag64(value)), value);
        }
    }
}
