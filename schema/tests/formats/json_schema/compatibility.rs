//! Tests compatibility beyond the recorded verdicts: paths, fixes, recursion and the matching of branches.

use serde_json::json;

use super::compare;

#[test]
fn a_change_inside_a_nullable_object_names_the_field_and_both_fixes() {
    let order = |length: u32| {
        let line = json!({"properties": {"sku": {"maxLength": length}}});
        json!({"properties": {"lines": {"items": {"oneOf": [{"type": "null"}, line]}}}})
    };
    let [found] = compare(order(8), order(9)).try_into().unwrap();
    assert_eq!((found.kind, &*found.path), ("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "lines[].sku"));
    assert_eq!(found.message, "maxLength is 8 for the reader and 9 for the writer");
    assert_eq!(found.reader_fix, "keep maxLength 9, or remove it");
    assert_eq!(found.writer_fix, "keep maxLength 8");
}

#[test]
fn an_optional_property_in_an_open_object_suggests_the_lenient_policy() {
    let found = compare(r#"{"properties":{"a":{"type":"string"}}}"#, r#"{"type":"object"}"#);
    assert_eq!(found[0].path, "a");
    assert!(found[0].reader_fix.contains("compatibilityPolicy to LENIENT"));
}

#[test]
fn a_typed_enum_may_become_nullable() {
    let status = json!({"type": "string", "enum": ["new"]});
    let nullable = json!({"oneOf": [{"type": "null"}, status]});
    assert_eq!(compare(&nullable, &status), []);
    assert_ne!(compare(&status, &nullable), []);
}

#[test]
fn an_early_match_of_branches_is_revised() {
    let reader = r#"{"anyOf":[{"maxLength":3},{"maxLength":2},{"maxLength":1}]}"#;
    let writer = r#"{"anyOf":[{"maxLength":1},{"maxLength":2},{"maxLength":3}]}"#;
    assert_eq!(compare(reader, writer), []);
}

#[test]
fn a_verdict_that_relied_on_a_wrong_assumption_is_forgotten() {
    let [a, b] = ["#/$defs/a", "#/$defs/b"].map(|target| json!({"$ref": target}));
    let version = |leaf: &str| {
        json!({
            "properties": {"x": {"anyOf": [a, {}]}, "y": b},
            "$defs": {
                "a": {"properties": {"b": b, "leaf": {"type": leaf}}},
                "b": {"properties": {"a": a}},
            },
        })
    };
    let mut writer = version("number");
    writer["properties"]["x"] = a.clone();
    let [found] = compare(version("integer"), writer).try_into().unwrap();
    assert_eq!(found.path, "y.a.leaf");
}
