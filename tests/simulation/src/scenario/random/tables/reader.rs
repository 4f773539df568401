//! Reads tables from the bucket as a query engine would, but without requests, so no fault applies.
//!
//! A file is decoded once, but must exist whenever a retained snapshot refers to it.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use arrow_array::Array as _;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use bytes::Bytes;
use ottla_iceberg_files::{manifest, manifest_list};
use ottla_iceberg_model::manifest::{ManifestEntry, ManifestFile};
use ottla_iceberg_model::metadata::{PROGRESS_PROPERTY, TableMetadata};
use ottla_iceberg_model::names::{ROOT, TableId};
use ottla_iceberg_model::round::Progress;
use ottla_iceberg_model::snapshot::Snapshot;
use ottla_iceberg_model::status::Gap;
use ottla_object_store::memory::MemoryStore;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

use crate::client::Target;
use crate::payload;

/// How many metadata files the catalog keeps.
pub(super) const VERSIONS_KEPT: u64 = 20;

type Read<T> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub partition: i32,
    pub offset: i64,
    pub epoch: i32,
    pub value: u64,
}

/// A table's latest version.
pub(super) struct Contents {
    pub metadata: TableMetadata,
    pub progress: Progress,
    pub rows: Vec<Row>,
    /// All that were ever reported.
    pub gaps: Vec<Gap>,
    /// The objects that no snapshot needs, and a hint that names another version.
    pub orphans: Vec<String>,
    pub erased: BTreeSet<i64>,
}

#[derive(Default)]
pub(in crate::scenario::random) struct Reader {
    lists: BTreeMap<String, Vec<ManifestFile>>,
    manifests: BTreeMap<String, Vec<ManifestEntry>>,
    files: BTreeMap<String, Vec<Row>>,
    gaps: BTreeMap<TableId, Vec<Gap>>,
    /// The id of the snapshot with each sequence number.
    history: BTreeMap<(TableId, i64), i64>,
    /// The offsets whose rows an operator may have erased.
    pub(super) erased: BTreeSet<(TableId, i64)>,
}

/// The objects that one read has used.
struct Scan<'a> {
    store: &'a MemoryStore,
    used: BTreeSet<String>,
}

impl Scan<'_> {
    fn open<'c, T>(
        &mut self,
        cache: &'c mut BTreeMap<String, T>,
        uri: &str,
        decode: impl FnOnce(Bytes) -> Read<T>,
    ) -> Read<&'c T> {
        let name = &uri[uri.find(ROOT).unwrap_or_default()..];
        let bytes = self.store.peek(name).ok_or_else(|| format!("{uri} is missing"))?;
        self.used.insert(name.to_owned());
        if !cache.contains_key(name) {
            cache
                .insert(name.to_owned(), decode(bytes).map_err(|error| format!("{uri}: {error}"))?);
        }
        Ok(&cache[name])
    }
}

pub(super) fn latest_version(store: &MemoryStore, table: &TableId) -> Option<u64> {
    let prefix = format!("{}/metadata/v", table.directory());
    let number = |name: String| -> Option<u64> {
        name.strip_prefix(prefix.as_str())?.strip_suffix(".metadata.json")?.parse().ok()
    };
    store.names().into_iter().filter_map(number).max()
}

/// Any of the table's data files that has the row, also one that no snapshot refers to.
pub(super) fn file_with(store: &MemoryStore, table: &TableId, row: Row) -> Option<String> {
    let has_row = |name: &String| {
        let rows = store.peek(name).and_then(|file| decode_rows(&table.topic, file).ok());
        rows.is_some_and(|rows| rows.contains(&row))
    };
    let prefix = format!("{}/data/", table.directory());
    store.names().into_iter().filter(|name| name.starts_with(&prefix)).find(has_row)
}

