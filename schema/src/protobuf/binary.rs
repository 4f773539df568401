//! Protobuf's binary encoding without a schema: tags, varints and length-delimited values.

use crate::error::PayloadError;
use crate::limits::PAYLOAD_DEPTH;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    StartGroup = 3,
    EndGroup = 4,
    Fixed32 = 5,
}

impl WireType {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Varint => "a varint",
            Self::Fixed64 => "a 64-bit value",
            Self::Delimited => "a length-delimited value",
            Self::StartGroup | Self::EndGroup => "a group",
            Self::Fixed32 => "a 32-bit value",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tag {
    pub number: u32,
    pub wire_type: WireType,
}

/// The bytes that have not been read yet.
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// The next field's tag, or `None` at the end of the message. `group` is the open group's field number.
    #[inline(always)]
    pub(super) fn next_tag(&mut self, group: Option<u32>) -> Result<Option<Tag>, PayloadError> {
        if self.0.is_empty() && group.is_none() {
            return Ok(None);
        }
        let tag = self.varint()?;
        if !(8..=u32::MAX.into()).contains(&tag) {
            return Err(PayloadError::new(format_args!(
                "{} is not a valid field number",
                tag >> 3
            )));
        }
        let number = tag as u32 >> 3;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Delimited,
            3 => WireType::StartGroup,
            4 if group == Some(number) => return Ok(None),
            5 => WireType::Fixed32,
            _ => return Err(invalid_wire_type(number)),
        };
        Ok(Some(Tag { number, wire_type }))
    }

    #[inline(always)]
    pub(super) fn varint(&mut self) -> Result<u64, PayloadError> {
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, PayloadError> {
        let mut value = 0;
        let mut shift = 0;
        while let [byte, rest @ ..] = self.0 {
            self.0 = rest;
            if shift == 63 && *byte > 1 {
                return Err(PayloadError::new("a varint has more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return Ok(value);
            }
            shift += 7;
        }
        Err(truncated())
    }

    /// The bits of a varint or fixed-size value.
    #[inline(always)]
    pub(super) fn number(&mut self, wire_type: WireType) -> Result<u64, PayloadError> {
        match wire_type {
            WireType::Fixed32 => Ok(u32::from_le_bytes(self.fixed()?).into()),
            WireType::Fixed64 => Ok(u64::from_le_bytes(self.fixed()?)),
            _ => self.varint(),
        }
    }

    #[inline(always)]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], PayloadError> {
        let Some((bytes, rest)) = self.0.split_first_chunk() else { return Err(truncated()) };
        self.0 = rest;
        Ok(*bytes)
    }

    #[inline(always)]
    pub(super) fn delimited(&mut self) -> Result<&'a [u8], PayloadError> {
        let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        let Some((bytes, rest)) = self.0.split_at_checked(length) else { return Err(truncated()) };
        self.0 = rest;
        Ok(bytes)
    }

    /// The bytes of any value, without its length or its group's end tag.
    pub(super) fn value(&mut self, tag: Tag, depth: usize) -> Result<&'a [u8], PayloadError> {
        let start = self.0;
        let mut remaining = start.len();
        match tag.wire_type {
            WireType::Delimited => return self.delimited(),
            WireType::StartGroup => {
                let depth = descend(depth)?;
                while let Some(inner) = self.next_tag(Some(tag.number))? {
                    self.value(inner, depth)?;
                    remaining = self.0.len();
                }
            }
            wire_type => {
                self.number(wire_type)?;
                remaining = self.0.len();
            }
        }
        Ok(&start[..start.len() - remaining])
    }
}

/// The depth inside one more message.
#[inline(always)]
pub(super) fn descend(depth: usize) -> Result<usize, PayloadError> {
    if depth >= PAYLOAD_DEPTH {
        return Err(PayloadError::new(format_args!(
            "nested more than {PAYLOAD_DEPTH} levels deep"
        )));
    }
    Ok(depth + 1)
}

#[cold]
fn truncated() -> PayloadError {
    PayloadError::new("the data ends in the middle of a value")
}

#[cold]
fn invalid_wire_type(number: u32) -> PayloadError {
    PayloadError::new(format_args!("field number {number} has an invalid wire type"))
}

pub(super) fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Writes a field, given its value in the form that [`Reader::value`] returns.
pub(super) fn write_field(out: &mut Vec<u8>, number: u32, wire_type: WireType, value: &[u8]) {
    write_varint(out, u64::from(number) << 3 | wire_type as u64);
    if wire_type == WireType::Delimited {
        write_varint(out, value.len() as u64);
    }
    out.extend(value);
    if wire_type == WireType::StartGroup {
        write_field(out, number, WireType::EndGroup, &[]);
    }
}
