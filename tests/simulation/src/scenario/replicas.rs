//! Reads the replicas' batches directly from their segment files and records them in the history.
//!
//! It sends no requests, and leaves the comparison to the checker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::records::Batch;
use ottla_storage::fs::{FileSystem as _, OpenMode};

use crate::client::Target;
use crate::disk::HostDisk;
use crate::history::{Kind, Op, fnv1a, key_of};
use crate::payload;
use crate::workload::{Retention, Workload};

/// A batch's offset range and a digest of its bytes.
#[derive(Clone, Copy, Debug)]
struct StoredBatch {
    base: i64,
    end: i64,
    /// `None` if the batch is corrupt and has not been read since. A read would detect that by its checksum.
    digest: Option<u64>,
}

/// Reads all batches of a replica. For a compacted log it returns the last record of each key, because
/// replicas compact independently.
fn read_batches(
    workload: &Workload,
    disk: &HostDisk,
    partition: i32,
    committed: i64,
) -> io::Result<Vec<StoredBatch>> {
    let dirs = ["/data", "/disk2"]
        .map(|dir| PathBuf::from(format!("{dir}/{}-{partition}", workload.topic)));
    let dir = dirs.iter().find(|dir| disk.exists(dir).unwrap_or(false)).unwrap_or(&dirs[0]);
    let mut names: Vec<String> = disk.list(dir)?.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| Path::new(name).extension().is_some_and(|kind| kind == "log"));
    names.sort();
    let mut stored = Vec::new();
    let mut last = BTreeMap::new();
    for name in &names {
        let file = disk.open(&dir.join(name), OpenMode::Read)?;
        let len = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        let bytes = file.read_bytes_at(0, len)?;
        let mut rest = &bytes[..];
        while let Ok(batch) = Batch::parse(rest) {
            let header = batch.header();
            let is_valid = batch.check_crc().is_ok();
            let digest = is_valid.then(|| fnv1a(0xcbf2_9ce4_8422_2325, batch.bytes()));
            let (base, end) = (header.base_offset.0, header.next_offset().0);
            stored.push(StoredBatch { base, end, digest });
            if workload.retention == Retention::Compact && base < committed {
                update_latest(Target { topic: &workload.topic, partition }, &batch, &mut last)?;
            }
            rest = rest.get(batch.bytes().len()..).unwrap_or_default();
        }
    }
    if workload.tiered && stored.is_empty() {
        // All is uploaded and past local retention: the log ends where its empty segment begins.
        let base = names.last().and_then(|name| name.strip_suffix(".log")?.parse().ok());
        stored.extend(base.map(|base| StoredBatch { base, end: base, digest: None }));
    }
    if workload.retention == Retention::Compact {
        let end = stored.last().map_or(0, |last| last.end);
        stored = last.into_values().collect();
        stored.sort_by_key(|stored| stored.base);
        // Marks the log end offset, even if the last records were left out.
        stored.extend((end > 0).then_some(StoredBatch { base: end, end, digest: None }));
    }
    Ok(stored)
}

/// The offset after a replica's last batch, synced or not; 0 without a log.
pub(super) fn log_end(workload: &Workload, disk: &HostDisk, partition: i32) -> i64 {
    let dir = PathBuf::from(format!("/data/{}-{partition}", workload.topic));
    let read = || {
        let entries = disk.sim().list(&dir).ok()?;
        let bases =
            entries.iter().filter_map(|entry| entry.name.strip_suffix(".log")?.parse().ok());
        let mut end: i64 = bases.max()?;
        let file = disk.sim().open(&dir.join(format!("{end:020}.log")), OpenMode::Read).ok()?;
        let bytes = file.read_bytes_at(0, usize::try_from(file.len().ok()?).ok()?).ok()?;
        let mut rest = &bytes[..];
        while let Ok(batch) = Batch::parse(rest) {
            end = batch.header().next_offset().0;
            rest = rest.get(batch.bytes().len()..)?;
        }
        Some(end)
    };
    read().unwrap_or(0)
}

/// Stores a batch's records as the latest ones of their keys.
fn update_latest(
    target: Target<'_>,
    batch: &Batch<'_>,
    last: &mut BTreeMap<u64, StoredBatch>,
) -> io::Result<()> {
    const BYTES_MAX: usize = 1 << 20;
    let records = batch.records(BYTES_MAX).map_err(io::Error::other)?;
    for record in &records {
        let record = record.map_err(io::Error::other)?;
        let value = payload::decode(target, record.value.unwrap_or_default());
        let base = record.offset.0;
        last.insert(key_of(value), StoredBatch { base, end: base + 1, digest: Some(value) });
    }
    Ok(())
}

/// The high watermark that the last reader of the partition saw.
fn committed(workload: &Workload, partition: i32) -> Option<i64> {
    workload.history.with_events(|events| {
        events.iter().rev().find_map(|event| match &event.op {
            Op::FinalRead(poll)
                if poll.partition == partition && *poll.topic == *workload.topic =>
            {
                Some(poll.high_watermark)
            }
            _ => None,
        })
    })
}

/// Describes the first replica that lacks committed records.
pub(super) fn find_lagging(
    workload: &Workload,
    disks: &[HostDisk],
    partition: i32,
) -> Option<String> {
    let committed = committed(workload, partition)?;
    for (node, disk) in (1..).zip(disks) {
        let end = read_batches(workload, disk, partition, committed)
            .map(|stored| stored.last().map_or(0, |last| last.end));
        match end {
            Ok(end) if end >= committed => {}
            Ok(end) => {
                return Some(format!(
                    "{}-{partition} of n{node} ends at {end} of {committed}",
                    workload.topic
                ));
            }
            Err(error) => {
                return Some(format!("{}-{partition} of n{node}: {error}", workload.topic));
            }
        }
    }
    None
}

/// Records every replica's batches, except those that are corrupt on any replica.
pub(super) fn record(workload: &Workload, disks: &[HostDisk], partition: i32) {
    let Some(committed) = committed(workload, partition) else { return };
    let stored = disks
        .iter()
        .map(|disk| read_batches(workload, disk, partition, committed).unwrap_or_default());
    let stored: Vec<Vec<StoredBatch>> = stored.collect();
    let corrupt = stored.iter().flatten().filter(|stored| stored.digest.is_none());
    let corrupt: BTreeSet<i64> = corrupt.map(|stored| stored.base).collect();
    for (node, stored) in (1..).zip(stored) {
        let batches = stored.iter().filter(|stored| !corrupt.contains(&stored.base));
        let op = Op::Replica {
            topic: workload.topic.to_string(),
            partition,
            node,
            log_start: match workload.retention {
                Retention::Compact => 0,
                Retention::Unlimited | Retention::BySize => {
                    stored.first().map_or(0, |first| first.base)
                }
            },
            // Missing records are a liveness problem, not a divergence.
            committed: committed.min(stored.last().map_or(0, |last| last.end)),
            batches: batches.filter_map(|stored| Some((stored.base, stored.digest?))).collect(),
        };
        workload.history.record(&format!("n{node}"), Kind::Ok, op);
    }
}
