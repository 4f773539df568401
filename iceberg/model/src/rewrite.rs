//! Chooses the data files to merge or drop, and the manifests to merge.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::Timestamp;

use crate::manifest::{DataFile, ENTRIES_MAX, ManifestEntry, ManifestFile};
use crate::names::{FileKind, FileName};
use crate::partitioning::PartitionValue;

const DAY_MS: i64 = 86_400_000;
/// A partition that still gets files is merged when it has this many small ones.
const BUSY_FILES_MIN: usize = 8;
const MERGE_FILES_MAX: usize = 64;
/// A file of this size costs less to rewrite than to keep opening.
const TINY_BYTES: i64 = 256 << 10;
const SMALL_MANIFESTS_MAX: usize = 16;

/// Rows of earlier days, counted from 1970, have outlived the retention.
#[must_use]
pub fn first_retained_day(retention: Duration, now: Timestamp) -> i64 {
    now.0
        .saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
        .div_euclid(DAY_MS)
}

/// The day of a file's latest value in a timestamp column. A row without one has no known age.
#[must_use]
pub fn last_day(file: &DataFile, column: i32) -> Option<i64> {
    let upper = file
        .columns
        .get(&column)
        .filter(|stats| stats.nulls.unwrap_or_default() == 0)?
        .upper
        .as_deref()?;
    Some(i64::from_le_bytes(upper.try_into().ok()?).div_euclid(DAY_MS * 1_000))
}

/// What planning needs of a manifest. It is small, so that a coordinator can keep one for each.
#[derive(Debug)]
pub struct Digest {
    pub manifest: ManifestFile,
    /// The earliest [`last_day`] of its files.
    pub oldest_day: Option<i64>,
    pub small_files: Vec<SmallFile>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmallFile {
    pub name: FileName,
    pub bytes: i64,
    pub partition: Vec<PartitionValue>,
    pub last_day: Option<i64>,
}

impl Digest {
    #[must_use]
    pub fn new(
        manifest: ManifestFile,
        entries: &[ManifestEntry],
        timestamp_column: i32,
        file_bytes: i64,
    ) -> Self {
        let files = || entries.iter().filter(|entry| entry.is_live()).map(|entry| &entry.file);
        let small = files().filter(|file| file.bytes <= file_bytes / 2).filter_map(|file| {
            Some(SmallFile {
                name: FileName::parse(&file.path)?,
                bytes: file.bytes,
                partition: file.partition.clone(),
                last_day: last_day(file, timestamp_column),
            })
        });
        let oldest_day = files().filter_map(|file| last_day(file, timestamp_column)).min();
        Self { manifest, oldest_day, small_files: small.collect() }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct MergePolicy {
    /// The largest file to write.
    pub file_bytes: i64,
    /// A partition without a later file than this sequence number is quiet, and two files are worth a merge.
    pub quiet_sequence: i64,
    /// Retention drops whole files, so it needs the days apart.
    pub has_retention: bool,
}

/// Files of one partition and schema that become one file.
#[derive(Debug, PartialEq, Eq)]
pub struct Merge {
    pub spec_id: i32,
    pub schema_id: i32,
    pub partition: Vec<PartitionValue>,
    /// Oldest first.
    pub files: Vec<SmallFile>,
}

impl Merge {
    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.files.iter().map(|file| usize::try_from(file.bytes).unwrap_or_default())
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sizes().sum()
    }

    #[must_use]
    pub fn largest_bytes(&self) -> usize {
        self.sizes().max().unwrap_or_default()
    }
}

/// The merges that are due, the most useful first.
#[must_use]
pub fn plan_merges(digests: &[Digest], policy: MergePolicy) -> Vec<Merge> {
    let mut groups: BTreeMap<_, Vec<&SmallFile>> = BTreeMap::new();
    for digest in digests {
        for file in &digest.small_files {
            let FileKind::Data { schema_id } = file.name.kind else { continue };
            let day = file.last_day.filter(|_| policy.has_retention);
            groups
                .entry((digest.manifest.spec_id, schema_id, &file.partition, day))
                .or_default()
                .push(file);
        }
    }
    let mut merges = Vec::new();
    for ((spec_id, schema_id, partition, _), mut files) in groups {
        let is_quiet = files.iter().all(|file| file.name.sequence <= policy.quiet_sequence);
        files.sort_by_key(|file| file.bytes);
        while let Some(count) =
            merge_count(&files, if is_quiet { 2 } else { BUSY_FILES_MIN }, policy.file_bytes)
        {
            let mut files: Vec<_> = files.drain(..count).cloned().collect();
            files.sort_by_key(|file| file.name.sequence);
            merges.push(Merge { spec_id, schema_id, partition: partition.clone(), files });
        }
    }
    merges.sort_by_key(|merge| std::cmp::Reverse(merge.files.len()));
    merges
}

/// How many of the smallest files to merge. The largest of them must grow by half, so a row is rewritten a
/// logarithmic number of times.
fn merge_count(ascending: &[&SmallFile], files_min: usize, file_bytes: i64) -> Option<usize> {
    let (mut total, mut best) = (0, None);
    for (count, file) in (1..=MERGE_FILES_MAX).zip(ascending) {
        if total + file.bytes > file_bytes {
            // No later file makes this merge better.
            return Some(count - 1).filter(|count| *count > 1);
        }
        if count >= files_min && file.bytes <= TINY_BYTES.max(total * 2) {
            best = Some(count);
        }
        total += file.bytes;
    }
    best
}

/// The small manifests of each partition spec that has too many.
#[must_use]
pub fn manifests_to_merge(digests: &[Digest]) -> Vec<&ManifestFile> {
    let mut by_spec: BTreeMap<i32, Vec<&ManifestFile>> = BTreeMap::new();
    for Digest { manifest, .. } in digests {
        if usize::try_from(manifest.live().files).is_ok_and(|files| files < ENTRIES_MAX / 2) {
            by_spec.entry(manifest.spec_id).or_default().push(manifest);
        }
    }
    by_spec.into_values().filter(|small| small.len() > SMALL_MANIFESTS_MAX).flatten().collect()
}
