//! Writes and reads manifests.

use std::collections::BTreeMap;

use apache_avro::types::Value;
use bytes::Bytes;
use ottla_iceberg_model::manifest::{
    ColumnStats, Counts, DataFile, EntryStatus, ManifestEntry, ManifestFile, PartitionSummary,
    SnapshotKey,
};
use ottla_iceberg_model::partitioning::{PartitionField, PartitionSpec, PartitionValue};
use ottla_iceberg_model::schema::{Primitive, Schema};

use crate::FileError;
use crate::avro::{self, FromAvro, Record, invalid, nullable, record, without_union};

/// As Java writes it for an unpartitioned table, apart from the line breaks.
const SCHEMA: &str = include_str!("manifest.avsc");
const NO_PARTITION_FIELDS: &str = r#""fields":[]"#;

/// Returns the manifest and its entry for the manifest list, whose path is empty.
///
/// # Errors
/// Ottla cannot write the spec, or a file's partition does not fit it.
pub fn write(
    schema: &Schema,
    spec: &PartitionSpec,
    snapshot: SnapshotKey,
    entries: &[ManifestEntry],
) -> Result<(Bytes, ManifestFile), FileError> {
    let types = spec
        .value_types(schema)
        .ok_or_else(|| invalid(format!("Ottla cannot write partition spec {}", spec.spec_id)))?;
    let partition: Vec<_> =
        spec.fields.iter().zip(types).map(|(field, ty)| PartitionColumn::new(field, ty)).collect();
    let fields: Vec<_> = partition.iter().map(PartitionColumn::avro_field).collect();
    let avro_schema = SCHEMA.replace('\n', "").replacen(
        NO_PARTITION_FIELDS,
        &format!(r#""fields":[{}]"#, fields.join(",")),
        1,
    );
    let metadata = [
        ("format-version", "2"),
        ("content", "data"),
        ("schema", &serde_json::to_string(schema).map_err(invalid)?),
        ("schema-id", &schema.schema_id.to_string()),
        ("partition-spec", &serde_json::to_string(&spec.fields).map_err(invalid)?),
        ("partition-spec-id", &spec.spec_id.to_string()),
    ];
    let bytes = avro::write(
        &avro_schema,
        &metadata,
        entries.iter().map(|entry| encode(entry, snapshot, &partition)),
    )?;
    let count = |status| -> Counts {
        entries
            .iter()
            .filter(|entry| entry.status == status)
            .map(|entry| Counts { files: 1, rows: entry.file.rows })
            .sum()
    };
    let summaries = partition.iter().enumerate().map(|(index, column)| {
        column.summary(entries.iter().map(|entry| &entry.file.partition[index]))
    });
    let live = entries.iter().filter(|entry| entry.is_live());
    let manifest = ManifestFile {
        path: String::new(),
        bytes: bytes.len() as i64,
        spec_id: spec.spec_id,
        has_deletes: false,
        snapshot,
        min_sequence: live.map(|entry| entry.sequence).fold(snapshot.sequence, i64::min),
        added: count(EntryStatus::Added),
        existing: count(EntryStatus::Existing),
        deleted: count(EntryStatus::Deleted),
        partitions: Some(summaries.collect()),
    };
    Ok((bytes, manifest))
}

/// # Errors
/// The file is damaged, or lacks something that format version 2 requires.
pub fn read(file: &[u8], manifest: &ManifestFile) -> Result<Vec<ManifestEntry>, FileError> {
    let entries = avro::read(file, |entry| decode(entry, manifest.snapshot))?;
    // Avro cut after a block is still valid, and the missing files would be swept.
    if (entries.len() as i64) < manifest.live().files + manifest.deleted.files {
        return Err(invalid(format!("{} has fewer entries than its list states", manifest.path)));
    }
    Ok(entries)
}

/// A partition field as a manifest stores it.
struct PartitionColumn<'a> {
    field: &'a PartitionField,
    avro_name: String,
    ty: Primitive,
}

impl<'a> PartitionColumn<'a> {
    fn new(field: &'a PartitionField, ty: Primitive) -> Self {
        let is_valid = field.name.starts_with(|first: char| !first.is_ascii_digit())
            && field.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let avro_name =
            if is_valid { field.name.clone() } else { format!("_kafka_{}", field.field_id) };
        Self { field, avro_name, ty }
    }

