//! Tests references, built-in imports, descriptors, lookups and the wording of refusals.

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_schema::{Format, Import, Policy, Schema, Strictness};

use super::{decode, delimited, parse, proto3, serialized};

fn importing(name: &str, text: &str, ty: &str) -> Schema {
    let user = format!("syntax = \"proto3\"; import \"{name}\"; message User {{ {ty} home = 1; }}");
    Schema::parse(Format::Protobuf, &user, &[Import { name, text }], Strictness::New)
        .expect("a valid schema")
}

#[test]
fn references_are_resolved_and_compared() {
    let [narrow, wide, text] = ["int32", "int64", "string"].map(|ty| {
        let address = proto3(&format!("package geo; message Addr {{ {ty} zip = 1; }}"));
        importing("geo/addr.proto", &serialized(&address), "geo.Addr")
    });
    assert_eq!(decode(&narrow, &[10, 2, 8, 7]), r#"{"home":{"zip":7}}"#);
    let recorded =
        "CgdkZWZhdWx0Gg5nZW8vYWRkci5wcm90byIcCgRVc2VyEhQKBGhvbWUYASgLMghnZW8uQWRkcmIGcHJvdG8z";
    assert_eq!(serialized(&narrow), recorded);
    assert_eq!(wide.incompatibilities(&narrow, Policy::Strict).unwrap(), []);
    let reason = &text.incompatibilities(&narrow, Policy::Strict).unwrap()[0];
    assert_eq!(reason.path, "geo.Addr.zip");
    assert_eq!(reason.message, "field 1 is string in the reader and int32 in the writer");
    assert!(reason.reader_fix.starts_with("keep field 1 as int32"));
    assert!(reason.writer_fix.starts_with("keep field 1 as string"));
}

#[test]
fn a_registered_well_known_type_keeps_its_json_form() {
    let own = proto3("package google.protobuf; message Duration { int64 seconds = 1; }").text();
    let schema = importing("google/protobuf/duration.proto", &own, "google.protobuf.Duration");
    assert_eq!(decode(&schema, &[10, 2, 8, 7]), r#"{"home":"7s"}"#);
}

#[test]
fn imports_are_never_read_from_a_file_or_url() {
    let path = format!("{}/import-{}.proto", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, "message Outside {}").unwrap();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let url = format!("http://{}/a.proto", server.local_addr().unwrap());
    for import in [&path, &format!("file://{path}"), &url] {
        let error = parse(&format!("import {import:?}; message M {{ optional Outside o = 1; }}"));
        assert!(error.unwrap_err().to_string().starts_with("M.o uses the undefined type Outside"));
    }
    assert!(server.accept().is_err());
    std::fs::remove_file(path).unwrap();
}

#[test]
fn a_stored_schema_may_have_undefined_types() {
    let text = "message M { optional Gone a = 1; optional int32 b = 2; }";
    let schema = Schema::parse(Format::Protobuf, text, &[], Strictness::Stored).unwrap();
    assert_eq!(decode(&schema, &[8, 1, 16, 2]), r#"{"b":2}"#);
}

#[test]
fn a_descriptor_keeps_tags_and_finds_its_source() {
    let source = parse(
        r#"import "confluent/meta.proto";
        message M {
          map<string, M> by_name = 3;
          optional bytes raw = 2 [default = "\0\xff\"", deprecated = true];
          optional string tax_id = 1 [
            (confluent.field_meta).tags = "PII",
            (confluent.field_meta).params = { key: "a" value: "1" },
            (confluent.field_meta).params = { key: "b" value: "2" }];
        }"#,
    )
    .unwrap();
    let text = parse(&serialized(&source)).unwrap().text();
    assert!(text.contains("\"PII\"") && text.matches("key: ").count() == 2, "{text}");
    assert_eq!(parse(&text).unwrap().lookup_text(), source.lookup_text());
}

#[test]
fn lookups_ignore_only_default_json_names() {
    let [plain, default, other] = ["", "[json_name = 'aB']", "[json_name = 'x']"]
        .map(|option| proto3(&format!("message M {{ int32 a_b = 1 {option}; }}")).lookup_text());
    assert_eq!(plain, default);
    assert_ne!(plain, other);
}

#[test]
fn names_in_a_descriptor_cannot_contain_syntax() {
    let descriptor = BASE64_STANDARD.encode(delimited(4, &delimited(1, b"A {} message B")));
    assert!(parse(&descriptor).unwrap_err().to_string().contains("invalid name"));
}

#[test]
fn syntax_errors_give_their_position() {
    let error = parse("message M {\n  optional int32 a = 1 }").unwrap_err().to_string();
    assert_eq!(error, "invalid Protobuf at line 2, column 24: expected ';', found \"}\"");
}

#[test]
fn a_map_has_the_descriptor_of_a_repeated_entry() {
    for (name, entry) in [("labels", "labelsEntry"), ("by_id", "ByIdEntry")] {
        let map = proto3(&format!("message M {{ map<int32, V> {name} = 1; message V {{}} }}"));
        let repeated = proto3(&format!(
            "message M {{ repeated {entry} {name} = 1; message V {{}}
             message {entry} {{ option map_entry = true; int32 key = 1; V value = 2; }} }}"
        ));
        assert_eq!(serialized(&map), serialized(&repeated));
    }
}
