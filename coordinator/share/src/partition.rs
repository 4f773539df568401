//! The state machine of a share partition at the partition's leader.
//!
//! Tracks which records are available, locked (and by which member) or done, and their delivery counts. It
//! does not read the log, write the state or manage membership.
//!
//! Invariants: at most one member holds a record until its lock expires. An acknowledgement takes effect once
//! it is persisted. Until then no other member gets the record, and if the write fails the member holds it
//! again. Done records have no outcome or delivery count, so adjacent ones are one range, and the size of the
//! state depends only on the unfinished records.
//!
//! ```text
//!   available ── acquire ──> locked ── accept ───────────────────> done
//!       ^                     |  |                                  ^
//!    backoff <─ release, ─────┘  └─ reject, delivery limit ─────────┤
//!               timeout          └────> archiving ── dead letter ───┘
//! ```

mod acknowledge;
mod deliver;
mod update;
mod waits;

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::MonoTime;

pub use acknowledge::{AcknowledgeError, AcknowledgeType, AcknowledgementBatch};
pub use update::Update;
pub use waits::{Arrivals, DelayCutoff, Waits, wall_time};

use crate::{RangeMap, StateBatch, delivery};

/// The limit of tracked ranges per lock, so that a snapshot with due times fits into one record at the
/// highest lock limit.
const RANGES_PER_LOCK: i64 = 3;

/// Prevents a member from fetching in a busy loop.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// The group's current limits, passed to each operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The approximate limit of in-flight records (`share.partition.max.record.locks`).
    pub locks_max: i64,
    /// The maximum deliveries per record (`share.delivery.count.limit`).
    pub deliveries_max: i16,
    /// `share.record.lock.duration.ms`
    pub lock: Duration,
    /// Whether records that no member accepts go to a dead letter topic.
    pub dead_letters: bool,
    pub waits: Waits,
}

/// How a member's session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The member closed it, so its records have not failed.
    Closed,
    /// One of its records may have crashed the member.
    Lost,
}

impl Limits {
    /// Whether a record that was delivered so often has only one delivery left.
    const fn is_last_delivery_next(&self, deliveries: i16) -> bool {
        deliveries > 0 && deliveries.saturating_add(1) >= self.deliveries_max
    }
}

/// The limits of one acquisition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AcquireOptions {
    pub records_max: i64,
    /// The preferred number of records per acquired range.
    pub batch_size: i64,
    /// If set, acquire at most `records_max`; otherwise acquire whole log batches.
    pub strict: bool,
}

/// The offset range of a log batch. Batches are passed in log order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    /// False for markers and for batches of aborted transactions.
    pub is_deliverable: bool,
}

/// A range of records that a member acquired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
}

/// An acquisition lock: the member that holds a record, and the expiry time.
#[derive(Clone, PartialEq, Eq, Debug)]
struct RecordLock {
    member: Arc<str>,
    until: MonoTime,
    /// The delivery count, including this delivery.
    deliveries: i16,
    /// False until the response with the record is sent: see [`SharePartition::deliver`].
    is_delivered: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum RecordState {
    Available {
        deliveries: i16,
    },
    /// Becomes available at the due time.
    Backoff {
        deliveries: i16,
        due: MonoTime,
    },
    Locked(RecordLock),
    /// The member's acknowledgement is being persisted with this update.
    Acknowledging {
        lock: RecordLock,
        to: NextState,
        update: u64,
    },
    /// To be sent to the dead letter topic.
    Archiving {
        deliveries: i16,
    },
    Done,
}

/// The state of a record after its lock is released.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NextState {
    Available { deliveries: i16 },
    Backoff { deliveries: i16, due: MonoTime },
    Archiving { deliveries: i16 },
    Done,
}

impl From<NextState> for RecordState {
    fn from(next: NextState) -> Self {
        match next {
            NextState::Available { deliveries } => Self::Available { deliveries },
            NextState::Backoff { deliveries, due } => Self::Backoff { deliveries, due },
            NextState::Archiving { .. } if PlantedBug::NoDeadLetter.is_active() => Self::Done,
            NextState::Archiving { deliveries } => Self::Archiving { deliveries },
            NextState::Done => Self::Done,
        }
    }
}

impl RecordLock {
    /// The next state if the member has not accepted the record.
    const fn on_release(&self, limits: &Limits) -> NextState {
        if !self.is_delivered {
            NextState::Available { deliveries: self.deliveries - 1 }
        } else if self.deliveries < limits.deliveries_max {
            NextState::Available { deliveries: self.deliveries }
        } else {
            self.on_reject(limits)
        }
    }

