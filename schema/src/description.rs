//! [`Description`]: a schema's types in one model for all formats, from which a caller can derive columns.
//!
//! Any value may also be null, so an optional value has no type of its own.

use std::collections::BTreeMap;
use std::ops::Index;
use std::sync::Arc;

use crate::value::TimeUnit;

/// The types of a schema and its references. They refer to each other by id, and can form cycles.
#[derive(Debug)]
pub struct Description {
    pub(crate) types: Vec<Type>,
    pub(crate) connect_names: BTreeMap<TypeId, String>,
}

/// Identifies a type. It is valid only for the schema that gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(pub(crate) usize);

impl Description {
    pub(crate) fn new(types: Vec<Type>) -> Self {
        Self { types, connect_names: BTreeMap::new() }
    }

    /// The `connect.name` of an Avro type, with which Kafka Connect says what its values mean.
    pub fn connect_name(&self, id: TypeId) -> Option<&str> {
        self.connect_names.get(&id).map(String::as_str)
    }

    pub(crate) fn add(&mut self, ty: Type) -> TypeId {
        self.types.push(ty);
        TypeId(self.types.len() - 1)
    }
}

impl Index<TypeId> for Description {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id.0]
    }
}

/// A type without parts is visited as the [`Primitive`](crate::Primitive) of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Null,
    Bool,
    Int,
    /// Also Protobuf's unsigned 32-bit types, and JSON Schema's `integer`.
    Long,
    UnsignedLong,
    Float,
    Double,
    Decimal {
        precision: usize,
        scale: usize,
    },
    /// `confluent.type.Decimal`: each value is a `Decimal` with its own scale.
    VariableDecimal,
    /// JSON Schema's `number`.
    Number,
    /// Also Avro's `uuid` on a string, which can hold any text.
    String,
    Bytes,
    /// `Bytes` of one size.
    Fixed {
        name: String,
        size: usize,
    },
    Uuid,
    Enum {
        name: String,
        symbols: Vec<Arc<str>>,
    },
    Date,
    Time(TimeUnit),
    Timestamp(TimeUnit),
    LocalTimestamp(TimeUnit),
    Duration,
    Array(TypeId),
    Map {
        key: TypeId,
        value: TypeId,
    },
    Record(RecordType),
    /// All branches of an Avro union that has several types besides null.
    Union(Vec<TypeId>),
    /// Any JSON value: `google.protobuf.Value`, or a JSON Schema without a single type. Objects are maps.
    Any,
}

/// An Avro record, a Protobuf message, or a JSON object with declared properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordType {
    /// The full name. JSON Schema has none.
    pub name: Option<String>,
    pub fields: Vec<Field>,
    positions: BTreeMap<Arc<str>, usize>,
}

impl RecordType {
    pub(crate) fn new(name: Option<String>, fields: Vec<Field>) -> Self {
        let positions = fields.iter().map(|field| Arc::clone(&field.name)).zip(0..).collect();
        Self { name, fields, positions }
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }
}

/// A field of a record. The members of a Protobuf oneof are ordinary fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: Arc<str>,
    pub type_id: TypeId,
    /// Identifies a Protobuf field after it is renamed.
    pub number: Option<u32>,
    /// The earlier names of an Avro field.
    pub aliases: Vec<String>,
}

impl Field {
    pub(crate) fn new(name: Arc<str>, type_id: TypeId) -> Self {
        Self { name, type_id, number: None, aliases: Vec::new() }
    }
}
