//! Finds a replica's damaged ranges, and copies them from other replicas or the object store.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_platform::host::Host;
use ottla_platform::memory::{MemoryBudget, Purpose};
use ottla_protocol::model::{NodeId, Offset};
use ottla_protocol::records::BatchIter;
use ottla_replication::partition::{Partition, PartitionError};
use ottla_replication::peer::Peers;
use ottla_replication::repair::CopyOutcome;
use ottla_storage::{BackupEnd, CopyCheck, DamagedRange, IntactRead, Replacement};
use parking_lot::Mutex;

use super::calls::{Found, RemoteReplica};

/// A range of a compacted log is held in memory until it is complete. For a larger one the replica is
/// rebuilt.
const BUFFER_BYTES_MAX: usize = 64 << 20;

/// The copies of records in the object store.
pub trait StoredCopies: Send + Sync + fmt::Debug {
    /// The first batches that it has within `offsets`: none if compaction has removed them all, and `None` if
    /// it lacks those offsets. An error means that this is unknown.
    fn read<'a>(
        &'a self,
        partition: &'a Partition,
        offsets: Range<Offset>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>>;

    /// `None` unless the partition is compacted and has a backup.
    fn open_backup<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> BoxFuture<'a, Result<Option<Box<dyn BackupReader + 'a>>, String>>;
}

/// One version of a compacted partition's backup. To a rebuild it is one more replica.
pub trait BackupReader: Send + Sync {
    fn end(&self) -> BackupEnd;

    /// Its first batches within `offsets`.
    fn read_intact(&mut self, offsets: Range<Offset>) -> BoxFuture<'_, Result<IntactRead, String>>;
}

/// A place that may have an intact copy.
#[derive(Clone, Copy)]
enum Source<'a> {
    Replica(RemoteReplica<'a>),
    Store(&'a dyn StoredCopies),
}

/// A local replica and the nodes that may have others.
pub(super) struct RangeRepair<'a> {
    pub(super) host: &'a Host,
    pub(super) memory: &'a MemoryBudget,
    pub(super) partition: &'a Arc<Partition>,
    /// `None` on a standalone broker.
    pub(super) peers: Option<&'a Arc<Peers>>,
    pub(super) nodes: Vec<NodeId>,
    pub(super) store: Option<&'a dyn StoredCopies>,
    /// For the report of a repair that keeps failing.
    pub(super) last_error: Mutex<Option<String>>,
}