    /// The next state if the member could not process the record.
    fn on_failure(&self, now: MonoTime, limits: &Limits) -> NextState {
        match self.on_release(limits) {
            NextState::Available { deliveries }
                if self.is_delivered && !limits.waits.backoff.is_zero() =>
            {
                NextState::Backoff {
                    deliveries,
                    due: waits::round_up(now.plus(limits.waits.backoff_after(deliveries))),
                }
            }
            other => other,
        }
    }

    /// The next state if the record must not be delivered again.
    const fn on_reject(&self, limits: &Limits) -> NextState {
        if limits.dead_letters {
            NextState::Archiving { deliveries: self.deliveries }
        } else {
            NextState::Done
        }
    }
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct SharePartition {
    /// Covers the offsets from the first that is not done up to [`Self::end`].
    states: RangeMap<RecordState>,
    start: i64,
    /// The offset after the last scanned record.
    end: i64,
    /// The ranges whose changes are not yet in an update.
    changed: RangeMap<()>,
    start_changed: bool,
    next_update: u64,
    /// The number of the update that is being written.
    writing: Option<u64>,
    /// Whether a record has ever had to wait. Until then nothing looks for waiting records.
    has_waits: bool,
    delayed: waits::DelayState,
}

/// Record counts, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecordCounts {
    /// Acquired, and not yet done or released.
    pub locked: i64,
    /// Available for another delivery, now or after a backoff.
    pub waiting: i64,
    /// Waiting to be written to the dead letter topic.
    pub archiving: i64,
    /// The highest number of deliveries of a record that is not done.
    pub deliveries: i16,
}

