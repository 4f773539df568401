//! Decodes the records of `__consumer_offsets`, `__transaction_state` and `__share_group_state` field by
//! field.
//!
//! The decoder follows a schema table derived from Kafka's message definitions. It does not interpret the
//! fields; the coordinators do.
//!
//! Invariant: on unexpected input the decoder returns `None` or stops, so records that another producer wrote
//! to an internal topic are shown as bytes.

mod schema;

use ottla_protocol::model::Uuid;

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
        let (kind, key_body) = key?.split_first_chunk::<2>()?;
        let mut kind = i16::from_be_bytes(*kind);
        // Before KIP-848 gave each record type an id, 0 and 1 were two versions of the offset commit key.
        let find = |kind: i16, part| {
            self.records.iter().find(|r| r.topic == letter && r.kind == kind && r.part == part)
        };
        let key_schema = find(kind, schema::Part::Key)?;
        let key = FieldReader { bytes: key_body }.read_all(&key_schema.shape, 0)?;
        let value = match value {
            None => None,
            Some(bytes) => {
                let (version, body) = bytes.split_first_chunk::<2>()?;
                let version = i16::from_be_bytes(*version);
                if letter == 'C' && kind == 0 && version > 0 {
                    kind = 1;
                }
                let shape = find(kind, schema::Part::Value)?;
                if !shape.versions.contains(version) {
                    return None;
                }
                Some(FieldReader { bytes: body }.read_all(&shape.shape, version)?)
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

struct FieldReader<'a> {
    bytes: &'a [u8],
}

impl<'a> FieldReader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.bytes.split_at_checked(len)?;
        self.bytes = rest;
        Some(head)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn unsigned_varint(&mut self) -> Option<u32> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            value |= u32::from(byte & 127) << shift;
            if byte < 128 {
                return Some(value);
            }
        }
        None
    }

    /// Reads the length prefix of a string, byte string or array. `Some(None)` means null.
    fn read_length(&mut self, flexible: bool, wide: bool) -> Option<Option<usize>> {
        let length = if flexible {
            i64::from(self.unsigned_varint()?) - 1
        } else if wide {
            i64::from(i32::from_be_bytes(self.array()?))
        } else {
            i64::from(i16::from_be_bytes(self.array()?))
        };
        if length < 0 {
            return Some(None);
        }
        let length = usize::try_from(length).ok()?;
        // Every element takes at least one byte, so a count above the remaining bytes is invalid.
        (length <= self.bytes.len()).then_some(Some(length))
    }

    /// Decodes the whole input as one struct.
    fn read_all(mut self, shape: &StructSchema, version: i16) -> Option<Value> {
        let value = self.read_struct(shape, version)?;
        self.bytes.is_empty().then_some(value)
    }

    fn read_struct(&mut self, shape: &StructSchema, version: i16) -> Option<Value> {
        let flexible = shape.flexible.contains(version);
        let mut fields = Vec::new();
        for field in shape.fields.iter().filter(|f| f.versions.contains(version)) {
            if field.tag.is_none() {
                let value = self.read_value(&field.kind, field.array_depth, flexible, version)?;
                fields.push((field.name.clone(), value));
            }
        }
        if flexible {
            for _ in 0..self.unsigned_varint()? {
                let tag = self.unsigned_varint()?;
                let len = usize::try_from(self.unsigned_varint()?).ok()?;
                let mut body = FieldReader { bytes: self.take(len)? };
                let known = shape.fields.iter().find(|f| f.tag == Some(tag));
                // Skip unknown tags from newer versions, as the protocol allows.
                if let Some(field) = known {
                    let value =
                        body.read_value(&field.kind, field.array_depth, flexible, version)?;
                    fields.push((field.name.clone(), value));
                }
            }
        }
        Some(Value::Struct(fields))
    }

    fn read_value(
        &mut self,
        kind: &FieldType,
        array_depth: u8,
        flexible: bool,
        version: i16,
    ) -> Option<Value> {
        if array_depth > 0 {
            let Some(count) = self.read_length(flexible, true)? else { return Some(Value::Null) };
            let mut items = Vec::new();
            for _ in 0..count {
                items.push(self.read_value(kind, array_depth - 1, flexible, version)?);
            }
            return Some(Value::List(items));
        }
        Some(match kind {
            FieldType::Bool => Value::Bool(self.array::<1>()? != [0]),
            FieldType::Int(1) => Value::Int(i8::from_be_bytes(self.array()?).into()),
            FieldType::Int(2) => Value::Int(i16::from_be_bytes(self.array()?).into()),
            FieldType::Uint16 => Value::Int(u16::from_be_bytes(self.array()?).into()),
            FieldType::Int(4) => Value::Int(i32::from_be_bytes(self.array()?).into()),
            FieldType::Int(_) => Value::Int(i64::from_be_bytes(self.array()?)),
            FieldType::Id => Value::Id(Uuid::from_bytes(self.array()?)),
            FieldType::Text => match self.read_length(flexible, false)? {
                None => Value::Null,
                Some(len) => Value::Text(String::from_utf8_lossy(self.take(len)?).into_owned()),
            },
            FieldType::Bytes => match self.read_length(flexible, true)? {
                None => Value::Null,
                Some(len) => Value::Bytes(self.take(len)?.to_vec()),
            },
            FieldType::Struct { shape, nullable } => {
                if *nullable && self.array::<1>()? != [1] {
                    return Some(Value::Null);
                }
                self.read_struct(shape, version)?
            }
        })
    }
}
