//! Rollbacks, retention settings and files of other engines.

use std::time::Duration;

use ottla_iceberg_model::expiry::{ForeignFiles, Level, expired_refs, expired_snapshots};
use ottla_iceberg_model::metadata::{
    HistoryEntry, PROGRESS_SEQUENCE_PROPERTY, Reference, TableMetadata, json_property,
};
use ottla_protocol::model::Timestamp;

use crate::commits::table;

fn expired(table: &TableMetadata, now: i64) -> Vec<i64> {
    Vec::from_iter(expired_snapshots(table, Duration::from_secs(10), Timestamp(now)))
}

fn roll_back(table: &mut TableMetadata, snapshot_id: i64, timestamp_ms: i64) {
    table.current_snapshot_id = Some(snapshot_id);
    table.refs.insert("main".to_owned(), table.main_at(snapshot_id));
    table.snapshot_log.push(HistoryEntry { snapshot_id, timestamp_ms });
}

#[test]
fn only_a_rollback_past_the_offsets_counts() {
    let mut table = table(4);
    table.properties.extend([json_property(PROGRESS_SEQUENCE_PROPERTY, &3)]);
    for (head, expected) in [(3, false), (2, true), (4, false)] {
        roll_back(&mut table, head, 5_000);
        assert_eq!(table.is_rolled_back(), expected, "{head}");
    }
    table.snapshots.remove(2);
    assert!(!table.is_rolled_back());
}

#[test]
fn an_abandoned_snapshot_expires_after_its_last_reader() {
    let mut table = table(3);
    roll_back(&mut table, 1, 50_000);
    assert_eq!([59_999, 60_000].map(|now| expired(&table, now)), [vec![2], vec![2, 3]]);
}

#[test]
fn the_tables_settings_replace_the_brokers() {
    for (name, value, expected) in [
        ("min-snapshots-to-keep", "3", vec![1]),
        ("max-snapshot-age-ms", "96000", vec![1, 2]),
        ("max-snapshot-age-ms", "a week", vec![]),
    ] {
        let mut table = table(4);
        table.properties.insert(format!("history.expire.{name}"), value.to_owned());
        assert_eq!(expired(&table, 99_000), expected, "{name}");
    }
}

#[test]
fn a_branch_has_its_own_retention() {
    let mut table = table(5);
    let branch = Reference {
        min_snapshots_to_keep: Some(2),
        max_ref_age_ms: Some(100_000),
        ..table.main_at(3)
    };
    table.refs.insert("audit".to_owned(), branch);
    assert_eq!(expired(&table, 99_000), [1, 4]);
    assert_eq!([102_999, 103_000].map(|now| expired_refs(&table, Timestamp(now)).len()), [0, 1]);
}

#[test]
fn only_unreferenced_files_inside_the_table_are_deleted() {
    let mut files = ForeignFiles::default();
    for name in ["t/data/freed", "t/data/used", "t2/data/a", "t/../b"] {
        files.add("t/", name, Level::Content);
    }
    files.keep("s3a://bucket/t/data/used");
    assert_eq!(Vec::from_iter(files.unused(Level::Content)), ["t/data/freed"]);
}
