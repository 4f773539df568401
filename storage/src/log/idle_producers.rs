//! Finds and forgets a log's idle producers before `producer.id.expiration.ms`, when memory is short.
//!
//! Clients choose their records' timestamps, so those only order the candidates. Whether a producer is idle
//! follows from the broker's own clock. Invariant: a producer that has written to this log within 15 minutes,
//! or within a shorter `producer.id.expiration.ms`, is never forgotten here, because a retry could then be
//! appended twice. One that has used a transaction stays for all of `producer.id.expiration.ms`.

use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, Offset};

use super::PartitionLog;
use crate::producer_state::{ProducerEntry, is_expired};

/// Far above the two minutes for which clients retry by default.
const IDLE_MIN: Duration = Duration::from_secs(15 * 60);
/// A producer is found idle at most this much later.
const STEP: Duration = Duration::from_secs(5 * 60);
/// The oldest one is always from before [`IDLE_MIN`].
const MARKS: usize = (IDLE_MIN.as_secs() / STEP.as_secs()) as usize + 2;
/// Older producers count as equally old, which bounds the number of different ages.
const AGE_MINUTES_MAX: i64 = 30 * 24 * 60;

/// Roughly when a log's offsets were written.
#[derive(Debug)]
pub(super) struct WriteTimes {
    /// Oldest first. No offset below a mark's was written after its time.
    marks: [(MonoTime, Offset); MARKS],
    /// When the newest mark got its first write.
    step_began: MonoTime,
}

impl WriteTimes {
    /// What a log has when it is opened may have been written just before.
    pub(super) const fn new(now: MonoTime) -> Self {
        Self { marks: [(now, Offset(i64::MAX)); MARKS], step_began: now }
    }

    pub(super) fn record(&mut self, now: MonoTime, first: Offset, end: Offset) {
        // At the first write, and after a truncation.
        if first < self.marks[MARKS - 1].1 {
            self.marks.iter_mut().for_each(|(_, below)| *below = first.min(*below));
        }
        if now.since(self.step_began) >= STEP {
            self.marks.rotate_left(1);
            self.step_began = now;
        }
        self.marks[MARKS - 1] = (now, end);
    }

    fn idle_below(&self, now: MonoTime) -> Option<Offset> {
        self.older_than(IDLE_MIN, now)
    }

    /// All offsets below the result were written at least `age` ago.
    fn older_than(&self, age: Duration, now: MonoTime) -> Option<Offset> {
        self.marks.iter().rfind(|(at, _)| now.since(*at) >= age).map(|(_, below)| *below)
    }
}

/// The minutes since a producer's last record, if it may be forgotten.
fn idle_minutes(entry: &ProducerEntry, idle_below: Offset, now: Now) -> Option<i64> {
    let is_idle = !entry.is_transactional() && entry.last_batch()?.last_offset < idle_below;
    is_idle
        .then(|| (now.wall.millis_since(entry.last_timestamp) / 60_000).clamp(0, AGE_MINUTES_MAX))
}

impl PartitionLog {
    /// The age in minutes of each producer that [`Self::expire_idle_producers`] could forget.
    pub fn idle_producer_ages(&self, now: Now) -> impl Iterator<Item = i64> {
        self.write_times.idle_below(now.mono).into_iter().flat_map(move |below| {
            self.producers.iter().filter_map(move |(_, entry)| idle_minutes(entry, below, now))
        })
    }

    /// Forgets the idle producers of at least this age, and returns their number. They stay forgotten after
    /// the next [`Self::checkpoint_producers`].
    pub fn expire_idle_producers(&mut self, now: Now, minutes_min: i64) -> usize {
        let Some(below) = self.write_times.idle_below(now.mono) else { return 0 };
        let expired = self.remove_producers(|entry| {
            idle_minutes(entry, below, now).is_some_and(|age| age >= minutes_min)
        });
        self.durability.has_outdated_snapshot |= expired > 0;
        expired
    }

    /// As [`Self::expire_producers`], but old timestamps alone expire nobody, so it may run at any time.
    pub fn expire_overdue_producers(&mut self, now: Now) {
        let expiration = self.settings.producer_id_expiration;
        let Some(below) = self.write_times.older_than(expiration.min(IDLE_MIN), now.mono) else {
            return;
        };
        self.remove_producers(|entry| {
            entry.last_batch().is_none_or(|batch| batch.last_offset < below)
                && is_expired(entry, now.wall, expiration)
        });
    }

    pub(super) fn remove_producers(
        &mut self,
        is_selected: impl Fn(&ProducerEntry) -> bool,
    ) -> usize {
        let before = self.producers.len();
        self.producers.remove(is_selected);
        self.charge_memory();
        before - self.producers.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(number: i64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(60 * number.unsigned_abs()))
    }

    #[test]
    fn an_offset_is_idle_between_fifteen_and_twenty_minutes_after_its_write() {
        let mut times = WriteTimes::new(minute(0));
        for now in 0..100 {
            times.record(minute(now), Offset(now), Offset(now + 1));
            let newest_idle = times.idle_below(minute(now)).map_or(-1, |below| below.0 - 1);
            assert!(
                (now - 20..=(now - 15).max(-1)).contains(&newest_idle),
                "{newest_idle} at {now}"
            );
        }
        assert_eq!(times.idle_below(minute(114)), Some(Offset(100)));
    }

    #[test]
    fn offsets_that_are_written_again_after_a_truncation_are_not_idle() {
        let mut times = WriteTimes::new(minute(0));
        times.record(minute(0), Offset(9), Offset(10));
        assert_eq!([14, 15].map(|now| times.idle_below(minute(now))), [None, Some(Offset(10))]);
        times.record(minute(30), Offset(4), Offset(5));
        assert_eq!(times.idle_below(minute(31)), Some(Offset(4)));
    }
}
