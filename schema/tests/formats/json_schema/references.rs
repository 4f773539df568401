//! Tests resolution of `$ref` within a schema and across references, and that nothing is fetched.

use std::io::ErrorKind;
use std::net::TcpListener;

use ottla_schema::{Format, Import, Policy, Schema, Strictness};
use serde_json::json;

use super::{DRAFT_2020, accepts, parse, refusal, schema};

fn with_imports(text: impl ToString, imports: &[(&str, &str)]) -> Schema {
    let imports: Vec<_> = imports.iter().map(|(name, text)| Import { name, text }).collect();
    Schema::parse(Format::Json, &text.to_string(), &imports, Strictness::New)
        .expect("a valid schema")
}

#[test]
fn a_reference_is_found_by_name_by_relative_uri_and_by_id() {
    let text = r##"{"$id":"urn:zip","$ref":"#/$defs/a%20b","$defs":{"a b":{"type":"string"}}}"##;
    for (id, reference, name) in [
        ("", "zip", "zip"),
        ("", "./zip.json#/$defs/a%20b", "zip.json"),
        ("", "urn:zip", "zip"),
        ("urn:order", "../zip.json", "../zip.json"),
        ("https://shop.example/a/order", "zip", "zip"),
        ("https://shop.example/a/order", "../b/zip", "https://shop.example/b/zip"),
    ] {
        let order = with_imports(json!({"$id": id, "items": {"$ref": reference}}), &[(name, text)]);
        assert_eq!(refusal(&order, r#"["a",1]"#), "field [1]: expected string, found number");
    }
}

#[test]
fn indirect_references_are_compared() {
    let address = ("shared/address", r#"{"properties":{"zip":{"$ref":"zip"}}}"#);
    let user = |zip| with_imports(r#"{"$ref":"shared/address"}"#, &[("zip", zip), address]);
    let found = user("false").incompatibilities(&user("true"), Policy::Strict).unwrap();
    assert_eq!(found[0].path, "zip");
}

#[test]
fn a_dynamic_reference_resolves_to_the_outermost_anchor() {
    let list = r##"{"items":{"$dynamicRef":"#item"},"$defs":{"any":{"$dynamicAnchor":"item"}}}"##;
    let item = json!({"$dynamicAnchor": "item", "type": "integer"});
    let root = json!({"$schema": DRAFT_2020, "$ref": "list", "$defs": {"item": item}});
    let integers = with_imports(root, &[("list", list)]);
    assert!(accepts(&integers, "[1]") && !accepts(&integers, "[true]"));
}

#[test]
fn keywords_beside_a_reference_count_only_in_later_drafts() {
    let mut text = json!({"$ref": "#/$defs/any", "maximum": 1, "$defs": {"any": {}}});
    assert!(accepts(&schema(&text), 2));
    text["$schema"] = DRAFT_2020.into();
    assert!(!accepts(&schema(&text), 2));
}

#[test]
fn urls_and_files_are_never_fetched() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/schema", listener.local_addr().unwrap());
    let path = format!("{}/referenced-schema.json", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&path, "false").unwrap();
    for target in [url, format!("file://{path}"), path] {
        let text = json!({"$schema": target, "$ref": target}).to_string();
        assert!(parse(&text).unwrap_err().to_string().contains("never fetched"));
        assert!(accepts(&Schema::parse(Format::Json, &text, &[], Strictness::Stored).unwrap(), 1));
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn an_invalid_keyword_is_located_in_a_new_schema_and_skipped_in_a_stored_one() {
    let text = r#"{"properties":{"a":{"type":"object","required":true}}}"#;
    let error = parse(text).unwrap_err().to_string();
    assert_eq!(error, "at #/properties/a: required needs an array, not a boolean");
    let stored = Schema::parse(Format::Json, text, &[], Strictness::Stored).unwrap();
    assert!(accepts(&stored, r#"{"a":{}}"#) && !accepts(&stored, r#"{"a":1}"#));
}

#[test]
fn meta_schemas_and_invalid_keywords_of_references_are_not_checked() {
    for target in ["old", DRAFT_2020, "https://json-schema.org/draft/2020-12/meta/core"] {
        let schema = with_imports(json!({"$ref": target}), &[("old", r#"{"required":true}"#)]);
        assert!(accepts(&schema, 1), "{target}");
    }
}
