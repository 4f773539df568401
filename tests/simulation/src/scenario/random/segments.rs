//! Reads the keys that a running replica has stored, from a fork of its disk.

use std::path::Path;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::Batch;
use ottla_replication::partition::Partition;
use ottla_storage::fs::{FileSystem as _, OpenMode};

use super::copies::{fork, read_from};
use super::machine::Machine;

const RECORDS_BYTES_MAX: usize = 16 << 20;

pub(super) struct Key {
    pub offset: Offset,
    pub bytes: Vec<u8>,
    pub is_tombstone: bool,
}

/// The contents of the log's segments, in order.
pub(super) fn read(machine: &Machine, partition: &Partition) -> Vec<Bytes> {
    let paths = partition.inspect(|log, _| {
        Vec::from_iter(
            log.segments().map(|(base, _)| log.dir().join(format!("{:020}.log", base.0))),
        )
    });
    let disk = fork(machine);
    paths.iter().flatten().filter_map(|path| read_from(&disk, path)).collect()
}

pub(super) fn batches(mut segment: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    std::iter::from_fn(move || {
        let batch = Batch::parse(segment).ok()?;
        segment = &segment[batch.bytes().len()..];
        Some(batch)
    })
}

/// A marker has none.
pub(super) fn keys(batch: &Batch<'_>) -> Vec<Key> {
    let is_data = !batch.header().attributes.is_control();
    let Some(records) = batch.records(RECORDS_BYTES_MAX).ok().filter(|_| is_data) else {
        return Vec::new();
    };
    let keys = records.iter().flatten().map(|record| Key {
        offset: record.offset,
        bytes: record.key.unwrap_or_default().to_vec(),
        is_tombstone: record.value.is_none(),
    });
    keys.collect()
}

/// How much of a snapshot of this partition the machine has received.
pub(super) fn staged_bytes(machine: &Machine, partition: &str) -> u64 {
    let dirs = machine.disk.staging_dirs(&format!("{partition}."));
    let Some(disk) = (!dirs.is_empty()).then(|| fork(machine)) else { return 0 };
    let size = |path: &Path| disk.open(path, OpenMode::Read).ok()?.len().ok();
    let paths = dirs.iter().flat_map(|dir| {
        let entries = disk.list(dir).unwrap_or_default().into_iter();
        entries.filter(|entry| entry.name.ends_with(".log")).map(|entry| dir.join(entry.name))
    });
    paths.filter_map(|path| size(&path)).sum()
}

/// Whether the machine has a directory for a new copy of this partition, even an empty one.
pub(super) fn is_staging(machine: &Machine, log_dirs: &[&str], partition: &str) -> bool {
    let disk = fork(machine);
    let prefix = format!("{partition}.");
    let mut entries = log_dirs.iter().flat_map(|dir| disk.list(Path::new(dir)).unwrap_or_default());
    entries.any(|entry| entry.name.starts_with(&prefix) && entry.name.ends_with("-future"))
}
