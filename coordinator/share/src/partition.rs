//! One partition as a share group reads it, at the partition's leader.
//!
//! Owns: which records are free, locked and by whom, and done; how often each was given out. Never: reads the
//! log, writes the state, or decides who is a member.
//! Invariants: a record is with one member at most until its lock ends. What a member says of it counts once
//! it is written: until then nobody else gets the record, and where writing fails it is the member's again.
//!
//! ```text
//!   free ── acquire ──> locked ── accept ───────────────> done
//!    ^                    |  |                             ^
//!    └─ release, timeout ─┘  └─ reject, too many times ────┤
//!                            └────> dying ── dead letter ──┘
//! ```

mod acknowledging;
mod delivering;
mod writing;

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::MonoTime;

pub use acknowledging::{Acknowledge, AcknowledgeError, AcknowledgementBatch};
pub use writing::Update;

use crate::defects::Defect;
use crate::{Spans, StateBatch, delivery};

/// Twice as many as there are where every other record is locked.
const RANGES_PER_LOCK: i64 = 4;

/// Keeps a member that asks again and again from doing so without a pause.
const PATIENCE_MIN: Duration = Duration::from_millis(1);

/// The settings of the group, as they are when something is decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// How many records may be under way, about (`share.partition.max.record.locks`).
    pub locks_max: i64,
    /// How often a record is given out (`share.delivery.count.limit`).
    pub deliveries_max: i16,
    /// `share.record.lock.duration.ms`
    pub lock: Duration,
    /// Whether what nobody accepts goes to a dead letter topic.
    pub dead_letters: bool,
}

impl Limits {
    /// Whether a record that was delivered so often has only one delivery left.
    const fn is_last_delivery_next(&self, deliveries: i16) -> bool {
        deliveries > 0 && deliveries.saturating_add(1) >= self.deliveries_max
    }
}

/// How much a member takes at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Want {
    pub records_max: i64,
    /// How many records are best told together.
    pub batch_size: i64,
    /// No more than `records_max`; otherwise whole batches of the log.
    pub strictly: bool,
}

/// A batch of the log, in order with others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    /// Whether anybody gets its records: not those of an aborted transaction, and no markers.
    pub is_for_members: bool,
}

/// Records that a member got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
}

/// Who has a record, and until when.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Hold {
    member: Arc<str>,
    until: MonoTime,
    /// With this one.
    deliveries: i16,
    /// False until the response with the record is sent: see [`SharePartition::deliver`].
    is_delivered: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Free {
        deliveries: i16,
    },
    Locked(Hold),
    /// What its member says of it is being written, with this update.
    Settling {
        hold: Hold,
        to: Settled,
        update: u64,
    },
    /// To be sent to the dead letter topic.
    Dying {
        deliveries: i16,
    },
    Done(Done),
}

/// What becomes of a record that a member lets go of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Settled {
    Free { deliveries: i16 },
    Dying { deliveries: i16 },
    Done(Done),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Done {
    accepted: bool,
    /// Of something that there was.
    deliveries: i16,
}

/// Nobody was given it.
const NOTHING: Done = Done { accepted: false, deliveries: 0 };

impl From<Settled> for State {
    fn from(settled: Settled) -> Self {
        match settled {
            Settled::Free { deliveries } => Self::Free { deliveries },
            Settled::Dying { deliveries } if Defect::NoLetter.is_active() => {
                Self::Done(Done { accepted: false, deliveries })
            }
            Settled::Dying { deliveries } => Self::Dying { deliveries },
            Settled::Done(done) => Self::Done(done),
        }
    }
}

impl Hold {
    /// What becomes of the record where the member has not accepted it.
    const fn given_back(&self, limits: &Limits) -> Settled {
        if !self.is_delivered {
            Settled::Free { deliveries: self.deliveries - 1 }
        } else if self.deliveries < limits.deliveries_max {
            Settled::Free { deliveries: self.deliveries }
        } else {
            self.given_up(limits)
        }
    }

