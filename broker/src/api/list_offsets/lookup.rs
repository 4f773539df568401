//! The ListOffsets lookup in one partition.
//!
//! Interprets the special timestamps and decides whether tiered storage is needed. It does not read tiered
//! storage and never waits.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::REFETCH_QUERY;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_replication::partition::rereads::RereadStats;
use ottla_replication::partition::{Isolation, Partition, PartitionError, Watermarks};
use ottla_storage::{LogError, PartitionLog, SearchMemory, TimestampedOffset};

/// From this version on clients understand OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_FROM: i16 = 5;

pub(super) const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The offset encoded in the timestamp of a reread query: see [`REFETCH_QUERY`].
pub(super) fn reread_query_offset(timestamp: i64) -> Option<Offset> {
    (timestamp < REFETCH_QUERY / 2).then(|| Offset(timestamp - REFETCH_QUERY))
}

impl From<RereadStats> for FoundOffset {
    fn from(RereadStats { reread: position, watched }: RereadStats) -> Self {
        let (offset, times) = position.unwrap_or((Offset::NONE, 0));
        let seconds = i32::try_from(watched.as_secs()).unwrap_or(i32::MAX);
        Self { offset, timestamp: Timestamp(times.into()), epoch: LeaderEpoch(seconds) }
    }
}

/// An offset with its record's time and epoch, as the response carries them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FoundOffset {
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
    pub(super) epoch: LeaderEpoch,
}

pub(super) const NOT_FOUND: FoundOffset =
    FoundOffset { offset: Offset::NONE, timestamp: Timestamp::NONE, epoch: LeaderEpoch::NONE };

/// The result of a local lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LookupResult {
    Found(FoundOffset),
    /// The end is not known yet.
    Lagging,
    /// Tiered storage has older records, which may include the first match for the timestamp. Otherwise the
    /// local match applies; `None` means the same as `Lagging`.
    Remote(Timestamp, Option<FoundOffset>),
}

/// Whether this version supports the timestamp, which may be a special one.
pub(super) fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        0.. | LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

/// Whether the lookup reads the log and decompresses a batch.
pub(super) const fn is_search(timestamp: i64) -> bool {
    matches!(timestamp, 0.. | MAX_TIMESTAMP)
}

/// Whether the result depends on where the log ends.
pub(super) const fn depends_on_log_end(timestamp: i64) -> bool {
    matches!(timestamp, 0..|LATEST| MAX_TIMESTAMP)
}

/// The error for a lookup that must wait until a new leader knows its high watermark.
pub(super) const fn lagging_error(version: i16) -> ErrorCode {
    match version {
        NOT_AVAILABLE_FROM.. => ErrorCode::OffsetNotAvailable,
        _ => ErrorCode::LeaderNotAvailable,
    }
}

/// The query for one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct OffsetQuery {
    /// A timestamp, or a special value for a position in the log.
    pub(super) timestamp: i64,
    pub(super) isolation: Isolation,
    /// The leader epoch that the client expects.
    pub(super) epoch: LeaderEpoch,
    /// Whether the topic uses tiered storage.
    pub(super) is_tiered: bool,
}

pub(super) fn find(
    partition: &Partition,
    query: OffsetQuery,
    memory: &mut SearchMemory,
) -> Result<LookupResult, PartitionError> {
    partition.check_epoch(query.epoch)?;
    let current = partition.leader_epoch();
    let uploaded = query
        .is_tiered
        .then(|| partition.remote_state().map_or(Offset::ZERO, |remote| remote.uploaded));
    partition
        .inspect_in_steps(|log, marks| find_local(log, (marks, uploaded), current, query, memory))?
        .inspect_err(|error| partition.report_log_error(error))
        .map_err(PartitionError::Log)
}

/// Searches the local log. With tiered storage, `uploaded` is the offset up to which the log is uploaded.
fn find_local(
    log: &PartitionLog,
    (marks, uploaded): (Watermarks, Option<Offset>),
    current: LeaderEpoch,
    query: OffsetQuery,
    memory: &mut SearchMemory,
) -> Result<LookupResult, LogError> {
    let bound = marks.bound(query.isolation);
    // If the leader's epoch is not in its log yet, it has won the election but its vote is not on disk yet.
    // A log that ends at damage starts no epoch, and its first records stay readable.
    let is_damaged = matches!(log.health(), ottla_storage::LogHealth::Damaged(_));
    let lagging = log.epochs().entries().last().filter(|_| !is_damaged).is_some_and(|last| {
        last.epoch < current || last.epoch == current && last.start > marks.high_watermark
    });
    let with_epoch = |offset: Offset, epoch| {
        Ok(LookupResult::Found(FoundOffset { offset, timestamp: Timestamp::NONE, epoch }))
    };
    let at =
        |offset| with_epoch(offset, log.epochs().epoch_at(offset).unwrap_or(LeaderEpoch::NONE));
    let found = match (query.timestamp, uploaded) {
        (LATEST, _) if lagging => return Ok(LookupResult::Lagging),
        (LATEST, _) => return with_epoch(bound, current),
        (EARLIEST, _) => return at(marks.log_start),
        (EARLIEST_LOCAL, _) => return at(marks.local_start),
        (LATEST_TIERED, Some(uploaded)) if uploaded > marks.log_start => {
            return at(Offset(uploaded.get() - 1));
        }
        (EARLIEST_PENDING_UPLOAD, Some(uploaded)) => return at(uploaded.max(marks.log_start)),
        (LATEST_TIERED | EARLIEST_PENDING_UPLOAD, _) => return Ok(LookupResult::Found(NOT_FOUND)),
        (MAX_TIMESTAMP, _) => log.search_max_timestamp(memory)?,
        (time, _) => log.search_timestamp(Timestamp(time), memory)?,
    };
    let found = Some(visible_below(found, bound)).filter(|found| !lagging || *found != NOT_FOUND);
    if marks.log_start < marks.local_start && query.timestamp != MAX_TIMESTAMP {
        return Ok(LookupResult::Remote(Timestamp(query.timestamp), found));
    }
    Ok(found.map_or(LookupResult::Lagging, LookupResult::Found))
}

/// A record at or beyond the reader's bound is not visible yet.
fn visible_below(found: Option<TimestampedOffset>, bound: Offset) -> FoundOffset {
    match found {
        Some(found) if found.offset < bound => found.into(),
        _ => NOT_FOUND,
    }
}

impl From<TimestampedOffset> for FoundOffset {
    fn from(found: TimestampedOffset) -> Self {
        Self { offset: found.offset, timestamp: found.timestamp, epoch: found.leader_epoch }
    }
}

#[cfg(test)]
mod tests;
