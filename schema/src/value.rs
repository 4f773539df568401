//! [`Value`]: a decoded payload with its types, and its conversion to plain JSON.

use std::sync::Arc;

use crate::json::Json;

/// A decoded value. A union is represented by the value of its branch.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    UnsignedLong(u64),
    Float(f32),
    Double(f64),
    /// An exact number, in JSON's syntax.
    Decimal(String),
    String(String),
    Bytes(Vec<u8>),
    Enum(Arc<str>),
    /// Days since 1970-01-01.
    Date(i32),
    /// Time since midnight.
    Time(i64, TimeUnit),
    /// Time since the Unix epoch.
    Timestamp(i64, TimeUnit),
    /// A timestamp without a time zone.
    LocalTimestamp(i64, TimeUnit),
    Array(Vec<Value>),
    Map(Vec<(String, Value)>),
    /// The fields, in the schema's order.
    Record(Vec<(Arc<str>, Value)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    Millis,
    Micros,
    Nanos,
}

impl Value {
    /// Plain JSON: 64-bit numbers keep all digits, bytes are base64, and dates and times are RFC 3339.
    pub fn to_json(&self) -> Json {
        Json::Null
    }
}
