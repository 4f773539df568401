//! Tests references, lookups, error messages and the explanations of incompatibilities.

use ottla_schema::{Format, Schema, Strictness};

use super::{array, assert_refused, parse, parse_with, reasons, record, schema};

#[test]
fn a_referenced_type_is_stored_by_name_and_compared_by_content() {
    let address = |zip| [record("geo.Address", &[("zip", zip)])];
    let text = record("User", &[("home", r#""geo.Address""#)]);
    let user = parse_with(&text, &address(r#""int""#)).unwrap();
    let inlined = schema(&record("User", &[("home", &address(r#""int""#)[0])]));
    assert_eq!(user.text(), text);
    assert_eq!(user.normalized_text().unwrap(), text);
    assert_eq!(user.formatted_text("resolved"), Some(Ok(inlined.text())));
    assert_eq!(user.formatted_text("serialized"), None);
    assert_eq!(user.lookup_text(), inlined.lookup_text());
    let changed = parse_with(&text, &address(r#""string""#)).unwrap();
    assert_eq!(reasons(&changed, &user)[0].path, "User.home.zip");
    let twice = |zip| parse_with(&text, &[address(r#""int""#), address(zip)].concat());
    assert!(twice(r#"{"type":"int"}"#).is_ok());
    assert_refused(twice(r#""long""#), "geo.Address has two different definitions");
}

#[test]
fn a_name_is_never_read_as_a_file_or_url() {
    let path = format!("{}/avro-{}.avsc", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, r#""int""#).unwrap();
    for scheme in ["", "file://"] {
        assert_refused(parse(&format!("\"{scheme}{path}\"")), "unknown type");
    }
    std::fs::remove_file(path).unwrap();
}

#[test]
fn a_generated_java_class_finds_its_schema() {
    let [written, generated] = [r#""string""#, r#"{"type":"string","avro.java.string":"String"}"#]
        .map(|ty| schema(&record("a.R", &[("s", ty)])));
    assert_ne!(written.normalized_text(), generated.normalized_text());
    assert_eq!(written.lookup_text(), generated.lookup_text());
    assert_eq!(written.record_name(&[]).unwrap(), "a.R");
}

#[test]
fn only_a_stored_schema_may_have_bad_names_and_defaults() {
    for (text, error) in [
        (record("R", &[("a-b", r#""int""#)]), r#"type R: "a-b" is not a valid name"#),
        (record("R", &[("a", r#""int","default":null"#)]), r#"field "a" of R: the default (null)"#),
    ] {
        assert_refused(parse(&text), error);
        let stored = Schema::parse(Format::Avro, &text, &[], Strictness::Stored).unwrap();
        assert_eq!(stored.normalized_text().unwrap(), text);
        stored.validate(&[], &[2]).unwrap();
    }
}

#[test]
fn an_incompatibility_names_the_field_inside_a_union_and_both_fixes() {
    let order = |fields| {
        let lines = format!(r#"["null",{}]"#, array(&record("Line", fields)));
        schema(&record("shop.Order", &[("lines", &lines)]))
    };
    let reader = order(&[("sku", r#""string""#), ("a", r#""int""#), ("b", r#""int""#)]);
    let found = reasons(&reader, &order(&[("a", r#""long""#), ("b", r#""long""#)]));
    let paths: Vec<_> = found.iter().map(|reason| &reason.path).collect();
    assert_eq!(paths, ["Order.lines[].sku", "Order.lines[].a", "Order.lines[].b"]);
    assert!(found[0].reader_fix.starts_with(r#"give sku a "default""#));
    assert!(found[0].writer_fix.starts_with("keep sku"));
}

#[test]
fn one_of_several_branches_with_the_same_short_name_is_enough() {
    let event = |name, ty| record(name, &[("n", ty)]);
    let reader = schema(&format!("[{},{}]", event("v1.E", r#""int""#), event("v2.E", r#""long""#)));
    assert_eq!(reasons(&reader, &schema(&event("E", r#""long""#))), []);
    assert_eq!(reasons(&reader, &schema(&event("E", r#""float""#))).len(), 2);
}
