//! The contents of manifests and manifest lists. `ottla_iceberg_files` encodes them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::partitioning::PartitionValue;

/// The most entries that one manifest gets, which bounds the memory to rewrite it.
pub const ENTRIES_MAX: usize = 500;

/// A data file, or another engine's delete file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataFile {
    pub path: String,
    /// `PARQUET`, unless another engine wrote it.
    pub format: String,
    pub partition: Vec<PartitionValue>,
    pub rows: i64,
    pub bytes: i64,
    /// By field id.
    pub columns: BTreeMap<i32, ColumnStats>,
    pub split_offsets: Vec<i64>,
    pub sort_order_id: Option<i32>,
}

/// Bounds have Iceberg's binary single-value serialization.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnStats {
    pub bytes: Option<i64>,
    pub values: Option<i64>,
    pub nulls: Option<i64>,
    pub nans: Option<i64>,
    pub lower: Option<Vec<u8>>,
    pub upper: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryStatus {
    Existing,
    Added,
    Deleted,
}

/// Identifies a snapshot, also before it is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotKey {
    pub id: i64,
    pub sequence: i64,
}

/// An entry with its inherited numbers filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestEntry {
    pub status: EntryStatus,
    pub snapshot_id: i64,
    pub sequence: i64,
    pub file_sequence: Option<i64>,
    pub file: DataFile,
}

impl ManifestEntry {
    #[must_use]
    pub const fn added(file: DataFile, snapshot: SnapshotKey) -> Self {
        let SnapshotKey { id, sequence } = snapshot;
        Self {
            status: EntryStatus::Added,
            snapshot_id: id,
            sequence,
            file_sequence: Some(sequence),
            file,
        }
    }

    #[must_use]
    pub fn is_live(&self) -> bool {
        self.status != EntryStatus::Deleted
    }
}

/// An entry of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestFile {
    pub path: String,
    pub bytes: i64,
    pub spec_id: i32,
    /// It lists delete files, not data files.
    pub has_deletes: bool,
    /// The snapshot that added it.
    pub snapshot: SnapshotKey,
    pub min_sequence: i64,
    pub added: Counts,
    pub existing: Counts,
    pub deleted: Counts,
    pub partitions: Option<Vec<PartitionSummary>>,
}

impl ManifestFile {
    #[must_use]
    pub const fn live(&self) -> Counts {
        Counts {
            files: self.added.files + self.existing.files,
            rows: self.added.rows + self.existing.rows,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub files: i64,
    pub rows: i64,
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self { files: a.files + b.files, rows: a.rows + b.rows })
    }
}

/// The range of one partition field within a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSummary {
    pub has_null: bool,
    pub has_nan: Option<bool>,
    pub lower: Option<Vec<u8>>,
    pub upper: Option<Vec<u8>>,
}
