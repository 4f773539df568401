//! `PartitionLog`: the segments of one partition, and the state derived from them.
//!
//! This file defines the log's offsets, segments and health. Each operation has a file under `log/`. The log
//! takes no lock on itself, reads no clock, and does not know the high watermark: callers pass bounds.
//! Appends do not sync, except when they roll a segment that was never flushed.
//!
//! # Layout
//!
//! ```text
//!   log start          flushed (durable)      log end
//!      |                    |                    |
//!   ---[ segment ][ segment ][ active segment    ]
//!         sealed: files are never written again  tail cache
//! ```
//!
//! Invariants ([`PartitionLog::validate`]): log start <= log end and flushed <= log end. Segments are sorted
//! and the last one is active. Producer state and leader epochs end at the log end offset.
//!
//! After a failed sync the log rejects all appends, and serves reads only below `flushed`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_memory::Pool;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp, Uuid};
use ottla_protocol::records::BatchHeader;

use crate::disk_fault::OfflineCause;
use crate::error::{Damage, LogError};
use crate::fs::{File, FileSystem};
use crate::handles::{HandleCache, PartitionDir};
use crate::leader_epoch::LeaderEpochCache;
use crate::producer_state::{ProducerState, VerificationGuard, VerificationMode, Verifications};
use crate::segment::Segment;
use crate::settings::LogSettings;

mod adopt_state;
mod append;
mod checked_txns;
mod close;
mod compact;
mod damage;
mod durability;
mod idle_producers;
mod index_upkeep;
mod inspection;
mod intact;
mod load_producers;
mod located;
mod lookup;
mod loss;
mod memory;
mod mirror;
mod missing_segments;
mod open;
mod open_context;
mod open_segments;
mod orphans;
mod read;
mod read_committed;
mod rebuild;
mod recovery;
mod repair;
mod retention;
mod seal_file;
mod sealed_segments;
mod segment_list;
mod set_aside;
pub mod snapshot_transfer;
mod tail_cache;
mod tiered;
mod truncate;
mod truncated_folder;
mod version;

#[cfg(test)]
mod tests;

pub use self::checked_txns::TxnCheckOutcome;
pub use self::version::LogVersion;
pub use append::{AppendInfo, LeaderAppend, LeaderBatch};
pub use close::CloseStep;
pub use damage::AfterDamage;
pub use inspection::{DamagedRange, Inspection};
pub use intact::{IntactRead, IntactRequest, LocatedIntact};
pub use located::{LocatedRead, Verification};
pub use lookup::TimestampedOffset;
pub use loss::AffectedTransaction;
pub use memory::{LOG_BYTES, PRODUCER_BYTES, StatePools};
pub use open_context::{OpenContext, Shutdown, UnsyncedDamage};
pub use open_segments::OpenSegments;
pub use rebuild::{BackupEnd, Rebuild, RebuildError, RebuildOptions};
pub use recovery::{RecoveryReport, TornTail};
pub use repair::{CopyCheck, Replacement};
pub use retention::{DeletedSegment, DeletionReason};
pub use tail_cache::TailBudget;
pub use tiered::{ClosedRange, TieredRange};
pub use truncated_folder::{CatchUp, FolderCleanup, TruncatedFolder, TruncatedReplica};

use durability::Durability;
use retention::PendingDelete;
use seal_file::SealFile;
use tail_cache::TailCache;

/// Resources shared by all logs: the file handle cache and the tail cache budget.
#[derive(Debug)]
pub struct LogResources {
    pub(crate) handles: Arc<HandleCache>,
    pub(crate) tail: Arc<TailBudget>,
    pub(crate) state: StatePools,
}

impl LogResources {
    /// Keeps about `open_files` files open and `tail_bytes` of recent batches in memory. One log gets an
    /// eighth, or 1 MiB: a busy one must keep its batches until they are flushed and replicated.
    #[must_use]
    pub fn new(open_files: usize, tail_bytes: u64) -> Arc<Self> {
        Self::with_pool(open_files, Pool::new(usize::try_from(tail_bytes).unwrap_or(usize::MAX)))
    }

    /// As [`Self::new`], with the tail cache in a broker's pool.
    #[must_use]
    pub fn with_pool(open_files: usize, tail: Pool) -> Arc<Self> {
        Arc::new(Self {
            state: StatePools::default(),
            handles: Arc::new(HandleCache::new(open_files)),
            tail: Arc::new(TailBudget::new(tail)),
        })
    }

