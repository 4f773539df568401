//! What a round may commit, and what the metadata keeps.

use std::time::Duration;

use ottla_iceberg_model::columns::Columns;
use ottla_iceberg_model::expiry::{Garbage, SNAPSHOTS_MAX, expired_snapshots};
use ottla_iceberg_model::manifest::{Counts, ManifestFile, SnapshotKey};
use ottla_iceberg_model::metadata::{Change, Reference, TableMetadata};
use ottla_iceberg_model::names::{FileKind, FileName, TableId};
use ottla_iceberg_model::partitioning::PartitionSpec;
use ottla_iceberg_model::position::Position;
use ottla_iceberg_model::round::{Assignment, Converted, Outcome, Progress, Target};
use ottla_iceberg_model::snapshot::{Count, Edit, Operation, Snapshot, Summary};
use ottla_protocol::model::{Timestamp, Uuid};

pub(crate) const TAG: u32 = 0xab;

/// Snapshot N is from second N.
pub(crate) fn table(snapshots: i64) -> TableMetadata {
    let empty = TableMetadata::new(
        Uuid::from_u128(TAG.into()).to_string(),
        "s3://t".to_owned(),
        [].into(),
        Timestamp(0),
    );
    (1..=snapshots).fold(empty, |table, id| {
        let snapshot = Snapshot {
            snapshot_id: id,
            parent_snapshot_id: table.current_snapshot_id,
            sequence_number: id,
            timestamp_ms: id * 1_000,
            manifest_list: id.to_string(),
            ..Snapshot::default()
        };
        table.with(Change { snapshot: Some(snapshot), ..Change::default() }, Timestamp(0))
    })
}

#[test]
fn a_response_counts_once_and_only_for_its_assignment() {
    let snapshot = SnapshotKey { id: 7, sequence: 2 };
    let assignment = Assignment {
        table: TableId::new("t", "t", Uuid::nil()),
        target: Target { location: String::new(), table_tag: TAG, snapshot },
        manifest_list: String::new(),
        columns: Columns::initial(),
        spec: PartitionSpec::default(),
        partitions: [(0, None)].into(),
    };
    let mut outcome = Outcome::new(Progress { initial_partitions: 2, ..Progress::default() });
    for (partition, snapshot, accepted) in
        [(1, snapshot, 0), (0, SnapshotKey::default(), 0), (0, snapshot, 1), (0, snapshot, 1)]
    {
        let converted = Converted {
            manifests: vec![ManifestFile { snapshot, ..ManifestFile::default() }],
            positions: [(partition, Position { next: 5, ..Position::default() })].into(),
            ..Converted::default()
        };
        outcome.add(&assignment, Ok(converted));
        assert_eq!(outcome.edit.added.len(), accepted);
    }
    assert_eq!(outcome.problems.len(), 3);
    let next = [0, 1, 2].map(|partition| outcome.progress.position(partition).map(|at| at.next));
    assert_eq!(next, [Some(5), None, Some(0)]);
}

#[test]
fn a_rewrite_cannot_change_the_row_count() {
    let manifest = |path: &str, rows| ManifestFile {
        path: path.to_owned(),
        added: Counts { files: 1, rows },
        ..ManifestFile::default()
    };
    for (replaced, rows, total) in [("old", 5, Some(Count(5))), ("old", 4, None), ("gone", 5, None)]
    {
        let edit = Edit {
            operation: Operation::Replace,
            added: vec![manifest("new", rows)],
            replaced: vec![replaced.to_owned()],
            ..Edit::default()
        };
        let applied = edit.apply(vec![manifest("old", 5)], &Summary::default());
        assert_eq!(applied.map(|(_, summary)| summary.total_records), total);
    }
}

#[test]
fn metadata_with_any_changed_byte_is_refused() {
    let file = table(2).encode().into_bytes();
    assert_eq!(TableMetadata::decode(&file), Ok(table(2)));
    for index in 0..file.len() {
        let mut damaged = file.clone();
        damaged[index] ^= 1;
        assert!(TableMetadata::decode(&damaged).is_err(), "{index}");
    }
}

#[test]
fn expiry_spares_what_a_reader_may_use() {
    let expired = |table: &TableMetadata, now| {
        Vec::from_iter(expired_snapshots(table, Duration::from_secs(10), Timestamp(now)))
    };
    assert_eq!(expired(&table(SNAPSHOTS_MAX as i64 + 2), 0), [1, 2]);
    let mut table = table(4);
    assert_eq!(
        [12_999, 13_000, 99_000].map(|now| expired(&table, now)),
        [vec![1], vec![1, 2], vec![1, 2, 3]]
    );
    table.refs.insert(
        "audit".to_owned(),
        Reference { snapshot_id: 2, kind: "tag".to_owned(), ..Reference::default() },
    );
    let change =
        Change { expired: expired(&table, 99_000).into_iter().collect(), ..Change::default() };
    let garbage = Garbage::of(&table.clone().with(change, Timestamp(0))).unwrap();
    assert_eq!(Vec::from_iter(garbage.roots), ["2", "4"]);
    table.properties.insert("gc.enabled".to_owned(), "false".to_owned());
    assert!(expired(&table, 99_000).is_empty() && Garbage::of(&table).is_none());
}

#[test]
fn only_our_own_old_files_are_garbage() {
    let garbage = Garbage::of(&table(1)).unwrap();
    for kind in [FileKind::Data { schema_id: 3 }, FileKind::Manifest, FileKind::ManifestList] {
        let name = FileName { kind, table: TAG, sequence: 1, random: u64::MAX, checksum: 5 };
        assert_eq!(FileName::parse(&format!("s3://a-b/{name}")), Some(name));
        let names = [name, FileName { sequence: 2, ..name }, FileName { table: 1, ..name }];
        assert_eq!(names.map(|name| garbage.contains(&name.to_string())), [true, false, false]);
    }
    assert!(
        !garbage.contains("data/1-ab-1-1-1.parquet")
            && !garbage.contains("metadata/v1.metadata.json")
    );
}

#[test]
fn a_deleted_topics_last_offsets_are_counted_once() {
    let positions = [(0, Position { next: 4, ..Position::default() })].into();
    let mut progress = Progress { initial_partitions: 3, positions, ..Progress::default() };
    for now in [1, 2] {
        progress.close(&[(0, 0..10), (1, 5..7), (2, 3..3)].into(), Timestamp(now));
        assert_eq!((progress.missed_offsets, progress.gaps.len()), (8, 2));
    }
    progress.close(&[(0, 0..9), (1, 5..8)].into(), Timestamp(3));
    assert_eq!(progress.missed_offsets, 9, "another broker saw other ends");
}
