//! Writes records as JSON Lines, for `consume --format json` and `log export`.
//!
//! This module defines the fields and their order. Keys and values are lossless: data that is not UTF-8
//! becomes `{"base64": "..."}`.
//! Invariant: [`super::parse`] reads back the same partition, timestamp, key, value and headers.

use ottla_client::records::RecordView;
use ottla_offline::internal_topics::Value as Field;
use ottla_protocol::model::kafka_uuid_text;
use serde_json::{Value, json};

use super::base64;

/// A key, value or header value.
pub(crate) fn bytes(value: Option<&[u8]>) -> Value {
    match value {
        None => Value::Null,
        Some(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => Value::String(text.to_owned()),
            Err(_) => json!({ "base64": base64::encode(bytes) }),
        },
    }
}

/// A part of an internal topic's record. `binary` converts its byte strings.
pub(crate) fn internal_field(field: &Field, binary: fn(Option<&[u8]>) -> Value) -> Value {
    match field {
        Field::Null => Value::Null,
        Field::Bool(value) => json!(value),
        Field::Int(value) => json!(value),
        Field::Text(text) => json!(text),
        Field::Bytes(value) => binary(Some(value)),
        Field::Id(id) => json!(kafka_uuid_text(*id)),
        Field::List(list) => list.iter().map(|item| internal_field(item, binary)).collect(),
        Field::Struct(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), internal_field(value, binary)))
            .collect(),
    }
}

pub(crate) fn headers(record: &RecordView<'_>) -> Value {
    let each = record
        .headers
        .iter()
        .map(|(key, value)| json!({ "key": String::from_utf8_lossy(key), "value": bytes(*value) }));
    Value::Array(each.collect())
}

/// The line of a record, without the line break.
pub(crate) fn line(record: &RecordView<'_>) -> String {
    fields(record).to_string()
}

/// Like `line`, with additional fields.
pub(crate) fn line_with(record: &RecordView<'_>, extra: [(&str, Option<Value>); 2]) -> String {
    let mut fields = fields(record);
    for (name, value) in extra {
        if let Some(value) = value {
            fields[name] = value;
        }
    }
    fields.to_string()
}

fn fields(record: &RecordView<'_>) -> Value {
    json!({
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": bytes(record.key),
        "value": bytes(record.value),
        "headers": headers(record),
    })
}
