//! Makes records wait: for a backoff after a failed delivery, and for a fixed delay before the first one.
//!
//! A record in backoff has a state with its due time, which is stored. Delayed records have no state: the
//! partition stops scanning at the first batch that is not due.
//! Invariant: while the settings stay the same, no record is available before its due time.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{MonoTime, Now, Timestamp};

use super::{Limits, RecordState, SharePartition};
use crate::{StateBatch, delivery};

/// Due times are multiples of this, so that neighbouring ranges merge and timers coincide.
const PRECISION: Duration = Duration::from_millis(100);
/// How often within one delay the end of the log is noted.
const MARKS_PER_DELAY: u32 = 32;

/// A group's settings. Zero disables the backoff or the delay.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    pub backoff: Duration,
    pub backoff_max: Duration,
    pub delay: Duration,
}

impl Waits {
    /// The wait after this many deliveries have failed.
    #[must_use]
    pub fn backoff_after(&self, deliveries: i16) -> Duration {
        let doublings = u32::try_from(deliveries.saturating_sub(1)).unwrap_or(0);
        self.backoff.saturating_mul(2u32.saturating_pow(doublings)).min(self.backoff_max)
    }

    /// A warning if retention can delete a record before its last delivery.
    #[must_use]
    pub fn retention_warning(
        &self,
        deliveries_max: i16,
        topic: &str,
        retention: Duration,
    ) -> Option<String> {
        let backoffs = (1..deliveries_max).map(|failed| self.backoff_after(failed));
        let total = backoffs.fold(self.delay, Duration::saturating_add);
        (!total.is_zero() && total >= retention).then(|| {
            format!(
                "records of {topic} may be deleted while they wait: its retention.ms is {}, and the \
                 group's delay and backoffs add up to {} ms",
                retention.as_millis(),
                total.as_millis()
            )
        })
    }
}

/// Tells a scan which batches are not due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DelayCutoff {
    from: i64,
    newest_due: Timestamp,
}

impl DelayCutoff {
    #[must_use]
    pub fn is_delayed(&self, first_offset: i64, max_timestamp: Timestamp) -> bool {
        first_offset >= self.from && max_timestamp > self.newest_due
    }
}

/// What a leader knows about its delayed records.
#[derive(Clone, Debug, Default)]
pub(super) struct DelayState {
    /// When the next batch is due, and the delay from which that follows.
    blocked: Option<(MonoTime, Duration)>,
    /// The records below each offset existed at that time, whatever their producers' clocks say.
    marks: VecDeque<(i64, MonoTime)>,
}

/// When a leader saw its records. Timestamps in the future would hold them forever, if each short-lived
/// consumer began without this.
#[derive(Clone, Debug)]
pub struct Arrivals(VecDeque<(i64, MonoTime)>);

impl Arrivals {
    pub const BYTES_MAX: usize = 2 * MARKS_PER_DELAY as usize * size_of::<(i64, MonoTime)>();
}

impl DelayState {
    pub(super) const fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.marks.capacity() * size_of::<(i64, MonoTime)>()
    }
}

pub(super) fn round_up(time: MonoTime) -> MonoTime {
    let steps = time.since_start().as_nanos().div_ceil(PRECISION.as_nanos());
    let millis = u64::try_from(steps * PRECISION.as_millis()).unwrap_or(u64::MAX);
    MonoTime::from_start(Duration::from_millis(millis))
}

/// The wall-clock time of `due`. Both terms lose a fraction of a millisecond, which must not make it early.
#[must_use]
pub fn wall_time(due: MonoTime, now: Now) -> Timestamp {
    now.wall.plus(due.since(now.mono) + Duration::from_millis(2))
}

fn mono_time(due: Timestamp, now: Now) -> MonoTime {
    let left = due.get().saturating_sub(now.wall.get()).max(0);
    now.mono.plus(Duration::from_millis(left.unsigned_abs()))
}

impl SharePartition {
    /// Restores the persisted state, including the due times of records in backoff.
    #[must_use]
    pub fn restore(start: i64, stored: &[StateBatch], now: Now) -> Self {
        let mut partition = Self::without_waits(start, stored);
        for batch in stored.iter().filter(|batch| batch.state == delivery::AVAILABLE) {
            let first = batch.first.max(partition.start);
            if let Some(due) = batch.due.filter(|due| *due > now.wall && first <= batch.last)
                && !PlantedBug::ForgetBackoff.is_active()
            {
                let (deliveries, due) = (batch.deliveries, round_up(mono_time(due, now)));
                partition.states.set(first, batch.last, RecordState::Backoff { deliveries, due });
                partition.has_waits = true;
            }
        }
        partition
    }

