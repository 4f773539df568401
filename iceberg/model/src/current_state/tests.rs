//! Checks the query's text. `tests/iceberg` runs it in the engines.

use super::*;
use crate::changelog::{Observations, with_field};
use crate::columns::{Columns, JsonKind};

fn contents(fields: &[(&str, JsonKind)], has_record_types: bool, is_compacted: bool) -> Contents {
    let mut columns = Columns::initial();
    columns.rules.has_record_types = has_record_types;
    columns = columns.with_kafka_columns();
    for (name, kind) in fields {
        columns.add_json_columns(vec![((*name).to_owned(), *kind)]);
    }
    Contents { changelog: Changelog::of(&columns, is_compacted, false), ..Contents::default() }
}

fn text(contents: Contents) -> Option<String> {
    let table = TableStatus { contents: Some(contents), ..TableStatus::default() };
    queries(&table, true).pop().map(|query| query.text)
}

fn sql(names: &[&str], has_record_types: bool, is_compacted: bool) -> Option<String> {
    let fields = Vec::from_iter(names.iter().map(|name| (*name, JsonKind::Boolean)));
    text(contents(&fields, has_record_types, is_compacted))
}

#[test]
fn the_query_knows_how_each_kind_of_table_shows_a_delete() {
    assert_eq!(sql(&["item"], true, false), None);
    assert!(sql(&["item"], true, true).unwrap().ends_with("AND NOT _kafka_tombstone;"));
    let old =
        "AND (`item` IS NOT NULL OR `_kafka_value` IS NOT NULL OR `_kafka_rest` IS NOT NULL);";
    assert!(sql(&["item"], false, true).unwrap().ends_with(old));
    let envelope = sql(&["after", "op", "source"], false, false).unwrap();
    assert!(envelope.contains("op IS NULL AND _kafka_error IS NOT NULL)"), "{envelope}");
    let mixed = sql(&["after", "op", "before", "item"], true, true).unwrap();
    assert!(mixed.contains("op IS NULL AND NOT _kafka_tombstone)"), "{mixed}");
    assert!(sql(&["__deleted"], true, false).unwrap().ends_with("IS DISTINCT FROM 'true';"));
}

#[test]
fn a_split_field_is_joined_without_rounding() {
    let query = text(contents(&[("n", JsonKind::Double), ("n", JsonKind::Long)], true, true));
    let joined = "coalesce(CAST(`n` AS STRING), CAST(`n_long` AS STRING)) AS `n`";
    assert!(query.unwrap().contains(joined));
}

#[test]
fn the_status_of_the_previous_release_gives_a_query_with_a_warning() {
    let old = r#"{"has_key_fields": false, "has_deleted_field": false,
        "deletes": {"envelope": {"is_struct": true, "keeps_others": false}}}"#;
    let changelog = Some(serde_json::from_str(old).unwrap());
    let query = text(Contents { changelog, ..Contents::default() }).unwrap();
    assert!(query.contains(UNKNOWN_COLUMNS) && query.contains("SELECT `after`.* FROM"), "{query}");
}

#[test]
fn only_a_change_of_the_source_causes_a_warning() {
    let (mut seen, plain) = (Observations::default(), contents(&[], true, true));
    let with = |seen: &Observations| {
        let changelog = plain.changelog.clone().map(|one| one.with_observations(seen.clone()));
        Contents { changelog, ..plain.clone() }
    };
    for marker in ["first", "true", "last", "false", "incremental"] {
        seen.add_snapshot_marker(marker.as_bytes());
        seen.add_json_key(with_field(0, "id"));
    }
    assert!(notes(&with(&seen)).count() == 0 && !text(with(&seen)).unwrap().contains("Warning"));
    let mut later = Observations::default();
    later.add_snapshot_marker(br#"{"snapshot":"last_in_data_collection"}"#);
    later.add_json_key(with_field(0, "user_id"));
    seen.merge(&later);
    assert_eq!(notes(&with(&seen)).count(), 2);
    let query = text(Contents { error_rows: 1, ..with(&seen) }).unwrap();
    assert_eq!(query.matches("\n-- Warning: ").count(), 3, "{query}");
}

#[test]
fn a_message_cannot_end_its_string() {
    assert_eq!(Dialect::of(Engine::Spark).error(r"a\'); ${b}"), "raise_error('a) b')");
}

#[test]
fn only_repeated_epochs_change_the_order_and_a_gap_of_the_previous_release_warns() {
    let query = |epochs: &str| {
        let gap = r#""partition": 2, "cause": "truncated", "from": 5, "to": 9, "offsets": 4"#;
        let gap = serde_json::from_str(&format!(r#"{{{gap}, "found_at_ms": 0{epochs}}}"#));
        text(Contents { gaps: vec![gap.unwrap()], ..contents(&[], true, true) }).unwrap()
    };
    let has = |query: &str| {
        [LOST_RECORDS, UNKNOWN_EPOCHS, REPEATED_EPOCHS, "_kafka_rank"]
            .map(|one| query.contains(one))
    };
    assert_eq!(has(&query("")), [true, true, false, false]);
    assert_eq!(has(&query(r#", "epochs": "increasing""#)), [true, false, false, false]);
    assert_eq!(has(&query(r#", "epochs": "repeated""#)), [true, false, true, true]);
}
