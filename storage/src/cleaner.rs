//! Log compaction (Kafka's `LogCleaner`, KIP-58, KIP-354, KIP-534). Keeps the last record of every key, and
//! the batches that consumers, producers and transactions still need.
//!
//! The cleaner chooses the range to clean, filters its records and writes the new segment files. It has no
//! thread or clock, and does not hold the log's lock while it reads and writes.
//!
//! # Steps
//!
//! ```text
//!   lock:    CleanPlan of the log                    swap the group in ──┐ (repeat for each group)
//!   no lock:      └─> CleanRun::start ─> next_group ──────┘              └─> checkpoint
//!                     (dirty keys)       .cleaned files      .swap, old ones .deleted, live
//! ```
//!
//! Invariants:
//! - Offsets are never reused, so batches keep their base and last offsets.
//! - The last batch of every replaced group is kept, even if it is empty.
//! - Records past the last stable offset are not changed.
//! - A damaged batch stops the cleaning and changes nothing.
//! - A crash at any point leaves either the old segments or the new one.

mod filter;
mod group;
pub(crate) mod merge;
mod offset_map;
mod paced;
pub mod range;
mod reader;
mod run;
#[cfg(test)]
mod tests;
mod transactions;
mod txn_check;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::control::MalformedControl;
use ottla_protocol::records::decompress::DecompressError;
use ottla_protocol::records::{BatchError, BuildError, MalformedRecord};
use thiserror::Error;

use crate::error::DamageFault;
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::fs::{File, FileSystem};
use crate::index::AbortedTxn;
use crate::seal::Seal;
use crate::segment::SegmentReader;

pub use filter::LastRecord;
pub use offset_map::{OffsetMap, SLOT_BYTES};
pub use paced::Paced;
pub use run::CleanRun;
pub use txn_check::{TxnCheck, TxnFindings};

/// Limits the cleaner's I/O rate, and can cancel a cleaning.
pub trait CleanThrottle {
    /// Called before `bytes` are read or written. May block to enforce the rate. `Break` cancels the
    /// cleaning and discards its unfinished files.
    fn spend(&mut self, bytes: u64) -> ControlFlow<()>;

    /// Runs a read, which returns its bytes.
    fn read(&mut self, read: &mut dyn FnMut() -> u64) {
        read();
    }

    /// Called after each write to `file`, which is synced only when it is complete.
    fn on_written(&mut self, _file: &dyn File) {}
}

impl<F: FnMut(u64) -> ControlFlow<()>> CleanThrottle for F {
    fn spend(&mut self, bytes: u64) -> ControlFlow<()> {
        self(bytes)
    }
}

/// Does not limit the rate.
#[derive(Clone, Copy, Debug)]
pub struct Unlimited;

impl CleanThrottle for Unlimited {
    fn spend(&mut self, _bytes: u64) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

fn spend(throttle: &mut dyn CleanThrottle, bytes: u64) -> Result<(), CleanError> {
    match throttle.spend(bytes) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(CleanError::Stopped),
    }
}

/// The memory limit and hash seeds of the offset map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetMapOptions {
    /// `log.cleaner.dedupe.buffer.size`, for this cleaning.
    pub bytes: usize,
    /// Random, so that a client cannot craft colliding keys.
    pub seeds: [u64; 2],
}

impl OffsetMapOptions {
    /// The memory that the map takes for this plan.
    #[must_use]
    pub fn bytes_for(self, plan: &CleanPlan) -> usize {
        offset_map::slots(self.bytes, plan.dirty_offsets()) * offset_map::SLOT_BYTES
    }
}

/// A closed segment to be read.
#[derive(Clone, Debug)]
pub struct SourceSegment {
    pub base: Offset,
    /// The base offset of the next segment.
    pub next_base: Offset,
    pub log: SegmentReader,
    pub log_bytes: u64,
    pub offset_index_bytes: u64,
    pub time_index_bytes: u64,
}