    /// `None` if the group has no delay.
    #[must_use]
    pub fn arrivals(&self) -> Option<Arrivals> {
        (!self.delayed.marks.is_empty()).then(|| Arrivals(self.delayed.marks.clone()))
    }

    pub fn set_arrivals(&mut self, arrivals: Arrivals) {
        self.delayed.marks = arrivals.0;
    }

    /// Ends the waits that are over, and shortens those beyond the maximum: the settings may have changed, or
    /// the previous leader's clock was ahead. Returns true if records may have become available.
    pub(super) fn end_waits(&mut self, now: MonoTime, limits: &Limits) -> bool {
        let Waits { backoff, backoff_max, delay } = limits.waits;
        let mut has_ended =
            self.delayed.blocked.take_if(|(due, with)| *due <= now || *with != delay).is_some();
        let latest = round_up(now.plus(backoff_max));
        let changing = self
            .backoffs()
            .filter(|(.., due)| backoff.is_zero() || *due <= now || *due > latest.plus(PRECISION));
        for (first, last, deliveries, due) in Vec::from_iter(changing) {
            if due <= now {
                // The stored due time has passed too, so there is nothing to write.
                self.states.set(first, last, RecordState::Available { deliveries });
            } else if backoff.is_zero() {
                self.set_state(first, last, RecordState::Available { deliveries });
            } else {
                self.set_state(first, last, RecordState::Backoff { deliveries, due: latest });
            }
            has_ended = true;
        }
        has_ended
    }

    /// The first and last offset, delivery count and due time of each range in backoff.
    fn backoffs(&self) -> impl Iterator<Item = (i64, i64, i16, MonoTime)> {
        self.states.iter().filter_map(|(first, last, state)| match state {
            RecordState::Backoff { deliveries, due } => Some((first, last, *deliveries, *due)),
            _ => None,
        })
    }

    /// Whether waits keep the partition from scanning further. Records in backoff have an allowance of their
    /// own. Without that limit, an outage would use up the deliveries of the whole backlog.
    #[must_use]
    pub fn holds_back_new_records(&self, limits: &Limits) -> bool {
        self.has_waits && (self.delayed.is_blocked() || self.in_backoff() >= limits.locks_max)
    }

    /// The number of records in backoff.
    #[must_use]
    pub fn in_backoff(&self) -> i64 {
        self.backoffs().map(|(first, last, ..)| last - first + 1).sum()
    }

    /// When the next waiting record is due.
    #[must_use]
    pub fn next_due(&self) -> Option<MonoTime> {
        self.has_waits.then_some(())?;
        self.backoffs().map(|(.., due)| due).chain(self.delayed.blocked.map(|(due, _)| due)).min()
    }

    /// Notes that the records below `end` exist, and returns where a scan has to stop. `None` without a
    /// delay.
    pub fn delay_cutoff(&mut self, now: Now, end: i64, limits: &Limits) -> Option<DelayCutoff> {
        let delay = Some(limits.waits.delay).filter(|delay| !delay.is_zero())?;
        let marks = &mut self.delayed.marks;
        if marks
            .back()
            .is_none_or(|(last, at)| end > *last && now.mono.since(*at) >= delay / MARKS_PER_DELAY)
        {
            marks.push_back((end, now.mono));
        }
        let is_due = |(_, at): &&(i64, MonoTime)| now.mono.since(*at) >= delay;
        while marks.get(1).filter(is_due).is_some() {
            marks.pop_front();
        }
        let from = marks.front().filter(is_due).map_or(self.end, |(below, _)| self.end.max(*below));
        // A timestamp is up to a millisecond before the time of its record.
        let age = i64::try_from(delay.as_millis() + 1).unwrap_or(i64::MAX);
        Some(DelayCutoff { from, newest_due: Timestamp(now.wall.get().saturating_sub(age)) })
    }

    /// Stops scans until the delayed batch with this first offset and maximum timestamp is due.
    pub fn wait_for_batch(
        &mut self,
        now: Now,
        (first, max_timestamp): (i64, Timestamp),
        limits: &Limits,
    ) {
        let delay = limits.waits.delay;
        let by_timestamp =
            mono_time(max_timestamp.min(now.wall).plus(delay + Duration::from_millis(1)), now);
        let mark = self.delayed.marks.iter().find(|(below, _)| first < *below);
        let due = mark.map_or(by_timestamp, |(_, at)| by_timestamp.min(at.plus(delay)));
        if mark.is_none() {
            self.delayed.marks.push_back((first + 1, now.mono));
        }
        self.delayed.blocked = Some((round_up(due), delay));
        self.has_waits = true;
    }
}

#[cfg(test)]
mod tests;
