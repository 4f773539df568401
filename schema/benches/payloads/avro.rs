//! The Avro sample: an order of about 1 KiB.

use ottla_schema::{Format, Json, Schema, Strictness};

const ORDER: &str = r#"{"type": "record", "name": "shop.Order", "fields": [
    {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "address", "type": ["null", "string"]},
    {"name": "tags", "type": {"type": "map", "values": "string"}},
    {"name": "lines", "type": {"type": "array", "items":
        {"type": "record", "name": "Line", "fields": [
            {"name": "product", "type": "long"},
            {"name": "title", "type": "string"},
            {"name": "quantity", "type": "int"},
            {"name": "price", "type":
                {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
            {"name": "weight", "type": ["null", "double"]},
            {"name": "note", "type": ["null", "string"], "default": null},
            {"name": "gift", "type": "boolean", "default": false}]}}}]}"#;

pub(crate) fn sample() -> (Schema, Vec<u8>) {
    let line = |n| {
        format!(
            r#"{{"product": 4006381333{n}, "title": "Steel water bottle, size {n}",
                "quantity": {n}, "price": {n}.99, "weight": 0.{n}}}"#
        )
    };
    let lines = (1..=19).map(line).collect::<Vec<_>>().join(",");
    let order = format!(
        r#"{{"id": "0b9f6c1e-52d4-4c0a-9a57-3f1d2e8b7c60", "at": "2024-05-17T09:30:00.125Z",
            "state": "PAID", "address": "Hauptstraße 12, 50667 Köln",
            "tags": {{"channel": "web", "campaign": "spring"}}, "lines": [{lines}]}}"#
    );
    let schema = Schema::parse(Format::Avro, ORDER, &[], Strictness::New).expect("a valid schema");
    let payload =
        schema.encode(&[], &Json::parse(&order).expect("valid JSON")).expect("a valid order");
    (schema, payload)
}
