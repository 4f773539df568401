//! What one partition answers.
//!
//! Owns: the meaning of special times, and which tier knows an answer. Never: reads the second tier, or
//! waits.

use ottla_console::RETURNS;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_replication::partition::returns::Returned;
use ottla_replication::partition::{Isolation, Partition, PartitionError, Watermarks};
use ottla_storage::{LogError, PartitionLog, TimestampedOffset};

/// From this version on OFFSET_NOT_AVAILABLE may be answered.
const NOT_AVAILABLE_FROM: i16 = 5;

pub(super) const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
pub(super) const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The offset that a time names which is none: see [`RETURNS`].
pub(super) fn returns_since(timestamp: i64) -> Option<Offset> {
    (timestamp < RETURNS / 2).then(|| Offset(timestamp - RETURNS))
}

impl From<Returned> for Found {
    fn from(Returned { place, watched }: Returned) -> Self {
        let (offset, times) = place.unwrap_or((Offset::NONE, 0));
        let seconds = i32::try_from(watched.as_secs()).unwrap_or(i32::MAX);
        Self { offset, timestamp: Timestamp(times.into()), epoch: LeaderEpoch(seconds) }
    }
}

/// An offset with its record's time and epoch, as the response carries them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Found {
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
    pub(super) epoch: LeaderEpoch,
}

pub(super) const NOTHING: Found =
    Found { offset: Offset::NONE, timestamp: Timestamp::NONE, epoch: LeaderEpoch::NONE };

/// What is known at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Looked {
    Found(Found),
    /// The end is not known yet.
    Lagging,
    /// The second tier has older records, of which one may be the first of that time. Otherwise it is the one
    /// that was found here; `None` is as `Lagging`.
    Older(Timestamp, Option<Found>),
}

/// From which version on a special timestamp has its meaning.
pub(super) fn is_served(timestamp: i64, version: i16) -> bool {
    match timestamp {
        0.. | LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

/// Whether an answer follows from how far the log goes.
pub(super) const fn is_about_the_end(timestamp: i64) -> bool {
    matches!(timestamp, 0..|LATEST| MAX_TIMESTAMP)
}

/// What a client is told whose answer has to wait for the next election to settle.
pub(super) const fn lagging(version: i16) -> ErrorCode {
    match version {
        NOT_AVAILABLE_FROM.. => ErrorCode::OffsetNotAvailable,
        _ => ErrorCode::LeaderNotAvailable,
    }
}

/// What is asked of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    /// A time, or what stands for a place.
    pub(super) timestamp: i64,
    pub(super) isolation: Isolation,
    /// What the client believes.
    pub(super) epoch: LeaderEpoch,
    /// Whether the topic has a second tier.
    pub(super) is_tiered: bool,
}

pub(super) fn find(partition: &Partition, asked: Asked) -> Result<Looked, PartitionError> {
    partition.check_epoch(asked.epoch)?;
    let current = partition.leader_epoch();
    let copied =
        asked.is_tiered.then(|| partition.remote().map_or(Offset::ZERO, |mark| mark.copied));
    partition
        .inspect(|log, marks| look(log, (marks, copied), current, asked))?
        .inspect_err(|error| partition.note(error))
        .map_err(PartitionError::Log)
}

/// Looks on this disk. `copied` is up to where the second tier has the log, where there is one.
fn look(
    log: &PartitionLog,
    (marks, copied): (Watermarks, Option<Offset>),
    current: LeaderEpoch,
    asked: Asked,
) -> Result<Looked, LogError> {
    let bound = marks.bound(asked.isolation);
    // A leader whose epoch has not begun in its log has won, and its vote is not on its disk yet.
    let lagging = log.epochs().entries().last().is_some_and(|last| {
        last.epoch < current || last.epoch == current && last.start > marks.high_watermark
    });
    let edge = |offset: Offset, epoch| {
        Ok(Looked::Found(Found { offset, timestamp: Timestamp::NONE, epoch }))
    };
    let at = |offset| edge(offset, log.epochs().epoch_at(offset).unwrap_or(LeaderEpoch::NONE));
    let found = match (asked.timestamp, copied) {
        (LATEST, _) if lagging => return Ok(Looked::Lagging),
        (LATEST, _) => return edge(bound, current),
        (EARLIEST, _) => return at(marks.log_start),
        (EARLIEST_LOCAL, _) => return at(marks.local_start),
        (LATEST_TIERED, Some(copied)) if copied > marks.log_start => {
            return at(Offset(copied.get() - 1));
        }
        (EARLIEST_PENDING_UPLOAD, Some(copied)) => return at(copied.max(marks.log_start)),
        (LATEST_TIERED | EARLIEST_PENDING_UPLOAD, _) => return Ok(Looked::Found(NOTHING)),
        (MAX_TIMESTAMP, _) => log.offset_of_max_timestamp()?,
        (time, _) => log.offset_for_timestamp(Timestamp(time))?,
    };
    let found = Some(below(found, bound)).filter(|found| !lagging || *found != NOTHING);
    if marks.log_start < marks.local_start && asked.timestamp != MAX_TIMESTAMP {
        return Ok(Looked::Older(Timestamp(asked.timestamp), found));
    }
    Ok(found.map_or(Looked::Lagging, Looked::Found))
}

/// A record at or beyond the reader's bound is not there yet.
fn below(found: Option<TimestampedOffset>, bound: Offset) -> Found {
    match found {
        Some(found) if found.offset < bound => found.into(),
        _ => NOTHING,
    }
}

impl From<TimestampedOffset> for Found {
    fn from(found: TimestampedOffset) -> Self {
        Self { offset: found.offset, timestamp: found.timestamp, epoch: found.leader_epoch }
    }
}

#[cfg(test)]
mod tests;
