//! Writes and reads a snapshot's manifest list.

use apache_avro::types::Value;
use bytes::Bytes;
use ottla_iceberg_model::manifest::{Counts, ManifestFile, PartitionSummary, SnapshotKey};
use ottla_iceberg_model::metadata::PROGRESS_PROPERTY;
use ottla_iceberg_model::round::Progress;

use crate::FileError;
use crate::avro::{self, Record, invalid, nullable, record};

/// As Java writes it, apart from the line breaks.
const SCHEMA: &str = include_str!("manifest_list.avsc");

/// # Errors
/// A manifest has more files than an int can count.
pub fn write(
    snapshot: SnapshotKey,
    parent: Option<i64>,
    manifests: &[ManifestFile],
    progress: &Progress,
) -> Result<Bytes, FileError> {
    let parent = parent.map_or_else(|| "null".to_owned(), |id| id.to_string());
    let metadata = [
        ("format-version", "2"),
        ("snapshot-id", &snapshot.id.to_string()),
        ("parent-snapshot-id", &parent),
        ("sequence-number", &snapshot.sequence.to_string()),
        (PROGRESS_PROPERTY, &serde_json::to_string(progress).map_err(invalid)?),
    ];
    avro::write(&SCHEMA.replace('\n', ""), &metadata, manifests.iter().map(encode))
}

/// # Errors
/// The file is damaged, or lacks something that format version 2 requires.
pub fn read(file: &[u8]) -> Result<Vec<ManifestFile>, FileError> {
    avro::read(file, decode)
}

/// The table's progress as of the list's snapshot. `None` if 0.2.0 or another engine wrote it.
///
/// # Errors
/// The file is damaged.
pub fn progress(file: &[u8]) -> Result<Option<Progress>, FileError> {
    let json: Option<String> = avro::header(file)?.0.optional(PROGRESS_PROPERTY)?;
    json.map(|json| serde_json::from_str(&json).map_err(invalid)).transpose()
}

fn encode(manifest: &ManifestFile) -> Result<Value, FileError> {
    let files = |counts: Counts| counts.files.try_into().map(Value::Int).map_err(invalid);
    let partitions =
        manifest.partitions.as_ref().map(|all| all.iter().map(encode_summary).collect());
    Ok(record([
        ("manifest_path", Value::String(manifest.path.clone())),
        ("manifest_length", Value::Long(manifest.bytes)),
        ("partition_spec_id", Value::Int(manifest.spec_id)),
        ("content", Value::Int(manifest.has_deletes.into())),
        ("sequence_number", Value::Long(manifest.snapshot.sequence)),
        ("min_sequence_number", Value::Long(manifest.min_sequence)),
        ("added_snapshot_id", Value::Long(manifest.snapshot.id)),
        ("added_files_count", files(manifest.added)?),
        ("existing_files_count", files(manifest.existing)?),
        ("deleted_files_count", files(manifest.deleted)?),
        ("added_rows_count", Value::Long(manifest.added.rows)),
        ("existing_rows_count", Value::Long(manifest.existing.rows)),
        ("deleted_rows_count", Value::Long(manifest.deleted.rows)),
        ("partitions", nullable(partitions.map(Value::Array))),
        ("key_metadata", nullable(None)),
    ]))
}

fn encode_summary(summary: &PartitionSummary) -> Value {
    record([
        ("contains_null", Value::Boolean(summary.has_null)),
        ("contains_nan", nullable(summary.has_nan.map(Value::Boolean))),
        ("lower_bound", nullable(summary.lower.clone().map(Value::Bytes))),
        ("upper_bound", nullable(summary.upper.clone().map(Value::Bytes))),
    ])
}

fn decode(mut entry: Record) -> Result<ManifestFile, FileError> {
    entry.refuse_encryption()?;
    let partitions: Option<Vec<Record>> = entry.optional("partitions")?;
    Ok(ManifestFile {
        path: entry.required("manifest_path")?,
        bytes: entry.required("manifest_length")?,
        spec_id: entry.required("partition_spec_id")?,
        has_deletes: entry.required::<i32>("content")? != 0,
        snapshot: SnapshotKey {
            id: entry.required("added_snapshot_id")?,
            sequence: entry.required("sequence_number")?,
        },
        min_sequence: entry.required("min_sequence_number")?,
        added: decode_counts(&mut entry, "added")?,
        existing: decode_counts(&mut entry, "existing")?,
        deleted: decode_counts(&mut entry, "deleted")?,
        partitions: partitions
            .map(|all| all.into_iter().map(decode_summary).collect())
            .transpose()?,
    })
}

fn decode_counts(entry: &mut Record, status: &str) -> Result<Counts, FileError> {
    let files = match entry.optional(&format!("{status}_files_count"))? {
        Some(files) => files,
        // The name in older versions of Java.
        None => entry.required(&format!("{status}_data_files_count"))?,
    };
    Ok(Counts { files, rows: entry.required(&format!("{status}_rows_count"))? })
}

fn decode_summary(mut summary: Record) -> Result<PartitionSummary, FileError> {
    Ok(PartitionSummary {
        has_null: summary.required("contains_null")?,
        has_nan: summary.optional("contains_nan")?,
        lower: summary.optional("lower_bound")?,
        upper: summary.optional("upper_bound")?,
    })
}
