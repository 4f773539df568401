//! Manifests and their lists. The samples are one append of [`file`] by Iceberg 1.12 and PyIceberg 0.12.

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use ottla_iceberg_files::{manifest, manifest_list};
use ottla_iceberg_model::manifest::{
    ColumnStats, Counts, DataFile, EntryStatus, ManifestEntry, ManifestFile, SnapshotKey,
};
use ottla_iceberg_model::partitioning::{PartitionSpec, PartitionValue};
use ottla_iceberg_model::round::Progress;
use ottla_iceberg_model::schema::{Primitive, Schema, Type};

const JAVA: [&[u8]; 2] =
    [include_bytes!("samples/java-list.avro"), include_bytes!("samples/java-manifest.avro")];
const PYICEBERG: [&[u8]; 2] = [
    include_bytes!("samples/pyiceberg-list.avro"),
    include_bytes!("samples/pyiceberg-manifest.avro"),
];
const KEY: SnapshotKey = SnapshotKey { id: 99, sequence: 9 };

fn header(file: &[u8], key: &str) -> String {
    let schema = apache_avro::Schema::parse_str(r#"{"type":"map","values":"string"}"#).unwrap();
    let header = GenericDatumReader::builder(&schema).build().unwrap().read_value(&mut &file[4..]);
    let Ok(Value::Map(header)) = header else { panic!("{header:?}") };
    let Value::String(text) = &header[key] else { panic!("{header:?}") };
    text.clone()
}

fn table() -> (Schema, PartitionSpec) {
    let fields = serde_json::from_str(&header(JAVA[1], "partition-spec")).unwrap();
    (
        serde_json::from_str(&header(JAVA[1], "schema")).unwrap(),
        PartitionSpec { spec_id: 1, fields },
    )
}

fn file() -> DataFile {
    let bound = Some(b"Praha".to_vec());
    let stats = ColumnStats {
        bytes: Some(50),
        values: Some(7),
        nulls: Some(0),
        nans: None,
        lower: bound.clone(),
        upper: bound,
    };
    DataFile {
        path: "s3://lake/a.parquet".to_owned(),
        format: "PARQUET".to_owned(),
        partition: vec![PartitionValue::Number(-3), PartitionValue::String("Praha".to_owned())],
        rows: 7,
        bytes: 900,
        columns: [(2, stats)].into(),
        split_offsets: vec![4],
        sort_order_id: Some(0),
    }
}

fn added(partition: Vec<PartitionValue>) -> ManifestEntry {
    ManifestEntry::added(DataFile { partition, ..file() }, KEY)
}

fn round_trip(schema: &Schema, spec: &PartitionSpec, entries: &[ManifestEntry]) -> ManifestFile {
    let (bytes, listed) = manifest::write(schema, spec, KEY, entries).unwrap();
    assert_eq!(manifest::write(schema, spec, KEY, entries).unwrap().0, bytes);
    assert_eq!(manifest::read(&bytes, &listed).unwrap(), entries);
    assert_eq!(apache_avro::Reader::new(&bytes[..]).unwrap().flatten().count(), entries.len());
    let list = [listed.clone(), ManifestFile { has_deletes: true, ..ManifestFile::default() }];
    assert_eq!(
        manifest_list::read(
            &manifest_list::write(KEY, Some(1), &list, &Progress::default()).unwrap()
        )
        .unwrap(),
        list
    );
    listed
}

#[test]
fn other_writers_are_read_and_summarized_alike() {
    let (schema, spec) = table();
    for [list, bytes] in [JAVA, PYICEBERG] {
        let theirs = manifest_list::read(list).unwrap().remove(0);
        let entries = manifest::read(bytes, &theirs).unwrap();
        assert_eq!(entries, [ManifestEntry::added(file(), theirs.snapshot)]);
        let ours = manifest::write(&schema, &spec, theirs.snapshot, &entries).unwrap().1;
        assert_eq!(ours, ManifestFile { path: String::new(), bytes: ours.bytes, ..theirs });
    }
}

#[test]
fn headers_equal_those_of_java() {
    let (schema, spec) = table();
    let key = manifest_list::read(JAVA[0]).unwrap()[0].snapshot;
    let progress = Progress { error_rows: 7, ..Progress::default() };
    let list = manifest_list::write(key, None, &[], &progress).unwrap();
    assert_eq!(manifest_list::progress(&list).unwrap(), Some(progress));
    assert_eq!(manifest_list::progress(JAVA[0]).unwrap(), None);
    assert_eq!(manifest_list::read(&list).unwrap(), []);
    for name in
        ["avro.schema", "format-version", "snapshot-id", "parent-snapshot-id", "sequence-number"]
    {
        assert_eq!(header(&list, name), header(JAVA[0], name));
    }
    let bytes = manifest::write(&schema, &spec, key, &[]).unwrap().0;
    for name in
        ["avro.schema", "avro.codec", "format-version", "content", "schema", "partition-spec-id"]
    {
        assert_eq!(header(&bytes, name), header(JAVA[1], name));
    }
    assert_eq!(header(&bytes, "schema-id"), "0");
}

#[test]
fn old_entries_keep_their_numbers_across_blocks() {
    let old = |status, sequence| ManifestEntry {
        status,
        sequence,
        snapshot_id: 5,
        file_sequence: None,
        ..added(vec![])
    };
    let mut entries = [old(EntryStatus::Existing, 4), old(EntryStatus::Deleted, 2), added(vec![])];
    entries[0].file.path = "x".repeat(70_000);
    let listed = round_trip(&table().0, &PartitionSpec::default(), &entries);
    assert_eq!([listed.added, listed.existing, listed.deleted], [Counts { files: 1, rows: 7 }; 3]);
    assert_eq!(listed.min_sequence, 4);
}

#[test]
fn partitions_of_each_type_have_bounds() {
    use PartitionValue::{Boolean, Null, Number};
    let (mut schema, mut spec) = table();
    spec.fields[1].name = "1 \"is\" no Avro name".to_owned();
    for (ty, low, high, lower) in [
        (Primitive::Boolean, Boolean(false), Boolean(true), vec![0]),
        (Primitive::Int, Number(-1), Number(1), vec![0xff; 4]),
        (Primitive::Long, Number(-1), Number(i64::MAX), vec![0xff; 8]),
    ] {
        schema.fields[1].ty = Type::Primitive(ty);
        let entries = [high, Null, low].map(|value| added(vec![Null, value]));
        let summaries = round_trip(&schema, &spec, &entries).partitions.unwrap();
        let found = summaries.into_iter().map(|one| (one.has_null, one.lower));
        assert_eq!(Vec::from_iter(found), [(true, None), (true, Some(lower))]);
    }
    for wrong in [vec![Null], vec![Number(i64::MAX), Null], vec![Null, PartitionValue::Other]] {
        assert!(manifest::write(&schema, &spec, KEY, &[added(wrong)]).is_err());
    }
}

#[test]
fn a_truncated_manifest_is_an_error() {
    let listed = manifest_list::read(JAVA[0]).unwrap().remove(0);
    for length in 0..JAVA[1].len() {
        assert!(manifest::read(&JAVA[1][..length], &listed).is_err(), "{length}");
    }
}