impl RangeRepair<'_> {
    pub(super) fn log_error(&self, what: &str, error: &dyn fmt::Display) {
        tracing::warn!(partition = %self.partition.name(), %error, "{what}");
        *self.last_error.lock() = Some(format!("{what}: {error}"));
    }

    /// Runs a step that uses the disk, and logs its error.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Arc<Partition>) -> Result<T, PartitionError> + Send + 'static,
    ) -> Option<T> {
        let partition = Arc::clone(self.partition);
        let result = self.host.run_blocking(move || step(&partition)).await.ok()?;
        result.inspect_err(|error| self.log_error("a repair failed", error)).ok()
    }

    pub(super) fn replica_on(&self, node: NodeId) -> Option<RemoteReplica<'_>> {
        let peers = self.peers.filter(|peers| peers.me() != node)?;
        Some(RemoteReplica { peers, node, partition: self.partition })
    }

    pub(super) fn others(&self) -> Vec<RemoteReplica<'_>> {
        self.nodes.iter().filter_map(|node| self.replica_on(*node)).collect()
    }

    /// Whether one other replica, or the backup, has all records below `end` intact.
    pub(super) async fn has_complete_copy(&self, end: Offset) -> bool {
        for other in self.others() {
            if other.is_intact(Some(end)).await {
                return true;
            }
        }
        let Some(store) = self.store else { return false };
        let Ok(Some(mut backup)) = store.open_backup(self.partition).await else { return false };
        let mut at = Offset::ZERO;
        while at < end && end <= backup.end().offset {
            let Ok(read) = backup.read_intact(at..end).await else { break };
            at = read.offsets.end;
        }
        at >= end
    }

    /// Inspects every segment with known damage.
    pub(super) async fn find(&self) -> Option<Vec<DamagedRange>> {
        self.on_disk(|partition| {
            let mut ranges = Vec::new();
            for offset in partition.inspect(|log, _| log.offsets_to_inspect())? {
                ranges.extend(partition.finish_inspection(partition.begin_inspection(offset)?)?);
            }
            ranges.sort_by_key(|range| range.offsets().start);
            ranges.dedup_by_key(|range| range.offsets().start);
            Ok(ranges)
        })
        .await
    }

    /// Repairs as much of `range` as the other replicas have.
    pub(super) async fn copy(&self, range: &mut DamagedRange) -> CopyOutcome {
        let mut outcome = CopyOutcome::NoCopy;
        for other in self.others() {
            outcome = outcome.max(self.copy_from(Source::Replica(other), range).await);
        }
        outcome
    }

    /// Repairs as much of `range` as the object store has.
    pub(super) async fn copy_from_store(&self, range: &mut DamagedRange) -> CopyOutcome {
        match self.store {
            Some(store) => self.copy_from(Source::Store(store), range).await,
            None => CopyOutcome::NoCopy,
        }
    }

    async fn copy_from(&self, source: Source<'_>, range: &mut DamagedRange) -> CopyOutcome {
        let from = range.offsets().start;
        let outcome = self.write_batches(source, range).await;
        let (partition, to) = (self.partition.name(), range.offsets().start);
        match source {
            _ if to == from => return outcome,
            Source::Replica(other) => {
                tracing::warn!(%partition, %from, %to, source = other.node.0,
                    "repaired damaged records from another replica; check this disk");
            }
            Source::Store(_) => {
                tracing::warn!(%partition, %from, %to,
                    "repaired damaged records from the object store; check this disk");
            }
        }
        CopyOutcome::Progress
    }

    /// A source's batches in `range` from `from` on; `None` without a response.
    async fn read(
        &self,
        source: Source<'_>,
        range: &DamagedRange,
        from: Offset,
    ) -> Option<(Found, Bytes)> {
        let end = range.offsets().end;
        let read = match source {
            Source::Replica(other) => return other.read(range, from).await,
            Source::Store(store) => store.read(self.partition, from..end).await,
        };
        let log = |error: &String| {
            self.log_error("cannot look for an intact copy in the object store", error)
        };
        let Some(bytes) = read.inspect_err(log).ok()? else {
            return Some((Found::Nothing, Bytes::new()));
        };
        let found = match BatchIter::new(&bytes).map_while(Result::ok).last() {
            Some(last) => {
                Found::Batches { next: last.header().next_offset().get(), log_end: end.get() }
            }
            None => Found::Removed,
        };
        Some((found, bytes))
    }

    async fn write_batches(&self, source: Source<'_>, range: &mut DamagedRange) -> CopyOutcome {
        let (mut from, mut buffer) = (range.offsets().start, Bytes::new());
        while !range.is_repaired() {
            (from, buffer) = match self.read(source, range, from).await {
                Some((Found::Batches { next, .. }, bytes)) => {
                    // Repairs run one at a time, and must not wait for a backup whose store hangs.
                    let pool = self.memory.pool(Purpose::Recovery);
                    let memory = pool.charge(buffer.len() + bytes.len());
                    (Offset(next), memory.attach([buffer, bytes].concat()))
                }
                Some((Found::Removed, _)) if !buffer.is_empty() => (range.offsets().end, buffer),
                Some((Found::Removed | Found::Unsupported, _)) => return CopyOutcome::Differs,
                Some((Found::Nothing, _)) => return CopyOutcome::NoCopy,
                None => return CopyOutcome::Unknown,
            };
            let replacement = match range.check_copy(buffer.clone(), from) {
                CopyCheck::Matches(replacement) => replacement,
                CopyCheck::NeedsMore if buffer.len() < BUFFER_BYTES_MAX => continue,
                CopyCheck::NeedsMore | CopyCheck::Differs => return CopyOutcome::Differs,
            };
            buffer = Bytes::new();
            match self.write(range, replacement).await {
                Some(Some(rest)) => *range = rest,
                Some(None) => break,
                None => return CopyOutcome::Unknown,
            }
        }
        CopyOutcome::Progress
    }

    /// Returns the rest of the range, unless its segment has changed. `None` if the disk fails.
    pub(super) async fn write(
        &self,
        range: &DamagedRange,
        replacement: Replacement,
    ) -> Option<Option<DamagedRange>> {
        let mut rest = range.clone();
        self.on_disk(move |partition| {
            Ok(partition.repair(&mut rest, &replacement)?.then_some(rest))
        })
        .await
    }

    /// The range with as many of its first batches as the sources have together, even if they are not the
    /// original ones.
    pub(super) async fn salvage(&self, range: &DamagedRange) -> DamagedRange {
        let mut sources: Vec<_> = self.others().into_iter().map(Source::Replica).collect();
        sources.extend(self.store.map(Source::Store));
        let (mut range, mut index, mut has_supplied) = (range.clone(), 0, false);
        // The sources that lack the next batch.
        let mut lacking = 0;
        while lacking < sources.len() && !range.lost_offsets().is_empty() {
            match self.read(sources[index], &range, range.lost_offsets().start).await {
                Some((Found::Batches { .. }, bytes)) if range.salvage(&bytes) => {
                    (lacking, has_supplied) = (0, true);
                    continue;
                }
                Some((Found::Removed, _)) if has_supplied => range.salvage_gap(),
                _ => {}
            }
            (lacking, index, has_supplied) = (lacking + 1, (index + 1) % sources.len(), false);
        }
        range
    }
}
