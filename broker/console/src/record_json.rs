//! Encodes a record in the format of `ottla consume --format json`, which `ottla produce --input json` reads.
//!
//! This module is pure and never truncates a key, a value or a header. The CLI has its own encoder, in
//! `cli/src/record/json.rs`; `tests/console` checks that both write the same bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::records::Record;
use serde_json::{Value, json};

pub(crate) fn line(topic: &str, partition: i32, record: &Record<'_>) -> Value {
    let all = record.headers().map_while(Result::ok);
    let headers: Vec<_> =
        all.map(|(name, value)| header(&String::from_utf8_lossy(name), value)).collect();
    json!({
        "topic": topic,
        "partition": partition,
        "offset": record.offset.get(),
        "timestamp": record.timestamp.get(),
        "key": text_or_base64(record.key),
        "value": text_or_base64(record.value),
        "headers": headers,
    })
}

pub(crate) fn header(name: &str, value: Option<&[u8]>) -> Value {
    json!({ "key": name, "value": text_or_base64(value) })
}

fn text_or_base64(bytes: Option<&[u8]>) -> Value {
    bytes.map_or(Value::Null, |bytes| match str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": STANDARD.encode(bytes) }),
    })
}
