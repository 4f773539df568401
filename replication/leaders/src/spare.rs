//! Whether a follower that no commit needs gets its records one by one or many at once.
//!
//! Owns: which followers may be spared, and the decision for one of them, from how long its answers and the
//! commits take. Never: a request. Invariants: nothing is held for longer than the span that is given, nor
//! for more than a tenth of it while it is not committed; a follower that would make commits quicker gets
//! each record at once, and so does the one that would lead next.
//!
//! A small append costs a follower a wake-up and a sync whatever is in it, and the leader two system calls.

use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

/// What is not committed is held for one in so many parts of the span.
const HEDGE_PARTS: u32 = 10;
/// So many appends in quick succession go at once before holding them is tried; twice as many each time
/// that it fails early, so that a follower which is needed is not tried at the clients' cost.
const RACES: std::ops::RangeInclusive<u32> = 8..=16_384;
/// After so many commits without the follower their mean says something.
const TRIAL_COMMITS: u32 = 16;

/// Whether `copies` replicas that are in sync stand before `node`, the leader among them. In this order they
/// stand for election, which none wins that lacks a record.
#[must_use]
pub fn is_spare(
    node: NodeId,
    leader: NodeId,
    preference: &[NodeId],
    in_sync: &[NodeId],
    copies: usize,
) -> bool {
    let before = preference.iter().take_while(|other| **other != node);
    let followers = before.filter(|other| **other != leader && in_sync.contains(other)).count();
    in_sync.contains(&node) && followers > 0 && followers + 1 >= copies
}

/// What a leader has for a follower, beyond what it has sent.
#[derive(Clone, Copy, Debug)]
pub struct Offer {
    /// The index of the newest entry.
    pub last: u64,
    /// That of the newest one that is committed.
    pub committed: Option<u64>,
}

/// One follower of one group.
#[derive(Debug)]
pub struct Spare {
    span: Duration,
    /// The mean time of its answers, while it got each record at once.
    round_trip: Duration,
    answered_at: MonoTime,
    /// How many answers it has to give before it is spared, and how many that were at first.
    races_left: u32,
    races: u32,
    /// Since it is spared: how many commits there were, and their mean time.
    commits: u32,
    commit_time: Duration,
    held: Option<Held>,
}

/// What is not sent yet.
#[derive(Clone, Copy, Debug)]
struct Held {
    since: MonoTime,
    first: u64,
    last: u64,
    /// An entry that is not committed, and since when.
    awaited: Option<(u64, MonoTime)>,
}

/// A mean in which each new time counts an eighth.
fn mean(before: Duration, took: Duration) -> Duration {
    if before.is_zero() { took } else { before - before / 8 + took / 8 }
}

impl Spare {
    /// Records are held for `span` at most; not at all where that is zero.
    #[must_use]
    pub fn new(span: Duration) -> Self {
        Self {
            span,
            round_trip: Duration::ZERO,
            answered_at: MonoTime::default(),
            races_left: *RACES.start(),
            races: *RACES.start(),
            commits: 0,
            commit_time: Duration::ZERO,
            held: None,
        }
    }

    fn hedge(&self) -> Duration {
        self.span / HEDGE_PARTS
    }

    /// The follower has answered a small append that went at once, at `sent`.
    pub fn answered(&mut self, sent: MonoTime, now: MonoTime) {
        self.round_trip = mean(self.round_trip, now.since(sent));
        // Records that come seldom have nothing to wait for, and slow commits would each be overdue.
        if now.since(self.answered_at) < self.span / 2 && self.round_trip < self.hedge() {
            self.races_left = self.races_left.saturating_sub(1);
        }
        self.answered_at = now;
    }

