//! Replays an internal log from start to end, to load state from it.
//!
//! Iterates over the records of verified batches. It does not interpret records.
//! Invariant: unreadable data is an error and is never skipped, because state with gaps would be silently
//! wrong.

use std::fmt;

use ottla_protocol::model::Offset;
use ottla_protocol::records::{BatchHeader, BatchIter, Record};
use ottla_replication::partition::{Isolation, Partition, PartitionError, ReadPlan};
use ottla_storage::MinOneBatch;

/// How much a replay holds in memory.
#[derive(Clone, Copy, Debug)]
pub struct ReplayLimits {
    /// How much of the log is read at once.
    pub read_bytes: u32,
    /// The maximum decompressed size of a batch.
    pub expanded_bytes_max: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Log(#[from] PartitionError),
    #[error("the log cannot be read: {0}")]
    Read(#[from] std::io::Error),
    #[error("the batch at offset {offset} is damaged: {cause}")]
    Batch { offset: Offset, cause: String },
}

impl ReplayError {
    fn damaged(offset: Offset, cause: &dyn fmt::Display) -> Self {
        Self::Batch { offset, cause: cause.to_string() }
    }
}

/// Calls `visit` with every record of the log and its batch header.
///
/// # Errors
/// The first error from the disk, a batch or `visit`.
pub fn replay<E: From<ReplayError>>(
    log: &Partition,
    limits: ReplayLimits,
    visit: impl FnMut(&BatchHeader, &Record<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let from = log.watermarks().log_start;
    replay_from(log, (from, Isolation::LogEnd), limits, visit).map(|_| ())
}

/// Calls `visit` with every record from an offset up to the isolation level's bound. Returns the next offset.
///
/// # Errors
/// As [`replay`].
pub fn replay_from<E: From<ReplayError>>(
    log: &Partition,
    (mut from, isolation): (Offset, Isolation),
    limits: ReplayLimits,
    mut visit: impl FnMut(&BatchHeader, &Record<'_>) -> Result<(), E>,
) -> Result<Offset, E> {
    loop {
        let plan =
            ReadPlan { from, bytes_max: limits.read_bytes, isolation, min_one: MinOneBatch::Yes };
        let read = log.read(plan).map_err(ReplayError::from)?.read;
        if read.is_empty() {
            return Ok(from);
        }
        let bytes = read.to_bytes().map_err(ReplayError::from)?;
        for batch in BatchIter::new(&bytes) {
            let batch = batch.map_err(|error| ReplayError::damaged(from, &error))?;
            let header = batch.header();
            let damaged =
                |error: &dyn fmt::Display| ReplayError::damaged(header.base_offset, error);

            let records =
                batch.records(limits.expanded_bytes_max).map_err(|error| damaged(&error))?;
            for record in &records {
                visit(header, &record.map_err(|error| damaged(&error))?)?;
            }
        }
        from = read.next_offset;
    }
}