    /// What becomes of the record where nobody is to get it again.
    const fn given_up(&self, limits: &Limits) -> Settled {
        if limits.dead_letters {
            Settled::Dying { deliveries: self.deliveries }
        } else {
            Settled::Done(Done { accepted: false, deliveries: self.deliveries })
        }
    }
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct SharePartition {
    /// Covers the offsets from the first that is not done up to [`Self::end`].
    states: Spans<State>,
    start: i64,
    /// Behind the last record that was looked at.
    end: i64,
    /// What is to be written.
    changed: Spans<()>,
    start_changed: bool,
    next_update: u64,
    /// The number of the update that is being written.
    writing: Option<u64>,
}

/// How things are, for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Given out, and neither done nor free.
    pub locked: i64,
    /// Free for another try.
    pub waiting: i64,
    /// On the way to the dead letter topic.
    pub dying: i64,
    /// The highest number of deliveries of a record that is not done.
    pub deliveries: i16,
}

impl SharePartition {
    /// From what was kept. `start` is the first record that may not be done.
    #[must_use]
    pub fn new(start: i64, kept: &[StateBatch]) -> Self {
        let mut states = Spans::default();
        let end = kept.iter().map(|of| of.last + 1).max().unwrap_or(start).max(start);
        states.set(start, end - 1, State::Free { deliveries: 0 });
        for of in kept.iter().filter(|of| of.last >= start) {
            let state = match of.state {
                delivery::ACKNOWLEDGED if !Defect::ForgetAccepted.is_active() => {
                    State::Done(Done { accepted: true, deliveries: of.deliveries })
                }
                delivery::ARCHIVED => {
                    State::Done(Done { accepted: false, deliveries: of.deliveries })
                }
                delivery::ARCHIVING => State::Dying { deliveries: of.deliveries },
                _ => State::Free { deliveries: of.deliveries },
            };
            states.set(of.first.max(start), of.last, state);
        }
        let mut partition = Self {
            states,
            start,
            end,
            changed: Spans::default(),
            start_changed: false,
            next_update: 1,
            writing: None,
        };
        partition.advance();
        partition
    }

    /// Has the start written although nothing happened: nobody else may begin elsewhere.
    pub fn keep_start(&mut self) {
        self.start_changed = true;
    }

    #[must_use]
    pub const fn start(&self) -> i64 {
        self.start
    }

    /// Behind the last record that was looked at.
    #[must_use]
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// Where to read for the next member; `None` while too much is under way.
    #[must_use]
    pub fn next_free(&self, limits: &Limits) -> Option<i64> {
        let free = self.states.iter().find(|(_, _, of)| matches!(of, State::Free { .. }));
        match free {
            Some((first, ..)) => Some(first),
            None => self.has_room(self.under_way(), limits).then_some(self.end),
        }
    }

    /// How long a member that finds nothing may be left waiting; `None` for as long as it wants.
    ///
    /// One that asks ahead, as franz-go does, cannot acknowledge until it is answered. Where its own records
    /// fill the locks it would wait for itself: it waits for a quarter of the time that it has had them.
    #[must_use]
    pub fn patience(&self, now: MonoTime, member: &str, limits: &Limits) -> Option<Duration> {
        if self.next_free(limits).is_some() && !self.must_acknowledge_first(member, limits) {
            return None;
        }
        let ends = self.holds_of(member).map(|hold| hold.until);
        let had = limits.lock.saturating_sub(ends.max()?.since(now));
        Some((had / 4).max(PATIENCE_MIN))
    }

    /// Records between start and end that are not done.
    fn under_way(&self) -> i64 {
        let open = self.states.iter().filter(|(_, _, of)| !matches!(of, State::Done(_)));
        open.map(|(first, last, _)| last - first + 1).sum()
    }