    /// Whether it has raced enough for [`Self::hold`] to be asked.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.races_left == 0
    }

    /// Until when all that is not sent may wait; `None` where it goes now. Asked again with each new entry
    /// and each commit.
    pub fn hold(&mut self, offer: Offer, now: MonoTime) -> Option<MonoTime> {
        let Offer { last, committed } = offer;
        let fresh = Held { since: now, first: last, last, awaited: None };
        let mut held = Held { last, ..self.held.take().unwrap_or(fresh) };
        if let Some((_, since)) = held.awaited.take_if(|(index, _)| committed >= Some(*index)) {
            self.commits = self.commits.saturating_add(1);
            self.commit_time = mean(self.commit_time, now.since(since));
        }
        if self.commits >= TRIAL_COMMITS && self.commit_time > self.round_trip * 3 / 2 {
            self.race();
            return None;
        }
        if committed < Some(last) {
            held.awaited.get_or_insert((last, now));
        }
        self.held = Some(held);
        let due = held.since.plus(self.span);
        Some(held.awaited.map_or(due, |(_, since)| due.min(since.plus(self.hedge()))))
    }

    /// What was held is sent.
    pub fn release(&mut self, now: MonoTime) {
        let Some(held) = self.held.take() else { return };
        let is_overdue = held.awaited.is_some_and(|(_, since)| now.since(since) >= self.hedge());
        if is_overdue || held.first == held.last {
            self.race();
        }
    }

    /// It gets each record at once again, for a while.
    pub fn race(&mut self) {
        let has_failed = self.commits < 2 * TRIAL_COMMITS;
        self.races = if has_failed { (2 * self.races).min(*RACES.end()) } else { *RACES.start() };
        (self.races_left, self.commits, self.commit_time) = (self.races, 0, Duration::ZERO);
        self.held = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_millis(20);

    const fn us(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    /// A leader whose follower answers after 500 us.
    struct Leader {
        spare: Spare,
        now: MonoTime,
        index: u64,
        due: Option<MonoTime>,
        /// Appends to the follower, and the longest that a record has waited for its commit.
        appends: u32,
        longest: Duration,
    }

    impl Leader {
        fn new(span: Duration) -> Self {
            let (spare, now) = (Spare::new(span), MonoTime::default().plus(SPAN));
            Self { spare, now, index: 0, due: None, appends: 0, longest: Duration::ZERO }
        }

        /// Time passes; says when something was sent meanwhile.
        fn pass(&mut self, span: Duration) -> Option<MonoTime> {
            self.now = self.now.plus(span);
            let due = self.due.take_if(|due| *due <= self.now)?;
            self.spare.release(due);
            self.appends += 1;
            Some(due)
        }

        fn offer(&mut self, committed: u64) {
            let offer = Offer { last: self.index, committed: Some(committed) };
            self.due = self.spare.hold(offer, self.now);
            self.appends += u32::from(self.due.is_none());
        }

        /// So many records, one each `every`, which the other follower has after `other`; says how many of
        /// them had to wait longer than for this one.
        fn run(&mut self, records: u32, every: Duration, other: Duration) -> u32 {
            let mut slowed = 0;
            (self.appends, self.longest) = (0, Duration::ZERO);
            for _ in 0..records {
                let began = self.now;
                self.index += 1;
                let mut sent = Some(began);
                if self.spare.is_ready() {
                    self.offer(self.index - 1);
                    sent = self.pass(other);
                    if self.due.is_some() {
                        self.offer(self.index);
                    }
                } else {
                    self.spare.answered(began, began.plus(us(500)));
                    self.appends += 1;
                }
                let took = sent.map_or(other, |sent| other.min(sent.since(began) + us(500)));
                self.longest = self.longest.max(took);
                slowed += u32::from(took > us(500));
                self.pass(began.plus(every).since(self.now));
            }
            slowed
        }
    }

    #[test]
    fn those_are_spare_who_stand_behind_a_majority() {
        let spare = |leader: i32, all: &[i32], in_sync: &[i32], copies: usize| -> Vec<i32> {
            let nodes = |ids: &[i32]| -> Vec<NodeId> { ids.iter().copied().map(NodeId).collect() };
            let is = |id: &i32| {
                is_spare(NodeId(*id), NodeId(leader), &nodes(all), &nodes(in_sync), copies)
            };
            all.iter().copied().filter(|id| *id != leader).filter(is).collect()
        };
        assert_eq!(spare(3, &[3, 2, 1], &[1, 2, 3], 2), [1]);
        assert_eq!(spare(1, &[3, 2, 1], &[1, 2, 3], 2), [2], "it is not the preferred leader");
        assert_eq!(spare(1, &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], 3), [4, 5]);
        assert_eq!(spare(1, &[1, 2, 3], &[1, 3], 2), [0; 0], "the one before is away");
        assert_eq!(spare(1, &[1, 2, 3], &[1, 2], 2), [0; 0], "it has to catch up");
        assert_eq!(spare(1, &[1, 2, 3], &[1, 2, 3], 3), [0; 0], "min.insync.replicas=3");
    }

    #[test]
    fn a_follower_that_is_not_needed_gets_many_records_at_once() {
        let mut leader = Leader::new(SPAN);
        assert_eq!(leader.run(1000, us(1000), us(450)), 0);
        assert!((50..70).contains(&leader.appends), "{} appends", leader.appends);
    }

    #[test]
    fn a_commit_that_is_overdue_gets_the_follower_and_so_do_the_next() {
        // However many records are held by then.
        for before in 100..107 {
            let mut leader = Leader::new(SPAN);
            leader.run(before, us(3000), us(450));
            assert!(leader.spare.is_ready());
            assert_eq!(leader.run(8, us(3000), Duration::from_secs(1)), 1);
            assert_eq!(leader.longest, SPAN / HEDGE_PARTS + us(500));
        }
    }

    #[test]
    fn a_follower_that_is_the_quicker_one_is_tried_ever_more_seldom() {
        for other in [us(900), us(2500)] {
            let mut leader = Leader::new(SPAN);
            leader.run(20_000, us(3000), other);
            let slowed = leader.run(100_000, us(3000), other);
            assert!(slowed < 150, "{slowed} records waited for {other:?}");
        }
    }

    #[test]
    fn nothing_is_held_where_records_are_rare_or_answers_slow_or_nobody_wants_it() {
        for (span, every) in [(SPAN, us(15_000)), (us(4000), us(1000)), (Duration::ZERO, us(1000))]
        {
            let mut leader = Leader::new(span);
            assert_eq!(leader.run(100, every, us(600)), 0, "{span:?} {every:?}");
            assert!(!leader.spare.is_ready() && leader.appends == 100, "{span:?} {every:?}");
        }
    }

    #[test]
    fn where_records_become_rare_they_go_at_once_again() {
        let mut leader = Leader::new(SPAN);
        leader.run(100, us(1000), us(450));
        leader.run(3, 2 * SPAN, us(450));
        assert!(!leader.spare.is_ready());
    }
}