impl Reader {
    /// Reads every retained snapshot. `None` if the table does not exist.
    pub(super) fn read(&mut self, store: &MemoryStore, table: &TableId) -> Read<Option<Contents>> {
        let Some(version) = latest_version(store, table) else { return Ok(None) };
        let directory = table.directory();
        let name = |number: u64| format!("{directory}/metadata/v{number}.metadata.json");
        let metadata = TableMetadata::decode(&store.peek(&name(version)).unwrap_or_default())?;
        let kept = version.saturating_sub(VERSIONS_KEPT) + 1..=version;
        let mut scan = Scan { store, used: kept.map(name).collect() };
        let hint = format!("{directory}/metadata/version-hint.text");
        if store.peek(&hint) == Some(Bytes::from(version.to_string())) {
            scan.used.insert(hint);
        }
        let mut rows = Vec::new();
        for snapshot in &metadata.snapshots {
            let found = self.read_snapshot(&mut scan, table, snapshot);
            let found = found.map_err(|error| {
                format!("snapshot {} of version {version}: {error}", snapshot.sequence_number)
            })?;
            if metadata.current_snapshot_id == Some(snapshot.snapshot_id) {
                rows = found;
            }
        }
        let progress: Progress = metadata.parse_property(PROGRESS_PROPERTY)?;
        let gaps = self.gaps.entry(table.clone()).or_default();
        gaps.retain(|gap| !progress.gaps.contains(gap));
        gaps.extend(progress.gaps.iter().cloned());
        let mut orphans = [store.names(), store.unfinished()].concat();
        orphans.retain(|name| name.starts_with(directory.as_str()) && !scan.used.contains(name));
        let erased =
            self.erased.iter().filter(|(own, _)| own == table).map(|(_, offset)| *offset).collect();
        Ok(Some(Contents { metadata, progress, rows, gaps: gaps.clone(), orphans, erased }))
    }

    fn read_snapshot(
        &mut self,
        scan: &mut Scan<'_>,
        table: &TableId,
        snapshot: &Snapshot,
    ) -> Read<Vec<Row>> {
        let earlier =
            self.history.insert((table.clone(), snapshot.sequence_number), snapshot.snapshot_id);
        if earlier.is_some_and(|id| id != snapshot.snapshot_id) {
            return Err("it replaces a committed snapshot".into());
        }
        let mut rows: Vec<Row> = Vec::new();
        let list = scan.open(&mut self.lists, &snapshot.manifest_list, |bytes| {
            Ok(manifest_list::read(&bytes)?)
        })?;
        for file in list {
            let entries = scan
                .open(&mut self.manifests, &file.path, |bytes| Ok(manifest::read(&bytes, file)?))?;
            for entry in entries.iter().filter(|entry| entry.is_live()) {
                let found = scan.open(&mut self.files, &entry.file.path, |bytes| {
                    decode_rows(&table.topic, bytes)
                })?;
                rows.extend_from_slice(found);
            }
        }
        let total = snapshot.summary.total_records.0;
        if usize::try_from(total) != Ok(rows.len()) {
            return Err(format!("it has {} rows, but its summary says {total}", rows.len()).into());
        }
        Ok(rows)
    }
}

fn decode_rows(topic: &str, file: Bytes) -> Read<Vec<Row>> {
    let mut rows = Vec::new();
    for batch in ParquetRecordBatchReader::try_new(file, 1_024)? {
        let batch = batch?;
        let partitions = batch["_kafka_partition"].as_primitive::<Int32Type>();
        let offsets = batch["_kafka_offset"].as_primitive::<Int64Type>();
        let epochs = batch["_kafka_epoch"].as_primitive::<Int32Type>();
        let values = batch["_kafka_value"].as_binary::<i32>();
        for at in 0..batch.num_rows() {
            let partition = partitions.value(at);
            let target = Target { topic, partition };
            let value = match values.is_null(at) {
                false => payload::decode(target, values.value(at)),
                // A tombstone has its payload in a header.
                true => {
                    let headers = batch["_kafka_headers"].as_list::<i32>().value(at);
                    let first = headers.as_struct().column(1).as_binary::<i32>().iter().next();
                    payload::decode(target, first.flatten().unwrap_or_default())
                }
            };
            rows.push(Row { partition, offset: offsets.value(at), epoch: epochs.value(at), value });
        }
    }
    Ok(rows)
}
