//! [`JsonText`]: prints a decoder's events as JSON, for values that have no typed column.

use std::io::Write as _;

use ottla_schema::{Description, Event, Primitive, Type, Value};
use serde::Serialize;

/// The most capacity that a scratch buffer keeps between rows.
pub(super) const SCRATCH_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct JsonText {
    pub(super) bytes: Vec<u8>,
    /// The bracket that ends each open container. A union may need none.
    closers: Vec<Option<u8>>,
}

impl JsonText {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(SCRATCH_BYTES);
        self.closers.clear();
    }

    pub(super) fn is_open(&self) -> bool {
        !self.closers.is_empty()
    }

    pub(super) fn event(&mut self, event: Event<'_>, types: &Description) {
        match event {
            Event::Primitive(value) => self.primitive(value),
            Event::Array => self.open(*b"[]"),
            Event::Map | Event::Record => self.open(*b"{}"),
            Event::Union { id, index } => match branch(&types[id], index, types).and_then(label) {
                Some(label) => {
                    self.open(*b"{}");
                    self.key(label);
                }
                None => self.closers.push(None),
            },
            Event::Field { name, .. } => self.key(name),
            Event::Key(Primitive::String(key)) => self.key(key),
            Event::Key(key) => self.key(&Value::from(key).to_json().to_string()),
            Event::UnknownFields(bytes) => {
                self.key(Value::UNKNOWN_FIELDS);
                self.primitive(Primitive::Bytes(bytes));
            }
            Event::End => self.close(),
        }
    }

    pub(super) fn open(&mut self, [opener, closer]: [u8; 2]) {
        self.raw(&[opener]);
        self.closers.push(Some(closer));
    }

    pub(super) fn close(&mut self) {
        self.bytes.extend(self.closers.pop().flatten());
    }

    pub(super) fn key(&mut self, key: &str) {
        self.serialize(key);
        self.bytes.push(b':');
    }

    /// Adds a value or a whole member that is JSON already.
    pub(super) fn raw(&mut self, json: &[u8]) {
        self.separate();
        self.bytes.extend_from_slice(json);
    }

    pub(super) fn primitive(&mut self, value: Primitive<'_>) {
        match value {
            Primitive::String(text) => self.serialize(text),
            Primitive::Enum(symbol) => self.serialize(&**symbol),
            Primitive::Number(text) => self.raw(text.as_bytes()),
            Primitive::Int(number) => self.serialize(number),
            Primitive::Long(number) => self.serialize(number),
            Primitive::Double(number) if number.is_finite() => self.serialize(number),
            other => {
                self.separate();
                write!(self.bytes, "{}", Value::from(other).to_json())
                    .expect("a Vec takes any write");
            }
        }
    }

    fn serialize(&mut self, value: impl Serialize) {
        self.separate();
        serde_json::to_writer(&mut self.bytes, &value).expect("a Vec takes any write");
    }

    fn separate(&mut self) {
        if !matches!(self.bytes.last(), None | Some(b'{' | b'[' | b':')) {
            self.bytes.push(b',');
        }
    }
}

pub(super) fn branch<'a>(union: &Type, index: usize, types: &'a Description) -> Option<&'a Type> {
    let Type::Union(branches) = union else { return None };
    Some(&types[*branches.get(index)?])
}

/// Names the branches whose JSON could be mistaken for another's.
fn label(branch: &Type) -> Option<&str> {
    match branch {
        Type::Record(record) => record.name.as_deref(),
        Type::Enum { name, .. } | Type::Fixed { name, .. } => Some(name),
        Type::Bytes => Some("bytes"),
        _ => None,
    }
}
