//! Replays the recorded answers of Confluent's registry.

use std::collections::BTreeSet;

use ottla_schema::Json;

use super::{json, member, parse, reasons, schema};

/// The lines whose normalized text differs on purpose: the line, a part of our text, and the reason.
const NORMALIZED_DIFFERENCES: &[(usize, &str, &str)] = &[
    (53, "12345678901234567890123", "an integer above 64 bits is valid in a property"),
    (58, r#""namespace":"""#, "normalizing must not move a type to another namespace"),
    (90, r#""default":"x""#, "normalizing must not lose a default of a union's later branch"),
    (99, r#""default":{}"#, "a default that is valid without normalizing stays valid"),
];

/// The lines whose reason differs on purpose. If a field without a default is missing and its type is an enum
/// with a default symbol, Java reports `TYPE_MISMATCH`. Ottla reports the missing default.
const REASON_DIFFERENCES: &[usize] = &[121];

#[test]
fn texts_match() {
    let cases: Vec<_> = include_str!("../../recorded/avro-text.jsonl").lines().map(json).collect();
    assert_eq!(cases.len(), 99);
    for (line, case) in (1..).zip(&cases) {
        let parsed = parse(member(case, "input").as_str().unwrap()).ok();
        let text = parsed.as_ref().map(|schema| schema.text());
        assert_eq!(text.as_deref(), member(case, "text").as_str(), "line {line}");
        let normalized = parsed.map(|schema| schema.normalized_text().unwrap());
        let recorded = member(case, "normalized").as_str();
        match NORMALIZED_DIFFERENCES.iter().find(|(at, ..)| *at == line) {
            Some((_, part, reason)) => {
                assert_ne!(normalized.as_deref(), recorded, "line {line} no longer differs");
                assert!(normalized.unwrap().contains(part), "{reason}");
            }
            None => assert_eq!(normalized.as_deref(), recorded, "line {line}"),
        }
    }
}

#[test]
fn verdicts_and_reasons_match() {
    let cases: Vec<_> =
        include_str!("../../recorded/avro-compatibility.jsonl").lines().map(json).collect();
    assert_eq!(cases.len(), 410);
    let mut differing = Vec::new();
    for (line, case) in (1..).zip(&cases) {
        let [reader, writer] =
            ["reader", "writer"].map(|key| schema(&member(case, key).to_string()));
        let found = reasons(&reader, &writer);
        assert_eq!(Some(found.is_empty()), member(case, "compatible").as_bool(), "{case}");
        let recorded = member(case, "reasons").as_array().unwrap_or_default();
        let kinds: BTreeSet<_> = found.iter().map(|reason| reason.kind).collect();
        if kinds != recorded.iter().filter_map(Json::as_str).collect() {
            assert_eq!(kinds, ["READER_FIELD_MISSING_DEFAULT_VALUE"].into(), "{case}");
            differing.push(line);
        }
    }
    assert_eq!(differing, REASON_DIFFERENCES);
}
