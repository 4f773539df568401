//! Encodes and decodes the primitives of flexible messages (compact lengths, strings, arrays and tagged
//! fields), for the messages that kafka-protocol lacks.
//!
//! A count is checked against the remaining bytes before memory is allocated for it. Invariant: `get_*` is
//! the inverse of `put_*`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use crate::model::Uuid;
use crate::varint;

pub(super) type Tags = BTreeMap<i32, Bytes>;

/// Declares the versions of a message that kafka-protocol has under the same name, but only up to version
/// `$known`.
macro_rules! newer_message {
    ($name:ident, $versions:expr, $known:expr) => {
        impl Message for $name {
            const VERSIONS: VersionRange = $versions;
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(_version: i16) -> i16 {
                kafka::$name::header_version($known)
            }
        }
    };
}
pub(super) use newer_message;

pub(super) fn put_varint(out: &mut impl ByteBufMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

pub(super) fn get_varint(buf: &mut impl ByteBuf) -> Result<u32> {
    Ok(varint::get_unsigned(buf, varint::INT_BYTES_MAX)? as u32)
}

/// Writes the length of a compact string or array. The encoding is the length plus one, because 0 means null.
pub(super) fn put_len(out: &mut impl ByteBufMut, len: usize) -> Result<()> {
    let len = u32::try_from(len).ok().and_then(|len| len.checked_add(1));
    put_varint(out, len.context("a string or array is too long for the protocol")?);
    Ok(())
}

pub(super) fn get_len(buf: &mut impl ByteBuf) -> Result<usize> {
    let len = get_varint(buf)?.checked_sub(1).context("a non-nullable array is null")?;
    Ok(usize::try_from(len)?)
}

pub(super) fn put_string(out: &mut impl ByteBufMut, text: &str) -> Result<()> {
    put_len(out, text.len())?;
    out.put_slice(text.as_bytes());
    Ok(())
}

pub(super) fn get_string(buf: &mut impl ByteBuf) -> Result<StrBytes> {
    let len = get_len(buf)?;
    Ok(StrBytes::from_utf8(buf.try_get_bytes(len)?)?)
}

pub(super) fn put_nullable_string(out: &mut impl ByteBufMut, text: Option<&str>) -> Result<()> {
    match text {
        Some(text) => put_string(out, text),
        None => {
            put_varint(out, 0);
            Ok(())
        }
    }
}

pub(super) fn get_nullable_string(buf: &mut impl ByteBuf) -> Result<Option<StrBytes>> {
    match get_varint(buf)?.checked_sub(1) {
        Some(len) => Ok(Some(StrBytes::from_utf8(buf.try_get_bytes(usize::try_from(len)?)?)?)),
        None => Ok(None),
    }
}

/// Reads the length of an array whose elements each take at least one byte.
pub(super) fn get_nullable_array_len(buf: &mut impl ByteBuf) -> Result<Option<usize>> {
    let Some(len) = get_varint(buf)?.checked_sub(1) else { return Ok(None) };
    let len = usize::try_from(len)?;
    ensure!(len <= buf.remaining(), "an array of {len} does not fit the bytes left");
    Ok(Some(len))
}

pub(super) fn get_array_len(buf: &mut impl ByteBuf) -> Result<usize> {
    get_nullable_array_len(buf)?.context("a non-nullable array is null")
}

/// Reads `len` items, where `len` was checked by [`get_array_len`]. The vector is allocated once, as the
/// guard's memory estimate assumes.
pub(super) fn get_items<B: ByteBuf, T>(
    buf: &mut B,
    len: usize,
    mut item: impl FnMut(&mut B) -> Result<T>,
) -> Result<Vec<T>> {
    let mut items = Vec::with_capacity(len.min(buf.remaining()));
    for _ in 0..len {
        items.push(item(buf)?);
    }
    Ok(items)
}

pub(super) fn get_uuid(buf: &mut impl ByteBuf) -> Result<Uuid> {
    let mut bytes = [0; 16];
    buf.try_copy_to_slice(&mut bytes)?;
    Ok(Uuid::from_bytes(bytes))
}

pub(super) fn put_array<T: Encodable>(
    out: &mut impl ByteBufMut,
    items: &[T],
    version: i16,
) -> Result<()> {
    put_len(out, items.len())?;
    items.iter().try_for_each(|item| item.encode(out, version))
}

pub(super) fn get_array<T: Decodable>(buf: &mut impl ByteBuf, version: i16) -> Result<Vec<T>> {
    let len = get_array_len(buf)?;
    get_items(buf, len, |buf| T::decode(buf, version))
}

pub(super) fn put_tags(out: &mut impl ByteBufMut, tags: &Tags) -> Result<()> {
    put_varint(out, u32::try_from(tags.len())?);
    for (tag, value) in tags {
        put_varint(out, u32::try_from(*tag)?);
        put_varint(out, u32::try_from(value.len())?);
        out.put_slice(value);
    }
    Ok(())
}

pub(super) fn get_tags(buf: &mut impl ByteBuf) -> Result<Tags> {
    let mut tags = Tags::new();
    for _ in 0..get_varint(buf)? {
        let tag = i32::try_from(get_varint(buf)?)?;
        let len = usize::try_from(get_varint(buf)?)?;
        tags.insert(tag, buf.try_get_bytes(len)?);
    }
    Ok(tags)
}
