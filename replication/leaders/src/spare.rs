//! Decides when to batch small appends for a spare follower, which commits do not need.
//!
//! A small append costs the follower a wake-up and a sync regardless of its size, and the leader two system
//! calls. This module selects the spare followers, and decides for each from its response latency and the
//! commit latency. It sends no requests.
//!
//! Invariants: no entry is held longer than the linger time, or longer than a tenth of it while uncommitted.
//! A follower that would speed up commits gets each record at once, and so does the next leader candidate.

use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

/// An uncommitted entry is held for at most the linger time divided by this.
const HEDGE_DIVISOR: u32 = 10;
/// How many appends in quick succession are sent eagerly before batching is tried. The count doubles whenever
/// batching fails early, so that trials on a needed follower rarely delay clients.
const EAGER_APPENDS: std::ops::RangeInclusive<u32> = 8..=16_384;
/// The number of commits without the follower after which their mean latency is meaningful.
const TRIAL_COMMITS: u32 = 16;

/// Whether `required` in-sync replicas, including the leader, precede `node` in the preference order.
/// Replicas campaign in that order, and a replica that lacks a record cannot win.
#[must_use]
pub fn is_spare(
    node: NodeId,
    leader: NodeId,
    preference: &[NodeId],
    in_sync: &[NodeId],
    required: usize,
) -> bool {
    let before = preference.iter().take_while(|other| **other != node);
    let followers = before.filter(|other| **other != leader && in_sync.contains(other)).count();
    in_sync.contains(&node) && followers > 0 && followers + 1 >= required
}

/// The state of the leader's log while it has unsent entries for a follower.
#[derive(Clone, Copy, Debug)]
pub struct LeaderProgress {
    /// The index of the newest entry.
    pub last: u64,
    /// The index of the newest committed entry.
    pub committed: Option<u64>,
}

/// The batching state of one follower of one group.
#[derive(Debug)]
pub struct SpareFollower {
    linger: Duration,
    /// The follower's mean response latency during eager sending.
    round_trip: Duration,
    responded_at: MonoTime,
    /// How many more responses are needed before batching starts. The next field is the initial count.
    eager_left: u32,
    eager_total: u32,
    /// The number of commits since batching started. The next field is their mean latency.
    commits: u32,
    commit_time: Duration,
    held: Option<DeferredEntries>,
}

/// The entries that are held back.
#[derive(Clone, Copy, Debug)]
struct DeferredEntries {
    since: MonoTime,
    first: u64,
    last: u64,
    /// An entry that is not committed, and since when.
    uncommitted: Option<(u64, MonoTime)>,
}

/// An exponential moving average in which a new sample has a weight of 1/8.
fn moving_average(before: Duration, took: Duration) -> Duration {
    if before.is_zero() { took } else { before - before / 8 + took / 8 }
}

impl SpareFollower {
    /// Records are held for at most `linger`. Zero disables batching.
    #[must_use]
    pub fn new(linger: Duration) -> Self {
        Self {
            linger,
            round_trip: Duration::ZERO,
            responded_at: MonoTime::default(),
            eager_left: *EAGER_APPENDS.start(),
            eager_total: *EAGER_APPENDS.start(),
            commits: 0,
            commit_time: Duration::ZERO,
            held: None,
        }
    }

    fn hedge_delay(&self) -> Duration {
        self.linger / HEDGE_DIVISOR
    }

    /// Records the response to a small append that was sent eagerly at `sent`.
    pub fn on_response(&mut self, sent: MonoTime, now: MonoTime) {
        self.round_trip = moving_average(self.round_trip, now.since(sent));
        // Rare records cannot be batched, and with slow commits every entry would be overdue.
        if now.since(self.responded_at) < self.linger / 2 && self.round_trip < self.hedge_delay() {
            self.eager_left = self.eager_left.saturating_sub(1);
        }
        self.responded_at = now;
    }