/// The input of one cleaning, captured under the log's lock.
#[derive(Clone, Debug)]
pub struct CleanPlan {
    pub fs: Arc<dyn FileSystem>,
    pub dir: PathBuf,
    /// The log's truncation count when the plan was made.
    pub truncations: u64,
    /// All closed segments below `first_uncleanable`, clean ones as well, in order.
    pub segments: Vec<SourceSegment>,
    pub first_dirty: Offset,
    pub first_uncleanable: Offset,
    /// Aborted transactions of these segments.
    pub aborted: Vec<AbortedTxn>,
    /// The producers in the log's producer state.
    pub producers: BTreeMap<ProducerId, LastRecord>,
    pub delete_retention_millis: i64,
    pub segment_bytes: u64,
    pub index_bytes_max: u64,
    pub index_interval_bytes: u32,
}

impl CleanPlan {
    fn dirty_offsets(&self) -> u64 {
        self.first_uncleanable.since(self.first_dirty).max(0).unsigned_abs()
    }
}

/// A new segment whose files are durable under `.cleaned` names.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "swap it into the log or discard it"]
pub struct CleanedGroup {
    pub dir: PathBuf,
    /// The base offsets and sizes of the source segments. The swap is rejected if they have changed.
    pub replaced: Vec<(Offset, u64)>,
    /// The log's truncation count when the cleaning began.
    pub truncations: u64,
    /// As in the [`CleanReport`], up to the end of this group.
    pub deletions_from: Offset,
    /// The kinds of files that were written.
    pub kinds: Vec<FileKind>,
    pub seal: Seal,
}

impl CleanedGroup {
    /// The new segment's base offset, equal to that of the first segment it replaces.
    #[must_use]
    pub fn base(&self) -> Offset {
        self.seal.base
    }

    /// The `.log` files of the segments that it replaces.
    pub fn replaced_paths(&self) -> impl Iterator<Item = PathBuf> {
        let path = |(base, _): &(Offset, u64)| {
            self.dir.join(SegmentFileName::live(*base, FileKind::Log).text())
        };
        self.replaced.iter().map(path)
    }

    /// Removes the files instead of swapping them in.
    pub fn discard(self, fs: &dyn FileSystem) {
        remove_cleaned(fs, &self.dir, self.seal.base);
    }
}

/// Removes the `.cleaned` files at `base`. Opening the log removes any that remain.
fn remove_cleaned(fs: &dyn FileSystem, dir: &Path, base: Offset) {
    for kind in FileKind::ALL {
        let name = SegmentFileName { base, kind, stage: FileStage::Cleaned };
        let path = dir.join(name.text());
        match fs.remove_file(&path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(path = %path.display(), %error, "cannot remove a file"),
        }
    }
}

/// Statistics of one cleaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanReport {
    /// The offset for the cleaner checkpoint, valid once all groups are swapped in.
    pub cleaned_up_to: Offset,
    /// No tombstone or transaction marker from this offset on has expired in this cleaning.
    pub deletions_from: Offset,
    pub keys: u64,
    /// The map was too small for the whole dirty part: another cleaning is due.
    pub map_full: bool,
    pub bytes_mapped: u64,
    pub bytes_read: u64,
    pub bytes_kept: u64,
    pub records_read: u64,
    pub records_kept: u64,
    /// Records without a key, which a compacted log cannot keep.
    pub records_invalid: u64,
}

/// Why the cleaner cannot process a batch.
#[derive(Clone, PartialEq, Debug, Error)]
pub enum BatchFault {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Record(#[from] MalformedRecord),
    #[error(transparent)]
    Control(#[from] MalformedControl),
    #[error("cannot decompress the records: {0}")]
    Compression(#[from] DecompressError),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Damage(#[from] DamageFault),
}

/// Why a cleaning failed. The log is unchanged, except for groups that were already swapped in.
#[derive(Debug, Error)]
pub enum CleanError {
    #[error("cannot clean the segment at offset {base}: {source}")]
    Io { base: Offset, source: io::Error },
    #[error(
        "the segment at {base} is damaged at byte {position}: {fault}; this log is not compacted \
         until the segment is repaired"
    )]
    Damaged { base: Offset, position: u64, fault: BatchFault },
    #[error("the log's segments changed while they were cleaned")]
    Changed,
    #[error("the cleaning was stopped")]
    Stopped,
}
