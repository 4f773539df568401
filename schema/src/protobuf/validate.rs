//! Checks a payload in one pass, without building values.
//!
//! Unknown fields and enum numbers pass. A declared field with another wire type is refused: Protobuf's
//! libraries would skip it, and consumers would silently read a default.

use super::binary::{self, Reader, Tag, WireType};
use super::scalar::Scalar;
use super::symbols::MessageId;
use super::tables::{Field, Kind, Message, Tables};
use crate::error::PayloadError;

pub(super) fn validate(tables: &Tables, id: MessageId, payload: &[u8]) -> Result<(), PayloadError> {
    message(tables, id, &mut Reader(payload), None, 0)
}

fn message(
    tables: &Tables,
    id: MessageId,
    reader: &mut Reader<'_>,
    group: Option<u32>,
    depth: usize,
) -> Result<(), PayloadError> {
    let depth = binary::descend(depth)?;
    let (message, start) = (&tables.messages[id], reader.0);
    let mut required = RequiredFields::default();
    while let Some(tag) = reader.next_tag(group)? {
        let Some(field) = message.field(tag.number) else {
            reader.value(tag, depth)?;
            continue;
        };
        let offset = start.len() - reader.0.len();
        if let Err(error) = value(tables, field, tag, reader, depth) {
            return Err(locate(error, field, &start[..offset]));
        }
        if let Some(index) = field.required_index {
            required.insert(index);
        }
    }
    if message.required.is_empty() { Ok(()) } else { required.check(message) }
}

#[inline(always)]
fn value(
    tables: &Tables,
    field: &Field,
    tag: Tag,
    reader: &mut Reader<'_>,
    depth: usize,
) -> Result<(), PayloadError> {
    match (field.kind, tag.wire_type) {
        (Kind::Scalar(Scalar::String), WireType::Delimited) => {
            let bytes = reader.delimited()?;
            if bytes.is_ascii() || str::from_utf8(bytes).is_ok() {
                return Ok(());
            }
            Err(PayloadError::new("the string is not valid UTF-8"))
        }
        (Kind::Scalar(Scalar::Bytes), WireType::Delimited) => reader.delimited().map(drop),
        (Kind::Message(id), WireType::Delimited) if field.wire_type == WireType::Delimited => {
            message(tables, id, &mut Reader(reader.delimited()?), None, depth)
        }
        // A group in a descriptor is stored as an ordinary message field, so those can be groups too.
        (Kind::Message(id), WireType::StartGroup) => {
            message(tables, id, reader, Some(tag.number), depth)
        }
        (Kind::Unresolved, _) => reader.value(tag, depth).map(drop),
        (_, wire_type) if wire_type == field.wire_type => reader.number(wire_type).map(drop),
        (_, WireType::Delimited) if field.is_number() && field.is_repeated() => {
            let mut packed = Reader(reader.delimited()?);
            while !packed.0.is_empty() {
                packed.number(field.wire_type)?;
            }
            Ok(())
        }
        (_, found) => Err(wrong_wire_type(tables, field, found)),
    }
}

#[cold]
fn wrong_wire_type(tables: &Tables, field: &Field, found: WireType) -> PayloadError {
    PayloadError::new(format!(
        "expected {}, found {}",
        tables.type_name(field),
        found.description()
    ))
}

/// Adds the field to the error's path. Items are counted only now, in the bytes `before` the bad value.
#[cold]
fn locate(mut error: PayloadError, field: &Field, before: &[u8]) -> PayloadError {
    if field.is_repeated() && !field.is_number() {
        let (mut reader, mut index) = (Reader(before), 0);
        while let Ok(Some(tag)) = reader.next_tag(None)
            && reader.value(tag, 0).is_ok()
        {
            index += usize::from(tag.number == field.number);
        }
        error = error.at_index(index);
    }
    error.in_field(&field.name)
}

/// The required fields that were seen. The first 64 need no allocation.
#[derive(Default)]
struct RequiredFields {
    first: u64,
    others: Vec<bool>,
}

impl RequiredFields {
    fn insert(&mut self, index: usize) {
        match index.checked_sub(64) {
            None => self.first |= 1 << index,
            Some(index) => {
                self.others.resize(self.others.len().max(index + 1), false);
                self.others[index] = true;
            }
        }
    }

    fn check(&self, message: &Message) -> Result<(), PayloadError> {
        let missing = match self.first.trailing_ones() {
            64 => 64 + self.others.iter().take_while(|seen| **seen).count(),
            index => index as usize,
        };
        message.required.get(missing).map_or(Ok(()), |at| Err(missing_field(&message.fields[*at])))
    }
}

pub(super) fn missing_field(field: &Field) -> PayloadError {
    PayloadError::new("the required field is missing").in_field(&field.name)
}