impl SharePartition {
    /// The estimated memory of the in-flight ranges.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.states.heap_bytes() + self.changed.heap_bytes() + self.delayed.heap_bytes()
    }

    /// `start` is the first offset that may not be done.
    fn without_waits(start: i64, stored: &[StateBatch]) -> Self {
        let mut states = RangeMap::default();
        let end = stored.iter().map(|batch| batch.last + 1).max().unwrap_or(start).max(start);
        states.set(start, end - 1, RecordState::Available { deliveries: 0 });
        for batch in stored.iter().filter(|batch| batch.last >= start) {
            let state = match batch.state {
                delivery::ACKNOWLEDGED if !PlantedBug::ForgetAccepted.is_active() => {
                    RecordState::Done
                }
                delivery::ARCHIVED => RecordState::Done,
                delivery::ARCHIVING => RecordState::Archiving { deliveries: batch.deliveries },
                _ => RecordState::Available { deliveries: batch.deliveries },
            };
            states.set(batch.first.max(start), batch.last, state);
        }
        let mut partition = Self {
            states,
            start,
            end,
            changed: RangeMap::default(),
            start_changed: false,
            next_update: 1,
            writing: None,
            has_waits: false,
            delayed: waits::DelayState::default(),
        };
        partition.advance_start();
        partition
    }

    /// Forces the start offset to be persisted, so that a later leader does not choose another.
    pub fn mark_start_dirty(&mut self) {
        self.start_changed = true;
    }

    #[must_use]
    pub const fn start(&self) -> i64 {
        self.start
    }

    /// The offset after the last scanned record.
    #[must_use]
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// The offset to read from for the next member; `None` while too many records are in flight.
    #[must_use]
    pub fn next_available(&self, limits: &Limits) -> Option<i64> {
        let available =
            self.states.iter().find(|(_, _, state)| matches!(state, RecordState::Available { .. }));
        match available {
            Some((first, ..)) => Some(first),
            None if self.holds_back_new_records(limits) => None,
            None => self.has_capacity(self.in_flight(), limits).then_some(self.end),
        }
    }

    /// The longest wait for a member that finds no records; `None` for no limit.
    ///
    /// A client that prefetches, such as franz-go, cannot acknowledge until its fetch returns. If its own
    /// records use up the locks, it would wait for itself, so it waits only a quarter of the time that it has
    /// held them.
    #[must_use]
    pub fn max_wait(&self, now: MonoTime, member: &str, limits: &Limits) -> Option<Duration> {
        if self.next_available(limits).is_some() && !self.must_acknowledge_first(member, limits) {
            return None;
        }
        let ends = self.locks_of(member).map(|lock| lock.until);
        let held_for = limits.lock.saturating_sub(ends.max()?.since(now));
        Some((held_for / 4).max(WAIT_MIN))
    }

    /// The number of records between start and end that are neither done nor in backoff.
    fn in_flight(&self) -> i64 {
        let open = self.states.iter().filter(|(_, _, state)| {
            !matches!(state, RecordState::Done | RecordState::Backoff { .. })
        });
        open.map(|(first, last, _)| last - first + 1).sum()
    }

    /// Whether more of the log may be scanned. An unfinished record adds at most two ranges, so the limit of
    /// ranges is reached only while more than half of the locks are in use.
    fn has_capacity(&self, in_flight: i64, limits: &Limits) -> bool {
        let ranges = i64::try_from(self.states.len()).unwrap_or(i64::MAX);
        in_flight < limits.locks_max && ranges < limits.locks_max.saturating_mul(RANGES_PER_LOCK)
    }

    /// Acquires records for a member from batches that were read starting at `from`. The delivery counts once
    /// the caller has called [`Self::deliver`].
    pub fn acquire(
        &mut self,
        now: MonoTime,
        member: &Arc<str>,
        options: AcquireOptions,
        (from, batches): (i64, impl IntoIterator<Item: Borrow<LogBatch>>),
        limits: &Limits,
    ) -> Vec<Acquired> {
        let mut acquired: Vec<Acquired> = Vec::new();
        let (mut left, mut in_flight) = (options.records_max.max(1), self.in_flight());
        let (mut next, is_paused) = (from, self.holds_back_new_records(limits));
        if self.must_acknowledge_first(member, limits) {
            return acquired;
        }
        let holds_others = self.locks_of(member).next().is_some();
        for batch in batches {
            let batch: &LogBatch = batch.borrow();
            if left <= 0 {
                break;
            }
            // Compaction has removed these records. Skip them first, because they may be using up the lock
            // limit.
            in_flight -= self.skip_range(next, batch.first - 1);
            if batch.last >= self.end {
                // A batch that an earlier leader scanned in part already has available records, so the limit
                // does not apply.
                let is_full = is_paused || !self.has_capacity(in_flight, limits);
                if batch.first >= self.end && is_full {
                    break;
                }
                in_flight += batch.last + 1 - batch.first.max(self.end);
                self.extend_to(batch);
            }
            next = batch.last + 1;
            if !batch.is_deliverable {
                in_flight -= self.skip_range(batch.first, batch.last);
                continue;
            }
            for (first, mut last, before) in self.available_in(batch) {
                if left <= 0 && options.strict {
                    break;
                }
                if options.strict {
                    last = last.min(first + left - 1);
                }
                // The record may have crashed earlier members, so its last delivery includes no other record.
                let is_last_try = limits.is_last_delivery_next(before);
                if is_last_try {
                    if holds_others || !acquired.is_empty() {
                        return acquired;
                    }
                    last = first;
                }
                left -= last - first + 1;
                let deliveries = before.saturating_add(1);
                let until = now.plus(limits.lock);
                let member = Arc::clone(member);
                let lock = RecordLock { member, until, deliveries, is_delivered: false };
                self.states.set(first, last, RecordState::Locked(lock));
                let range = Acquired { first, last, deliveries };
                push_merged(&mut acquired, range, options.batch_size);
                if is_last_try {
                    return acquired;
                }
            }
        }
        acquired
    }

    /// The available ranges of a batch, with their delivery counts.
    fn available_in(&self, batch: &LogBatch) -> Vec<(i64, i64, i16)> {
        let states = self.states.within(batch.first, batch.last);
        let available = states.filter_map(|(first, last, state)| match state {
            RecordState::Available { deliveries } => Some((first, last, *deliveries)),
            RecordState::Locked(lock) if PlantedBug::LockTwice.is_active() => {
                Some((first, last, lock.deliveries))
            }
            _ => None,
        });
        available.collect()
    }

    /// Extends the tracked range to the end of a batch. Offsets in the gap before the batch are skipped.
    fn extend_to(&mut self, batch: &LogBatch) {
        let first = batch.first.max(self.end);
        // The gap is stored too, or it would separate the done ranges around it at the share coordinator.
        self.set_state(self.end, first - 1, RecordState::Done);
        self.states.set(first, batch.last, RecordState::Available { deliveries: 0 });
        self.end = batch.last + 1;
        self.advance_start();
    }

    /// Marks the available offsets of a range that has no deliverable records as done. Returns their number.
    fn skip_range(&mut self, first: i64, last: i64) -> i64 {
        if first > last {
            return 0;
        }
        let available = self.ranges(first, last, |state| {
            matches!(state, RecordState::Available { .. } | RecordState::Backoff { .. })
        });
        for (first, last) in &available {
            self.set_state(*first, *last, RecordState::Done);
        }
        self.advance_start();
        available.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Skips the available records below the new log start offset. Records that wait for their dead letter
    /// still get it, without a copy.
    pub fn advance_log_start(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        if offset > self.end {
            self.set_state(self.end, offset - 1, RecordState::Done);
            self.end = offset;
            self.start_changed = true;
        }
        self.skip_range(self.start, offset - 1);
    }

    /// Releases records whose locks have expired or whose waits have ended. Returns true if there were any.
    pub fn tick(&mut self, now: MonoTime, limits: &Limits) -> bool {
        let is_expired =
            |state: &RecordState| matches!(state, RecordState::Locked(lock) if lock.until <= now);
        let has_expired = self.release_if(is_expired, |lock| lock.on_failure(now, limits));
        (self.has_waits && self.end_waits(now, limits)) || has_expired
    }

    /// Releases all records that a member holds. Returns true if there were any.
    pub fn release_member(
        &mut self,
        now: MonoTime,
        member: &str,
        departure: Departure,
        limits: &Limits,
    ) -> bool {
        let is_owned = |state: &RecordState| match state {
            RecordState::Locked(lock) => *lock.member == *member,
            _ => false,
        };
        self.release_if(is_owned, |lock| match departure {
            Departure::Closed => lock.on_release(limits),
            Departure::Lost => lock.on_failure(now, limits),
        })
    }

    fn release_if(
        &mut self,
        predicate: impl Fn(&RecordState) -> bool,
        next: impl Fn(&RecordLock) -> NextState,
    ) -> bool {
        let ranges = self.ranges(i64::MIN, i64::MAX, predicate);
        for (first, last) in &ranges {
            let Some((_, _, RecordState::Locked(lock))) = self.states.within(*first, *last).next()
            else {
                continue;
            };
            let to = next(lock);
            self.set_state(*first, *last, to.into());
        }
        self.advance_start();
        !ranges.is_empty()
    }

    /// The time at which the next lock expires or the next wait ends.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        let until = self.states.iter().filter_map(|(_, _, state)| match state {
            RecordState::Locked(lock) => Some(lock.until),
            _ => None,
        });
        until.chain(self.next_due()).min()
    }

    /// The ranges that wait for dead letters, with their delivery counts.
    #[must_use]
    pub fn archiving(&self) -> Vec<Acquired> {
        let archiving = self.states.iter().filter_map(|(first, last, state)| match state {
            RecordState::Archiving { deliveries } => {
                Some(Acquired { first, last, deliveries: *deliveries })
            }
            _ => None,
        });
        archiving.collect()
    }

    /// Marks records as done after their dead letters were written or dropped.
    pub fn finish_archiving(&mut self, first: i64, last: i64) {
        let is_archiving = |state: &RecordState| matches!(state, RecordState::Archiving { .. });
        for (first, last) in self.ranges(first, last, is_archiving) {
            self.set_state(first, last, RecordState::Done);
        }
        self.advance_start();
    }

    #[must_use]
    pub fn counts(&self) -> RecordCounts {
        let mut counts = RecordCounts::default();
        for (first, last, state) in self.states.iter() {
            let records = last - first + 1;
            let deliveries = match state {
                RecordState::Available { deliveries } | RecordState::Backoff { deliveries, .. } => {
                    counts.waiting += records;
                    *deliveries
                }
                RecordState::Locked(lock) | RecordState::Acknowledging { lock, .. } => {
                    counts.locked += records;
                    lock.deliveries
                }
                RecordState::Archiving { deliveries } => {
                    counts.archiving += records;
                    *deliveries
                }
                RecordState::Done => 0,
            };
            counts.deliveries = counts.deliveries.max(deliveries);
        }
        counts
    }

    fn ranges(
        &self,
        first: i64,
        last: i64,
        predicate: impl Fn(&RecordState) -> bool,
    ) -> Vec<(i64, i64)> {
        let within = self.states.within(first, last).filter(|(_, _, state)| predicate(state));
        within.map(|(first, last, _)| (first, last)).collect()
    }

    /// Sets the state of a range and marks it for the next update.
    fn set_state(&mut self, first: i64, last: i64, state: RecordState) {
        self.has_waits |= state.due().is_some();
        self.states.set(first, last, state);
        self.changed.set(first, last, ());
    }

    /// Advances the start offset past the records that are done.
    fn advance_start(&mut self) {
        while let Some((first, last, RecordState::Done)) = self.states.first() {
            self.states.clear(first, last);
            self.start = last + 1;
            self.start_changed = true;
        }
    }

    /// Checks the invariants.
    ///
    /// # Errors
    /// A description of the violated invariant.
    pub fn validate(&self) -> Result<(), String> {
        let mut next = self.start;
        for (first, last, _) in self.states.iter() {
            if first != next {
                return Err(format!("offsets {next} to {} have no state", first - 1));
            }
            next = last + 1;
        }
        if next == self.end {
            Ok(())
        } else {
            Err(format!("the states end at {next}, but the end offset is {}", self.end))
        }
    }
}

/// Appends an acquired range, merging it with the previous one if possible.
fn push_merged(ranges: &mut Vec<Acquired>, next: Acquired, batch_size: i64) {
    if let Some(last) = ranges.last_mut()
        && last.last + 1 == next.first
        && last.deliveries == next.deliveries
        && next.last - last.first < batch_size
    {
        last.last = next.last;
    } else {
        ranges.push(next);
    }
}

#[cfg(test)]
mod tests;