    /// Whether more of the log may be looked at. Behind a record that lasts, what is done is known by ranges,
    /// of which gaps and markers make ever more: they are all walked through, and kept in one record.
    fn has_room(&self, under_way: i64, limits: &Limits) -> bool {
        let ranges = i64::try_from(self.states.len()).unwrap_or(i64::MAX);
        under_way < limits.locks_max && ranges < limits.locks_max.saturating_mul(RANGES_PER_LOCK)
    }

    /// Gives a member records of these batches, which were read from the offset `from` on. The delivery
    /// counts once the caller has called [`Self::deliver`].
    pub fn acquire(
        &mut self,
        now: MonoTime,
        member: &Arc<str>,
        want: Want,
        (from, batches): (i64, impl IntoIterator<Item: Borrow<LogBatch>>),
        limits: &Limits,
    ) -> Vec<Acquired> {
        let mut acquired: Vec<Acquired> = Vec::new();
        let (mut left, mut under_way) = (want.records_max.max(1), self.under_way());
        let mut next = from;
        if self.must_acknowledge_first(member, limits) {
            return acquired;
        }
        let holds_others = self.holds_of(member).next().is_some();
        for batch in batches {
            let batch: &LogBatch = batch.borrow();
            if left <= 0 {
                break;
            }
            // Compaction has removed these records. That comes first: they may be what fills the locks.
            under_way -= self.pass_over(next, batch.first - 1);
            if batch.last >= self.end {
                // A batch that was looked at in part, by an earlier leader, holds what is free already.
                if batch.first >= self.end && !self.has_room(under_way, limits) {
                    break;
                }
                under_way += batch.last + 1 - batch.first.max(self.end);
                self.reach(batch);
            }
            next = batch.last + 1;
            if !batch.is_for_members {
                under_way -= self.pass_over(batch.first, batch.last);
                continue;
            }
            for (first, mut last, before) in self.free_in(batch) {
                if left <= 0 && want.strictly {
                    break;
                }
                if want.strictly {
                    last = last.min(first + left - 1);
                }
                // A record that its members may have failed by gets its last try alone.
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
                let hold =
                    Hold { member: Arc::clone(member), until, deliveries, is_delivered: false };
                self.states.set(first, last, State::Locked(hold));
                tell(&mut acquired, Acquired { first, last, deliveries }, want.batch_size);
                if is_last_try {
                    return acquired;
                }
            }
        }
        acquired
    }

    /// The free ranges of a batch, with their delivery counts.
    fn free_in(&self, batch: &LogBatch) -> Vec<(i64, i64, i16)> {
        let states = self.states.within(batch.first, batch.last);
        let free = states.filter_map(|(first, last, of)| match of {
            State::Free { deliveries } => Some((first, last, *deliveries)),
            State::Locked(hold) if Defect::LockTwice.is_active() => {
                Some((first, last, hold.deliveries))
            }
            _ => None,
        });
        free.collect()
    }

    /// Takes a batch of the log in that lies behind all others. Between batches there is nothing.
    fn reach(&mut self, batch: &LogBatch) {
        let first = batch.first.max(self.end);
        self.states.set(self.end, first - 1, State::Done(NOTHING));
        self.states.set(first, batch.last, State::Free { deliveries: 0 });
        self.end = batch.last + 1;
        self.advance();
    }