    #[must_use]
    pub fn handles(&self) -> &HandleCache {
        &self.handles
    }

    /// The same caches, for logs that charge their state to these pools.
    #[must_use]
    pub fn with_state_pools(&self, state: StatePools) -> Arc<Self> {
        Arc::new(Self { handles: Arc::clone(&self.handles), tail: Arc::clone(&self.tail), state })
    }

    #[must_use]
    pub fn tail(&self) -> &TailBudget {
        &self.tail
    }
}

/// Determines which operations a log allows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogHealth {
    Healthy,
    /// Reads stop at the damage and appends are rejected. `truncate_to` below the damage makes the log
    /// healthy. The caller must have the records elsewhere or accept their loss.
    Damaged(Box<Damage>),
    /// A write or sync failed, so the data past `flushed` is unknown. The log must be reopened.
    Offline(OfflineCause),
    /// Like `Offline`, but a sync found the disk full (some file systems report it only then), or a change
    /// ran out of file descriptors. [`PartitionLog::reopen`] recovers once the shortage ends.
    Full,
}

impl LogHealth {
    /// Whether the data past `flushed` is unknown.
    #[must_use]
    pub const fn needs_reopen(&self) -> bool {
        matches!(self, Self::Offline(_) | Self::Full)
    }
}

/// Whether a read returns the first batch even if it exceeds the byte limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MinOneBatch {
    Yes,
    No,
}

/// One part of a read. The parts concatenate to complete batches.
#[derive(Clone, Debug)]
pub enum LogSlice {
    /// From the tail cache, or loaded from a file.
    Memory(Bytes),
    /// A file range that the caller can read later. The handle stays readable even if the segment is deleted.
    File { file: Arc<dyn File>, position: u64, len: u32 },
}

impl LogSlice {
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File { len, .. } => *len as usize,
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, read from the file if need be.
    ///
    /// # Errors
    ///
    /// The file cannot be read.
    pub fn to_bytes(&self) -> std::io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File { file, position, len } => {
                let mut bytes = vec![0; *len as usize];
                file.read_exact_at(&mut bytes, *position)?;
                Ok(Bytes::from(bytes))
            }
        }
    }
}

/// Complete batches, starting with the one that contains the requested offset.
#[derive(Clone, Debug)]
pub struct LogRead {
    pub slices: Vec<LogSlice>,
    /// The base offset of the first batch, or the requested offset if nothing was read.
    pub first_offset: Offset,
    /// The offset for the next read.
    pub next_offset: Offset,
    /// The sum of the slices' lengths.
    pub bytes: u32,
}

impl LogRead {
    pub(crate) const fn empty(at: Offset) -> Self {
        Self { slices: Vec::new(), first_offset: at, next_offset: at, bytes: 0 }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// All bytes in one buffer.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn to_bytes(&self) -> std::io::Result<Bytes> {
        if let [one] = self.slices.as_slice() {
            return one.to_bytes();
        }
        let mut out = Vec::with_capacity(self.bytes as usize);
        for slice in &self.slices {
            out.extend_from_slice(&slice.to_bytes()?);
        }
        Ok(Bytes::from(out))
    }
}

/// One partition's log. Its owner serialises access: `&mut` to change, `&` to read.
pub struct PartitionLog {
    dir: PartitionDir,
    settings: LogSettings,
    topic_id: Uuid,
    segments: segment_list::SegmentList,
    /// Segments after a damaged position. They stay on disk but are not part of the log.
    detached: Vec<Segment>,
    log_start: Offset,
    log_end: Offset,
    epochs: LeaderEpochCache,
    producers: ProducerState,
    verifications: Verifications,
    write_times: idle_producers::WriteTimes,
    /// Offsets of the `.snapshot` files.
    snapshots: BTreeSet<Offset>,
    /// Includes every snapshot that is not at a segment's base offset, so that pruning visits no others.
    extra_snapshots: BTreeSet<Offset>,
    memory: memory::LogMemory,
    tail: TailCache,
    durability: Durability,
    seals: SealFile,
    segment_check: missing_segments::SegmentCheck,
    pending_deletes: Vec<PendingDelete>,
    truncations: version::Truncations,
    /// How many times this process's cleaner has replaced segments.
    swaps: u64,
    /// No record is superseded by one below this offset, as far as the cleaner has reported.
    cleaned_end: Offset,
    /// The segments for [`Self::complete_indexes`], and whether each one may be sealed.
    incomplete_indexes: BTreeMap<Offset, bool>,
    txn_rebuilds: parking_lot::Mutex<BTreeMap<Offset, index_upkeep::TxnRebuild>>,
    /// What this process's check of the transactions has found; see `checked_txns`.
    unindexed_aborts: Option<Vec<crate::index::AbortedTxn>>,
    contradicted_txn: Option<Offset>,
    tiered_range: Option<TieredRange>,
    health: LogHealth,
    /// Kept if opening found damage or missing segments, to open the log again after their repair.
    opened_with: Option<Box<OpenContext>>,
    /// The base and the transaction index of a segment before a range of it was given up. Further damage in
    /// that segment prevents a rebuild of the index.
    aborted_before_loss: Option<Box<(Offset, Vec<crate::index::AbortedTxn>)>>,
}

