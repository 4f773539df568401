//! Rejects appends and snapshots on a follower whose disk is full, before Raft sees them.
//!
//! A failed write would stop the Raft instance. A rejected request is retried by the leader, and the replica
//! keeps voting and applying retention. The limits are in `SpaceGuard`.

use std::io;

use ottla_planted_bugs::knobs::Knob;
use ottla_protocol::model::Uuid;
use ottla_storage::log_dir::{SpaceGuard, WriterKind};

use super::group_log::GroupLog;
use super::{Batch, Entry, Payload};
use crate::model::METADATA_TOPIC_ID;

/// A snapshot up to this size is always accepted: it replaces a log that the leader has deleted.
const SMALL_SNAPSHOT_BYTES: u64 = 64 << 10;

/// Accounts for log bytes that do not come from a producer. Only the metadata log may use the reserve.
pub(crate) fn admit_replica(
    space: &SpaceGuard,
    (topic_id, topic): (Uuid, &str),
    bytes: usize,
) -> io::Result<()> {
    if topic_id != METADATA_TOPIC_ID {
        return space.admit(WriterKind::replica_of(topic), bytes);
    }
    space.ensure_space(bytes).then_some(()).ok_or_else(|| io::ErrorKind::StorageFull.into())
}

impl GroupLog {
    pub(super) fn admit_entries(&self, entries: &[Entry]) -> io::Result<()> {
        let size = |entry: &Entry| match &entry.payload {
            Payload::Batch(Batch::Received(bytes)) => bytes.len(),
            _ => 0,
        };
        match entries.iter().map(size).sum() {
            0 => Ok(()),
            // A new leader resends entries to find where the logs match. They take no space, and without
            // a response it could commit nothing, so that not even reads would work.
            bytes => self.admit(bytes).or_else(|error| {
                let mut batches = entries.iter().filter(|entry| size(entry) > 0);
                if batches.all(|entry| self.has_entry(entry)) { Ok(()) } else { Err(error) }
            }),
        }
    }

    fn has_entry(&self, entry: &Entry) -> bool {
        self.with_map(|map| {
            map.purged().is_some_and(|purged| entry.index <= purged.index)
                || map.is_cold(entry.index)
                || map.point(entry.index).is_some_and(|point| point.term == entry.term.term)
        })
    }

    /// Accounts for one chunk of a snapshot that has `log_bytes` of batches in total.
    pub(super) fn admit_snapshot(&self, log_bytes: u64, chunk_bytes: usize) -> io::Result<()> {
        let is_large = log_bytes > Knob::SmallSnapshotBytes.limit(SMALL_SNAPSHOT_BYTES);
        if is_large { self.admit(chunk_bytes) } else { Ok(()) }
    }

    fn admit(&self, bytes: usize) -> io::Result<()> {
        admit_replica(self.journal.space(), (self.id.topic, &self.partition.name().topic), bytes)
    }
}
