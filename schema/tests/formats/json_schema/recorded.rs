//! Replays the recorded answers of Confluent Schema Registry 8.3.1.

use std::collections::BTreeSet;

use ottla_schema::{Json, Policy};

use super::{parse, schema};

pub(super) const TEXTS: &str = include_str!("../../recorded/json_schema-text.jsonl");
pub(super) const VERDICTS: &str = include_str!("../../recorded/json_schema-compatibility.jsonl");

/// Confluent drops the text after the schema, so a misplaced brace silently loses constraints.
const REFUSED_ONLY_HERE: &[&str] = &[r#"{"type":"string"} trailing"#];

/// The line, and the error type that we report instead of the recorded answer.
const DIFFERENT_VERDICTS: &[(usize, &str)] = &[
    // Confluent fails with status 500.
    (34, "EXCLUSIVE_MAXIMUM_DECREASED"),
    (65, "MULTIPLE_OF_CHANGED"),
    (66, "MULTIPLE_OF_CHANGED"),
    // Confluent lets a string read an integer that has a `format`.
    (104, "TYPE_CHANGED"),
    // Confluent overlooks draft 4's `exclusiveMaximum: true`.
    (263, "EXCLUSIVE_MAXIMUM_ADDED"),
    // As line 104. The verdict is the same because of another change.
    (335, "MAX_LENGTH_ADDED TYPE_CHANGED"),
];

#[test]
fn texts_match_the_recorded_ones() {
    let mut different = Vec::new();
    for line in TEXTS.lines() {
        let case = Json::parse(line).unwrap();
        let text = |name| case.get(name).and_then(Json::as_str).map(str::to_owned);
        match parse(text("input").unwrap()) {
            Ok(schema) => {
                assert_eq!(Some(schema.text()), text("text"), "{line}");
                assert_eq!(schema.normalized_text().ok(), text("normalized"), "{line}");
            }
            Err(_) if text("text").is_none() => {}
            Err(_) => different.extend(text("input")),
        }
    }
    assert_eq!(different, REFUSED_ONLY_HERE);
}

#[test]
fn verdicts_and_error_types_match_the_recorded_ones() {
    let mut different = Vec::new();
    for (number, line) in (1..).zip(VERDICTS.lines()) {
        let case = Json::parse(line).unwrap();
        let [reader, writer] = ["reader", "writer"].map(|name| schema(case.get(name).unwrap()));
        let policy = match case.get("policy").and_then(Json::as_str) {
            Some("LENIENT") => Policy::Lenient,
            _ => Policy::Strict,
        };
        let found = reader.incompatibilities(&writer, policy).unwrap();
        let kinds: BTreeSet<_> = found.iter().map(|problem| problem.kind).collect();
        let reasons = case.get("reasons").and_then(Json::as_array).unwrap_or_default();
        if case.get("compatible") != Some(&Json::Bool(found.is_empty()))
            || kinds != reasons.iter().filter_map(Json::as_str).collect()
        {
            different.push((number, Vec::from_iter(kinds).join(" ")));
        }
    }
    let different: Vec<_> = different.iter().map(|(line, kinds)| (*line, kinds.as_str())).collect();
    assert_eq!(different, DIFFERENT_VERDICTS);
}