    /// Whether enough appends were sent eagerly for [`Self::hold`] to be called.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.eager_left == 0
    }

    /// Returns the deadline for sending the held entries, or `None` to send them now. Called for each new
    /// entry and each commit.
    pub fn hold(&mut self, progress: LeaderProgress, now: MonoTime) -> Option<MonoTime> {
        let LeaderProgress { last, committed } = progress;
        let fresh = DeferredEntries { since: now, first: last, last, uncommitted: None };
        let mut held = DeferredEntries { last, ..self.held.take().unwrap_or(fresh) };
        if let Some((_, since)) = held.uncommitted.take_if(|(index, _)| committed >= Some(*index)) {
            self.commits = self.commits.saturating_add(1);
            self.commit_time = moving_average(self.commit_time, now.since(since));
        }
        if self.commits >= TRIAL_COMMITS && self.commit_time > self.round_trip * 3 / 2 {
            self.send_eagerly();
            return None;
        }
        if committed < Some(last) {
            held.uncommitted.get_or_insert((last, now));
        }
        self.held = Some(held);
        let due = held.since.plus(self.linger);
        Some(held.uncommitted.map_or(due, |(_, since)| due.min(since.plus(self.hedge_delay()))))
    }

    /// Records that the held entries are being sent.
    pub fn release(&mut self, now: MonoTime) {
        let Some(held) = self.held.take() else { return };
        let is_overdue =
            held.uncommitted.is_some_and(|(_, since)| now.since(since) >= self.hedge_delay());
        if is_overdue || held.first == held.last {
            self.send_eagerly();
        }
    }

    /// Switches back to sending each record at once, for a while.
    pub fn send_eagerly(&mut self) {
        let has_failed = self.commits < 2 * TRIAL_COMMITS;
        self.eager_total = if has_failed {
            (2 * self.eager_total).min(*EAGER_APPENDS.end())
        } else {
            *EAGER_APPENDS.start()
        };
        (self.eager_left, self.commits, self.commit_time) = (self.eager_total, 0, Duration::ZERO);
        self.held = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINGER: Duration = Duration::from_millis(20);

    const fn us(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    /// A leader whose follower responds after 500 us.
    struct Leader {
        spare: SpareFollower,
        now: MonoTime,
        index: u64,
        due: Option<MonoTime>,
        /// Appends to the follower, and the longest that a record has waited for its commit.
        appends: u32,
        longest: Duration,
    }

    impl Leader {
        fn new(span: Duration) -> Self {
            let (spare, now) = (SpareFollower::new(span), MonoTime::default().plus(LINGER));
            Self { spare, now, index: 0, due: None, appends: 0, longest: Duration::ZERO }
        }

        /// Advances the time. Returns when held entries were sent meanwhile, if any.
        fn advance(&mut self, span: Duration) -> Option<MonoTime> {
            self.now = self.now.plus(span);
            let due = self.due.take_if(|due| *due <= self.now)?;
            self.spare.release(due);
            self.appends += 1;
            Some(due)
        }

        fn offer(&mut self, committed: u64) {
            let progress = LeaderProgress { last: self.index, committed: Some(committed) };
            self.due = self.spare.hold(progress, self.now);
            self.appends += u32::from(self.due.is_none());
        }

        /// Produces `records` records at interval `every`; the other follower has each after `other`. Returns
        /// how many commits took longer than this follower's round trip.
        fn run(&mut self, records: u32, every: Duration, other: Duration) -> u32 {
            let mut slowed = 0;
            (self.appends, self.longest) = (0, Duration::ZERO);
            for _ in 0..records {
                let began = self.now;
                self.index += 1;
                let mut sent = Some(began);
                if self.spare.is_ready() {
                    self.offer(self.index - 1);
                    sent = self.advance(other);
                    if self.due.is_some() {
                        self.offer(self.index);
                    }
                } else {
                    self.spare.on_response(began, began.plus(us(500)));
                    self.appends += 1;
                }
                let took = sent.map_or(other, |sent| other.min(sent.since(began) + us(500)));
                self.longest = self.longest.max(took);
                slowed += u32::from(took > us(500));
                self.advance(began.plus(every).since(self.now));
            }
            slowed
        }
    }

    #[test]
    fn followers_ranked_after_a_majority_are_spare() {
        let spare = |leader: i32, all: &[i32], in_sync: &[i32], required: usize| -> Vec<i32> {
            let nodes = |ids: &[i32]| -> Vec<NodeId> { ids.iter().copied().map(NodeId).collect() };
            let is = |id: &i32| {
                is_spare(NodeId(*id), NodeId(leader), &nodes(all), &nodes(in_sync), required)
            };
            all.iter().copied().filter(|id| *id != leader).filter(is).collect()
        };
        assert_eq!(spare(3, &[3, 2, 1], &[1, 2, 3], 2), [1]);
        assert_eq!(spare(1, &[3, 2, 1], &[1, 2, 3], 2), [2], "it is not the preferred leader");
        assert_eq!(spare(1, &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], 3), [4, 5]);
        assert_eq!(
            spare(1, &[1, 2, 3], &[1, 3], 2),
            [0; 0],
            "the preceding follower is unavailable"
        );
        assert_eq!(spare(1, &[1, 2, 3], &[1, 2], 2), [0; 0], "it has to catch up");
        assert_eq!(spare(1, &[1, 2, 3], &[1, 2, 3], 3), [0; 0], "min.insync.replicas=3");
    }

    #[test]
    fn a_follower_that_is_not_needed_gets_many_records_at_once() {
        let mut leader = Leader::new(LINGER);
        assert_eq!(leader.run(1000, us(1000), us(450)), 0);
        assert!((50..70).contains(&leader.appends), "{} appends", leader.appends);
    }

    #[test]
    fn an_overdue_commit_switches_to_eager_sending() {
        // Regardless of how many records are held by then.
        for before in 100..107 {
            let mut leader = Leader::new(LINGER);
            leader.run(before, us(3000), us(450));
            assert!(leader.spare.is_ready());
            assert_eq!(leader.run(8, us(3000), Duration::from_secs(1)), 1);
            assert_eq!(leader.longest, LINGER / HEDGE_DIVISOR + us(500));
        }
    }

    #[test]
    fn batching_for_the_faster_follower_backs_off() {
        for other in [us(900), us(2500)] {
            let mut leader = Leader::new(LINGER);
            leader.run(20_000, us(3000), other);
            let slowed = leader.run(100_000, us(3000), other);
            assert!(slowed < 150, "{slowed} records waited for {other:?}");
        }
    }

    #[test]
    fn nothing_is_held_with_rare_records_slow_responses_or_zero_linger() {
        for (span, every) in
            [(LINGER, us(15_000)), (us(4000), us(1000)), (Duration::ZERO, us(1000))]
        {
            let mut leader = Leader::new(span);
            assert_eq!(leader.run(100, every, us(600)), 0, "{span:?} {every:?}");
            assert!(!leader.spare.is_ready() && leader.appends == 100, "{span:?} {every:?}");
        }
    }

    #[test]
    fn eager_sending_resumes_when_records_become_rare() {
        let mut leader = Leader::new(LINGER);
        leader.run(100, us(1000), us(450));
        leader.run(3, 2 * LINGER, us(450));
        assert!(!leader.spare.is_ready());
    }
}
