//! A month of one append per minute, with late rows, failed rounds and all maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use ottla_iceberg_model::expiry::{Garbage, expired_snapshots};
use ottla_iceberg_model::manifest::{
    Counts, DataFile, ENTRIES_MAX, ManifestEntry, ManifestFile, SnapshotKey,
};
use ottla_iceberg_model::metadata::{Change, TableMetadata};
use ottla_iceberg_model::names::{FileKind, FileName};
use ottla_iceberg_model::partitioning::PartitionValue;
use ottla_iceberg_model::rewrite::{Digest, MergePolicy, manifests_to_merge, plan_merges};
use ottla_iceberg_model::snapshot::{Edit, Operation, Snapshot, Summary};
use ottla_protocol::model::Timestamp;

use crate::commits::{TAG, table};

const SEED: u64 = 20_261;
const FILE_BYTES: i64 = 128 << 20;
const RETENTION: Duration = Duration::from_secs(3_600);

/// A table's objects. Each row has one byte.
#[derive(Default)]
struct Store {
    draws: u64,
    /// Of the last commit.
    sequence: i64,
    written_bytes: i64,
    data: BTreeSet<String>,
    manifests: BTreeMap<String, Vec<ManifestEntry>>,
    lists: BTreeMap<String, Vec<String>>,
    current: (Vec<ManifestFile>, Summary),
    digests: Vec<Digest>,
}

impl Store {
    fn random(&mut self) -> u64 {
        self.draws += 1;
        BuildHasherDefault::<DefaultHasher>::new().hash_one((SEED, self.draws))
    }

    fn path(&mut self, kind: FileKind) -> String {
        FileName {
            kind,
            table: TAG,
            sequence: self.sequence + 1,
            random: self.random(),
            checksum: 0,
        }
        .to_string()
    }

    fn write_file(&mut self, partition: Vec<PartitionValue>, bytes: i64) -> ManifestEntry {
        let path = self.path(FileKind::Data { schema_id: 0 });
        self.data.insert(path.clone());
        self.written_bytes += bytes;
        ManifestEntry::added(
            DataFile { path, partition, bytes, rows: bytes, ..DataFile::default() },
            SnapshotKey::default(),
        )
    }

    fn write_manifest(&mut self, entries: &[ManifestEntry]) -> ManifestFile {
        let added = entries.iter().map(|entry| Counts { files: 1, rows: entry.file.rows }).sum();
        let manifest =
            ManifestFile { path: self.path(FileKind::Manifest), added, ..ManifestFile::default() };
        self.digests.push(Digest::new(manifest.clone(), entries, 0, FILE_BYTES));
        self.manifests.insert(manifest.path.clone(), entries.to_vec());
        manifest
    }

    fn commit(&mut self, table: TableMetadata, edit: &Edit, now: Timestamp) -> TableMetadata {
        self.current = edit.apply(std::mem::take(&mut self.current.0), &self.current.1).unwrap();
        let manifest_list = self.path(FileKind::ManifestList);
        self.lists.insert(
            manifest_list.clone(),
            self.current.0.iter().map(|one| one.path.clone()).collect(),
        );
        self.sequence += 1;
        let snapshot = Snapshot {
            snapshot_id: self.sequence,
            parent_snapshot_id: table.current_snapshot_id,
            sequence_number: self.sequence,
            timestamp_ms: table.next_timestamp(now),
            manifest_list,
            ..Snapshot::default()
        };
        table.with(Change { snapshot: Some(snapshot), ..Change::default() }, now)
    }