    fn avro_field(&self) -> String {
        let Self { field: PartitionField { name, field_id, .. }, avro_name, ty } = self;
        let ty = match ty {
            Primitive::Date => r#"{"type":"int","logicalType":"date"}"#.to_owned(),
            ty => format!(r#""{ty}""#),
        };
        let mut json = format!(r#""name":"{avro_name}","type":["null",{ty}],"default":null"#);
        if name != avro_name {
            json += &format!(r#","iceberg-field-name":{}"#, serde_json::json!(name));
        }
        format!(r#"{{{json},"field-id":{field_id}}}"#)
    }

    fn encode(&self, value: &PartitionValue) -> Option<(String, Value)> {
        let value = match (value, &self.ty) {
            (PartitionValue::Null, _) => None,
            (PartitionValue::Boolean(value), Primitive::Boolean) => Some(Value::Boolean(*value)),
            (PartitionValue::Number(number), Primitive::Long) => Some(Value::Long(*number)),
            (PartitionValue::Number(number), Primitive::Int | Primitive::Date) => {
                Some(Value::Int((*number).try_into().ok()?))
            }
            (PartitionValue::String(text), Primitive::String) => Some(Value::String(text.clone())),
            _ => return None,
        };
        Some((self.avro_name.clone(), nullable(value)))
    }

    fn summary<'v>(
        &self,
        mut values: impl Iterator<Item = &'v PartitionValue> + Clone,
    ) -> PartitionSummary {
        let width = if self.ty == Primitive::Long { 8 } else { 4 };
        let bound = |value: &PartitionValue| match value {
            PartitionValue::Boolean(value) => Some(vec![u8::from(*value)]),
            PartitionValue::Number(number) => Some(number.to_le_bytes()[..width].to_vec()),
            PartitionValue::String(text) => Some(text.clone().into_bytes()),
            PartitionValue::Null | PartitionValue::Other => None,
        };
        let present = values.clone().filter(|value| **value != PartitionValue::Null);
        PartitionSummary {
            has_null: values.any(|value| *value == PartitionValue::Null),
            has_nan: Some(false),
            lower: present.clone().min().and_then(bound),
            upper: present.max().and_then(bound),
        }
    }
}

fn encode(
    entry: &ManifestEntry,
    snapshot: SnapshotKey,
    partition: &[PartitionColumn<'_>],
) -> Result<Value, FileError> {
    let status = match entry.status {
        EntryStatus::Existing => 0,
        EntryStatus::Added => 1,
        EntryStatus::Deleted => 2,
    };
    let inherited = (entry.status == EntryStatus::Added).then_some(snapshot.sequence);
    let stated =
        |number: Option<i64>| nullable(number.filter(|_| number != inherited).map(Value::Long));
    Ok(record([
        ("status", Value::Int(status)),
        ("snapshot_id", nullable(Some(Value::Long(entry.snapshot_id)))),
        ("sequence_number", stated(Some(entry.sequence))),
        ("file_sequence_number", stated(entry.file_sequence)),
        ("data_file", encode_file(&entry.file, partition)?),
    ]))
}

fn encode_file(file: &DataFile, partition: &[PartitionColumn<'_>]) -> Result<Value, FileError> {
    let values = partition.iter().zip(&file.partition).map(|(column, value)| column.encode(value));
    let values = values
        .collect::<Option<_>>()
        .filter(|_| partition.len() == file.partition.len())
        .ok_or_else(|| invalid(format!("the partition of {} does not fit its spec", file.path)))?;
    let map = |get: fn(&ColumnStats) -> Option<Value>| {
        let pairs = file.columns.iter().filter_map(|(id, stats)| {
            Some(record([("key", Value::Int(*id)), ("value", get(stats)?)]))
        });
        nullable(Some(Value::Array(pairs.collect())))
    };
    let splits: Vec<_> = file.split_offsets.iter().copied().map(Value::Long).collect();
    Ok(record([
        ("content", Value::Int(0)),
        ("file_path", Value::String(file.path.clone())),
        ("file_format", Value::String(file.format.clone())),
        ("partition", Value::Record(values)),
        ("record_count", Value::Long(file.rows)),
        ("file_size_in_bytes", Value::Long(file.bytes)),
        ("column_sizes", map(|stats| stats.bytes.map(Value::Long))),
        ("value_counts", map(|stats| stats.values.map(Value::Long))),
        ("null_value_counts", map(|stats| stats.nulls.map(Value::Long))),
        ("nan_value_counts", map(|stats| stats.nans.map(Value::Long))),
        ("lower_bounds", map(|stats| stats.lower.clone().map(Value::Bytes))),
        ("upper_bounds", map(|stats| stats.upper.clone().map(Value::Bytes))),
        ("key_metadata", nullable(None)),
        ("split_offsets", nullable((!splits.is_empty()).then_some(Value::Array(splits)))),
        ("equality_ids", nullable(None)),
        ("sort_order_id", nullable(file.sort_order_id.map(Value::Int))),
        ("referenced_data_file", nullable(None)),
    ]))
}

fn decode(mut entry: Record, snapshot: SnapshotKey) -> Result<ManifestEntry, FileError> {
    let status = match entry.required::<i32>("status")? {
        0 => EntryStatus::Existing,
        1 => EntryStatus::Added,
        2 => EntryStatus::Deleted,
        other => return Err(invalid(format!("an entry has status {other}"))),
    };
    let inherited =
        (status == EntryStatus::Added || snapshot.sequence == 0).then_some(snapshot.sequence);
    let sequence = match entry.optional("sequence_number")?.or(inherited) {
        Some(sequence) => sequence,
        None if status == EntryStatus::Deleted => snapshot.sequence,
        None => return Err(invalid("an existing file lacks its sequence number")),
    };
    Ok(ManifestEntry {
        status,
        snapshot_id: entry.optional("snapshot_id")?.unwrap_or(snapshot.id),
        sequence,
        file_sequence: entry.optional("file_sequence_number")?.or(inherited),
        file: decode_file(entry.required("data_file")?)?,
    })
}

fn decode_file(mut file: Record) -> Result<DataFile, FileError> {
    file.refuse_encryption()?;
    let mut columns = BTreeMap::new();
    decode_map(file.optional("column_sizes")?, &mut columns, |stats| &mut stats.bytes)?;
    decode_map(file.optional("value_counts")?, &mut columns, |stats| &mut stats.values)?;
    decode_map(file.optional("null_value_counts")?, &mut columns, |stats| &mut stats.nulls)?;
    decode_map(file.optional("nan_value_counts")?, &mut columns, |stats| &mut stats.nans)?;
    decode_map(file.optional("lower_bounds")?, &mut columns, |stats| &mut stats.lower)?;
    decode_map(file.optional("upper_bounds")?, &mut columns, |stats| &mut stats.upper)?;
    let Record(partition) = file.required("partition")?;
    let partition = partition.into_iter().map(|(_, value)| match without_union(value) {
        Value::Null => PartitionValue::Null,
        Value::Boolean(value) => PartitionValue::Boolean(value),
        Value::String(text) => PartitionValue::String(text),
        value => i64::from_avro(value).map_or(PartitionValue::Other, PartitionValue::Number),
    });
    Ok(DataFile {
        path: file.required("file_path")?,
        format: file.required("file_format")?,
        partition: partition.collect(),
        rows: file.required("record_count")?,
        bytes: file.required("file_size_in_bytes")?,
        columns,
        split_offsets: file.optional("split_offsets")?.unwrap_or_default(),
        sort_order_id: file.optional("sort_order_id")?,
    })
}

fn decode_map<T: FromAvro>(
    pairs: Option<Vec<Record>>,
    columns: &mut BTreeMap<i32, ColumnStats>,
    slot: fn(&mut ColumnStats) -> &mut Option<T>,
) -> Result<(), FileError> {
    for mut pair in pairs.unwrap_or_default() {
        let stats = columns.entry(pair.required("key")?).or_default();
        *slot(stats) = pair.optional("value")?;
    }
    Ok(())
}
