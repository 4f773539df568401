//! Avro, Protobuf and JSON Schema: parses, prints and compares schemas, and validates, decodes and encodes
//! payloads.
//!
//! [`Schema`] is the interface to all three formats. [`wire`] reads the schema id that serializers put in
//! front of a payload. A payload is decoded to a [`Value`], or for a [`Visitor`] that follows the schema's
//! [`Description`].
//!
//! This crate does no I/O: the caller supplies the text of every referenced schema. No input causes a panic,
//! and [`limits`] bounds the size, depth and work of every call.

mod avro;
mod connect;
mod datetime;
mod decimal;
mod description;
mod error;
mod json;
mod json_schema;
pub mod limits;
mod options;
mod protobuf;
mod schema;
mod value;
mod value_builder;
mod visitor;
pub mod wire;

pub use connect::ConnectSchema;
pub use datetime::{parse_date, parse_local_timestamp, parse_timestamp};
pub use description::{Description, Field, RecordType, Type, TypeId};
pub use error::{Incompatibility, PayloadError, SchemaError};
pub use json::{Json, JsonError};
pub use options::{Format, Import, Policy, Strictness};
pub use schema::Schema;
pub use value::{Branch, BranchLabel, TimeUnit, Value};
pub use visitor::{Event, Primitive, Visitor};