    fn compact(&mut self) -> Edit {
        let policy = MergePolicy {
            file_bytes: FILE_BYTES,
            quiet_sequence: self.sequence - 60,
            has_retention: false,
        };
        let (mut entries, mut names) = (Vec::new(), Vec::new());
        for merge in plan_merges(&self.digests, policy) {
            assert!(merge.bytes() as i64 <= FILE_BYTES);
            assert!(merge.files.iter().all(|file| file.partition == merge.partition));
            entries.push(self.write_file(merge.partition.clone(), merge.bytes() as i64));
            names.extend(merge.files.iter().map(|file| file.name));
        }
        let small: Vec<_> = manifests_to_merge(&self.digests).into_iter().cloned().collect();
        let replaced = self.digests.extract_if(.., |digest| {
            small.contains(&digest.manifest)
                || digest.small_files.iter().any(|file| names.contains(&file.name))
        });
        let replaced: Vec<_> = replaced.map(|digest| digest.manifest.path).collect();
        let merged: BTreeSet<_> = names.iter().map(FileName::to_string).collect();
        let old = replaced.iter().flat_map(|path| &self.manifests[path]);
        entries.extend(old.filter(|entry| !merged.contains(&entry.file.path)).cloned());
        let added = entries.chunks(ENTRIES_MAX).map(|part| self.write_manifest(part)).collect();
        Edit { operation: Operation::Replace, added, replaced, ..Edit::default() }
    }

    /// The lists and all that they refer to. Panics if any of it is missing.
    fn reachable<'a>(&'a self, lists: BTreeSet<&'a String>) -> Vec<&'a String> {
        let manifests: BTreeSet<_> = lists.iter().flat_map(|list| &self.lists[*list]).collect();
        let entries = manifests.iter().flat_map(|path| &self.manifests[*path]);
        let data: BTreeSet<_> = entries.map(|entry| &entry.file.path).collect();
        assert!(data.iter().all(|path| self.data.contains(*path)), "a needed file was swept");
        [lists, manifests, data].into_iter().flatten().collect()
    }

    /// Returns how many objects stay although no snapshot has them.
    fn sweep(&mut self, mut garbage: Garbage, table: &TableMetadata) -> usize {
        let roots = std::mem::take(&mut garbage.roots);
        self.reachable(roots.iter().collect()).into_iter().for_each(|path| garbage.keep(path));
        self.data.retain(|path| !garbage.contains(path));
        self.manifests.retain(|path, _| !garbage.contains(path));
        self.lists.retain(|path, _| !garbage.contains(path));
        let needed = self.reachable(table.snapshots.iter().map(|one| &one.manifest_list).collect());
        self.data.len() + self.manifests.len() + self.lists.len() - needed.len()
    }
}

#[test]
fn a_month_of_commits_stays_bounded() {
    println!("seed {SEED}");
    let (mut store, mut table, mut appended, mut garbage) = (Store::default(), table(0), 0, None);
    for minute in 0..30 * 1_440 {
        let (now, today) = (Timestamp(minute * 60_000), minute / 1_440);
        let [size, lateness, luck] = [[2_000, 50_000, 800_000][today as usize % 3], 100, 20]
            .map(|below| (store.random() % below).cast_signed());
        let day = if lateness < 4 { (today - lateness).max(0) } else { today };
        let entry = store.write_file(vec![PartitionValue::Number(day)], size + 1);
        appended += entry.file.bytes;
        if luck == 0 {
            // The orphan of a failed round.
            store.write_file(Vec::new(), 0);
        }
        // A sweep has stale metadata, and sees the files of a round that has not committed yet.
        if let Some(garbage) = garbage.take_if(|_| minute % 60 == 45) {
            assert!(store.sweep(garbage, &table) < 25, "minute {minute}");
        }
        let edit = Edit { added: vec![store.write_manifest(&[entry])], ..Edit::default() };
        table = store.commit(table, &edit, now);
        if minute % 15 == 0 {
            let edit = store.compact();
            table = store.commit(table, &edit, now);
        }
        if minute % 60 == 0 {
            let expired = expired_snapshots(&table, RETENTION, now);
            table = table.with(Change { expired, ..Change::default() }, now);
            garbage = Garbage::of(&table).filter(|_| minute % 360 == 0);
        }
        let (manifests, summary) = &store.current;
        assert_eq!(summary.total_records.0, appended);
        assert!(
            summary.total_data_files.0 <= appended / (FILE_BYTES / 2) + 5 * today + 40,
            "{summary:?}"
        );
        assert!(manifests.len() <= 35 && table.snapshots.len() <= 135, "minute {minute}");
        assert_eq!(table.snapshot_log.len(), table.snapshots.len());
    }
    println!("{} bytes written for {:?}", store.written_bytes, store.current.1);
    assert!(store.written_bytes < 8 * appended);
    assert!(table.encode().len() < 100_000);
}
