//! Confluent's wire format: the schema id that serializers put in front of a payload or in a record header.
//!
//! The id is byte 0 and a big-endian 32-bit number, or byte 1 and a 16-byte GUID. For Protobuf, the indexes
//! of the message follow the id.

use std::borrow::Cow;
use std::fmt;

use crate::error::PayloadError;
use crate::limits::PAYLOAD_DEPTH;
use crate::options::Format;

/// The record headers that can hold the id instead of the key or value.
pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

/// The indexes of a Protobuf file's first message.
pub const FIRST_MESSAGE: &[u32] = &[0];

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SchemaId {
    Number(i32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                write!(f, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// A record's key or value whose schema id has been read.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    pub id: SchemaId,
    after_id: &'a [u8],
    /// Set if the id was in a header.
    payload: Option<&'a [u8]>,
}

impl<'a> Framed<'a> {
    /// `header` is the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`], which takes precedence.
    #[inline(always)]
    pub fn parse(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Self, PayloadError> {
        let parsed = match header.unwrap_or(data) {
            [0, rest @ ..] => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest)),
            [1, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(*id), rest))
            }
            _ => None,
        };
        let (id, after_id) = parsed.ok_or_else(|| match header {
            Some(_) => PayloadError::new("its schema id header is malformed"),
            None => PayloadError::new("it does not start with a schema id"),
        })?;
        Ok(Self { id, after_id, payload: header.map(|_| data) })
    }

    /// Returns the message indexes and the payload, given the format of the schema that the id names.
    #[inline]
    pub fn split(&self, format: Format) -> Result<(Cow<'static, [u32]>, &'a [u8]), PayloadError> {
        let mut rest = self.after_id;
        let message = match format {
            Format::Avro | Format::Json => Cow::Borrowed(FIRST_MESSAGE),
            Format::Protobuf => read_indexes(&mut rest)
                .ok_or_else(|| PayloadError::new("its Protobuf message indexes are malformed"))?,
        };
        Ok((message, self.payload.unwrap_or(rest)))
    }
}

/// Puts the schema id, and for Protobuf the message indexes, in front of a payload.
pub fn frame(id: i32, format: Format, message: &[u32], payload: &[u8]) -> Vec<u8> {
    let mut framed = vec![0];
    framed.extend(id.to_be_bytes());
    if format == Format::Protobuf {
        let indexes = if message == FIRST_MESSAGE { &[] } else { message };
        write_index(&mut framed, indexes.len() as u64);
        indexes.iter().for_each(|index| write_index(&mut framed, u64::from(*index)));
    }
    framed.extend(payload);
    framed
}

fn read_indexes(bytes: &mut &[u8]) -> Option<Cow<'static, [u32]>> {
    match read_index(bytes)? {
        0 => Some(Cow::Borrowed(FIRST_MESSAGE)),
        count if count as usize > PAYLOAD_DEPTH => None,
        count => (0..count).map(|_| read_index(bytes)).collect(),
    }
}

/// Reads a zigzag varint that must not be negative.
fn read_index(bytes: &mut &[u8]) -> Option<u32> {
    let mut zigzag = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        zigzag |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (zigzag & 1 == 0).then_some(zigzag >> 1);
        }
    }
    None
}

fn write_index(out: &mut Vec<u8>, index: u64) {
    let mut zigzag = index << 1;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_indexes_follow_the_id() {
        for (message, encoded) in [(&[0][..], &[0][..]), (&[1, 70], &[4, 2, 0x8c, 1])] {
            let data = frame(258, Format::Protobuf, message, b"x");
            assert_eq!(data, [&[0, 0, 0, 1, 2], encoded, b"x"].concat());
            let framed = Framed::parse(&data, None).unwrap();
            assert_eq!(framed.id, SchemaId::Number(258));
            assert_eq!(framed.split(Format::Protobuf).unwrap(), (message.into(), &b"x"[..]));
        }
    }

    #[test]
    fn a_header_leaves_the_whole_value_as_the_payload() {
        let header = [&[1][..], &[0xab; 16], &[2, 6]].concat();
        let framed = Framed::parse(&[0; 6], Some(&header)).unwrap();
        assert_eq!(framed.id.to_string(), "abababab-abab-abab-abab-abababababab");
        assert_eq!(framed.split(Format::Protobuf).unwrap(), (vec![3].into(), &[0; 6][..]));
    }

    #[test]
    fn malformed_prefixes_are_refused() {
        for data in [&b""[..], &[0, 0, 0, 1], &[1; 16], b"{\"a\":1}"] {
            assert!(Framed::parse(data, None).is_err(), "{data:?}");
        }
        for indexes in [&[][..], &[1], &[4, 2], &[0xff; 9]] {
            let data = frame(1, Format::Avro, &[], indexes);
            assert!(Framed::parse(&data, None).unwrap().split(Format::Protobuf).is_err());
        }
    }
}