    /// Nobody gets the free records of a range, and nothing is lost by it. Returns how many there were.
    fn pass_over(&mut self, first: i64, last: i64) -> i64 {
        if first > last {
            return 0;
        }
        let free = self.ranges(first, last, |of| matches!(of, State::Free { .. }));
        for (first, last) in &free {
            self.put(*first, *last, State::Done(NOTHING));
        }
        self.advance();
        free.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// The log begins here now: what nobody has of the records before is gone. Records that wait
    /// for their dead letter still get it, without a copy.
    pub fn log_starts_at(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        if offset > self.end {
            self.states.set(self.end, offset - 1, State::Done(NOTHING));
            self.end = offset;
            self.start_changed = true;
        }
        self.pass_over(self.start, offset - 1);
    }

    /// Takes records back whose lock has ended. True if there were some.
    pub fn tick(&mut self, now: MonoTime, limits: &Limits) -> bool {
        let is_over = |of: &State| matches!(of, State::Locked(hold) if hold.until <= now);
        self.take_back(is_over, limits)
    }

    /// Takes everything back that a member has. True if there was something.
    pub fn part_with(&mut self, member: &str, limits: &Limits) -> bool {
        let is_its = |of: &State| matches!(of, State::Locked(hold) if *hold.member == *member);
        self.take_back(is_its, limits)
    }

    fn take_back(&mut self, whose: impl Fn(&State) -> bool, limits: &Limits) -> bool {
        let ranges = self.ranges(i64::MIN, i64::MAX, whose);
        for (first, last) in &ranges {
            let Some((_, _, State::Locked(hold))) = self.states.within(*first, *last).next() else {
                continue;
            };
            let to = hold.given_back(limits);
            self.put(*first, *last, to.into());
        }
        self.advance();
        !ranges.is_empty()
    }

    /// When the next lock ends.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        let until = self.states.iter().filter_map(|(_, _, of)| match of {
            State::Locked(hold) => Some(hold.until),
            _ => None,
        });
        until.min()
    }

    /// What is to go to the dead letter topic, with the number of deliveries.
    #[must_use]
    pub fn dying(&self) -> Vec<Acquired> {
        let dying = self.states.iter().filter_map(|(first, last, of)| match of {
            State::Dying { deliveries } => Some(Acquired { first, last, deliveries: *deliveries }),
            _ => None,
        });
        dying.collect()
    }

    /// These records are in the dead letter topic, or there is none for them.
    pub fn buried(&mut self, first: i64, last: i64) {
        let is_dying = |of: &State| matches!(of, State::Dying { .. });
        for (first, last) in self.ranges(first, last, is_dying) {
            self.put(first, last, State::Done(NOTHING));
        }
        self.advance();
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for (first, last, of) in self.states.iter() {
            let records = last - first + 1;
            let deliveries = match of {
                State::Free { deliveries } => {
                    counts.waiting += records;
                    *deliveries
                }
                State::Locked(hold) | State::Settling { hold, .. } => {
                    counts.locked += records;
                    hold.deliveries
                }
                State::Dying { deliveries } => {
                    counts.dying += records;
                    *deliveries
                }
                State::Done(_) => 0,
            };
            counts.deliveries = counts.deliveries.max(deliveries);
        }
        counts
    }

    fn ranges(&self, first: i64, last: i64, which: impl Fn(&State) -> bool) -> Vec<(i64, i64)> {
        let within = self.states.within(first, last).filter(|(_, _, of)| which(of));
        within.map(|(first, last, _)| (first, last)).collect()
    }

    /// Changes a range, and has it written.
    fn put(&mut self, first: i64, last: i64, state: State) {
        self.states.set(first, last, state);
        self.changed.set(first, last, ());
    }

    /// Lets go of what is done at the start.
    fn advance(&mut self) {
        while let Some((first, last, State::Done(_))) = self.states.first() {
            self.states.clear(first, last);
            self.start = last + 1;
            self.start_changed = true;
        }
    }

    /// Says which invariant does not hold.
    ///
    /// # Errors
    /// A sentence about it.
    pub fn validate(&self) -> Result<(), String> {
        let mut next = self.start;
        for (first, last, _) in self.states.iter() {
            if first != next {
                return Err(format!("nothing is known of {next} to {}", first - 1));
            }
            next = last + 1;
        }
        if next == self.end { Ok(()) } else { Err(format!("{next} is not the end {}", self.end)) }
    }
}

/// Adds what a member got, together with what it got before where that is as good.
fn tell(told: &mut Vec<Acquired>, next: Acquired, batch_size: i64) {
    if let Some(last) = told.last_mut()
        && last.last + 1 == next.first
        && last.deliveries == next.deliveries
        && next.last - last.first < batch_size
    {
        last.last = next.last;
    } else {
        told.push(next);
    }
}

#[cfg(test)]
mod tests;