impl fmt::Debug for PartitionLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionLog")
            .field("dir", &self.dir.root)
            .field("log_start", &self.log_start)
            .field("flushed", &self.flushed())
            .field("log_end", &self.log_end)
            .field("segments", &self.segments().collect::<Vec<_>>())
            .field("epochs", &self.epochs.entries())
            .field("producers", &self.producers.len())
            .field("producers_end", &self.producers.end())
            .field("health", &self.health)
            .finish_non_exhaustive()
    }
}

impl PartitionLog {
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir.root
    }

    #[must_use]
    pub fn file_system(&self) -> Arc<dyn FileSystem> {
        Arc::clone(&self.dir.fs)
    }

    /// The topic id, or nil if none was ever assigned.
    #[must_use]
    pub const fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    #[must_use]
    pub const fn settings(&self) -> &LogSettings {
        &self.settings
    }

    /// Takes effect with the next append, roll or retention check.
    pub fn update_settings(&mut self, settings: LogSettings) {
        self.settings = settings;
    }

    #[must_use]
    pub const fn health(&self) -> &LogHealth {
        &self.health
    }

    /// The local log start offset.
    #[must_use]
    pub const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The offset of the next record.
    #[must_use]
    pub const fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Below this offset everything is durable.
    #[must_use]
    pub const fn flushed(&self) -> Offset {
        self.durability.flushed()
    }

    /// The last stable offset for this high watermark: records of transactions that are open, or
    /// whose end is not yet committed, lie at or above it (KIP-98).
    #[must_use]
    pub fn last_stable(&self, high_watermark: Offset) -> Offset {
        // A transaction may have begun in records that are deleted. Those in tiered storage are still served.
        self.producers.last_stable(high_watermark).max(self.tiered_start().min(high_watermark))
    }

    /// Drops the state of transactions that completed below the high watermark.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.producers.on_high_watermark(high_watermark);
    }

    /// The newest leader epoch in the log.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    #[must_use]
    pub const fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The producers this log knows, for DescribeProducers and deduplication.
    #[must_use]
    pub const fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// Forgets producers that wrote nothing for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now, self.settings.producer_id_expiration);
        self.verifications.expire(now, self.settings.producer_id_expiration);
        self.charge_memory();
    }

    /// Starts verifying a batch's transaction with the coordinator. Returns `None` if the transaction is
    /// already open in this log and needs no verification.
    pub fn verify_transaction(
        &mut self,
        batch: &BatchHeader,
        mode: VerificationMode,
        now: Timestamp,
    ) -> Option<VerificationGuard> {
        let is_open = self.producers.is_open(batch.producer_id, batch.producer_epoch);
        let guard = (!is_open).then(|| self.verifications.begin(batch, mode, now));
        self.charge_memory();
        guard
    }

    /// Bytes in all `.log` files.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(Segment::size).sum()
    }

    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Base offset and bytes of every segment, oldest first; the last one is active.
    pub fn segments(&self) -> impl Iterator<Item = (Offset, u64)> {
        self.segments.iter().map(|segment| (segment.base(), segment.size()))
    }

    /// The base offset of the active segment.
    #[must_use]
    pub fn active_base(&self) -> Offset {
        self.active().base()
    }

    /// Frees this log's tail cache. Reads use the files until the next append.
    pub fn clear_tail_cache(&self) {
        self.tail.clear();
    }

    /// Checks the invariants.
    ///
    /// # Errors
    ///
    /// A description of the violated invariant.
    pub fn validate(&self) -> Result<(), String> {
        self.validate_from(0)
    }

    /// Checks the order of the segments only from this index on.
    fn validate_from(&self, segment: usize) -> Result<(), String> {
        let check = |holds: bool, invariant: &str| {
            if holds { Ok(()) } else { Err(format!("invariant violated ({invariant}): {self:?}")) }
        };
        let first = self.segments.first().map(Segment::base);
        check(first.is_some(), "there is a segment")?;
        check(self.log_start >= Offset::ZERO, "log start >= 0")?;
        check(first <= Some(self.log_start), "the first segment begins at or before log start")?;
        check(self.log_start <= self.log_end, "log start <= log end")?;
        check(self.flushed() <= self.log_end, "flushed <= log end")?;
        let stable = self.last_stable(self.log_end);
        check(stable <= self.log_end, "last stable offset <= log end")?;
        check(self.producers.end() == self.log_end, "producer state ends where the log ends")?;
        let ascends =
            self.segments[segment..].windows(2).all(|pair| pair[0].base() < pair[1].base());
        check(ascends, "segments ascend")?;
        let active = self.segments.last().map(Segment::base);
        check(active <= Some(self.log_end), "the active segment begins at or before log end")?;
        let last_epoch = self.epochs.entries().last().map(|entry| entry.start);
        check(last_epoch <= Some(self.log_end), "epochs begin at or before log end")
    }

    /// Ends every change of the segments or producers.
    fn finish_change(&mut self) {
        self.finish_change_from(0);
    }

    /// For a change that left the segments before this index alone.
    fn finish_change_from(&mut self, segment: usize) {
        self.charge_memory();
        if let Err(invariant) = self.validate_from(segment) {
            // It is a bug in this crate. The files stay as they are, and the next start recovers them.
            self.go_offline(OfflineCause::Internal(invariant.as_str().into()));
            if cfg!(debug_assertions) {
                unreachable!("{invariant}");
            }
        }
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.dir.root.join(name)
    }

    /// The index of the segment that contains `offset`, or of the first one.
    fn segment_index(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base() <= offset).saturating_sub(1)
    }

    /// The exclusive upper bound of a segment's offsets: the next base offset, or the log end offset.
    fn segment_end(&self, index: usize) -> Offset {
        self.segments.get(index + 1).map_or(self.log_end, Segment::base)
    }

    fn active(&self) -> &Segment {
        &self.segments[self.segments.len() - 1]
    }

    fn active_mut(&mut self) -> &mut Segment {
        self.segments.active_mut()
    }

    /// Fails unless the log is healthy.
    fn check_writable(&self) -> Result<(), LogError> {
        match &self.health {
            LogHealth::Healthy => Ok(()),
            LogHealth::Damaged(damage) => Err(LogError::Damaged(damage.clone())),
            LogHealth::Offline(reason) => {
                Err(LogError::Offline { dir: self.dir.root.to_path_buf(), reason: reason.clone() })
            }
            LogHealth::Full => Err(LogError::io("write to", &self.dir.root)(std::io::Error::new(
                std::io::ErrorKind::StorageFull,
                "disk space or file descriptors ran out",
            ))),
        }
    }

    /// Handles a file change that failed partway. If it only ran out of file descriptors, the disk is healthy
    /// and [`Self::reopen`] recovers the log as after a crash. Otherwise the log goes offline.
    fn abort_change(&mut self, out_of_descriptors: bool, reason: OfflineCause) {
        if !out_of_descriptors {
            self.go_offline(reason);
        } else if !self.health.needs_reopen() {
            tracing::warn!(dir = %self.dir.root.display(), %reason,
                "too many open files; the log will reopen when descriptors are available");
            self.health = LogHealth::Full;
            self.tail.clear();
        }
    }

    /// Takes the log offline, which stops all writes.
    fn go_offline(&mut self, reason: OfflineCause) {
        if !matches!(self.health, LogHealth::Offline(_)) {
            tracing::error!(dir = %self.dir.root.display(), %reason, "the log is offline");
            self.health = LogHealth::Offline(reason);
        }
        // Unsynced batches must no longer be served.
        self.tail.clear();
    }
}
