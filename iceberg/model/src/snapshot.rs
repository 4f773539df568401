//! A table's snapshots, and the summary of what each one changed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::manifest::{Counts, ManifestFile};
use crate::names::FileName;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    #[serde(default)]
    pub summary: Summary,
    pub schema_id: Option<i32>,
}

impl Snapshot {
    /// Whether Ottla wrote it, and not another engine.
    #[must_use]
    pub fn is_own(&self) -> bool {
        FileName::parse(&self.manifest_list).is_some()
    }

    pub(crate) fn is_own_append(&self) -> bool {
        self.summary.operation == Operation::Append && self.is_own()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    #[default]
    Append,
    /// Files changed, but no row did.
    Replace,
    Delete,
    #[serde(other)]
    Overwrite,
}

/// A number that JSON has as a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Count(pub i64);

impl Count {
    const fn is_zero(&self) -> bool {
        self.0 == 0
    }
}

impl TryFrom<String> for Count {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<Count> for String {
    fn from(count: Count) -> Self {
        count.0.to_string()
    }
}

/// Redshift needs every total.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Summary {
    pub operation: Operation,
    pub added_data_files: Count,
    pub added_records: Count,
    pub added_files_size: Count,
    #[serde(skip_serializing_if = "Count::is_zero")]
    pub deleted_data_files: Count,
    #[serde(skip_serializing_if = "Count::is_zero")]
    pub deleted_records: Count,
    #[serde(skip_serializing_if = "Count::is_zero")]
    pub removed_files_size: Count,
    pub total_data_files: Count,
    pub total_records: Count,
    pub total_files_size: Count,
    pub total_delete_files: Count,
    pub total_position_deletes: Count,
    pub total_equality_deletes: Count,
}

/// What a new snapshot changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edit {
    pub operation: Operation,
    pub added: Vec<ManifestFile>,
    /// The paths of the manifests that `added` replaces.
    pub replaced: Vec<String>,
    pub added_bytes: i64,
    pub removed_bytes: i64,
    /// The rows that an overwrite leaves out.
    pub erased_rows: i64,
    /// Table properties that change together with the files.
    pub properties: BTreeMap<String, String>,
}

impl From<Operation> for Edit {
    fn from(operation: Operation) -> Self {
        Self { operation, ..Self::default() }
    }
}

impl Edit {
    /// The new manifest list and summary, given the parent's. `None` if rows would appear or vanish that the
    /// operation does not account for.
    #[must_use]
    pub fn apply(
        &self,
        before: Vec<ManifestFile>,
        parent: &Summary,
    ) -> Option<(Vec<ManifestFile>, Summary)> {
        let live = |list: &[ManifestFile]| -> Counts {
            list.iter().filter(|manifest| !manifest.has_deletes).map(ManifestFile::live).sum()
        };
        let rows_before = live(&before).rows;
        let kept = before
            .into_iter()
            .filter(|old| old.live().files > 0 && !self.replaced.contains(&old.path));
        let list: Vec<_> = self.added.iter().cloned().chain(kept).collect();
        let added: Counts = self.added.iter().map(|manifest| manifest.added).sum();
        let deleted: Counts = self.added.iter().map(|manifest| manifest.deleted).sum();
        let total = live(&list);
        let expected = match self.operation {
            Operation::Append => rows_before + added.rows,
            Operation::Delete => rows_before - deleted.rows,
            Operation::Overwrite => rows_before - self.erased_rows,
            Operation::Replace => rows_before,
        };
        let summary = Summary {
            operation: self.operation,
            added_data_files: Count(added.files),
            added_records: Count(added.rows),
            added_files_size: Count(self.added_bytes),
            deleted_data_files: Count(deleted.files),
            deleted_records: Count(deleted.rows),
            removed_files_size: Count(self.removed_bytes),
            total_data_files: Count(total.files),
            total_records: Count(total.rows),
            total_files_size: Count(
                (parent.total_files_size.0 + self.added_bytes - self.removed_bytes).max(0),
            ),
            ..*parent
        };
        (total.rows == expected).then_some((list, summary))
    }
}
