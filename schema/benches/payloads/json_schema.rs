//! A JSON order of about 1 KiB, and a schema with references, enums, bounds and a pattern.

use ottla_schema::{Format, Schema, Strictness};
use serde_json::json;

const SCHEMA: &str = r##"{
  "title": "Order", "type": "object", "additionalProperties": false,
  "required": ["id", "placed_at", "status", "customer", "lines"],
  "properties": {
    "id": {"type": "string", "format": "uuid"},
    "placed_at": {"type": "integer", "minimum": 0},
    "status": {"type": "string", "enum": ["new", "paid", "shipped"]},
    "gift": {"type": "boolean"},
    "note": {"oneOf": [{"type": "null"}, {"type": "string", "maxLength": 500}]},
    "customer": {"type": "object", "required": ["name"], "properties": {
      "name": {"type": "string"},
      "email": {"type": ["string", "null"]},
      "zip": {"type": "string", "pattern": "^\\d{5}$"}
    }},
    "lines": {"type": "array", "minItems": 1, "items": {"$ref": "#/definitions/Line"}},
    "labels": {"type": "object", "additionalProperties": {"type": "string"}}
  },
  "definitions": {"Line": {"type": "object", "required": ["sku", "quantity"], "properties": {
    "sku": {"type": "string"},
    "description": {"type": "string"},
    "quantity": {"type": "integer", "minimum": 1},
    "price": {"type": "number"}
  }}}
}"##;

pub(crate) fn sample() -> (Schema, Vec<u8>) {
    let line = |number: u32| {
        json!({
            "sku": format!("SKU-{number:06}"),
            "description": "Stainless steel water bottle, 750 ml, blue",
            "quantity": number,
            "price": 19.99,
        })
    };
    let order = json!({
        "id": "0b9c1f52-7d1e-4a6b-9f43-5c2e8a7d6b10",
        "placed_at": 1_798_316_968_670_u64,
        "status": "paid",
        "gift": false,
        "note": "Please leave the parcel with the neighbours if nobody is at home.",
        "customer": {"name": "Zoë Lindqvist", "email": "zoe@example.com", "zip": "10115"},
        "lines": (1..=6).map(line).collect::<Vec<_>>(),
        "labels": {"channel": "web", "campaign": "winter-sale", "warehouse": "berlin-2"},
    });
    let schema = Schema::parse(Format::Json, SCHEMA, &[], Strictness::New).expect("a valid schema");
    (schema, order.to_string().into_bytes())
}
