//! Decodes the records of `__consumer_offsets`, `__transaction_state` and `__share_group_state` field by
//! field.
//!
//! The decoder follows a schema table derived from Kafka's message definitions. It does not interpret the
//! fields; the coordinators do.
//!
//! Invariant: on unexpected input the decoder returns `None` or stops, so records that another producer wrote
//! to an internal topic are shown as bytes.

mod schema;

use bytes::Buf as _;
use ottla_protocol::model::Uuid;
use ottla_protocol::varint;

use schema::{FieldType, RecordSchema, StructSchema};

/// A decoder for records of the internal topics. Creating it parses the schema table, so reuse it.
#[derive(Debug)]
pub struct InternalDecoder {
    records: Vec<RecordSchema>,
}

/// A decoded record.
#[derive(Clone, PartialEq, Debug)]
pub struct InternalRecord {
    /// The name of Kafka's message definition without the `Key` suffix, such as `OffsetCommit` or
    /// `TransactionLog`.
    pub name: String,
    pub key: Value,
    /// `None` for a tombstone.
    pub value: Option<Value>,
}

/// A field's value.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    Null,
    Bool(bool),
    Int(i64),
    Text(String),
    Bytes(Vec<u8>),
    Id(Uuid),
    List(Vec<Value>),
    Struct(Vec<(String, Value)>),
}

impl Value {
    /// Looks up a struct field by name.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Struct(fields) => {
                fields.iter().find(|(field, _)| field == name).map(|(_, value)| value)
            }
            _ => None,
        }
    }
}

impl Default for InternalDecoder {
    fn default() -> Self {
        Self::new()
    }
}

impl InternalDecoder {
    #[must_use]
    pub fn new() -> Self {
        Self { records: schema::parse(include_str!("internal_schema.txt")) }
    }

    /// Decodes a record of an internal topic. Returns `None` for any other topic, or if the record does not
    /// match its schema.
    #[must_use]
    pub fn decode(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Option<InternalRecord> {
        let letter = topic_letter(topic)?;
        let mut key = key?;
        let mut kind = key.try_get_i16().ok()?;
        // Before KIP-848 gave each record type an id, 0 and 1 were two versions of the offset commit key.
        let find = |kind: i16, part| {
            self.records.iter().find(|r| r.topic == letter && r.kind == kind && r.part == part)
        };
        let key_schema = find(kind, schema::Part::Key)?;
        let key = read_all(key, &key_schema.shape, 0)?;
        let value = match value {
            None => None,
            Some(mut body) => {
                let version = body.try_get_i16().ok()?;
                if letter == 'C' && kind == 0 && version > 0 {
                    kind = 1;
                }
                let shape = find(kind, schema::Part::Value)?;
                if !shape.versions.contains(version) {
                    return None;
                }
                Some(read_all(body, &shape.shape, version)?)
            }
        };
        let name = key_schema.name.strip_suffix("Key").unwrap_or(&key_schema.name).to_owned();
        Some(InternalRecord { name, key, value })
    }
}

fn topic_letter(topic: &str) -> Option<char> {
    match topic {
        "__consumer_offsets" => Some('C'),
        "__transaction_state" => Some('T'),
        "__share_group_state" => Some('S'),
        _ => None,
    }
}

fn read_varint(input: &mut &[u8]) -> Option<u32> {
    varint::get_unsigned(input, varint::INT_BYTES_MAX).ok().map(|value| value as u32)
}

/// Reads the length prefix of a string, byte string or array. `Some(None)` means null.
fn read_length(input: &mut &[u8], flexible: bool, wide: bool) -> Option<Option<usize>> {
    let length = if flexible {
        i64::from(read_varint(input)?) - 1
    } else if wide {
        i64::from(input.try_get_i32().ok()?)
    } else {
        i64::from(input.try_get_i16().ok()?)
    };
    if length < 0 {
        return Some(None);
    }
    let length = usize::try_from(length).ok()?;
    // Every element takes at least one byte, so a count above the remaining bytes is invalid.
    (length <= input.len()).then_some(Some(length))
}

/// Decodes the whole input as one struct.
fn read_all(mut input: &[u8], shape: &StructSchema, version: i16) -> Option<Value> {
    let value = read_struct(&mut input, shape, version)?;
    input.is_empty().then_some(value)
}

fn read_struct(input: &mut &[u8], shape: &StructSchema, version: i16) -> Option<Value> {
    let flexible = shape.flexible.contains(version);
    let mut fields = Vec::new();
    for field in shape.fields.iter().filter(|f| f.versions.contains(version)) {
        if field.tag.is_none() {
            let value = read_value(input, &field.kind, field.array_depth, flexible, version)?;
            fields.push((field.name.clone(), value));
        }
    }
    if flexible {
        for _ in 0..read_varint(input)? {
            let tag = read_varint(input)?;
            let len = usize::try_from(read_varint(input)?).ok()?;
            let mut body = input.split_off(..len)?;
            let known = shape.fields.iter().find(|f| f.tag == Some(tag));
            // Skip unknown tags from newer versions, as the protocol allows.
            if let Some(field) = known {
                let value =
                    read_value(&mut body, &field.kind, field.array_depth, flexible, version)?;
                fields.push((field.name.clone(), value));
            }
        }
    }
    Some(Value::Struct(fields))
}

fn read_value(
    input: &mut &[u8],
    kind: &FieldType,
    array_depth: u8,
    flexible: bool,
    version: i16,
) -> Option<Value> {
    if array_depth > 0 {
        let Some(count) = read_length(input, flexible, true)? else { return Some(Value::Null) };
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(read_value(input, kind, array_depth - 1, flexible, version)?);
        }
        return Some(Value::List(items));
    }
    Some(match kind {
        FieldType::Bool => Value::Bool(input.try_get_u8().ok()? != 0),
        FieldType::Int(1) => Value::Int(input.try_get_i8().ok()?.into()),
        FieldType::Int(2) => Value::Int(input.try_get_i16().ok()?.into()),
        FieldType::Uint16 => Value::Int(input.try_get_u16().ok()?.into()),
        FieldType::Int(4) => Value::Int(input.try_get_i32().ok()?.into()),
        FieldType::Int(_) => Value::Int(input.try_get_i64().ok()?),
        FieldType::Id => Value::Id(Uuid::from_u128(input.try_get_u128().ok()?)),
        FieldType::Text => match read_length(input, flexible, false)? {
            None => Value::Null,
            Some(len) => Value::Text(String::from_utf8_lossy(input.split_off(..len)?).into_owned()),
        },
        FieldType::Bytes => match read_length(input, flexible, true)? {
            None => Value::Null,
            Some(len) => Value::Bytes(input.split_off(..len)?.to_vec()),
        },
        FieldType::Struct { shape, nullable } => {
            if *nullable && input.try_get_u8().ok()? != 1 {
                return Some(Value::Null);
            }
            read_struct(input, shape, version)?
        }
    })
}
